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
lazy from rota.sched.store.conformance.testbed import Cluster


def test_times_come_from_the_stores_clock_not_from_the_hosts(cluster: Cluster) -> None:
    cluster.testbed.pass_time(3600)
    before = cluster.now()
    cluster.submit(job := cluster.job(when=Once(after=60)))
    row = cluster.future(job.id)
    assert before <= datetime.fromisoformat(row["created_at"]) <= cluster.now()
    assert before <= datetime.fromisoformat(row["next_run_at"]) - timedelta(seconds=60) <= cluster.now()


def test_the_same_key_with_the_same_request_is_a_duplicate(cluster: Cluster) -> None:
    first, second = cluster.job(key="k"), cluster.job(key="k")
    cluster.submit(first)
    assert cluster.submit(second) == [JobRef(first.id, duplicate=True)]
    assert cluster.stored() == 1


def test_the_same_key_with_another_request_is_refused(cluster: Cluster) -> None:
    cluster.submit(cluster.job(key="k"))
    (answer,) = cluster.submit(cluster.job(key="k", request="other"))
    assert isinstance(answer, Conflict)
    assert "key 'k' belongs to job" in str(answer)
    assert cluster.stored() == 1


def test_each_scope_has_its_own_keys(cluster: Cluster) -> None:
    cluster.submit(cluster.job(key="k", scope="a"), cluster.job(key="k", scope="b"))
    assert cluster.stored() == 2


def test_a_key_outlives_its_job(cluster: Cluster) -> None:
    scheduler = cluster.join()
    first = cluster.job(key="k")
    cluster.submit(first)
    cluster.claim(scheduler)
    assert cluster.submit(cluster.job(key="k")) == [JobRef(first.id, duplicate=True)]


def test_an_expired_key_can_be_used_again(cluster: Cluster) -> None:
    first = cluster.job(key="k")
    cluster.submit(first)
    cluster.cancel(first.id)
    cluster.testbed.pass_time(KEY_SECONDS + 1)
    second = cluster.job(key="k", request="other")
    assert cluster.submit(second) == [JobRef(second.id, duplicate=False)]


@pytest.mark.parametrize("scope", ["", "sender/shop"])
@pytest.mark.parametrize("state", ["scheduled", "schedule", "running", "retry", "dead"])
def test_a_key_holds_for_as_long_as_its_job_lives(cluster: Cluster, state: Any, scope: str) -> None:
    fields = {"key": "k", "scope": scope, "when": Schedule(every=3600) if state == "schedule" else Once()}
    first = cluster.job(**fields)
    cluster.submit(first)
    if state not in {"scheduled", "schedule"}:
        (run,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
        if state != "running":
            cluster.run(cluster.store.settle([End(run.key, run.fence, state, seconds=60.0)]))
    for _ in range(2):
        cluster.testbed.pass_time(2 * KEY_SECONDS)
        assert cluster.submit(cluster.job(**fields)) == [JobRef(first.id, duplicate=True)]
        assert isinstance(cluster.submit(cluster.job(**fields, request="other"))[0], Conflict)
        cluster.run_housekeeping()


@pytest.mark.parametrize("runs_housekeeping", [False, True])
def test_a_key_holds_for_seven_days_after_the_end_of_its_job(cluster: Cluster, runs_housekeeping: bool) -> None:
    cluster.submit(first := cluster.job(key="k"))
    cluster.testbed.pass_time(2 * KEY_SECONDS)
    cluster.run_housekeeping()
    (run,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded")]))
    for _ in range(3):
        cluster.testbed.pass_time(KEY_SECONDS / 3 - 60)
        if runs_housekeeping:
            cluster.run_housekeeping()
        assert cluster.submit(cluster.job(key="k")) == [JobRef(first.id, duplicate=True)]
        assert cluster.shown("k").id == first.id
    cluster.testbed.pass_time(240)
    assert cluster.submit(second := cluster.job(key="k")) == [JobRef(second.id, duplicate=False)]


def test_a_key_repeated_in_a_batch_is_stored_once(cluster: Cluster) -> None:
    first, other = cluster.job(key="a"), cluster.job(key="b")
    answers = cluster.submit(first, cluster.job(key="a", request="another"), other, cluster.job(key="a"), cluster.job())
    assert answers[0] == JobRef(first.id, duplicate=False)
    assert isinstance(answers[1], Conflict)
    assert answers[2:4] == [JobRef(other.id, duplicate=False), JobRef(first.id, duplicate=True)]
    assert cluster.stored() == 3


def test_a_submit_creates_new_queues(cluster: Cluster) -> None:
    jobs = [cluster.job(queue=queue, key=key) for queue in ("mail", "new") for key in (None, queue)]
    assert cluster.submit(*jobs) == [JobRef(job.id, duplicate=False) for job in jobs]
    assert set(cluster.open_queues()) >= {"mail", "new"}


def test_the_key_of_a_cancelled_schedule_is_refused(cluster: Cluster) -> None:
    first = cluster.job(key="k", when=Schedule(every=60))
    cluster.submit(first)
    cluster.cancel(first.id)
    (answer,) = cluster.submit(cluster.job(key="k", when=Schedule(every=60)))
    assert f"key 'k' belongs to schedule {first.id}, which no longer exists: cancelled by me@here: over" in str(answer)
    assert cluster.stored() == 0
    (again,) = cluster.submit(first, repeated=True)  # the same request after a lost response
    assert isinstance(again, JobRef)
    assert again.id == first.id


def test_a_schedule_with_a_cancelled_run_is_still_a_duplicate(cluster: Cluster) -> None:
    """This also holds after the last run, when the schedule has ended."""
    scheduler = cluster.join()
    first = cluster.job(key="k", when=Schedule(every=60, max_runs=2))
    cluster.submit(first)
    for left in (1, 0):
        cluster.testbed.pass_time(60.5)
        (dispatch,) = cluster.claim(scheduler)
        cluster.cancel(first.id, dispatch.scheduled_for)
        again = cluster.job(key="k", when=Schedule(every=60, max_runs=2))
        assert cluster.submit(again) == [JobRef(first.id, duplicate=True)]
        assert cluster.stored() == left


@pytest.mark.parametrize("state", ["scheduled", "claimed", "retrying"])
def test_only_a_repetition_gets_the_cancelled_job_of_its_key(cluster: Cluster, state: str) -> None:
    cluster.submit(first := cluster.job(key="k"))
    published = cluster.claim(cluster.join()) if state != "scheduled" else []
    if state == "retrying":
        (run,) = cluster.begin(cluster.join("worker"), *published)
        cluster.run(cluster.store.settle([End(run.key, run.fence, "retry", seconds=60.0)]))
    cluster.cancel(first.id)
    (refusal,) = cluster.submit(cluster.job(key="k"))
    assert isinstance(refusal, Conflict)
    assert f"job {first.id}, which will not run: cancelled by me@here: over (20" in str(refusal)
    (answer,) = cluster.submit(cluster.job(key="k", repeats=True))
    assert isinstance(answer, JobRef)
    assert (answer.id, answer.duplicate) == (first.id, True)
    assert (answer.cancelled or "").startswith("cancelled by me@here: over (20")
    assert cluster.stored() == 0


def test_concurrent_submits_of_one_key_store_one_job(cluster: Cluster) -> None:
    answers: list[JobRef | Refused] = []

    def go() -> None:
        connection = cluster.store.connection("other")
        answers.append(connection.run(cluster.store.submit([cluster.job(key="k")]))[0])
        connection.close()

    threads = [threading.Thread(target=go) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    refs = [answer for answer in answers if isinstance(answer, JobRef)]
    assert len({ref.id for ref in refs}) == 1
    assert sorted(ref.duplicate for ref in refs) == [False] + [True] * 7


def test_keep_returns_the_job_that_has_the_key_until_it_has_ended(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    first = cluster.job(key="k")

    def other() -> NewJob:
        return cluster.job(key="k", request="other", on_conflict="keep")

    cluster.submit(first)
    assert cluster.submit(other()) == [JobRef(first.id, duplicate=True)]
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    assert cluster.submit(other()) == [JobRef(first.id, duplicate=True)]
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
    second = other()
    assert cluster.submit(second, other()) == [JobRef(second.id, duplicate=False), JobRef(second.id, duplicate=True)]
    assert cluster.stored() == 1


@pytest.mark.parametrize("how_far", ["stored", "claimed", "running", "ended"])
def test_replace_cancels_the_job_that_has_the_key_unless_it_has_started(cluster: Cluster, how_far: str) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    first, second = cluster.job(key="k"), cluster.job(key="k", args='{"n":2}', on_conflict="replace")
    cluster.submit(first)
    dispatches = cluster.claim(scheduler) if how_far != "stored" else []
    begun = cluster.begin(worker, *dispatches) if how_far in {"running", "ended"} else []
    if how_far == "ended":
        cluster.run(cluster.store.settle([End(begun[0].key, begun[0].fence, "succeeded")]))
    assert cluster.submit(second) == [JobRef(second.id, duplicate=False)]
    assert cluster.submit(cluster.job(key="k", args='{"n":2}')) == [JobRef(second.id, duplicate=True)]
    if how_far in {"stored", "claimed"}:
        (row,) = cluster.shown(first.id).history
        assert (row["outcome"], row["reason"]) == (
            "cancelled",
            f"cancelled by job {second.id}: it has the same key, and replaces this one",
        )
        assert cluster.begin(worker, *dispatches) == []
    else:
        assert cluster.outcomes(first.id) == ["succeeded"] * (how_far == "ended")
    if how_far == "running":
        assert cluster.claim(scheduler) == []
        cluster.run(cluster.store.settle([End(begun[0].key, begun[0].fence, "succeeded")]))
    (dispatch,) = cluster.claim(scheduler)
    assert (dispatch.job_id, cluster.args_of(dispatch)) == (second.id, {"n": 2})


def test_the_last_job_of_a_batch_replaces_the_others(cluster: Cluster) -> None:
    jobs = [cluster.job(key="k", request=str(n), on_conflict="replace") for n in range(3)]
    assert cluster.submit(*jobs) == [JobRef(job.id, duplicate=False) for job in jobs]
    assert [row["id"] for row in cluster.find("job")] == [jobs[-1].id]


def test_a_repeated_submit_does_not_replace_the_job_that_has_replaced_its_own(cluster: Cluster) -> None:
    """A client repeats a submit whose response was lost. Meanwhile, a later submit has replaced its job."""
    first, second = (cluster.job(key="k", request=str(n), on_conflict="replace") for n in range(2))
    cluster.submit(first)
    cluster.submit(second)
    assert cluster.submit(first, repeated=True) == [JobRef(first.id, duplicate=False)]
    assert [row["id"] for row in cluster.find("job")] == [second.id]


@pytest.mark.parametrize("on_conflict", ["keep", "replace"])
@pytest.mark.parametrize("used", [False, True])
def test_of_concurrent_submits_with_one_key_one_job_is_left(
    cluster: Cluster, on_conflict: OnConflict, used: bool
) -> None:
    if used:
        cluster.cancel(cluster.submit(cluster.job(key="k"))[0].id)  # type: ignore[union-attr]

    def go(n: int) -> JobRef | Refused:
        with closing(cluster.store.connection("other")) as connection:
            return connection.run(
                cluster.store.submit([cluster.job(key="k", request=str(n), on_conflict=on_conflict)])
            )[0]

    with ThreadPoolExecutor(8) as threads:
        answers = list(threads.map(go, range(8)))
    refs = [answer for answer in answers if isinstance(answer, JobRef)]
    (row,) = cluster.find("job")
    assert sum(not ref.duplicate for ref in refs) == (8 if on_conflict == "replace" else 1)
    assert row["id"] in {ref.id for ref in refs if not ref.duplicate}


def test_a_name_belongs_to_one_job(cluster: Cluster) -> None:
    first = cluster.job(name="nightly", when=Schedule(every=60))
    cluster.submit(first)
    (same,) = cluster.submit(cluster.job(name="nightly", when=Schedule(every=60)))
    (other,) = cluster.submit(cluster.job(name="nightly", request="other", when=Schedule(every=60)))
    assert same == JobRef(first.id, duplicate=True)
    assert "name 'nightly' belongs to job" in str(other)
    assert cluster.stored() == 1


@pytest.mark.parametrize("how_far", ["stored", "claimed", "ended"])
def test_a_submit_can_be_repeated_after_a_lost_response(cluster: Cluster, how_far: str) -> None:
    scheduler = cluster.join()
    job = cluster.job()
    cluster.submit(job)
    if how_far != "stored":
        cluster.claim(scheduler)
    if how_far == "ended":
        cluster.cancel(job.id)
    (answer,) = cluster.submit(job, repeated=True)
    assert isinstance(answer, JobRef)
    assert answer.id == job.id
    assert len(cluster.claim(scheduler)) == (1 if how_far == "stored" else 0)


def test_a_job_cancelled_before_its_claim_is_recorded_in_history(cluster: Cluster) -> None:
    job = cluster.job(when=Once(after=60))
    cluster.submit(job)
    done = cluster.cancel(job.id)
    assert done.job
    assert [(row["outcome"], row["reason"]) for row in cluster.shown(job.id).history] == [
        ("cancelled", "cancelled by me@here: over")
    ]
    assert cluster.cancel(job.id).nothing


def test_a_waiting_run_is_cancelled_at_once(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    job = cluster.job()
    cluster.submit(job)
    (dispatch,) = cluster.claim(scheduler)
    assert cluster.cancel(job.id).runs == 1
    assert cluster.begin(worker, dispatch) == []
    assert cluster.outcomes(job.id) == ["cancelled"]


def test_cancel_stops_running_runs_only_on_request(cluster: Cluster) -> None:
    _, worker, dispatch, begun = cluster.started()
    kept = cluster.cancel(begun.key.job_id)
    assert (kept.job, kept.runs, kept.asked, kept.running) == (False, 0, 0, 1)
    stopped = cluster.cancel(begun.key.job_id, running=True)
    assert stopped.asked == 1
    run = (begun.key, begun.fence)
    assert cluster.run(cluster.store.compare(worker, [run])) == {run}
    assert dispatch.job_id == begun.key.job_id


def test_a_single_run_can_be_cancelled(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = cluster.job(when=Schedule(every=60))
    cluster.submit(job)
    for _ in range(2):
        cluster.testbed.pass_time(60.5)
        (dispatch,) = cluster.claim(scheduler)
    assert cluster.cancel(job.id, dispatch.scheduled_for).runs == 1
    assert len(cluster.shown(job.id).runs) == 1
    assert cluster.stored() == 1
    assert cluster.standing(RunKey(job.id, dispatch.scheduled_for)).state is None


def test_a_cancelled_run_does_not_run_again_after_losing_its_worker(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    cluster.cancel(begun.key.job_id, running=True)
    assert cluster.lose(scheduler, worker).cancelled == 1
    assert cluster.outcomes(begun.key.job_id) == ["cancelled"]
