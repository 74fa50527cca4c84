"""Queries the state of a Postgres server's backends for the watchdog (`rota.sched.watchdog`).

The watchdog needs that state to distinguish a slow statement from a dead connection.

A backend is the server's process for a session. It counts as working unless it is waiting for its client. A role may
see and terminate its own backends, so this needs no privilege. Behind a pooler in transaction mode, a backend belongs
to a client only for one transaction.
"""

from __future__ import annotations

import time
from contextlib import closing
from typing import TYPE_CHECKING, Any, NamedTuple

import psycopg
from psycopg import errors
from rota.sched.base.errors import Unreachable
from rota.sched.watchdog import ANSWER_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from psycopg.pq.abc import PGresult

IDENTIFY = "select pg_backend_pid(), extract(epoch from clock_timestamp())"
_OWN_ROLE = "set local role none"
"""Switches to the login role. Under another role, Postgres would hide the login role's sessions."""


class Backend(NamedTuple):
    """The backend of a connection.

    known_at: a server time at which the connection had this backend, in seconds since 1970. A later backend may reuse
        the process id.
    lent: a pooler has lent the backend for one transaction.
    """

    process: int
    known_at: float
    lent: bool = False

    @classmethod
    def of(cls, identified: PGresult, *, lent: bool = False) -> Backend:
        """Reads the result of IDENTIFY."""
        process, known_at = (identified.get_value(0, column) or b"" for column in (0, 1))
        return cls(int(process), float(known_at), lent)

    @property
    def is_same(self) -> str:
        """A SQL condition on pg_stat_activity that excludes a later user of the same process id.

        It is null if the server hides the start time.
        """
        return f"extract(epoch from {'xact_start' if self.lent else 'backend_start'}) <= {self.known_at + 0.001:f}"


class Backends:
    """The backends of one server.

    dial: opens a connection by a deadline.
    borrow: sends statements on an idle connection of this process, for a server that refuses a new one. Returns None if there is none.
    """

    def __init__(self, dial: Callable[[float], Any], borrow: Callable[[bytes], list[PGresult] | None]) -> None:
        self._dial, self._borrow = dial, borrow

    def working(self, sessions: Sequence[Backend | None]) -> list[bool]:
        """Returns for each backend whether it is working.

        None stands for a connection whose backend is not known yet, and counts as not working. Such a connection cannot
        just be waiting in a pooler's queue: this query was sent after it, and has got an answer.
        """
        tests = [
            f"""exists (select from pg_stat_activity where pid = {each.process:d} and ({each.is_same}) is not false
              and coalesce(wait_event, '') not in ('ClientRead', 'ClientWrite'))"""
            if each
            else "false"
            for each in sessions
        ]
        result = self._ask(f"select unnest(array[{', '.join(tests)}])")
        return [result.get_value(row, 0) == b"t" for row in range(result.ntuples)]

    def end(self, session: Backend) -> None:
        own = f"pid = {session.process:d} and {session.is_same} and usename = session_user"
        self._ask(f"select pg_terminate_backend(pid) from pg_stat_activity where {own}")

    def _ask(self, statement: str) -> PGresult:
        message = f"{_OWN_ROLE}; {statement}".encode()
        try:
            result = self._send(message)[-1]
            if result.error_message:
                raise errors.error_from_result(result)
        except (psycopg.Error, OSError) as error:
            unreachable = Unreachable(str(error).strip().partition("\n")[0] or "no answer in time")
            unreachable.late = isinstance(error, errors.ConnectionTimeout)
            raise unreachable from error
        return result

    def _send(self, message: bytes) -> list[PGresult]:
        try:
            connection = self._dial(time.monotonic() + ANSWER_SECONDS)
        except psycopg.OperationalError as error:
            if isinstance(error, errors.ConnectionTimeout) or (results := self._borrow(message)) is None:
                raise
            return results
        with closing(connection):
            connection.deadline = time.monotonic() + ANSWER_SECONDS
            answer: list[PGresult] = connection.wait(connection.ask(message))
            return answer
