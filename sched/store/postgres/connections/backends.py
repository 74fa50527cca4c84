"""Queries the state of a Postgres server's backends for the watchdog (`rota.sched.watchdog`).

The watchdog needs that state to distinguish a slow statement from a dead connection.

A backend is the server's process for a session. It counts as working unless it is waiting for its client. A role may
see and terminate its own backends, so this needs no privilege.

One address can lead to several servers, which use the same process ids. So each query first compares the time at which
the server started.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import closing
from decimal import Decimal
from typing import Any, Literal, NamedTuple

import psycopg
from psycopg import errors
from rota.sched.base.errors import Unreachable
from rota.sched.watchdog import ANSWER_SECONDS, NO_ANSWER, unproven
lazy from psycopg.pq.abc import PGresult

_STARTED = "extract(epoch from pg_postmaster_start_time())"
IDENTIFY = f"select pg_backend_pid(), {_STARTED}, extract(epoch from clock_timestamp())"
_OWN_ROLE = "set local role none"
"""Switches to the login role. Under another role, Postgres would hide the login role's sessions."""
_UNPROVEN = {
    b"other": "another server answers at its address",
    b"replaced": "the server has restarted, or its standby has taken over",
    b"shared": "a pooler shares its sessions between clients",
}

Holding = Literal["direct", "lent", "proxied", "shared"]


class Backend(NamedTuple):
    """The backend of a connection. Its times are those of the server, in seconds since 1970.

    server: when the server started.
    known_at: a time at which the connection had this backend. A later backend may reuse the process id.
    holding: for how long the backend is known to belong to the connection.
        direct: until the backend ends.
        lent: until the end of the transaction in which a pooler or proxy has lent it.
        proxied: until the proxy loses the connection, which Rota cannot see. So Rota never ends such a backend.
        shared: not at all, because a pooler may use another backend for the next statement.
    """

    process: int
    server: Decimal
    known_at: Decimal
    holding: Holding

    @classmethod
    def of(cls, identified: PGresult, holding: Holding) -> Backend:
        """Reads the result of IDENTIFY."""
        process, server, known_at = (Decimal((identified.get_value(0, n) or b"").decode()) for n in range(3))
        return cls(int(process), server, known_at, holding)

    @property
    def row(self) -> str:
        """SQL for its row of pg_stat_activity. The last condition is null if the server hides the start time.

        A pooler may have given the backend to this very query.
        """
        start = "xact_start" if self.holding == "lent" else "backend_start"
        same = f"extract(epoch from {start}) <= {self.known_at:f}"
        return f"from pg_stat_activity where pid = nullif({self.process:d}, pg_backend_pid()) and usename = session_user and ({same})"

    def on_its_server(self, condition: str) -> str:
        """SQL that evaluates a condition only on the backend's server. Elsewhere, it returns a key of `_UNPROVEN`.

        A promoted standby has replayed transactions from the time of the backend's server.
        """
        if self.holding == "shared":
            return "'shared'"
        return f"""case when {_STARTED} = {self.server:f} then ({condition})::text
          when pg_is_in_recovery() then 'other' when {_STARTED} > {self.known_at:f} then 'replaced'
          when extract(epoch from pg_last_xact_replay_timestamp()) > {self.server:f} then 'replaced' else 'other' end"""


class Backends:
    """The backends at one address.

    dial: opens a connection to that address.
    borrow: sends statements on an idle connection of this process. Returns None if there is none.
    """

    def __init__(self, dial: Callable[[], Any], borrow: Callable[[bytes], list[PGresult] | None]) -> None:
        self._dial, self._borrow = dial, borrow

    def working(self, sessions: Sequence[Backend | None]) -> list[bool | Unreachable]:
        """Returns for each backend whether it is working.

        None stands for a connection that is only asking for its backend, and counts as not working. It cannot be
        waiting in this pooler's queue, because this query was sent after it, and has got an answer. If it waits at
        another pooler, a cut costs only its place in that queue: its transaction has not begun.
        """
        busy = "is not false and coalesce(wait_event, '') not in ('ClientRead', 'ClientWrite')"
        return self._ask(
            [each.on_its_server(f"exists (select {each.row} {busy})") if each else "'false'" for each in sessions]
        )

    def end(self, session: Backend) -> None:
        if session.holding != "proxied":
            (answer,) = self._ask([session.on_its_server(f"select count(pg_terminate_backend(pid)) > 0 {session.row}")])
            if isinstance(answer, Unreachable):
                raise answer

    def _ask(self, values: list[str]) -> list[bool | Unreachable]:
        """Evaluates SQL on a new connection. If that cannot log in or reaches another server, this tries an open one."""
        message = f"{_OWN_ROLE}; select unnest(array[{', '.join(values)}])".encode()
        try:
            try:
                connection = self._dial()
            except psycopg.OperationalError:
                if (results := self._borrow(message)) is None:
                    raise
                return _answers(results)
            with closing(connection):
                connection.deadline = time.monotonic() + ANSWER_SECONDS
                answers = _answers(connection.wait(connection.ask(message)))
            if all(isinstance(each, bool) for each in answers) or (results := self._borrow(message)) is None:
                return answers
            return [old if isinstance(old, bool) else new for old, new in zip(answers, _answers(results), strict=True)]
        except (psycopg.Error, OSError) as error:
            why = str(error).strip().partition("\n")[0] or "no answer in time"
            raise unproven(why, gone=bool(NO_ANSWER.search(why))) from error


def _answers(results: list[PGresult]) -> list[bool | Unreachable]:
    if (result := results[-1]).error_message:
        raise errors.error_from_result(result)
    words = [result.get_value(row, 0) for row in range(result.ntuples)]
    return [
        unproven(_UNPROVEN[word], gone=word == b"replaced") if word in _UNPROVEN else word == b"true" for word in words
    ]
