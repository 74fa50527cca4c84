"""The documentation site works from a folder, without a server and without the network."""

import subprocess
import sys
from pathlib import Path

import pytest
from selenium.webdriver.common.by import By

from tests.browser import open_browser

ROOT = Path(__file__).resolve().parents[3]
DIALOG = (
    "return [...document.body.children].map((each) => each.shadowRoot).find((root) => root?.querySelector('input'))"
)
RESULTS = "return arguments[0].querySelector('ol')?.innerText ?? ''"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The site's folder. The build fails if a link is broken, or if a page loads anything from another host."""
    folder = tmp_path_factory.mktemp("built") / "site"
    build = [sys.executable, str(ROOT / "tools" / "docs_site" / "build.py"), str(folder)]
    done = subprocess.run(build, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return folder


@pytest.fixture(scope="module")
def browser():
    with open_browser() as found:
        yield found


@pytest.mark.tier("long")
def test_the_navigation_has_every_page(site, browser):
    browser.open((site / "index.html").as_uri())
    links = browser.driver.find_elements(By.CSS_SELECTOR, ".md-sidebar--primary a")
    listed = {link.get_attribute("href").partition("#")[0] for link in links}
    assert {page.as_uri() for page in site.rglob("*.html") if page.name != "404.html"} <= listed


@pytest.mark.tier("long")
def test_a_reader_finds_a_page_with_the_search(site, browser):
    browser.open((site / "docs" / "guides" / "stores.html").as_uri())
    browser.press("Search")
    dialog = browser.until("dialog", lambda: browser.driver.execute_script(DIALOG))
    dialog.find_element(By.CSS_SELECTOR, "input").send_keys("overlapping runs")
    browser.until("result", lambda: "Schedule jobs" in browser.driver.execute_script(RESULTS, dialog))
    assert browser.complaints() == []
