"""The lists that `rota top` shows, with their columns and keys."""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, cast

from rota.cli.actions import runs_of
from rota.cli.render import output, rows
from rota.cli.render.trends import changes_text, failed_text, of_handler, rate_text
from rota.sched.base.ids import short
from rota.sched.client import search
from rota.sched.client.explain.findings import run_id
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS
from rota.sched.model.hosted_tasks import handler_text, task_of
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.trends import HandlerFigures, HandlerPeriod
lazy from rota.sched.store.views import Row, RowKind

LISTED = 500
"""The most rows on one page of a pane."""
WIDE = 130
"""From this width on, a pane has room for the whole id of a task."""


class Page(NamedTuple):
    """The rows that a pane shows.

    after: where the next page begins. None on the last page.
    extent: the words for the part of the list that the rows cover. Empty if they are all of it.
    """

    rows: Sequence[Mapping[str, Any]]
    after: str | None = None
    extent: str = ""


def _list(kind: RowKind, client: Client, which: Mapping[str, Any], after: str | None) -> Page:
    found: search.Found = client._do(search.search(client.store, kind, which, limit=LISTED, after=after))  # noqa: SLF001 - a plan without a method
    extent = ""
    if found.stopped:
        extent = f"the search has stopped after {found.searched:,} rows"
    elif found.after or after:
        total: search.Count = client._do(search.count(client.store, kind, which))  # noqa: SLF001 - as above
        extent = f"{len(found.rows):,} of {'' if total.exact else 'at least '}{total.n:,}"
    return Page(rows.described(client, found.rows), found.after, extent)


def _causes(client: Client, which: Mapping[str, Any], after: str | None) -> Page:
    found: search.Found = client._do(search.causes(client.store, which, after=after))  # noqa: SLF001 - as above
    counted = f"this counts {'earlier' if after else 'the latest'} deaths only" if found.after or after else ""
    return Page(found.rows, found.after, counted)


class Pane(NamedTuple):
    """A list on the screen. Its last column gets the rest of the line.

    read: returns a page, given a client, filters and the place where the page begins. None for queues, which come with the status.
    filters: the names of the filters that apply to its rows.
    columns: the title, the width and the value of each column.
    keys: for each key on the keyboard, the name of its action. On a paused row, "pause" becomes "resume".
    target: returns the fields by which an action selects a row.
    """

    title: str
    read: Callable[[Client, Mapping[str, Any], str | None], Page] | None
    filters: Collection[str]
    columns: Sequence[tuple[str, int, Callable[[Row], object]]]
    keys: Mapping[str, str]
    target: Callable[[Row], dict[str, str]]


def _both(title: str, text: Callable[[HandlerPeriod], str]) -> tuple[str, int, Callable[[Row], object]]:
    """A column with a figure of the last hour, and that of the last day."""
    return title, 13, lambda row: f"{text(row['hour'])} ({text(row['day'])})".replace(" ", "").replace("(", " (")


def _remarks(row: Row) -> str:
    limit = row["limit"] and f"limit {row['limit']}"
    return "; ".join(filter(None, [changes_text(cast("HandlerFigures", row)), limit]))


PANES = (
    None,  # the status
    Pane(
        "Schedules",
        partial(_list, "schedule"),
        JOB_FILTERS,
        [
            ("NAME", 24, lambda job: job["name"] or short(job["id"])),
            ("NEXT RUN (UTC)", 19, rows.next_run),
            ("SCHEDULE", 20, rows.schedule),
            ("STATE", 0, rows.listed_state),
        ],
        {"p": "pause", "t": "trigger", "c": "cancel"},
        lambda job: {"id": job["name"] or job["id"]},
    ),
    Pane(
        "Runs",
        partial(_list, "run"),
        LIVE_FILTERS,
        [
            ("RUN OF (UTC)", 19, lambda run: output.when(run["scheduled_for"])),
            ("STATE", 8, lambda run: run["state"]),
            ("HANDLER", 20, handler_text),
            ("QUEUE", 10, lambda run: run["queue"]),
            ("REASON", 0, rows.listed_reason),
        ],
        {"c": "cancel"},
        lambda run: {"id": run_id(run)},
    ),
    Pane(
        "Dead",
        _causes,
        RUN_FILTERS,
        [
            ("RUNS", 5, lambda cause: cause["runs"]),
            ("HANDLER", 20, lambda cause: f"{cause['handler']} on {cause['queue']}"),
            ("LATEST (UTC)", 12, lambda cause: output.when(cause["last_at"])[5:16]),
            ("CAUSE", 0, lambda cause: cause["cause"]),
        ],
        {"r": "redrive", "x": "discard"},
        runs_of,
    ),
    Pane(
        "Queues",
        None,
        (),
        [
            ("QUEUE", 30, lambda queue: queue["name"]),
            ("BACKLOG", 8, lambda queue: queue["backlog"]),
            ("WORKERS", 8, lambda queue: "?" if queue["consumers"] is None else queue["consumers"]),
            ("DEAD", 6, lambda queue: queue["dead"]),
            ("STATE", 0, lambda queue: f"paused by {queue['paused_by']}" if queue["paused"] else ""),
        ],
        {"p": "pause"},
        lambda queue: {"queue": queue["name"]},
    ),
    Pane(
        "Handlers",
        lambda client, which, _: Page([*of_handler(client.handler_figures(), which.get("handler"))]),
        ("handler",),
        [
            ("HANDLER", 16, lambda row: row["handler"]),
            _both("HOUR (DAY)", lambda period: rate_text(period).replace("/min", "/m")),
            _both("FAILED", failed_text),
            _both("MEDIAN", lambda period: output.duration(period["p50_s"])),
            _both("P95", lambda period: output.duration(period["p95_s"])),
            ("NOTES", 0, _remarks),
        ],
        {},
        lambda row: {"handler": f"{row['app']}.{row['handler']}"},
    ),
)
"""The panes, by their keys 1 to 6."""


def with_tasks(pane: Pane, found: Sequence[Row], width: int) -> Pane:
    """The pane with columns for the names and ids of hosted tasks, if its rows have any. A narrow pane has the beginning of each id."""
    tasks, wide = [task_of(row) for row in found], width >= WIDE
    *columns, last = pane.columns
    if any(task.name for task in tasks):
        name = ("HANDLER", 32 if wide else 20, handler_text)
        if all(title != "HANDLER" for title, _, _ in columns):
            columns += [name] if wide else []
        columns = [name if each[0] == "HANDLER" else each for each in columns]
    if any(task.id for task in tasks):
        columns.append((output.TASK_ID, 36 if wide else 8, lambda row: task_of(row).id))
    return pane._replace(columns=[*columns, last])


def line_of(pane: Pane, cells: Sequence[str], width: int) -> str:
    """A line of a list. Only its last column is as wide as the rest of the line."""
    sizes = [size for _, size, _ in pane.columns]
    last = max(8, width - sum(sizes) - len(sizes) + 1)
    parts = [f"{cell[: size or last]:{size or last}}" for cell, size in zip(cells, sizes, strict=True)]
    return " ".join(parts)[:width]
