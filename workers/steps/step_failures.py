"""Knows the errors that a handler has got from its steps, and decides when it has acted on one.

An error that leaves the handler is retried. An error after which the handler begins another step or wait is stored
first, so that each resume raises it again. A cancelled step and a fired timer are stored in the same way.
"""

from __future__ import annotations

import asyncio
import sys
from dataclasses import dataclass, field
from dis import get_instructions, opmap
from functools import partial
from inspect import getclosurevars, isbuiltin
from itertools import takewhile
from traceback import walk_tb
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.stored_words import OUTSIDE
from rota.sched.handlers.callables import is_of_app
from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.exceptions import NoRetry, NoSignal, RetryAfter, Snooze
from rota.sched.model.policy import Retry
from rota.workers.attempts.attempt import FailedStep
from rota.workers.attempts.judge_attempt import summary_of, verdict_in
from rota.workers.runtime.left_threads import forget
from rota.workers.steps.tasks.branches import handled_above, handled_by, held_by, in_branch

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import CodeType, FrameType

    from rota.sched.model.steps import Step

_IN_BRANCH, _EXCEPT, _LIBRARIES = in_branch.__code__, opmap["CHECK_EXC_MATCH"], ("asyncio.", "anyio.", "sentry_sdk.")
_READ_LATER = ("gather.", "as_completed.", "_AsCompleted")
"""The callbacks that show a task's end to other code only by reading its error."""
_STARTED_FOR = "_rota_started_for"
_BARE_EXCEPT = bytes([opmap["PUSH_EXC_INFO"], opmap["POP_TOP"]])


class StepStoppedError(RuntimeError):
    """Carries the StopIteration of a step's function, which Python lets leave no generator or coroutine."""


@dataclass(eq=False)
class Failure:
    """An error or cancellation that a call has raised, or a timer that has fired.

    row: the row that makes it an outcome.
    waits, children: the call was a wait, and it was a cancelled `ctx.acall`.
    data: the error as JSON, from before the handler could change it.
    task: the task that has got the error.
    ways: that task and those that awaited it then, from the inside out.
    """

    error: BaseException | None
    step: FailedStep
    row: Step | None = None
    waits: bool = False
    task: Any = None
    data: dict[str, Any] = field(default_factory=dict)
    children: bool = False
    ways: list[_Way] = field(init=False)

    def __post_init__(self) -> None:
        self.ways = [
            _Way(
                each, getattr(each.get_coro(), "cr_frame", None), watchers(each), any(map(reads_errors, held_by(each)))
            )
            for each in _and_parents(self.task)
        ]

    @property
    def _is_final(self) -> bool:
        """Whether no retry of the run may call the step again."""
        return self.step.last and (self.step.retry is not None or isinstance(verdict_in(self.error), NoRetry))

    def is_hidden_from(self, task: Any) -> bool:
        """Whether `task` surely knows nothing of this error. In doubt, it does know.

        It is hidden if it has ended other tasks without being caught, and waits there for the code that has started both.
        """
        ended = list(takewhile(lambda way: way.task._exception is not None, self.ways))  # noqa: SLF001
        if self.error is None or self.task is None or not ended or self._is_final:
            return False
        last, trace = ended[-1], walk_tb(ended[-1].task._exception.__traceback__)  # noqa: SLF001
        frames = [frame for frame, _ in takewhile(lambda each: each[0].f_code is not _IN_BRANCH, trace)]
        if (frames and frames[0] is not last.root) or any(map(_catches, frames)) or any(way.reads for way in ended):
            return False
        unread = last.task._log_traceback  # noqa: SLF001 - its exception was never retrieved
        if not (unread or (last.watchers and all(map(_only_collects, last.watchers)))):
            return False
        if unread and all(getattr(each, "__qualname__", "").startswith(_READ_LATER) for each in last.watchers):
            return True
        others = map(watchers, takewhile(lambda each: not each.cancelling(), _and_parents(task)))
        return any(way.watchers and all(each in its for each in way.watchers) for its in others for way in ended)


class _Way(NamedTuple):
    """A task through which an error may leave.

    root: its outermost frame.
    watchers: the callbacks that wait for it, such as that of a `gather`.
    reads: one of its context managers may pass the error on to other tasks.
    """

    task: Any
    root: FrameType | None
    watchers: list[Any]
    reads: bool


def _and_parents(task: Any) -> Iterator[Any]:
    """A task, and then each task that is the only one to await the one before: directly, or by `wait_for` or `gather`."""
    future = task
    for _ in range(20 * (task is not None)):
        if isinstance(future, asyncio.Task):
            yield future
        match watchers(future):
            case [partial(args=[asyncio.Future() as future])]:
                pass
            case [only] if getattr(only, "__qualname__", "").startswith("gather."):
                future = getclosurevars(only).nonlocals.get("outer")
            case [only] if isinstance(getattr(only, "__self__", None), asyncio.Task):
                future = only.__self__
            case _:
                return


def is_left_behind(task: Any) -> bool:
    """Whether a task is part of a `gather` that has already raised the error of another."""
    callbacks = (each for parent in _and_parents(task) for each in watchers(parent))
    gathers = (each for each in callbacks if getattr(each, "__qualname__", "").startswith("gather."))
    return any((outer := getclosurevars(each).nonlocals.get("outer")) and outer.done() for each in gathers)


def current_task() -> asyncio.Task[Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def own_exception() -> BaseException | None:
    """The error that the caller is handling. One that the caller of a sandbox is handling does not count."""
    error = sys.exception()
    if error is not None and error is not getattr(CURRENT.get(), "_callers_error", None):
        return error
    return handled_above(task) if (task := current_task()) else None


def handled_here() -> BaseException | None:
    """The error that the caller is handling, or else a task that awaits it."""
    return handled_around(current_task()) if (error := own_exception()) is None else error


def note_start(task: Any) -> Any:
    """Lets a new task count as part of the `except` block that starts it, which may await it only later. Returns the task."""
    error = own_exception()
    if isinstance(error := getattr(current_task(), _STARTED_FOR, None) if error is None else error, Exception):
        setattr(task, _STARTED_FOR, error)
    return task


def handled_around(future: Any, depth: int = 20) -> BaseException | None:
    """The error that another task is handling while it awaits this one, in any of asyncio's ways, or for which it has started it."""
    for watcher in watchers(future) if future is not None and depth else ():
        if isinstance(watcher, FunctionType) and watcher.__module__ == "asyncio.tasks":  # `gather`, `shield` or `wait`
            cells = dict(zip(watcher.__code__.co_freevars, watcher.__closure__ or (), strict=True))
            outer = next((cells[name].cell_contents for name in ("outer", "waiter") if name in cells), None)
        else:
            outer = (
                next(iter(watcher.args), None) if isinstance(watcher, partial) else getattr(watcher, "__self__", None)
            )
            outer = getattr(outer, "_parent_task", None) if isinstance(outer, asyncio.TaskGroup) else outer
        error = handled_by(outer) if isinstance(outer, asyncio.Task) else None
        if error is None and isinstance(outer, asyncio.Future):
            error = handled_around(outer, depth - 1)
        if error is not None:
            return error
    return getattr(future, _STARTED_FOR, None)


def _only_collects(watcher: Any) -> bool:
    """Whether a task's callback keeps the task's error from other code until all its tasks have ended or are cancelled."""
    name = getattr(watcher, "__qualname__", type(watcher).__name__)
    if name.startswith("gather."):  # with `return_exceptions`, it reads no error before the end, so other code has
        return not getclosurevars(watcher).nonlocals.get("return_exceptions")
    return name.startswith("TaskGroup") or isbuiltin(watcher)  # such as `set.discard`


def _catches(frame: FrameType) -> bool:
    """Whether a function of the user has an `except` clause."""
    return not frame.f_globals.get("__name__", "").startswith(_LIBRARIES) and _has_except(frame.f_code)


def _has_except(code: CodeType) -> bool:
    return _EXCEPT in (operations := code.co_code[::2]) or _BARE_EXCEPT in operations


def reads_errors(manager: Any) -> bool:
    """Whether an object of a suspended coroutine is a context manager that may pass an error on to other tasks.

    One of the app may look at the error, as a breaker does. One of a library passes it to no other task. A lock guards state that shows its next holder what has failed.
    """
    owner: Any = manager.__self__ if type(manager) is MethodType else manager
    if isinstance(owner, asyncio.Lock) or (
        type(owner).__module__.startswith("anyio.") and "Lock" in type(owner).__name__
    ):
        return True
    if type(owner).__name__.endswith("GeneratorContextManager"):
        code = getattr(owner.gen, "gi_code", None) or owner.gen.ag_code
        return is_of_app(code) and _has_except(code)
    if type(manager) not in {MethodType, FunctionType} or manager.__name__ not in {"__exit__", "__aexit__"}:
        return False
    code = manager.__code__
    used = (
        name
        for each in get_instructions(code)
        for name in (each.argval if type(each.argval) is tuple else [each.argval])
    )
    return is_of_app(code) and any(name in code.co_varnames[1:4] for name in used)


def watchers(task: Any) -> list[Any]:
    """The callbacks of a task. Those that one `gather` or task group has added to its tasks are equal."""
    callbacks = [each for each, _ in getattr(task, "_callbacks", None) or () if each is not forget]
    callbacks = [
        each for each in callbacks if "_discard_awaited_by" not in getattr(getattr(each, "func", None), "__name__", "")
    ]
    of_anyio = [each for each in callbacks if getattr(each, "__qualname__", "").startswith("TaskGroup._spawn")]
    return [getclosurevars(each).nonlocals.get("self", each) if each in of_anyio else each for each in callbacks]


class Failures:
    """The failures of one attempt."""

    def __init__(self) -> None:
        self._of: dict[int, Failure] = {}
        self.pending: list[Failure] = []
        """Those that are not stored."""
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
        if failure.error is not None:
            self._of[id(failure.error)] = failure
        if failure.row and not failure.step.stored:
            self.pending.append(failure)

    def unwrapped(self, error: StepStoppedError) -> BaseException:
        """Returns the StopIteration of a step, and lets it stand for the step's failure."""
        if failure := self.of(error):
            self._of[id(error.__cause__)] = failure
        return error.__cause__ or error

    def of(self, error: BaseException | None) -> Failure | None:
        return self._of.get(id(error))

    def known_to(self, task: asyncio.Task[Any] | None) -> list[Failure]:
        """The pending failures on which the caller may be acting."""
        known = [each for each in self.pending.copy() if not each.is_hidden_from(task)]
        cancel_hidden = any(isinstance(each.error, asyncio.CancelledError) for each in {*self.pending} - {*known})
        return [each for each in known if each.error is not None] if cancel_hidden else known

    def blame(self, error: BaseException | None) -> FailedStep | None:
        """Says what an error that leaves the handler has to do with its steps. A step that may not run again comes first."""
        found = [self._acted_on.get(id(each.error), each.step) for each in self.behind(error)]
        if isinstance(error, Exception):  # a retry would repeat that effect
            found += [each.step for each in self._of.values() if each.step.then == OUTSIDE and each.step.name]
            found += [FailedStep(then=OUTSIDE)] * self.has_answered
        if not found and isinstance(error, TimeoutError):
            found = [FailedStep(name) for name in list(self.unfinished)[-1:]]
        lasts = isinstance(error, Exception) and not isinstance(error, OSError | NoSignal)  # an outage may pass
        if lasts and not any(each.name or each.then for each in found):
            found[:0] = (FailedStep(missed=wait.name) for each, wait in self.missed if isinstance(each, NoSignal))
        return max(found, key=lambda step: (bool(step.then), bool(step.retry)), default=None)

    def blame_last(self, error: BaseException | None, *, has_steps: bool) -> FailedStep | None:
        """Like `blame`, but distinguishes the error on which a handler has acted from a new one that has interrupted its block.

        A retry continues that block, as it does after a crash. But a handler may also raise an error of its own on purpose,
        so only an outage is retried. `has_steps` says that the handler has begun steps for the new error, too.
        """
        step, cause = self.blame(error), error
        for _ in range(20):
            if isinstance(cause, BaseExceptionGroup | NoRetry | RetryAfter | Snooze) or self.of(cause):
                return step
            cause = None if cause is None else cause.__cause__
        earlier = next((each.error for each in self._of.values() if each.step == step), None)
        if not (step and step.then) or earlier is None:
            return step
        passes = isinstance(error, OSError) and not (self.has_effect or has_steps)
        return None if passes else step._replace(earlier=summary_of(earlier))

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
        members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        causes = [failure for each in (*members, error.__cause__) for failure in self._behind(each, seen)]
        yield from causes
        for each in self._behind(error.__context__, seen):
            if each.step.name or (each.step.then and not causes):  # a failed step of a detour keeps its retries
                yield each
