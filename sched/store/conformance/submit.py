"""Submitting and cancelling jobs."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime, timedelta
from typing import Any

import pytest
from rota.sched.base.errors import Conflict, Refused
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import End
from rota.sched.model.job import KEY_SECONDS, JobRef, NewJob, OnConflict
from rota.sched.timing.schedule import Once, Schedule
lazy from rota.sched.store.conformance.testbed import House


def test_times_come_from_the_stores_clock_not_from_the_hosts(house: House) -> None:
    house.bed.pass_time(3600)
    before = house.now()
    house.submit(job := house.job(when=Once(after=60)))
    row = house.future(job.id)
    assert before <= datetime.fromisoformat(row["created_at"]) <= house.now()
    assert before <= datetime.fromisoformat(row["next_run_at"]) - timedelta(seconds=60) <= house.now()


def test_the_same_key_with_the_same_request_is_a_duplicate(house: House) -> None:
    first, second = house.job(key="k"), house.job(key="k")
    house.submit(first)
    assert house.submit(second) == [JobRef(first.id, duplicate=True)]
    assert house.stored() == 1


def test_the_same_key_with_another_request_is_refused(house: House) -> None:
    house.submit(house.job(key="k"))
    (answer,) = house.submit(house.job(key="k", request="other"))
    assert isinstance(answer, Conflict)
    assert "key 'k' belongs to job" in str(answer)
    assert house.stored() == 1


def test_each_scope_has_its_own_keys(house: House) -> None:
    house.submit(house.job(key="k", scope="a"), house.job(key="k", scope="b"))
    assert house.stored() == 2


def test_a_key_outlives_its_job(house: House) -> None:
    scheduler = house.join()
    first = house.job(key="k")
    house.submit(first)
    house.claim(scheduler)
    assert house.submit(house.job(key="k")) == [JobRef(first.id, duplicate=True)]


def test_an_expired_key_can_be_used_again(house: House) -> None:
    first = house.job(key="k")
    house.submit(first)
    house.cancel(first.id)
    house.bed.pass_time(KEY_SECONDS + 1)
    second = house.job(key="k", request="other")
    assert house.submit(second) == [JobRef(second.id, duplicate=False)]


@pytest.mark.parametrize("scope", ["", "sender/shop"])
@pytest.mark.parametrize("state", ["scheduled", "schedule", "running", "retry", "dead"])
def test_a_key_holds_for_as_long_as_its_job_lives(house: House, state: Any, scope: str) -> None:
    fields = {"key": "k", "scope": scope, "when": Schedule(every=3600) if state == "schedule" else Once()}
    first = house.job(**fields)
    house.submit(first)
    if state not in {"scheduled", "schedule"}:
        (run,) = house.begin(house.join("worker"), *house.claim(house.join()))
        if state != "running":
            house.run(house.store.settle([End(run.key, run.fence, state, seconds=60.0)]))
    for _ in range(2):
        house.bed.pass_time(2 * KEY_SECONDS)
        assert house.submit(house.job(**fields)) == [JobRef(first.id, duplicate=True)]
        assert isinstance(house.submit(house.job(**fields, request="other"))[0], Conflict)
        house.keep_house()


@pytest.mark.parametrize("keeps_house", [False, True])
def test_a_key_holds_for_seven_days_after_the_end_of_its_job(house: House, keeps_house: bool) -> None:
    house.submit(first := house.job(key="k"))
    house.bed.pass_time(2 * KEY_SECONDS)
    house.keep_house()
    (run,) = house.begin(house.join("worker"), *house.claim(house.join()))
    house.run(house.store.settle([End(run.key, run.fence, "succeeded")]))
    for _ in range(3):
        house.bed.pass_time(KEY_SECONDS / 3 - 60)
        if keeps_house:
            house.keep_house()
        assert house.submit(house.job(key="k")) == [JobRef(first.id, duplicate=True)]
        assert house.shown("k").id == first.id
    house.bed.pass_time(240)
    assert house.submit(second := house.job(key="k")) == [JobRef(second.id, duplicate=False)]


def test_a_key_repeated_in_a_batch_is_stored_once(house: House) -> None:
    first, other = house.job(key="a"), house.job(key="b")
    answers = house.submit(first, house.job(key="a", request="another"), other, house.job(key="a"), house.job())
    assert answers[0] == JobRef(first.id, duplicate=False)
    assert isinstance(answers[1], Conflict)
    assert answers[2:4] == [JobRef(other.id, duplicate=False), JobRef(first.id, duplicate=True)]
    assert house.stored() == 3


def test_a_submit_creates_new_queues(house: House) -> None:
    jobs = [house.job(queue=queue, key=key) for queue in ("mail", "new") for key in (None, queue)]
    assert house.submit(*jobs) == [JobRef(job.id, duplicate=False) for job in jobs]
    assert set(house.open_queues()) >= {"mail", "new"}


def test_the_key_of_a_cancelled_schedule_is_refused(house: House) -> None:
    first = house.job(key="k", when=Schedule(every=60))
    house.submit(first)
    house.cancel(first.id)
    (answer,) = house.submit(house.job(key="k", when=Schedule(every=60)))
    assert f"key 'k' belongs to schedule {first.id}, which no longer exists: cancelled by me@here: over" in str(answer)
    assert house.stored() == 0
    (again,) = house.submit(first, repeated=True)  # the same request after a lost response
    assert isinstance(again, JobRef)
    assert again.id == first.id


def test_a_schedule_with_a_cancelled_run_is_still_a_duplicate(house: House) -> None:
    """This also holds after the last run, when the schedule has ended."""
    scheduler = house.join()
    first = house.job(key="k", when=Schedule(every=60, max_runs=2))
    house.submit(first)
    for left in (1, 0):
        house.bed.pass_time(60.5)
        (dispatch,) = house.claim(scheduler)
        house.cancel(first.id, dispatch.scheduled_for)
        again = house.job(key="k", when=Schedule(every=60, max_runs=2))
        assert house.submit(again) == [JobRef(first.id, duplicate=True)]
        assert house.stored() == left


@pytest.mark.parametrize("state", ["scheduled", "claimed", "retrying"])
def test_only_a_repetition_gets_the_cancelled_job_of_its_key(house: House, state: str) -> None:
    house.submit(first := house.job(key="k"))
    published = house.claim(house.join()) if state != "scheduled" else []
    if state == "retrying":
        (run,) = house.begin(house.join("worker"), *published)
        house.run(house.store.settle([End(run.key, run.fence, "retry", seconds=60.0)]))
    house.cancel(first.id)
    (refusal,) = house.submit(house.job(key="k"))
    assert isinstance(refusal, Conflict)
    assert f"job {first.id}, which will not run: cancelled by me@here: over (20" in str(refusal)
    (answer,) = house.submit(house.job(key="k", repeats=True))
    assert isinstance(answer, JobRef)
    assert (answer.id, answer.duplicate) == (first.id, True)
    assert (answer.cancelled or "").startswith("cancelled by me@here: over (20")
    assert house.stored() == 0


def test_concurrent_submits_of_one_key_store_one_job(house: House) -> None:
    answers: list[JobRef | Refused] = []

    def go() -> None:
        link = house.store.link("other")
        answers.append(link.run(house.store.submit([house.job(key="k")]))[0])
        link.close()

    threads = [threading.Thread(target=go) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    refs = [answer for answer in answers if isinstance(answer, JobRef)]
    assert len({ref.id for ref in refs}) == 1
    assert sorted(ref.duplicate for ref in refs) == [False] + [True] * 7


def test_keep_returns_the_job_that_has_the_key_until_it_has_ended(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    first = house.job(key="k")

    def other() -> NewJob:
        return house.job(key="k", request="other", on_conflict="keep")

    house.submit(first)
    assert house.submit(other()) == [JobRef(first.id, duplicate=True)]
    (begun,) = house.begin(worker, *house.claim(scheduler))
    assert house.submit(other()) == [JobRef(first.id, duplicate=True)]
    house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")]))
    second = other()
    assert house.submit(second, other()) == [JobRef(second.id, duplicate=False), JobRef(second.id, duplicate=True)]
    assert house.stored() == 1


@pytest.mark.parametrize("how_far", ["stored", "claimed", "running", "ended"])
def test_replace_cancels_the_job_that_has_the_key_unless_it_has_started(house: House, how_far: str) -> None:
    scheduler, worker = house.join(), house.join("worker")
    first, second = house.job(key="k"), house.job(key="k", args='{"n":2}', on_conflict="replace")
    house.submit(first)
    dispatches = house.claim(scheduler) if how_far != "stored" else []
    begun = house.begin(worker, *dispatches) if how_far in {"running", "ended"} else []
    if how_far == "ended":
        house.run(house.store.settle([End(begun[0].key, begun[0].fence, "succeeded")]))
    assert house.submit(second) == [JobRef(second.id, duplicate=False)]
    assert house.submit(house.job(key="k", args='{"n":2}')) == [JobRef(second.id, duplicate=True)]
    if how_far in {"stored", "claimed"}:
        (row,) = house.shown(first.id).history
        assert (row["outcome"], row["reason"]) == (
            "cancelled",
            f"cancelled by job {second.id}: it has the same key, and replaces this one",
        )
        assert house.begin(worker, *dispatches) == []
    else:
        assert house.outcomes(first.id) == ["succeeded"] * (how_far == "ended")
    if how_far == "running":
        assert house.claim(scheduler) == []
        house.run(house.store.settle([End(begun[0].key, begun[0].fence, "succeeded")]))
    (dispatch,) = house.claim(scheduler)
    assert (dispatch.job_id, house.args_of(dispatch)) == (second.id, {"n": 2})


def test_the_last_job_of_a_batch_replaces_the_others(house: House) -> None:
    jobs = [house.job(key="k", request=str(n), on_conflict="replace") for n in range(3)]
    assert house.submit(*jobs) == [JobRef(job.id, duplicate=False) for job in jobs]
    assert [row["id"] for row in house.find("job")] == [jobs[-1].id]


def test_a_repeated_submit_does_not_replace_the_job_that_has_replaced_its_own(house: House) -> None:
    """A client repeats a submit whose response was lost. Meanwhile, a later submit has replaced its job."""
    first, second = (house.job(key="k", request=str(n), on_conflict="replace") for n in range(2))
    house.submit(first)
    house.submit(second)
    assert house.submit(first, repeated=True) == [JobRef(first.id, duplicate=False)]
    assert [row["id"] for row in house.find("job")] == [second.id]


@pytest.mark.parametrize("on_conflict", ["keep", "replace"])
@pytest.mark.parametrize("used", [False, True])
def test_of_concurrent_submits_with_one_key_one_job_is_left(house: House, on_conflict: OnConflict, used: bool) -> None:
    if used:
        house.cancel(house.submit(house.job(key="k"))[0].id)  # type: ignore[union-attr]

    def go(n: int) -> JobRef | Refused:
        with closing(house.store.link("other")) as link:
            return link.run(house.store.submit([house.job(key="k", request=str(n), on_conflict=on_conflict)]))[0]

    with ThreadPoolExecutor(8) as threads:
        answers = list(threads.map(go, range(8)))
    refs = [answer for answer in answers if isinstance(answer, JobRef)]
    (row,) = house.find("job")
    assert sum(not ref.duplicate for ref in refs) == (8 if on_conflict == "replace" else 1)
    assert row["id"] in {ref.id for ref in refs if not ref.duplicate}


def test_a_name_belongs_to_one_job(house: House) -> None:
    first = house.job(name="nightly", when=Schedule(every=60))
    house.submit(first)
    (same,) = house.submit(house.job(name="nightly", when=Schedule(every=60)))
    (other,) = house.submit(house.job(name="nightly", request="other", when=Schedule(every=60)))
    assert same == JobRef(first.id, duplicate=True)
    assert "name 'nightly' belongs to job" in str(other)
    assert house.stored() == 1


@pytest.mark.parametrize("how_far", ["stored", "claimed", "ended"])
def test_a_submit_can_be_repeated_after_a_lost_response(house: House, how_far: str) -> None:
    scheduler = house.join()
    job = house.job()
    house.submit(job)
    if how_far != "stored":
        house.claim(scheduler)
    if how_far == "ended":
        house.cancel(job.id)
    (answer,) = house.submit(job, repeated=True)
    assert isinstance(answer, JobRef)
    assert answer.id == job.id
    assert len(house.claim(scheduler)) == (1 if how_far == "stored" else 0)


def test_a_job_cancelled_before_its_claim_is_recorded_in_history(house: House) -> None:
    job = house.job(when=Once(after=60))
    house.submit(job)
    done = house.cancel(job.id)
    assert done.job
    assert [(row["outcome"], row["reason"]) for row in house.shown(job.id).history] == [
        ("cancelled", "cancelled by me@here: over")
    ]
    assert house.cancel(job.id).nothing


def test_a_waiting_run_is_cancelled_at_once(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    job = house.job()
    house.submit(job)
    (dispatch,) = house.claim(scheduler)
    assert house.cancel(job.id).runs == 1
    assert house.begin(worker, dispatch) == []
    assert house.outcomes(job.id) == ["cancelled"]


def test_cancel_stops_running_runs_only_on_request(house: House) -> None:
    _, worker, dispatch, begun = house.started()
    kept = house.cancel(begun.key.job_id)
    assert (kept.job, kept.runs, kept.asked, kept.running) == (False, 0, 0, 1)
    stopped = house.cancel(begun.key.job_id, running=True)
    assert stopped.asked == 1
    run = (begun.key, begun.fence)
    assert house.run(house.store.compare(worker, [run])) == {run}
    assert dispatch.job_id == begun.key.job_id


def test_a_single_run_can_be_cancelled(house: House) -> None:
    scheduler = house.join()
    job = house.job(when=Schedule(every=60))
    house.submit(job)
    for _ in range(2):
        house.bed.pass_time(60.5)
        (dispatch,) = house.claim(scheduler)
    assert house.cancel(job.id, dispatch.scheduled_for).runs == 1
    assert len(house.shown(job.id).runs) == 1
    assert house.stored() == 1
    assert house.standing(RunKey(job.id, dispatch.scheduled_for)).state is None


def test_a_cancelled_run_does_not_run_again_after_losing_its_worker(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    house.cancel(begun.key.job_id, running=True)
    assert house.lose(scheduler, worker).cancelled == 1
    assert house.outcomes(begun.key.job_id) == ["cancelled"]
