"""Finds the redrives that would run a child of which Rota cannot know whether its parent still wants it.

An async parent can go on while a call is open, as after a failed `gather` or a lost race. Its later steps may have undone the
child's work, or may be unrelated to it. The stored steps look the same in both cases, and either guess can spoil a saga. So Rota
redrives neither the child nor the parent, until a user ends the child or says that it is `still_wanted`.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any

from rota.sched.base.ids import RunKey
from rota.sched.model.refusals import Refusal, refusal
from rota.sched.model.step_redrives import steps_past
from rota.sched.store.common.children import rows_of
from rota.sched.store.common.dead_children import row_of
from rota.sched.store.common.needs.graph import above, left_of, unfinished_below
from rota.sched.store.optional import Children, lacks

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from rota.sched.model.children import ChildCall
    from rota.sched.store.transaction import Steps


FEW = 10
"""A refusal names this many calls, and this many steps and jobs for each."""


def passed_over(store: Any, runs: Mapping[RunKey, Collection[str]]) -> Steps[dict[RunKey, Refusal]]:
    """Refuses the runs above and below such calls, if these have dead jobs. `runs` has the rows that each run repeats.

    A refusal counts every call that `still_wanted` would release, because the user answers for all of them at once.
    """
    if not runs or lacks(store, Children):
        return {}
    doubts, parents = defaultdict[RunKey, list[str]](list), (yield from _calls_below(store, runs))
    for call in sorted({*parents, *(yield from _calls_above(store, {key.job_id for key in runs}))}):
        if why := (yield from _doubt(store, call)):
            below = yield from unfinished_below(store, call.id)
            for key in {*parents.get(call, ()), *(key for key in runs if key.job_id in below)}:
                doubts[key].append(why.text)
    return {key: refusal("passed_over", number=len(own), calls="; ".join(own[:FEW])) for key, own in doubts.items()}


def _calls_below(store: Any, runs: Mapping[RunKey, Collection[str]]) -> Steps[dict[ChildCall, list[RunKey]]]:
    """The open calls at all depths for which these runs would wait, each with those runs."""
    found = defaultdict(list)
    for call in (yield from store.calls_of(sorted({key.job_id for key in runs}))):
        if not (call.open and call.run in runs):
            continue
        rows = (yield from store.steps_of(call.run)) if runs[call.run] else ()
        if not any(row.call_id == call.id and row.step_name in runs[call.run] for row in rows):
            below = sorted((yield from unfinished_below(store, call.id)))
            for each in (call, *((yield from store.calls_of(below)) if below else ())):
                found[each].append(call.run)
    return {call: keys for call, keys in found.items() if call.open}


def _calls_above(store: Any, ids: set[str]) -> Steps[set[ChildCall]]:
    """The calls at all depths above these jobs. The child of a cancelled call runs on, so closed calls count, too."""
    found: set[ChildCall] = set()
    while waiters := sorted({edge.waiter for edge in (yield from above(store, ids))}):
        calls = {*(yield from store.callers(waiters))} - found
        found, ids = found | calls, {call.run.job_id for call in calls}
    return found


def _doubt(store: Any, call: ChildCall) -> Steps[Refusal | None]:
    """Describes a call that has dead jobs, if its parent has passed or left it."""
    run, rows = (yield from row_of(store, call.run)), (yield from store.steps_of(call.run))
    row = next((row for row in rows if row.call_id == call.id), None)
    awaited = run and row and call.open
    past = steps_past(row, rows, run["errors"]) if run and row and awaited else []
    if not past and (awaited or (row and row.error)):  # `dead_children.py` decides on a call that has failed for good
        return None
    own = yield from left_of(store, call.id)
    if not (own and (yield from rows_of(store, "dead", sorted((yield from unfinished_below(store, call.id)))))):
        return None
    dead = sorted(job for job, state in own.items() if state == "dead") or sorted(own)  # or blocked by a shared job
    parent, name, number, jobs = call.run.job_id, call.name, len(dead), " ".join(dead[:FEW])
    if steps := ", ".join(repr(step.name) for step in past[:FEW]):
        return refusal("passed_call", parent=parent, call=name, steps=steps, number=number, jobs=jobs)
    return refusal("left_call", parent=parent, call=name, number=number, jobs=jobs)
