"""Explains what a live run waits for. Pure.

A run is *held* while it waits in the store for a limit, for an earlier run, or for its job to be resumed. A row has
`ready_at` while the run has no message in the broker: from that time on, a scheduler may publish one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, assert_never

from rota.sched.base.durations import count_text, rough_text, seconds_between
from rota.sched.base.ids import short
from rota.sched.base.shell import argument, word
from rota.sched.base.stalls import CONNECTION_LIMIT
from rota.sched.base.stored_words import WORKS_ON
from rota.sched.client.explain.reasons import (
    Reason,
    action_of,
    command,
    is_sleep,
    missing_members,
    pause_text,
    queue_of,
    queue_paused,
    run_id,
    run_text,
    serve,
    span_text,
    time_text,
    unserved,
)
from rota.sched.model.limits.held import is_paused, waits_for_resume
from rota.sched.model.needs import OPEN
from rota.sched.model.policy import stored_field
from rota.sched.model.states import SUSPECT_LOSSES
from rota.sched.model.waits import waits_for

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from rota.sched.model.states import State
    from rota.sched.store.status import StatusView
    from rota.sched.store.views import Row

LATE_SECONDS = 30.0
"""If a retry has not started this many seconds after its time, the explanation says that it is late."""
_STILL_RUNNING = "its handler or one of its threads or tasks is still running"


def of_run(run: Row, job: Row | None, status: StatusView, steps: Sequence[Row] = ()) -> list[Reason]:
    """Returns all reasons that explain a live run.

    job: the row of its schedule, if the caller also explains the schedule.
    steps: the stored steps of the job.
    """
    state: State | Literal["sleeping"] = run["state"]
    stopped = is_stopped(run, job, status)
    if waits_for(run) == "turn":  # `order.py` explains that
        return [*_paused(run, job), *_in_store(run, status, due=False)]
    match state:
        case "sleeping" if run["retry_at"] <= status.now:
            then = "it continues after the resume" if stopped else "a scheduler publishes it next"
            woken = Reason("woken", f"The wait of {run_text(run, 'the')} has ended, and {then}.")
            found = [*_in_store(run, status, due=True), woken]
        case "sleeping":
            found = [*_in_store(run, status, due=False), *_sleeping(run, status, steps)]
        case "held":
            found = [*_in_store(run, status, due=True), *_refused(run), *_held(run)]
        case "retrying":
            found = _retrying(run, status, stopped=stopped)
        case "running":
            found = [_running(run, status)]
        case "waiting":
            first, *others = _waiting(run, status)
            found = [first._replace(text=first.text + _interrupted(run)), *others]
        case _:
            assert_never(state)
    if state in {"waiting", "retrying"} and not run["ready_at"] and run["losses"] >= SUSPECT_LOSSES:
        found.insert(0 if found[0].code == "waits_for_worker" else len(found), _suspect(run))
    if state != "running" and run["expires_at"] and run["expires_at"] <= status.now:
        text = f"{run_text(run)} had to start by {time_text(run['expires_at'])}. A scheduler will mark it expired."
        found.insert(0, Reason("too_late", text, f"rota show {short(run['job_id'])}"))
    return [*_paused(run, job), *found]


def is_stopped(run: Row, job: Row | None, status: StatusView) -> bool:
    """Whether a pause stops a run's next attempt. That of a schedule spares later triggers and redrives (`Run.asked_at`)."""
    if waits_for_resume(run) or (run["ready_at"] and queue_of(run["queue"], status).get("paused")):
        return True
    if not (job and job["paused_by"] and job["paused_at"]):
        return False
    asked_at = min(run["due_at"], run["lineage"][-1]["at"] if run["redrives"] else run["scheduled_for"])
    return bool(asked_at < job["paused_at"] or run["backfill"])


def _in_store(run: Row, status: StatusView, *, due: bool) -> Iterator[Reason]:
    """The reasons why no scheduler publishes a run that has no message, or no worker would receive it."""
    queue = queue_of(run["queue"], status)
    if queue.get("paused"):
        yield queue_paused(queue)
    if due:
        yield from missing_members(_due(run), run["queue"], status)
    if due and queue.get("capped"):
        yield Reason("queue_full", f"Queue {run['queue']} is full, so its runs wait in the store.", "rota status")


def _due(run: Row) -> str:
    return f"{run_text(run)} has been due since {time_text(run['retry_at'] or run['due_at'])}."


def _refused(run: Row) -> Iterator[Reason]:
    """Says that workers have given a run back, because their code does not know its handler or an argument."""
    queue, last = run["queue"], _last_error(run)
    if last.get("type") == "UnknownArgument" and last.get("interruption"):
        text = f"A worker has deferred {run_text(run, 'the')}, because it cannot read its data: {last['message']}."
        yield Reason("unknown_argument", f"{text} The run needs a worker whose code accepts that data.", serve(queue))
    elif run["unknown_since"]:
        text = f"{run_text(run)} needs handler {run['handler']}. No worker of queue {queue} has had it since"
        yield Reason("no_handler", f"{text} {time_text(run['unknown_since'])}.", serve(queue))


# Held runs.


def _paused(run: Row, job: Row | None) -> Iterator[Reason]:
    if (is_paused(run) or run.get("paused_by")) and not (job and job["paused"]):
        text = f"{run_text(run)} waits, because its job is paused."
        if run.get("paused_by"):
            text = pause_text(run, "it")
        if not waits_for_resume(run):
            text += " The current attempt continues, but no retry starts until the job is resumed."
        yield Reason("paused", text, command("resume", short(run["job_id"])))


def _held(run: Row) -> Iterator[Reason]:
    """A reason for each limit that holds a run back. If none does, the reason says that the run is about to start."""
    waits = run["waits"]
    ahead = f" {count_text(waits['ahead'], 'run is', 'runs are')} ahead of it." if waits["ahead"] else ""
    if "all" in waits and not waits["all"] and is_paused(run):
        return
    for n, cause in enumerate(waits.get("all") or [waits]):
        reason = _limit(run, cause)
        yield reason if n else reason._replace(text=reason.text + ahead)


def _limit(run: Row, cause: Row) -> Reason:
    limit, why = cause["limit"], cause["why"]
    if limit == "overlap":
        text = f"{run_text(run)} waits until another run of this job has ended."
        return Reason("overlap", text, f"rota show {short(run['job_id'])}")
    if limit == "replaced" and cause.get("ended"):
        return Reason("due", f"{run_text(run)} waits for its turn. The job that it replaces has ended.", "rota status")
    if limit == "replaced":
        before = stored_field(run["policy"], "after")
        text = f"{run_text(run)} waits for the job that it replaces to finish its current attempt."
        return Reason("replaces", text, f"rota explain {before}" if before else "rota runs --state running")
    text = f"Limit {limit} has held {run_text(run, 'the')} since {time_text(run['due_at'])}: {why}."
    reason = Reason("held", text, _more_room(run, cause))
    if action_of(reason) == "limits_resume" and not cause.get("of_key"):
        return reason._replace(text=f"{text} A resume of the limit also ends the pauses of its keys.")
    return reason


def _more_room(run: Row, cause: Row) -> str:
    """The command that lets a run pass a limit."""
    limit = f"{cause['limit']} --key={word(cause['key'])}" if cause.get("of_key") else cause["limit"]
    return {
        "paused": command("limits resume", limit),
        "workers": f"{serve(run['queue'])} --concurrency N",
        "rate": f"rota limits set {limit} --rate N/s",
        "running": f"rota limits set {limit} --running N",
    }.get(cause.get("kind", ""), "rota limits list")


# Other runs.


def _sleeping(run: Row, status: StatusView, steps: Sequence[Row]) -> list[Reason]:
    """One reason for each wait that has not ended."""
    found = []
    own = (step for step in steps if step["scheduled_for"] == run["scheduled_for"])
    waits = [step for step in own if not step["ended_at"] and (step["until"] or not step["error"])]
    for wait in waits:
        until = f"until {time_text(wait['until'])}" if wait["until"] else "without a timeout"
        if children := wait.get("children"):
            left = sum(number for state, number in children["states"].items() if state in OPEN)
            which = f"{left:,} of the {children['members']:,} children" if children["members"] > 1 else "the child"
            text = f"{run_text(run)} waits for {which} of step {wait['step_name']!r}, {until}."
            found.append(Reason("waits_for_children", text, f"rota members {short(run['job_id'])}"))
        elif signals := wait["signals"]:
            text = f"{run_text(run)} waits for signal {' or '.join(map(repr, signals))}, {until}."
            text += " The command sends null, which the handler may take as a no. To say yes, add true, or other JSON."
            found.append(Reason("waits_for_signal", text, f"rota signal {run_id(run)} {argument(signals[0])}"))
        elif wait["error"]:
            text = f"Step {wait['step_name']!r} of {run_text(run, 'the')} has failed with {wait['error']}, and backs off {until}."
            found.append(Reason("retrying", text))
        elif wait["until"] > status.now:
            found.append(Reason("sleeping", f"{run_text(run)} sleeps in step {wait['step_name']!r}, {until}."))
    return found or [Reason("sleeping", f"{run_text(run)} sleeps, or waits for a signal.", f"rota show {run_id(run)}")]


def _retrying(run: Row, status: StatusView, *, stopped: bool) -> list[Reason]:
    due, error = (run["retry_at"] or "") <= status.now, _last_error(run)
    why = f"failed with {error['type']}: {error['message']}" if error.get("type") else "did not finish"
    what = f"Step {error['step']!r}" if error.get("step") else f"Attempt {run['attempt'] or 1}"
    text = f"{what} of {run_text(run, 'the')} {why}."
    if error.get("interruption"):
        text = f"{run_text(run)} waits, because {error['message']}."
    again = f"The next attempt starts at {time_text(run['retry_at'])}{' or after the resume' * stopped}."
    if due and not run["ready_at"] and seconds_between(run["retry_at"] or status.now, status.now) > LATE_SECONDS:
        again += " It is late: either no worker is free, or the broker has lost or delayed its message. A scheduler publishes a lost message again."
    found = [reason._replace(text=f"{reason.text} {again}") for reason in _refused(run)]
    action = "show" if due or error.get("call") else "retry"  # a call would only wait for its jobs again
    found = found or [Reason("retrying", f"{text} {again}", f"rota {action} {run_id(run)}")]
    if run["ready_at"]:
        return [*_in_store(run, status, due=due), *found]
    return [_no_worker(run), *found] if due and unserved(run["queue"], status) else found


def _running(run: Row, status: StatusView) -> Reason:
    member = next((each for each in status.members if each["id"] == run["owner"]), None)
    since = f"{time_text(run['begun_at'])}, {span_text(run['begun_at'], status.now)} ago"
    stop = f"Job {short(run['replaced_by'])} has replaced it" if run.get("replaced_by") else ""
    stop = stop or (f"It was {run['cancel_reason']}" if run.get("cancel_reason") else "")
    stop = stop and f" {stop}, so it gets no further attempt."
    if member is None or member["state"] != "live":
        fate = "it will end as cancelled" if stop else "another worker will run it again"
        text = f"{run_text(run)} began at {since}. Its worker {run['owner']} sends no heartbeats, so {fate}.{stop}"
        return Reason("worker_gone", text, "rota status")
    where = f"worker {member['id']} on {member['host']} (pid {member['pid']})"
    if _works_on(run):
        holds = "It keeps its order key" if run.get("order_key") else "It counts toward overlap and limits"
        holds += ", and keeps its parent waiting" * bool(stored_field(run["policy"], "child"))
        text = (
            f"{run_text(run)}: {run['progress'].get('note', _STILL_RUNNING)}. {holds} until that code stops, or {where} is "
            "restarted. For a thread or task that the handler has not waited for, that takes a minute at most."
        )
        return Reason("running", text, "rota status")
    if cause := status.causes.get(CONNECTION_LIMIT):
        text = f"{run_text(run)} began at {since}, on {where}. It may be waiting for a connection, because the store refuses some connections ({cause})."
        return Reason("running", f"{text}{stop}", "rota doctor")
    beat = f"Its last heartbeat came {rough_text(member['beat_s'])} ago."
    stop = stop or " If that worker has died, Rota recovers the run by itself. Cancel it only to stop its work."
    return Reason(
        "running", f"{run_text(run)} began at {since}, on {where}. {beat}{stop}", f"rota cancel {run_id(run)} --running"
    )


def _works_on(run: Row) -> bool:
    return isinstance(report := run.get("progress"), dict) and ("works_on" in report or report.get("note") == WORKS_ON)


def full_gates(run: Row) -> list[list[str]]:
    """Returns the concurrency limits that block a held run, because they have no free slot.

    Each is a *gate*: `[limit, key]`, the limit's name and the run's key under that limit, such as its tenant.
    """
    causes = (run["waits"].get("all") or [run["waits"]]) if run["state"] == "held" else []
    full = {cause["limit"] for cause in causes if cause.get("kind") == "running"}
    return [gate for gate in (run["limits"] or [])[1:] if gate[0] in full]


def stuck_before(gates: list[list[str]], running: list[Row]) -> Iterator[Reason]:
    """Reports failed runs whose handlers are still running, and so still use a slot at one of these gates."""
    for run in filter(_works_on, running):
        if name := next((gate[0] for gate in (run["limits"] or [])[1:] if gate in gates), None):
            text = f"Run {run_id(run)} has an outcome, but {_STILL_RUNNING}. It counts toward limit {name} until that code stops, or its worker is restarted."
            yield Reason("works_on", text, f"rota explain {run_id(run)}")


def _last_error(run: Row) -> Row:
    """The latest entry in a run's errors. Empty if there is none, or if someone has edited it into another form."""
    last = (run["errors"] or [{}])[-1]
    return last if isinstance(last, dict) else {}


def _interrupted(run: Row) -> str:
    """Says why a run starts again, if the last entry in its `errors` is not a failure, but a lost worker or similar."""
    last = _last_error(run)
    if run.get("backfill") and not last:
        return f" It was {run['backfill']}."
    if is_sleep(last):
        return " It continues after a sleep or a wait."
    return f" It starts again, because {last['message']}." if last.get("interruption") else ""


def _waiting(run: Row, status: StatusView) -> list[Reason]:
    found = list(_refused(run))
    if run["ready_at"]:
        due = run["ready_at"] <= status.now
        found += _in_store(run, status, due=due)
        if not due:
            return [*found, Reason("not_due", f"{run_text(run)} starts at {time_text(run['ready_at'])}.")]
        return found or [Reason("due", f"{_due(run)} A scheduler will claim it next.", "rota status")]
    if unserved(run["queue"], status):
        found.append(_no_worker(run))
    return found or [_no_free_worker(run, status)]


def _suspect(run: Row) -> Reason:
    text = (
        f"{run_text(run)} may have crashed {run['losses']} workers, so it waits until a worker can run it alone. "
        "Each worker runs one such run at a time."
    )
    return Reason("suspect", text, serve(run["queue"]))


def _no_worker(run: Row) -> Reason:
    text = f"{run_text(run)} was due at {time_text(run['retry_at'] or run['due_at'])} and is in queue {run['queue']}, which no worker serves."
    return Reason("no_worker", text, serve(run["queue"]))


def _no_free_worker(run: Row, status: StatusView) -> Reason:
    ready = queue_of(run["queue"], status).get("ready")
    ahead = f" {count_text(ready, 'message is', 'messages are')} in the queue." if ready else ""
    text = f"{run_text(run)} has waited {span_text(run['claimed_at'], status.now)} for a free worker of queue {run['queue']}."
    return Reason("waits_for_worker", text + ahead, f"{serve(run['queue'])} --concurrency N")
