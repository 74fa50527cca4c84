"""Chooses how a search walks through a list: which rows an index selects for it, and in which order it reads them.

If an index leaves only few rows, a search sorts them all in the order that suits people. Otherwise it follows an index.
"""

from typing import Any, NamedTuple

from rota.sched.base.ids import PARTITIONS
from rota.sched.store.common.search import NEVER
from rota.sched.store.postgres.fragments import array, quoted
from rota.sched.store.postgres.reading.list_tables import (
    JOB_COLUMNS,
    JOB_STATES,
    LINE,
    LISTS,
    WITH_PAUSED_RUNS,
    table_of,
)
from rota.sched.store.transaction import Query, Steps
from rota.sched.store.views import Filter, RowKind


class Walk(NamedTuple):
    """Rows in an order.

    name: the name of the order in a cursor.
    table: SQL for the rows.
    keys, forms: SQL for the parts of the sort key, and their forms as `read_cursor` takes them.
    covers: the filters that `table` has applied.
    by_window: an index finds the rows of a period by the first key, but does not return them in order.
    """

    name: str
    table: str
    keys: tuple[str, ...]
    forms: str
    descending: bool = True
    covers: tuple[str, ...] = ()
    by_window: bool = False


class Route(NamedTuple):
    """The walks that together have all rows of a list.

    if_few: the walk to take instead, if it has few rows.
    """

    walks: list[Walk]
    if_few: list[Walk]


_FOR_PEOPLE = {
    "job": Walk("all", "", (f"coalesce(next_run_at, '{NEVER}')", "id"), "ti", descending=False),
    "run": Walk(
        "all",
        "",
        ("(state <> 'sleeping' and claimed_at <= now())::int", "claimed_at", "scheduled_for", "job_id"),
        "ntti",
    ),
    "dead": Walk("all", "", ("died_at", "job_id", "scheduled_for"), "tit"),
    "history": Walk("all", "", ("ended_at", "job_id", "scheduled_for"), "tit"),
}
_BY_TENANT = {
    "job": Walk("tenant", "", ("id",), "i"),
    **dict.fromkeys(("run", "dead"), Walk("tenant", "", ("scheduled_for", "job_id"), "ti")),
    "history": Walk("tenant", "", ("scheduled_for", "job_id", "ended_at"), "tit"),
}
_AWAKE = ("waits_for is null", "waits_for = 'turn'")
_RUNS_IN_STATE = {
    "running": ("waits_for is null",),
    "waiting": _AWAKE,
    "retrying": _AWAKE,
    "held": ("waits_for = 'limit'", "waits_for = 'pause'", "waits_for = 'turn'"),
    "sleeping": ("waits_for = 'time'", "waits_for = 'signal'", *_AWAKE),
}
"""Conditions with an index, of which each run in a state meets one."""

_TIMED = "not paused and waits_for is null"
_ONCE = "schedule is null and not paused and next_run_at is not null"


def _distinct(columns: str, rows: str) -> str:
    """SQL for the distinct values of the first columns of an index. It reads one entry for each."""
    last = ", ".join(f"seen.{name}" for name in columns.split(", "))
    return f"""with recursive seen as (
  (select {columns} from {rows} order by {columns} limit 1)
  union all select next.* from seen, lateral (
    select {columns} from {rows} and ({columns}) > ({last}) order by {columns} limit 1) next)
select {columns} from seen"""


def tenants_in(table: str) -> str:
    """SQL for the tenants of a table, in the order of their names."""
    return _distinct("tenant", f"{table} where tenant is not null")


_LANES = _distinct("part, queue", f"rota.job where {_ONCE}")
_SCHEDULES_QUEUES = _distinct("queue", f"rota.job where schedule is not null and {_TIMED}")
_DEAD_QUEUES = _distinct("queue", "rota.dead where true")


def route(kind: RowKind, which: Filter, values: dict[str, Any]) -> Steps[Route]:
    """The ways to search a list. It adds their parameters to `values`."""
    base = "job" if kind == "schedule" else kind
    table, people = table_of(kind, which), _FOR_PEOPLE[base]
    if which.job is not None:
        return Route([people._replace(table=_where(table, f"{LISTS[kind].key} = %(job)s"), covers=("job",))], [])
    if kind == "job" and which.order_key is not None:
        return Route([Walk("line", LINE.format(table), ("position", "id"), "ni", False, ("order_key",))], [])
    if base == "job":
        walks = yield from _of_jobs(kind, which, values)
        whole = people._replace(
            table=_union(*(f"select * from {walk.table}" for walk in walks)), covers=walks[0].covers
        )
    elif kind == "run":
        states = _RUNS_IN_STATE.get(which.state or "", ("true",))
        whole = people._replace(table=_union(*(f"select * from rota.run where {each}" for each in states)))
        walks = [Walk("id", whole.table, ("job_id", "scheduled_for"), "it")]
    else:
        whole = yield from _of_ended(kind, which, values)
        walks = [whole._replace(name="time", by_window=True)]
    if which.tenant is None:
        return Route(walks, [whole])
    own = {"table": _where(table, "tenant = %(tenant)s"), "covers": ("tenant",)}
    return Route([_BY_TENANT[base]._replace(**own)], [people._replace(name="own", **own), whole])  # type: ignore[arg-type]


def _where(table: str, condition: str) -> str:
    return f"(select * from {table} where {condition}) x"


def _union(*selects: str) -> str:
    return f"({' union all '.join(selects)}) x"


def _of_ended(kind: RowKind, which: Filter, values: dict[str, Any]) -> Steps[Walk]:
    at = LISTS[kind].at
    period = [f"{at} >= %(since)s"] * bool(which.since) + [f"{at} <= %(until)s"] * bool(which.until) or ["true"]
    if kind == "history":
        return _FOR_PEOPLE[kind]._replace(table=_where("rota.history", " and ".join(period)), covers=("since", "until"))
    values["queues"] = quoted([which.queue] if which.queue else (name for (name,) in (yield Query(_DEAD_QUEUES))))
    table = _where("rota.dead", " and ".join(["queue = any(%(queues)s::text[])", *period]))
    return _FOR_PEOPLE[kind]._replace(table=table, covers=("since", "until", "queue"))


def _of_jobs(kind: RowKind, which: Filter, values: dict[str, Any]) -> Steps[list[Walk]]:
    """The jobs that wait only for their time, by due time. Then the paused and waiting ones, which have no index by time."""
    schedule = "schedule is not null" if kind == "schedule" else "true"
    own = f"{schedule} and queue = %(queue)s" if which.queue else schedule
    state = JOB_STATES.get(which.state or "", "true")
    if which.queue:
        queues = {which.queue}
    else:
        lanes = (yield Query(_LANES)) if kind == "job" else []
        queues = {row[-1] for row in (*lanes, *(yield Query(_SCHEDULES_QUEUES)))}
    if which.state in {"paused", "scheduled"}:
        paused = {name for (name,) in (yield Query("select name from rota.queue where paused"))}
        queues = queues & paused if which.state == "paused" else queues - paused
    values |= {"queues": quoted(queues), "parts": array(range(PARTITIONS))}
    timed = f"select * from rota.job where queue = any(%(queues)s::text[]) and {_TIMED}"
    timed += f" and {state}" if which.state == "due" else ""
    once = [f"{timed} and {_ONCE} and part = any(%(parts)s::smallint[])"] * (kind == "job")
    covers = ("queue", "state")
    by_time = Walk(
        "due", _union(f"{timed} and schedule is not null", *once), ("next_run_at", "id"), "ti", False, covers, True
    )
    waiting = f"select * from rota.job where waits_for is not null and not paused and {own} and {state}"
    others = [waiting, *[f"select * from rota.job where paused and {own}"] * (which.state in {None, "paused"})]
    by_id = Walk("id", _union(*others), ("id",), "i", covers=covers)
    if kind == "job" and which.state == "paused":  # their rows have fewer columns
        by_time = by_time._replace(table=f"(select {JOB_COLUMNS} from {by_time.table}) x")
        by_id = by_id._replace(table=_where(WITH_PAUSED_RUNS.format(jobs=by_id.table), own))
    return {"due": [by_time], "waiting": [by_id]}.get(which.state or "", [by_time, by_id])
