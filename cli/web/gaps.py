"""Gathers the ticks that a schedule has missed lately, with a dry run of a backfill."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta
from itertools import groupby, islice
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.model.backfill import PORTION, UNKNOWN, passed_ticks, times_since
from rota.sched.model.declared_schedules import stored_schedule

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.cli.web.reader import Reader
    from rota.sched.model.backfill import Gap
    from rota.sched.store.views import Row
    from rota.sched.timing.schedule import Schedule

SHOWN = 10
"""The most stretches on a page."""
_SPANS = [timedelta(seconds=each) for each in (1, 60, 600, 3600, 6 * 3600, 86_400, 7 * 86_400, 30 * 86_400)]


class Stretch(NamedTuple):
    """Gaps with no other gap between them. So a backfill of their `range` runs exactly these ticks."""

    gaps: Sequence[Gap]

    @property
    def range(self) -> dict[str, str]:
        """The options of the backfill."""
        return {"from": self.gaps[0].scheduled_for, "to": self.gaps[-1].scheduled_for}


async def gaps(client: Reader, job: Row | None, now: str) -> dict[str, Any] | None:
    """None unless the job is a schedule that can be backfilled. It leaves out unknown ticks, because they may have run."""
    if job is None or (schedule := stored_schedule(job["schedule"])) is None:
        return None
    cursor = datetime.fromisoformat(job["scheduled_for"])
    end = min(cursor, datetime.fromisoformat(now))
    start = await asyncio.to_thread(_start, schedule, cursor, end)
    try:
        found = await client.latest_gaps(job["id"], start, end)
    except (NotFound, Refused, UsageError):  # it has just ended, or the store cannot backfill
        return None
    stretches = [Stretch(list(same)) for why, same in groupby(found.gaps, lambda gap: gap.reason) if why != UNKNOWN]
    known = [
        Stretch(list(same)) for unknown, same in groupby(found.gaps, lambda gap: gap.reason == UNKNOWN) if not unknown
    ]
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


def _start(schedule: Schedule, cursor: datetime, end: datetime) -> datetime:
    """The beginning of the longest span whose ticks one transaction reads."""
    start = end
    for span in _SPANS:
        if next(islice(passed_ticks(schedule, cursor, end - span, end), PORTION, None), None):
            break
        start = end - span
    return start
