"""Gathers the screens about schedules: their list, their load in the next 24 hours, and the schedules of one minute."""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from rota.cli.web.charts import STRIP, Bar, bars, strip
from rota.cli.web.filters import filled, keywords, searched
from rota.cli.web.forecasts import Forecast
from rota.cli.web.formats import code, of_jobs, plain
from rota.cli.web.paging import Rows, count_of, page_of, slice_of
from rota.sched.base.durations import instant, rfc3339, seconds
from rota.sched.base.errors import UsageError
from rota.sched.model.filters import JOB_FILTERS
from rota.sched.timing.forecast import firing
lazy from rota.cli.web.connections import Context, Desk, Query
lazy from rota.sched.store.views import Row, RunRow


async def schedules(desk: Desk, query: Query) -> Context:
    """All schedules, each with its latest outcomes."""
    page = await page_of(desk, Rows("schedule", filled(query, JOB_FILTERS)), query)
    shown = {"page": page, "jobs": await _with_outcomes(desk, page.rows), "kind": "schedule"}
    return shown | searched("rota jobs --schedules", query, JOB_FILTERS)


async def _with_outcomes(desk: Desk, rows: Sequence[Row]) -> list[tuple[Row, Any]]:
    past = await desk.client.last_runs([row["id"] for row in rows], STRIP)
    return [(row, _strip(past[row["id"]][::-1])) for row in rows]


def _strip(latest: Sequence[RunRow]) -> Any:
    states = [run["state"] for run in latest]
    counts = ", ".join(f"{states.count(each)} {each}" for each in sorted(set(states)))
    marks = [
        (run["state"], f"{plain(run['scheduled_for'])}: {run['state']} {code(run['reason']).striptags()}".strip())
        for run in latest
    ]
    return strip(marks, f"the latest runs: {counts}" if latest else "no run has ended yet")


async def _forecast(desk: Desk, query: Query) -> tuple[Forecast | None, Context]:
    """Returns the forecast that an address asks for, if it is ready, and the values for a page that shows it or waits for it."""
    jitter, filters = seconds(query.get("jitter") or "5m", "jitter"), filled(query, JOB_FILTERS)
    await desk.status()  # the page needs it, and would read it more slowly beside the computation
    found = await desk.forecasts.get(repr((filters, jitter)), keywords(filters), jitter)
    shown: Context = {"jitter": jitter, "kept": filled(query, [*JOB_FILTERS, "jitter"]), "progress": None}
    if isinstance(found, Forecast):
        return found, shown
    return None, shown | {"progress": (found, await count_of(desk, Rows("schedule", filters), query))}


async def load(desk: Desk, query: Query) -> Context:
    """The load of all schedules in the next 24 hours."""
    found, shown = await _forecast(desk, query)
    shown |= {"kind": "schedule", **searched("rota load", query, JOB_FILTERS, "jitter")}
    if found is None:
        return shown
    start = datetime.fromisoformat(found.load["from"]).astimezone(UTC)

    def chart(minutes: Sequence[int]) -> Any:
        tens = [max(minutes[n : n + 10]) for n in range(0, len(minutes), 10)]
        times = (start + timedelta(minutes=10 * n) for n in range(len(tens)))
        spots = [Bar(most, f"{at:%H:%M}", f"up to {most} a minute") for most, at in zip(tens, times, strict=True)]
        return bars(spots, f"runs that start in the next 24 hours, at most {max(minutes)} in a minute")

    charts = {"due": chart(found.load["per_minute"]), "spread": chart(found.load["per_minute_with_jitter"])}
    return shown | charts | {"load": found.load, "broken": slice_of(found.broken, query)}


async def spike(desk: Desk, query: Query) -> Context:
    """The schedules that start runs in the minute `at` of the forecast. `timing` selects those with one timing."""
    at = instant(query.get("at", ""), "at").astimezone(UTC).replace(second=0, microsecond=0)
    found, shown = await _forecast(desk, query)
    timing = query.get("timing") or None
    shown |= {"command": "", "at": rfc3339(at), "timing": timing}
    if found is None:
        return shown
    start = datetime.fromisoformat(found.load["from"])
    if not start <= at < start + timedelta(days=1):
        raise UsageError(
            f"the forecast covers the 24 hours from {plain(found.load['from'])}, and {plain(rfc3339(at))} is not among them: "
            "choose a minute under Next 24 hours"
        )
    key = repr((found.made_at, at, timing))
    ids = await desk.shared("spike", lambda: asyncio.to_thread(firing, found.planned, start, at, timing), key, 60)
    page = slice_of(ids, query)
    rows = await of_jobs(desk.client, {"job": page.rows}) if page.rows else {}
    return shown | {"page": page, "jobs": await _with_outcomes(desk, [rows[job] for job in page.rows if job in rows])}
