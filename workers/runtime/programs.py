"""Finds and kills the programs that a handler has started, so that they do not overlap with its next attempt."""

from __future__ import annotations

import os
import signal
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable


def programs_of(process: int, *, spare: Collection[int | None] = ()) -> list[int]:
    """The processes below a process, at all depths, except those with a session of their own. It needs Linux."""
    children = defaultdict[int, list[int]](list)
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # the process has just ended
            _, parent, _, session = path.read_text(errors="replace").rpartition(")")[2].split()[:4]
            if int(session) == os.getsid(0) and (pid := int(path.parent.name)) not in spare:
                children[int(parent)].append(pid)
    for pid in (family := children[process]):
        family += children[pid]
    return family


def kill(programs: Iterable[int]) -> None:
    for pid in programs:
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)
