r"""Reads the lines of a crontab as cronie and Debian's cron do.

- Variables apply to the lines below them. CRON_TZ sets their time zone, and RANDOM_DELAY their jitter in minutes.
- An unescaped `%` in a command is a newline. The text after the first one is the command's input. `\%` is a percent sign.
- In a system crontab, the user precedes the command.
- cronie's `-` before a line and `-n` before a command concern only its log and its mail. `6~15` is a random value.
"""

import hashlib
import os
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from rota.cli.files.text_files import undecoded
from rota.sched.base.durations import is_bare, seconds
from rota.sched.base.errors import UsageError
from rota.sched.timing.cron_fields import FIELDS, pick, short_names
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.zones import zone, zone_names

_VARIABLE = re.compile(r"""\s*("[^"]*"|'[^']*'|[^\s="'*@]+)\s*=[ \t]*(.*?)[ \t]*$""")
_ENTRY = re.compile(r"\s*(?:-\s*)?(@\S+|\S+(?:\s+\S+){4})(?:\s+(.*))?$")
_OPTIONS = re.compile(r"(?:-[nq]+(?:\s+|$))*")
_UNUSED = {"MAILTO": "the result of each run has its output", "MAILFROM": "Rota sends no mail"}
_ONLY_PASSED = {
    "TZ": "as in cron, it does not change the schedule's time zone. For that, write CRON_TZ or give --tz",
    "LOGNAME": "cron would ignore it",
    "MLS_LEVEL": "they run in the worker's SELinux context",
}
"""Variables that Rota only passes on to the commands, each with a note for users who expect a further effect."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A line with a schedule: a shell command, its input, the variables that apply, and the user to run it as.

    written: the command and its input, in the form that `digest` hashes for the schedule's name. This form must never
        change, or importing a file again would give a line a second schedule.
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
    tz: the time zone of lines without CRON_TZ. None is UTC, but refuses these lines if this host has another zone.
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
    """The state of the parser: the command's options, and the variables that earlier lines have set."""

    given_tz: str | None
    tz: str | None
    system: bool
    env: dict[str, str] = field(default_factory=dict)
    jitter: float = 0.0
    no_zone: str = ""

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
                raise UsageError(f"cron recognises this variable only in upper case: write {name.upper()}")
        return None

    def entry(self, number: int, line: str) -> Entry:
        found = _ENTRY.fullmatch(line)
        if found is None:
            raise UsageError("this is neither NAME=value nor five fields and a command")
        if self.no_zone:
            raise UsageError(f"{self.no_zone}: correct it first")
        fields, rest, user = found[1].split(), (found[2] or "").strip(), None
        _check_fields(fields, rest, system=self.system)
        cron, advice = _without_chance(fields, rest)
        schedule = Schedule(cron=cron, tz=self.tz or "UTC", jitter=self.jitter)
        rest = _without_options(rest)
        if self.system and rest:
            user, rest = (*rest.split(None, 1), "")[:2]
            advice += _doubt_user(user)
            rest = _without_options(rest)
        command, *stdin = _split_at_percent(rest)
        if not (command := command.rstrip()):
            raise UsageError(f"there is no command{' after the user' if user else ''}")
        advice += _doubt_command(command, has_input=bool(stdin), system=self.system)
        if self.tz is None:
            _check_host()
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


# Lines that parse, but probably mean something else. Everything after the fifth field is the command. So a sixth field
# or a user's name becomes the start of a command that fails each night. These functions raise UsageError if a line is
# certainly wrong, and yield advice if it may be.

_VALUE = r"(?:[*?]|\d+l?|l\d|sun|mon|tue|wed|thu|fri|sat)"
_FIELD = re.compile(rf"{_VALUE}(?:[-,/#~]{_VALUE})*", re.IGNORECASE)
_USER = re.compile(r"\w[\w.@\\-]*\$?")
_ONLY_USERS = frozenset({"root", "www-data", "nobody", "ec2-user"})
_COMMON_USERS = frozenset({"postgres", "apache", "nginx", "deploy", "ubuntu", "admin", "app", "backup", "oracle"})
_OF_SHELL = frozenset({"cd", "test", "[", "if", "for", "while", "exec", "export", "command", "eval", "source", "umask"})


def _check_fields(fields: list[str], rest: str, *, system: bool) -> None:
    """Rejects a line with more than five time fields. `rest` is the text after the fifth field."""
    if any(field.strip(",") != field for field in fields):  # a space has split a list, which the parser reports
        return
    words = rest.split()
    more = next((n for n, word in enumerate(words) if not _FIELD.fullmatch(short_names(word))), len(words))
    may_be_user = system and more == 1 and words[0].isalpha()
    if len(fields) == 1 or not more or (may_be_user and not _is_user("".join(words[1:2]))):
        return
    raise UsageError(
        f"{' '.join([*fields, *words[:more]])!r} has {len(fields) + more} fields, but a crontab has five, without seconds or a "
        f"year, so {words[0]!r} would be the {'user' if system else 'command'}: remove the extra fields, or use "
        "`rota submit --cron`, which takes seconds"
    )


def _doubt_user(user: str) -> Iterator[str]:
    """Checks the word that `--system` reads as the user."""
    remedy = "add the user, or leave out --system if the file has no user column"
    if not _USER.fullmatch(user) or user in _OF_SHELL:
        raise UsageError(f"--system expects a user before the command, but {user!r} is not a user's name: {remedy}")
    if not _is_user(user):
        yield f"--system reads {user!r} as the user, but this host has no such user: if it is the command, {remedy}"


def _doubt_command(command: str, *, has_input: bool, system: bool) -> Iterator[str]:
    """Yields advice if a command seems to begin with a user's name, or has text that cron or the shell reads in a surprising way."""
    first, second, *_ = (*command.split(), "")
    remedy = "give --system if the file has a user column"
    if not system and second and first in _ONLY_USERS:
        raise UsageError(f"the command begins with the user {first!r}: {remedy}")
    may_be_user = _is_user(first) or not _is_program(first)
    if not system and _USER.fullmatch(first) and ("/" in second or _is_program(second)) and may_be_user:
        yield f"the command begins with {first!r}, which may be a user: {remedy}"
    if has_input and (command.endswith("+") or command.count('"') % 2 or command.count("'") % 2):
        yield r"as in cron, the command ends at its first %, and the rest is its input: write \% for a percent sign"
    if "\\\\" in command:
        yield r"as in cronie, the shell gets both backslashes of \\, but Debian's cron passes on only one: check the command"
    if command.endswith("\\") and not command.endswith("\\\\"):
        yield "the command ends with a backslash, but a crontab cannot continue a line: join the lines"
    if found := re.search("[\u2018\u2019\u201c\u201d\xa0]|(?<= )[\u2013\u2014](?=\\w)", command):
        yield f"the command has {found[0]!r}, which the shell does not treat as a quote, a dash or a space: type it again"


def _check_host() -> None:
    """Raises UsageError if cron on this host would read the times in another zone than UTC.

    The file may come from another host, so only the user knows its zone.
    """
    now = time.time()
    times = [time.localtime(now + days * 86_400) for days in (0, 91, 182, 273)]
    if any(each.tm_gmtoff for each in times):
        name = _host_zone()
        raise UsageError(
            f"the line has no time zone, and cron on this host uses {name or times[0].tm_zone}: "
            f"give --tz {name or 'ZONE'} to keep its times, or --tz UTC"
        )


def _host_zone() -> str | None:
    path = os.path.realpath(os.environ.get("TZ", "/etc/localtime").lstrip(":"))
    names = [os.environ.get("TZ", "").lstrip(":"), path.rpartition("zoneinfo/")[2]]
    if "TZ" not in os.environ:
        with suppress(OSError, ValueError):
            names.append(Path("/etc/timezone").read_text(encoding="ascii").strip())
    return next((name for name in names if name in zone_names()), None)


def _is_program(word: str) -> bool:
    return word in _OF_SHELL or shutil.which(word) is not None


def _is_user(word: str) -> bool:
    with suppress(ImportError, KeyError):
        import pwd  # noqa: PLC0415 - Windows does not have it

        pwd.getpwnam(word)
        return True
    return word in _ONLY_USERS | _COMMON_USERS
