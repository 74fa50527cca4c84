"""Gathers the lists of the screen Runs."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from rota.cli.web.filters import filled, limit_of, searched
from rota.cli.web.paging import Rows, count_of, page_of, read_page
from rota.sched.base.errors import UsageError
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS
from rota.sched.model.states import OUTCOMES, STATES
from rota.sched.model.waits import waits_for
from rota.sched.store.views import LISTED_JOB_STATES, RowKind
lazy from rota.cli.web.connections import Context, Desk, Query
lazy from rota.sched.client.search import Count


class List(NamedTuple):
    """A tab of the screen Runs.

    kind: the kind of its rows.
    command: the `rota` command that lists the same rows.
    states: the states by which it can filter.
    filters: the names of its other filters.
    actions: the actions for selected rows.
    """

    kind: RowKind
    command: str
    states: Sequence[str]
    filters: Collection[str]
    actions: Sequence[str] = ()


LISTS = {
    "live": List("run", "rota runs", STATES, LIVE_FILTERS, ("retry", "cancel")),
    "ended": List(
        "history",
        "rota runs --history",
        [each for each in OUTCOMES if each != "dead"],
        LIVE_FILTERS,
    ),
    "dead": List("dead", "rota dead", (), RUN_FILTERS, ("redrive", "discard")),
    "upcoming": List("job", "rota jobs", LISTED_JOB_STATES, JOB_FILTERS, ("cancel",)),
}


def list_of(name: str) -> List:
    if name not in LISTS:
        raise UsageError(f"list {name!r}: use one of {', '.join(LISTS)}")
    return LISTS[name]


def _state(of: List, query: Query) -> str | None:
    """The state that an address asks for. Raises UsageError if the list has no such state."""
    state = query.get("state", "").strip()
    if state and state not in of.states:
        remedy = f"use one of {', '.join(of.states)}" if of.states else "leave it out for dead runs"
        raise UsageError(f"state {state!r}: {remedy}")
    return state or None


def runs_form(query: Query) -> Context:
    name = query["list"] if query.get("list") in LISTS else "live"
    return {"list": name, "counts": dict.fromkeys(LISTS), "states": LISTS[name].states, "names": LISTS[name].filters}


async def _counts(desk: Desk, query: Query, names: Iterable[str]) -> dict[str, Count | None]:
    """Counts the matches in some lists, in any state. A list that lacks one of the filters has no count."""
    filters = filled(query, RUN_FILTERS)

    async def count(of: List) -> Count | None:
        return None if filters.keys() - of.filters else await count_of(desk, Rows(of.kind, filters), query)

    return dict(zip(names := [*names], await asyncio.gather(*(count(LISTS[name]) for name in names)), strict=True))


async def runs(desk: Desk, query: Query) -> Context:
    """One list, and the number of matches in each. `list=any` chooses a list that has matches."""
    name, counts = query.get("list", "live"), dict[str, "Count | None"]()
    if name == "any":
        counts = await _counts(desk, query, ("ended", "dead", "live", "upcoming"))
        name = next((each for each, count in counts.items() if count and count.n), "ended")
    of = list_of(name)
    rows = Rows(of.kind, filled(query, of.filters), _state(of, query))
    page = await page_of(desk, rows, query)
    if rows.state is None:
        counts[name] = page.total
    counts |= await _counts(desk, query, [each for each in LISTS if each not in counts])
    counts = {each: counts[each] for each in LISTS}
    shown = runs_form({"list": name}) | {"page": page, "rows": page.rows, "kind": of.kind, "counts": counts}
    shown["offered"] = [each for each in of.actions if each != "retry" or rows.state != "sleeping"]
    shown["elsewhere"] = {
        each: count
        for each, count in counts.items()
        if count and (count.n or not count.exact) and (each != name or rows.state)
    }
    shown["redriven"] = []
    if name == "upcoming" and query.get("order_key") and rows.state in {None, "waiting"}:
        waiting = await read_page(desk, Rows("run", rows.filters, "waiting"), limit_of(query))
        shown["redriven"] = [run for run in waiting.rows if waits_for(run) == "turn"]
    return shown | searched(of.command, query, of.filters, "state")
