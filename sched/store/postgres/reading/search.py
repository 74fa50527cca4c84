"""Searches the next RECENT rows of a list for matches (`Filter.recent`), however large the table is.

History has only a coarse (BRIN) index by time, because a better one would slow down the end of every run. The indexes
of jobs and dead runs have one order for each queue. So `search_window` first finds, by bisection, a window of time that
has the next rows. No window can split the rows of one instant, so it sorts all of these.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any

from rota.sched.base.durations import rfc3339
from rota.sched.store.common.search import cursor, read_cursor, result
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.reading.list_tables import LISTS, columns_of, read, tests_of, values_of
from rota.sched.store.postgres.reading.walks import Route, Walk, route
from rota.sched.store.transaction import Queries, Query, first_value
from rota.sched.store.views import RECENT, Filter, Page, Row, RowKind, causes

_PLANS = """select set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', %(bitmap)s, true),
  set_config('enable_indexscan', %(index)s, true), set_config('plan_cache_mode', 'force_custom_plan', true),
  set_config('max_parallel_workers_per_gather', '0', true), clock_timestamp()"""
"""With a limit, a scan of a whole table or index looks cheap to the planner. And no limit shortens the building of a bitmap."""
_TYPES = {"t": "timestamptz", "i": "uuid", "n": "bigint"}
_FINEST, _PROBES = 0.001, 40
"""The bisection stops at this many seconds, or after this many statements."""
_SLACK = 3
"""A window may have this many times the rows that `search_window` needs."""


@dataclass
class _Stretch:
    """The part of a walk that `search_window` reads: the rows that meet the conditions in `within`."""

    walk: Walk
    values: dict[str, Any]
    within: list[str] = field(default_factory=lambda: ["true"])

    def rows(self, *tests: str) -> str:
        return f"{self.walk.table} where {' and '.join([*self.within, *tests])}"

    @property
    def order(self) -> str:
        return ", ".join(f"{key} desc" if self.walk.descending else key for key in self.walk.keys)

    def key(self) -> list[str]:
        """SQL for the parts of a row's sort key, as a cursor has them."""
        pairs = zip(self.walk.keys, self.walk.forms, strict=True)
        return [tick(key) if form == "t" else f"({key})::text" for key, form in pairs]

    def compared(self, name: str, key: Sequence[object], *, beyond: bool) -> str:
        """SQL for the rows beyond a sort key, or for those up to and including it. The key can be only its first parts."""
        self.values |= {f"{name}_{n}": part for n, part in enumerate(key)}
        marks = [f"%({name}_{n})s::{_TYPES[self.walk.forms[n]]}" for n in range(len(key))]
        side, keys = "<" if beyond == self.walk.descending else ">", self.walk.keys[: len(key)]
        whole = f"({', '.join(keys)}) {side}{'' if beyond else '='} ({', '.join(marks)})"
        return (
            f"{keys[0]} {side}= {marks[0]} and {whole}" if len(key) > 1 else whole
        )  # an index may have only the first

    def narrow(self, start: datetime, needed: int) -> Queries[None]:
        """Ends the stretch at a time up to which it has more than `needed` rows, but not many more.

        start: a guess of the time of its first row.
        """
        sign, most = -1 if self.walk.descending else 1, _SLACK * (needed + 1)

        def up_to(seconds: float) -> str:
            return self.compared("edge", [start + sign * timedelta(seconds=seconds)], beyond=False)

        def sample(*tests: str) -> Queries[list[Any]]:
            """Of any `most` rows: the seconds from `start` to the first, to the first that is not needed, and to the last."""
            rows = f"select {self.walk.keys[0]} as t from {self.rows(*tests)} limit {most}"
            times = f"select array_agg(t order by t {'desc' if self.walk.descending else ''}) as a from ({rows}) x"
            (found,) = yield Query(f"select a[1], a[{needed + 1}], a[{most}] from ({times}) x", self.values)
            return [at and sign * (at - start).total_seconds() for at in found]

        first, long, last = yield from sample()
        if last is None:
            return
        origin = short = min(0.0, first) - _FINEST
        for _ in range(_PROBES):
            if long <= short:  # the guess was too late
                origin = short = min(origin, first) - 2 * abs(first - origin) - _FINEST
            if last is None or long - short <= 2 * _FINEST:
                break
            near, far = max(short - origin, _FINEST), long - origin
            middle = origin + (math.sqrt(near * far) if far > 4 * near else (near + far) / 2)
            edge = (
                long - _FINEST if last == long else middle
            )  # if many rows share the time `long`, it may be the answer
            if (found := (yield from sample(up_to(edge))))[1] is None:
                short = edge
            else:
                first, long, last = found
        self.within.append(up_to(long + _FINEST / 2))

    def end_after(self, rows: int) -> Queries[Page]:
        """Ends the stretch after so many rows. The result has no `after` if the walk has no more."""
        keys = f"select {', '.join(f'{key} as k{n}' for n, key in enumerate(self.walk.keys))} from {self.rows()}"
        parts = ", ".join(tick(f"k{n}") if form == "t" else f"k{n}::text" for n, form in enumerate(self.walk.forms))
        last = yield Query(
            f"select {parts} from ({keys} order by {self.order} offset {rows - 1} limit 2) x", self.values
        )
        if len(last) < 2:
            return Page([])
        self.within.append(self.compared("last", key := last[0], beyond=False))
        reached = key[0] if self.walk.forms[0] == "t" else None
        return Page([], cursor(self.walk.name, key), since=reached, searched=rows)


def search_window(kind: RowKind, which: Filter) -> Queries[Page]:
    """Lists or counts the matches among the next rows. For the kind `cause`, it groups dead runs."""
    of_rows: RowKind = "dead" if kind == "cause" else kind
    now = yield from _prepare("index")
    values = values_of(which)
    walks, key = yield from _chosen((yield from route(of_rows, which, values)), which, values)
    found, counted, stop = list[tuple[str, Row]](), 0, Page([])
    for walk in walks:
        yield from _prepare(walk.scans)
        applied: dict[str, Any] = dict.fromkeys(walk.covers)
        stretch, tests = _Stretch(walk, values), tests_of(LISTS[of_rows], replace(which, **applied))
        stretch.within += [stretch.compared("after", key, beyond=True)] if key else []
        if which.count and tests == "true":  # any rows will do
            counted += yield from first_value(
                f"select count(*) from (select from {stretch.rows()} limit {RECENT + 1}) x", values
            )
            stop = Page([], "more") if counted > RECENT else stop
        else:
            limit = None if which.limit is None or which.count or kind == "cause" else which.limit + 1 - len(found)
            budget = RECENT if limit is None or tests != "true" else None
            if walk.by_window:
                start = datetime.fromisoformat(key[0]) if key else (which.until if walk.descending else None) or now
                yield from stretch.narrow(start.astimezone(UTC), budget or limit or 0)
            stop = (yield from stretch.end_after(budget)) if budget else stop
            if kind == "cause":
                return stop._replace(rows=(yield from _causes(stretch, tests))[: which.limit])
            if which.count:
                counted += yield from first_value(f"select count(*) from {stretch.rows(tests)}", values)
            else:
                found += yield from _matches(kind, which, stretch, tests, limit)
        if stop.after or len(found) > (which.limit or math.inf):
            break
        key = []
    return stop._replace(matches=counted) if which.count else result(found, which.limit, stop)


def _prepare(scans: str) -> Queries[datetime]:
    """Sets the planner's options for the rest of the transaction, and returns the time."""
    now: datetime = (yield Query(_PLANS, {"bitmap": str(scans != "index"), "index": str(scans != "bitmap")}))[0][-1]
    return now


def _chosen(ways: Route, which: Filter, values: dict[str, Any]) -> Queries[tuple[list[Walk], list[str]]]:
    """The walks that are left, and the sort key behind which the first of them goes on."""
    if which.after is not None:
        name, key = read_cursor(which.after, {walk.name: walk.forms for walk in (*ways.walks, *ways.if_few)})
        left = next(([walk] for walk in ways.if_few if walk.name == name), None)
        return left or ways.walks[[walk.name for walk in ways.walks].index(name) :], key
    for walk in ways.if_few:
        yield from _prepare(walk.scans)
        if not (yield Query(f"select 1 from {walk.table} offset {RECENT} limit 1", values)):
            return [walk], []
    return ways.walks, []


def _matches(
    kind: RowKind, which: Filter, stretch: _Stretch, tests: str, limit: int | None
) -> Queries[list[tuple[str, Row]]]:
    """The first rows that pass the tests, each with its cursor. Formatting takes longer than finding, so only these are formatted."""
    rows = f"select * from {stretch.rows(tests)} order by {stretch.order} limit {limit or 'all'}"
    numbered = f"(select *, row_number() over (order by {stretch.order}) as nth, array[{', '.join(stretch.key())}] as sort_key from ({rows}) x) x"
    found = yield from read(
        columns_of(kind, whole=which.whole) | {"key": "sort_key"}, f"{numbered} order by nth", stretch.values
    )
    return [(cursor(stretch.walk.name, row.pop("key")), row) for row in found]


def _causes(stretch: _Stretch, tests: str) -> Queries[list[Row]]:
    deaths = yield Query(f"select queue, handler, reason, died_at from {stretch.rows(tests)}", stretch.values)
    return [
        each | {name: rfc3339(each[name]) for name in ("first_at", "last_at")} for each in causes(deaths, exact=True)
    ]
