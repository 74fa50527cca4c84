"""Describes steps and signals, for `rota show` and the page of a job.

Calls of `ctx.sleep` and `ctx.wait_for` are stored as steps, too.
"""

from collections.abc import Iterator, Sequence

from rota.cli.render.output import brief, by_state, duration, when
from rota.sched.base.durations import count_text, seconds_between, size_text
from rota.sched.client.explain.findings import is_sleep
from rota.sched.model.steps import CANCELLED, EARLIER, SHOWN_BYTES
lazy from rota.sched.store.views import JobView, Row


def steps_of(view: JobView, run: Row) -> list[Row]:
    """The steps of one run in their order. `over` says whether the run has ended or died."""
    own = [step | {"over": "state" not in run} for step in view.steps if step["scheduled_for"] == run["scheduled_for"]]
    own.sort(key=lambda step: step["number"])
    match run["errors"]:  # a step that has timed out has no row
        case [*_, {"step": name, "type": kind, "message": text, "at": at}] if all(s["step_name"] != name for s in own):
            row = {"step_name": name, "begun_at": at, "error": f"{kind}: {text}", "unstored": True}
            own.append(dict.fromkeys(("ended_at", "signals", "attempts")) | row)
    return own


def end_of(run: Row) -> str | None:
    """The time at which a run has ended or died. None for a live run."""
    return run.get("ended_at") or run.get("died_at")


def whole_duration(run: Row) -> float | None:
    """The seconds from a run's scheduled time to its end, if it has slept or was redriven. Otherwise None."""
    end, longer = end_of(run), run.get("lineage") or any(map(is_sleep, run["errors"] or []))
    return max(0.0, seconds_between(run["scheduled_for"], end)) if end and longer and not run.get("backfill") else None


def step_took(step: Row) -> str:
    """The duration of a step or wait. Empty unless it has a result."""
    ended = step["ended_at"] and not step["error"]
    return duration(max(0.0, seconds_between(step["begun_at"], step["ended_at"]))) if ended else ""


def step_text(step: Row, most: int = 200) -> str:  # noqa: PLR0911 - one for each kind
    """Says what a step has returned or raised, what a wait waits for, or how it has ended."""
    if step["error"]:
        times = f" {count_text(step['attempts'], 'time')}" if step["attempts"] else ""
        acted = "; its handler has acted on that, so each resume raises it again" if step["ended_at"] else ""
        failed = f"failed{times}, with {step['error'][:most]}{'…' * (len(step['error']) > most)}{acted}"
        return "was cancelled by its handler" if step["error"] == CANCELLED else failed
    if children := step.get("children"):
        states = by_state(children["states"])
        until = f" until {when(step['until'])} UTC" if step["until"] and not step["ended_at"] else ""
        verb = "called" if step["ended_at"] else "was waiting for" if step["over"] else "waits for"
        return f"{verb} {count_text(children['members'], 'child', 'children')}{until}{f' ({states})' * bool(states)}"
    if step["signals"] is None:
        return f"returned {_value(step, 'result', most)}"
    if step["signal_name"]:
        return f"got signal {step['signal_name']!r} with the value {_value(step, 'result', most)}"
    until = f"until {when(step['until'])} UTC" if step["until"] else "without a timeout"
    if not step["signals"]:
        return f"{'slept' if step['ended_at'] else 'was sleeping' if step['over'] else 'sleeps'} {until}"
    awaited = f"for signal {' or '.join(map(repr, step['signals']))}"
    if step["ended_at"]:
        return f"waited {awaited} {until}, and none came"
    return f"{'was waiting' if step['over'] else 'waits'} {awaited} {until}"


def signal_value(signal: Row, most: int = 200) -> str:
    return _value(signal, "value", most)


def signal_fate(signal: Row) -> str:
    """Says which wait has taken a signal, and for which run it was sent."""
    run = f", for the run of {when(signal['scheduled_for'])} UTC" if signal["scheduled_for"] else ""
    if signal["taken_by"] == EARLIER:
        return "taken by an earlier job with the same job key"
    return f"taken by wait {signal['taken_by']!r}{run}" if signal["taken_by"] else f"not taken by a wait{run}"


def _value(row: Row, name: str, most: int) -> str:
    size = row["bytes"] or 0
    return f"({size_text(size)} of JSON, too large to show)" if size > SHOWN_BYTES else brief(row[name], most)


def left_out(view: JobView) -> list[str]:
    """Returns a note for the steps and for the signals, if the view lacks earlier ones."""
    return [f"Only the latest {name} are shown. The job's page in the console has all." for name in view.earlier]


def awaited_signals(view: JobView) -> list[str]:
    """The names of the signals that the open waits of a job's live and dead runs await."""
    ticks = {run["scheduled_for"] for run in (*view.runs, *view.dead)}
    waits = (step for step in view.steps if not step["ended_at"] and step["scheduled_for"] in ticks)
    return [*dict.fromkeys(name for wait in waits for name in wait["signals"] or ())]


def awaited_text(view: JobView) -> str:
    """Says which signals a job waits for, such as `waits for signal 'paid' or 'late'`."""
    names = awaited_signals(view)
    return f"waits for signal {' or '.join(map(repr, names))}" if names else "waits for no signal"


def step_lines(steps: Sequence[Row]) -> Iterator[str]:
    for step in steps:
        took = f", took {step_took(step)}" if step_took(step) else ""
        began = "counts from" if "children" in step and not step["ended_at"] else "began at"  # a redrive moves it
        yield f"  step {step['step_name']!r} {began} {when(step['begun_at'])} UTC{took}: {step_text(step)}"
        if children := step.get("children"):
            yield from (f"    child {each['job_id']}: {each['state']}" for each in children["listed"])
            if more := children["members"] - len(children["listed"]):
                yield f"    and {more:,} more, which `rota members` lists"
        for call in step.get("calls", ()):
            name = f"approval {call['id']}" if call["id"] else f"call {call['call_id']!r}"
            fate = f"{call['verdict']} by {call['by']}" if call["by"] else call["verdict"] or "no answer"
            yield f"    {name} of {call['tool']} {brief(call['args'])}: {fate}"
        yield from (f"    left aside the signal {reason}" for reason in step.get("left_aside", ()))


def signal_lines(view: JobView) -> Iterator[str]:
    for each in view.signals:
        sent = f"sent at {when(each['sent_at'])} UTC by {each['sent_by']}"
        yield f"signal {each['signal_name']!r} with the value {signal_value(each)}: {sent}, {signal_fate(each)}"
