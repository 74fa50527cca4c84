"""An operator creates and changes things in a real browser. `tests/store/monitoring/test_forms.py` has the variants."""

from pathlib import Path

import pytest
from rota import Client
from selenium.webdriver.common.by import By
from selenium.webdriver.support.select import Select

from tests.conftest import BOUND
from tests.integration.conftest import fleet_on
from tests.integration.console.test_console import browser, console, open_window

__all__ = ["browser", "console", "open_window"]
pytestmark = pytest.mark.xdist_group("browser")


@pytest.fixture(params=["rabbitmq", "store"])
def fleet(request, store_url, tmp_path):
    broker = "store" if request.param == "store" else request.getfixturevalue("broker_url")
    with fleet_on(store_url, broker, tmp_path) as fleet:
        fleet.env |= {"ROTA_APP": "forms_app:app", "PYTHONPATH": str(Path(__file__).parent)}
        fleet.env["ROTA_SECRET_KEYS"] = "k" * 32
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        yield fleet


def test_an_operator_creates_changes_and_decides(fleet, console, browser):
    def fill(heading, fields):
        browser.sees(heading)
        browser.driver.execute_script("document.querySelectorAll('.ask details').forEach((each) => each.open = true)")
        for name, value in fields.items():
            browser.fill(name, value)
        SHOT(browser, heading)

    arguments = {"arg:order": "7", "arg:customer.name": "Ada", "secret:customer.phrase": "rumpelstiltskin"}
    with Client.open(fleet.store) as client:
        browser.open(f"{console.url}/new")
        SHOT(browser, "new")
        browser.press("refund")
        fill("New job for refund", arguments)
        Select(browser.driver.find_element(By.NAME, "arg:express")).select_by_value("true")
        browser.press("Submit")
        browser.sees("rota submit")
        assert "rumpel" not in browser.driver.page_source
        SHOT(browser, "submitted")
        (approval, _) = fleet.until("the approvals", lambda: [*client.approvals()])
        browser.press("Approvals")
        SHOT(browser, "approvals")
        for verb, tool, answer in (("Approve", "pay", "approved pay"), ("Deny", "ship", "denied ship")):
            browser.press(verb, tool)
            browser.sees(f"{verb} the call of {tool}")
            assert '"order": 7' in browser.text
            browser.confirm()
            browser.sees(answer)
        browser.sees("No call waits for an approval.")
        assert client.wait(approval.job_id, BOUND) == ["nikstlitslepmur", True, True, False]

        browser.press("Calendars")
        browser.press("New calendar")
        fill("Closed days", {"id": "office", "weekend": "mon", "closed": "2099-08-01=Party\n2099-08-03"})
        browser.press("Save")
        browser.sees("2 closed and 0 open dates")
        SHOT(browser, "calendars")

        browser.open(f"{console.url}/new?schedule=yes")
        browser.press("refund")
        timing = {"name": "weekly", "cron": "0 9 1 1 *", "calendar": "office", "roll": "next"}
        fill("New schedule for refund", arguments | timing)
        browser.press("Create")
        browser.sees("Not saved yet")
        SHOT(browser, "preview")
        assert ("only in January" in browser.text, "rumpel" in browser.driver.page_source) == (True, False)
        browser.press("Create")
        browser.press("Edit")
        fill("The current timing", {"cron": "30 7 1 1 *"})
        client.update("weekly", tz="Asia/Tokyo")
        browser.press("Save")
        browser.sees("Time zone was “UTC”, and is now “Asia/Tokyo”.")
        SHOT(browser, "conflict")
        browser.press("Preview")
        browser.sees("07:30:00 Asia/Tokyo")
        browser.press("Save")
        browser.sees("version 3")

        queue = client.get("weekly").job["queue"]
        browser.press("Queues")
        browser.press("New limit")
        fill("Concurrent runs", {"id": f"queue:{queue}", "rate": "fast", "open": "* 9-17 * * *", "calendar": "office"})
        browser.press("Save")
        fill("(field “Rate”)", {"rate": "5/s"})
        browser.press("Save")
        browser.sees("5/s, open '* 9-17 * * *' UTC on business days of office")
        for verb, reason in (("Pause", "the bank is down"), ("Resume", "the bank is back")):
            browser.press(verb, queue)
            fill(f"{verb} queue {queue}", {"reason": reason})
            browser.confirm()
            browser.sees(f"rota {verb.lower()} --queue")
        browser.sees("the bank is back")
        browser.sees("the bank is down")
        SHOT(browser, "queues")
    assert browser.complaints() == []


def SHOT(browser, name):
    browser.driver.set_window_size(1100, 1300); browser.driver.save_screenshot(f"/tmp/forms-shots/{name.replace(' ', '_')}.png")
