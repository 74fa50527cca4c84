"""Adds what an isolated handler prints to the log of its attempt. All of it still reaches the worker's stdout and stderr.

Python's own streams write to the log directly, so their lines keep their order with those of `logging`. The output of C code, forks and
other programs goes through two pipes, which the worker reads.
"""

from __future__ import annotations

import asyncio
import io
import os
import sys
import time
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import TYPE_CHECKING, Any

from rota.sched.handlers.context import CURRENT
from rota.workers.attempts.log_buffer import LogBuffer
from rota.workers.running import log_capture
from rota.workers.runtime import forks

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.workers.attempts.log_buffer import Line

_STREAMS = {1: "stdout", 2: "stderr"}
_LONGEST = 1 << 16
"""The capacity of a pipe, in bytes. Output without a newline counts as a line once it is longer than this."""


class _Splitter:
    """Turns the bytes of a stream into lines."""

    def __init__(self, name: str) -> None:
        self._name, self._rest = name, b""

    def feed(self, log: LogBuffer | None, data: bytes, *, last: bool = False) -> None:
        *lines, self._rest = (self._rest + data).split(b"\n")
        if self._rest and (last or len(self._rest) > _LONGEST):
            lines, self._rest = [*lines, self._rest], b""
        if log is not None:
            for line in lines:
                log.add(time.time(), self._name, "", _shown(line))
            if self._rest:  # the process may be killed before it ends this line
                log.add(time.time(), self._name, "", _shown(self._rest[-log.size >> 3 :]), open_end=True)


def _shown(line: bytes) -> str:
    """A line as a terminal shows it, which matters for progress bars."""
    return line.rstrip(b"\r").rpartition(b"\r")[2].decode(errors="replace")


def write_all(descriptor: int, data: bytes) -> None:
    """Writes all of the data. Ignores errors, because a worker has to go on even if its output is closed."""
    try:
        while data:
            data = data[os.write(descriptor, data) :]
    except OSError:
        return


# In the worker.


class Pipes:
    """The pipes for the stdout and stderr of one handler process. That process gets the write ends, `theirs`."""

    def __init__(self, size: int) -> None:
        self._size, self._loop = size, asyncio.get_running_loop()
        self._log: LogBuffer | None = None
        self._open: dict[int, tuple[int, _Splitter]] = {}
        self.theirs: list[Connection] = []
        for number, name in _STREAMS.items() if size else ():
            ours, theirs = os.pipe()
            os.set_blocking(ours, False)
            self._open[ours] = number, _Splitter(name)
            self.theirs.append(Connection(theirs, readable=False))
            self._loop.add_reader(ours, self._read, ours)

    def _read(self, pipe: int, *, last: bool = False) -> None:
        number, splitter = self._open[pipe]
        try:
            if not (data := os.read(pipe, _LONGEST)):
                self._loop.remove_reader(pipe)
        except BlockingIOError:
            data = b""
        write_all(number, data)
        self._log = self._log or LogBuffer(self._size)
        splitter.feed(self._log, data, last=last)

    def clear(self) -> None:
        """Forgets the lines of the former attempt."""
        if self._log is not None:
            self.lines()
            self._log = None

    def lines(self) -> list[Line]:
        for pipe in self._open:
            self._read(pipe, last=True)
        return self._log.lines() if self._log else []

    def close(self) -> None:
        self.lines()
        for pipe in self._open:
            self._loop.remove_reader(pipe)
            os.close(pipe)
        self._open = {}


# In the process of the handler.


class _Tee(io.BufferedIOBase):
    """Writes to the worker's own stream, and to the log. `fileno()` returns the pipe, for C code and other programs."""

    def __init__(self, number: int) -> None:
        self.name, self._number, self._worker = f"<{_STREAMS[number]}>", number, os.dup(number)
        self._depth, self.splitter = forks.depth, _Splitter(_STREAMS[number])
        self._unwritten: list[bytes] = []

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._number

    def isatty(self) -> bool:
        return os.isatty(self._worker)

    def write(self, data: Any) -> int:
        data, forked = bytes(data), self._depth != forks.depth
        if log_capture.HANDLING.get() and not (forked or self._unwritten):  # the log already gets this line as a record
            write_all(self._worker, data)
            return len(data)
        self._unwritten.append(data)
        if b"\n" in data or len(data) + len(self._unwritten) > _LONGEST >> 4:
            self.flush()
        attempt: Any = getattr(CURRENT.get(), "_attempt", log_capture.only)
        if attempt and not (attempt.over or forked or log_capture.HANDLING.get()):
            self.splitter.feed(attempt.log, data)
        return len(data)

    def flush(self) -> None:
        if self._unwritten:
            parts, self._unwritten = self._unwritten, []
            write_all(self._worker if self._depth == forks.depth else self._number, b"".join(parts))


_tees: list[tuple[io.TextIOWrapper, _Tee]] = []


def redirect(pipes: Sequence[Connection]) -> None:
    """Takes over stdout and stderr. Each line is written at once, because a killed process does not flush its output."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    for (number, name), pipe in zip(_STREAMS.items(), pipes, strict=False):
        with pipe, suppress(OSError, AttributeError):  # the worker has no such stream
            former, tee = getattr(sys, name), _Tee(number)
            stream = io.TextIOWrapper(tee, former.encoding, former.errors, line_buffering=True, write_through=True)
            stream.mode = "w"  # type: ignore[misc]
            os.dup2(pipe.fileno(), number)
            setattr(sys, name, stream)
            _tees.append((stream, tee))


def flush(log: LogBuffer | None) -> None:
    """Ends the lines that an attempt has left open."""
    for stream, tee in _tees:
        with suppress(ValueError):  # the handler has closed it
            stream.flush()
        tee.splitter.feed(log, b"", last=True)
