"""Forecasts how many schedules fire in each minute of the coming days, and which schedules cause spikes. Pure.

The forecast counts each tick of each job. The ticks of a schedule are computed once for all jobs that share it, but
jitter has to be computed for each job. If that is too much work, the forecast takes samples. It samples only among
schedules that fire about equally often, so frequent schedules never hide a monthly spike.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from heapq import merge
from itertools import chain, groupby, islice, pairwise, repeat, takewhile
from math import ceil
from operator import itemgetter
from typing import NamedTuple

from rota.sched.timing.cron import days_of, parse
from rota.sched.timing.ticks import jitter_of, next_tick, ticks_after, ticks_from
lazy from rota.sched.timing.schedule import Schedule

MINUTES = 1_440
"""The minutes of a day."""
MOST_JITTERS = 300_000
"""The most fires whose jitter is computed one by one. Above this limit, jobs are sampled."""
MOST_STEPS = 300_000
"""The most ticks that are computed. Above this limit, schedules are sampled."""
_SOME = 5
_MINUTE = timedelta(minutes=1)
_GOLDEN = (5**0.5 - 1) / 2
"""The fractional parts of its multiples fill the range from 0 to 1 evenly. A small random sample would have false peaks."""


class Planned(NamedTuple):
    """A stored schedule with the id of its job. `cursor` is its next tick, and `schedule.max_runs` the number of runs left."""

    job_id: str
    schedule: Schedule
    cursor: datetime


@dataclass(frozen=True, slots=True)
class Load:
    """The fires in each minute from `start` on.

    due: the fires with the schedules as they are.
    spread: the fires if all schedules had the same jitter.
    causes: the fires of each minute by schedule.
    sampled: whether the figures are estimates.
    """

    start: datetime
    due: list[int]
    spread: list[int]
    causes: list[Counter[str]]
    sampled: bool

    @property
    def end(self) -> datetime:
        return self.start + len(self.due) * _MINUTE


class _Group(NamedTuple):
    """Jobs that have the same ticks, from `first` on. `ticks` is their rough number within the forecast."""

    ticks: int
    first: datetime
    schedule: Schedule
    jobs: list[str]


def load(planned: Iterable[Planned], start: datetime, jitter: float, days: int = 1) -> Load:
    """Returns the load of the days that begin at `start` (UTC). `jitter` is the jitter to try for all schedules, in seconds."""
    minutes = days * MINUTES
    found = Load(start, [0] * minutes, [0] * minutes, [Counter() for _ in range(minutes)], sampled=False)
    alike: dict[int, list[_Group]] = defaultdict(list)
    for group in _groups(planned, start, days):
        alike[group.ticks.bit_length()].append(group)

    def steps_of(groups: list[_Group]) -> int:
        return sum(min(each.ticks, minutes) for each in groups)

    steps, jitters, sampled = MOST_STEPS, MOST_JITTERS, False
    for n, groups in enumerate(sorted(alike.values(), key=steps_of)):  # later ones get the work that these leave
        parts = len(alike) - n
        most = max(1, len(groups) * (steps // parts) // steps_of(groups))
        chosen = groups if most >= len(groups) else [*_merged(groups, most)]
        fires = sum(len(each.jobs) * each.ticks for each in groups if each.ticks <= minutes)
        every = 1 + fires // max(1, jitters // parts)
        _add(found, chosen, jitter, every)
        steps, jitters = steps - steps_of(chosen), jitters - fires // every
        sampled |= every > 1 or chosen is not groups
    return replace(found, sampled=sampled)


def firing(planned: Iterable[Planned], start: datetime, minute: datetime, timing: str | None = None) -> list[str]:
    """The sorted ids of the jobs that fire in one minute of the day that begins at `start`. It takes no samples.

    timing: only the schedules with this text, as `Load.causes` has it.
    """
    found, end = set[str](), minute + _MINUTE
    for _, first, schedule, jobs in _groups(planned, start, 1):
        if timing is not None and schedule.text() != timing:
            continue
        earliest = minute - timedelta(seconds=schedule.jitter or 0)
        skips = first < earliest and schedule.max_runs is None  # only a walk can count the runs that are left
        since = next_tick(schedule, earliest - timedelta.resolution, first) if skips else first
        for tick, following in pairwise(chain(ticks_from(schedule, since, schedule.max_runs), [None])):
            if tick is None or tick >= end:
                break
            if tick >= earliest and (following is None or following > minute):
                found.update(job for job in jobs if minute <= tick + jitter_of(schedule, job, tick, following) < end)
                if found.issuperset(jobs):
                    break
    return sorted(found)


def _groups(planned: Iterable[Planned], start: datetime, days: int) -> Iterator[_Group]:
    shared: dict[tuple[Schedule, datetime], list[str]] = defaultdict(list)
    for each in planned:
        shared[each.schedule, each.cursor].append(each.job_id)
    for (schedule, cursor), jobs in shared.items():
        first = cursor if cursor >= start else next_tick(schedule, start - timedelta.resolution, cursor)
        if first is None or first >= start + timedelta(days=days):
            continue
        ticks = _estimate(schedule, first, days)
        yield _Group(min(ticks, schedule.max_runs or ticks), first, schedule, jobs)


def _estimate(schedule: Schedule, first: datetime, days: int) -> int:
    """The rough number of ticks in some days from the tick `first` on. It is at least 1."""
    if schedule.every is not None:
        return ceil(days * 86_400 / schedule.every)
    if schedule.cron is None:  # months or a rule: the pace of the first ticks stands for the others
        end = first + timedelta(days=days)
        some = [*takewhile(lambda tick: tick < end, islice(ticks_after(schedule, first, first), _SOME))]
        return len(some) + 1 if len(some) < _SOME else ceil(_SOME * (end - first) / (some[-1] - first))
    return sum(
        min(days, len(days_of(cron, first.year, first.month)) or days)
        * len(cron.hours)
        * len(cron.minutes)
        * len(cron.seconds)
        for cron in map(parse, schedule.expressions)
    )


def _merged(groups: list[_Group], most: int) -> Iterator[_Group]:
    """Merges similar groups into about `most`. The largest of them stands for the others."""
    size, some, jobs = sum(len(each.jobs) for each in groups) / most, list[_Group](), list[str]()
    for n, group in enumerate(sorted(groups, key=lambda each: (each.ticks, each.first)), 1):
        some.append(group)
        jobs += group.jobs
        if len(jobs) >= size or n == len(groups):
            yield max(some, key=lambda each: len(each.jobs))._replace(jobs=jobs)
            some, jobs = [], []


def _add(found: Load, groups: list[_Group], jitter: float, every: int) -> None:
    """Adds the fires of groups to a load. For their jitter, one job stands for `every` jobs."""
    seen, end = 0, found.end
    for group in groups:
        schedule, jobs, text = group.schedule, group.jobs, group.schedule.text()
        if group.ticks > len(found.due):  # jitter is shorter than the time between two ticks, so it hardly matters
            due = spread = {minute: number * len(jobs) for minute, number in _frequent(found, group) if number}
        else:
            ticks = [*takewhile(lambda tick: tick < end, ticks_from(schedule, group.first, schedule.max_runs))]
            due = _minutes(found, group, ticks, every, seen)
            spread = _minutes(found, group._replace(schedule=replace(schedule, jitter=jitter)), ticks, every, seen)
            seen += ceil(len(jobs) / every)
        for minute, fires in due.items():
            found.due[minute] += fires
            found.causes[minute][text] += fires
        for minute, fires in spread.items():
            found.spread[minute] += fires


def _frequent(found: Load, group: _Group) -> Iterator[tuple[int, int]]:
    """Yields minutes with their number of ticks, for a schedule that has more ticks than minutes. There are too many to list."""
    schedule, first, end = group.schedule, group.first, found.end
    left = schedule.max_runs or 2**63
    if schedule.cron is not None:
        named = merge(*(_named_minutes(schedule, each, first) for each in schedule.expressions))
        for at, same in takewhile(lambda each: each[0] < end, groupby(named, itemgetter(0))):
            seconds = set[int]().union(*(each for _, each in same))
            number = min(left, len(seconds) if at >= first else sum(each >= first.second for each in seconds))
            left -= number
            yield (at - found.start) // _MINUTE, number
        return
    if schedule.every is None:  # only a walk can count the ticks of a rule
        ticks = takewhile(lambda tick: tick < end, ticks_from(schedule, first, schedule.max_runs))
        yield from Counter((tick - found.start) // _MINUTE for tick in ticks).items()
        return
    step, end = timedelta(seconds=schedule.every), min(end, schedule.end or end)
    bounds = (min(found.start + n * _MINUTE, end) for n in range(len(found.due) + 1))
    before = (max(0, min(left, -((first - at) // step))) for at in bounds)
    yield from enumerate(later - earlier for earlier, later in pairwise(before))


def _named_minutes(schedule: Schedule, expression: str, first: datetime) -> Iterator[tuple[datetime, tuple[int, ...]]]:
    """Yields the minutes in which one of a schedule's expressions fires, each with the seconds, from that of `first` on."""
    each_minute = replace(schedule, cron=" ".join(expression.split()[-5:]), start=None)
    since = first.replace(second=0, microsecond=0) - timedelta.resolution
    return zip(ticks_after(each_minute, since, first), repeat(parse(expression).seconds))


def _minutes(found: Load, group: _Group, ticks: list[datetime], every: int, seen: int) -> dict[int, int]:
    """The number of fires that are due in each minute. `seen` is the number of jobs that earlier groups have sampled."""
    schedule, jobs, fires = group.schedule, group.jobs, defaultdict[int, int](int)
    sample = [((seen + n // every) * _GOLDEN % 1, min(every, len(jobs) - n)) for n in range(0, len(jobs), every)]
    for tick, following in pairwise([*ticks, None]):
        assert tick is not None  # only the last item is None, and it begins no pair
        since = tick - found.start
        if not schedule.jitter:
            fires[since // _MINUTE] += len(jobs)
        elif every == 1:
            for job_id in jobs:
                fires[(since + jitter_of(schedule, job_id, tick, following)) // _MINUTE] += 1
        else:
            bound = schedule.jitter if following is None else min(schedule.jitter, (following - tick).total_seconds())
            for share, weight in sample:
                fires[int(since.total_seconds() + share * bound) // 60] += weight
    return {minute: number for minute, number in fires.items() if minute < len(found.due)}
