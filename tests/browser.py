"""A real browser for tests of the console."""

from __future__ import annotations

from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from selenium.common.exceptions import NoSuchElementException, StaleElementReferenceException
from selenium.webdriver.common.by import By
from servers.chromium import open_chromium

from tests.waiting import until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from selenium import webdriver

ROUGHLY = """
const bare = (text) => text.replace(/\\s/g, "").toLowerCase();
return bare(document.body?.innerText ?? "").includes(bare(arguments[0]));
"""
"""Whether the page may have a text. Selenium's own search for the visible text costs too much to repeat it during a wait."""


class Browser:
    """A browser that waits for what it looks for, because pages refresh themselves."""

    def __init__(self, driver: webdriver.Chrome) -> None:
        self.driver = driver

    def open(self, address: str) -> str:
        """Opens a page, and returns its text."""
        self.driver.get(address)
        return self.text

    @property
    def text(self) -> str:
        """The text of the page."""
        return self.until("the page", lambda: self.driver.find_element(By.TAG_NAME, "body").text or " ")

    def until(self, event: str, done: Callable[[], object]) -> Any:
        """Calls `until`. An element that the page lacks, or has just replaced, only means that the wait goes on."""

        def found() -> object:
            with suppress(NoSuchElementException, StaleElementReferenceException):
                return done()
            return None

        return until(found, event, report=lambda: self.driver.find_element(By.TAG_NAME, "body").text)

    def sees(self, text: str) -> None:
        """Waits until the page has this text."""

        def seen() -> bool:
            roughly = self.driver.execute_script(ROUGHLY, text)
            return roughly and text in self.driver.find_element(By.TAG_NAME, "body").text

        self.until(repr(text), seen)

    def press(self, text: str, row: str = "") -> None:
        """Clicks a link or button, in the table row or block that has the text `row`."""
        within = f"//*[self::tr or self::section][contains(., '{row}')]" if row else ""
        path = f"{within}//*[self::a or self::button][normalize-space()='{text}']"

        def click() -> bool:
            shown = [each for each in self.driver.find_elements(By.XPATH, path) if each.is_displayed()]
            if shown:
                shown[0].click()
            return bool(shown)

        self.until(f"{text!r} to click", click)

    def confirm(self) -> None:
        """Presses the button of a confirmation page."""
        self.until("the button", lambda: self.driver.find_element(By.CSS_SELECTOR, ".ask button").click() is None)

    def fill(self, name: str, value: str) -> None:
        """Types into a field, instead of what is there."""
        field = self.until(f"the field {name}", lambda: self.driver.find_element(By.NAME, name))
        field.clear()
        field.send_keys(value)

    def complaints(self) -> list[str]:
        """Errors that the browser has logged since the last call."""
        return [entry["message"] for entry in self.driver.get_log("browser")]


@contextmanager
def open_browser(**window: Any) -> Iterator[Browser]:
    """Starts Chromium with the options of `open_chromium`."""
    with open_chromium(**window) as driver:
        yield Browser(driver)
