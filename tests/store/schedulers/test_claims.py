"""Claims on Postgres find all due jobs, even those that were committed, unlocked or made ready late.

The scheduler's own pipeline runs on a real store, with a broker that confirms at once. Polls that read everything would hide
mistakes, so they run only at the start.
"""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import psycopg
import pytest
from rota import Limit
from rota.sched.base.durations import seconds_between
from rota.sched.base.ids import partition_of
from rota.sched.broker.messages import Publish
from rota.sched.broker.work import decode
from rota.sched.model.edits import Pause, Resume, Update
from rota.sched.node.stats import Stats
from rota.sched.scheduler import pacing
from rota.sched.scheduler.claims import Pacer, watermarks
from rota.sched.scheduler.dispatch import Dispatcher
from rota.sched.scheduler.lanes import TRAIL, LaneBook
from rota.sched.scheduler.queue_depths import Depths
from rota.sched.store import open_store
from rota.sched.store.conformance.limits import _Gate
from rota.sched.store.postgres import notifications
from rota.sched.store.postgres.fragments.notify import SLOT_NOTE, WAKE_CHANNEL
from rota.sched.store.postgres.jobs.order import NOTES
from rota.sched.store.postgres.notifications import _hear
from rota.sched.store.values import NewNode
from rota.sched.timing.schedule import Once, Schedule

from tests.conftest import BOUND
from tests.store.conftest import heard
from tests.store.stores import drive
from tests.waiting import until_async

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

PATIENCE = BOUND
"""The time limit of a wait. Without the mechanism under test, the wait would never end."""
LATE = TRAIL.total_seconds() + 1
RETURNED_SECONDS = 1.0


class Watch:
    """A running scheduler. `found` lists the jobs that it has dispatched."""

    up, blocked = True, False

    def __init__(self, cluster: Any, store_url: str) -> None:
        self.cluster = cluster
        self.url = store_url
        self.found: list[str] = []
        self.returned = 0
        """The number of upcoming messages that the broker returns, after RETURNED_SECONDS."""

    async def declare_work_queue(self, queue: str) -> None:
        return None

    def publish(self, message: Any, done: Any) -> None:
        self.found += [work.job_id for work in decode(message.body)]
        loop = asyncio.get_running_loop()
        if self.returned:
            self.returned -= 1
            loop.call_later(RETURNED_SECONDS, done, Publish.RETURNED)
        else:
            loop.call_soon(done, Publish.CONFIRMED)

    async def until_found(self, job_id: str, times: int = 1) -> None:
        await until_async(lambda: self.found.count(job_id) >= times, f"the dispatch of {job_id}")

    async def until_asleep(self) -> None:
        """Waits until the scheduler sleeps."""
        asleep = "select count(*) from rota.member where wakes_at > clock_timestamp() + interval '1.2 s'"
        await until_async(lambda: self.cluster.sql(asleep) != [(0,)], "the scheduler to sleep")

    async def keep_busy(self, seconds: float) -> None:
        """Submits jobs for a while, so that low watermarks move forward."""
        end = asyncio.get_running_loop().time() + seconds
        while asyncio.get_running_loop().time() < end:
            job = self.cluster.job()
            self.cluster.submit(job)
            await self.until_found(job.id)
            await asyncio.sleep(0.1)


@asynccontextmanager
async def watching(cluster: Any, store_url: str) -> AsyncIterator[Watch]:
    watch = Watch(cluster, store_url)
    connection = cluster.store.async_connection("test")
    node = await connection.run(cluster.store.join(NewNode("scheduler", "h", 1, "0")))
    dispatcher = Dispatcher(
        cluster.scheduling,
        connection,
        watch,
        node,
        SimpleNamespace(valid=True),
        Depths(1000),
        Stats(),
        batch=500,
        window=2000,
    )
    listening = cluster.scheduling.listen(dispatcher.wake.set, lambda _: None)
    tasks = [asyncio.ensure_future(listening), asyncio.ensure_future(dispatcher.run(PATIENCE))]
    try:
        await until_async(lambda: cluster.store.listening)
        yield watch
        for task in tasks:
            assert not task.done(), task
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await connection.close()


@pytest.fixture(autouse=True)
def no_whole_polls(monkeypatch):
    monkeypatch.setattr(pacing, "WHOLE_SECONDS", 3600.0)


@pytest.fixture
def unheard(monkeypatch):
    """Ignores the times in notifications, so that only a deeper poll finds jobs below the watermarks."""
    lower, seek = LaneBook.lower, pacing.SchedulerState.seek
    monkeypatch.setattr(pacing.SchedulerState, "seek", lambda *args: seek(*args[:5]))
    monkeypatch.setattr(LaneBook, "lower", lambda self, at, lane=None: lane and lower(self, at, lane))


@pytest.fixture
def shallow(monkeypatch):
    """Makes polls no deeper than claims, so that only notifications reveal jobs below the watermarks."""
    monkeypatch.setattr(pacing, "DEEP", TRAIL / 100)
    monkeypatch.setattr(pacing.Polls, "note_writers", lambda *_: None)


@pytest.fixture
def other(store_url):
    """A connection with an open transaction."""
    with closing(psycopg.connect(store_url)) as connection:
        yield connection


async def test_a_submit_that_commits_after_the_scheduler_fell_asleep_is_found(cluster, store_url, other):
    """The submit saw no sleeping scheduler and sent no NOTIFY. The next poll finds the job."""
    cluster.submit()
    job = cluster.job()
    drive(other, cluster.store.submit([job]).queries())
    async with watching(cluster, store_url) as watch:
        await watch.until_asleep()
        assert job.id not in watch.found
        other.commit()
        await watch.until_found(job.id)


@pytest.mark.tier("core")
async def test_a_submit_wakes_a_sleeping_scheduler(cluster, store_url, monkeypatch):
    """Without polls, only a notification can reveal the job."""
    cluster.submit()
    monkeypatch.setattr(pacing, "POLL_SECONDS", 1000.0)
    async with watching(cluster, store_url) as watch:
        await watch.until_asleep()
        for _ in range(3):
            job = cluster.job()
            cluster.submit(job)
            await watch.until_found(job.id)
        at = cluster.job(when=Once(after=0.5))
        cluster.submit(at)
        await watch.until_found(at.id)


async def test_a_scheduler_that_lost_its_connection_listens_again_and_reads_all_jobs(cluster, store_url):
    """It then finds a row that became due long ago without a notification."""
    cluster.submit()
    job = cluster.job(when=Once(after=3600))
    cluster.submit(job)
    async with watching(cluster, store_url) as watch:
        await watch.until_asleep()
        await watch.keep_busy(LATE)
        cluster.sql("update rota.job set next_run_at = now() - interval '1 hour' where id = %s", job.id)
        cluster.sql(
            "select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database() and application_name = 'rota listen'"
        )
        await watch.until_found(job.id)
        await watch.keep_busy(1)


@pytest.mark.tier("long")
@pytest.mark.parametrize("when", [Once(), Schedule(every=0.5)], ids=["once", "schedule"])
@pytest.mark.parametrize("how", ["unheard", "shallow"])
async def test_a_job_submitted_in_a_long_transaction_is_found(how, when, cluster, store_url, other, request):
    """At its commit, the job is below the low watermark. Both its notification and a deeper poll reveal it."""
    request.getfixturevalue(how)
    cluster.submit()
    job = cluster.job(when=when)
    async with watching(cluster, store_url) as watch:
        await watch.until_asleep()
        drive(other, cluster.store.submit([job], own_transaction=False).queries())
        await watch.keep_busy(LATE)
        assert job.id not in watch.found
        other.commit()
        await watch.until_found(job.id)


async def test_a_job_that_was_locked_when_it_became_due_is_found(cluster, store_url, other):
    """Claims and their low watermarks have already passed it."""
    job = cluster.job(when=Once(after=0.5))
    cluster.submit(cluster.job(), job)
    other.execute("select from rota.job where id = %s for update", [job.id])
    async with watching(cluster, store_url) as watch:
        await watch.keep_busy(LATE)
        assert job.id not in watch.found
        other.commit()
        await watch.until_found(job.id)


def test_the_status_counts_a_due_job_that_claims_skip_because_it_is_locked(cluster, other):
    scheduler, job = cluster.join(), cluster.job(when=Once(after=1))
    cluster.submit(job)
    cluster.testbed.pass_time(40)
    other.execute("select from rota.job where id = %s for update", [job.id])
    state = cluster.scheduling.scheduler(scheduler)

    def status():
        state.polls.at = state.polls.whole_at = 0.0
        cluster.run(cluster.scheduling.claim(scheduler, (), 10))
        cluster.run(cluster.store.beat(scheduler, watermarks(cluster.scheduling, scheduler)))
        return cluster.run(cluster.store.status())

    status()  # this claim passes the job
    assert ((seen := status()).jobs["due"], "stalled" in seen.degraded) == (1, True)
    other.commit()
    assert status().jobs["due"] == status().jobs["due"] == 0
    assert seconds_between(state.due.lowest[job.queue], status().now) < 30


@pytest.mark.tier("core")
def test_changing_a_late_job_notifies_schedulers_of_its_due_time(cluster, store_url):
    """Claims skipped the job's row while it was locked."""
    job, paused = cluster.job(when=Once(after=0.1)), cluster.job(when=Once(after=0.1))
    cluster.submit(job, paused)
    cluster.change(paused.id, Pause("me@here"))
    cluster.join()
    cluster.testbed.pass_time(10)
    ((since,),) = cluster.sql("select floor(extract(epoch from next_run_at))::int from rota.job where id = %s", job.id)
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f"listen {WAKE_CHANNEL}")
        for each in (job, paused):
            cluster.change(each.id, Update("me@here", args={"n": 2}))
        assert heard(ear, cluster) == [str(since)]


@pytest.mark.parametrize("how", ["unheard", "shallow"])
async def test_a_job_resumed_in_a_long_transaction_is_found(how, cluster, store_url, other, request):
    """At its commit, the job is below the low watermark."""
    request.getfixturevalue(how)
    job = cluster.job(when=Once(after=0.1))
    cluster.submit(cluster.job(), job)
    cluster.change(job.id, Pause("me@here"))
    async with watching(cluster, store_url) as watch:
        await watch.until_asleep()
        await watch.keep_busy(1)
        drive(other, cluster.store.change(job.id, Resume("me@here")).queries())
        if how == "unheard":
            await watch.keep_busy(LATE)
        other.commit()
        await watch.until_found(job.id)


async def test_a_run_made_ready_in_a_long_transaction_is_found(cluster, store_url, other):
    """A sweep that recovers very many runs can take this long. It sends no notification."""
    job = cluster.job()
    cluster.submit(job)
    async with watching(cluster, store_url) as watch:
        await watch.until_found(job.id)
        other.execute("update rota.run set ready_at = clock_timestamp() where job_id = %s", [job.id])
        await watch.keep_busy(LATE)
        assert watch.found.count(job.id) == 1
        other.commit()
        await watch.until_found(job.id, times=2)


@pytest.mark.shared
def test_schedulers_share_jobs_and_take_over_from_one_that_leaves(cluster):
    one, other = cluster.join(), cluster.join()
    cluster.submit(*[cluster.job() for _ in range(200)])
    mine, theirs = cluster.claim(one), cluster.claim(other)
    assert len(mine) + len(theirs) == 200
    assert min(len(mine), len(theirs)) > 50
    cluster.run(cluster.store.leave(other))
    cluster.submit(*[cluster.job() for _ in range(200)])
    assert len(cluster.claim(one)) == 200


@pytest.mark.tier("core")
@pytest.mark.shared
def test_schedules_that_a_dead_scheduler_left_behind_are_found_at_once(cluster):
    """Without `self.schedules.lower(START)` in `set_lanes` (sched/scheduler/pacing.py), they wait a minute."""
    one, other = cluster.join(), cluster.join()

    def fired() -> int:
        cluster.scheduling.scheduler(one).polls.at = 0.0
        cluster.run(cluster.scheduling.claim(one, (), 100))
        return len(cluster.run(cluster.scheduling.fire(one, 100)).dispatches)

    cluster.submit(*[cluster.job(when=Schedule(every=60)) for _ in range(50)])
    cluster.testbed.pass_time(90)
    mine = fired()
    assert 0 < mine < 50
    assert fired() == 0
    cluster.run(cluster.store.leave(other))
    assert mine + fired() == 50


DEADLOCK = """
create sequence tries;
create function deadlock() returns trigger language plpgsql as $$ begin
  if nextval('tries') = 1 then raise exception 'as if by a deadlock' using errcode = 'deadlock_detected'; end if;
  return new;
end $$;
create trigger deadlock before {} for each row execute function deadlock();
"""


def test_a_claim_repeated_after_a_deadlock_returns_all_its_runs(cluster):
    """Without `taken` of `SchedulerState` (sched/scheduler/pacing.py) the due job waits until it is missed."""
    scheduler, worker = cluster.join(), cluster.join("worker")
    again, due = cluster.job(), cluster.job()
    cluster.submit(again)
    cluster.begin(worker, *cluster.claim(scheduler))
    cluster.lose(scheduler, worker)
    cluster.submit(due)
    cluster.sql(DEADLOCK.format("update on rota.run"))
    cluster.testbed.wake()
    claimed = cluster.run(cluster.scheduling.claim(scheduler, (), 10)).dispatches
    assert {d.job_id for d in claimed} == {again.id, due.id}


def test_fire_survives_a_deadlock(cluster):
    """If the first try moved the watermark, the second would miss the schedule."""
    scheduler, job = cluster.join(), cluster.job(when=Schedule(every=60))
    cluster.submit(job)
    cluster.testbed.pass_time(61)
    cluster.testbed.wake()
    cluster.sql(DEADLOCK.format("insert on rota.run"))
    cluster.run(cluster.scheduling.claim(scheduler, (), 10))
    assert [d.job_id for d in cluster.run(cluster.scheduling.fire(scheduler, 10)).dispatches] == [job.id]


def test_a_scheduler_never_sleeps_before_it_has_asked_for_notifications(cluster):
    """A poll right after a claim says that the scheduler is awake. If it slept then, new jobs would wait for a second."""
    node = cluster.run(cluster.store.join(NewNode("scheduler", "h", 1, "0")))
    cluster.submit()
    assert cluster.run(cluster.scheduling.claim(node, (), 10)).dispatches
    cluster.scheduling.scheduler(node).polls.at = 0.0  # as after a late notification
    assert any(cluster.run(cluster.scheduling.claim(node, (), 10)).wait for _ in range(100))
    assert cluster.sql("select wakes_at > clock_timestamp() from rota.member") == [(True,)]


@pytest.fixture
def quiet(cluster):
    """Returns a claim of a scheduler whose last activity was long ago."""
    cluster.submit(cluster.job(when=Once(after=3600)))
    cluster.store.listening = True
    node = cluster.join()

    def claim(closed=()):
        cluster.run(cluster.scheduling.claim(node, closed, 10))
        cluster.scheduling.scheduler(node).polls.quiet_at -= pacing.QUIET_SECONDS
        return cluster.run(cluster.scheduling.claim(node, closed, 10))

    return claim


def test_a_quiet_scheduler_polls_less_often(quiet):
    claimed = quiet()
    assert claimed.quiet
    assert claimed.wait == pytest.approx(pacing.MAX_PAUSE, abs=2)


@pytest.mark.parametrize("reason", ["no notifications", "a running run", "a job that is due soon", "a full queue"])
def test_a_scheduler_is_not_quiet_with(reason, cluster, quiet):
    cluster.store.listening = reason != "no notifications"
    if reason == "a running run":
        cluster.run(cluster.store.beat(cluster.join("worker"), {"running": 1}, None))
    if reason == "a job that is due soon":
        cluster.submit(cluster.job(when=Once(after=9)))
    assert not quiet(["mail"] if reason == "a full queue" else ()).quiet


def test_a_scheduler_is_not_quiet_while_runs_are_held(cluster, quiet):
    cluster.submit()
    quiet()  # claims the job
    (me,) = cluster.scheduling.schedulers.values()
    me.polls.quiet_at = 0.0
    assert quiet().quiet
    cluster.sql("update rota.run set state = 'held', waits_for = 'limit'")
    me.held.at = float("inf")  # their limits have no room
    assert not quiet().quiet


def notify(cluster, note, wake=lambda: None):
    _hear(cluster.store, note, lambda hint: cluster.scheduling.hear(wake, hint), print)


@pytest.mark.parametrize("note", ["", SLOT_NOTE])
def test_a_notification_ends_the_quiet_of_any_scheduler(note, cluster, quiet):
    assert quiet().quiet
    (me,) = cluster.scheduling.schedulers.values()
    me.parts, woken = [1], []  # another scheduler leads
    notify(cluster, note, lambda: woken.append(note))
    assert woken
    assert not me.polls.quiet
    assert me.polls.at <= me.polls.usual_at < time.monotonic() + pacing.MAX_PAUSE


def announce(cluster, job):
    cluster.submit(job)
    notify(cluster, f"@j{partition_of(job.id)} 0 mail")


@pytest.mark.parametrize("paused", [False, True])
def test_a_notification_makes_a_scheduler_claim_from_its_queue_alone_but_not_from_a_paused_queue(cluster, paused):
    node = cluster.join()
    cluster.submit()
    cluster.claim(node)
    cluster.sql("update rota.queue set paused = %s", paused)
    cluster.scheduling.scheduler(node).polls = pacing.Polls(at=math.inf, asleep=True)
    cluster.submit(cluster.job(queue="other"))
    announce(cluster, job := cluster.job())
    claimed = cluster.run(cluster.scheduling.claim(node, (), 500))
    assert ([each.job_id for each in claimed.dispatches], claimed.queues) == ([] if paused else [job.id], None)


@pytest.mark.parametrize("awake", [False, True])
@pytest.mark.parametrize("announced", [{0}, {2}, {3}, {0, 3}])
def test_a_job_does_not_overtake_an_earlier_one_whose_notification_is_late(cluster, announced, awake):
    node = cluster.join()
    cluster.submit()
    cluster.claim(node)
    me = cluster.scheduling.scheduler(node)
    me.polls, me.load = pacing.Polls(at=math.inf, asleep=not awake), pacing.Load(awake=awake, cold_at=math.inf)
    jobs = [next(job for job in iter(cluster.job, None) if partition_of(job.id) == part) for part in (7, 8, 7, 9)]
    for n, job in enumerate(jobs):
        announce(cluster, job) if n in announced else cluster.submit(job)
    claimed = cluster.run(cluster.scheduling.claim(node, (), 500))
    assert [each.job_id for each in sorted(claimed.dispatches)] == [job.id for job in jobs]


@pytest.mark.parametrize("way", ["alone", "batch", "in a transaction"])
def test_a_notification_finds_its_jobs_although_polls_have_passed_them_during_a_slow_commit(cluster, store_url, way):
    node = cluster.join()
    cluster.submit()
    cluster.claim(node)
    jobs = [cluster.job() for _ in range(2 if way == "batch" else 1)]
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f"listen {WAKE_CHANNEL}")
        cluster.run(cluster.store.submit(jobs, own_transaction=way != "in a transaction"))
        notes = heard(ear, cluster)
    me, ((later,),) = cluster.scheduling.scheduler(node), cluster.sql("select now() + interval '1 min'")
    me.polls = pacing.Polls(at=math.inf, asleep=True)
    me.due._lows = dict.fromkeys(me.due, later)
    for note in notes:
        notify(cluster, note)
    claimed = cluster.run(cluster.scheduling.claim(node, (), 500))
    assert {each.job_id for each in claimed.dispatches} == {job.id for job in jobs}


def test_a_deep_poll_finds_the_job_of_a_long_transaction_whose_notification_is_missing(cluster, store_url, monkeypatch):
    node = cluster.join()
    cluster.submit()
    cluster.claim(node)
    me, job = cluster.scheduling.scheduler(node), cluster.job()
    monkeypatch.setattr("rota.sched.scheduler.lanes.TRAIL", 0 * TRAIL)
    monkeypatch.setattr(pacing, "DEEP", 0 * TRAIL)

    def deep_poll():
        me.polls.at, me.polls.deep_at, me.polls.whole_at = 0.0, 0.0, math.inf
        return [each.job_id for each in cluster.run(cluster.scheduling.claim(node, (), 500)).dispatches]

    with psycopg.connect(store_url) as long:
        long.execute("select pg_current_xact_id()")
        cluster.sql("select pg_current_xact_id()")  # a snapshot lists a transaction once a later one has ended
        assert deep_poll() == []
        drive(long, cluster.store.submit([job], own_transaction=False).queries())
        assert deep_poll() + deep_poll() == []
    assert deep_poll() + deep_poll() == [job.id]


@pytest.mark.parametrize("hidden", ["before the scheduler starts", "by a lock"])
def test_a_deep_poll_finds_an_old_job_that_a_transaction_has_hidden(cluster, store_url, hidden):
    node, job = cluster.join(), cluster.job()
    cluster.submit(cluster.job(when=Once(after=3600)))
    me, backdate = (
        cluster.scheduling.scheduler(node),
        "update rota.job set next_run_at = now() - interval '1h' where id = %s",
    )

    def poll(whole_at=math.inf):
        me.polls.at, me.polls.deep_at, me.polls.whole_at = 0.0, 0.0, whole_at
        return [each.job_id for each in cluster.run(cluster.scheduling.claim(node, (), 500)).dispatches]

    with psycopg.connect(store_url) as long:
        if hidden == "by a lock":
            poll(whole_at=0.0)
            cluster.submit(job)
            cluster.sql(backdate, job.id)
        else:
            drive(long, cluster.store.submit([job], own_transaction=False).queries())
        long.execute(backdate, [job.id])
        cluster.sql("select pg_current_xact_id()")
        assert poll(whole_at=0.0) + poll() == []
    assert poll() + poll() == [job.id]


def test_a_stream_of_notifications_does_not_keep_a_scheduler_from_polling(cluster):
    node, polled = cluster.join(), []
    cluster.submit()
    cluster.claim(node)
    cluster.scheduling.scheduler(node).polls = pacing.Polls(at=1e-9, asleep=True)
    for _ in range(2):
        announce(cluster, cluster.job())
        polled.append(cluster.run(cluster.scheduling.claim(node, (), 500)).queues is not None)
    assert polled == [False, True]


@pytest.mark.parametrize("note", ["@", "@j", "@j99 0 mail", "@j1 1e9 mail", "@x* 0 ", "@j* 0 no such", "9" * 30])
def test_a_forged_notification_does_no_harm(cluster, note):
    node = cluster.join()
    cluster.submit()
    cluster.claim(node)
    notify(cluster, note)
    cluster.submit()
    assert len(cluster.claim(node)) == 1


def test_an_awake_scheduler_finds_a_job_in_a_queue_that_has_been_empty(cluster):
    """Clients do not notify an awake scheduler."""
    node = cluster.join()
    cluster.submit(cluster.job(), cluster.job(queue="other"))
    cluster.claim(node)
    me = cluster.scheduling.scheduler(node)
    me.polls, me.load = pacing.Polls(at=math.inf, asleep=False), pacing.Load(awake=True, hot_until={"mail": math.inf})
    cluster.submit(job := cluster.job(queue="other"))
    assert [each.job_id for each in cluster.run(cluster.scheduling.claim(node, (), 500)).dispatches] == [job.id]


def test_a_batch_announces_its_later_jobs_too(cluster, store_url):
    node = cluster.join()
    cluster.submit()
    cluster.claim(node)
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f"listen {WAKE_CHANNEL}")
        cluster.submit(cluster.job(), cluster.job(when=Once(after=4)))
        assert sorted(float(note.split()[1]) > 0 for note in heard(ear, cluster)) == [False, True]


def test_a_scheduler_does_not_sleep_while_notes_of_order_keys_are_left(cluster):
    node = cluster.join()
    cluster.submit()
    cluster.claim(node)
    cluster.sql("insert into rota.order_note (order_key) select n::text from generate_series(0, %s) n", NOTES)
    notify(cluster, "@o* 0 ")
    cluster.scheduling.scheduler(node).polls = pacing.Polls(at=math.inf, asleep=True)
    assert cluster.run(cluster.scheduling.claim(node, (), 10)).wait == 0


def test_a_free_slot_costs_no_poll(cluster, monkeypatch):
    monkeypatch.setattr(pacing, "POLL_SECONDS", 1000.0)
    monkeypatch.setattr(pacing, "MAX_PAUSE", 1000.0)
    monkeypatch.setattr("rota.sched.model.limits.admission.AGAIN", 1000.0)
    gate = _Gate(cluster, Limit("api", running=1))
    gate.submit(1, 2, 3)
    gate.end(*gate.begin())
    notify(cluster, SLOT_NOTE)
    first = cluster.run(cluster.scheduling.claim(gate.scheduler, (), 500))
    assert len(cluster.run(cluster.scheduling.fire(gate.scheduler, 500)).dispatches) == 1
    then = cluster.run(cluster.scheduling.claim(gate.scheduler, (), 500))
    assert [(each.firing, each.queues, each.wait > 0) for each in (first, then)] == [
        (True, None, False),
        (False, None, True),
    ]


async def test_behind_a_pooler_a_commit_wakes_the_scheduler(cluster, store_url, make_pgbouncer):
    store, woken = open_store(make_pgbouncer(store=store_url).url), asyncio.Event()
    me = (pacer := Pacer(store)).scheduler(1)
    listening = asyncio.create_task(pacer.listen(woken.set, print))
    await woken.wait()
    woken.clear()
    me.polls.at, me.polls.rested_at = math.inf, 0.0
    cluster.submit()
    await woken.wait()
    listening.cancel()
    await asyncio.gather(listening, return_exceptions=True)
    assert (me.polls.at, store.listening) == (0, False)


async def test_a_sweep_of_another_scheduler_wakes_a_sleeping_one(cluster, store_url, monkeypatch):
    monkeypatch.setattr(pacing, "POLL_SECONDS", 1000.0)
    monkeypatch.setattr(pacing, "MAX_PAUSE", 1000.0)
    *_, begun = cluster.started()
    cluster.sql("update rota.member set state = 'dead', ended_at = now()")
    async with watching(cluster, store_url) as watch:
        await watch.until_asleep()
        await asyncio.sleep(0.5)  # lets the polls of its start pass
        assert cluster.run(cluster.store.sweep(30.0, [], 120.0)).requeued == 1
        await watch.until_found(begun.key.job_id)


def in_transaction(cluster, connection, job=None):
    job = job or cluster.job()
    drive(connection, cluster.store.submit([job], own_transaction=False).queries())
    return job


def test_of_transactions_that_commit_together_only_one_notifies(cluster, store_url, other):
    """The others do not wait for the lock of NOTIFY. The first one stands still just after the start of its commit."""
    cluster.submit()
    with psycopg.connect(store_url, autocommit=True) as ear, psycopg.connect(store_url) as second:
        ear.execute(f"listen {WAKE_CHANNEL}")
        due = [in_transaction(cluster, second).id]
        other.execute(  # these stand for the second one's job if it is a second old by its commit
            "select rota.notify_at_commit(floor(extract(epoch from now()) - n)::text) from generate_series(0, 10) n"
        )
        due.append(in_transaction(cluster, other).id)
        other.execute("set /* as the commit would */ constraints all immediate")
        second.commit()
        assert heard(ear, cluster) == []
        other.commit()
        assert len(heard(ear, cluster)) >= 11
        in_transaction(cluster, second, cluster.job(when=Once(after=60)))
        second.commit()
        assert heard(ear, cluster) == []
    assert cluster.sql("select count(*) from rota.job where id = any(%s::uuid[])", due) == [(2,)]
    assert cluster.sql("select count(*) from rota.notice") == [(0,)]


async def test_a_scheduler_looks_again_for_a_commit_that_did_not_notify(cluster, store_url, other, monkeypatch):
    cluster.submit()
    monkeypatch.setattr(pacing, "POLL_SECONDS", 1000.0)
    monkeypatch.setattr(pacing, "MAX_PAUSE", 1000.0)
    monkeypatch.setattr(notifications, "ECHO_SECONDS", (0.3,) * 100)
    async with watching(cluster, store_url) as watch:
        await watch.until_asleep()
        first = in_transaction(cluster, other)
        other.commit()
        await watch.until_found(first.id)
        await watch.until_asleep()
        other.execute("set local session_replication_role = replica")  # no trigger fires
        second = in_transaction(cluster, other)
        other.commit()
        await watch.until_found(second.id)


def test_set_constraints_does_not_notify_before_the_end(cluster, store_url, other):
    cluster.submit()
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f"listen {WAKE_CHANNEL}")
        other.execute("set constraints all immediate")
        in_transaction(cluster, other)
        other.execute("set constraints all immediate")
        assert heard(ear, cluster) == []
        other.execute("set constraints all immediate; commit")
        assert len(heard(ear, cluster)) == 1


def test_the_jobs_of_one_query_search_its_text_once(cluster, store_url):
    """A forged result of that search counts for its own query, and for no later one."""
    forge = "select set_config('rota.query_kind', extract(epoch from statement_timestamp()) || ' prepare', true)"
    with psycopg.connect(store_url, autocommit=True) as ear, psycopg.connect(store_url, autocommit=True) as other:
        ear.execute(f"listen {WAKE_CHANNEL}")
        other.execute(f"select rota.notify_at_commit('1'); {forge}")
        assert heard(ear, cluster) == []
        other.execute(f"begin; {forge}")
        other.execute("select rota.notify_at_commit('1'); commit")
        assert len(heard(ear, cluster)) == 1
