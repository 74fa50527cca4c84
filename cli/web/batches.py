"""Gathers the progress and the members of a batch, for the page of its last step."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.cli.web.charts import shares
from rota.cli.web.labels import of_members
from rota.sched.base.errors import NotMigrated, UsageError
from rota.sched.base.ids import id_range
from rota.sched.client.lists import check_state
from rota.sched.model.needs import ADDED, MEMBER_STATES, OPEN, BatchMember
from rota.sched.store.common import waiters
from rota.sched.store.common.submit_needs import check_migrated, keeping_needs
from rota.sched.store.transaction import Steps, transaction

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
    after = query.get("after", "")
    page = await (_in_state(client, view.id, after, state) if state else _all(client, view.id, after))
    dead = [BatchMember(member, "dead") for member in needs["dead"]]
    return {
        "members": needs["members"],
        "states": states,
        "bar": shares(states, f"the members: {label}"),
        "dead": list((await of_members(client, dead)).values()),
        "page": page,
        "rows": await of_members(client, page.members),
    }


@transaction(reads=True)
def _progress(store: waiters.Waiting, job: str) -> Steps[Row]:
    yield from check_migrated(store)
    return (yield from waiters.progress(store, job))


def _no_member(after: str) -> UsageError:
    return UsageError(f"after {after!r} names no member: leave it out to see the first members")


async def _all(client: AsyncClient, job: str, after: str) -> Page:
    """The members that follow `after`, which is the place and the id of one."""
    start: waiters.Place = (job, *waiters.START[1:])
    if after:
        place, _, member = after.partition(":")
        span = id_range(member)
        if not (place.isdecimal() and len(place) <= 10 and int(place) <= ADDED and span and span.low == span.high):
            raise _no_member(after)
        start = job, int(place), span.low
    read = transaction(pinned=True, reads=True)(keeping_needs(client.store).member_rows)
    rows = await client.run(read(start, SHOWN + 1, results=False))
    following = "{}:{}".format(*rows[SHOWN - 1]) if len(rows) > SHOWN else ""
    return Page([BatchMember.stored(*row[1:]) for row in rows[:SHOWN]], following)


async def _in_state(client: AsyncClient, job: str, after: str, state: str) -> Page:
    """The members in a state, without the first `after` of them."""
    if after and not (after.isdecimal() and len(after) < 10):
        raise _no_member(after)
    start, read = int(after or 0), transaction(reads=True)(keeping_needs(client.store).member_states)
    count, ids = (await client.run(read(job, start + SHOWN))).get(state, (0, []))
    return Page([BatchMember(each, state) for each in ids[start:]], str(start + SHOWN) if count > start + SHOWN else "")
