"""Finds out whether a connection through a proxy has a session of its own.

A connection is direct if its backend has the process id that the driver received when it connected. A pooler in
transaction mode invents that id, but so do a pooler in session mode and proxies such as Neon's. A trial with a second
connection distinguishes the first case from the others:

1. The two connections query their process ids alternately. This nearly always exposes a pooler in transaction mode,
   and leaves no state in its sessions.
2. The first connection listens, and the second notifies. A notification reaches an idle client only if the client still
   has its session. Some poolers forward notifications themselves, so the session must also report the LISTEN.

In doubt, the connection counts as pooled, which only costs speed.
"""

import secrets
from contextlib import suppress
from typing import Any

import psycopg
from psycopg import errors
lazy from rota.sched.store.transaction import SyncOrAsync

_PROCESS = "select pg_backend_pid()"
_UNLISTEN_TRIES = 20


def process_of(connection: Any, before: str = "") -> SyncOrAsync[int]:
    """Returns the process id of the backend that answers.

    `before` has statements to run in the same message, and so in the same session.
    """
    return int((yield from value_of(connection, f"{before}; {_PROCESS}")))


def value_of(connection: Any, statements: str) -> SyncOrAsync[Any]:
    """The first value of `result_of`."""
    return (yield from result_of(connection, statements)).get_value(0, 0)


def result_of(connection: Any, statements: str) -> SyncOrAsync[Any]:
    """Runs statements that commit at once, and returns the result of the last one."""
    last = (yield connection.wait(connection.ask(statements.encode())))[-1]
    if last.error_message:
        raise errors.error_from_result(last)
    return last


def keeps_its_session(connection: Any, process: int, other: Any) -> SyncOrAsync[bool]:
    """Whether the backend `process` serves only `connection`.

    The trial ends at the deadline of `other`, a second connection, which the caller closes.
    """
    if (yield from process_of(connection)) != process:
        return False
    others = set[int | None]()
    for repeats in (2, 1, 1):
        for _ in range(repeats):
            others.add((yield from _tried(process_of(other))))
            if len(others) > 1 or others & {process, None}:
                return False
        if (yield from process_of(connection)) != process:
            return False
    channel = f"rota_trial_{secrets.token_hex(8)}"
    try:
        listener = yield from process_of(connection, f"listen {channel}")
    except psycopg.Error:  # a standby refuses it, and so do some poolers
        if connection.closed or connection.pgconn.transaction_status:
            raise
        return False
    heard = listener == process and (yield from _tried(_hears(connection, other, channel)))
    known = f"select count(*) from pg_listening_channels() c where c = '{channel}'"
    heard = heard and (yield from value_of(connection, known)) == b"1"
    for tries in range(_UNLISTEN_TRIES):  # a pooler may lend another session each time
        if (yield from process_of(connection, f"unlisten {channel}")) == listener:
            return bool(heard) and tries == 0
    return False


def _hears(connection: Any, other: Any, channel: str) -> SyncOrAsync[bool]:
    yield from process_of(other, f"notify {channel}")
    deadline, connection.deadline = connection.deadline, other.deadline
    try:
        yield connection.wait(connection.notified(channel))
    finally:
        connection.deadline = deadline
    return True


def _tried(code: SyncOrAsync[Any]) -> SyncOrAsync[Any]:
    """The result, or None after an error or at the deadline."""
    with suppress(psycopg.Error, OSError):
        return (yield from code)
    return None
