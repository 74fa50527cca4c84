"""The ticks that a schedule has had, also under its former times. Pure.

The job's record of changes has them: an entry that changes the times has the former fields, and a `Switch`.
"""

from bisect import bisect
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import takewhile
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.model.declared_schedules import schedule_in
from rota.sched.timing.calendars import Calendar
from rota.sched.timing.edit import RULES, Switch
from rota.sched.timing.roll_ticks import FARTHEST
from rota.sched.timing.ticks import next_tick, ticks_after
from rota.sched.timing.zones import instant_of, zone
lazy from rota.sched.timing.schedule import Schedule

type Changes = Sequence[Mapping[str, Any]]

_DAY = timedelta(days=1)
_EARLIEST = datetime.fromisoformat("0010-01-01T00:00Z")
"""The earliest start of a range. The search for ticks also reads earlier times, which would overflow in the year 1."""


class Times(NamedTuple):
    """The ticks of one definition, `after` an instant and `until` another.

    anchor: as for `next_tick`.
    first: whether `after` is a tick, too. An edit may have kept it from the former times.
    """

    schedule: Schedule
    anchor: datetime
    until: datetime
    after: datetime = _EARLIEST
    first: bool = False

    def between(self, start: datetime, end: datetime) -> Iterator[datetime]:
        after, end = max(max(start, _EARLIEST) - timedelta.resolution, self.after), min(end, self.until)
        if self.first and start <= self.after <= end:
            yield self.after
        yield from takewhile(lambda tick: tick <= end, ticks_after(self.schedule, after, self.anchor))


def retimings(changes: Changes) -> list[Mapping[str, Any]]:
    """The entries that have changed a schedule's times. Those that Rota 0.7 has written lack a `switch`."""
    return [each for each in changes if "switch" in each or {*(each.get("to") or ())} & {*RULES}]


def passed_ticks(
    schedule: Schedule, job: Mapping[str, Any], start: datetime, end: datetime
) -> Iterator[tuple[datetime, Schedule]]:
    """The ticks from `start` to `end` that lie before the next tick of a job's row, each with its schedule.

    The present `schedule` also stands in before the job's creation, and where the former times are unknown.
    """
    cursor, unknown_until = map(datetime.fromisoformat, (job["scheduled_for"], job["created_at"]))
    found = [present := Times(schedule, cursor, cursor - timedelta.resolution)]
    for entry in takewhile(lambda each: "switch" in each, reversed(retimings(job["changes"]))):
        switch, later = Switch.from_json(entry["switch"]), found[0]
        found[0] = later._replace(after=switch.first.astimezone(UTC), first=True)
        fields = later.schedule.to_json() | {name: value for name, value in entry["from"].items() if name in RULES}
        former = schedule_in(job, {name: value for name, value in fields.items() if value is not None})
        if former is None or switch.until is None or switch.anchor is None:
            unknown_until = datetime.fromisoformat(entry["at"])
            break
        found.insert(0, Times(former, switch.anchor, switch.until, unknown_until))
    if found != [present]:
        found.insert(0, present._replace(until=min(unknown_until, found[0].after - timedelta.resolution)))
    return ((tick, times.schedule) for times in found for tick in times.between(start, end))


def is_passed_tick(job: Mapping[str, Any], tick: str) -> bool:
    """Whether a time is known to be one of the `passed_ticks` of a job's row."""
    schedule, at = schedule_in(job), datetime.fromisoformat(tick)
    if schedule is None or tick < times_since(job["changes"]):
        return False
    return any(passed_ticks(schedule, job, at, at))


def other_times(schedule: Schedule, ticks: Iterable[datetime], changes: Changes) -> dict[str, str]:
    """Maps the times that these ticks may have had under other versions of their calendar to the ticks.

    The store keeps no earlier version. But under any calendar, a tick keeps its time of day. A business day also keeps its
    month, and a tick that rolls past another nominal time meets it.
    """
    if not schedule.rolls and schedule.business_day is None:
        return {}
    unmoved = replace(schedule, calendar=Calendar("always", weekend=()), roll="skip") if schedule.rolls else None  # type: ignore[arg-type]
    edits, found = [each["at"] for each in retimings(changes)], {}
    for tick in ticks:
        wall, own = tick.astimezone(zone(schedule.tz)).replace(tzinfo=None), rfc3339(tick)
        for each in _in_reach(unmoved, wall, back=schedule.roll == "previous") if unmoved else _in_month(wall):
            other = rfc3339(instant_of(each, schedule.tz))
            if other != own and bisect(edits, other) == bisect(edits, own):
                found[other] = own
    return found


def _in_month(wall: datetime) -> Iterator[datetime]:
    return (each for n in range(-30, 31) if (each := wall + n * _DAY).month == wall.month)


def _in_reach(unmoved: Schedule, wall: datetime, *, back: bool) -> Iterator[datetime]:
    """The local times from a tick's nominal time, in the direction of the roll, up to but without the neighbouring one."""

    def is_nominal(local: datetime) -> bool:
        at = instant_of(local, unmoved.tz)
        return next_tick(unmoved, at - timedelta.resolution, at) == at

    step = -_DAY if back else _DAY
    nominal = next(filter(is_nominal, (wall - n * step for n in range(FARTHEST + 1))), wall)
    yield nominal
    yield from takewhile(lambda each: not is_nominal(each), (nominal + n * step for n in range(1, FARTHEST + 1)))


def times_since(changes: Changes) -> str:
    """Returns the time from which a schedule's ticks are known, from its record of changes. Empty if all are.

    The record keeps only the latest changes. If it has dropped an update, that update may have changed the times, so
    the time of the oldest remaining entry is returned.
    """
    if unknown := [each["at"] for each in retimings(changes) if "until" not in each.get("switch", ())]:
        return str(unknown[-1])
    lost = changes and changes[0].get("version", 1) - (changes[0]["did"] == "changed") > 1
    return str(changes[0]["at"]) if lost else ""
