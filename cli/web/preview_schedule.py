"""Says when a schedule would run, before it is saved."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple

from rota.cli.actions import TIMING, is_edited
from rota.cli.web import formats
from rota.sched.timing.advice import advice
from rota.sched.timing.zones import zone
lazy from rota.cli.web.connections import Query
lazy from rota.sched.timing.schedule import Schedule

TICKS = 3
"""The ticks that a form shows. The answer to an edit has as many."""


class Timing(NamedTuple):
    """A schedule in words, its next ticks, and what may surprise the user. `is_new` is false for the stored timing."""

    words: str
    ticks: Sequence[str]
    notes: Sequence[str]
    is_new: bool


def timing_of(schedule: Schedule, ticks: Iterable[datetime], notes: Iterable[str] = (), *, is_new: bool) -> Timing:
    words = formats.schedule({"schedule": schedule.to_json()})
    words += f" ({schedule.tz})" if schedule.cron else ""
    return Timing(words, [_tick(each, schedule.tz) for each in ticks], [*notes, *advice(schedule)], is_new)


def _tick(at: datetime, tz: str) -> str:
    local = f"{at.astimezone(zone(tz)):%a %Y-%m-%d %H:%M:%S} {tz}"
    return local if tz == "UTC" else f"{local} ({at.astimezone(UTC):%H:%M} UTC)"


def edited_timing(typed: Query) -> dict[str, Any]:
    """The fields of the timing that the user has filled in or changed, as the command receives its options."""
    options: dict[str, Any] = {}
    for each in TIMING:
        if is_edited(typed, each.name) and typed.get(each.name, "").strip():
            values = [word.partition("=")[2] for word in each.options(typed[each.name])]
            options[each.name.replace("-", "_")] = values if each.separator else values[0]
    return options
