"""Runs the commands that users start in the console. Each action first asks on a page of its own, which says what will happen."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import signal
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field

from rota.sched.base.errors import UsageError

PATIENCE = 5.0
"""The console waits this long for a command, in seconds. Then it shows that the command is still running."""
KEPT = 200
"""The console remembers this many commands."""
SHOWN = 20
"""The most lines of output, and words of a command, that a page shows."""
_USAGE = 2
"""The exit code of a command that has refused a value."""


@dataclass
class Work:
    """A command that a user has started."""

    words: list[str]
    user: str
    form: dict[str, str] = field(default_factory=dict)
    started: float = field(default_factory=time.monotonic)
    process: asyncio.subprocess.Process | None = None
    text: str = ""
    failed: bool = False
    done: bool = False
    mistyped: bool = False
    """Whether the command has refused a value, so that the user should correct the form."""

    @property
    def shown(self) -> str:
        """The command as people would type it."""
        if len(self.words) > SHOWN:
            return f"{shlex.join(['rota', *self.words[:5]])} … and {len(self.words) - 5:,} more"
        return shlex.join(["rota", *self.words])

    @property
    def seconds(self) -> float:
        """The time since its start, in seconds."""
        return time.monotonic() - self.started

    async def run(self, store: str) -> None:
        """Runs the command in the name of the user, and keeps what it prints."""
        name = re.sub(r"[^\w.@+-]", "_", self.user)
        env = {**os.environ, "ROTA_STORE": store, "LOGNAME": name, "ROTA_DEBUG": ""}
        try:
            await self._run(env)
        except (OSError, ValueError) as error:  # for example, the arguments are too long
            self.text, self.failed = f"the command cannot start: {error}", True
        self.done = True

    async def _run(self, env: dict[str, str]) -> None:
        pipe = asyncio.subprocess.PIPE
        self.process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "rota.cli",
            *self.words,
            env=env,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=pipe,
            stderr=pipe,
        )
        out, errors = await self.process.communicate()
        lines = (out + errors).decode(errors="replace").strip().splitlines()
        self.failed, self.mistyped = self.process.returncode != 0, self.process.returncode == _USAGE
        summary = []
        if (
            "counted" in self.form and not self.mistyped
        ):  # the command prints a line for each job or run that it changes
            summary = [f"Changed {len(out.splitlines()):,} of {self.form['counted']}."]
            lines = errors.decode(errors="replace").strip().splitlines()
        self.text = "\n".join([*summary, *(line.removeprefix("rota: ") for line in lines[-SHOWN:])])

    def stop(self) -> None:
        """Stops a long command after its current batch."""
        if self.process is not None and not self.done:
            with suppress(ProcessLookupError):
                self.process.send_signal(signal.SIGINT)


class Works:
    """The commands that users have started, by the token of the page that asked."""

    def __init__(self, store: str) -> None:
        self._store = store
        self._works: dict[str, Work] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def get(self, token: str) -> Work | None:
        """Returns a command by its token."""
        return self._works.get(token)

    async def start(self, token: str, words: list[str], user: str, form: dict[str, str] | None = None) -> Work:
        """Runs a command once, even if the user sends the page twice. Waits for it for a moment.

        The page runs again if its command has failed, or if the user has changed it since.
        """
        if known := self._works.get(token):
            if known.words == words and not known.failed:
                return known
            if not known.done:
                raise UsageError(f"this page has started `{known.shown}`, which is still running: wait for its end")
            del self._works[token]
        work = self._works[token] = Work(words, user, form or {})
        for old in list(self._works)[:-KEPT]:
            del self._works[old]
        task = asyncio.create_task(work.run(self._store))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        await asyncio.wait([task], timeout=PATIENCE)
        return work
