"""Reads the periodic tasks of django-celery-beat, for `rota import celery-beat`. It changes nothing in their tables."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from kombu.utils import json as kombu_json
from rota.contrib.celery import beat
from rota.contrib.celery.adoption import load
from rota.contrib.celery.checkup import django_has
from rota.contrib.celery.messages import instant
from rota.sched.apps.app import App
from rota.sched.base.errors import UsageError
from rota.sched.model.hosted_tasks import name_of
from rota.sched.timing.schedule import Schedule, every
from rota.sched.timing.ticks import next_tick
lazy from django.apps import apps


class Found(NamedTuple):
    """The result of converting one periodic task. It has either `tick` and `when`, or a `note`, or an `error`.

    tick: the call that the schedule makes each time, with its time limit.
    note: why the task needs no imported schedule.
    declared: the task comes from the app's `beat_schedule`.
    owed: the time of an overdue run, which beat would send at once.
    """

    source: str
    name: str
    tick: beat.Tick | None = None
    when: Schedule | None = None
    note: str = ""
    error: str = ""
    declared: bool = False
    owed: datetime | None = None


def read(celery: Any) -> list[Found]:
    """Reads and converts all periodic tasks.

    Raises UsageError if the project lacks django-celery-beat or its tables.
    """
    load(celery)
    if not django_has("django_celery_beat"):
        raise UsageError("django_celery_beat is not in INSTALLED_APPS: check the app and DJANGO_SETTINGS_MODULE")
    with beat.naming("the table of django-celery-beat"):
        model = apps.get_model("django_celery_beat", "PeriodicTask")
        rows = list(model.objects.select_related("interval", "crontab", "solar", "clocked").order_by("name"))
    return list(convert(celery, rows, datetime.now(UTC)))


def convert(celery: Any, rows: Iterable[Any], now: datetime) -> Iterator[Found]:
    declared = {*beat.entries(celery), beat.CLEANUP}
    taken = {name_of(name): name for name in declared}
    for row in rows:
        found = Found(row.name, name_of(row.name), declared=row.name in declared)
        try:
            with beat.naming(f"the periodic task {row.name!r}"):
                if (other := taken.setdefault(found.name, row.name)) != row.name:
                    raise UsageError(f"it and {other!r} would both be the schedule {found.name}: rename one")  # noqa: TRY301
                found = _copy(celery, row, found) if found.declared else _own(celery, row, found, now)
        except UsageError as error:
            found = found._replace(error=str(error))
        yield found


def _copy(celery: Any, row: Any, found: Found) -> Found:
    """Checks a row that beat has copied from `beat_schedule`.

    Rota takes that schedule from the code, so it refuses a row that someone has disabled or limited in time in the
    table.
    """
    if not row.enabled or row.one_off or row.start_time or row.expires:
        raise UsageError(
            "the table disables it or limits its time, but the app declares it, so Rota runs it regardless: "
            "remove it from beat_schedule and import again, or `rota pause` its schedule"
        )
    if entry := beat.entries(celery).get(row.name):
        beat.declare_entry(App("celery"), celery, row.name, entry)  # raises UsageError if Rota would refuse it
    return found._replace(note="the app declares it, and `rota apply` stores it")


def _own(celery: Any, row: Any, found: Found, now: datetime) -> Found:
    end = instant(row.expires)  # without USE_TZ, the tables have naive times, which Celery takes for UTC
    if not row.enabled:
        return found._replace(note="it is disabled")
    if (end and end <= now) or (row.one_off and row.total_run_count):
        return found._replace(note="it has ended")
    when, first = _times(celery, row, now)
    if end and when.start and end <= when.start:
        return found._replace(note="it expires before its next run")
    options = {name: getattr(row, name) or None for name in ("queue", "exchange", "routing_key", "expire_seconds")}
    headers = {**kombu_json.loads(row.headers or "{}"), "periodic_task_name": row.name}
    args, kwargs = kombu_json.loads(row.args or "[]"), kombu_json.loads(row.kwargs or "{}")
    entry = {"task": row.task, "args": args, "kwargs": kwargs}
    tick = beat.tick_of(celery, entry | {"options": options | {"headers": headers, "priority": row.priority}})
    # Beat sends nothing at the instant `expires`, but a schedule includes its end.
    when = replace(when, end=end and end - timedelta(milliseconds=1))
    return found._replace(tick=tick, when=when, owed=first if first and first <= now else None)


def _times(celery: Any, row: Any, now: datetime) -> tuple[Schedule, datetime | None]:
    """The schedule of a task, and the time at which beat would run it next."""
    start, last = instant(row.start_time), instant(row.last_run_at or row.date_changed) or now
    first: datetime | None
    if row.solar:
        raise UsageError("Rota has no solar schedules: use a crontab, and let that task send the work with an eta")
    if row.clocked:
        first = max(row.schedule.clocked_time, start or row.schedule.clocked_time)
    else:
        when = beat.times_of(celery, row.schedule)
        if when.every is None:
            when = replace(when, start=start)
            if (deadline := celery.conf.beat_cron_starting_deadline) is not None:
                last = max(last, now - timedelta(seconds=deadline))
            first = next_tick(when, last, last)
        else:  # an interval continues from its last run
            first = last + timedelta(seconds=when.every)
            first = start if start and (not row.last_run_at or start > first) else first
            when = replace(when, start=first)
        if not row.one_off:
            return when, first
    if first is None or first <= now:  # an earlier import may have run it, which the table would not show
        raise UsageError(f"it was to run once, at {first}: send the task yourself if it has not run, and disable it")
    # Use a schedule for the single run. Its name keeps a second import from storing it again.
    return every("1d", start=first, max_runs=1), first
