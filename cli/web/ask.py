"""Gathers the page that asks before an action."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from rota.cli.actions import ACTIONS
from rota.sched.base.errors import UsageError
from rota.sched.model.held import is_untouched

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.cli.web.connections import Desk

    Context = dict[str, Any]
    Query = Mapping[str, str]


async def ask(desk: Desk, query: Query) -> Context:
    """The page of an action, which says what will happen. It also has the current values of a job that the user edits."""
    action = ACTIONS.get(query.get("do", ""))
    if action is None:
        raise UsageError(f"there is no action {query.get('do')!r}")
    values: dict[str, Any] = {}
    if action.command == "update":
        view = await desk.client.get(query.get("id", ""))
        row = view.job or next(filter(is_untouched, view.runs), None)
        if row is None:
            raise UsageError("this job has ended, so it cannot be changed")
        schedule = row["schedule"] if isinstance(row.get("schedule"), dict) else {}
        values = (
            {"tz": "UTC", "misfire": "run_latest", "overlap": "allow", **schedule}
            if schedule
            else {"at": row["scheduled_for"]}
        )
        values |= {
            "queue": row["queue"],
            "args": json.dumps(row["args"], ensure_ascii=False),
            "version": row.get("version"),
        }
        names = {"cron" if "cron" in schedule else "every", "tz", "misfire", "overlap"} if schedule else {"at"}
        inputs = [each for each in action.inputs if each.name in names | {"queue", "args", "reason"}]
        action = action._replace(inputs=inputs)
    return {"action": action, "values": values}
