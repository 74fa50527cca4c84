"""Read the cost of Rota's statements from pg_stat_statements, by their names in the code.

pg_stat_statements replaces the constants in a statement. To find the name, this module does the same with the statements in
`rota.sched.store.postgres`. An unknown statement is named by its first words.
"""

import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from rota.sched.broker.postgres import statements as broker
from rota.sched.store.postgres.jobs import submit
from rota.sched.store.postgres.reading import lists
from rota.sched.store.postgres.runs import begin_and_end, claim
from rota.sched.store.postgres.schedules import fire_schedules
from rota.sched.store.postgres.upkeep import heartbeats, sweep_dead_nodes
lazy import psycopg

_MODULES = (fire_schedules, claim, begin_and_end, submit, sweep_dead_nodes, heartbeats, lists, broker)
_CONSTANT = re.compile(r"-?(%\(\w+\)[sb]|%s|\$\d+|'[^']*'|\b\d+(\.\d+)?\b|\b(null|true|false)\b)", re.IGNORECASE)
_EXTRACT = re.compile(r"extract\((\w+|\$\d+)(?=\s)")
_COUNTED = """
select query, calls, rows, total_exec_time, shared_blks_hit + shared_blks_read, wal_bytes, wal_records, wal_fpi
from pg_stat_statements s join pg_database d on d.oid = s.dbid
where d.datname = current_database() and query not like '%%pg_stat_statements%%' and toplevel
"""
_COUNTS = "select count(*)::int from (select from rota."
FRAME = "begin, set, commit"
"""The name for all statements that begin, configure or end a transaction."""
SWEEP = ("take_duty", "lost", "requeue", "cancel", "poison", "expire", "again")
"""The statements of a sweep, by name."""
BROKERS = ("publish", "hand", "take", "announce", "pass_on", "give_back", "depths")
"""The frequent statements of the broker in the store."""


class Counted(NamedTuple):
    """The totals for all calls of a statement, or of several statements."""

    calls: int = 0
    rows: int = 0
    ms: float = 0.0
    """Execution time on the server in milliseconds."""
    buffers: int = 0
    """Shared buffers that were hit or read."""
    wal_bytes: int = 0
    wal_records: int = 0
    wal_full_pages: int = 0

    def __add__(self, other: object) -> Counted:
        """Return the sums."""
        assert isinstance(other, Counted)
        return Counted._make(a + b for a, b in zip(self, other, strict=True))

    def __sub__(self, other: Counted) -> Counted:
        """Return the differences."""
        return Counted._make(a - b for a, b in zip(self, other, strict=True))


def names() -> dict[str, str]:
    """Return the name of each statement of Rota, by its text without constants."""
    found = {
        _reduced(text): name.lower()
        for module in _MODULES
        for name, text in vars(module).items()
        if name.isupper() and isinstance(text, str)
    }
    return found | {_reduced(claim.claim_text(limits=limits)): "claim" for limits in (False, True)}


class Statements:
    """The counters of one database."""

    def __init__(self, db: psycopg.Connection) -> None:
        self._db = db
        self._names = names()
        db.execute("create extension if not exists pg_stat_statements")

    def reset(self) -> None:
        """Reset all counters."""
        self._db.execute("select pg_stat_statements_reset()")

    def read(self) -> dict[str, Counted]:
        """Return the totals since the last reset, by name."""
        found: dict[str, Counted] = {}
        for text, calls, rows, ms, *rest in self._db.execute(_COUNTED):
            name = self._name(text)
            found[name] = found.get(name, Counted()) + Counted(calls, rows, ms, *map(int, rest))
        return found

    def _name(self, text: str) -> str:
        if text.split(maxsplit=1)[0].lower() in {"begin", "set", "commit", "rollback"}:
            return FRAME
        if submit.INSERT in text:
            return "submit"
        return self._names.get(_reduced(text)) or " ".join(text.split())[:60]


def total(found: Mapping[str, Counted], names: Iterable[str]) -> Counted:
    """Return the totals of several statements."""
    return sum((found.get(name, Counted()) for name in names), Counted())


def since(before: Mapping[str, Counted], after: Mapping[str, Counted]) -> dict[str, Counted]:
    """Return the differences between two readings."""
    return {name: counted - before.get(name, Counted()) for name, counted in after.items()}


def of_status(found: Mapping[str, Counted]) -> Counted:
    """Return the totals of all statements of `rota status`. `calls` is the number of times that it was called."""
    names = [name for name in found if name.startswith(("status_", _COUNTS))]
    return total(found, names)._replace(calls=found.get("status_runs", Counted()).calls)


def _reduced(text: str) -> str:
    """Remove constants and white space. pg_stat_statements also treats the field of `extract` as a constant."""
    without = _CONSTANT.sub("?", _EXTRACT.sub("extract('x'", text.replace("%%", "%")))
    return re.sub(r"\s+", "", without).lower()
