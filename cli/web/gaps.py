"""Finds the ticks that a schedule has missed, with a dry run of a backfill.

One page searches a bounded number of ticks, backwards in time. If earlier ticks may have been missed, the page says so,
and links to the search that goes on.
"""

import asyncio
import shlex
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import groupby, islice
from typing import NamedTuple

from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.client.show import computable
from rota.sched.model.backfill import PORTION, UNKNOWN, Backfilled, Gap
from rota.sched.model.declared_schedules import schedule_in
from rota.sched.model.former_times import passed_ticks, times_since
from rota.sched.timing.zones import instant_in
lazy from rota.cli.web.connections import Context, Desk, Query, Reader
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import Row
lazy from rota.sched.timing.schedule import Schedule

SHOWN = 10
"""The most stretches of missed ticks on the page of a job. The screen Gaps shows ten times as many."""
MOST = 20 * PORTION
"""The most ticks that one page searches."""
_BEFORE_CREATION = timedelta(days=30)
"""A backfill can also run ticks from before a schedule's creation, so a search goes back at least this far."""


class Stretch(NamedTuple):
    """Consecutive missed ticks. No other missed tick lies between them, so a backfill of `range` runs exactly these ticks."""

    gaps: Sequence[Gap]

    @property
    def range(self) -> dict[str, str]:
        """The options of the backfill."""
        return {"from": self.gaps[0].scheduled_for, "to": self.gaps[-1].scheduled_for}


class Searched(NamedTuple):
    """The result of a search, which has covered the time from `start` on.

    first: the gap of the earliest tick that was searched. None if that tick was not missed.
    """

    found: Backfilled
    start: datetime
    first: Gap | None


async def gaps_screen(desk: Desk, query: Query) -> Context:
    """The missed ticks of a schedule up to the time `until`."""
    client = desk.client
    view = await client.get(query.get("id", ""))
    until = instant_in(query["until"], "until", "UTC", last=True) if query.get("until") else None
    found = await gaps(client, view.job, await desk.status(), until, deep=True)
    if found is None:
        raise NotFound(f"job {view.id} is no schedule with further ticks, so it has no gaps to backfill")
    command = ["rota", "backfill", view.id, f"--from={found['since']}", f"--to={found['until']}", "--dry-run"]
    return {"view": view, "job": view.job, "gaps": found, "command": shlex.join(command)}


async def gaps(
    client: Reader, job: Row | None, status: StatusView, until: datetime | None = None, *, deep: bool = False
) -> Context | None:
    """Returns the latest missed ticks of a job, or None unless it is a schedule that can be backfilled.

    Ticks without a record in the store are left out, because they may have run.

    deep: search MOST ticks. Otherwise the search ends after PORTION ticks, unless that would cut a stretch in two.
    """
    job = await client._do(computable(client.store, job))  # noqa: SLF001 - a plan without a method
    if job is None or (schedule := schedule_in(job)) is None:
        return None
    end = min(map(datetime.fromisoformat, (job["scheduled_for"], status.now)))
    floor = min(datetime.fromisoformat(job["created_at"]), end - _BEFORE_CREATION)
    end = max(floor, min(end, until.astimezone(UTC))) if until else end
    try:
        found, start, first = await _search(client, schedule, job, (floor, end), deep=deep)
    except NotFound, Refused, UsageError:  # it has just ended, or the store cannot backfill
        return None
    stretches = [Stretch(list(same)) for why, same in groupby(found.gaps, lambda gap: gap.reason) if why != UNKNOWN]
    by_record = groupby(found.gaps, lambda gap: gap.reason != UNKNOWN)
    known = [Stretch(list(same)) for recorded, same in by_record if recorded]
    shown, since, retimed = (
        stretches[::-1][: SHOWN * 10 if deep else SHOWN],
        rfc3339(start),
        times_since(job["changes"]),
    )
    keep = status.history.get("keep_s")
    forgotten = bool(first and first.reason == UNKNOWN and keep and since < shifted(status.now, -keep - 86_400))
    unsearched = (
        start > floor and since > retimed and (since > job["created_at"] or _is_missed(first)) and not forgotten
    )
    left_out = len(stretches) - len(shown)
    resumes = (each["at"] for each in reversed(job["changes"]) if each["did"] == "resumed" and each["at"] < since)
    return {
        "since": max(since, retimed),
        "until": rfc3339(end),
        "retimed": retimed > since,
        "forgotten": forgotten,
        "missed": sum(len(each.gaps) for each in stretches),
        "stretches": shown,
        "left_out": left_out,
        "unsearched": unsearched,
        "cut": unsearched and _is_missed(first),
        "next": shifted(shown[-1].range["from"] if left_out else since, -1e-6),
        "resumes": [*islice(resumes, SHOWN)] if unsearched else [],
        "whole": known[0] if len(known) == 1 and len(stretches) > 1 else None,
        "paused": found.paused,
    }


def _is_missed(gap: Gap | None) -> bool:
    return gap is not None and gap.reason != UNKNOWN


async def _search(
    client: Reader, schedule: Schedule, job: Row, span: tuple[datetime, datetime], *, deep: bool
) -> Searched:
    """Searches the end of a span of time, in growing parts."""
    (floor, end), searched = span, Backfilled(job["id"])
    first = None
    while True:
        most = min(max(PORTION, searched.ticks), MOST - searched.ticks)
        start, tick = await asyncio.to_thread(_last_ticks, schedule, job, (floor, end), most)
        part = await client.latest_gaps(job["id"], start, end)
        if tick:
            first = next((gap for gap in part.gaps[:1] if gap.scheduled_for == rfc3339(tick)), None)
        searched.gaps, searched.ticks, searched.paused = part.gaps + searched.gaps, searched.ticks + most, part.paused
        if start == floor or searched.ticks >= MOST or not (deep or _is_missed(first)):
            return Searched(searched, start, first)
        end = start - timedelta.resolution


def _last_ticks(
    schedule: Schedule, job: Row, span: tuple[datetime, datetime], most: int
) -> tuple[datetime, datetime | None]:
    """Returns the start of the end of a span that has `most` ticks, or all of the span's ticks, and its first tick.

    Ticks can only be computed forwards, so this collects them in ever earlier parts of the span.
    """
    (floor, end), ticks, length = span, list[datetime](), timedelta(seconds=1)
    while True:
        start = max(floor, end - length)
        part = [tick for tick, _ in islice(passed_ticks(schedule, job, start, end), most + 1)]
        if len(part) > most:  # it is incomplete
            length /= 4
            continue
        ticks = part + ticks
        if len(ticks) > most:
            return ticks[-most], ticks[-most]
        if start == floor:
            return floor, next(iter(ticks), None)
        end, length = start - timedelta.resolution, length * 2
