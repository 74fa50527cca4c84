"""Starts `rota` as a fork of a process that has already imported it. The imports cost more than most tests do.

A fork is a real process with its own environment, files, signals and exit. Only its start differs. So the tests of the first pages,
deploys, upgrades, `rota dev`, chaos and fuzz start the installed program. With ROTA_TEST_FORK=0, all tests do.

As a script, this file is the parent of the forks. It ends with its standard input, a socket to the test process.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import IO, Any, NoReturn

ROTA = str(Path(sys.executable).parent / "rota")
ENABLED = os.environ.get("ROTA_TEST_FORK") != "0"
PRELOADED = """
rota.cli.main rota.cli.commands.doctor_checks rota.sched.client.client rota.sched.scheduler.service rota.workers.service rota.workers.worker_processes
rota.sched.store.postgres.store rota.sched.broker.rabbitmq sqlalchemy.dialects.postgresql.psycopg sqlalchemy.ext.asyncio
croniter rich.console rich.table
"""
AT_START = ("LD_", "LANG", "LC_", "TZ", "PYTHON")
"""Prefixes of variables that only a new interpreter obeys."""
LONGEST = 1 << 17
"""The longest message between the processes, in bytes."""
STAND_IN = """#!{python} -IS
import json, os, signal, socket, sys
if sys.argv[1:2] == ["dev"]:  # it starts its own interpreter again
    os.execv({rota!r}, [{rota!r}, *sys.argv[1:]])
status, there = socket.socketpair(type=socket.SOCK_SEQPACKET)
order = json.dumps([[{rota!r}, *sys.argv[1:]], dict(os.environ), os.getcwd()]).encode()
socket.send_fds(socket.socket(fileno={parent}), [order], [there.fileno(), 0, 1, 2])
there.close()
pid = int(status.recv(20))
for each in signal.SIGTERM, signal.SIGINT:
    signal.signal(each, lambda number, _: os.kill(pid, number))
code = int(status.recv(20))
os._exit(code if code >= 0 else 128 - code)
"""


class Fork:
    """A process with the methods of `subprocess.Popen` that tests use."""

    def __init__(self, args: list[str], env: dict[str, str], out: IO[bytes], err: IO[bytes]) -> None:
        self.args = args
        self.returncode: int | None = None
        self._status, there = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with there, Path(os.devnull).open("rb") as nothing:
            order = json.dumps([args, env, str(Path.cwd())]).encode()
            socket.send_fds(_parent()[0], [order], [file.fileno() for file in (there, nothing, out, err)])
        self.pid = int(self._status.recv(LONGEST))

    def poll(self, timeout: float | None = 0) -> int | None:
        if self.returncode is None and select.select([self._status], [], [], timeout)[0]:
            with self._status:
                self.returncode = int(self._status.recv(LONGEST))
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if (code := self.poll(timeout)) is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


Process = Fork | subprocess.Popen[bytes]


def start(args: list[str], env: dict[str, str], out: IO[bytes], err: IO[bytes]) -> Process:
    """Starts a program: as a fork if it is `rota`, and if a new interpreter would behave in the same way."""
    if args[0] == ROTA and ENABLED:
        _, started_with, imported = _parent()
        folders = filter(None, env.get("PYTHONPATH", "").split(os.pathsep))
        replaced = {path.stem for folder in folders for path in Path(folder).glob("*")} & imported
        if _at_start(env) == started_with and not replaced:
            return Fork(args, env, out, err)
    return subprocess.Popen(args, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=err)


def for_shells(folder: Path) -> tuple[int, ...]:
    """Writes a program `rota` into a folder, which starts a fork and passes signals on. Returns the files that it has to inherit."""
    if not ENABLED:
        return ()
    parent = _parent()[0].fileno()
    (folder / "rota").write_text(STAND_IN.format(python=sys.executable, rota=ROTA, parent=parent), encoding="utf-8")
    (folder / "rota").chmod(0o755)
    return (parent,)


def run(args: list[str], env: dict[str, str]) -> subprocess.CompletedProcess[str]:
    """Runs a program as `start` does, and returns its exit code and output."""
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        code = start(args, env, out, err).wait()
        out.seek(0), err.seek(0)
        return subprocess.CompletedProcess(args, code, out.read().decode(), err.read().decode())


def _at_start(env: Any) -> dict[str, str]:
    return {name: value for name, value in env.items() if name.startswith(AT_START) and name != "PYTHONPATH"}


_ENVIRONMENT = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
"""The environment before any test has changed it."""


@cache
def _parent() -> tuple[socket.socket, dict[str, str], set[str]]:
    """Starts the parent of the forks. Returns its socket, its variables of AT_START, and the modules that it has imported."""
    here, there = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with there:
        process = subprocess.Popen([sys.executable, "-P", __file__], stdin=there, env=_ENVIRONMENT)
    atexit.register(lambda: (here.shutdown(socket.SHUT_RDWR), here.close(), process.wait()))
    return here, _at_start(_ENVIRONMENT), {"sitecustomize", *json.loads(here.recv(LONGEST))}


def _serve() -> tuple[bytes, list[int]]:
    """Forks for each order. Returns only in the forks, with the order and their standard files."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # on Ctrl-C, it serves until the tests have ended
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with socket.socket(fileno=os.dup(0)) as tests:
        tests.send(json.dumps([name for name in sys.modules if "." not in name]).encode())
        while True:
            order, files, *_ = socket.recv_fds(tests, LONGEST, 4)
            if not order:
                os._exit(0)
            if not os.fork():
                break
            for file in files:
                os.close(file)
    status, *files = files
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if pid := os.fork():
        _report(pid, status)
    os.close(status)
    return order, files


def _report(pid: int, status: int) -> NoReturn:
    """Sends the id of a fork, and then its exit code. Kills it if nobody listens any more."""

    def kill() -> None:
        with suppress(OSError):
            os.read(status, 1)
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)

    try:
        threading.Thread(target=kill).start()
        with suppress(OSError):
            os.write(status, b"%d" % pid)
        os.write(status, b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    finally:
        os._exit(0)


def _become(order: bytes, files: list[int]) -> None:
    """Gives this fork what a new process would have, and runs the program."""
    args, env, folder = json.loads(order)
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(env)
    sys.path[:0] = [str(Path(ROTA).parent), *filter(None, env.get("PYTHONPATH", "").split(os.pathsep))]
    sys.argv = args
    runpy.run_path(ROTA, run_name="__main__")


if __name__ == "__main__":
    for name in PRELOADED.split():
        importlib.import_module(name)
    gc.freeze()  # the collector would touch, and so copy, all pages in each fork
    _become(*_serve())
