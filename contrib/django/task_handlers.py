"""Runs the tasks of `django.tasks` in a worker. Each task has a handler, and runs in a thread even if it is async."""

import traceback
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import ModuleType
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone
from rota.contrib.django import task_results
from rota.contrib.django.backend import RotaBackend
from rota.contrib.django.import_tasks_package import TASK_CLASSES, backends, base, normalize_json, send
from rota.sched.base.errors import Superseded
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.retry_and_policy import Retry
from rota.workers.attempts import results
from rota.workers.attempts.judge_attempt import DETAILS
from rota.workers.execution.adapters import AdaptedRun
lazy from rota.sched.apps.app import App
lazy from rota.workers.execution.context import RunContext


def register(app: App, modules: Iterable[ModuleType]) -> None:
    """Gives an app a handler for each task that is imported, and makes its workers serve the QUEUES of the backends."""
    for module in modules:  # `using(backend=...)` can send another backend's task to Rota
        for value in list(vars(module).values()):
            if issubclass(type(value), TASK_CLASSES):  # `isinstance` would evaluate Django's lazy objects
                task_results.remember(value)
    own = _own_backends()
    for name, task in task_results.KNOWN.items() if own else ():
        if not hasattr(app.handlers.get(name), "runs_task"):
            backend = own.get(task.backend) or next(iter(own.values()))
            queue = task.queue_name if task.backend in own else None
            priority = (task.priority > 0 and task_results.priority_of(task)) or None
            app.handler(name=name, queue=queue, priority=priority, **backend.handler_options)(
                _handler(name, backend.alias)
            )
    served = {app.name, *(handler.queue for handler in app.handlers.values())}
    # With empty QUEUES, serve the queue of every task.
    of_tasks = {task.queue_name for task in task_results.KNOWN.values()}
    for queue in sorted({queue for backend in own.values() for queue in backend.queues or of_tasks} - served):
        app.handler(name=f"queue-{queue}"[:100], queue=queue, retry=Retry(attempts=1))(_declare_queue)


def _own_backends() -> dict[str, RotaBackend]:
    found = {}
    for alias in backends:
        with suppress(ImproperlyConfigured):  # Django reports it when code uses that backend
            found[alias] = backends[alias]
    return {alias: backend for alias, backend in found.items() if isinstance(backend, RotaBackend)}


def _declare_queue() -> None:
    """A placeholder handler that makes workers serve a queue.

    They serve only the queues of their handlers, but `using(queue_name=...)` can choose a queue that no task declares.
    """


def _handler(name: str, alias: str) -> Callable[..., Any]:
    def run_task(ctx: Any, args: Any = (), kwargs: Any = None, task: Any = None) -> Any:  # noqa: ARG001 - read from the row
        return _run(ctx, task_results.KNOWN[name], alias)

    run_task.runs_task = True  # type: ignore[attr-defined]
    return run_task


def _run(ctx: RunContext, task: Any, alias: str) -> Any:
    run = AdaptedRun(ctx)
    key = run.attempt.run.key
    row = run.request(task_results.find(run.pools.store, ctx.job_id, ("run",), key.scheduled_for))
    if row is None or row["fence"] != ctx.fence:
        raise Superseded(f"run {key} was taken from attempt {ctx.attempt}")
    result = task_results.result_of(task, row, alias)
    sender = type(backends[result.backend if result.backend in backends else alias])
    try:
        send("task_started", sender, result)
        context = [base.TaskContext(task_result=result)] if task.takes_context else []
        value = _call(run, task, *context, *result.args, **result.kwargs)
    except BaseException as error:
        cause = error.__cause__ if isinstance(error, _UnstorableError) else error
        path = f"{type(cause).__module__}.{type(cause).__qualname__}"
        vars(error)[DETAILS] = {"class": path, "worker": str(row["owner"]), "begun_at": row["begun_at"]}
        if run.ends_run(error):
            trace = "".join(traceback.format_exception(error))
            result.errors.append(base.TaskError(exception_class_path=path, traceback=trace))
            _finish(sender, result, base.TaskResultStatus.FAILED)  # inside `except`, where receivers find the error
        raise
    task_results.change(result, _return_value=value)
    _finish(sender, result, base.TaskResultStatus.SUCCESSFUL)
    return value


def _call(run: AdaptedRun, task: Any, /, *args: Any, **kwargs: Any) -> Any:
    try:
        return _storable(run, task.call(*args, **kwargs))
    except BaseException as error:
        run.roll_back(error)  # before the receivers, whose writes may use the same connection
        raise


class _UnstorableError(NoRetry):
    """The task's return value cannot be stored.

    A retry would only repeat the work and return the same kind of value.
    """


def _storable(run: AdaptedRun, value: Any) -> Any:
    try:
        value = value if results.far_too_large(value) else normalize_json(value)
        results.stored(run.attempt.handler.returns, value)
    except NoRetry as error:
        raise _UnstorableError(str(error)) from ValueError(str(error))  # Django's users know that class
    except (TypeError, ValueError, RecursionError) as error:
        raise _UnstorableError(f"the task has returned a value that cannot be stored: {error}") from error
    return value


def _finish(sender: type, result: Any, status: Any) -> None:
    """Sets the task's final status, and sends `task_finished`.

    Django logs a receiver's error, which cannot change the outcome.
    """
    task_results.change(result, status=status, finished_at=timezone.now())
    send("task_finished", sender, result, robust=True)
