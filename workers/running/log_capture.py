"""Copies what a handler logs or prints into the log of its attempt.

A project's logging set-up may replace log handlers, and its loggers need not propagate. So this module adds no log
handler. It wraps `Logger.callHandlers`, through which every record passes once a logger has accepted it. It reads the
record after the project's log handlers have run, because their filters and formatters may have hidden a secret in it.
"""

from __future__ import annotations

import io
import json
import logging
import re
import reprlib
import sys
import threading
import traceback
from contextlib import suppress
from contextvars import ContextVar
from copy import copy, deepcopy
from functools import cache, partial, wraps
from logging.handlers import QueueHandler, QueueListener
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from rota.sched.handlers.context import CURRENT
from rota.workers.attempts.log_buffer import LogBuffer
from rota.workers.runtime import forks

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator

    from rota.workers.attempts.attempt import Attempt

    Handling = tuple[list[Any], list[str | None], list[str]]

size = 0
"""The size of each attempt's log in this process, in bytes. 0 keeps none."""
HANDLING: ContextVar[Handling | None] = ContextVar("handling", default=None)
"""Set while log handlers process a record. It collects what they make of it.

These are the answers of their filters, the texts of their formatters (None if one hides nothing), and what they print.
"""

_creating = forks.free_in_forks()
_OWNER = "_rota_attempt"
"""The attribute of a thread for the attempt that gets its lines, if the thread has no run's context."""
_USUAL = frozenset(vars(logging.LogRecord("", 0, "", 0, "", None, None)))
_REPEATS_THE_ERROR = frozenset({"celery.app.trace", "django.tasks", "django_tasks"})
"""These loggers report a task's failure, whose traceback the store has anyway."""
_NO_FIELDS = frozenset({"event", "level", "logger", "timestamp", "exc_info", "message", "asctime"})
_WORD = re.compile(r"\w+")


def keep(log_size: int, *, printed: bool = True) -> None:
    """Makes the attempts of this process keep logs of this size. With `printed`, they also keep what they print."""
    global size  # noqa: PLW0603 - `logging` belongs to the process, too
    size = log_size
    if size:
        _wrap_logging()
    for name in ("stdout", "stderr") if size and printed else ():
        # The stream stays the same object, because libraries such as loguru keep a reference to it.
        if isinstance(stream := getattr(sys, name), io.TextIOWrapper) and "write" not in vars(stream):
            vars(stream)["write"] = partial(_write_and_keep, name, stream.write)


def own_threads(attempt: Attempt) -> None:
    """Gives an attempt the lines of this thread, and of all threads that it starts, even without the run's context.

    Call this only in a process that runs one attempt at a time. Elsewhere, such a thread may serve other runs.
    """
    _wrap_threads()
    setattr(threading.current_thread(), _OWNER, attempt)


@cache
def _wrap_threads() -> None:
    @wraps(start := threading.Thread.start)
    def start_for_attempt(thread: threading.Thread) -> None:
        setattr(thread, _OWNER, _attempt())
        start(thread)

    threading.Thread.start = start_for_attempt  # type: ignore[method-assign, assignment]


def _attempt() -> Any:
    """The attempt that gets the caller's lines. None if there is none, or if it is over."""
    attempt = getattr(CURRENT.get(), "_whole", None) or getattr(threading.current_thread(), _OWNER, None)
    return attempt if size and attempt is not None and attempt.phase == "active" else None


def _log_of(attempt: Any) -> LogBuffer:
    if attempt.log is None:
        with _creating:
            attempt.log = attempt.log or LogBuffer(size)
    return attempt.log  # type: ignore[no-any-return]


def _write_and_keep(name: str, write: Callable[[str], int], text: str) -> int:
    written = write(text)
    keep_printed(name, text)
    return written


def keep_printed(stream: str, text: str | bytes) -> None:
    """Adds printed text to the caller's attempt, unless a log handler prints it for a record."""
    if handling := HANDLING.get():
        handling[2].append(text if isinstance(text, str) else text.decode(errors="replace"))
    elif attempt := _attempt():
        _log_of(attempt).write(stream, text.encode(errors="replace") if isinstance(text, str) else text)


@cache
def _wrap_logging() -> None:
    call_handlers, ask_filters, format_ = logging.Logger.callHandlers, logging.Handler.filter, logging.Handler.format

    @wraps(call_handlers)
    def call_and_keep(logger: logging.Logger, record: logging.LogRecord) -> None:
        if (attempt := _attempt()) is None:
            return call_handlers(logger, record)
        values = record.__dict__
        extra = values.keys() - _USUAL if len(values) > len(_USUAL) else ()
        handling: Handling = ([], [], [])
        before = HANDLING.set(handling)
        try:
            return call_handlers(logger, record)
        finally:
            try:  # noqa: SIM105 - faster
                _add(attempt, record if handling[0] else _tried_out(_handlers(logger), record), extra, handling)
            except Exception:  # noqa: BLE001, S110 - a record can contain anything, and must not fail a run
                pass
            HANDLING.reset(before)

    @wraps(ask_filters)
    def filter_and_note(handler: logging.Handler, record: logging.LogRecord) -> Any:
        verdict = ask_filters(handler, record) if handler.filters else True
        if handling := HANDLING.get():
            handling[0].append(verdict)
        return verdict

    @wraps(format_)
    def format_and_note(handler: logging.Handler, record: logging.LogRecord) -> str:
        text = format_(handler, record)
        if not (handling := HANDLING.get()):
            return text
        if isinstance(handler, QueueHandler) and (behind := _handlers_behind(handler)):
            queued, verdicts = copy(record), handling[0]
            queued.msg, queued.args, queued.exc_info, queued.exc_text = text, None, None, None
            verdicts[-1:], own = [False], len(verdicts)
            with suppress(Exception):
                if (queued := _tried_out(behind, queued)) and any(verdicts[own:]):
                    verdicts.insert(own, queued)
        else:
            handling[1].append(None if _hides_nothing(type(handler.formatter)) else text)  # type: ignore[arg-type]
        return text

    logging.Logger.callHandlers = call_and_keep  # type: ignore[method-assign, assignment]
    logging.Handler.filter = filter_and_note  # type: ignore[method-assign, assignment]
    logging.Handler.format = format_and_note  # type: ignore[method-assign, assignment]


@cache
def _hides_nothing(formatter: type) -> bool:
    return formatter.__module__.partition(".")[0] in {"builtins", "logging", "rota"}


def _tried_out(handlers: Iterable[logging.Handler], record: logging.LogRecord) -> logging.LogRecord:
    """Passes a record through the filters and formatters of log handlers that do not get it in this thread.

    It uses copies of the filters, because one that counts lines or drops repeated ones would change the app's own log.
    """
    record = copy(record)
    for handler in (each for each in handlers if not isinstance(each, logging.NullHandler)):
        twin: Any = SimpleNamespace(filters=deepcopy(handler.filters)) if handler.filters else handler
        if verdict := type(handler).filter(twin, record):
            handler.format(verdict if isinstance(verdict, logging.LogRecord) else record)
    return record


def _handlers_behind(handler: QueueHandler) -> list[logging.Handler]:
    """The log handlers to which the listeners of this process pass the records of a queue."""
    owners = (getattr(getattr(thread, "_target", None), "__self__", None) for thread in threading.enumerate())
    listeners = (each for each in owners if isinstance(each, QueueListener) and each.queue is handler.queue)
    return [behind for listener in listeners for behind in listener.handlers]


def _handlers(logger: logging.Logger | None) -> Iterator[logging.Handler]:
    while logger is not None:
        yield from logger.handlers
        logger = logger.parent if logger.propagate else None


def _add(attempt: Attempt, record: logging.LogRecord, extra: Collection[str], handling: Handling) -> None:
    verdicts, formatted, printed = handling
    if record.name in _REPEATS_THE_ERROR or (verdicts and not any(verdicts)):
        return
    for each in verdicts:  # since Python 3.12, a filter can return another record
        if each is not True and isinstance(each, logging.LogRecord):
            record = each
    shown = "" if None in formatted else "".join([f"{each}\n" for each in formatted] or printed)
    plain = not (shown or extra or record.exc_info) and type(record.msg) is str
    message = (plain and record.__dict__.get("message")) or _text(record, extra, shown)
    _log_of(attempt).add(record.created, record.levelname, record.name, message)


def _within(shown: str, text: str) -> str:
    """Hides the words of a text that the app's own line lacks, because its formatter has hidden them."""
    if not shown or text in shown:
        return text
    words, start = {"None", "True", "False", *_WORD.findall(shown)}, shown[:20_000]
    # A word can also touch a colour code or an escape, or contain escapes.
    return _WORD.sub(lambda word: word[0] if word[0] in words or json.dumps(word[0])[1:-1] in start else "***", text)


def _text(record: logging.LogRecord, extra: Collection[str], shown: str) -> str:
    """The message of a record with its fields and its exception. structlog passes a dict, or puts its fields into `extra`.

    shown: the line in the app's own log, if a formatter may have hidden something.
    """
    values = vars(record)
    fields = {name: values[name] for name in sorted(extra) if isinstance(values.get(name), str | int | float)}
    raised: Any = record.exc_info
    try:
        if isinstance(event := record.msg, dict) and "event" in event:
            text, raised = str(event["event"]), raised or event.get("exc_info")
            fields |= {name: value for name, value in event.items() if name in shown or not shown}
        else:
            text = values.get("message") or record.getMessage()
        text = _within(shown, text) + "".join(
            f" {name}={_within(shown if name in shown else '', repr(value))}"
            for name, value in fields.items()
            if name not in _NO_FIELDS and name[0] != "_"
        )
    except Exception as error:  # noqa: BLE001 - a user's __str__, or arguments that do not fit
        given = f" with {reprlib.repr(record.args)}" if record.args else ""
        text = f"{record.msg if type(record.msg) is str else 'the message'} (cannot be formatted{given}: {type(error).__name__})"
    with suppress(Exception):
        exception = sys.exception() if raised is True else raised[1] if isinstance(raised, tuple) else raised
        if exception is not None and (type(exception).__name__ in shown or not shown):
            text += "\n" + _within(shown, (record.exc_text or "".join(traceback.format_exception(exception))).rstrip())
    return text
