"""Calls the handler of an attempt, inside the hooks of its app and with context variables of its own.

A sync function can return a coroutine, as a plain decorator above `async def` does. Rota cannot know that before the
call, because the decorator might also use `asyncio.run`. So the function runs in a thread, which then waits while the
event loop runs the coroutine. An async handler of a Django app is called in the same way, so that the waiting thread
can run its ORM calls.
"""

import decimal
import sys
from asyncio import CancelledError, current_task, get_running_loop, to_thread
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack
from contextvars import Context as Variables
from contextvars import ContextVar, copy_context
from functools import partial
from inspect import CORO_CREATED, getcoroutinestate
from types import CoroutineType
from typing import Any, cast

from rota.sched.base import tracing
from rota.sched.base.arguments import quoted
from rota.sched.handlers.context import CURRENT, Context
from rota.sched.handlers.exceptions import Cancel, NoRetry, Snooze, Suspend
from rota.sched.handlers.hooks import enter
from rota.sched.model.inheritance import INHERITANCE
from rota.sched.store.transaction import run_awaited, run_now
from rota.workers.attempts.judge_attempt import verdict_in
from rota.workers.commits.ended_blocks import conclude, roll_back
from rota.workers.concurrency import forks, lazy_results, sentry_scopes
from rota.workers.concurrency.run_queue import QUEUE, Routing, RunQueue
from rota.workers.concurrency.run_threads import RunThread
from rota.workers.execution import clean_up
from rota.workers.steps.step_state import END
lazy from rota.workers.attempts.attempt import Attempt

type Wait = Callable[[Attempt, Coroutine[Any, Any, Any]], Any]

_WAIT: ContextVar[Wait] = ContextVar("wait")
IN_HOOK: ContextVar[bool] = ContextVar("in hook", default=False)
"""True for the hooks once the handler has ended, but not for the tasks and threads that it has left. A hook undoes no step."""
WAITING: ContextVar[RunThread | None] = ContextVar("waiting", default=None)
"""The handler's thread, while it waits for the handler's coroutine and runs its `sync_to_async` calls. Else None."""


class StartVariables:
    """The context variables with which each run begins: those that the app has set at its import and in its worker hooks.

    wait: runs a coroutine in the event loop for a sync handler, and returns its value.
    """

    def __init__(self, variables: Variables, wait: Wait) -> None:
        self._variables = variables.copy()
        self._variables.run(_WAIT.set, wait)
        self._decimal = next((each for each in variables.values() if type(each) is decimal.Context), None)

    def copy(self) -> Variables:
        """Returns the variables for one run."""
        variables = self._variables.copy()
        if self._decimal is not None:  # programs change it in place: `getcontext().prec = 2`
            variables.run(decimal.setcontext, self._decimal.copy())
        if "sentry_sdk" in sys.modules:
            variables.run(sentry_scopes.begin)
        return variables


def call(ctx: Context, attempt: Attempt) -> Any:
    """Calls the handler inside the hooks of its app. Returns a coroutine for an async handler that needs no thread.

    The call, or else the coroutine, has to run in context variables that `StartVariables.copy` has returned.
    """
    handler, arguments = attempt.handler, attempt.arguments() if attempt.handler.gets_arguments else {}
    if handler.items:
        return _acall(ctx, attempt, arguments)
    if handler.thread_hook is None:
        return (_acall if handler.is_async else _call)(ctx, attempt, arguments)
    with handler.thread_hook():
        if handler.is_async:
            return _WAIT.get()(attempt, _acall(ctx, attempt, arguments))
        return _call(ctx, attempt, arguments)


def _call(ctx: Context, attempt: Attempt, arguments: dict[str, Any]) -> Any:
    handler = attempt.handler
    if (inherited := attempt.inheritance) is not INHERITANCE.get():
        INHERITANCE.set(inherited)  # the variables are this run's own
    with CURRENT.set(ctx):
        if attempt.policy.clean_up:
            run_now(clean_up.prepare(attempt, cast("Any", ctx)._pools, arguments, awaited=False))  # noqa: SLF001 - it is no part of `Context`
        if attempt.run.has_stream:
            run_now(cast("Any", ctx)._resume_stream(awaited=False))  # noqa: SLF001 - it is no part of `Context`
        if not (handler.hooks or tracing.on() or "asgiref.sync" in sys.modules):
            return _concluded(attempt, partial(_invoke, ctx, attempt, arguments))
        with RunThread().for_asgiref(), _span(ctx, attempt) as attempt.execution.span:
            return _concluded(attempt, partial(_in_hooks, ctx, attempt, arguments))


async def _acall(ctx: Context, attempt: Attempt, arguments: dict[str, Any]) -> Any:
    handler = attempt.handler
    if (inherited := attempt.inheritance) is not INHERITANCE.get():
        INHERITANCE.set(inherited)  # the variables are this run's own
    attempt.writes.awaited = True
    with CURRENT.set(ctx):
        if attempt.policy.clean_up:
            await run_awaited(clean_up.prepare(attempt, cast("Any", ctx)._pools, arguments, awaited=True))  # noqa: SLF001 - as in `_call`
        if attempt.run.has_stream:
            await run_awaited(cast("Any", ctx)._resume_stream(awaited=True))  # noqa: SLF001 - as above
        if not (handler.hooks or tracing.on() or "asgiref.sync" in sys.modules):
            return await _aconcluded(attempt, _ainvoke(attempt, handler.invoke, ctx, arguments))
        with _thread().for_asgiref(), _span(ctx, attempt) as attempt.execution.span:
            return await _aconcluded(attempt, _in_async_hooks(ctx, attempt, arguments))


def _in_hooks(ctx: Context, attempt: Attempt, arguments: dict[str, Any]) -> Any:
    with ExitStack() as stack:
        for hook in attempt.handler.hooks:
            stack.enter_context(hook(ctx))
        stack.callback(IN_HOOK.set, True)
        return _invoke(ctx, attempt, arguments)


async def _in_async_hooks(ctx: Context, attempt: Attempt, arguments: dict[str, Any]) -> Any:
    async with AsyncExitStack() as stack:
        await enter(stack, attempt.handler.hooks, ctx)
        stack.callback(IN_HOOK.set, True)
        return await _ainvoke(attempt, attempt.handler.invoke, ctx, arguments)


def _concluded(attempt: Attempt, invoke: Callable[[], Any]) -> Any:
    """Calls the handler, and then ends the block that it has left open."""
    try:
        value = invoke()
    except BaseException as error:
        _conclude(attempt, None, error)
        if snoozes := _snoozes(attempt, error):
            snoozes()
        raise
    else:
        if attempt.writes.block or attempt.steps:
            _conclude(attempt, value, None)
        return value
    finally:
        if attempt.output.spending and not attempt.writes.block:  # an open block has SQLite's lock
            run_now(attempt.output.spending.wait(awaited=False))


def _conclude(attempt: Attempt, value: Any, error: BaseException | None) -> None:
    if (block := attempt.writes.block) and block.ended and block.is_async:  # the handler has returned a coroutine
        _WAIT.get()(attempt, run_awaited(conclude(attempt, value, error, awaited=True)))
    else:
        run_now(conclude(attempt, value, error, awaited=False))


async def _aconcluded(attempt: Attempt, invoked: Coroutine[Any, Any, Any]) -> Any:
    try:
        value = await invoked
    except BaseException as error:
        await run_awaited(conclude(attempt, None, error, awaited=True))
        if snoozes := _snoozes(attempt, error):
            await to_thread(snoozes)
        raise
    else:
        if attempt.writes.block or attempt.steps:
            await run_awaited(conclude(attempt, value, None, awaited=True))
        return value
    finally:
        if attempt.output.spending and not (attempt.writes.block or isinstance(sys.exception(), GeneratorExit)):
            await run_awaited(attempt.output.spending.wait(awaited=True))


def _snoozes(attempt: Attempt, error: BaseException) -> Callable[[], None] | None:
    """The request to make before a snooze. A polling handler means each of its submits, so the next attempt repeats them."""
    asks = isinstance(verdict_in(error), Snooze) and not (attempt.halt or attempt.handler.hosted or attempt.is_trial)
    return cast("Any", CURRENT.get())._snoozes if asks else None  # noqa: SLF001 - it is no part of `Context`


def _invoke(ctx: Context, attempt: Attempt, arguments: dict[str, Any]) -> Any:
    depth = forks.depth
    try:
        value = attempt.handler.invoke(ctx, arguments)
    except BaseException as error:
        _failed(attempt, depth, error)
        run_now(roll_back(attempt, error, awaited=False))  # before the hooks, whose writes may use the same connection
        raise
    _keep_forks_in(depth)
    if type(value) not in lazy_results.PLAIN:
        if lazy_results.awaitable(value):
            return _WAIT.get()(attempt, _continue_in_loop(attempt, value))
        lazy_results.refuse(attempt.handler.name, value)
    if attempt.steps or attempt.run.has_steps:
        _check_return(attempt)
    return value


def _check_return(attempt: Attempt) -> None:
    """Refuses the return of a handler that has missed a stored call, or has forgotten to await one."""
    cast("Any", CURRENT.get())._check_path(END)  # noqa: SLF001 - it is no part of `Context`
    for name, coroutine in attempt.steps.to_await if attempt.steps else ():
        if getcoroutinestate(coroutine) == CORO_CREATED:
            raise NoRetry(
                f"the handler has returned, but step {quoted(name)} has not begun: await it in an async handler"
            )


async def _ainvoke(attempt: Attempt, invoke: Callable[..., Any], *args: Any) -> Any:
    may_step = attempt.execution.shared_call is None and isinstance(get_running_loop(), Routing)
    depth, queue = forks.depth, RunQueue(attempt) if may_step else None
    try:
        try:
            if attempt.run.has_steps:
                await cast("Any", CURRENT.get())._steps.resume()  # noqa: SLF001 - it is no part of `Context`
            value = invoke(*args)
            if type(value) is CoroutineType:  # as nearly always
                value = await value
            if type(value) not in lazy_results.PLAIN:
                value = await lazy_results.awaited(value)
            _keep_forks_in(depth)
            if attempt.steps:
                _check_return(attempt)
        except BaseException as error:
            _failed(attempt, depth, error)
            await _end_calls(attempt, queue, error)
            raise
        await _end_calls(attempt, queue, None)
    except BaseException as error:
        await run_awaited(roll_back(attempt, error, awaited=True))
        raise
    if type(value) not in lazy_results.PLAIN:
        lazy_results.refuse(attempt.handler.name, value)
    return value


async def _end_calls(attempt: Attempt, queue: RunQueue | None, error: BaseException | None) -> None:
    """Ends the calls that an async handler has left. Raises Suspend in place of the cancel with which Rota has ended it."""
    QUEUE.set(None)
    if not (order := attempt.steps and attempt.steps.tasks) or isinstance(error, GeneratorExit):
        if queue:
            queue.close()
        return
    await order.finish(error)
    if isinstance(error, CancelledError):
        _lengthen(
            error, next((each for each in reversed(attempt.steps.errors) if isinstance(each, CancelledError)), None)
        )
    if order.interrupted:
        cast("Any", current_task()).uncancel()
    if attempt.halt and isinstance(error, CancelledError) and not cast("Any", current_task()).cancelling():
        raise Suspend from None


def _lengthen(cancel: BaseException, of_step: BaseException | None) -> None:
    """A step runs in a task of its own. This lets the traceback of a timeout show where its function was waiting."""
    last = cancel.__traceback__
    while last and last.tb_next:
        last = last.tb_next
    if last and of_step and of_step is not cancel:
        last.tb_next = of_step.__traceback__


async def _continue_in_loop(attempt: Attempt, value: Any) -> Any:
    attempt.writes.awaited = True
    with _thread().for_asgiref():
        return await _ainvoke(attempt, lambda: value)


def _thread() -> RunThread:
    return WAITING.get() or RunThread()


def _failed(attempt: Attempt, depth: int, error: BaseException) -> None:
    """Saves the context variables for the error's log line, before the hooks reset the variables that they have set."""
    _keep_forks_in(depth, error)
    attempt.execution.variables = copy_context()


def _keep_forks_in(depth: int, error: BaseException | None = None) -> None:
    """Ends a process that the handler has forked, if that process returns or raises out of the handler.

    Otherwise the fork would also exit the hooks, and end the run a second time.
    """
    if forks.depth != depth:
        forks.end_fork(error)


def _span(ctx: Context, attempt: Attempt) -> AbstractContextManager[object]:
    names = {"rota.run": ctx.idempotency_key, "rota.attempt": ctx.attempt, "messaging.message.id": ctx.idempotency_key}
    return tracing.span(ctx.handler, attempt.delivered.queue, attempt.policy.trace, names, (Snooze, Cancel, Suspend))
