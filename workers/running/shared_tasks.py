"""Notices a task that one run has started, but that serves others too, so that its lines go to no run's log.

Such a task is usually a consumer that starts at its first use. It has the context of the run that has started it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from contextvars import ContextVar
from functools import cache
from typing import TYPE_CHECKING, Any

from rota.sched.handlers.context import CURRENT
from rota.workers.runtime.left_tasks import variables_of
from rota.workers.runtime.left_threads import around
from rota.workers.runtime.started_threads import OF_APP, is_called_by_app

if TYPE_CHECKING:
    from collections.abc import Callable

SERVES_OTHERS: ContextVar[bool] = ContextVar("serves others", default=False)
_MOST_RUNS = 10_000
"""The most runs whose items a queue counts."""


def _run() -> object:
    return (attempt := getattr(CURRENT.get(), "_whole", None)) and (id(attempt), attempt.began)


def _put(put: Callable[..., None], queue: asyncio.Queue[Any], item: object) -> None:
    """A run that has taken an item before only gives it back, as to a pool of connections."""
    put(queue, item)
    if run := _run():
        if (taken := vars(queue).get("rota_taken", {})).get(run):
            taken[run] -= 1
        else:
            vars(queue).setdefault("rota_feeders", {})[id(item)] = run


def _get(get: Callable[..., object], queue: asyncio.Queue[Any]) -> object:
    feeder = vars(queue).get("rota_feeders", {}).pop(id(item := get(queue)), None)
    if run := _run():
        if len(taken := vars(queue).setdefault("rota_taken", Counter())) > _MOST_RUNS:
            taken.clear()
        taken[run] += 1
        if feeder and feeder not in taken:
            with suppress(RuntimeError):  # the caller is no task
                _note_reader(asyncio.current_task())
    return item


def _note_reader(task: Any) -> None:
    """`wait_for` may read in a task of its own, so this also marks the tasks that have created it, up to the handler's."""
    if (
        task
        and task in OF_APP
        and (is_called_by_app() or getattr(task.get_coro(), "cr_code", None) is asyncio.Queue.get.__code__)
    ):
        SERVES_OTHERS.set(True)
        while (creator := OF_APP[task]) and (task := creator()) and OF_APP.get(task):
            variables_of(task).run(SERVES_OTHERS.set, True)


@cache
def watch_queues() -> None:
    around(asyncio.Queue, "put_nowait", _put)
    around(asyncio.Queue, "get_nowait", _get)
