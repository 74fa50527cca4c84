"""Gathers the progress and the members of a batch, for the page of its last step."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.cli.web.charts import shares
from rota.sched.base.errors import NotFound, NotMigrated, UsageError
from rota.sched.base.ids import id_range
from rota.sched.client.lists import check_state
from rota.sched.model.needs import ADDED, MEMBER_STATES, OPEN, BatchMember
from rota.sched.store.common import waiters
from rota.sched.store.common.submit_needs import check_migrated, keeping_needs
from rota.sched.store.transaction import Steps, transaction
from rota.sched.store.views import RECENT

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.sched.client.client import AsyncClient
    from rota.sched.store.views import JobView, Row

SHOWN = 50
"""The most members on a page."""
_ORDER = [*(state for state in MEMBER_STATES if state not in OPEN), *reversed(OPEN)]


class Page(NamedTuple):
    """Members, and the value of `after` for the next page. It is empty on the last page."""

    members: list[BatchMember]
    after: str


async def batch(client: AsyncClient, view: JobView, query: Mapping[str, str]) -> dict[str, Any] | None:
    """None unless the job has members. They outlast its wait, so a job that runs or has ended shows them, too."""
    needs = view.needs
    if needs is None and view.job is None:
        with suppress(NotMigrated, UsageError):  # this store keeps no members
            needs = await client.run(_progress(keeping_needs(client.store), view.id))
    if not needs or not needs["members"]:
        return None
    state = query.get("state") or None
    check_state(state, MEMBER_STATES)
    states = {each: needs["states"][each] for each in _ORDER if each in needs["states"]}
    label = ", ".join(f"{count:,} {each}" for each, count in states.items())
    start = _place(view.id, query.get("after", ""))
    return {
        "members": needs["members"],
        "states": states,
        "bar": shares(states, f"the members: {label}"),
        "dead": [run for member in needs["dead"] for run in await _death(client, member)],
        "page": await _page(client, start, state) if state in {None, *states} else Page([], ""),
    }


@transaction(pinned=True, reads=True)
def _progress(store: waiters.Waiting, job: str) -> Steps[Row]:
    yield from check_migrated(store)
    return (yield from waiters.progress(store, job))


async def _death(client: AsyncClient, member: str) -> list[Row]:
    try:
        return (await client.get(member)).dead[:1]
    except NotFound:
        return []


def _place(job: str, after: str) -> waiters.Place:
    """The key after which a page begins. Raises UsageError if the address has an invalid one."""
    if not after:
        return (job, *waiters.START[1:])
    place, _, member = after.partition(":")
    span = id_range(member)
    if not (place.isdecimal() and len(place) <= 10 and int(place) <= ADDED and span and span.low == span.high):
        raise UsageError(f"after {after!r} names no member: leave it out to see the first members")
    return job, int(place), span.low


async def _page(client: AsyncClient, after: waiters.Place, state: str | None) -> Page:
    """Searches at most RECENT members, so the page of a rare state can be short although another follows."""
    store, found = keeping_needs(client.store), list[Any]()
    most = waiters.PAGE if state else SHOWN + 1
    for _ in range(RECENT // waiters.PAGE):
        rows = await client.run(transaction(pinned=True, reads=True)(store.member_rows)(after, most, results=False))
        found += [row for row in rows if state in {None, row[2]}]
        if len(found) > SHOWN:
            last = found[SHOWN - 1]
            break
        last = rows[-1] if len(rows) == most else None
        if last is None:
            break
        after = (after[0], last[0], last[1])
    return Page([BatchMember.stored(*row[1:]) for row in found[:SHOWN]], f"{last[0]}:{last[1]}" if last else "")
