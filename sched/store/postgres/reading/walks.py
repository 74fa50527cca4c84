"""Chooses how a search walks through a list: which rows an index selects for it, and in which order it reads them.

If an index leaves only few rows, a search sorts them all in the order that suits people. Otherwise it follows an index.
"""

from collections.abc import Sequence
from typing import Any, Literal, NamedTuple

from rota.sched.base.ids import PARTITIONS
from rota.sched.store.postgres.fragments.arrays import array, quoted
from rota.sched.store.postgres.reading.list_tables import (
    JOB_STATES,
    LINE,
    LISTS,
    WITH_PAUSED_RUNS,
    table_of,
)
from rota.sched.store.transaction import Queries, Query
from rota.sched.store.views import Filter, RowKind


class Walk(NamedTuple):
    """Rows in an order.

    name: the name of the order in a cursor.
    table: SQL for the rows.
    keys, forms: SQL for the parts of the sort key, and their forms as `read_cursor` takes them.
    covers: the filters that `table` has applied.
    by_window: an index finds the rows of a period by the first key, but does not return them in order.
    scans: the kind of scans that the planner may use.
    """

    name: str
    table: str
    keys: tuple[str, ...]
    forms: str
    descending: bool = True
    covers: tuple[str, ...] = ()
    by_window: bool = False
    scans: Literal["index", "bitmap", "any"] = "index"


class Route(NamedTuple):
    """The walks that together have all rows of a list.

    if_few: the walk to take instead, if it has few rows.
    """

    walks: list[Walk]
    if_few: list[Walk]


_FOR_PEOPLE = {
    "job": Walk(
        "all", "", ("(next_run_at is null)::int", "coalesce(next_run_at, scheduled_for)", "id"), "nti", descending=False
    ),
    "run": Walk(
        "all",
        "",
        ("(not (state = 'sleeping' or claimed_at > now()))::int", "claimed_at", "scheduled_for", "job_id"),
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

_IN_QUEUES = "queue = any(%(queues)s::text[])"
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


def route(kind: RowKind, which: Filter, values: dict[str, Any]) -> Queries[Route]:
    """The ways to search a list. It adds their parameters to `values`."""
    base = "job" if kind == "schedule" else kind
    table, people = table_of(kind, which), _FOR_PEOPLE[base]
    if which.job is not None:
        return Route([people._replace(table=_where(table, f"{LISTS[kind].key} = %(job)s"), covers=("job",))], [])
    if kind == "job" and which.order_key is not None:
        return Route([Walk("line", LINE.format(table), ("position", "id"), "ni", False, ("order_key",))], [])
    whole, *walks = yield from {"job": _of_jobs, "run": _of_runs}.get(base, _of_ended)(kind, which, values)
    if which.tenant is None:
        return Route(walks, [whole])
    own = {"table": _where(table, "tenant = %(tenant)s"), "covers": ("tenant",)}
    return Route([_BY_TENANT[base]._replace(**own)], [people._replace(name="own", **own), whole])  # type: ignore[arg-type]


def _where(table: str, condition: str) -> str:
    return f"(select * from {table} where {condition}) x"


def _either(table: str, conditions: Sequence[str]) -> str:
    """SQL for the rows that meet one of some conditions, which exclude each other. Each can use its own index.

    If a part of a union has a `where`, Postgres reads all its columns. So the conditions stand outside.
    """
    parts = " union all ".join(f"select *, {n} as branch from {table}" for n in range(len(conditions)))
    return _where(f"({parts}) x", " or ".join(f"branch = {n} and {each}" for n, each in enumerate(conditions)))


# Each of these functions returns the walk for a short list, and then those for a long one.


def _of_runs(kind: RowKind, which: Filter, _: dict[str, Any]) -> Queries[list[Walk]]:
    """No index has all live runs by time, so a long list has the latest job first."""
    yield from ()
    whole, by_id = (
        _FOR_PEOPLE[kind]._replace(table="rota.run"),
        Walk("id", "rota.run", ("job_id", "scheduled_for"), "it"),
    )
    if which.state is None:
        return [whole, by_id]
    indexed = [f"{each} and state = %(state)s" for each in _RUNS_IN_STATE.get(which.state, ["true"])]
    tables = {whole: _either("rota.run", indexed), by_id: _where("rota.run", "state = %(state)s")}
    return [walk._replace(table=table, covers=("state",)) for walk, table in tables.items()]


def _of_ended(kind: RowKind, which: Filter, values: dict[str, Any]) -> Queries[list[Walk]]:
    of = LISTS[kind]
    tests = {"since": f"{of.at} >= %(since)s", "until": f"{of.at} <= %(until)s"}
    tests = {name: test for name, test in tests.items() if getattr(which, name)}
    if kind == "history":
        tests.setdefault("since", "ended_at > '-infinity'")  # an index needs a condition
    else:
        values["queues"] = quoted([which.queue] if which.queue else [name for (name,) in (yield Query(_DEAD_QUEUES))])
        tests["queue"] = _IN_QUEUES
    whole = _FOR_PEOPLE[kind]._replace(table=_where(of.table, " and ".join(tests.values())), covers=(*tests,))
    whole = whole._replace(scans="bitmap" if kind == "history" else "index")
    return [whole, whole._replace(name="time", by_window=True)]


def _of_jobs(kind: RowKind, which: Filter, values: dict[str, Any]) -> Queries[list[Walk]]:
    """A long list has the jobs that wait only for their time first. The paused and waiting ones have no index by time."""
    values |= {"queues": quoted((yield from _queues_of_jobs(kind, which))), "parts": array(range(PARTITIONS))}
    state = JOB_STATES.get(which.state or "", "true")
    due = f"{_IN_QUEUES} and {_TIMED} and {state if which.state == 'due' else 'true'}"
    timed = [f"{due} and schedule is not null"]
    timed += [f"{due} and {_ONCE} and part = any(%(parts)s::smallint[])"] * (kind == "job")
    own = "schedule is not null" if kind == "schedule" else "true"
    own += " and queue = %(queue)s" if which.queue else ""
    others = [f"waits_for is not null and not paused and {own} and {state}"]
    others += [f"paused and {own}"] * (which.state in {None, "paused"})

    def with_runs(jobs: str) -> str:
        return _where(WITH_PAUSED_RUNS.format(jobs=jobs), own) if (kind, which.state) == ("job", "paused") else jobs

    whole = _FOR_PEOPLE["job"]._replace(covers=("queue", "state"))
    by_time = whole._replace(
        name="due", table=_either("rota.job", timed), keys=("next_run_at", "id"), forms="ti", by_window=True
    )
    rest = with_runs(_where("rota.job", " or ".join(others)))
    by_id = Walk("id", rest, ("id",), "i", covers=whole.covers, scans="any")
    if only := {"due": by_time, "waiting": by_id}.get(which.state or ""):
        return [whole._replace(table=only.table), only]
    return [whole._replace(table=with_runs(_either("rota.job", [*timed, *others]))), by_time, by_id]


def _queues_of_jobs(kind: RowKind, which: Filter) -> Queries[set[str]]:
    """The queues whose jobs match the filter if they wait only for their time."""
    if which.queue:
        queues = {which.queue}
    else:
        lanes = (yield Query(_LANES)) if kind == "job" else []
        queues = {row[-1] for row in (*lanes, *(yield Query(_SCHEDULES_QUEUES)))}
    if which.state not in {"paused", "scheduled"}:
        return queues
    paused = {name for (name,) in (yield Query("select name from rota.queue where paused"))}
    return queues & paused if which.state == "paused" else queues - paused
