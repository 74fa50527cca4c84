"""Says what an action on several jobs or runs will change, for its confirmation page."""

from collections.abc import Iterator, Sequence
from typing import Any

from rota.cli.actions import ACTIONS, STILL_WANTED, Action, Input, command, counted
from rota.cli.render.output import by_state
from rota.cli.web.action_counts import declared_warnings, parents_warning
from rota.cli.web.formats import FILTERS, described, label
from rota.cli.web.run_lists import list_of
from rota.cli.web.selections import NAMED, Selection
from rota.sched.base.errors import UsageError
from rota.sched.model.filters import one_line
from rota.sched.model.hosted_tasks import handler_text
from rota.sched.model.waits import waits_for
from rota.sched.store.transaction import transaction
from rota.sched.store.views import Row
lazy from rota.cli.web.connections import Desk, Query

IN_FORM = 5_000
"""A form has room for the ids of this many rows. It names a larger selection by its token, and has `-` for the ids."""
_LEFT_OUT = {
    "schedule": ("schedule", ". To end a schedule, tick it in the list."),
    "clean-up": ("clean-up", ". To cancel one, tick it in the list."),
    "refused": ("run", " that cannot be redriven."),
}


def is_bulk(query: Query) -> bool:
    """Whether a request selects rows of a list, or dead runs. Raises UsageError if its list lacks the action."""
    do = query.get("do", "")
    if "rows" not in query:
        return do == "redrive-members" or (do in {"redrive", "discard"} and not query.get("id"))
    if do not in list_of(query["rows"]).actions and (do, query["rows"], "all" in query) != ("cancel", "dead", True):
        raise UsageError(f"the list {query['rows']} has no action {do!r}")
    return True


async def of_selection(desk: Desk, token: str, found: Selection) -> tuple[Action, dict[str, str]]:
    """Returns the action for a selection, and the fields of its page."""
    action, large = ACTIONS[found.do], len(found) > IN_FORM
    fields = {"do": found.do, "subject": _subject(found), "effects": "\n".join(_effects(found))}
    fields |= {"selection": token, "targets": "-"} if large else {"targets": " ".join(found.targets)}
    fields["handlers"] = "\n".join(f"{number:,} {handler}" for handler, number in found.handlers.most_common())
    if found.filters is not None:
        fields["filters"] = "\n".join(one_line(f"{k.replace('_', ' ')}: {v}") for k, v in found.filters.items())
    if len(found.targets) <= NAMED:
        fields |= await named(desk, action, await described(desk.client, found.first))
    inputs = [each for each in action.inputs if each.name not in {"members", "future-only", "still-wanted"}]
    if found.risky:
        fields["do"], inputs = "redrive", [*inputs, STILL_WANTED]
    elif number := len(found.optional):
        fields["optional"] = "-" if large else " ".join(found.optional)
        words = f"Also redrive {counted(number, 'more run')} that may do work twice, or work that was undone"
        if cancels := found.do == "cancel":
            words = f"Also discard the {counted(number, 'dead run that matches', 'dead runs that match')}"
        inputs.insert(0, Input("also", words, "yes" * cancels, kind="checkbox"))
    return action._replace(inputs=inputs), fields | {each.name: each.value for each in inputs}


def optional_command(form: Query) -> tuple[list[str], str] | None:
    """The second command of a form whose optional rows the user has included, and its summary."""
    if not (form.get("also") and form.get("optional")):
        return None
    fields = {name: form.get(name, "") for name in ("reason", "rate")} | {"targets": form["optional"]}
    if form["do"] == "cancel":
        return command(ACTIONS["discard"], fields), "Discarded {} of the dead runs."
    return command(ACTIONS["redrive"], fields | {"still-wanted": "yes"}), "Redrove {} of the risky runs."


def _subject(found: Selection) -> str:
    if found.do == "redrive-members":
        return counted(len(found.targets), "dead member")
    nouns = {"run" if "@" in each else "job" for each in found.targets}
    return counted(len(found.targets), min(nouns), "jobs and runs" if len(nouns) > 1 else "")


def _effects(found: Selection) -> Iterator[str]:
    states = by_state(dict(found.states.most_common())) or counted(len(found.targets), "dead run")
    yield f"{states}. Rows that only match later are not affected."
    if found.risky:
        yield "They may do work twice, or work that was undone, so Rota refuses them unless you tick the box below."
    if found.parts:
        dead = "" if found.do == "cancel" else "dead "
        parts = counted(len(found.parts), f"more {dead}member or child goes", f"more {dead}members and children go")
        yield f"{parts} with them, which makes {len(found.targets) + len(found.parts):,} in all."
    if found.waiters:
        yield f"{counted(len(found.waiters), 'other job needs them, and ends', 'other jobs need them, and end')} too."
    yield from parents_warning(found.parents)
    for why, number in found.left_out.items():
        noun, rest = _LEFT_OUT[why]
        yield f"This leaves out {counted(number, noun)}{rest}"
    if found.do == "cancel":
        yield from declared_warnings([row for row in found.first if row.get("schedule")], "cancel")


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
    entries = await desk.client.run(
        transaction(reads=True)(desk.client.store.line_entries_of)(sorted(rows.keys() - without))
    )
    return [rows[entry.job_id] for entry in sorted(entries, key=lambda entry: entry.position)[:1]]


def _call(row: Row) -> str:
    return one_line(f"{handler_text(row)} {label(row)} {FILTERS['compact'](row)}")
