"""The lines that `rota dev` prints about runs."""

import asyncio
import sys
from contextlib import suppress
from typing import Any

from rota.cli.options import moment
from rota.cli.render import output
from rota.sched.base.errors import RotaError
from rota.sched.client.explain.live import expires_first
from rota.sched.model.hosted_tasks import call_text, handler_text
lazy from rota.sched.client.client import AsyncClient
lazy from rota.sched.store.views import Row

WATCH_SECONDS = 0.5
"""The interval between two updates of the live view."""
SHOWN = 20
"""The most runs that the live view prints at once."""


async def show_runs(client: AsyncClient) -> None:
    """Prints runs as they end, fail or start to sleep."""
    start = since = (await client.status()).now
    seen: set[tuple[str, ...]] = set()
    while True:
        await asyncio.sleep(WATCH_SECONDS)
        rows: list[Row] = []
        ended: dict[str, Any] = {"since": moment(since, "since"), "limit": SHOWN + 1}
        with suppress(RotaError):
            for found in (
                client.runs(history=True, **ended),
                client.dead(**ended),
                client.runs(state="retrying", limit=SHOWN),
                client.runs(state="sleeping", limit=SHOWN),
            ):
                rows += [dict(row) async for row in found]
        ends = {(_time(row), row["job_id"], row["scheduled_for"]): row for row in rows if _time(row) >= start}
        new = sorted(ends.keys() - seen)
        seen = set(ends)
        for row in map(ends.__getitem__, new[:SHOWN]):
            brief = {name: row.get(name) for name in ("job_id", "scheduled_for", "handler", "outcome", "reason")}
            output.report(brief, _line(row))
        if len(new) > SHOWN:
            output.say("... and more: `rota runs` lists them")
        since = max([since, *(time for time, *_ in ends)])
        sys.stdout.flush()


def _time(row: Row) -> str:
    times = [row.get(name) for name in ("ended_at", "died_at", "begun_at")]
    return str(max(filter(None, [*times, *(error["at"] for error in row["errors"] or [])])))


def _line(row: Row) -> str:
    error = (row["errors"] or [{"interruption": True}])[-1]
    retried = "expires before its retry" if expires_first(row, row.get("retry_at")) else "will be retried"
    waits = "waits" if error.get("interruption") else f"failed, and {retried}"
    outcome = row.get("outcome") or ("dead" if "died_at" in row else waits)
    why = row.get("reason") or (f"{error.get('type')}: {error.get('message')}" if outcome.startswith("failed") else "")
    if row.get("state") == "sleeping":
        outcome, why = "sleeping", error.get("message", "")
    why = str(why).partition("\n")[0]
    return f"{_time(row)[11:19]}  {handler_text(row)}({call_text(row)})  {outcome}{f': {why}' if why else ''}"
