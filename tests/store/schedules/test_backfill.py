"""Backfills on Postgres, through the client and the command line, with the grants of a worker and a clock that the test sets."""

from __future__ import annotations

import json
import os
import shlex
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
from rota import Client, RunFailed, TimedOut, cron
from rota.cli.main import app
from rota.sched.model.attempts import End
from rota.sched.store.conformance import Cluster
from rota.sched.store.postgres.create_history_days import make_days, make_history
from rota.sched.store.transaction import transaction
from typer.testing import CliRunner

from tests import roles
from tests.clock import clock_of
from tests.conftest import BOUND
from tests.integration.terminal import Terminal
from tests.store.conftest import PostgresTestbed
from tests.waiting import until

RANGE = ("--from", "2030-01-01", "--to", "2030-01-04")


class Nightly:
    """A schedule that has missed the ticks of January 1 to 3. That of January 4 has succeeded."""

    def __init__(self, clock, cluster, client):
        self.clock, self.cluster, self.client = clock, cluster, client
        cluster.submit(cluster.job(when=cron("0 2 * * *"), name="nightly"))
        self.wait(days=3, hours=3)
        self.scheduler = cluster.join()
        self.run_all()

    def wait(self, **duration):
        self.clock.step(timedelta(**duration))
        self.cluster.run(make_history())

    def run_all(self):
        """Lets all due runs succeed, and returns their days."""
        cluster = self.cluster
        begun = cluster.begin(cluster.join("worker"), *cluster.claim(self.scheduler))
        cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded", result="7") for run in begun]))
        return sorted(run.key.scheduled_for[8:10] for run in begun)

    def rota(self, *words):
        return CliRunner().invoke(app, words, env={"ROTA_STORE": self.clock.url, "ROTA_DEBUG": ""})


@pytest.fixture
def nightly(store_url):
    for clock in clock_of(store_url, datetime(2030, 1, 1, tzinfo=UTC)):
        with (
            closing(PostgresTestbed(clock.url)) as testbed,
            closing(Cluster(testbed)) as cluster,
            Client.open(clock.url) as client,
        ):
            yield Nightly(clock, cluster, client)


def test_the_command_lists_the_gaps_and_then_fills_them(nightly):
    *gaps, count, left = nightly.rota("backfill", "nightly", *RANGE, "--dry-run").output.splitlines()
    assert [gap.split("@")[1][:36] for gap in gaps] == [f"2030-01-0{n}T02:00:00.000000Z misfire:" for n in (1, 2, 3)]
    assert (count, left, nightly.run_all()) == ("3 of 4 ticks would be backfilled", "1 succeeded", [])
    *rows, counts = map(json.loads, nightly.rota("backfill", "nightly", *RANGE, "--json").output.splitlines())
    assert [(row["reason"], row["done"]) for row in rows] == [("misfire", "backfilled")] * 3
    assert (counts["backfilled"], counts["ticks"], counts["succeeded"]) == (3, 4, 1)
    assert nightly.rota("cancel", "--job", "nightly", "--backfilled").exit_code == 0
    assert nightly.run_all() == []
    assert "3 cancelled: --still-wanted runs them, too" in nightly.rota("backfill", "nightly", *RANGE).output
    done = nightly.rota("backfill", "nightly", *RANGE, "--rate", "0.5/s", "--still-wanted")
    assert done.output == "3 of 4 ticks backfilled, the last one in 4s\n1 succeeded\n"
    assert nightly.run_all() == ["01"]


def test_the_command_needs_a_flag_for_unknown_ticks(nightly):
    earlier = ("backfill", "nightly", "--from", "2029-12-31", "--to", "2030-01-01")
    refused = nightly.rota(*earlier)
    assert (refused.exit_code, "1 tick is unknown" in refused.stderr, nightly.run_all()) == (1, True, [])
    assert "1 unknown: --unknown runs them, too" in nightly.rota(*earlier, "--dry-run").output
    assert (nightly.rota(*earlier, "--unknown").exit_code, nightly.run_all()) == (0, ["01", "31"])


def test_a_terminal_shows_the_progress(nightly):
    with closing(Terminal(dict(os.environ), "backfill", "nightly", *RANGE, "--store", nightly.clock.url)) as terminal:
        assert terminal.process.wait(BOUND) == 0
        until(lambda: b"3 of 4 ticks backfilled" in terminal.drawn, report=lambda: terminal.drawn)
    assert b"4/4" in terminal.drawn


@pytest.mark.parametrize("day", ["01", "02"], ids=["with a row", "within a series"])
def test_the_remedy_of_explain_works_and_wait_follows_the_new_run(nightly, day):
    run, client = f"nightly@2030-01-{day}T02:00:00Z", nightly.client
    with pytest.raises(RunFailed):
        client.wait(run, timeout=0)
    _skipped, missed = client.explain(run)
    assert nightly.rota(*shlex.split(missed.remedy)[1:]).exit_code == 0
    with pytest.raises(TimedOut):
        client.wait(run, timeout=0)
    assert not {"missed", "skipped"} & {reason.code for reason in client.explain(run)}
    assert json.loads(nightly.rota("show", run, "--json").output)["state"] == "waiting"
    assert day in nightly.run_all()
    assert client.wait(run, timeout=0) == 7
    assert [reason.code for reason in client.explain(run)] == ["succeeded"]
    assert json.loads(nightly.rota("show", run, "--json").output)["state"] == "succeeded"


@pytest.mark.tier("core")
def test_a_skipped_row_that_has_outlived_the_later_success_makes_no_gap(nightly):
    """A reader can keep an old day of history from being dropped, while later days go."""
    nightly.wait(days=1)
    nightly.client.backfill("nightly", "2030-01-01", "2030-01-01")
    assert nightly.run_all() == ["01", "05"]
    nightly.wait(days=16)
    with nightly.cluster.testbed._connection.transaction():
        nightly.cluster.testbed.sql("lock table rota.history_20300104 in access share mode")
        nightly.cluster.run_housekeeping()
    assert [row["outcome"] for row in nightly.cluster.find("history", tick="2030-01-01T02:00:00.000000Z")] == [
        "skipped"
    ]
    (gap,) = nightly.client.backfill("nightly", "2030-01-01", "2030-01-01", dry_run=True).gaps
    assert gap.reason == "unknown"


@pytest.mark.parametrize("then", ["drop table {}", "alter table {} rename to history_20300231", "renew", "pending"])
def test_a_tick_whose_success_may_be_in_a_detached_day_is_unknown(nightly, then):
    nightly.wait(days=1)
    nightly.client.backfill("nightly", "2030-01-01", "2030-01-01")
    assert nightly.run_all() == ["01", "05"]
    nightly.wait(days=3)
    assert nightly.run_all() == ["08"]
    if then == "pending":  # as an interrupted `detach ... concurrently` leaves it
        nightly.cluster.testbed.sql(
            "update pg_inherits set inhdetachpending = true where inhrelid = 'rota.history_20300105'::regclass"
        )
    else:
        nightly.cluster.testbed.sql("alter table rota.history detach partition rota.history_20300105")
    if then == "renew":
        nightly.cluster.run(transaction()(make_days)(-3, -3))
    elif then != "pending":
        nightly.cluster.testbed.sql(then.format("rota.history_20300105"))
    gaps = nightly.client.backfill("nightly", "2030-01-01", "2030-01-07", dry_run=True).gaps
    if then == "pending":
        nightly.cluster.testbed.sql("update pg_inherits set inhdetachpending = false")
    for (table,) in nightly.cluster.testbed.sql("select tablename from pg_tables where tablename ~ '0231$|_kept_'"):
        nightly.cluster.testbed.sql(f"drop table rota.{table}")
    assert [gap.reason for gap in gaps] == ["unknown"] * 4 + ["misfire"] * 2


def test_a_backfill_needs_the_grants_of_a_worker_and_a_dry_run_those_of_a_reader(cluster, store_url):
    cluster.submit(cluster.job(when=cron("0 2 * * *", overlap="skip"), name="nightly"))
    for role, dry in (("reader", True), ("worker", False)):
        with Client.open(roles.as_role(role, store_url)) as client:
            assert len(client.backfill("nightly", "2020-01-01", "2020-01-03", unknown=True, dry_run=dry).runs) == 3
