"""Makes event loops report the new tasks and timers of handlers to their trees (`task_tree.py`).

It wraps the methods of a loop's class. A task factory would collide with those of Sentry and anyio.
It also wraps asyncio's locks and semaphores, for `lock_order.py`.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Hashable
from contextlib import suppress
from contextvars import Context, copy_context
from functools import cache, partial
from typing import TYPE_CHECKING, Any

from rota.sched.handlers.context import CURRENT
from rota.workers.runtime.left_threads import around, wrap
from rota.workers.steps.replay.lock_order import LockOrder, note_user
from rota.workers.steps.step_failures import note_start
from rota.workers.steps.tasks.branches import BRANCHES, own_tree
from rota.workers.steps.tasks.task_marks import is_app, place_of
from rota.workers.steps.tasks.task_tree import calling_frame

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.workers.steps.tasks.task_tree import Tree


def _tree(loop: asyncio.AbstractEventLoop, variables: Context | None) -> Tree | None:
    """The tree to which a new task or timer belongs. None outside a handler, and inside a step."""
    if (ctx := CURRENT.get() if variables is None else variables.get(CURRENT)) is None:
        return None
    if BRANCHES in (variables := copy_context() if variables is None else variables):
        tasks = variables[BRANCHES]
        return tasks.tree if tasks and tasks.loop is loop and not tasks.ended else None
    attempt = getattr(ctx, "_attempt", None)
    return own_tree(ctx, loop) if attempt and not (attempt.step or attempt.over or attempt.handler.hosted) else None


def _create_task(create: Callable[..., Any], loop: Any, coro: Any, **options: Any) -> Any:
    if tree := _tree(loop, options.get("context")):
        return note_start(tree.start_task(partial(create, loop, coro, **options), coro))
    return create(loop, coro, **options)


def _call_at(start: Callable[..., Any], loop: Any, when: float, callback: Any, *args: Any, context: Any = None) -> Any:
    if tree := _tree(loop, context):
        return tree.start_timer(partial(start, loop, when), when, callback, args, context)
    return start(loop, when, callback, *args, context=context)


def _call_later(
    start: Callable[..., Any], loop: Any, delay: float, callback: Any, *args: Any, context: Any = None
) -> Any:
    if tree := _tree(loop, context):
        return tree.start_timer(partial(start, loop, delay), loop.time() + delay, callback, args, context)
    return start(loop, delay, callback, *args, context=context)


def _tree_of_app() -> Tree | None:
    """The tree of a handler that calls a lock's method. None for the calls of Rota, of a library and of the lock itself."""
    with suppress(RuntimeError):  # another thread may hand the coroutine to the loop
        if tree := _tree(asyncio.get_running_loop(), None):
            here: Any = inspect.currentframe()
            caller = here.f_back.f_back.f_back  # past the hook and its wrapper
            del here  # it would be a cycle
            inner = caller.f_globals.get("__name__", "").startswith(("asyncio.locks", "rota."))
            if (caller.f_code.co_name == "__aenter__" or not inner) and (frame := calling_frame()) and is_app(frame):
                return tree
    return None


def _acquire(inner: Callable[[Any], Any], lock: object) -> Any:
    if not isinstance(lock, Hashable):
        return inner(lock)
    tree = _tree_of_app()
    if isinstance(lock, asyncio.Semaphore):
        note_user(lock, tree)
    if not tree:
        return inner(lock)
    ctx: Any = CURRENT.get()
    ctx._read_notes()  # noqa: SLF001 - it is no part of `Context`
    attempt = ctx._whole  # noqa: SLF001
    return LockOrder.of(attempt).acquire(lock, inner, place_of(calling_frame()), tree, attempt)


def _locked(inner: Callable[[Any], bool], lock: object) -> bool:
    order: LockOrder | None = getattr(getattr(CURRENT.get(), "_whole", None), "lock_order", None)
    return inner(lock) or bool(order and order.held and _tree_of_app() and order.is_taken(lock))


def _after_reschedule(_: None, timeout: Any) -> None:
    """Asyncio queues a timeout whose deadline has passed as a callback, and not as a timer."""
    handle = timeout._timeout_handler  # noqa: SLF001
    if handle and not hasattr(handle, "when") and (tree := _tree(loop := asyncio.get_running_loop(), None)):
        handle.cancel()
        timeout._timeout_handler = tree.start_timer(loop.call_soon, timeout.when(), timeout._on_timeout, (), None)  # noqa: SLF001


@cache
def watch_loops(kind: type) -> None:
    """Makes the event loops of a class, such as that of uvloop, report the tasks and timers of handlers."""
    if kind is asyncio.BaseEventLoop:
        wrap(asyncio.Timeout, "reschedule", _after_reschedule)
        for lock in (asyncio.Lock, asyncio.Semaphore):
            around(lock, "acquire", _acquire)
            around(lock, "locked", _locked)
    else:
        watch_loops(asyncio.BaseEventLoop)
        if issubclass(kind, asyncio.BaseEventLoop):
            return
        around(kind, "call_later", _call_later)
    around(kind, "call_at", _call_at)
    around(kind, "create_task", _create_task)


def watch_running_loop() -> None:
    kind: Any = type(asyncio.get_running_loop())
    watch_loops(kind)
