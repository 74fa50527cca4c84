"""Finds and kills the programs that a handler has started, so that they do not overlap with its next attempt."""

import os
import signal
import subprocess
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

_SEARCHES = 20
"""The most searches of `stop_programs`. The process itself keeps running, and may start programs without end."""


def stop_programs(process: int, *, spare: Collection[int | None] = ()) -> set[int]:
    """Stops the processes below a process, and returns them for `kill`. It needs Linux.

    A program may start another one during a search, and no search could find that one once its parent is dead.
    """
    stopped = set[int]()
    for _ in range(_SEARCHES):
        if not (new := {*_programs_of(process, spare)} - stopped):
            break
        kill(new, signal.SIGSTOP)
        stopped |= new
    return stopped


def _programs_of(process: int, spare: Collection[int | None]) -> list[int]:
    """The processes below a process, at all depths, except those with a session of their own."""
    children = defaultdict[int, list[int]](list)
    for pid, _, session, parent in _listed_in_proc():
        if session == os.getsid(0) and pid not in spare:
            children[parent].append(pid)
    for pid in (family := children[process]):
        family += children[pid]
    return family


def kill(programs: Iterable[int], number: int | None = None) -> None:
    for pid in programs:
        with suppress(OSError):  # the process has just ended
            os.kill(pid, number or signal.SIGKILL)


def kill_session(leader: int) -> list[int]:
    """Kills all processes of a session. Returns the processes that were still alive."""
    living = []
    for pid, state, session, *_ in _listed_in_proc() if Path("/proc/self/stat").exists() else _listed_by_ps():
        if session == leader and state not in "ZX":
            living.append(pid)
            kill([pid])
    return living


def _listed_in_proc() -> Iterator[tuple[int, str, int, int]]:
    """Yields the id, state, session and parent of each process."""
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # the process has just ended
            state, parent, _, session = path.read_text(errors="replace").rpartition(")")[2].split()[:4]
            yield int(path.parent.name), state, int(session), int(parent)


def _listed_by_ps() -> Iterator[tuple[int, str, int]]:
    """The same without the parent, for systems without /proc, such as macOS. Yields nothing if `ps` cannot run."""
    try:
        listed = subprocess.run(["/bin/ps", "-A", "-o", "pid=", "-o", "stat="], capture_output=True, check=False)
    except OSError:
        return
    for line in listed.stdout.decode().splitlines():
        with suppress(OSError, ValueError):  # the process has just ended
            pid, state = line.split()
            yield int(pid), state[0], os.getsid(int(pid))
