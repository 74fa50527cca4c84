"""Lists what differs when Rota is the broker of a Celery app, for `rota doctor APP`. It connects to nothing."""

import inspect
import sys
from annotationlib import Format
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from celery import Task, signals
from rota.contrib.celery import beat
from rota.contrib.celery.adoption import app_name, app_of, load, queue_names
from rota.contrib.celery.priorities import counts_as_redis
from rota.contrib.celery.routes import TRANSPORT, is_broadcast
from rota.contrib.celery.transport import Transport
from rota.sched.apps.app import App
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import UsageError
from rota.sched.model.hosted_tasks import name_of
from rota.sched.model.retry_and_policy import MOST_URGENT
from rota.sched.store.views import Check

HIGH_PRIORITY = (f"all priorities from {MOST_URGENT} on are equally urgent", f"use 0 to {MOST_URGENT}")
REVERSED_PRIORITY = (
    "Rota ignores priorities while the app has settings of Redis, which lets lower numbers go first",
    'give urgent tasks the higher numbers, set broker_url to "rota://", and remove priority_steps',
)
UNREADABLE = (
    "the arguments are one opaque body, which the console, filters and limits cannot read",
    "if you need these, use the serializer json without compression",
)
SHARED_RATE = ("it applies to all workers together, not to each", "multiply it by the number of workers")
IGNORED_RATE = ("Rota ignores it, because the task also has a rota_limit", "give that limit a rate")
_NO_URL = 'set it to "rota://" together with the transport'
_KEEP_BEAT = "keep `celery beat`, and start workers with `celery worker`"


def examine(celery: Any) -> list[Check]:
    """Returns the checks of a Celery app.

    A check fails if Rota refuses something, and warns if Rota behaves differently.
    """
    load(celery)
    checks = [check for part in (_settings, _tasks, _queues, _names, _schedules) for check in part(celery)]
    if not any(check.state == "failed" for check in checks):
        try:
            checks.append(Check("app", "ok", f"Rota can run it as the app {app_of(celery).name}"))
        except UsageError as error:
            checks.append(Check("app", "failed", str(error)))
    return checks


def django_has(name: str) -> bool | None:
    """Whether an app is installed in the Django project. None if Django is not set up."""
    registry = getattr(sys.modules.get("django.apps"), "apps", None)
    return bool(registry.is_installed(name)) if registry and registry.ready else None


def _warn(name: str, text: str, remedy: str) -> Check:
    return Check(name, "warning", text, remedy)


def _priority(celery: Any) -> tuple[str, str]:
    """The warning for a priority that `_differs`."""
    return REVERSED_PRIORITY if counts_as_redis(celery) else HIGH_PRIORITY


def _differs(celery: Any, priority: object) -> bool:
    """Whether Rota treats a priority in another way than the app's broker. The usual maximum, 10, needs no warning."""
    return priority is not None and (
        counts_as_redis(celery) or (isinstance(priority, int) and priority > MOST_URGENT + 1)
    )


def _settings(celery: Any) -> Iterator[Check]:
    """Checks Celery's settings. The messages contain no values, because some values are secret."""
    conf = celery.conf
    if conf.broker_transport not in {TRANSPORT, TRANSPORT.replace(":", "."), Transport}:
        yield _warn("broker_transport", "tasks still go to Celery's broker", f'to switch, set it to "{TRANSPORT}"')
    if any("+" in str(url).partition("://")[0] for url in (conf.broker_write_url, conf.broker_read_url)):
        yield Check("broker_url", "failed", "its scheme contains a +, so kombu ignores broker_transport", _NO_URL)
    elif str(conf.broker_url).startswith(("redis", "sentinel")):
        yield _warn("broker_url", "code that reads this URL may try to call Redis through Celery's broker", _NO_URL)
    yield Check("size", "ok", "a task can have 16 MiB of JSON, or 12 MiB once it is pickled or compressed")
    if others := sorted((conf.broker_transport_options or {}).keys() - {"apply_schedules"}):
        yield _warn("broker_transport_options", f"Rota ignores {', '.join(others)}", "they do no harm")
    if "auth" in conf.accept_content:
        text = "workers also run jobs that were not sent through Celery, so message signing does not protect them"
        yield _warn("accept_content", text, "restrict who may write to the store")
    for name in ("task_queue_max_priority", "task_default_priority"):
        if _differs(celery, conf[name]):
            yield _warn(name, *_priority(celery))
    if conf.task_compression:
        yield _warn("task_compression", *UNREADABLE)
    if django_has("rota.contrib.django") is False:
        text = "tasks are stored at once, and run even if the transaction that has sent them rolls back"
        yield _warn("django", text, "add rota.contrib.django to INSTALLED_APPS")


def _tasks(celery: Any) -> Iterator[Check]:
    found: defaultdict[tuple[str, str, str], list[str]] = defaultdict(list)
    for name, task in sorted(celery.tasks.items()):
        rate = IGNORED_RATE if getattr(task, "rota_limit", None) else SHARED_RATE
        differing = {
            ("priority", *_priority(celery)): _differs(celery, task.priority),
            ("rate_limit", *rate): task.rate_limit and not celery.conf.worker_disable_rate_limits,
            ("serializer", *UNREADABLE): task.serializer != "json",
            ("compression", *UNREADABLE): getattr(task, "compression", None),
        }
        for each in (each for each, differs in differing.items() if differs and not name.startswith("celery.")):
            found[each].append(name)
    for (option, text, remedy), names in found.items():
        more = f", and {len(names) - 10} more" if len(names) > 10 else ""
        yield Check(option, "warning", f"{text}: {', '.join(names[:10])}{more}", remedy, names)


def _queues(celery: Any) -> Iterator[Check]:
    for name, queue in sorted(celery.amqp.queues.items()):
        where, arguments = f"queue {getattr(queue, 'alias', None) or name}", dict(queue.queue_arguments or {})
        if is_broadcast(queue):
            text = "a broadcast reaches only the workers that are live, and is not stored as a job"
            yield _warn(where, text, "route tasks that must not be lost to an ordinary queue")
        if _differs(celery, arguments.pop("x-max-priority", None) or queue.max_priority):
            yield _warn(where, *_priority(celery))
        limits = [each for each in ("expires", "message_ttl", "max_length", "max_length_bytes") if getattr(queue, each)]
        if ignored := sorted({*arguments, *limits} - {"x-queue-type"}):
            yield _warn(where, f"Rota ignores {', '.join(ignored)}", "use the option expires for tasks that get stale")
    routes = celery.conf.task_routes
    for table in routes if isinstance(routes, list | tuple) else [routes]:
        options = table.values() if isinstance(table, dict) else ()
        if any(isinstance(each, dict) and _differs(celery, each.get("priority")) for each in options):
            yield _warn("task_routes", *_priority(celery))


def _names(celery: Any) -> Iterator[Check]:
    tasks = sorted(celery.tasks, key=lambda name: (name.startswith("celery."), name))
    queues = sorted({name for name in queue_names(celery) if not name.startswith("bcast.")})
    for kind, names in (("task", tasks), ("queue", queues)):
        seen: dict[str, str] = {}
        for name in names:
            if (other := seen.setdefault(own := name_of(name), name)) != name:
                yield Check("names", "failed", f"the {kind}s {other} and {name} would both be {own}", "rename one")
            elif own != name.replace(".", "-"):
                yield _warn("names", f"the {kind} {name!r} is {own} in Rota", "use that name in Rota's commands")
        if dotted := next((name for name in names if "." in name), None):
            yield Check("names", "ok", f"dots become hyphens: the {kind} {dotted} is {name_of(dotted)} in Rota")


def _schedules(celery: Any) -> Iterator[Check]:
    """Checks the beat entries. The findings matter only to projects that replace beat with Rota's schedules."""
    app, entries, only = App(app_name(celery)), beat.entries(celery), "If Rota's schedules replace beat,"
    refusal = "`rota apply` stores no schedule at all, because of"
    for name, entry in entries.items():
        try:
            own = beat.declare_entry(app, celery, name, entry)
        except UsageError as error:
            yield _warn("schedule", f"{refusal} {error}", f"or {_KEEP_BEAT}")
            continue
        when: Any = app.schedules[own].when
        task, where = celery.tasks.get(entry["task"]), f"schedule {name}"
        times = (
            f"every {duration_text(when.every)}, from its first start" if when.every else f"{when.cron} in {when.tz}"
        )
        yield Check(where, "ok", f"{times}, as {own}")
        yield from _call(where, task, entry)
        sends = type(task).apply_async if task is not None else Task.apply_async
        if not sends.__module__.startswith("celery.") and sends is not Task.apply_async:
            yield _warn(where, f"{only} a tick does not call the task's own apply_async", _KEEP_BEAT)
    if entries.keys() - {beat.CLEANUP}:
        if any(getattr(signals, name).receivers for name in ("before_task_publish", "after_task_publish", "task_sent")):
            yield _warn("beat", f"{only} a tick does not send Celery's publish signals", _KEEP_BEAT)
        if "sentry_sdk" in sys.modules:
            yield _warn("beat", f"{only} Sentry's monitor_beat_tasks gets no check-ins", _KEEP_BEAT)
        if not (celery.conf.timezone or celery.conf.enable_utc):
            yield _warn("timezone", f"{only} they use the time zone of the worker that started last", "set timezone")


def _call(where: str, task: Any, entry: dict[str, Any]) -> Iterator[Check]:
    if task is None:
        yield _warn(where, f"the app has no task {entry['task']}", "correct the name, unless another app runs it")
        return
    if not task.typing or type(task).__call__ is not Task.__call__:  # its class may change the arguments
        return
    args, kwargs = entry.get("args") or (), dict(entry.get("kwargs") or {})
    try:  # a decorator may add arguments, so only the outermost function counts
        inspect.signature(task.run, follow_wrapped=False, annotation_format=Format.FORWARDREF).bind(*args, **kwargs)
    except TypeError as error:
        yield _warn(where, f"its arguments do not fit the task: {error}", "correct args and kwargs")
    except ValueError:  # a builtin may have no signature
        return
