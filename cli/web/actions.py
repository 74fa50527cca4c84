"""Builds the page that asks before an action, and says what will happen."""

from typing import Any

from rota.cli.actions import ACTIONS, Action, subject_of
from rota.cli.web.action_counts import effects, of_queue
from rota.cli.web.bulk import named, of_selection
from rota.cli.web.formats import as_json, described
from rota.cli.web.refusals import in_form_words
from rota.sched.base.errors import UsageError
lazy from rota.cli.web.connections import Context, Desk, Query
lazy from rota.cli.web.selections import Selection
lazy from rota.sched.store.status import StatusView


def action_of(query: Query) -> Action:
    """The action that a request names. Raises UsageError if there is none."""
    action = ACTIONS.get(query.get("do", ""))
    if action is None:
        raise UsageError(f"there is no action {query.get('do')!r}")
    return action


async def ask(desk: Desk, query: Query) -> Context:
    """The page of an action, which says what will happen."""
    action = action_of(query)
    fields = {name: query[name] for name in ("do", "id", *action.scope) if name in query}
    fields["subject"] = subject_of(fields)
    names = {each.name for each in action.inputs} - {"members", "future-only"}
    if query["do"] == "delete-calendar":
        fields["subject"] = f"calendar {(await desk.client.calendar(query.get('id', ''))).name}"
    elif "approval" in action.arguments:
        fields |= await _of_approval(desk, query)
    elif action.command.startswith("limits"):
        fields["subject"] = f"limit {query.get('id')}"
        fields["effects"] = _of_limit(await desk.status(), query.get("id", ""))
    elif query.get("id"):
        view = await desk.client.get(query["id"])
        found: list[Any] = [view.job] if view.job else [*view.runs, *view.dead, *view.history][:1]
        rows = await described(desk.client, found)
        fields |= await named(desk, action, rows) | await effects(desk, query, view, rows[0])
        names |= {"members"} if view.needs or any("children" in step for step in view.steps) else set()
        names |= {"future-only"} if view.job and view.job["schedule"] and "@" not in query["id"] else set()
        names -= {"reason"} if query["do"] == "resume" and not view.job else set()  # only a job has a record of changes
    elif queue := fields.get("queue"):
        fields["effects"] = of_queue(await desk.status(), queue)
    fields |= {each.name: each.value for each in action.inputs if each.name in names}
    return page(action, fields | {name: query[name] for name in action.arguments[:1] if name in query})


def _of_limit(status: StatusView, name: str) -> str:
    """Says how much work a limit has. The jobs of a paused queue are not held: no scheduler has claimed them."""
    kind, _, queue = name.partition(":")
    if kind == "queue" and (waiting := of_queue(status, queue)):
        return waiting
    limits = (each for each in status.limits if each["name"] == name)
    return "".join(f"It has {each['active']:,} active and {each['held']:,} held runs." for each in limits)


async def _of_approval(desk: Desk, query: Query) -> dict[str, str]:
    """The fields that show the call of an approval."""
    async for each in desk.client.approvals(job=query.get("id", "").partition("@")[0]):
        if each.id == query.get("approval"):
            return {"subject": f"the call of {each.tool}", "call": as_json(each.args)}
    raise UsageError("this call no longer waits for an approval: someone has decided it, or its time has run out")


async def ask_for(desk: Desk, token: str, selection: Selection) -> Context:
    """The page of an action on several jobs or runs."""
    return page(*await of_selection(desk, token, selection))


def again(form: Query, error: str) -> Context:
    """The page of a form that had a mistake, with all that the user has typed."""
    return page(action_of(form), dict.fromkeys(form.get("boxes", "").split(), "") | dict(form), error)


def page(action: Action, fields: Query, error: str = "") -> Context:
    """Users see the fields that are inputs of the action. The others are hidden."""
    fields = {name: value for name, value in fields.items() if name not in {"token", "back", "boxes", "preview"}}
    inputs = [each._replace(value=fields[each.name]) for each in action.inputs if each.name in fields]
    hidden = {name: value for name, value in fields.items() if name not in {each.name for each in inputs}}
    hidden["boxes"] = " ".join(each.name for each in inputs if each.kind == "checkbox")  # browsers omit empty ones
    question = action.of(fields.get("subject") or subject_of(fields))
    button = (
        question if action.ends or action.command in {"redrive", "backfill"} or "targets" in fields else action.title
    )
    shown = {"question": question, "button": button}
    return {"action": action._replace(inputs=inputs), "hidden": hidden, "error": in_form_words(error, action), **shown}
