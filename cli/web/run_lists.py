"""Gathers the lists of the screen Runs."""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, NamedTuple

from rota.cli.web.filters import filled, keywords, limit_of, searched
from rota.cli.web.formats import described, plain
from rota.sched.base.errors import UsageError
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS
from rota.sched.model.states import OUTCOMES, STATES
from rota.sched.model.waits import waits_for
from rota.sched.store.views import LISTED_JOB_STATES, RECENT, RowKind
lazy from rota.cli.web.connections import Context, Desk, Query
lazy from rota.sched.client.client import AsyncClient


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
    "live": List("run", lambda client: client.runs, "rota runs", STATES, LIVE_FILTERS, ("retry", "cancel")),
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


def list_of(name: str) -> List:
    if name not in LISTS:
        raise UsageError(f"list {name!r}: use one of {', '.join(LISTS)}")
    return LISTS[name]


def matching(desk: Desk, of: List, query: Query, limit: int) -> Any:
    """The rows of a list that match the filters of an address."""
    state = filled(query, ["state"])
    if state and state["state"] not in of.states:
        remedy = f"use one of {', '.join(of.states)}" if of.states else "leave it out for dead runs"
        raise UsageError(f"state {state['state']!r}: {remedy}")
    return of.read(desk.client)(recent=True, limit=limit, **state, **keywords(filled(query, of.filters)))


def runs_form(query: Query) -> Context:
    name = query["list"] if query.get("list") in LISTS else "live"
    return {"list": name, "lists": list(LISTS), "states": LISTS[name].states, "names": LISTS[name].filters}


async def runs(desk: Desk, query: Query) -> Context:
    name = query.get("list", "live")
    of, client = list_of(name), desk.client
    found = matching(desk, of, query, limit_of(query))
    rows, since = [row async for row in found], found.searched_since
    rows = await described(client, rows)
    noun = "jobs" if of.kind == "job" else "runs"
    covered = f"the runs that ended since {plain(since)}" if since else f"the latest {RECENT:,} {noun}"
    shown: Context = {"rows": rows, "covered": covered, **runs_form(query)}
    offered = [each for each in of.actions if each != "retry" or query.get("state") != "sleeping"]
    shown |= {"kind": of.kind, "offered": offered}
    if name == "upcoming" and query.get("order_key") and query.get("state", "") in {"", "waiting"}:
        waiting = matching(desk, LISTS["live"], {**filled(query, of.filters), "state": "waiting"}, limit_of(query))
        shown["redriven"] = await described(client, [run async for run in waiting if waits_for(run) == "turn"])
    return shown | searched(of.command, query, of.filters, "state")
