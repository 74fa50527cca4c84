"""Knows the errors that a handler has got from its calls, and says what an error that leaves it has to do with these (rule 3)."""

import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from rota.sched.base.errors import Superseded, Unreachable
from rota.sched.base.stored_words import OUTSIDE
from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.exceptions import NoRetry, NoSignal, RetryAfter, Snooze
from rota.sched.model.retry_and_policy import Retry
from rota.workers.attempts.judge_attempt import summary_of, verdict_in
from rota.workers.attempts.parts import FailedStep
from rota.workers.concurrency.run_queue import QUEUE
lazy from rota.sched.model.steps import Step


class StepStoppedError(RuntimeError):
    """Carries the StopIteration of a step's function, which Python lets leave no generator or coroutine."""


@dataclass(eq=False)
class Failure:
    """An error or cancel that a call has raised, or an error outside the steps on which the handler has acted.

    row, data: the row that makes it an outcome, and its result. That has the error from before the handler could change it.
    waits, children: the call was a wait, and it was a cancelled `ctx.acall`.
    task: the task that has got the error.
    """

    error: BaseException
    step: FailedStep
    row: Step | None = None
    data: dict[str, Any] = field(default_factory=dict)
    waits: bool = False
    children: bool = False
    task: Any = None


def handled_error() -> BaseException | None:
    """The error of the `except` or `finally` block that the caller is in. One of a sandbox's caller does not count."""
    error = sys.exception()
    if error is None and (queue := QUEUE.get()):
        error = queue.handled_error()
    return None if error is None or error is getattr(CURRENT.get(), "_callers_error", None) else error


def is_passing(error: BaseException | None) -> bool:
    """Whether an error only says that the run has to go on later. A handler must not take another path for it."""
    return isinstance(verdict_in(error), Snooze | RetryAfter | Unreachable | Superseded)


class Failures:
    """The failures of one attempt."""

    def __init__(self) -> None:
        self._of: dict[int, Failure] = {}
        self.pending: list[Failure] = []
        """Those that a retry would forget, because they are not stored."""
        self.unfinished: dict[str, None] = {}
        """The steps whose functions are running, or were cancelled."""
        self.missed: list[tuple[BaseException, FailedStep]] = []
        """The errors of waits that have timed out and of ended children, after which no step has begun yet."""
        self._acted_on: dict[int, FailedStep] = {}
        """Those after which one has begun. They need no row, because each resume raises them again anyway."""
        self.has_effect = False
        """Whether the handler has changed the store outside the steps, which a retry would repeat."""
        self.has_answered = False
        """Whether it has done so for an error outside the steps. A part of an open block does not count: it rolls back, or has a checkpoint."""

    def note_missed(self, wait: str, *errors: BaseException) -> None:
        """Notes the errors that follow from the stored outcome of a wait."""
        for error in errors:
            self.add(Failure(error, FailedStep()))
            self.missed.append((error, FailedStep(wait, Retry(), stored=True)))

    def note_step(self, name: str) -> None:
        while self.missed:
            error, wait = self.missed.pop()
            self._acted_on[id(error)] = wait._replace(then=name)
            if name == OUTSIDE and not isinstance(error, NoSignal):  # a retry would repeat that effect
                self.add(Failure(error, self._acted_on[id(error)]))

    def add(self, failure: Failure) -> None:
        self._of[id(failure.error)] = failure
        if failure.row:
            self.pending.append(failure)

    def unwrapped(self, error: StepStoppedError) -> BaseException:
        """Returns the StopIteration of a step, and lets it stand for the step's failure."""
        if failure := self.of(error):
            self._of[id(error.__cause__)] = failure
        return error.__cause__ or error

    def of(self, error: BaseException | None) -> Failure | None:
        return self._of.get(id(error))

    def is_of_step(self, error: BaseException) -> bool:
        """Whether an error is that of a call, or stands for one. One that was only raised in its `except` block does not."""
        own = self.of(error) or next(
            iter(self.behind(error if isinstance(error, BaseExceptionGroup) else error.__cause__)), None
        )
        return own is not None and (own.step.name is not None or not own.step.then)

    def blame(self, error: BaseException | None) -> FailedStep | None:
        """Says what an error that leaves the handler has to do with its steps. A step that may not run again comes first."""
        found = [self._acted_on.get(id(each.error), each.step) for each in self.behind(error)]
        if isinstance(error, Exception):  # a retry would repeat that effect
            errors = (each.step for each in self._of.values() if isinstance(each.error, Exception))
            found += [step for step in errors if step.then == OUTSIDE and step.name]
            found += [FailedStep(then=OUTSIDE)] * self.has_answered
        if not found and isinstance(error, TimeoutError):
            found = [FailedStep(name) for name in list(self.unfinished)[-1:]]
        lasts = isinstance(error, Exception) and not isinstance(error, OSError | NoSignal)  # an outage may pass
        if lasts and not any(each.name or each.then for each in found):
            found[:0] = (FailedStep(missed=wait.name) for each, wait in self.missed if isinstance(each, NoSignal))
        return max(found, key=lambda step: (bool(step.then), bool(step.retry)), default=None)

    def blame_last(self, error: BaseException | None) -> FailedStep | None:
        """Like `blame`, but distinguishes the error on which a handler has acted from a new one that has interrupted its block.

        A retry continues that block, as it does after a crash. But a handler may also raise an error of its own on purpose,
        so only an outage is retried.
        """
        step, cause = self.blame(error), error
        for _ in range(20):
            if isinstance(cause, BaseExceptionGroup | NoRetry | RetryAfter | Snooze) or self.of(cause):
                return step
            cause = None if cause is None else cause.__cause__
        earlier = next((each.error for each in self._of.values() if each.step == step), None)
        if not (step and step.then) or earlier is None:
            return step
        return (
            None if isinstance(error, OSError) and not self.has_effect else step._replace(earlier=summary_of(earlier))
        )

    def behind(self, error: BaseException | None) -> list[Failure]:
        """The failures that are an error, or have led to it."""
        return list(self._behind(error, set()))

    def _behind(self, error: BaseException | None, seen: set[int]) -> Iterator[Failure]:
        if error is None or id(error) in seen:
            return
        seen.add(id(error))
        if failure := self.of(error):
            yield failure
            return
        grouped = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        causes = [failure for each in (*grouped, error.__cause__) for failure in self._behind(each, seen)]
        yield from causes
        for each in self._behind(error.__context__, seen):
            if each.step.name or (each.step.then and not causes):  # a failed step of an undoing keeps its retries
                yield each
