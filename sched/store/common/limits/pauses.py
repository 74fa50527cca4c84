"""Stores the pauses of limits, of queues and of single keys, and the outcomes that workers report for circuit breakers.

A limit key that has failed or is paused has a row of its own among the limits.
`rota.sched.model.limits.circuit` has the rules.
"""

from dataclasses import replace
from datetime import datetime, timedelta

from rota.sched.base.durations import rfc3339
from rota.sched.model.edits import Paused, PauseResult
from rota.sched.model.limits import LimitChange, PauseLimit, ReportOutcomes, StoredLimit, changed, without_keys
from rota.sched.model.limits.circuit import KEY_ROW, circuit_of, key_row
from rota.sched.model.limits.gates import ALL_QUEUES, SWEPT
from rota.sched.model.limits.groups import gates_in
from rota.sched.store.common.limits import change_limits
from rota.sched.store.common.limits.pause_changes import record
from rota.sched.store.common.limits.renew_gates import store_limits
from rota.sched.store.transaction import Queries, transaction
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Row

PRUNE_EVERY, PRUNE_MOST = timedelta(minutes=1), 200
"""How often a limit's keys are checked for rows that are too old to matter, and how many one transaction deletes."""


def carry_out_limit(store: Store, change: LimitChange | None) -> Queries[list[Row]]:
    """Applies any change to a limit. Without one, returns all limits."""
    if isinstance(change, ReportOutcomes) or (isinstance(change, PauseLimit) and change.key is not None):
        yield from change_circuit(store, change)
    elif isinstance(change, PauseLimit):
        yield from pause_limit(store, change)
    else:
        return (yield from change_limits(store, change))
    return []


def change_circuit(store: Store, change: PauseLimit | ReportOutcomes) -> Queries[None]:
    """Applies a worker's report of outcomes to a circuit breaker, or pauses or resumes one key of a limit."""
    now, name, key = (yield from store.lock_limits()), change.name, change.key
    row_name = name if key is None else key_row(name, key)
    known = yield from store.named_limits({name, row_name})
    if name not in known and isinstance(change, ReportOutcomes):
        return  # the limit was removed meanwhile
    limit = known.get(name) or changed((yield from store.known_limits()), PauseLimit(name, 0, ""), now)
    if key is not None and limit.key is None and SWEPT not in limit.state:  # a renamed limit may still have paused keys
        raise without_keys(name)
    old = limit if key is None else StoredLimit(row_name, own={"limit": name, "key": key})
    if SWEPT in limit.state:
        old = known.get(row_name, old)
    slots = [
        slot
        for slot in (yield from store.occupied())
        if any(gate[0] == name and key in {None, gate[1]} for gate in gates_in(slot.limit_group))
    ]
    circuit = circuit_of(limit, key, dict(old.state), now)
    change.carry_out(circuit, sum(slot.number for slot in slots))
    if circuit.state == old.state:
        return
    rows = {} if key is None else (yield from _prune(store, limit, now))
    rows[row_name] = replace(old, state=circuit.state) if circuit.state or key is None else StoredLimit(row_name)
    if name in known:
        yield from store.write_limits(rows)
    else:  # a new limit of a queue
        yield from store_limits(store, {}, rows)
    if circuit.paused and circuit.state["until"] != old.state.get("until", ""):
        if key is None:
            yield from store.withdraw(name)
        elif published := [slot.limit_group for slot in slots if not slot.running]:
            yield from store.withdraw_groups(name, published)


def _prune(store: Store, limit: StoredLimit, now: datetime) -> Queries[dict[str, StoredLimit]]:
    """The rows to write in order to delete a limit's keys whose last pause and failure are too old to matter.

    An empty `StoredLimit` deletes its row. The result also stores the time of this cleanup in the limit's state, under
    SWEPT. Schedulers read the rows of a limit's keys only if that entry exists.
    """
    if limit.state.get(SWEPT, "") > rfc3339(now - PRUNE_EVERY):
        return {}
    idle = [
        row.name
        for row in (yield from _key_rows(store, limit.name))
        if SWEPT not in limit.state or circuit_of(limit, row.own["key"], dict(row.state), now).idle
    ]
    if SWEPT in limit.state and len(idle) > PRUNE_MOST:
        return {name: StoredLimit(name) for name in idle[:PRUNE_MOST]}
    state = {**limit.state, SWEPT: rfc3339(now)}
    return {**{name: StoredLimit(name) for name in idle}, limit.name: replace(limit, state=state)}


def _key_rows(store: Store, name: str) -> Queries[list[StoredLimit]]:
    known = yield from store.known_limits()
    return [row for row in known.values() if row.name.startswith(KEY_ROW) and row.own["limit"] == name]


@transaction(use_indexes=True)
def forget_pause_of_all(store: Store) -> Queries[None]:
    """Deletes the limit ALL_QUEUES once its pause has run out, so that runs no longer have to pass it."""
    if (yield from store.named_limits([ALL_QUEUES])):
        now = yield from store.lock_limits()
        limit = (yield from store.named_limits([ALL_QUEUES])).get(ALL_QUEUES)
        if limit and not circuit_of(limit, None, dict(limit.state), now).paused:
            yield from store_limits(store, {ALL_QUEUES: limit}, {ALL_QUEUES: StoredLimit(ALL_QUEUES)})


def pause_limit(store: Store, change: PauseLimit) -> Queries[PauseResult]:
    """Pauses or resumes a whole limit. A resume also deletes the rows of its keys.

    The pause of a queue is the pause of its limit `queue:NAME`. If that pause has no end, the queue's flag `paused` is set, too.
    Schedulers then leave the queue's jobs unclaimed.
    """
    now, name = (yield from store.lock_limits()), change.name
    limit = (yield from store.named_limits([name])).get(name, StoredLimit(name))
    queue = name.removeprefix("queue:")
    found = (yield from store.lock_pause(queue, queue=True)) if name not in {queue, ALL_QUEUES} else None
    old = new = found[1] if found else Paused(False)
    endless = change.seconds is None
    yield from change_limits(store, replace(change, extend=True) if endless and old.paused else change)
    if endless != old.paused and (endless or not change.extend):
        new = Paused(True, change.by, rfc3339(now), change.reason or None) if endless else Paused(False)
        if found:
            yield from store.write_pause(queue, new, queue=True)
            _, new = (yield from store.lock_pause(queue, queue=True)) or (now, new)  # with the stored time
    if change.seconds == 0:
        yield from store.write_limits({row.name: StoredLimit(row.name) for row in (yield from _key_rows(store, name))})
    ended = change.seconds == 0 and circuit_of(limit, None, dict(limit.state), now).paused
    matters = ended or new != old or change.reason if change.seconds == 0 else not (endless and old.paused)
    if matters and change.recorded:
        yield from record(store, change, now)
    return PauseResult(queue, new.paused, new != old or ended, new.by, new.at, new.reason)
