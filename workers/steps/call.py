"""One call of a step, a wait or children, and what decides when it may go on."""

import asyncio
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

lazy from rota.sched.model.retry_and_policy import Retry
lazy from rota.sched.model.steps import Step
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.attempts.attempt import Halt
lazy from rota.workers.steps.step_failures import Failure


class Order(Protocol):
    """Decides when the calls of an attempt begin, commit and return."""

    def replay(self, call: Call) -> SyncOrAsync[None]:
        """Waits until the handler may get a stored outcome. For a stored cancel, it waits until the handler cancels again."""

    def perform[T](self, call: Call, code: SyncOrAsync[T]) -> SyncOrAsync[T]:
        """Runs the code of a call without an outcome, unless the resume has left its stored path."""

    def wait_to_store(self, call: Call, *, locks: bool = False) -> SyncOrAsync[None]:
        """Waits until a call may store its outcome, and sets its outcome number. `locks`: it has a block open."""

    def park(self, call: Call, why: Step | Halt, seconds: float) -> SyncOrAsync[None]:
        """Lets others store first. Returns when the call should try again, within `seconds`, unless the run sleeps."""


@dataclass(eq=False, slots=True)
class Call:
    """A call, from its begin until it returns to the handler.

    handled: the error of the `except` or `finally` block that makes it.
    signals: None for a step that calls a function.
    children: it is a `ctx.call`, which is otherwise like a sleep.
    fits: for such a call, raises an error if a row is that of other children.
    stored: its result or wait in the store.
    row: the row that has its checkpoint and its error (`sched/model/steps.py`).
    occurrence: how often the handler has called this name in this attempt.
    number, after_outcome, outcome_number: as in `Step`. It may store its outcome while it `goes_next`.
    attempts, failed_at: how often its function has failed, and when it first did, on the monotonic clock.
    failure: the error that it is about to raise.
    must_wait: the store has just shown that its stored wait cannot end yet.
    cancelled: the handler has cancelled it. If it is only `left`, the attempt has ended before it.
    """

    name: str
    handled: BaseException | None = None
    awaited: bool = False
    signals: Sequence[str] | None = None
    retry: Retry | None = None
    children: bool = False
    fits: Callable[[Step], object] | None = None
    order: Order = None  # type: ignore[assignment]
    task: Any = None
    stored: Step | None = None
    row: Step | None = None
    occurrence: int = 0
    number: int = 0
    after_outcome: int = 0
    outcome_number: int = 0
    goes_next: bool = False
    attempts: int = 0
    failed_at: float = math.inf
    failure: Failure | None = None
    must_wait: bool = False
    cancelled: bool = False
    left: bool = False

    @property
    def outcome(self) -> Step | None:
        """The stored row that the call replays."""
        row = self.row if self.row and self.row.ended_at else self.stored
        return row if row and row.ended_at else None

    @property
    def has_effect(self) -> bool:
        return self.signals is None or self.children

    @property
    def is_being_cancelled(self) -> bool:
        """In an event loop that a handler runs itself, the work of a call shares the task of its caller."""
        shares = self.awaited and self.task is None and (task := asyncio.current_task())
        return self.cancelled or bool(shares and task and task.cancelling())
