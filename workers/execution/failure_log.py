"""The exceptions of failed attempts: their tracebacks, their log lines, and the memory that they keep alive."""

import json
import logging
import sys
import traceback
from collections.abc import Callable, Iterable
from contextvars import copy_context
from functools import partial
from itertools import takewhile
from types import CodeType, FrameType, TracebackType
from typing import Any
lazy import asyncio

from rota.sched.base.masks import mask_text
from rota.sched.handlers.context import REPORTING
from rota.workers.attempts.tracebacks import STACK, traceback_of
from rota.workers.concurrency import sentry_scopes
lazy from rota.sched.model.attempts import End
lazy from rota.workers.attempts.attempt import Attempt

log = logging.getLogger("rota.workers.pipeline")  # users configure this name


class IsolatedError(Exception):
    """Replaces, in a log record, the exception that an isolated handler's process raised, or one that quotes a secret.

    Its note is the original traceback.
    """


def in_run(attempt: Attempt, write: Callable[..., None], *args: Any) -> None:
    """Calls the logging function `write` with the run's context variables, so that filters and Sentry see what the run has set."""
    variables = copy_context() if attempt.execution.variables is None else attempt.execution.variables.copy()
    variables.run(REPORTING.set, True)
    variables.run(write, *args)


def log_attempt(attempt: Attempt, end: End) -> None:
    """Logs why an attempt has ended, unless it simply succeeded or its run is dead (see `log_death`).

    Secrets in the error and the reason of `end` are already masked.
    """
    if (end.error or end.reason) and not end.dies:
        error = json.loads(end.error) if end.error else None
        why = f"{error['type']}: {error['message']}" if error else end.reason
        kind, why = ("sleep", error["message"]) if end.sleeps and error else (end.kind, why)
        in_run(attempt, log.info, "run %s attempt %s: %s: %s", end.key, attempt.run.attempt, kind, why)
    elif attempt.superseded:
        log.info("run %s was taken from attempt %s (fence %s)", end.key, attempt.run.attempt, end.fence)


def log_death(attempt: Attempt, end: End, error: BaseException | None) -> None:
    """Logs a dead run as an error. Tools such as Sentry get the exception, and formatters get its traceback without secrets.

    If the exception quotes a secret argument, those tools get a stand-in.
    """
    host_has_logged = attempt.handler.hosted and attempt.execution.started
    if host_has_logged or not log.isEnabledFor(logging.ERROR):
        return
    stored = json.loads(end.error or "{}")
    if error is not None and not _quotes_secret(attempt, error):
        short = STACK in vars(error) or "step" in stored
        text = mask_text((traceback_of(error) if short else "".join(traceback.format_exception(error)))[-16_000:])
    else:
        text = stored.get("traceback", "")
        error = IsolatedError(f"{stored.get('type')}: {stored.get('message')}")
        error.add_note(text)
    path, line, function, _ = log.findCaller()
    values, raised = (end.key, end.reason, attempt.handler.name), (type(error), error, error.__traceback__)
    message = "run %s is dead: %s (handler %s)"
    record = log.makeRecord(log.name, logging.ERROR, path, line, message, values, raised, function)
    record.exc_text = text.rstrip()
    in_run(attempt, sentry_scopes.log_death, partial(log.handle, record), error)


def _quotes_secret(attempt: Attempt, error: BaseException) -> bool:
    if not attempt.secrets:
        return False
    text = "".join(traceback.format_exception(error))
    return bool(attempt.secrets.hidden(text) != text)


def where_thread(ident: int, below: CodeType) -> TracebackType | None:
    """Returns the stack of a running thread as a traceback, from the function that `below` has called."""
    frame = sys._current_frames().get(ident)  # noqa: SLF001 - there is no other way
    frames = (each for each, _ in traceback.walk_stack(frame)) if frame else ()
    return _as_traceback(takewhile(lambda each: each.f_code is not below, frames))


def where_task(task: asyncio.Task[Any], attempt: Attempt) -> TracebackType | None:
    """Returns the coroutines of a waiting task as a traceback."""
    return _as_traceback(reversed(frames_of(task.get_coro(), attempt)))


def frames_of(coroutine: Any, attempt: Attempt | None = None) -> list[FrameType]:
    """The frames of a waiting coroutine, and of the coroutines that it awaits. Those of a step of `attempt` follow."""
    frames: list[FrameType] = []
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        frames.append(frame)
        coroutine = coroutine.cr_await
    order = attempt and attempt.steps and attempt.steps.tasks
    steps = [task for call, task in order.running.copy().items() if call.signals is None] if order else []
    return frames + (frames_of(steps[0].get_coro()) if steps else [])


def _as_traceback(from_inside: Iterable[FrameType]) -> TracebackType | None:
    trace = None
    for frame in from_inside:
        trace = TracebackType(trace, frame, frame.f_lasti, frame.f_lineno or 0)
    return trace


def release(error: BaseException | None) -> None:
    """Removes the tracebacks of an exception and its causes. They keep the local variables of the handler.

    An exception is often part of a reference cycle, and an idle worker does not collect those. `traceback.clear_frames` is no
    alternative, because it closes coroutines that are still in use.
    """
    todo, seen = [error], set()
    while todo:
        if (each := todo.pop()) is not None and id(each) not in seen:
            seen.add(id(each))
            BaseException.with_traceback(each, None)  # an assignment fails if the exception is a frozen dataclass
            todo += [each.__cause__, each.__context__]
            if isinstance(each, BaseExceptionGroup):
                todo += each.exceptions
