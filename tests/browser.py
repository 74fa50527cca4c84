"""A real browser for tests of the console."""

from __future__ import annotations

from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from selenium import webdriver
from selenium.common.exceptions import NoSuchElementException, StaleElementReferenceException, WebDriverException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By

from tests.waiting import until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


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
        self.until(repr(text), lambda: text in self.driver.find_element(By.TAG_NAME, "body").text)

    def press(self, text: str, row: str = "") -> None:
        """Clicks a link or button, in the table row or block that has the text `row`."""
        within = f"//*[self::tr or self::section][contains(., '{row}')]" if row else ""
        path = f"{within}//*[self::a or self::button][normalize-space()='{text}']"

        def click() -> bool:
            self.driver.find_element(By.XPATH, path).click()
            return True

        self.until(f"{text!r} to click", click)

    def fill(self, name: str, value: str) -> None:
        """Types into a field, instead of what is there."""
        field = self.driver.find_element(By.NAME, name)
        field.clear()
        field.send_keys(value)

    def complaints(self) -> list[str]:
        """Errors that the browser has logged since the last call."""
        return [entry["message"] for entry in self.driver.get_log("browser")]


@contextmanager
def open_browser(*, width: int = 1280, height: int = 900, dark: bool = False) -> Iterator[Browser]:
    """Starts Chromium. Installs it if that is allowed."""
    from servers.install import chromium_bin  # noqa: PLC0415 - compose is not on the path earlier

    folder, options = chromium_bin(), webdriver.ChromeOptions()
    options.binary_location = str(folder / "chromium")
    for each in ("--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--hide-scrollbars"):
        options.add_argument(each)
    driver = webdriver.Chrome(options=options, service=Service(str(folder / "chromedriver")))
    try:
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}
        driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        theme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [theme]})
        yield Browser(driver)
    finally:
        try:
            driver.quit()
        except WebDriverException:
            driver.service.stop()
