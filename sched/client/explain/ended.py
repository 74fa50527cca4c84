"""Explains the runs of a job that have ended. Pure.

A *tick* is a time for which a job is scheduled. History has one row for a *series* of consecutive skipped ticks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.base.durations import duration_text, seconds_between, shifted
from rota.sched.base.ids import short
from rota.sched.base.shell import word
from rota.sched.base.stored_words import Skip
from rota.sched.client.explain.reasons import Reason, command, job_name, run_id, run_text, span_text, time_text
from rota.sched.client.show import is_tick_of
from rota.sched.model.backfill import pause_at, times_since
from rota.sched.model.celery_tasks import is_in_group
from rota.sched.model.dead import TOOK_EFFECT
from rota.sched.model.declared_schedules import stored_schedule

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.store.status import StatusView
    from rota.sched.store.views import JobView, Row

PLAIN = ""
"""Stands for a redrive without `--from-step`."""
LATE = 10.0
"""A run was late if it began more than this many seconds after its due time."""
RECENT = 86_400.0
"""An explanation mentions a skipped tick for this many seconds, even if later ticks have run."""
_CATCHING_UP = 60.0
"""A scheduler claims the jobs that have waited for it within this many seconds of its start."""


def final_step(run: Row) -> str | None:
    """Returns the name of the step whose stored error, or of the wait whose timeout, has killed a run.

    That is the step's outcome, so a redrive without `--from-step` would die again.
    """
    match run.get("errors"):
        case [
            *_,
            {"step": str(step), "stored": True} | {"step": str(step), "type": "NoSignal"} | {"missed": str(step)},
        ]:
            return step
    return None


def has_acted(run: Row) -> bool:
    """Whether a handler has acted on the error that has killed its run. Only a person can then tell which redrive is safe."""
    return any(isinstance(error, dict) and "then" in error for error in (run.get("errors") or [])[-1:])


def redrive_of(run: Row) -> str | None:
    """The step from which to redrive a dead run, or PLAIN. None unless a redrive is safe and can help (`redrives.py`)."""
    return None if run.get("refusal") or has_acted(run) else run.get("redrive", final_step(run) or PLAIN)


def dead(run: Row) -> Reason:
    text = f"{run_text(run)} failed for good at {time_text(run['died_at'])}: {run['reason']}."
    if not run.get("refusal"):
        if is_in_group(run):
            text += " If its group is the header of a chord, a redrive does not run the body: send the chord again."
        if run.get("redrive", PLAIN) is None:
            text += " A plain redrive may not make all its children succeed, and --from-step may repeat their work."
            text += f" `rota members {short(run['job_id'])} --deep` shows what has become of each."
        option = f" --from-step={word(step)}" if (step := redrive_of(run)) else ""
        remedy = f"rota show {run_id(run)}" if step is None else command("redrive", f"{run_id(run)}{option}")
        return Reason("dead", text, remedy)
    if run.get("replaced_by"):
        text += f" Job {short(run['replaced_by'])} has replaced it, so it never runs again."
    elif run["refusal"] == TOOK_EFFECT:
        text += " Its transaction has committed, so submit a job for the rest of its work."
    else:
        text += f" A redrive would be refused: {run['refusal']}."
    return Reason("dead", text, f"rota discard {run_id(run)}")


def past(view: JobView, status: StatusView, job: Row | None) -> Iterator[Reason]:
    """Explains the latest ended run, and the latest skipped one if that was recent. `job` is the job's row, if it has one."""
    history = _without_backfilled(view)
    last = next(iter(history), None)
    skipped = next((run for run in history if run["outcome"] == "skipped"), None)
    if skipped and (skipped is last or seconds_between(skipped["ended_at"], status.now) < RECENT):
        yield _skipped(skipped, view, job)
        yield from _missed(skipped, job)
    if last and last is not skipped:
        yield _ended(last, status, final=not (job or view.runs))
        unread = (each for each in view.signals if each["scheduled_for"] in {None, last["scheduled_for"]})
        if names := sorted({repr(each["signal_name"]) for each in unread if not each["taken_by"]}):
            yield Reason(
                "unread_signal", f"{run_text(last)} has ended, and no wait has taken signal {', '.join(names)}."
            )
        if last["outcome"] == "expired" or (last["outcome"] != "succeeded" and view.job is None):
            yield from _missed(last, job)


def _without_backfilled(view: JobView) -> list[Row]:
    """The ended runs, without those whose tick a backfill has run again."""
    seen, found = {run["scheduled_for"] for run in (*view.runs, *view.dead) if run.get("backfill")}, []
    for run in view.history:
        if run["scheduled_for"] not in seen:
            found.append(run)
        if run.get("backfill"):
            seen.add(run["scheduled_for"])
    return found


def _missed(run: Row, job: Row | None) -> Iterator[Reason]:
    """Suggests the backfill for a missed tick, or for the skipped series that begins there, if it would work."""
    first, reason = run["scheduled_for"], run["reason"] or ""
    if job and is_tick_of(job, first) and times_since(job["changes"]) <= first:
        last = Skip.of(reason).last or first
        text = f"A backfill runs {'this tick under its' if first == last else 'these ticks under their'} original time."
        yield Reason("missed", text, f"rota backfill {job_name(job)} --from {first} --to {last}")


def _skipped(run: Row, view: JobView, job: Row | None) -> Reason:
    policy, why, *_ = Skip.of(run["reason"])
    at = run["ended_at"]
    other = next((each for each in view.history if each["begun_at"] and each["begun_at"] < at < each["ended_at"]), None)
    more = f" {run_text(other)} ended at {time_text(other['ended_at'])}." if other and policy == "overlap" else ""
    if job and policy == "misfire" and (pause := pause_at(job["changes"], run["scheduled_for"])):
        more = f" {pause['by']} had paused the job at {time_text(pause['at'])}."
    return Reason("skipped", f"{run_text(run)} did not start: {why or policy}.{more}", _skip_less(job, policy))


def _skip_less(job: Row | None, policy: str) -> str:
    """The update that keeps a schedule from skipping ticks under this policy. Empty if there is none."""
    schedule = job and stored_schedule(job["schedule"])
    if not (job and schedule):
        return ""
    if policy == "overlap" and schedule.overlap != "wait":
        return f"rota update {job_name(job)} --overlap wait"
    if policy == "misfire" and schedule.misfire != "run_all":
        return f"rota update {job_name(job)} --misfire run_all"
    if policy == "misfire" and schedule.catchup_window is not None:
        return f"rota update {job_name(job)} --catchup-window none"
    return ""


def _ended(run: Row, status: StatusView, *, final: bool) -> Reason:
    end = " No other run is planned." if final else ""
    if run["outcome"] != "succeeded":
        end = " A discarded run cannot be redriven." * (run["outcome"] == "discarded") + end
        why = f": {run['reason']}" if run["reason"] else ""
        return Reason(run["outcome"], f"{run_text(run)} ended at {time_text(run['ended_at'])}{why}.{end}")
    if run.get("late_result") == "pending":
        text = f"{run_text(run)} has committed at {time_text(run['ended_at'])}, but its handler is still working."
        return Reason("succeeded", text, f"rota show {run_id(run)}")
    text = (
        f"{run_text(run)} began at {time_text(run['begun_at'])} and took {span_text(run['begun_at'], run['ended_at'])}."
    )
    text += " That counts only its last attempt or resume." * bool(run.get("errors"))
    known = run["claimed_at"] and run["begun_at"]  # a row that someone has edited may lack them
    if not known or seconds_between(run["due_at"], run["begun_at"]) < LATE:
        return Reason("succeeded", f"{text}{end}")
    return Reason("ran_late", f"{text} It was due at {time_text(run['due_at'])}, {_delay(run, status)}{end}")


def _delay(run: Row, status: StatusView) -> str:
    """Says what a late run waited for. History does not record the cause, so this names the likely ones."""
    if run["errors"]:
        return f"and had to start again: `rota show {run_id(run)}` says why."
    claim, begin = span_text(run["due_at"], run["claimed_at"]), span_text(run["claimed_at"], run["begun_at"])
    names = {f"queue:{run['queue']}", f"tenant:{run['tenant']}"}
    limits = [each["name"] for each in status.limits if each["name"] in names or run["handler"] in each["handlers"]]
    if not limits and _lacked_scheduler(run, status):
        return f"waited {claim} for a scheduler, and then {begin} for a worker."
    text = f"waited {claim} in the store, and then {begin} for a worker."
    if seconds_between(run["due_at"], run["claimed_at"]) < LATE:
        return text
    if limits:
        return f"{text} It had to pass limit {' and limit '.join(limits)}."
    return f"{text} Possible causes are a pause, `overlap`, a full queue or an outage."


def _lacked_scheduler(run: Row, status: StatusView) -> bool:
    """Whether the oldest scheduler started after the run was due, and claimed it at once."""
    started = min((each["started_at"] for each in status.members if each["kind"] == "scheduler"), default=None)
    return started is not None and run["due_at"] < started <= run["claimed_at"] < shifted(started, _CATCHING_UP)


def forgotten(status: StatusView, target: str) -> Reason:
    keep = status.history.get("keep_s")
    kept = f"Rota keeps ended runs for {duration_text(keep)}" if keep else "Rota deletes old history"
    text = f"No job or run has this id. {kept}, so it ended earlier, or was never submitted."
    if target[14:15] == "4":  # a random UUID, as Celery makes them
        text += (
            " Celery sends a later task of a chain or chord only once those before it have succeeded: see `rota dead`."
        )
    return Reason("unknown", text, "rota export --list")
