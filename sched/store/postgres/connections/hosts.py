"""Chooses among the hosts in a store's URL, and follows a failover. Rota opens all its connections here.

With several hosts, a new connection goes to the first host that accepts writes. The host that last did so is tried
first.

Silence alone does not show that a server is gone, because a statement may be slow. So after a connection has waited for
a while, a thread tries all hosts (`Hosts.survey`). If another host accepts writes and the connection's host does not,
the process drops its connections to the latter. If both accept writes, the process leaves the host with the older
timeline. That host is a former primary which does not know of the promotion, and whose commits wait for a standby.
"""

import logging
import math
import os
import re
import threading
import time
from contextlib import closing
from functools import partial
from typing import Any
from urllib.parse import unquote
from weakref import WeakSet

import psycopg
from psycopg import errors, pq, sql
from psycopg.conninfo import conninfo_to_dict
from rota.sched.base.sockets import Borrowed
from rota.sched.store.postgres.connections.backends import IDENTIFY, Backend, Backends
from rota.sched.store.postgres.connections.driver_connections import AsyncConnection, Connection
from rota.sched.store.postgres.connections.own_session import keeps_its_session, process_of, result_of
from rota.sched.store.transaction import SyncOrAsync, run_now
from rota.sched.watchdog import Watch
lazy from psycopg.pq.abc import PGresult

log = logging.getLogger(__name__)

CONNECT_SECONDS = 10
NEXT_HOST_SECONDS = 3
"""The default `connect_timeout` for each of several hosts."""
SURVEY_SECONDS = 0.5
"""The shortest pause between two surveys."""
TRIAL_SECONDS = 3.0
"""The time limit for testing whether a connection through a proxy has a session of its own (`own_session.py`)."""
POOLED_SECONDS = 60.0
"""If that test fails, further connections to the host count as pooled for this long, without a test of their own."""
_DEAD_PEERS = {"keepalives_idle": 10, "keepalives_interval": 5, "keepalives_count": 3}
"""This lacks `tcp_user_timeout`, which also drops a healthy connection whose server reads nothing while it waits for a lock."""
_PLACE = ("host", "hostaddr", "port")
_TIMELINE = "select ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint"
_NO_PRIMARY = -1
_ROLE = re.compile(r"(?:^|\s)-c\s*role=((?:\\.|\S)+)")


class Hosts:
    """The servers that a URL names.

    Threads can share it. Raises ValueError if the hosts, ports or timeout are invalid.
    """

    def __init__(self, url: str) -> None:
        self.given = given = dict[str, Any](conninfo_to_dict(url))
        self.places = _places(given)
        self.several = len(self.places) > 1
        self._options: dict[str, Any] = _DEAD_PEERS | given | {"client_encoding": "UTF8"}
        self._role = _take_role(self._options)
        if self.several and given.get("target_session_attrs", "any") == "any":
            self._options["target_session_attrs"] = "read-write"
        wanted = self._options.get("target_session_attrs")
        self._follows = self.several and wanted in {"read-write", "primary"}
        self._writes = wanted == "read-write"
        self._seconds = _timeout(given, NEXT_HOST_SECONDS if self.several else CONNECT_SECONDS)
        self._first = 0
        self._left = [-math.inf] * len(self.places)
        """For each host, when the last survey began that found a better host.

        Connections opened before then are dropped.
        """
        self._surveyor: threading.Thread | None = None
        self._surveyed = -math.inf
        self._pooled_until = [-math.inf] * len(self.places)
        self.pooled = False
        """Whether the latest connection may share its session with other clients of a pooler."""
        self.lenders = WeakSet[Any]()
        """Each `PostgresConnection` that the watchdog can borrow while it is idle, if a new one is of no use.

        The watchdog is a thread that asks the server whether a silent connection is still alive.
        """
        self._backends: dict[tuple[str, str, int], Backends] = {}
        tcp_ms = _number(given.get("tcp_user_timeout"), "tcp_user_timeout", "milliseconds")
        self._longest_timeout = max(self._seconds, tcp_ms / 1000)

    def connect(
        self, kind: type[Connection | AsyncConnection], purpose: str, deadline: float = math.inf, **options: Any
    ) -> SyncOrAsync[Any]:
        """Opens a connection, named after its purpose in pg_stat_activity. No further host is tried after `deadline`."""
        failures: dict[int, psycopg.OperationalError] = {}
        first, count = self._first, len(self.places)
        for host in ((first + step) % count for step in range(count)):
            began = time.monotonic()
            if failures and began > deadline:
                self._first = host
                break
            try:
                connection = yield from self._dial(kind, host, purpose, deadline, watched=True, **options)
            except psycopg.OperationalError as error:
                if not self.several:
                    raise
                failures[host] = error
                continue
            self._first = host
            if self._follows:
                connection.is_left, connection.suspect = partial(self._is_left, host, began), self.suspect
                if failures:
                    self.suspect()  # older connections may still be on a host that has failed
            return connection
        late = all(isinstance(error, errors.ConnectionTimeout) for error in failures.values())
        reasons = ", ".join(f"{self._name(host)} ({_reason(error)})" for host, error in sorted(failures.items()))
        raise (errors.ConnectionTimeout if late else psycopg.OperationalError)(f"no host can be used: {reasons}")

    def examine(self, connection: Any) -> SyncOrAsync[None]:
        """Tests whether a new connection may share its session, and if so turns prepared statements off.

        Other code recognizes a pooled connection by `prepare_threshold is None`. Each connection through a proxy is
        tested again, because a pooler may replace the proxy at any time.
        """
        backend = Backend.of((yield from result_of(connection, IDENTIFY)), "direct")
        connection.proxied = backend.process != connection.info.backend_pid
        self.pooled = pooled = connection.proxied and not (yield from self._owns_session(connection, backend.process))
        if pooled:
            connection.prepare_threshold, connection.backend = None, backend._replace(holding="shared")
        else:
            connection.backend = backend._replace(holding="proxied") if connection.proxied else backend
            connection.watch.session = connection.backend

    def _owns_session(self, connection: Any, process: int) -> SyncOrAsync[bool]:
        if time.monotonic() < self._pooled_until[connection.host]:
            return False
        if not (yield from self._try_session(connection, process)):
            self._pooled_until[connection.host] = time.monotonic() + POOLED_SECONDS
            return False
        if connection.role:
            yield from process_of(connection, f"set role {connection.role}")
        return True

    def _try_session(self, connection: Any, process: int) -> SyncOrAsync[bool]:
        now = time.monotonic()
        deadline = now + min(TRIAL_SECONDS, (connection.deadline - now) / 2)
        try:
            other = yield from self._dial(type(connection), connection.host, "trial", deadline, role=False)
        except psycopg.OperationalError:
            return False
        try:
            other.deadline = deadline
            return (yield from keeps_its_session(connection, process, other))
        finally:
            other.pgconn.finish()

    def suspect(self) -> None:
        """Starts a survey, unless one is under way or has just ended. Does not wait for it."""
        if not self._follows or time.monotonic() < self._surveyed + SURVEY_SECONDS:
            return
        if self._surveyor is None or not self._surveyor.is_alive():
            self._surveyed = time.monotonic()
            self._surveyor = surveyor = threading.Thread(target=self._survey, name="survey of hosts", daemon=True)
            surveyor.start()

    def survey(self) -> None:
        """Tries all hosts now, and waits for the result."""
        if self._follows:
            self._survey()

    def _dial(  # noqa: PLR0913 - most are optional
        self,
        kind: type[Connection | AsyncConnection],
        host: int,
        purpose: str,
        deadline: float,
        *,
        role: bool = True,
        watched: bool = False,
        place: dict[str, Any] | None = None,
        **options: Any,
    ) -> SyncOrAsync[Any]:
        seconds = int(max(1, min(self._seconds, deadline - time.monotonic())))
        own: dict[str, Any] = {"application_name": f"rota {purpose}", "connect_timeout": seconds}
        merged: dict[str, Any] = self._options | (place or self.places[host]) | own | options
        connection = yield kind.connect(**merged)
        connection.host, connection.watch = host, self._watch(connection, host, purpose) if watched else None
        if role and self._role is not None:
            connection.role = sql.Literal(self._role).as_string(connection)
            connection.deadline = deadline if watched else time.monotonic() + seconds
            try:
                yield from result_of(connection, connection.session_role())
            except psycopg.Error as error:
                yield connection.close()
                raise psycopg.OperationalError(str(error) or "no answer in time") from error
        return connection

    def _watch(self, connection: Any, host: int, purpose: str) -> Watch:
        """A host's name can have several addresses, so the checks go to the address that the connection has reached."""
        address = (connection.info.host, connection.info.hostaddr, connection.info.port)
        backends = Backends(partial(self._dial_for_check, host, address), partial(self._borrow, host))
        watch = Watch(f"connection 'rota {purpose}' to the store", self._backends.setdefault(address, backends))
        watch.socket, watch.timeout = Borrowed(fileno=connection.fileno()), self._longest_timeout
        return watch

    def _dial_for_check(self, host: int, address: tuple[str, str, int]) -> Any:
        """Opens a connection for the watchdog.

        It need not accept writes, because a former primary still knows its sessions.
        """
        options = dict(zip(_PLACE, address, strict=True), target_session_attrs="any")
        return run_now(self._dial(Connection, host, "check", math.inf, role=False, place=options))

    def _borrow(self, host: int, statements: bytes) -> list[PGresult] | None:
        return next(filter(None, (lender.lend(host, statements) for lender in list(self.lenders))), None)

    def _is_left(self, host: int, opened: float, connection: psycopg.BaseConnection[Any]) -> bool:
        if self._left[host] > opened:
            return True
        return self._writes and connection.pgconn.parameter_status(b"default_transaction_read_only") == b"on"

    def _survey(self) -> None:
        began = time.monotonic()
        timelines = [self._timeline(host) for host in range(len(self.places))]
        ranks = [0 if timeline is None else timeline for timeline in timelines]
        best = ranks.index(max(ranks))
        for host, timeline in enumerate(timelines):
            if timeline is not None and timeline < ranks[best]:
                self._left[host] = began
                if host == self._first:
                    log.warning("leaving %s, because the store's primary is %s", self._name(host), self._name(best))
                    self._first = best
        self._surveyed = time.monotonic()

    def _timeline(self, host: int) -> int | None:
        """Returns the number of a host's timeline, which each promotion raises.

        Returns _NO_PRIMARY if the host is unreachable or not a primary, and None if the query for the timeline fails.
        """
        try:
            connection = run_now(self._dial(Connection, host, "survey", math.inf, autocommit=True))
        except psycopg.Error:
            return _NO_PRIMARY
        with closing(connection):
            connection.deadline = time.monotonic() + self._seconds
            try:
                return int(connection.execute(_TIMELINE).fetchone()[0])
            except psycopg.Error:
                return None

    def _name(self, host: int) -> str:
        place = self.places[host]
        return f"{place.get('host') or place.get('hostaddr') or 'localhost'}:{place.get('port') or 5432}"


def _take_role(options: dict[str, Any]) -> str | None:
    """Removes `-c role=NAME` from the options, and returns the role.

    PgBouncer refuses that option at the start of a connection, but Django's `assume_role` needs it.
    """
    if not (found := _ROLE.search(given := options.get("options", ""))):
        return None
    if rest := _ROLE.sub("", given).strip():
        options["options"] = rest
    else:
        del options["options"]
    return re.sub(r"\\(.)", r"\1", found[1])


def _places(given: dict[str, Any]) -> list[dict[str, str]]:
    """The host, address and port of each server. As in libpq, a single port counts for all hosts."""
    lists = {name: str(given[name]).split(",") for name in _PLACE if name in given}
    count = max(len(lists.get("host", [""])), len(lists.get("hostaddr", [""])))
    if not all(port == "" or (port.isdecimal() and 0 < int(port) < 65536) for port in lists.get("port", ())):
        raise ValueError("a port is not a number from 1 to 65535")
    if count == 1 and not lists.keys() & {"host", "hostaddr"}:
        return [{}]  # the environment or a service file names the hosts
    if len(lists.get("port", ())) == 1:
        lists["port"] *= count
    if any(len(values) != count for values in lists.values()):
        raise ValueError("its lists of hosts and ports differ in length: give one port, or one for each host")
    return [{name: values[host] for name, values in lists.items()} for host in range(count)]


def _timeout(given: dict[str, Any], default: int) -> float:
    """Returns the connect timeout for each host, in seconds.

    A value of 0 gives the default. libpq reads 0 as no limit, but a silent host would then keep Rota from ever trying
    the others.
    """
    seconds = _number(given.get("connect_timeout") or os.environ.get("PGCONNECT_TIMEOUT"), "connect_timeout", "seconds")
    return seconds if seconds > 0 else default


def _number(text: str | None, option: str, unit: str) -> int:
    try:
        return int(float(text or 0))
    except ValueError, OverflowError:
        raise ValueError(f"{option} is not a number of {unit}") from None


def _reason(error: Exception) -> str:
    return " ".join(str(error).partition("\n")[0].rpartition("failed: ")[2].split())


# The rest of this module translates the options of a Postgres URL for libpq. The URLs that hosting providers hand out
# can have options of asyncpg, Prisma and node-postgres.

MODES = ("disable", "allow", "prefer", "require", "verify-ca", "verify-full")
"""The values of `sslmode`, from weak to strong."""
_NAMED = {mode: mode for mode in MODES} | {"no-verify": "require", "required": "require"}
_TLS = {
    "sslmode": _NAMED,
    "ssl": _NAMED
    | {"true": "require", "1": "require", "false": "disable", "0": "disable"},  # libpq reads true like this
    "sslaccept": {"strict": "verify-full", "accept-invalid-certs": "require"},
}
"""The `sslmode` that each value of an option asks for."""
_FILES = {"sslca": "sslrootcert", "sslrootcert": "sslrootcert", "sslcert": "sslcert", "sslkey": "sslkey"}
_WITH_PORT = re.compile(r"([\w.-]+)(?::|%3[Aa])(\d+)")
_OF_OTHER_POOLS = {
    "pgbouncer",
    "connectionlimit",
    "pooltimeout",
    "statementcachesize",
    "preparedstatementcachesize",
    "supa",
}
"""Options for the connection pools of other clients, which Rota ignores.

It sizes its own pools, and detects a pooler.
"""


def for_libpq(url: str) -> str:
    """Returns a URL that has only libpq's options. Raises ValueError, which names the option, if one has no equivalent."""
    base, _, query = url.partition("?")
    known = {option.keyword.decode() for option in pq.Conninfo.get_defaults()} | {"requiressl"}
    kept, modes = [], {}
    for pair in filter(None, query.split("&")):
        name, _, value = map(unquote, pair.partition("="))
        folded = re.sub("[_-]", "", name).lower()
        if folded in _TLS:
            modes[f"{name}={value}"] = _mode(folded, name, value)
        elif folded in _FILES:
            kept.append(f"{_FILES[folded]}={pair.partition('=')[2]}")
        elif name in known:
            kept.append(pair)
        elif folded in {"schema", "currentschema", "searchpath"}:
            if value != "public":
                raise ValueError(
                    f"the option {name} has no effect, because Rota always uses the schema rota: leave it out. To set the "
                    "schema for your handlers' SQL, write options=-csearch_path%3DNAME"
                )
        elif folded not in _OF_OTHER_POOLS:
            raise ValueError(f"Postgres has no connection option {name!r}: leave it out, or use libpq's name for it")
    kept = _with_joined_hosts(kept)
    if modes:
        strongest = max(modes.values(), key=MODES.index)
        if strongest != "disable" and "disable" in modes.values():
            raise ValueError(f"its options {' and '.join(modes)} contradict each other: keep one")
        kept.append(f"sslmode={strongest}")
    return f"{base}?{'&'.join(kept)}" if kept else base


def _with_joined_hosts(pairs: list[str]) -> list[str]:
    """SQLAlchemy writes `host=A:1&host=B:2` for libpq's `host=A,B&port=1,2`. libpq would keep only the last one."""
    hosts = [pair.removeprefix("host=") for pair in pairs if pair.startswith("host=")]
    if not any(with_ports := [_WITH_PORT.fullmatch(host) for host in hosts]):
        return pairs if len(hosts) < 2 else [*pairs, f"host={','.join(hosts)}"]
    port = next((pair.removeprefix("port=") for pair in pairs if pair.startswith("port=")), "5432")
    names, ports = zip(
        *(found.groups() if found else (host, port) for host, found in zip(hosts, with_ports, strict=True)), strict=True
    )
    return [*pairs, f"host={','.join(names)}", f"port={','.join(ports)}"]


def _mode(option: str, name: str, value: str) -> str:
    try:
        return _TLS[option][value.lower().replace("_", "-")]
    except KeyError:
        raise ValueError(f"{name}={value} is unknown: write sslmode=MODE, with one of {', '.join(MODES)}") from None
