"""The screens from which operators create, change and decide things."""

import shlex

from rota.cli.web import trends
from rota.cli.web.connections import Context, Desk, Query
from rota.cli.web.filters import filled
from rota.cli.web.screen import Screen
from rota.sched.base.errors import UsageError
from rota.sched.client.approvals import FILTERS
from rota.sched.model.limits.gates import ALL_QUEUES
from rota.sched.store.common.limits.pause_changes import KEPT, pause_changes
from rota.sched.store.transaction import transaction

PAGE = 50
"""The approvals on a page."""


async def new(desk: Desk, query: Query) -> Context:
    """The handlers for which an operator can submit a job or a schedule. A name that several apps have appears with each app."""
    client = desk.client
    known = await client.run(client.store.handlers())
    rows = {(row.name, row.app): row for row in known.values()}
    names = [(f"{app}.{name}" if known[name].rivals else name, rows[name, app]) for name, app in sorted(rows)]
    return {"command": "", "handlers": names, "do": "schedule" if query.get("schedule") else "submit"}


async def approvals(desk: Desk, query: Query) -> Context:
    """A page of the tool calls that wait for a decision."""
    skip, filters = query.get("skip", "0"), filled(query, FILTERS)
    if not skip.isdecimal() or len(skip) > 8:
        raise UsageError(f"skip {skip!r}: give the number of approvals on the earlier pages")
    first = int(skip)
    rows = [each async for each in desk.client.approvals(limit=first + PAGE + 1, **filters)]
    more = len(rows) > first + PAGE
    return {
        "command": shlex.join(["rota", "approvals", *(f"--{name}={value}" for name, value in filters.items())]),
        "approvals": rows[first : first + PAGE],
        "fields": dict.fromkeys(FILTERS, ()),
        "number": len(rows),
        "later": filters | {"skip": first + PAGE} if more else None,
        "earlier": filters | {"skip": max(0, first - PAGE)} if first else None,
    }


async def calendars(desk: Desk, _: Query) -> Context:
    """The stored calendars."""
    return {"command": "rota calendars list", "calendars": await desk.client.calendars()}


async def queues(desk: Desk, query: Query) -> Context:
    """Queues, workers and limits, with the record of their pauses."""
    client, status = desk.client, await desk.status()
    names, stopped = {each["name"] for each in status.queues}, set[str]()
    if any(each["name"] == ALL_QUEUES for each in status.limits):
        found = await client.run(transaction(reads=True)(client.store.named_limits)([ALL_QUEUES]))
        stopped = {name for name in names for each in found.values() if each.covers(name, "", None)}
    return await trends.queues(desk, query) | {
        "of_queues": {f"queue:{name}" for name in names},
        "stopped": stopped,
        "pauses": await client.run(pause_changes(client.store)),
        "kept": KEPT,
    }


SCREENS = {
    "/approvals": Screen("Approvals", "approvals.html", approvals, lambda _: {"fields": dict.fromkeys(FILTERS, ())}),
    "/calendars": Screen("Calendars", "calendars.html", calendars),
    "/new": Screen("New", "new.html", new, listed=False),
}
"""The screens by their paths."""
