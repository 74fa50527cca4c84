"""Gathers what the page of a job shows."""

import asyncio
import shlex
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from itertools import groupby, islice
from typing import Any, NamedTuple

from rota.cli.render.output import brief, cut
from rota.cli.render.rows import failed_part
from rota.cli.render.steps import end_of, left_out, steps_of
from rota.cli.web.batches import batch, children
from rota.cli.web.formats import described, run_id
from rota.sched.base.durations import offset_text, rfc3339, seconds_between
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.client.explain.findings import is_sleep
from rota.sched.client.explain.live import expires_first
from rota.sched.model.backfill import PORTION, UNKNOWN, Gap
from rota.sched.model.declared_schedules import calendar_names, schedule_in
from rota.sched.model.former_times import passed_ticks, times_since
from rota.sched.store.common.job_calendars import with_calendars
from rota.sched.store.transaction import transaction
lazy from rota.cli.web.connections import Desk, Reader
lazy from rota.sched.store.views import JobView, Row
lazy from rota.sched.timing.schedule import Schedule

# A schedule's "gaps" are the ticks (scheduled times) that it has missed lately. A dry run of a backfill finds them.

SHOWN = 10
"""The most stretches of consecutive missed ticks that a page shows."""
_SPANS = [timedelta(seconds=each) for each in (1, 60, 600, 3600, 6 * 3600, 86_400, 7 * 86_400, 30 * 86_400)]


class Stretch(NamedTuple):
    """Consecutive missed ticks. No other missed tick lies between them, so a backfill of `range` runs exactly these ticks."""

    gaps: Sequence[Gap]

    @property
    def range(self) -> dict[str, str]:
        """The options of the backfill."""
        return {"from": self.gaps[0].scheduled_for, "to": self.gaps[-1].scheduled_for}


async def gaps(client: Reader, job: Row | None, now: str) -> dict[str, Any] | None:
    """Returns the recently missed ticks of a job, or None unless it is a schedule that can be backfilled.

    Ticks without a record in the store are left out, because they may have run.
    """
    if job is not None and calendar_names(job):
        (job,) = await client.run(transaction(reads=True)(with_calendars)(client.store, [job]))
    if job is None or (schedule := schedule_in(job)) is None:
        return None
    cursor = datetime.fromisoformat(job["scheduled_for"])
    end = min(cursor, datetime.fromisoformat(now))
    start = await asyncio.to_thread(_start, schedule, job, end)
    try:
        found = await client.latest_gaps(job["id"], start, end)
    except NotFound, Refused, UsageError:  # it has just ended, or the store cannot backfill
        return None
    stretches = [Stretch(list(same)) for why, same in groupby(found.gaps, lambda gap: gap.reason) if why != UNKNOWN]
    by_record = groupby(found.gaps, lambda gap: gap.reason != UNKNOWN)
    known = [Stretch(list(same)) for recorded, same in by_record if recorded]
    retimed = times_since(job["changes"])
    return {
        "since": max(rfc3339(start), retimed),
        "retimed": retimed > rfc3339(start),
        "missed": sum(len(each.gaps) for each in stretches),
        "stretches": stretches[::-1][:SHOWN],
        "earlier": max(len(stretches) - SHOWN, 0),
        "whole": known[0] if len(known) == 1 and len(stretches) > 1 else None,
        "paused": found.paused,
    }


def _start(schedule: Schedule, job: Row, end: datetime) -> datetime:
    """Returns how far back to look for gaps: the start of the longest span with at most PORTION ticks.

    A backfill checks that many ticks in one transaction.
    """
    start = end
    for span in _SPANS:
        if next(islice(passed_ticks(schedule, job, end - span, end), PORTION, None), None):
            break
        start = end - span
    return start


async def job(desk: Desk, query: Mapping[str, str]) -> dict[str, Any]:
    """A job, or one of its runs: first why it has not run, then everything else."""
    target, status, client = query.get("id", "").strip(), await desk.status(), desk.client
    try:
        view, reasons = await client.examine(target, status)
    except NotFound, Refused, UsageError:
        if not (target := await client.search(target) or ""):
            raise
        view, reasons = await client.examine(target, status)
    runs = [*view.runs, *view.dead, *view.history]
    return {
        "view": view,
        "named": next(iter(await described(client, [view.job] if view.job else runs[:1])), None),
        "reasons": reasons,
        "runs": [(run, timeline(run, steps_of(view, run)), steps_of(view, run)) for run in runs],
        "stream": await _stream(client, runs[0]) if runs else None,
        "left_out": left_out(view),
        **_signalling(view),
        "batch": await batch(client, view),
        "children": await children(client, view),
        "gaps": None if "@" in target else await gaps(client, view.job, status.now),
        "target": target,
        "command": shlex.join(["rota", "show", target]),
    }


async def _stream(client: Reader, run: Row) -> dict[str, Any]:
    """The latest values of a run, each as a short text."""
    values, is_part = await client.latest_values(run, STREAMED)
    texts = [cut(value, 1000) if isinstance(value, str) else brief(value, 1000) for value in values]
    return {"texts": texts, "is_part": is_part, "command": shlex.join(["rota", "tail", run_id(run)])}


STREAMED = 500
"""The most values of a stream that a page shows."""
_CLAIMED = "a scheduler took it"


def _signalling(view: JobView) -> dict[str, str]:
    """The run to which the page offers to send a signal, and the signal that it awaits.

    The page offers a signal only if it has exactly one live or dead run, and that run has steps. If there are several
    runs, the user first opens one.
    """
    runs = [*view.runs, *view.dead]
    steps = steps_of(view, runs[0]) if len(runs) == 1 else []
    awaited = (name for step in steps if not step["ended_at"] for name in step["signals"] or ())
    return {"receiver": run_id(runs[0]) if steps else "", "awaited": next(awaited, "")}


class Moment(NamedTuple):
    """An event in the life of a run."""

    at: str
    text: str
    bad: bool = False
    redriven: bool = False


def timeline(run: Row, steps: Sequence[Row] = ()) -> list[tuple[Moment, str]]:
    """The events of a run in their order, each with the time since the run was due."""
    attempt, owner = run["attempt"], run["owner"]
    slept = any(map(is_sleep, run["errors"] or []))
    # `ctx.sleep` and `ctx.wait_for` move `due_at` to the end of the wait. A step can move `due_at`,
    # too, and a redrive does. The timeline then starts at the scheduled time, which never moves.
    moved = slept or bool(run.get("lineage")) or bool(steps and run["begun_at"] and run["due_at"] > run["begun_at"])
    origin = run["scheduled_for"] if moved else run["due_at"]
    found = [Moment(origin, "scheduled" if moved else "due")]
    if run.get("backfill"):
        found.append(Moment(origin, run["backfill"]))
    if slept:
        found += _wake(run)
    elif run["claimed_at"]:
        found.append(Moment(run["claimed_at"], _CLAIMED))
    if run["begun_at"]:
        where = f" on worker {owner}" if owner else ""
        idle = run.get("state") in {"waiting", "held", "retrying"}
        which = "the latest attempt" if slept or idle or not attempt else f"attempt {attempt}"
        found.append(Moment(run["begun_at"], f"{which} began{where}"))  # a snoozed attempt does not keep its number
    # The store reads its clock twice, so an error can have a later time than the end or retry that it causes.
    failed = ""
    for error in run["errors"] or []:
        if is_sleep(error):
            found.append(Moment(error["at"], f"fell asleep: {error['message']}"))
        elif isinstance(error, dict) and error.get("at"):
            failed, what = error["at"], "" if error.get("interruption") else f"{error.get('type')}: "
            found.append(Moment(failed, f"{failed_part(error)}: {what}{error.get('message')}", bad=True))
    found += _breaks(run, steps)
    if run.get("retry_at") and run.get("state") != "sleeping":
        found.append(_next_attempt(run, failed))
    if end := end_of(run):
        outcome = run.get("outcome", "dead")
        found.append(Moment(end if outcome == "succeeded" else max(end, failed), outcome, bad=outcome == "dead"))
    found.sort(key=lambda each: (each.at, not each.redriven))
    return [(each, _after(seconds_between(origin, each.at))) for each in found]


def _next_attempt(run: Row, failed: str) -> Moment:
    if expires_first(run, run["retry_at"]):
        return Moment(max(run["expires_at"], failed), "it expires before its next attempt")
    return Moment(max(run["retry_at"], failed), "the next attempt starts")


def _breaks(run: Row, steps: Sequence[Row]) -> Iterator[Moment]:
    """The earlier deaths of a run with their redrives, and the begins and ends of its waits."""
    failures = [error["at"] for error in run["errors"] or [] if isinstance(error, dict) and error.get("at")]
    for redrive in run.get("lineage") or []:
        died = max([redrive["died_at"], *(at for at in failures if at < redrive["at"])])
        yield Moment(died, f"dead: {redrive['reason']}", bad=True)
        again = [at for at in (run["due_at"], run["claimed_at"]) if at and died < at]
        yield Moment(min([redrive["at"], *again]), f"redriven by {redrive['by']}", redriven=True)
    for wait in (step for step in steps if step["signals"] is not None):
        yield Moment(wait["begun_at"], f"wait {wait['step_name']!r} began")
        if wait["ended_at"]:
            yield Moment(wait["ended_at"], f"wait {wait['step_name']!r} ended")


def _wake(run: Row) -> list[Moment]:
    """The end of a run's latest sleep. A run that an earlier release has cancelled in its sleep still has its wake-up time."""
    if run.get("state") == "sleeping":
        return [Moment(at, "the wait ends")] if (at := run["retry_at"]) else []
    end, claimed = end_of(run), run["claimed_at"]
    if not claimed or (end and claimed > end):
        return []
    return [*[Moment(run["due_at"], "due again")] * (run["due_at"] <= claimed), Moment(claimed, _CLAIMED)]


def _after(span: float) -> str:
    return "" if abs(span) < 0.0005 else offset_text(span)
