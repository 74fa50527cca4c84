"""A backend for `django.tasks`, in Django 6 and in the backport `django-tasks`.

TASKS = {"default": {"BACKEND": "rota.contrib.django.backend.RotaBackend"}}
"""

import logging
import re
from collections.abc import Mapping
from functools import cache, lru_cache
from typing import Any

from django.core import checks
from rota.contrib.django import config, installed_modules, submitting, task_results
from rota.contrib.django.import_tasks_package import (
    BaseTaskBackend,
    InvalidTask,
    TaskResultDoesNotExist,
    backends,
    base,
    exceptions,
    send,
)
from rota.sched.apps.load_app import find_app
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
from rota.sched.base.sizes import refuse_far_too_large
from rota.sched.model.retry_and_policy import Retry, positive
from rota.sched.timing.schedule import Once, at
lazy from rota.sched.apps.app import App

log = logging.getLogger("rota.django")

_OPTIONS = ("ATTEMPTS", "TIMEOUT", "ISOLATE")
_JOB_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
"""`get_result` requires a full job id. A visitor could guess a name or a job key."""


class RotaBackend(BaseTaskBackend):  # type: ignore[misc]  # Django has no types
    """Stores tasks as jobs, in Django's transaction. `manage.py rota worker` runs them."""

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._given_queues = params.get("QUEUES")

    @property
    def handler_options(self) -> dict[str, Any]:
        """The backend's OPTIONS, as options of a Rota handler.

        As in Django's own backends, a task has one attempt by default.
        """
        try:
            if not isinstance(self.options, Mapping):
                raise UsageError(f'it is {self.options!r}: give a dict, such as {{"ATTEMPTS": 3}}')  # noqa: TRY301
            for name in self.options:
                if name not in _OPTIONS:
                    raise UsageError(f"{name!r} is unknown: use {', '.join(_OPTIONS)}")  # noqa: TRY301
            isolate = self.options.get("ISOLATE")
            if isolate not in (None, "process"):
                raise UsageError(f'ISOLATE is {isolate!r}: give "process", or leave it out')  # noqa: TRY301
            retry, timeout = Retry(attempts=self.options.get("ATTEMPTS", 1)), self.options.get("TIMEOUT")
            return {"retry": retry, "timeout": positive(timeout, "TIMEOUT"), "isolate": isolate}
        except UsageError as error:
            raise UsageError(f'TASKS["{self.alias}"]["OPTIONS"]: {error}') from None

    def check(self, **_options: Any) -> list[Any]:
        try:
            _ = self.handler_options
            if isinstance(self._given_queues, str):  # Django takes each letter for a queue
                raise UsageError(f'TASKS["{self.alias}"]["QUEUES"] is {self._given_queues!r}: give a list of names')  # noqa: TRY301
            for queue in self.queues:
                check_name(queue, f'in TASKS["{self.alias}"]["QUEUES"], the queue')
        except UsageError as error:
            return [checks.Error(str(error), id="rota.E001")]
        return []

    def validate_task(self, task: Any) -> None:
        """Validates and registers a task.

        Django calls this for each task that it creates, so workers find their tasks here.
        """
        try:
            super().validate_task(task)
        except exceptions.TaskException as error:
            raise InvalidTask(*error.args) from None
        try:
            check_name(task.queue_name, "queue")
            task_results.priority_of(task)
            task_results.remember(task)
        except (UsageError, ValueError) as error:
            raise InvalidTask(f"Rota cannot run task {task.module_path}: {error}") from None

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Stores the task. If Rota's store is Django's database, the task exists only once the transaction commits."""
        self.validate_task(task)
        refuse_far_too_large([args, kwargs], objects=False)  # before Django spends time on copying them
        result = base.TaskResult(
            task=task,
            id="",
            status=base.TaskResultStatus.READY,
            enqueued_at=task_results.local(submitting.now()),
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )
        when = Once() if task.run_after is None else at(task_results.aware(task.run_after))
        call = task_results.call_of(result, self._queue_of(task)).of(_app(config.values().get("APP")), None)
        options = self._job_options(task)
        if task_results.has_priority(task):
            options["priority"] = task_results.priority_of(task)
        task_results.change(result, id=submitting.enqueue(call, when, options).id)
        send("task_enqueued", type(self), result)
        return result

    def _queue_of(self, task: Any) -> str:
        """Returns the queue for a task's job.

        With empty QUEUES, Django accepts any name in `using(queue_name=...)`. If no worker serves that queue, the job
        goes to the queue that the task declares.
        """
        name, queue = task_results.remember(task), str(task.queue_name)
        if self.queues or queue in {each.queue_name for each in task_results.KNOWN.values()}:
            return queue
        row = submitting.read(lambda store: store.handlers([name])).get(name)
        if row is not None and queue in row.queues:
            return queue
        own = str(task_results.KNOWN[name].queue_name)
        _warn_unserved(queue, own, self.alias)
        return own

    def _job_options(self, task: Any) -> Any:
        """Returns the job options that are needed if `using(backend=...)` has moved a task to this backend.

        The task's handler has the OPTIONS of the backend that declares the task, so the job has to override them.
        """
        declared = backends[task_results.KNOWN[task_results.remember(task)].backend]
        own = self.handler_options
        other = declared.handler_options if isinstance(declared, RotaBackend) else {**own, "retry": None}
        if own["isolate"] != other["isolate"] or (other["timeout"] and not own["timeout"]):
            raise InvalidTask(
                f"task {task.module_path} has the ISOLATE and TIMEOUT of backend {declared.alias!r}, which {self.alias!r} cannot "
                f"replace: declare it with @task(backend={self.alias!r})"
            )
        return {} if own == other else {"retry": {"attempts": own["retry"].attempts}, "timeout": own["timeout"]}

    def get_result(self, result_id: str) -> Any:
        """Reads a task from the store, for as long as its history is kept."""
        job_id = str(result_id)
        row = submitting.read(lambda store: task_results.find(store, job_id)) if _JOB_ID.fullmatch(job_id) else None
        if row is None:
            raise TaskResultDoesNotExist(result_id)
        if row["handler"] not in task_results.KNOWN:
            installed_modules.import_modules()
        if row["handler"] not in task_results.KNOWN:
            raise TaskResultDoesNotExist(
                f"{result_id} is a job of {row['handler']}, but this process has imported no such task"
            )
        return task_results.result_of(task_results.KNOWN[row["handler"]], row, self.alias)


@lru_cache(maxsize=100)
def _warn_unserved(queue: str, own: str, alias: str) -> None:
    text = 'no worker serves the queue %r, so its tasks run in %r: list it in TASKS["%s"]["QUEUES"], or start a worker with --queue'
    log.warning(text, queue, own, alias)


@cache
def _app(reference: str | None) -> App | None:
    """Returns the app whose submit hooks apply to tasks, or None.

    A failed import is only logged, because a program that only submits may lack the packages that the app's module
    needs.
    """
    try:
        return find_app(reference) if reference else None
    except UsageError as error:
        log.warning('tasks are enqueued without the hooks of ROTA["APP"]: %s', error)
        return None
