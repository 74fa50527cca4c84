"""Finds the ticks that a schedule has missed, and builds the runs that make up for them. Pure.

A tick counts as missed only if the store has evidence: a run of the tick that ended without success, or a row of
history for consecutive skipped ticks that include it. This is safe although history gets deleted: a later success of
the tick is newer than the evidence, so history keeps the success at least as long. A tick without any row may have run,
so it counts as unknown.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from itertools import takewhile
from typing import Any, NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import rfc3339, shifted, utc
from rota.sched.base.errors import UsageError
from rota.sched.base.stored_words import BY_OVERLAP, Skip, without_outcome
from rota.sched.model.attempts import ACTED_OUTSIDE
from rota.sched.model.former_times import times_since
from rota.sched.model.states import STATES
from rota.sched.timing.backlog import Backlog
from rota.sched.timing.due_ticks import Skipped
from rota.sched.timing.ticks import nominal_of, ticks_after
from rota.sched.timing.zones import instant_in
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.timing.schedule import Schedule

PORTION = 1000
"""The most ticks that one transaction checks."""
MOST_TICKS = 100_000
"""The most ticks in the range of one backfill."""
GIVE_WAY = 0.001
"""To let a regular tick go first, the store postpones a backfill by this many seconds times its number of held runs.

Held runs start in the order of their due times. So when a regular tick is held, the store moves the due times of the
backfilled runs behind it. A larger backfill moves further, and so has to move less often. If a postponed run may start
before its new due time, its due time becomes the present.
"""
UNKNOWN = "unknown"
_NO_RECORD = "history has no record of it, or lacks a later day, so it may have run"
_SETTLED = {each: each for each in ("succeeded", "dead", ACTED_OUTSIDE)} | {str(state): "alive" for state in STATES}
"""The states of the ticks that a backfill does not run again, each with its key in `Backfilled.left`."""

Bound = datetime | date | str


class Gap(NamedTuple):
    """A tick that was missed.

    scheduled_for: the time of the tick.
    reason: `misfire`, `overlap`, `pause`, `expired`, `cancelled`, `discarded` or `unknown`.
    detail: an explanation for people.
    """

    scheduled_for: str
    reason: str
    detail: str


@dataclass(slots=True)
class Backfilled:
    """The result of `Client.backfill`, or of one of its batches.

    job_id: the id of the schedule.
    ticks: the number of ticks in the range that lie before the schedule's next tick.
    gaps: the missed and the unknown ticks among them, the oldest first. Each has `scheduled_for`, `reason` and `detail`.
    runs: the runs that were added, or that a dry run would add.
    left: the numbers of the ticks that were not missed, under the keys `succeeded`, `alive` and `dead`. `cancelled` and
        `discarded` count those that someone has ruled out. `acted_outside` counts those that were discarded after an effect outside
        their steps, and `cleaned_up` those whose steps an `on_cancel` may have undone.
    unfired: the first tick that is due, but that no scheduler has claimed yet, if the range goes that far.
    paused: whether the schedule is paused.
    """

    job_id: str
    ticks: int = 0
    gaps: list[Gap] = field(default_factory=list)
    runs: list[RunKey] = field(default_factory=list)
    left: Counter[str] = field(default_factory=Counter)
    unfired: str | None = None
    paused: bool = False

    def add(self, batch: Backfilled) -> None:
        """Adds the result of the next batch."""
        self.job_id, self.unfired, self.paused = batch.job_id, batch.unfired, batch.paused
        self.ticks += batch.ticks
        self.gaps += batch.gaps
        self.runs += batch.runs
        self.left += batch.left


class Backfill(NamedTuple):
    """The request for the next batch of a backfill.

    start, end: the range, including both ends.
    spacing: the time between the starts of two runs, in seconds. 0 starts them at once.
    unknown: also run the unknown ticks.
    still_wanted: also run the ticks that someone has cancelled or discarded.
    due_from: the earliest due time of the next run.
    tick_due: the schedule had a due tick during the last batch. The batch locked the schedule, so a scheduler may not
        have been able to claim that tick. The client therefore pauses longer before this batch.
    glance: to be faster, a dry run reads only the history since the start of the range. If the clock was changed, it
        can then miss a row, and report the tick as unknown.
    continued: this is not the first batch of the range.
    """

    job: str
    start: Bound
    end: Bound
    by: str
    spacing: float = 0.0
    unknown: bool = False
    still_wanted: bool = False
    dry: bool = False
    due_from: datetime | None = None
    tick_due: bool = False
    glance: bool = False
    continued: bool = False


class Recorded(NamedTuple):
    """The store's row for a tick. `at` is the due time of a live run, and the end time of a dead or ended run."""

    tick: str
    state: str
    reason: str | None
    at: str
    backfilled: bool


class Fill(NamedTuple):
    """A new run for a missed tick. `backfill` says who has asked for it, and why the tick was missed.

    nominal: the tick's local date before the roll, if its schedule has a calendar.
    """

    tick: str
    due_at: str
    ready_at: str
    backfill: str
    nominal: str | None = None


def instants(how: Backfill, tz: str) -> tuple[datetime, datetime]:
    """The first and the last instant of a range. A date is that whole day in the zone `tz`."""
    start, end = _instant(how.start, "the start", tz), _instant(how.end, "the end", tz, last=True)
    if end < start:
        raise UsageError(f"the range ends at {rfc3339(end)}, before its start at {rfc3339(start)}: swap them")
    return start, end


def _instant(bound: Bound, what: str, tz: str, *, last: bool = False) -> datetime:
    if isinstance(bound, datetime):
        return utc(bound, what)
    if not isinstance(bound, date | str):
        raise UsageError(f"{what} is {quoted(bound)}: give a date, an aware datetime, or RFC 3339 text")
    return instant_in(str(bound), what, tz, last=last)


def no_ticks(schedule: Schedule, first: str, gaps: Iterable[Gap], job: Mapping[str, Any]) -> set[Gap]:
    """Returns the unknown gaps of an interval schedule that were never ticks, so that the caller can drop them.

    An interval counts from the job's submit or from a change, and its first tick is one interval later. Computing ticks
    backwards also yields that starting point.

    first: the first tick of the range. If the range begins well before the starting point, the user is asking for
        earlier intervals, too. The starting point then stays a gap, so that the backfilled intervals have no hole.
    """
    if schedule.every is None or schedule.start or schedule.anchor:
        return set()
    submit = job["created_at"] if job["created_at"] < shifted(first, max(schedule.every, 1)) else ""
    origin = first if first == times_since(job["changes"]) else submit
    return {gap for gap in gaps if gap.reason == UNKNOWN and gap.scheduled_for <= origin}


def pause_at(changes: Sequence[Mapping[str, Any]], tick: str) -> Mapping[str, Any] | None:
    """Returns the entry of the pause that was in force at this tick, from a job's record of changes.

    None if none was.
    """
    switches = [each for each in changes if each["did"] in {"paused", "resumed"} and each["at"] <= tick]
    return switches[-1] if switches and switches[-1]["did"] == "paused" else None


def find_gaps(
    ticks: Iterable[str], rows: Collection[Recorded], changes: Sequence[Mapping[str, Any]], kept_from: str
) -> tuple[list[Gap], Counter[str]]:
    """Returns the missed and the unknown ticks, and a count of the other ticks for each state.

    rows: the rows of these ticks, and of the skipped series that begins before them.
    kept_from: the store may already have dropped runs that ended before this time.
    """
    settled: dict[str, str] = {}
    missed: dict[str, Recorded] = {}
    for row in sorted(rows, key=lambda row: row.at):
        if row.state in _SETTLED:
            settled[row.tick] = _SETTLED[row.state]
        elif row.at >= kept_from:
            missed[row.tick] = row
    series = sorted(row for row in rows if row.at >= kept_from and _last_of(row))
    since, gaps, left = times_since(changes), [], Counter[str]()
    for tick in ticks:
        if tick in settled:
            left[settled[tick]] += 1
        elif tick < since:
            gaps.append(Gap(tick, UNKNOWN, f"the schedule may have had other times until {since}"))
        elif found := missed.get(tick) or _series_with(series, tick):
            gaps.append(_gap(tick, found, changes))
        else:
            gaps.append(Gap(tick, UNKNOWN, _NO_RECORD))
    return gaps, left


def at_present_ticks(rows: Iterable[Recorded], moved: Mapping[str, str], cursor: str) -> list[Recorded]:
    """Lets the rows that an earlier version of the calendar has left count for the ticks that it has now.

    moved: the result of `other_times`.
    cursor: the job's next tick. If it has stayed in place at a change of the calendar, it is yet to run for an earlier tick.
    """
    coming = [Recorded(cursor, "waiting", None, cursor, False)] if cursor in moved else []
    return [row._replace(tick=moved.get(row.tick, row.tick)) for row in (*rows, *coming)]


def is_ruled_out(outcome: str, reason: str | None) -> bool:
    """Whether a person or the handler has decided that the tick of an ended run shall not run."""
    return outcome in {"cancelled", "discarded"} and not (reason or "").startswith(BY_OVERLAP)


def _last_of(row: Recorded) -> str | None:
    return Skip.of(row.reason).last if row.state == "skipped" else None


def _series_with(series: Sequence[Recorded], tick: str) -> Recorded | None:
    n = bisect_right(series, tick, key=lambda row: row.tick)
    return series[n - 1] if n and tick <= str(_last_of(series[n - 1])) else None


def _gap(tick: str, row: Recorded, changes: Sequence[Mapping[str, Any]]) -> Gap:
    if row.state != "skipped":
        return Gap(tick, row.state, without_outcome(row.state, row.reason))
    skip = Skip.of(row.reason)
    if skip.policy != "overlap" and (pause := pause_at(changes, tick)):
        return Gap(tick, "pause", f"{pause['by']} had paused the job at {pause['at']}")
    return Gap(tick, skip.policy, skip.said_from(row.tick))


def fills(schedule: Schedule, gaps: Iterable[Gap], how: Backfill, now: datetime) -> list[Fill]:
    """Returns a new run for each gap.

    Their due times differ even if `how.spacing` is 0, because runs that wait for a limit start in order of due time.
    """
    first, step, found = max(now, how.due_from or now), _step(how), []
    for n, gap in enumerate(gaps):
        message = f"backfilled by {how.by} ({gap.reason}: {gap.detail})"
        due = rfc3339(first + n * step)
        nominal = schedule.calendar and str(nominal_of(schedule, datetime.fromisoformat(gap.scheduled_for)).date())
        found.append(Fill(gap.scheduled_for, due, due if how.spacing else rfc3339(now), message, nominal))
    return found


def after(how: Backfill, due: Iterable[str]) -> Backfill:
    """Returns the request with `due_from` moved forward, so that its runs become due after all of these due times."""
    times = [datetime.fromisoformat(at) + _step(how) for at in due]
    return how._replace(due_from=max(filter(None, [*times, how.due_from]), default=None))


def _step(how: Backfill) -> timedelta:
    return max(timedelta(seconds=how.spacing), timedelta.resolution)


def rest_of_series(schedule: Schedule, first: str, reason: str, taken: Collection[str]) -> tuple[str, str] | None:
    """Returns the new first tick and reason of a skipped series whose first ticks are `taken`. None if no tick is left.

    A store with one row per tick needs this. There, the backfilled run of the first tick replaces the row of the whole
    series, so the remaining ticks need a new row.
    """
    start, last = datetime.fromisoformat(first), datetime.fromisoformat(Skip.of(reason).last or first)
    later = takewhile(lambda tick: tick <= last, ticks_after(schedule, start, start))
    tick = next((each for each in later if rfc3339(each) not in taken), None)
    if tick is None:
        return None
    policy, _, _, why = Skip.of(reason)
    return rfc3339(tick), Skipped(tick, last, Backlog(schedule, tick, last).count(), policy, why).text()
