"""Redrives and discards dead runs in batches, the oldest death first. Every store uses this, and provides the statements.

Each batch reads at most `DeadFilter.portion` rows without locking them. The write that follows locks the selected rows.
If another command has locked one, the Postgres store skips it, and the SQL store waits for it. So a redrive of 100,000
runs blocks no other work, and two commands never take the same run.

`redrive_rules.py` decides which runs of a batch stay dead.
"""

import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from operator import attrgetter

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import RunKey
from rota.sched.base.sizes import LEFT_OUT_JSON, up_to_few
from rota.sched.base.storable import loads
from rota.sched.model.attempts import has_stopped
from rota.sched.model.dead import LEAST_PORTION, DeadFilter, DeadResult, DeadRow, Earlier, Redrive
from rota.sched.model.edits import dropped_args
from rota.sched.model.names import find_handler
from rota.sched.model.refusals import GIVEN_UP, refusal
from rota.sched.model.step_redrives import resumed
from rota.sched.model.steps import BY_NAME, leaving_out
from rota.sched.store.common.dead_children import cancel_given_up, reopen_calls, still_dead_below
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs.graph import after_death, drop_children, pass_on_end
from rota.sched.store.common.order import after_redrive
from rota.sched.store.common.receipts import lock_receipt, write_receipt
from rota.sched.store.common.redrive_rules import choose, comes_later, leave, not_dead
from rota.sched.store.views import Filter
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

type Write = Callable[[Sequence[RunKey]], Queries[dict[RunKey, datetime]]]
"""Redrives or discards the given runs.

Returns those that it has written, each with the time of its discard, or at which it is due again.
"""


def redrive(store: Store, which: DeadFilter, how: Redrive, write: Write) -> Queries[DeadResult]:
    """Redrives one batch of dead runs with `write`."""
    first = None
    if receipt := (yield from lock_receipt(store, how.id)):
        first, left, delivery = datetime.fromisoformat(receipt[0]), *receipt[1:]
        which = replace(which, limit=left) if how.delivery in {None, delivery} else which
    elif how.id:
        first = yield from store.clock()
    batch, written = yield from _take(store, which, write, replace(how, first=first) if receipt else how)
    batch.duplicate = bool(receipt)
    yield from write_receipt(store, how.id, str(first), which.limit - len(written), how.delivery)
    if batch.rest is not None and written:
        pause = timedelta(seconds=1 / how.per_second if how.per_second else 0.0)
        batch.rest = replace(batch.rest, ready_from=max(written.values()) + pause)
    return batch


def discard(store: Store, which: DeadFilter, write: Write) -> Queries[DeadResult]:
    """Discards one batch of dead runs with `write`, even if their tick is alive again."""
    batch, _ = yield from _take(store, which, write, None)
    return batch


def _take(
    store: Store, which: DeadFilter, write: Write, how: Redrive | None
) -> Queries[tuple[DeadResult, dict[RunKey, datetime]]]:
    """Reads a batch, selects runs from it, and writes them. `how` is None for a discard."""
    batch = DeadResult()
    keys = yield from _resolved(store, which, batch)
    rows = yield from _read(store, [key for key in keys if key not in which.earlier], which, how, batch)
    repeats, others = yield from choose(store, rows, which, how, batch)
    if how and how.args:
        chosen = set(batch.runs)
        stored = {name for row in rows if row.key in chosen for name in loads(row.args)}
        batch.dropped.update(dropped_args(stored, loads(how.args)))
    stopped = (yield from _stopped(store, batch.runs)) if how and how.still_wanted else set()
    written = (yield from write(batch.runs)) if batch.runs else {}
    leave(batch, [key for key in batch.runs if key not in written], refusal("elsewhere"))
    ids = sorted({key.job_id for key in written})
    batch.keys_back = {job_id: batch.keys_back[job_id] for job_id in ids if job_id in batch.keys_back}
    for key in written.keys() & repeats.keys():
        batch.discarded += yield from _forget(store, key, repeats[key], how.from_step if how else None)
    for key in written.keys() & stopped:
        yield from _go_on_by_name(store, key)
    for job_id in batch.keys_back:
        yield from store.give_key_back(job_id)
    yield from after_redrive(
        store, {row.job_id: row.order_key for row in rows if row.order_key and how and row.key in written}
    )
    if written:
        yield from after_death(store, ids)
        batch.discarded += (yield from (cancel_given_up if how else pass_on_end)(store, ids)) or ()
    if written and how:
        yield from store.revive_signals(ids)
        yield from _redrive_children(store, written, which, how, batch)
    gone = {*batch.children, *batch.discarded}
    if others := [key for key in others if key not in gone]:
        if which.keys:
            leave(batch, others, refusal("over_limit"))
        else:
            batch.more, batch.rest = True, None
    along = [key for key in keys if key in which.earlier.children and key not in which.earlier.runs]
    batch.runs += along[: which.limit - len(batch)]  # a named child is reported, in whichever batch it was redriven
    if batch.rest is not None:
        batch.rest = replace(batch.rest, limit=which.limit - len(batch))
    return batch, written


def _forget(store: Store, key: RunKey, names: Sequence[str], step: str | None) -> Queries[list[RunKey]]:
    """Deletes the rows that a run repeats from `step`. Returns the dead children that it discards with them."""
    discarded, rows = [], (yield from store.steps_of(key))
    for row in rows:
        if row.call_id and row.step_name in names:
            discarded += yield from drop_children(store, row.call_id, key.job_id, "a redrive repeats its call")
    yield from store.forget_steps(key, names, give_back=False)
    if unfinished := resumed(rows, step):
        yield from store.write_wait(key, unfinished, renews=False)
    return discarded


def _stopped(store: Store, keys: Sequence[RunKey]) -> Queries[set[RunKey]]:
    """The dead runs whose latest resume has not met a stored call."""
    found = set()
    for key in keys:
        rows = yield from store.rows("dead", Filter(job=key.job_id, tick=key.scheduled_for, limit=1))
        found |= {key for row in rows if has_stopped(row["errors"])}
    return found


def _go_on_by_name(store: Store, key: RunKey) -> Queries[None]:
    latest, now = max((row.number for row in (yield from store.steps_of(key))), default=0), (yield from store.clock())
    note = leaving_out(BY_NAME, latest, met=[])._replace(begun_at=rfc3339(now))
    yield from store.write_wait(key, note, renews=False)


def _redrive_children(
    store: Store, written: dict[RunKey, datetime], which: DeadFilter, how: Redrive, batch: DeadResult
) -> Queries[None]:
    """Redrives the dead children that redriven runs wait for, at all depths, and reports the jobs below them that stay dead.

    They are due with their parent, which is the last run of its batch if there is a rate. So are the other selected jobs below
    it, because its call could time out before their own place in the rate.
    """
    due, earlier = max(written.values()), Earlier(jobs=which.earlier.jobs, keys_back=which.earlier.keys_back)
    along = DeadFilter(ready_from=due, earlier=earlier)
    yield from _take_along(
        store, replace(along, keys=(yield from reopen_calls(store, written, rfc3339(due)))), how, batch
    )
    below = yield from still_dead_below(store, written)
    below = {key: why for key, why in below.items() if why.kind not in GIVEN_UP and key not in which.earlier}
    selected = []
    for key in below if how.per_second and not how.changes_runs else ():
        selected += [key] if (yield from comes_later(store, key, which)) else []
    yield from _take_along(store, replace(along, keys=selected, max_redrives=which.max_redrives), how, batch)
    for key in below.keys() - {*batch.left, *batch.children}:
        leave(batch, [key], below[key])


def _take_along(store: Store, which: DeadFilter, how: Redrive, batch: DeadResult) -> Queries[None]:
    rest = which if which.keys else None
    while rest:
        done = yield from store.redrive(rest, Redrive(how.by, first=how.first, still_wanted=how.still_wanted)).queries()
        rest = done.rest
        batch.children += [*done.runs, *done.children]
        batch.discarded += done.discarded
        batch.keys_back |= done.keys_back
        for key in [key for key, kind in done.kinds.items() if kind not in GIVEN_UP]:
            batch.left[key], batch.kinds[key] = done.left[key], done.kinds[key]


def _read(
    store: Store, keys: Sequence[RunKey], which: DeadFilter, how: Redrive | None, batch: DeadResult
) -> Queries[list[DeadRow]]:
    """The selected dead runs of this batch. Sets `batch.rest`, and refuses the named runs that are not dead."""
    if not which.keys and which.after is None:
        which = yield from _begin(store, which, batch)
    found = yield from (store.named_dead(keys, which) if which.keys else store.next_dead(which))
    rows, full = up_to_few(found, attrgetter("args")), len(found) == which.portion
    following = which
    if how and how.per_second:
        rows = yield from _up_to_first_parent(store, rows)
        if len(rows) < len(found) or which.portion < LEAST_PORTION:  # read little more than the next batch will take
            following = replace(which, portion=min(2 * len(rows) + 1, LEAST_PORTION))
    if which.keys:
        for key in sorted({*keys} - {row.key for row in found}, key=keys.index):
            leave(batch, [key], not_dead(key, (yield from store.place_of(key))))
        rest = [*(row.key for row in found[len(rows) :]), *which.keys[which.portion :]]
        batch.rest = replace(following, keys=rest) if rest else None
    else:
        batch.read = len(rows)
        if full or len(rows) < len(found):
            batch.rest = replace(following, after=(rows[-1].died_at, rows[-1].key))
    rows = [row for row in rows if row.matches and row.key not in which.earlier]
    return (yield from _with_all_args(store, rows)) if how and (how.args or how.arg) else rows


def _up_to_first_parent(store: Store, rows: Sequence[DeadRow]) -> Queries[Sequence[DeadRow]]:
    """Ends a batch after a run that has an open call.

    The call's timeout counts from when that run is due. So its children must not wait behind the runs that a rate makes due later.
    """
    calls = (yield from store.calls_of(sorted({row.job_id for row in rows}))) if rows else ()
    parents = {call.run for call in calls if call.open}
    return next((rows[: n + 1] for n, row in enumerate(rows) if row.matches and row.key in parents), rows)


def _with_all_args(store: Store, rows: Sequence[DeadRow]) -> Queries[list[DeadRow]]:
    found = list(rows)
    for n, row in enumerate(rows):
        if row.args == LEFT_OUT_JSON:
            for run in (yield from store.rows("dead", Filter(job=row.job_id, tick=row.scheduled_for, limit=1))):
                found[n] = row._replace(args=json.dumps(run["args"]))
    return found


def _resolved(store: Store, which: DeadFilter, batch: DeadResult) -> Queries[list[RunKey]]:
    """The runs that the user has named for this batch, with full job ids, and without duplicates.

    A name that matches no job goes to `batch.left`, which has the skipped runs with their reasons.
    """
    found = []
    for key in which.keys[: which.portion]:
        try:
            job_id = yield from find_job(store, key.job_id, which.sender, tenant=which.tenant)
            found.append(RunKey(job_id, key.scheduled_for))
        except Refused as error:
            leave(batch, [key], refusal("no_job", error=str(error)))
    return list(dict.fromkeys(found))


def _begin(store: Store, which: DeadFilter, batch: DeadResult) -> Queries[DeadFilter]:
    """Checks a filter before its first batch, and counts its runs.

    The returned filter skips the runs that die from now on, or else a redrive of failing runs might never end.
    """
    if which.job is not None:
        which = replace(which, job=(yield from find_job(store, which.job, which.sender, prefer=which.tenant)))
    now, batch.total = yield from store.count_dead(which)
    yield from _check_names(store, which, known=batch.total > 0)
    return replace(which, until=min(which.until or now, now))


def _check_names(store: Store, which: DeadFilter, *, known: bool) -> Queries[None]:
    """Raises NotFound for an unknown queue or handler, unless there are dead runs of it (`known`).

    Raises Refused if several apps have the handler and the filter names no queue.
    """
    if which.queue is not None and not known and not (yield from store.has_queue(which.queue)):
        raise (yield from store.no_such_queue(which.queue))
    if which.handler is not None:
        try:
            find_handler(which.handler, (yield from store.known_handlers(None)))
        except NotFound:
            if not known:
                raise
        except Refused:
            if which.queue is None:
                raise
