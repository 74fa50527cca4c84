"""Decides which runs are late. Pure.

The `Watch` of a job with a deadline says when to check the job next. The check compares the job's ticks with what has
become of them, so no claim, end or cancel of a run has to know about deadlines. The watch of a schedule moves on from
tick to tick. A triggered or backfilled run has a watch of its own, and counts from its creation.

A tick is late only if the store has evidence. If its history is gone, it may have succeeded.
"""

import hashlib
import json
import uuid
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import reduce
from typing import NamedTuple

from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.errors import UsageError
from rota.sched.base.stored_words import Skip
from rota.sched.model.retry_and_policy import policy, stored_field
from rota.sched.timing.backlog import Backlog
from rota.sched.timing.due_ticks import sum_missed
from rota.sched.timing.recompute import by_current_rules
from rota.sched.timing.ticks import next_tick
lazy from rota.sched.timing.schedule import Schedule

UNCLAIMED = "unclaimed"
"""The state of the next tick of a job."""
RECHECK_SECONDS = 86_400.0
"""The longest time between two checks of a schedule, because new zone rules may move its next tick."""
_RULED_OUT = ("cancelled", "discarded")


class Watch(NamedTuple):
    """A row of the table `watch`. `sched/store/postgres/schema.sql` explains its columns."""

    job_id: str
    extra: str
    policy: str
    due_at: str
    since: str
    low_at: str
    judged_at: str | None = None


class Seen(NamedTuple):
    """What has become of a tick, or of a series of skipped ticks. `state` is a state, an outcome, or UNCLAIMED."""

    job_id: str
    tick: str
    state: str
    reason: str | None
    ended_at: str | None
    claimed_at: str | None
    attempt: int
    backfill: str | None
    handler: str
    queue: str
    tenant: str | None


class Times(NamedTuple):
    """The times of a stored schedule, and the mark of its next tick. `schedule` is None if it cannot be computed."""

    schedule: Schedule | None
    mark: str | None


class Late(NamedTuple):
    """A late tick, or the first of several.

    ticks: as in `LateRun`. 0 if the alert of an earlier tick counts it.
    """

    seen: Seen
    tick: str
    deadline: str
    ticks: int | None = 1


class Verdict(NamedTuple):
    """The late ticks, and the watch for the next check. None if there is nothing left to watch."""

    late: list[Late]
    watch: Watch | None


def deadline_in(stored: str | None) -> float | str | None:
    """The deadline in a policy's JSON text. None if it has no valid one."""
    if stored and '"deadline"' in stored:
        with suppress(UsageError, ValueError):
            return policy(deadline=stored_field(json.loads(stored), "deadline")).deadline
    return None


def _at(deadline: float | str, start: str) -> str:
    return deadline if isinstance(deadline, str) else shifted(start, deadline)


def new_watch(job_id: str, stored: str | None, tick: str, now: str, *, extra: bool = False) -> Watch | None:
    """The watch of a new job, or of an extra run. None if its policy has no deadline. `rota.watch_job` repeats this in SQL."""
    if stored is None or (deadline := deadline_in(stored)) is None:
        return None
    return Watch(job_id, tick * extra, stored, _at(deadline, now if extra else tick), now, min(tick, now))


def alert_id(job_id: str, tick: str, deadline: str, *, overdue: bool) -> str:
    """The id of the `on_late` job for a missed deadline. Each check that finds it gets the same."""
    digits = hashlib.sha256(f"{job_id}@{tick} {deadline} {overdue}".encode()).hexdigest()
    return str(uuid.UUID(f"{digits[:12]}7{digits[13:16]}8{digits[17:32]}"))


def judge(watch: Watch, rows: Sequence[Seen], times: Times | None, now: str) -> Verdict:
    """Judges the ticks of a watch whose deadlines have passed.

    rows: the rows of its job from `watch.low_at` on, from one snapshot that is not older than `now`.
    times: None if the job is not a stored schedule.
    """
    if (deadline := deadline_in(watch.policy)) is None:
        return Verdict([], None)
    if not watch.extra:
        return _Walk(watch, deadline, times, now).through(rows)
    if (at := _at(deadline, watch.since)) > now:
        return Verdict([], watch._replace(due_at=at))
    own = _latest([row for row in rows if row.tick == watch.extra and row.state != UNCLAIMED])
    return Verdict([Late(row, row.tick, at) for row in own if _is_late(row, at)], None)


def _latest(rows: Sequence[Seen]) -> list[Seen]:
    """The latest row of each tick, in the order of the ticks."""
    found = {row.tick: row for row in sorted(rows, key=lambda row: (row.ended_at is None, row.ended_at or ""))}
    return [found[tick] for tick in sorted(found)]


def _is_late(row: Seen, deadline: str) -> bool:
    if row.state == "succeeded":
        return str(row.ended_at) > deadline
    return Skip.of(row.reason).policy != "edit" if row.state == "skipped" else row.state not in _RULED_OUT


def _is_missed(late: Late) -> bool:
    """Whether a tick had not become a run by its deadline. A retry or a sleep also moves the time of a claim."""
    row = late.seen
    return row.claimed_at is None or (row.claimed_at > late.deadline and row.attempt <= 1 and row.state != "sleeping")


class _Span(NamedTuple):
    """Consecutive ticks that share a row."""

    row: Seen
    first: str
    last: str
    ticks: int | None = 1


class _Walk(NamedTuple):
    """A check of the ticks after a watch's `judged_at`."""

    watch: Watch
    deadline: float | str
    times: Times | None
    now: str

    @property
    def _judged(self) -> str:
        return self.watch.judged_at or ""

    def through(self, rows: Sequence[Seen]) -> Verdict:
        spans = sorted(self._spans(rows), key=lambda each: each.first)
        passed = [each for each in spans if _at(self.deadline, each.first) <= self.now]
        late = [Late(row, first, _at(self.deadline, first), count) for row, first, _, count in passed if count != 0]
        late = [each for each in late if _is_late(each.seen, max(each.deadline, self.watch.since))]
        coming = [each for each in spans if _at(self.deadline, each.first) > self.now]
        looks = [_at(self.deadline, each.first) for each in coming]
        looks += [shifted(self.now, RECHECK_SECONDS)] if self.times else []
        if not looks:
            return Verdict(_together(late), None)
        lows = (self.now, *(each.row.tick for each in coming), *(row.tick for row in rows if row.state == UNCLAIMED))
        judged = max([self._judged, *(each.last for each in passed)])
        return Verdict(
            _together(late), self.watch._replace(due_at=min(looks), low_at=min(lows), judged_at=judged or None)
        )

    def _spans(self, rows: Sequence[Seen]) -> Iterator[_Span]:
        """The ticks that have not been judged. A backfilled run takes the place of its tick."""
        filled = {row.tick for row in rows if row.backfill}
        for row in _latest([row for row in rows if not row.backfill and row.tick >= self.watch.low_at]):
            for span in self._of_row(row):
                taken = sum(span.first <= tick <= span.last for tick in filled)
                yield span._replace(ticks=span.ticks and max(span.ticks - taken, 0))

    def _of_row(self, row: Seen) -> list[_Span]:
        skip = Skip.of(row.reason) if row.state == "skipped" else None
        last = (skip and skip.last) or row.tick
        if row.state == UNCLAIMED or row.tick <= self._judged < last:
            with suppress(Exception):  # a stored schedule may hold anything
                if self.times and self.times.schedule:
                    return self._computed(row, self.times.schedule, last)
        if last <= self._judged or (skip and skip.policy == "edit" and last > self.now):
            return []  # the latter: another edit may bring that tick back
        if row.tick <= self._judged:
            return [_Span(row, last, last, None)]
        return [_Span(row, row.tick, last, skip.ticks if skip else 1)]

    def _computed(self, row: Seen, schedule: Schedule, last: str) -> list[_Span]:
        """The rest of a skipped series. For a job's next tick, the ticks from there on that are late, and the one after them."""
        assert self.times is not None
        anchor, now = datetime.fromisoformat(row.tick), datetime.fromisoformat(self.now)
        first = by_current_rules(schedule, anchor, self.times.mark, now) if row.state == UNCLAIMED else anchor
        if first is not None and rfc3339(first) <= self._judged:
            first = next_tick(schedule, datetime.fromisoformat(self._judged), anchor)
        if first is None:
            return []
        if row.state != UNCLAIMED:
            until = datetime.fromisoformat(last)
            return [_Span(row, rfc3339(min(first, until)), last, Backlog(schedule, first, max(first, until)).count())]
        until = now - timedelta(seconds=float(self.deadline))
        until = until if schedule.end is None or schedule.rolls else min(until, schedule.end)
        backlog = Backlog(schedule, first, max(first, until))
        found = [_Span(row, rfc3339(first), rfc3339(backlog.last()), backlog.count())]
        if following := next_tick(schedule, backlog.last(), anchor):
            found.append(_Span(row, rfc3339(following), rfc3339(following)))
        return found


def _together(late: Sequence[Late]) -> list[Late]:
    """Lets the first of the missed ticks stand for all of them."""
    if len(missed := [*filter(_is_missed, late)]) < 2:
        return [*late]
    first = missed[0]._replace(ticks=reduce(sum_missed, (each.ticks for each in missed)))
    return [first, *(each._replace(ticks=0) for each in missed[1:]), *(each for each in late if not _is_missed(each))]
