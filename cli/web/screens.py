"""Gathers what each screen shows. A screen reads a bounded part of the store, however many jobs and runs it has."""

from __future__ import annotations

import asyncio
import json
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import cycle
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.cli import common
from rota.cli.actions import ACTIONS, runs_of
from rota.cli.render.load import forecast
from rota.cli.web.charts import STRIP, Bar, bars, strip
from rota.cli.web.formats import duration, plain
from rota.sched.base.durations import count_text, seconds
from rota.sched.base.errors import NotFound, RotaError, UsageError
from rota.sched.client.client import AsyncClient
from rota.sched.client.explain import explain
from rota.sched.model.run import seconds_between
from rota.sched.model.selection import JOB_FILTERS, RUN_FILTERS, checked, split_pairs
from rota.sched.model.states import OUTCOMES, STATES
from rota.sched.store.status import DEGRADED
from rota.sched.store.views import JOB_STATES, RECENT, Filter, JobView

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    from rota.sched.store.protocol import Store
    from rota.sched.store.status import StatusView
    from rota.sched.store.transaction import Transaction
    from rota.sched.store.views import Row, RowKind

    Context = dict[str, Any]
    Query = Mapping[str, str]

CONNECTIONS = 3
FRESH = 1.0
"""Users who look at the same time share a status of this age, in seconds."""
FORECAST = 60.0
"""Users share a forecast of this age, in seconds."""
PATIENCE = 10.0
"""The longest wait for the store, in seconds."""


class Desk:
    """The connections to the store that all screens share."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self._clients = [AsyncClient(store, "web", PATIENCE) for _ in range(CONNECTIONS)]
        self._turns = cycle(self._clients)
        self._reading = asyncio.Lock()
        self._status: tuple[float, StatusView | RotaError] | None = None
        """The last status or error, with its time."""
        self._forecasting = asyncio.Lock()
        self._forecasts: dict[str, tuple[float, tuple[Row, list[str]]]] = {}

    @property
    def client(self) -> AsyncClient:
        """The next client."""
        return next(self._turns)

    async def run(self, txn: Transaction[Any]) -> Any:
        """Runs one of the store's transactions."""
        return await self.client.run(txn)

    async def find(self, kind: RowKind, which: Filter) -> list[Row]:
        """Lists rows."""
        return list((await self.run(self.store.find(kind, which))).rows)

    async def status(self) -> StatusView:
        """The status, at most FRESH seconds old."""
        async with self._reading:
            if self._status is None or time.monotonic() - self._status[0] > FRESH:
                try:
                    found: StatusView | RotaError = await self.client.status()
                except RotaError as error:
                    found = error
                self._status = time.monotonic(), found
            if isinstance(self._status[1], RotaError):
                raise self._status[1]
            return self._status[1]

    async def forecast(self, which: Filter, jitter: float) -> tuple[Row, list[str]]:
        """The load of the next 24 hours. It changes little within FORECAST seconds."""
        key = repr((which, jitter))
        async with self._forecasting:
            at, known = self._forecasts.get(key, (0.0, None))
            if known is None or time.monotonic() - at > FORECAST:
                known = await asyncio.to_thread(forecast, await self.find("schedule", which), jitter)
                self._forecasts = dict([*self._forecasts.items()][-20:]) | {key: (time.monotonic(), known)}
            return known

    async def close(self) -> None:
        """Closes all connections."""
        for client in self._clients:
            await client.close()


class Screen(NamedTuple):
    """A screen: its title, its template, the command that shows the same, and what it needs."""

    title: str
    template: str
    command: str
    gather: Callable[[Desk, Query], Awaitable[Context]]


# Filters.


def filled(query: Query, names: Iterable[str]) -> dict[str, str]:
    """The filters of these names that have a value in a screen's address."""
    return {name: value for name in names if (value := query.get(name, "").strip())}


def which(query: Query, names: Iterable[str] = tuple(JOB_FILTERS), **more: Any) -> Filter:
    """Returns the filter of a screen's address. Raises UsageError if a value is invalid.

    names: the filters that these rows have.
    """
    given: dict[str, Any] = filled(query, names)
    for name, value in given.items():
        if RUN_FILTERS[name].form == "time":
            given[name] = common.moment(value, name)
        elif RUN_FILTERS[name].form == "pairs":
            given[name] = split_pairs([value], name)
    limit = query.get("limit", "50")
    if not limit.isdecimal() or len(limit) > 4 or not 0 < int(limit) <= 1000:
        raise UsageError(f"limit {limit!r}: give a number from 1 to 1000")
    return Filter(**checked(given), limit=int(limit), recent=True, **more)


# Screens.


async def now(desk: Desk, _: Query) -> Context:
    """The health of the whole system, and the last hour."""
    status = await desk.status()
    deaths = await desk.find("dead", Filter(recent=True, limit=5))
    ended, slowest = sum(each["ended"] for each in status.hour), max(each["late_s"] for each in status.hour)
    runs = [
        Bar(
            each["ended"],
            f"{each['minute'][11:16]} UTC: {count_text(each['ended'], 'run')}, {each['dead']} dead",
            each["dead"],
        )
        for each in status.hour
    ]
    late = [Bar(each["late_s"], f"{each['minute'][11:16]} UTC: {duration(each['late_s'])}") for each in status.hour]
    return {
        "troubles": [(word, *DEGRADED.get(word, ("", ""))) for word in status.degraded],
        "deaths": deaths,
        "ended": ended,
        "slowest": slowest,
        "runs": bars(runs, f"{count_text(ended, 'run')} ended in the last hour, minute by minute"),
        "late": bars(late, f"in the last hour, runs started up to {duration(slowest)} late, minute by minute"),
    }


async def schedules(desk: Desk, query: Query) -> Context:
    """All schedules, each with its latest outcomes."""
    rows = await desk.find("schedule", which(query))
    ids = [row["id"] for row in rows]
    past: dict[str, list[Row]] = {each: [] for each in ids}
    for kind in ("history", "dead") if ids else ():
        for run in await desk.find(kind, Filter(jobs=ids, limit=STRIP)):
            past[run["job_id"]].append({"outcome": "dead", **run})
    return {"jobs": [(row, _strip(past[row["id"]])) for row in rows]}


def _strip(runs: list[Row]) -> Any:
    latest = sorted(runs, key=lambda run: str(run["scheduled_for"]))[-STRIP:]
    counts = ", ".join(
        f"{sum(run['outcome'] == each for run in latest)} {each}" for each in {run["outcome"] for run in latest}
    )
    marks = [
        (run["outcome"], f"{plain(run['scheduled_for'])}: {run['outcome']} {run['reason'] or ''}".strip())
        for run in latest
    ]
    return strip(marks, f"the latest runs: {counts}" if latest else "no run has ended yet")


_NOT_DEAD = tuple(name for name in RUN_FILTERS if name != "cause")
LISTS: dict[str, tuple[RowKind, tuple[str, ...], tuple[str, ...]]] = {
    "live": ("run", STATES, _NOT_DEAD),
    "ended": ("history", tuple(each for each in OUTCOMES if each != "dead"), _NOT_DEAD),
    "dead": ("dead", (), tuple(RUN_FILTERS)),
    "upcoming": ("job", JOB_STATES, tuple(JOB_FILTERS)),
}
"""The lists of runs, each with its states and its filters."""


async def runs(desk: Desk, query: Query) -> Context:
    """A search for runs."""
    name = query.get("list", "live")
    if name not in LISTS:
        raise UsageError(f"list {name!r}: use one of {', '.join(LISTS)}")
    kind, states, names = LISTS[name]
    state = query.get("state") or None
    if state is not None and state not in states:
        raise UsageError(f"state {state!r}: use one of {', '.join(states)}")
    page = await desk.run(desk.store.find(kind, which(query, names, state=state)))
    covered = f"the runs that ended since {plain(page.since)}" if page.since else f"the latest {RECENT:,}"
    return {"rows": page.rows, "list": name, "lists": list(LISTS), "states": states, "names": names, "covered": covered}


async def job(desk: Desk, query: Query) -> Context:
    """A job, or one of its runs: first why it has not run, then everything else."""
    target, status = query.get("id", "").strip(), await desk.status()
    client = desk.client
    try:
        view = await client.get(target)
    except NotFound as error:
        try:
            reasons = await client.explain(target)
        except NotFound:
            raise error from None
        return {"view": JobView(target, None), "reasons": reasons, "runs": [], "target": target}
    found = [(run, timeline(run)) for run in (*view.runs, *view.dead, *view.history)]
    return {"view": view, "reasons": explain(view, status, target), "runs": found, "target": target}


class Moment(NamedTuple):
    """An event in the life of a run."""

    at: str
    text: str
    bad: bool = False


def timeline(run: Row) -> list[tuple[Moment, str]]:
    """The events of a run in their order, each with the time since the run was due."""
    attempt, owner = run["attempt"], run["owner"]
    found = [Moment(run["due_at"], "due")]
    if run["claimed_at"]:
        found.append(Moment(run["claimed_at"], "a scheduler took it and published its message"))
    for error in run["errors"] or []:
        if isinstance(error, dict) and error.get("at"):
            what = "" if error.get("interruption") else f"{error.get('type')}: "
            found.append(Moment(error["at"], f"attempt {error.get('attempt')}: {what}{error.get('message')}", bad=True))
    if run["begun_at"]:
        where = f" on worker {owner}" if owner else ""
        found.append(Moment(run["begun_at"], f"attempt {attempt} began{where}"))
    if run.get("retry_at"):
        found.append(Moment(run["retry_at"], "the next attempt starts"))
    if end := run.get("ended_at") or run.get("died_at"):
        outcome = run.get("outcome", "dead")
        found.append(Moment(end, outcome, bad=outcome == "dead"))
    found.sort(key=lambda each: each.at)
    return [(each, _after(seconds_between(run["due_at"], each.at))) for each in found]


def _after(span: float) -> str:
    return "" if abs(span) < 0.0005 else f"{'+' if span > 0 else '-'}{duration(abs(span))}"


async def dead(desk: Desk, query: Query) -> Context:
    """Dead runs, grouped by what killed them. Each row comes with the options that select its runs."""
    found = await desk.find("cause", which(query, RUN_FILTERS))
    return {"causes": [(row, runs_of(row, filled(query, RUN_FILTERS))) for row in found], "searched": RECENT}


async def queues(_desk: Desk, _query: Query) -> Context:
    """Queues, members and limits. The status has all of them."""
    return {}


async def load(desk: Desk, query: Query) -> Context:
    """The load of all schedules in the next 24 hours."""
    jitter = seconds(query.get("jitter") or "5m", "jitter")
    value, broken = await desk.forecast(replace(which(query), limit=RECENT), jitter)
    start = datetime.fromisoformat(value["from"]).astimezone(UTC)

    def chart(name: str) -> Any:
        minutes = value[name]
        tens = [max(minutes[n : n + 10]) for n in range(0, len(minutes), 10)]
        times = (start + timedelta(minutes=10 * n) for n in range(len(tens)))
        spots = [Bar(most, f"{at:%H:%M} UTC: up to {most} a minute") for most, at in zip(tens, times, strict=True)]
        return bars(spots, f"runs that start in the next 24 hours, at most {max(minutes)} in a minute")

    return {
        "load": value,
        "broken": broken,
        "due": chart("per_minute"),
        "spread": chart("per_minute_with_jitter"),
        "jitter": jitter,
    }


SCREENS = {
    "/": Screen("Now", "now.html", "rota status", now),
    "/schedules": Screen("Schedules", "schedules.html", "rota jobs", schedules),
    "/runs": Screen("Runs", "runs.html", "rota runs", runs),
    "/dead": Screen("Dead", "dead.html", "rota dead --causes", dead),
    "/queues": Screen("Queues", "queues.html", "rota status", queues),
    "/load": Screen("Next 24 hours", "load.html", "rota load", load),
    "/job": Screen("Job", "job.html", "rota show", job),
}
"""The screens by their paths."""


async def ask(desk: Desk, query: Query) -> Context:
    """The page of an action, which says what will happen. It also has the current values of a job that the user edits."""
    action = ACTIONS.get(query.get("do", ""))
    if action is None:
        raise UsageError(f"there is no action {query.get('do')!r}")
    values: dict[str, Any] = {}
    if action.command == "update":
        row = (await desk.client.get(query.get("id", ""))).job
        if row is None:
            raise UsageError("this job has ended, so it cannot be changed")
        schedule = row["schedule"] if isinstance(row["schedule"], dict) else {}
        values = (
            {"tz": "UTC", "misfire": "run_latest", "overlap": "allow", **schedule}
            if schedule
            else {"at": row["scheduled_for"]}
        )
        values |= {
            "queue": row["queue"],
            "args": json.dumps(row["args"], ensure_ascii=False),
            "version": row["version"],
        }
        names = {"cron" if "cron" in schedule else "every", "tz", "misfire", "overlap"} if schedule else {"at"}
        inputs = [each for each in action.inputs if each.name in names | {"queue", "args", "reason"}]
        action = action._replace(inputs=inputs)
    return {"action": action, "values": values}
