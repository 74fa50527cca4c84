"""Decides which limits are in force, from what the workers of each app declare. Pure.

During a deploy, workers with different versions of an app can declare different limits for a handler. So the handler's
row in the store keeps one `Declaration` for each version, with the ids of the workers that run it. A declaration counts
while one of its workers is live. If no worker of the handler is live, the last declarations stay.

A worker names itself when it writes the rows of its handlers. An announcement through the store's method `announce`
names no worker, because that method takes no worker id.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Refused
from rota.sched.model.limits.gates import StoredLimit
from rota.sched.model.names import LATELY, Announced, HandlerRow
from rota.sched.model.retry_and_policy import given

JOINING = timedelta(seconds=10)
"""The time that a worker may need from announcing its handlers until it has joined the cluster."""

Rules = dict[str, Any]

_STRICTER: dict[str, Callable[[list[float]], float]] = {
    **dict.fromkeys(("running", "rate", "failures", "of"), min),
    **dict.fromkeys(("within", "pause", "cap"), max),
}


class Declaration(NamedTuple):
    """The limit and the `on_dead` (the handler to call for a dead run) of a handler in one version of its app.

    limit: its name and rules, or None if the handler has no limit.
    since: when it was first declared.
    workers: the ids of the workers that declare it. None if the announcement did not name its worker.
    on_dead: it also has the `on_cancel` (`Handler.options`), to which the same rules apply.
    """

    limit: Rules | None
    since: str
    workers: list[int] | None
    on_dead: Rules | None = None

    def to_json(self) -> dict[str, Any]:
        """The stored form, which has the workers under the key "members"."""
        return {"limit": self.limit, "since": self.since, "members": self.workers, "on_dead": self.on_dead}


def declarations(row: Announced) -> list[Declaration]:
    """Returns the declarations in a handler's row. For an older row without any, derives one from the row's options."""
    if row.declarations is not None:
        return [
            Declaration(each["limit"], each["since"], each["members"], each.get("on_dead")) for each in row.declarations
        ]
    return [Declaration(row.options.get("limit"), rfc3339(row.seen_at), None, row.options.get("on_dead"))]


def with_declarations(options: Mapping[str, Any], found: Sequence[Declaration]) -> dict[str, Any]:
    """Returns the `options` and `declarations` for a handler's row.

    An `on_dead` counts while any version declares it. If versions differ, the newest one wins.
    """
    on_dead = {whose: to for each in sorted(found, key=_age) for whose, to in (each.on_dead or {}).items()}
    others = {name: value for name, value in options.items() if name != "on_dead"}
    return {"options": others | given({"on_dead": on_dead or None}), "declarations": [each.to_json() for each in found]}


@dataclass(frozen=True, slots=True)
class Fleet:
    """The live workers at one moment.

    silent: whether some live worker is named in no declaration. Any recent announcement that names no worker may then
        be from this worker.
    joining: an announcement that names no worker counts for at least this long, because its worker may be starting.
    """

    now: datetime
    workers: Collection[int]
    silent: bool
    joining: timedelta = JOINING

    @classmethod
    def of(cls, rows: Iterable[Announced], workers: Collection[int], now: datetime) -> Fleet:
        known = {worker for row in rows for each in declarations(row) for worker in each.workers or ()}
        return cls(now, set(workers), not known.issuperset(workers))

    def live(self, found: Iterable[Declaration]) -> list[Declaration]:
        """The declarations that a live worker makes."""
        since = rfc3339(self.now - (LATELY if self.silent else self.joining))
        return [
            each
            for each in found
            if (each.since > since if each.workers is None else any(one in self.workers for one in each.workers))
        ]

    def in_force(self, row: Announced) -> list[Declaration]:
        """The declarations of a handler that count."""
        found = declarations(row)
        return self.live(found) or found


def declare(handler: HandlerRow, row: Announced | None, workers: list[int] | None, fleet: Fleet) -> HandlerRow:
    """Returns a handler with the declarations that its row has after an announcement by `workers`.

    With `workers=None`, the announcement replaces any earlier one that named no worker. An empty list means that the
    worker has not joined the cluster yet.
    """
    new = Declaration(handler.options.get("limit"), rfc3339(fleet.now), workers, handler.options.get("on_dead"))
    others = []
    for each in fleet.live(declarations(row) if row else ()):
        if each.workers is None:
            others += [] if workers is None else [each]
            continue
        rest = [one for one in each.workers if one in fleet.workers and one not in (workers or ())]
        if workers is not None and (each.limit, each.on_dead) == (new.limit, new.on_dead):
            new = each._replace(workers=sorted([*rest, *workers]))
        elif rest:
            others.append(each._replace(workers=rest))
    return replace(handler, **with_declarations(handler.options, [*others, new]))


def refuse_rivals(
    handlers: Sequence[HandlerRow],
    queues: Collection[str],
    workers: Collection[int],
    rows: Sequence[Announced],
    fleet: Fleet,
) -> None:
    """Raises Refused if a starting worker and a live worker of another app could run each other's jobs.

    A job names only its handler and its queue. So no app may serve the queue of another app's handler of the same name.
    """
    named = [(row, {one for each in declarations(row) for one in each.workers or ()}) for row in rows]
    mine = {each.name: each for each in handlers}
    if any(row.name in mine and row.app == mine[row.name].app and not ids.isdisjoint(workers) for row, ids in named):
        return  # this worker only repeats its announcement
    live = [row for row, ids in named if not ids.isdisjoint(fleet.workers)]
    for rival in live:
        if (own := mine.get(rival.name)) is None or own.app == rival.app:
            continue
        # `rival.queues` also has the queues that the app has given up.
        theirs = {rival.app, *(row.queue for row in live if row.app == rival.app)}.intersection(rival.queues)
        if shared := ({rival.queue} & {*queues}) | ({own.queue} & theirs):
            raise Refused(
                f"apps {own.app} and {rival.app} both have a handler {own.name!r}, and would run each other's jobs in queue "
                f"{min(shared)}: rename a handler, give each app its own queue, or first stop the workers of app {rival.app}"
            )


def outdated(rows: Sequence[Announced], fleet: Fleet) -> Iterator[Announced]:
    """Yields the corrected form of each row that has declarations which no longer count.

    A handler may be missing from all live workers of its app. It then loses the app's `on_dead`. It keeps its own
    `on_dead` only if the live workers have the handler that this `on_dead` calls.
    """
    live: defaultdict[str, set[str]] = defaultdict(set)
    for row in rows:
        if fleet.live(declarations(row)):
            live[row.app].add(row.name)
    for row in rows:
        kept, handlers = fleet.in_force(row), live[row.app]
        if handlers and row.name not in handlers:
            kept = [_heard_by(each, handlers) for each in kept]
        if kept != declarations(row):
            yield row._replace(**with_declarations(row.options, kept))


def _heard_by(each: Declaration, handlers: Collection[str]) -> Declaration:
    own = {whose: to for whose, to in (each.on_dead or {}).items() if whose.startswith("own")}
    return each._replace(on_dead={whose: to for whose, to in own.items() if to["handler"] in handlers} or None)


def declared_limits(
    rows: Sequence[Announced], fleet: Fleet, known: Mapping[str, StoredLimit]
) -> dict[str, StoredLimit]:
    """Returns the stored limits that have to change.

    `known` has the limits that these handlers have, or used to have.
    """
    namesakes: defaultdict[str, list[Announced]] = defaultdict(list)
    by_limit: defaultdict[str, list[tuple[Announced, Declaration]]] = defaultdict(list)
    for row in rows:
        namesakes[row.name].append(row)
        for each in fleet.in_force(row):
            if each.limit:
                by_limit[each.limit["name"]].append((row, each))
    found = {name: replace(old, handlers=[], code={"except": {}}) for name, old in known.items()}
    for name, made in by_limit.items():
        apps: defaultdict[str, set[str]] = defaultdict(set)
        for row, _ in made:
            apps[row.name].add(row.app)
        foreign = {handler: _foreign_queues(namesakes[handler], mine, fleet) for handler, mine in apps.items()}
        code = {**_rules(made, fleet), "except": {each: some for each, some in foreign.items() if some}}
        found[name] = replace(known.get(name, StoredLimit(name)), handlers=sorted(apps), code=code)
    return {name: limit for name, limit in found.items() if limit != known.get(name)}


def _rules(made: Sequence[tuple[Announced, Declaration]], fleet: Fleet) -> Rules:
    """Merges the declarations of one limit into its rules.

    A limit can take its limit key from an argument. Each handler may name another argument, with another default. The
    handler's newest declaration decides both.
    """
    keyed = {
        row.name: given({"key": each.limit["key"], "default": each.limit.get("default")})
        for row, each in sorted(made, key=lambda pair: _age(pair[1]))
        if each.limit and each.limit.get("key")
    }
    versions, names = _deciding(made, fleet), {each["key"] for each in keyed.values()}
    key = next((rules["key"] for rules in reversed(versions) if rules.get("key") in names), None)
    found = strictest(
        [{**rules, "default": None, **({"key": key} if rules.get("key") in names else {})} for rules in versions]
    )
    own = {handler: each for handler, each in keyed.items() if each != {"key": found.get("key")}}
    if "cost" in found:  # of a handler's versions, the one that accepts the largest cost counts
        costs = [(row.name, each.limit["cost"]) for row, each in made if each.limit and "cost" in each.limit]
        found["costs"] = dict(sorted(costs, key=lambda pair: (pair[1]["most"], str(pair))))
    return {**found, "keyed": own} if own and "key" in found else found


def _age(each: Declaration) -> tuple[bool, str, str]:
    return each.workers is not None, each.since, str(each.limit)


def _deciding(made: Sequence[tuple[Announced, Declaration]], fleet: Fleet) -> list[Rules]:
    """Returns the limit's versions that live workers declare, or else its last announced ones. The newest is last."""
    live = [(row.app, each) for row, each in made if fleet.live([each])]
    # A declaration that names no worker may be for a handler that the app has since dropped. So of these, only the
    # latest one of each app counts.
    last = {app: each for app, each in sorted(live, key=lambda pair: pair[1].since) if each.workers is None}
    found = [*last.values(), *(each for _, each in live if each.workers is not None)]
    if not found:
        latest = max(row.seen_at for row, _ in made)
        found = [each for row, each in made if row.seen_at == latest]
    found.sort(key=_age)
    return [each.limit for each in found if each.limit]


def _foreign_queues(namesakes: Sequence[Announced], apps: Collection[str], fleet: Fleet) -> list[str]:
    """Returns the queues in which a handler's name refers to another app's handler, so that the limit does not apply.

    `namesakes` are the rows of all handlers with that name, and `apps` are the apps that declare the limit. In a queue
    that these apps share with another app, the limit applies, unless only the other app has live workers. That happens
    after an app was renamed.
    """
    queues: defaultdict[tuple[bool, bool], set[str]] = defaultdict(set)
    for row in namesakes:
        queues[row.app in apps, bool(fleet.live(declarations(row)))] |= {row.queue, *row.queues}
    return sorted((queues[False, True] | (queues[False, False] - queues[True, False])) - queues[True, True])


def strictest(versions: Sequence[Rules]) -> Rules:
    """Returns rules that satisfy all versions of a limit. The newest version comes last in `versions`.

    A limit has one key. If a version counts by another key, its numbers for each key apply to the whole limit. If a
    version has a cost, the rates of those without one do not count, because they have another unit.

    >>> strictest([{"running": 9, "key": "a", "each": {"running": 2}}, {"running": 5, "rate": 1.0, "key": "b"}])
    {'running': 2, 'key': 'b', 'rate': 1.0}
    """
    if any("cost" in rules for rules in versions):
        versions = [rules if "cost" in rules else _without_rates(rules) for rules in versions]
    key = next((rules["key"] for rules in reversed(versions) if rules.get("key")), None)
    each = [rules.get("each") or {} for rules in versions if rules.get("key") == key]
    by_other_key = [rules.get("each") or {} for rules in versions if rules.get("key") != key]
    whole = _merged([*by_other_key, *versions])
    breaker = _merged([rules.get("breaker") or {} for rules in versions])
    return given({**whole, "name": None, "key": key, "each": _merged(each) or None, "breaker": breaker or None})


def _without_rates(rules: Rules) -> Rules:
    return {name: _without_rates(value) if name == "each" else value for name, value in rules.items() if name != "rate"}


def _merged(versions: Sequence[Rules]) -> Rules:
    """The stricter value of each number, and the newest of anything else."""
    found = {name: value for rules in versions for name, value in rules.items()}
    for name in found.keys() & _STRICTER:
        found[name] = _STRICTER[name]([rules[name] for rules in versions if name in rules])
    return found
