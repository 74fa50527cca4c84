"""Copies what a handler writes to stdout, to stderr or to Rota's log handler into the log of its attempt.

Rota takes text only on its way out. By then the app's filters and formatters have run, and have hidden its secrets.
"""

import io
import logging
import sys
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any

from rota.sched.base.replacements import replace_write
from rota.workers.attempts.log_buffer import LogBuffer
from rota.workers.concurrency import forks
from rota.workers.concurrency.left_work import current_attempt

size = 0
"""The size of each attempt's log in this process, in bytes. 0 keeps none."""
_DIVERTED: ContextVar[list[str] | None] = ContextVar("diverted", default=None)
"""During `diverted`, the list that gets the text in place of the attempt's log."""
_creating = forks.free_in_forks()


class LogHandler(logging.Handler):
    """A log handler that adds each record to the log of the current attempt, for an app that logs only to files or services.

        import logging

        handler = LogHandler()
        handler.setFormatter(logging.Formatter("%(funcName)s: %(message)s"))
        logging.getLogger("billing").addHandler(handler)

    Give it the filters that hide your secrets. Rota stores the output of its formatter, with the record's time, level and
    logger. Outside a run, it does nothing.
    """

    def emit(self, record: logging.LogRecord) -> None:
        """Formats a record, and adds it to the log."""
        try:
            if _log() is not None:
                keep_record(record, self.format(record))
        except Exception:  # noqa: BLE001 - as in every log handler
            self.handleError(record)


def keep(log_size: int, *, printed: bool = True) -> None:
    """Makes the attempts of this process keep logs of this size. With `printed`, it watches stdout and stderr for them.

    Call this after the app has set up its logging.
    """
    global size  # noqa: PLW0603 - the streams belong to the process, too
    size = log_size
    if size:
        _leave_out_buffers()
    for name in ("stdout", "stderr") if size and printed else ():
        _watch(getattr(sys, name), name)
        _watch(getattr(sys, f"__{name}__"), name)


def _leave_out_buffers() -> None:
    """Keeps the output of each MemoryHandler out of the logs. One attempt makes it flush the records of all others, too."""
    if buffering := getattr(sys.modules.get("logging.handlers"), "MemoryHandler", None):
        for logger in (logging.root, *logging.root.manager.loggerDict.copy().values()):
            for handler in getattr(logger, "handlers", ()):
                if isinstance(handler, buffering) and handler.target and not isinstance(handler.target, _Unkept):
                    handler.setTarget(_Unkept(handler.target))


class _Unkept(logging.Handler):
    def __init__(self, target: logging.Handler) -> None:
        super().__init__()
        self._passes_to = target

    def emit(self, record: logging.LogRecord) -> None:
        diverted(self._passes_to.handle, record)


def _watch(stream: object, name: str) -> None:
    """Passes a stream's text to `keep_printed`.

    A stream with another `write` may still hide something. Its text counts once it reaches the original stream.
    """
    if getattr(type(stream), "write", None) is io.TextIOWrapper.write:
        replace_write(stream, partial(_write_and_keep, name))


def _write_and_keep(name: str, write: Callable[[str], int], text: str) -> int:
    written = write(text)
    keep_printed(name, text)
    return written


def _log() -> LogBuffer | None:
    """The log that gets the caller's lines. None outside an attempt, and once its handler has ended."""
    if not size or (attempt := current_attempt()) is None or attempt.execution.phase != "active":
        return None
    if attempt.execution.log is None:
        with _creating:
            attempt.execution.log = attempt.execution.log or LogBuffer(size)
    return attempt.execution.log  # type: ignore[no-any-return]  # only an ended attempt has a ReadLog


def keep_printed(stream: str, text: str | bytes) -> None:
    """Adds a part of what the caller prints to the log of its attempt."""
    if (parts := _DIVERTED.get()) is not None:
        parts.append(text if isinstance(text, str) else text.decode(errors="replace"))
    elif log := _log():
        log.write(stream, text.encode(errors="replace") if isinstance(text, str) else text)


def keep_record(record: logging.LogRecord, text: str) -> None:
    """Adds the text that a log handler has made of a record to the log of the caller's attempt."""
    if (parts := _DIVERTED.get()) is not None:
        parts.append(f"{text}\n")
    elif log := _log():
        log.add(record.created, record.levelname, record.name, text)


def diverted[T](function: Callable[..., T], *args: Any) -> tuple[T, str]:
    """Calls a function, and returns its value and the text that it has written. No attempt's log gets that text."""
    parts: list[str] = []
    with _DIVERTED.set(parts):
        return function(*args), "".join(parts)
