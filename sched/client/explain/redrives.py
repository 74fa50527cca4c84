"""Finds the redrive that is safe for a dead run and can help it, from the state of its children at all depths."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rota.sched.base.ids import RunKey
from rota.sched.client.explain.ended import PLAIN, final_step, has_acted, redrive_of
from rota.sched.model.children import outcomes_of
from rota.sched.model.needs import OPEN
from rota.sched.model.step_redrives import repeated, steps_past
from rota.sched.store.common.children import rows_of
from rota.sched.store.common.passed_over import own_on_dead
from rota.sched.store.common.redrive_rules import with_refusals
from rota.sched.store.optional import Children, KeptSteps, lacks

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.model.steps import Step
    from rota.sched.store.transaction import Steps
    from rota.sched.store.views import Row

DEEPEST = 100
"""A run gets no redrive offered if it has more levels of dead children."""


def with_redrives(store: Any, runs: Sequence[Row], depth: int = 0) -> Steps[list[Row]]:
    """Adds `refusal`, `on_dead` and `old_steps` to dead runs, and `redrive` (see `redrive_of`) to those that have called children."""
    found = (yield from with_refusals(store, runs)) if runs else []
    calls = [] if lacks(store, Children) else (yield from store.calls_of(sorted({run["job_id"] for run in runs})))
    parents = {call.run for call in calls}
    for run in found:
        run["on_dead"] = None if depth else (yield from own_on_dead(store, [run]))
        key = RunKey(run["job_id"], run["scheduled_for"])
        rows = [] if lacks(store, KeptSteps) or (depth and key not in parents) else (yield from store.steps_of(key))
        run["old_steps"] = _is_of_0_5(rows)
        if key in parents and not (run["refusal"] or has_acted(run)):
            run["redrive"] = yield from _redrive(store, run, rows, depth)
    return found


def _is_of_0_5(rows: Sequence[Step]) -> bool:
    """Whether version 0.5 has stored a run's latest step. It stored no turns, and noted no effects outside the steps."""
    latest = max((row for row in rows if not row.is_timer), key=lambda row: row.number, default=None)
    return latest is not None and latest.after_turn is None


def _redrive(store: Any, run: Row, rows: Sequence[Step], depth: int) -> Steps[str | None]:
    """Repeats the only step that would fail again, unless that repeats a child which has begun."""
    calls, latest = [row for row in rows if row.call_id], max((row.after_turn or 0 for row in rows), default=0)
    final = {final_step(run)} - {None, *(row.call_of for row in calls if not row.ended_at)}
    for row in calls:
        if not row.ended_at:
            if not (yield from _can_succeed(store, row, depth)):
                if steps_past(row, rows, run["errors"]):  # these may have undone it, so it must not be repeated
                    return None
                final.add(row.call_of)
        elif not row.call_of and row.seen_at > latest and _has_returned_error(row):  # and no step has followed
            final.add(row.step_name)
    if len(final) != 1:
        return None if final else PLAIN
    again = repeated(rows, step := str(final.pop()))
    for row in calls:
        if row.step_name in again and not (yield from _is_untouched(store, row)):
            return None
    return step


def _has_returned_error(call: Step) -> bool:
    return any(each.state != "succeeded" or each.reason for each in outcomes_of(str(call.result)))


def _can_succeed(store: Any, call: Step, depth: int) -> Steps[bool]:
    """Whether each child of a call has succeeded, is live, or needs only a plain redrive."""
    states = yield from store.member_states(call.call_id, 2**30)
    if states.keys() - {"succeeded", "dead", *OPEN} or depth > DEEPEST:
        return False
    _, ids = states.get("dead", (0, []))
    dead = yield from with_redrives(store, (yield from rows_of(store, "dead", ids)), depth + 1)
    return {run["job_id"] for run in dead if redrive_of(run) == PLAIN} == {*ids}


def _is_untouched(store: Any, call: Step) -> Steps[bool]:
    """Whether all children of a call have ended before they began, and the call is neither `tied` nor `timed_out`."""
    states = yield from store.member_states(call.call_id, 2**30)
    if call.tied or call.timed_out or states.keys() - {"cancelled", "expired"}:
        return False
    ids = [job_id for _, some in states.values() for job_id in some]
    ended = yield from rows_of(store, "history", ids)
    return {run["job_id"] for run in ended if not (run["begun_at"] or run["errors"])} == {*ids}
