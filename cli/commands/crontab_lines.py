r"""Reads the lines of a crontab as cronie and Debian's cron do.

- Variables apply to the lines below them. CRON_TZ sets the time zone of those lines, and RANDOM_DELAY their jitter in minutes.
- An unescaped `%` in a command is a newline. The text after the first one is the command's input. `\%` is a percent sign.
- In a system crontab, the user precedes the command.
- cronie's `-` before a line and `-n` before a command concern only its log and its mail. `6~15` is a random value.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from rota.cli.commands import crontab_doubts as doubts
from rota.cli.files.text_files import undecoded
from rota.sched.base.durations import is_bare, seconds
from rota.sched.base.errors import UsageError
from rota.sched.timing.fields import FIELDS, pick, short_names
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.zones import zone

if TYPE_CHECKING:
    from collections.abc import Iterator

_VARIABLE = re.compile(r"""\s*("[^"]*"|'[^']*'|[^\s="'*@]+)\s*=[ \t]*(.*?)[ \t]*$""")
_ENTRY = re.compile(r"\s*(?:-\s*)?(@\S+|\S+(?:\s+\S+){4})(?:\s+(.*))?$")
_OPTIONS = re.compile(r"(?:-[nq]+(?:\s+|$))*")
_UNUSED = {"MAILTO": "the result of each run has its output", "MAILFROM": "Rota sends no mail"}
_ONLY_PASSED = {
    "TZ": "as in cron, it does not move the times. For that, write CRON_TZ or give --tz",
    "LOGNAME": "cron would ignore it",
    "MLS_LEVEL": "they run in the worker's SELinux context",
}
"""The variables that commands get, but that users may expect more of."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A line with a schedule: a shell command, its input, the variables that apply, and the user to run it as.

    written: the command and the input that the schedule's name stems from. This form must never change, or importing a file again
        would give a line a second schedule.
    """

    line: int
    schedule: Schedule
    command: str
    stdin: str
    env: dict[str, str]
    user: str | None
    written: dict[str, str]
    advice: list[str]

    def args(self) -> dict[str, Any]:
        """Returns the arguments for `rota_command`."""
        given = {"command": self.command, "stdin": self.stdin, "env": self.env, "user": self.user}
        return {name: value for name, value in given.items() if value}

    def digest(self) -> str:
        """Returns a hash of the schedule and command. It does not depend on their place in the file."""
        args = [(name, value) for name, value in (self.args() | self.written).items() if value]
        text = repr((sorted(self.schedule.to_json().items()), sorted(args, key=str)))
        return hashlib.blake2b(text.encode(), digest_size=5).hexdigest()


@dataclass(frozen=True, slots=True)
class Remark:
    """A note about a line without a schedule. `refused` says that the line is invalid."""

    line: int
    text: str
    why: str
    refused: bool


def read_crontab(
    text: str, *, tz: str | None = "UTC", system: bool = False, encoding: str | None = None
) -> Iterator[Entry | Remark]:
    """Parses a crontab, without its comments and blank lines.

    text: the file. Bytes that could not be decoded have to be surrogates.
    tz: the time zone of lines without CRON_TZ. None is UTC, with advice if this host has another zone.
    system: whether there is a user column, as in /etc/crontab and /etc/cron.d.
    """
    reader = _Reader(tz, tz, system)
    for number, line in enumerate(re.split("\r\n|\r|\n", text.removeprefix("\ufeff")), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        try:
            if problem := undecoded(line, encoding):
                yield Remark(number, line.strip().encode(errors="replace").decode(), problem, refused=True)
            elif not (found := _VARIABLE.fullmatch(line)):
                yield reader.entry(number, line)
            elif note := reader.assign(number, _unquoted(found[1]), _unquoted(found[2])):
                yield Remark(number, line.strip(), note, refused=False)
        except UsageError as error:
            yield Remark(number, line.strip(), str(error), refused=True)


@dataclass(slots=True)
class _Reader:
    """The options, and what the lines above have set."""

    given_tz: str | None
    tz: str | None
    system: bool
    env: dict[str, str] = field(default_factory=dict)
    jitter: float = 0.0
    no_zone: str = ""
    host_checked: bool = False

    def assign(self, number: int, name: str, value: str) -> str | None:
        """Sets a variable. Returns a note if its effect may surprise."""
        if name == "CRON_TZ":
            self.no_zone = f"CRON_TZ in line {number} is not a time zone"
            self.tz, self.no_zone = zone(value).key if value else self.given_tz, ""
        elif name == "RANDOM_DELAY":
            if value and not is_bare(value):
                raise UsageError(f"RANDOM_DELAY is {value!r}: give a number of minutes")
            self.jitter = seconds(f"{value or 0}m", name)
        elif name in _UNUSED:
            return f"{name} is not used: {_UNUSED[name]}"
        else:
            self.env = {**self.env, name: value}
            if name in _ONLY_PASSED:
                return f"{name} only sets the environment of the commands: {_ONLY_PASSED[name]}"
            if name.upper() in {"CRON_TZ", "RANDOM_DELAY"}:
                raise UsageError(f"cron knows this variable only in capitals: write {name.upper()}")
        return None

    def entry(self, number: int, line: str) -> Entry:
        """Parses a line with a schedule."""
        found = _ENTRY.fullmatch(line)
        if found is None:
            raise UsageError("this is neither NAME=value nor five fields and a command")
        if self.no_zone:
            raise UsageError(f"{self.no_zone}: correct it first")
        fields, rest, user = found[1].split(), (found[2] or "").strip(), None
        doubts.check_fields(fields, rest, system=self.system)
        cron, advice = _without_chance(fields, rest)
        schedule = Schedule(cron=cron, tz=self.tz or "UTC", jitter=self.jitter)
        rest = _without_options(rest)
        if self.system and rest:
            user, rest = (*rest.split(None, 1), "")[:2]
            advice += doubts.of_user(user)
            rest = _without_options(rest)
        command, *stdin = _split_at_percent(rest)
        if not (command := command.rstrip()):
            raise UsageError(f"there is no command{' after the user' if user else ''}")
        advice += doubts.of_command(command, has_input=bool(stdin), system=self.system)
        if self.tz is None and not self.host_checked:
            advice += doubts.of_host()
            self.host_checked = True
        lines = "".join(f"{part}\n" for part in stdin)
        written = {"command": command, "stdin": lines}
        if self.system:
            written = {name: text.replace("\t", " ") for name, text in written.items()}
        given = lines if stdin[-1:] != [""] else lines[:-1]  # cron adds a last newline only if there is none
        return Entry(number, schedule, command, given, self.env, user, written, advice)


def _without_chance(fields: list[str], rest: str) -> tuple[str, list[str]]:
    """Returns the expression with a value for each random range, and advice. Each import of a line picks the same values."""
    written = " ".join(fields)
    if "~" not in written or len(fields) == 1:
        return written, []

    def value(name: str, part: str) -> str:
        chance = hashlib.blake2b(f"{name} {written.lower()} {rest}".encode(), digest_size=4).digest()
        return pick(name, short_names(part), int.from_bytes(chance)) if "~" in part else part

    named = zip(FIELDS[1:], fields, strict=True)
    cron = " ".join(",".join(value(name, part) for part in text.split(",")) for name, text in named)
    return cron, [f"{written} has a random range, for which Rota has picked {cron}"]


def _without_options(rest: str) -> str:
    rest = _OPTIONS.sub("", rest, count=1)
    if rest.startswith("-"):
        raise UsageError(f"{rest.split()[0]!r} is neither a command nor cron's option -n: is the command missing?")
    return rest


def _split_at_percent(text: str) -> list[str]:
    """Splits at each `%` that no backslash escapes. A backslash also escapes a backslash."""
    parts = [""]
    for piece in re.findall(r"\\.|.", text, re.DOTALL):
        if piece == "%":
            parts.append("")
        else:
            parts[-1] += "%" if piece == r"\%" else piece
    return parts


def _unquoted(text: str) -> str:
    return text[1:-1] if len(text) > 1 and text[0] == text[-1] and text[0] in "\"'" else text
