"""Decides which stored steps a redrive from a step deletes, and whether that discards finished work. Pure."""

import json
import math
from collections.abc import Collection, Iterator, Sequence
from typing import Any

from rota.sched.model.steps import Step, in_outcome_order


def repeated(steps: Collection[Step], name: str) -> list[str]:
    """The rows that a redrive from a step deletes: its own, those that began after its outcome, and those of its race."""
    rows = [step for step in steps if name in {step.step_name, step.call_of}]
    if first := _first_outcome(steps, name):
        later = (step for step in steps if step.after_outcome is None or step.after_outcome >= first.seen_at)
        latest = _latest_number(first)
        rows += [step for step in later if step.number > latest]
        rows += _timed_out_with(steps, first) if first.is_cancelled else _losers(steps, rows)
    # A timeout around work outside the steps may have led to the step. The redrive decides that anew.
    causes = [step for step in steps if rows and (timer := _timer(step)).get("then") == name and "alone" in timer]
    deadlines = [step for step in steps if rows and step.is_timer and step.until]
    return sorted({step.step_name for step in (*rows, *causes, *deadlines)})


def resumed(steps: Collection[Step], name: str | None) -> Step | None:
    """The row that replaces those of a repeated step, if that has a checkpoint and no result. A crash would have left the same."""
    rows = sorted((step for step in steps if step.name == name and not step.is_note), key=lambda row: row.number)
    checkpoints = [row.checkpoint for row in rows if row.checkpoint]
    if not checkpoints or not all(row.call_of for row in rows):
        return None
    failure: dict[str, Any] = dict.fromkeys(("ended_at", "result", "until", "outcome_number", "error", "attempts"))
    return rows[0]._replace(checkpoint=checkpoints[-1], waits_for=None, **failure)


def has_work(row: Step) -> bool:
    """Whether a row has a result, a signal, a checkpoint or children, or was cancelled midway. Errors and timeouts are no work."""
    if row.is_timer or row.is_note:
        return False
    finished = row.ended_at and not row.call_of and (not row.has_wait or row.signal_name)
    return bool(finished or row.call_id or row.checkpoint or row.is_cancelled)


def steps_past(call: Step, steps: Collection[Step], errors: Sequence[Any] | None) -> list[Step]:
    """The steps with which a handler may have gone on without an open call. `errors` are those of its run.

    These are all that began after the call. Only those that other tasks began together with it, as in one `gather`, do not count,
    unless the run has last failed of anything but an open call. They may then be an undoing after an error outside the steps.
    An open wait always counts, because it may win a race against the call as soon as the run resumes.
    """
    began, open_calls = call.after_outcome or 0, [step.name for step in steps if step.call_id and not step.ended_at]
    later = [
        step for step in steps if not step.is_timer and (step.after_outcome or 0, step.number) > (began, call.number)
    ]
    if all(isinstance(last, dict) and last.get("step") in open_calls for last in (errors or [])[-1:]):
        later = [step for step in later if (step.after_outcome or 0) > began]
    return later + [step for step in steps if step.has_wait and not (step.ended_at or step.step_name[0] == " ")]


def _first_outcome(steps: Collection[Step], name: str) -> Step | None:
    own = (step for step in steps if step.ended_at and name in {step.step_name, step.call_of})
    return min(own, key=lambda step: step.number, default=None)


def _latest_number(step: Step) -> int:
    """A step's number. A cancel has no outcome number of its own, so it gets the latest number that any row had."""
    return max(step.number, json.loads(str(step.result)).get("after", [0])[0] if step.is_cancelled else 0)


def _timer(step: Step) -> dict[str, Any]:
    """The fields of a timer's row (`Firing`). Giving up on a thread counts as a deadline."""
    fields = json.loads(str(step.result)) if step.is_timer else {}
    return fields if isinstance(fields, dict) else {"deadline": True}


def _timers_before(steps: Collection[Step], cancelled: Step) -> Iterator[Step]:
    """The timers that have fired between the latest outcome and a cancel, while its call was in progress."""
    latest = _latest_number(cancelled)
    for step in (
        step
        for step in steps
        if step.is_timer and step.outcome_number == cancelled.outcome_number and step.number <= latest
    ):
        if step.number > cancelled.number or cancelled.call_of in _timer(step).get("running", ()):
            yield step


def _timed_out_with(steps: Collection[Step], first: Step) -> list[Step]:
    """The timers that may have cancelled a call, and the other calls that they have cancelled."""
    own = [step for step in _timers_before(steps, first) if _may_cover(_timer(step), str(first.call_of))]
    others = (
        step for step in steps if step.is_timer and step.outcome_number == first.outcome_number and step not in own
    )
    foreign = {name for step in others for name in _timer(step).get("running", ())}
    inside = {name for step in own for name in _timer(step).get("running", ())}
    together = {step.call_of for step in _cancelled_with(steps, first)} - foreign  # as by a task group
    cancelled = (step for step in steps if step.is_cancelled and step.outcome_number == first.outcome_number)
    return [*own, *(step for step in cancelled if step.call_of in inside or step.call_of in together)]


def _may_cover(timer: dict[str, Any], name: str) -> bool:
    running = timer.get("running", ())
    return name in running or not running or len(running) < timer["total"]


def _cancelled_with(steps: Collection[Step], first: Step) -> list[Step]:
    """The cancelled calls after which the handler has gone on with the same call as after `first`."""
    cancelled = [
        step
        for step in steps
        if first.is_cancelled and step.is_cancelled and step.outcome_number == first.outcome_number
    ]
    thens = {step.step_name: json.loads(str(step.result)).get("then") for step in cancelled}
    return [step for step in cancelled if thens[step.step_name] == thens[first.step_name]]


def _losers(steps: Collection[Step], deleted: Collection[Step]) -> list[Step]:
    """The calls that the handler has cancelled right after a deleted outcome, and not after a timer."""
    won = {step.seen_at for step in in_outcome_order(deleted) if not step.is_timer}
    fired = {step.outcome_number: step.number for step in sorted(steps, key=lambda step: -step.number) if step.is_timer}
    cancelled = (step for step in steps if step.is_cancelled and step.seen_at in won)
    return [step for step in cancelled if _latest_number(step) < fired.get(step.outcome_number, math.inf)]
