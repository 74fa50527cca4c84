"""Builds a Rota app from a Celery app: a handler for each task, and a schedule for each beat entry."""

import inspect
import sys
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any

from celery.app.trace import setup_worker_optimizations
from celery.utils.time import rate
from rota.contrib.celery import beat, commits, delivery, messages, refusals, report_outcomes, task_handler
from rota.contrib.celery.routes import is_broadcast, routes_of
from rota.contrib.celery_envelope import ENVELOPE
from rota.sched.apps.app import App
from rota.sched.base.errors import UsageError
from rota.sched.client import default
from rota.sched.handlers.callables import signature_of
from rota.sched.handlers.context import Context
from rota.sched.handlers.exceptions import RetryAfter
from rota.sched.model.hosted_tasks import name_of
from rota.sched.model.limits import Limit
from rota.sched.model.on_dead import DeadRun
from rota.sched.model.retry_and_policy import Retry
from rota.sched.timing.schedule import every
from rota.workers.hosted.reports import FAILED, FIND_CANCELS, REVOKED, SUCCEEDED
lazy from rota.sched.handlers.handler import Handler

CANCEL_SECONDS = 30
"""The interval of a built-in schedule that finds tasks that were cancelled through Rota, and reports them to Celery."""
_BY_CELERY = Retry(attempts=1_000_000_000, base=1, cap=60, on=RetryAfter)
"""The retry policy of tasks. It has no practical limit, because Celery decides about retries and counts them."""
_REPORTS = Retry(attempts=20, cap="10m")
"""The retry policy of the handlers that report to Celery. It has to outlast an outage of the result backend."""


@cache
def app_of(celery: Any) -> App:
    """Returns the Rota app for a Celery app, with a handler for each task that is registered at the first call."""
    app = App(app_name(celery))
    if config := sys.modules.get("rota.contrib.django.config"):  # so `rota dev` does not open a store of its own
        app.store = lambda: config.store_url(config.store_alias())
    app.queues = {name_of(name) for name, queue in routes_of(celery).queues.items() if not is_broadcast(queue)}
    _add_reports(app, celery)
    add_tasks(app, celery)

    @app.around_worker
    def in_sandbox() -> Iterator[None]:
        if default.sandbox_of(app) is not None:
            refusals.refuse_other_broker(celery)
            setup_worker_optimizations(celery)
            apply_schedules(celery, everything=True)
        yield

    return app


@cache
def with_schedules(celery: Any) -> App:
    load(celery)
    add_tasks(app := app_of(celery), celery)
    try:
        beat.declare(app, celery)
    except UsageError as error:  # a worker does not need the entries
        app.apply_error = str(error)
    return app


def app_name(celery: Any) -> str:
    """Returns the name of the Rota app.

    A Celery app without a name is named after its default queue. Two projects must not share a name, because each would
    remove the other's schedules.
    """
    return name_of(celery.main if celery.main not in {None, "__main__"} else celery.conf.task_default_queue)


def load(celery: Any) -> None:
    """Imports the modules of the tasks, as Celery's worker does."""
    celery.set_current()
    celery.set_default()
    celery.loader.import_default_modules()
    celery.finalize(auto=True)


def django_variables() -> dict[str, str]:
    """Returns a Django project's `ROTA` setting as environment variables.

    The result is empty without Rota's Django app.
    """
    config = sys.modules.get("rota.contrib.django.config")
    return config.variables(config.values()) | {"ROTA_STORE": config.store_url(config.store_alias())} if config else {}


def queue_names(celery: Any) -> list[str]:
    """Returns Celery's names for the queues that the app declares or routes tasks to."""
    routes = routes_of(celery)
    return [*{_queue_of(routes, task) for task in celery.tasks.values()}, *routes.queues]


def _queue_of(routes: Any, task: Any) -> str:
    """Returns the queue to which Celery routes a task that is sent without options."""
    options = {name: value for name in ("queue", "exchange", "routing_key") if (value := getattr(task, name, None))}
    with suppress(Exception):  # a custom router may fail without the task's arguments
        return str(routes.router.route(options, task.name, (), {}, task)["queue"].name)
    return str(routes.app.conf.task_default_queue)


def limit_of(task: Any) -> Limit | None:
    """Returns the task's `rota_limit`, or else its `rate_limit` as a limit that all workers share."""
    if (limit := getattr(task, "rota_limit", None)) is not None:
        return limit  # type: ignore[no-any-return]  # the handler checks it
    if task.app.conf.worker_disable_rate_limits or not (per_second := rate(task.rate_limit)):
        return None
    return Limit(name_of(task.name), rate=per_second)


def handler_of(celery: Any, name: str) -> Handler[..., Any]:
    if name not in (app := app_of(celery)).handlers:  # the task may be newer than this pool process
        add_tasks(app, celery)
    return app.handlers[name]


def add_tasks(app: App, celery: Any, report_to: Collection[str] = ()) -> None:
    """Adds a handler for each new task, and updates the limits of the existing handlers.

    report_to: the queues that this worker consumes. The handler that reports dead runs moves to one of them.
    """
    routes = routes_of(celery)
    for name, task in sorted(celery.tasks.items(), key=lambda item: (item[0].startswith("celery."), item[0])):
        if (known := app.handlers.get(name_of(name))) is None:
            _add_task(app, task, name_of(_queue_of(routes, task)))
        elif (other := getattr(getattr(known, "task", None), "name", known.name)) != name:
            raise UsageError(f"the tasks {other} and {name} would both be the handler {known.name}: rename one")
        else:
            known.limit = limit_of(task)  # remote control can change a rate
    if report_to and app.dead_handler and app.dead_handler.queue not in report_to:
        app.dead_handler.queue = min(report_to)


def _add_task(app: App, task: Any, queue: str) -> None:
    def run(ctx: Context, /, **arguments: Any) -> Any:  # noqa: ARG001 - they are in the message
        return task_handler.run(task, ctx)

    if key := getattr(limit := limit_of(task), "key", None):
        run.__signature__ = _with_key(signature_of(run), task, str(key))  # type: ignore[attr-defined]
    run.__doc__, vars(run)["task"] = task.__doc__, task
    options: Any = {"queue": queue, "retry": _BY_CELERY, "timeout": task.time_limit or None, "limit": limit}
    handler = app.handler(name=name_of(task.name), **options)(run)
    # Built-in tasks are safe to repeat: they only send other tasks, and a chord would hang without them.
    builtin = task.name.startswith("celery.")
    handler.hosted, handler.gets_arguments, handler.repeatable = True, False, bool(builtin or task.acks_late)


def _with_key(signature: inspect.Signature, task: Any, key: str) -> inspect.Signature:
    """Adds the argument that is the key of the task's limit to the handler's signature, with the task's default for it.

    If the task has no such argument, the signature stays unchanged, and registering the handler reports the mistake.
    """
    own = signature_of(task.run).parameters
    if key not in own and not any(each.kind is each.VAR_KEYWORD for each in own.values()):
        return signature
    given = own[key].default if key in own and own[key].default is not inspect.Parameter.empty else None
    ctx, more = signature.parameters.values()
    return signature.replace(
        parameters=[ctx, inspect.Parameter(key, inspect.Parameter.KEYWORD_ONLY, default=given), more]
    )


def _add_reports(app: App, celery: Any) -> None:  # noqa: C901 - four handlers
    """Adds the handlers that report to Celery the outcomes that only Rota knows, such as a lost worker or a cancel.

    They run in Celery's pool, because they call the project's hooks.
    """
    queue = name_of(celery.conf.task_default_queue)

    @app.on_dead
    @app.handler(name=FAILED, queue=queue, retry=_REPORTS)
    def failed(ctx: Context, dead: DeadRun) -> None:
        task = getattr(app.handlers.get(dead.handler), "task", None)
        if report_outcomes.REPORTED in (dead.traceback or "") or not (task or ENVELOPE in dead.args):
            return
        if commits.has_succeeded(dead.run):
            return
        try:
            message = messages.unpack(dead.args, ctx.meta, celery.conf.accept_content)
        except Exception:  # noqa: BLE001 - the task could not read it either
            if not messages.checksum(dead.args).items() <= ctx.meta.items():
                return
            message = messages.Message([], {}, {}, messages.headers_of(dead.args))
            message.properties = messages.headers_of(dead.args, "properties")
        report_outcomes.failed(celery, task, delivery.request_of(celery, task, message, dead.run, dead.queue), dead)

    @app.handler(name=REVOKED, queue=queue, retry=_REPORTS)
    def revoked(ctx: Context, arguments: dict[str, Any], reason: str) -> None:
        message = messages.unpack(arguments, ctx.meta, celery.conf.accept_content)
        report_outcomes.revoked(celery, delivery.request_of(celery, None, message), reason)

    @app.handler(name=SUCCEEDED, queue=queue, retry=_REPORTS)
    def succeeded(ctx: Context, task: str, sealed: dict[str, Any]) -> None:
        commits.store_result(celery, task, sealed, ctx.meta)

    @app.handler(name=FIND_CANCELS, queue=queue, retry=Retry(attempts=1))
    def find_cancels(ctx: Context) -> int:
        return report_outcomes.find_cancels(
            ctx, {name for name, h in app.handlers.items() if hasattr(h, "task")}, app.queues
        )

    for handler in app.handlers.values():
        handler.hosted, handler.thread_hook = True, _fresh_connections
    if celery.conf.result_backend:
        app.schedule(_cancels_name(app), find_cancels.call(), every(CANCEL_SECONDS, overlap="skip"))
        app.schedules[_cancels_name(app)].built_in = app.schedules[_cancels_name(app)].of_host = True


def _cancels_name(app: App) -> str:
    return name_of(f"{app.name}-find-cancels")


@contextmanager
def _fresh_connections() -> Iterator[None]:
    """Closes Django's old connections after a reporting handler. Celery itself does that only around tasks."""
    django = None if default.sandbox_of(None) else sys.modules.get("django.db")
    try:
        yield
    finally:
        if django and sys.modules["django.conf"].settings.configured:
            django.close_old_connections()


def apply_schedules(celery: Any, *, everything: bool = False) -> None:
    """Stores the schedule that searches for cancels, when a worker starts. Only `rota apply` stores beat's entries.

    everything: store the entries, too, because a sandbox has no beat.
    """
    app = whole = app_of(celery)
    if not everything:
        app = App(whole.name)
        app.schedules = {name: each for name, each in whole.schedules.items() if name == _cancels_name(app)}
    if celery.conf.broker_transport_options.get("apply_schedules", True) and (app.schedules or app.apply_error):
        default.clients_of(None).blocking.apply(app, prune=everything)
