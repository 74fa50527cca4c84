"""Calls the handler of an attempt, inside the hooks of its app."""

from __future__ import annotations

from contextlib import AsyncExitStack, ExitStack
from typing import TYPE_CHECKING, Any

from rota.sched.base import tracing
from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.hooks import enter

if TYPE_CHECKING:
    from contextlib import AbstractContextManager

    from rota.sched.handlers.context import Context
    from rota.workers.attempt import Attempt


def call(ctx: Context, attempt: Attempt) -> Any:
    """Calls the handler inside the hooks of its app. Returns a coroutine if the handler is async."""
    return (_acall if attempt.handler.is_async else _call)(ctx, attempt, attempt.arguments())


def _call(ctx: Context, attempt: Attempt, arguments: dict[str, Any]) -> Any:
    handler, before = attempt.handler, CURRENT.set(ctx)
    try:
        if not (handler.hooks or tracing.on()):
            return handler.invoke(ctx, arguments)
        with ExitStack() as stack:
            stack.enter_context(_span(ctx, attempt))
            for hook in handler.hooks:
                stack.enter_context(hook(ctx))
            return handler.invoke(ctx, arguments)
    finally:
        CURRENT.reset(before)


async def _acall(ctx: Context, attempt: Attempt, arguments: dict[str, Any]) -> Any:
    handler, before = attempt.handler, CURRENT.set(ctx)
    try:
        if not (handler.hooks or tracing.on()):
            return await handler.invoke(ctx, arguments)
        async with AsyncExitStack() as stack:
            stack.enter_context(_span(ctx, attempt))
            await enter(stack, handler.hooks, ctx)
            return await handler.invoke(ctx, arguments)
    finally:
        CURRENT.reset(before)


def _span(ctx: Context, attempt: Attempt) -> AbstractContextManager[object]:
    names = {"rota.run": ctx.idempotency_key, "rota.attempt": ctx.attempt, "rota.queue": attempt.job.queue}
    return tracing.span(ctx.handler, attempt.policy.trace, names)
