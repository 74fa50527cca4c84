"""The watchdog cuts no healthy connection, and ends no session of another program, if its evidence is doubtful."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from unittest.mock import Mock

import psycopg
import pytest
import sqlalchemy as sa
from rota.sched import watchdog
from rota.sched.base.errors import Unreachable
from rota.sched.store import open_store
from rota.sched.store.postgres.connections.backends import Backends
from rota.sched.store.transaction import Query, ping, transaction
from servers import MariaDB, Postgres

from tests.conftest import BOUND, own
from tests.field.relay import LostCommits, Tunnel
from tests.sql_servers import engine_of
from tests.store.connections.test_silent_connections import FORMS, count_questions, findings, in_block
from tests.store.stores import POSTGRES, on, on_servers
from tests.store.writes.test_writes import Worker
from tests.waiting import until


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    monkeypatch.setattr(watchdog, "ASK_SECONDS", 0.3)
    monkeypatch.setattr(watchdog, "AGAIN_SECONDS", (0.2, 0.2))
    monkeypatch.setattr(watchdog, "NO_ANSWER_SECONDS", 0.0)


@pytest.fixture(scope="module")
def own_servers(tmp_path_factory):
    """Returns one of the module's own servers by its name, and starts it first if necessary."""
    for postgres, mariadb in zip(
        *(own(kind, tmp_path_factory.mktemp("own")) for kind in (Postgres, MariaDB)), strict=True
    ):
        started = {}

        def server(name, postgres=postgres, mariadb=mariadb, started=started):
            if name not in started:
                started[name] = found = mariadb() if name == "mariadb" else postgres()
                if name == "standby":
                    found.stop()
                    (found.data / "standby.signal").touch()
                    found.start()
            return started[name]

        yield server


@contextmanager
def connected(url):
    with closing(open_store(url)) as store:
        engine = store.engine("handlers", 1)
        try:
            with engine.connect() as connection:
                yield store, connection
        finally:
            engine.dispose()


def outlast_checks(user_store, connection, asked, meanwhile=lambda: None):
    """Runs a statement that waits for a lock until the watchdog has asked about it three times."""
    user_store.sql("insert into charge values (1, 0)")
    with ThreadPoolExecutor(1) as thread:
        with user_store.engine.begin() as other:
            other.exec_driver_sql("update charge set cents = 1")
            meanwhile()
            waiting = thread.submit(connection.exec_driver_sql, "update charge set cents = 2")
            until(lambda: len(asked) >= 3 or waiting.done(), "several questions")
        assert waiting.result().rowcount == 1
    connection.rollback()


def with_database(url, like):
    """Creates the database of the URL `like` on the server of `url`."""
    name = sa.make_url(like).database
    with engine_of(url).connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        connection.exec_driver_sql(f"create database {name}")
    return url


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("user_store", "other"), [("postgres", "primary"), ("mariadb", "mariadb")], indirect=["user_store"]
)
def test_a_check_that_reaches_another_server_cuts_nothing(user_store, other, own_servers, monkeypatch, caplog):
    elsewhere, asked = with_database(own_servers(other).url, user_store.url), count_questions(monkeypatch)
    with Tunnel(user_store.url) as tunnel, connected(tunnel.url) as (_, connection):
        outlast_checks(user_store, connection, asked, lambda: tunnel.lead_to(elsewhere))
    assert findings(caplog) == []
    assert {str(wait.failure) for _, waits in asked for _, wait in waits} == {"another server answers at its address"}


@pytest.mark.tier("long")
@pytest.mark.parametrize("other", ["primary", "standby"])
def test_a_session_of_another_server_with_the_same_process_id_is_not_ended(other, own_servers):
    elsewhere = own_servers(other).url
    with (
        Tunnel(own_servers("first").url) as tunnel,
        psycopg.connect(elsewhere) as stranger,
        connected(tunnel.url) as (_, ours),
    ):
        watch = ours.connection.driver_connection.watch
        tunnel.lead_to(elsewhere)
        with pytest.raises(Unreachable, match="another server"):
            watch.server.end(watch.session._replace(process=stranger.info.backend_pid))
        assert stranger.execute("select 1").fetchone() == (1,)


def test_a_name_with_two_addresses_is_checked_at_the_address_of_the_connection(store_url, monkeypatch):
    url, addresses = sa.make_url(store_url), ["127.0.0.1"]
    found = lambda _host, port, **_: [(2, 1, 6, "", (address, port)) for address in addresses]  # noqa: E731
    monkeypatch.setattr("socket.getaddrinfo", found)
    with connected(url.set(host="db.test").render_as_string(False)) as (_, connection):
        watch = connection.connection.driver_connection.watch
        addresses.clear()
        assert watch.server.working([watch.session]) == [False]


@pytest.mark.tier("long")
@pytest.mark.parametrize("name", ["first", "mariadb"])
def test_a_connection_that_is_silent_since_a_restart_gets_the_shorter_deadline(name, own_servers):
    server = own_servers(name)
    with Tunnel(server.url) as tunnel, connected(tunnel.url) as (_, connection):
        tunnel.silence()
        server.stop()
        server.start()
        tunnel.lead_to(server.url)
        with pytest.raises(sa.exc.OperationalError):
            connection.exec_driver_sql("select 1")
        assert "has restarted" in watchdog.problems()["silent_connection"]


@on(POSTGRES)
@pytest.mark.parametrize("mode", ["session", "transaction"])
def test_a_session_that_a_pooler_has_given_to_another_program_is_not_ended(user_store, make_pgbouncer, mode):
    pooler = make_pgbouncer(store=user_store.url, pool=4, mode=mode)
    with connected(pooler.url) as (store, connection), store.forbid_commit(connection):
        driver = connection.connection.driver_connection
        remembered = [driver.watch.session, *[driver.backend] * (mode == "session")]
    strangers = [psycopg.connect(pooler.url, prepare_threshold=None) for _ in range(3)]
    processes = [each.execute("select pg_backend_pid()").fetchone()[0] for each in strangers]
    for session in remembered:
        for process in processes:
            driver.watch.server.end(session._replace(process=process))
    for each in strangers:
        with closing(each):
            assert each.execute("select 1").fetchone() == (1,)


@pytest.mark.tier("long")
@on_servers
def test_logins_that_hang_cut_nothing_while_another_connection_works(user_store, monkeypatch, caplog):
    asked, stop = count_questions(monkeypatch), threading.Event()
    with (
        Tunnel(user_store.url) as tunnel,
        connected(f"{tunnel.url}?connect_timeout=2") as (store, connection),
        closing(store.connection("heartbeat")) as heartbeat,
    ):
        heartbeat.run(ping())
        beating = threading.Thread(
            target=lambda: [heartbeat.run(store.status()) for _ in iter(lambda: stop.wait(1), True)]
        )
        beating.start()
        try:
            outlast_checks(user_store, connection, asked, tunnel.logins.clear)
        finally:
            stop.set()
            beating.join()
    assert findings(caplog) == []


@on_servers
def test_a_check_waits_for_its_login_as_long_as_the_url_allows(user_store, monkeypatch):
    monkeypatch.setattr("rota.sched.store.sql.connection.CONNECT_SECONDS", 1)
    with Tunnel(user_store.url) as tunnel, connected(f"{tunnel.url}?connect_timeout={BOUND:.0f}") as (_, connection):
        watch = getattr(connection.connection, "driver_connection", None).watch
        tunnel.logins.clear()
        threading.Timer(watchdog.ANSWER_SECONDS + 0.5, tunnel.logins.set).start()
        assert (watch.server.working([watch.session]), watch.timeout) == ([False], BOUND)


@pytest.mark.tier("long")
@on_servers
@FORMS
async def test_a_request_that_a_tunnel_still_holds_is_not_cut_off(user_store, form, monkeypatch, caplog):
    asked = count_questions(monkeypatch)
    with Tunnel(user_store.url) as tunnel, closing(open_store(tunnel.url)) as store:
        worker = Worker(type("Place", (), {"cluster": user_store.cluster, "store": store}))
        (ctx,) = worker.begin()
        tunnel.rate = 100_000
        await in_block(ctx, form, f"insert into charge values (1, length('{'x' * 300_000}'))")
        await worker.pools.close()  # after the tunnel has gone, aiomysql would leave its socket open
    assert (user_store.sql("select cents from charge"), findings(caplog)) == ([300_000], [])
    assert asked


def test_a_small_request_on_a_socket_without_counters_gets_no_time_to_travel(store_url, monkeypatch):
    monkeypatch.setattr(watchdog, "traffic", lambda _: None)
    with (
        Tunnel(store_url) as tunnel,
        closing(open_store(tunnel.url)) as store,
        closing(store.connection("heartbeat")) as connection,
    ):
        connection.run(ping())
        (lost,) = tunnel.silence(server_too=True)
        connection.run(ping())
        until(lambda: lost.closed)


def test_a_statement_that_is_repeated_after_a_lost_answer_stays_unknown(store_url):
    @transaction(single=True, again=True)
    def write():
        yield Query("insert into rota.queue (name) values (%s) on conflict do nothing", ["new"])

    with (
        LostCommits(store_url, {"write": "insert into"}, 1) as relay,
        closing(open_store(relay.url).connection("client")) as connection,
    ):
        database = connection.driver_connection().info.dbname
        connection.driver_connection().execute(f"alter database {database} set default_transaction_read_only = on")
        with pytest.raises(Unreachable, match="read-only") as raised:
            connection.run(write())
    assert raised.value.unknown


def test_a_check_that_gets_the_lost_session_from_a_pooler_does_not_take_itself_for_the_request(store_url):
    with connected(store_url) as (_, connection):
        driver = connection.connection.driver_connection
        backends = Backends(Mock(side_effect=psycopg.OperationalError), lambda sql: driver.wait(driver.ask(sql)))
        assert backends.working([driver.backend]) == [False]
