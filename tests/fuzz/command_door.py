"""Hostile command lines, for each argument and option of each `rota` command."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from door import MISSING_JOB, Fault, check_refusal
from hostile import TEXTS
from rota.cli.main import app
from rota.sched.base.arguments import quoted
from typer.main import get_command
from typer.testing import CliRunner

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

FIRST = {
    "submit": ["noop"],
    "apply": ["app:app"],
    "check": ["app:app"],
    "update": [MISSING_JOB, "--run-now"],
    "pause": [MISSING_JOB],
    "resume": [MISSING_JOB],
    "import crontab": ["/dev/null"],
    "export": ["--day=2026-12-01"],
    "access allow": ["nobody", "submit"],
    "access revoke": ["nobody"],
    "calendars add": ["nobody"],
    "calendars set": ["fuzzed"],
    "calendars show": ["US"],
    "parked replay": ["nobody"],
    "parked drop": ["nobody"],
    "cancel": [MISSING_JOB],
    "trigger": [MISSING_JOB],
    "retry": [MISSING_JOB],
    "redrive": ["--tenant=nobody"],
    "discard": ["--tenant=nobody"],
    "erase": ["--tenant=nobody"],
    "preview": ["0 2 * * *"],
}
"""Arguments that a command needs next to a hostile option."""
LEFT_OUT = ("scheduler", "worker", "run", "dev", "web", "top")
"""The first four would start a server in this process, and their options are settings. `top` needs a terminal."""


class CommandDoor:
    """Runs `rota` commands in this process and captures stdout and stderr."""

    name = "command line"

    def __init__(self, store_url: str, broker_url: str, secrets: Sequence[str]) -> None:
        self._group: Any = get_command(app)
        self._secrets = secrets
        self._env = {"ROTA_STORE": store_url, "ROTA_BROKER": broker_url, "ROTA_APP": "", "ROTA_DEBUG": ""}
        self._words = dict(_words(self._group, ()))
        self.targets = sorted(self._words)
        self.kinds = [*TEXTS]

    def send(self, target: str, kind: str) -> bool:
        """Run one command. It must exit with a documented status and explain any failure on stderr."""
        command, option = self._words[target]
        text = TEXTS[kind]
        others = FIRST.get(" ".join(command), [])
        if option:
            words = [*command, *others, f"{option}={text}"]
        else:
            words = [*command, *(word for word in others if word.startswith("--")), "--", text]
        raised: BaseException | None = None
        with CliRunner().isolation(env=self._env) as (stdout, stderr, _):
            code: Any = 0
            try:
                self._group.main(args=words, prog_name="rota")
            except SystemExit as end:
                code = end.code
            except Exception as error:  # noqa: BLE001 - every exception is a fault
                raised = error
            sys.stdout.flush()
            sys.stderr.flush()
            output, errors = (stream.getvalue().decode(errors="replace") for stream in (stdout, stderr))
        if raised is not None:
            raise Fault(f"raised {type(raised).__name__}") from raised
        if code:
            errors += output
            if len(text) > 100:
                errors = errors.replace(text, quoted(text))  # Typer does not shorten long values
            check_refusal(errors, target, text, self._secrets, usage=code == 2)
        if any(secret in output for secret in self._secrets):
            raise Fault("the output shows a secret")
        if code not in {0, 1, 2, 3, None}:
            raise Fault(f"exit code {code}")
        return bool(code)


def _words(group: Any, path: tuple[str, ...]) -> Iterator[tuple[str, tuple[tuple[str, ...], str]]]:
    """Yield each argument and option that takes a value: its name, the command, and the option (empty for an argument)."""
    for name, command in group.commands.items():
        if name in LEFT_OUT:
            continue
        here = (*path, name)
        if hasattr(command, "commands"):
            yield from _words(command, here)
            continue
        for parameter in command.params:
            if parameter.param_type_name == "argument":
                yield f"{' '.join(here)} {parameter.name.upper()}", (here, "")
            elif not parameter.is_flag:
                yield f"{' '.join(here)} {parameter.opts[0]}", (here, parameter.opts[0])
