"""On every store, nothing that a handler does inside `ctx.transaction()` commits without the completion of its run."""

from __future__ import annotations

import asyncio
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext, suppress
from contextvars import copy_context
from itertools import product

import psycopg
import pytest
import sqlalchemy as sa
from rota import App, after
from rota.sched.base.errors import Refused, Unreachable, UsageError
from rota.sched.handlers.context import CURRENT
from rota.sched.node.heartbeat import Lease, now
from rota.sched.store.postgres.connections.find_commit import ending
from rota.sched.store.transaction import run_awaited, run_now
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import judge
from rota.workers.commits.connection_pools import Pools
from rota.workers.commits.ended_blocks import conclude
from rota.workers.execution.context import RunContext
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker
from sqlalchemy.util import await_only

from tests.sql_servers import engine_of
from tests.store.stores import MARIADB, POSTGRES, on, on_every_store, on_servers
from tests.waiting import BOUND, until_async

app = App("mail")


@app.handler
def send(n: int) -> None: ...


class Base(DeclarativeBase):
    pass


class Charge(Base):
    __tablename__ = "charge"
    id: Mapped[int] = mapped_column(primary_key=True, autoincrement=False)
    cents: Mapped[int | None]


def returns(ctx):
    run_now(conclude(ctx._whole, None, None, awaited=False))


class Handler:
    """An attempt that has begun."""

    def __init__(self, user_store, runner):
        self.user_store, self.runner, self.pools = user_store, runner, Pools(user_store.store, 2)
        self.ctx, self.attempt = self.begin()

    def begin(self):
        *_, begun = self.user_store.cluster.started()
        attempt = Attempt(DeliveredRun(None, None, begun.key, "mail", 0.0), begun, send, 0.0)
        lease = Lease(15)
        lease.renewed(now())
        return RunContext(attempt, self.pools, lease), attempt

    def run(self, body, *, awaited=False):
        """Calls `body(connection)` inside the transaction, and then returns from the handler."""

        async def handle():
            async with self.ctx.transaction() as connection:
                await connection.run_sync(body)

        if awaited:
            return self.run_async(handle())
        with self.ctx.transaction() as connection:
            body(connection)
        return returns(self.ctx)

    def run_async(self, coroutine):
        self.attempt.writes.awaited = True
        self.runner.run(coroutine)
        self.runner.run(run_awaited(conclude(self.attempt, None, None, awaited=True)))

    @property
    def outcome(self):
        return self.user_store.cluster.shown(self.ctx.job_id).state, self.user_store.charges()


@pytest.fixture
def handler(user_store):
    with asyncio.Runner() as runner:
        handler = Handler(user_store, runner)
        yield handler
        runner.run(handler.pools.close())


def insert(connection, n):
    connection.execute(sa.text("insert into charge (id) values (:n)"), {"n": n})


def by_cursor(connection, text):
    connection.connection.cursor().execute(text)


both_ways = pytest.mark.parametrize("awaited", [False, True], ids=["def", "async def"])
COMMITS = {
    "method": lambda c: c.commit(),
    "transaction": lambda c: c.get_transaction().commit(),
    "text": lambda c: c.execute(sa.text("/* why not */ COMMIT")),
    "driver": lambda c: c.connection.commit(),
    "cursor": lambda c: by_cursor(c, "commit"),
    "session in control": lambda c: Session(c, join_transaction_mode="control_fully").connection().commit(),
}
ROLLBACKS = {
    "method": lambda c: c.rollback(),
    "close": lambda c: c.close(),
    "text": lambda c: c.execute(sa.text("rollback")),
    "driver": lambda c: c.connection.rollback(),
}


@on_every_store
@both_ways
def test_a_handler_cannot_commit(handler, awaited):
    for name, commit in COMMITS.items():
        with pytest.raises((Refused, psycopg.ProgrammingError), match="forbidden"):
            handler.run(lambda c, commit=commit: (insert(c, 1), commit(c)), awaited=awaited)
        assert handler.outcome == ("running", []), name
    handler.run(lambda c: insert(c, 2), awaited=awaited)
    assert handler.outcome == ("succeeded", [2])


@on_every_store
@both_ways
def test_a_handler_cannot_roll_back_and_go_on(handler, awaited):
    for name, rollback in ROLLBACKS.items():
        with pytest.raises((Refused, psycopg.ProgrammingError), match="forbidden"):
            handler.run(lambda c, rollback=rollback: (insert(c, 1), rollback(c)), awaited=awaited)
        assert handler.outcome == ("running", []), name


@on_every_store
@both_ways
def test_a_handler_that_ignores_each_refusal_commits_nothing(handler, awaited):
    for rollback in ROLLBACKS.values():
        for commit in COMMITS.values():

            def stubborn(connection, steps=(rollback, lambda c: insert(c, 1), commit)):
                for step in steps:
                    with suppress(Exception):
                        step(connection)
                raise LookupError

            with pytest.raises((LookupError, Refused)):
                handler.run(stubborn, awaited=awaited)
    assert handler.outcome == ("running", [])


@on_every_store
@both_ways
def test_a_handler_may_roll_back_before_it_raises_its_own_error(handler, awaited):
    def fail(connection):
        try:
            insert(connection, 1)
            insert(connection, 1)
        except IntegrityError:
            connection.rollback()
            raise

    with pytest.raises(IntegrityError):
        handler.run(fail, awaited=awaited)
    assert handler.outcome == ("running", [])


@on(POSTGRES)
@pytest.mark.parametrize("text", ["end", "select 1; commit", "rollback; insert into charge values (2); commit"])
def test_psycopg_cannot_commit_either(handler, text):
    with pytest.raises(Refused, match="forbidden"), handler.ctx.transaction(raw=True) as connection:  # noqa: PT012
        connection.execute("insert into charge values (1)")
        connection.execute(psycopg.sql.SQL(text))
    assert handler.outcome == ("running", [])


@on(POSTGRES)
def test_a_transaction_block_of_the_driver_is_a_savepoint(handler):
    def write(connection):
        with connection.connection.driver_connection.transaction():
            insert(connection, 1)
        raise LookupError

    with pytest.raises(LookupError):
        handler.run(write)
    assert handler.outcome == ("running", [])


@on(POSTGRES)
def test_a_run_cannot_use_the_connection_after_its_block(handler):
    other, _ = handler.begin()
    with pytest.raises(LookupError), handler.ctx.transaction(raw=True) as kept:
        raise LookupError

    def late():
        before = CURRENT.set(handler.ctx)
        with pytest.raises(Refused, match="outside its own"):
            kept.execute("insert into charge values (1)")
        CURRENT.reset(before)

    late()
    before = CURRENT.set(other)
    with other.transaction(raw=True) as connection:
        assert connection is kept
        late()
    returns(other)
    CURRENT.reset(before)
    assert handler.outcome == ("running", [])


@pytest.mark.parametrize(
    ("text", "command"),
    [
        ("Commit and chain", "COMMIT"),
        ("-- a\n/* b /* c */ d */ abort", "ABORT"),
        (";end", "END"),
        ("rollback work", "ROLLBACK"),
        ("prepare transaction 'a'", "PREPARE TRANSACTION"),
        (r"select E'\''; commit", "COMMIT"),
        (r"select '\'; commit", "COMMIT"),
        ("select a$b$; commit; select $b$", "COMMIT"),
        ("create function f() returns int begin atomic select 1; end; commit", "COMMIT"),
        ("create function f() returns int begin atomic select case when a then 1 end; end", None),
        ("rollback transaction to savepoint a", None),
        ("prepare transactions as select 1", None),
        ("select ';commit', \";end\", $a$;$$; commit$a$ -- ; commit", None),
        ("do $$ begin perform 1; end $$;", None),
        ("commits", None),
        ("", None),
    ],
)
def test_commands_that_end_a_transaction_in_postgres(text, command):
    assert ending(text) == command


@on(MARIADB)
@both_ways
def test_mysql_cannot_commit_implicitly(handler, awaited):
    handler.user_store.sql("drop procedure if exists finish")
    handler.user_store.sql("create procedure finish() commit")
    for text in ("create table more (id integer)", "truncate charge", "begin", "set autocommit = 1", "call finish()"):
        with pytest.raises(Refused, match="commits implicitly"):
            handler.run(lambda c, text=text: (insert(c, 1), c.execute(sa.text(text))), awaited=awaited)
        assert handler.outcome == ("running", [])


@on(MARIADB)
def test_a_deadlock_that_the_handler_ignores_does_not_complete_the_run_without_its_writes(handler):
    handler.user_store.sql(f"insert into charge (id) values {', '.join(f'({n})' for n in range(10, 60))}")

    def write(connection):
        insert(connection, 1)
        with handler.user_store.engine.connect() as other, ThreadPoolExecutor(1) as thread:
            other.execute(
                sa.text("update charge set cents = 1 where id >= 10")
            )  # the smaller transaction is the victim
            waiting = thread.submit(insert, other, 1)
            with pytest.raises(sa.exc.OperationalError, match="Deadlock"):
                connection.execute(sa.text("update charge set cents = 2 where id = 10"))
            waiting.result(BOUND)

    with pytest.raises((sa.exc.DBAPIError, Unreachable)):
        handler.run(write)
    assert handler.outcome == ("running", list(range(10, 60)))


@on("sqlite")
@both_ways
def test_nothing_commits_after_sqlite_has_rolled_back(handler, awaited):
    def write(connection):
        insert(connection, 1)
        with suppress(IntegrityError):
            connection.execute(sa.text("insert or rollback into charge (id) values (1)"))
        insert(connection, 2)

    with pytest.raises(Refused, match="after SQLite has rolled back"):
        handler.run(write, awaited=awaited)
    assert handler.outcome == ("running", [])


@on("sqlite")
def test_a_script_cannot_commit_in_sqlite(handler):
    with pytest.raises(Refused, match="executescript"):
        handler.run(lambda c: (insert(c, 1), c.connection.executescript("select 1")))
    assert handler.outcome == ("running", [])


@on_servers
@both_ways
def test_a_handler_may_choose_its_isolation_and_use_temporary_tables(handler, awaited):
    def write(connection):
        connection.execute(sa.text("set transaction isolation level serializable"))
        connection.execute(sa.text("create temporary table scratch as select 7 as id"))
        connection.execute(sa.text("insert into charge (id) select id from scratch"))
        with pytest.raises(Exception, match=r"forbidden|XAER"):
            connection.execute(sa.text("commit"))

    handler.run(write, awaited=awaited)
    assert handler.outcome == ("succeeded", [7])


@on(MARIADB, "sqlite")
def test_only_postgres_has_a_raw_connection(handler):
    with pytest.raises(UsageError, match="needs Postgres"), handler.ctx.transaction(raw=True):
        pass


# ORM sessions.


def gets_or_creates(connection):
    insert(connection, 1)
    with Session(connection) as session:
        session.add(Charge(id=2))
        session.commit()
        try:
            session.add_all([Charge(id=9), Charge(id=1)])
            session.flush()
        except IntegrityError:
            session.rollback()
        session.add(Charge(id=3))
        session.commit()


def closes_without_a_commit(connection):
    with Session(connection) as session:
        first = Charge(id=1)
        session.add(first)
        session.flush()
        insert(connection, 2)
        session.add(Charge(id=3))
    assert first.id == 1


def never_closes(connection):
    Session(connection).add(Charge(id=1))
    sessionmaker()(bind=connection).add(Charge(id=2))
    Session(binds={Charge: connection}).add(Charge(id=3))


def gives_up_one_session(connection):
    for n in (1, 9, 2, 3):
        with suppress(LookupError), Session(connection) as session:
            session.add(Charge(id=n))
            session.flush()
            if n == 9:
                raise LookupError
            session.commit()


def writes_while_it_handles_an_error(connection):
    try:
        raise LookupError  # noqa: TRY301
    except LookupError:
        closes_without_a_commit(connection)


def interleaves(connection):
    one, other = Session(connection), Session(connection)
    for n, session in enumerate((one, other), 1):
        session.add(Charge(id=n))
        session.flush()
    one.commit()
    other.add(Charge(id=3))
    other.commit()


def uses_blocks(connection):
    with Session(connection) as session, session.begin():
        session.add_all([Charge(id=1), Charge(id=2)])
        with suppress(IntegrityError), session.begin_nested():
            session.execute(sa.insert(Charge), [{"id": 9}, {"id": 1}])
        session.add(Charge(id=3))


def leaves_a_generator(connection):
    def numbers():
        with Session(connection) as session:
            session.add(Charge(id=1))
            yield from session.scalars(sa.select(Charge.id))

    for n in numbers():
        insert(connection, n + 1)
        break
    insert(connection, 3)


def chooses_its_connection_late(connection):
    class Routed(Session):
        def get_bind(self, *_, **__):
            return connection

    with Routed() as session:
        session.add(Charge(id=1))
    Routed().add(Charge(id=2))
    session = Session()
    session.add(Charge(id=3))
    session.bind = connection


def ignores_a_failed_commit(connection):
    for n in (1, 2, 1, 3):
        with Session(connection) as session, suppress(IntegrityError):
            session.add(Charge(id=n))
            session.commit()


SESSIONS = [
    leaves_a_generator,
    chooses_its_connection_late,
    ignores_a_failed_commit,
    gets_or_creates,
    closes_without_a_commit,
    never_closes,
    gives_up_one_session,
    writes_while_it_handles_an_error,
    interleaves,
    uses_blocks,
]


@on_every_store
@pytest.mark.parametrize("write", SESSIONS)
def test_a_session_works_as_people_write_it(handler, write):
    with pytest.raises(ZeroDivisionError):
        handler.run(lambda connection: (write(connection), 1 / 0))
    assert handler.outcome == ("running", [])
    handler.run(write)
    assert handler.outcome == ("succeeded", [1, 2, 3])


@on_every_store
def test_an_async_session_works_as_people_write_it(handler):
    async def handle():
        async with handler.ctx.transaction() as connection:
            async with AsyncSession(connection) as session:
                session.add(Charge(id=1))
                await session.commit()
                try:
                    await session.execute(sa.insert(Charge), [{"id": 1}])
                except IntegrityError:
                    await session.rollback()
                session.add(Charge(id=2))
            try:
                async with AsyncSession(connection) as session:
                    await session.execute(sa.insert(Charge), [{"id": 9}])
                    raise LookupError  # noqa: TRY301
            except LookupError:
                async with AsyncSession(connection) as session:
                    await session.execute(sa.insert(Charge), [{"id": 3}])
            AsyncSession(connection).add(Charge(id=4))

    handler.run_async(handle())
    assert handler.outcome == ("succeeded", [1, 2, 3, 4])


@on("sqlite")
def test_a_change_that_was_not_flushed_is_written(handler):
    handler.user_store.sql("insert into charge values (1, 0)")

    def write(connection):
        with Session(connection) as session:
            session.get(Charge, 1).cents = 5

    handler.run(write)
    assert handler.user_store.sql("select cents from charge") == [5]


def closes_by_hand_with_an_object(connection):
    session = Session(connection)
    session.add(Charge(id=1))
    session.close()


def closes_by_hand_during_an_error(connection):
    with suppress(LookupError), closing(Session(connection)) as session:
        session.add(Charge(id=1))
        session.flush()
        raise LookupError


def ignores_a_failed_flush(connection):
    with Session(connection) as session:
        session.execute(sa.insert(Charge), [{"id": 1}])
        session.add(Charge(id=1))
        with suppress(IntegrityError):
            session.flush()


def rolls_back_the_commit_of_another_session(connection):
    with Session(connection) as session:
        session.get(Charge, 1)
        with Session(connection) as audit, audit.begin():
            audit.add(Charge(id=1))
        session.rollback()


@on("sqlite")
@pytest.mark.parametrize(
    ("write", "why"),
    [
        (closes_by_hand_with_an_object, "changes of a Charge that it had not written"),
        (closes_by_hand_during_an_error, "closed during an error"),
        (ignores_a_failed_flush, "a failed flush has undone"),
        (rolls_back_the_commit_of_another_session, "what another one had committed"),
    ],
)
def test_a_write_whose_fate_is_unclear_fails_the_attempt(handler, write, why):
    with pytest.raises(Refused, match=why):
        handler.run(write)
    assert handler.outcome == ("running", [])


@on("sqlite")
def test_a_session_on_another_engine_is_left_alone(handler, tmp_path):
    other = engine_of(f"sqlite:///{tmp_path}/other.db")
    Base.metadata.create_all(other)

    def write(_):
        with Session(other) as session:
            session.add(Charge(id=1))
            session.flush()
            session.add(Charge(id=2))

    handler.run(write)
    with Session(other) as session:
        assert session.scalars(sa.select(Charge)).all() == []


@on(POSTGRES, "sqlite")
@both_ways
def test_the_rollback_of_a_session_undoes_a_submit_before_its_first_statement(handler, awaited):
    handler.user_store.sql("insert into charge values (1, 0)")

    def write(connection):
        with Session(connection) as session:
            session.add(Charge(id=1))
            await_only(handler.ctx.asubmit(send.call(1))) if awaited else handler.ctx.submit(send.call(1))
            with pytest.raises(IntegrityError):
                session.commit()
            session.rollback()

    handler.run(write, awaited=awaited)
    assert (handler.outcome, handler.user_store.cluster.stored()) == (("succeeded", [1]), 0)


@on("sqlite")
def test_a_listener_may_submit_when_the_end_of_the_block_flushes(handler):
    def write(connection):
        session = Session(connection)
        sa.event.listen(session, "after_flush", lambda *_: handler.ctx.submit(send.call(1)))
        session.add(Charge(id=1))

    handler.run(write)
    assert handler.user_store.cluster.stored() == 1


@on("sqlite")
def test_a_session_that_asks_for_savepoints_does_not_drop_objects_in_silence(handler):
    def write(connection):
        with Session(connection, join_transaction_mode="create_savepoint") as session:
            session.add(Charge(id=1))

    with pytest.raises(Refused, match="changes of a Charge that it had not written"):
        handler.run(write)


# What the context writes.


@on_every_store
def test_a_sync_submit_is_refused_in_an_async_transaction(handler):
    async def handle():
        async with handler.ctx.transaction():
            with pytest.raises(UsageError, match=r"await its async version, such as ctx\.asubmit"):
                handler.ctx.submit(send.call(1))
            with pytest.raises(UsageError, match=r"await its async version, such as ctx\.asubmit"):
                await asyncio.to_thread(handler.ctx.submit, send.call(1))

    handler.run_async(handle())
    assert handler.user_store.cluster.stored() == 0


@on_every_store
def test_an_async_submit_is_part_of_a_sync_transaction(handler):
    async def handle(error):
        with suppress(LookupError), handler.ctx.transaction():
            await handler.ctx.asubmit(send.call(1))
            if error:
                raise error

    handler.run_async(handle(LookupError))
    assert handler.user_store.cluster.stored() == 0
    handler.run_async(handle(None))
    assert handler.user_store.cluster.stored() == 1


@on_every_store
def test_only_threads_with_the_variables_of_a_block_submit_in_it(handler):
    def submit(n, variables):
        return variables.run(handler.ctx.submit, send.call(n), key=f"{n}")

    def write(_):
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(submit, range(20), [copy_context() for _ in range(20)]))
            with pytest.raises(Refused, match="copy_context"):
                threads.submit(handler.ctx.submit, send.call(20)).result()

    with pytest.raises(ZeroDivisionError):
        handler.run(lambda connection: (write(connection), 1 / 0))
    assert handler.user_store.cluster.stored() == 0
    handler.run(write)
    assert handler.user_store.cluster.stored() == 20


@on_every_store
def test_a_rollback_undoes_the_checkpoint_and_the_result(handler):
    ctx = handler.ctx
    ctx.checkpoint("before")

    def write(_):
        ctx.checkpoint("inside")
        ctx.result("inside")
        assert ctx.last_checkpoint == "inside"
        raise LookupError

    with pytest.raises(LookupError):
        handler.run(write)
    assert ctx.last_checkpoint == "before"
    assert handler.user_store.cluster.shown(ctx.job_id).runs[0]["checkpoint"] == "before"
    assert judge(handler.attempt, "returned", None, 0.0).result == '"returned"'


@on("sqlite")
def test_a_handler_that_returns_inside_its_block_has_not_succeeded(handler):
    with handler.ctx.transaction() as connection:
        insert(connection, 1)
        assert "still open" in judge(handler.attempt, None, None, 0.0).reason
    returns(handler.ctx)


@on("sqlite")
def test_no_block_opens_after_its_handler_has_ended(handler):
    handler.attempt.execution.phase = "returned"
    with pytest.raises(Refused, match="has ended"):
        handler.run(lambda connection: insert(connection, 1))


@on("sqlite", MARIADB)
def test_the_lost_connection_of_another_database_is_no_outage(handler):
    def write(_):
        raise sa.exc.OperationalError("select 1", None, OSError("gone"), connection_invalidated=True)

    with pytest.raises(sa.exc.OperationalError):
        handler.run(write)


@on_every_store
def test_transactions_cannot_nest(handler):
    """The inner one would complete the run, and the writes of the outer one would be lost."""

    def write(connection):
        insert(connection, 1)
        with pytest.raises(Refused, match=r"already has a ctx\.transaction"):
            handler.run(lambda _: None)
        handler.ctx.submit(send.call(1))
        assert handler.attempt.completed is False

    handler.run(write)
    assert (handler.outcome, handler.user_store.cluster.stored()) == (("succeeded", [1]), 1)


@on_every_store
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_neither_uses_nor_ends_the_transaction(handler):
    def write(connection):
        insert(connection, 1)
        if not (child := os.fork()):
            try:
                handler.ctx.submit(send.call(1))
            except Refused:
                sys.exit(7)
            os._exit(1)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
        insert(connection, 2)

    handler.run(write)
    assert handler.outcome == ("succeeded", [1, 2])


@pytest.mark.parametrize(
    "misuse", [lambda ctx: ctx.transaction(raw="no"), lambda ctx: ctx.progress("1"), lambda ctx: ctx.progress(1, 2)]
)
@on("sqlite")
def test_a_wrong_type_is_a_usage_error(handler, misuse):
    with pytest.raises(UsageError):
        misuse(handler.ctx)


# Other runs.


@on_every_store
@both_ways
def test_the_settings_of_a_handler_do_not_reach_the_next_run(handler, awaited):
    change, read = {
        "postgresql": ("set search_path to acme", "show search_path"),
        "sqlite": ("pragma recursive_triggers = on", "pragma recursive_triggers"),
    }.get(handler.user_store.engine.name, ("set foreign_key_checks = 0", "select @@foreign_key_checks"))
    seen = []
    for _ in range(3):
        handler.ctx, handler.attempt = handler.begin()
        handler.run(lambda c: (seen.append(c.scalar(sa.text(read))), c.execute(sa.text(change))), awaited=awaited)
    assert len(set(seen)) == 1


SETTING = "coalesce(nullif(current_setting('app.company', true), ''), 'none')"
TRACES = {
    "upper case": ("SELECT SET_CONFIG('app.company', 'north', false)", SETTING),
    "function": ("select choose()", SETTING),
    "do": ("do $$ begin set role pg_monitor; end $$", "current_user"),
    "table": ("create temporary table mine (n int)", "to_regclass('mine') is null"),
    "lock": ("select pg_advisory_lock(7)", "count(*) from pg_locks where pid = pg_backend_pid() and objid = 7"),
    "cursor": ("declare mine cursor with hold for select 1", "count(*) from pg_cursors where name = 'mine'"),
    "listen": ("listen mine", "count(*) from pg_listening_channels()"),
    "prepare": ("prepare mine as select 1", "count(*) from pg_prepared_statements where from_sql"),
}
CHOOSE = "create function choose() returns text return set_config('app.company', 'north', false)"


@on(POSTGRES)
@both_ways
def test_no_trace_of_a_block_reaches_the_next_run_whatever_its_spelling(handler, awaited):
    handler.user_store.sql(CHOOSE)
    for (change, read), fails in product(TRACES.values(), (False, True)):
        seen = []

        def body(c, change=change, read=read, fails=fails, seen=seen):
            seen.append(c.scalar(sa.text(f"select {read}")))
            c.execute(sa.text(change))
            c.execute(sa.text("set local role none; select 1 / 0" if fails else "set local role none"))

        for _ in range(2):
            handler.ctx, handler.attempt = handler.begin()
            with pytest.raises(sa.exc.DataError) if fails else nullcontext():
                handler.run(body, awaited=awaited)
        assert seen[0] == seen[1], change


@on(MARIADB)
@both_ways
def test_mysql_resets_the_session_after_a_block_and_keeps_the_connection(handler, awaited):
    handler.user_store.sql(
        "create procedure if not exists choose() set @company = 'north', time_zone = '+05:00', sql_mode = ''"
    )
    read = """select @company, @@time_zone, @@sql_mode, is_free_lock(database()), database(), connection_id(),
        @@character_set_results, @@collation_connection, @@autocommit"""
    seen = []

    def body(c):
        seen.append((*c.execute(sa.text(read)).one(), c.get_isolation_level()))
        for change in ("call choose()", "do get_lock(database(), 0)", "/* why not */ set names latin1"):
            c.execute(sa.text(change))
        if len(seen) == 2:
            raise LookupError

    for _ in range(3):
        handler.ctx, handler.attempt = handler.begin()
        with suppress(LookupError):
            handler.run(body, awaited=awaited)
    assert seen == [seen[0]] * 3


@on(POSTGRES)
def test_a_pooler_gets_its_session_back_without_a_trace_and_keeps_the_settings_of_its_client(handler, make_pgbouncer):
    user_store, seen = handler.user_store, []
    user_store.sql(CHOOSE)
    handler.pools = Pools(type(user_store.store)(make_pgbouncer(store=user_store.url).url), 1)
    for _ in range(3):
        handler.ctx, handler.attempt = handler.begin()
        read = sa.text(f"select {SETTING}, current_setting('application_name'), choose()")
        handler.run(lambda c, read=read: seen.append(c.execute(read).one()))
    handler.pools.store.close()
    assert seen == [("none", "rota handlers", "north")] * 3


@on("sqlite")
@pytest.mark.parametrize("what", ["table temp.mine (n)", "temp view mine as select 1"])
def test_no_temporary_object_of_sqlite_reaches_the_next_run(handler, what):
    for n in range(2):
        handler.ctx, handler.attempt = handler.begin()
        handler.run(lambda c, n=n: (c.execute(sa.text(f"create {what}")), insert(c, n)))
        assert handler.outcome == ("succeeded", [*range(n + 1)])


@on(POSTGRES)
def test_the_row_factory_of_a_handler_reaches_neither_rota_nor_the_next_run(handler):
    for _ in range(3):
        ctx, _ = handler.begin()
        with ctx.transaction(raw=True) as connection:
            assert connection.execute("select 1").fetchone() == (1,)
            connection.row_factory = psycopg.rows.dict_row
            job = ctx.submit(send.call(1), after("1h"))
        returns(ctx)
        assert handler.user_store.cluster.future(job.id)


@on(POSTGRES)
def test_idle_connections_are_given_back(handler, monkeypatch):
    handler.run(lambda _: None)
    handler.run_async(handler.pools.close_idle())
    assert handler.pools.engine.pool.checkedin() == 1
    monkeypatch.setattr("rota.workers.commits.connection_pools.IDLE_SECONDS", 0)
    handler.run_async(handler.pools.close_idle())
    assert handler.pools.engine.pool.checkedin() == 0


@on(POSTGRES)
def test_a_full_pool_spends_no_attempt(handler):
    handler.pools.engine.pool._timeout = 0
    with handler.pools.engine.connect(), handler.pools.engine.connect(), pytest.raises(Unreachable) as raised:
        handler.run(lambda _: None)
    assert judge(handler.attempt, None, raised.value, 0.0).kind == "snooze"


@on(POSTGRES)
@both_ways
def test_a_submit_that_waits_for_a_transaction_does_not_hold_up_other_handlers(handler, awaited):
    (one, _), (other, _), cluster = handler.begin(), handler.begin(), handler.user_store.cluster
    locked = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and datname = current_database()"

    def submit(ctx, key):
        return ctx.asubmit(send.call(1), key=key) if awaited else asyncio.to_thread(ctx.submit, send.call(1), key=key)

    async def handle():
        with handler.ctx.transaction():
            handler.ctx.submit(send.call(1), key="taken")
            waiting = asyncio.create_task(submit(one, "taken"))
            await until_async(lambda: cluster.sql(locked)[0][0], "the submit to wait")
            await submit(other, "free")
            assert not waiting.done()
        returns(handler.ctx)
        assert (await waiting).duplicate

    handler.run_async(handle())
