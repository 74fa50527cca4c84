"""The commands that show the whole system: `rota status` once, `rota top` live, and `rota load` for the coming days."""

from typing import Annotated, Any

import typer
from rota.cli import common
from rota.cli.common import command, need_unix
from rota.cli.options import OF_JOBS, OF_RUNS, STORE, advise_filters, count, given_keywords, keywords, text
from rota.sched.base.durations import seconds
from rota.sched.base.errors import UsageError
lazy from rota.cli.render import output
lazy from rota.cli.render.load import calendars_of, show_load
lazy from rota.cli.render.status import LEGEND, picture
lazy from rota.cli.top.terminal import follow, run_top
lazy from rota.sched.client.client import Client


@command("rota status", "rota status --json")
def status(client: Client) -> None:
    """Show the status of jobs, runs, schedulers, workers and queues."""
    view = client.status()
    if output.scripted.get():
        output.emit(view.to_json())
    else:
        output.draw(*map(output.shown_line, picture(view, width=output.width())))
        output.say(*LEGEND.splitlines())


@command(
    "rota top",
    "rota top --interval 5s --queue mail",
    "rota top --json",
    options={
        **OF_RUNS,
        **STORE,
        "broker": text("A broker URL to show in the title. The command does not connect to it.", "URL"),
    },
    reads=True,
)
def top(
    interval: Annotated[
        str, typer.Option(metavar="D", help="Time between two updates. Below 0.1s, it is 0.1s.")
    ] = "1s",
    store: str | None = None,
    broker: str | None = None,
    **which: Any,
) -> None:
    """Show the live status, schedules, runs, dead runs and queues.

    The last line lists the keys that open, pause, cancel or redrive the selected row. Filters narrow the lists of
    schedules, runs and dead runs. With --json, it prints the status as a JSON line at each update. It does not connect to the broker.
    """
    need_unix("`rota top`", ", or use `rota status`")
    pause = max(0.1, seconds(interval, "--interval"))
    url = common.settings("store", store=store).store
    which = given_keywords(which)
    if not output.scripted.get():
        run_top(url, pause, broker, which)
    elif which:
        raise UsageError(f"--json together with --{min(which)}: the status has no filters, so use `rota runs --json`")
    else:
        follow(url, pause)


@command(
    "rota load",
    "rota load --days 31",
    "rota load --queue mail --jitter 10m --json",
    options={**OF_JOBS, "limit": count("Read at most this many schedules, soonest first. Default: all.")},
    reads=True,
)
def load(
    client: Client,
    limit: int | None,
    jitter: Annotated[
        str, typer.Option(metavar="D", help="Also show the load if all schedules had this jitter.")
    ] = "5m",
    days: Annotated[int, typer.Option(metavar="N", min=1, max=31, help="The number of days to look ahead.")] = 1,
    **which: Any,
) -> None:
    """Show the load of all schedules in the next 24 hours, or up to a month ahead.

    This counts the fires in each minute, finds the schedules that cause spikes, and shows how jitter would spread them. It leaves
    out paused schedules, and those of paused queues. With very many fires, the figures are estimates, and the first line says "about".
    """
    spread = seconds(jitter, "--jitter")
    found = [dict(row) for row in client.schedules(limit=limit and limit + 1, **keywords(which))]
    if not found:
        advise_filters(client, which)
    calendars = client.run(calendars_of(client.store, found))
    show_load(found[:limit], calendars, spread, days, cut=limit is not None and len(found) > limit)
