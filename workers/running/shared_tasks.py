"""Notices a task that one run has started, but that serves others too, so that its lines go to no run's log.

Such a task is usually a consumer that starts at its first use. It has the context of the run that has started it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from contextvars import ContextVar
from functools import cache
from typing import Any

from rota.sched.handlers.context import CURRENT
from rota.workers.runtime.left_tasks import variables_of
from rota.workers.runtime.left_threads import wrap
from rota.workers.runtime.started_threads import OF_APP, is_called_by_app

SERVES_OTHERS: ContextVar[bool] = ContextVar("serves others", default=False)
_MOST_RUNS = 10_000
"""The most runs whose items a queue counts."""


def _run() -> object:
    return (attempt := getattr(CURRENT.get(), "_whole", None)) and (id(attempt), attempt.began)


def _after_put(_: object, queue: asyncio.Queue[Any]) -> None:
    """A run that has taken an item before only gives it back, as to a pool of connections."""
    if run := _run():
        taken = vars(queue).get("rota_taken", {})
        if taken.get(run):
            taken[run] -= 1
        elif len(feeders := vars(queue).setdefault("rota_feeders", set())) < 2:
            feeders.add(run)


def _after_get(_: object, queue: asyncio.Queue[Any]) -> None:
    if not (run := _run()):
        return
    if len(taken := vars(queue).setdefault("rota_taken", Counter())) > _MOST_RUNS:
        taken = vars(queue)["rota_taken"] = +taken if len(+taken) < _MOST_RUNS / 2 else Counter()
    taken[run] += 1
    (feeders := vars(queue).get("rota_feeders", set())).discard(run)
    with suppress(RuntimeError):  # the caller is no task
        if feeders and (task := asyncio.current_task()) and task in OF_APP:
            _note_reader(task)


def _note_reader(task: asyncio.Task[Any]) -> None:
    """`wait_for(queue.get())` may read in a task of its own. The reader is then the task that has created that one."""
    if getattr(task.get_coro(), "cr_code", None) is not asyncio.Queue.get.__code__:
        SERVES_OTHERS.set(SERVES_OTHERS.get() or is_called_by_app())
    elif (creator := OF_APP[task]) and (reader := creator()) and reader in OF_APP:
        variables_of(reader).run(SERVES_OTHERS.set, True)


@cache
def watch_queues() -> None:
    wrap(asyncio.Queue, "put_nowait", _after_put)
    wrap(asyncio.Queue, "get_nowait", _after_get)
