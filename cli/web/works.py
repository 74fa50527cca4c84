"""Runs the commands that users start in the console."""

import asyncio
import re
import shlex
import signal
import time
from contextlib import suppress
from dataclasses import dataclass, field
from subprocess import DEVNULL, PIPE

from rota.cli.actions import invocation
from rota.sched.base.errors import UsageError
from rota.sched.base.masks import mask_text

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
    form: dict[str, str]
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
        return shlex.join(["rota", *map(mask_text, self.words)])

    @property
    def seconds(self) -> float:
        """The time since its start, in seconds."""
        return time.monotonic() - self.started

    async def run(self, store: str) -> None:
        """Runs the command in the name of the user, and keeps what it prints."""
        line, env = invocation(self.words, store, LOGNAME=re.sub(r"[^\w.@+-]", "_", self.user))
        try:
            self.process = await asyncio.create_subprocess_exec(*line, env=env, stdin=DEVNULL, stdout=PIPE, stderr=PIPE)
            self._keep(*await self.process.communicate(), self.process.returncode)
        except (OSError, ValueError) as error:  # for example, the arguments are too long
            self.text, self.failed = f"the command cannot start: {error}", True
        self.done = True

    def _keep(self, out: bytes, errors: bytes, code: int | None) -> None:
        lines = (out + errors).decode(errors="replace").strip().splitlines()
        self.failed, self.mistyped = code != 0, code == _USAGE
        summary = []
        if "targets" in self.form and not self.mistyped:
            # The command prints a line for each job or run that it changes.
            summary = [f"Changed {len(out.splitlines()):,} of {self.form.get('subject', 'these rows')}."]
            lines = errors.decode(errors="replace").strip().splitlines()
        self.text = "\n".join([*summary, *(line.removeprefix("rota: ") for line in lines[-SHOWN:])])

    def stop(self) -> None:
        """Stops a long command after its current batch."""
        if self.process is not None and not self.done:
            with suppress(ProcessLookupError):
                self.process.send_signal(signal.SIGINT)


class Works:
    """The commands that users have started, by the token of their confirmation page."""

    def __init__(self, store: str) -> None:
        self._store = store
        self._works: dict[str, Work] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def get(self, token: str) -> Work | None:
        return self._works.get(token)

    async def start(self, token: str, words: list[str], user: str, form: dict[str, str]) -> Work:
        """Runs a command once, even if the user sends the page twice. Waits for it for a moment.

        A page that is sent again does run its command again if the command has failed, or if the user has changed the
        form.
        """
        if known := self._works.get(token):
            if known.words == words and not known.failed:
                return known
            if not known.done:
                raise UsageError(f"this page has started `{known.shown}`, which is still running: wait until it ends")
            del self._works[token]
        work = self._works[token] = Work(words, user, form)
        for old in list(self._works)[:-KEPT]:
            del self._works[old]
        task = asyncio.create_task(work.run(self._store))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        await asyncio.wait([task], timeout=PATIENCE)
        return work
