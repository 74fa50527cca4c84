"""The form that stores a calendar."""

from collections.abc import Iterable

from rota.cli.actions import ACTIONS
from rota.cli.web.form import Form, with_values
from rota.sched.base.errors import NotFound
lazy from rota.cli.web.connections import Desk, Query
lazy from rota.sched.timing.calendars import Span


class CalendarForm(Form):
    def words(self, typed: Query) -> list[str]:
        """The command replaces the whole definition, so it gets the unchanged fields, too."""
        name, *inputs = ACTIONS["set-calendar"].inputs
        if not typed.get("id", "").strip():
            raise name.empty()
        words = (word for each in inputs if (text := typed.get(each.name, "").strip()) for word in each.options(text))
        return ["calendars", "set", *words, "--", typed["id"].strip()]


async def calendar_form(desk: Desk, query: Query) -> Form:
    """With `new` in the query, the form asks for the name."""
    name, is_new = query.get("id", "").strip(), "new" in query
    stored = next((each for each in await desk.client.calendars() if each.name == name), None)
    values = dict.fromkeys(["id"] * is_new + ["base", "weekend", "closed", "open"], "")
    if stored:
        values["weekend"] = "" if stored.weekend is None else ",".join(stored.weekend) or "none"
        values |= {"base": stored.base or "", "closed": _lines(stored.closed), "open": _lines(stored.open)}
    elif not is_new and "version" not in query:
        raise NotFound(f"there is no stored calendar {name!r}: the screen Calendars lists them")
    return CalendarForm(
        action=with_values(ACTIONS["set-calendar"], values),
        question="New calendar" if is_new else f"Edit calendar {name}",
        hidden={"new": "yes"} if is_new else {"id": name},
        version=stored.stamp if stored else "",
    )


def _lines(days: Iterable[Span]) -> str:
    return "\n".join(f"{each.text}={' '.join(each.name.split())}" if each.name else each.text for each in days)
