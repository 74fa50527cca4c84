"""The log of an attempt: its first and its last lines, which the store keeps with the error if the attempt fails.

Most attempts succeed after a few short lines, so a buffer first collects lines as they are. It packs further lines into
bytes. Masking secrets and converting to JSON wait until the attempt fails. The bytes can be in shared memory, so that
another process can read them even after the handler's process is killed.
"""

import json
import re
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from itertools import accumulate, chain, groupby, repeat
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.masks import mask_text
from rota.sched.base.storable import clean
from rota.sched.model.attempts import LOG
from rota.workers.concurrency import forks

ROOM = 3
"""A buffer takes up to this many times the `size` of its log. The spare room lets it drop old lines only rarely."""
END = b"\xfd"
"""The byte that follows the last line. UTF-8 never contains it, nor FE and FF, which end a field and a line."""
FEW, SHORT = 32, 250
"""A buffer leaves up to FEW lines unpacked, if each has at most SHORT characters."""
LONGEST = 1 << 16
"""Printed text without a newline counts as a line once it has more bytes than this, which is the capacity of a pipe."""
_LINE = b"%d\xfe%d\xfe%b\xfe%b\xff" + END
_COLOURS = re.compile(r"\x1b\[[0-9;]*m")


class Line(NamedTuple):
    """A line that was logged at `at`, in microseconds since 1970. With `left_out`, a placeholder for that many lines."""

    at: int
    level: str = ""
    logger: str = ""
    message: str = ""
    left_out: int = 0


class LogBuffer:
    """Keeps the first `size / 3` bytes of lines, and at least the last `size` bytes. Threads can share it, but forks cannot."""

    __slots__ = ("_count", "_depth", "_end", "_few", "_head", "_lock", "_open", "_unpacked", "data", "size")

    def __init__(self, size: int, shared: memoryview | None = None) -> None:
        self.size, self.data = size, bytearray() if shared is None else shared
        self._count = self._end = self._head = 0
        self._lock, self._depth = threading.RLock(), forks.depth
        self._unpacked: deque[tuple[float, str, str, str]] = deque()
        self._few = FEW if shared is None else 0
        self._open: dict[tuple[str, int], bytes] = {}
        """The printed text that has no newline yet, by its stream and thread."""

    def write(self, stream: str, data: bytes) -> None:
        """Adds the lines in a part of what a handler prints."""
        if b"PRIVATE KEY" in data:  # its mask needs all its lines
            data = mask_text(data.decode(errors="replace")).encode(errors="replace")
        *lines, rest = (self._open.pop(source := (stream, threading.get_ident()), b"") + data).split(b"\n")
        if len(rest) > LONGEST:
            lines.append(rest)
        elif rest:
            self._open[source] = rest
        for line in filter(None, lines):
            self.add(time.time(), stream, "", _shown(line))
        if source in self._open and not self._few:  # the process may be killed before it ends this line
            self.add(time.time(), stream, "", _shown(rest[-self.size :]), open_end=True)

    def end_lines(self) -> None:
        """Adds the printed lines that have no newline."""
        unfinished, self._open = self._open, {}
        for (stream, _), rest in unfinished.copy().items():
            self.add(time.time(), stream, "", _shown(rest))

    def add(self, at: float, level: str, logger: str, message: str, open_end: bool = False) -> None:  # noqa: FBT001, FBT002 - faster
        """Adds a line. With `open_end`, the line is not finished, and the next call replaces it."""
        if len(self._unpacked) < self._few and len(message) <= SHORT and not open_end:
            self._unpacked.append((at, level, logger, message))
        elif self._depth == forks.depth:
            with self._lock:
                self._pack_waiting()
                self._pack(at, level, logger, message, open_end)

    def _pack_waiting(self) -> None:
        while self._unpacked:
            with suppress(Exception):  # a record can contain anything, and its line then counts as left out
                self._pack(*self._unpacked.popleft())

    def _pack(self, at: float, level: str, logger: str, message: str, open_end: bool = False) -> None:  # noqa: FBT001, FBT002 - as above
        size, data, end = self.size, self.data, self._end
        self._count += 1
        if len(message) > size >> 3:
            message = masked(message, size >> 3)
        line = _LINE % (self._count, int(at * 1e6), _names(level, logger), message.encode("utf-8", "replace"))
        if end + len(line) > ROOM * size:
            last = bytes(data[end - size : end]).partition(b"\xff")[2]
            data[self._head : (end := self._head + len(last))] = last
        data[end : end + len(line)] = line
        if open_end:
            self._end, self._count = end, self._count - 1
            return
        self._end = end = end + len(line) - 1
        if not self._head or end < size // 3:
            self._head = end

    def lines(self) -> list[Line]:
        with self._lock:
            self.end_lines()
            self._pack_waiting()
            return parse(bytes(self.data))


def _shown(line: bytes) -> str:
    """A line as a terminal shows it, which matters for progress bars."""
    return line.rstrip(b"\r").rpartition(b"\r")[2].decode(errors="replace")


@lru_cache(maxsize=256)
def _names(level: str, logger: str) -> bytes:
    return b"%b\xfe%b" % (level.encode()[:20], logger.encode(errors="replace")[:100])


class ReadLog(NamedTuple):
    """The log of an attempt that has ended in another process."""

    size: int
    found: Sequence[Line]

    def lines(self) -> list[Line]:
        return sorted(self.found, key=lambda line: line.at)


def parse(data: bytes) -> list[Line]:
    """The lines in the bytes of a buffer. Its process may have died in the middle of a write."""
    lines, before = [], 0
    for each in data.partition(END)[0].split(b"\xff")[:-1]:
        with suppress(ValueError):
            number, at, level, logger, message = (field.decode(errors="replace") for field in each.split(b"\xfe"))
            if (step := int(number) - before) > 0:
                lines += [Line(int(at), left_out=step - 1)] if step > 1 else []
                lines.append(Line(int(at), level, logger, message))
                before += step
    return lines


def masked(text: str, most: int) -> str:
    """Masks the secrets in a text, and cuts out its middle if it has over `most` characters.

    It first removes colour codes, which could keep a secret from being recognized.
    """
    return _shortened(clean(mask_text(_COLOURS.sub("", _shortened(text, 8 * most)))), most)


def _shortened(text: str, most: int) -> str:
    return text if len(text) <= most else f"{text[: most // 3]} [...] {text[most // 3 + 7 - most :]}"


def with_log(error: str | None, log: LogBuffer | ReadLog | None) -> str | None:
    """Adds the first and the last lines of a log to an error, which is JSON text. The lines take about `log.size` bytes."""
    if not (error and log and (lines := log.lines())) or "interruption" in (entry := json.loads(error)):
        return error
    size, lines = log.size, list(_whole(lines))
    stored = [_stored(line._replace(message=masked(line.message, size >> 3))) for line in lines]
    sizes = [len(json.dumps(each, ensure_ascii=False).encode()) + 2 for each in stored]
    first = min([_fitting(sizes, size // 3), *(n for n, line in enumerate(lines) if line.left_out)])
    last = len(lines) - _fitting(reversed(sizes[first:]), size - sum(sizes[:first]))
    if first < last:
        last += bool(lines[last].left_out)
        number = sum(line.left_out or 1 for line in lines[first:last])
        stored[first:last] = [_stored(Line(lines[first].at, left_out=number))]
    return json.dumps({**entry, LOG: stored}, ensure_ascii=False)


def _whole(lines: Sequence[Line]) -> Iterator[Line]:
    """Masks adjacent printed lines together, because a secret such as a private key can have several."""
    for (level, logger), group in groupby(lines, lambda line: (line.level, line.logger)):
        parts = list(group)
        if logger or not level:
            yield from parts
            continue
        hidden = mask_text(_COLOURS.sub("", "\n".join(each.message for each in parts))).split("\n")
        yield from (
            part._replace(message=message)
            for part, message in zip(chain(parts, repeat(parts[-1])), hidden, strict=False)
        )


def _fitting(sizes: Iterable[int], room: int) -> int:
    """Returns the number of lines that fit into `room` bytes. The first line always counts."""
    return sum(n == 0 or total <= room for n, total in enumerate(accumulate(sizes)))


def _stored(line: Line) -> dict[str, Any]:
    at = rfc3339(datetime.fromtimestamp(line.at / 1e6, UTC))
    if not (number := line.left_out):
        return {"at": at, "level": clean(line.level), "logger": clean(line.logger), "message": line.message}
    message = f"{number:,} lines are left out" if number > 1 else "1 line is left out"
    return {"at": at, "level": "", "logger": "", "message": message, "left_out": number}
