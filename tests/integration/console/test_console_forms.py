"""An operator creates and changes things in a real browser. `tests/store/monitoring/test_forms.py` has the variants."""

from pathlib import Path

import pytest
from rota import Client
from selenium.webdriver.common.by import By
from selenium.webdriver.support.select import Select

from tests.conftest import BOUND
from tests.integration.conftest import fleet_on
from tests.integration.console.test_console import browser, console, open_window
from tests.schedule import repeat

__all__ = ["browser", "console", "open_window"]
pytestmark = pytest.mark.xdist_group("browser")
ARGUMENTS = {"arg:order": "7", "arg:customer.name": "Ada", "secret:customer.phrase": "rumpelstiltskin"}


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


def fill(browser, heading, fields):
    browser.sees(heading)
    browser.driver.execute_script("document.querySelectorAll('.ask details').forEach((each) => each.open = true)")
    for name, value in fields.items():
        browser.fill(name, value)


def test_an_operator_submits_a_job_with_a_secret_and_decides_its_calls(fleet, console, browser):
    with Client.open(fleet.store) as client:
        browser.open(f"{console.url}/new")
        browser.press("refund")
        fill(browser, "New job for refund", ARGUMENTS)
        Select(browser.driver.find_element(By.NAME, "arg:express")).select_by_value("true")
        browser.press("Submit")
        browser.sees("rota submit")
        assert "rumpel" not in browser.driver.page_source
        (approval, _) = fleet.until("the approvals", lambda: [*client.approvals()])
        browser.press("Approvals")
        for verb, tool, answer in (("Approve", "pay", "approved pay"), ("Deny", "ship", "denied ship")):
            browser.press(verb, tool)
            browser.sees(f"{verb} the call of {tool}")
            assert '"order": 7' in browser.text
            browser.confirm()
            browser.sees(answer)
        browser.sees("No call waits for an approval.")
        assert client.wait(approval.job_id, BOUND) == ["nikstlitslepmur", True, True, False]
    assert browser.complaints() == []


@pytest.mark.parametrize("fleet", [repeat("rabbitmq"), "store"], indirect=True)
def test_an_operator_changes_a_calendar_a_schedule_and_a_limit(fleet, console, browser):
    with Client.open(fleet.store) as client:
        browser.open(f"{console.url}/calendars")
        browser.press("New calendar")
        fill(browser, "Closed days", {"id": "office", "weekend": "mon", "closed": "2099-08-01=Party\n2099-08-03"})
        browser.press("Save")
        browser.sees("2 closed and 0 open dates")

        browser.open(f"{console.url}/new?schedule=yes")
        browser.press("refund")
        timing = {"name": "weekly", "cron": "0 9 1 1 *", "calendar": "office", "roll": "next"}
        fill(browser, "New schedule for refund", ARGUMENTS | timing)
        browser.press("Create")
        browser.sees("Not saved yet")
        assert ("only in January" in browser.text, "rumpel" in browser.driver.page_source) == (True, False)
        browser.press("Create")
        browser.press("Edit")
        fill(browser, "The current timing", {"cron": "30 7 1 1 *"})
        client.update("weekly", tz="Asia/Tokyo")
        browser.press("Save")
        browser.sees("Time zone was “UTC”, and is now “Asia/Tokyo”.")
        browser.press("Preview")
        browser.sees("07:30:00 Asia/Tokyo")
        browser.press("Save")
        browser.sees("version 3")

        queue = client.get("weekly").job["queue"]
        browser.press("Queues")
        browser.press("New limit")
        fill(
            browser,
            "Concurrent runs",
            {"id": f"queue:{queue}", "rate": "fast", "open": "* 9-17 * * *", "calendar": "office"},
        )
        browser.press("Save")
        fill(browser, "(field “Rate”)", {"rate": "5/s"})
        browser.press("Save")
        browser.sees("5/s, open '* 9-17 * * *' UTC on business days of office")
        for verb, reason in (("Pause", "the bank is down"), ("Resume", "the bank is back")):
            browser.press(verb, queue)
            fill(browser, f"{verb} queue {queue}", {"reason": reason})
            browser.confirm()
            browser.sees(f"rota {verb.lower()} --queue")
        browser.sees("the bank is back")
        browser.sees("the bank is down")
    assert ["400" in each for each in browser.complaints()] == [True]  # the page with the conflict
