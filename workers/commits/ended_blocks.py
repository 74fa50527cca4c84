"""A block that has written or locked stays open after its `with`, and commits when the handler or the step returns.

So a run has succeeded only if its handler ran to its end. The code after the block runs while the block holds its locks.
It may wait for one of these on another connection, which the database does not recognize as a deadlock. A thread
therefore fails each attempt whose block has waited for LINGER_SECONDS.

A return commits, and an error commits nothing. `Snooze` and `Cancel` are neither, so `roll_back` refuses them if they
would discard a write.
"""

import logging
import threading
import time
from collections.abc import Callable
from contextvars import Context
from typing import Any

from rota.sched.handlers.exceptions import Cancel, NoRetry, Snooze, Suspend
from rota.sched.store.shared_connections import PerProcess
from rota.workers.attempts.judge_attempt import cancelled_by, success, verdict_in
from rota.workers.attempts.pending_writes import NOTHING
from rota.workers.commits.wait_for_leftovers import outlast
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.attempts.attempt import Attempt

log = logging.getLogger("rota.workers.transaction")

LINGER_SECONDS = 30.0
_TO_SNOOZE = (
    "snooze before you write, or commit the writes first, in a step or in `with ctx.transaction(checkpoint=...)`"
)
_TO_CANCEL = (
    "cancel before you write, or write in a step or in `with ctx.transaction()`, and raise Cancel after its end"
)


def roll_back(attempt: Attempt, error: BaseException, *, awaited: bool) -> SyncOrAsync[None]:
    """Discards what is not committed, because the handler has raised `error`. An ended block still commits with `Cancel`.

    Raises NoRetry for a `Snooze` or `Cancel` that has discarded something, unless a user has requested a cancel.
    """
    block, verdict = attempt.writes.block, verdict_in(error)
    ended = block is not None and block.ended
    commits = ended and isinstance(verdict, Cancel) and (attempt.cancelled or not attempt.output.dropped)
    if commits or isinstance(verdict, GeneratorExit):
        return
    asks = isinstance(verdict, Snooze | Cancel)
    note_dropped(attempt, error)
    if block and ended:
        yield block.finish(error, awaited=awaited)
    if asks or attempt.cancelled:
        attempt.writes.pending = NOTHING  # this runs again after the hooks
    if asks and attempt.output.dropped and not attempt.cancelled:
        name, remedy = ("Snooze", _TO_SNOOZE) if isinstance(verdict, Snooze) else ("Cancel", _TO_CANCEL)
        what = " and ".join(attempt.output.dropped)
        raise NoRetry(f"{name} would discard {what}, so the run is dead: {remedy}") from error


def note_dropped(attempt: Attempt, error: BaseException, first_job: int = 0, undone: tuple[str, ...] = ()) -> None:
    """Comes before `error` discards the writes of a block, a step or a handler. Notes them, unless it is a failure.

    undone: those that a savepoint has discarded already, on the error's way out of the block.
    """
    if attempt.cancelled or isinstance(verdict_in(error), Snooze | Cancel):
        ended = attempt.writes.block is not None and attempt.writes.block.ended
        attempt.output.dropped += ("a transaction block that has written or locked",) * ended
        attempt.output.dropped += attempt.writes.pending.described(0, first_job) + undone


def conclude(attempt: Attempt, value: Any, error: BaseException | None, *, awaited: bool) -> SyncOrAsync[None]:
    """Stores what the handler has left open, once it and its hooks have ended."""
    if error is not None:
        yield from roll_back(attempt, error, awaited=awaited)
    elif attempt.steps and not attempt.writes.block and (request := attempt.steps.last_request()):
        # An open block makes this request itself.
        yield from attempt.steps.pools.request(attempt, request, awaited=awaited)
    try:
        yield from _commit(attempt, value, error, awaited=awaited)
    finally:
        if attempt.steps and attempt.halt and not isinstance(error, GeneratorExit):
            yield from attempt.steps.defer_stop(awaited=awaited)


def _commit(attempt: Attempt, value: Any, error: BaseException | None, *, awaited: bool) -> SyncOrAsync[None]:
    """Commits an ended block together with the run's outcome."""
    if not (block := attempt.writes.block) or not block.ended or isinstance(error, GeneratorExit):
        return
    if attempt.halt or attempt.crashes:  # the handler may have caught the exception of a halt
        yield block.finish(Suspend(), awaited=awaited)
        return
    try:
        end = success(attempt, value) if error is None else cancelled_by(attempt, verdict_in(error))
        if not block.pools.store.throwaway:  # a sandbox waits for no code that a handler has left
            yield from outlast(attempt, block.pools, awaited=awaited)
    except BaseException as raised:
        yield block.finish(raised, awaited=awaited)
        raise
    try:
        yield block.finish(end._replace(waits=True), awaited=awaited)
    except Exception:
        if not attempt.completed:
            raise
        log.exception("run %s has committed, but one of its on_commit functions has failed", attempt.run.key)


class _Watch:
    """The ended blocks of a process, each as the function that fails it, with the time of its end."""

    def __init__(self) -> None:
        self.since: dict[Callable[[], None], float] = {}
        self._once: Callable[..., bool] = threading.Lock().acquire

    def add(self, fail: Callable[[], None]) -> None:
        self.since[fail] = time.monotonic()
        if self._once(blocking=False):
            Context().run(threading.Thread(target=self._look, name="rota blocks", daemon=True).start)

    def _look(self) -> None:
        while True:
            time.sleep(1.0)
            for fail, since in self.since.copy().items():
                if time.monotonic() - since > LINGER_SECONDS and self.since.pop(fail, 0.0):
                    fail()


WATCH = PerProcess(_Watch)
