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

PATIENCE = 5.0
"""The console waits this long for a command, in seconds. Then it shows that the command is still running."""
KEPT = 200
"""The console remembers this many commands."""


@dataclass
class Work:
    """A command that a user has started."""

    words: list[str]
    user: str
    started: float = field(default_factory=time.monotonic)
    process: asyncio.subprocess.Process | None = None
    text: str = ""
    failed: bool = False
    done: bool = False

    @property
    def shown(self) -> str:
        """The command as people would type it."""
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
        self.text = "\n".join(line.removeprefix("rota: ") for line in lines[-20:])
        self.failed = self.process.returncode != 0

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

    async def start(self, token: str, words: list[str], user: str) -> Work:
        """Runs a command once, even if the user sends the page twice. Waits for it for a moment."""
        if token in self._works:
            return self._works[token]
        work = self._works[token] = Work(words, user)
        for old in list(self._works)[:-KEPT]:
            del self._works[old]
        task = asyncio.create_task(work.run(self._store))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        await asyncio.wait([task], timeout=PATIENCE)
        return work
