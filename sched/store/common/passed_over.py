"""Finds the redrives that would run a child whose parent may no longer want it.

A parent with tasks or threads can go on while a call is open, as after a failed `gather` or a lost race. Its later steps may have
undone the child's work, or may be unrelated to it. The same holds for the `on_dead` jobs of both, and for what the parent will do
after a wait that has become due. The store looks the same in both cases, and either guess can spoil a saga. So Rota redrives
neither the child nor the parent, until a user ends the child or says that it is `still_wanted`.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any

from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import RunKey
from rota.sched.model.refusals import Refusal, refusal
from rota.sched.model.step_redrives import steps_past
from rota.sched.store.common.children import rows_of
from rota.sched.store.common.dead_children import row_of
from rota.sched.store.common.needs.graph import above, left_of, unfinished_below
from rota.sched.store.optional import Children, lacks

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from rota.sched.model.children import ChildCall
    from rota.sched.model.steps import Step
    from rota.sched.store.transaction import Steps
    from rota.sched.store.views import Row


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
        if why := (yield from _doubt(store, call, runs.get(call.run, ()))):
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
        repeats = any(row.call_id == call.id and row.step_name in runs[call.run] for row in rows)
        below = [] if repeats else sorted((yield from unfinished_below(store, call.id)))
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


def _doubt(store: Any, call: ChildCall, repeats: Collection[str]) -> Steps[Refusal | None]:
    """Describes a call that has dead jobs, if its parent has left it or may have. The redrive deletes the rows in `repeats`."""
    below = yield from rows_of(store, "dead", sorted((yield from unfinished_below(store, call.id))))
    if not below:
        return None
    run, rows = (yield from row_of(store, call.run)), (yield from store.steps_of(call.run))
    row = next((row for row in rows if row.call_id == call.id), None)
    if run and row and call.open:
        why = yield from _passed(store, call, run, rows, repeats)
        if not why and (handler := (yield from own_on_dead(store, below))):
            why = refusal("reported_child", call=call.name, handler=handler)  # also of a job that others share
            return _doubted(call, why, sorted(each["job_id"] for each in below))
    else:  # `dead_children.py` decides on a call that has failed for good
        why = None if row and row.error else refusal("left_call", call=call.name)
    if not (why and (own := (yield from left_of(store, call.id)))):
        return None
    dead = sorted(job for job, state in own.items() if state == "dead") or sorted(own)  # or blocked by a shared job
    return _doubted(call, why, dead)


def _doubted(call: ChildCall, why: Refusal, dead: Sequence[str]) -> Refusal:
    return refusal("doubted_call", parent=call.run.job_id, why=why.text, number=len(dead), jobs=" ".join(dead[:FEW]))


def _passed(
    store: Any, call: ChildCall, run: Row, rows: Sequence[Step], repeats: Collection[str]
) -> Steps[Refusal | None]:
    """Says what may have undone the work of an open call, or may do that as soon as its parent resumes."""
    row = next(row for row in rows if row.call_id == call.id)
    # The steps that may have undone the call stop counting only if the redrive repeats the call, too.
    deleted = repeats if row.step_name in repeats else ()
    kept = {each.step_name for each in rows} - {*deleted}
    if past := [step for step in steps_past(row, rows, run["errors"]) if step.step_name in kept]:
        return refusal("passed_call", call=call.name, steps=_names(past))
    if waits := [row for row in rows if row.step_name in kept and row.until and not (row.ended_at or row.call_id)]:
        now, sent = rfc3339((yield from store.clock())), dict((yield from store.first_signals(call.run)))
        if over := [wait for wait in waits if str(wait.until) <= now or sent.keys() & (wait.signals or ())]:
            return refusal("overtaken_call", call=call.name, steps=_names(over))
    if run["state"] == "dead" and (handler := (yield from own_on_dead(store, [run]))):
        return refusal("reported_call", call=call.name, handler=handler)
    return None


def own_on_dead(store: Any, runs: Sequence[Row]) -> Steps[str | None]:
    """An `on_dead` of these runs' own handlers, which may clean up. That of a whole app knows too little of a job to undo it."""
    known = yield from store.known_handlers(sorted({run["handler"] for run in runs}))
    own = (each.options.get("on_dead", {}).get("own") for each in known.values())
    return next((str(each["handler"]) for each in own if each), None)


def _names(steps: Sequence[Step]) -> str:
    return ", ".join([*dict.fromkeys(repr(step.name) for step in steps)][:FEW])
