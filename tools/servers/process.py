"""Start processes that outlive their parent, recognize them later, signal them, and wait for them."""

import contextlib
import os
import random
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TypedDict
lazy import signal

# Below Linux's ephemeral range (32768 and up), so an outgoing connection never takes one of these ports.
PORTS = range(20_000, 32_000)


class Credentials(TypedDict, total=False):
    """Arguments of `subprocess` that set a child's user and groups."""

    user: int
    group: int
    extra_groups: list[int]


_children: dict[int, subprocess.Popen[bytes]] = {}


def free_port(taken: Iterable[int] = ()) -> int:
    """Return a free port of 127.0.0.1 and reserve it until this process ends."""
    avoid = set(taken)
    for port in random.sample(PORTS, len(PORTS)):
        if port not in avoid and port_is_free(port) and _reserve(port):
            return port
    raise OSError(f"no free port from {PORTS[0]} to {PORTS[-1]} on 127.0.0.1")


def _reserve(port: int) -> bool:
    """Keep `free_port` in other processes from choosing this port before the server listens on it.

    The reservation is a socket in Linux's abstract namespace, which the kernel removes when the process ends.
    """
    if sys.platform != "linux":
        return True
    holder = socket.socket(socket.AF_UNIX)
    try:
        holder.bind(f"\0rota-port-{port}")
    except OSError:
        holder.close()
        return False
    holder.detach()  # it stays open
    return True


def port_is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def wait_until(condition: Callable[[], bool], seconds: float, every: float = 0.05) -> bool:
    """Check a condition every `every` seconds, and return whether it was met within `seconds`."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(every)
    return True


def spawn(command: Sequence[str], env: Mapping[str, str], log: Path, uid: int | None = None) -> int:
    """Start a process, append its output to `log`, and return its pid.

    The process has a session of its own, so a ctrl-C does not reach it. It runs as the user `uid`, or as the current user if
    `uid` is `None`.
    """
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("ab") as out:
        child = subprocess.Popen(
            command,
            env=dict(env),
            cwd="/",
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            **credentials(uid),
        )
    _children[child.pid] = child
    return child.pid


def credentials(uid: int | None) -> Credentials:
    """Return the arguments of `subprocess` that make a child run as `uid`, with only that user's main group."""
    if uid is None:
        return {}
    import pwd  # noqa: PLC0415 - not on every platform, and only root needs it

    return {"user": uid, "group": pwd.getpwuid(uid).pw_gid, "extra_groups": []}


def user_name(uid: int) -> str:
    """Return the name of the user `uid`."""
    import pwd  # noqa: PLC0415 - as above

    return pwd.getpwuid(uid).pw_name


def started_at(pid: int) -> str | None:
    """Return a mark that distinguishes the process from later ones with the same pid, or `None` if it is dead or a zombie."""
    child = _children.get(pid)
    if child is not None and child.poll() is not None:
        return None
    try:
        stat = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return _started_without_proc(pid)
    fields = stat.rpartition(")")[2].split()
    if fields[0] not in "ZX":
        return f"{_boot_id()}:{fields[19]}"
    if child is not None:
        child.wait()  # its last threads are ending
    return None


def _started_without_proc(pid: int) -> str | None:
    if Path("/proc/self/stat").exists():
        return None
    try:
        os.kill(pid, 0)
    except OSError:
        return None
    return "unknown"


def _boot_id() -> str:
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return "boot"


def alive(pid: int | None, mark: str | None) -> bool:
    """Whether the process for which `started_at` returned `mark` is still alive."""
    return pid is not None and mark is not None and started_at(pid) == mark


def end(pid: int, mark: str, signals: Sequence[tuple[signal.Signals, float]]) -> None:
    """Send the signals in turn until the process has ended, and wait the given seconds after each."""
    for number, seconds in signals:
        if not alive(pid, mark):
            return
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)
        wait_until(lambda: not alive(pid, mark), seconds)


def tree(pid: int) -> list[int]:
    """Return the pids of the process and its descendants, parents first (Linux only)."""
    children: dict[int, list[int]] = {}
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):  # the process may have ended in the meantime
                fields = (entry / "stat").read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()
                children.setdefault(int(fields[1]), []).append(int(entry.name))
    found = [pid]
    for parent in found:
        found.extend(children.get(parent, []))
    return found


def signal_tree(pid: int, number: signal.Signals) -> None:
    """Send a signal to the process and all its descendants."""
    for each in tree(pid):
        with contextlib.suppress(ProcessLookupError):
            os.kill(each, number)
