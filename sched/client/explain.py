"""Explains why a job has not run, or what happened to it. Pure: it reads what the store has returned."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple, assert_never

from rota.sched.base.durations import count_text, duration_text, rough_text
from rota.sched.base.errors import RotaError
from rota.sched.base.ids import id_range, short
from rota.sched.model.expect import overdue_text
from rota.sched.model.job import KEY_SECONDS
from rota.sched.model.run import seconds_between
from rota.sched.store.status import DEGRADED
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import fires

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.model.states import State
    from rota.sched.store.status import StatusView
    from rota.sched.store.views import JobView, Row

LATE = 10.0
"""A run was late if it began more than this many seconds after its due time."""
MOST = 5
"""The most live runs that are explained one by one, and the most dead ones."""
RECENT = 86_400.0
"""A skipped tick is explained for this many seconds, even if later ones have run."""
TROUBLE = ("foreign_vhost", "broker", "broker_blocked", "lease", "stalled")
"""The conditions in `StatusView.degraded` that delay every job that is due."""


class Reason(NamedTuple):
    """A reason why a job has not run, or a fact about its runs.

    code: a word for scripts, such as `no_worker`.
    text: the explanation, in whole sentences.
    remedy: the command that helps. Empty if there is none.
    """

    code: str
    text: str
    remedy: str = ""

    @property
    def title(self) -> str:
        """The code as words: `No worker`."""
        return self.code.replace("_", " ").capitalize()


def explain(view: JobView, status: StatusView, target: str) -> list[Reason]:
    """Returns the reasons why a job has not run, or what happened to it. The one that matters most comes first.

    If a schedule is overdue, the first one says so, and the others why.

    target: the text by which the user named the job.
    """
    job, found = view.job, [_live(run, status) for run in view.runs[:MOST]]
    if len(view.runs) > MOST:
        more = count_text(len(view.runs) - MOST, "more run is", "more runs are")
        found.append(Reason("more_runs", f"{more} alive.", f"rota runs --job {short(view.id)}"))
    blocked = _blocked(job, status) if job else None
    if blocked:
        found.append(blocked)
    due = [run for run in view.runs if run["state"] == "waiting"] or (blocked and blocked.code == "due")
    found += _trouble(status) if due else ()
    found += [_dead(run) for run in view.dead[:MOST]]
    found += _past(view, status.now)
    if job and not blocked:
        found.append(_next(job, status.now))
    if job and job["overdue"]:
        text = overdue_text(job["overdue"])
        found.insert(0, Reason("overdue", f"{text[0].upper()}{text[1:]}."))
    return [*(found or [_forgotten(status)]), *_key_used(view, target)]


def _key_used(view: JobView, target: str) -> Iterator[Reason]:
    """Says that a key was used before, if the job was found by its key."""
    span, named = id_range(target), view.job and view.job["name"] == target
    if named or "@" in target or (span and span.low <= view.id <= span.high):
        return
    days = count_text(KEY_SECONDS // 86_400, "day")
    text = f"{target} is the key of job {short(view.id)}, or the name of an ended schedule. For {days}, a submit with a used key returns the first job and stores no other, unless it sets on_conflict."
    yield Reason("key_used", text)


def _trouble(status: StatusView) -> Iterator[Reason]:
    for code in TROUBLE:
        if code in status.degraded:
            meaning, advice = DEGRADED[code]
            yield Reason(code, f"{meaning[0].upper()}{meaning[1:]}: {advice}.", "rota doctor")


# Live runs.


def _live(run: Row, status: StatusView) -> Reason:
    state: State = run["state"]
    match state:
        case "held":
            return _held(run, status)
        case "retrying":
            return _retrying(run, status)
        case "running":
            return _running(run, status)
        case "waiting":
            return _waiting(run, status)
        case _:
            assert_never(state)


def _held(run: Row, _: StatusView) -> Reason:
    limit, why, ahead = run["waits"]["limit"], run["waits"]["why"], run["waits"]["ahead"]
    more = f" {count_text(ahead, 'run is', 'runs are')} ahead of it." if ahead else ""
    if limit == "overlap":
        text = f"{_run(run)} waits until another run of this job has ended.{more}"
        return Reason("overlap", text, f"rota show {short(run['job_id'])}")
    text = f"Limit {limit} has held {_run(run, 'the')} since {_time(run['due_at'])}: {why}.{more}"
    remedy = f"rota limits resume {limit}" if why.startswith("paused") else f"rota limits set {limit} --running N"
    return Reason("held", text, remedy)


def _retrying(run: Row, _: StatusView) -> Reason:
    error = _last_error(run)
    why = f"failed with {error['type']}: {error['message']}" if error.get("type") else "did not finish"
    text = f"Attempt {run['attempt']} of {_run(run, 'the')} {why}."
    if error.get("interruption"):
        text = f"{_run(run)} waits, because {error['message']}."
    return Reason("retrying", f"{text} The next attempt starts at {_time(run['retry_at'])}.", f"rota show {_key(run)}")


def _running(run: Row, status: StatusView) -> Reason:
    member = next((each for each in status.members if each["id"] == run["owner"]), None)
    since = f"{_time(run['begun_at'])}, {_span(run['begun_at'], status.now)} ago"
    if member is None or member["state"] != "live":
        text = f"{_run(run)} began at {since}. Its worker {run['owner']} sends no heartbeats, so another one will run it again."
        return Reason("worker_gone", text, "rota status")
    where = f"worker {member['id']} on {member['host']} (pid {member['pid']})"
    beat = f"Its last heartbeat came {rough_text(member['beat_s'])} ago."
    return Reason("running", f"{_run(run)} began at {since}, on {where}. {beat}", f"rota cancel {_key(run)} --running")


def _last_error(run: Row) -> Row:
    """The latest entry of a run. Empty if there is none, or if someone has edited the row."""
    last = (run["errors"] or [{}])[-1]
    return last if isinstance(last, dict) else {}


def _interrupted(run: Row) -> str:
    """Says what interrupted the run, if its latest entry is an interruption and not an error."""
    last = _last_error(run)
    return f" It starts again, because {last['message']}." if last.get("interruption") else ""


def _waiting(run: Row, status: StatusView) -> Reason:
    reason = _no_worker_yet(run, status)
    return reason._replace(text=reason.text + _interrupted(run))


def _no_worker_yet(run: Row, status: StatusView) -> Reason:
    queue = _queue(run["queue"], status)
    serve = f"rota worker MODULE:app --queue {run['queue']}"
    if run["unknown_since"]:
        text = f"{_run(run)} needs handler {run['handler']}. No worker of queue {run['queue']} has had it since"
        return Reason("no_handler", f"{text} {_time(run['unknown_since'])}.", serve)
    if run["ready_at"] and queue.get("paused"):
        return _queue_paused(queue)
    if run["ready_at"]:
        return _due(f"{_run(run)} has been due since {_time(run['due_at'])}", status)
    if "no_worker" in status.degraded or queue.get("consumers") == 0:
        text = f"{_run(run)} was due at {_time(run['due_at'])} and is in queue {run['queue']}, which no worker serves."
        return Reason("no_worker", text, serve)
    ahead = f" {count_text(queue['ready'], 'message is', 'messages are')} in the queue." if queue.get("ready") else ""
    text = f"{_run(run)} has waited {_span(run['claimed_at'], status.now)} for a free worker of queue {run['queue']}.{ahead}"
    return Reason("waits_for_worker", text, f"{serve} --concurrency N")


# The next run.


def _blocked(job: Row, status: StatusView) -> Reason | None:
    """The reason why the next run cannot start, although it is due or would be. None if it only is not due yet."""
    name, queue = _name(job), _queue(job["queue"], status)
    if job["paused"]:
        return Reason("paused", _who(job, "it"), f"rota resume {name}")
    if job["queue_paused"]:
        return _queue_paused(queue)
    if job["held"]:
        text = "A run is due, but the previous one has not ended, and `overlap` allows only one at a time."
        return Reason("overlap", text, f"rota runs --job {name}")
    if (job["next_run_at"] or "") > status.now:
        return None
    since = f"It has been due since {_time(job['next_run_at'])}"
    if queue.get("capped"):
        return Reason("queue_full", f"{since}. Queue {job['queue']} is full, so it waits in the store.", "rota status")
    return _due(since, status)


def _due(since: str, status: StatusView) -> Reason:
    if "no_scheduler" in status.degraded:
        return Reason("no_scheduler", f"{since}. No scheduler is running.", "rota scheduler")
    return Reason("due", f"{since}. A scheduler takes it next.", "rota status")


def _queue_paused(queue: Row) -> Reason:
    return Reason("paused", _who(queue, f"queue {queue['name']}"), f"rota resume --queue {queue['name']}")


def _who(row: Row, what: str) -> str:
    why = f": {row['paused_reason']}" if row["paused_reason"] else ""
    return f"{row['paused_by'] or 'Rota'} paused {what} at {_time(row['paused_at'])}{why}."


def _next(job: Row, now: str) -> Reason:
    at, name = f"{_time(job['next_run_at'])}, in {_span(now, job['next_run_at'])}", _name(job)
    if job["schedule"] is None:
        return Reason("not_due", f"It runs at {at}.", f"rota update {name} --in 0s")
    return Reason("not_due", f"The next run is at {at}{_local(job)}.", f"rota trigger {name}")


def _local(job: Row) -> str:
    """The local time of the next tick, and what a clock change does to it."""
    try:
        schedule, tick = Schedule.from_json(job["schedule"]), datetime.fromisoformat(job["scheduled_for"])
        (fire,) = fires(schedule, tick - timedelta(microseconds=1), 1)
    except (RotaError, ValueError, TypeError):  # the row was edited by hand
        return ""
    local = "" if schedule.tz == "UTC" else f" ({fire.local:%H:%M} in {schedule.tz})"
    return f"{local}, {fire.note}" if fire.note else local


# Runs that have ended.


def _dead(run: Row) -> Reason:
    text = f"{_run(run)} failed for good at {_time(run['died_at'])}: {run['reason']}."
    return Reason("dead", text, f"rota redrive {_key(run)}")


def _past(view: JobView, now: str) -> Iterator[Reason]:
    """Explains the latest ended run, and the latest skipped one if that was recent."""
    last = next(iter(view.history), None)
    skipped = next((run for run in view.history if run["outcome"] == "skipped"), None)
    if skipped and (skipped is last or seconds_between(skipped["ended_at"], now) < RECENT):
        yield _skipped(skipped, view)
    if last and last is not skipped:
        yield _ended(last, final=not (view.job or view.runs))


def _skipped(run: Row, view: JobView) -> Reason:
    policy, _, why = run["reason"].partition(": ")
    name = _name(view.job) if view.job else short(view.id)
    option = "--overlap wait" if policy == "overlap" else "--misfire run_all"
    at = run["ended_at"]
    other = next((each for each in view.history if each["begun_at"] and each["begun_at"] < at < each["ended_at"]), None)
    until = f" {_run(other)} ended at {_time(other['ended_at'])}." if other and policy == "overlap" else ""
    return Reason("skipped", f"{_run(run)} did not start: {why or policy}.{until}", f"rota update {name} {option}")


def _ended(run: Row, *, final: bool) -> Reason:
    end = " No other run is planned." if final else ""
    if run["outcome"] != "succeeded":
        why = f": {run['reason']}" if run["reason"] else ""
        return Reason(run["outcome"], f"{_run(run)} ended at {_time(run['ended_at'])}{why}.{end}")
    text = f"{_run(run)} began at {_time(run['begun_at'])} and took {_span(run['begun_at'], run['ended_at'])}."
    if seconds_between(run["due_at"], run["begun_at"]) < LATE:
        return Reason("succeeded", f"{text}{end}")
    claim, begin = _span(run["due_at"], run["claimed_at"]), _span(run["claimed_at"], run["begun_at"])
    late = f"It was due at {_time(run['due_at'])}, waited {claim} for a scheduler, and then {begin} for a worker."
    return Reason("ran_late", f"{text} {late}{end}")


def _forgotten(status: StatusView) -> Reason:
    keep = status.history.get("keep_s")
    kept = f"Rota keeps ended runs for {duration_text(keep)}" if keep else "Rota has deleted its ended runs"
    text = f"No job or run has this id. {kept}, so it ended earlier, or was never submitted."
    return Reason("unknown", text, "rota export --list")


# Words.


def _run(run: Row, article: str = "The") -> str:
    return f"{article} run of {_time(run['scheduled_for'])}"


def _key(run: Row) -> str:
    return f"{short(run['job_id'])}@{run['scheduled_for']}"


def _name(job: Row) -> str:
    return str(job["name"] or short(job["id"]))


def _queue(name: str, status: StatusView) -> Row:
    return next((each for each in status.queues if each["name"] == name), {"name": name, "paused_by": None})


def _time(at: str | None) -> str:
    """A time. Someone may have edited the row by hand, and then it may have none."""
    return f"{at[:19].replace('T', ' ')} UTC" if at else "an unknown time"


def _span(start: str, end: str) -> str:
    try:
        return rough_text(max(0.0, seconds_between(start, end)))
    except (TypeError, ValueError):  # as above
        return "an unknown time"
