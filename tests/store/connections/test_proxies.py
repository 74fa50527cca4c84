"""A connection with a session of its own counts as direct, even if a proxy reports another process id. Any other one counts as pooled."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, closing
from urllib.parse import urlsplit

import psycopg
import pytest
from rota.sched.scheduler.claims import scheduling_of
from rota.sched.store import open_store
from rota.sched.store.postgres.connections import hosts, own_session
from rota.sched.store.postgres.fragments.notify import CANCEL_NOTE, WAKE_CHANNEL

from tests.chaos import proxy
from tests.waiting import BOUND, until_async

KEY_DATA = b"K\0\0\0\x0c"
"""The start of the message BackendKeyData. The id of the process follows."""


class Inventing(proxy.Connection):
    """Tells the client another id of the process, and passes on everything else."""

    dropped = b""
    """The type of further messages that the client does not get."""

    async def pump(self, source, target, flowing):
        if target is not self.client:
            return await super().pump(source, target, flowing)
        while kind := await source.read(1):
            message = kind + (size := await source.readexactly(4)) + await source.readexactly(int.from_bytes(size) - 4)
            if message.startswith(KEY_DATA):
                message = KEY_DATA + (2**30).to_bytes(4) + message[9:]
            if kind != self.dropped:
                target.write(message)
        return None


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(hosts, "TRIAL_SECONDS", BOUND)


@pytest.fixture
def through(store_url, make_pgbouncer, monkeypatch):
    """Returns the store's URL by one of the ways to it."""

    def url(way, **options):
        if way != "proxy":
            return store_url if way == "direct" else make_pgbouncer(store=store_url, mode=way, **options).url
        monkeypatch.setattr(proxy, "Connection", Inventing)
        parts = urlsplit(store_url)
        port = stack.enter_context(proxy.Proxy(parts.port)).port
        netloc = f"{parts.netloc.rpartition(':')[0]}:{port}"
        return parts._replace(netloc=netloc, query="sslmode=disable&gssencmode=disable").geturl()

    with ExitStack() as stack:
        yield url


@pytest.fixture
def dialed(monkeypatch):
    """The purpose of each connection that is opened."""
    found, dial = [], hosts.Hosts._dial

    def counted(self, kind, host, purpose, *args, **options):
        found.append(purpose)
        return dial(self, kind, host, purpose, *args, **options)

    monkeypatch.setattr(hosts.Hosts, "_dial", counted)
    return found


def is_pooled(url):
    with closing(open_store(url).connection("test", BOUND)) as connection:
        connection.driver_connection()
        return connection.pooled


def listening_sessions(url, count):
    """How many of a pooler's sessions listen to something."""
    with ExitStack() as stack:
        each = [stack.enter_context(psycopg.connect(url)) for _ in range(count)]
        return sum(bool(one.execute("select pg_listening_channels()").fetchall()) for one in each)


@pytest.mark.parametrize(("way", "trials"), [("direct", 0), ("proxy", 4), ("session", 4), ("transaction", 1)])
async def test_only_a_shared_session_counts_as_pooled(through, dialed, way, trials):
    store, pooled = open_store(through(way, pool=8)), way == "transaction"
    connection, awaited = store.connection("test", BOUND), store.async_connection("test", BOUND)
    engine, async_engine = store.engine("test", 1), store.async_engine("test", 1)
    try:
        found = [connection.driver_connection(), await awaited.driver_connection()]
        with engine.connect() as driver:
            found.append(driver.connection.driver_connection)
        async with async_engine.connect() as driver:
            found.append((await driver.get_raw_connection()).driver_connection)
        assert [each.prepare_threshold is None for each in found] == [pooled] * 4
        assert (connection.pooled, awaited.pooled, dialed.count("trial")) == (pooled, pooled, trials)
        assert found[0].execute("select pg_listening_channels()").fetchall() == []
    finally:
        connection.close()
        engine.dispose()
        await asyncio.gather(awaited.close(), async_engine.dispose())


@pytest.mark.parametrize("way", ["proxy", "session"])
async def test_a_scheduler_hears_notifications_through_a_proxy(through, store_url, way):
    store, heard = open_store(through(way)), []
    listening = asyncio.create_task(scheduling_of(store).listen(lambda: None, heard.append))
    try:
        await until_async(lambda: store.listening, "the LISTEN")
        async with await psycopg.AsyncConnection.connect(store_url, autocommit=True) as other:
            await other.execute("select pg_notify(%s, %s)", [WAKE_CHANNEL, f"{CANCEL_NOTE}job"])
        await until_async(lambda: heard == ["job"], "the notification")
    finally:
        listening.cancel()
        await asyncio.gather(listening, return_exceptions=True)


@pytest.mark.parametrize("pool", [1, 3])
def test_a_pooler_in_transaction_mode_gets_no_listen(through, pool):
    url = through("transaction", pool=pool)
    assert listening_sessions(url, pool) == 0  # all its sessions are open now
    assert is_pooled(url)
    assert listening_sessions(url, pool) == 0


def test_a_pooler_that_happens_to_lend_the_same_sessions_fails_at_the_notification(through, monkeypatch):
    """Its only session seems to be two."""
    url, process_of = through("transaction", pool=1), own_session.process_of
    asked = []

    def by_chance(connection, before=""):
        asked.append(before.partition(" ")[0])
        found = yield from process_of(connection, before)
        if before.startswith("notify"):
            connection.deadline = 0.0
        return found + (connection.info.get_parameters()["application_name"] == "rota trial")

    monkeypatch.setattr(own_session, "process_of", by_chance)
    assert is_pooled(url)
    assert "notify" in asked
    assert listening_sessions(url, 1) == 0


@pytest.mark.parametrize("way", ["proxy", "session"])
def test_a_trial_without_an_answer_counts_as_a_pooler(through, monkeypatch, way):
    """The proxy drops notifications, and the pooler has no session for the second connection."""
    monkeypatch.setattr(Inventing, "dropped", b"A")
    monkeypatch.setattr(hosts, "TRIAL_SECONDS", 0.3)
    assert is_pooled(through(way, pool=1))


@pytest.mark.parametrize("way", ["proxy", "session"])
def test_a_session_behind_a_proxy_keeps_its_role_and_name_after_a_transaction(through, way):
    url = through(way)
    store = open_store(f"{url}{'&' if '?' in url else '?'}options=-c%20role%3Dpg_monitor")
    engine = store.engine("test", 1)
    try:
        for _ in range(2):
            with engine.connect() as connection, connection.begin(), store.forbid_commit(connection):
                found = connection.exec_driver_sql("select current_user, current_setting('application_name')").one()
                assert tuple(found) == ("pg_monitor", "rota test")
    finally:
        engine.dispose()
