"""A store's URL with several hosts: each kind of connection finds the primary, and leaves a server that has stopped being it."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from urllib.parse import urlsplit

import psycopg
import pytest
import sqlalchemy as sa
from psycopg.conninfo import conninfo_to_dict
from rota import Call, Client, Unreachable, UsageError, after
from rota.sched.scheduler.claims import scheduling_of
from rota.sched.store import open_store
from rota.sched.store.transaction import Query, transaction
from servers import Postgres, process

from tests.conftest import BOUND, own
from tests.waiting import until, until_async

PORT = "select current_setting('port')::int"
WRITE = "insert into mark default values returning current_setting('port')::int"
PATIENT = "?connect_timeout=60"
WAITS = "select pid from pg_stat_activity where wait_event = 'SyncRep'"


@transaction()
def ask(sql):
    return (yield Query(sql))[0][0]


def rows(url, sql):
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(sql)
        return cursor.fetchall() if cursor.description else None


def answered(call):
    """Repeats a call as nodes do. On a busy machine, a healthy host can miss a short `connect_timeout` too."""

    def once():
        with suppress(Unreachable, sa.exc.OperationalError):
            return call()

    return until(once)


def set_for_all(server, name, value):
    rows(f"{server.url}?options=-cdefault_transaction_read_only%3Doff", f"alter system set {name} = '{value}'")
    rows(server.url, "select pg_reload_conf()")
    until(lambda: rows(server.url, f"show {name}") == [(value,)])


def lose_standby(server):
    """From here on, commits wait. The checkpointer tells the sessions about the setting, so this waits for it too."""
    set_for_all(server, "synchronous_standby_names", "gone")
    for _ in range(2):
        rows(server.url, "checkpoint")


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """Two servers that accept writes. The second one has been promoted, so its timeline is newer."""
    for start in own(Postgres, tmp_path_factory.mktemp("hosts")):
        old, new = start(), start()
        new.stop()
        (new.data / "standby.signal").touch()
        new.start()
        assert rows(new.url, "select pg_promote()") == [(True,)]
        for server in (old, new):
            rows(server.url, "create table mark (id serial)")
        yield old, new


@pytest.fixture
def pair(servers):
    """The two servers, and a store that lists the older one first."""
    old, new = servers
    store = open_store(behind(new.url, port(old), options=PATIENT))
    yield old, new, store
    old.thaw()
    for server in servers:
        set_for_all(server, "default_transaction_read_only", "off")
        set_for_all(server, "synchronous_standby_names", "")
    until(lambda: not rows(old.url, WAITS))


def port(server):
    return server.port("postgres")


def behind(url, *ports, options=""):
    login, _, rest = url.rpartition("@")
    return f"{login}@{''.join(f'127.0.0.1:{each},' for each in ports)}{rest}{options}"


@pytest.mark.parametrize(
    "place",
    [
        "a:5432,b:5433/db",
        "a,b/db",
        "[::1]:5432,[::1]:5433,b/db",
        "/db?host=a,b&port=5432",
        "/db?host=a,b&port=5432,5433&target_session_attrs=primary",
    ],
)
def test_the_forms_of_libpq_are_taken_and_masked(place):
    store = open_store(f"postgresql://user:hunter2@{place}")
    assert store.masked_url == f"postgresql://user:***@{place}"
    store.engine("test", 1).dispose()


@pytest.mark.parametrize(
    ("place", "cause"),
    [
        ("a:1,b:x/db", "a port is not a number"),
        ("a:1,b:0/db", "a port is not a number"),
        ("/db?host=a,b,c&port=1,2", "differ in length"),
        ("a,b/db?connect_timeout=2s", "connect_timeout is not a number"),
    ],
)
def test_a_wrong_list_is_refused_with_its_cause(place, cause):
    with pytest.raises(UsageError, match=cause) as refused:
        open_store(f"postgresql://user:hunter2@{place}")
    assert "hunter2" not in str(refused.value)


def test_the_timeouts_of_the_url_reach_connections_and_pools(store_url):
    wanted = {"connect_timeout": "17", "tcp_user_timeout": "123000", "keepalives_idle": "7"}
    store = open_store(store_url + "?" + "&".join(map("=".join, wanted.items())))
    engine = store.engine("test", 1)
    with closing(store.connection("test")) as connection, engine.connect() as pooled:
        for driver in (connection.driver_connection(), pooled.connection.driver_connection):
            assert wanted.items() <= conninfo_to_dict(driver.info.dsn).items()
    engine.dispose()


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="only Linux has this limit")
def test_the_kernel_keeps_a_connection_whose_server_reads_nothing_while_it_waits_for_a_lock(store_url):
    engine = open_store(store_url).engine("test", 1)
    with engine.connect() as pooled:
        sock = pooled.connection.driver_connection.watch.socket
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 0
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 10
    engine.dispose()


async def test_every_connection_passes_a_closed_and_a_silent_host(empty_store_url):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        ports = process.free_port(), silent.getsockname()[1]
        store = open_store(behind(empty_store_url, *ports, options="?connect_timeout=2"))
        answered(store.migrate)
        engine, connection = store.async_engine("test", 1), store.async_connection("test")

        async def both():
            with suppress(Unreachable, sa.exc.OperationalError):
                async with engine.connect() as driver:
                    return await driver.scalar(sa.text("select 1")) + await connection.run(ask("select 1"))

        assert await until_async(both) == 2
        await connection.close()
        await engine.dispose()


def test_if_no_host_answers_the_error_names_each(store_url):
    ports, parts = (process.free_port(), process.free_port()), urlsplit(store_url)
    store = open_store(f"postgresql://user:hunter2@127.0.0.1:{ports[0]},127.0.0.1:{ports[1]}{parts.path}")
    with pytest.raises(Unreachable, match=rf"{ports[0]} \(Connection refused\), .*{ports[1]} \(") as failed:
        store.connection("test").run(ask("select 1"))
    assert "hunter2" not in str(failed.value)


def test_a_server_that_becomes_read_only_is_left_without_an_error(pair):
    old, new, store = pair
    with closing(store.connection("test")) as connection:
        answered(lambda: connection.run(ask(WRITE)))
        set_for_all(old, "default_transaction_read_only", "on")
        until(lambda: connection.run(ask(WRITE)) == port(new))


@pytest.mark.parametrize("fault", [Postgres.freeze, lose_standby], ids=["silent", "deposed"])
def test_a_handlers_transaction_and_the_idle_connections_leave_a_former_primary(pair, fault):
    old, new, _ = pair
    store = open_store(behind(new.url, port(old), options="?connect_timeout=3"))
    engine = store.engine("test", 2)
    with closing(store.connection("test")) as idle:
        set_for_all(new, "default_transaction_read_only", "on")
        assert answered(lambda: idle.run(ask(PORT))) == port(old)
        with answered(engine.connect) as connection, answered(engine.connect):
            set_for_all(new, "default_transaction_read_only", "off")
            fault(old)
            with pytest.raises(Unreachable, match="another host"), store.outages(), connection.begin():
                connection.exec_driver_sql(WRITE)
        assert answered(lambda: idle.run(ask(PORT))) == port(new)
    with answered(engine.connect) as connection:
        assert connection.scalar(sa.text(PORT)) == port(new)
    engine.dispose()


async def test_the_listener_follows_the_other_connections(pair):
    old, new, store = pair
    listener, connection = (
        asyncio.create_task(scheduling_of(store).listen(lambda: None, lambda _: None)),
        store.async_connection("test"),
    )
    await until_async(lambda: store.listening)
    lose_standby(old)
    with pytest.raises(Unreachable, match="another host") as failed:
        await connection.run(ask(WRITE))
    assert failed.value.unknown
    await until_async(lambda: rows(new.url, "select 1 from pg_stat_activity where application_name = 'rota listen'"))
    listener.cancel()
    await asyncio.wait([listener])
    await connection.close()


def test_a_job_that_only_the_new_primary_has_is_found(pair):
    old, new, _ = pair
    for server in (old, new):
        open_store(server.url).migrate()
    with Client.open(behind(new.url, port(old), options=PATIENT)) as stale, Client.open(new.url) as fresh:
        job = fresh.submit(Call("send", {}, "mail"), after(3600))
        stale.cancel(job.id)
    assert rows(new.url, "select count(*) from rota.job") == [(0,)]


def test_a_slow_statement_stays_on_the_newest_primary(pair):
    old, new, _ = pair
    with closing(open_store(behind(old.url, port(new), options=PATIENT)).connection("test")) as connection:
        assert connection.run(ask(f"{PORT} from pg_sleep(2)")) == port(new)


def test_a_commit_that_someone_cancels_still_waits_for_the_standby(pair):
    """Postgres reports the cancel only in a warning, which a role can turn off."""
    old, _, _ = pair
    lose_standby(old)
    quiet = f"{old.url}?options=-cclient_min_messages%3Derror"
    with closing(open_store(quiet).connection("test")) as connection, ThreadPoolExecutor(1) as pool:
        written = pool.submit(connection.run, ask(WRITE))
        ((pid,),) = until(lambda: rows(old.url, WAITS))
        rows(old.url, f"select pg_cancel_backend({pid})")
        until(lambda: written.done() or rows(old.url, f"{WAITS} and query like '%emit_message%'"))
        assert not written.done()
        set_for_all(old, "synchronous_standby_names", "")
        assert written.result(BOUND) == port(old)


async def test_a_cancelled_task_does_not_cancel_its_commit(pair):
    """Others would see the rows, and a repeated submit would be acknowledged, although no standby has them."""
    old, _, _ = pair
    before = rows(old.url, "select count(*) from mark")
    lose_standby(old)
    writing = asyncio.create_task(open_store(old.url).async_connection("test").run(ask(WRITE)))
    await until_async(lambda: rows(old.url, WAITS))
    writing.cancel()
    await asyncio.wait([writing])
    assert writing.cancelled()
    assert rows(old.url, "select count(*) from mark") == before
