"""Executes the writes that handlers have recorded with `ctx.write`, on a connection that has the user's settings.

A worker completes several runs together, and executes the writes of the whole group in one transaction.

Statements in SQL text go to libpq's pipeline directly. psycopg's own pipeline makes a system call for each statement,
and does not report which statement has failed. The statements are prepared without a name, so they work through any
pooler.
"""

import selectors
import time
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any

import psycopg
import sqlalchemy as sa
from psycopg import errors
from psycopg.adapt import PyFormat, Transformer
from psycopg.pq import ExecStatus
from rota.sched.base.sockets import Selector
from rota.sched.model.sql_text import SqlText
from rota.sched.store.postgres.connections.driver_connections import POLL_SECONDS, Connection
from rota.sched.store.postgres.connections.forbid_commit import RESTORED
from rota.sched.store.postgres.connections.session import IDLE_SECONDS
from rota.sched.store.postgres.versions import FUNCTIONS
from rota.sched.store.user_writes import Patience, Write, WriteFailed, execute, execute_each
lazy from psycopg.pq.abc import PGresult

COMMIT_LOCK = 0x726F_7461_7772_6974
"""The advisory lock with which groups commit one at a time for a while, after a conflict: `rotawrit` in ASCII."""
_OWN = {
    **dict.fromkeys(("enable_seqscan", "enable_hashjoin", "enable_mergejoin", "enable_bitmapscan", "jit"), "off"),
    "plan_cache_mode": "force_generic_plan",
}
"""The planner settings for the statement that completes the runs, as on Rota's own connections."""
_TO_USERS = "; ".join(f"set local {name} to default" for name in _OWN)
_KEPT = (
    *("role", "lock_timeout", "statement_timeout", "idle_in_transaction_session_timeout", "synchronous_commit"),
    "client_min_messages",
    *RESTORED,
)
"""The settings to restore between two runs, because RESET ALL skips them or clears values that the group needs."""
_ROTAS = ",".join(FUNCTIONS)
"""The names of Rota's functions. A pattern would cost each group more time than its queries.

The schema alone does not identify them, because a role named `rota` creates its own functions there, too.
"""
_SESSION = f"""select {", ".join(f"current_setting('{name}')" for name in _KEPT)} where exists (
    select from pg_proc where oid >= 16384 and prolang not in (12, 13)
      and not (pronamespace = 'rota'::regnamespace and proname = any('{{{_ROTAS}}}'::name[])))"""
"""Returns the values of _KEPT, but only if the database has user-defined functions.

A run's writes could call such a function, and so change the session for the next run of the group.

Postgres's own objects have OIDs below 16384. The languages 12 and 13 are `internal` and `c`.
"""
_RESET, _DISCARD = (SqlText(text, (text,), ()) for text in ("reset all", "discard temp"))
_PIECES = tuple(f"""select {", ".join(f"set_config('{name}', ?, true)" for name in _KEPT)}""".split("?"))
_RESTORE = SqlText("select set_config(...)", _PIECES, _KEPT)


def before_completion(patience: Patience) -> str:
    """Returns the statements that begin a group's transaction.

    Their idle timeout lets Postgres end the transaction of a frozen worker. Otherwise its runs would stay locked, and
    no scheduler could recover them.
    """
    settings = [f"set local {name} = {value}" for name, value in _OWN.items()]
    settings.append(f"set local idle_in_transaction_session_timeout = {IDLE_SECONDS * 1000}")
    if patience.commit_lock is not None:
        settings += [
            f"set local lock_timeout = {patience.commit_lock * 1000:.0f}",
            f"select pg_advisory_xact_lock({COMMIT_LOCK})",
        ]
    return "; ".join(settings)


def before_writes(patience: Patience) -> str:
    """The statements that give the writes the user's settings, except for the time limits."""
    settings = f"{_TO_USERS}; set local lock_timeout = {patience.lock * 1000:.0f}"
    limit = f"{patience.statement * 1000:.0f} ms"
    return f"""{settings}; select set_config('statement_timeout', '{limit}', true)
        where current_setting('statement_timeout')::interval not between '1 ms' and '{limit}'"""


def command(driver: Connection, statements: str) -> None:
    """Runs statements whose results do not matter, without the cost of a cursor."""
    if (last := driver.wait(driver.ask(statements.encode()))[-1]).status == ExecStatus.FATAL_ERROR:
        raise errors.error_from_result(last, encoding=driver.info.encoding)


def between_runs(connection: sa.Connection) -> list[Write]:
    """Returns the statements that restore the current session state between the writes of two runs.

    None are needed if the database has no user-defined functions.
    """
    driver: Any = connection.connection.driver_connection
    values = driver.execute(_SESSION).fetchone()
    return [Write(_RESET, ()), Write(_RESTORE, values), Write(_DISCARD, ())] if values else []


def execute_all(connection: sa.Connection, writes: Sequence[Write]) -> None:
    """Executes writes in order, with few round trips. Raises WriteFailed."""
    first = 0
    for kind, neighbours in groupby(writes, _kind):
        some = list(neighbours)
        if kind is SqlText:
            _pipeline(connection, some, first)
        elif kind is None or len(some) == 1:
            execute_each(connection, some, first)
        else:
            try:
                execute(connection, *some)
            except Exception as error:
                raise WriteFailed(None) from error
        first += len(some)


def _kind(write: Write) -> object:
    """Returns the key by which writes are batched.

    Consecutive writes with the same key are sent together, unless it is None.
    """
    if isinstance(write.statement, SqlText):
        return SqlText
    return (id(write.statement), *write.values) if write.repeatable and write.values else None


def _pipeline(connection: sa.Connection, writes: Sequence[Write], first: int) -> None:
    driver: Any = connection.connection.driver_connection
    adapt, bound = Transformer(driver), []
    for position, (statement, values, *_) in enumerate(writes, first):
        try:
            dumped = adapt.dump_sequence(values, [PyFormat.AUTO] * len(values))
        except Exception as error:  # noqa: BLE001 - a user's adapter may raise anything
            raise WriteFailed(position) from _wrapped(error, statement)
        bound.append((statement, adapt.types, adapt.formats, dumped))
    try:
        failed = _exchange(driver, bound)
    except BaseException as error:
        connection.invalidate()  # it is still in pipeline mode
        if isinstance(error, Exception):
            raise WriteFailed(None) from error
        raise
    finally:
        driver.heard()
    if failed is not None:
        index, result = failed
        raise WriteFailed(first + index) from _wrapped(errors.error_from_result(result), writes[index].statement)


def _exchange(driver: Connection, bound: Sequence[tuple[SqlText, Any, Any, Any]]) -> tuple[int, PGresult] | None:
    """Sends statements with their types, formats and values. Returns the index and the result of the first failure, if any."""
    server = driver.pgconn
    server.enter_pipeline_mode()
    asked, prepared, failed = [], None, None
    for index, (statement, types, formats, values) in enumerate(bound):
        if prepared != (statement, types):
            prepared = statement, types
            server.send_prepare(b"", statement.for_driver("numeric_dollar").encode(), types)
            asked.append(index)
        server.send_query_prepared(b"", values, formats)
        asked.append(index)
    server.pipeline_sync()
    for number, result in enumerate(_results(driver)):
        if result.status == ExecStatus.FATAL_ERROR and failed is None:
            failed = asked[min(number, len(asked) - 1)], result
    server.exit_pipeline_mode()
    return failed


def _results(driver: Connection) -> Iterator[PGresult]:
    server = driver.pgconn
    since = asked = time.monotonic()
    with Selector() as selector:
        selector.register(server.socket, selectors.EVENT_READ)
        while True:
            selector.modify(server.socket, selectors.EVENT_READ | (selectors.EVENT_WRITE if server.flush() else 0))
            while not server.is_busy():
                if (result := server.get_result()) is None:  # None ends the results of one statement
                    if server.status == psycopg.pq.ConnStatus.BAD:
                        raise psycopg.OperationalError("the server has closed the connection")
                elif result.status == ExecStatus.PIPELINE_SYNC:
                    return
                else:
                    yield result
            while not selector.select(POLL_SECONDS):
                asked = driver.still_waiting(since, asked)
            driver.heard()
            server.consume_input()


def _wrapped(error: Exception, statement: SqlText) -> BaseException:
    """The error as SQLAlchemy raises it in `ctx.transaction()`, so that a retry policy treats both alike."""
    wrapped: BaseException = sa.exc.DBAPIError.instance(statement.text, None, error, psycopg.Error)
    wrapped.__cause__ = error
    return wrapped
