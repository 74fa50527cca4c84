"""Overlap policies, schedules that end after a number of runs, and counts of missed ticks.

The overlap policy decides about a tick that comes while a run of its job has not ended. A run that has to wait for
another run of its job is held.
"""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any, Literal

import pytest
from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import Begun, Dispatch, End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.names import HandlerRow
from rota.sched.model.retry_and_policy import policy
from rota.sched.model.states import LOSSES_LIMIT
from rota.sched.timing.schedule import Once, Schedule, every
lazy from rota.sched.store.conformance.testbed import Cluster
lazy from rota.sched.store.values import Swept
lazy from rota.sched.store.views import Row

MINUTE = 60.5
"""A little more than the interval, so that exactly one tick becomes due."""
_ERROR = '{"attempt": 1, "type": "ValueError", "message": "no"}'


class _Line:
    """A schedule whose first tick is running, with a scheduler and a worker."""

    def __init__(self, cluster: Cluster, overlap: str = "wait", *, begin: bool = True, **more: Any) -> None:
        self.cluster = cluster
        self.scheduler, self.worker = cluster.join(), cluster.join("worker")
        policies: dict[str, Any] = {k: more.pop(k) for k in ("misfire", "catchup_limit", "max_runs") if k in more}
        policies["overlap"] = overlap
        self.job = cluster.job(when=every(60, **policies), **more)
        cluster.submit(self.job)
        (self.first,) = self.tick()
        self.key = _key(self.first)
        if begin:
            (self.begun,) = cluster.begin(self.worker, self.first)

    def tick(self) -> list[Dispatch]:
        self.cluster.testbed.pass_time(MINUTE)
        return self.cluster.claim(self.scheduler)

    def end(self, begun: Begun, outcome: Any = "succeeded") -> None:
        assert self.cluster.run(self.cluster.store.settle([End(begun.key, begun.fence, outcome)])) == {}

    def begin_next(self) -> Begun:
        (dispatch,) = self.cluster.claim(self.scheduler)
        (begun,) = self.cluster.begin(self.worker, dispatch)
        return begun

    def lose(self) -> Swept:
        """Lets the store declare the worker dead. After a long gap, its first check of leases only renews them."""
        self.cluster.recover(self.scheduler)
        return self.cluster.lose(self.scheduler, self.worker)

    def states(self) -> list[str]:
        """The states of the live runs, in order."""
        return [row["state"] for row in self.rows()]

    def ticks(self, number: int) -> list[str]:
        """Lets this many ticks become due, while a run is alive. Returns them."""
        for _ in range(number):
            assert self.tick() == []
        first = datetime.fromisoformat(self.cluster.future(self.job.id)["scheduled_for"])
        return [rfc3339(first + timedelta(seconds=60 * n)) for n in range(number)]

    def redrive(self) -> None:
        """Runs the first tick again, which is dead."""
        self.cluster.run(self.cluster.store.redrive(DeadFilter(keys=[self.key]), Redrive("ann@here")))

    def rows(self) -> list[Row]:
        """The live runs in the order of their claims.

        Their ticks may be in another order, because `pass_time` may move a schedule's times but not its runs' ticks.
        """
        return sorted(self.cluster.shown(self.job.id).runs, key=lambda row: (row["claimed_at"], row["scheduled_for"]))

    def skipped(self) -> list[str]:
        """The reasons of skipped ticks, the latest first."""
        return [row["reason"] for row in self.cluster.shown(self.job.id).history if row["outcome"] == "skipped"]


def _key(dispatch: Dispatch) -> RunKey:
    return RunKey(dispatch.job_id, dispatch.scheduled_for)


@pytest.mark.parametrize(("misfire", "ran"), [("run_latest", [2]), ("run_earliest", [0]), ("run_all", [0, 1, 2])])
def test_misfire_decides_which_of_the_ticks_that_waited_run(cluster: Cluster, misfire: str, ran: list[int]) -> None:
    line = _Line(cluster, misfire=misfire)
    ticks = line.ticks(3)
    assert (line.states(), line.skipped(), cluster.future(line.job.id)["held"]) == (["running"], [], True)
    begun = line.begun
    for n in ran:
        line.end(begun)
        begun = line.begin_next()
        assert begun.key.scheduled_for == ticks[n]
        assert cluster.claim(line.scheduler) == []
    assert len(line.skipped()) == int(misfire != "run_all")
    line.end(begun)
    assert cluster.claim(line.scheduler) == []
    assert line.states() == []


def test_caught_up_ticks_run_one_after_the_other(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = cluster.job(when=Schedule(every=60, overlap="wait", misfire="run_all"))
    cluster.submit(job)
    cluster.testbed.pass_time(5 * 60 + 1)
    (first,) = cluster.claim(scheduler)
    worker = cluster.join("worker")
    (begun,) = cluster.begin(worker, first)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
    assert len(cluster.claim(scheduler)) == 1


def test_cancel_other_stops_the_running_run_before_the_new_tick_starts(cluster: Cluster) -> None:
    line = _Line(cluster, "cancel_other")
    (new,) = line.ticks(1)
    assert line.states() == ["running"]
    assert cluster.standing(line.key).cancel_requested
    (old,) = line.rows()
    assert old["cancel_reason"] == f"cancelled by overlap=cancel_other: the tick {new} of this job was due"
    line.end(line.begun, "cancelled")
    (past,) = cluster.shown(line.job.id).history
    assert (past["outcome"], past["reason"]) == ("cancelled", old["cancel_reason"])
    assert line.begin_next().key.scheduled_for == new


def test_cancel_other_replaces_a_run_that_has_not_begun(cluster: Cluster) -> None:
    line = _Line(cluster, "cancel_other", begin=False)
    assert len(line.tick()) == 1
    assert line.states() == ["waiting"]
    (past,) = cluster.shown(line.job.id).history
    assert (past["scheduled_for"], past["outcome"]) == (line.key.scheduled_for, "cancelled")


def test_cancel_other_runs_only_the_last_tick_that_waited(cluster: Cluster) -> None:
    line = _Line(cluster, "cancel_other", misfire="run_all")
    ticks = line.ticks(2)
    line.end(line.begun)
    assert line.begin_next().key.scheduled_for == ticks[1]
    assert line.skipped() == ["overlap: this tick was skipped (overlap=cancel_other, and a later tick is due)"]


def test_a_run_that_waits_for_its_retry_is_alive(cluster: Cluster) -> None:
    line = _Line(cluster)
    cluster.run(cluster.store.settle([End(line.key, line.begun.fence, "retry", seconds=3600, error=_ERROR)]))
    assert line.tick() == []
    assert line.states() == ["retrying"]


def test_a_run_that_has_not_begun_is_alive(cluster: Cluster) -> None:
    line = _Line(cluster, begin=False)
    assert line.tick() == []
    assert line.states() == ["waiting"]


def test_a_dead_run_is_not_alive(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.end(line.begun, "dead")
    assert len(line.tick()) == 1


# The ways in which a running run can end.


def _finish(outcome: Any) -> Callable[[_Line], object]:
    return lambda line: line.end(line.begun, outcome)


def _lost_for_good(line: _Line) -> None:
    for _ in range(LOSSES_LIMIT - 1):
        line.lose()
        line.worker = line.cluster.join("worker")
        (again,) = line.cluster.claim(line.scheduler)
        (line.begun,) = line.cluster.begin(line.worker, again)
        assert line.states() == ["running"]
    assert len(line.lose().deaths) == 1


def _cancelled_and_lost(line: _Line) -> None:
    line.cluster.cancel(*line.key, running=True)
    assert line.lose().cancelled == 1


def _cancelled_and_disowned(line: _Line) -> None:
    line.cluster.cancel(*line.key, running=True)
    line.cluster.run(line.cluster.store.compare(line.worker, [], [line.key]))


def _cancelled_while_it_is_retried_later(line: _Line) -> None:
    line.cluster.run(line.cluster.store.settle([End(line.key, line.begun.fence, "retry", seconds=3600, error=_ERROR)]))
    assert line.cluster.cancel(*line.key).runs == 1


def _unknown(line: _Line) -> None:
    store = line.cluster.store
    line.cluster.run(store.announce([HandlerRow("other", "app", "mail", {})], ["mail"]))
    line.cluster.run(store.settle([End(line.key, line.begun.fence, "release")]))
    assert not line.cluster.begins(line.worker, line.first, handlers=["other"]).deaths
    line.cluster.testbed.pass_time(3601)
    assert len(line.cluster.begins(line.worker, line.first, handlers=["other"]).deaths) == 1


@pytest.mark.parametrize(
    "end",
    [
        pytest.param(_finish("succeeded"), id="succeeded"),
        pytest.param(_finish("dead"), id="dead"),
        pytest.param(_finish("cancelled"), id="cancelled"),
        pytest.param(_lost_for_good, id="poisoned"),
        pytest.param(_cancelled_and_lost, id="cancelled and lost"),
        pytest.param(_cancelled_and_disowned, id="cancelled and disowned"),
        pytest.param(_cancelled_while_it_is_retried_later, id="cancelled while retrying"),
        pytest.param(_unknown, id="of an unknown handler"),
    ],
)
def test_the_next_run_starts_however_a_run_ends(cluster: Cluster, end: Callable[[_Line], object]) -> None:
    line = _Line(cluster, misfire="run_all")
    line.ticks(1)
    end(line)
    waiting = cluster.future(line.job.id)["scheduled_for"]
    (dispatch,) = cluster.claim(line.scheduler)
    assert dispatch.scheduled_for == waiting


def test_the_next_run_starts_after_a_run_expires(cluster: Cluster) -> None:
    line = _Line(cluster, begin=False, policy=policy(expires=100))
    line.ticks(1)
    cluster.testbed.pass_time(50)
    assert cluster.sweep().expired == 1
    assert len(cluster.claim(line.scheduler)) == 1


def test_returned_runs_keep_their_turn(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.ticks(1)
    kinds: tuple[Literal["release", "retry", "snooze"], ...] = ("release", "retry", "snooze")
    for kind in kinds:
        cluster.run(cluster.store.settle([End(line.key, line.begun.fence, kind, seconds=0, redispatch=True)]))
        (again,) = cluster.claim(line.scheduler)
        (line.begun,) = cluster.begin(line.worker, again)
        assert again.scheduled_for == line.key.scheduled_for
    line.lose()
    assert line.states() == ["waiting"]
    (again,) = cluster.claim(line.scheduler)
    assert again.scheduled_for == line.key.scheduled_for


def test_ticks_wait_for_all_runs_that_an_earlier_policy_allowed(cluster: Cluster) -> None:
    """Two runs of the job are alive at the same time, because its earlier policy allowed it."""
    line = _Line(cluster, "allow")
    (second,) = cluster.begin(line.worker, *line.tick())
    other = cluster.job(id=line.job.id, when=Schedule(every=60, overlap="wait"))
    cluster.cancel(line.job.id)
    cluster.submit(other)
    cluster.testbed.pass_time(MINUTE)
    cluster.claim(line.scheduler)
    assert line.states() == ["running", "running"]
    line.end(line.begun)
    assert cluster.claim(line.scheduler) == []
    line.end(second)
    assert len(cluster.claim(line.scheduler)) == 1


def test_a_superseded_attempt_does_not_start_the_next_run(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.ticks(1)
    line.lose()
    assert cluster.run(cluster.store.settle([End(line.key, line.begun.fence, "succeeded")])) != {}
    assert line.states() == ["waiting"]


# Runs that are held.


@pytest.mark.parametrize("overlap", ["skip", "wait", "cancel_other"])
def test_a_redriven_run_waits_for_the_live_one(cluster: Cluster, overlap: str) -> None:
    line = _Line(cluster, overlap)
    line.end(line.begun, "dead")
    (second,) = cluster.begin(line.worker, *line.tick())
    again = cluster.store.redrive(DeadFilter(keys=[line.key]), Redrive("ann@here"))
    assert cluster.run(again).runs == [line.key]
    assert cluster.run(again).runs == []
    assert cluster.claim(line.scheduler) == []
    assert sorted(line.states()) == ["held", "running"]
    line.end(second)
    assert line.begin_next().key == line.key


def test_a_redriven_run_starts_at_once_if_it_can_overlap_nothing(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.end(line.begun, "dead")
    line.redrive()
    line.end(line.begin_next(), "dead")
    (second,) = cluster.begin(line.worker, *line.tick())
    cluster.cancel(line.job.id)
    line.redrive()
    published = cluster.claim(line.scheduler)  # the schedule is gone, so a store may publish the run. Rota's hold it
    assert sorted(line.states()) == (["running", "waiting"] if published else ["held", "running"])
    line.end(second)
    assert [_key(each) for each in (*published, *cluster.claim(line.scheduler))] == [line.key]


def test_redriven_runs_of_a_job_do_not_overlap(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.end(line.begun, "dead")
    (second,) = cluster.begin(line.worker, *line.tick())
    line.end(second, "dead")
    assert len(cluster.run(cluster.store.redrive(DeadFilter(queue="mail"), Redrive("ann@here"))).runs) == 2
    first = line.begin_next()
    assert sorted(line.states()) == ["held", "running"]
    line.end(first)
    assert {first.key, line.begin_next().key} == {line.key, second.key}


def _held(cluster: Cluster, **more: Any) -> _Line:
    """A schedule whose first run has died and was redriven. That run is held, because the second one is running."""
    line = _Line(cluster, **more)
    line.end(line.begun, "dead")
    (line.begun,) = cluster.begin(line.worker, *line.tick())
    line.redrive()
    assert cluster.claim(line.scheduler) == []
    return line


def test_a_held_run_can_expire(cluster: Cluster) -> None:
    line = _held(cluster, policy=policy(expires=100))
    cluster.testbed.pass_time(101)
    assert cluster.sweep().expired == 1
    assert line.states() == ["running"]
    assert cluster.outcomes(line.job.id) == ["expired"]


def test_a_held_run_can_be_cancelled(cluster: Cluster) -> None:
    line = _held(cluster)
    assert cluster.cancel(*line.key).runs == 1
    assert line.states() == ["running"]


def test_cancelling_a_job_cancels_its_held_runs(cluster: Cluster) -> None:
    line = _held(cluster)
    done = cluster.cancel(line.job.id)
    assert (done.job, done.runs, done.running) == (True, 1, 1)
    line.end(line.begun)
    assert line.states() == []


def test_an_overlap_policy_applies_to_one_schedule_only(cluster: Cluster) -> None:
    line = _Line(cluster)
    cluster.submit(cluster.job(when=Once()), cluster.job(when=Schedule(every=60, overlap="skip")))
    assert len(line.tick()) == 2
    assert line.states() == ["running"]


# Schedules that end.


def test_a_schedule_ends_after_max_runs(cluster: Cluster) -> None:
    line = _Line(cluster, "allow", max_runs=3)
    assert cluster.future(line.job.id)["runs_left"] == 2
    assert len(line.tick()) == 1
    assert len(line.tick()) == 1
    assert cluster.shown(line.job.id).job is None
    assert line.tick() == []


def test_skipped_ticks_do_not_count_towards_max_runs(cluster: Cluster) -> None:
    line = _Line(cluster, "skip", max_runs=2)
    line.tick()
    line.tick()
    assert (len(line.skipped()), cluster.future(line.job.id)["runs_left"]) == (2, 1)
    line.end(line.begun)
    assert len(line.tick()) == 1
    assert cluster.shown(line.job.id).job is None


def test_catching_up_respects_max_runs(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = cluster.job(when=Schedule(every=60, misfire="run_all", max_runs=3))
    cluster.submit(job)
    cluster.testbed.pass_time(10 * 60 + 1)
    assert len(cluster.claim(scheduler)) == 3
    assert cluster.shown(job.id).job is None
    assert cluster.outcomes(job.id) == []


# Missed ticks.


def _catchup(cluster: Cluster, worker: int, dispatch: Dispatch) -> tuple[bool, int | None]:
    (begun,) = cluster.begin(worker, dispatch)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead")]))
    return begun.catchup, begun.missed


def test_a_run_knows_how_many_ticks_were_skipped_before_it(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(when=Schedule(every=60)))

    def tick(seconds: float) -> Dispatch:
        cluster.testbed.pass_time(seconds)
        (dispatch,) = cluster.claim(scheduler)
        return dispatch

    assert _catchup(cluster, worker, tick(MINUTE)) == (False, 0)
    assert _catchup(cluster, worker, tick(5 * 60)) == (False, 4)
    assert _catchup(cluster, worker, tick(60)) == (False, 0)


def test_a_late_tick_is_marked_as_catchup(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(when=Schedule(every=3600)))
    cluster.testbed.pass_time(3600 + 120)
    (late,) = cluster.claim(scheduler)
    assert _catchup(cluster, worker, late) == (True, 0)
    caught = cluster.job(when=Schedule(every=60, misfire="run_all"))
    cluster.submit(caught)
    cluster.testbed.pass_time(3 * 60 + 1)
    runs = [d for d in cluster.claim(scheduler) if d.job_id == caught.id]
    assert [_catchup(cluster, worker, d) for d in runs] == [(True, 0), (True, 0), (False, 0)]


def test_ticks_skipped_for_overlap_count_as_missed(cluster: Cluster) -> None:
    line = _Line(cluster, "skip")
    for _ in range(3):
        line.tick()
    line.end(line.begun)
    (dispatch,) = line.tick()
    assert _catchup(cluster, line.worker, dispatch) == (False, 3)


def test_too_many_missed_ticks_are_not_counted(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(when=Schedule(cron="* * * * *")))
    cluster.testbed.pass_time(30 * 86400)
    (dispatch,) = cluster.claim(scheduler)
    assert _catchup(cluster, worker, dispatch)[1] is None


def test_catchup_and_missed_survive_retries_and_redrives(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(when=Schedule(every=60, misfire="run_earliest")))
    cluster.testbed.pass_time(60.5)
    cluster.submit(job := cluster.job(when=Schedule(every=60, misfire="run_latest", grace=0)))
    cluster.testbed.pass_time(5 * 60 + 30)
    (dispatch,) = [d for d in cluster.claim(scheduler) if d.job_id == job.id]
    (begun,) = cluster.begin(worker, dispatch)
    assert (begun.catchup, begun.missed) == (True, 4)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=0, error=_ERROR)]))
    (begun,) = cluster.begin(worker, dispatch)
    assert (begun.catchup, begun.missed) == (True, 4)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead")]))
    cluster.run(cluster.store.redrive(DeadFilter(keys=[begun.key]), Redrive("ann@here")))
    (again,) = cluster.claim(scheduler)
    (begun,) = cluster.begin(worker, again)
    assert (begun.catchup, begun.missed) == (True, 4)
