"""Adds what an isolated handler prints to the log of its attempt. All of it still reaches the worker's stdout and stderr.

Python's own streams write to the log directly, so their lines keep their order with those of `logging`. The output of C code, forks and
other programs goes through two pipes, which the worker reads. A program can outlive its attempt. So after an attempt that
has started one, the process makes new pipes, and the worker only passes on what comes through the former ones.
"""

import asyncio
import ctypes
import io
import os
import resource
import socket
import sys
from contextlib import suppress
from typing import Any

from rota.workers.attempts.log_buffer import LONGEST, Line, LogBuffer
from rota.workers.concurrency import forks
from rota.workers.execution import log_capture

_STREAMS = {1: "stdout", 2: "stderr"}


def write_all(descriptor: int, data: bytes) -> None:
    """Writes all of the data. Ignores errors, because a worker has to go on even if its output is closed."""
    with suppress(OSError):
        while data:
            data = data[os.write(descriptor, data) :]


# In the worker.


class Pipes:
    """The pipes for the stdout and stderr of one handler process. That process sends them through the socket `theirs`."""

    def __init__(self, size: int) -> None:
        self._size, self._loop = size, asyncio.get_running_loop()
        self._log: LogBuffer | None = None
        self._open: dict[int, int] = {}
        """The pipes, each with the number of its stream."""
        self._latest: list[int] = []
        self._ours, self.theirs = socket.socketpair()
        self._ours.setblocking(False)
        self._loop.add_reader(self._ours, self._receive)

    def _receive(self) -> None:
        with suppress(BlockingIOError):
            while (message := socket.recv_fds(self._ours, 1, len(_STREAMS)))[0]:
                self._latest, self._log = message[1], None
                for number, pipe in zip(_STREAMS, self._latest, strict=False):
                    os.set_blocking(pipe, False)
                    os.set_inheritable(pipe, False)
                    self._open[pipe] = number
                    self._loop.add_reader(pipe, self._read, pipe)
            self._loop.remove_reader(self._ours)

    def _read(self, pipe: int) -> None:
        with suppress(BlockingIOError):
            if not (data := os.read(pipe, LONGEST)):
                return self._forget(pipe)
            write_all(self._open[pipe], data)
            if pipe in self._latest:
                self._log = self._log or LogBuffer(self._size)
                self._log.write(_STREAMS[self._open[pipe]], data)
        return None

    def _forget(self, pipe: int) -> None:
        self._loop.remove_reader(pipe)
        del self._open[pipe]
        os.close(pipe)

    def clear(self) -> None:
        """Forgets the lines of the former attempt."""
        if self._log is not None:
            self.lines()
            self._log = None

    def lines(self) -> list[Line]:
        self._receive()
        for pipe in list(self._open):
            self._read(pipe)
        return self._log.lines() if self._log else []

    def close(self) -> None:
        self.lines()
        for pipe in list(self._open):
            self._forget(pipe)
        self._loop.remove_reader(self._ours)
        self._ours.close()


# In the process of the handler.


class _Tee(io.BufferedIOBase):
    """Writes to the worker's own stream, and to the log. `fileno()` returns the pipe, for C code and other programs."""

    def __init__(self, number: int) -> None:
        self.name, self._number, self._worker = f"<{_STREAMS[number]}>", number, os.dup(number)
        self._depth = forks.depth
        self._unwritten: list[bytes] = []

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._number

    def isatty(self) -> bool:
        return os.isatty(self._worker)

    def write(self, data: Any) -> int:
        data, forked = bytes(data), self._depth != forks.depth
        self._unwritten.append(data)
        if b"\n" in data or len(data) + len(self._unwritten) > LONGEST >> 4:
            self.flush()
        if not forked:
            log_capture.keep_printed(_STREAMS[self._number], data)
        return len(data)

    def flush(self) -> None:
        if self._unwritten:
            parts, self._unwritten = self._unwritten, []
            write_all(self._worker if self._depth == forks.depth else self._number, b"".join(parts))


class Streams:
    """Takes over stdout and stderr. Each line is written at once, because a killed process does not flush its output.

    worker: the socket of the worker's `Pipes`.
    """

    def __init__(self, worker: socket.socket, size: int) -> None:
        self._worker, self._flush_c = worker, ctypes.CDLL(None).fflush
        self._streams: list[io.TextIOWrapper] = []
        worker.set_inheritable(False)
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(line_buffering=True)
        for number, name in _STREAMS.items() if size else ():
            with suppress(OSError, AttributeError):  # the worker has no such stream
                former, tee = getattr(sys, name), _Tee(number)
                stream = io.TextIOWrapper(tee, former.encoding, former.errors, line_buffering=True, write_through=True)
                stream.mode = "w"  # type: ignore[misc]
                setattr(sys, name, stream)
                self._streams.append(stream)
        self._ended_programs: object = None
        self.begin()

    def begin(self) -> None:
        """Makes new pipes if a program may have the present ones. Even one that has ended may have left others behind."""
        before, self._ended_programs = self._ended_programs, resource.getrusage(resource.RUSAGE_CHILDREN)
        if self._streams and (before != self._ended_programs or _has_children()):
            ends = [os.pipe() for _ in _STREAMS]
            socket.send_fds(self._worker, [b"."], [read for read, _ in ends])
            for number, (read, write) in zip(_STREAMS, ends, strict=True):
                os.dup2(write, number)
                os.close(read)
                os.close(write)

    def end(self, log: LogBuffer | None) -> None:
        """Ends the lines that an attempt has left open."""
        for stream in self._streams:
            with suppress(ValueError):  # the handler has closed it
                stream.flush()
        if log is not None:
            self._flush_c(None)
            log.end_lines()


def _has_children() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
