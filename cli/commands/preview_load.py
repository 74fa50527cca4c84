"""`rota preview` and `rota load` look ahead: at the fires of one expression, and at those of all stored schedules."""

from __future__ import annotations

from typing import Annotated, Any

import typer
from rota.cli import common
from rota.cli.common import command
from rota.cli.definition import DEFINITION, given
from rota.cli.files.text_files import ENCODING
from rota.cli.options import OF_JOBS, count, flag, keywords, text
from rota.sched.base.durations import seconds
from rota.sched.base.errors import UsageError


@command(
    "rota preview '*/15 9-17 * * mon-fri' --tz Europe/Paris --count 3",
    "rota preview '30 2 * * *' --tz Europe/Paris --around-dst",
    "rota preview '*/10 * * * *' --outage 1d --catchup-limit 20",
    "rota preview --batch crons.jsonl",
    options={
        "after": text("Start after this time (RFC 3339, or a date). Default: now.", "T"),
        "batch": text("Read expressions from a file of JSON lines with expr, tz and after. - is stdin.", "FILE"),
        **ENCODING,
        **{name: DEFINITION[name] for name in ("tz", "dst_gap", "dst_overlap", "start", "end", "exclude", "max_runs")},
        "jitter": text("Also print the due times with this jitter. Needs --job.", "D"),
        "job": text("The full id of the job for --jitter.", "ID"),
        "around_dst": flag("--around-dst", "Compare the policies at the next two clock changes of the time zone."),
        "outage": text("Compare the misfire policies after an outage of this length.", "D"),
        **{name: DEFINITION[name] for name in ("catchup_window", "catchup_limit", "grace")},
    },
)
def preview(
    batch: str | None,
    encoding: str | None,
    expr: Annotated[str | None, typer.Argument(metavar="EXPR", help="The cron expression.")] = None,
    count: Annotated[int, typer.Option(metavar="N", min=1, max=1000, help="The number of fires to print.")] = 5,
    **how: Any,
) -> None:
    """Print the next fires of a cron expression.

    The times are local and in UTC, with a note if a clock change affects them. This command needs no store.

    With --batch, options such as --tz and --after apply to each line that does not have a key of that name.
    """
    from rota.cli.commands.preview_batch import answer_batch  # noqa: PLC0415
    from rota.cli.render.preview import show_schedule  # noqa: PLC0415

    if (expr is None) == (batch is None):
        raise UsageError("give an expression, or --batch FILE: rota preview '*/15 9-17 * * mon-fri' --tz Europe/Paris")
    options = {name: value for name, value in given(how).items() if value is not None}
    if batch is not None:
        answer_batch(batch, count, encoding, **options)
    elif encoding is not None:
        raise UsageError("--encoding belongs to --batch: leave it out")
    else:
        show_schedule(count, cron=expr, **options)


@command(
    "rota load",
    "rota load --queue mail --jitter 10m --json",
    options={**OF_JOBS, "limit": count("The most schedules to read, the next due first. Default: all.")},
)
def load(
    store: str | None,
    limit: int | None,
    jitter: Annotated[
        str, typer.Option(metavar="D", help="Also show the load if all schedules had this jitter.")
    ] = "5m",
    **which: Any,
) -> None:
    """Show the load of all schedules in the next 24 hours.

    This counts the fires in each minute, finds the schedules that cause spikes, and shows how jitter would spread them.
    """
    from rota.cli.render.load import show_load  # noqa: PLC0415

    spread = seconds(jitter, "--jitter")
    with common.client(store) as client:
        found = [dict(row) for row in client.schedules(limit=limit and limit + 1, **keywords(which))]
    show_load(found[:limit], spread, cut=limit is not None and len(found) > limit)
