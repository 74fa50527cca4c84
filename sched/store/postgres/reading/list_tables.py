"""The tables of the lists: their columns, and the conditions of a filter."""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from rota.sched.model.attempts import NO_RESULT
from rota.sched.model.waits import WAITING
from rota.sched.store.postgres import pauses
from rota.sched.store.postgres.filters import ASKS, ERROR_TEXTS, ERRORS, conditions, parameters
from rota.sched.store.postgres.fragments.columns import CANCELLED_FOR, JOB_TO_RUN, brief, tick, whole_policy
from rota.sched.store.postgres.fragments.conditions import LAST_ACTIVE
from rota.sched.store.postgres.json_order import row_in_order
from rota.sched.store.postgres.upkeep.overdue import OVERDUE_JOB
from rota.sched.store.transaction import Queries, Query
from rota.sched.store.views import COLUMNS, Filter, Row, RowKind


class _List(NamedTuple):
    """A table as `find` reads it.

    at: the time that `since` and `until` compare.
    key: the column with the job's id.
    state, errors: SQL expressions for the filters of these names.
    paged: the order of pages. These columns identify a row, never change, and have an index.
    """

    table: str
    at: str
    order: str
    key: str = "job_id"
    state: str = "null"
    errors: str = ERRORS
    paged: tuple[str, ...] = ("job_id", "scheduled_for")


_JOBS = _List(
    "rota.job",
    at="created_at",
    order="next_run_at, waits_for desc",
    key="id",
    paged=("id",),
    state="case when paused or queue in (select name from rota.queue where queue.paused) then 'paused' else 'scheduled' end",
)
LINE = "(select job.*, position from (select job_id, position from rota.order_place where order_key = %(order_key)s) p join {} on id = job_id) job"
"""The jobs of one order key, with their positions in its line."""
HAS_NO_JOB = "(select true from rota.job j where j.id = run.job_id) is null"
WITH_PAUSED_RUNS = f"""(
  select id, {JOB_TO_RUN}, scheduled_for, next_run_at, created_at, paused,
    waits_for, version, name, schedule, runs_left, changes, needs from {{jobs}}
  union all (select distinct on (job_id) job_id, {JOB_TO_RUN}, scheduled_for,
    case run.waits_for when 'turn' then null when 'signal' then scheduled_for else coalesce(retry_at, due_at) end,
    scheduled_for, true,
    case when run.waits_for = 'turn' then 'turn' end, 1, null::text, null::jsonb, null::int, null::jsonb, null::text
  from {pauses.PAUSED_RUNS} where p.kind = 'run' and {HAS_NO_JOB}
  order by job_id desc, scheduled_for desc)) job"""
"""The table of jobs, and a row for each job that has left it and whose run is paused."""
IS_WAITING = f"waits_for in ({', '.join(map(repr, WAITING))}) and not paused"
JOB_STATES = {
    "scheduled": f"{_JOBS.state} = 'scheduled'",
    "paused": f"{_JOBS.state} = 'paused'",
    "waiting": IS_WAITING,
    "due": "not paused and waits_for is null and next_run_at <= now()",
}
"""The condition of each state by which a list selects jobs."""
LISTS = {
    "job": _JOBS,
    "schedule": _JOBS._replace(table="(select * from rota.job where schedule is not null) job"),
    "run": _List(
        "rota.run",
        at=LAST_ACTIVE,
        order="state = 'sleeping' or claimed_at > now(), claimed_at desc, scheduled_for desc",
        state="state",
        errors=ERROR_TEXTS,
    ),
    "dead": _List("rota.dead", at="died_at", order="died_at desc"),
    "history": _List(
        "rota.history",
        at="ended_at",
        order="ended_at desc",
        state="outcome",
        paged=("job_id", "ended_at", "scheduled_for"),
    ),
    "ended_schedule": _List(
        "rota.ended_schedule", at="ended_at", order="ended_at desc, job_id desc", paged=("ended_at", "job_id")
    ),
}

_EXPRESSIONS = {
    "id": "id::text",
    "dispatch": "coalesce(dispatch, 0)",
    "job_id": "job_id::text",
    "scheduled_for": tick("scheduled_for"),
    "unknown_since": tick("unknown_since"),
    "queue_paused": "coalesce((select q.paused from rota.queue q where q.name = x.queue), false)",
    "held": "waits_for is not distinct from 'limit'",
    "changes": "coalesce(changes, '[]')",
    "overdue": OVERDUE_JOB,
    "cancel_reason": f"coalesce(cancel_reason, {CANCELLED_FOR.format('x')})",
    "limits": "limit_group::jsonb",
    "progress": "(select report from rota.run_progress p where p.fence = x.fence)",
    "checkpoint_order": """case when checkpoint is not null then
        (select c.json_order from rota.run_checkpoint c where c.job_id = x.job_id and c.scheduled_for = x.scheduled_for) end""",
    "woken": "state = 'sleeping' and (retry_at <= clock_timestamp()) is true",
    "late_result": f"case when result = '{NO_RESULT}' then 'lost' end",
    "redrives": "case jsonb_typeof(lineage) when 'array' then jsonb_array_length(lineage) else 0 end",
}
"""SQL expressions for columns that need one. Columns whose names end with `_at` are times and are formatted, too."""


def pause_columns(column: Callable[[str], str]) -> dict[str, str]:
    """SQL for the fields of a list that describe a pause."""
    return {name: column(name) for name in ("paused_by", "paused_reason")} | {"paused_at": tick(column("paused_at"))}


def _pause_of_job(column: str) -> str:
    """SQL for a column of the pause of job `x`. That row can also stand for a run (`WITH_PAUSED_RUNS`)."""
    of_run = f"(select {pauses.of_run('r', column)} from (select x.id as job_id, x.scheduled_for) r)"
    has_row = "(select true from rota.job j where j.id = x.id)"
    return f"case when not x.paused then null when {has_row} then {pauses.of_job('x', column)} else {of_run} end"


def read(columns: Mapping[str, str], rest: str, params: Mapping[str, Any] | None = None) -> Queries[list[Row]]:
    rows = yield Query(f"select {', '.join(columns.values())} from {rest}", params)
    found = [dict(zip(columns, row, strict=True)) for row in rows]
    for row in found if "json_order" in columns else ():
        row_in_order(row)
    return found


def table_of(kind: RowKind, which: Filter) -> str:
    """The table that a list reads."""
    table = LISTS[kind].table
    if kind == "job" and which.state == "paused":
        return WITH_PAUSED_RUNS.format(jobs=table)
    return table


def values_of(which: Filter) -> dict[str, Any]:
    """The parameters of `tests_of`."""
    return parameters(which) | {name: getattr(which, name) for name in ("state", "tick", "jobs", "limit", "page")}


def tests_of(of: _List, which: Filter) -> str:
    """The conditions of a filter."""
    own = {"state": f"{of.state} = %(state)s", "tick": "scheduled_for = %(tick)s"}
    if of.key == "id" and which.state is not None:
        own["state"] = JOB_STATES[which.state]
    tests = [test for name, test in own.items() if getattr(which, name) is not None]
    tests += [ASKS] if which.asks else []
    return " and ".join([*conditions(which, of.at, of.key, of.errors), *tests]) or "true"


def columns_of(kind: RowKind, *, whole: bool = False) -> dict[str, str]:
    special = _EXPRESSIONS | {
        "policy": whole_policy("x", job=kind != "run"),
        "args": "args" if whole else brief("args"),
    }
    special |= pause_columns((lambda name: pauses.of_run("x", name)) if kind == "run" else _pause_of_job)
    names = COLUMNS[kind].split()
    names += ["json_order"] * ("args" in names)
    names += [f"{name}_order" for name in ("result", "checkpoint") if name in names]
    return {name: special.get(name, tick(name) if name.endswith("_at") else name) for name in names}
