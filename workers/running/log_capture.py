"""Copies what a handler logs with `logging` into the log of its attempt.

A project's logging set-up may replace log handlers, and its loggers need not propagate. So this module adds no log
handler. It wraps `Logger.callHandlers`, through which every record passes once a logger has accepted it. It reads the
record after the project's log handlers have run, because their filters may have changed, replaced or dropped it.
"""

from __future__ import annotations

import logging
import reprlib
import sys
import traceback
from contextlib import suppress
from contextvars import ContextVar
from functools import cache, wraps
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from rota.sched.handlers.context import CURRENT
from rota.workers.attempts.log_buffer import LogBuffer
from rota.workers.runtime import forks

if TYPE_CHECKING:
    from collections.abc import Collection

    from rota.workers.attempts.attempt import Attempt

size = 0
"""The size of each attempt's log in this process, in bytes. 0 keeps none."""
only: Attempt | None = None
"""In the process of an isolated handler: the current attempt. It also gets the lines of threads without a run's context."""
HANDLING: ContextVar[bool] = ContextVar("handling", default=False)
"""In the process of an isolated handler: whether log handlers are processing a record.

That process also captures stdout and stderr. What log handlers print there must not be captured a second time.
"""

_filtered: WeakKeyDictionary[logging.LogRecord, list[Any]] = WeakKeyDictionary()
"""For each record, the results of the log handlers' filters that have dropped or replaced it."""
_any_filter: list[bool] = []
"""Empty until a filter has dropped or replaced a record. It is faster to test than `_filtered`."""
_creating = forks.free_in_forks()
_USUAL = frozenset(vars(logging.LogRecord("", 0, "", 0, "", None, None)))
_REPEATS_THE_ERROR = frozenset({"celery.app.trace", "django.tasks", "django_tasks"})
"""These loggers report a task's failure, whose traceback the store has anyway."""
_NO_FIELDS = frozenset({"event", "level", "logger", "timestamp", "exc_info", "message", "asctime"})


def keep(log_size: int) -> None:
    """Makes the attempts of this process keep logs of this size."""
    global size  # noqa: PLW0603 - `logging` belongs to the process, too
    size = log_size
    if size:
        _wrap_logging()


@cache
def _wrap_logging() -> None:
    call_handlers = logging.Logger.callHandlers

    @wraps(call_handlers)
    def call_and_keep(logger: logging.Logger, record: logging.LogRecord) -> None:
        attempt = getattr(CURRENT.get(), "_attempt", only)
        if not size or attempt is None or attempt.over is not False:
            return call_handlers(logger, record)
        values = record.__dict__
        extra = values.keys() - _USUAL if len(values) > len(_USUAL) else ()
        before = only and HANDLING.set(True)
        try:
            return call_handlers(logger, record)
        finally:
            if before:
                HANDLING.reset(before)
            try:
                if kept := _after_filters(logger, record) if _any_filter and _filtered else record:
                    _add(attempt, kept, extra)
            except Exception:  # noqa: BLE001, S110 - a record can contain anything, and must not fail a run
                pass

    @wraps(ask_filters := logging.Handler.filter)
    def filter_and_note(handler: logging.Handler, record: logging.LogRecord) -> Any:
        if not handler.filters:
            return True
        verdict: Any = ask_filters(handler, record)
        if verdict is not record and (not verdict or isinstance(verdict, logging.LogRecord)):
            _any_filter[:] = [True]
            _filtered.setdefault(record, []).append(verdict)
        return verdict

    logging.Logger.callHandlers = call_and_keep  # type: ignore[method-assign, assignment]
    logging.Handler.filter = filter_and_note  # type: ignore[method-assign, assignment]


def _after_filters(logger: logging.Logger | None, record: logging.LogRecord) -> logging.LogRecord | None:
    """Returns the record, or a filter's replacement for it. None if the filters of all log handlers dropped it."""
    verdicts, asked = _filtered.pop(record, []), 0
    while logger is not None:
        asked += sum(record.levelno >= handler.level for handler in logger.handlers)
        logger = logger.parent if logger.propagate else None
    return next(filter(None, verdicts), None if verdicts and len(verdicts) >= asked else record)


def _add(attempt: Attempt, record: logging.LogRecord, extra: Collection[str]) -> None:
    if record.name in _REPEATS_THE_ERROR:
        return
    if extra or record.exc_info or type(record.msg) is not str or (message := record.__dict__.get("message")) is None:
        message = _text(record, extra)
    if attempt.log is None:
        with _creating:
            attempt.log = attempt.log or LogBuffer(size)
    attempt.log.add(record.created, record.levelname, record.name, message)  # type: ignore[union-attr]  # it is not over


def _text(record: logging.LogRecord, extra: Collection[str]) -> str:
    """The message of a record with its fields and its exception. structlog passes a dict, or puts its fields into `extra`."""
    values = vars(record)
    fields = {name: values[name] for name in sorted(extra) if isinstance(values.get(name), str | int | float)}
    raised: Any = record.exc_info
    try:
        if isinstance(event := record.msg, dict) and "event" in event:
            text, fields, raised = str(event["event"]), fields | event, raised or event.get("exc_info")
        else:
            text = values.get("message") or record.getMessage()
        text += "".join(
            f" {name}={value!r}" for name, value in fields.items() if name not in _NO_FIELDS and name[0] != "_"
        )
    except Exception as error:  # noqa: BLE001 - a user's __str__, or arguments that do not fit
        given = f" with {reprlib.repr(record.args)}" if record.args else ""
        text = f"{record.msg if type(record.msg) is str else 'the message'} (cannot be formatted{given}: {type(error).__name__})"
    with suppress(Exception):
        exception = sys.exception() if raised is True else raised[1] if isinstance(raised, tuple) else raised
        if exception is not None:
            text += "\n" + (record.exc_text or "".join(traceback.format_exception(exception))).rstrip()
    return text
