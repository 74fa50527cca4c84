"""Runs the commands that users start in the console."""

import asyncio
import re
import shlex
import signal
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from subprocess import PIPE

from rota.cli.actions import invocation
from rota.cli.web.bulk import optional_command
from rota.cli.web.selections import Selection, Selections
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
class StartedCommand:
    """A command that a user has started."""

    words: list[str]
    user: str
    form: dict[str, str]
    started: float = field(default_factory=time.monotonic)
    process: asyncio.subprocess.Process | None = None
    text: str = ""
    failed: bool = False
    done: bool = False
    stopped: bool = False
    mistyped: bool = False
    """Whether the command has refused a value, so that the user should correct the form."""
    job: str = ""
    """The id of the job that the command has submitted."""

    @property
    def shown(self) -> str:
        """The command as people would type it."""
        if len(self.words) > SHOWN:
            return f"{shlex.join(['rota', *map(mask_text, self.words[:5])])} … and {len(self.words) - 5:,} more"
        return shlex.join(["rota", *map(mask_text, self.words)])

    @property
    def seconds(self) -> float:
        """The time since its start, in seconds."""
        return time.monotonic() - self.started

    async def run(self, store: str, selection: Selection | None) -> None:
        """Runs the command in the name of the user, and keeps what it prints.

        selection: the rows that are too many for the form. The command reads them from stdin.
        """
        try:
            summary = f"Changed {{}} of {self.form.get('subject', 'these rows')}."
            await self._run(store, self.words, summary, selection.targets if selection else ())
            if (second := optional_command(self.form)) and not (self.mistyped or self.stopped):
                await self._run(store, *second, selection.optional if selection else ())
        except (OSError, ValueError) as error:  # for example, the arguments are too long
            self.text, self.failed = f"the command cannot start: {error}", True
        self.done = True

    async def _run(self, store: str, words: list[str], summary: str, ids: Iterable[str]) -> None:
        line, env = invocation(words, store, LOGNAME=re.sub(r"[^\w.@+-]", "_", self.user))
        self.process = await asyncio.create_subprocess_exec(*line, env=env, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        out, errors = await self.process.communicate("\n".join(ids).encode())
        self.failed, self.mistyped = self.failed or self.process.returncode != 0, self.process.returncode == _USAGE
        told = [self.text] if self.text else []
        if "targets" in self.form and not self.mistyped:  # the command prints a line for each row that it changes
            told.append(summary.replace("{}", f"{len(out.splitlines()):,}", 1))
            out = b""
        elif words[0] == "submit" and not self.failed:
            self.job, out = out.decode().strip(), b""
            told.append(f"Job {self.job} is stored.")
        said = (out + errors).decode(errors="replace").strip().splitlines()
        told += [f"{len(said) - SHOWN:,} earlier lines are left out."] * (len(said) > SHOWN)
        self.text = "\n".join([*told, *(line.removeprefix("rota: ") for line in said[-SHOWN:])])

    def stop(self) -> None:
        """Stops a long command after its current batch."""
        self.stopped = True
        if self.process is not None and not self.done:
            with suppress(ProcessLookupError):
                self.process.send_signal(signal.SIGINT)


class StartedCommands:
    """The commands that users have started, by the token of their confirmation page."""

    def __init__(self, store: str) -> None:
        self._store = store
        self.selections = Selections()
        self._commands: dict[str, StartedCommand] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def get(self, token: str) -> StartedCommand | None:
        return self._commands.get(token)

    async def start(self, token: str, words: list[str], user: str, form: dict[str, str]) -> StartedCommand:
        """Runs a command once, even if the user sends the page twice. Waits for it for a moment.

        A page that is sent again does run its command again if the command has failed, or if the user has changed the
        form.
        """
        if known := self._commands.get(token):
            if known.words == words and known.form.get("also") == form.get("also") and not known.failed:
                return known
            if not known.done:
                raise UsageError(f"this page has started `{known.shown}`, which is still running: wait until it ends")
            del self._commands[token]
        selection = self.selections.get(form["selection"])[0] if "selection" in form else None
        started = self._commands[token] = StartedCommand(words, user, form)
        for old in list(self._commands)[:-KEPT]:
            del self._commands[old]
        task = asyncio.create_task(started.run(self._store, selection))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        await asyncio.wait([task], timeout=PATIENCE)
        return started
