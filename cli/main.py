"""The console script `rota`. Commands import their dependencies only when they run, which keeps `rota --help` fast."""

from __future__ import annotations

import os
import sys
from typing import Annotated

import typer
from rota.cli.commands import (  # noqa: F401 - they register commands
    access,
    apply,
    backfill,
    cancel_pause_trigger,
    config_schema,
    dev,
    doctor,
    events,
    export,
    limits,
    lists,
    members,
    parked,
    preview_load,
    redrive,
    scheduler_worker,
    show_explain,
    status_top,
    submit,
    web,
)
from rota.cli.common import app, exit_codes


def _show_version(wanted: bool) -> None:  # noqa: FBT001 - Typer calls it this way
    if wanted:
        from rota.sched.base.version import __version__  # noqa: PLC0415

        print(__version__)  # noqa: T201 - this is the command's output
        raise typer.Exit


@app.callback()
def options(
    *,
    version: Annotated[  # noqa: ARG001 - handled by its callback
        bool, typer.Option("--version", help="Print the version.", callback=_show_version, is_eager=True)
    ] = False,
    debug: Annotated[bool, typer.Option("--debug", envvar="ROTA_DEBUG", help="Show tracebacks of errors.")] = False,
) -> None:
    """Defines the options that precede the command."""
    if debug:
        os.environ["ROTA_DEBUG"] = "1"


def main() -> None:
    """Runs the command line."""
    name = next((word for word in sys.argv[1:] if not word.startswith("-")), "")
    wanted = [command for command in app.registered_commands if command.name == name]
    if wanted:  # Typer would also build all other commands, which takes longer than many commands run
        app.registered_commands, app.registered_groups = wanted, []
    with exit_codes():
        app()
