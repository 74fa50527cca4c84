"""On Postgres, `wait` hears of the end of its run. Its pauses never end here, so nothing else can make it return."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest
from rota import AsyncClient, Client, RunFailed
from rota.sched.client import wait
from rota.sched.model.attempts import End
from rota.sched.store.postgres.connections import watch_ends

from tests import roles
from tests.waiting import BOUND, until, until_async

WATCHERS = """
select pid from pg_locks l join pg_database d on d.oid = l.database
where locktype = 'advisory' and mode = 'ShareLock' and datname = current_database()
"""


@pytest.fixture(autouse=True)
def no_polls(monkeypatch):
    monkeypatch.setattr(wait, "FIRST", 10 * BOUND)
    monkeypatch.setattr(wait, "LONGEST", 10 * BOUND)


@pytest.fixture
def waits(store_url):
    """Waits for a job in a thread, with the rights of a person who only reads."""
    with ThreadPoolExecutor(4) as threads, Client.open(roles.as_role("reader", store_url)) as client:
        yield lambda job_id: threads.submit(client.wait, job_id, 2 * BOUND)
    until(lambda: "rota-wait" not in {thread.name for thread in threading.enumerate()})


def end(cluster, run, kind="succeeded", **more):
    cluster.run(cluster.store.settle([End(run.key, run.fence, kind, **more)]))


@pytest.mark.parametrize("how", ["dead", "cancel"])
def test_a_caller_hears_of_a_failure(cluster, waits, how):
    run = cluster.started()[-1] if how == "dead" else None
    job = run.key.job_id if run else cluster.submit()[0].id
    waiting = waits(job)
    until(lambda: cluster.sql(WATCHERS))
    end(cluster, run, "dead") if run else cluster.cancel(job)
    assert isinstance(waiting.exception(BOUND), RunFailed)
    until(lambda: not cluster.sql(WATCHERS))


def test_two_callers_hear_of_a_result(cluster, waits):
    *_, run = cluster.started()
    waiting = [waits(run.key.job_id) for _ in range(2)]
    until(lambda: cluster.sql(WATCHERS))
    end(cluster, run, result="7")
    assert [each.result(BOUND) for each in waiting] == [7, 7]


def test_a_caller_that_comes_after_the_notification_looks_again(cluster):
    *_, run = cluster.started()
    first, second = threading.Event(), threading.Event()
    with closing(cluster.store.end_watcher()) as watcher, watcher.watching(run.key.job_id, first.set):
        assert first.wait(BOUND)
        with watcher.watching(run.key.job_id, second.set):
            assert second.wait(BOUND)


def test_a_caller_hears_again_after_its_connection_is_lost(cluster, waits):
    *_, run = cluster.started()
    waiting = waits(run.key.job_id)
    ((pid,),) = until(lambda: cluster.sql(WATCHERS))
    cluster.sql("select pg_terminate_backend(%s)", pid)
    end(cluster, run, result="7")
    assert waiting.result(BOUND) == 7


async def test_tasks_share_one_connection_and_further_jobs_move_up(cluster, store_url, monkeypatch):
    monkeypatch.setattr(watch_ends, "MOST_JOBS", 2)
    runs = [cluster.started()[-1] for _ in range(5)]
    async with AsyncClient.open(store_url) as client:
        waiting = asyncio.gather(*(client.wait(run.key.job_id) for run in runs))
        await until_async(lambda: len(cluster.sql(WATCHERS)) == 2)
        assert len(set(cluster.sql(WATCHERS))) == 1
        for n, run in enumerate(runs):
            end(cluster, run, result=str(n))
            await asyncio.sleep(0)
        assert await waiting == [0, 1, 2, 3, 4]


async def test_a_cancelled_task_watches_no_more(cluster, store_url):
    async with AsyncClient.open(store_url) as client:
        task = asyncio.create_task(client.wait(cluster.submit()[0].id))
        await until_async(lambda: cluster.sql(WATCHERS))
        task.cancel()
        await until_async(lambda: not cluster.sql(WATCHERS))


def test_the_end_of_a_job_that_nobody_waits_for_notifies_nobody(cluster, store_url):
    *_, run = cluster.started()
    with psycopg.connect(store_url, autocommit=True) as connection:
        connection.execute(f'listen "rota_{run.key.job_id}"; listen later')
        end(cluster, run)
        cluster.sql("notify later")
        assert [note.channel for note in connection.notifies(stop_after=1)] == ["later"]
    assert cluster.sql(WATCHERS.replace("ShareLock", "ExclusiveLock")) == []
