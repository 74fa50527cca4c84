"""Formats values for the pages of the console."""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import wraps
from typing import Any

from cron_descriptor import Options, get_description
from markupsafe import Markup
from rota.cli.render import output, rows, steps
from rota.sched.base.durations import count_text, duration_text, rough_text, seconds_between
from rota.sched.base.ids import short
from rota.sched.base.masks import has_secret, mask_json
from rota.sched.base.sizes import LARGE
from rota.sched.model.edits import change_text
from rota.sched.model.hosted_tasks import handler_text, shown_args, task_of
from rota.sched.model.limits import key_text
from rota.sched.model.limits.held_runs import is_untouched
from rota.sched.model.on_late import late_text
from rota.sched.model.order import behind_text, stuck_text
from rota.sched.model.overdue import overdue_text
from rota.sched.model.states import STATES
from rota.sched.model.steps import SHOWN_BYTES
from rota.sched.model.waits import is_waiting
from rota.sched.store.views import JOB_STATES, Filter, Row, RowKind
from rota.sched.timing.zones import zone
lazy from rota.sched.client.client import AsyncClient
lazy from rota.sched.model.needs import BatchMember

_STORED_TIME = re.compile(r"(?:(?<=[0-9a-f]{4})(@)|(?<![^\s(]))(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z)")


def plain(at: str | None) -> str:
    """A time to the second, with its zone."""
    return f"{output.when(at)} UTC" if at else ""


def sentence(text: str) -> str:
    """A text that begins with a capital letter. Jinja's own filter would change the other letters, too."""
    return text[:1].upper() + text[1:]


def code(text: str | None) -> Markup:
    """A message in which each part in backticks is shown as code. Outside these parts, times are shown as everywhere else."""
    text = re.sub(
        r"(`rota [a-z ]+#)(?![^`]*`(?!\w))", r"\1`", text or ""
    )  # in a cause, `#` stands for an id and its backtick
    parts = enumerate(re.split(r"(?<![^\s(])`([^`\n]+)`(?!\w)", text))
    return Markup().join(Markup("<code>{}</code>").format(part) if n % 2 else _times(part) for n, part in parts)


def _times(text: str) -> str:
    """Rewrites the times that have Rota's stored form, also in the name of a run."""
    return _STORED_TIME.sub(lambda found: f"{' of ' * bool(found[1])}{plain(found[2])}", text)


def moment(at: str | None, now: str) -> Markup:
    """A time, and how far it is from now. The date is left out if it is today's."""
    if not at:
        return Markup("")
    shown, span = plain(at), seconds_between(now, at)
    away = f"in {rough_text(round(span))}" if span > 0 else f"{rough_text(round(-span))} ago"
    short_ = shown[11:] if at[:10] == now[:10] else shown
    return Markup('<time datetime="{}" title="{}">{}</time> <small>{}</small>').format(at, shown, short_, away)


def duration(seconds: float | None) -> str:
    return "" if seconds is None else rough_text(seconds)


def took(run: Row) -> str:
    """The duration of an ended run's last attempt. That of a run which has slept or was redriven includes those times."""
    if (whole := steps.whole_duration(run)) is not None:
        return rough_text(whole)
    end = steps.end_of(run)
    return rough_text(max(0.0, seconds_between(run["begun_at"], end))) if end and run["begun_at"] else ""


def expression(job: Row) -> str:
    """The cron expressions of a schedule, with its time zone and calendar. Empty for an interval or a rule."""
    return rows.schedule(job) if (job["schedule"] or {}).get("cron") else ""


def schedule(job: Row) -> str:
    """A schedule in words, such as `At 02:00`."""
    stored = job["schedule"]
    if not stored:
        return "once"
    options = Options()
    options.use_24hour_time_format = True
    try:
        if cron := stored.get("cron"):
            times = "; ".join(get_description(each, options) for each in ([cron] if isinstance(cron, str) else cron))
            return times + _business_days(stored)
        if "every" in stored and "calendar" not in stored:
            return f"every {duration_text(stored['every'])}"
        return rows.schedule(job)
    except Exception:  # noqa: BLE001 - the row may hold anything, and some expressions have no description
        return rows.schedule(job)


def _business_days(stored: Row) -> str:
    """What a schedule's calendar adds to the description of its times."""
    if "calendar" not in stored:
        return ""
    if (number := stored.get("business_day")) is not None:
        day = "the last business day" if number == -1 else f"business day {number}"
        return f", on {day} of the month in {stored['calendar']}"
    days = "only on business days" if stored["roll"] == "skip" else f"or on the {stored['roll']} business day"
    return f", {days} in {stored['calendar']}"


def local(job: Row) -> str:
    """The next run of a schedule in its own time zone. Empty if that is UTC."""
    try:
        name = job["schedule"]["tz"]
        return f"{datetime.fromisoformat(job['next_run_at']).astimezone(zone(name)):%Y-%m-%d %H:%M} {name}"
    except Exception:  # noqa: BLE001 - as above
        return ""


def state(run: Row) -> str:
    """The state of a live run, or the outcome of an ended one."""
    return str(run.get("state") or run.get("outcome") or "dead")


def latest(run: Row) -> Any:
    """When a run ended, or else when its last attempt began."""
    return steps.end_of(run) or run["begun_at"]


def run_id(run: Row) -> str:
    return f"{run['job_id']}@{run['scheduled_for']}"


def target(row: Row) -> str:
    """The id by which a command finds a job or run."""
    return run_id(row) if "job_id" in row else str(row["id"])


def kind(row: Row) -> str:
    """The state of a run, or the kind of a job, in words that can follow a number."""
    if "job_id" in row:
        return state(row)
    return "with a schedule" if row["schedule"] else "without a schedule"


def label(row: Row) -> str:
    """The name or job key of a job or run, or else its short id.

    A hosted task is labelled with its task id, which stays in its arguments after the key has expired.
    """
    return str(task_of(row).id or row.get("label") or row.get("name") or short(row.get("job_id") or row["id"]))


def lasted(run: Row, now: str) -> str:
    """The duration of the last attempt, or of a running one so far."""
    if state(run) == "retrying" and run["errors"] and run["errors"][-1].get("at", "") >= (run["begun_at"] or now):
        return rough_text(seconds_between(run["begun_at"], run["errors"][-1]["at"]))
    return rough_text(max(0.0, seconds_between(run["begun_at"], now))) if state(run) == "running" else took(run)


def as_json(value: Any) -> str:
    """A JSON value on several lines. Of a large one, only the beginning. One with secrets has one line, as the masks need it."""
    value = output.own_first(value)
    text = mask_json(value) if has_secret(value) else json.dumps(value, ensure_ascii=False, indent=2)
    return text if len(text) <= LARGE else f"{text[:LARGE]}…\nThe command rota show --json prints the rest."


def arguments(row: Row) -> str:
    """The arguments of a job or run on several lines. For a hosted task that hides them, the text in their place."""
    shown = shown_args(row)
    return rows.arguments(row, LARGE) if isinstance(shown, str) else as_json(shown)


def _tolerant(filter_: Callable[..., Any]) -> Callable[..., Any]:
    """Makes a template filter return `?` for a value that it cannot format, such as one edited by hand, so the page still renders."""

    @wraps(filter_)
    def format_(*values: Any) -> Any:
        try:
            return filter_(*values)
        except Exception:  # noqa: BLE001 - a row may hold anything
            return "?"

    return format_


_ALL: dict[str, Callable[..., Any]] = {
    "arguments": arguments,
    "as_json": as_json,
    "by_state": output.by_state,
    "change": change_text,
    "code": code,
    "compact": lambda row: rows.arguments(row, 500),
    "duration": duration,
    "expression": expression,
    "handler": handler_text,
    "holder": rows.holder,
    "job_state": rows.job_state,
    "kind": kind,
    "label": label,
    "lasted": lasted,
    "latest": latest,
    "limit_key": key_text,
    "local": local,
    "moment": moment,
    "late": late_text,
    "overdue": overdue_text,
    "log_line": rows.log_line,
    "percent": lambda part: f"{part:.0%}",
    "plain": plain,
    "policies": rows.policies,
    "urgency": rows.urgency,
    "reason": rows.reason,
    "run_id": run_id,
    "runs": lambda number: count_text(int(number), "run"),
    "schedule": schedule,
    "sentence": sentence,
    "short": short,
    "signal_fate": steps.signal_fate,
    "signal_value": lambda signal: steps.signal_value(signal, SHOWN_BYTES),
    "state": state,
    "step_text": lambda step: steps.step_text(step, SHOWN_BYTES),
    "step_took": steps.step_took,
    "stuck": stuck_text,
    "target": target,
    "task": task_of,
    "took": took,
    "untouched": is_untouched,
    "awaited": rows.awaited_text,
    "is_waiting": is_waiting,
    "behind": behind_text,
    "order": rows.order_text,
    "named": lambda job: job["id"] if job.get("tenant") else job["name"] or job["id"],  # tenants can share a name
}
FILTERS = {name: _tolerant(each) for name, each in _ALL.items()}
"""The filters of the templates."""


# The functions below read the fields that identify a job or run in a list: its handler, its arguments, and its name or
# key.

_KINDS: dict[str, RowKind] = {**dict.fromkeys(JOB_STATES, "job"), **dict.fromkeys(STATES, "run"), "dead": "dead"}


async def described(client: AsyncClient, rows: Sequence[Any]) -> list[Row]:
    """Adds to each row the name or key of its job, and the limit that it waits for, if any."""
    return await client.run(client.store.described(rows)) if rows else []


async def of_members(client: AsyncClient, members: Sequence[BatchMember]) -> dict[str, Row]:
    """Returns the job or run of each member, by job id.

    A member is missing if its state has just changed, or its history is gone.
    """
    ids: defaultdict[RowKind, list[str]] = defaultdict(list)
    for member in members:
        ids[_KINDS.get(member.state, "history")].append(member.job_id)
    return await of_jobs(client, ids)


async def of_jobs(client: AsyncClient, ids: Mapping[RowKind, Sequence[str]]) -> dict[str, Row]:
    """Returns one described row for each job, by job id. `ids` has the jobs by the kind of row to look for."""
    rows: list[Row] = []
    for kind, jobs in ids.items():
        rows += (await client.run(client.store.find(kind, Filter(jobs=jobs, limit=1)))).rows
    return {row.get("job_id") or row["id"]: row for row in await described(client, rows)}
