"""Redrives and discards dead runs in batches, the oldest death first. Every store uses this, and provides the statements.

Each batch reads at most `DeadFilter.portion` rows without locking them. The write that follows locks the selected rows.
If another command has locked one, the Postgres store skips it, and the SQL store waits for it. So a redrive of 100,000
runs blocks no other work, and two commands never take the same run.
"""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import datetime, timedelta
from operator import attrgetter
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import RunKey, short
from rota.sched.base.sizes import LEFT_OUT_JSON, up_to_few
from rota.sched.base.storable import loads
from rota.sched.handlers.signature import check_args
from rota.sched.model.attempts import has_failed_after_commit
from rota.sched.model.dead import DeadFilter, DeadResult, Redrive
from rota.sched.model.edits import dropped_args
from rota.sched.model.names import find_handler
from rota.sched.model.refusals import Refusal, refusal
from rota.sched.model.states import LISTED_STATES
from rota.sched.model.step_redrives import repeated, winners_over
from rota.sched.store.common.children import (
    cancel_given_up,
    is_awaited,
    reopen_calls,
    unfit_for_redrive,
    with_their_parents,
)
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs.graph import after_death, drop_children, pass_on_end
from rota.sched.store.common.on_conflict import Keys
from rota.sched.store.common.order import after_redrive, is_ahead
from rota.sched.store.common.receipts import lock_receipt, write_receipt
from rota.sched.store.common.steps import keeping_steps
from rota.sched.store.optional import Needs, StartSignals, lacks
from rota.sched.store.views import Filter

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from rota.sched.store.transaction import Steps
    from rota.sched.store.views import Row

    Write = Callable[[Sequence[RunKey]], Steps[dict[RunKey, datetime]]]
    """Redrives or discards the given runs.

    Returns those that it has written, each with the time of its discard, or at which it is due again.
    """


class DeadRow(NamedTuple):
    """A dead run.

    matches: whether its reason or errors contain the text of the filter.
    redrives: how often it was redriven.
    revived: whether a live run exists again for the same job and scheduled time (tick).
    failed_after_commit: whether its handler failed after `ctx.transaction()` had committed, so that the run has taken effect.
    args: its arguments, as JSON text. A store may replace large ones by LEFT_OUT_JSON.
    """

    job_id: str
    scheduled_for: str
    died_at: datetime
    handler: str
    matches: bool
    redrives: int
    revived: bool
    failed_after_commit: bool = False
    args: str = "{}"
    order_key: str | None = None


class DeadStatements(Keys, Protocol):
    """The statements that a store provides for redrives and discards."""

    def count_dead(self, which: DeadFilter) -> Steps[tuple[datetime, int]]:
        """The store's time, and the number of dead runs that the filter selects.

        Ignores the filter's conditions on errors (`error` and `cause`).
        """

    def next_dead(self, which: DeadFilter) -> Steps[Sequence[DeadRow]]:
        """The next dead runs that the filter selects, by time of death.

        The filter's conditions on errors (`error` and `cause`) exclude no rows. They only set `DeadRow.matches`.
        """

    def named_dead(self, keys: Sequence[RunKey], which: DeadFilter) -> Steps[Sequence[DeadRow]]:
        """The runs among `keys` that are dead, and that the filter's sender may redrive, by time of death."""

    def place_of(self, key: RunKey) -> Steps[str | None]:
        """The state of a live run, as lists show it, or the outcome of an ended one. None if there is no such run."""

    def has_queue(self, name: str) -> Steps[bool]:
        """Whether a queue exists."""


def redrive(store: DeadStatements, which: DeadFilter, how: Redrive, write: Write) -> Steps[DeadResult]:
    """Redrives one batch of dead runs with `write`."""
    first = None
    if receipt := (yield from lock_receipt(store, how.id)):
        first, left, delivery = datetime.fromisoformat(receipt[0]), *receipt[1:]
        which = replace(which, limit=left) if how.delivery in {None, delivery} else which
    elif how.id and not lacks(store, StartSignals):
        first = yield from store.clock()
    batch, written = yield from _take(store, which, write, replace(how, first=first) if receipt else how)
    batch.duplicate = bool(receipt)
    yield from write_receipt(store, how.id, str(first), which.limit - len(written), how.delivery)
    if batch.rest is not None and written:
        pause = timedelta(seconds=1 / how.per_second if how.per_second else 0.0)
        batch.rest = replace(batch.rest, ready_from=max(written.values()) + pause)
    return batch


def discard(store: DeadStatements, which: DeadFilter, write: Write) -> Steps[DeadResult]:
    """Discards one batch of dead runs with `write`, even if their tick is alive again."""
    batch, _ = yield from _take(store, which, write, None)
    return batch


def with_refusals(store: Keys, runs: Sequence[Row]) -> Steps[list[Row]]:
    """Adds `refusal` and `refusal_kind` to each dead run: why a redrive would fail now, or None.

    Code that offers users a redrive calls this first.

    It applies the same rules as a real redrive (`_take`), but locks and writes nothing, so the right to read is enough.
    """
    ids, batch = sorted({run["job_id"] for run in runs}), DeadResult()
    live = {_key(run) for run in (yield from store.rows("run", Filter(jobs=ids, limit=None)))}
    rows = []
    for run in runs:
        key, died_at = _key(run), datetime.fromisoformat(run["died_at"])
        took_effect = has_failed_after_commit(run["errors"])
        rows.append(DeadRow(*key, died_at, run["handler"], True, 0, key in live, took_effect))
    _choose(rows, DeadFilter(), batch, {}, (yield from store.replacements(ids)), alive=False)
    yield from _leave_unfit(store, batch, Redrive(""))
    lost = yield from store.key_holders(ids)
    for key in batch.runs:
        yield from _one_of_each_key(store, replace(batch, runs=[key]), lost)
    return [run | {"refusal": batch.left.get(_key(run)), "refusal_kind": batch.kinds.get(_key(run))} for run in runs]


def _key(run: Row) -> RunKey:
    return RunKey(run["job_id"], run["scheduled_for"])


def _take(
    store: DeadStatements, which: DeadFilter, write: Write, how: Redrive | None
) -> Steps[tuple[DeadResult, dict[RunKey, datetime]]]:
    """Reads a batch, selects runs from it, and writes them. `how` is None for a discard."""
    batch, alive = DeadResult(), how is None
    keys = yield from _resolved(store, which, batch)
    rows = (yield from store.named_dead(keys, which)) if which.keys else (yield from _next(store, which, batch))
    if len(few := up_to_few(rows, attrgetter("args"))) < len(rows):  # large arguments: leave the rest to a later batch
        later = dict.fromkeys(RunKey(*row[:2]) for row in rows[len(few) :])
        rows, keys = few, [key for key in keys if key not in later]
        batch.rest = replace(which, keys=[*later, *which.keys[which.portion :]])
    if how and (how.args or how.arg):
        rows = yield from _with_all_args(store, rows)
    misfits = (yield from _misfits(store, rows, how)) if how else {}
    replaced = (yield from store.replacements({row.job_id for row in rows})) if rows and not alive else {}
    _choose(rows, which, batch, misfits, replaced, alive=alive, first=how.first if how else None)
    forgotten, back, others = yield from _up_to_limit(store, which, batch, how)
    for key in sorted({*keys} - {*batch.runs, *batch.left, *others}, key=keys.index):
        _leave(batch, [key], _where(key, (yield from store.place_of(key))))
    if how and how.args:
        chosen = set(batch.runs)
        stored = {name for row in rows if row[:2] in chosen for name in loads(row.args)}
        batch.dropped.update(dropped_args(stored, loads(how.args)))
    written = (yield from write(batch.runs)) if batch.runs else {}
    for key in written.keys() & forgotten.keys():
        yield from _forget(keeping_steps(store), key, forgotten[key])
    for key in written.keys() & back:
        yield from store.give_key_back(key.job_id)
    yield from after_redrive(
        store, {row.job_id: row.order_key for row in rows if row.order_key and how and row[:2] in written}
    )
    if written and not lacks(store, Needs):
        yield from after_death(store, ids := sorted({key.job_id for key in written}))
        yield from (pass_on_end if alive else cancel_given_up)(store, ids)
    batch.children = (yield from _after_redrive(store, written, how)) if written and how else 0
    _note_others(which, batch, (yield from _still_dead(store, batch, rows, others)) if written else others)
    _leave(batch, [key for key in batch.runs if key not in written], refusal("elsewhere"))
    cancelled = yield from _cancelled(store, written.keys() & forgotten.keys())
    batch.runs = [key for key in batch.runs if key in written and key not in cancelled]
    if batch.rest is not None:
        batch.rest = replace(batch.rest, limit=which.limit - len(written))
    return batch, written


def _up_to_limit(
    store: DeadStatements, which: DeadFilter, batch: DeadResult, how: Redrive | None
) -> Steps[tuple[dict[RunKey, list[str]], set[RunKey], list[RunKey]]]:
    """Applies the rules that need further reads, and the limit. A refused run leaves its place to the next one.

    Returns the steps that each run repeats, the runs whose jobs get their key back, and the runs beyond the limit.
    """
    if how:
        yield from _leave_to_parents(store, batch, how)
    others, fit, batch.runs = batch.runs, list[RunKey](), []
    forgotten, back = dict[RunKey, list[str]](), set[RunKey]()
    while others and (room := which.limit - len(batch)) > 0:
        batch.runs, others = others[:room], others[room:]
        if how:
            yield from _leave_unfit(store, batch, how)
            forgotten |= (yield from _steps_to_repeat(store, batch, how)) if how.from_step else {}
        batch.runs = fit = fit + batch.runs  # a later run can take the key from an earlier one
        if how and (ids := sorted({key.job_id for key in fit})):
            back = yield from _one_of_each_key(store, batch, (yield from store.lock_former_keys(ids)))
    return forgotten, back, others


def _leave_to_parents(store: DeadStatements, batch: DeadResult, how: Redrive) -> Steps[None]:
    """Lets only its parent redrive a child if both are selected. `_still_dead` takes the refusal back once the parent has.

    On its own, the child could get other arguments than its call has, wait for the rate until its call times out, or run
    just before its parent calls it anew.
    """
    children = yield from with_their_parents(store, batch.runs)
    given_up = yield from unfit_for_redrive(store, children)
    for key, parent in children.items():
        _leave(batch, [key], given_up.get(key) or refusal("with_parent", parent=parent))
    if how.per_second and not how.from_step:  # a parent's redrive does not include the jobs that its children need
        rest = [key for key in batch.runs if key not in children]
        waiting = {*(yield from with_their_parents(store, rest, needs=True)).values()}
        _leave(batch, [key for key in rest if key.job_id in waiting], refusal("paced_below"))
    batch.runs = [key for key in batch.runs if key not in batch.left]


def _cancelled(store: DeadStatements, runs: set[RunKey]) -> Steps[set[RunKey]]:
    """Those of some redriven runs that have ended at once, because another run repeats the call that has submitted them."""
    found = set()
    for key in runs:
        if (yield from store.place_of(key)) not in LISTED_STATES:
            found.add(key)
    return found


def _note_others(which: DeadFilter, batch: DeadResult, others: Sequence[RunKey]) -> None:
    if which.keys:
        _leave(batch, others, refusal("over_limit"))
    elif others:
        batch.more, batch.rest = True, None
        for key in [key for key, kind in batch.kinds.items() if kind == "with_parent"]:  # they go with a later command
            del batch.left[key], batch.kinds[key]


def _still_dead(
    store: DeadStatements, batch: DeadResult, rows: Sequence[DeadRow], others: list[RunKey]
) -> Steps[list[RunKey]]:
    """A parent's redrive also redrives or discards its dead children. Removes these from `batch.left`, and from `others`."""
    keys = [*others, *(batch.left.keys() & {RunKey(*row[:2]) for row in rows})]
    dead = {row[:2] for row in (yield from store.named_dead(keys, DeadFilter()))} if keys else set()
    for key in set(keys) - dead:
        batch.left.pop(key, None)
        batch.kinds.pop(key, None)
    return [key for key in others if key in dead]


def _leave(batch: DeadResult, keys: Sequence[RunKey], why: Refusal) -> None:
    batch.left |= dict.fromkeys(keys, why.text)
    batch.kinds |= dict.fromkeys(keys, why.kind)


def _leave_unfit(store: Any, batch: DeadResult, how: Redrive) -> Steps[None]:
    new_args = bool((how.args or how.arg) and not how.from_step)
    for key, why in (yield from unfit_for_redrive(store, set(batch.runs), new_args=new_args)).items():
        _leave(batch, [key], why)
    batch.runs = [key for key in batch.runs if key not in batch.left]


def _forget(store: Any, key: RunKey, names: Sequence[str]) -> Steps[None]:
    for row in (yield from store.steps_of(key)):
        if row.call_id and row.step_name in names:
            yield from drop_children(store, row.call_id, key.job_id, cancel=True)
    yield from store.forget_steps(key, names, give_back=False)


def _after_redrive(store: Any, runs: Collection[RunKey], how: Redrive) -> Steps[int]:
    """Lets the start signals of redriven runs follow their keys again, and redrives and counts the dead children that they wait for.

    The children get no rate. The timeouts of their calls count from now, and would cancel them while they wait.
    """
    yield from store.revive_signals(sorted({key.job_id for key in runs}))
    dead, count = (yield from reopen_calls(store, runs)), 0
    which = DeadFilter(keys=dead, limit=len(dead)) if dead else None
    while which:
        done = yield from store.redrive(which, Redrive(how.by, first=how.first)).steps()
        which, count = done.rest, count + len(done) + done.children
    return count


def _steps_to_repeat(store: DeadStatements, batch: DeadResult, how: Redrive) -> Steps[dict[RunKey, list[str]]]:
    """The steps that a redrive from a step repeats in each run. Moves the runs that have to stay dead to `batch.left`."""
    found, name = {}, str(how.from_step)
    for key in batch.runs:
        steps = yield from keeping_steps(store).steps_of(key)
        names = repeated(steps, name)
        kept = [row for row in steps if row.step_name not in names] if how.args or how.arg else []
        calls = (row for row in kept if row.call_id and not row.ended_at and is_awaited(row, kept))
        if winners := " or ".join(map(repr, winners_over(steps, name)[-3:])):
            _leave(batch, [key], refusal("lost_race", step=name, winners=winners))
        elif not names:
            _leave(batch, [key], refusal("no_step", step=name))
        elif call := next(calls, None):
            _leave(batch, [key], refusal("children_beside", step=call.name))
        else:
            found[key] = names
    batch.runs = list(found)
    return found


def _with_all_args(store: DeadStatements, rows: Sequence[DeadRow]) -> Steps[list[DeadRow]]:
    found = list(rows)
    for n, row in enumerate(rows):
        if row.args == LEFT_OUT_JSON:
            for run in (yield from store.rows("dead", Filter(job=row.job_id, tick=row.scheduled_for, limit=1))):
                found[n] = row._replace(args=json.dumps(run["args"]))
    return found


def _one_of_each_key(store: Keys, batch: DeadResult, lost: dict[str, tuple[object, str | None]]) -> Steps[set[RunKey]]:
    """Moves a run to `batch.left` if another job has its idempotency key, and is live or is being redriven.

    lost: a dead job loses its idempotency key to a new job that is submitted with `on_conflict="keep"`. This has, for
        each such dead job, the key and the job that has the key now.

    Returns the runs whose jobs get their key back.
    """
    ids = {key.job_id for key in batch.runs}
    for job_id, (_, holder) in list(lost.items()):
        if job_id in ids and holder and (yield from is_ahead(store, job_id, holder)):
            lost = {other: its for other, its in lost.items() if other != job_id}  # their order key keeps the two apart
    going: dict[object, str | None] = {}
    for key in [key for key in batch.runs if key.job_id in lost]:
        its_key, holder = lost[key.job_id]
        if its_key not in going:
            busy = holder is not None and (holder in ids or (yield from store.has_future(holder)))
            going[its_key] = holder if busy else key.job_id
        if going[its_key] != key.job_id:
            _leave(batch, [key], refusal("key_taken", job=going[its_key]))
    batch.runs = [key for key in batch.runs if key not in batch.left]
    return {key for key in batch.runs if key.job_id in lost}


def _choose(  # noqa: PLR0913 - the reasons to leave a run
    rows: Sequence[DeadRow],
    which: DeadFilter,
    batch: DeadResult,
    misfits: dict[DeadRow, Refusal],
    replaced: dict[str, str],
    *,
    alive: bool,
    first: datetime | None = None,
) -> None:
    """Puts each row into `batch.runs`, or into `batch.left` with the reason.

    alive: also take runs whose tick is live again or has taken effect, as a discard does.
    """
    for row in rows:
        key = RunKey(row.job_id, row.scheduled_for)
        if not row.matches:
            continue
        if which.max_redrives is not None and row.redrives >= which.max_redrives:
            _leave(batch, [key], refusal("spared"))
        elif first and row.redrives and row.died_at > first:
            _leave(batch, [key], refusal("died_again"))
        elif row.job_id in replaced:
            _leave(batch, [key], refusal("replaced", job=replaced[row.job_id]))
        elif row in misfits:
            _leave(batch, [key], misfits[row])
            batch.misfits.add(misfits[row].text)
        elif (row.revived or row.failed_after_commit) and not alive:
            _leave(batch, [key], refusal("alive" if row.revived else "took_effect"))
        else:
            batch.runs.append(key)


def _resolved(store: DeadStatements, which: DeadFilter, batch: DeadResult) -> Steps[list[RunKey]]:
    """The runs that the user has named for this batch, with full job ids, and without duplicates.

    A name that matches no job goes to `batch.left`, which has the skipped runs with their reasons.
    """
    keys, rest = which.keys[: which.portion], which.keys[which.portion :]
    batch.rest = replace(which, keys=rest) if rest else None
    found = []
    for key in keys:
        try:
            found.append(RunKey((yield from find_job(store, key.job_id, which.sender)), key.scheduled_for))
        except Refused as error:
            _leave(batch, [key], refusal("no_job", error=str(error)))
    return list(dict.fromkeys(found))


def _next(store: DeadStatements, which: DeadFilter, batch: DeadResult) -> Steps[Sequence[DeadRow]]:
    """The next dead rows.

    Skips runs that died after the first batch was read, or else a redrive of failing runs might never end.
    """
    if which.after is None:
        if which.job is not None:
            which = replace(which, job=(yield from find_job(store, which.job, which.sender)))
        now, batch.total = yield from store.count_dead(which)
        yield from _check_names(store, which, known=batch.total > 0)
        which = replace(which, until=min(which.until or now, now))
    found = yield from store.next_dead(which)
    rows = up_to_few(found, attrgetter("args"))
    batch.read = len(rows)
    if len(rows) < len(found) or len(rows) == which.portion:
        last = rows[-1]
        batch.rest = replace(which, after=(last.died_at, RunKey(last.job_id, last.scheduled_for)))
    return rows


def _check_names(store: DeadStatements, which: DeadFilter, *, known: bool) -> Steps[None]:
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


def _misfits(store: DeadStatements, rows: Sequence[DeadRow], how: Redrive) -> Steps[dict[DeadRow, Refusal]]:
    """The runs whose handler cannot take their new arguments, with the reason.

    Does not check a handler if no worker has announced it, or if several apps have it.
    """
    misfits: dict[DeadRow, Refusal] = {}
    known = (yield from store.known_handlers(sorted({row.handler for row in rows}))) if how.args or how.arg else {}
    for row in rows:
        try:
            if (handler := known.get(row.handler)) and not handler.rivals:
                check_args(handler.schema, json.loads(str(how.args_after(row.args))), row.handler)
        except UsageError as error:
            misfits[row] = refusal("misfit", error=str(error))
    return misfits


def _where(key: RunKey, place: str | None) -> Refusal:
    """The refusal of a named run that is not dead. `place` is its state or outcome."""
    if place in LISTED_STATES:
        return refusal("live", state=place, run=f"{short(key.job_id)}@{key.scheduled_for}")
    return refusal("ended", outcome=place) if place else refusal("no_run")
