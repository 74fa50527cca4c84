"""Reads the values of a job that its form offers for an edit."""

import json
from typing import Any

from rota.cli.options import CALENDAR, RECURRING
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import UsageError
from rota.sched.base.sizes import LARGE, LEFT_OUT_JSON
from rota.sched.model.hosted_tasks import is_editable
from rota.sched.model.limits.held import is_untouched
from rota.sched.model.waits import waits_for
lazy from rota.cli.web.connections import Desk


async def current(desk: Desk, target: str) -> tuple[str, dict[str, str]]:
    """The version of a job, and the values that users can edit."""
    view = await desk.client.get(target)
    row = view.job or next(filter(is_untouched, view.runs), None)
    if row is None:
        raise UsageError("this job was sent to a worker or has ended, so it cannot be changed")
    args = json.dumps(row["args"], ensure_ascii=False)
    values = {"queue": row["queue"]}
    if is_editable(row):
        values["args"] = args if len(args) <= LARGE else LEFT_OUT_JSON
    if isinstance(schedule := row.get("schedule"), dict) and schedule:
        values |= _of_schedule(schedule)
    elif waits_for(row) != "jobs":
        values["at"] = row["scheduled_for"]
    return str(row.get("version") or ""), values


def _of_schedule(stored: dict[str, Any]) -> dict[str, str]:
    """The fields of a schedule as a user would type them. The row may be invalid, and the form then serves to correct it."""
    known = {"tz": "UTC", "misfire": "run_latest", "overlap": "allow", **stored}
    if isinstance(known.get("cron"), list):
        known["cron"] = "; ".join(map(str, known["cron"]))
    if isinstance(known.get("every"), int | float):
        known["every"] = duration_text(known["every"])
    if "months" in known:
        known["every"] = f"{known['months']}mo"
    kind = next((name for name in RECURRING if name in known), "every")
    names = (kind, "tz", "misfire", "overlap", *(CALENDAR if "calendar" in known else ()))
    return {name.replace("_", "-"): str(known.get(name, "")) for name in names}
