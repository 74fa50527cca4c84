"""Starts `rota` and `python` as forks of a process that has already imported Rota. The imports cost more than most tests do.

A fork is a real process with its own environment, files, signals and exit. Only its start differs, and short commands do not free
their modules at the end. So the tests of the first pages, of the compose file's commands and of imports start the installed
program. With ROTA_TEST_FORK=0, all tests do.

`start` and `run` return the fork itself. `program("rota")` is a stand-in for `subprocess` and for shells: it starts a fork, passes
signals on, and ends as the fork does. `fork_server.py` is the parent of the forks.
"""

from __future__ import annotations

import atexit
import contextlib
import marshal
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import weakref
from functools import cached_property, partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from tests.waiting import BOUND

if TYPE_CHECKING:
    from collections.abc import Mapping

ROTA = str(Path(sys.executable).parent / "rota")
PYTHON = str(Path(ROTA).with_name("python"))
SERVER = Path(__file__).with_name("fork_server.py")
ENABLED = os.environ.get("ROTA_TEST_FORK") != "0"
STAND_IN = """#!{python} -IS
import _signal, _socket, marshal, os, sys
args, server = [{program!r}, *sys.argv[1:]], _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
server.connect({address!r})
files = b"".join(file.to_bytes(4, sys.byteorder) for file in range(3))
order = marshal.dumps((args, dict(os.environ), os.getcwd(), True))
if len(order) < 100_000:
    server.sendmsg([order], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, files)])
if len(order) >= 100_000 or not (pid := int(server.recv(20))):
    os.execv(args[0], args)
for each in _signal.SIGTERM, _signal.SIGINT, _signal.SIGHUP:
    _signal.signal(each, lambda number, _: os.kill(pid, number))
if (code := int(server.recv(20))) < 0:
    if -code != _signal.SIGKILL:
        _signal.signal(-code, _signal.SIG_DFL)
    os.kill(os.getpid(), -code)
os._exit(code)
"""
DJANGO_MODULES = """
django.contrib.auth django.core.checks django.core.mail django.core.management.commands.shell django.db.backends.postgresql
django.db.migrations django.db.models django.forms django.http django.template django.test django.urls
"""
_ENVIRONMENT = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
"""The environment before any test has changed it."""


class Fork:
    """A process with the methods of `subprocess.Popen` that tests use."""

    def __init__(self, args: list[str], pid: int, status: socket.socket) -> None:
        self.args, self.pid, self._status = args, pid, status
        self.returncode: int | None = None
        weakref.finalize(self, status.close)

    def poll(self, timeout: float | None = 0) -> int | None:
        if self.returncode is None and select.select([self._status], [], [], timeout)[0]:
            self.returncode = int(self._status.recv(20, socket.MSG_PEEK))  # other threads may wait for it, too
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if (code := self.poll(timeout)) is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):  # as Popen does: it can end at any moment
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


Process = Fork | subprocess.Popen[bytes]


class Forks:
    """The forks of the environment whose programs are in `installed`. Their parent imports Rota and the modules `more`."""

    def __init__(self, installed: Path, *more: str) -> None:
        self._installed, self._more = installed, more

    def program(self, name: str) -> str:
        """The path of the stand-in for `rota` or `python`."""
        return str((self._folder if ENABLED else self._installed) / name)

    def start(
        self,
        args: list[str],
        env: Mapping[str, str],
        out: IO[bytes],
        err: IO[bytes],
        *,
        cwd: Path | None = None,
        session: bool = False,
    ) -> Process:
        """Starts a program: as a fork, if a new interpreter would behave in the same way. `session` gives it a session of its own."""
        args = [*map(str, args)]
        if ENABLED and Path(args[0]).parent == self._installed:
            status = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            status.connect(str(self._folder / "socket"))
            with Path(os.devnull).open("rb") as nothing:
                order = marshal.dumps((args, dict(env), str(cwd or Path.cwd()), session))
                socket.send_fds(status, [order], [file.fileno() for file in (nothing, out, err)])
            if pid := int(status.recv(20)):
                return Fork(args, pid, status)
            status.close()
        files: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": err}
        return subprocess.Popen(args, env=env, cwd=cwd, start_new_session=session, **files)

    def run(
        self, args: list[str], env: Mapping[str, str] = os.environ, *, cwd: Path | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program as `start` does, and returns its exit code and output."""
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            process = self.start(args, env, out, err, cwd=cwd)
            try:
                code = process.wait(5 * BOUND)
            finally:
                process.kill()
                process.wait()
            out.seek(0), err.seek(0)
            return subprocess.CompletedProcess(args, code, out.read().decode(), err.read().decode())

    @cached_property
    def _folder(self) -> Path:
        """Starts the parent of the forks. Returns the folder with its socket and the stand-ins, which only this user can enter."""
        folder, python = Path(tempfile.mkdtemp(prefix="rota-forks-")), self._installed / "python"
        address = str(folder / "socket")
        for name in ("rota", "python"):
            text = STAND_IN.format(python=python, program=str(self._installed / name), address=address)
            (folder / name).write_text(text, encoding="utf-8")
            (folder / name).chmod(0o700)
        with _listening(address) as listener:
            command = [str(python), "-P", str(SERVER), str(listener.fileno()), *self._more]
            parent = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[listener.fileno()], env=_ENVIRONMENT)
        for step in (partial(shutil.rmtree, folder, ignore_errors=True), parent.communicate, parent.terminate):
            atexit.register(step)  # the last one runs first
        return folder


def _listening(address: str) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(address)
    listener.listen()
    return listener


_ENVIRONMENTS: dict[Path, Forks] = {}


def add(installed: Path, *more: str) -> Forks:
    """Lets `start` and `run` fork the programs of an environment."""
    _ENVIRONMENTS[installed] = Forks(installed, *more)
    return _ENVIRONMENTS[installed]


def start(args: list[str], *more: Any, **options: Any) -> Process:
    """`Forks.start` of the program's environment."""
    return _ENVIRONMENTS.get(Path(args[0]).parent, _OWN).start(args, *more, **options)


def run(args: list[str], *more: Any, **options: Any) -> subprocess.CompletedProcess[str]:
    """`Forks.run` of the program's environment."""
    return _ENVIRONMENTS.get(Path(args[0]).parent, _OWN).run(args, *more, **options)


_OWN = add(Path(ROTA).parent)
program = _OWN.program
with_django = Forks(Path(ROTA).parent, *DJANGO_MODULES.split())
