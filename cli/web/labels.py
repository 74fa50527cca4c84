"""Finds what names a job or run in a list: its handler, its arguments, and its name or key."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any

from rota.sched.model.states import STATES
from rota.sched.store.views import JOB_STATES, Filter

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from rota.sched.client.client import AsyncClient
    from rota.sched.model.needs import BatchMember
    from rota.sched.store.views import Row, RowKind

_KINDS: dict[str, RowKind] = {**dict.fromkeys(JOB_STATES, "job"), **dict.fromkeys(STATES, "run"), "dead": "dead"}


async def described(client: AsyncClient, rows: Sequence[Any]) -> list[Row]:
    """The rows with what `BaseStore.described` adds. Any other store leaves them as they are."""
    describe = getattr(client.store, "described", None)
    return await client.run(describe(rows)) if rows and describe else list(rows)


async def of_members(client: AsyncClient, members: Sequence[BatchMember]) -> dict[str, Row]:
    """The job or run of each member, by its id. One is missing if it has just moved on, or if its history is gone."""
    ids: defaultdict[RowKind, list[str]] = defaultdict(list)
    for member in members:
        ids[_KINDS.get(member.state, "history")].append(member.job_id)
    return await of_jobs(client, ids)


async def of_jobs(client: AsyncClient, ids: Mapping[RowKind, Sequence[str]]) -> dict[str, Row]:
    """One described row for each of these jobs that has one of its kind, by the job's id."""
    rows: list[Row] = []
    for kind, jobs in ids.items():
        rows += (await client.run(client.store.find(kind, Filter(jobs=jobs, limit=1)))).rows
    return {row.get("job_id") or row["id"]: row for row in await described(client, rows)}
