"""Lets the threads of a process store their tasks in one commit. They share one connection, so each would wait for the commits of all others."""

from __future__ import annotations

import threading
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING

from rota.sched.base.errors import Refused, UsageError
from rota.sched.client import default, plans
from rota.sched.store.shared_links import SHARE_SECONDS, PerProcess

if TYPE_CHECKING:
    from rota.sched.model.job import NewJob


class _Line:
    """The jobs that wait for a commit. Each has a list that gets an item once the job is stored."""

    def __init__(self) -> None:
        self.waiting: deque[tuple[NewJob, list[bool]]] = deque()
        self.busy = False
        self.ended = threading.Condition()


_lines = PerProcess(_Line)


def store(job: NewJob) -> bool:
    """Stores a job that has a key, with those that other threads bring meanwhile.

    After False, the job may or may not be stored. The caller then submits it alone, and so gets its own error.
    """
    line, stored = _lines.get(), list[bool]()
    with line.ended:
        line.waiting.append(entry := (job, stored))
        if not line.ended.wait_for(
            lambda: stored or not line.busy, SHARE_SECONDS
        ):  # a commit may wait for a user's lock
            with suppress(ValueError):
                line.waiting.remove(entry)
            return False
        if stored or entry not in line.waiting:
            return bool(stored)
        batch, line.waiting, line.busy = line.waiting, deque(), True
    try:
        client = default.clients_of(None).blocking
        with suppress(Refused, UsageError):  # it may be about the job of another thread
            client._do(plans.submitting(client.store, [job for job, _ in batch], None))  # noqa: SLF001 - each job has its thread's trace
            for _, each in batch:
                each.append(True)
    finally:
        with line.ended:
            line.busy = False
            line.ended.notify_all()
    return bool(stored)
