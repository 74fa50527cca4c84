"""Explains what a live run waits for. Pure.

A row has `ready_at` while the run has no message in the broker: from that time on, a scheduler may publish one.
"""

import json
from collections.abc import Iterator, Sequence
from typing import assert_never

from rota.sched.base.durations import seconds_between
from rota.sched.base.stalls import CONNECTION_LIMIT
from rota.sched.client.explain.findings import (
    TROUBLE,
    Facts,
    Finding,
    do,
    is_sleep,
    missing_nodes,
    no_scheduler,
    queue_of,
    queue_paused,
    run_id,
    say,
    unserved,
)
from rota.sched.model.limits.gates import ALL_QUEUES
from rota.sched.model.limits.held_runs import due_since, is_paused, is_under_pause, waits_for_resume
from rota.sched.model.lost_messages import LOST_AFTER, is_passed, queued_at
from rota.sched.model.needs import OPEN
from rota.sched.model.retry_and_policy import stored_field
from rota.sched.model.states import SUSPECT_LOSSES, State
from rota.sched.model.urgent import priority_of
from rota.sched.model.waits import is_unpublished, waits_for
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import Row

LATE_SECONDS = 30.0
"""If a retry has not started this many seconds after its time, the explanation says that it is late."""
STALE_SECONDS = 10.0
"""The depth of a queue in the status can be this old, so it may lack a younger message."""


def of_run(run: Row, job: Row | None, status: StatusView, steps: Sequence[Row] = ()) -> list[Finding]:
    """Returns all reasons that explain a live run.

    job: the row of its schedule, if the caller also explains the schedule.
    steps: the stored steps of the job.
    """
    state: State = run["state"]
    stopped = is_stopped(run, job, status)
    if state != "running" and expires_first(run, status.now):  # no other remedy can start it any more
        late = Finding("too_late", say("too_late", run=run), do("show", target=run["job_id"]))
        return [late, no_scheduler(())] if "no_scheduler" in status.degraded else [late]
    if waits_for(run) == "turn":  # `order.py` explains that
        return [*_paused(run, job), *_in_store(run, status, due=False)]
    match state:
        case "sleeping" if run["retry_at"] and run["retry_at"] <= status.now:
            woken = Finding("woken", say("woken_in_pause" if stopped else "woken", run=run))
            found = [*_in_store(run, status, due=True), woken]
        case "sleeping":
            found = [*_in_store(run, status, due=False), *_sleeping(run, status, steps)]
        case "held":
            found = [*_in_store(run, status, due=True), *_refused(run), *_held(run, status)]
        case "retrying":
            found = _retrying(run, status, stopped=stopped)
        case "running":
            found = [_running(run, status)]
        case "waiting":
            first, *others = _waiting(run, status)
            found = [first.plus(_interrupted(run)), *others]
        case _:
            assert_never(state)
    if state in {"waiting", "retrying"} and not run["ready_at"] and run["losses"] >= SUSPECT_LOSSES:
        suspect = Finding("suspect", say("suspect", run=run), do("worker", queue=run["queue"]))
        found.insert(0 if found[0].code == "waits_for_worker" else len(found), suspect)
    return [*_paused(run, job), *found]


def expires_first(run: Row, at: str | None) -> bool:
    """Whether a run's `expires` forbids an attempt that would start at this time."""
    return bool(at and run.get("expires_at") and run["expires_at"] <= at)


def is_stopped(run: Row, job: Row | None, status: StatusView) -> bool:
    """Whether a pause stops a run's next attempt."""
    if waits_for_resume(run) or (is_unpublished(run) and queue_of(run["queue"], status).get("paused")):
        return True
    return bool(job and job["paused_by"] and job["paused_at"] and is_under_pause(run, job["paused_at"]))


def _in_store(run: Row, status: StatusView, *, due: bool) -> Iterator[Finding]:
    """The reasons why no scheduler publishes a run that has no message, or no worker would receive it."""
    queue = queue_of(run["queue"], status)
    if queue.get("paused"):
        yield queue_paused(queue)
    if due:
        yield from missing_nodes(_due(run), run["queue"], status)
    if due and queue.get("capped") and not priority_of(run["policy"]):
        yield Finding("queue_full", say("queue_full", queue=run["queue"]), do("status"))


def _due(run: Row) -> Facts:
    return say("run_due", run=run, at=run["retry_at"] or run["due_at"])


def _refused(run: Row) -> Iterator[Finding]:
    """Says that workers have given a run back, because their code does not know its handler or an argument."""
    serve, last = do("worker", queue=run["queue"]), _last_error(run)
    if last.get("type") == "UnknownArgument" and last.get("interruption"):
        yield Finding("unknown_argument", say("unknown_argument", run=run, message=last["message"]), serve)
    elif run["unknown_since"]:
        yield Finding("no_handler", say("no_handler", run=run), serve)


# Held runs.


def _paused(run: Row, job: Row | None) -> Iterator[Finding]:
    if (is_paused(run) or run.get("paused_by")) and not (job and job["paused"]):
        facts = say("paused", row=run) if run.get("paused_by") else say("job_is_paused", run=run)
        if not waits_for_resume(run):
            facts += say("attempt_continues")
        yield Finding("paused", facts, do("resume", target=run["job_id"]))


def _held(run: Row, status: StatusView) -> Iterator[Finding]:
    """A finding for each limit that holds a run back. If none does, the finding says that the run is about to start."""
    waits = run["waits"]
    if "all" in waits and not waits["all"] and is_paused(run):
        return
    causes = waits.get("all") or [waits]
    if queue_of(run["queue"], status).get("paused"):  # `_in_store` names that pause
        causes = [each for each in causes if (each["limit"], each.get("kind")) != (f"queue:{run['queue']}", "paused")]
    if not causes:
        return
    first, *others = (_limit(run, cause) for cause in causes)
    yield first.plus(say("runs_ahead", number=waits["ahead"])) if waits["ahead"] else first
    yield from others


def _limit(run: Row, cause: Row) -> Finding:
    limit, kind = cause["limit"], cause.get("kind")
    if limit == "overlap":
        return Finding("overlap", say("run_overlaps", run=run), do("show", target=run["job_id"]))
    if limit == "replaced" and cause.get("ended"):
        return Finding("due", say("replaced_has_ended", run=run), do("status"))
    if limit == "replaced":
        before = cause.get("job")
        remedy = do("explain", target=before) if before else do("list_running")
        return Finding("replaces", say("replaces", run=run), remedy)
    if limit == ALL_QUEUES and kind == "paused":
        return Finding("paused", say("all_paused", run=run, why=cause["why"]), do("resume_all"))
    facts = say("held", limit=limit, run=run, why=cause["why"])
    if due := due_since(run):
        facts += say("due_since", at=due)
    if kind == "paused" and not cause.get("of_key"):
        facts += say("resumes_keys")
    remedies = {
        "paused": do("resume_limit", cause=cause),
        "workers": do("larger_worker", queue=run["queue"]),
        "rate": do("raise_rate", cause=cause),
        "running": do("raise_running", cause=cause),
    }
    return Finding("held", facts, remedies.get(kind or "", do("list_limits")))


# Other runs.


def _sleeping(run: Row, status: StatusView, steps: Sequence[Row]) -> list[Finding]:
    """One finding for each wait that has not ended."""
    found = []
    own = (step for step in steps if step["scheduled_for"] == run["scheduled_for"])
    for wait in (step for step in own if not step["ended_at"] and (step["until"] or not step["error"])):
        if children := wait.get("children"):
            left = sum(number for state, number in children["states"].items() if state in OPEN)
            facts = say("waits_for_child", run=run, wait=wait)
            if children["members"] > 1:
                facts = say("waits_for_children", run=run, wait=wait, left=left, children=children["members"])
            found.append(Finding("waits_for_children", facts, do("list_members", job=run["job_id"], deep=False)))
        elif "calls" in wait:
            found += _of_calls(run, wait)
        elif wait["signals"]:
            remedy = do("signal", run=run, name=wait["signals"][0], value="true")
            found.append(Finding("waits_for_signal", say("waits_for_signal", run=run, wait=wait), remedy))
        elif wait["error"]:
            found.append(Finding("retrying", say("backs_off", run=run, wait=wait)))
        elif wait["until"] > status.now:
            found.append(Finding("sleeping", say("sleeps", run=run, wait=wait)))
    return found or [Finding("sleeping", say("sleeps_or_waits", run=run), do("show", target=run_id(run)))]


def _of_calls(run: Row, wait: Row) -> Iterator[Finding]:
    """One finding for each tool call that has no answer, and one for the latest signal that did not fit."""
    for call in (call for call in wait["calls"] if call["verdict"] is None):
        if call["id"]:
            facts = say("waits_for_approval", run=run, wait=wait, call=call)
            yield Finding("waits_for_approval", facts, do("approve", job=run["job_id"], approval=call["id"]))
        else:
            remedy = do("signal", run=run, name=wait["step_name"], value=json.dumps({"calls": {call["call_id"]: None}}))
            yield Finding("waits_for_signal", say("waits_for_result", run=run, wait=wait, call=call), remedy)
    for reason in wait["left_aside"][-1:]:
        yield Finding("left_aside", say("left_aside", wait=wait, reason=reason), do("show", target=run_id(run)))


def _retrying(run: Row, status: StatusView, *, stopped: bool) -> list[Finding]:
    due, error = (run["retry_at"] or "") <= status.now, _last_error(run)
    facts = say(
        "step_failed" if error.get("step") else "attempt_failed", run=run, error=error, attempt=run["attempt"] or 1
    )
    if error.get("interruption"):
        facts = say("interrupted", run=run, message=error["message"])
    again = say("next_attempt_in_pause" if stopped else "next_attempt", at=run["retry_at"])
    if expires_first(run, run["retry_at"]):
        again = say("expires_first", run=run)
    elif due and not run["ready_at"] and seconds_between(run["retry_at"] or status.now, status.now) > LATE_SECONDS:
        again += say("late_retry")
    # The retry of a call would only wait for its jobs again.
    remedy = do("show" if due or error.get("call") else "retry", target=run_id(run))
    found = [each.plus(again) for each in _refused(run)] or [Finding("retrying", facts + again, remedy)]
    if run["ready_at"]:
        return [*_in_store(run, status, due=due), *found]
    if due and unserved(run["queue"], status):
        return [_no_worker(run), *found]
    return [*_lost(run, status), *found]


def _running(run: Row, status: StatusView) -> Finding:
    ago, stop = (run["begun_at"], status.now), _why_last_attempt(run)
    if not (worker := _live_worker(run, status)):
        fate = say("ends_cancelled" if stop else "taken_back", owner=run["owner"])
        if not stop and run["losses"] >= SUSPECT_LOSSES:
            fate += say("last_loss", run=run)
        elif not stop and expires_first(run, status.now):
            fate += say("then_expires", run=run)
        return Finding("worker_gone", say("began", run=run, ago=ago) + fate + stop, do("status"))
    if _works_on(run):
        report, child = run["progress"], bool(stored_field(run["policy"], "child"))
        facts = say("note", run=run, note=report["note"]) if "note" in report else say("works_on", run=run)
        facts += say("keeps_key" if run.get("order_key") else "keeps_limits", child=child, worker=worker)
        return Finding("running", facts + say("a_minute"), do("status"))
    facts = say("running", run=run, ago=ago, worker=worker)
    if cause := status.causes.get(CONNECTION_LIMIT):
        return Finding("running", facts + say("no_connection", cause=cause) + stop, do("doctor"))
    facts += say("heartbeat", seconds=worker["beat_s"]) + (stop or say("recovers"))
    if run.get("cancel_requested"):
        return Finding("running", facts + say("asked_to_stop"), do("status"))
    return Finding("running", facts, do("cancel", run=run))


def _live_worker(run: Row, status: StatusView) -> Row | None:
    return next((each for each in status.members if each["id"] == run["owner"] and each["state"] == "live"), None)


def _why_last_attempt(run: Row) -> Facts:
    if run.get("replaced_by"):
        return say("replaced", job=run["replaced_by"])
    return say("cancel_requested", reason=run["cancel_reason"]) if run.get("cancel_reason") else ()


def _works_on(run: Row) -> bool:
    return isinstance(report := run.get("progress"), dict) and "works_on" in report


def full_gates(run: Row) -> list[list[str]]:
    """Returns the gates that hold a run because they have no free slot, each as `[limit, key]`."""
    causes = (run["waits"].get("all") or [run["waits"]]) if run["state"] == "held" else []
    full = {cause["limit"] for cause in causes if cause.get("kind") == "running"}
    return [gate for gate in (run["limits"] or [])[1:] if gate[0] in full]


def stuck_before(gates: list[list[str]], running: list[Row], status: StatusView) -> Iterator[Finding]:
    """Reports failed runs whose handlers are still running, and so still use a slot at one of these gates."""
    for run in (run for run in running if _works_on(run) and _live_worker(run, status)):
        if name := next((gate[0] for gate in (run["limits"] or [])[1:] if gate in gates), None):
            yield Finding("works_on", say("keeps_slot", run=run, limit=name), do("explain", target=run_id(run)))


def _last_error(run: Row) -> Row:
    """The latest entry in a run's errors. Empty if there is none, or if someone has edited it into another form."""
    last = (run["errors"] or [{}])[-1]
    return last if isinstance(last, dict) else {}


def _interrupted(run: Row) -> Facts:
    """Says why a run starts again, if the last entry in its `errors` is not a failure, but a lost worker or similar."""
    last = _last_error(run)
    if run.get("backfill") and not last:
        return say("backfilled", how=run["backfill"])
    if is_sleep(last):
        return say("continues")
    return say("starts_again", message=last["message"]) if last.get("interruption") else ()


def _waiting(run: Row, status: StatusView) -> list[Finding]:
    found = list(_refused(run))
    if run["ready_at"]:
        due = run["ready_at"] <= status.now
        found += _in_store(run, status, due=due)
        if not due:
            return [*found, Finding("not_due", say("starts_at", run=run))]
        return found or [Finding("due", _due(run) + say("claimed_next"), do("status"))]
    if unserved(run["queue"], status):
        found.append(_no_worker(run))
    return found or [*_lost(run, status)] or [_no_free_worker(run, status)]


def _lost(run: Row, status: StatusView) -> Iterator[Finding]:
    """Reports that the message of a published run is lost, by the rule of the sweep that will replace it."""
    if run["unknown_since"] or run["losses"] >= SUSPECT_LOSSES or {*TROUBLE} & {*status.degraded}:
        return  # a worker keeps the message on purpose, or the broker may not have received it yet
    queue = queue_of(run["queue"], status)
    queued = queued_at(run.get("dispatched_at") or run["claimed_at"], run["retry_at"], run["errors"], status.now)
    empty = queue.get("ready") == 0
    patience = STALE_SECONDS if queue.get("running") == 0 else LOST_AFTER  # a busy worker may have the message
    if seconds_between(queued, status.now) > patience and is_passed(
        queued, queue.get("reached_at"), LOST_AFTER, empty=empty
    ):
        facts = say("queue_empty" if empty else "queue_passed", run=run, waited=(queued, status.now))
        yield Finding("message_lost", facts + say("message_lost"), do("doctor"))


def _no_worker(run: Row) -> Finding:
    facts = say("unserved", run=run, at=run["retry_at"] or run["due_at"])
    return Finding("no_worker", facts, do("worker", queue=run["queue"]))


def _no_free_worker(run: Row, status: StatusView) -> Finding:
    facts = say("no_free_worker", run=run, waited=(run["claimed_at"], status.now))
    queue = queue_of(run["queue"], status)
    if priority := priority_of(run["policy"]):
        facts += say("urgent", priority=priority)
    elif (backlog := queue.get("backlog", 0) - queue.get("held", 0)) > 1:
        facts += say("backlog", number=backlog)
    return Finding("waits_for_worker", facts, do("larger_worker", queue=run["queue"]))
