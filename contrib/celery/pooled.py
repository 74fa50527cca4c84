"""Tracks an attempt in the pool of Celery's worker, from `apply_async` until one of the pool's callbacks ends it."""

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo
from celery.exceptions import TimeLimitExceeded, WorkerLostError
from celery.utils.saferepr import saferepr
from celery.worker import state
from rota.contrib.celery import commits, report_outcomes
from rota.contrib.celery.execute_in_pool import Returned, Ticket, in_pool
from rota.contrib.celery.sending import TAKES, Sent
from rota.contrib.celery.task_handler import REQUEUE_SECONDS, for_history, is_next_attempt, retry_as_attempt
from rota.sched.handlers.exceptions import NoRetry, Snooze
from rota.workers.concurrency.programs import kill, stop_programs
from rota.workers.hosted import host, pool_logs
lazy from rota.sched.model.attempts import End


@dataclass(eq=False)
class Taken:
    """An attempt that Celery's worker has received from a `Bridge` (`rota.workers.hosted`).

    tag: the delivery tag of the task's message.
    ended: a callback, which is called once, in any thread, when the attempt no longer needs a place in the pool.
    message: the task's message.
    receive: the callback of the consumer that gets the message.
    request: Celery's request, once the task is in the pool.
    result: the task's result in a tuple, if its process has died after its commit and after the result backend has stored that.
    retry: Celery's retry of a task whose process has died (`retry_on_worker_lost`). It becomes the run's next attempt.
    silent: Celery must not report the outcome, because another attempt continues the run, or because Rota reports it.
    """

    bridge: host.BridgeProcess
    number: int
    tag: str
    ticket: Ticket
    ended: Callable[[Taken], None]
    since: float = field(default_factory=time.monotonic)
    message: Any = None
    receive: Any = None
    pool: Any = None
    request: Any = None
    pid: int | None = None
    requeued: bool = False
    result: tuple[Any] | None = None
    retry: Sent | None = None
    silent: bool = False
    over: bool = False

    def enter(self, pool: Any, apply: Callable[..., Any], words: tuple[Any, ...] = (), **options: Any) -> Any:
        """Submits the attempt to the pool through `apply`, with callbacks that track it.

        `words` are Celery's function and its arguments.
        """
        self.pool, self._callbacks, self.ticket.slot = pool, options, pool_logs.take_slot()
        if self.request is not None:  # note a reject now: Celery's loop would report it after the attempt has ended
            self.request.on_reject = partial(self._rejected, self.request.on_reject)
        own = {"accept_callback": self._accepted, "callback": self._returned, "error_callback": self._failed}
        return apply(in_pool, (self.ticket, *words), **options | own | {"timeout_callback": self._timed_out})

    def _tell_celery(self, name: str, *args: Any) -> None:
        if self.request is not None:
            state.task_ready(self.request) if self.silent else self._callbacks[name](*args)

    def _rejected(self, reject: Callable[..., None], *args: Any) -> None:
        self.requeued = args[2]
        reject(*args)

    def _accepted(self, pid: int, when: float) -> None:
        self.pid = pid
        self.bridge.send("started", self.number)
        self._tell_celery("accept_callback", pid, when)
        if self.silent:
            self._kill()

    def _returned(self, value: Any, **_: Any) -> None:
        if isinstance(value, ExceptionInfo):
            return self._failed(value)
        end, outcome = value if isinstance(value, Returned) else (None, value)
        self.silent |= outcome is None
        try:
            self._tell_celery("callback", outcome)
        finally:
            self._finish(end, WorkerLostError("the pool has stopped the task"))

    def _failed(self, info: Any) -> None:
        self._died(report_outcomes.error_of(info), "error_callback", info)

    def _timed_out(self, soft: bool, timeout: float) -> None:  # noqa: FBT001 - as in Celery
        if soft:
            self._tell_celery("timeout_callback", soft, timeout)
        else:
            self._died(TimeLimitExceeded(timeout), "timeout_callback", soft, timeout)

    def _died(self, error: BaseException, *callback: Any) -> None:
        if self.request and not (self.over or self._revoked) and commits.has_committed(self.ticket.order.run.key):
            self.silent = self.requeued = True
            with suppress(Exception):  # the next attempt asks the result backend again
                self.result = commits.stored_result(self.request.task, self.request.id)
        try:
            with TAKES.set(None if isinstance(error, TimeLimitExceeded) else self._takes_retry):
                self._tell_celery(*callback)
        finally:
            if not self.over:
                # A greenlet's `pid` is no process.
                hangs = isinstance(error, TimeLimitExceeded) and not self.pool.is_green
                living = self.pid if hangs else None
                pool_logs.recover(self.ticket.attempt, self.ticket.slot, error, living)
            self._finish(None, error)

    def _takes_retry(self, sent: Sent) -> bool:
        task, request = self.request.task, self.request.request_dict
        if (
            self.over
            or self.retry
            or sent.task_id != self.request.id
            or not getattr(task, "retry_on_worker_lost", False)
        ):
            return False
        self.retry = sent if is_next_attempt(task, self.ticket.attempt, request, sent) else None
        return self.retry is not None

    @property
    def _revoked(self) -> bool:
        return bool(self.request and self.request._already_revoked)  # noqa: SLF001 - see docs/reference/private-parts.md

    def _finish(self, end: End | None, error: BaseException) -> None:
        attempt, request = self.ticket.attempt, self.request
        if end is not None and end.kind == "retry" and request and request.id in state.revoked:
            request.revoked()  # Celery would report the revoke only when the retry is due
        if end is not None and not (self.requeued or self._revoked):
            self.end(end)
        elif self._revoked:
            self.end(end if end and end.kind == "succeeded" else report_outcomes.discarded(attempt))
        elif self.result:
            self.end(
                host.end_of(
                    attempt,
                    for_history(self.result[0], saferepr(self.result[0], request.task.resultrepr_maxsize)),
                    None,
                )
            )
        elif self.retry:
            (again := retry_as_attempt(request.task, self.retry)).__cause__ = error
            self.end(host.end_of(attempt, None, again))
        elif self.requeued or (request and not request.acknowledged):
            self.end(host.end_of(attempt, None, Snooze(REQUEUE_SECONDS)), noted=self.pid is not None)
        elif request is None:
            self.end(host.end_of(attempt, None, error))
        elif self.silent or state.should_terminate or request._already_cancelled:  # noqa: SLF001 - as above
            self.end(host.end_of(attempt, None, NoRetry(str(error) if self.silent else "its worker was terminated")))
        else:
            self.end(host.end_of(attempt, None, report_outcomes.reported(error)))

    def end(self, end: End, *, noted: bool = False) -> None:
        if not self.over:
            self.over = True
            pool_logs.give_back(self.ticket.slot, killed=end.kind != "succeeded")
            self.bridge.end(self.number, end, noted=noted)
            self.ended(self)

    def cancel(self) -> None:
        """Terminates a cancelled task in the pool, unless Celery already has.

        A thread cannot be terminated, so a task in a thread has to check `ctx.cancelled`.
        """
        self.ticket.attempt.cancelled = True
        if self.request is not None and not self._revoked:
            self._with_programs(partial(self.request.terminate, self.pool, signal.SIGKILL))

    def abandon(self, why: str) -> None:
        """Ends the attempt now, and kills its process."""
        if not self.over:
            self.silent = True
            self.ticket.attempt.drop()
            self._kill()
            self._died(WorkerLostError(why), "error_callback")

    def _kill(self) -> None:
        if self.pid is not None:
            self._with_programs(partial(self.pool.terminate_job, self.pid, signal.SIGKILL))

    def _with_programs(self, kill_task: Callable[[], None]) -> None:
        """Kills the task's process, and then the programs that it has started. Celery would leave those running."""
        programs = stop_programs(self.pid) if self.pid and self.pid != os.getpid() else ()
        with suppress(NotImplementedError, ProcessLookupError):
            kill_task()
        kill(programs)
