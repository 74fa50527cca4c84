"""Bulk actions in a real browser: they reach a job wherever it is, and however many match."""

import pytest
from rota import Client, after, every

from tests.integration.console.test_console import DIED, browser, call, console, open_window
from tests.integration.console.test_console_runs import IN_AN_HOUR

__all__ = ["browser", "console", "open_window"]
pytestmark = pytest.mark.xdist_group("browser")


def test_a_cancel_reaches_all_of_a_tenant_among_more_jobs_than_a_form_holds(fleet, console, browser):
    with Client.open(fleet.store) as client:
        acme = client.for_tenant("acme")
        acme.submit_many([(call("noop"), after("3h"))] * 6_000)
        client.submit_many([(call("noop"), after("2h"))] * 20_001)
        retrying = acme.submit(call("fail", times=1), retry=IN_AN_HOUR, order_key="line")
        behind = acme.submit(call("noop"), order_key="line")
        acme.submit(call("noop"), every("1h"), name="hourly")
        dead = fleet.db.execute(DIED, {"job": None, "tenant": "acme", "age": "1 h", "reason": "no"}).fetchone()[0]
        fleet.until("the retry", lambda: client.get(retrying).state == "retrying")
        browser.open(f"{console.url}/do?do=cancel&list=live&tenant=acme")
        browser.sees("Cancel 6,002 jobs and runs")
        assert "6,000 upcoming, 1 behind an order key, 1 retrying" in browser.text
        assert "Also discard the 1 dead run that matches" in browser.text
        later = acme.submit(call("noop"), after("1h")).id
        browser.press("Cancel 6,002 jobs and runs")
        browser.sees("Changed 6,002 of 6,002 jobs and runs.\nDiscarded 1 of the dead runs.")
        assert {row["name"] or row["id"] for row in acme.jobs()} == {"hourly", later}
        assert [client.get(each).state for each in (retrying, behind, dead)] == ["cancelled", "cancelled", "discarded"]
        assert fleet.value("select count(*) from rota.job where tenant is null") == 20_001
    assert browser.complaints() == []
