"""Defines the filters that select jobs and runs, once for all interfaces. Pure.

The keyword arguments of clients, the options of commands and the fields of the console derive from `Selection`. A new
filter needs a field here with its keyword, and a condition in each store (`postgres/filters.py`, and `chosen` in
`sql/redrive.py`).
"""

import json
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Any, Literal, NamedTuple, TypedDict, get_type_hints

from rota.sched.base.arguments import check_filled, check_storable, check_text, quoted
from rota.sched.base.durations import utc
from rota.sched.base.errors import UsageError
from rota.sched.base.storable import as_text
from rota.sched.model.job import JobRef

LONGEST = 1_000
"""The longest text of a filter, in characters."""


class About(NamedTuple):
    """Describes how a filter appears in the command line, the console and the clients.

    metavar, help: for the option of the command line.
    example: for the field of the console.
    form: whether the value is a text, a time, pairs of names and values, or true or false.
    of: the rows to which the filter applies: all jobs and runs, only runs, or only dead runs.
    keyword: the name that users write, if it differs from the name of the field.
    """

    metavar: str
    help: str
    example: str = ""
    form: Literal["text", "time", "pairs", "flag"] = "text"
    of: Literal["all", "runs", "dead"] = "all"
    keyword: str = ""


def one_line(text: str) -> str:
    """The words of a text, with one space between them."""
    return " ".join(text.split())


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    """Selects the jobs or runs that match every given field.

    handler: a short name, a full one (APP.HANDLER), or the name of another framework's task.
    job: an id, a name or a job key.
    args: the values of arguments by name. They are compared as text, so "7" finds the number 7, too.
    search: a part of the job's name, handler or tenant, or of a value in its arguments (`sched/model/text_search.py`).
    error: text within the reason or the errors of a run. Case does not matter.
    cause: the cause of a dead run's death, as `rota.sched.model.dead.cause_of` returns it.
    backfilled: whether a backfill has made the run.
    awaits: the name of a signal that would end a wait of the run now. A dead or ended run is judged at its end.
    since, until: bounds for the time when a job was created, or when a run was claimed, died or ended.
    """

    queue: Annotated[str | None, About("QUEUE", "Only this queue.")] = None
    handler: Annotated[
        str | None, About("HANDLER", "Only this handler. Write APP.HANDLER if several apps have it.")
    ] = None
    tenant: Annotated[str | None, About("TENANT", "Only this tenant.")] = None
    order_key: Annotated[str | None, About("KEY", "Only this order key.", "account-7")] = None
    job: Annotated[str | None, About("ID", "Only this job, by id, name or job key.")] = None
    args: Annotated[
        Mapping[str, str] | None,
        About("NAME=VALUE", "Only with this argument. Can be repeated.", "customer_id=7", "pairs", keyword="arg"),
    ] = None
    search: Annotated[
        str | None,
        About("TEXT", "Only with this text in the name, handler, tenant or any argument's value, in any case.", "1234"),
    ] = None
    error: Annotated[
        str | None, About("TEXT", "Only runs with this text in their reason or errors.", "text", of="runs")
    ] = None
    cause: Annotated[
        str | None, About("CAUSE", "Only dead runs with this cause, as `rota dead --causes` prints it.", of="dead")
    ] = None
    backfilled: Annotated[
        bool | None, About("", "Only the runs of backfills. --no-backfilled: only others.", "yes", "flag", "runs")
    ] = None
    awaits: Annotated[
        str | None,
        About(
            "SIGNAL", "Only runs with a wait that this signal would end now, or when they ended.", "approved", of="runs"
        ),
    ] = None
    since: Annotated[
        datetime | None, About("T", "Only from this time on: RFC 3339, or an age such as 2h.", "2h", "time")
    ] = None
    until: Annotated[
        datetime | None, About("T", "Only up to this time: RFC 3339, or an age such as 2h.", "1h", "time")
    ] = None

    def __post_init__(self) -> None:
        if self.cause is not None:
            object.__setattr__(self, "cause", one_line(self.cause))


class JobKeywords(TypedDict, total=False):
    """The filters of jobs, for type checkers. `Client.jobs` documents them."""

    queue: str | None
    handler: str | None
    tenant: str | None
    order_key: str | None
    job: str | None
    arg: Mapping[str, str | float | bool] | None
    search: str | None
    since: datetime | None
    until: datetime | None


class RunKeywords(JobKeywords, total=False):
    """The filters of runs, for type checkers. `Client.runs` documents them."""

    error: str | None
    cause: str | None
    backfilled: bool | None
    awaits: str | None


class Which(RunKeywords, total=False):
    """The filters of `Client.redrive`, which documents them."""

    limit: int | None
    max_redrives: int | None


_ABOUT = {name: hint.__metadata__[0] for name, hint in get_type_hints(Selection, include_extras=True).items()}
_FIELDS = {about.keyword or name: name for name, about in _ABOUT.items()}
RUN_FILTERS: dict[str, About] = {keyword: _ABOUT[name] for keyword, name in _FIELDS.items()}
"""All filters, by the names that users write."""
JOB_FILTERS = {name: about for name, about in RUN_FILTERS.items() if about.of == "all"}
LIVE_FILTERS = {name: about for name, about in RUN_FILTERS.items() if about.of != "dead"}
"""The filters of live runs and of history."""


def checked(keywords: Mapping[str, Any], known: Collection[str] = tuple(RUN_FILTERS)) -> dict[str, Any]:
    """Returns the fields of a Selection for a user's keywords. Raises UsageError if one is unknown, empty or invalid."""
    if unknown := keywords.keys() - set(known):
        raise UsageError(f"unknown filter {min(unknown)!r}: use {', '.join(known)}")
    checks = {"text": _text, "time": utc, "pairs": _pairs, "flag": _flag}
    given = {name: value for name, value in keywords.items() if value is not None and name in _FIELDS}
    if isinstance(given.get("job"), JobRef):
        given["job"] = given["job"].id
    return {_FIELDS[name]: checks[RUN_FILTERS[name].form](value, name) for name, value in given.items()}  # type: ignore[operator]


def _text(value: str, name: str) -> str:
    check_text(value, name, LONGEST)
    check_filled(value, name)
    if name == "handler" and not all(value.split(".")):
        raise UsageError(f"handler {value!r} has an empty part: give HANDLER or APP.HANDLER")
    return value


def _flag(value: object, name: str) -> bool:
    if not isinstance(value, bool):
        raise UsageError(f"{name} is {quoted(value)}: give True or False, or leave it out")
    return value


def _pairs(pairs: object, what: str) -> dict[str, str]:
    if not isinstance(pairs, Mapping) or not pairs:
        raise UsageError(
            f"{what} is {quoted(pairs)}: give values by name, such as {{'customer_id': 7}}, or leave it out"
        )
    found = {}
    for name, value in pairs.items():
        _text(name, f"a name in {what}")
        with suppress(ValueError):  # a number with thousands of digits
            if isinstance(value, str | int | float):
                found[name] = as_text(value)
        if name not in found:
            raise UsageError(f"{what} {name!r} is {quoted(value)}: give a text, a number, True or False")
        check_storable(found[name], f"{what} {name!r}")
    return found


def split_pairs(words: Iterable[str], what: str) -> dict[str, str]:
    """Parses words of the form NAME=VALUE. Raises UsageError if one has no name, or if a name has two values."""
    found: dict[str, str] = {}
    for word in words:
        name, equals, value = word.partition("=")
        if not name or not equals:
            raise UsageError(f"{what} is {quoted(word)}: write NAME=VALUE, for example customer_id=7")
        if found.setdefault(name, value) != value:
            raise UsageError(f"{what} has two values for {name!r}, and nothing can match both: give one of them")
    return found


def escaped(text: str) -> str:
    """Escapes a text as in a JSON string, to search for it in stored JSON, such as the errors of a run."""
    return json.dumps(text, ensure_ascii=False)[1:-1]


def has_args(args: Mapping[str, Any], wanted: Mapping[str, str]) -> bool:
    """Whether arguments have these values, as text. A missing argument and None match nothing."""
    return all(args.get(name) is not None and as_text(args[name]) == value for name, value in wanted.items())
