"""Opens the page of an action, and turns what the user has typed into a command, or into the page again.

The page returns if it has a mistake, if someone else has changed its subject, or if the user has not seen its timing yet.
It then has all that the user has typed.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress

from rota.cli.actions import TIMING, command, is_edited
from rota.cli.web.actions import action_of, again, ask, page
from rota.cli.web.calendar_form import calendar_form
from rota.cli.web.edit_form import edit_form
from rota.cli.web.limit_form import limit_form
from rota.cli.web.submit_form import submit_form
from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.base.masks import mask_text
lazy from rota.cli.web.connections import Context, Desk, Query
lazy from rota.cli.web.form import Form

FORMS: dict[str, Callable[[Desk, Query], Awaitable[Form]]] = {
    "submit": submit_form,
    "schedule": submit_form,
    "update": edit_form,
    "set-limit": limit_form,
    "set-calendar": calendar_form,
}
"""The functions that read a form, by the name of its action. The other actions have fixed fields."""


async def opened(desk: Desk, query: Query) -> Context:
    """The page of an action, before the user has typed anything."""
    if (read := FORMS.get(query.get("do", ""))) is None:
        return await ask(desk, query)
    form = await read(desk, query)
    typed, timing = {"do": query["do"], **form.hidden, **_stored(form)}, None
    if form.version:
        with suppress(RotaError):  # the form may serve to correct an invalid schedule
            timing = await form.timing(desk, typed)
    return _page(form, typed) | {"timing": timing}


async def sent(desk: Desk, typed: Query) -> list[str] | Context:
    """Returns the words of the command for a form that the user has sent, or else its page."""
    action = action_of(typed)
    try:
        if typed["do"] not in FORMS:
            return command(action, typed)
        form = await FORMS[typed["do"]](desk, typed)
        if _is_stale(form, typed):
            return _merged(form, typed)
        timing = await form.timing(desk, typed) if "preview" in typed or _is_retimed(typed) else None
        if timing is None:
            return form.words(typed)
        return _page(form, {**typed, "previewed": _timing_of(typed)}) | {"timing": timing}
    except Unreachable:
        raise
    except RotaError as error:
        return await corrected(desk, typed, str(error))


async def corrected(desk: Desk, typed: Query, error: str) -> Context:
    """The page of a form that was refused."""
    if read := FORMS.get(typed.get("do", "")):
        with suppress(RotaError):  # its subject is gone
            form = await read(desk, typed)
            return _merged(form, typed) if _is_stale(form, typed) else _page(form, typed, error)
    return again(typed, error)


def _stored(form: Form) -> dict[str, str]:
    """The fields of a form with their stored values."""
    values = {each.name: each.value for each in form.action.inputs}
    return values | {f"was:{name}": value for name, value in values.items() if value} | {"version": form.version}


def _page(form: Form, typed: Query, error: str = "") -> Context:
    blank = {each.name: "" for each in form.action.inputs}
    shown = {"question": form.question, "button": form.button, "links": form.links, "previews": form.previews}
    return page(form.action, blank | dict(typed), error) | shown


def _timing_of(typed: Query) -> str:
    return repr([typed.get(each.name, "").strip() for each in TIMING])


def _is_retimed(typed: Query) -> bool:
    """Whether the form has a timing that the user has not seen in a preview."""
    return any(is_edited(typed, each.name) for each in TIMING) and typed.get("previewed") != _timing_of(typed)


def _is_stale(form: Form, typed: Query) -> bool:
    return typed.get("version", form.version) != form.version


def _merged(form: Form, typed: Query) -> Context:
    """The form for the stored version. Fields that the user has edited keep their values, and the others get the stored ones."""
    fields, changes = {**typed, **form.hidden, "version": form.version, "previewed": ""}, []
    for each in form.action.inputs:
        before, edited = typed.get(f"was:{each.name}", ""), is_edited(typed, each.name)
        fields |= {each.name: typed.get(each.name, "") if edited else each.value, f"was:{each.name}": each.value}
        if before.strip() != each.value.strip():
            yours = " Your value below replaces that." if edited else ""
            changes.append(f"{each.label} was {_brief(before)}, and is now {_brief(each.value)}.{yours}")
    error = (
        "Someone has changed this since you opened the form, so nothing was saved. "
        f"The form has your edits and the other changes. Check it, then press {form.button}."
    )
    return _page(form, fields, error) | {"changes": [*changes, *form.changes(typed["version"])]}


def _brief(value: str) -> str:
    return f"“{mask_text(value).replace('\n', ', ')}”" if value else "empty"
