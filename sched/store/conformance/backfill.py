"""Backfills. These tests skip a store without backfills."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import pytest
from rota.sched.base.durations import shifted
from rota.sched.base.ids import RunKey
from rota.sched.base.stored_words import Skip
from rota.sched.model.attempts import Begun, End
from rota.sched.model.backfill import Backfill, Backfilled
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Pause, Resume
from rota.sched.model.limits import SetLimit
from rota.sched.model.retry_and_policy import NO_POLICY, Policy, policy
from rota.sched.model.steps import Wait
from rota.sched.store.common.backfill import next_batch
from rota.sched.store.common.steps import decide
from rota.sched.timing.schedule import every
lazy from rota.sched.store.conformance.testbed import Cluster
lazy from rota.sched.store.protocol import Store

_HOUR = 3600.5
"""A little more than the interval, so that exactly one tick becomes due."""


class _Outage:
    """An hourly schedule that has missed four ticks. The fifth has succeeded."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.store: Store = cluster.store
        self.scheduler, self.worker = cluster.join(), cluster.join("worker")

    def happen(self, own: Policy = NO_POLICY, **policies: Any) -> None:
        self.job = self.cluster.job(when=every(3600, **policies), name="hourly", policy=own)
        self.cluster.submit(self.job)
        self.cluster.testbed.pass_time(5 * _HOUR)
        self.start = self.cluster.future(self.job.id)["scheduled_for"]
        (latest,) = self.begin()
        self.end(latest)
        self.last = latest.key.scheduled_for
        self.ticks = [gap.scheduled_for for gap in self.backfill(dry=True).gaps]
        assert len(self.ticks) == 4

    def backfill(self, start: str = "", end: str = "", **options: Any) -> Backfilled:
        how = Backfill("hourly", start or self.start, end or self.last, "me@here", **options)
        return self.cluster.run(next_batch(self.store, how))[0]

    def begin(self) -> list[Begun]:
        """Begins all runs that can start."""
        dispatches = self.cluster.claim(self.scheduler)
        return sorted(self.cluster.begin(self.worker, *dispatches)) if dispatches else []

    def end(self, begun: Begun, outcome: Any = "succeeded", **more: Any) -> None:
        assert self.cluster.run(self.cluster.store.settle([End(begun.key, begun.fence, outcome, **more)])) == {}

    def one_by_one(self) -> list[str]:
        """Lets all runs succeed, and checks that no two overlap. Returns their ticks."""
        ticks = []
        while begun := self.begin():
            (only,) = begun
            self.end(only)
            ticks.append(only.key.scheduled_for)
        return ticks

    def tick(self) -> str:
        """Lets the next tick become due, and returns it."""
        self.cluster.testbed.pass_time(_HOUR)
        return str(self.cluster.future(self.job.id)["scheduled_for"])


@pytest.fixture
def outage(cluster: Cluster) -> _Outage:
    return _Outage(cluster)


def test_a_backfill_runs_each_missed_tick_once_under_its_own_time(outage: _Outage) -> None:
    outage.happen()
    dry = outage.backfill(dry=True)
    assert ({gap.reason for gap in dry.gaps}, dry.ticks, dry.left) == ({"misfire"}, 5, {"succeeded": 1})
    assert outage.begin() == []
    assert outage.backfill().runs == dry.runs == [RunKey(outage.job.id, tick) for tick in outage.ticks]
    assert outage.backfill().left == {"succeeded": 1, "alive": 4}
    begun = outage.begin()
    assert [(each.key, each.attempt, each.failures, each.catchup) for each in begun] == [
        (key, 1, 0, True) for key in dry.runs
    ]
    for each in begun:
        outage.end(each)
    again = outage.backfill(unknown=True)
    assert (again.gaps, again.runs, again.left, outage.begin()) == ([], [], {"succeeded": 5}, [])
    assert {row["redrives"] for row in outage.cluster.shown(outage.job.id).history} == {0}


def test_backfills_at_the_same_time_double_no_tick(outage: _Outage) -> None:
    outage.happen()

    def backfill(_: int) -> list[RunKey]:
        with closing(outage.store.connection("backfill")) as connection:
            batch: Backfilled = connection.run(
                next_batch(outage.store, Backfill("hourly", outage.start, outage.last, "me"))
            )[0]
            return batch.runs

    with ThreadPoolExecutor(3) as pool:
        added = [key.scheduled_for for runs in pool.map(backfill, range(3)) for key in runs]
    assert sorted(added) == outage.ticks


def test_the_rest_of_a_skipped_series_stays_known_after_a_part_was_backfilled(outage: _Outage) -> None:
    outage.happen()
    first, second, third, fourth = outage.ticks
    for tick in (second, first):
        assert len(outage.backfill(tick, tick).runs) == 1
    assert [gap[:2] for gap in outage.backfill(dry=True).gaps] == [(third, "misfire"), (fourth, "misfire")]
    assert [gap[:2] for gap in outage.backfill(fourth, fourth).gaps] == [(fourth, "misfire")]
    series = outage.cluster.find("history", job=outage.job.id, state="skipped")
    assert [Skip.of(row["reason"]).last for row in series] == [fourth]


def test_a_backfill_leaves_dead_ticks_to_a_redrive_and_runs_ruled_out_ones_only_if_still_wanted(
    outage: _Outage,
) -> None:
    outage.happen()
    outage.backfill()
    outage.cluster.cancel(outage.job.id, outage.ticks[0])
    old = outage.cluster.claim(outage.scheduler)
    dead, discarded, _running = sorted(outage.cluster.begin(outage.worker, *old))
    outage.end(dead, "dead")
    outage.end(discarded, "dead")
    outage.cluster.run(outage.store.discard(DeadFilter([discarded.key]), "discarded by me"))
    plain = outage.backfill()
    assert (plain.runs, plain.left["cancelled"], plain.left["discarded"]) == ([], 1, 1)
    again = outage.backfill(still_wanted=True)
    assert [gap[:2] for gap in again.gaps] == [(outage.ticks[0], "cancelled"), (outage.ticks[2], "discarded")]
    assert again.left == {"succeeded": 1, "dead": 1, "alive": 1}
    assert outage.cluster.begin(outage.worker, *old) == [], "an old message begins no new run"
    assert [each.key for each in outage.begin()] == again.runs


def test_the_submit_of_an_interval_is_no_tick(outage: _Outage) -> None:
    outage.happen()
    found = outage.backfill(f"{shifted(outage.start, -3600)[:19]}Z", unknown=True)
    assert (found.ticks, [key.scheduled_for for key in found.runs]) == (5, outage.ticks)


def test_ticks_without_a_record_are_unknown_and_need_the_flag(outage: _Outage) -> None:
    outage.happen()
    earlier = shifted(outage.start, -7200)
    assert [gap.reason for gap in outage.backfill(earlier).gaps] == ["unknown"] * 2 + ["misfire"] * 4
    assert len(outage.begin()) == 4
    assert len(outage.backfill(earlier, unknown=True).runs) == 2


def test_a_backfill_with_a_rate_continues_at_that_rate_and_counts_expires_from_each_start(outage: _Outage) -> None:
    outage.happen(policy(expires="1m"))
    outage.backfill(outage.ticks[0], outage.ticks[1], spacing=600)
    outage.backfill(spacing=600)
    for tick in outage.ticks:
        assert outage.one_by_one() == [tick]
        outage.cluster.testbed.pass_time(600)


@pytest.mark.parametrize("overlap", ["skip", "wait", "cancel_other"])
def test_a_live_tick_waits_for_the_running_backfill_and_then_goes_first(outage: _Outage, overlap: str) -> None:
    outage.happen(overlap=overlap)
    outage.backfill()
    (running,) = outage.begin()
    live = outage.tick()
    assert outage.begin() == []
    assert not any(row["cancel_requested"] for row in outage.cluster.shown(outage.job.id).runs)
    outage.end(running)
    assert [running.key.scheduled_for, *outage.one_by_one()] == [outage.ticks[0], live, *outage.ticks[1:]]


@pytest.mark.parametrize("overlap", ["skip", "wait", "cancel_other"])
@pytest.mark.parametrize("waited", [30, 600])
def test_grace_limits_the_wait_for_a_backfill(outage: _Outage, overlap: str, waited: float) -> None:
    outage.happen(overlap=overlap, misfire="skip", grace=60)
    outage.backfill()
    (running,) = outage.begin()
    outage.tick()
    assert outage.begin() == []
    outage.cluster.testbed.pass_time(waited)
    live = outage.cluster.future(outage.job.id)["scheduled_for"]
    outage.end(running)
    assert outage.one_by_one() == [live] * (waited < 60) + outage.ticks[1:]
    assert outage.cluster.find("history", job=outage.job.id, tick=live)[0]["outcome"] == (
        "succeeded" if waited < 60 else "skipped"
    )


def test_expires_limits_the_wait_for_a_backfill(outage: _Outage) -> None:
    outage.happen(policy(expires="1m"), overlap="wait")
    outage.backfill(outage.ticks[0], outage.ticks[0])
    (running,) = outage.begin()
    outage.tick()
    assert outage.begin() == []
    outage.cluster.testbed.pass_time(600)
    outage.end(running)
    assert outage.one_by_one() == []


def test_ticks_that_wait_for_a_backfill_do_not_skip_each_other_but_a_slow_one_does(outage: _Outage) -> None:
    outage.happen(overlap="skip")
    outage.backfill()
    (running,) = outage.begin()
    waiting = [(outage.tick(), outage.begin())[0] for _ in range(2)]
    outage.end(running)
    (slow,) = outage.begin()
    skipped = outage.tick()
    assert outage.begin() == []
    outage.end(slow)
    assert {slow.key.scheduled_for, *outage.one_by_one()} == {*waiting, *outage.ticks[1:]}
    assert outage.cluster.find("history", job=outage.job.id, tick=skipped)[0]["outcome"] == "skipped"


@pytest.mark.parametrize("overlap", ["wait", "cancel_other"])
@pytest.mark.parametrize("misfire", ["run_latest", "skip"])
def test_a_backfill_takes_turns_with_runs_that_outlast_their_interval(
    outage: _Outage, overlap: str, misfire: str
) -> None:
    outage.happen(overlap=overlap, misfire=misfire)
    outage.tick()
    (running,) = outage.begin()
    outage.backfill(unknown=True)
    backfilled = {row["scheduled_for"] for row in outage.cluster.shown(outage.job.id).runs} - {
        running.key.scheduled_for
    }
    order = []
    for _ in range(6):
        outage.tick()
        assert outage.begin() == []
        outage.end(running)
        (running,) = outage.begin()
        order.append(running.key.scheduled_for)
    assert order[::2] == sorted(backfilled)[:3]
    assert backfilled.isdisjoint(order[1::2])


def test_a_live_tick_passes_a_limit_before_backfilled_runs(outage: _Outage) -> None:
    outage.happen()
    outage.cluster.run(outage.cluster.store.limits(SetLimit("queue:mail", running=1)))
    outage.backfill()
    (running,) = outage.begin()
    live = outage.tick()
    assert outage.begin() == []
    outage.end(running)
    assert outage.one_by_one() == [live, *outage.ticks[1:]]


def test_backfilled_runs_use_up_no_max_runs_and_take_turns_after_their_schedule_has_ended(outage: _Outage) -> None:
    outage.happen(overlap="wait", max_runs=2)
    outage.backfill(spacing=60)
    assert outage.cluster.future(outage.job.id)["runs_left"] == 1
    outage.tick()
    assert len(outage.one_by_one()) == 5
    assert outage.cluster.shown(outage.job.id).job is None


def test_a_backfilled_success_does_not_satisfy_expect_even_after_a_redrive(outage: _Outage) -> None:
    outage.happen(policy(expect="30m"))
    cluster = outage.cluster
    outage.backfill()
    dead, *others = outage.begin()
    outage.end(dead, "dead", error='{"attempt": 1, "type": "ValueError", "message": "no"}')
    cluster.testbed.pass_time(2000)
    cluster.run_housekeeping()
    cluster.testbed.pass_time(4000)
    cluster.run_housekeeping()
    assert cluster.future(outage.job.id)["overdue"]
    cluster.run(cluster.store.redrive(DeadFilter([dead.key]), Redrive("me")))
    for each in (*others, *(run for run in outage.begin() if run.key == dead.key)):
        outage.end(each)
    assert cluster.outcomes(outage.job.id).count("succeeded") == 5
    cluster.testbed.pass_time(60)
    cluster.run_housekeeping()
    assert cluster.future(outage.job.id)["overdue"]


@pytest.mark.parametrize("way", ["sleep", "snooze", "retry", "release"])
def test_a_run_that_has_begun_ends_before_the_next_one_begins(outage: _Outage, way: str) -> None:
    outage.happen(overlap="skip")
    outage.backfill()
    (first,) = outage.begin()
    if way == "sleep":
        outage.cluster.run(decide(outage.store, first.key, first.fence, Wait("rest", 1, [], 60)))
        outage.end(first, "snooze", sleeps='["rest"]', redispatch=True)
    else:
        outage.end(first, way, seconds=60, redispatch=True)
    outage.cluster.testbed.pass_time(61)
    order = [*outage.one_by_one(), *outage.one_by_one()]
    assert (len(order), order) == (4, sorted(order))


def test_a_redriven_run_waits_for_a_run_that_a_pause_holds_halfway(outage: _Outage) -> None:
    outage.happen(overlap="skip")
    cluster = outage.cluster
    for end in ("dead", "retry"):
        outage.tick()
        outage.end(outage.begin()[0], end, reason="no luck", seconds=60, redispatch=True)
    cluster.change("hourly", Pause("me@here"))
    cluster.testbed.pass_time(61)
    assert outage.begin() == outage.begin() == []
    assert cluster.run(cluster.store.redrive(DeadFilter(), Redrive("me@here"))).runs
    assert outage.begin() == outage.begin() == []
    cluster.change("hourly", Resume("me@here"))
    (paused,) = outage.begin() or outage.begin()
    outage.end(paused)
    assert (paused.attempt, len(outage.one_by_one())) == (2, 1)
