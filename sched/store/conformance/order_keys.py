"""The jobs of an order key run one at a time, through each way in which a job can wait or end."""

import json
from typing import Any

import pytest
from rota.sched.base.errors import Conflict, Refused
from rota.sched.model.attempts import Begun, Dispatch, End, EndKind
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.retry_and_policy import Policy
from rota.sched.store.common.order import place_in_line
from rota.sched.store.common.submit import submit_jobs
from rota.sched.store.transaction import Transaction
from rota.sched.timing.schedule import Once
lazy from rota.sched.model.job import JobRef, NewJob
lazy from rota.sched.store.conformance.testbed import Cluster


class _Line:
    """A scheduler, a worker and numbered jobs. A test begins what is due, and then chooses how each attempt ends."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.store = cluster, cluster.store
        self.scheduler, self.worker = cluster.join(), cluster.join("worker")
        self.ids: dict[int, str] = {}
        self.running: dict[int, Begun] = {}

    def job(self, n: int, **fields: Any) -> NewJob:
        job = self.cluster.job(**{"args": json.dumps({"n": n}), "order_key": "a", **fields})
        self.ids.setdefault(n, job.id)
        return job

    def send(self, *jobs: NewJob, repeated: bool = False) -> list[JobRef | Refused]:
        return self.cluster.run(submit_jobs(self.cluster.store, jobs, repeated=repeated))

    def submit(self, *numbers: int, **fields: Any) -> None:
        for n in numbers:
            self.send(self.job(n, **fields))

    def begin(self) -> list[int]:
        """Begins all that is due, and returns the numbers."""
        begun = self.cluster.begin(self.worker, *self.cluster.claim(self.scheduler))
        self.running |= {json.loads(run.args)["n"]: run for run in begun}
        return sorted(json.loads(run.args)["n"] for run in begun)

    def end(self, n: int, kind: EndKind = "succeeded", **more: Any) -> None:
        run = self.running[n]
        assert self.cluster.run(self.cluster.store.settle([End(run.key, run.fence, kind, **more)])) == {}

    def after(self, n: int, kind: EndKind = "succeeded", **more: Any) -> list[int]:
        self.end(n, kind, **more)
        return self.begin()

    def drain(self) -> list[list[int]]:
        """Lets everything succeed. Returns the numbers that have begun together, round by round."""
        rounds = []
        while begun := self.begin():
            rounds.append(begun)
            for n in begun:
                self.end(n)
        return rounds

    def lose_worker(self) -> None:
        self.cluster.lose(self.scheduler, self.worker)
        self.worker = self.cluster.join("worker")

    def redrive(self, n: int) -> None:
        self.cluster.run(self.cluster.store.redrive(DeadFilter(keys=[self.running[n].key]), Redrive("ann@here")))

    def discard(self, n: int) -> None:
        self.cluster.run(self.cluster.store.discard(DeadFilter(keys=[self.running[n].key]), "ann@here"))

    def ahead_of(self, n: int) -> int | None:
        """The number of jobs in front of this one. None if it is in no line."""
        place = self.cluster.run(place_in_line(self.store, self.ids[n]))
        return None if place is None else int(place["ahead"])

    def keys(self) -> list[str]:
        """The keys for which the store keeps a line."""
        return self.cluster.run(Transaction("lines", lambda: self.store.lines_after("", 10), use_indexes=True))

    def blocked(self) -> Any:
        return self.cluster.run(self.cluster.store.status()).blocked_keys


def test_the_jobs_of_a_key_run_one_at_a_time_across_queues_and_other_keys_run_beside_them(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(1)
    line.submit(2, queue="other")
    line.submit(11, 12, order_key="A")
    line.submit(21, order_key=None)
    line.send(*(line.job(n) for n in (5, 4, 3)))
    assert [job["args"]["n"] for job in cluster.find("job", order_key="a")] == [1, 2, 5, 4, 3]
    assert line.drain() == [[1, 11, 21], [2, 12], [5], [4], [3]]
    assert [line.running[n].order_key for n in (1, 11, 21)] == ["a", "A", None]
    assert {run["args"]["n"] for run in cluster.find("history", order_key="A")} == {11, 12}


def test_a_line_follows_the_commits_and_neither_the_ids_nor_the_due_times(cluster: Cluster) -> None:
    line = _Line(cluster)
    third, second, first = line.job(3), line.job(2), line.job(1, when=Once(after=3600.0))
    for job in (first, second, third):
        line.send(job)
    assert (line.begin(), [line.ahead_of(n) for n in (1, 2, 3)]) == ([], [0, 1, 2])
    cluster.testbed.pass_time(3601)
    assert line.drain() == [[1], [2], [3]]


@pytest.mark.parametrize("kind", ["retry", "snooze", "release", "lost"])
def test_a_job_keeps_its_key_between_its_attempts(cluster: Cluster, kind: Any) -> None:
    line = _Line(cluster)
    line.submit(1, 2)
    assert line.begin() == [1]
    if kind == "lost":
        line.lose_worker()
    else:
        line.end(1, kind, seconds=0.0 if kind == "release" else 60.0, redispatch=True)
        cluster.testbed.pass_time(61)
    assert line.drain() == [[1], [2]]


@pytest.mark.parametrize("way", ["redrive", "discard", "cancel", "replace"])
def test_a_dead_job_blocks_its_key_until_someone_decides(cluster: Cluster, way: str) -> None:
    line = _Line(cluster)
    line.submit(1, key="first")
    line.submit(2, 3)
    assert (line.begin(), line.after(1, "dead")) == ([1], [])
    cluster.sweep()
    assert line.begin() == []
    assert line.blocked() == {"count": 1, "longest": [{"order_key": "a", "job_id": line.ids[1], "behind": 2}]}
    assert [run["order_key"] for run in cluster.find("dead", order_key="a")] == ["a"]
    if way == "replace":
        line.submit(4, key="first", request="other", on_conflict="replace")
    elif way == "cancel":
        assert cluster.cancel(line.ids[1]).runs == 1
    else:
        getattr(line, way)(1)
    assert line.blocked()["count"] == 0
    assert line.drain() == [[1]] * (way == "redrive") + [[2], [3]] + [[4]] * (way == "replace")


def test_a_job_that_releases_its_key_at_its_death_is_redriven_to_the_end_of_the_line(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(1, release_on_dead=True, policy=Policy(expires=3600.0))
    line.submit(2, 3)
    assert (line.begin(), line.after(1, "dead")) == ([1], [2])
    assert line.blocked()["count"] == 0
    line.redrive(1)
    line.submit(4)
    assert line.ahead_of(1) == 2
    cluster.testbed.pass_time(7200)
    cluster.recover(line.scheduler)
    assert (line.begin(), line.after(2), line.after(3), line.after(1, "dead")) == ([], [3], [1], [4])


def test_a_cancel_in_the_middle_lets_no_job_overtake(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(1, 2, 3, 4)
    assert line.begin() == [1]
    cluster.cancel(line.ids[2])
    cluster.cancel(line.ids[1], running=True)
    assert (line.begin(), line.after(1, "cancelled")) == ([], [3])
    (cancelled,) = cluster.shown(line.ids[2]).history
    assert cancelled["due_at"] == cancelled["scheduled_for"]


def test_expires_counts_from_the_turn_and_an_expired_job_lets_the_next_one_go(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(1)
    line.submit(2, 3, policy=Policy(expires=60.0))
    line.submit(4)
    assert line.begin() == [1]
    cluster.testbed.pass_time(3600)
    assert line.after(1) == [2]
    line.end(2)
    (late,) = cluster.claim(line.scheduler)
    cluster.testbed.pass_time(61)
    assert cluster.begin(line.worker, late) == []
    assert (cluster.outcomes(line.ids[3]), line.drain()) == (["expired"], [[4]])


def test_a_replacement_goes_to_the_end_and_a_duplicate_takes_no_place(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(1)
    line.submit(2, key="k")
    line.submit(3)
    line.submit(12, key="k")
    assert isinstance(line.send(line.job(22, key="k", request="other", order_key="b"))[0], Conflict)
    assert [line.ahead_of(n) for n in (2, 12, 22)] == [1, None, None]
    line.submit(4, key="k", request="other", on_conflict="replace")
    assert line.drain() == [[1], [3], [4]]


@pytest.mark.parametrize("progress", ["stored", "running", "ended"])
def test_a_submit_whose_answer_was_lost_keeps_its_first_place(cluster: Cluster, progress: str) -> None:
    line = _Line(cluster)
    line.send(job := line.job(1))
    line.submit(2)
    if progress != "stored":
        assert line.begin() == [1]
    if progress == "ended":
        line.end(1)
    line.send(job, repeated=True)
    if progress == "running":
        line.end(1)
    assert line.drain() == [[1]] * (progress == "stored") + [[2]]
    assert [line.ahead_of(n) for n in (1, 2)] == [None, None]


def test_a_job_that_continues_the_running_one_comes_next(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(1, 3)
    assert line.begin() == [1]
    line.submit(2, continues=line.ids[1])
    assert (line.begin(), line.after(1), line.after(2)) == ([], [2], [3])


def test_a_sweep_deletes_only_empty_lines_and_their_keys_work_again(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(1)
    line.submit(11, 12, order_key="b")
    assert (line.begin(), line.after(1)) == ([1, 11], [])
    cluster.sweep()
    assert line.keys() == ["b"]
    line.submit(2, 3)
    assert (line.drain(), line.after(11)) == ([[2], [3]], [12])


# Behind a backlog.


def test_earlier_runs_are_the_published_runs_of_keys_that_could_begin_and_were_due_before(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(0, 1)
    line.submit(2, order_key="b", handler="unknown")
    line.submit(3, order_key=None)
    line.submit(4, order_key="c")
    first, _, plain, _ = sorted(cluster.claim(line.scheduler), key=lambda run: run.scheduled_for)

    def earlier() -> list[Dispatch]:
        return cluster.run(cluster.store.earlier_runs("mail", plain.scheduled_for, [first.handler], 10))

    assert earlier() == [first]
    (line.running[0],) = cluster.begin(line.worker, first)
    assert earlier() == []
    line.end(0, "retry", seconds=60)
    assert earlier() == []
    cluster.testbed.pass_time(61)
    (line.running[0],) = cluster.begin(line.worker, *earlier())
    line.end(0)
    assert cluster.claim(line.scheduler) == earlier() != []


def test_a_run_that_begins_ahead_of_its_message_makes_no_message_seem_lost(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(0, 1)
    line.begin()
    cluster.submit()
    (plain,) = cluster.claim(line.scheduler)
    cluster.run(cluster.store.beat(line.scheduler, {}, plain.dispatch))
    cluster.testbed.pass_time(600)
    assert line.after(0) == [1]
    assert cluster.sweep(after=60).missing == 0


def test_the_next_job_of_a_key_keeps_its_place_among_the_jobs_beyond_the_cap(cluster: Cluster) -> None:
    line = _Line(cluster)
    line.submit(0, 1)
    line.begin()
    cluster.submit(later := cluster.job())
    line.end(0)
    assert cluster.claim(line.scheduler, closed=["mail"]) == []
    assert cluster.future(line.ids[1])["next_run_at"] < cluster.future(later.id)["next_run_at"]
