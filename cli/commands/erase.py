"""`rota erase` cancels the jobs of a tenant, and deletes its data."""

import sys
from contextlib import closing
from dataclasses import asdict
from typing import Annotated

import typer
from rota.cli.common import command
from rota.cli.options import DRY_RUN, flag
from rota.sched.base.durations import count_text
from rota.sched.base.errors import Refused
lazy from rota.cli.render import output
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.erase_report import Erased


@command(
    "rota erase --tenant acme --dry-run",
    "rota erase --tenant acme --yes",
    options={**DRY_RUN, "yes": flag("--yes", "Do not ask first. Without a terminal, the command needs this option.")},
)
def erase(
    client: Client,
    *,
    tenant: Annotated[str, typer.Option("--tenant", metavar="NAME", help="The tenant to erase.")],
    timeout: Annotated[str, typer.Option(metavar="D", help="The longest wait for its running attempts.")] = "60s",
    dry_run: bool,
    yes: bool,
) -> None:
    """Delete all that the store has of a tenant.

    This cancels the tenant's jobs, waits for its running attempts, and deletes its history, dead runs, job keys, calendars, limits
    and rights. No on_cancel or on_dead runs. You cannot undo an erase. If it is interrupted, the tenant stays paused until you
    repeat it.
    """
    found = client.erase(tenant=tenant, timeout=timeout, dry_run=True)
    if not (dry_run or found.nothing):
        if not yes:
            _ask(f"tenant {tenant} has {_counts(found)}")
        with closing(_Bars()) as bars:
            found = client.erase(tenant=tenant, timeout=timeout, progress=bars.advance)
    done = f"tenant {tenant} {'would be erased' if dry_run else 'is erased'}: {_counts(found)}"
    output.report(
        {"tenant": tenant, **asdict(found), "dry_run": dry_run},
        f"the store has nothing of tenant {tenant}" if found.nothing else done,
        "Rota cannot erase:",
        *(f"- {place}" for place in found.out_of_reach),
    )


def _counts(found: Erased) -> str:
    live = count_text(found.live, "live run") + (f" ({found.running} running)" if found.running else "")
    ended = f"{count_text(found.dead, 'dead run')}, {count_text(found.ended, 'ended run')}"
    return f"{count_text(found.jobs, 'job')}, {live}, {ended} and {count_text(found.other, 'other record')}"


def _ask(found: str) -> None:
    if not sys.stdin.isatty():
        raise Refused(f"{found}. Without a terminal, `rota erase` cannot ask: add --yes to erase them for good")
    typer.confirm(f"{found}. Erase them for good?", abort=True, err=True)


class _Bars:
    """Shows a progress bar for the current step of an erase."""

    def __init__(self) -> None:
        self._step, self._bar = "", output.Progress("")

    def advance(self, step: str, number: int) -> None:
        if step != self._step:
            self.close()
            self._step, self._bar = step, output.Progress(step)
            if step == "waiting":
                output.complain(f"waiting for {count_text(number, 'running attempt')} to stop")
        if step != "waiting":
            self._bar.advance(number, None)

    def close(self) -> None:
        self._bar.close()
