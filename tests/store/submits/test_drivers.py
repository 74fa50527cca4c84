"""Submits, updates and cancels join the transaction of each driver, and no setting of the app's connection changes a value."""

from __future__ import annotations

import inspect
import json
import sqlite3
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from typing import Any

import asyncpg
import psycopg
import psycopg2
import psycopg2.extras
import pytest
import sqlalchemy as sa
from psycopg.rows import dict_row
from psycopg.types.json import set_json_dumps, set_json_loads
from psycopg.types.string import TextLoader
from rota import App, AsyncClient, Client, Submission, after, at, cron, every
from rota.sched.base.errors import Conflict, NotFound, NotMigrated, UsageError
from rota.sched.model.request import new_job
from rota.sched.store.common.submit import BATCH, submit_jobs
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from tests.store.stores import MARIADB, POSTGRES, on, on_every_store

app = App("mail")
TEXT = "Łódź 🙂 'a' \"b\" \\ \\N \\n \t\r\n %s %(id)s $1 ? :x {,} NULL --"
VALUE = {TEXT: [TEXT, 0.1 + 0.2, 1e300, 2**70, -1, None, True, "", {"a": "{}"}]}
LATER = datetime(2090, 3, 26, 0, 30, 0, 123456, tzinfo=UTC)
SETTINGS = {"timezone": "Europe/Berlin", "datestyle": "SQL, DMY", "standard_conforming_strings": "off"}


@app.handler
def send(value: Any = None) -> None: ...


async def done(value):
    return await value if inspect.isawaitable(value) else value


@dataclass
class Caller:
    """An app's connection in a transaction, with the client that fits it."""

    client: Any
    connection: Any
    execute: Any
    commit: Any
    rollback: Any

    async def __call__(self, method, *args, **options):
        return await done(getattr(self.client, method)(*args, connection=self.connection, **options))


async def with_codecs(connection):
    for name in ("json", "jsonb"):
        loads = partial(json.loads, parse_float=Decimal)
        await connection.set_type_codec(name, encoder=json.dumps, decoder=loads, schema="pg_catalog")
    for name in ("timestamptz", "uuid", "text", "int4", "bool"):
        await connection.set_type_codec(name, encoder=repr, decoder=repr, schema="pg_catalog")


async def bare_asyncpg(user_store, stack):
    pool = await stack.enter_async_context(asyncpg.create_pool(user_store.url, min_size=1, init=with_codecs))
    connection = await stack.enter_async_context(pool.acquire())
    stack.push_async_callback(connection.execute, "rollback")
    await connection.execute("begin")
    ends = (partial(connection.execute, f"{end}; begin") for end in ("commit", "rollback"))
    return Caller(AsyncClient(user_store.store), connection, connection.execute, *ends)


async def bare_psycopg2(user_store, stack):
    connection = stack.enter_context(
        closing(psycopg2.connect(user_store.url, cursor_factory=psycopg2.extras.RealDictCursor))
    )
    psycopg2.extras.register_default_jsonb(connection, loads=str)
    psycopg2.extensions.register_type(psycopg2.extensions.new_type((1184, 25, 16), "ODD", lambda *_: "?"), connection)
    return Caller(
        Client(user_store.store), connection, connection.cursor().execute, connection.commit, connection.rollback
    )


async def bare_psycopg(user_store, stack):
    connection = stack.enter_context(closing(psycopg.connect(user_store.url, row_factory=dict_row)))
    set_json_dumps(repr, connection)
    set_json_loads(str, connection)
    connection.adapters.register_loader("timestamptz", TextLoader)
    return Caller(Client(user_store.store), connection, connection.execute, connection.commit, connection.rollback)


async def bare_sqlite3(user_store, stack):
    connection = stack.enter_context(closing(sqlite3.connect(user_store.engine.url.database)))
    connection.row_factory, connection.text_factory = lambda *_: "?", bytes
    return Caller(Client(user_store.store), connection, connection.execute, connection.commit, connection.rollback)


async def under_sqlalchemy(driver, user_store, stack, *, session):
    url = user_store.engine.url.set(drivername=f"{user_store.engine.name}+{driver}")
    if driver.startswith(("async", "aio")):
        engine, client = create_async_engine(url), AsyncClient(user_store.store)
        stack.push_async_callback(engine.dispose)
        own = await stack.enter_async_context(AsyncSession(engine) if session else engine.connect())
    else:
        engine, client = sa.create_engine(url), Client(user_store.store)
        stack.callback(engine.dispose)
        own = stack.enter_context(Session(engine) if session else engine.connect())
    return Caller(client, own, lambda sql: own.execute(sa.text(sql)), own.commit, own.rollback)


DRIVERS = {
    "asyncpg": ("postgres", bare_asyncpg),
    "asyncpg-connection": ("postgres", partial(under_sqlalchemy, "asyncpg", session=False)),
    "asyncpg-session": ("postgres", partial(under_sqlalchemy, "asyncpg", session=True)),
    "psycopg2": ("postgres", bare_psycopg2),
    "psycopg2-connection": ("postgres", partial(under_sqlalchemy, "psycopg2", session=False)),
    "psycopg2-session": ("postgres", partial(under_sqlalchemy, "psycopg2", session=True)),
    "psycopg": ("postgres", bare_psycopg),
    "sqlite3": ("sqlite", bare_sqlite3),
    "aiosqlite-session": ("sqlite", partial(under_sqlalchemy, "aiosqlite", session=True)),
    "mariadb-session": ("mariadb", partial(under_sqlalchemy, "pymysql", session=True)),
}


def on_drivers(*names):
    cases = [pytest.param(DRIVERS[name][0], name, id=name) for name in names or DRIVERS]
    return pytest.mark.parametrize(("user_store", "driver"), cases, indirect=["user_store"])


on_postgres = on_drivers(*(name for name, (store, _) in DRIVERS.items() if store == "postgres"))


@asynccontextmanager
async def calling(user_store, driver):
    async with AsyncExitStack() as stack:
        yield await DRIVERS[driver][1](user_store, stack)


@pytest.fixture
def client(user_store):
    with closing(Client(user_store.store)) as client:
        yield client


@pytest.mark.tier("core")
@on_drivers()
async def test_a_job_exists_if_and_only_if_the_transaction_commits(user_store, driver):
    async with calling(user_store, driver) as app:
        for end, stored in ((app.rollback, (0, [])), (app.commit, (1, [1]))):
            await app("submit", send.call())
            await done(app.execute("insert into charge (id) values (1)"))
            assert user_store.cluster.stored() == 0
            await done(end())
            assert (user_store.cluster.stored(), user_store.charges()) == stored


@on_drivers()
async def test_every_option_stores_what_the_client_itself_stores(user_store, driver, client):
    def jobs(tag):
        options = {"tenant": "acme", "retry": {"attempts": 3}, "timeout": 1.5, "queue": "new"}
        return [
            Submission(send.call(VALUE), at(LATER)),
            Submission(send.call(VALUE), at(LATER), key=f"{tag} '\\\"%s ź", **options),
            Submission(send.call(VALUE), cron("30 2 1 1 *", tz="Europe/Berlin"), name=f"yearly-{tag}", **options),
            Submission(send.call(), at(LATER), key=tag, on_conflict="keep"),
        ]

    def stored(refs):
        fields = ("args", "queue", "tenant", "schedule", "policy", "scheduled_for", "next_run_at")
        rows = {row["id"]: row for row in user_store.cluster.find("job")}
        return [[rows[ref.id][name] for name in fields] for ref in refs]

    async with calling(user_store, driver) as app:
        for name, value in SETTINGS.items() if user_store.engine.name == "postgresql" else ():
            await done(app.execute(f"set {name} = '{value}'"))
        together = await app("submit_many", jobs("a"))
        singly = [(await app("submit_many", [job]))[0] for job in jobs("b")]
        alike = await app("submit_many", [(send.call(VALUE), at(LATER))] * 2)
        again = await app("submit_many", jobs("a")[1:])
        await done(app.commit())
    expected = stored(client.submit_many(jobs("c")))
    assert (stored(together), stored(singly), stored(alike)) == (expected, expected, expected[:1] * 2)
    assert [(ref.id, ref.duplicate) for ref in again] == [(ref.id, True) for ref in together[1:]]


@on_drivers()
async def test_a_conflict_leaves_the_transaction_usable_and_a_replace_takes_the_key(user_store, driver, client):
    old = client.submit(send.call(1), after("1h"), key="k")
    async with calling(user_store, driver) as app:
        with pytest.raises(Conflict):
            await app("submit", send.call(2), key="k")
        new = await app("submit", send.call(2), key="k", on_conflict="replace")
        await done(app.commit())
    assert (user_store.cluster.outcomes(old.id), [row["id"] for row in user_store.cluster.find("job")]) == (
        ["cancelled"],
        [new.id],
    )


@on_drivers()
async def test_an_update_takes_effect_with_the_commit_and_changes_nothing_else(user_store, driver, client):
    once = client.submit(send.call(VALUE), after("1h"), retry={"attempts": 3})
    hourly = client.submit(send.call(), every("1h"), name="hourly")
    before = user_store.cluster.find("job")
    async with calling(user_store, driver) as app:
        for end in (app.rollback, app.commit):
            assert user_store.cluster.find("job") == before
            for name, value in SETTINGS.items() if user_store.engine.name == "postgresql" else ():
                await done(app.execute(f"set {name} = '{value}'"))
            edited = await app("update", once.id, at(LATER), queue="other", reason=TEXT[:20])
            extra = await app("update", "hourly", every("2h"), args={"value": VALUE}, run_now=True)
            with pytest.raises(Conflict):
                await app("update", "hourly", args={}, version=1)
            await done(end())
    rows = {row["id"]: row for row in user_store.cluster.find("job")}
    args = next(row["args"] for row in before if row["id"] == once.id)
    assert rows[once.id]["args"] == rows[hourly.id]["args"] == args
    assert datetime.fromisoformat(rows[once.id]["scheduled_for"]) == datetime.fromisoformat(edited.next) == LATER
    assert [run["scheduled_for"] for run in user_store.cluster.find("run")] == [extra.run]


@on_drivers()
async def test_a_cancel_takes_effect_with_the_commit(user_store, driver, client):
    claimed = client.submit(send.call("claimed"))
    user_store.cluster.claim(user_store.cluster.join())
    keyed, _, kept = (client.submit(send.call(name), after("1h"), key=name) for name in ("keyed", TEXT[:9], "kept"))
    async with calling(user_store, driver) as app:
        for end in (app.rollback, app.commit):
            assert (user_store.cluster.stored(), user_store.cluster.outcomes(claimed.id)) == (3, [])
            await app("submit", send.call(TEXT[:9]), after("1h"))
            assert (await app("cancel", "kept", dry_run=True)).job
            assert (await app("cancel", "keyed")).job
            assert (await app("cancel", claimed.id)).runs == 1
            found = await app("cancel", handler="send", queue=send.call().queue, arg={"value": TEXT[:9]})
            assert len(found.targets) == 2
            with pytest.raises(NotFound):
                await app("cancel", "unknown")
            await done(end())
    assert [row["id"] for row in user_store.cluster.find("job")] == [kept.id]
    assert user_store.cluster.outcomes(keyed.id) == user_store.cluster.outcomes(claimed.id) == ["cancelled"]


@on_postgres
async def test_the_settings_of_the_session_stay(user_store, driver, client):
    job = client.submit(send.call(), after("1h"))
    async with calling(user_store, driver) as app:
        await done(app.execute("set datestyle = 'German'"))
        await app("update", job.id, at(LATER))
        await done(app.execute("insert into charge (id) select 1 where current_setting('datestyle') like 'German%'"))
        await done(app.commit())
    assert user_store.charges() == [1]


@on_postgres
async def test_a_serialization_failure_is_raised_as_by_the_apps_own_statements(user_store, driver, client):
    user_store.sql("insert into charge (id) values (1)")
    raised = []
    async with calling(user_store, driver) as app:
        own = partial(app.execute, "update charge set cents = 0")
        for n, statement in enumerate([own, partial(app, "submit", send.call(), key="1")]):
            await done(app.execute("set transaction isolation level repeatable read"))
            await done(app.execute("select 1"))
            client.submit(send.call(), key=str(n))
            user_store.sql("update charge set cents = 1")
            with pytest.raises(Exception, match="could not serialize") as failure:
                await done(statement())
            raised.append((failure.type, type(getattr(failure.value, "orig", None))))
            await done(app.rollback())
    assert raised[0] == raised[1]


@on_drivers("asyncpg", "psycopg2")
async def test_a_cancel_creates_a_missing_day_of_history(user_store, driver, client):
    job = client.submit(send.call(), after("1h"))
    for day in user_store.sql(
        "select inhrelid::regclass::text from pg_inherits where inhparent = 'rota.history'::regclass"
    ):
        user_store.sql(f"drop table {day}")
    async with calling(user_store, driver) as app:
        await app("cancel", job.id)
        await done(app.commit())
    assert user_store.cluster.outcomes(job.id) == ["cancelled"]


@on(POSTGRES)
def test_an_update_tells_the_schedulers_from_which_time_to_read(user_store, client):
    """Claims pass the new time of the job while the transaction is open."""
    job = client.submit(send.call(), after("1h"))
    with psycopg.connect(user_store.url, autocommit=True) as listener:
        listener.execute("listen rota_wake")
        with user_store.engine.begin() as connection:
            edited = client.update(job.id, after(0), queue="new", connection=connection)
            client.submit(send.call(), after("1h"), queue="new")  # the new queue is not locked
        note = next(note for note in listener.notifies() if note.payload)
    assert timedelta(0) <= datetime.fromisoformat(edited.due) - datetime.fromtimestamp(int(note.payload), UTC)


@on(POSTGRES)
def test_an_extra_run_that_commits_after_minutes_is_recovered_from_a_lost_worker(user_store, client):
    cluster = user_store.cluster
    client.submit(send.call(), every("1h"), name="hourly")
    with user_store.engine.begin() as connection:
        client.update("hourly", run_now=True, connection=connection)
        connection.execute(sa.text("update rota.run set claimed_at = claimed_at - interval '10 min'"))
        user_store.sql("update rota.duty set low = now() - interval '5 min' where name = 'recovery'")
    worker = cluster.join("worker")
    assert cluster.begin(worker, *cluster.claim(scheduler := cluster.join()))
    assert cluster.lose(scheduler, worker).requeued == 1


@on_every_store
@pytest.mark.parametrize("repeated", [False, True])
@pytest.mark.parametrize("on_conflict", ["refuse", "keep", "replace"])
def test_jobs_whose_keys_are_reserved_first_are_stored_in_a_new_queue(user_store, on_conflict, repeated):
    jobs = [new_job(send.call(), after("1h"), key=key, queue="new", on_conflict=on_conflict) for key in "ab"]
    jobs.append(new_job(send.call(), after("1h"), key="c", on_conflict="keep"))
    refs = user_store.cluster.run(submit_jobs(user_store.store, jobs, repeated=repeated))
    assert [(ref.id, ref.duplicate) for ref in refs] == [(job.id, False) for job in jobs]
    assert user_store.cluster.stored() == 3


@on(POSTGRES)
async def test_asyncpg_submits_several_batches_through_a_pooler(user_store, make_pgbouncer):
    pooler = make_pgbouncer(store=user_store.url)
    async with (
        asyncpg.create_pool(pooler.url, min_size=1, statement_cache_size=0) as pool,
        pool.acquire() as connection,
        connection.transaction(),
    ):
        jobs = [Submission(send.call(n), key=str(n)) for n in range(BATCH + 1)]
        await AsyncClient(user_store.store).submit_many(jobs, connection=connection)
        assert await connection.fetchval("select count(*) from pg_prepared_statements") == 0
    assert user_store.sql("select count(*) from rota.job") == [BATCH + 1]


@on(MARIADB)
def test_changes_see_what_has_happened_since_the_snapshot_and_lock_no_gap(user_store, client):
    paused, claimed = client.submit(send.call(), after("1h")), client.submit(send.call())
    with user_store.engine.begin() as connection:
        connection.execute(sa.text("select * from charge"))
        client.pause(paused.id)
        user_store.cluster.claim(user_store.cluster.join())
        client.update(paused.id, at(LATER), connection=connection)
        assert client.cancel(claimed.id, connection=connection).runs == 1
        client.submit(send.call(), after("1h"))
    assert [row["paused"] for row in user_store.cluster.find("job") if row["id"] == paused.id] == [True]


@on(POSTGRES)
async def test_connections_outside_a_transaction_are_refused(user_store, client):
    engine = create_async_engine(
        user_store.engine.url.set(drivername="postgresql+asyncpg"), isolation_level="AUTOCOMMIT"
    )
    async with (
        asyncpg.create_pool(user_store.url, min_size=1) as pool,
        pool.acquire() as bare,
        engine.begin() as wrapped,
    ):
        for connection, remedy in (
            (bare, "async with connection.transaction"),
            (wrapped, "autocommit"),
            (pool, "pool"),
        ):
            with pytest.raises(UsageError, match=remedy):
                await AsyncClient(user_store.store).submit(send.call(), connection=connection)
        with pytest.raises(UsageError, match="use `AsyncClient`"):
            client.submit(send.call(), connection=bare)
    await engine.dispose()
    with closing(psycopg2.connect(user_store.url)) as connection:
        connection.autocommit = True
        with pytest.raises(UsageError, match="`with connection:`"):
            client.submit(send.call(), connection=connection)
        assert user_store.cluster.stored() == 0
        with connection:
            client.submit(send.call(), connection=connection)
    assert user_store.cluster.stored() == 1


@on(POSTGRES)
def test_a_connection_to_another_database_gets_the_remedy(user_store, client, empty_store_url, tmp_path):
    with closing(psycopg2.connect(empty_store_url)) as other, Client.open(f"sqlite:///{tmp_path}/dev.db") as dev:
        with pytest.raises(NotMigrated, match="a database other than the store"):
            client.submit(send.call(), connection=other)
        with pytest.raises(UsageError, match=r"is to Postgres, but the store is sqlite.*ROTA_STORE"):
            dev.submit(send.call(), connection=other)
    with closing(sqlite3.connect(":memory:")) as other, pytest.raises(UsageError, match="is to SQLite"):
        client.submit(send.call(), connection=other)


@on("sqlite")
def test_another_sqlite_file_gets_its_url_as_the_remedy(user_store, client, tmp_path):
    file = tmp_path.resolve() / "app.db"
    with closing(sqlite3.connect(file)) as other, pytest.raises(NotMigrated, match=f"ROTA_STORE=sqlite:///{file} "):
        client.submit(send.call(), connection=other)


@on("sqlite")
def test_an_sqlite_transaction_that_has_read_an_old_state_gets_the_remedy(user_store, client):
    with closing(sqlite3.connect(user_store.engine.url.database, isolation_level=None)) as connection:
        with pytest.raises(UsageError, match="autocommit"):
            client.submit(send.call(), connection=connection)
        connection.execute("begin")
        connection.execute("select * from charge").fetchall()
        client.submit(send.call())
        with pytest.raises(sqlite3.OperationalError, match="BEGIN IMMEDIATE"):
            client.submit(send.call(), connection=connection)
        assert connection.in_transaction


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
async def test_a_listener_of_an_async_session_submits_in_its_transaction(store_url, driver):
    engine = create_async_engine(store_url.replace("postgresql:", f"postgresql+{driver}:"))
    with Client.open(store_url) as client:
        async with AsyncSession(engine) as session:
            for value, end in ((1, session.rollback), (2, session.commit)):
                await session.run_sync(lambda own, value=value: client.submit(send.call(value), connection=own))
                await end()
        await engine.dispose()
        assert [job["args"] for job in client.jobs()] == [{"value": 2}]


@pytest.mark.tier("long")
@on_drivers("asyncpg", "psycopg2", "psycopg", "sqlite3", "mariadb-session")
async def test_a_connection_to_another_store_gets_one_warning(user_store, driver, caplog, tmp_path):
    url = user_store.engine.url.set(drivername=user_store.engine.name, database=f"{tmp_path.name}-other")
    async with calling(user_store, driver) as app:
        await app("submit", send.call())
        assert caplog.messages == []
        app.client = type(app.client).open(url.render_as_string(hide_password=False))
        for _ in range(2):
            await app("submit", send.call())
    (message,) = caplog.messages
    assert "a job goes to the database of its connection" in message
