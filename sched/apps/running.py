"""Implements `App.running`: keeps a `rota run` alive as a child process. `cli/running_child.py` is the child's side.

The child has its own session, so Ctrl-C in a terminal reaches only the parent, which then drains it. The child's stdin is a pipe that
only the parent holds open, and the child dies when that closes.
"""

import asyncio
import atexit
import logging
import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from multiprocessing import Pipe
from types import ModuleType
from typing import Any

from rota.sched.base.errors import RotaError, UsageError
from rota.sched.client import default
from rota.sched.handlers.discovery import LOADING, importable_name, module_of
from rota.sched.node.lifecycle import EXIT_SECONDS, Backoff
from rota.sched.node.settings import Settings
lazy from rota.sched.model.job import Origin

log = logging.getLogger("rota.running")

LONGEST_PAUSE = 30.0
"""The longest pause before a restart. After a child has lived this long, the pause starts small again."""


class Running:
    """The context manager that `App.running` returns. `options` are those of `rota run`."""

    def __init__(self, app: Any, **options: Any) -> None:
        self._app, self._options = app, options
        self._child: subprocess.Popen[bytes] | None = None
        self._stopping, self._lock = threading.Event(), threading.Lock()

    def __enter__(self) -> None:
        if LOADING.get():
            raise UsageError(
                "app.running() is called while Rota imports the app: call it in a lifespan, "
                'under `if __name__ == "__main__":`, or in a module without handlers'
            )
        if default.sandbox_of(self._app) is not None:
            return
        if sys.platform == "win32":
            raise UsageError("app.running() does not run on Windows: use WSL or a Linux container")
        if not (store := default.store_of(self._app)):
            raise UsageError(
                "app.running() has no store: set ROTA_STORE, or App(..., store=URL). In a test, open the fixture rota_sandbox first"
            )
        options = {**self._options, "store": store, "app": _reference(self._app)}
        self._settings = Settings.from_env(os.environ)
        self._request = options, _parts(self._app), self._settings.log_level
        self._folder, self._path = os.getcwd(), os.pathsep.join(map(os.path.abspath, sys.path))  # noqa: PTH109
        self._stopping.clear()
        _OPEN.add(self)
        try:
            self._start()
        except BaseException:
            self.__exit__()
            raise
        threading.Thread(target=self._restart, name="rota running", daemon=True).start()

    def __exit__(self, *_: object) -> None:
        if self not in _OPEN:
            return
        with self._lock:
            self._stopping.set()
        if (child := self._child) is not None:
            child.terminate()
            with suppress(subprocess.TimeoutExpired):
                child.wait(self._settings.drain_timeout + EXIT_SECONDS + 2)
            self._kill()
        _OPEN.discard(self)

    async def __aenter__(self) -> None:
        start = asyncio.ensure_future(asyncio.to_thread(self.__enter__))
        try:
            await asyncio.shield(start)
        except asyncio.CancelledError:
            await asyncio.gather(start, return_exceptions=True)  # the thread cannot be cancelled
            await self.__aexit__()
            raise

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.__exit__)

    def _start(self) -> None:
        """Starts a child, and waits until it works. Raises its error."""
        here, there = Pipe()
        with here:
            with there, self._lock:
                if self._stopping.is_set():
                    return
                child = self._child = subprocess.Popen(  # noqa: S603 - Rota's own module
                    [sys.executable, "-P", "-m", "rota.cli.running_child", str(there.fileno())],
                    cwd=self._folder,
                    env={**os.environ, "PYTHONPATH": self._path},
                    stdin=subprocess.PIPE,
                    pass_fds=[there.fileno()],
                    start_new_session=True,
                )
            try:
                here.send(self._request)
                error = here.recv()
            except EOFError, OSError:
                error = RotaError(f"app.running() has ended with exit code {child.wait()} at its start: see its output")
        if error is not None:
            raise error

    def _restart(self) -> None:
        """Starts another child whenever one has ended."""
        backoff = Backoff(0.5, LONGEST_PAUSE)
        while (child := self._child) is not None:
            began, code = time.monotonic(), child.wait()
            if self._stopping.is_set():
                return
            self._kill()
            log.error("process %s of app.running() has ended with exit code %s; starting another", child.pid, code)
            if time.monotonic() - began > LONGEST_PAUSE:
                backoff.reset()
            self._stopping.wait(backoff.pause())
            try:
                self._start()
            except (RotaError, OSError) as error:
                if not self._stopping.is_set():
                    log.error("app.running() cannot start: %s", error)  # noqa: TRY400 - the message has the remedy

    def _kill(self) -> None:
        """Kills the child if it still lives, and closes its pipe."""
        if self._child is not None:
            with self._child as child:
                child.kill()


_OPEN: set[Running] = set()


@atexit.register
def _drain_all() -> None:
    for each in list(_OPEN):
        each.__exit__()


def _leave_to_parent() -> None:
    """Keeps a fork of the web app from stopping the children, and from keeping them alive."""
    while _OPEN:
        if (child := _OPEN.pop()._child) is not None and child.stdin is not None:  # noqa: SLF001 - this module's class
            child.stdin.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_to_parent)


def _reference(app: Any) -> str:
    """Returns the reference by which the child imports the modules of an app's handlers, and one that has the app as a global."""
    if not app.handlers:
        app.load()
    modules = list(dict.fromkeys(module_of(each.function) for each in app.handlers.values()))
    for name in [*modules, *sorted(sys.modules, key=lambda name: name in {"__main__", "__mp_main__"})]:
        if issubclass(type(module := sys.modules.get(name)), ModuleType):
            # This way of reading the globals does not import a lazy module.
            for attribute, value in list(ModuleType.__getattribute__(module, "__dict__").items()):
                if value is app:
                    names = [*(each for each in modules if each != name), name]
                    return f"{'+'.join(map(importable_name, names))}:{attribute}"
    raise UsageError(
        f"app.running() cannot import app {app.name} in its child process: make the app a global variable of a module"
    )


def _parts(app: Any) -> set[str]:
    return {
        *(f"handler {name}" for name in app.handlers),
        *(f"schedule {name}" for name in app.schedules),
        *(f"calendar {name}" for name in app.calendars),
        *(f"hook {hook.name}" for hook in (*app.run_hooks, *app.worker_hooks)),
    }


def check_complete(app: Origin, reference: str, parts: set[str]) -> None:
    """Raises UsageError if the app that the child has imported lacks a handler, schedule or hook of the parent's app."""
    if missing := parts - _parts(app):
        raise UsageError(
            f"the child process of app.running() has imported {reference}, which lacks {', '.join(sorted(missing))}: "
            "declare each at the top level of a module that has a handler, or that app.discover() names"
        )
