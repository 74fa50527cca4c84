"""Finds out whether a connection through a proxy has a session of its own.

A connection is direct if the server's process has the id that the driver saw at the start. A pooler in transaction mode invents
that id, but so do a pooler in session mode and proxies such as Neon's. A second connection helps to tell them apart:

1. The two take turns to ask for their process. A pooler in transaction mode nearly always shows here, and nothing stays in its sessions.
2. The first one listens, and the second one notifies. A notification reaches an idle client only if the session is still its own.
   Some poolers pass on notifications themselves, so the session must also know of the LISTEN.

Any doubt counts as a pooler, which only costs speed.
"""

from __future__ import annotations

import secrets
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import psycopg
from psycopg import errors

if TYPE_CHECKING:
    from rota.sched.store.transaction import Work

_PROCESS = "select pg_backend_pid()"
_UNLISTEN_TRIES = 20


def process_of(connection: Any, before: str = "") -> Work[int]:
    """The id of the server's process that answers. `before` are statements that share its message, and so its session."""
    return int((yield from value_of(connection, f"{before}; {_PROCESS}")))


def value_of(connection: Any, statements: str) -> Work[Any]:
    """The first value of `result_of`."""
    return (yield from result_of(connection, statements)).get_value(0, 0)


def result_of(connection: Any, statements: str) -> Work[Any]:
    """Runs statements that commit at once, and returns the result of the last one."""
    last = (yield connection.wait(connection.ask(statements.encode())))[-1]
    if last.error_message:
        raise errors.error_from_result(last)
    return last


def keeps_its_session(connection: Any, process: int, other: Any) -> Work[bool]:
    """Whether `process` serves only `connection`. The deadline of `other` ends the trial, and the caller closes that connection."""
    if (yield from process_of(connection)) != process:
        return False
    others = set[int | None]()
    for turns in (2, 1, 1):
        for _ in range(turns):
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


def _hears(connection: Any, other: Any, channel: str) -> Work[bool]:
    yield from process_of(other, f"notify {channel}")
    deadline, connection.deadline = connection.deadline, other.deadline
    try:
        yield connection.wait(connection.notified(channel))
    finally:
        connection.deadline = deadline
    return True


def _tried(work: Work[Any]) -> Work[Any]:
    """The result, or None after an error or at the deadline."""
    with suppress(psycopg.Error, OSError):
        return (yield from work)
    return None
