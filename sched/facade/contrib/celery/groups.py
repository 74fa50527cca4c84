"""Stores the tasks of a group, or of a chord's header, in batches. Celery publishes them one by one, and a transport cannot see the last.

Only a group that was given a list has batches. A generator may wait for the tasks that it has yielded, or end a transaction between them.
"""

from __future__ import annotations

import time
from contextvars import ContextVar
from functools import wraps
from typing import TYPE_CHECKING, Any

from celery import group
from kombu.exceptions import OperationalError
from rota.contrib.celery import sending
from rota.sched.base.errors import Unreachable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

BATCH_SECONDS = 0.2
"""The time for which a group collects messages. It bounds their delay, and their memory, too."""


class _Batch:
    def __init__(self) -> None:
        self.messages: list[sending.Sent] = []
        self.until = time.monotonic() + BATCH_SECONDS
        self.transaction = sending.transaction()
        """A signal's receiver or a task's own `apply_async` may open another, which has to get only its own messages."""

    def until_last(self, tasks: Iterable[Any]) -> Iterator[Any]:
        """Celery reads one task ahead. So the last publish stores the batch, and Celery's `retry_policy` holds for it."""
        yield from tasks
        self.until = 0

    def store(self, *more: sending.Sent) -> None:
        messages, self.messages = self.messages, []
        token = _BATCH.set(None)  # an eager sandbox runs the tasks meanwhile
        try:
            sending.send(*messages, *more)
        except Unreachable:  # kombu may repeat the publish of `more`
            self.messages = messages
            raise
        finally:
            _BATCH.reset(token)
        self.until = self.until and time.monotonic() + BATCH_SECONDS


_BATCH: ContextVar[_Batch | None] = ContextVar("group", default=None)


def send(sent: sending.Sent) -> None:
    """Sends a message, or keeps it for the batch of the group that is being sent."""
    if (batch := _BATCH.get()) is None or batch.transaction != sending.transaction():
        sending.send(sent)
    elif time.monotonic() < batch.until:
        batch.messages.append(sent)
    else:
        batch.store(sent)


_one_by_one = group._apply_tasks  # noqa: SLF001 - see docs/reference/private-parts.md


@wraps(_one_by_one)
def _in_batches(self: Any, tasks: Iterable[Any], *args: Any, **options: Any) -> list[Any]:
    batch = _Batch()
    token = _BATCH.set(batch if type(self.tasks) in {list, tuple} else None)
    try:
        return list(_one_by_one(self, batch.until_last(tasks), *args, **options))
    except OperationalError:  # Celery has given the store up
        batch.messages.clear()
        raise
    finally:
        _BATCH.reset(token)
        batch.until = 0  # a receiver may have copied the context variables
        batch.store()  # as on Celery, the tasks before a faulty one are sent


group._apply_tasks = _in_batches  # noqa: SLF001 - as above
