"""The only statements that move a run to `history` or to `dead`. `Run.ended` does that for the SQL store.

Each function returns an INSERT for a statement that has just deleted the rows. `rows` is its FROM clause, and the other
arguments are SQL over these rows.
"""

from collections.abc import Mapping, Sequence

from rota.sched.store.postgres.fragments.columns import COPIED, COPIED_TO_HISTORY, columns
from rota.sched.store.postgres.fragments.conditions import ASLEEP

_ATTEMPTS = ("attempt", "losses", "fence", "owner", "due_at", "claimed_at", "begun_at", "lineage", "backfill")
HISTORY_COLUMNS = ("job_id", "scheduled_for", *COPIED_TO_HISTORY, *_ATTEMPTS, "errors")
"""The columns that `history` copies from a run."""
DEAD_COLUMNS = ("job_id", "scheduled_for", *COPIED, *_ATTEMPTS, "part", "catchup", "missed", "limit_group", "errors")
"""The columns that `dead` copies from a run. A redrive needs them to restore it."""


def to_history(rows: str, outcome: str, reason: str, **values: str) -> str:
    """Ends runs, or discards dead ones. `values` replace or add columns."""
    return _end("history", HISTORY_COLUMNS, rows, {"outcome": outcome, "reason": reason, **values})


def cancelled_to_history(rows: str, reason: str) -> str:
    """Ends runs that may be asleep. These may have a wake-up time as their due time, so they get that of their latest claim."""
    return to_history(rows, "'cancelled'", reason, due_at=f"case when {ASLEEP} then claimed_at else due_at end")


def ticks_to_history(rows: str, outcome: str, reason: str, *, tick: str, due: str) -> str:
    """Ends ticks that never had a run. `rows` names their jobs `j`."""
    values = {name: f"j.{name}" for name in COPIED_TO_HISTORY} | {"job_id": "j.id", "scheduled_for": tick}
    values |= {"outcome": outcome, "reason": reason, "attempt": "0", "losses": "0", "due_at": due}
    return _end("history", (), rows, values)


def to_dead(rows: str, reason: str, **values: str) -> str:
    """Makes runs dead. A tick can die twice, for example after a restore from a backup. The later death then replaces the earlier."""
    names = (*DEAD_COLUMNS, "died_at", "reason")
    return f"""{_end("dead", DEAD_COLUMNS, rows, {"reason": reason, **values})}
  on conflict (job_id, scheduled_for) do update set ({columns(names)}) = ({columns(names, "excluded")})"""


def _end(table: str, copied: Sequence[str], rows: str, values: Mapping[str, str]) -> str:
    values = {"died_at" if table == "dead" else "ended_at": "clock_timestamp()", **values}
    names = [*dict.fromkeys((*copied, *values))]
    return f"insert into rota.{table} ({columns(names)})\n  select {columns(names, **values)} from {rows}"
