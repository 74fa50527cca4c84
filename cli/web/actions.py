"""Builds the page that asks before an action, and says what will happen."""

from typing import Any

from rota.cli.actions import ACTIONS, Action, subject_of
from rota.cli.web.bulk import named, of_selection
from rota.cli.web.edit_form import current
from rota.cli.web.effects import effects, of_queue
from rota.cli.web.formats import described
from rota.sched.base.errors import UsageError
lazy from rota.cli.web.connections import Context, Desk, Query
lazy from rota.cli.web.selections import Selection


def action_of(query: Query) -> Action:
    """The action that a request names. Raises UsageError if there is none."""
    action = ACTIONS.get(query.get("do", ""))
    if action is None:
        raise UsageError(f"there is no action {query.get('do')!r}")
    return action


async def ask(desk: Desk, query: Query) -> Context:
    """The page of an action, which says what will happen. It also has the current values of a job that the user edits."""
    action = action_of(query)
    fields = {name: query[name] for name in ("do", "id", *action.scope) if name in query}
    fields["subject"] = subject_of(fields)
    names = {each.name for each in action.inputs} - {"members", "future-only"}
    if action.command.startswith("limits"):
        fields["subject"] = f"limit {query.get('id')}"
        limits = (each for each in (await desk.status()).limits if each["name"] == query.get("id"))
        fields["effects"] = "".join(
            f"It has {each['active']:,} active and {each['held']:,} held runs." for each in limits
        )
    elif query.get("id"):
        view = await desk.client.get(query["id"])
        found: list[Any] = [view.job] if view.job else [*view.runs, *view.dead, *view.history][:1]
        rows = await described(desk.client, found)
        fields |= await named(desk, action, rows) | await effects(desk, query, view, rows[0])
        names |= {"members"} if view.needs or any("children" in step for step in view.steps) else set()
        names |= {"future-only"} if view.job and view.job["schedule"] and "@" not in query["id"] else set()
    elif queue := fields.get("queue"):
        fields["effects"] = of_queue(await desk.status(), queue)
    if action.command != "update":
        fields |= {each.name: each.value for each in action.inputs if each.name in names}
        return _page(action, fields | {name: query[name] for name in action.arguments[:1] if name in query})
    version, values = await current(desk, query.get("id", ""))
    if "args" not in values:
        hidden = "Its arguments have hidden parts. To change one, use `rota update --arg`."
        fields["effects"] = f"{fields.get('effects', '')}\n{hidden}".strip()
    before = {f"was:{name}": value for name, value in values.items()}
    return _page(action, fields | values | before | {"version": version, "reason": ""})


async def ask_for(desk: Desk, token: str, selection: Selection) -> Context:
    """The page of an action on several jobs or runs."""
    return _page(*await of_selection(desk, token, selection))


def again(form: Query, error: str) -> Context:
    """The page of a form that had a mistake, with all that the user has typed."""
    unticked = dict.fromkeys(form.get("boxes", "").split(), "")
    fields = {name: value for name, value in form.items() if name not in {"token", "back", "boxes"}}
    return _page(action_of(form), unticked | fields, error)


def _page(action: Action, fields: Query, error: str = "") -> Context:
    """Users see the fields that are inputs of the action. The others are hidden."""
    inputs = [each._replace(value=fields[each.name]) for each in action.inputs if each.name in fields]
    hidden = {name: value for name, value in fields.items() if name not in {each.name for each in inputs}}
    hidden["boxes"] = " ".join(each.name for each in inputs if each.kind == "checkbox")  # browsers omit empty ones
    question = action.of(fields.get("subject") or subject_of(fields))
    button = (
        question if action.ends or action.command in {"redrive", "backfill"} or "targets" in fields else action.title
    )
    shown = {"question": question, "button": button}
    return {"action": action._replace(inputs=inputs), "hidden": hidden, "error": error, **shown}
