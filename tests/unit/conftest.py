"""Fakes of the store and the broker, for tests of the logic between them."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import TYPE_CHECKING

from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.broker.work import WorkItem
from rota.sched.model.attempts import Begun
from rota.workers.attempts.attempt import Attempt, DeliveredRun

if TYPE_CHECKING:
    from rota.sched.broker.messages import Publish

TICK = "2026-01-01T00:00:00.000000Z"


class AnyStore:
    """A store whose transactions are tuples of their names and arguments."""

    def __getattr__(self, name):
        return lambda *args, **options: (name, args)


class ScriptedConnection:
    """Answers each transaction by its name, or raises the answer if it is an exception. `sent` lists the names."""

    def __init__(self, **answers):
        self.answers = answers
        self.sent = []

    async def run(self, txn):
        name, args = txn
        self.sent.append(name)
        answer = self.answers[name]
        if isinstance(answer, BaseException):
            raise answer
        return answer(*args) if callable(answer) else answer


class SilentPublisher:
    """Accepts messages. The test decides their outcome."""

    up, blocked, foreign, login = True, False, None, "rota"

    def __init__(self):
        self.published = []
        self._callbacks = []

    def publish(self, message, outcome):
        self.published.append(message)
        self._callbacks.append(outcome)

    async def declare_work_queue(self, queue):
        await asyncio.sleep(0)

    def answer(self, outcome: Publish):
        """Reports this outcome for every message that has none yet."""
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback(outcome)


class RecordingConsumer:
    """Records how deliveries were settled."""

    epoch = 1

    def __init__(self):
        self.settled = []

    def ack(self, delivery):
        self.settled.append("ack")

    def nack(self, delivery):
        self.settled.append("nack")

    def reject(self, delivery):
        self.settled.append("reject")


def a_begun_run(key=None, fence=2, attempt=1, losses=0, **more):
    """A run as the store returns it to a worker."""
    return Begun(key or RunKey(new_job_id(), TICK), fence, "work", "{}", None, attempt, losses, 0, 0.0, 0.0, **more)


def a_delivered_attempt(**more):
    """An attempt that began long ago, and whose message is not settled yet."""
    run, long_ago = a_begun_run(**more), -3600.0  # the monotonic clock starts at 0 when the machine boots
    job = DeliveredRun(SimpleNamespace(epoch=1, tag=1), WorkItem(*run.key, 1), run.key, "mail", long_ago)
    unset = dict.fromkeys(("limit", "app", "on_cancel", "items"))
    handler = SimpleNamespace(name="work", hosted=False, schema={"additionalProperties": False}, **unset)
    return Attempt(job, run, handler, long_ago)
