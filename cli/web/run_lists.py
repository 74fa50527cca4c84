"""Gathers the lists of the screen Runs."""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, NamedTuple

from rota.cli.web.filters import filled, keywords, limit_of, searched
from rota.cli.web.formats import described, kind, of_jobs, plain, target
from rota.sched.base.errors import UsageError
from rota.sched.client.lists import full_id
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS
from rota.sched.model.states import OUTCOMES, STATES
from rota.sched.model.waits import waits_for
from rota.sched.store.views import LISTED_JOB_STATES, RECENT, Row, RowKind
lazy from rota.cli.web.connections import Context, Desk, Query
lazy from rota.sched.client.client import AsyncClient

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


def runs_form(query: Query) -> Context:
    name = query["list"] if query.get("list") in LISTS else "live"
    return {"list": name, "lists": list(LISTS), "states": LISTS[name].states, "names": LISTS[name].filters}


async def runs(desk: Desk, query: Query) -> Context:
    name = query.get("list", "live")
    of, client = _list(name), desk.client
    found = _search(desk, of, query, limit_of(query))
    rows, since = [row async for row in found], found.searched_since
    rows = await described(client, rows)
    noun = "jobs" if of.kind == "job" else "runs"
    covered = f"the runs that ended since {plain(since)}" if since else f"the latest {RECENT:,} {noun}"
    shown: Context = {"rows": rows, "covered": covered, **runs_form(query)}
    offered = [each for each in of.actions if each != "retry" or query.get("state") != "sleeping"]
    shown |= {"kind": of.kind, "offered": offered}
    if name == "upcoming" and query.get("order_key") and query.get("state", "") in {"", "waiting"}:
        waiting = _search(desk, LISTS["live"], {**filled(query, of.filters), "state": "waiting"}, limit_of(query))
        shown["redriven"] = await described(client, [run async for run in waiting if waits_for(run) == "turn"])
    return shown | searched(of.command, query, of.filters, "state")


class Selected(NamedTuple):
    """The jobs or runs that an action is for.

    states: the state of each, by its id.
    rows: a row of each job that the store still has, by the job's id.
    filters: the filters that have selected them. None if the user has ticked them.
    more: whether more than MOST match.
    schedules: the number of schedules that match, and are left out.
    """

    states: dict[str, str]
    rows: dict[str, Row]
    filters: dict[str, str] | None = None
    more: bool = False
    schedules: int = 0


async def selection(desk: Desk, query: Query) -> Selected:
    """Finds the jobs or runs that an action is for. Raises UsageError if there are none.

    The field `rows` names the list. With the field `all`, the action is for the rows that match the list's filters now,
    except schedules. Otherwise it is for the ticked rows, each of which is a field `row:ID` with its state.
    """
    of, retry = _list(query["rows"]), query["do"] == "retry"
    if query["do"] not in of.actions:
        raise UsageError(f"the list {query['rows']} has no action {query['do']!r}")
    if "all" in query:
        narrowed = {**query, "state": query.get("state") or "retrying"} if retry else query
        matching = [row async for row in _search(desk, of, narrowed, MOST + 1)]
        rows = [row for row in matching if row.get("schedule") is None]
        if not rows:
            raise UsageError("only schedules match: tick those that you mean" if matching else "nothing matches")
        found = Selected(
            {target(row): kind(row) for row in rows[:MOST]},
            {job_of(target(row)): row for row in rows},
            filled(narrowed, ["state", *of.filters]),
            len(matching) > MOST,
            len(matching) - len(rows),
        )
    else:
        states = {name.removeprefix("row:"): state for name, state in query.items() if name.startswith("row:")}
        if not states:
            raise UsageError("no row is selected: tick some")
        ids = [*map(job_of, states)]
        found = Selected(states, await of_jobs(desk.client, {"run": ids, of.kind: ids}))  # a job may only have its run
    chosen = {each: state for each, state in found.states.items() if state == "retrying" or not retry}
    if not chosen:
        raise UsageError("none of these runs waits for a retry: select runs that are retrying")
    return found._replace(states=chosen)


def job_of(name: str) -> str:
    """Returns the job id from the name of a row. Raises UsageError unless it is a full id."""
    if not (job := full_id(name.partition("@")[0])):
        raise UsageError(f"{name!r} is not a row of a list: tick the rows again")
    return job
