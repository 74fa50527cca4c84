"""Formats jobs and runs for people: the columns of each list, and the details of a job."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from rota.cli.render import output
from rota.cli.render.output import Columns, brief
from rota.cli.render.steps import end_of, left_out, signal_lines, step_lines, steps_of, whole_duration
from rota.sched.base.durations import count_text, duration_text, seconds_between, size_text
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import short
from rota.sched.base.masks import mask_text
from rota.sched.client.explain.findings import is_sleep, run_id
from rota.sched.client.explain.reasons import needs_text
from rota.sched.model.edits import change_text
from rota.sched.model.hosted_tasks import handler_text, shown_args, task_of
from rota.sched.model.limits.held_runs import due_since, is_paused, waits_for_resume
from rota.sched.model.on_late import late_text
from rota.sched.model.order import COUNTED
from rota.sched.model.paused import is_stopped
from rota.sched.model.retry_and_policy import stored_field
from rota.sched.model.waits import AWAITED, is_just_redriven, is_waiting, waits_for
lazy from rich.text import Text
lazy from rota.sched.client.client import Client
lazy from rota.sched.client.explain import Reason
lazy from rota.sched.model.names import HandlerRow
lazy from rota.sched.store.views import JobView, Row, RowKind
lazy from rota.sched.timing.schedule import Schedule

_TIMES = {"cron", "every", "months", "rrule", "tz", "local", "anchor", "calendar", "roll", "business_day"}
"""The fields of a schedule that are no policies."""


def schedule(job: Row) -> str:
    """Describes the schedule of a job. Empty if the job runs once."""
    stored = job["schedule"]
    if not stored:
        return ""
    try:
        if stored.keys() & {"months", "rrule", "calendar"} or isinstance(stored.get("cron"), list):
            return Schedule.from_json(stored).text()
        if stored.get("local"):
            return f"every {duration_text(stored['every'])} {stored['tz']}"
        return (
            f"{stored['cron']} {stored.get('tz', 'UTC')}"
            if stored.get("cron")
            else f"every {duration_text(stored['every'])}"
        )
    except AttributeError, LookupError, TypeError, ValueError, UsageError:  # the row was edited by hand
        return f"{stored!s:.100}"


def policies(job: Row) -> str:
    """Describes the policies of a schedule that differ from the defaults."""
    stored = job["schedule"] if isinstance(job["schedule"], dict) else {}
    return ", ".join(_policy(name, value) for name, value in stored.items() if name not in _TIMES)


_URGENCY = ("priority", "deadline", "on_late", "implied")


def urgency(row: Row) -> str:
    """Describes the priority, the deadline and the `on_late` of a job or live run."""
    priority, deadline, on_late = (stored_field(row.get("policy"), name) for name in _URGENCY[:3])
    if isinstance(deadline, int | float):
        deadline = f"{duration_text(deadline)} after the tick"
    named = {"priority": priority, "deadline": deadline, "on_late": on_late}
    return ", ".join(f"{name} {value}" for name, value in named.items() if value)


def _policy(name: str, value: object) -> str:
    if isinstance(value, list):
        more = [f"and {len(value) - 5} more"] if len(value) > 5 else []
        return " ".join(map(str, [name, *value[:5], *more]))
    if name in {"jitter", "grace", "catchup_window"} and isinstance(value, int | float):
        return f"{name} {duration_text(value)}"
    return f"{name} {value}"


def awaited_text(job: Row) -> str:
    """Names what a job or run without a due time waits for. Empty for all others."""
    return AWAITED.get(waits_for(job), "")


def next_run(job: Row) -> str:
    """The time of a job's next run. A job that waits for other jobs, or for its turn, has none yet."""
    if resume := job.get("at_resume"):
        return "at the resume" if resume.runs else output.when(resume.then)
    return "" if awaited_text(job) else output.when(job["next_run_at"])


def job_state(job: Row) -> str:
    """Describes the state of a job: scheduled, waiting, or paused by whom and why."""
    if job["paused"]:
        return output.paused_text(job["paused_by"], job["paused_at"], job["paused_reason"])
    if job["queue_paused"]:
        return "paused: its queue is paused"
    if awaited := awaited_text(job):
        return f"waits for {awaited}"
    return "waits until its run has ended" if job["held"] else "scheduled"


def listed_state(job: Row) -> str:
    """Describes the state of a job for a list. It also says if the job is overdue, because lists have no column for that."""
    late = f"overdue since {output.when(job['overdue']['overdue_at'])}, " if job["overdue"] else ""
    return f"{late}{job_state(job)}"


def reason(run: Row) -> str:  # noqa: PLR0911 - one for each kind
    """Returns the reason of a run's outcome, or its latest error."""
    if recovered := run.get("recovered"):
        since = "has since succeeded" if recovered == "succeeded" else "has since been redriven"
        return f"its child {since}, and this run needs a redrive. Before that, {run['reason']}"
    if run.get("reason") or run.get("outcome") == "succeeded":
        return str(run["reason"] or "")
    if run.get("state") and "limits" in run and waits_for_resume(run):
        error = run["state"] == "retrying" and reason({"errors": run["errors"]})
        return f"its job is paused, after {error}" if error else "its job is paused"
    if run.get("woken") or (run.get("state") and awaited_text(run)):
        return "its wait has ended" if run.get("woken") else f"it waits for {awaited_text(run)}"
    match run.get("errors"):
        case [*_, last] if is_sleep(last):
            return str(last["message"]) if run.get("state") == "sleeping" else ""
        case [*_, {"type": kind, "message": message}]:
            due = f"redriven, due at {output.when(run['due_at'])}, after " if is_just_redriven(run) else ""
            return f"{due}{kind}: {message}"
    return ""


def holder(run: Row) -> str:
    """The limit or pause that keeps a run from starting. Empty if there is none."""
    if run.get("state") == "held" and is_paused(run):
        return "its job is paused"
    if not (waits := run.get("waits")):
        return ""
    causes = waits.get("all") or [waits]
    return "; ".join(
        each["why"] if each["limit"] in {"overlap", "replaced"} else f"limit {each['limit']}: {each['why']}"
        for each in causes
    )


def listed_reason(run: Row) -> str:
    return _with_deadline(run, holder(run) or reason(run))


def past_reason(run: Row) -> str:
    return _with_deadline(run, reason(run))


def _with_deadline(run: Row, why: str) -> str:
    return "; ".join(filter(None, (run.get("late") and late_text(run["late"]), why)))


def described(client: Client, rows: Sequence[Any]) -> list[Row]:
    """Adds to the rows of a list what `holder`, `next_run` and `reason` need."""
    found: list[Row] = []
    for n in range(0, len(rows), 1000):
        part = rows[n : n + 1000]
        needed = any("job_id" in row or is_stopped(row) for row in part)
        found += client.run(client.store.described(part)) if needed else part
    return found


def redriven(run: Row) -> str:
    """Describes the redrives of a run: their number, and who made the last one."""
    match run["lineage"]:
        case [*_, {"by": by}]:
            return f"{run['redrives']}, by {by}"
    return ""


def arguments(row: Row, most: int = 200) -> str:
    """The beginning of the arguments of a job or run. For a hosted task that hides them, the text in their place."""
    shown = shown_args(row)
    return output.cut(mask_text(shown), most) if isinstance(shown, str) else brief(shown, most)


def task_lines(view: JobView) -> list[str]:
    """A line with the name and the id of a job's hosted task. Nothing for other jobs."""
    name, task_id = task_of(view.job or next(iter([*view.runs, *view.dead, *view.history]), {}))
    return [" ".join(filter(None, ["task", name, task_id and f"with id {task_id}"]))] if name or task_id else []


_RUN: Columns = {
    "RUN": run_id,
    "HANDLER": handler_text,
    "QUEUE": "queue",
}
COLUMNS: dict[str, Columns] = {
    "job": {
        "ID": lambda job: short(job["id"]),
        "NAME": "name",
        "HANDLER": handler_text,
        "QUEUE": "queue",
        "NEXT RUN (UTC)": next_run,
        "SCHEDULE": schedule,
        "POLICIES": policies,
        "STATE": listed_state,
    },
    "run": {**_RUN, "STATE": "state", "ATTEMPT": "attempt", "BEGUN AT": "begun_at", "REASON": listed_reason},
    "history": {**_RUN, "OUTCOME": "outcome", "ATTEMPT": "attempt", "ENDED AT": "ended_at", "REASON": past_reason},
    "dead": {**_RUN, "ATTEMPTS": "attempt", "REDRIVEN": redriven, "DIED AT (UTC)": "died_at", "REASON": reason},
    "timeline": {**_RUN, "SCHEDULE": "schedule_name", "STATE": "state", "ENDED AT": "ended_at", "REASON": "reason"},
    "ended_schedule": {
        "ID": lambda ended: short(ended["job_id"]),
        "NAME": "name",
        "HANDLER": "handler",
        "QUEUE": "queue",
        "SCHEDULE": schedule,
        "ENDED AT (UTC)": "ended_at",
    },
    "cause": {
        "RUNS": "runs",
        "HANDLER": "handler",
        "QUEUE": "queue",
        "LATEST (UTC)": "last_at",
        "CAUSE": "cause",
    },
    "day": {
        "DAY (UTC)": "day",
        "RUNS": lambda day: f"~{day['rows']}",
        "SIZE": lambda day: size_text(day["bytes"]),
        "DELETED AT (UTC)": "goes_at",
        "": lambda day: "incomplete" if day["open"] else "",
    },
}
"""The columns of each list that `Store.find` returns."""


def columns(kind: RowKind, found: Sequence[Row]) -> Columns:
    """The columns for these rows. If there are hosted tasks among them, their ids follow the handler."""
    listed = list(COLUMNS[kind].items())
    if any(task_of(row).id for row in found):
        listed.insert(list(COLUMNS[kind]).index("HANDLER") + 1, (output.TASK_ID, lambda row: task_of(row).id))
    return dict(listed)


_NOTES = {
    "retry_at": "next attempt due at {retry_at}",
    "catchup": "claimed late",
    "missed": "ticks skipped before this run: {missed}",
    "expires_at": "expires at {expires_at} unless it has started by then",
    "unknown_since": "waiting since {unknown_since} for a worker that has its handler",
    "progress": "{progress[fraction]:.0%} at {progress[at]}: {progress[note]}",
    "checkpoint": "checkpoint {checkpoint}",
    "cancel_requested": "cancel requested: {cancel_reason}",
}
"""The columns of a live run that get a line if they are set."""


def job_lines(view: JobView, handlers: Mapping[str, HandlerRow], reasons: Iterable[Reason]) -> Iterator[str | Text]:
    """Describes a job: why it waits, its next run, its live and dead runs, its history, and its signals.

    The run with the latest error also shows its logs, and that error's traceback.
    """
    waiting = view.state != "paused" and next(filter(is_waiting, (view.job or {}, *view.runs)), None)
    yield f"job {view.id}: {'waiting for ' + awaited_text(waiting) if waiting else view.state}"
    yield from (f"  {line}" for line in task_lines(view))
    for each in reasons:
        line = f"  {each.title}. {each.text}" + (f" -> {each.remedy}" if each.remedy else "")
        yield Text(line, "red") if each.code == "overdue" else line
    for late in view.late:
        yield Text(f"  Late. Run {run_id(late)} {late_text(late)}.", "red")
    runs = [*view.runs, *view.dead, *view.history]
    whole = view.job is None and len(runs) == 1
    failed = next((run for run in runs if any(error.get("traceback") for error in run["errors"] or [])), None)
    if order := order_text(view):
        yield f"  order key {order}"
    for parent in view.parents:
        yield f"  called by step {parent['step_name']!r} of run {parent['job_id']}@{parent['scheduled_for']}"
    if view.job:
        yield from _future(view, view.job)
    for run in view.runs:
        more = [*_live(run, handlers.get(run["handler"])), *step_lines(steps_of(view, run))]
        yield from _run("run", run, run["state"], more, whole=whole, trace=run is failed)
    for run in view.dead:
        yield from _run("dead", run, "dead", step_lines(steps_of(view, run)), whole=whole, trace=run is failed)
    for run in view.history:
        yield from _run("past", run, run["outcome"], step_lines(steps_of(view, run)), whole=whole, trace=run is failed)
    yield from signal_lines(view)
    yield from left_out(view)


def order_text(view: JobView) -> str:
    """The order key of a job, and its place in the line. Empty if it has no order key."""
    rows = (view.job, *view.runs, *view.dead, *view.history)
    key = next((row["order_key"] for row in rows if row and row.get("order_key")), "")
    if not (order := view.order):
        return str(key)
    numbers = (f"{'~' * (order[side] > COUNTED)}{order[side]:,} {side}" for side in ("ahead", "behind"))
    return f"{order['order_key']}: {', '.join(numbers)}{', released if it dies' * order['release_on_dead']}"


def _future(view: JobView, job: Row) -> Iterator[str]:

    named = f"{job['name']}, " if job["name"] else ""
    start = f"waits for {awaited}" if (awaited := awaited_text(job)) else f"next at {job['next_run_at']}"
    if resume := job.get("at_resume"):
        times = ["at the resume"] * bool(resume.runs) + [f"at {resume.then}"] * bool(resume.then)
        start = f"next {', then '.join(times)}" if times else "no further run"
    yield f"  {named}{job['handler']} on {job['queue']}, {start}, version {job['version']}"
    if view.needs:
        yield f"  {needs_text(view.needs)} ({output.by_state(view.needs['states'])})"
    yield "  " + ", ".join(filter(None, [schedule(job) or "once", policies(job)]))
    yield f"  args {arguments(job)}"
    if job["runs_left"] is not None:
        yield f"  ends after {count_text(job['runs_left'], 'more run')}"
    if text := urgency(job):
        yield f"  {text}"
    own = job["policy"]
    if own := {name: own[name] for name in own if name not in _URGENCY} if isinstance(own, dict) else own:
        yield f"  own policy: {brief(own)}"
    if job["paused"] or job["queue_paused"] or job["held"]:
        yield f"  {job_state(job)}"
    for change in job["changes"]:
        yield f"  {change_text(change)}"


def failed_part(error: Row) -> str:
    """The step or attempt that had an error. Each stored step restarts the count of attempts, so there it would mislead."""
    return f"step {error['step']!r}" if error.get("step") else f"attempt {error.get('attempt')}"


def _run(title: str, run: Row, state: str, more: Iterable[str], *, whole: bool, trace: bool) -> Iterator[str]:
    """Describes a run. With `whole`, also its arguments. With `trace`, also its logs, and the traceback of its latest error."""
    ended = end_of(run)
    took = f", took {output.duration(seconds_between(run['begun_at'], ended))}" if ended and run["begun_at"] else ""
    took = took if (span := whole_duration(run)) is None else f", took {output.duration(span)} since it was due"
    attempt = "" if state == "sleeping" else f", attempt {run['attempt']}"
    yield f"{title} {run_id(run)}: {state}{attempt}{took}, {run['handler']} on {run['queue']}"
    if why := reason(run):
        yield f"  {why}"
    if whole:
        yield f"  args {arguments(run)}"
    if run.get("result") is not None:
        yield f"  result {brief(run['result'])}"
    if run["losses"]:
        yield f"  {count_text(run['losses'], 'worker was', 'workers were')} lost while running it"
    yield from more
    for redrive in run["lineage"] or []:
        at = output.when(redrive["at"])
        attempts = count_text(redrive["attempts"], "attempt")
        yield f"  redriven at {at} by {redrive['by']}, after {attempts}: {redrive['reason']}"
    errors = [error for error in run["errors"] or [] if not is_sleep(error)]  # the steps list each wait
    for error in errors:
        after = ", after its commit" if error.get("after_commit") else ""
        yield f"  {failed_part(error)}{after}: {error.get('type')}: {error.get('message')}"
        if trace and error is next(each for each in reversed(errors) if each.get("traceback")):
            yield from (f"{output.CONTINUED}{line}" for line in error["traceback"].splitlines())
        if trace and error.get("log"):
            yield f"  log of {failed_part(error)}, in UTC:"
            yield from (f"{output.CONTINUED}{part}" for line in error["log"] for part in log_line(line).split("\n"))


def log_line(line: Mapping[str, Any]) -> str:
    """A line of an attempt's log. The further lines of a message are indented, so that they cannot pose as lines of the log."""
    if "left_out" in line:
        return f"... {line['message']} ..."
    source = "" if line["logger"] in {"", "root"} else f"{line['logger']}: "
    text = output.shown(source + line["message"]).replace("\n", "\n" + " " * 21)
    return f"{line['at'][11:23]} {line['level']:7} {text}"


def _live(run: Row, handler: HandlerRow | None) -> Iterator[str]:
    running = run["state"] == "running"
    if text := urgency(run):
        yield f"  {text}"
    if running:
        timeout = stored_field(run["policy"], "timeout") or (handler.options.get("timeout") if handler else None)
        yield f"  begun at {run['begun_at']} by worker {run['owner']}" + (
            f", timeout {duration_text(timeout)}" if timeout else ""
        )
    elif is_paused(run):
        yield "  held until its job is resumed"
    elif waits := run.get("waits"):
        more = f", {count_text(waits['ahead'], 'run')} ahead of it" if waits["ahead"] else ""
        since = f", and due since {output.when(due)}" if (due := due_since(run)) else ""
        yield f"  held by limit {waits['limit']}{since}: {waits['why']}{more}"
    values = {
        **run,
        "retry_at": None if running or run["state"] == "sleeping" else run["retry_at"],
        "missed": "too many to count" if run["missed"] is None else run["missed"],
        "progress": None if "works_on" in (run.get("progress") or ()) else run.get("progress"),  # `explain` has that
        "checkpoint": None if run["checkpoint"] is None else brief(run["checkpoint"]),
    }
    for name, text in _NOTES.items():
        if values[name]:
            yield "  " + text.format_map(values)
