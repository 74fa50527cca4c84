"""Finds the redrives that may do work twice, or do work that was undone. Rota refuses these unless they are `still_wanted`.

The store cannot tell a refund from any other step. So it does not guess: it names what the redrive would forget or follow.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

from rota.sched.base.ids import RunKey
from rota.sched.base.storable import loads
from rota.sched.model.children import ChildCall
from rota.sched.model.refusals import Refusal, refusal
from rota.sched.model.step_redrives import has_work, repeated, resumed, steps_past
from rota.sched.store.common.children import rows_of
from rota.sched.store.common.dead_children import row_of
from rota.sched.store.common.needs.graph import above, left_of, unfinished_below
lazy from rota.sched.model.dead import DeadRow, Redrive
lazy from rota.sched.model.steps import Step
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

FEW = 10
"""A refusal names this many risks, and this many steps or jobs for each."""


def risky(store: Store, runs: Sequence[DeadRow], how: Redrive) -> Queries[dict[RunKey, Refusal]]:
    """The refusals of these runs. Each counts all risks of its run, because `still_wanted` accepts them all at once."""
    risks, on_dead = (
        defaultdict[RunKey, list[Refusal]](list),
        (yield from _on_dead(store, (run.handler for run in runs))),
    )
    for run in runs:
        risks[run.key] += [refusal("after_on_dead", handler=on_dead[run.handler])] if run.handler in on_dead else []
        risks[run.key] += [refusal("acted_outside")] if run.acted_outside else []
        risks[run.key] += (yield from _of_changes(store, run, how)) if how.changes_runs else []
    for call, keys in (yield from _calls_around(store, {*risks})).items():
        for key, risk in (yield from _of_call(store, call, keys)):
            risks[key].append(risk)
    texts = {key: [*dict.fromkeys(risk.text for risk in own)] for key, own in risks.items() if own}
    return {key: refusal("risky", risks=_listed(own, "; it would also ")) for key, own in texts.items()}


def _of_changes(store: Store, run: DeadRow, how: Redrive) -> Queries[list[Refusal]]:
    """What a redrive from a step would forget, and what new arguments would meet."""
    rows = yield from store.steps_of(run.key)
    names = {*repeated(rows, how.from_step)} if how.from_step else set()
    kept = [row for row in rows if row.step_name not in names]
    gone = [row for row in rows if row.step_name in names]
    if unfinished := resumed(gone, how.from_step):
        kept.append(unfinished)
        gone = [row._replace(checkpoint=None) if row.name == unfinished.name else row for row in gone]
    risks = [refusal("forgets", steps=steps)] if (steps := _named(filter(has_work, gone))) else []
    if (args := how.args_after(run.args)) and loads(args) != loads(run.args):
        steps = _named(row for row in kept if has_work(row) or (row.ended_at and row.error))
        risks += [refusal("mixes_steps", steps=steps)] if steps else []
        risks += [refusal("mixes_checkpoint")] if run.has_checkpoint else []
    return risks


def _calls_around(store: Store, runs: set[RunKey]) -> Queries[dict[ChildCall, set[RunKey]]]:
    """The calls below and above runs, at all depths, each with its runs. The child of a closed call can run on, so that counts."""
    found, ids = defaultdict[ChildCall, set[RunKey]](set), {key.job_id for key in runs}
    for call in (yield from store.calls_of(sorted(ids))):
        if call.open and call.run in runs:
            below = yield from store.calls_of(sorted((yield from unfinished_below(store, call.id))))
            for each in (call, *(each for each in below if each.open)):
                found[each].add(call.run)
    seen: set[ChildCall] = set()
    while waiters := sorted({edge.waiter for edge in (yield from above(store, ids))}):
        calls = {*(yield from store.callers(waiters))} - seen
        seen, ids = seen | calls, {call.run.job_id for call in calls}
    for call in seen:
        jobs = yield from unfinished_below(store, call.id)
        found[call] |= {key for key in runs if key.job_id in jobs}
    return dict(sorted(found.items()))


def _of_call(store: Store, call: ChildCall, keys: Collection[RunKey]) -> Queries[list[tuple[RunKey, Refusal]]]:
    """The risks of running the dead jobs below a call, for each run that is above or below it."""
    dead = yield from rows_of(store, "dead", sorted((yield from unfinished_below(store, call.id))))
    if not dead:
        return []
    parent, rows = (yield from row_of(store, call.run)), (yield from store.steps_of(call.run))
    row, risks = next((row for row in rows if row.call_id == call.id), None), []
    if parent and row and call.open:
        died = [*dead, parent] if parent["state"] == "dead" else dead
        on_dead = yield from _on_dead(store, (run["handler"] for run in died))
        risks = [refusal("after_on_dead", handler=handler) for handler in on_dead.values()]
        left = bool(steps_past(row, rows, parent["errors"]))
    else:  # `dead_children.py` decides on a call that has failed for good
        left = not (row and row.error)
    if left and (yield from left_of(store, call.id)):
        jobs = _listed(sorted(run["job_id"] for run in dead))
        risks.append(refusal("left_call", jobs=jobs, parent=call.run.job_id, call=call.name))
    return [(key, risk) for key in keys for risk in risks]


def _on_dead(store: Store, handlers: Iterable[str]) -> Queries[dict[str, str]]:
    """The `on_dead` of each handler that has its own. That of a whole app knows too little of a job to undo it."""
    known = yield from store.known_handlers(sorted({*handlers}))
    own = {name: each.options.get("on_dead", {}).get("own") for name, each in sorted(known.items())}
    return {name: each["handler"] for name, each in own.items() if each}


def _named(steps: Iterable[Step]) -> str:
    return _listed([*dict.fromkeys(repr(step.name) for step in sorted(steps, key=lambda step: step.number))])


def _listed(items: Sequence[str], separator: str = ", ") -> str:
    return separator.join(items[:FEW]) + (f" (and {len(items) - FEW} more)" if len(items) > FEW else "")
