"""Stores the limits that workers declare for their handlers, and updates the limits in force to match.

During a deploy, two versions of an app can declare different limits for one handler. So the store keeps the declared
limits of each version, which are outdated once none of its workers is live. `rota.sched.model.limits.declarations` has
the rules.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from datetime import timedelta

from rota.sched.model.limits.declarations import Fleet, declarations, declare, declared_limits, outdated, refuse_rivals
from rota.sched.store.common.limits.renew_gates import next_portion, store_limits
lazy from rota.sched.model.limits.gates import StoredLimit
lazy from rota.sched.model.names import Announced, HandlerRow
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def announce_handlers(
    store: Store,
    handlers: Sequence[HandlerRow],
    nodes: list[int] | None,
    write: Callable[[list[HandlerRow]], Queries[None]],
    queues: Sequence[str] = (),
) -> Queries[None]:
    """Records that the workers in `nodes` declare these handlers, and updates the limits to match.

    `write` stores the handlers. Raises Refused if a worker that serves `queues` would mix up its jobs with another app's.
    """
    yield from store.lock_limits()
    rows = yield from store.announced(None)
    fleet, before = (yield from _fleet(store, rows)), {(row.app, row.name): row for row in rows}
    if nodes is not None:
        refuse_rivals(handlers, queues, nodes, rows, fleet)
    yield from write([declare(each, before.get((each.app, each.name)), nodes, fleet) for each in handlers])
    if (former := _names(rows)) or _any_on_dead(rows) or any(each.options.get("limit") for each in handlers):
        yield from settle_limits(store, former)


def unsettled(store: Store, *, left: bool = False) -> Queries[bool]:
    """Whether `settle_limits` has something to do. Takes no lock."""
    return any((yield from _changes(store, (), left=left)))


def settle_limits(store: Store, former: Collection[str] = (), *, left: bool = False) -> Queries[bool]:
    """Drops outdated declarations, and stores the limits that follow from the others.

    Returns whether a limit has changed.

    former: the names of further limits to check, which handlers may no longer declare.
    left: a worker has just stopped. A recent announcement without a worker's id normally counts, because its worker may
    still be starting. Now it does not, because it may have come from the worker that has stopped.
    """
    yield from store.lock_limits()
    rows, limits = yield from _changes(store, former, left=left)
    for row in rows:
        yield from store.write_declarations_of(row)
    if limits:
        yield from store_limits(store, (yield from store.named_limits(limits)), limits)
    return bool(limits)


def catch_up(store: Store) -> Queries[bool]:
    """Applies a change of limits to the next batch of the runs that wait for limits (`renew_gates.py`).

    Returns whether the scheduler should continue at once.
    """
    if (yield from store.renewal()) is None:
        return False
    yield from store.lock_limits()
    progress = yield from store.renewal()
    if progress is None:
        return False
    if progress.after is None and (yield from settle_limits(store)):
        return True  # the first batch has to wait until this further change of limits is committed
    return (yield from next_portion(store))


def _changes(
    store: Store, former: Collection[str], *, left: bool
) -> Queries[tuple[list[Announced], dict[str, StoredLimit]]]:
    """The new rows of the handlers, and the new limits, as far as they differ from the stored ones."""
    rows = yield from store.announced(None)
    if not (names := {*former, *_names(rows)}) and not _any_on_dead(rows):
        return [], {}
    fleet = yield from _fleet(store, rows)
    fleet = replace(fleet, joining=timedelta(0)) if left else fleet
    return [*outdated(rows, fleet)], declared_limits(rows, fleet, (yield from store.named_limits(names)))


def _names(rows: Sequence[Announced]) -> set[str]:
    return {each.limit["name"] for row in rows for each in declarations(row) if each.limit}


def _any_on_dead(rows: Sequence[Announced]) -> bool:
    return any("on_dead" in row.options for row in rows)


def _fleet(store: Store, rows: Sequence[Announced]) -> Queries[Fleet]:
    return Fleet.of(rows, (yield from store.live_workers()), (yield from store.clock()))
