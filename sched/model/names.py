"""Looks up handlers and queues by name, and explains names that are unknown or ambiguous. Pure.

Workers write the names of their handlers to the store. A handler's full name is `APP.HANDLER`. The short name is enough
as long as only one app has it.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, NamedTuple
lazy from difflib import get_close_matches

from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import name_of_path
from rota.sched.base.stored_words import AMBIGUOUS
from rota.sched.model.hosted_tasks import name_of
lazy from rota.sched.base.json_schema import linked

LATELY = timedelta(minutes=30)
"""An app that has announced nothing for this long has no workers left. Workers announce every ten minutes."""


def split_handler(name: str) -> tuple[str | None, str]:
    """Splits `APP.HANDLER` into the app and the handler. The app is None for a short name."""
    app, _, handler = name.rpartition(".")
    return app or None, handler


class Announced(NamedTuple):
    """A handler as an app has announced it, with the queues that the workers of the app serve."""

    name: str
    app: str
    queue: str
    schema: Mapping[str, Any]
    options: Mapping[str, Any]
    seen_at: datetime
    queues: Sequence[str]
    declarations: Sequence[Mapping[str, Any]] | None = None


def latest(announced: Sequence[Announced], names: Iterable[str] | None) -> dict[str, HandlerRow]:
    """Returns the latest announcement for each name.

    With `names=None`, returns all handlers, by short and by full name.

    `announced` has to be sorted with the latest first. Another app is a rival for a short name if it announced the name
    within LATELY of the latest announcement. The present time plays no part, so a name stays ambiguous while all
    workers are down.
    """
    if names is None:
        names = sorted({name for each in announced for name in (each.name, f"{each.app}.{each.name}")})
    found, by_name = {}, defaultdict[str, list[Announced]](list)
    for each in announced:
        by_name[each.name].append(each)
    for given in names:
        app, name = split_handler(given)
        rows = [each for each in by_name[name] if app in {None, each.app}]
        if rows:
            first, *others = rows
            rivals = sorted(each.app for each in others if each.seen_at > first.seen_at - LATELY)
            found[given] = HandlerRow(name, first.app, first.queue, first.schema, first.options, rivals, first.queues)
    return found


def clashes(announced: Iterable[Announced]) -> list[Clash]:
    """Returns the names that several apps use, from announcements within LATELY."""
    by_name: defaultdict[str, dict[str, Sequence[str]]] = defaultdict(dict)
    for each in announced:
        by_name[each.name][each.app] = each.queues
    found = []
    for name, apps in sorted(by_name.items()):
        if len(apps) > 1:
            served = Counter(queue for queues in apps.values() for queue in queues)
            found.append(Clash(name, sorted(apps), sorted(queue for queue, n in served.items() if n > 1)))
    return found


def unambiguous(name: str, row: HandlerRow | None) -> HandlerRow:
    """Returns the handler that the store has found for `name`.

    Raises NotFound if there is none, Refused if several apps have it.
    """
    if row is None:
        raise NotFound(f"no worker has announced handler {name!r}: check the name, or start a worker that has it first")
    if row.rivals:
        full = _full(row.name, [row.app, *row.rivals])
        raise Refused(f"handler {name!r} {AMBIGUOUS}: give its full name, {full}")
    return row


def find_handler(name: str, known: dict[str, HandlerRow]) -> HandlerRow:
    """Finds a handler among all `known` handlers. Raises as `unambiguous`, but NotFound also suggests similar names."""
    if name not in known:
        raise unknown("handler", name, sorted(known))
    return unambiguous(name, known[name])


def check_on_late(name: object, known: Mapping[str, HandlerRow]) -> None:
    """Raises NotFound if a job names an `on_late` that no worker has announced, and UsageError if that takes no `LateRun`."""
    if not isinstance(name, str):
        return
    if name not in known:
        raise NotFound(
            f"no worker has announced on_late {name!r}: check the name, or start a worker that has this handler"
        )
    if not known[name].rivals and late_parameter(known[name]) is None:
        raise UsageError(
            f"handler {name} cannot be used as on_late: give it one parameter for the run, `late: rota.LateRun`"
        )


def late_parameter(row: HandlerRow) -> str | None:
    """The parameter by which an announced handler takes a `LateRun`. None if it takes none, or needs more."""
    for name, schema in linked(row.schema).get("properties", {}).items():
        fields = schema.get("properties", {}) if isinstance(schema, dict) else {}
        if {"scheduled_for", "deadline", "overdue"} <= fields.keys() and {*row.schema.get("required", ())} <= {name}:
            return str(name)
    return None


def own_name(task: str, known: Collection[str]) -> str:
    """Rota's name for a hosted task or one of Django. The two differ for long or unusual names, so a `known` one decides."""
    return django if (django := name_of_path(task)) in known else name_of(task)


def check_queue(name: str, known: dict[str, HandlerRow]) -> None:
    """Raises NotFound if no worker has ever served the queue. `known` has all handlers."""
    served = {queue for row in known.values() for queue in row.queues}
    if name not in served:
        raise unknown("queue", name, sorted(served))


def unknown(what: str, name: str, known: Sequence[str]) -> NotFound:
    """Returns the error for a `what` (handler or queue) that no worker has announced. It suggests similar names."""
    if (own := own_name(name, known)) in known:
        return NotFound(f"{what} {name!r} is unknown, because names have only letters, digits, _ and -: use {own!r}")
    known = [each for each in known if what == "queue" or ("." in each) == ("." in name)]
    listed = f"known: {similar(name, known)}" if known else f"no {what} is known yet"
    return NotFound(
        f"{what} {name!r} is unknown ({listed}): check the name, or start a worker that has it; "
        f"workers announce each {what} when they start"
    )


def similar(name: str, known: Sequence[str]) -> str:
    """Lists the known names that are closest to `name`, or else the first ones."""
    near = get_close_matches(name, known, n=3) or known[:10]
    return ", ".join(near) + (" and more" if len(known) > len(near) else "")


def _full(handler: str, apps: Iterable[str]) -> str:
    return " or ".join(f"{app}.{handler}" for app in sorted(apps))


@dataclass(frozen=True, slots=True)
class HandlerRow:
    """A handler that a worker has announced.

    schema: the JSON Schema of its arguments.
    options: its retry policy and timeout.
    rivals: the other apps that also have a handler of this name. Only for a handler that was found by its short name.
    queues: the queues that the workers of its app serve.
    declarations: the limit and `on_dead` that each version of its app declares (`limits/declarations.py`). The store
        fills this in.
    """

    name: str
    app: str
    queue: str
    schema: Mapping[str, Any]
    options: Mapping[str, Any] = field(default_factory=dict)
    rivals: Sequence[str] = ()
    queues: Sequence[str] = ()
    declarations: Sequence[Mapping[str, Any]] | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class Clash:
    """A handler name that several apps share. `queues` are the queues that more than one of these apps serves."""

    handler: str
    apps: Sequence[str]
    queues: Sequence[str]

    def __str__(self) -> str:
        shared = f"apps {' and '.join(self.apps)} each have a handler {self.handler!r}"
        if not self.queues:
            return f"{shared}: submit it by its full name, {_full(self.handler, self.apps)}"
        return (
            f"{shared} and serve queue {', '.join(self.queues)}, so one may run the other's jobs: "
            "rename a handler, or give each app its own queue"
        )
