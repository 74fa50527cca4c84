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

    from tests.store.conftest import PostgresHouse

BLOCKED = "select count(*) from pg_stat_activity where datname = current_database() and application_name = 'rota other' and wait_event_type = 'Lock'"


class Meanwhile:
    """A transaction on a separate connection, in a thread, that starts while another one is open."""

    def __init__(self, house: PostgresHouse, txn: Transaction[Any]) -> None:
        self._house = house
        self._txn = txn
        self.result: Any = None
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        with closing(self._house.store.link("other")) as link:
            self.result = link.run(self._txn)

    def wait_for_lock(self) -> None:
        """Returns when the transaction waits for a lock."""
        until(lambda: self._house.sql(BLOCKED) == [(1,)] or not self._thread.is_alive(), "the wait for a lock")
        assert self._thread.is_alive(), f"the transaction did not wait, and returned {self.result}"

    def join(self) -> Any:
        self._thread.join(BOUND)
        assert not self._thread.is_alive(), "the transaction is still waiting"
        return self.result


@contextmanager
def opened(house: PostgresHouse, txn: Transaction[Any]) -> Iterator[psycopg.Connection[Any]]:
    """Runs a transaction except for its commit."""
    engine = house.store.engine("open", 1)
    try:
        with engine.connect() as connection:
            house.store.drive(connection, txn)
            yield connection
    finally:
        engine.dispose()


class Line:
    """A job whose first tick is running and whose second tick is due."""

    def __init__(self, house: PostgresHouse, overlap: str = "wait") -> None:
        self.house = house
        self.scheduler, self.worker = house.join(), house.join("worker")
        self.job = house.job(when=Schedule(every=60, overlap=overlap))
        house.submit(self.job)
        self.due()
        self.first = self.begin(*house.claim(self.scheduler))
        self.due()

    def due(self) -> None:
        self.house.bed.pass_time(60.5)

    def begin(self, *dispatches):
        (begun,) = self.house.begin(self.worker, *dispatches)
        return begun

    def end(self, begun, outcome="succeeded"):
        return self.house.store.settle([End(begun.key, begun.fence, outcome)])

    def states(self):
        return [state for (state,) in self.house.sql("select state from rota.run order by claimed_at, scheduled_for")]


def dead_and_running(house, overlap="wait"):
    """A line whose first run is dead and whose second run is running, and a redrive of the first."""
    line = Line(house, overlap)
    house.run(line.end(line.first, "dead"))
    line.second = line.begin(*house.claim(line.scheduler))
    return line, house.store.redrive(DeadFilter(keys=[line.first.key]), Redrive("ann@here"))


def test_a_tick_that_waits_while_the_previous_run_ends_starts_with_the_next_poll(house):
    line = Line(house)
    with opened(house, line.end(line.first)) as end:
        assert house.claim(line.scheduler) == []
        assert line.states() == ["running"]
        end.commit()
    assert len(house.claim(line.scheduler)) == 1
    assert line.states() == ["waiting"]


@pytest.mark.parametrize("first", ["tick", "redrive"])
def test_a_concurrent_redrive_and_tick_do_not_overlap(house, first):
    line, redrive = dead_and_running(house)
    house.run(line.end(line.second))
    line.due()
    house.bed.wake()
    house.run(house.scheduling.claim(line.scheduler, (), 100))
    tick = house.scheduling.fire(line.scheduler, 100)
    with opened(house, tick if first == "tick" else redrive) as open_:
        house.run(redrive if first == "tick" else tick)
        open_.commit()
    house.claim(line.scheduler)
    assert sorted(line.states()) == ["held", "waiting"]


@pytest.mark.tier("core")
def test_two_schedulers_start_only_one_held_run(house):
    """The second one waits until the first has committed, and then finds no free slot."""
    line, _ = dead_and_running(house)
    house.run(line.end(line.second, "dead"))
    house.run(house.store.redrive(DeadFilter(queue="mail"), Redrive("ann@here")))
    other = house.join()
    for scheduler in (line.scheduler, other):
        house.bed.wake()
        house.run(house.scheduling.claim(scheduler, (), 100))
    assert line.states() == ["held", "held"]
    with opened(house, house.scheduling.fire(line.scheduler, 100)) as first:
        second = Meanwhile(house, house.scheduling.fire(other, 100))
        second.wait_for_lock()
        first.commit()
    assert second.join().dispatches == []
    assert sorted(line.states()) == ["held", "waiting"]


def test_a_concurrent_cancel_and_end_do_not_deadlock(house):
    line = Line(house)
    house.claim(line.scheduler)
    with opened(house, line.end(line.first)) as end:
        cancel = Meanwhile(house, house.store.change(line.job.id, Cancel("me@here", running=True)))
        cancel.wait_for_lock()
        end.commit()
    assert cancel.join().job
    assert line.states() == []
    assert sorted(house.outcomes(line.job.id)) == ["cancelled", "succeeded"]


@pytest.mark.parametrize("running", [True, False])
def test_a_cancel_finds_the_run_that_begins_while_it_waits(house, running):
    house.submit()
    (sent,) = house.claim(house.join())
    key = RunKey(sent.job_id, sent.scheduled_for)
    with opened(house, house.store.begin(house.join("worker"), [(key, sent.dispatch)])) as begin:
        cancel = Meanwhile(house, house.store.change(sent.job_id, Cancel("me@here", running=running)))
        cancel.wait_for_lock()
        begin.commit()
    assert cancel.join() == Cancelled(job=False, runs=0, asked=int(running), running=1)
    assert house.sql("select state, cancel_requested from rota.run") == [("running", running)]


@pytest.mark.parametrize("kind", ["retry", "snooze", "release"])
def test_a_cancel_ends_the_run_that_stops_running_while_it_waits(house, kind):
    *_, begun = house.started()
    with opened(house, house.store.settle([End(begun.key, begun.fence, kind)])) as end:
        cancel = Meanwhile(house, house.store.change(begun.key.job_id, Cancel("me@here", running=True)))
        cancel.wait_for_lock()
        end.commit()
    assert cancel.join() == Cancelled(job=False, runs=1, asked=0, running=0)
    assert house.outcomes(begun.key.job_id) == ["cancelled"]


@pytest.mark.tier("core")
def test_the_end_of_a_run_wakes_a_scheduler_for_the_next_one(house, store_url):
    line = Line(house)
    house.claim(line.scheduler)
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f"listen {WAKE_CHANNEL}")
        house.run(line.end(line.first))
        assert heard(ear, house) == [""]


def test_concurrent_claims_ends_and_redrives_never_make_runs_overlap(house):
    """Threads claim, end and redrive for at least two seconds. In the end, no run is left waiting."""
    scheduler, worker = house.join(), house.join("worker")
    jobs = [
        house.job(when=Schedule(every=0.1, misfire=misfire, overlap=overlap))
        for misfire, overlap in (
            ("run_latest", "wait"),
            ("run_all", "wait"),
            ("run_latest", "cancel_other"),
            ("run_latest", "skip"),
        )
    ]
    house.submit(*jobs)
    stop, bound, errors, overlaps = time.monotonic() + 2, time.monotonic() + BOUND / 2, [], []
    enough = "select count(*) > 40 from rota.history where outcome <> 'skipped'"
    active = "state in ('running', 'retrying') or (state = 'waiting' and ready_at is null)"
    overlapping = f"select job_id from rota.run where {active} group by job_id having count(*) > 1"
    running = """select job_id::text, to_char(scheduled_for at time zone 'utc', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"'), fence
        from rota.run where state = 'running' order by random() limit 1"""

    def work(n: int) -> None:
        try:
            with closing(house.store.link("stress")) as link, psycopg.connect(house.bed.url, autocommit=True) as eye:
                while (now := time.monotonic()) < stop or (now < bound and eye.execute(enough).fetchone() != (True,)):
                    house.bed.wake()
                    dispatches = link.run(house.scheduling.claim(scheduler, (), 100)).dispatches
                    dispatches += link.run(house.scheduling.fire(scheduler, 100)).dispatches
                    refs = [(RunKey(d.job_id, d.scheduled_for), d.dispatch) for d in dispatches]
                    link.run(house.store.begin(worker, refs))
                    ends = [
                        End(RunKey(job, at), fence, "dead" if n else "succeeded")
                        for job, at, fence in eye.execute(running)
                    ]
                    link.run(house.store.settle(ends))
                    if n == 2:
                        link.run(house.store.redrive(DeadFilter(queue="mail", limit=1), Redrive("ann@here")))
                    overlaps.extend(eye.execute(overlapping).fetchall())
        except Exception as error:  # noqa: BLE001 - the assertion below reports it
            errors.append(error)

    threads = [threading.Thread(target=work, args=(n,)) for n in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(BOUND)
    assert (errors, overlaps) == ([], [])
    house.scan_all_runs()
    house.claim(scheduler)
    for job in jobs:
        assert house.cancel(job.id).job
    for key, fence in [(RunKey(job, at), fence) for job, at, fence in house.sql(running.replace("limit 1", ""))]:
        house.run(house.store.settle([End(key, fence, "succeeded")]))
    assert house.sql("select state from rota.run") == []
    assert house.sql(enough) == [(True,)]


@pytest.mark.parametrize(("verb", "state"), [("pause", "paused"), ("cancel", "cancelled")])
def test_a_change_of_a_batch_reaches_the_member_that_an_open_completion_adds(house, verb, state):
    with closing(Client(house.store, "ann")) as client, ThreadPoolExecutor(1) as pool:
        batches = Batches(house, client)
        last = batches.submit("a")
        batches.start()
        run, added = batches.running["a"], house.job()._replace(joins=batches.id_of("a"))
        with opened(house, house.store.settle([End(run.key, run.fence, "succeeded")])) as end:
            house.store.drive(end, submit_jobs(house.store, [added], own_transaction=False))
            change = pool.submit(getattr(client, verb), last, members=True)
            blocked = BLOCKED.replace("application_name = 'rota other' and ", "")
            until(lambda: change.done() or house.sql(blocked) == [(1,)], "the wait for the completion")
            end.commit()
        change.result(BOUND)
        assert batches.states(last) == ["succeeded", state]
