"""Logs the failures of attempts, and frees the memory that their exceptions hold."""

from __future__ import annotations

import json
import logging
import traceback
from typing import TYPE_CHECKING

from rota.sched.base.masks import mask_text

if TYPE_CHECKING:
    from rota.sched.model.run import End
    from rota.workers.attempt import Attempt

log = logging.getLogger(__name__)


class IsolatedError(Exception):
    """Stands in a log record for an exception in the process of an isolated handler. Its note is the original traceback."""


def log_attempt(attempt: Attempt, end: End) -> None:
    """Logs why an attempt has ended, unless it simply succeeded. The texts of an end contain no recognizable secrets."""
    if (end.error or end.reason) and end.kind != "dead":
        error = json.loads(end.error) if end.error else None
        why = f"{error['type']}: {error['message']}" if error else end.reason
        log.info("run %s attempt %s: %s: %s", end.key, attempt.run.attempt, end.kind, why)


def log_death(attempt: Attempt, end: End, error: BaseException | None) -> None:
    """Logs a dead run as an error. Tools such as Sentry get the exception, and formatters get its traceback without secrets."""
    if not log.isEnabledFor(logging.ERROR):
        return
    if error is not None:
        text = mask_text("".join(traceback.format_exception(error))[-16_000:])
    else:
        stored = json.loads(end.error or "{}")
        text = stored.get("traceback", "")
        error = IsolatedError(f"{stored.get('type')}: {stored.get('message')}")
        error.add_note(text)
    path, line, function, _ = log.findCaller()
    values, raised = (end.key, end.reason, attempt.handler.name), (type(error), error, error.__traceback__)
    message = "run %s is dead: %s (handler %s)"
    record = log.makeRecord(log.name, logging.ERROR, path, line, message, values, raised, function)
    record.exc_text = text.rstrip()
    log.handle(record)


def release(error: BaseException | None) -> None:
    """Removes the tracebacks of an exception and its causes. They hold the local variables of the handler.

    An exception is often part of a reference cycle, and an idle worker does not collect those. `traceback.clear_frames` is no
    alternative, because it closes coroutines that are still in use.
    """
    todo, seen = [error], set()
    while todo:
        if (each := todo.pop()) is not None and id(each) not in seen:
            seen.add(id(each))
            BaseException.with_traceback(each, None)  # an assignment fails if the exception is a frozen dataclass
            todo += [
                each.__cause__,
                each.__context__,
                *(each.exceptions if isinstance(each, BaseExceptionGroup) else ()),
            ]
