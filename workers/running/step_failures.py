"""Knows the errors that a handler has got from its steps, and decides when it has acted on one.

An error that leaves the handler is retried. An error after which the handler begins another step or wait is stored
first, so that each resume raises it again. A cancelled step and a fired timer are stored in the same way.
"""

from __future__ import annotations

import asyncio
import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from rota.workers.attempts.attempt import FailedStep

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.model.steps import Step


@dataclass(eq=False)
class Failure:
    """An error or cancellation that a call has raised, or a timer that has fired.

    row: the row that makes it an outcome.
    waits: the call was a wait.
    task: the task that has got the error.
    watchers: the callbacks that waited for that task then, such as that of a `gather`.
    root: the outermost frame of that task.
    """

    error: BaseException | None
    step: FailedStep
    row: Step | None = None
    waits: bool = False
    task: Any = None
    watchers: list[Any] = field(init=False)
    root: Any = field(init=False)

    def __post_init__(self) -> None:
        self.watchers = _watchers(self.task)
        self.root = getattr(self.task.get_coro(), "cr_frame", None) if self.task else None

    def is_hidden_from(self, task: Any, main_thread: int) -> bool:
        """Whether the current thread, or `task`, surely knows nothing of this error. In doubt, it does know.

        That is so if the error has ended another task or thread, and waits there for the code that has started both.
        """
        if self.error is None or (self.step.last and self.step.retry):
            return False
        if self.task is None:
            catcher = self.error.__traceback__ and self.error.__traceback__.tb_frame.f_globals.get("__name__")
            return threading.get_ident() != main_thread and catcher == "concurrent.futures.thread"
        ending = getattr(self.task, "_exception", None)
        if ending is None or (ending.__traceback__ and ending.__traceback__.tb_frame is not self.root):
            return False
        if not self.watchers:
            return bool(self.task._log_traceback)  # noqa: SLF001 - its exception was never retrieved
        return task is not None and not task.cancelling() and all(each in _watchers(task) for each in self.watchers)


def _watchers(task: Any) -> list[Any]:
    """The callbacks of a task. Those that one `gather` or task group has added to its tasks are equal."""
    callbacks = [each for each, _ in getattr(task, "_callbacks", None) or ()]
    return [getattr(each, "__code__", None) if "TaskGroup._spawn" in repr(each) else each for each in callbacks]


class Failures:
    """The failures of one attempt."""

    def __init__(self) -> None:
        self._of: dict[int, Failure] = {}
        self.pending: list[Failure] = []
        """Those that are not stored."""
        self.unfinished: dict[str, None] = {}
        """The steps whose functions are running, or were cancelled."""

    def add(self, failure: Failure) -> None:
        if failure.error is not None:
            self._of[id(failure.error)] = failure
        if failure.row and not failure.step.stored:
            self.pending.append(failure)

    def of(self, error: BaseException | None) -> Failure | None:
        return self._of.get(id(error))

    def known_to(self, task: asyncio.Task[Any] | None, main_thread: int) -> list[Failure]:
        """The pending failures on which the caller may be acting."""
        known = [each for each in self.pending.copy() if not each.is_hidden_from(task, main_thread)]
        cancel_hidden = any(isinstance(each.error, asyncio.CancelledError) for each in {*self.pending} - {*known})
        return [each for each in known if each.error is not None] if cancel_hidden else known

    def blame(self, error: BaseException | None) -> FailedStep | None:
        """Says what an error that leaves the handler has to do with its steps. A step that may not run again comes first."""
        found = [each.step for each in self.behind(error)]
        if not found and isinstance(error, TimeoutError):
            found = [FailedStep(name) for name in list(self.unfinished)[-1:]]
        return max(found, key=lambda step: (bool(step.then), bool(step.retry)), default=None)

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
        for each in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
            yield from self._behind(each, seen)
        yield from self._behind(error.__cause__, seen)
        yield from (each for each in self._behind(error.__context__, seen) if each.step.name)
