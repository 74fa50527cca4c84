"""Each kind of connection to a store is replaced when it falls silent, and a long statement is not taken for silence."""

from __future__ import annotations

import asyncio
import uuid
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest
import sqlalchemy as sa
from rota import Client
from rota.sched import watchdog
from rota.sched.base.errors import Unreachable
from rota.sched.store import open_store
from rota.sched.store.postgres.connections.listener import Subscription
from rota.sched.store.transaction import ping
from rota.workers.attempts.judge_attempt import judge

from tests.field.relay import Silencer
from tests.store.stores import MARIADB, POSTGRES, on
from tests.store.writes.test_writes import ADD, INSERT, Worker, returns
from tests.waiting import until, until_async

on_each_way = pytest.mark.parametrize(
    ("user_store", "pooler"), [("postgres", False), ("postgres", True), ("mariadb", False)], indirect=["user_store"]
)
FORMS = pytest.mark.parametrize("form", ["sync", "async"])


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    monkeypatch.setattr(watchdog, "ASK_SECONDS", 0.3)
    monkeypatch.setattr(watchdog, "AGAIN_SECONDS", (0.3, 0.3))
    monkeypatch.setattr(watchdog, "PING_SECONDS", 0.3)


@pytest.fixture
def pooler():
    return False


@pytest.fixture
def relay(user_store, pooler, make_pgbouncer):
    with Silencer(make_pgbouncer(store=user_store.url).url if pooler else user_store.url) as found:
        yield found


@pytest.fixture
def store(relay):
    with closing(open_store(relay.url)) as found:
        yield found


@pytest.fixture
def worker(user_store, store):
    """A worker whose handlers reach the store through the relay."""
    return Worker(SimpleNamespace(cluster=user_store.cluster, store=store))


async def in_block(ctx, form, *steps):
    """Executes statements, and calls functions, in one `ctx.transaction()` of a handler that then returns."""

    def run(connection):
        for step in steps:
            step() if callable(step) else connection.execute(sa.text(step))

    def sync():
        with ctx.transaction() as connection:
            run(connection)

    if form == "sync":
        await asyncio.to_thread(sync)
    else:
        async with ctx.transaction() as connection:
            await connection.run_sync(run)
    await returns(ctx)


def findings(caplog):
    """The logged cuts. The watchdog may also still be ending a session of an earlier test."""
    lines = [record.getMessage() for record in caplog.records if record.name == "rota.sched.watchdog"]
    return [line for line in lines if not line.startswith("cannot end the session")]


def count_questions(monkeypatch):
    asked, ask = [], watchdog._ask
    monkeypatch.setattr(watchdog, "_ask", lambda *args: ask(*args) or asked.append(args))
    return asked


@pytest.mark.tier("long")
@on_each_way
@pytest.mark.parametrize("server_too", [False, True])
async def test_writes_commit_over_a_new_connection(user_store, relay, worker, server_too, caplog):
    first, second = worker.begin(2)
    first.write(INSERT, {"id": 1})
    await worker.commit([first])
    lost = relay.silence(server_too=server_too)
    second.write(INSERT, {"id": 2})
    await worker.commit([second])
    assert (user_store.charges(), worker.errors) == ([1, 2], {})
    assert sum("'rota writes'" in line for line in findings(caplog)) == 1
    assert "silent_connection" in watchdog.problems()
    assert any(each.closed for each in lost)


@on(POSTGRES)
async def test_writes_commit_once_if_their_connection_falls_silent_in_the_middle(
    user_store, relay, worker, monkeypatch
):
    user_store.sql("insert into charge values (1, 0)")
    execute, lost = worker.pools.store.execute_writes, []

    def silence_first(*args):
        lost.extend(() if lost else relay.silence("rota writes", server_too=True))
        execute(*args)

    monkeypatch.setattr(worker.pools.store, "execute_writes", silence_first)
    (ctx,) = worker.begin()
    ctx.write(ADD, {"id": 1})
    await worker.commit([ctx])
    assert (user_store.sql("select cents from charge"), worker.states([ctx])) == ([1], ["succeeded"])


@pytest.mark.tier("long")
@on_each_way
@FORMS
async def test_a_silent_transaction_spends_no_attempt_and_keeps_no_lock(user_store, relay, worker, form):
    user_store.sql("insert into charge values (1, 0)")
    first, second = worker.begin(2)
    add = "update charge set cents = cents + 1"
    with pytest.raises(Unreachable) as raised:
        await in_block(first, form, add, lambda: relay.silence(server_too=True), add)
    assert judge(first._attempt, None, raised.value, 0.0).kind == "snooze"
    await in_block(second, form, add)
    assert user_store.sql("select cents from charge") == [1]


@pytest.mark.tier("long")
@on_each_way
@FORMS
async def test_a_transaction_begins_on_a_new_connection_if_the_pool_has_a_silent_one(user_store, relay, worker, form):
    first, second = worker.begin(2)
    await in_block(first, form, "insert into charge values (1, 0)")
    relay.silence("rota handlers" if user_store.store.dialect == "postgresql" else "")
    await in_block(second, form, "insert into charge values (2, 0)")
    assert user_store.charges() == [1, 2]


@pytest.mark.tier("long")
@on_each_way
@FORMS
async def test_a_long_statement_is_not_cut_off(user_store, worker, form, monkeypatch, caplog):
    user_store.sql("insert into charge values (1, 0)")
    (ctx,), asked = worker.begin(), count_questions(monkeypatch)
    with user_store.engine.begin() as other:
        other.execute(sa.text(ADD), {"id": 1})
        block = asyncio.create_task(in_block(ctx, form, "update charge set cents = cents + 1"))
        await until_async(lambda: len(asked) >= 4 or block.done(), "several questions")
    await block
    assert (user_store.sql("select cents from charge"), findings(caplog)) == ([2], [])


@pytest.mark.parametrize(("user_store", "pooler"), [("postgres", True)], indirect=["user_store"])
def test_a_migration_behind_a_pooler_is_not_cut_off(user_store, store, monkeypatch, caplog):
    asked = count_questions(monkeypatch)

    def slow(_):
        while len(asked) < 3:
            yield "select pg_sleep(2)"

    user_store.sql("update rota.migration set functions = null")
    monkeypatch.setattr("rota.sched.store.postgres.migrate.functions", slow)
    assert store.migrate()
    assert findings(caplog) == []


@on_each_way
def test_a_client_sends_its_request_again_on_a_new_connection(user_store, relay):
    with Client.open(relay.url) as client:
        client.status()
        relay.silence(server_too=True)
        assert client.status().jobs["scheduled"] == 0


@pytest.mark.tier("long")
@on(POSTGRES, MARIADB)
@FORMS
async def test_a_transaction_ends_if_the_whole_server_falls_silent(relay, worker, form, monkeypatch):
    monkeypatch.setattr(watchdog, "NO_ANSWER_SECONDS", 0.0)
    (ctx,) = worker.begin()
    with pytest.raises(Unreachable):
        await in_block(ctx, form, relay.hold, "select 1")
    relay.release()


@on(MARIADB)
@FORMS
async def test_a_login_ends_if_the_server_is_silent(relay, worker, form, monkeypatch):
    monkeypatch.setattr("rota.sched.store.sql.mysql_watch.CONNECT_SECONDS", 1)
    (ctx,) = worker.begin()
    relay.hold()
    with pytest.raises(Unreachable):
        await in_block(ctx, form)
    relay.release()


@on(POSTGRES)
def test_the_watchdog_borrows_a_connection_if_the_server_refuses_a_new_one(user_store, relay):
    role = f"few_{uuid.uuid4().hex[:8]}"
    user_store.sql(f"create role {role} login password 'secret' connection limit 2")
    store = open_store(sa.make_url(relay.url).set(username=role, password="secret").render_as_string(False))
    engine = store.engine("writes", 1)
    with ExitStack() as stack:
        stack.callback(user_store.sql, f"drop role {role}")
        stack.callback(engine.dispose)
        stack.enter_context(closing(heartbeat := store.connection("heartbeat"))).run(ping())
        with engine.connect() as connection:
            relay.silence("rota writes", server_too=True)
            with pytest.raises(sa.exc.OperationalError, match="got no answer"):
                connection.exec_driver_sql("select 1")
        sessions = f"select application_name from pg_stat_activity where usename = '{role}'"
        until(lambda: user_store.sql(sessions) == ["rota heartbeat"], "the end of the lost session")
        heartbeat.run(ping())


@on(POSTGRES)
async def test_subscriptions_share_a_connection_and_hear_again_after_it_fell_silent(user_store, relay, store):
    heard, states = {"a": [], "b": []}, {"a": [], "b": []}
    tasks = [
        asyncio.create_task(store.listener.listen(Subscription([name], heard[name].append, states[name].append)))
        for name in heard
    ]
    await until_async(lambda: all(each[-1:] == [True] for each in states.values()))
    assert len(relay.silence("rota listen", server_too=True)) == 1
    await until_async(lambda: all(each[-2:] == [False, True] for each in states.values()))
    user_store.sql("notify a, 'first'; notify b, 'second'")
    await until_async(lambda: heard == {"a": ["first"], "b": ["second"]})
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    await until_async(lambda: not relay.open("rota listen"), "the last subscription to close the connection")


@on(POSTGRES)
def test_a_client_that_waits_for_a_run_listens_again(relay, store):
    heard = []
    with closing(store.end_watcher()) as watcher, watcher.watching(str(uuid.uuid4()), lambda: heard.append(True)):
        until(lambda: heard)
        (lost,) = relay.silence("rota wait")
        until(lambda: len(heard) > 1 and lost.closed)
