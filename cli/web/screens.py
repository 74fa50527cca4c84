"""Gathers what each screen shows. A screen reads a bounded part of the store, however many jobs and runs it has."""

import asyncio
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from rota.cli.actions import runs_of
from rota.cli.render.load import calendars_of, forecast
from rota.cli.render.status import scheduled
from rota.cli.web import form_screens
from rota.cli.web.batches import members
from rota.cli.web.charts import STRIP, Bar, bars, strip
from rota.cli.web.connections import FORECAST, Context, Desk, Query
from rota.cli.web.filters import filled, keywords, limit_of, searched
from rota.cli.web.formats import code, described, duration, plain
from rota.cli.web.job_screen import job
from rota.cli.web.run_lists import runs, runs_form
from rota.cli.web.screen import Screen
from rota.cli.web.trends import handlers
from rota.sched.base.durations import count_text, seconds
from rota.sched.model.dead import PORTION, has_cause
from rota.sched.model.filters import JOB_FILTERS, RUN_FILTERS
from rota.sched.model.waits import WAITING
from rota.sched.store.views import RECENT, Row, RunRow


async def now(desk: Desk, _: Query) -> Context:
    """The health of the whole system, and the last hour."""
    status = await desk.status()
    deaths = await described(desk.client, [run async for run in desk.client.dead(recent=True, limit=5)])
    ended, slowest = sum(each["ended"] for each in status.hour), max(each["late_s"] for each in status.hour)
    runs, late = [], []
    for each in status.hour:
        at, counted = each["minute"][11:16], count_text(each["ended"], "run")
        runs.append(Bar(each["ended"], at, f"{counted}, {each['dead']} dead", each["dead"]))
        late.append(Bar(each["late_s"], at, duration(each["late_s"])))
    return {
        "command": "rota status",
        "scheduled": scheduled(status),
        "waiting": [*WAITING.values()],
        "troubles": [(word, *status.problem(word)) for word in status.degraded],
        "deaths": deaths,
        "ended": ended,
        "slowest": slowest,
        "runs": bars(runs, f"{count_text(ended, 'run')} ended in the last hour, minute by minute"),
        "late": bars(
            late, f"in the last hour, runs started up to {duration(slowest)} late, minute by minute", duration
        ),
    }


async def schedules(desk: Desk, query: Query) -> Context:
    """All schedules, each with its latest outcomes."""
    found = desk.client.schedules(recent=True, limit=limit_of(query), **keywords(filled(query, JOB_FILTERS)))
    rows = await described(desk.client, [row async for row in found])
    past = await desk.client.last_runs([row["id"] for row in rows], STRIP)
    jobs = [(row, _strip(past[row["id"]][::-1])) for row in rows]
    return {"jobs": jobs, "kind": "schedule", **searched("rota jobs --schedules", query, JOB_FILTERS)}


def _strip(latest: Sequence[RunRow]) -> Any:
    states = [run["state"] for run in latest]
    counts = ", ".join(f"{states.count(each)} {each}" for each in sorted(set(states)))
    marks = [
        (run["state"], f"{plain(run['scheduled_for'])}: {run['state']} {code(run['reason']).striptags()}".strip())
        for run in latest
    ]
    return strip(marks, f"the latest runs: {counts}" if latest else "no run has ended yet")


async def dead(desk: Desk, query: Query) -> Context:
    """Dead runs, grouped by their cause. Each row comes with the options that select its runs."""
    filters = filled(query, RUN_FILTERS)
    found = desk.client.causes(limit=limit_of(query), **keywords(filters))
    recent = desk.client.dead(recent=True, limit=PORTION, **keywords(filters))
    latest = await desk.client.judged([run async for run in recent])
    causes = [(row, runs_of(row, filters), _refusal(row, latest)) async for row in found]
    return {"causes": causes, "kind": "dead", "searched": RECENT, **searched("rota dead --causes", query, RUN_FILTERS)}


def _refusal(cause: Mapping[str, Any], latest: Sequence[Row]) -> str | None:
    """Returns why a redrive would refuse all dead runs of a cause.

    None if one of them can be redriven, or if some are not in `latest`, the recent dead runs that were checked.
    """
    alike = (run for run in latest if all(run[name] == cause[name] for name in ("queue", "handler")))
    whys = [run["refusal"] for run in alike if run["refusal"] and has_cause(run["reason"], cause["cause"])]
    return whys[0] if len(whys) >= cause["runs"] else None


async def load(desk: Desk, query: Query) -> Context:
    """The load of all schedules in the next 24 hours."""
    jitter = seconds(query.get("jitter") or "5m", "jitter")
    filters = filled(query, JOB_FILTERS)

    async def read() -> tuple[Row, list[str]]:
        found = [dict(row) async for row in desk.client.schedules(recent=True, limit=RECENT, **keywords(filters))]
        calendars = await desk.client.run(calendars_of(desk.client.store, found))
        return await asyncio.to_thread(forecast, found, calendars, jitter)

    value, broken = await desk.shared("forecast", read, repr((filters, jitter)), FORECAST)
    start = datetime.fromisoformat(value["from"]).astimezone(UTC)

    def chart(name: str) -> Any:
        minutes = value[name]
        tens = [max(minutes[n : n + 10]) for n in range(0, len(minutes), 10)]
        times = (start + timedelta(minutes=10 * n) for n in range(len(tens)))
        spots = [Bar(most, f"{at:%H:%M}", f"up to {most} a minute") for most, at in zip(tens, times, strict=True)]
        return bars(spots, f"runs that start in the next 24 hours, at most {max(minutes)} in a minute")

    return {
        "load": value,
        "kind": "schedule",
        "broken": broken,
        "due": chart("per_minute"),
        "spread": chart("per_minute_with_jitter"),
        "jitter": jitter,
        **searched("rota load", query, JOB_FILTERS, "jitter"),
    }


SCREENS = {
    "/": Screen("Now", "now.html", now),
    "/schedules": Screen("Schedules", "schedules.html", schedules, lambda _: {"names": JOB_FILTERS}),
    "/runs": Screen("Runs", "runs.html", runs, runs_form),
    "/dead": Screen("Dead", "dead.html", dead, lambda _: {"names": RUN_FILTERS}),
    "/queues": Screen("Queues", "queues.html", form_screens.queues),
    "/load": Screen("Next 24 hours", "load.html", load, lambda _: {"names": JOB_FILTERS}),
    "/handlers": Screen("Handlers", "handlers.html", handlers, lambda _: {"known": ()}),
    "/job": Screen("Job", "job.html", job, listed=False),
    "/members": Screen("Members", "members.html", members, listed=False),
    **form_screens.SCREENS,
}
"""The screens by their paths."""
