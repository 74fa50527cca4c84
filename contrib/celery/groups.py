"""Stores the tasks of a Celery group, or of a chord's header, in batches.

Celery publishes the tasks one by one, and a transport cannot see which is the last. So this module wraps the method
that sends a group.

Only a group that was given a list or a tuple is batched. A generator may wait for the tasks that it has yielded, or end
a transaction between them.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from typing import Any

from kombu.exceptions import OperationalError
from rota.contrib.celery import sending
from rota.sched.base.errors import Unreachable
from rota.sched.base.replacements import replace

BATCH_SECONDS = 0.2
"""The longest time that a batch collects messages. This limits both their delay and the memory that they use."""


class _Batch:
    def __init__(self) -> None:
        self.messages: list[sending.Sent] = []
        self.until = time.monotonic() + BATCH_SECONDS
        self.transaction = sending.transaction()
        """The transaction in which the group is sent.

        A signal receiver or a custom `apply_async` may open another transaction, which must get only the messages that
        are sent inside it.
        """

    def until_last(self, tasks: Iterable[Any]) -> Iterator[Any]:
        """Yields the tasks, and then makes the next publish store the batch.

        Celery reads one task ahead, so that publish is the group's last one, and Celery's `retry_policy` applies to
        storing the batch.
        """
        yield from tasks
        self.until = 0

    def store(self, *more: sending.Sent) -> None:
        messages, self.messages = self.messages, []
        try:
            with _BATCH.set(None):  # a test sandbox may run the tasks now. Their messages must not join this batch
                sending.send(*messages, *more)
        except Unreachable:  # kombu may repeat the publish of `more`
            self.messages = messages
            raise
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


def _in_batches(
    one_by_one: Callable[..., Any], self: Any, tasks: Iterable[Any], *args: Any, **options: Any
) -> list[Any]:
    batch = _Batch()
    try:
        with _BATCH.set(batch if type(self.tasks) in {list, tuple} else None):
            return list(one_by_one(self, batch.until_last(tasks), *args, **options))
    except OperationalError:  # Celery has run out of retries
        batch.messages.clear()
        raise
    finally:
        batch.until = 0  # a signal receiver may have copied the context, and must not add to this batch later
        batch.store()  # as with any broker, the tasks before a faulty one are sent


replace("celery.canvas:group._apply_tasks", _in_batches)
