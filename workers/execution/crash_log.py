"""Lets a worker read the log and the stack of a handler's process, even if that process is killed or crashes.

The two processes share a file in memory. The file begins with a slot for the log of each attempt, which the handler's
process writes without a system call. `faulthandler` appends the stack, after a crash or on request.
"""

import faulthandler
import mmap
import os
import re
import signal
from collections.abc import Sequence
from contextlib import suppress
from itertools import dropwhile
from traceback import FrameSummary
from types import FrameType

from rota.workers.attempts.log_buffer import END, ROOM, Line, LogBuffer, parse
from rota.workers.attempts.tracebacks import calls_handler
from rota.workers.concurrency.shared_files import new_file

ASK = signal.SIGRTMAX - 3 if hasattr(signal, "SIGRTMAX") else signal.SIGURG
"""The signal that asks a process for its stack. It is an obscure one, because applications use the well-known ones."""
ANSWER_SECONDS = 0.5
"""The longest wait for that stack."""
_TITLE = re.compile(
    r"^(?:Current thread \S+(?: \[.*\])?|Stack) \(most recent call first\):\n((?:  .*\n)*)", re.MULTILINE
)
_FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.MULTILINE)
_ESCAPE = re.compile(r"\\(?:x([0-9a-f]{2})|u([0-9a-f]{4})|U([0-9a-f]{8}))")


class CrashLog:
    """The shared file, with `slots` logs of `size` bytes. Pass a `descriptor` to open an existing file."""

    def __init__(self, size: int, slots: int = 1, descriptor: int | None = None) -> None:
        self.size, self._room = size, -(-ROOM * size // mmap.PAGESIZE) * mmap.PAGESIZE
        self._logs_end = slots * self._room
        self._map: mmap.mmap | None = None
        self.descriptor = new_file() if descriptor is None else descriptor
        if descriptor is None:
            self.forget_stack()

    def close(self) -> None:
        os.close(self.descriptor)

    # In the process of the handler.

    def buffer(self, slot: int = 0) -> LogBuffer | None:
        if not self.size:
            return None
        self._map = self._map or mmap.mmap(self.descriptor, self._logs_end)
        return LogBuffer(self.size, memoryview(self._map)[slot * self._room : (slot + 1) * self._room])

    def write_stacks(self, *, crashes: bool = True) -> None:
        """Makes this process write its stack on the signal `ASK`, and with `crashes` also when it crashes."""
        faulthandler.register(ASK, self.descriptor, all_threads=False, chain=callable(signal.getsignal(ASK)))
        if crashes:
            faulthandler.enable(self.descriptor)

    def write(self, frames: Sequence[FrameType]) -> None:
        """Writes a stack that `faulthandler` cannot see, in its format."""
        lines = (
            f'  File "{f.f_code.co_filename}", line {f.f_lineno} in {f.f_code.co_name}\n' for f in reversed(frames)
        )
        os.write(self.descriptor, f"Stack (most recent call first):\n{''.join(lines)}".encode(errors="replace"))

    # In the other process.

    def clear(self, slot: int = 0) -> None:
        """Empties a slot for the next attempt."""
        if self.size:
            os.pwrite(self.descriptor, END, slot * self._room)

    def lines(self, slot: int = 0) -> list[Line]:
        return parse(os.pread(self.descriptor, self._room, slot * self._room))

    def ask(self, pid: int) -> None:
        self.forget_stack()
        with suppress(OSError):
            os.kill(pid, ASK)

    def crashed(self) -> bool:
        return "Fatal Python error" in self.dump()

    def dump(self) -> str:
        return os.pread(self.descriptor, 1 << 20, self._logs_end).decode(errors="replace")

    def stack(self) -> list[FrameSummary]:
        """Returns the latest stack that contains a handler, starting at Rota's call of the handler.

        After a crash, this is the stack of the crashed thread. `faulthandler` cuts a stack after 100 frames, so Rota's
        call may be missing.
        """
        for text in reversed(_TITLE.findall(self.dump())):
            places = reversed(_FRAME.findall(text))
            frames = [FrameSummary(_plain(file), int(line), _plain(name)) for file, line, name in places]
            whole = not text.endswith("  ...\n") and not self.crashed()
            if (own := list(dropwhile(lambda frame: not calls_handler(frame), frames))) or not whole:
                return own or frames
        return []

    def forget_stack(self) -> None:
        os.ftruncate(self.descriptor, self._logs_end)
        os.lseek(self.descriptor, self._logs_end, os.SEEK_SET)  # all processes share this position


def _plain(text: str) -> str:
    return _ESCAPE.sub(lambda found: chr(int("".join(filter(None, found.groups())), 16)), text)
