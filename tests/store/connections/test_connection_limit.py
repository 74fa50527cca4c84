"""On a store with few connections, Rota holds few, a run waits for one, and `rota doctor` names the cause."""

from __future__ import annotations

import asyncio
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from types import SimpleNamespace

import psycopg
import pytest
import sqlalchemy as sa
from rota import AsyncClient, Client
from rota.cli.commands.doctor import examine
from rota.sched import watchdog
from rota.sched.base.errors import Unreachable
from rota.sched.handlers.context import CURRENT
from rota.sched.model.retry_and_policy import Policy
from rota.sched.node.settings import Settings
from rota.sched.store import node_connections, open_store
from rota.sched.store.node_connections import NodeConnections
from rota.sched.store.postgres.connections import session
from rota.sched.store.transaction import Query, transaction
from rota.workers.attempts.judge_attempt import judge
from rota.workers.commits import connection_pools, group_commit

from tests.sql_servers import engine_of
from tests.store.connections.test_silent_connections import FORMS, in_block
from tests.store.stores import MARIADB, POSTGRES, on, on_servers
from tests.store.writes.test_writes import INSERT, Worker, send
from tests.waiting import until, until_async

LIMIT = 2
OPEN = "select application_name from pg_stat_activity where datname = current_database() and application_name ~ '^rota {}' order by 1"


@pytest.fixture
def few(user_store):
    """The URL of a user who may have LIMIT connections."""
    name, url = f"few_{uuid.uuid4().hex[:8]}", sa.make_url(user_store.url)
    if user_store.store.dialect == "postgresql":
        rights = "in role pg_read_all_data, pg_write_all_data"
        user_store.sql(f"create role {name} login password 'secret' connection limit {LIMIT} {rights}")
        user_store.sql(f"grant execute on all functions in schema rota to {name}")
        user_store.sql(
            f"alter role {name} set search_path = rota, public"
        )  # the administrator's tables are in the first
        drop = f"drop owned by {name}; drop role {name}"
    else:
        for host in ("%", "localhost"):
            user_store.sql(f"create user '{name}'@'{host}' identified by 'secret' with max_user_connections {LIMIT}")
            user_store.sql(f"grant all on {url.database}.* to '{name}'@'{host}'")
        drop = f"drop user '{name}'@'%', '{name}'@'localhost'"
    yield url.set(username=name, password="secret").render_as_string(False)
    user_store.sql(drop)


@pytest.fixture
def taken(few):
    """Other programs have all connections, until the test closes this."""
    with ExitStack() as stack:
        for _ in range(LIMIT):
            stack.enter_context(engine_of(few).connect())
        yield stack


@pytest.fixture
def worker(user_store, few):
    with closing(open_store(few)) as store:
        yield Worker(SimpleNamespace(cluster=user_store.cluster, store=store))


async def write(worker, ctx):
    ctx.write(INSERT, {"id": 1})
    await worker.commit([ctx])


async def through_client(worker, ctx, kind):
    CURRENT.set(ctx)
    if kind is Client:
        with Client(ctx._pools.store) as client:
            await asyncio.to_thread(client.submit, send.call(1))
    else:
        async with AsyncClient(ctx._pools.store) as client:
            await client.submit(send.call(1))


CALLS = {
    "client": partial(through_client, kind=Client),
    "async client": partial(through_client, kind=AsyncClient),
    "transaction": lambda _, ctx: in_block(ctx, "sync", "insert into charge values (1, 0)"),
    "async transaction": lambda _, ctx: in_block(ctx, "async", "insert into charge values (1, 0)"),
    "write": write,
    "submit": lambda _, ctx: asyncio.to_thread(ctx.submit, send.call(1)),
    "acheckpoint": lambda _, ctx: ctx.acheckpoint(1),
}


@pytest.mark.tier("long")
@on_servers
@pytest.mark.parametrize("call", CALLS)
async def test_a_run_waits_for_a_connection_and_the_process_names_the_cause(
    user_store, worker, taken, call, monkeypatch
):
    monkeypatch.setattr(group_commit, "WAIT_SECONDS", 1.0)
    (ctx,) = worker.begin()
    waiting = asyncio.create_task(CALLS[call](worker, ctx))
    await until_async(lambda: "connection_limit" in watchdog.problems() or waiting.done())
    assert not waiting.done()
    assert "connections" in watchdog.problems()["connection_limit"]
    taken.close()
    await waiting
    assert (user_store.charges(), worker.errors) == ([1] if "transaction" in call or call == "write" else [], {})


@on(POSTGRES)
@FORMS
async def test_more_runs_than_connections_take_turns(user_store, worker, form):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(8))  # in a worker, each run has its own threads
    worker.pools._size = 8
    runs = worker.begin(8)
    slow = "select pg_sleep(0.1)"
    await asyncio.gather(
        *(in_block(ctx, form, slow, f"insert into charge values ({n}, 0)") for n, ctx in enumerate(runs))
    )
    assert user_store.charges() == list(range(8))


@on(POSTGRES)
@pytest.mark.parametrize("why", ["timeout", "cancel"])
async def test_a_run_that_cannot_wait_any_longer_spends_no_attempt(worker, taken, why):
    (ctx,) = worker.begin()
    attempt = ctx._attempt
    if why == "timeout":
        attempt.policy, attempt.began = Policy(timeout=1.0), time.monotonic()
    attempt.cancelled = why == "cancel"
    with pytest.raises(
        Unreachable, match=r"got no connection within [\d.]+m?s, because the store is out of connections"
    ) as raised:
        await in_block(ctx, "sync")
    assert judge(attempt, None, raised.value, 0.0).kind == {"timeout": "snooze", "cancel": "cancelled"}[why]


@on(POSTGRES)
async def test_a_blocking_call_does_not_wait_in_the_event_loop(worker, taken):
    (ctx,) = worker.begin()
    with pytest.raises(Unreachable, match=r"^the store is out of connections"):
        ctx.checkpoint(1)


@on(POSTGRES)
@FORMS
async def test_idle_connections_close_while_another_transaction_stays_open(user_store, form, monkeypatch):
    worker = Worker(user_store)
    long, short = worker.begin(2)
    with user_store.engine.begin() as gate:
        gate.exec_driver_sql("select pg_advisory_xact_lock(1)")
        block = asyncio.create_task(in_block(long, form, "select pg_advisory_xact_lock(1)"))
        await until_async(
            lambda: user_store.sql(
                "select 1 from pg_locks where not granted and database = (select oid from pg_database where datname = current_database())"
            )
        )
        await short.acheckpoint(1)
        await in_block(short, form)
        await worker.pools.close_idle()
        assert len(user_store.sql(OPEN.format("handlers"))) == 3
        monkeypatch.setattr(connection_pools, "IDLE_SECONDS", 0.0)
        await worker.pools.close_idle()
        await until_async(lambda: len(user_store.sql(OPEN.format("handlers"))) == 1)
    await block
    await until_async(lambda: not user_store.sql(OPEN.format("handlers")))


# The parts of a node.


@transaction()
def own_name(first="select 1"):
    yield Query(first)
    ((name,),) = yield Query("select current_setting('application_name')")
    return name


@on(POSTGRES)
async def test_a_part_has_its_own_connection_only_while_it_is_busy(user_store, monkeypatch):
    monkeypatch.setattr(watchdog, "PING_SECONDS", 0.05)
    monkeypatch.setattr(node_connections, "SHARED_SECONDS", 60.0)
    connections = NodeConnections(user_store.store, "part shared")
    busy, calm = connections.connection("part busy"), connections.connection("part calm")
    async with connections.tended():
        assert await asyncio.gather(busy.run(own_name()), calm.run(own_name())) == ["rota part shared"] * 2
        monkeypatch.setattr(node_connections, "BUSY_RATE", 1)
        monkeypatch.setattr(node_connections, "BUSY_SECONDS", 0.5)
        assert await busy.run(own_name()) == "rota part busy"
        await until_async(lambda: user_store.sql(OPEN.format("part")) == ["rota part shared"])
    await until_async(lambda: not user_store.sql(OPEN.format("part")))


@on(POSTGRES)
async def test_a_part_that_waits_for_a_lock_holds_up_no_other(user_store):
    connections = NodeConnections(user_store.store, "shared")
    async with connections.tended():
        with user_store.engine.begin() as gate:
            gate.exec_driver_sql("select pg_advisory_xact_lock(1)")
            waiting = asyncio.create_task(
                connections.connection("waiting").run(own_name("select pg_advisory_xact_lock(1)"))
            )
            await asyncio.sleep(0)
            assert await connections.connection("other").run(own_name()) == "rota other"
        assert await waiting == "rota shared"


@on(POSTGRES)
async def test_a_busy_part_keeps_sharing_if_the_server_refuses_its_connection(few, monkeypatch):
    connections = NodeConnections(open_store(few), "shared")
    part = connections.connection("busy")
    async with connections.tended():
        await part.run(own_name())
        monkeypatch.setattr(node_connections, "BUSY_RATE", 1)
        with psycopg.connect(few):
            assert await part.run(own_name()) == "rota shared"


@on(POSTGRES)
def test_the_server_frees_the_sessions_of_a_node_that_a_proxy_has_lost(user_store, few, monkeypatch):
    monkeypatch.setattr(session, "FORGOTTEN_SECONDS", 1)
    store = open_store(few)
    with closing(store.connection("heartbeat")) as lost, closing(store.connection("client")) as client:
        assert (lost.run(own_name()), client.run(own_name())) == ("rota heartbeat", "rota client")
        until(lambda: not user_store.sql(OPEN.format("heartbeat")))
        assert (len(user_store.sql(OPEN.format("client"))) > 0, lost.run(own_name())) == (True, "rota heartbeat")


@on(POSTGRES)
async def test_explain_names_the_limit_for_a_running_run(user_store, worker):
    (ctx,) = worker.begin()
    with Client(user_store.store) as client:
        assert "connection" not in client.explain(ctx.job_id)[0].text
        (run,) = client.get(ctx.job_id).runs
        client.run(user_store.store.beat(run["owner"], {"causes": {"connection_limit": "too many connections"}}))
        assert "may be waiting for a connection" in client.explain(ctx.job_id)[0].text


# rota doctor.


def doctor(url, broker=""):
    return {check.name: check for check in examine(Settings(store=url, broker=broker))}


def failures(checks):
    return [name for name, check in checks.items() if check.state == "failed"]


@on_servers
def test_doctor_says_that_the_store_is_out_of_connections(user_store, few, taken):
    checks = doctor(few, "store" if user_store.store.dialect == "postgresql" else "")
    assert failures(checks) == ["store"]
    assert checks["store"].text.startswith("the store is out of connections: ")


@on(POSTGRES)
def test_doctor_compares_the_need_of_the_nodes_with_the_limit(user_store, few):
    node = user_store.cluster.join("worker")
    user_store.cluster.run(user_store.store.beat(node, {"connections": 23}))
    user_store.cluster.close()
    check = until(lambda: (found := doctor(few)["connections"]).figures["used"] == 0 and found)
    assert (check.state, check.figures) == ("warning", {"limit": LIMIT, "used": 0, "rota": 0, "need": 23})
    assert "1 live process needs up to 23" in check.text
    assert "raise the connection limit of role few_" in check.remedy


@on(POSTGRES)
def test_doctor_sees_the_limit_of_the_workers_role_from_another_one(user_store, few):
    with (
        closing(open_store(few).connection("shared")) as worker,
        closing(user_store.store.connection("shared")) as scheduler,
    ):
        worker.run(own_name())
        scheduler.run(own_name())
        assert doctor(user_store.url)["connections"].text.startswith("the connection limit of role few_")


def is_read_only(url):
    with Client.open(url) as client:
        return "read_only" in client.status().degraded


@on(POSTGRES)
def test_doctor_names_a_read_only_database_in_place_of_the_missing_nodes(user_store):
    database = sa.make_url(user_store.url).database
    user_store.cluster.sql(f"alter database {database} set default_transaction_read_only = on")
    checks = doctor(user_store.url, "store")
    assert failures(checks) == ["store"]
    assert "is read-only" in checks["store"].text
    assert is_read_only(user_store.url)
    user_store.cluster.sql(checks["store"].remedy.split("`")[1])
    assert not is_read_only(user_store.url)
    assert doctor(user_store.url)["store"].state == "ok"


@on(POSTGRES)
def test_doctor_only_warns_if_its_own_role_is_read_only_and_nodes_work(user_store, few):
    user_store.sql(f"alter role {sa.make_url(few).username} set default_transaction_read_only = on")
    assert doctor(few)["store"].state == "failed"
    user_store.cluster.join("worker")
    assert doctor(few)["store"].state == "warning"
    assert not is_read_only(few)


def test_doctor_names_a_standby(make_postgres):
    server = make_postgres()
    open_store(server.url).migrate()
    server.stop()
    (server.data / "standby.signal").touch()
    server.start()
    login, _, place = server.url.rpartition("@")
    for url in (server.url, f"{login}@127.0.0.1:1,{place}"):
        checks = doctor(url, "store")
        assert failures(checks) == ["store"]
        assert "is a standby" in checks["store"].text
    assert is_read_only(server.url)


@on(MARIADB)
def test_doctor_names_a_read_only_mariadb(user_store):
    checks = doctor(url := f"{user_store.url}?init_command=set session transaction read only")
    assert is_read_only(url)
    assert failures(checks) == ["store"]
    assert "is read-only" in checks["store"].text
