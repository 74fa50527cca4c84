"""Finds the redrive that is safe for a dead run and can help it, from the state of its children at all depths."""

from collections.abc import Sequence

from rota.sched.base.ids import RunKey
from rota.sched.client.explain.ended import PLAIN, final_step, redrive_of
from rota.sched.model.children import outcomes_of
from rota.sched.model.needs import OPEN
from rota.sched.store.common.children import rows_of
from rota.sched.store.common.find_job import add_recovered
from rota.sched.store.common.redrive_rules import with_refusals
lazy from rota.sched.model.steps import Step
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries
lazy from rota.sched.store.views import Row

DEEPEST = 100
"""A run gets no redrive offered if it has more levels of dead children."""


def with_redrives(store: Store, runs: Sequence[Row], depth: int = 0) -> Queries[list[Row]]:
    """Adds `redrive` (see `redrive_of`), the `refusal` of that redrive, and `old_steps` to dead runs."""
    found = (yield from with_refusals(store, runs)) if runs else []
    if not depth:
        yield from add_recovered(store, found)
    calls = yield from store.calls_of(sorted({run["job_id"] for run in runs}))
    parents = {call.run for call in calls}
    for run in found:
        key = RunKey(run["job_id"], run["scheduled_for"])
        rows = [] if depth and key not in parents else (yield from store.steps_of(key))
        run["old_steps"] = _is_of_0_5(rows)
        if not run["refusal"]:
            run["redrive"] = yield from _redrive(store, run, rows, depth)
        if step := run.get("redrive"):
            run.update(*(yield from with_refusals(store, [run], step)))
    return found


def _is_of_0_5(rows: Sequence[Step]) -> bool:
    """Whether 0.5 has stored a run's latest step. It stored no outcome numbers, and noted no effects outside steps."""
    latest = max((row for row in rows if not row.is_timer), key=lambda row: row.number, default=None)
    return latest is not None and latest.after_outcome is None


def _redrive(store: Store, run: Row, rows: Sequence[Step], depth: int) -> Queries[str | None]:
    """The step that would fail again, PLAIN if there is none, or None if that is a call of children."""
    calls, latest = [row for row in rows if row.call_id], max((row.after_outcome or 0 for row in rows), default=0)
    for row in calls:
        if not row.ended_at:
            if not (yield from _can_succeed(store, row, depth)):
                return None
        elif not row.call_of and row.seen_at > latest and _has_returned_error(row):  # and no step has followed
            return None
    step = final_step(run)
    return step if step and step not in {row.call_of for row in calls if not row.ended_at} else PLAIN


def _has_returned_error(call: Step) -> bool:
    return any(each.state != "succeeded" or each.reason for each in outcomes_of(str(call.result)))


def _can_succeed(store: Store, call: Step, depth: int) -> Queries[bool]:
    """Whether each child of a call has succeeded, is live, or needs only a plain redrive."""
    states = yield from store.member_states(str(call.call_id), 2**30)
    if states.keys() - {"succeeded", "dead", *OPEN} or depth > DEEPEST:
        return False
    _, ids = states.get("dead", (0, []))
    dead = yield from with_redrives(store, (yield from rows_of(store, "dead", ids)), depth + 1)
    return {run["job_id"] for run in dead if redrive_of(run) == PLAIN} == {*ids}
