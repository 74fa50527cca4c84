r"""`rota import crontab` turns each line of a crontab into a named schedule for the handler `rota_command`.

It follows cron(8) and cronie:

- Variables apply to the lines below them. CRON_TZ sets the time zone of those lines, and RANDOM_DELAY their jitter in minutes.
- An unescaped `%` in a command is a newline. The text after the first one is the command's input. `\%` is a percent sign.
- In a system crontab, the user precedes the command.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from rota.cli.render import output
from rota.sched.base.durations import seconds
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import check_name
from rota.sched.model.job import Call
from rota.sched.model.names import find_handler
from rota.sched.timing.advice import advice
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.zones import zone

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.client.client import Client
    from rota.sched.model.names import HandlerRow

_VARIABLE = re.compile(r"""\s*("[^"]*"|'[^']*'|[A-Za-z_]\w*)\s*=\s*(.*?)\s*$""", re.ASCII)
_ENTRY = re.compile(r"\s*(@\S+|\S+(?:\s+\S+){4})(?:\s+(.*))?$")
_UNUSED = {"MAILTO": "the result of each run has its output", "MAILFROM": "Rota sends no mail"}


@dataclass(frozen=True, slots=True)
class Entry:
    """A line with a schedule: a shell command, its input, the variables that apply, and the user to run it as."""

    line: int
    schedule: Schedule
    command: str
    stdin: str
    env: dict[str, str]
    user: str | None

    def args(self) -> dict[str, Any]:
        """Returns the arguments for `rota_command`."""
        given = {"command": self.command, "stdin": self.stdin, "env": self.env, "user": self.user}
        return {name: value for name, value in given.items() if value}

    def digest(self) -> str:
        """Returns a hash of the schedule and command. It does not depend on their place in the file."""
        text = repr((sorted(self.schedule.to_json().items()), sorted(self.args().items(), key=str)))
        return hashlib.blake2b(text.encode(), digest_size=5).hexdigest()


@dataclass(frozen=True, slots=True)
class Remark:
    """A note about a line without a schedule. `refused` says that the line is invalid."""

    line: int
    text: str
    why: str
    refused: bool


def read_crontab(text: str, *, tz: str = "UTC", system: bool = False) -> Iterator[Entry | Remark]:
    """Parses a crontab, without its comments and blank lines.

    text: the file. Bytes that are not UTF-8 have to be surrogates (`surrogateescape`).
    tz: the time zone of lines without CRON_TZ.
    system: whether there is a user column, as in /etc/crontab and /etc/cron.d.
    """
    env: dict[str, str] = {}
    jitter, no_zone = 0.0, ""
    for number, line in enumerate(text.removeprefix("\ufeff").split("\n"), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        try:
            name, value = _variable(line)
            if name is None:
                command, stdin, user, cron = _entry(line, no_zone, system=system)
                yield Entry(number, Schedule(cron=cron, tz=tz, jitter=jitter), command, stdin, env, user)
            elif name == "CRON_TZ":
                no_zone = f"CRON_TZ in line {number} is not a time zone"
                tz, no_zone = zone(value).key, ""
            elif name == "RANDOM_DELAY":
                jitter = seconds(f"{value}m", name)
            elif name in _UNUSED:
                yield Remark(number, line.strip(), f"{name} is not used: {_UNUSED[name]}", refused=False)
            else:
                env = {**env, name: value}
        except UsageError as error:
            yield Remark(number, line.strip(), str(error), refused=True)


def _variable(line: str) -> tuple[str | None, str]:
    """Returns the name and value of a variable. The name is None for any other line."""
    if "\0" in line or any("\udc80" <= character <= "\udcff" for character in line):
        raise UsageError("this line is not UTF-8 text: convert it, because commands are stored as JSON")
    found = _VARIABLE.fullmatch(line)
    return (_unquoted(found[1]), _unquoted(found[2])) if found else (None, "")


def _entry(line: str, no_zone: str, *, system: bool) -> tuple[str, str, str | None, str]:
    """Returns the command of a line, its input, its user, and its cron expression."""
    found = _ENTRY.fullmatch(line)
    if found is None:
        raise UsageError("this is neither NAME=value nor five fields and a command")
    if no_zone:
        raise UsageError(f"{no_zone}: correct it first")
    rest, user = (found[2] or "").strip(), None
    if system:
        user, _, rest = rest.replace("\t", " ").partition(" ")
    if not rest.strip():
        raise UsageError(f"there is no command{' after the user' if user else ''}")
    # `%` is a newline, and the first one ends the command
    command, *stdin = (part.replace("\\%", "%") for part in re.split(r"(?<!\\)%", rest.strip()))
    return command.rstrip(), "".join(f"{part}\n" for part in stdin), user, " ".join(found[1].split())


def _unquoted(text: str) -> str:
    return text[1:-1] if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'" else text


def import_crontab(
    text: str, client: Client | None, *, prefix: str, handler: str, queue: str | None, **how: Any
) -> bool:
    """Creates a schedule for each line, and prints the results. Without a client, it only prints them.

    Returns False if a line was rejected.
    """
    check_name(prefix, "--prefix")
    target = _handler(client, handler) if client else None
    names: Counter[str] = Counter()
    good = True
    for each in read_crontab(text, **how):
        if isinstance(each, Remark):
            row = {"line": each.line, "error" if each.refused else "note": each.why, "text": each.text}
        else:
            name = f"{prefix}-{each.digest()}"
            names[name] += 1  # a line that occurs twice makes two schedules
            row = _import(client, target, queue, each, f"{name}-{names[name]}" if names[name] > 1 else name)
        _print(row)
        good = good and "error" not in row
    return good


def _handler(client: Client, name: str) -> HandlerRow:
    try:
        return find_handler(name, client.run(client.store.handlers()))
    except NotFound as error:
        remedy = "to add this handler, put app.handler(rota_command) into your app (see rota.commands)"
        raise NotFound(f"{error}; {remedy}") from None


def _import(
    client: Client | None, handler: HandlerRow | None, queue: str | None, entry: Entry, name: str
) -> dict[str, Any]:
    """Submits the schedule of a line, if there is a client. Returns what `--json` reports."""
    job_id, done = None, "would be imported"
    if client and handler:
        call = Call(handler.name, entry.args(), queue or handler.queue)
        try:
            ref = client.submit(call, entry.schedule, name=name, queue=queue, retry={"attempts": 1})
        except (Refused, UsageError) as error:
            return {"line": entry.line, "error": str(error)}
        job_id, done = ref.id, "there already" if ref.duplicate else "imported"
    row = {"line": entry.line, "done": done, "name": name, "job_id": job_id}
    schedule = {"cron": entry.schedule.cron, "tz": entry.schedule.tz, "advice": advice(entry.schedule)}
    return {**row, **schedule, "command": entry.command, "user": entry.user}


def _print(row: dict[str, Any]) -> None:
    where = f"line {row['line']}: "
    if "error" in row:
        output.report(row, f"{where}rejected: {row['error']}", write=output.complain)
    elif "note" in row:
        output.report(row, where + row["note"])
    else:
        done = f"{row['done']} as {row['name']}: {row['cron']} {row['tz']}, {row['command']}"
        output.report(row, *(where + line for line in [done, *row["advice"]]))
