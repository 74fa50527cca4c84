"""ROTA_STORE_DIRECT leads notifications past a pooler."""

import asyncio
import socket
import threading
from contextlib import closing

import psycopg
import pytest
from rota.sched.base.errors import UsageError
from rota.sched.broker import open_broker
from rota.sched.broker.conformance import Pair
from rota.sched.node.direct_url import require_direct
from rota.sched.node.settings import Settings
from rota.sched.store import open_store
from rota.sched.store.postgres.connections.listener import Subscription

from tests.waiting import BOUND, until, until_async

pytestmark = pytest.mark.tier("rest")


@pytest.fixture
def pooled(store_url, make_pgbouncer):
    return make_pgbouncer(store=store_url).url


@pytest.fixture
def db(store_url):
    with psycopg.connect(store_url, autocommit=True) as connection:
        yield connection


def notes_of(db):
    found = []
    db.add_notify_handler(lambda note: found.append(note.payload))
    return found


async def test_listeners_consumers_and_waiting_clients_hear_through_it(pooled, store_url, db, monkeypatch):
    monkeypatch.setenv("ROTA_STORE_DIRECT", store_url)
    store, heard, states = open_store(pooled), [], []
    assert store.check_direct().state == "ok"
    listening = asyncio.create_task(store.listener.listen(Subscription(["news"], heard.append, states.append)))
    for sessions in (1, 2):  # it comes back after the loss of its connection
        await until_async(lambda: states.count(True) == sessions)  # noqa: B023
        db.execute("notify news, 'hello'")
        await until_async(lambda: len(heard) == sessions)  # noqa: B023
        db.execute(
            "select pg_terminate_backend(pid) from pg_stat_activity "
            "where datname = current_database() and application_name = 'rota listen'"
        )
    listening.cancel()
    await asyncio.wait([listening])

    job, told = "00000000-0000-7000-8000-000000000001", threading.Semaphore(0)
    with closing(store.end_watcher()) as watcher, watcher.watching(job, told.release):
        assert told.acquire(timeout=BOUND), "it has begun to listen"
        db.execute(f'notify "rota_{job}"')
        assert told.acquire(timeout=BOUND)

    async with Pair(open_broker("store", store=pooled, lease=10 * BOUND)) as pair:
        got = await pair.collect()
        db.execute(f'listen "rota_consumer_{pair.consumer._me}"')
        notes = notes_of(db)
        await pair.send("copied")
        await until_async(lambda: got and db.execute("select") and notes)
        assert notes[0].startswith("copy ")


async def test_a_wrong_url_is_refused_and_an_outage_is_not(pooled, store_url, caplog):
    other = store_url.rpartition("/")[0] + "/postgres"
    for url, why in ((other, "another database or server"), ("mysql://app:hunter2@127.0.0.1/app", "another scheme")):
        store = open_store(pooled, url)
        with pytest.raises(UsageError, match=f"ROTA_STORE_DIRECT .*{why}.*unset it") as refused:
            await require_direct(store)
        assert ":***@" in str(refused.value)
        caplog.clear()
        with closing(store.end_watcher()) as watcher, watcher.watching("job", pytest.fail):
            until(lambda: why in caplog.text)  # noqa: B023

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        away = f"postgresql://app@127.0.0.1:{closed.getsockname()[1]}/app"
        for url, why in ((pooled, "a pooler in transaction mode"), (away, "refused")):
            check = (store := open_store(pooled, url)).check_direct()
            assert (check.state, why in check.text) == ("warning", True)
            await require_direct(store)


async def test_a_consumer_polls_while_the_url_does_not_answer(pooled, monkeypatch):
    monkeypatch.setattr("rota.sched.broker.postgres.consumer.BEAT_SECONDS", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"postgresql://app@127.0.0.1:{silent.getsockname()[1]}/app?connect_timeout=3600"
        monkeypatch.setenv("ROTA_STORE_DIRECT", url)
        async with Pair(open_broker("store", store=pooled, lease=10 * BOUND)) as pair:
            got = await pair.collect()
            await pair.send("polled")
            await until_async(lambda: got)


def test_its_password_is_masked():
    settings = Settings.from_env({"ROTA_STORE_DIRECT": "postgresql://app:hunter2@db/app"})
    assert settings.to_json()["store_direct"] == "postgresql://app:***@db/app"
    assert "hunter2" not in repr(settings)
