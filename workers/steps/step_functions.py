"""Calls the function of a step once, and commits its result together with its writes.

While the function runs, `ctx` uses a `StepAttempt` in place of the attempt. So each step has its own pending writes,
transaction and checkpoint, even if other steps run concurrently. All rules for a handler's writes also apply to a step.
"""

import asyncio
import inspect
import json
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from functools import lru_cache, partial
from operator import attrgetter
from types import FunctionType
from typing import TYPE_CHECKING, Any, NamedTuple
lazy from concurrent.futures import Executor

from rota.sched.base import tracing
from rota.sched.base.errors import UsageError
from rota.sched.handlers.callables import called
from rota.sched.handlers.exceptions import Cancel, NoRetry, Snooze, Suspend, UnknownArgument
from rota.sched.handlers.signature import result_conversion
from rota.sched.model.attempts import End, Standing
from rota.sched.model.steps import VALUE_LIMIT
from rota.sched.store.transaction import Queries, SyncOrAsync, Transaction, run_now
from rota.workers.attempts.attempt import Attempt, Halt
from rota.workers.attempts.parts import WriteState
from rota.workers.commits.ended_blocks import note_dropped
from rota.workers.commits.transaction import ATTEMPT_LOCK, refuse_if_over
from rota.workers.concurrency.shield_from_cancel import outlasting
from rota.workers.steps.step_failures import StepStoppedError
from rota.workers.steps.step_state import IN_STEP
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.handlers.annotations import Conversion
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.steps import Steps


class Function(NamedTuple):
    """The function of a step, with its arguments and the conversion of its result."""

    function: Callable[..., Any]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    conversion: Conversion

    def loaded(self, name: str, text: str) -> Any:
        """Returns a stored result. Raises UnknownArgument if it does not fit, because newer code may have stored it."""
        try:
            return self.conversion.load(json.loads(text), "the result")
        except UsageError as error:
            raise misfit(name, error) from None


def misfit(step: str, error: UsageError) -> UnknownArgument:
    return UnknownArgument(
        f"the result of step {step!r} does not fit the return annotation of its function ({error}): deploy an annotation that "
        "accepts the stored result, for example with a default for a new field. A new name for the step, or a redrive "
        "with --from-step, would repeat its effect"
    )


def conversion_of(function: Callable[..., Any]) -> Conversion:
    plain = getattr(function, "__func__", function)
    inner = inspect.unwrap(plain) if hasattr(plain, "__wrapped__") else plain
    if type(plain) is type(inner) is FunctionType:
        with suppress(NameError, TypeError):  # its annotations have an unknown name, or no hash
            known = _known(inner.__code__, inner.__module__, inner.__annotations__.get("return", ...))
            known += () if known else [result_conversion(plain)]
            return known[0]
    return result_conversion(function)


@lru_cache(maxsize=4096)
def _known(*_: object) -> list[Conversion]:
    """The place for the conversion of a function. Its code identifies it, because each call creates a new closure."""
    return []


class _Later(NamedTuple):
    """What a sync function has returned in its thread. That is an awaitable if it is a plain decorator above `async def`."""

    value: Any


class StepAttempt:
    """An attempt as one step sees it. Only `completed` and the attributes in `__slots__` are the step's own.

    whole: the attempt. All other attributes come from it, so `lost` and `asleep` ignore the step's `writes` and `halt`.
    thread: the thread that calls the function.
    last_request: what has to commit with the step.
    halt: set if Rota has refused a call inside the function, so that the step must not be stored.
    """

    __slots__ = ("call", "halt", "last_request", "pools", "step", "steps", "thread", "whole", "writes")

    def __init__(self, steps: Steps, call: Call, checkpoint: str | None) -> None:
        self.whole, self.pools, self.steps = steps.attempt, steps.pools, steps
        self.call, self.step = call, call.name
        self.writes = WriteState(checkpoint)
        self.halt: Halt | None = None
        self.last_request: Transaction[Any] | None = None

    @property
    def completed(self) -> bool:
        """Whether the step has ended."""
        return self.writes.commit == "confirmed"

    if TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any: ...

    def keep_checkpoint(self, text: str) -> Transaction[dict[RunKey, Standing]]:
        """The request that stores the step's checkpoint. Its answer is like that of `Store.settle`."""
        keep = self.steps.keeping([self.steps.row_of(self.call)._replace(checkpoint=text)])

        def queries() -> Queries[dict[RunKey, Standing]]:
            return {} if (yield from keep.queries()) else {self.run.key: Standing(None)}

        return keep.with_queries(queries)

    def perform(self, function: Function) -> SyncOrAsync[str]:
        """Calls the function and commits. Returns the result as JSON text, or nothing if the store already had one.

        In an async handler, a sync function runs in a thread, and so does the commit of a transaction that it has opened.
        If the handler cancels such a step, the thread runs on, and commits nothing.
        """
        code, span = self._in_step(function), self.whole.execution.span
        return self._traced(code) if span and span.is_recording() else code

    def _traced(self, code: SyncOrAsync[str]) -> SyncOrAsync[str]:
        names = {"rota.run": str(self.run.key), "rota.step.attempt": self.call.attempts + 1}
        expected = Snooze, Cancel, Suspend, asyncio.CancelledError
        with tracing.step_span(self.execution.span, self.step, names, expected):
            return (yield from code)

    def _in_step(self, function: Function) -> SyncOrAsync[str]:
        invoke, before = partial(function.function, *function.args, **function.kwargs), IN_STEP.set(self)
        began, awaited = time.monotonic(), self.call.awaited
        try:
            if awaited and not inspect.iscoroutinefunction(called(function.function)):
                code = self._perform(function, invoke, began, in_thread=True)
                if not isinstance(text := (yield outlasting(_in_thread(None, run_now, code), self._abandon)), _Later):
                    return text  # type: ignore[no-any-return]
                invoke = partial(getattr, text, "value")
            self.writes.awaited = awaited
            return (yield from self._perform(function, invoke, began))  # type: ignore[no-any-return]
        finally:
            self.writes.commit = "confirmed"  # for the threads and tasks that the function has left behind
            IN_STEP.reset(before)

    def _abandon(self) -> bool:
        with ATTEMPT_LOCK:
            if not self.call.goes_next:
                self.writes.commit = "confirmed"
            return not self.call.goes_next

    def _perform(
        self, function: Function, invoke: Callable[[], Any], began: float, *, in_thread: bool = False
    ) -> SyncOrAsync[Any]:
        self.thread = threading.get_ident()
        try:
            try:
                value = invoke()
                if in_thread and self.writes.block is None:
                    return _Later(value)
                while self.writes.awaited and inspect.isawaitable(value):
                    value = yield value
            except Exception as error:
                self._refuse_strays(error)
                if isinstance(error, StopIteration):
                    raise StepStoppedError("the function has raised StopIteration") from error
                raise
            self._refuse_strays(None)
            text = self._dumped(function, value)
            if self.writes.block is not None and not self.writes.block.ended:
                self._refuse(
                    f"step {self.step!r} has returned while a ctx.transaction() was still open: leave it first"
                )
            emitted = (stream := self.output.stream) and stream.mark_calls(self.step)
            if stream and self.writes.block is None:
                yield from stream.wait(awaited=self.writes.awaited)
            refuse_if_over(self, self.pools)  # type: ignore[arg-type]
            yield from self.call.order.wait_to_store(self.call, locks=self.writes.block is not None)
            end = self.steps.end_of(self.call, text, time.monotonic() - began)
        except BaseException as error:
            with ATTEMPT_LOCK:
                self.writes.commit = "confirmed"  # so a thread that is still inside a block rolls it back
                note_dropped(self, error)  # type: ignore[arg-type]
            if self.writes.block is not None and self.writes.block.ended and not isinstance(error, GeneratorExit):
                yield self.writes.block.finish(error, awaited=self.writes.awaited)
            raise
        is_new = yield from self._commit(end)
        if emitted:
            stream.note_final(emitted)
        return text if is_new else ""

    def _refuse(self, why: str, cause: BaseException | None = None) -> None:
        error = NoRetry(why)
        error.__cause__ = cause
        raise error if self.completed else self.steps.refuse(error)

    def _refuse_strays(self, cause: BaseException | None) -> None:
        """Refuses the step if a write or job was recorded for the whole run while the step ran.

        A thread without the step's context causes this. A resume would skip the step, and so lose the write.
        """
        if self.whole.writes.pending:
            self._refuse(
                f"step {self.step!r} cannot be stored, because another thread or task has called ctx.write or ctx.follow meanwhile, which "
                "would not commit with it: start the step's threads with asyncio.to_thread or contextvars.copy_context().run, "
                "and move other calls into a step",
                cause,
            )

    def _dumped(self, function: Function, value: Any) -> str:
        """Returns the result as JSON text. Refuses one that cannot be stored, because a retry would fail in the same way."""
        if inspect.isawaitable(value):
            getattr(value, "close", lambda: None)()
            self._refuse(f"the function of step {self.step!r} has returned an awaitable: use `await ctx.astep`")
        try:
            return function.conversion.dump(value, "the result", VALUE_LIMIT)
        except Exception as error:
            self._refuse(f"the result of step {self.step!r} cannot be stored: {error}", error)
            raise

    def _commit(self, end: End) -> SyncOrAsync[bool]:
        """Commits the step. Returns False if the store already had it.

        If the commit gets no answer, the attempt is marked `in_doubt`, and can store nothing more. Only the next
        attempt can know whether the step is stored.
        """
        block, timers, new = self.writes.block, self.steps.outcomes.timers_to_commit() if self.call.task else (), True
        self.last_request = self.steps.keeping(ends=timers) if timers else None
        try:
            if block is not None:
                yield block.finish(end, awaited=self.writes.awaited)
            else:
                if self.last_request:
                    yield from self.steps.keep(self.call, self.last_request)
                commits = self.pools.step_commits
                store = partial(commits.store, self, end)
                new = yield outlasting(_in_thread(commits.threads, store)) if self.writes.awaited else store()
        except BaseException as error:
            self.whole.writes.in_doubt |= self.writes.in_doubt or self.writes.commit == "sent"
            if block and self.completed and isinstance(error, Exception):  # from Django's `on_commit`
                self.steps.refuse(error)  # the step is stored, so the handler must not take it for failed
            raise
        if timers:
            self.steps.outcomes.note_stored(timers)
        return new


def _share(name: str) -> None:
    def assign(own: StepAttempt, value: Any) -> None:
        setattr(own.whole, name, value)

    setattr(StepAttempt, name, property(attrgetter(f"whole.{name}"), assign))


for _name in {*dir(Attempt)} - {*dir(StepAttempt)}:
    if _name[0] != "_":
        _share(_name)


def _in_thread(threads: Executor | None, function: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
    return asyncio.get_running_loop().run_in_executor(threads, copy_context().run, function, *args)
