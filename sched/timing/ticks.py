"""Computes the ticks of a schedule, and resolves local time to UTC around clock changes. Pure.

The default rule is that of Debian's cron. A job with a fixed hour and minute runs once for each time that it names. If the clock
skips that time (a gap), the job runs right after the gap. If the time occurs twice (an overlap), it runs the first time. A job
with a wildcard hour or minute follows elapsed time: it has no ticks in the skipped hour, and ticks in both passes of a repeated
hour. Ticks that fall on the same instant count as one.

Most ticks are far from any clock change. There, the offset from UTC is constant, and finding a tick takes a few microseconds.
Results are cached, because many jobs share an expression.
"""

import hashlib
import itertools
from collections.abc import Callable, Iterator
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from typing import NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import UsageError
from rota.sched.timing.cron import YEARS
from rota.sched.timing.roll_ticks import FARTHEST, Rolled
from rota.sched.timing.rules import Rule, rules_of
from rota.sched.timing.zones import Period, both_folds, changes, instant_of, period, zone
lazy from rota.sched.timing.schedule import Schedule
lazy from rota.sched.timing.times import Times

MOST_TICKS = 1_000
"""The most ticks that a user can ask for at once."""
_NEAR = timedelta(hours=25)
"""A clock change affects only ticks within this time of it. The largest change ever was a whole day."""
_SECOND = timedelta(seconds=1)
_LOOK_BACK = timedelta(days=4 * 366)
"""The longest gap between two ticks that `previous` finds."""


def next_tick(schedule: Schedule, after: datetime, anchor: datetime) -> datetime | None:
    """Returns the first tick after `after` (UTC). None if there is none before the schedule's end, or within 40 years.

    anchor: any tick of the schedule. It fixes the phase of an interval without a start. Other schedules do not use it.
    """
    if schedule.start is not None and after < schedule.start:
        early = timedelta(days=FARTHEST + 1) if schedule.rolls else timedelta.resolution
        after = schedule.start - min(early, schedule.start - after)
    end = None if schedule.rolls else schedule.end  # with a roll, `start` and `end` bound the nominal times
    try:
        tick = _next(schedule, after, schedule.start or anchor)
    except OverflowError:  # past the year 9999
        return None
    return None if tick is None or (end is not None and tick > end) else tick


def _next(schedule: Schedule, after: datetime, anchor: datetime) -> datetime | None:
    if schedule.every is not None and not schedule.by_dates:
        step = timedelta(seconds=schedule.every)
        if schedule.local:
            return _next_local(schedule, step, after, anchor)
        return anchor + ((after - anchor) // step + 1) * step
    parts, after = rules_of(schedule.anchored(anchor), after).parts, after.astimezone(UTC).replace(microsecond=0)
    if len(parts) == 1:
        return _next_of_rule(parts[0], after)
    return min(filter(None, (_next_of_rule(rule, after) for rule in parts)), default=None)


def _next_local(schedule: Schedule, step: timedelta, after: datetime, anchor: datetime) -> datetime:
    """Returns the first tick of an interval that counts local days. It treats a clock change as a cron expression does."""
    origin, wall = (at.astimezone(zone(schedule.tz)).replace(tzinfo=None) for at in (anchor, after))
    first = (wall - origin) // step - 1  # a gap may have moved an earlier tick past `after`
    return next(tick for n in itertools.count(first) for tick in _resolve(origin + n * step, schedule) if tick > after)


def ticks_after(schedule: Schedule, after: datetime, anchor: datetime) -> Iterator[datetime]:
    """Yields the ticks after an instant, in order. `anchor` is the same as for `next_tick`."""
    tick = next_tick(schedule, after, anchor)
    while tick is not None:
        yield tick
        tick = next_tick(schedule, tick, anchor)


def ticks_from(schedule: Schedule, cursor: datetime | None, left: int | None) -> Iterator[datetime]:
    """Yields the coming ticks of a job. The first is its cursor, which an edit may have kept from the former times.

    cursor: None if the schedule has ended.
    left: the number of runs that the job has left. None if there is no limit.
    """
    if cursor is not None:
        yield from itertools.islice(itertools.chain([cursor], ticks_after(schedule, cursor, cursor)), left)


def first_ticks(schedule: Schedule, after: datetime, count: int) -> list[datetime]:
    """Returns up to `count` ticks of a schedule that begins at an instant."""
    schedule = schedule.anchored(after)
    return [*itertools.islice(ticks_from(schedule, next_tick(schedule, after, after), schedule.max_runs), count)]


def check_tick_count(count: object) -> None:
    """Checks the number of ticks that a user asks for."""
    if type(count) is not int or not 1 <= count <= MOST_TICKS:
        raise UsageError(f"count is {quoted(count)}: give a whole number from 1 to {MOST_TICKS}")


def previous(
    following: Callable[[datetime], datetime | None], at: datetime, since: datetime | None = None
) -> datetime | None:
    """Returns the last tick before `at` and after `since`, which is four years earlier by default. None if there is none.

    following: returns the next tick after an instant.

    The search does not walk from tick to tick. It looks back until it finds a tick, and then bisects the time between that tick
    and `at`.
    """
    since, span = since or at - _LOOK_BACK, timedelta(minutes=1)
    while (found := following(max(at - span, since))) is None or found >= at:
        if at - span <= since:
            return None
        span *= 2
    end = at
    while (later := following(found)) is not None and later < at:
        middle = later + (end - later) / 2
        beyond = following(middle)
        if beyond is not None and beyond < at:
            found = beyond
        else:
            found, end = later, middle
    return found


def recomputed(schedule: Schedule, cursor: datetime, offset: timedelta | None, now: datetime) -> datetime:
    """Recomputes the stored tick `cursor`, which older zone rules gave, with the rules of this process.

    offset: the UTC offset that the old rules had at the tick. None if it is unknown.

    A schedule that names a time of day keeps that time, so it neither runs twice nor misses a run. If the time has already passed
    by the new rules, the result lies in the past, and the tick is late. A schedule with a wildcard minute or hour continues with
    its first tick after now, and so does any schedule whose old offset is unknown.
    """
    same_offset = offset == period(schedule.tz, cursor).offset
    if schedule.every is not None and not schedule.by_dates:
        if same_offset or offset is None:
            return cursor
        moved = instant_of(_wall(cursor, offset), schedule.tz)
        return next_tick(schedule, moved - _NEAR / 2, moved) or cursor
    rule = rules_of(schedule, cursor).whole
    if same_offset and next_tick(schedule, cursor - timedelta.resolution, cursor) == cursor:
        return cursor
    if offset is None or not rule.fixed:
        return cursor if cursor <= now else next_tick(schedule, now, cursor) or cursor
    following = rule.times.following
    local = _wall(cursor, offset)
    if following(local - _SECOND) != local:  # under the old rules, a gap had moved the tick
        local = previous(following, local) or local
    before = previous(following, local)
    ran = cursor - _LOOK_BACK if before is None else before.replace(tzinfo=UTC) - offset
    found = _resolve(local, rule)
    tick = max(found[0], ran + _SECOND) if found else next_tick(schedule, ran, cursor)
    outside = tick is None or tick < (schedule.start or tick) or tick > (schedule.end or tick)
    return cursor if tick is None or outside else tick


@lru_cache(maxsize=131_072)
def _next_of_rule(rule: Rule, after: datetime) -> datetime | None:
    tick = _next_fixed(rule, after) if rule.fixed else _next_elapsed(rule, after)
    return None if tick is None or tick > (rule.until or tick) else tick


def first_tick(schedule: Schedule, now: datetime, anchor: datetime | None = None) -> datetime:
    """Returns the first tick of a schedule that begins now. An interval without a start first waits for one interval.

    anchor: a tick of the job's previous schedule, if the new one should keep its phase.

    Raises UsageError if the schedule has no tick after now: it has ended, all its dates are excluded, or dst_gap='skip' leaves
    out every time that it names.
    """
    tick = next_tick(schedule, now, anchor or now)
    if tick is None:
        until = "" if schedule.end is None else f" up to its end {rfc3339(schedule.end)}"
        raise UsageError(
            f"schedule {schedule.text()!r} never fires after {rfc3339(now)}{until}: change it or its policies"
        )
    return tick


def jitter_of(schedule: Schedule, job_id: str, tick: datetime, following: datetime | None) -> timedelta:
    """Returns the delay between a tick and its due time. It depends only on the job and the tick, and ends before `following`."""
    bound = schedule.jitter
    if bound and following is not None:
        bound = min(bound, (following - tick).total_seconds())
    if not bound or bound < 0:  # a stored jitter can be null
        return timedelta(0)
    digest = hashlib.blake2b(f"{job_id}@{_text(tick, tick.tzinfo)}".encode(), digest_size=8).digest()
    return timedelta(0, 0, int.from_bytes(digest) * int(bound * 1e6) >> 64)


@lru_cache(maxsize=1024)
def _text(tick: datetime, _zone: object) -> str:
    """Caches `isoformat`, which is slow. The zone is in the key because equal instants can have different texts."""
    return tick.isoformat()


class Fire(NamedTuple):
    """One tick of a schedule, as a preview shows it.

    utc, local: the instant in UTC and in the schedule's zone.
    nominal: the local time that the schedule names. It differs from `local` if a gap or the calendar moved the fire.
    note: the effect of the calendar or of a clock change on this fire, if there is any.
    """

    utc: datetime
    local: datetime
    nominal: datetime
    note: str | None


def fires(schedule: Schedule, after: datetime, count: int) -> list[Fire]:
    """Returns the next `count` fires of a new schedule after an instant, but at most its `max_runs`."""
    schedule = schedule.anchored(after)
    return [fire_at(schedule, at) for at in first_ticks(schedule, after, count)]


def fire_at(schedule: Schedule, at: datetime) -> Fire:
    """Describes one tick."""
    local = at.astimezone(zone(schedule.tz))
    wall = named = local.replace(tzinfo=None)
    near = changes(schedule.tz, at - _NEAR, at + _NEAR)
    if near and (schedule.every is None or schedule.by_dates):
        named = _before_gap(rules_of(schedule, at).whole, at, wall)
    how = "shifted by" if schedule.dst_gap == "shift" else "right after"
    clock = _note(near, at) if named == wall else f"{how} a clock change that skipped {named:%H:%M}"
    nominal = datetime.combine(nominal_of(schedule, at), named.time()) if schedule.rolls else named
    return Fire(at, local, nominal, "; ".join(filter(None, (_calendar_note(schedule, at), clock))) or None)


def nominal_times(schedule: Schedule, tick: datetime) -> list[datetime]:
    """Returns the local times that the schedule's calendar has rolled into this tick, in order. The tick's own can be among them."""
    return _met(rules_of(schedule, tick).whole.times if schedule.rolls else None, schedule.tz, tick)


@lru_cache(maxsize=32_768)
def _met(times: Times | None, tz: str, tick: datetime) -> list[datetime]:
    wall = tick.astimezone(zone(tz)).replace(tzinfo=None, microsecond=0, fold=0)
    return (times.nominal(wall) if isinstance(times, Rolled) else None) or [wall]


def nominal_of(schedule: Schedule, tick: datetime) -> datetime:
    """Returns the local time of a tick before the roll. Of ticks that meet, it is the one on that very day, or else the latest."""
    found, day = nominal_times(schedule, tick), tick.astimezone(zone(schedule.tz)).date()
    return found[0] if found[0].date() == day else found[-1]


def _calendar_note(schedule: Schedule, tick: datetime) -> str | None:
    """Says which closed days a tick stands for, or has been counted past."""
    calendar, day = schedule.days, tick.astimezone(zone(schedule.tz)).date()
    if calendar is None:
        return None

    def closed(days: list[date]) -> str:
        named = [f"{each} ({calendar.why_closed(each) or 'excluded'})" for each in days[:4]]
        return ", ".join(named) + (f" and {len(days) - 4} more days" if len(days) > 4 else "")

    if why := calendar.why_closed(day):
        return f"kept on a closed day ({why}), because its new time had passed at a change"
    if schedule.business_day is not None:
        month = (day + timedelta(days=n if schedule.business_day < 0 else -n) for n in range(1, 31))
        past = sorted(each for each in month if each.month == day.month and not calendar.is_open(each))
        counted = f"business day {schedule.business_day} of the month in {calendar.name}"
        return f"{counted}, without {closed(past)}" if past else counted
    days = [each.date() for each in nominal_times(schedule, tick)]
    others = [each for each in days if each != day]
    if not others:
        return None
    low, high = min(day, *others), max(day, *others)
    passed = [each for n in range((high - low).days) if (each := low + timedelta(days=n)) not in (day, *others)]
    note = f"{'also for' if day in days else 'moved from'} {closed(others)}"
    return f"{note}, past {closed(passed)}" if passed else note


def _before_gap(rule: Rule, at: datetime, local: datetime) -> datetime:
    """Returns the first local time named by the expression that resolves to the tick `at`."""
    following = rule.times.following
    if following(local - _SECOND) == local:
        return local
    named = following(local - _NEAR)
    while named is not None and named <= local and at not in _resolve(named, rule):
        named = following(named)
    return local if named is None or named > local else named


def _note(near: list[tuple[Period, Period]], at: datetime) -> str | None:
    for before, after in near:
        moved = after.offset - before.offset
        if moved > timedelta(0) and at == before.end:
            return "right after the clocks went forward"
        if moved <= at - before.end < -moved:
            return "second time of a repeated hour" if at >= before.end else "first time of a repeated hour"
    return None


def _next_elapsed(rule: Rule, after: datetime) -> datetime | None:
    """Returns the first instant whose local time matches. Searches one period of constant UTC offset after the other."""
    here = period(rule.tz, after)
    while True:
        local = rule.times.following(_wall(after, here.offset))
        if local is None:
            return None
        found = local.replace(tzinfo=UTC) - here.offset
        if found < here.end:
            return found
        after = here.end - _SECOND  # the first second of the next period can match as well
        here = period(rule.tz, here.end)


def _next_fixed(rule: Rule, after: datetime) -> datetime | None:
    """Returns the first instant of an expression that names times of day."""
    start, end, offset = period(rule.tz, after)
    local = rule.times.following(_wall(after, offset))
    if local is None:
        return None
    tick = local.replace(tzinfo=UTC) - offset
    return tick if after >= start + _NEAR and tick < end - _NEAR else _next_of_all(rule, after)


def _next_of_all(rule: Rule, after: datetime) -> datetime | None:
    """Like `_next_fixed`, for times near a clock change.

    There, a later local time can be the earlier instant, so this function compares all candidates.
    """
    lowest, _ = _offsets(rule.tz, after)
    local = rule.times.following(_wall(after, lowest) - timedelta(minutes=1))
    last_year = after.year + YEARS
    best: datetime | None = None
    while local is not None and local.year <= last_year:
        as_utc = local.replace(tzinfo=UTC)
        if best is not None and as_utc - _offsets(rule.tz, as_utc)[1] > best:
            break
        later = [instant for instant in _resolve(local, rule) if instant > after]
        best = min([*later, best] if best else later, default=None)
        local = rule.times.following(local)
    return best


def _offsets(tz: str, at: datetime) -> tuple[timedelta, timedelta]:
    """Returns the lowest and the highest UTC offset near an instant."""
    low, high = sorted(period(tz, at + side).offset for side in (-_NEAR, _NEAR))
    return low, high


def _wall(instant: datetime, offset: timedelta) -> datetime:
    """Converts an instant in UTC to local time."""
    return (instant + offset).replace(tzinfo=None)


def _resolve(local: datetime, rule: Rule | Schedule) -> list[datetime]:
    """Returns the instants at which a local time runs under the schedule's policies: none, one or two."""
    first, last = both_folds(local, rule.tz)
    if first == last:
        return [first]
    if first > last:
        return _in_gap(first, last, rule)
    return {"first": [first], "last": [last], "both": [first, last], "skip": []}[rule.dst_overlap]


def _in_gap(shifted: datetime, before: datetime, rule: Rule | Schedule) -> list[datetime]:
    if rule.dst_gap == "skip":
        return []
    if rule.dst_gap == "shift":
        return [shifted]
    end = period(rule.tz, before).end
    # Some historic offsets include seconds, and cron wakes at whole minutes of local time.
    odd = end.astimezone(zone(rule.tz)).second if isinstance(rule, Rule) and not rule.with_seconds else 0
    return [end + timedelta(seconds=-odd % 60)]
