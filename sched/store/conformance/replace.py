"""Submits with `on_conflict="keep"` or `"replace"`, which leave one job for a job key.

Both find the key's job for as long as it lives, even after the key's seven days. A replaced job never starts again.
"""

import pytest
from rota.sched.model.attempts import Begun, End, EndKind
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.job import JobRef, NewJob
from rota.sched.timing.schedule import after
lazy from rota.sched.store.conformance.testbed import Cluster

_DAY = 86_400.0


class _Key:
    """A key whose first job is running."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.scheduler, self.worker = cluster, cluster.join(), cluster.join("worker")
        self.old = self.replace()
        (self.attempt,) = self.begin()

    def replace(self) -> NewJob:
        job = self.cluster.job(key="k", on_conflict="replace")
        assert self.cluster.submit(job) == [JobRef(job.id, duplicate=False)]
        return job

    def begin(self) -> list[Begun]:
        published = self.cluster.claim(self.scheduler)
        return self.cluster.begin(self.worker, *published) if published else []

    def jobs_that_begin(self) -> list[str]:
        return [run.key.job_id for _ in range(2) for run in self.begin()]

    def end(self, kind: EndKind) -> None:
        end = End(self.attempt.key, self.attempt.fence, kind, seconds=3600.0 * (kind != "release"), redispatch=True)
        assert self.cluster.run(self.cluster.store.settle([end])) == {}

    def assert_replaced_by(self, new: NewJob) -> None:
        (row,) = self.cluster.shown(self.old.id).history
        why = f"cancelled by job {new.id}: it has the same key, and replaces this one"
        assert (row["outcome"], row["reason"]) == ("cancelled", why)


@pytest.mark.parametrize("on_conflict", ["keep", "replace"])
def test_a_key_is_known_for_as_long_as_its_job_lives(cluster: Cluster, on_conflict: str) -> None:
    first, second = (cluster.job(key="k", when=after("100d"), request=each, on_conflict=on_conflict) for each in "ab")
    cluster.submit(first)
    for _ in range(3):
        cluster.testbed.pass_time(9 * _DAY)
        cluster.run_housekeeping()
    assert cluster.shown("k").id == first.id
    cluster.submit(second)
    assert [row["id"] for row in cluster.find("job")] == [first.id if on_conflict == "keep" else second.id]


@pytest.mark.parametrize("kind", ["retry", "snooze", "release"])
def test_a_replaced_job_ends_its_attempt_and_gets_no_other(cluster: Cluster, kind: EndKind) -> None:
    key = _Key(cluster)
    new = key.replace()
    assert key.jobs_that_begin() == []
    assert cluster.shown(new.id).runs[0]["waits"]["limit"] == "replaced"
    key.end(kind)
    key.assert_replaced_by(new)
    assert key.jobs_that_begin() == [new.id]


def test_a_held_replacement_says_whether_the_replaced_job_has_ended(cluster: Cluster) -> None:
    key = _Key(cluster)
    new = key.replace()
    assert key.jobs_that_begin() == []
    assert not cluster.shown(new.id).runs[0]["waits"]["ended"]
    key.end("succeeded")
    assert cluster.shown(new.id).runs[0]["waits"]["ended"]


def test_a_replaced_job_that_loses_its_worker_does_not_begin_again(cluster: Cluster) -> None:
    key = _Key(cluster)
    new = key.replace()
    cluster.lose(key.scheduler, key.worker)
    key.worker = cluster.join("worker")
    assert key.jobs_that_begin() == [new.id]
    key.assert_replaced_by(new)


@pytest.mark.parametrize("dies_first", [True, False])
def test_a_redrive_does_not_bring_a_replaced_job_back(cluster: Cluster, *, dies_first: bool) -> None:
    key = _Key(cluster)
    if dies_first:
        key.end("dead")
    new = key.replace()
    if not dies_first:
        key.end("dead")
    assert key.jobs_that_begin() == [new.id]
    cluster.testbed.pass_time(9 * _DAY)
    cluster.run_housekeeping()
    done = cluster.run(cluster.store.redrive(DeadFilter(keys=[key.attempt.key]), Redrive("me@here")))
    assert key.jobs_that_begin() == []
    if done.runs:  # a store may accept the redrive, and cancel the run when it would start
        key.assert_replaced_by(new)
    else:
        assert (cluster.shown(key.old.id).state, new.id in done.left[key.attempt.key]) == ("dead", True)


def test_a_replacement_is_not_said_to_wait_for_a_job_that_was_only_redriven(cluster: Cluster) -> None:
    key = _Key(cluster)
    new = key.replace()
    key.begin()
    key.end("dead")
    cluster.run(cluster.store.redrive(DeadFilter(keys=[key.attempt.key]), Redrive("me@here")))
    assert cluster.shown(new.id).runs[0]["waits"]["ended"]


@pytest.mark.parametrize("between", ["stored", "held", "cancelled"])
def test_each_later_job_of_the_key_waits_for_the_running_one(cluster: Cluster, between: str) -> None:
    key = _Key(cluster)
    second = key.replace()
    if between == "held":
        key.begin()
    if between == "cancelled":
        cluster.cancel(second.id)
    third = key.replace()
    assert key.jobs_that_begin() == []
    key.end("succeeded")
    assert key.jobs_that_begin() == [third.id]
