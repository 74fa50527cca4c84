"""Signals, order keys and backfills, once each through real schedulers and workers. tests/store has their rules."""

from pathlib import Path

import pytest
from rota import Client, cron

from tests.integration.conftest import fleet_on
from tests.integration.workers.ledger_app import TABLE, approved_payment, payment, yearly
from tests.waiting import BOUND

pytestmark = pytest.mark.tier("core")


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as found:
        found.db.execute(TABLE)
        found.env |= {"ROTA_APP": "ledger_app:app", "PYTHONPATH": str(Path(__file__).parent)}
        found.start("scheduler")
        found.start("worker")
        found.until_working()
        yield found


def entries(fleet):
    return fleet.value("select coalesce(array_agg(text order by n), '{}') from entry")


def test_a_job_keeps_its_step_and_its_order_key_while_it_waits_for_a_signal_and_its_worker_is_killed(fleet):
    with Client.open(fleet.store) as client:
        first = client.submit(approved_payment.call("first"), order_key="account")
        second = client.submit(payment.call("second"), order_key="account")
        fleet.until("the first step", lambda: entries(fleet))
        fleet.nodes[-1].kill()
        fleet.start("worker")
        client.wait(client.submit(payment.call("other"), order_key="another account"), BOUND)
        client.signal(first, "approved", "ada")
        fleet.until("the second job", lambda: "second paid" in entries(fleet))
        client.wait(second, BOUND)
    assert entries(fleet) == ["first reserved", "other paid", "first approved by ada", "second paid"]


def test_a_backfill_runs_each_tick_under_its_own_time(fleet):
    with Client.open(fleet.store) as client:
        client.submit(yearly.call(), cron("0 0 1 1 *", tz="UTC"), name="yearly")
        client.backfill("yearly", "2020-01-01T00:00:00Z", "2022-06-01T00:00:00Z", unknown=True)
    fleet.until("three ticks", lambda: len(entries(fleet)) >= 3)
    assert sorted(entries(fleet))[:3] == ["2020-01-01", "2021-01-01", "2022-01-01"]
