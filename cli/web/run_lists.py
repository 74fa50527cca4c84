"""Gathers the lists of the screen Runs."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.cli.web.fields import filled, keywords, limit_of, searched
from rota.cli.web.formats import plain
from rota.sched.base.errors import UsageError
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS
from rota.sched.model.states import OUTCOMES, STATES
from rota.sched.store.views import JOB_STATES, RECENT

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from rota.cli.web.connections import Desk
    from rota.sched.client.client import AsyncClient

    Context = dict[str, Any]
    Query = Mapping[str, str]


class List(NamedTuple):
    """A tab of the screen Runs: the client's method that reads it, the command that does, its states and its filters."""

    read: Callable[[AsyncClient], Callable[..., Any]]
    command: str
    states: Sequence[str]
    filters: Collection[str]


LISTS = {
    "live": List(lambda client: client.runs, "rota runs", STATES, LIVE_FILTERS),
    "ended": List(
        lambda client: partial(client.runs, history=True),
        "rota runs --history",
        [each for each in OUTCOMES if each != "dead"],
        LIVE_FILTERS,
    ),
    "dead": List(lambda client: client.dead, "rota dead", (), RUN_FILTERS),
    "upcoming": List(lambda client: client.jobs, "rota jobs", JOB_STATES, JOB_FILTERS),
}


async def runs(desk: Desk, query: Query) -> Context:
    """A search for runs."""
    name = query.get("list", "live")
    if name not in LISTS:
        raise UsageError(f"list {name!r}: use one of {', '.join(LISTS)}")
    read, command, states, names = LISTS[name]
    state = filled(query, ["state"])
    if state and state["state"] not in states:
        remedy = f"use one of {', '.join(states)}" if states else "leave it out for dead runs"
        raise UsageError(f"state {state['state']!r}: {remedy}")
    found = read(desk.client)(recent=True, limit=limit_of(query), **state, **keywords(filled(query, names)))
    rows, since = [row async for row in found], found.searched_since
    covered = f"the runs that ended since {plain(since)}" if since else f"the latest {RECENT:,}"
    shown = {"rows": rows, "list": name, "lists": list(LISTS), "states": states, "covered": covered}
    return shown | searched(command, query, names, "state")
