"""Misfires of real processes that are suspended, restarted, overloaded, or without a store."""

from __future__ import annotations

import signal
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from app import effect, plain
from rota import Client, every
from rota.sched.store import open_store

from tests.clock import Clock
from tests.conftest import BOUND
from tests.integration.conftest import fleet_on

MONDAY = datetime(2027, 6, 7, tzinfo=UTC)


@pytest.fixture
def clock(store_url):
    with closing(Clock(store_url, MONDAY)) as found:
        found.run()
        yield found


@pytest.fixture
def timed(clock, store_url, broker_url, tmp_path):
    """A fleet without nodes, whose store's clock the test controls."""
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_STORE"] = clock.url
        yield fleet


SLEEPS = "select count(*) from rota.member where state = 'live' and wakes_at is not null"


def test_mis_08_a_suspended_scheduler_is_late_by_at_most_one_poll(timed, clock):
    """While it is stopped, an hour passes for the store, but not for the scheduler's own timer.

    Without `self.polls.next_at` in `after_claim` (sched/scheduler/pacing.py), the scheduler sleeps for the rest of
    the hour.
    """
    scheduler = timed.start("scheduler")
    timed.start("worker")
    timed.until_working()
    timed.rota("submit", "effect", "--args", '{"key": "k"}', "--every", "1h", "--name", "hourly")
    timed.until("the scheduler to sleep", lambda: timed.value(SLEEPS))
    scheduler.send_signal(signal.SIGSTOP)
    clock.step(timedelta(hours=1, minutes=10))
    time.sleep(0.5)
    assert timed.effects("k") == 0
    scheduler.send_signal(signal.SIGCONT)
    timed.until("the tick", lambda: timed.effects("k"))
    assert scheduler.poll() is None
    late = "select extract(epoch from claimed_at - due_at)::float8 from rota.history where outcome = 'succeeded'"
    timed.until("the run to end", lambda: timed.value(late))
    assert 600 <= timed.value(late) < 600 + BOUND
    assert timed.effects("k") == 1


@pytest.mark.tier("long")
def test_mis_10_a_weekly_interval_runs_once_a_week_although_the_scheduler_restarts_every_day(timed, clock):
    """The scheduler starts six times in eight days. Without `moved` of ADVANCE (sched/store/postgres/schedules/fire_schedules.py), it claims old
    ticks.
    """
    timed.start("worker")
    timed.until("a handler", lambda: timed.value("select count(*) from rota.handler"))
    timed.rota("submit", "effect", "--args", '{"key": "k"}', "--every", "7d", "--name", "weekly")
    ran = []
    for day, days in ((0, 2), (2, 2), (4, 2), (6, 1), (7, 1), (8, 1)):
        scheduler = timed.start("scheduler")
        timed.until("the scheduler to have polled", lambda: timed.value(SLEEPS))
        if day == 7:
            timed.until("the run", lambda: timed.effects("k"))
        timed.until("all runs to end", lambda: not timed.value("select count(*) from rota.run"))
        ran.append(timed.effects("k"))
        scheduler.terminate()
        assert scheduler.wait(BOUND) == 0
        clock.step(timedelta(days=days))
    assert ran == [0, 0, 0, 0, 1, 1]


def test_mis_13_schedules_go_on_by_themselves_after_a_long_outage_of_the_store(make_postgres, broker_url, tmp_path):
    """It is longer than leases and grace. Without `except RotaError` around `_registration` (sched/scheduler/service.py), the
    process ends.
    """
    server = make_postgres()
    open_store(server.url).migrate()
    with fleet_on(server.url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_LEASE"] = "3"
        scheduler, worker = fleet.start("scheduler"), fleet.start("worker")
        fleet.until_working()
        policies = {"all": {"misfire": "run_all"}, "latest": {}, "skip": {"misfire": "skip", "grace": 0.9}}
        with Client.open(server.url) as client:
            for name, policy in policies.items():
                client.submit(effect.call(key=name), every(1, **policy), name=name)
        fleet.until("ticks of all", lambda: all(fleet.effects(name) for name in policies))
        server.crash()
        time.sleep(7)
        server.start()
        fleet.db.close()
        fleet.db = psycopg.connect(server.url, autocommit=True)
        (back,) = fleet.db.execute("select clock_timestamp()").fetchone()
        later = "select count(distinct key) from demo_effect where tick > %s"
        fleet.until("ticks again", lambda: fleet.value(later, back) == 3)
        fleet.until("a healthy doctor", lambda: fleet.doctor()[0] == 0)
        assert (scheduler.poll(), worker.poll()) == (None, None)
        fleet.rota("cancel", *policies)
        fleet.until("the remaining runs to end", lambda: not fleet.value("select count(*) from rota.run"))
        ticks = "select extract(epoch from max(tick) - min(tick))::int + 1 - count(*) from demo_effect where key = %s"
        assert fleet.value(ticks, "all") == 0
        assert fleet.value(ticks, "latest") >= 5
        skipped = "select count(*) from rota.history where outcome = 'skipped' and args ->> 'key' = %s"
        assert fleet.value(skipped, "all") == 0
        assert fleet.value(skipped, "latest") >= 1
        assert fleet.value(skipped, "skip") >= 1
        assert fleet.value("select count(*) - count(distinct (key, tick)) from demo_effect") == 0


@pytest.mark.tier("long")
def test_mis_14_every_tick_has_its_run_during_an_overload(fleet):
    """500 schedules are due at the same time, three times in a row, and the workers are much slower.

    Without `await self.dispatch(claimed.dispatches)` in `round` (sched/scheduler/dispatch.py), ticks are claimed but never run.
    """
    fleet.start("worker", "--concurrency", "2")
    start = datetime.now(UTC) + timedelta(seconds=12)
    schedule = every(3, start=start, end=start + timedelta(seconds=6), misfire="run_all")
    with Client.open(fleet.store) as client:
        client.submit_many([(plain.call(key=f"k{n}", hold=0.02), schedule) for n in range(500)])
    fleet.until("all ticks to be claimed", lambda: not fleet.value("select count(*) from rota.job"))
    fleet.until("all to end", lambda: not fleet.value("select count(*) from rota.run"))
    ended = "select scheduled_for, outcome, count(*) from rota.history group by 1, 2 order by 1"
    ticks = [start + timedelta(seconds=n) for n in (0, 3, 6)]
    assert fleet.db.execute(ended).fetchall() == [(tick, "succeeded", 500) for tick in ticks]
    assert fleet.value("select count(*) from demo_plain") == 1500
