"""The range and the gaps of a backfill, in the sandbox. The conformance suite has what depends on the store."""

from __future__ import annotations

import asyncio
from contextlib import closing
from datetime import UTC, date, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from rota import App, Context, NotFound, Refused, Unreachable, UsageError, after, cron, every
from rota.sched.client import backfill as plan
from rota.sched.model.planning import Beside
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.sched.store.common import backfill as steps
from rota.sched.store.conformance.testbed import Cluster
from rota.testing import Sandbox

pytestmark = pytest.mark.tier("rest")

app = App("reports")
START = datetime(2030, 3, 27, 12, tzinfo=UTC)


@app.handler
def report(ctx: Context) -> str:
    return ctx.scheduled_for.astimezone(UTC).strftime("%m-%d %H:%M")


@pytest.fixture
def box():
    with Sandbox(app, START) as sandbox:
        yield sandbox


def miss(box, when, duration="6d", **options):
    """Stores a schedule, which misses all its ticks for this time, except the last."""
    box.client.submit(report.call(), when, name="nightly", **options)
    box.client.pause("nightly", by="ops")
    box.advance(duration)
    box.client.resume("nightly")
    box.run_due()


def backfilled(box, start, end, **options):
    """The times under which the runs of a backfill have run."""
    box.client.backfill("nightly", start, end, **options)
    return [run.result for run in box.run_due()]


def reasons(box, start="2030-03-28", end="2030-04-01"):
    return [gap.reason for gap in box.client.backfill("nightly", start, end, dry_run=True).gaps]


def test_both_ends_of_the_range_count(box):
    """In Temporal, the tick at the start did not run (temporal#5179)."""
    miss(box, cron("0 2 * * *"))
    first = datetime(2030, 3, 28, 2, tzinfo=UTC)
    assert backfilled(box, first + timedelta.resolution, first + timedelta(days=1) - timedelta.resolution) == []
    assert backfilled(box, first, "2030-03-29T02:00:00Z") == ["03-28 02:00", "03-29 02:00"]
    assert backfilled(box, "2030-03-30T02:00:00Z", "2030-03-30T02:00:00Z") == ["03-30 02:00"]


def test_a_date_is_the_whole_day_in_the_zone_of_the_schedule(box):
    """In Kestra, a range ended at the start of its last day, in UTC (kestra#7982)."""
    miss(box, cron("0,59 0,23 * * *", tz="Asia/Tokyo"))
    assert backfilled(box, date(2030, 3, 29), "2030-03-29") == [
        "03-28 15:00",
        "03-28 15:59",
        "03-29 14:00",
        "03-29 14:59",
    ]


def test_a_range_need_not_cover_the_period_of_its_tick(box):
    """In Kestra, a yearly tick did not run for a range that ended before the year did (kestra#7982)."""
    box.client.submit(report.call(), cron("@yearly"), name="nightly")
    assert backfilled(box, "2021-01-01T00:00:00Z", "2021-12-31T00:00:00Z", unknown=True) == ["01-01 00:00"]


def test_the_ticks_follow_clock_changes_excluded_dates_and_the_start_but_not_the_jitter(box):
    miss(box, cron("30 2 * * *", tz="Europe/Paris", jitter="1h", exclude=["2030-03-30"], start="2030-03-29"))
    assert backfilled(box, "0001-01-02", "9999-01-01") == ["03-29 01:30", "03-31 01:00", "04-01 00:30"]


def test_ticks_that_no_scheduler_has_claimed_are_left_to_it(box):
    miss(box, cron("0 2 * * *"), "2d")
    box.client.pause("nightly")
    box.advance("2d")
    done = box.client.backfill("nightly", "2030-03-28", "2030-04-30")
    assert (len(done.runs), done.ticks, done.unfired, done.paused) == (1, 2, "2030-03-30T02:00:00.000000Z", True)


def test_the_reason_of_a_tick_during_a_pause_is_the_pause(box):
    miss(box, cron("0 2 * * *"))
    (gap,) = box.client.backfill("nightly", "2030-03-29", "2030-03-29", dry_run=True).gaps
    assert (gap.reason, gap.detail[:45]) == ("pause", "ops had paused the job at 2030-03-27T12:00:00")


def test_an_interval_has_no_tick_at_its_submit_or_at_its_change(box):
    miss(box, every("1d"), "3d")
    assert backfilled(box, "2030-03-27", "2030-03-29") == ["03-28 12:00", "03-29 12:00"]
    box.advance("1h")
    box.client.update("nightly", every="7h")
    box.advance("8h")
    found = box.client.backfill("nightly", "2030-03-30T13:00:00Z", "2030-03-31")
    assert (found.ticks, found.gaps) == (1, [])


def test_a_short_interval_has_no_ticks_in_the_second_before_its_submit(box):
    box.advance(0.7)
    miss(box, every(0.2), "1h")
    assert reasons(box, START, START + timedelta(seconds=1)) == ["pause"]


@pytest.mark.parametrize("portion", [2, 1000])
def test_the_intervals_before_a_submit_have_no_hole(box, monkeypatch, portion):
    monkeypatch.setattr(steps, "PORTION", portion)
    miss(box, every("1d"), "3d")
    assert reasons(box, "2030-03-25", "2030-03-28") == ["unknown"] * 3 + ["pause"]


def test_ticks_before_a_change_of_the_times_are_unknown_once_the_record_has_lost_it(box):
    miss(box, cron("0 2 * * *"))
    box.client.update("nightly", overlap="skip")
    assert reasons(box) == ["pause"] * 5
    box.client.update("nightly", cron="0 3 * * *")
    assert reasons(box) == ["pause"] * 5
    for _ in range(10):
        box.client.pause("nightly")
        box.client.resume("nightly")
    assert reasons(box) == ["unknown"] * 5
    with pytest.raises(Refused, match=r"5 ticks are unknown, from 2030-03-28T03:00.*--unknown"):
        box.client.backfill("nightly", "2030-03-28", "2030-04-01")


def test_a_backfilled_tick_is_unknown_and_not_missed_once_history_has_dropped_it(box):
    miss(box, cron("0 2 * * *"))
    assert backfilled(box, "2030-03-29", "2030-03-29") == ["03-29 02:00"]
    box.advance("16d")
    assert reasons(box) == ["pause"] * 4
    with closing(Cluster(SimpleNamespace(store=box.client.store))) as cluster:
        cluster.run_housekeeping()  # the sandbox itself keeps all history
    assert reasons(box) == ["unknown"] * 5


def test_an_interrupted_backfill_continues_and_reports_each_batch(box, monkeypatch):
    monkeypatch.setattr(steps, "PORTION", 2)
    miss(box, every("1d"))
    seen = []

    def progress(batch, total):
        seen.append((len(batch.runs), batch.ticks, total))
        if len(seen) == 2:
            raise Unreachable("the answer was lost")

    with pytest.raises(Unreachable):
        box.client.backfill("nightly", "2030-03-28", "2030-04-30", progress=progress)
    ran = [run.result for run in box.run_due()] + backfilled(box, "2030-03-28", "2030-04-30", progress=progress)
    assert ran == [f"{day} 12:00" for day in ("03-28", "03-29", "03-30", "03-31", "04-01")]
    assert seen == [(2, 2, 6), (2, 2, 6), (0, 2, 6), (0, 2, 6), (1, 2, 6)]


def test_the_rate_holds_across_batches(box, monkeypatch):
    monkeypatch.setattr(steps, "PORTION", 2)
    miss(box, every("1d"))
    asyncio.run(box.async_client.backfill("nightly", "2030-03-28", "2030-04-30", per_second=0.1))
    assert [len(box.run_due()), *(len(box.advance(10)) for _ in range(5))] == [1, 1, 1, 1, 1, 0]


def test_a_range_with_too_many_ticks_is_refused_before_any_change(box, monkeypatch):
    monkeypatch.setattr(steps, "PORTION", 2)
    monkeypatch.setattr(plan, "MOST_TICKS", 4)
    miss(box, cron("0 2 * * *"))
    with pytest.raises(UsageError, match="more than 4 ticks: end it before 2030-04-01T02:00"):
        box.client.backfill("nightly", "2030-03-28", "2030-04-01")
    assert len(backfilled(box, "2030-03-28", "2030-03-31")) == 4


@pytest.mark.parametrize(
    ("start", "end", "options", "message"),
    [
        ("2030-03-29", "2030-03-28", {}, "before its start"),
        (None, "2030-03-28", {}, "the start is None"),
        ("2030-03-28", datetime(2030, 3, 29), {}, "the end"),  # noqa: DTZ001 - the fault
        ("", "2030-03-28", {}, "the start"),
        ("2030-03-28", "2030-03-29", {"per_second": 0}, "per_second is 0"),
        ("2030-03-28", "2030-03-29", {"unknown": "no"}, "unknown is"),
    ],
    ids=["backwards", "none", "naive", "empty", "rate", "flag"],
)
def test_invalid_arguments_are_refused(box, start, end, options, message):
    miss(box, cron("0 2 * * *"))
    with pytest.raises(UsageError, match=message):
        box.client.backfill("nightly", start, end, **options)


def test_only_a_schedule_that_has_not_ended_can_be_backfilled(box):
    miss(box, cron("0 2 * * *", max_runs=1))
    with pytest.raises(NotFound, match="has no further ticks"):
        reasons(box)
    with pytest.raises(Refused, match="runs once"):
        box.client.backfill(box.client.submit(report.call(), after("1h")).id, "2030-03-28", "2030-03-29")


@pytest.mark.parametrize("length", [0.7, 1.1, 1.4, 2.5])
def test_a_backfill_under_skip_gets_turns_and_only_slow_runs_cause_skips(length):
    """Plays a schedule of one second whose runs take `length` seconds, with a tenth of a second between two runs."""
    schedule, start = every("1s", overlap="skip"), datetime(2026, 1, 1, tzinfo=UTC)
    waiting, missed, skips, turns, since, free_at = 0, 0, 0, 0, None, 0
    for tenth in range(1000):
        now = start + timedelta(seconds=tenth / 10)
        if tenth == free_at - 1:
            since = None
        if tenth >= free_at:
            since, free_at = now if waiting else None, tenth + round(length * 10) + 1
            turns, waiting = turns + (not waiting), max(0, waiting - 1)
        if tenth % 10 == 0:
            blocked = Beside(since).blocks(schedule, now, waiting + bool(since), now, missed)
            waiting, missed, skips = waiting + (not blocked), (missed + 1) * blocked, skips + blocked
        assert waiting < 10
    assert turns >= 5
    assert bool(skips) == (length > 1)


def test_the_view_of_a_long_backfill_needs_no_query_for_each_held_run(box, monkeypatch):
    box.client.submit(report.call(), cron("0 * * * *", overlap="skip"), name="hourly")
    box.client.backfill("hourly", "2030-03-01", "2030-03-10", unknown=True)
    SimulatedScheduler(box.client).claim()
    monkeypatch.setattr(box.client.store, "ahead", ahead := Mock(wraps=box.client.store.ahead))
    places = sorted(run["waits"]["ahead"] for run in box.client.get("hourly").runs if run["state"] == "held")
    assert (len(places) > 200, places, ahead.call_count) == (True, list(range(len(places))), 100)
    assert box.client.explain("hourly")[0].code == "waits_for_worker"


def test_an_interval_in_local_time_is_updated_and_backfilled_across_a_clock_change():
    own, seen = App("payroll"), []

    @own.handler
    def pay(ctx: Context) -> None:
        seen.append(f"{ctx.scheduled_for:%d %H:%M}")

    with Sandbox(own, datetime(2030, 3, 29, tzinfo=UTC)) as box:
        box.client.submit(pay.call(), every("1h"), name="pay")
        box.client.update("pay", every="2d", start="2030-03-29 09:00 Europe/London")
        box.client.update("pay", start="2030-03-29 09:00 Europe/Paris")
        box.client.update("pay", every="1d")
        box.client.pause("pay")
        box.advance("3d")
        box.client.resume("pay")
        box.advance("1d")
        assert seen == ["31 07:00", "01 07:00"]
        box.client.backfill("pay", "2030-03-29", "2030-04-01")
        box.advance("1h")
    assert seen[2:] == ["29 08:00", "30 08:00"]
