"""Runs the steps and the waits of an attempt (`sched/model/steps.py`).

A step is a function whose result is stored, so that a later attempt of the run skips it. A wait is `ctx.sleep` or
`ctx.wait_for`. It ends the attempt, and the run later resumes by calling the handler again.

While the function of a step runs, `ctx` uses a `StepAttempt` in place of the attempt. So each step has its own pending
writes and its own transaction, even if other steps run concurrently. All rules for a handler's writes also apply to a
step.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import time
from contextlib import contextmanager
from contextvars import ContextVar
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import seconds
from rota.sched.base.errors import Refused, UsageError
from rota.sched.base.least_size import least_size
from rota.sched.base.storable import checked_loads, clean_json, loads
from rota.sched.handlers.exceptions import NoRetry, NoSignal, Suspend
from rota.sched.handlers.returns import Returns
from rota.sched.model.steps import MOST_AWAITED, MOST_STEPS, RUN_LIMIT, VALUE_LIMIT, Step, Wait, check_name
from rota.sched.store.common.steps import decide, keeping_steps, stored_steps
from rota.sched.store.transaction import run_awaited, run_now
from rota.workers.attempts.handover import NOTHING
from rota.workers.attempts.judge_attempt import DETAILS
from rota.workers.commits.step_commits import StepCommits
from rota.workers.commits.transaction import TURN, refuse_if_over, superseded
from rota.workers.running.branches import BRANCHES, LOOK_SECONDS, Ending

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Sequence

    from rota.sched.model.attempts import End
    from rota.sched.model.policy import Duration
    from rota.sched.store.transaction import Work
    from rota.workers.attempts.attempt import Attempt, Commit
    from rota.workers.commits.connection_pools import Pools
    from rota.workers.running.branches import Branches

IN_STEP: ContextVar[Any] = ContextVar("step", default=None)
"""The `StepAttempt` whose function is running in this thread or task."""
_ACTED = (
    "the handler has submitted a job or committed a transaction outside the steps, which each resume would do again: "
    "move that into a step"
)


class StepAttempt:
    """An attempt as one step sees it. The attributes in `__slots__` are the step's own, and all others are the attempt's.

    step_end: the report for the store with the step's result. It is set once the function has returned.
    close_block: commits or rolls back the step's `ctx.transaction()`. That transaction stays open after the function
        has exited its `with` block, so that it commits together with the step's result.
    """

    __slots__ = ("block", "close_block", "commit", "in_doubt", "pending", "step", "step_end", "whole")

    def __init__(self, whole: Attempt, step: str) -> None:
        self.whole, self.step, self.pending = whole, step, NOTHING
        self.commit: Commit = "none"
        self.in_doubt = False
        self.block: Any = None
        self.close_block = self.step_end = self.block

    @property
    def completed(self) -> bool:
        """Whether the step has ended."""
        return self.commit == "confirmed"

    def __getattr__(self, name: str) -> Any:
        return getattr(self.whole, name)

    def __setattr__(self, name: str, value: Any) -> None:
        object.__setattr__(self, name, value) if name in self.__slots__ else setattr(self.whole, name, value)


class Steps:
    """The steps of one attempt. The methods are generators (`Work`), so the same code serves sync and async handlers."""

    def __init__(self, attempt: Attempt, pools: Pools, deadline: float) -> None:
        if attempt.handler.hosted:
            raise UsageError("a Celery task cannot have steps or waits: write a Rota handler, and submit it")
        self._attempt, self._pools, self._store = attempt, pools, keeping_steps(pools.store)
        pools.step_commits = pools.step_commits or StepCommits(pools)
        self._stored: dict[str, Step] | None = None if attempt.run.returned else {}
        self._deadline = deadline
        """The attempt's timeout, on the monotonic clock."""
        self._branches: Branches | None = None
        self._reading = asyncio.Lock()
        self._endings: set[Ending] = set()
        self._used: set[str] = set()
        self._open: list[Step] = []
        """The waits that have not ended."""
        self._busy = self._count = self._last = self._bytes = 0
        """The steps and waits in progress, the run's number of steps, its highest step number, and the bytes of its results."""

    def step(
        self,
        name: str,
        function: Callable[..., Any],
        call: Callable[[], Any],
        ending: Ending | None = None,
        *,
        awaited: bool,
    ) -> Work[Any]:
        """Runs a step and stores its result, or returns the stored result. `call` calls `function` with its arguments."""
        if not callable(function):
            raise UsageError(f"step {name!r} got {quoted(function)}: give the function, and its arguments after it")
        with self._claim(name):
            returns = _returns(function)
            if (stored := (yield from self._find(name, waits=False, awaited=awaited))) is not None:
                return _loaded(name, returns, str(stored.result))
            if self._attempt.cancelled:
                raise asyncio.CancelledError
            if time.monotonic() > self._deadline:
                raise self._attempt.timed_out()
            own: Any = StepAttempt(self._attempt, name)
            number, began, before = self._number(), time.monotonic(), IN_STEP.set(own)
            try:
                try:
                    with self._without_strays(name):
                        returned = yield _call(name, call, awaited=awaited)
                    text = self._dumped(name, returns, returned)
                    value = _loaded(name, returns, text)
                    own.step_end = self._end(name, number, text, began)
                    refuse_if_over(own, self._pools)
                except BaseException as error:
                    if own.close_block is not None and not isinstance(error, GeneratorExit):
                        yield own.close_block(error)
                    raise
                if ending:
                    ending.begin()
                new = yield from self._commit(own, awaited=awaited)
            finally:
                own.commit = "confirmed"  # for the threads and tasks that the function has left behind
                IN_STEP.reset(before)
            self._attempt.renewed = time.monotonic()
            if not new:
                self._stored = None
                value = _loaded(name, returns, str((yield from self._find(name, waits=False, awaited=awaited)).result))  # type: ignore[union-attr]
            return value

    async def astep(self, name: str, function: Callable[..., Any], call: Callable[[], Any]) -> Any:
        """Runs a step of an async handler.

        A sync function runs in a thread together with its commit, because its transaction belongs to that thread.
        """

        async def run(ending: Ending | None) -> Any:
            is_async = inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)
            if is_async or name in (self._stored or ()):
                return await run_awaited(self.step(name, function, call, ending, awaited=True))
            with self._counted():
                return await asyncio.to_thread(run_now, self.step(name, function, call, ending, awaited=False))

        return await self._among_branches(name, run)

    async def _among_branches(self, name: str, run: Callable[[Ending | None], Awaitable[Any]]) -> Any:
        """Runs a step or a wait of an async handler. Concurrent ones return in the same order at each resume."""
        check_name(name, "the name of a step")
        if (branches := BRANCHES.get()) is None:
            return await run(None)
        self._branches = branches
        with branches.inside():
            refuse_if_over(self._attempt, self._pools)
            async with self._reading:
                stored = await run_awaited(self._read(awaited=True))
            await branches.take_turn(name, stored.get(name))
            ending = Ending(self._endings)
            try:
                value = await run(ending)
                if ending.begun:
                    await ending.take_turn(lambda: run_awaited(self._request_steps(name, awaited=True)))
                return value
            finally:
                ending.leave()

    @contextmanager
    def _without_strays(self, name: str) -> Iterator[None]:
        """Raises NoRetry if a write or job was recorded for the whole run while the step ran.

        A thread without the step's context causes this. A resume would skip the step, and so lose the write.
        """
        cause = None
        try:
            yield
        except Exception as error:
            if not self._attempt.pending:
                raise
            cause = error
        if self._attempt.pending:
            raise NoRetry(
                f"step {name!r} cannot be stored, because another thread or task has called ctx.write or ctx.follow meanwhile, which "
                "would not commit with it: start the step's threads with asyncio.to_thread or contextvars.copy_context().run, "
                "and move other calls into a step"
            ) from cause

    @contextmanager
    def _counted(self) -> Iterator[None]:
        with TURN:
            self._busy += 1
        try:
            yield
        finally:
            with TURN:
                self._busy -= 1

    @property
    def _renews(self) -> bool:
        """Whether the run's retries have a time limit (`retry_for`). Each step and wait restarts that time."""
        return self._attempt.policy.retrying(self._attempt.handler.retry).retry_for is not None

    def _end(self, name: str, number: int, text: str, began: float) -> End:
        took = time.monotonic() - began
        return self._attempt.end("step", name, text, seconds=took, redispatch=self._renews, waits=True, number=number)

    def _commit(self, own: Any, *, awaited: bool) -> Work[bool]:
        """Commits a step. Returns False if the store already had it.

        If the commit gets no answer, the attempt is marked `in_doubt`, and can store nothing more. Only the next
        attempt can know whether the step is stored.
        """
        if own.block is not None and own.close_block is None:
            raise Refused(f"step {own.step!r} has returned while a ctx.transaction() was still open: leave it first")
        try:
            if own.close_block is not None:
                yield own.close_block(None)
                return True
            store = partial(self._pools.step_commits.store, own, own.step_end)
            new: bool = yield asyncio.to_thread(store) if awaited else store()
        except BaseException as error:
            self._attempt.in_doubt |= own.in_doubt or own.commit == "sent" or isinstance(error, asyncio.CancelledError)
            raise
        return new

    def wait(self, name: str, signals: Sequence[str], duration: float | None, *, awaited: bool) -> Work[Step]:
        """Returns the wait if it has ended. Otherwise raises Suspend, which puts the run to sleep."""
        work = partial(self._wait, name, signals, duration, awaited=awaited)
        if not awaited:
            return (yield from work(None))
        step: Step = yield self._among_branches(name, lambda ending: run_awaited(work(ending)))
        return step

    def _wait(
        self, name: str, signals: Sequence[str], duration: float | None, ending: Ending | None, *, awaited: bool
    ) -> Work[Step]:
        attempt = self._attempt
        with self._claim(name):
            step = yield from self._find(name, waits=True, awaited=awaited)
            if step is None or step.ended_at is None:
                wait = Wait(name, step.number if step else self._number(), list(signals), duration, self._renews)
                step = yield from self._decide(wait, ending, awaited=awaited)
        if step.ended_at is not None:
            return step
        self._open.append(step)
        if ending:
            ending.leave()
        if awaited and self._branches:
            try:
                yield self._branches.until_idle(name, lambda: attempt.asleep)
            except BaseException:
                self._open.remove(step)
                raise
        while self._busy:  # sleeping now would cut off a concurrent step
            yield (asyncio.sleep if awaited else time.sleep)(LOOK_SECONDS)
        with TURN:
            if attempt.acted:  # a concurrent task or thread has done that
                raise NoRetry(f"the run cannot sleep in step {name!r}, because {_ACTED}")
            attempt.asleep = tuple(self._open)
        raise Suspend

    def _decide(self, wait: Wait, ending: Ending | None, *, awaited: bool) -> Work[Step]:
        attempt = self._attempt
        request = decide(self._store, attempt.run.key, attempt.run.fence, wait)
        if ending:
            ending.begin()
        if (step := (yield from self._pools.request(attempt, request, awaited=awaited))) is None:
            raise superseded(attempt)
        self._bytes += len(step.result or "")
        if step.ended_at is not None:
            attempt.renewed = time.monotonic()
        return step

    @contextmanager
    def _claim(self, name: str) -> Iterator[None]:
        """Reserves the name of a step, or raises an error if the step cannot begin here. A step that fails frees its name again."""
        attempt = self._attempt
        check_name(name, "the name of a step")
        with TURN:
            refuse_if_over(attempt, self._pools)
            if why := self._why_not(name):
                raise NoRetry(f"step {name!r} cannot begin, because {why}")
            self._used.add(name)
            self._busy += 1
        try:
            yield
        except BaseException:
            self._used.discard(name)
            raise
        finally:
            with TURN:
                self._busy -= 1

    def _why_not(self, name: str) -> str | None:
        attempt, outer = self._attempt, IN_STEP.get()
        if name in self._used:
            return "the run has already used that name: make each name unique, for example with the id of its item"
        if outer is not None and outer.whole is attempt:
            return "it is inside another step: call it from the handler"
        if attempt.block is not None:
            return "a ctx.transaction() is open: open it inside the step's function"
        if attempt.pending:
            pending = "a ctx.write or ctx.follow outside the steps is pending, which each resume would record again"
            return f"{pending}: move it into a step, or below the last one"
        return _ACTED if attempt.acted else None

    def _read(self, *, awaited: bool) -> Work[dict[str, Step]]:
        """The stored steps by name. Only the first call asks the store."""
        if (stored := self._stored) is None:
            rows = yield from self._request_steps(None, awaited=awaited)
            self._stored = stored = {step.step_name: step for step in rows}
            self._count = max(self._count, len(rows))
            self._last = max([self._last, *(step.number for step in rows)])
            self._bytes = max(self._bytes, sum(len(step.result or "") for step in rows))
        return stored

    def _request_steps(self, name: str | None, *, awaited: bool) -> Work[list[Step]]:
        request = stored_steps(self._store, self._attempt.run.key, name)
        return self._pools.request(self._attempt, request, awaited=awaited)

    def _find(self, name: str, *, waits: bool, awaited: bool) -> Work[Step | None]:
        """The stored step with this name."""
        if (step := (yield from self._read(awaited=awaited)).get(name)) and waits == (step.until is None):
            kind = "the result of a function" if waits else "a wait"
            raise NoRetry(f"step {name!r} is stored as {kind}: give the new step another name")
        return step

    def _number(self) -> int:
        with TURN:
            if self._count >= MOST_STEPS or self._bytes > RUN_LIMIT:
                limit = f"{MOST_STEPS} steps" if self._count >= MOST_STEPS else f"{RUN_LIMIT} bytes of results"
                raise NoRetry(f"the run has reached its limit of {limit}: continue in a new job, with ctx.follow")
            self._count, self._last = self._count + 1, self._last + 1
            return self._last

    def _dumped(self, name: str, returns: Returns, value: Any) -> str:
        """Returns a step's result as JSON text. Raises NoRetry if it cannot be stored, because a retry would fail in the same way."""
        text = ""
        try:
            if (size := least_size(value, 2 * VALUE_LIMIT)) <= 2 * VALUE_LIMIT:
                size = len((text := returns.dump(value)).encode())
                if "{" in text:
                    checked_loads(text)
        except Exception as error:  # the serializers of a user's class may raise anything
            why = str(error).replace("of the handler", "of its function")
            raise NoRetry(f"the result of step {name!r} cannot be stored: {why}") from error
        if size > VALUE_LIMIT:
            why = f"{size} bytes or more, the limit is {VALUE_LIMIT}"
            raise NoRetry(f"the result of step {name!r} has {why}: store the data elsewhere, and return a reference")
        if clean_json(text) != text:
            raise NoRetry(f"the result of step {name!r} has a NUL character or a lone surrogate: remove or encode it")
        self._bytes += size
        return text

    def sleep(self, name: str, duration: Duration, *, awaited: bool) -> Work[None]:
        yield from self.wait(name, [], seconds(duration, f"the duration of sleep {name!r}"), awaited=awaited)

    def wait_for(
        self, signal: str | Sequence[str], timeout: Duration | None, default: Any, name: str | None, *, awaited: bool
    ) -> Work[Any]:
        several = isinstance(signal, list | tuple)
        names = [check_name(each, "the name of a signal") for each in (signal if several else [signal])]
        if not 0 < len(names) <= MOST_AWAITED:
            raise UsageError(f"wait_for got {len(names)} signals: give 1 to {MOST_AWAITED}")
        if timeout is None and default is not ...:
            raise UsageError(
                f"wait_for({quoted(signal)}) has a default, which it would never return: give a timeout, too"
            )
        duration = None if timeout is None else seconds(timeout, "timeout")
        name = " or ".join(sorted(names)) if name is None else name
        step = yield from self.wait(name, names, duration, awaited=awaited)
        if step.signal_name is not None:
            value = loads(str(step.result))
            return (step.signal_name, value) if several else value
        if default is ...:
            remedy = f"to wait again, redrive the run with --from-step {step.step_name!r}"
            error = NoSignal(f"no signal {' or '.join(map(repr, names))} has come by {step.until}: {remedy}")
            vars(error)[DETAILS] = {"step": step.step_name}
            raise error
        return default


def _call(name: str, call: Callable[[], Any], *, awaited: bool) -> Any:
    if inspect.isawaitable(value := call()) and not awaited:
        getattr(value, "close", lambda: None)()
        remedy = "give an `async def` function and its arguments to `await ctx.astep`, without a lambda"
        raise NoRetry(f"the function of step {name!r} has returned an awaitable: {remedy}")
    return value


def _returns(function: Callable[..., Any]) -> Returns:
    """Returns the serializer for a function's result. Closures are not cached, because each call creates a new one."""
    plain = getattr(function, "__func__", function)
    while isinstance(plain, partial):
        plain = plain.func
    if inspect.isclass(plain) or inspect.isbuiltin(plain):  # they may have no signature
        return _shared_returns(_anything)
    shared = inspect.isfunction(plain) and "<locals>" not in plain.__qualname__
    return _shared_returns(plain) if shared else Returns(plain, "")


def _anything() -> Any: ...


@lru_cache(maxsize=4096)
def _shared_returns(function: Callable[..., Any]) -> Returns:
    return Returns(function, "")


def _loaded(name: str, returns: Returns, text: str) -> Any:
    try:
        return returns.load_exactly(json.loads(text))
    except UsageError as error:
        remedy = "correct the annotation, give the step a new name, or redrive the run with --from-step"
        raise NoRetry(
            f"the result of step {name!r} does not fit the return annotation of its function ({error}): {remedy}"
        ) from None
