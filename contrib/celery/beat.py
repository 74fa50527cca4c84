"""Converts Celery beat entries to Rota schedules with the same times. Refuses entries that Rota cannot express."""

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, timedelta
from typing import Any, NamedTuple

from celery import schedules
from celery.app.backends import by_url
from celery.beat import BeatLazyFunc
from kombu import Connection
from kombu.utils import json as kombu_json
from rota.contrib.celery import messages
from rota.contrib.celery.priorities import priority_of
from rota.contrib.celery.routes import routes_of
from rota.contrib.celery.transport import Transport
from rota.contrib.celery_envelope import ENVELOPE
from rota.sched.base.errors import UsageError
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.hosted_tasks import name_of
from rota.sched.model.job import Call
from rota.sched.model.retry_and_policy import given
from rota.sched.timing.schedule import Schedule, cron, every
lazy from rota.sched.apps.app import App

CLEANUP = "celery.backend_cleanup"
_KEYS = {"task", "schedule", "args", "kwargs", "options", "relative", "description"}
_ROUTE = ("queue", "exchange", "routing_key", "priority")
_OPTIONS = {*_ROUTE, "expires", "expire_seconds", "time_limit", "soft_time_limit", "headers", "ignore_result", "shadow"}
_OF_THE_WIRE = {"serializer", "compression", "delivery_mode", "retry", "retry_policy"}
"""The options that only affect how a message is transported. A schedule accepts them, but does not store them."""
_WEEKS = [set(range(first, min(first + 7, 32))) for first in range(1, 32, 7)]


class Tick(NamedTuple):
    """The call that a schedule makes at each of its times, the call's time limit in seconds, and its priority."""

    call: Call
    timeout: float | None
    priority: int | None


def declare(app: App, celery: Any) -> None:
    """Declares a schedule for each beat entry. Raises UsageError for the first entry that Rota cannot express."""
    for name, entry in entries(celery).items():
        declare_entry(app, celery, name, entry)


def declare_entry(app: App, celery: Any, name: str, entry: Mapping[str, Any]) -> str:
    """Declares the schedule for one beat entry, and returns the schedule's name."""
    own = name_of(f"{app.name}-backend-cleanup" if name == CLEANUP else name)  # names are unique among all apps
    with naming(f"the entry {name!r} of beat_schedule"):
        if unknown := entry.keys() - _KEYS:
            raise UsageError(f"Rota does not support its field {min(unknown)!r}: leave that out")
        # Add the header that the scheduler of django-celery-beat adds, and that django-celery-results stores.
        if "django_celery_beat" in sys.modules:
            options = entry.get("options") or {}
            headers = {"periodic_task_name": name, **options.get("headers", {})}
            entry = {**entry, "options": options | {"headers": headers}}
        when, tick = times_of(celery, entry["schedule"], relative=bool(entry.get("relative"))), tick_of(celery, entry)
        expect = (entry.get("options") or {}).get("expect")
        app.schedule(own, tick.call, when, expect, timeout=tick.timeout, **given({"priority": tick.priority}))
    app.schedules[own].built_in, app.schedules[own].of_host = name == CLEANUP, True
    return own


def entries(celery: Any) -> dict[str, Any]:
    """Returns the entries that beat would run, including its cleanup of the result backend.

    The app must be finalized.
    """
    found = dict(celery.conf.beat_schedule or {})
    # Look up only the class, because an instance may connect.
    backend, _ = by_url(celery.backend_cls or celery.conf.result_backend, celery.loader)
    if celery.conf.result_expires and not backend.supports_autoexpire:
        cleanup = {"task": CLEANUP, "schedule": schedules.crontab(0, 4), "options": {"expires": 12 * 3600}}
        found.setdefault(CLEANUP, cleanup)
    return found


@contextmanager
def naming(what: str) -> Iterator[None]:
    """Converts any error in the block to a UsageError that begins with `what`.

    Routers and parsers raise errors of any class.
    """
    try:
        yield
    except UsageError as error:
        raise UsageError(f"{what}: {error}") from None
    except Exception as error:
        raise UsageError(f"{what} is invalid: {type(error).__name__}: {error}") from error


# Times.


def times_of(celery: Any, given: Any, *, relative: bool = False) -> Schedule:
    """The schedule for a number, a timedelta, or one of Celery's schedules."""
    if isinstance(given, int | float | timedelta):
        given = schedules.schedule(given, relative)
    kind = type(given)
    zoned = (kind.__module__, kind.__name__) == ("django_celery_beat.tzcrontab", "TzAwareCrontab")
    if not zoned and kind not in {schedules.schedule, schedules.crontab}:
        raise UsageError(
            f"Rota does not support a schedule of the class {kind.__name__}: use a crontab or an interval, "
            "and let that task send the work with an eta"
        )
    if kind is schedules.schedule:
        if given.relative:
            raise UsageError("Rota does not support relative=True: use a crontab for times that follow the clock")
        return every(given.run_every)
    if not zoned and given.nowfun is not None:  # `nowfun` may imply a time zone, which matters only to a crontab
        raise UsageError("Rota cannot call its nowfun: leave that out, and set the app's timezone")
    policies: Any = {"dst_gap": "shift"} if len(given.hour) < 24 else {}
    if (deadline := celery.conf.beat_cron_starting_deadline) is not None:
        policies |= {"catchup_window": max(deadline, 1), "grace": min(max(deadline, 1), 60)}
    return cron(expression_of(given), tz=_zone_name(vars(given).get("tz") or celery.timezone), **policies)


def _zone_name(zone: Any) -> str:
    name = "UTC" if zone is UTC else getattr(zone, "key", None) or getattr(zone, "zone", None)
    if not name:
        raise UsageError(f"its time zone {zone!r} has no name: set timezone to one such as 'Europe/Paris'")
    return name


def expression_of(crontab: Any) -> str:
    """Returns the cron expression for a Celery crontab.

    Celery requires both the day of the month and the weekday to match. Rota requires both only if one of the two fields
    begins with `*`, so this rewrites the fields into such a form.
    """
    days, weekdays = crontab.day_of_month, crontab.day_of_week
    day, weekday = _field(days, 1, 31), _field(weekdays, 0, 6)
    if not (day.startswith("*") or weekday.startswith("*")):
        weeks = [n for n, week in enumerate(_WEEKS, 1) if week <= days]
        if days == {each for n in weeks for each in _WEEKS[n - 1]}:
            day, weekday = "*", ",".join(f"{each}#{n}" for n in weeks for each in sorted(weekdays))
        elif 1 in days:
            day = f"*/32,{day}"  # `*/32` matches only day 1
        elif 0 in weekdays:
            weekday = f"*/7,{weekday}"
        else:
            raise UsageError(
                f"no cron expression in Rota can require both day_of_month {day} and day_of_week {weekday}: "
                "leave out day_of_week, and let the task return on the other weekdays"
            )
    # If the minute and the hour have no `*`, Rota runs each time of day once across a clock change, as Celery does.
    stars = len(crontab.hour) == 24
    return f"{_field(crontab.minute, 0, 59, stars=stars)} {_field(crontab.hour, 0, 23, stars=stars)} {day} {_field(crontab.month_of_year, 1, 12)} {weekday}"


def _field(values: set[int], low: int, high: int, *, stars: bool = True) -> str:
    """Formats a cron field from the values that Celery has parsed.

    The original text cannot be reused, because Rota's parser differs from Celery's.
    """
    ordered = sorted(values)
    if stars and ordered == [*range(low, high + 1)]:
        return "*"
    if stars and len(ordered) > 2 and ordered == [*range(low, high + 1, step := ordered[1] - ordered[0])]:
        return f"*/{step}"
    firsts, lasts = ([each for each in ordered if each + side not in values] for side in (-1, 1))
    return ",".join(f"{a}-{b}" if a < b else str(a) for a, b in zip(firsts, lasts, strict=True))


# Messages.


def tick_of(celery: Any, entry: Mapping[str, Any]) -> Tick:
    """Builds the call for a beat entry.

    The call is identical at each worker start, so the stored schedule does not change. Its argument `_celery`, the
    envelope, has Celery's headers and properties. A schedule cannot carry the checksum that marks an envelope as
    trusted, so it has only the fields that workers accept from anyone (see messages.py).
    """
    name, args, kwargs = entry["task"], list(entry.get("args") or ()), dict(entry.get("kwargs") or {})
    task = celery.tasks.get(name)
    options = {option: value for option, value in (entry.get("options") or {}).items() if value is not None}
    if unknown := options.keys() - _OPTIONS - _OF_THE_WIRE - {"expect"}:
        raise UsageError(
            f"a schedule cannot have the option {min(unknown)}: schedule a task that sends {name} with that option"
        )
    if any(isinstance(each, BeatLazyFunc) for each in [*args, *kwargs.values()]):
        raise UsageError("Rota stores the arguments once, so it cannot call a BeatLazyFunc: compute that in the task")
    of_task = {option: getattr(task, option, None) for option in (*_ROUTE, "expires", "serializer")}
    options = {option: value for option, value in of_task.items() if value is not None} | options
    route = routes_of(celery).router.route(dict(options), name, args, kwargs, task)
    if route.get("order_key", getattr(task, "order_key", None)) is not None:
        raise UsageError(
            f"a schedule cannot have the order_key that {name} gets from its decorator or route: schedule a task that sends {name}"
        )
    queue, properties = _destination(celery, route)
    headers = {**options.get("headers", {}), "celery_beat_task": True}
    headers |= {option: options[option] for option in ("ignore_result", "shadow") if option in options}
    if any(limits := [options.get("time_limit"), options.get("soft_time_limit")]):
        headers["timelimit"] = limits
    sent = {"headers": headers, "properties": properties, "body": kombu_json.dumps([args, kwargs, {}])}
    sent |= {"content-type": messages.JSON, "content-encoding": "utf-8"}
    arguments = messages.pack(sent, () if task is None else messages.parameters(task))
    read = _read(arguments)
    if route.get("serializer", "json") != "json" and (read.args, read.kwargs) != (args, kwargs):
        raise UsageError("Rota stores the arguments of a schedule as JSON, which would change them: use plain values")
    if (lifetime := options.get("expire_seconds", options.get("expires"))) is not None:
        if not isinstance(lifetime, int | float):
            raise UsageError(f"its option expires is {lifetime!r}: give a number of seconds")
        arguments[ENVELOPE]["lifetime"] = lifetime
    return Tick(
        Call(name_of(name), arguments, name_of(queue)), limits[0] or None, priority_of(celery, route.get("priority"))
    )


def _read(arguments: Mapping[str, Any]) -> messages.Message:
    """Unpacks the arguments of a schedule as a worker will. Raises UsageError if the worker would refuse them."""
    if "body" in arguments[ENVELOPE]:
        raise UsageError(
            "the store's JSON cannot hold its arguments exactly: look for an argument that is given twice, "
            "dicts with the same keys in different orders, a NUL, or a huge float"
        )
    try:
        return messages.unpack(arguments, {}, ())
    except NoRetry:
        raise UsageError("its headers have a name that only Celery may set, such as id or eta: rename it") from None


def _destination(celery: Any, route: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
    """The queue that a message with this route would reach, and its properties."""
    queue = route.get("queue") or routes_of(celery).default_queue
    exchange, key = route.get("exchange"), route.get("routing_key")
    properties = {} if route.get("priority") is None else {"priority": route["priority"]}
    if not (exchange and key) and getattr(queue.exchange, "type", "direct") == "direct":
        return queue.name, properties
    exchange = exchange or queue.exchange
    exchange = getattr(exchange, "name", exchange)
    key = key or queue.routing_key or celery.conf.task_default_routing_key
    with Connection(transport=Transport) as connection:
        queues = connection.default_channel._queues(celery, exchange, key)  # noqa: SLF001 - the rule for every other message
    if queues is None:
        raise UsageError("its route is a broadcast: schedule a task that sends it")
    if len(queues) > 1:
        raise UsageError(f"its route leads to the queues {', '.join(queues)}: write one entry for each queue")
    return queues[0], properties | {"exchange": exchange, "routing_key": key}
