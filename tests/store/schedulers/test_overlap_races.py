"""Concurrent ends, claims and redrives of one job: its runs never overlap, and no held run waits for ever."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

import psycopg
import pytest
from rota.sched.base.ids import RunKey
from rota.sched.client.client import Client
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Cancel, Cancelled
from rota.sched.store.common.submit import submit_jobs
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL
from rota.sched.timing.schedule import Schedule

from tests.conftest import BOUND
from tests.store.conftest import heard
from tests.store.needs import Batches
from tests.waiting import until

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.store.transaction import Transaction

    from tests.store.conftest import PostgresCluster

BLOCKED = "select count(*) from pg_stat_activity where datname = current_database() and application_name = 'rota other' and wait_event_type = 'Lock'"


class Meanwhile:
    """A transaction on a separate connection, in a thread, that starts while another one is open."""

    def __init__(self, cluster: PostgresCluster, txn: Transaction[Any]) -> None:
        self._cluster = cluster
        self._txn = txn
        self.result: Any = None
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        with closing(self._cluster.store.connection("other")) as connection:
            self.result = connection.run(self._txn)

    def wait_for_lock(self) -> None:
        """Returns when the transaction waits for a lock."""
        until(lambda: self._cluster.sql(BLOCKED) == [(1,)] or not self._thread.is_alive(), "the wait for a lock")
        assert self._thread.is_alive(), f"the transaction did not wait, and returned {self.result}"

    def join(self) -> Any:
        self._thread.join(BOUND)
        assert not self._thread.is_alive(), "the transaction is still waiting"
        return self.result


@contextmanager
def opened(cluster: PostgresCluster, txn: Transaction[Any]) -> Iterator[psycopg.Connection[Any]]:
    """Runs a transaction except for its commit."""
    engine = cluster.store.engine("open", 1)
    try:
        with engine.connect() as connection:
            cluster.store.drive(connection, txn)
            yield connection
    finally:
        engine.dispose()


class Line:
    """A job whose first tick is running and whose second tick is due."""

    def __init__(self, cluster: PostgresCluster, overlap: str = "wait") -> None:
        self.cluster = cluster
        self.scheduler, self.worker = cluster.join(), cluster.join("worker")
        self.job = cluster.job(when=Schedule(every=60, overlap=overlap))
        cluster.submit(self.job)
        self.due()
        self.first = self.begin(*cluster.claim(self.scheduler))
        self.due()

    def due(self) -> None:
        self.cluster.testbed.pass_time(60.5)

    def begin(self, *dispatches):
        (begun,) = self.cluster.begin(self.worker, *dispatches)
        return begun

    def end(self, begun, outcome="succeeded"):
        return self.cluster.store.settle([End(begun.key, begun.fence, outcome)])

    def states(self):
        return [state for (state,) in self.cluster.sql("select state from rota.run order by claimed_at, scheduled_for")]


def dead_and_running(cluster, overlap="wait"):
    """A line whose first run is dead and whose second run is running, and a redrive of the first."""
    line = Line(cluster, overlap)
    cluster.run(line.end(line.first, "dead"))
    line.second = line.begin(*cluster.claim(line.scheduler))
    return line, cluster.store.redrive(DeadFilter(keys=[line.first.key]), Redrive("ann@here"))


def test_a_tick_that_waits_while_the_previous_run_ends_starts_with_the_next_poll(cluster):
    line = Line(cluster)
    with opened(cluster, line.end(line.first)) as end:
        assert cluster.claim(line.scheduler) == []
        assert line.states() == ["running"]
        end.commit()
    assert len(cluster.claim(line.scheduler)) == 1
    assert line.states() == ["waiting"]


@pytest.mark.parametrize("first", ["tick", "redrive"])
def test_a_concurrent_redrive_and_tick_do_not_overlap(cluster, first):
    line, redrive = dead_and_running(cluster)
    cluster.run(line.end(line.second))
    line.due()
    cluster.testbed.wake()
    cluster.run(cluster.scheduling.claim(line.scheduler, (), 100))
    tick = cluster.scheduling.fire(line.scheduler, 100)
    with opened(cluster, tick if first == "tick" else redrive) as open_:
        cluster.run(redrive if first == "tick" else tick)
        open_.commit()
    cluster.claim(line.scheduler)
    assert sorted(line.states()) == ["held", "waiting"]


@pytest.mark.tier("core")
def test_two_schedulers_start_only_one_held_run(cluster):
    """The second one waits until the first has committed, and then finds no free slot."""
    line, _ = dead_and_running(cluster)
    cluster.run(line.end(line.second, "dead"))
    cluster.run(cluster.store.redrive(DeadFilter(queue="mail"), Redrive("ann@here")))
    other = cluster.join()
    for scheduler in (line.scheduler, other):
        cluster.testbed.wake()
        cluster.run(cluster.scheduling.claim(scheduler, (), 100))
    assert line.states() == ["held", "held"]
    with opened(cluster, cluster.scheduling.fire(line.scheduler, 100)) as first:
        second = Meanwhile(cluster, cluster.scheduling.fire(other, 100))
        second.wait_for_lock()
        first.commit()
    assert second.join().dispatches == []
    assert sorted(line.states()) == ["held", "waiting"]


def test_a_concurrent_cancel_and_end_do_not_deadlock(cluster):
    line = Line(cluster)
    cluster.claim(line.scheduler)
    with opened(cluster, line.end(line.first)) as end:
        cancel = Meanwhile(cluster, cluster.store.change(line.job.id, Cancel("me@here", running=True)))
        cancel.wait_for_lock()
        end.commit()
    assert cancel.join().job
    assert line.states() == []
    assert sorted(cluster.outcomes(line.job.id)) == ["cancelled", "succeeded"]


@pytest.mark.parametrize("running", [True, False])
def test_a_cancel_finds_the_run_that_begins_while_it_waits(cluster, running):
    cluster.submit()
    (sent,) = cluster.claim(cluster.join())
    key = RunKey(sent.job_id, sent.scheduled_for)
    with opened(cluster, cluster.store.begin(cluster.join("worker"), [(key, sent.dispatch)])) as begin:
        cancel = Meanwhile(cluster, cluster.store.change(sent.job_id, Cancel("me@here", running=running)))
        cancel.wait_for_lock()
        begin.commit()
    assert cancel.join() == Cancelled(job=False, runs=0, asked=int(running), running=1)
    assert cluster.sql("select state, cancel_requested from rota.run") == [("running", running)]


@pytest.mark.parametrize("kind", ["retry", "snooze", "release"])
def test_a_cancel_ends_the_run_that_stops_running_while_it_waits(cluster, kind):
    *_, begun = cluster.started()
    with opened(cluster, cluster.store.settle([End(begun.key, begun.fence, kind)])) as end:
        cancel = Meanwhile(cluster, cluster.store.change(begun.key.job_id, Cancel("me@here", running=True)))
        cancel.wait_for_lock()
        end.commit()
    assert cancel.join() == Cancelled(job=False, runs=1, asked=0, running=0)
    assert cluster.outcomes(begun.key.job_id) == ["cancelled"]


@pytest.mark.tier("core")
def test_the_end_of_a_run_wakes_a_scheduler_for_the_next_one(cluster, store_url):
    line = Line(cluster)
    cluster.claim(line.scheduler)
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f"listen {WAKE_CHANNEL}")
        cluster.run(line.end(line.first))
        assert heard(ear, cluster) == [""]


def test_concurrent_claims_ends_and_redrives_never_make_runs_overlap(cluster):
    """Threads claim, end and redrive for at least two seconds. In the end, no run is left waiting."""
    scheduler, worker = cluster.join(), cluster.join("worker")
    jobs = [
        cluster.job(when=Schedule(every=0.1, misfire=misfire, overlap=overlap))
        for misfire, overlap in (
            ("run_latest", "wait"),
            ("run_all", "wait"),
            ("run_latest", "cancel_other"),
            ("run_latest", "skip"),
        )
    ]
    cluster.submit(*jobs)
    stop, bound, errors, overlaps = time.monotonic() + 2, time.monotonic() + BOUND / 2, [], []
    enough = "select count(*) > 40 from rota.history where outcome <> 'skipped'"
    active = "state in ('running', 'retrying') or (state = 'waiting' and ready_at is null)"
    overlapping = f"select job_id from rota.run where {active} group by job_id having count(*) > 1"
    running = """select job_id::text, to_char(scheduled_for at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), fence
        from rota.run where state = 'running' order by random() limit 1"""

    def work(n: int) -> None:
        try:
            with (
                closing(cluster.store.connection("stress")) as connection,
                psycopg.connect(cluster.testbed.url, autocommit=True) as eye,
            ):
                while (now := time.monotonic()) < stop or (now < bound and eye.execute(enough).fetchone() != (True,)):
                    cluster.testbed.wake()
                    dispatches = connection.run(cluster.scheduling.claim(scheduler, (), 100)).dispatches
                    dispatches += connection.run(cluster.scheduling.fire(scheduler, 100)).dispatches
                    refs = [(RunKey(d.job_id, d.scheduled_for), d.dispatch) for d in dispatches]
                    connection.run(cluster.store.begin(worker, refs))
                    ends = [
                        End(RunKey(job, at), fence, "dead" if n else "succeeded")
                        for job, at, fence in eye.execute(running)
                    ]
                    connection.run(cluster.store.settle(ends))
                    if n == 2:
                        connection.run(cluster.store.redrive(DeadFilter(queue="mail", limit=1), Redrive("ann@here")))
                    overlaps.extend(eye.execute(overlapping).fetchall())
        except Exception as error:  # noqa: BLE001 - the assertion below reports it
            errors.append(error)

    threads = [threading.Thread(target=work, args=(n,)) for n in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(BOUND)
    assert (errors, overlaps) == ([], [])
    cluster.scan_all_runs()
    cluster.claim(scheduler)
    for job in jobs:
        assert cluster.cancel(job.id).job
    for key, fence in [(RunKey(job, at), fence) for job, at, fence in cluster.sql(running.replace("limit 1", ""))]:
        cluster.run(cluster.store.settle([End(key, fence, "succeeded")]))
    assert cluster.sql("select state from rota.run") == []
    assert cluster.sql(enough) == [(True,)]


@pytest.mark.parametrize(("verb", "state"), [("pause", "paused"), ("cancel", "cancelled")])
def test_a_change_of_a_batch_reaches_the_member_that_an_open_completion_adds(cluster, verb, state):
    with closing(Client(cluster.store, "ann")) as client, ThreadPoolExecutor(1) as pool:
        batches = Batches(cluster, client)
        last = batches.submit("a")
        batches.start()
        run, added = batches.running["a"], cluster.job()._replace(joins=batches.id_of("a"))
        with opened(cluster, cluster.store.settle([End(run.key, run.fence, "succeeded")])) as end:
            cluster.store.drive(end, submit_jobs(cluster.store, [added], own_transaction=False))
            change = pool.submit(getattr(client, verb), last, members=True)
            blocked = BLOCKED.replace("application_name = 'rota other' and ", "")
            until(lambda: change.done() or cluster.sql(blocked) == [(1,)], "the wait for the completion")
            end.commit()
        change.result(BOUND)
        assert batches.states(last) == ["succeeded", state]
