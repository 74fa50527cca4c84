"""Lets the threads of a process store their tasks in one commit. They share one connection, so each would wait for the commits of all others.

One sender at a time leads: it stores its own job, and those of others that wait. It takes only half of all senders, so that the rest
can prepare their next tasks while the store waits for its disk.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from dataclasses import dataclass, field
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING

from rota.sched.base.errors import Conflict, UsageError
from rota.sched.client import default, plans
from rota.sched.store.shared_links import PerProcess

if TYPE_CHECKING:
    from rota.sched.model.job import NewJob

WAIT_SECONDS = 2.0
"""After this time, a sender goes on without its leader. It has to exceed a busy turn, or all go alone, and make the next turn longer still."""


@dataclass(eq=False, slots=True)
class _Sender:
    job: NewJob
    stored: bool = False
    woken: SimpleQueue[None] = field(default_factory=SimpleQueue)


class _Line:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.waiting: list[_Sender] = []
        self.leader: _Sender | None = None
        self.served = 0
        """The number of senders in the last commit."""


_lines = PerProcess(_Line)


def store(job: NewJob) -> bool:
    """Stores a job that has a key, with those that other threads bring meanwhile.

    After False, the job may or may not be stored. The caller then submits it alone, and so gets its own error.
    """
    line, me = _lines.get(), _Sender(job)
    with line.lock:
        line.waiting.append(me)
        leader = line.leader = line.leader or me
    if leader is not me:
        with suppress(Empty):  # a commit may wait for a user's lock, or a signal may have ended the leader
            me.woken.get(timeout=WAIT_SECONDS)
    with line.lock:
        if me not in line.waiting:
            return me.stored
        line.waiting.remove(me)
        half = (len(line.waiting) + line.served) // 2
        others, line.waiting, line.leader = line.waiting[:half], line.waiting[half:], me
    try:
        client = default.clients_of(None).blocking
        with suppress(Conflict, UsageError):  # it may be about the job of another thread
            client._do(plans.submitting(client.store, [each.job for each in (me, *others)]))  # noqa: SLF001 - each job has its thread's trace
            for each in (me, *others):
                each.stored = True
    finally:
        with line.lock:
            if line.leader is me:
                line.leader, line.served = next(iter(line.waiting), None), 1 + len(others)
                others.insert(0, line.leader or me)
            for each in others:
                each.woken.put(None)
    return me.stored
