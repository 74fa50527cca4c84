"""Users' changes to a job also apply to its *held* runs, which wait until a limit lets them start."""

from typing import Any

import pytest
from rota.sched.base.errors import Conflict, NotFound, Refused
from rota.sched.model.edits import Change, Pause, Resume, Trigger, Update
from rota.sched.model.limits import Limit, PauseLimit
from rota.sched.store.conformance.limits import _ERROR, _Gate
from rota.sched.timing.schedule import after, every
lazy from rota.sched.model.attempts import Begun
lazy from rota.sched.store.conformance.testbed import House

_ME = "me@here"


def _behind_one(house: House, **fields: Any) -> tuple[_Gate, Begun, str]:
    """Sets up a limit of one run at a time. Returns its helper, the running run, and the id of a job that waits."""
    gate = _Gate(house, Limit("bank", running=1))
    gate.submit(0)
    (first,) = gate.begin()
    job = house.job(**fields)
    house.submit(job)
    house.bed.pass_time(61)
    assert gate.claim() == []
    assert house.shown(job.id).state == "held"
    return gate, first, job.id


@pytest.mark.parametrize(
    "fields", [{}, {"when": every(60)}, {"when": every(60, overlap="skip", max_runs=1)}], ids=["once", "tick", "last"]
)
def test_a_held_run_does_not_start_while_its_job_is_paused(house: House, fields: dict[str, Any]) -> None:
    gate, first, job = _behind_one(house, **fields)
    (run,) = house.shown(job).runs
    assert house.change(job, Pause(_ME, "wait")).changed
    again = house.change(job, Pause("other"))
    assert (again.changed, again.by, again.reason) == (False, _ME, "wait")
    gate.end(first)
    gate.submit(7)
    assert gate.keys(1) == ["7"]
    assert (gate.claim(), house.shown(job).state) == ([], "paused")
    assert house.change(job, Resume(_ME)).changed
    (begun,) = gate.begin()
    assert begun.key == (job, run["scheduled_for"])


@pytest.mark.parametrize("fields", [{}, {"when": every(60)}], ids=["once", "tick"])
def test_a_held_run_starts_with_the_arguments_of_its_latest_update(house: House, fields: dict[str, Any]) -> None:
    gate, first, job = _behind_one(house, **fields)
    for n in (8, 9):
        assert house.change(job, Update(_ME, args={"n": n})).changed
    assert gate.claim() == []
    gate.end(first)
    assert gate.keys(1) == ["9"]
    assert house.outcomes(job) == ["succeeded"]


def test_an_update_for_a_version_is_refused_because_a_held_job_has_none(house: House) -> None:
    _, _, job = _behind_one(house)
    with pytest.raises(Conflict, match="no version to compare with 1: leave the version out"):
        house.change(job, Update(_ME, args={"n": 8}, version=1))
    assert house.shown(job).state == "held"


def test_an_update_gives_a_held_job_another_key_and_queue(house: House) -> None:
    gate = _Gate(house, Limit("bank", running=1, key="n"))
    gate.submit(1)
    (first,) = gate.begin()
    gate.submit(1)
    assert gate.claim() == []
    (held,) = house.find("run", state="held")
    house.change(held["job_id"], Update(_ME, args={"n": 2}, parts={"queue": "other"}))
    gate.claim()
    (run,) = house.shown(held["job_id"]).runs
    assert (run["limits"], run["scheduled_for"]) == (["other", ["bank", "2"]], held["scheduled_for"])
    gate.end(first)


def test_a_held_job_can_be_moved_and_then_cancelled(house: House) -> None:
    gate, first, job = _behind_one(house)
    house.change(job, Update(_ME, when=after("1h")))
    gate.end(first)
    assert (gate.claim(), house.shown(job).state) == ([], "scheduled")
    assert house.cancel(job).job
    assert house.outcomes(job) == ["cancelled"]


def test_a_change_that_does_nothing_leaves_a_held_job_its_turn(house: House) -> None:
    gate, first, job = _behind_one(house)
    gate.submit(5)
    assert not house.change(job, Resume(_ME)).changed
    with pytest.raises(Refused, match="runs once"):
        house.change(job, Trigger(_ME))
    assert not house.change(job, Update(_ME, args={"n": 1})).changed
    assert gate.claim() == []
    gate.end(first)
    assert gate.keys(2) == ["1", "5"]


def test_a_held_retry_can_be_paused_but_not_updated(house: House) -> None:
    gate, first, _ = _behind_one(house, when=after(1))
    job = first.key.job_id
    gate.end(first, kind="retry", seconds=30, error=_ERROR)
    (second,) = gate.begin()
    house.bed.pass_time(31)
    assert gate.claim() == []
    with pytest.raises(NotFound):
        house.change(job, Update(_ME, args={"n": 9}))
    assert house.change(job, Pause(_ME)).paused
    gate.end(second)
    assert gate.claim() == []
    house.change(job, Resume(_ME))
    (retry,) = gate.begin()
    assert (retry.key, retry.attempt) == (first.key, 2)
    assert [error["type"] for error in house.shown(job).runs[0]["errors"]] == ["ValueError"]


def test_a_retry_that_is_held_during_a_pause_waits_for_the_resume(house: House) -> None:
    gate, first, job = _behind_one(house, when=every(60))
    gate.end(first)
    (tick,) = gate.begin()
    house.change(job, Pause(_ME))
    gate.end(tick, kind="retry", seconds=1, error=_ERROR)
    house.bed.pass_time(2)
    assert (gate.claim(), house.shown(job).state) == ([], "paused")
    house.change(job, Resume(_ME))
    assert [run.key for run in gate.begin()] == [tick.key]


def test_an_extra_run_of_a_paused_schedule_passes_its_limit(house: House) -> None:
    gate, job = _Gate(house, Limit("bank", running=1)), house.job(when=every(60))
    house.submit(job)
    house.change(job.id, Pause(_ME))
    extra = house.change(job.id, Trigger(_ME))
    assert [run.key for run in gate.begin()] == [extra.key]


def test_a_changed_replacement_still_waits_for_the_job_that_it_replaces(house: House) -> None:
    gate = _Gate(house)
    gate.submit(1, key="sync", on_conflict="replace")
    (old,) = gate.begin()
    gate.submit(2, key="sync", on_conflict="replace")
    changes: list[Change[Any]] = [Update(_ME, args={"n": 3}), Pause(_ME), Resume(_ME)]
    for change in changes:
        assert gate.claim() == []
        house.change("sync", change)
    assert gate.claim() == []
    gate.end(old)
    assert gate.keys(1) == ["3"]


def test_a_resumed_retry_gets_the_limits_that_have_changed_during_its_pause(house: House) -> None:
    gate = _Gate(house, Limit("bank", running=1))
    gate.submit(1)
    (run,) = gate.begin()
    gate.change(PauseLimit("bank", None, _ME))
    gate.end(run, kind="retry", redispatch=True)
    assert gate.claim() == []
    house.change(run.key.job_id, Pause(_ME))
    gate.announce(Limit("bank-eu", running=1))
    house.change(run.key.job_id, Resume(_ME))
    assert [each.key for each in gate.begin()] == [run.key]


def test_a_job_that_has_ended_during_its_pause_cannot_be_resumed(house: House) -> None:
    gate, first, _ = _behind_one(house)
    house.change(first.key.job_id, Pause(_ME))
    gate.end(first)
    with pytest.raises((NotFound, Refused)):
        house.change(first.key.job_id, Resume(_ME))


def test_the_pause_of_a_running_job_stops_its_retry(house: House) -> None:
    gate, first, _ = _behind_one(house)
    paused = house.change(first.key.job_id, Pause(_ME))
    assert (paused.paused, paused.changed, paused.continues) == (True, True, True)
    gate.end(first, kind="retry", seconds=30, error=_ERROR)
    (second,) = gate.begin()
    gate.end(second)
    house.bed.pass_time(31)
    assert gate.claim() == []
    house.change(first.key.job_id, Resume(_ME))
    assert [retry.key for retry in gate.begin()] == [first.key]


@pytest.mark.parametrize(
    "fields", [{}, {"when": every(60)}, {"when": every(60, max_runs=1)}], ids=["once", "tick", "last"]
)
@pytest.mark.parametrize("queue", [False, True], ids=["job", "queue"])
def test_a_pause_stops_a_first_attempt_whose_message_is_in_the_broker(
    house: House, fields: dict[str, Any], *, queue: bool
) -> None:
    scheduler, worker, job = house.join(), house.join("worker"), house.job(**fields)
    house.submit(job)
    house.bed.pass_time(61)
    (old,) = house.claim(scheduler)
    target = job.queue if queue else job.id
    assert not house.change(target, Pause(_ME, queue=queue)).continues
    assert (house.begin(worker, old), house.claim(scheduler)) == ([], [])
    assert house.change(target, Resume(_ME, queue=queue)).changed
    (new,) = house.claim(scheduler) + house.claim(scheduler)
    assert house.begin(worker, old) == []
    assert [run.key for run in house.begin(worker, new)] == [(job.id, old.scheduled_for)]


def test_the_pause_of_a_queue_is_the_pause_of_its_limit(house: House) -> None:
    def paused() -> tuple[list[str], list[str]]:
        queues, limits = house.run(house.store.status()).queues, house.run(house.store.limits())
        return [q["paused_by"] for q in queues if q["paused"]], [q["paused_by"] for q in limits if q["paused"]]

    house.submit(house.job())
    house.change("mail", Pause(_ME, queue=True))
    assert paused() == ([_ME], [_ME])
    house.run(house.store.limits(PauseLimit("queue:mail", 0, "")))
    assert paused() == ([], [])
    house.run(house.store.limits(PauseLimit("queue:mail", None, "you")))
    assert paused() == (["you"], ["you"])
    house.run(house.store.limits(PauseLimit("queue:mail", 600, _ME)))
    assert paused() == ([], [_ME])
    assert house.change("mail", Resume(_ME, queue=True)).changed
    assert paused() == ([], [])


def test_the_backlog_of_a_queue_includes_its_held_runs(house: House) -> None:
    gate, _, job = _behind_one(house, when=every(60))
    house.change(job, Pause(_ME))
    gate.submit(1, 2)
    assert gate.claim() == []
    house.submit(house.job(queue="mail-2"))
    queues = house.run(house.store.status()).queues
    assert {each["name"]: (each["backlog"], each["held"]) for each in queues} == {"mail": (3, 3), "mail-2": (1, 0)}
