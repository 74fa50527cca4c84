"""Group commit: lets the threads that share a client, or the tasks of an event loop, store jobs in one transaction.

Otherwise each sender would wait for the commits of all others. One sender at a time leads: it stores its own job, and
the jobs of waiting senders. The leader takes only about half of all senders, so that the other half can prepare their
next jobs while the store waits for its disk. Each sender gets the result or the error that it would have got alone.
"""

import threading
import time
from copy import copy
from dataclasses import dataclass, field
from typing import Any

from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.base.sizes import LARGE
from rota.sched.client.alarm import Alarm, Nap
from rota.sched.handlers.context import CURRENT
from rota.sched.store.common.submit import BATCH, all_or_none, submit_jobs
from rota.sched.store.shared_connections import SHARE_SECONDS, still_waiting
from rota.sched.timing.schedule import Once
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.model.job import JobRef, NewJob
lazy from rota.sched.store.protocol import Store


@dataclass(eq=False, slots=True)
class _Sender:
    """One call of `submit`.

    alarm: wakes the sender. Only a sender that has to wait gets one.
    served: the leader has tried to store this sender's job.
    answer: the result of that try. If it stays None, the sender stores its job in a transaction of its own.
    """

    job: NewJob
    alarm: Alarm = field(init=False, repr=False)
    served: bool = False
    answer: JobRef | RotaError | None = None


class SharedCommits:
    """The senders of one client in one process or event loop. `seconds` is the client's time limit."""

    def __init__(self, store: Store, seconds: float) -> None:
        self._store, self._seconds = store, seconds
        self._lock = threading.RLock()
        self._waiting: list[_Sender] = []
        self._leader: _Sender | None = None
        self._last_size = 0
        self._queues: set[str] = set()
        """The queues known to exist. A user's open transaction may be creating any other, and so have locked it."""

    def accepts(self, job: NewJob) -> bool:
        """Whether a job may share a commit, which it may only if it cannot block the other jobs.

        For example, a user's open transaction may have locked the job key. And a submit from a handler
        may have to wait for a free connection of its worker.
        """
        simple = isinstance(job.when, Once) and job.on_conflict == "refuse" and not job.needs and len(job.args) <= LARGE
        return simple and (job.plain or self._store.bounds_lock_waits) and not job.order_key and CURRENT.get() is None

    def first_try(self, job: NewJob) -> Plan[list[JobRef]]:
        """Tries once to store a job. After Unreachable, the caller repeats the submit alone."""
        me = _Sender(job)
        batch = yield from self._wait_to_lead(me)
        if batch:
            yield from self._lead(batch)
        else:
            deadline = time.monotonic() + self._seconds + 1
            while not me.served and (left := deadline - time.monotonic()) > 0:
                yield Nap(left, me.alarm)
        if not me.served:  # the leader is suspended, for example by a debugger
            raise _unknown(still_waiting())
        if isinstance(me.answer, RotaError):
            raise copy(me.answer) from me.answer.__cause__
        refs: list[JobRef] = [me.answer] if me.answer else (yield all_or_none(submit_jobs(self._store, [job])))
        return refs

    def _wait_to_lead(self, me: _Sender) -> Plan[list[_Sender]]:
        """Waits until this sender becomes the leader, and returns the senders whose jobs it has to store.

        The list is empty if another leader has taken this sender's job.
        """
        try:
            with self._lock:
                if self._leader is None:  # so no sender is waiting
                    self._leader = me
                    return [me]
                me.alarm = Alarm()
                self._waiting.append(me)
            yield Nap(SHARE_SECONDS, me.alarm)  # after this time, take over: the leader may be waiting for a lock
            with self._lock:
                if me not in self._waiting:
                    return []
                self._waiting.remove(me)
                half = min((len(self._waiting) + self._last_size) // 2, BATCH - 1)
                others, self._waiting, self._leader = self._waiting[:half], self._waiting[half:], me
                return [me, *others]
        except BaseException:
            with self._lock:
                self._waiting = [each for each in self._waiting if each is not me]
            self._pass_on(me, self._last_size)
            raise

    def _lead(self, batch: list[_Sender]) -> Plan[None]:
        jobs = [each.job for each in batch]
        answers: list[Any] = [_INTERRUPTED] * len(jobs)
        try:
            submit = submit_jobs(self._store, jobs)
            if len(jobs) == 1:
                submit = all_or_none(submit)  # type: ignore[assignment]
            elif not all(job.plain and job.queue in self._queues for job in jobs):
                submit = self._store.without_lock_waits(submit)
            answers = yield submit
            self._queues.update(
                job.queue for job, answer in zip(jobs, answers, strict=True) if not isinstance(answer, RotaError)
            )
        except RotaError as error:  # unless the store is unreachable, the error may concern only one of the jobs
            answers = [error if isinstance(error, Unreachable) or len(jobs) == 1 else None] * len(jobs)
        finally:
            self._pass_on(batch[0], len(batch))
            for each, answer in zip(batch, answers, strict=True):
                each.answer, each.served = answer, True
            for each in batch[1:]:
                each.alarm.ring()

    def _pass_on(self, leader: _Sender, size: int) -> None:
        with self._lock:
            if self._leader is leader:
                self._leader, self._last_size = next(iter(self._waiting), None), size
                if self._leader is not None:
                    self._leader.alarm.ring()


def _unknown(error: Unreachable) -> Unreachable:
    error.unknown = True
    return error


_INTERRUPTED = _unknown(Unreachable("the thread or task storing this job was interrupted"))
"""The answer of senders whose leader has got none. Each sender raises a copy."""
