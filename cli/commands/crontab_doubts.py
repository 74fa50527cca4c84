"""Notices lines of a crontab that parse, but probably mean something else.

Everything after the fifth field is the command. So a sixth field or a user's name becomes the start of a command that fails each
night. These functions raise UsageError if a line is surely wrong, and yield advice if it may be.
"""

from __future__ import annotations

import os
import re
import shutil
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from rota.sched.base.errors import UsageError
from rota.sched.timing.fields import short_names
from rota.sched.timing.zones import zone_names

if TYPE_CHECKING:
    from collections.abc import Iterator

_VALUE = r"(?:[*?]|\d+l?|l\d|sun|mon|tue|wed|thu|fri|sat)"
_FIELD = re.compile(rf"{_VALUE}(?:[-,/#~]{_VALUE})*", re.IGNORECASE)
_USER = re.compile(r"\w[\w.@\\-]*\$?")
_ONLY_USERS = frozenset({"root", "www-data", "nobody", "ec2-user"})
_COMMON_USERS = frozenset({"postgres", "apache", "nginx", "deploy", "ubuntu", "admin", "app", "backup", "oracle"})
_OF_SHELL = frozenset({"cd", "test", "[", "if", "for", "while", "exec", "export", "command", "eval", "source", "umask"})


def check_fields(fields: list[str], rest: str, *, system: bool) -> None:
    """Rejects a line whose `rest` begins with another field of a cron expression."""
    if any(field.strip(",") != field for field in fields):  # a space has split a list, which the parser reports
        return
    words = rest.split()
    more = next((n for n, word in enumerate(words) if not _FIELD.fullmatch(short_names(word))), len(words))
    if (
        len(fields) == 1
        or not more
        or (system and words[0].isalpha() and more == 1 and not _is_user("".join(words[1:2])))
    ):
        return
    raise UsageError(
        f"{' '.join([*fields, *words[:more]])!r} has {len(fields) + more} fields, but a crontab has five, without seconds or a "
        f"year, so {words[0]!r} would be the {'user' if system else 'command'}: remove the extra fields, or use "
        "`rota submit --cron`, which takes seconds"
    )


def of_user(user: str) -> Iterator[str]:
    """Checks the word that `--system` takes for the user."""
    remedy = "add the user, or leave out --system if the file has no user column"
    if not _USER.fullmatch(user) or user in _OF_SHELL:
        raise UsageError(f"--system expects a user before the command, but {user!r} is not a user's name: {remedy}")
    if not _is_user(user):
        yield f"--system takes {user!r} for the user, but this host has no such user: if it is the command, {remedy}"


def of_command(command: str, *, has_input: bool, system: bool) -> Iterator[str]:
    """Checks a command for a user before it, and for text that cron and the shell read differently than people."""
    first, second, *_ = (*command.split(), "")
    remedy = "give --system if the file has a user column"
    if not system and second and first in _ONLY_USERS:
        raise UsageError(f"the command begins with the user {first!r}: {remedy}")
    if not system and _USER.fullmatch(first) and ("/" in second or _is_program(second)) and _may_be_user(first):
        yield f"the command begins with {first!r}, which may be a user: {remedy}"
    if has_input and (command.endswith("+") or command.count('"') % 2 or command.count("'") % 2):
        yield r"as in cron, the command ends at its first %, and the rest is its input: write \% for a percent sign"
    if "\\\\" in command:
        yield r"as in cronie, the shell gets both backslashes of \\, but Debian's cron passes on only one: check the command"
    if command.endswith("\\") and not command.endswith("\\\\"):
        yield "the command ends with a backslash, but a crontab cannot continue a line: join the lines"
    if found := re.search("[\u2018\u2019\u201c\u201d\xa0]|(?<= )[\u2013\u2014](?=\\w)", command):
        yield f"the command has {found[0]!r}, which the shell does not take for a quote, a dash or a space: type it again"


def of_host() -> Iterator[str]:
    """Says if cron on this host would read the times in another zone than UTC."""
    now = time.time()
    times = [time.localtime(now + days * 86_400) for days in (0, 91, 182, 273)]
    if any(each.tm_gmtoff for each in times):
        name = _host_zone()
        yield (
            f"lines without CRON_TZ run in UTC, but cron on this host uses {name or times[0].tm_zone}: "
            f"give --tz {name or 'ZONE'} to keep its times, or --tz UTC"
        )


def _host_zone() -> str | None:
    path = os.path.realpath(os.environ.get("TZ", "/etc/localtime").lstrip(":"))
    names = [os.environ.get("TZ", "").lstrip(":"), path.rpartition("zoneinfo/")[2]]
    if "TZ" not in os.environ:
        with suppress(OSError, ValueError):
            names.append(Path("/etc/timezone").read_text(encoding="ascii").strip())
    return next((name for name in names if name in zone_names()), None)


def _may_be_user(word: str) -> bool:
    return _is_user(word) or not _is_program(word)


def _is_program(word: str) -> bool:
    return word in _OF_SHELL or shutil.which(word) is not None


def _is_user(word: str) -> bool:
    with suppress(ImportError, KeyError):
        import pwd  # noqa: PLC0415 - Windows does not have it

        pwd.getpwnam(word)
        return True
    return word in _ONLY_USERS | _COMMON_USERS
