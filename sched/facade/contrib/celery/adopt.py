"""Makes an app of Rota from an app of Celery: a handler for each task, and a schedule for each entry of beat."""

from __future__ import annotations

import inspect
import logging
import os
import sys
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any

from celery.app.task import Context as Request
from celery.utils.time import rate
from rota.contrib.celery import beat, commits, ends, lifecycle, messages, running
from rota.contrib.celery.messages import name_of
from rota.contrib.celery.sending import REVOKED
from rota.sched.apps.app import App
from rota.sched.base import private_parts
from rota.sched.base.errors import UsageError
from rota.sched.client import default
from rota.sched.handlers.context import Context  # noqa: TC002 - Rota reads the annotations of handlers
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.inheritance import ENVELOPE
from rota.sched.model.limits import Limit
from rota.sched.model.on_dead import DeadRun  # noqa: TC002 - as above
from rota.sched.model.policy import Retry
from rota.sched.timing.schedule import every
from rota.workers.running.isolated import CannotStart, ProcessDied

if TYPE_CHECKING:
    from collections.abc import Iterator


log = logging.getLogger("rota.celery")

ATTEMPTS = 1_000_000_000
"""Celery counts the retries."""
CANCEL_SECONDS = 30
"""The time between two looks for tasks that were cancelled in Rota."""
_OTHER_CODE = "If this worker has older code than others, or another project has the name of its app, run `rota apply` with the right code"
_REPORTS = Retry(attempts=20, cap="10m")
"""The result backend may be away for a while."""


@cache
def adopt(celery: Any) -> App:
    """Returns the app that runs the tasks of a Celery app. `rota worker proj.celery:app` calls this, and so can a test with a `Sandbox`.

    It imports the modules of the tasks. Raises UsageError for what Rota cannot run.
    """
    private_parts.check()
    load(celery)
    if "rpc" in str(celery.conf.result_backend).partition(":")[0]:
        raise UsageError(
            "the result backend rpc:// needs Celery's broker: use another one, such as db+postgresql:// or django-db, or none"
        )
    app = App(app_name(celery))
    if config := sys.modules.get("rota.contrib.django.config"):  # so `rota dev` does not open a store of its own
        app.store = lambda: config.store_url(config.store_alias())
    app.queues = {name_of(name) for name in celery.amqp.queues}
    app.defaults = _defaults(celery)
    tasks: dict[str, Any] = {}
    for name, task in sorted(celery.tasks.items(), key=lambda item: (item[0].startswith("celery."), item[0])):
        if (other := tasks.setdefault(name_of(name), task)) is not task:
            raise UsageError(f"the tasks {other.name} and {name} would both be the handler {name_of(name)}: rename one")
        _add_task(app, celery, task)
    _add_reports(app, celery, tasks)
    beat.declare(app, celery)

    @app.around_worker
    def signals() -> Iterator[None]:
        yield from lifecycle.around_worker(celery, lambda: _apply(app, celery))

    return app


def app_name(celery: Any) -> str:
    """Projects without a name differ in their queues. With one name, they would end each other's schedules."""
    return name_of(celery.main if celery.main not in {None, "__main__"} else celery.conf.task_default_queue)


def load(celery: Any) -> None:
    """Imports the modules of the tasks, as Celery's worker does."""
    celery.set_current()
    celery.set_default()
    celery.loader.import_default_modules()
    celery.finalize(auto=True)


def _defaults(celery: Any) -> dict[str, object]:
    conf = celery.conf
    kilobytes = conf.worker_max_memory_per_child
    given = int(conf.worker_concurrency) if str(conf.worker_concurrency).isdecimal() else None  # it may be "auto"
    return {
        "concurrency": 1 if conf.worker_pool == "solo" else given or os.cpu_count() or 2,
        "max_runs": conf.worker_max_tasks_per_child or 0,
        "max_memory": max(10_000_000, 1024 * kilobytes) if kilobytes else 0,
    }


def queue_of(celery: Any, task: Any) -> str:
    """The queue to which a task goes without options."""
    options = {name: value for name in ("queue", "exchange", "routing_key") if (value := getattr(task, name, None))}
    with suppress(Exception):  # a router of the project may need the arguments
        return name_of(celery.amqp.router.route(options, task.name, (), {}, task)["queue"].name)
    return name_of(celery.conf.task_default_queue)


def limit_of(task: Any) -> Limit | None:
    """The task's `rota_limit`, or else its `rate_limit` for all workers together."""
    if (limit := getattr(task, "rota_limit", None)) is not None:
        return limit  # type: ignore[no-any-return]  # the handler checks it
    if task.app.conf.worker_disable_rate_limits or not (per_second := rate(task.rate_limit)):
        return None
    return Limit(name_of(task.name), rate=per_second)


def _add_task(app: App, celery: Any, task: Any) -> None:
    limit, processes = limit_of(task), lifecycle.uses_processes(celery)
    key = None if getattr(limit, "key", None) == "tenant" else getattr(limit, "key", None)
    runner = running.Runner(task, key)

    def run(ctx: Context, /, **arguments: Any) -> Any:
        return runner.run(ctx, arguments)

    if key is not None:
        run.__signature__ = _with_key(inspect.signature(run), task, str(key))  # type: ignore[attr-defined]
    run.__doc__ = task.__doc__
    builtin = task.name.startswith("celery.")  # these only send other tasks, and a chord would hang without them
    repeats_crash = builtin or (task.acks_late and task.reject_on_worker_lost)
    handler = app.handler(
        name=name_of(task.name),
        queue=queue_of(celery, task),
        retry=Retry(attempts=ATTEMPTS, base=1, cap=60, on=(CannotStart, ProcessDied) if repeats_crash else CannotStart),
        timeout=(processes and task.time_limit) or None,
        isolate="process" if processes else None,
        limit=limit,
    )(run)
    handler.repeatable = bool(builtin or task.acks_late)


def _with_key(signature: inspect.Signature, task: Any, key: str) -> inspect.Signature:
    """Shows the argument by which a limit counts, with its default. If the task lacks it, the handler says so."""
    own = inspect.signature(task.run).parameters
    if key not in own and not any(each.kind is each.VAR_KEYWORD for each in own.values()):
        return signature
    given = own[key].default if key in own and own[key].default is not inspect.Parameter.empty else None
    ctx, more = signature.parameters.values()
    return signature.replace(
        parameters=[ctx, inspect.Parameter(key, inspect.Parameter.KEYWORD_ONLY, default=given), more]
    )


def _add_reports(app: App, celery: Any, tasks: dict[str, Any]) -> None:
    """Adds the handlers that tell Celery of the ends that it has not seen."""
    how: Any = {"queue": name_of(celery.conf.task_default_queue), "retry": _REPORTS}
    how["isolate"] = "process" if lifecycle.uses_processes(celery) else None  # they call the project's hooks

    @app.on_dead
    @app.handler(name="celery-failed", **how)
    def failed(ctx: Context, dead: DeadRun) -> None:
        task = tasks.get(dead.handler)
        if ends.REPORTED in (dead.traceback or "") or not (task or ENVELOPE in dead.args):
            return
        if commits.has_succeeded(dead.run):
            return
        try:
            message = messages.unpack(dead.args, ctx.meta, celery.conf.accept_content)
        except NoRetry:  # the task could not read it either
            if not messages.checksum(dead.args).items() <= ctx.meta.items():
                return
            message = messages.Message([], {}, headers=messages.headers_of(dead.args))
        request = running.request_of(task, message, dead.run, dead.queue) if task else message.headers | message.embed
        ends.failed(celery, task, Request(request), dead)

    @app.handler(name=REVOKED, **how)
    def revoked(ctx: Context, arguments: dict[str, Any], reason: str) -> None:
        message = messages.unpack(arguments, ctx.meta, celery.conf.accept_content)
        fields = {**message.headers, **message.embed, "args": message.args, "kwargs": message.kwargs}
        ends.revoked(celery, Request(fields), reason)

    @app.handler(name=commits.SUCCEEDED, **how)
    def succeeded(ctx: Context, task: str, sealed: dict[str, Any]) -> None:
        commits.store_result(celery, task, sealed, ctx.meta)

    if celery.conf.result_backend:

        @app.handler(name="celery-find-cancels", queue=how["queue"], retry=Retry(attempts=1))
        def find_cancels(ctx: Context) -> int:
            return ends.find_cancels(ctx, set(tasks), app.queues)

        app.schedule(name_of(f"{app.name}-find-cancels"), find_cancels.call(), every(CANCEL_SECONDS, overlap="skip"))


def _apply(app: App, celery: Any) -> None:
    """Stores the schedules, as beat reads its own at each start."""
    if celery.conf.broker_transport_options.get("apply_schedules", True):
        for each in default.clients_of(None).blocking.apply(app, prune=True):
            if each.what in {"changed", "removed"}:
                log.warning("schedule %s: %s. %s", each.name, each.what, _OTHER_CODE)
            else:
                log.info("schedule %s: %s", each.name, each.what)
