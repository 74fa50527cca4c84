"""Gathers what the screens Handlers and Queues show: the figures that workers count."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from markupsafe import Markup
from rota.cli.render import output
from rota.cli.render.trends import changes_text, failed_text, of_handler, rate_text
from rota.cli.web.charts import Bar, bars
from rota.cli.web.filters import filled
from rota.cli.web.formats import duration
from rota.cli.web.paging import slice_of
from rota.sched.base.durations import count_text
from rota.sched.base.errors import UsageError
from rota.sched.client.trends import minute_of
from rota.sched.model.filters import RUN_FILTERS
from rota.sched.model.metrics import HOUR
from rota.sched.model.trends import OTHERS, HandlerFigures, failed_share, queue_delays
lazy from rota.cli.web.connections import Desk

CHARTS = 24
"""The most queues that get a chart: those with the longest delays."""


async def handlers(desk: Desk, query: Mapping[str, str]) -> dict[str, Any]:
    """Compares each handler's last hour with its last day. Handlers whose figures have changed come first."""
    wanted = filled(query, ["handler"]).get("handler")
    found, status = await desk.shared("handlers", desk.client.figures), await desk.status()
    rows = of_handler(found, wanted)
    page = slice_of(rows, query)
    apps = len({row["app"] for row in found})

    def name(row: HandlerFigures) -> str:
        return f"{row['app']}.{row['handler']}" if apps > 1 else row["handler"]

    return {
        "command": "rota top",
        "rows": [_shown(row) | {"name": name(row)} for row in page.rows],
        "page": page,
        "known": sorted(map(name, found)),
        "hours": _hours(rows[0], minute_of(status.now)) if wanted and len(rows) == 1 else [],
        "changed": sum(bool(row["changes"]) for row in rows),
        "apps": apps,
        "limits": {each["name"]: each for each in status.limits},
        "ignored": [name for name in filled(query, RUN_FILTERS) if name != "handler"],
        "rate": rate_text,
        "failed": failed_text,
    }


def _shown(row: HandlerFigures) -> dict[str, Any]:
    shares, times = [failed_share(each) for each in row["hours"]], [each["p95_s"] or 0.0 for each in row["hours"]]
    return {
        **row,
        "named": row["handler"] != OTHERS,
        "change": changes_text(row),
        "failures": _spark("bad", shares, f"Failed attempts, hour by hour: up to {max(shares):.1%}"),
        "durations": _spark("good", times, f"p95, hour by hour: up to {duration(max(times))}"),
    }


def _hours(row: HandlerFigures, minute: float) -> list[tuple[str, Markup]]:
    """The charts of one handler, with their captions."""
    times = [f"{datetime.fromtimestamp(3600 * (minute // HOUR - age), UTC):%H:%M}" for age in range(23, -1, -1)]
    attempts, medians, slowest = [], [], []
    for at, each in zip(times, row["hours"], strict=True):
        counted = count_text(each["attempts"], "attempt")
        attempts.append(Bar(each["attempts"], at, f"{counted}, {each['failed']:,} failed", each["failed"]))
        medians.append(Bar(each["p50_s"] or 0.0, at, output.duration(each["p50_s"])))
        slowest.append(Bar(each["p95_s"] or 0.0, at, output.duration(each["p95_s"])))
    return [
        ("Attempts in each hour, failed ones in red", bars(attempts, "the attempts, hour by hour")),
        ("Median duration", bars(medians, "the median duration, hour by hour", duration)),
        ("p95 of the duration", bars(slowest, "the p95 of the duration, hour by hour", duration)),
    ]


def _spark(kind: str, values: Sequence[float], label: str) -> Markup:
    """Draws a sparkline: a bar chart of the size of a word."""
    highest = max(values)
    marks = "".join(
        f"M{4 * n} 20h3v-{1 + (19 * each / highest if each else 0):.0f}h-3z" for n, each in enumerate(values)
    )
    return Markup(
        '<svg class="{0}" width="96" height="20" role="img" aria-label="{1}"><title>{1}</title>'
        '<path fill="currentColor" d="{2}"/></svg>'
    ).format(kind if highest else "", label, marks)


async def queues(desk: Desk, _query: Mapping[str, str]) -> dict[str, Any]:
    """Gathers the delays of each queue in the last hour. Queues, nodes and limits come from the status."""
    client, charts = desk.client, []
    with suppress(UsageError):  # the store keeps no trends
        now, reports = await client.run(client.store.trends("delays", 60 * HOUR))
        minute = int(minute_of(now))
        hours = queue_delays(reports, minute)
        longest = {queue: max(each or 0.0 for each in hour) for queue, hour in sorted(hours.items())}
        shown = sorted(sorted(longest, key=longest.__getitem__, reverse=True)[:CHARTS])
        charts = [(queue, longest[queue], _delays(queue, hours[queue], minute)) for queue in shown]
    return {"command": "rota status", "delays": charts, "most": CHARTS}


def _delays(queue: str, hour: Sequence[float | None], minute: int) -> Markup:
    times = [f"{datetime.fromtimestamp(60 * at, UTC):%H:%M}" for at in range(minute - HOUR + 1, minute + 1)]
    late = [
        Bar(each or 0.0, at, "no run started" if each is None else duration(each))
        for at, each in zip(times, hour, strict=True)
    ]
    return bars(late, f"the delay of queue {queue} in the last hour, minute by minute", duration)
