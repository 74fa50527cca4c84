"""The names, ids and arguments to display for jobs that the worker of another framework runs. Pure.

Such a job has an extra argument (`envelope` in `base/adapters.py`), whose form only its adapter knows. Screens never
show that argument, because it may contain hidden arguments and those of the tasks that follow.
"""

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cache, lru_cache
from importlib import import_module
from typing import Any, NamedTuple, Protocol, cast

from rota.sched.base.adapters import ADAPTERS
from rota.sched.base.masks import has_secret, mask_text
from rota.sched.base.storable import same

ENVELOPES = {each.envelope: each.reader for each in ADAPTERS}
"""The names of the envelopes, each with the module that reads it. No update or redrive may drop such an argument."""
MOST_TWINS = 20
"""The most jobs with one task id that Rota finds. They have the keys `ID`, `ID#2` and so on."""
_DEPTH = 2
"""The depth to which arguments are searched for a task. An `on_dead` job has the dead task in `dead.args`."""
_PLAIN_NAME = re.compile(r"[A-Za-z0-9_.-]{1,100}")


class Task(NamedTuple):
    """The name and the id that a task has in its framework. Either is empty if the job lacks it: a schedule, for example, has no id."""

    name: str = ""
    id: str = ""


class Reader(Protocol):
    """The part of an adapter that reads its envelope. `args` are the arguments of a job, which contain that envelope."""

    def task(self, args: Mapping[str, Any]) -> Task: ...

    def shown(self, args: dict[str, Any], earlier: Sequence[dict[str, Any]]) -> dict[str, Any] | str:
        """The task's own arguments, or a text in their place if its sender hides them.

        earlier: the job's arguments before each of its updates and redrives, the oldest first.
        """

    def has_next_steps(self, args: Mapping[str, Any]) -> bool:
        """Whether the envelope contains the arguments of other tasks."""

    def worker_command(self, queue: str, *, larger: bool) -> str:
        """The command that starts a worker for a queue. A `larger` one runs more tasks at once."""

    def about_redrive(self, args: Mapping[str, Any]) -> str:
        """The sentences that `rota explain` adds for a dead task. May be empty."""

    def about_unknown(self, target: str) -> str:
        """The sentences that `rota explain` adds for an id that no job has. May be empty."""


@cache
def reader(envelope: str) -> Reader:
    return cast("Reader", import_module(ENVELOPES[envelope]))


def reader_of(args: object) -> Reader | None:
    """The reader for the arguments of a hosted task. None for those of other jobs."""
    return next((reader(name) for name in ENVELOPES if name in as_object(args)), None)


def find_task(value: object, depth: int = _DEPTH) -> tuple[Reader, dict[str, Any]] | None:
    """The reader and the arguments of the first task in a job's arguments."""
    if not isinstance(value, dict):
        return None
    if its_reader := reader_of(value):
        return its_reader, value
    return next(filter(None, (find_task(each, depth - 1) for each in value.values())), None) if depth else None


@lru_cache(maxsize=4096)
def name_of(text: str) -> str:
    """Rota's name for a task, a queue or a schedule: `shop-tasks-send` for `shop.tasks.send`."""
    if _PLAIN_NAME.fullmatch(text):
        return text.replace(".", "-")
    # A command would take a leading dash for an option.
    readable = re.sub(r"[^A-Za-z0-9_]+", "-", text)[-91:].strip("-") or "x"
    return f"{readable}-{hashlib.sha256(text.encode(errors='replace')).hexdigest()[:8]}"


def task_of(row: Mapping[str, Any]) -> Task:
    """Returns the task that a job or run stores, or whose death an `on_dead` job reports. Empty for other rows."""
    found = find_task(row.get("args"))
    return found[0].task(found[1]) if found else Task()


def handler_text(row: Mapping[str, Any]) -> str:
    """Returns the handler's name for display, or a task's own name. An `on_dead` job for a task shows both."""
    handler, name = str(row["handler"]), task_of(row).name
    if not name:
        return handler
    return name if name_of(name) == handler else f"{handler} ({name})"


def shown_args(row: Mapping[str, Any]) -> Any:
    """Returns the arguments of a job or run for display: a JSON value, or a text in place of hidden arguments."""
    return _shown(row["args"], list(_earlier(row)))


def call_text(row: Mapping[str, Any]) -> str:
    """Returns `shown_args` on one line, shortened: `customer=7, note='late'`, or `sent as (<secret>,) {}`."""
    shown = shown_args(row)
    if not isinstance(shown, dict):
        return " ".join(mask_text(str(shown)).split())[:200]
    return ", ".join(
        f"{name}=***" if has_secret({name: value}) else f"{name}={value!r:.40}" for name, value in shown.items()
    )


def is_editable(row: Mapping[str, Any]) -> bool:
    """Whether an edit form may show the stored arguments of a job. The form would reveal secrets and the envelope, too."""
    args = row["args"]
    if has_secret(args):
        return False
    if its_reader := reader_of(args):
        return not its_reader.has_next_steps(args) and isinstance(shown_args(row), dict)
    return find_task(args) is None


def changed_names(before: object, after: object) -> list[str]:
    """The names of the arguments that differ."""
    old, new = as_object(before), as_object(after)
    return sorted(name for name in {*old, *new} if not same(old.get(name, ...), new.get(name, ...)))


def _earlier(row: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """The arguments that a row had before each of its updates and redrives, the oldest first."""
    updates = [as_object(change).get("from") for change in as_array(row.get("changes"))]
    for record in (*updates, *as_array(row.get("lineage"))):
        yield as_object(as_object(record).get("args"))


def _shown(value: Any, earlier: Sequence[dict[str, Any]] = (), depth: int = _DEPTH) -> Any:
    if its_reader := reader_of(value):
        return its_reader.shown(value, earlier)
    if depth and isinstance(value, dict):
        return {name: _shown(each, (), depth - 1) for name, each in value.items()}
    return value


def as_object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def as_array(value: object) -> list[Any]:
    return value if isinstance(value, list) else []
