"""Lets `Client` and `AsyncClient` share the code of each request: a `Plan`, which is a generator without any I/O.

A plan yields actions: a transaction, a tuple of the caller's own connection and a transaction, a number of seconds to
wait, or a `Nap`. The client (`client.py`) carries out each action and sends the result back. The plan returns the
result of the request.
"""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from copy import copy
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

from rota.sched.base.errors import NotMigrated, Refused, RotaError, Unreachable
from rota.sched.base.random_generator import CHANCE
from rota.sched.client.alarm import Nap
from rota.sched.handlers.context import CURRENT, REPORTING
from rota.sched.model.job import JobRef, NewJob
from rota.sched.store.common.submit import all_or_none, in_batches, submit_jobs
from rota.sched.store.shared_connections import LockedError
from rota.sched.store.transaction import SyncOrAsync, Transaction
lazy from rota.sched.client.tenants import check_jobs
lazy from rota.sched.model.job import Origin
lazy from rota.sched.model.steps import Signalled
lazy from rota.sched.store.protocol import Store

T = TypeVar("T")

Plan = Generator[Transaction[Any] | tuple[object, Transaction[Any]] | float | Nap, Any, T]

PAUSES = (0.1, 0.4, 1.5)
"""The delays before each retry of a request with an unknown outcome, in seconds."""
LOCK_PAUSES = 0.1, 1.0
"""The first and the longest pause between two tries of a transaction that meets a lock."""


def named[T](target: T | JobRef) -> T | str:
    """Returns the id of a `JobRef`, and any other target unchanged."""
    return target.id if isinstance(target, JobRef) else target


def single[T](txn: Transaction[T]) -> Plan[T]:
    answer: T = yield txn
    return answer


def retry_in_doubt[T](
    attempt: Callable[[bool], Transaction[T]],
    remedy: str = "check the job before you try again",
    first: Plan[T] | None = None,
) -> Plan[T]:
    """Retries a transaction while its outcome is unknown.

    attempt: returns the transaction. Its argument says whether this is a retry.
    remedy: the advice in the error message if the outcome is still unknown at the end.
    first: a plan to run instead of the first attempt.
    """
    n, unknown = 0, False
    while True:
        try:
            answer: T = (yield from first) if first and not n else (yield attempt(n > 0))
        except Unreachable as error:
            unknown = unknown or error.unknown
            if n < len(PAUSES) and not (error.late or isinstance(error, NotMigrated)):
                yield PAUSES[n]
                n += 1
            elif unknown:
                doubt = copy(error)
                doubt.args = (
                    f"{str(error).removesuffix('.')}. It is unknown whether the request was carried out: {remedy}",
                )
                doubt.unknown, doubt.remedy = True, remedy
                raise doubt from error
            else:
                raise
        else:
            return answer


def signalling[T](send: Transaction[T], remedy: str) -> Plan[T]:
    """Sends a signal. Tries again after a refusal, because the job may just have passed its key on to a successor."""
    for _ in range(3):
        with suppress(Refused):
            return (yield from retry_in_doubt(lambda _: send, remedy))
    return (yield from retry_in_doubt(lambda _: send, remedy))


def relay[T](plan: Plan[T], carry_out: Callable[[Any], Any]) -> SyncOrAsync[T]:
    """Yields `carry_out(action)` for each action that a plan yields.

    Sends each result back into the plan, or throws the RotaError. If the plan raises Unreachable after an action has
    committed, the request was carried out in part, so this sets the error's `unknown`.
    """
    resume: Callable[[Any], Any] = plan.send
    value, committed = None, False
    while True:
        try:
            action = resume(value)
        except StopIteration as done:
            answer: T = done.value
            return answer
        except Unreachable as error:
            error.unknown |= committed
            raise
        txn = action[1] if type(action) is tuple else action
        if writes := isinstance(txn, Transaction) and not (txn.reads or txn.dry):
            _note_effect(action[0] if type(action) is tuple else None)
        try:
            resume, value = plan.send, (yield from _when_unlocked(action, carry_out))
            committed |= writes and txn is action
        except RotaError as error:
            resume, value = plan.throw, error
        except BaseException:
            plan.close()
            raise


class CallingRun(ABC):
    """The run whose handler makes a request through a client. A worker's `ctx` implements this.

    The methods begin with an underscore, because users must not see them on `ctx`.
    """

    @property
    @abstractmethod
    def app(self) -> Origin | None: ...

    @abstractmethod
    def _block_on(self, store: Store) -> object | None:
        """The open transaction of the run, if requests to this store take it as their connection."""

    @abstractmethod
    def _submitting(
        self, store: Store, jobs: Sequence[NewJob], connection: object | None
    ) -> AbstractContextManager[Callable[..., Transaction[list[JobRef]]]]:
        """Surrounds a submit. Returns a function that makes the request for a batch."""

    @abstractmethod
    def _signalling(
        self, store: Store, send: Transaction[Signalled], call: object, connection: object | None
    ) -> AbstractContextManager[Transaction[Signalled]]:
        """Surrounds a signal without a key. Returns the request to send instead."""

    @abstractmethod
    def _note_effect(self, connection: object) -> None:
        """Comes before each request that changes the store. Raises if the run may not do that now."""

    @abstractmethod
    def _with_connection(self, call: Callable[[], Any], *, awaited: bool) -> SyncOrAsync[Any]:
        """Makes a request once the worker has a connection for it."""


def worker_run() -> CallingRun | None:
    """The worker's run whose code makes a request, or None. A test's own context does not count."""
    run: object = CURRENT.get()
    return run if run is not None and isinstance(run, CallingRun) else None  # None first, which is faster


def calling_run() -> CallingRun | None:
    """Like `worker_run`, but None while Rota logs the run's outcome."""
    return None if REPORTING.get() else worker_run()


def joining(store: Store, connection: object | None) -> object | None:
    """The connection of a submit, signal, update or cancel: the given one, or else the open block of the caller's run."""
    return run._block_on(store) if connection is None and (run := calling_run()) else connection  # noqa: SLF001 - users must not see it


def _note_effect(connection: object) -> None:
    """Tells the caller's run, if there is one, that its handler changes the store."""
    if run := worker_run():
        run._note_effect(connection)  # noqa: SLF001 - users must not see it


_LOCKED_OUT: set[object] = set()
_REPEATS = 30
"""The requests of this process that wait to be repeated, and their most repeats a second. More would delay other requests."""


def _when_unlocked(action: Any, carry_out: Callable[[Any], Any]) -> SyncOrAsync[Any]:
    """Carries out an action. If it meets a lock and may not wait on its connection, repeats it until its deadline."""
    pause = LOCK_PAUSES[0]
    while True:
        try:
            answer = yield carry_out(action)
        except LockedError as error:
            action, left = replace(action, deadline=error.deadline), error.deadline - time.monotonic()
            if left <= 2 * LOCK_PAUSES[0]:
                raise
        else:
            if pause > LOCK_PAUSES[0]:  # a lock has ended, for which the others may wait, too
                _LOCKED_OUT.clear()
            return answer
        _LOCKED_OUT.add(me := object())
        try:
            slowed = max(pause, len(_LOCKED_OUT) / _REPEATS)
            left = min(slowed * CHANCE.uniform(0.5, 1.5), left - LOCK_PAUSES[0])
            until = time.monotonic() + left
            while left > 0 and me in _LOCKED_OUT:
                yield carry_out(min(left, LOCK_PAUSES[1]))
                left = min(left - LOCK_PAUSES[1], until - time.monotonic())
        finally:
            _LOCKED_OUT.discard(me)
        pause = min(2 * pause, LOCK_PAUSES[1])


def submitting(
    store: Store, jobs: Sequence[NewJob], connection: object | None = None, first: Plan[list[JobRef]] | None = None
) -> Plan[list[JobRef]]:
    """Stores jobs in batches. After a lost response it sends the same ids again, so no job is stored twice.

    With `connection`, all jobs or none become part of the caller's transaction, and there are no retries.

    first: a plan to run instead of the first try, for a single job (`shared_commits.py`).
    """
    if store.tenant is not None:
        check_jobs(store.tenant, jobs)
    refs: list[JobRef] = []
    run, connection = calling_run(), joining(store, connection)
    with run._submitting(store, jobs, connection) if run else nullcontext(partial(_request, store)) as request:  # noqa: SLF001
        if connection is None:
            for batch in in_batches(jobs):
                try:
                    refs += yield from retry_in_doubt(
                        lambda repeated, batch=batch: request(batch, repeated=repeated),  # type: ignore[misc]
                        _how_to_repeat(batch),
                        first,
                    )
                except Unreachable as error:
                    if refs:
                        error.args = (f"the first {len(refs):,} jobs are stored, but then {error}",)
                    raise
        elif jobs:
            refs = yield connection, request(jobs, own_transaction=False)
    return [ref.typed(job.returns) for ref, job in zip(refs, jobs, strict=True)]


def _request(store: Store, jobs: Sequence[NewJob], **how: bool) -> Transaction[list[JobRef]]:
    return all_or_none(submit_jobs(store, jobs, **how))


def _how_to_repeat(jobs: Sequence[NewJob]) -> str:
    if all(job.signal and job.signal.key for job in jobs):
        return "submit it again with the same signal_key, which never sends a signal twice"
    if all((job.key and job.on_conflict == "refuse") or job.name for job in jobs):
        kind = "job key" if jobs[0].key else "name"
        return f"submit it again with the same {kind} ({jobs[0].key or jobs[0].name!r}), which never stores a job twice"
    return "check `rota jobs` and `rota runs` before you submit it again; a job key without on_conflict makes a repetition safe"
