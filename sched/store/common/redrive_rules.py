"""Decides which runs of a batch a redrive or a discard takes, and why the others stay dead (`redrive.py`)."""

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime

from rota.sched.base.errors import Refused, UsageError
from rota.sched.base.ids import RunKey
from rota.sched.handlers.signature import check_args
from rota.sched.model.attempts import has_acted_outside, has_failed_after_commit
from rota.sched.model.dead import PORTION, DeadFilter, DeadResult, DeadRow, Earlier, FormerKeys, Redrive
from rota.sched.model.refusals import Refusal, refusal
from rota.sched.model.states import STATES
from rota.sched.model.step_redrives import repeated
from rota.sched.store.common.dead_children import callers_above, unfit_for_redrive
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.order import is_ahead
from rota.sched.store.common.redrive_risks import risky
from rota.sched.store.views import Filter, Row
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def choose(
    store: Store, rows: Sequence[DeadRow], which: DeadFilter, how: Redrive | None, batch: DeadResult
) -> Queries[tuple[dict[RunKey, list[str]], list[RunKey]]]:
    """Puts rows into `batch.runs` up to the limit, or into `batch.left`. A refused run leaves its place to the next one.

    Returns the steps that each run repeats, and the runs beyond the limit. `how` is None for a discard.
    """
    if how and how.changes_runs:
        yield from _leave_to_parents(store, [row.key for row in rows], which, batch)
    yield from _judge(store, [row for row in rows if row.key not in batch.left], which, how, batch)
    others, batch.runs, fit, repeats = batch.runs, [], list[RunKey](), dict[RunKey, list[str]]()
    while others and (room := which.limit - len(batch)) > 0:
        batch.runs, others = others[:room], others[room:]
        if how:
            yield from _leave_unfit(store, batch, how, named=bool(which.keys or which.job) and not which.members)
            repeats |= (yield from _steps_to_repeat(store, batch, how)) if how.from_step else {}
            yield from _leave_risky(store, rows, batch, how)
        batch.runs = fit = fit + batch.runs  # a later run can take the key from an earlier one
        if how and (ids := sorted({key.job_id for key in fit})):
            yield from _one_of_each_key(store, batch, (yield from store.lock_former_keys(ids)), which.earlier)
    return repeats, others


def with_refusals(store: Store, runs: Sequence[Row], from_step: str | None = None) -> Queries[list[Row]]:
    """Adds `refusal` and `refusal_kind` to each dead run: why a redrive, plain or `from_step`, would fail now, or None.

    Code that offers users a redrive calls this first.

    It applies the same rules as a real redrive (`choose`), but locks and writes nothing, so the right to read is enough.
    """
    ids, batch, which = sorted({run["job_id"] for run in runs}), DeadResult(), DeadFilter()
    live = {_key(run) for run in (yield from store.rows("run", Filter(jobs=ids, limit=None)))}
    rows = []
    for run in runs:
        key, died_at = _key(run), datetime.fromisoformat(run["died_at"])
        took_effect, acted = has_failed_after_commit(run["errors"]), has_acted_outside(run["errors"])
        rows.append(DeadRow(*key, died_at, run["handler"], True, 0, key in live, took_effect, acted_outside=acted))
    how = Redrive("", from_step=from_step)
    yield from _judge(store, rows, which, how, batch)
    yield from _leave_unfit(store, batch, how)
    yield from _leave_risky(store, rows, batch, how)
    lost = yield from store.key_holders(ids)
    for key in batch.runs:
        yield from _one_of_each_key(store, replace(batch, runs=[key]), lost, which.earlier)
    return [run | {"refusal": batch.left.get(_key(run)), "refusal_kind": batch.kinds.get(_key(run))} for run in runs]


def _key(run: Row) -> RunKey:
    return RunKey(run["job_id"], run["scheduled_for"])


def leave(batch: DeadResult, keys: Sequence[RunKey], why: Refusal) -> None:
    """Moves runs to `batch.left`."""
    batch.left |= dict.fromkeys(keys, why.text)
    batch.kinds |= dict.fromkeys(keys, why.kind)
    batch.runs = [key for key in batch.runs if key not in batch.left]


def not_dead(key: RunKey, state: str | None) -> Refusal:
    """The refusal of a named run that is not dead. `state` is its state or outcome."""
    if state in STATES:
        return refusal("live", state=state, run=f"{key.job_id}@{key.scheduled_for}")
    return refusal("ended", outcome=state) if state else refusal("no_run")


def _judge(
    store: Store, rows: Sequence[DeadRow], which: DeadFilter, how: Redrive | None, batch: DeadResult
) -> Queries[None]:
    """Applies the rules that concern only the run and its job. A discard also takes a run whose tick is live or has taken effect."""
    misfits = (yield from _misfits(store, rows, how)) if how else {}
    replaced = (yield from store.replacements({row.job_id for row in rows})) if rows and how else {}
    for row in rows:
        if which.max_redrives is not None and row.redrives >= which.max_redrives:
            leave(batch, [row.key], refusal("spared"))
        elif how and how.first and row.redrives and row.died_at > how.first:
            leave(batch, [row.key], refusal("died_again"))
        elif row.job_id in replaced:
            leave(batch, [row.key], refusal("replaced", job=replaced[row.job_id]))
        elif row in misfits:
            leave(batch, [row.key], misfits[row])
            batch.misfits.add(misfits[row].text)
        elif how and (row.revived or row.failed_after_commit):
            leave(batch, [row.key], refusal("alive" if row.revived else "took_effect"))
    batch.runs = [row.key for row in rows if row.key not in batch.left]


def _misfits(store: Store, rows: Sequence[DeadRow], how: Redrive) -> Queries[dict[DeadRow, Refusal]]:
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


def _leave_to_parents(store: Store, runs: Sequence[RunKey], which: DeadFilter, batch: DeadResult) -> Queries[None]:
    """With new arguments or from a step, only its parent may redrive a job if the request selects both, in any batches.

    On its own, the job could get other arguments than its call has, or run just before its parent calls it anew. The client
    takes the refusal back once the parent has taken the job along.
    """
    above = yield from callers_above(store, {key.job_id for key in runs})
    selected = set()
    for parent in {parent for parents in above.values() for parent in parents}:
        if parent in runs or parent in which.earlier or (yield from comes_later(store, parent, which)):
            selected.add(parent)
    children = {key: max(parents) for key in runs if (parents := above.get(key.job_id, set()) & selected)}
    given_up = yield from unfit_for_redrive(store, children)
    for key, parent in children.items():
        leave(batch, [key], given_up.get(key) or refusal("with_parent", parent=parent.job_id))


def comes_later(store: Store, run: RunKey, which: DeadFilter) -> Queries[bool]:
    """Whether a later batch selects a run."""
    for name in (key.job_id for key in which.keys if key.scheduled_for == run.scheduled_for):
        with suppress(Refused):
            if (yield from find_job(store, name, which.sender, tenant=which.tenant)) == run.job_id:
                return bool((yield from store.named_dead([run], which)))
    if which.keys or which.job is not None:
        return False
    rows = yield from store.next_dead(replace(which, job=run.job_id, after=None, portion=PORTION))
    return any(row.matches and row.key == run for row in rows)


def _leave_unfit(store: Store, batch: DeadResult, how: Redrive, *, named: bool = False) -> Queries[None]:
    """Only a user who names a run can want it after its parent has gone on. A filter would take all such runs."""
    for key, why in (yield from unfit_for_redrive(store, set(batch.runs))).items():
        if not (named and how.still_wanted and why.kind == "left_half_done"):
            leave(batch, [key], why)


def _leave_risky(store: Store, rows: Sequence[DeadRow], batch: DeadResult, how: Redrive) -> Queries[None]:
    if (chosen := {*batch.runs}) and not how.still_wanted:
        for key, why in (yield from risky(store, [row for row in rows if row.key in chosen], how)).items():
            leave(batch, [key], why)


def _steps_to_repeat(store: Store, batch: DeadResult, how: Redrive) -> Queries[dict[RunKey, list[str]]]:
    """The steps that a redrive from a step repeats in each run. Moves the runs without that step to `batch.left`."""
    found, name = {}, str(how.from_step)
    for key in batch.runs:
        found[key] = repeated((yield from store.steps_of(key)), name)
    leave(batch, [key for key, names in found.items() if not names], refusal("no_step", step=name))
    return found


def _one_of_each_key(store: Store, batch: DeadResult, lost: FormerKeys, earlier: Earlier) -> Queries[None]:
    """Moves a run to `batch.left` if another job has its job key, and is live or is being redriven.

    Sets `batch.keys_back`.
    """
    ids = {key.job_id for key in batch.runs}
    lost = {holder: (its_key, job) for job, (its_key, holder) in earlier.keys_back.items() if holder in ids} | lost
    for job_id, (_, holder) in list(lost.items()):
        if job_id in ids and holder and (yield from is_ahead(store, job_id, holder)):
            del lost[job_id]  # their order key keeps the two apart
    going: dict[object, str | None] = {its_key: job for job, (its_key, _) in earlier.keys_back.items()}
    for key in [key for key in batch.runs if key.job_id in lost]:
        its_key, holder = lost[key.job_id]
        if its_key not in going:
            busy = holder is not None and (
                holder in ids or holder in earlier.jobs or (yield from store.has_future(holder))
            )
            going[its_key] = holder if busy else key.job_id
        if going[its_key] != key.job_id:
            leave(batch, [key], refusal("key_taken", job=going[its_key]))
    batch.keys_back = {key.job_id: lost[key.job_id] for key in batch.runs if key.job_id in lost}
