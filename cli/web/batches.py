"""Gathers the progress and the members of a batch."""

import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from rota.cli.render.output import by_state
from rota.cli.web.charts import shares
from rota.cli.web.formats import of_jobs, of_members
from rota.sched.base.errors import NotFound, NotMigrated, UsageError
from rota.sched.base.ids import check_target, short
from rota.sched.client.lists import check_state, full_id
from rota.sched.model.needs import ADDED, MEMBER_STATES, OPEN, BatchMember
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs import waiters
from rota.sched.store.transaction import Queries, transaction
lazy from rota.cli.web.connections import Desk, Reader
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import JobView, Row

SHOWN = 50
"""The most members on a page."""
CHILDREN = 200
"""Once the page of a job has this many children, it only links to those of further calls."""
_FAILED = ("dead", "expired", "cancelled", "discarded")
_ORDER = [*(state for state in MEMBER_STATES if state not in OPEN), *reversed(OPEN)]


class Page(NamedTuple):
    """Members, and the value of `after` for the next page. It is empty on the last page."""

    members: list[BatchMember]
    after: str


async def batch(client: Reader, view: JobView) -> dict[str, Any] | None:
    """Returns the first members for the page of a job, or None if it has none. An ended job still shows its members."""
    needs = view.needs
    if view.job is None:
        with suppress(NotMigrated, UsageError):  # this store keeps no members
            _, _, needs = await client.run(_count(client.store, view.id, waiters.NAMED))
    return await _shown(client, view.id, needs, await _all(client, view.id, "")) if needs and needs["members"] else None


async def children(client: Reader, view: JobView) -> dict[str, Any]:
    """Returns the first children of each call of a job, by the call's run and step, and the rows of these children.

    Children that have failed come first, and so do the calls that have dead children.
    """
    counts = {(step["scheduled_for"], step["step_name"]): step.get("children") for step in view.steps}
    steps = {key: each["states"] for key, each in counts.items() if each}
    calls = await client.run(transaction(reads=True)(client.store.calls_of)([view.id])) if steps else []
    found, listed = {}, list[BatchMember]()
    shown = {
        key: call
        for call in sorted(calls, key=lambda call: call.open)
        if (key := (call.run.scheduled_for, call.name)) in steps
    }
    for key in sorted(shown, key=lambda key: ("dead" in steps[key], key[0], shown[key].open), reverse=True):
        first = await _failed_first(client, shown[key].id, steps[key]) if len(listed) < CHILDREN else []
        found[key] = {"id": shown[key].id, "members": first}
        listed += first
    return {"calls": found, "rows": await of_members(client, listed)}


async def _failed_first(client: Reader, call: str, counts: Mapping[str, int]) -> list[BatchMember]:
    """The first children of a call. `counts` has the number of all its children in each state."""
    first = {each.job_id: each for each in (await _all(client, call, "")).members}
    failed = []
    if any(state in counts for state in _FAILED):
        states = await client.run(transaction(reads=True)(client.store.member_states)(call, SHOWN))
        failed = [
            first.pop(each, BatchMember(each, state)) for state in _FAILED for each in states.get(state, (0, []))[1]
        ]
    return [*failed, *first.values()][:SHOWN]


async def members(desk: Desk, query: Mapping[str, str]) -> dict[str, Any]:
    """Returns a page of members: those in one state at all depths, or else the direct members.

    With a state, `after` is the number of members to skip. Without one, `after` names the last member of the previous
    page. With `call`, the members are the children of that call of the job.
    """
    client, state, after = desk.client, query.get("state") or None, query.get("after", "")
    check_state(state, MEMBER_STATES)
    if state and after and not (after.isdecimal() and len(after) < 10):
        raise _no_member(after)
    start = int(after) if state and after else 0
    call = query.get("call", "")
    job, found, needs = await client.run(_count(client.store, query.get("id", ""), start + SHOWN, call))
    if not found:
        raise NotFound(f"job {short(job)} has no members")
    if state:
        count, ids = found.get(state, (0, []))
        page = Page([BatchMember(each, state) for each in ids[start:]], str(start + SHOWN) * (count > start + SHOWN))
    else:
        page = await _all(client, call or job, after)
    deep = ["--deep"] * (needs["members"] > needs["direct"]["members"])
    command = shlex.join(["rota", "members", job, *[f"--state={state}", *deep] * bool(state)])
    return {"batch": await _shown(client, job, needs, page, call), "command": command}


@transaction(reads=True)
def _count(store: Store, target: str, named: int, call: str = "") -> Queries[tuple[str, waiters.Counted, Row]]:
    check_target(target)
    job = yield from find_job(store, target)
    if call and call not in {each.id for each in (yield from store.calls_of([job]))}:
        raise NotFound(f"job {short(job)} has no such call of children: a redrive may have repeated it")
    tally = waiters.Tally(store, call or job, () if call else (yield from store.branches(job)), named)
    found = yield from tally.count()
    return job, found, waiters.summary(found) | {"direct": waiters.summary((yield from tally.direct()))}


async def _shown(client: Reader, job: str, needs: Row, page: Page, call: str = "") -> dict[str, Any]:
    counts, dead = needs["states"], needs["dead"][: waiters.NAMED]
    states = {each: counts[each] for each in _ORDER if each in counts}
    return {
        "id": job,
        "call": call,
        "address": {"id": job} | ({"call": call} if call else {}),
        "members": sum(states.values()),
        "direct": needs["direct"]["members"],
        "states": states,
        "bar": shares(states, f"the members: {by_state(states)}"),
        "dead": await client.judged((await of_jobs(client, {"dead": dead} if dead else {})).values()),
        "page": page,
        "rows": await of_members(client, page.members),
    }


def _no_member(after: str) -> UsageError:
    return UsageError(f"after {after!r} names no member: leave it out to see the first members")


async def _all(client: Reader, job: str, after: str) -> Page:
    """Returns the page that follows the member `after`: `POSITION:ID`, its position in the list and its job id."""
    start: waiters.EdgeKey = (job, *waiters.START[1:])
    if after:
        position, _, member = after.partition(":")
        if not (position.isdecimal() and len(position) <= 10 and int(position) <= ADDED and (last := full_id(member))):
            raise _no_member(after)
        start = job, int(position), last
    read = transaction(use_indexes=True, reads=True)(client.store.member_rows)
    rows = await client.run(read(start, SHOWN + 1, results=False))
    following = "{}:{}".format(*rows[SHOWN - 1]) if len(rows) > SHOWN else ""
    return Page([BatchMember.stored(*row[1:]) for row in rows[:SHOWN]], following)
