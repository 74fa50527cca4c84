"""Notices a task that one run has started, but that serves others too, so that its lines go to no run's log.

Such a task is usually a consumer that starts at its first use. It has the context of the run that has started it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from contextvars import ContextVar
from functools import cache
from typing import Any

from rota.sched.handlers.context import CURRENT
from rota.workers.runtime.left_threads import wrap
from rota.workers.runtime.started_threads import OF_APP, is_called_by_app

SERVES_OTHERS: ContextVar[bool] = ContextVar("serves others", default=False)


def _run() -> object:
    return (attempt := getattr(CURRENT.get(), "_whole", None)) and (id(attempt), attempt.began)


def _after_put(_: object, queue: asyncio.Queue[Any]) -> None:
    if (run := _run()) and len(feeders := vars(queue).setdefault("rota_feeders", set())) < 2:
        feeders.add(run)


def _after_get(_: object, queue: asyncio.Queue[Any]) -> None:
    if (feeders := vars(queue).get("rota_feeders")) and (run := _run()) and feeders != {run} and is_called_by_app():
        with suppress(RuntimeError):  # the caller is no task
            if asyncio.current_task() in OF_APP:
                SERVES_OTHERS.set(True)


@cache
def watch_queues() -> None:
    wrap(asyncio.Queue, "put_nowait", _after_put)
    wrap(asyncio.Queue, "get_nowait", _after_get)
