"""Finds and describes the jobs and runs that an action on several rows will change."""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from rota.cli.actions import Action, counted
from rota.cli.render.output import by_state
from rota.cli.web.effects import declared_warnings
from rota.cli.web.filters import filled, keywords
from rota.cli.web.formats import FILTERS, described, kind, label, of_jobs, target
from rota.cli.web.run_lists import list_of, matching
from rota.sched.base.errors import UsageError
from rota.sched.client.lists import full_id
from rota.sched.model.filters import RUN_FILTERS, one_line
from rota.sched.model.hosted_tasks import handler_text
from rota.sched.model.waits import waits_for
from rota.sched.store.transaction import transaction
from rota.sched.store.views import Filter, Row
lazy from rota.cli.web.connections import Desk, Query

MOST = 10_000
"""The most rows that one action changes. Their ids have to fit into a form, and into the arguments of a command."""
NAMED = 20
"""If the user has selected at most this many rows, the confirmation page lists them by name."""


async def of_dead(desk: Desk, action: Action, fields: Query) -> dict[str, str]:
    """The fields that describe the dead runs which filters select."""
    limit, filters = fields.get("limit", ""), filled(fields, RUN_FILTERS)
    most = min(int(limit), MOST) if limit.isdecimal() and len(limit) < 10 else MOST
    rows: list[Any] = [run async for run in desk.client.dead(recent=True, limit=most, **keywords(filters))]
    found = {"filters": _filters(filters), "handlers": by_handler(rows)}
    if len(rows) < MOST:
        found["subject"] = counted(len(rows), "run")
    return found | (await named(desk, action, await described(desk.client, rows)) if len(rows) <= NAMED else {})


def _filters(filters: Query) -> str:
    return "\n".join(one_line(f"{name.replace('_', ' ')}: {value}") for name, value in filters.items())


def by_handler(rows: Iterable[Row]) -> str:
    counts = Counter(one_line(handler_text(row)) for row in rows).most_common()
    return "\n".join(f"{number:,} {handler}" for handler, number in counts)


async def named(desk: Desk, action: Action, rows: Sequence[Row]) -> dict[str, str]:
    """The fields that name the jobs of an action, and the jobs that it lets go next in their order keys."""
    ids, nexts = [row.get("job_id") or row["id"] for row in rows], []
    for job_id, row in zip(ids, rows, strict=True):
        ends = action.command in {"cancel", "discard"} and row.get("order_key")
        if ends and (order := (await desk.client.get(job_id)).order) and not order["ahead"]:
            for job in await described(desk.client, await _next_in_line(desk, order["order_key"], ids)):
                unless = ", unless it ends too, because it needs a job that ends" if waits_for(job) == "jobs" else ""
                nexts.append(f"Next in order key {job['order_key']!r}, once this job has ended: {_call(job)}{unless}")
    return {"names": "\n".join(map(_call, rows)), "next": "\n".join(nexts)}


async def _next_in_line(desk: Desk, key: str, without: Sequence[str]) -> list[Row]:
    """The earliest other job of an order key, if there is one. A redriven job waits in its line as a run."""
    rows: dict[str, Any] = {job["id"]: job async for job in desk.client.jobs(order_key=key, limit=len(without) + 1)}
    rows |= {run["job_id"]: run async for run in desk.client.runs(order_key=key, state="waiting")}
    places = await desk.client.run(transaction(reads=True)(desk.client.store.places_of)(sorted(rows.keys() - without)))
    return [rows[place.job_id] for place in sorted(places, key=lambda place: place.position)[:1]]


def _call(row: Row) -> str:
    return one_line(f"{handler_text(row)} {label(row)} {FILTERS['compact'](row)}")


async def of_rows(desk: Desk, action: Action, query: Query) -> dict[str, str]:
    """Returns the fields of an action on rows of a list.

    The form names each row, so the command does not change rows that begin to match the filters later.
    """
    found = await selection(desk, query)
    targets = await redrivable(desk, [*found.states]) if action.command == "redrive" else [*found.states]
    rows = [row for each in targets if (row := found.rows.get(job_of(each)))]
    subject = counted(len(targets), "job" if query["rows"] == "upcoming" else "run")
    fields = {"do": query["do"], "targets": " ".join(targets), "subject": subject, "handlers": by_handler(rows)}
    if found.filters is not None:
        fields["filters"] = _filters(found.filters)
    if len(targets) <= NAMED:
        fields |= await named(desk, action, await described(desk.client, rows))
    states = by_state(dict(Counter(found.states[each] for each in targets).most_common()))
    lines = [f"{states}. Rows that only match later are not affected."]
    if found.schedules:
        lines.append(f"This leaves out {counted(found.schedules, 'schedule')}. To end a schedule, tick it in the list.")
    if refused := len(found.states) - len(targets):
        lines.append(f"This leaves out {counted(refused, 'run')} that cannot be redriven.")
    if action.command == "cancel" and query["rows"] == "upcoming":
        lines += declared_warnings(rows, "cancel")
    if found.more:
        lines.append(f"More than {MOST:,} match: repeat this for the others.")
    fields["effects"] = "\n".join(lines)
    asked = (each for each in action.inputs if each.name not in {"members", "future-only", "still-wanted"})
    return fields | {each.name: each.value for each in asked}


async def redrivable(desk: Desk, targets: list[str]) -> list[str]:
    """Leaves out the jobs or runs that a redrive would refuse. Raises UsageError if that leaves none."""
    if not targets:
        return []
    which, refused = Filter(jobs=sorted({job_of(each) for each in targets}), limit=MOST), dict[str, str]()
    for run in await desk.client.judged((await desk.client.run(desk.client.store.find("dead", which))).rows):
        refused |= dict.fromkeys([run["job_id"], f"{run['job_id']}@{run['scheduled_for']}"], run["refusal"])
    if all(map(refused.get, targets)):
        raise UsageError(f"none of these runs can be redriven. {targets[0]}: {refused[targets[0]]}")
    return [each for each in targets if not refused.get(each)]


class Selected(NamedTuple):
    """The jobs or runs that an action is for.

    states: the state of each, by its id.
    rows: a row of each job that the store still has, by the job's id.
    filters: the filters that have selected them. None if the user has ticked them.
    more: whether more than MOST match.
    schedules: the number of schedules that match, and are left out.
    """

    states: dict[str, str]
    rows: dict[str, Row]
    filters: dict[str, str] | None = None
    more: bool = False
    schedules: int = 0


async def selection(desk: Desk, query: Query) -> Selected:
    """Finds the jobs or runs that an action is for. Raises UsageError if there are none.

    The field `rows` names the list. With the field `all`, the action is for the rows that match the list's filters now,
    except schedules. Otherwise it is for the ticked rows, each of which is a field `row:ID` with its state.
    """
    of, retry = list_of(query["rows"]), query["do"] == "retry"
    if query["do"] not in of.actions:
        raise UsageError(f"the list {query['rows']} has no action {query['do']!r}")
    if "all" in query:
        narrowed = {**query, "state": query.get("state") or "retrying"} if retry else query
        matched = [row async for row in matching(desk, of, narrowed, MOST + 1)]
        rows = [row for row in matched if row.get("schedule") is None]
        if not rows:
            raise UsageError("only schedules match: tick those that you mean" if matched else "nothing matches")
        found = Selected(
            {target(row): kind(row) for row in rows[:MOST]},
            {job_of(target(row)): row for row in rows},
            filled(narrowed, ["state", *of.filters]),
            len(matched) > MOST,
            len(matched) - len(rows),
        )
    else:
        states = {name.removeprefix("row:"): state for name, state in query.items() if name.startswith("row:")}
        if not states:
            raise UsageError("no row is selected: tick some")
        ids = [*map(job_of, states)]
        found = Selected(states, await of_jobs(desk.client, {"run": ids, of.kind: ids}))  # a job may only have its run
    chosen = {each: state for each, state in found.states.items() if state == "retrying" or not retry}
    if not chosen:
        raise UsageError("none of these runs waits for a retry: select runs that are retrying")
    return found._replace(states=chosen)


def job_of(name: str) -> str:
    """Returns the job id from the name of a row. Raises UsageError unless it is a full id."""
    if not (job := full_id(name.partition("@")[0])):
        raise UsageError(f"{name!r} is not a row of a list: tick the rows again")
    return job
