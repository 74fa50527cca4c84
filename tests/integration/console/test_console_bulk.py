"""Bulk actions in a real browser: they reach a job wherever it is, and however many match."""

import pytest
from rota import Client, after, every

from tests.integration.conftest import ready_fleet
from tests.integration.console.test_console import DIED, browser, call, console_of, open_window
from tests.integration.console.test_console_runs import IN_AN_HOUR

__all__ = ["browser", "open_window"]
pytestmark = pytest.mark.xdist_group("browser")


@pytest.mark.parametrize("broker", ["RabbitMQ", "Postgres alone"])
def test_a_cancel_reaches_all_of_a_tenant_in_a_large_store(broker, store_url, tmp_path, browser, request):
    broker_url = request.getfixturevalue("broker_url") if broker == "RabbitMQ" else ""
    with (
        ready_fleet(store_url, broker_url, tmp_path) as fleet,
        console_of(fleet) as console,
        Client.open(store_url) as client,
    ):
        acme = client.for_tenant("acme")
        acme.submit_many([(call("noop"), after("3h"))] * 6_000)
        client.submit_many([(call("noop"), after("2h"))] * 20_001)
        retrying = acme.submit(call("fail", times=1), retry=IN_AN_HOUR, order_key="line")
        behind = acme.submit(call("noop"), order_key="line")
        acme.submit(call("noop"), every("1h"), name="hourly")
        dead = fleet.db.execute(DIED, {"job": None, "tenant": "acme", "age": "1 h", "reason": "no"}).fetchone()[0]
        fleet.until("the retry", lambda: client.get(retrying).state == "retrying")
        client.set_limit("tenant:acme", running=1)
        client.pause_limit("tenant:acme")
        held = acme.submit(call("noop"))
        fleet.until("the held run", lambda: client.get(held).state == "held")
        browser.open(f"{console.url}/runs?tenant=acme")
        browser.press("Cancel everything that matches")
        browser.sees("Cancel 6,003 jobs and runs")
        assert all(each in browser.text for each in ("6,000 upcoming", "1 behind an order key", "1 retrying", "1 held"))
        assert "Also discard the 1 dead run that matches" in browser.text
        later = acme.submit(call("noop"), after("1h")).id
        browser.press("Cancel 6,003 jobs and runs")
        browser.sees("Changed 6,003 of 6,003 jobs and runs.\nDiscarded 1 of the dead runs.")
        assert {row["name"] or row["id"] for row in acme.jobs()} == {"hourly", later}
        assert [client.get(each).state for each in (retrying, behind, held, dead)] == [*["cancelled"] * 3, "discarded"]
        assert fleet.value("select count(*) from rota.job where tenant is null") == 20_001
        assert browser.complaints() == []
