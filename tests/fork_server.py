"""The parent of the forks of `forks.py`.

    fork_server.py LISTENER [MODULE...]

Each connection to the listening socket brings one order, with the three standard files. The answers are the id of the fork, and
later its exit code. The id 0 means that the order needs a new interpreter. The server ends with its standard input.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import io
import marshal
import os
import pkgutil
import runpy
import select
import signal
import socket
import sys
import threading
import types
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, NoReturn

PACKAGES = ("rota.cli", "rota.sched", "rota.workers")
LEFT_OUT = ("conformance", "migrations", "__main__")
LIBRARIES = """
aiosqlite croniter encodings.idna rich.console rich.table sqlalchemy.dialects.postgresql.psycopg sqlalchemy.dialects.sqlite
sqlalchemy.ext.asyncio tzdata uvicorn.lifespan.on uvicorn.loops.auto uvicorn.protocols.http.auto
"""
"""Rota imports these only when it needs them."""
AT_START = ("LD_", "LANG", "LC_", "TZ", "PYTHON")
"""Prefixes of variables that only a new interpreter obeys."""
_LATER = ("PYTHONPATH", "PYTHONUNBUFFERED")
"""Except these, which `become` applies."""


class Order(NamedTuple):
    """A command for `rota` or `python`, and whether its fork gets a session of its own."""

    args: list[str]
    env: dict[str, str]
    folder: str
    session: bool

    @property
    def words(self) -> list[str]:
        """The arguments of the interpreter, without `-P`."""
        return self.args if self.args[0].endswith("/rota") else self.args[1 + (self.args[1:2] == ["-P"]) :]

    @property
    def path(self) -> list[str]:
        return [os.path.join(self.folder, each) for each in self.env.get("PYTHONPATH", "").split(os.pathsep) if each]  # noqa: PTH118

    @property
    def is_short(self) -> bool:
        """Whether this is a command of `rota` that runs no node. Tests check the whole exit of all other programs."""
        own = self.args[0].endswith("/rota") or self.words[:2] == ["-m", "rota.cli"]
        return own and not {"scheduler", "worker", "run", "dev", "web"} & {*self.args}

    def fits(self) -> bool:
        """Whether a fork would behave as a new interpreter does."""
        replaced = {file.stem for folder in self.path for file in Path(folder).glob("*")}
        return (
            bool(self.words)
            and (self.words[0] in {"-c", "-m"} or not self.words[0].startswith("-"))
            and self.words[:2] != ["-m", "pytest"]  # it wants to import its plugins itself, Rota's too
            and at_start(self.env) == at_start(os.environ)
            and not replaced & {"sitecustomize", *sys.modules} - {"__main__"}
        )


def at_start(env) -> dict[str, str]:
    return {name: value for name, value in env.items() if name.startswith(AT_START) and name not in _LATER}


def prepare(more: list[str]) -> None:
    """Does the work that each fork would repeat: imports, and what libraries put off until their first use."""
    for name in (*LIBRARIES.split(), *more):
        importlib.import_module(name)
    packages = [*PACKAGES]
    for package in packages:
        for each in pkgutil.iter_modules(importlib.import_module(package).__path__):
            if each.name not in LEFT_OUT:
                importlib.import_module(name := f"{package}.{each.name}")
                packages += [name] * each.ispkg

    import typer  # noqa: PLC0415
    from rota.sched.broker import open_broker  # noqa: PLC0415
    from rota.sched.store import open_store  # noqa: PLC0415

    def command(number: int = 0, text: str = "") -> None: ...

    app = typer.Typer()
    app.command()(command)
    typer.main.get_command(app).main(["--number=1"], standalone_mode=False)
    open_store("postgresql://localhost/none"), open_store("sqlite:///none.db"), open_broker("amqp://localhost/")


def serve(listener: socket.socket) -> tuple[Order, list[int]]:
    """Forks for each order. Returns only in the forks, with the order and their standard files."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    with listener:
        while True:
            if sys.stdin in select.select([listener, sys.stdin], [], [])[0]:
                os._exit(0)
            status, _ = listener.accept()
            if not os.fork():
                break
            status.close()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    message, files, *_ = socket.recv_fds(status, 1 << 17, 3)
    if not message or not (order := Order(*marshal.loads(message))).fits():
        with suppress(OSError):
            status.send(b"0")
        os._exit(0)
    if pid := os.fork():
        for file in files:
            os.close(file)
        report(pid, status, group=order.session)
    status.close()
    return order, files


def report(pid: int, status: socket.socket, *, group: bool) -> NoReturn:
    """Sends the id of a fork, and then its exit code. Kills it, and its group, once the client has disconnected."""

    def kill() -> None:
        with suppress(OSError):
            status.recv(1)
        with suppress(ProcessLookupError):
            os.kill(-pid if group else pid, signal.SIGKILL)

    try:
        threading.Thread(target=kill).start()
        with suppress(OSError):
            status.send(b"%d" % pid)
        status.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    finally:
        os._exit(0)


def become(order: Order, files: list[int], stand_in: Path) -> None:
    """Gives this fork what a new process would have."""
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    if order.session:
        os.setsid()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.chdir(order.folder)
    os.environ.clear()
    os.environ.update(order.env)
    unbuffered = bool(order.env.get("PYTHONUNBUFFERED"))
    sys.stdin = sys.__stdin__ = open(0, closefd=False)  # noqa: SIM115 - a stream remembers what kind of file it had
    for number, name in enumerate(("stdout", "stderr"), 1):
        old, binary = getattr(sys, name), open(number, "wb", 0 if unbuffered else -1, closefd=False)  # noqa: SIM115
        lines = number == 2 or binary.isatty()
        new = io.TextIOWrapper(binary, old.encoding, old.errors, line_buffering=lines, write_through=unbuffered)
        setattr(sys, name, new), setattr(sys, f"__{name}__", new)
    first = {"-c": "", "-m": order.folder}.get(order.words[0], str(Path(order.words[0]).resolve().parent))
    sys.path[:0] = order.path if order.args[1:2] == ["-P"] else [first, *order.path]
    sys.orig_argv = [sys.executable, *order.args[order.args[0].endswith("/python") :]]
    if order.args[1:2] in (["web"], ["top"]):  # they run a command for each action
        sys.executable = str(stand_in)


def run(first: str, *others: str) -> None:
    """Runs a script, a module or code, as the interpreter would for these arguments."""
    if first == "-c":
        sys.argv, sys.modules["__main__"] = ["-c", *others[1:]], (main := types.ModuleType("__main__"))
        exec(compile(others[0], "<string>", "exec"), vars(main))
    elif first == "-m":
        sys.argv = [*others]
        runpy.run_module(others[0], run_name="__main__", alter_sys=True)
    else:
        sys.argv = [first, *others]
        runpy.run_path(first, run_name="__main__")


def leave(codes: list[int]) -> None:
    """Ends a short command after its threads and other exit handlers. Freeing the modules would copy all pages of the parent."""
    if codes:
        with suppress(OSError, ValueError):
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(codes[0])


def main() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # on Ctrl-C, it serves until the tests have ended
    listener, codes = socket.socket(fileno=int(sys.argv[1])), []
    stand_in = Path(listener.getsockname()).with_name("python")
    atexit.register(leave, codes)  # the first handler runs last
    gc.disable()
    prepare(sys.argv[2:])
    gc.freeze()  # the collector would touch, and so copy, all pages in each fork
    gc.enable()
    order, files = serve(listener)
    become(order, files, stand_in)
    try:
        run(*order.words)
    except SystemExit as end:
        if order.is_short and isinstance(end.code, int | None):
            codes.append(end.code or 0)
        raise


if __name__ == "__main__":
    main()
