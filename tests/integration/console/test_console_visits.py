"""A visit of the console in a real browser: the login, and the updates of a page."""

from __future__ import annotations

import re
import time

import pytest
from rota import Client, after
from rota.cli.web import logins
from rota.web import Console as Mountable
from rota.web import User
from selenium.webdriver import ActionChains

from tests.integration.console.test_console import browser, call, open_window  # noqa: F401
from tests.integration.console.test_console_anywhere import login, mounted

# ruff: noqa: F811 - the fixtures of test_console

pytestmark = pytest.mark.xdist_group("browser")


def log_in(browser, name, password):
    browser.sees("Log in to Rota")
    browser.fill("name", name)
    browser.fill("password", password)
    browser.confirm()


def refresh(browser):
    """Lets the page update itself now, instead of in some seconds."""
    browser.driver.execute_script("return refresh()")


@pytest.mark.tier("long")
def test_people_log_in_and_out(store_url, browser, monkeypatch):
    monkeypatch.setattr("rota.cli.web.access.SLOWLY", 0)
    with mounted({"/rota": Mountable(store_url, password="write", read_password="read")}) as site:
        browser.open(f"{site.url}/rota/runs?list=dead")
        log_in(browser, "Zoë <b>", "wrong")
        browser.sees("The password is wrong.")
        assert browser.driver.find_element("name", "name").get_attribute("value") == "Zoë <b>"
        log_in(browser, "Zoë <b>", "read")
        browser.sees("You are Zoë <b>, and may only read.")
        assert browser.driver.current_url == f"{site.url}/rota/runs?list=dead"
        (cookie,) = (each for each in browser.driver.get_cookies() if each["name"].startswith("rota_login"))
        copy = {"Cookie": f"{cookie['name']}={cookie['value']}"}
        assert (cookie["path"], cookie["httpOnly"], site.send("/rota/", **copy)[0]) == ("/rota", True, 200)
        assert site.send("/rota/do", {"do": "pause", "queue": "demo"}, **copy)[0] == 403
        browser.press("Log out")
        browser.sees("Log in to Rota")
        assert "Log in to Rota" in browser.open(f"{site.url}/rota/runs")
        assert site.send("/rota/", **copy)[0] == 401
        log_in(browser, "ann", "write")
        browser.sees("You are ann.")
        browser.driver.delete_all_cookies()  # as if she had logged out in another tab
        browser.sees("Log in to Rota")
        browser.open("about:blank")


def test_a_login_needs_its_password_and_programs_need_no_login(store_url, monkeypatch):
    form = {"name": "ann", "password": "old", "back": "//other.example"}
    consoles = {f"/{name}": Mountable(store_url, password=name[:3]) for name in ("old", "old-twin", "new")}
    with mounted(consoles) as site:
        assert site.send("/old/login", form, Sec_Fetch_Site="cross-site")[0] == 403
        assert site.send("/old/login", form, Origin=f"https://127.0.0.1:{site.port}")[0] == 303
        assert (site.headers["Location"], "Secure" in site.headers["Set-Cookie"]) == ("/old/", True)
        cookie = site.headers["Set-Cookie"].partition(";")[0]
        assert [site.send(f"{path}/", Cookie=cookie)[0] for path in consoles] == [200, 200, 401]
        for changed in (cookie.replace(".ann.", ".bob."), cookie[:-1], f"{cookie}ü", re.sub("=.*", "=.", cookie)):
            assert site.send("/old/", Cookie=changed)[0] == 401
        assert site.headers["WWW-Authenticate"].startswith("Basic")
        assert site.send("/old/metrics", **login("old"))[0] == 200
        assert "Log out" not in site.send("/old/", **login("old"))[1]
        assert site.send("/old/logout", {}, Cookie=cookie, Sec_Fetch_Site="cross-site")[0] == 403
        assert [site.send(path, Cookie=cookie)[0] for path in ("/old/logout", "/old/")] == [303, 200]
        later = time.time() + logins.SECONDS + 1
        monkeypatch.setattr(logins, "time", type("Clock", (), {"time": lambda: later}))
        status, page = site.send("/old/do", {"do": "pause", "queue": "demo"}, Cookie=cookie, Accept="text/html")
        assert (status, "has changed nothing" in page) == (401, True)


@pytest.mark.tier("long")
def test_a_page_says_why_it_waits_and_moves_no_row_under_the_pointer(store_url, browser):
    driver = browser.driver

    def rows():
        return driver.execute_script("return document.querySelectorAll('tbody tr').length")

    def point_at(selector):
        move = ActionChains(driver, duration=0).move_to_element
        browser.until(selector, lambda: move(driver.find_element("css selector", selector)).perform() is None)

    site = mounted({"/rota": Mountable(store_url, user=lambda _: User("ann", operator=True))})
    with Client.open(store_url) as client, site as site:
        client.submit(call("noop"), after("2h"))
        browser.open(f"{site.url}/rota/runs?list=upcoming")
        point_at("tbody a")
        client.submit(call("noop"), after("3h"))
        refresh(browser)
        browser.until("a row below the pointer", lambda: rows() == 2)
        client.submit(call("noop"), after("1h"))
        refresh(browser)
        browser.sees("Updates wait, because they would move what is under the pointer.")
        assert rows() == 2
        point_at("h1")
        driver.execute_script("getSelection().selectAllChildren(document.querySelector('tbody'))")
        refresh(browser)
        browser.sees("Updates wait while text is selected.")
        assert rows() == 2
        driver.execute_script("getSelection().removeAllRanges()")
        refresh(browser)
        browser.until("the update", lambda: rows() == 3 and "Updates wait" not in browser.text)
        assert browser.complaints() == []
        browser.open("about:blank")
