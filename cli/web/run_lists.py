"""Gathers the lists of the screen Runs."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.cli.web.filters import filled, keywords, limit_of, searched
from rota.cli.web.formats import described, kind, plain, target
from rota.sched.base.errors import UsageError
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS
from rota.sched.model.states import LISTED_STATES, OUTCOMES
from rota.sched.model.waits import waits_for
from rota.sched.store.views import LISTED_JOB_STATES, RECENT

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from rota.cli.web.connections import Context, Desk, Query
    from rota.sched.client.client import AsyncClient
    from rota.sched.store.views import RowKind

MOST = 10_000
"""The most rows that one action changes. Their ids have to fit into a form, and into the arguments of a command."""


class List(NamedTuple):
    """A tab of the screen Runs.

    kind: the kind of its rows.
    read: returns the client's method that reads the rows.
    command: the `rota` command that lists the same rows.
    states: the states by which it can filter.
    filters: the names of its other filters.
    actions: the actions for selected rows.
    """

    kind: RowKind
    read: Callable[[AsyncClient], Callable[..., Any]]
    command: str
    states: Sequence[str]
    filters: Collection[str]
    actions: Sequence[str] = ()


LISTS = {
    "live": List("run", lambda client: client.runs, "rota runs", LISTED_STATES, LIVE_FILTERS, ("retry", "cancel")),
    "ended": List(
        "history",
        lambda client: partial(client.runs, history=True),
        "rota runs --history",
        [each for each in OUTCOMES if each != "dead"],
        LIVE_FILTERS,
    ),
    "dead": List("dead", lambda client: client.dead, "rota dead", (), RUN_FILTERS, ("redrive", "discard")),
    "upcoming": List("job", lambda client: client.jobs, "rota jobs", LISTED_JOB_STATES, JOB_FILTERS, ("cancel",)),
}


def _list(name: str) -> List:
    if name not in LISTS:
        raise UsageError(f"list {name!r}: use one of {', '.join(LISTS)}")
    return LISTS[name]


def _search(desk: Desk, of: List, query: Query, limit: int) -> Any:
    """The rows of a list that match the filters of an address."""
    state = filled(query, ["state"])
    if state and state["state"] not in of.states:
        remedy = f"use one of {', '.join(of.states)}" if of.states else "leave it out for dead runs"
        raise UsageError(f"state {state['state']!r}: {remedy}")
    return of.read(desk.client)(recent=True, limit=limit, **state, **keywords(filled(query, of.filters)))


async def runs(desk: Desk, query: Query) -> Context:
    name = query.get("list", "live")
    of, client = _list(name), desk.client
    found = _search(desk, of, query, limit_of(query))
    rows, since = [row async for row in found], found.searched_since
    rows = await described(client, rows)
    noun = "jobs" if of.kind == "job" else "runs"
    covered = f"the runs that ended since {plain(since)}" if since else f"the latest {RECENT:,} {noun}"
    shown: Context = {"rows": rows, "list": name, "lists": list(LISTS), "states": of.states, "covered": covered}
    offered = [each for each in of.actions if each != "retry" or query.get("state") != "sleeping"]
    shown |= {"kind": of.kind, "offered": offered, "matching": filled(query, ["state", *of.filters])}
    if name == "upcoming" and query.get("order_key") and query.get("state", "") in {"", "waiting"}:
        waiting = _search(desk, LISTS["live"], {**filled(query, of.filters), "state": "waiting"}, limit_of(query))
        shown["redriven"] = await described(client, [run async for run in waiting if waits_for(run) == "turn"])
    return shown | searched(of.command, query, of.filters, "state")


async def selection(desk: Desk, query: Query) -> tuple[dict[str, str], bool]:
    """The state of each job or run that an action is for, by its id, and whether more than MOST match.

    The field `rows` names the list. With the field `all`, the action is for the rows that match the list's filters now,
    except schedules. Otherwise it is for the ticked rows, each of which is a field `row:ID` with its state. Raises UsageError if there
    are no rows.
    """
    of, retry = _list(query["rows"]), query["do"] == "retry"
    if query["do"] not in of.actions:
        raise UsageError(f"the list {query['rows']} has no action {query['do']!r}")
    if "all" in query:
        narrowed = {**query, "state": query.get("state") or "retrying"} if retry else query
        rows = _search(desk, of, narrowed, MOST + 1)
        found = {target(row): kind(row) async for row in rows if row.get("schedule") is None}
    else:
        found = {name.removeprefix("row:"): state for name, state in query.items() if name.startswith("row:")}
    if not found:
        raise UsageError("nothing matches any more" if "all" in query else "no row is selected: go back and tick some")
    chosen = [(each, state) for each, state in found.items() if state == "retrying" or not retry]
    if not chosen:
        raise UsageError("none of these runs waits for a retry: go back and select runs that are retrying")
    return dict(chosen[:MOST]), len(chosen) > MOST
