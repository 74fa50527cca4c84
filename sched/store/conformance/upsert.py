"""Submits of a named schedule with `on_conflict="replace"`, which create or update it."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import pytest
from rota.sched.base.errors import Conflict, UsageError
from rota.sched.model.access import Right
from rota.sched.model.edits import Pause
from rota.sched.model.job import Call, JobRef, NewJob
from rota.sched.model.request import new_job
from rota.sched.store.common.submit import all_or_none, submit_jobs
from rota.sched.timing.schedule import Schedule, every
lazy from rota.sched.store.conformance.testbed import Cluster

_HOURLY = every("1h")


def _digest(when: Schedule = _HOURLY, n: int = 1, handler: str = "send", **options: Any) -> NewJob:
    every_option: Any = {"name": "digest", "on_conflict": "replace", **options}
    return new_job(Call(handler, {"n": n, "a": 0.5}, "mail"), when, **every_option)


def _upsert(cluster: Cluster, *jobs: NewJob, repeated: bool = False) -> JobRef:
    return cluster.run(all_or_none(submit_jobs(cluster.store, jobs, repeated=repeated)))[-1]


def _admit_senders(cluster: Cluster) -> None:
    cluster.submit()  # creates the queue
    cluster.run(cluster.store.access(allow=[Right("*", "submit")]))


def test_the_same_upsert_again_changes_nothing(cluster: Cluster) -> None:
    first = _upsert(cluster, _digest(retry={"attempts": 3}))
    cluster.testbed.pass_time(1800)
    before = cluster.future(first.id)
    assert not first.duplicate
    assert _upsert(cluster, _digest(retry={"attempts": 3})) == JobRef(first.id, duplicate=True)
    assert cluster.future(first.id) == before


def test_an_upsert_does_not_restart_a_schedule_that_has_used_up_max_runs(cluster: Cluster) -> None:
    scheduler, first = cluster.join("scheduler"), _upsert(cluster, _digest(every("1h", max_runs=1)))
    cluster.testbed.pass_time(3601)
    assert len(cluster.claim(scheduler)) == 1
    assert _upsert(cluster, _digest(every("1h", max_runs=1))) == JobRef(first.id, duplicate=True)
    with pytest.raises(Conflict, match=r"has ended.*raise max_runs above its 1 runs"):
        _upsert(cluster, _digest(every("1h", max_runs=1), n=2))
    assert cluster.find("job") == []
    assert cluster.future(_upsert(cluster, _digest(every("1h", max_runs=3))).id)["runs_left"] == 2


def test_a_max_runs_that_is_added_later_counts_the_runs_so_far(cluster: Cluster) -> None:
    scheduler, first = cluster.join("scheduler"), _upsert(cluster, _digest())
    cluster.testbed.pass_time(3601)
    assert len(cluster.claim(scheduler)) == 1
    _upsert(cluster, _digest(every("1h", max_runs=12)))
    assert cluster.future(first.id)["runs_left"] == 11
    _upsert(cluster, _digest(handler="other"))
    assert cluster.future(_upsert(cluster, _digest(every("1h", max_runs=5), handler="other")).id)["runs_left"] == 4


def test_an_upsert_replaces_the_whole_definition_and_keeps_the_job(cluster: Cluster) -> None:
    first = _upsert(cluster, _digest(every("1h", overlap="skip"), timeout=5, retry={"attempts": 3, "base": 1}))
    cluster.change(first.id, Pause("ada", "holidays"))
    cluster.testbed.pass_time(1800)
    tick = cluster.future(first.id)["scheduled_for"]
    assert _upsert(cluster, _digest(n=2, queue="bulk", retry={"attempts": 4})) == JobRef(first.id, duplicate=False)
    row = cluster.future(first.id)
    assert (row["schedule"], row["policy"]) == ({"every": 3600.0}, {"retry": {"attempts": 4}})
    assert (row["args"]["n"], row["queue"], row["scheduled_for"], row["paused_by"]) == (2, "bulk", tick, "ada")
    assert [change["did"] for change in row["changes"]] == ["paused", "changed"]


@pytest.mark.parametrize("claimed", [False, True])
@pytest.mark.parametrize("handler", ["send", "other"])
@pytest.mark.parametrize("interval", ["1h", "2h"])
def test_an_upsert_neither_loses_nor_repeats_a_due_tick(
    cluster: Cluster, interval: str, handler: str, claimed: bool
) -> None:
    scheduler, first = cluster.join(), _upsert(cluster, _digest())
    cluster.testbed.pass_time(3601)
    tick = cluster.future(first.id)["scheduled_for"]
    sent = cluster.claim(scheduler) if claimed else []
    _upsert(cluster, _digest(every(interval), 2, handler))
    sent += cluster.claim(scheduler)
    assert [run.key.scheduled_for for run in cluster.begin(cluster.join("worker"), *sent)] == [tick]
    assert [row["handler"] for row in cluster.find("schedule")] == [handler]


def test_an_upsert_with_another_handler_continues_in_a_new_job(cluster: Cluster) -> None:
    other: dict[str, Any] = {"handler": "other"}
    first = _upsert(cluster, _digest(every("1h", max_runs=3)))
    cluster.testbed.pass_time(3601)
    assert len(cluster.claim(cluster.join())) == 1
    cluster.change(first.id, Pause("ada", "holidays"))
    before, job = cluster.future(first.id), _digest(every("1h", max_runs=3), **other)
    assert _upsert(cluster, job) == JobRef(job.id, duplicate=False)
    (row,) = cluster.find("schedule")
    kept = ("name", "scheduled_for", "runs_left", "paused_by", "paused_reason")
    assert row.items() >= {"id": job.id, **other, **{name: before[name] for name in kept}}.items()


def test_an_upsert_creates_a_cancelled_schedule_again(cluster: Cluster) -> None:
    cluster.cancel(_upsert(cluster, _digest()).id)
    job = _digest()
    assert _upsert(cluster, job) == JobRef(job.id, duplicate=False)


def test_an_upsert_that_leaves_no_tick_changes_nothing(cluster: Cluster) -> None:
    before = cluster.future(_upsert(cluster, _digest()).id)
    with pytest.raises(UsageError):
        _upsert(cluster, _digest(every("1h", end="2020-01-01T00:00Z")))
    assert cluster.future(before["id"]) == before


def test_an_upsert_leaves_the_schedule_of_an_app_alone(cluster: Cluster) -> None:
    cluster.submit(_digest(app="pay", on_conflict=None))
    with pytest.raises(Conflict, match="comes from app pay"):
        _upsert(cluster, _digest(n=2))


@pytest.mark.parametrize("submitter", [None, "shop"])
def test_a_repeated_upsert_does_not_undo_a_later_one(cluster: Cluster, submitter: str | None) -> None:
    _admit_senders(cluster)
    jobs = [_digest(n=n, submitter=submitter) for n in range(3)]
    refs = [_upsert(cluster, job) for job in jobs]
    assert [_upsert(cluster, job, repeated=True) for job in jobs[:2]] == refs[:2]
    assert cluster.future(refs[0].id)["args"]["n"] == 2


def test_a_late_copy_of_an_upsert_does_not_undo_a_cancel(cluster: Cluster) -> None:
    _admit_senders(cluster)
    jobs = [_digest(n=n, submitter="shop") for n in (1, 1, 2)]
    refs = [_upsert(cluster, job) for job in jobs]
    cluster.cancel(refs[0].id)
    assert [_upsert(cluster, job, repeated=True) for job in jobs] == refs
    assert cluster.find("schedule") == []


def test_a_sender_upserts_only_the_schedules_that_it_may_change(cluster: Cluster) -> None:
    _admit_senders(cluster)
    first = _upsert(cluster, _digest(submitter="shop"))
    for job in (_digest(submitter="ops"), _digest(handler="other", submitter="ops")):
        with pytest.raises(Conflict, match=r"^name 'digest' is taken: use another name$"):
            _upsert(cluster, job)
    cluster.run(cluster.store.access(allow=[Right("ops", "change")]))
    assert _upsert(cluster, _digest(n=2, submitter="ops")).id == first.id
    assert cluster.future(first.id)["changes"][0]["by"] == "ops"


def test_the_last_upsert_of_a_batch_wins(cluster: Cluster) -> None:
    jobs = [_digest(n=n) for n in range(3)][::-1]  # their ids are not in order, as over AMQP
    assert cluster.future(_upsert(cluster, *jobs).id)["args"]["n"] == 0


@pytest.mark.parametrize("handlers", [1, 2])
def test_of_concurrent_upserts_one_schedule_is_left(cluster: Cluster, handlers: int) -> None:
    def go(n: int) -> JobRef:
        with closing(cluster.store.connection("other")) as connection:
            return connection.run(all_or_none(cluster.store.submit([_digest(n=n, handler=f"send{n % handlers}")])))[0]

    with ThreadPoolExecutor(6) as threads:
        refs = list(threads.map(go, range(6)))
    (row,) = cluster.find("schedule")
    assert refs[row["args"]["n"]] == JobRef(row["id"], duplicate=False)
    assert handlers > 1 or cluster.future(row["id"])["version"] == 6
