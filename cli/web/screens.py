"""Gathers what each screen shows. A screen reads a bounded part of the store, however many jobs and runs it has."""

from collections.abc import Mapping, Sequence
from typing import Any

from rota.cli.actions import runs_of
from rota.cli.web import form_screens
from rota.cli.web.batches import members
from rota.cli.web.charts import Bar, bars
from rota.cli.web.connections import Context, Desk, Query
from rota.cli.web.filters import filled, keywords, searched
from rota.cli.web.find import find
from rota.cli.web.formats import duration
from rota.cli.web.gaps import gaps_screen
from rota.cli.web.job_screen import job
from rota.cli.web.paging import Rows, read_page, slice_of
from rota.cli.web.run_lists import runs, runs_form
from rota.cli.web.schedule_screens import load, schedules, spike
from rota.cli.web.screen import Screen
from rota.cli.web.trends import handlers
from rota.sched.base.durations import count_text
from rota.sched.model.dead import PORTION, has_cause
from rota.sched.model.filters import JOB_FILTERS, RUN_FILTERS
from rota.sched.model.waits import WAITING
from rota.sched.store.common.late_lists import LISTED
from rota.sched.store.views import Row


async def now(desk: Desk, _: Query) -> Context:
    """The health of the whole system, and the last hour."""
    status = await desk.status()
    deaths = await read_page(desk, Rows("dead", {}), 5)
    ended, slowest = sum(each["ended"] for each in status.hour), max(each["late_s"] for each in status.hour)
    runs, late = [], []
    for each in status.hour:
        at, counted = each["minute"][11:16], count_text(each["ended"], "run")
        runs.append(Bar(each["ended"], at, f"{counted}, {each['dead']} dead", each["dead"]))
        late.append(Bar(each["late_s"], at, duration(each["late_s"])))
    return {
        "command": "rota status",
        "listed": LISTED,
        "died": sum(each["dead"] for each in status.hour),
        "waiting": [*WAITING.values()],
        "troubles": [(word, *status.problem(word)) for word in status.degraded],
        "deaths": deaths,
        "ended": ended,
        "slowest": slowest,
        "runs": bars(runs, f"{count_text(ended, 'run')} ended in the last hour, minute by minute"),
        "late": bars(
            late, f"in the last hour, runs started up to {duration(slowest)} late, minute by minute", duration
        ),
    }


async def dead(desk: Desk, query: Query) -> Context:
    """Dead runs, grouped by their cause. Each row comes with the options that select its runs.

    One step of a search counts a bounded number of dead runs. The field `older` is the cursor of that step, and `after` pages
    through its causes.
    """
    client, filters = desk.client, filled(query, RUN_FILTERS)
    step = await client.causes_step(keywords(filters), query.get("older") or None)
    page = slice_of(step.rows, query)
    latest = await client.judged((await client.search_page("dead", keywords(filters), limit=PORTION)).rows)
    causes = [(row, runs_of(row, filters), _refusal(row, latest)) for row in page.rows]
    shown = {"causes": causes, "page": page, "step": step, "counted": sum(row["runs"] for row in step.rows)}
    return {"kind": "dead", **shown, **searched("rota dead --causes", query, RUN_FILTERS)}


def _refusal(cause: Mapping[str, Any], latest: Sequence[Row]) -> str | None:
    """Returns why a redrive would refuse all dead runs of a cause.

    None if one of them can be redriven, or if some are not in `latest`, the recent dead runs that were checked.
    """
    alike = (run for run in latest if all(run[name] == cause[name] for name in ("queue", "handler")))
    alike = (run for run in alike if cause["first_at"] <= run["died_at"] <= cause["last_at"])
    whys = [run["refusal"] for run in alike if run["refusal"] and has_cause(run["reason"], cause["cause"])]
    return whys[0] if len(whys) >= cause["runs"] else None


SCREENS = {
    "/": Screen("Now", "now.html", now),
    "/schedules": Screen("Schedules", "schedules.html", schedules, lambda _: {"names": JOB_FILTERS}),
    "/runs": Screen("Runs", "runs.html", runs, runs_form),
    "/dead": Screen("Dead", "dead.html", dead, lambda _: {"names": RUN_FILTERS}),
    "/queues": Screen("Queues", "queues.html", form_screens.queues),
    "/load": Screen("Next 24 hours", "load.html", load, lambda _: {"names": JOB_FILTERS}),
    "/handlers": Screen("Handlers", "handlers.html", handlers, lambda _: {"known": ()}),
    "/find": Screen("Search", "find.html", find, lambda _: {}, listed=False),
    "/spike": Screen("Schedules of a minute", "spike.html", spike, listed=False),
    "/job": Screen("Job", "job.html", job, listed=False),
    "/gaps": Screen("Gaps", "gaps_screen.html", gaps_screen, listed=False),
    "/members": Screen("Members", "members.html", members, listed=False),
    **form_screens.SCREENS,
}
"""The screens by their paths."""
