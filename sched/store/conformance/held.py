"""Users' changes to a job also apply to its held runs."""

from typing import Any

import pytest
from rota.sched.base.errors import Conflict, NotFound, Refused
from rota.sched.model.edits import Change, Pause, Resume, Trigger, Update
from rota.sched.model.limits import Limit, PauseLimit
from rota.sched.store.conformance.limits import _ERROR, _Gate
from rota.sched.timing.schedule import after, every
lazy from rota.sched.model.attempts import Begun
lazy from rota.sched.store.conformance.testbed import Cluster

_ME = "me@here"


def _behind_one(cluster: Cluster, **fields: Any) -> tuple[_Gate, Begun, str]:
    """Sets up a limit of one run at a time. Returns its helper, the running run, and the id of a job that waits."""
    gate = _Gate(cluster, Limit("bank", running=1))
    gate.submit(0)
    (first,) = gate.begin()
    job = cluster.job(**fields)
    cluster.submit(job)
    cluster.testbed.pass_time(61)
    assert gate.claim() == []
    assert cluster.shown(job.id).state == "held"
    return gate, first, job.id


@pytest.mark.parametrize(
    "fields", [{}, {"when": every(60)}, {"when": every(60, overlap="skip", max_runs=1)}], ids=["once", "tick", "last"]
)
def test_a_held_run_does_not_start_while_its_job_is_paused(cluster: Cluster, fields: dict[str, Any]) -> None:
    gate, first, job = _behind_one(cluster, **fields)
    (run,) = cluster.shown(job).runs
    assert cluster.change(job, Pause(_ME, "wait")).changed
    again = cluster.change(job, Pause("other"))
    assert (again.changed, again.by, again.reason) == (False, _ME, "wait")
    gate.end(first)
    gate.submit(7)
    assert gate.keys(1) == ["7"]
    assert (gate.claim(), cluster.shown(job).state) == ([], "paused")
    assert cluster.change(job, Resume(_ME)).changed
    (begun,) = gate.begin()
    assert begun.key == (job, run["scheduled_for"])


@pytest.mark.parametrize("fields", [{}, {"when": every(60)}], ids=["once", "tick"])
def test_a_held_run_starts_with_the_arguments_of_its_latest_update(cluster: Cluster, fields: dict[str, Any]) -> None:
    gate, first, job = _behind_one(cluster, **fields)
    for n in (8, 9):
        assert cluster.change(job, Update(_ME, args={"n": n})).changed
    assert gate.claim() == []
    gate.end(first)
    assert gate.keys(1) == ["9"]
    assert cluster.outcomes(job) == ["succeeded"]


def test_an_update_for_a_version_is_refused_because_a_held_job_has_none(cluster: Cluster) -> None:
    _, _, job = _behind_one(cluster)
    with pytest.raises(Conflict, match="no version to compare with 1: leave the version out"):
        cluster.change(job, Update(_ME, args={"n": 8}, version=1))
    assert cluster.shown(job).state == "held"


def test_an_update_gives_a_held_job_another_key_and_queue(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("bank", running=1, key="n"))
    gate.submit(1)
    (first,) = gate.begin()
    gate.submit(1)
    assert gate.claim() == []
    (held,) = cluster.find("run", state="held")
    cluster.change(held["job_id"], Update(_ME, args={"n": 2}, parts={"queue": "other"}))
    gate.claim()
    (run,) = cluster.shown(held["job_id"]).runs
    assert (run["limits"], run["scheduled_for"]) == (["other", ["bank", "2"]], held["scheduled_for"])
    gate.end(first)


def test_a_held_job_can_be_moved_and_then_cancelled(cluster: Cluster) -> None:
    gate, first, job = _behind_one(cluster)
    cluster.change(job, Update(_ME, when=after("1h")))
    gate.end(first)
    assert (gate.claim(), cluster.shown(job).state) == ([], "scheduled")
    assert cluster.cancel(job).job
    assert cluster.outcomes(job) == ["cancelled"]


def test_a_change_that_does_nothing_leaves_a_held_job_its_position(cluster: Cluster) -> None:
    gate, first, job = _behind_one(cluster)
    gate.submit(5)
    assert not cluster.change(job, Resume(_ME)).changed
    with pytest.raises(Refused, match="runs once"):
        cluster.change(job, Trigger(_ME))
    assert not cluster.change(job, Update(_ME, args={"n": 1})).changed
    assert gate.claim() == []
    gate.end(first)
    assert gate.keys(2) == ["1", "5"]


def test_a_held_retry_can_be_paused_but_not_updated(cluster: Cluster) -> None:
    gate, first, _ = _behind_one(cluster, when=after(1))
    job = first.key.job_id
    gate.end(first, kind="retry", seconds=30, error=_ERROR)
    (second,) = gate.begin()
    cluster.testbed.pass_time(31)
    assert gate.claim() == []
    with pytest.raises(NotFound):
        cluster.change(job, Update(_ME, args={"n": 9}))
    assert cluster.change(job, Pause(_ME)).paused
    gate.end(second)
    assert gate.claim() == []
    cluster.change(job, Resume(_ME))
    (retry,) = gate.begin()
    assert (retry.key, retry.attempt) == (first.key, 2)
    assert [error["type"] for error in cluster.shown(job).runs[0]["errors"]] == ["ValueError"]


def test_a_retry_that_is_held_during_a_pause_waits_for_the_resume(cluster: Cluster) -> None:
    gate, first, job = _behind_one(cluster, when=every(60))
    gate.end(first)
    (tick,) = gate.begin()
    cluster.change(job, Pause(_ME))
    gate.end(tick, kind="retry", seconds=1, error=_ERROR)
    cluster.testbed.pass_time(2)
    assert (gate.claim(), cluster.shown(job).state) == ([], "paused")
    cluster.change(job, Resume(_ME))
    assert [run.key for run in gate.begin()] == [tick.key]


def test_an_extra_run_of_a_paused_schedule_passes_its_limit(cluster: Cluster) -> None:
    gate, job = _Gate(cluster, Limit("bank", running=1)), cluster.job(when=every(60))
    cluster.submit(job)
    cluster.change(job.id, Pause(_ME))
    extra = cluster.change(job.id, Trigger(_ME))
    assert [run.key for run in gate.begin()] == [extra.key]


def test_a_changed_replacement_still_waits_for_the_job_that_it_replaces(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    gate.submit(1, key="sync", on_conflict="replace")
    (old,) = gate.begin()
    gate.submit(2, key="sync", on_conflict="replace")
    changes: list[Change[Any]] = [Update(_ME, args={"n": 3}), Pause(_ME), Resume(_ME)]
    for change in changes:
        assert gate.claim() == []
        cluster.change("sync", change)
    assert gate.claim() == []
    gate.end(old)
    assert gate.keys(1) == ["3"]


def test_a_resumed_retry_gets_the_limits_that_have_changed_during_its_pause(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("bank", running=1))
    gate.submit(1)
    (run,) = gate.begin()
    gate.change(PauseLimit("bank", None, _ME))
    gate.end(run, kind="retry", redispatch=True)
    assert gate.claim() == []
    cluster.change(run.key.job_id, Pause(_ME))
    gate.announce(Limit("bank-eu", running=1))
    cluster.change(run.key.job_id, Resume(_ME))
    assert [each.key for each in gate.begin()] == [run.key]


def test_a_job_that_has_ended_during_its_pause_cannot_be_resumed(cluster: Cluster) -> None:
    gate, first, _ = _behind_one(cluster)
    cluster.change(first.key.job_id, Pause(_ME))
    gate.end(first)
    with pytest.raises((NotFound, Refused)):
        cluster.change(first.key.job_id, Resume(_ME))


def test_the_pause_of_a_running_job_stops_its_retry(cluster: Cluster) -> None:
    gate, first, _ = _behind_one(cluster)
    paused = cluster.change(first.key.job_id, Pause(_ME))
    assert (paused.paused, paused.changed, paused.continues) == (True, True, True)
    gate.end(first, kind="retry", seconds=30, error=_ERROR)
    (second,) = gate.begin()
    gate.end(second)
    cluster.testbed.pass_time(31)
    assert gate.claim() == []
    cluster.change(first.key.job_id, Resume(_ME))
    assert [retry.key for retry in gate.begin()] == [first.key]


@pytest.mark.parametrize(
    "fields", [{}, {"when": every(60)}, {"when": every(60, max_runs=1)}], ids=["once", "tick", "last"]
)
@pytest.mark.parametrize("queue", [False, True], ids=["job", "queue"])
def test_a_pause_stops_a_first_attempt_whose_message_is_in_the_broker(
    cluster: Cluster, fields: dict[str, Any], *, queue: bool
) -> None:
    scheduler, worker, job = cluster.join(), cluster.join("worker"), cluster.job(**fields)
    cluster.submit(job)
    cluster.testbed.pass_time(61)
    (old,) = cluster.claim(scheduler)
    target = job.queue if queue else job.id
    assert not cluster.change(target, Pause(_ME, queue=queue)).continues
    assert (cluster.begin(worker, old), cluster.claim(scheduler)) == ([], [])
    assert cluster.change(target, Resume(_ME, queue=queue)).changed
    (new,) = cluster.claim(scheduler) + cluster.claim(scheduler)
    assert cluster.begin(worker, old) == []
    assert [run.key for run in cluster.begin(worker, new)] == [(job.id, old.scheduled_for)]


def test_the_pause_of_a_queue_is_the_pause_of_its_limit(cluster: Cluster) -> None:
    def paused() -> tuple[list[str], list[str]]:
        queues, limits = cluster.run(cluster.store.status()).queues, cluster.run(cluster.store.limits())
        return [q["paused_by"] for q in queues if q["paused"]], [q["paused_by"] for q in limits if q["paused"]]

    cluster.submit(cluster.job())
    cluster.change("mail", Pause(_ME, queue=True))
    assert paused() == ([_ME], [_ME])
    cluster.run(cluster.store.limits(PauseLimit("queue:mail", 0, "")))
    assert paused() == ([], [])
    cluster.run(cluster.store.limits(PauseLimit("queue:mail", None, "you")))
    assert paused() == (["you"], ["you"])
    cluster.run(cluster.store.limits(PauseLimit("queue:mail", 600, _ME)))
    assert paused() == ([], [_ME])
    assert cluster.change("mail", Resume(_ME, queue=True)).changed
    assert paused() == ([], [])


def test_the_backlog_of_a_queue_includes_its_held_runs(cluster: Cluster) -> None:
    gate, _, job = _behind_one(cluster, when=every(60))
    cluster.change(job, Pause(_ME))
    gate.submit(1, 2)
    assert gate.claim() == []
    cluster.submit(cluster.job(queue="mail-2"))
    queues = cluster.run(cluster.store.status()).queues
    assert {each["name"]: (each["backlog"], each["held"]) for each in queues} == {"mail": (3, 3), "mail-2": (1, 0)}
