"""Gives stored schedules the `priority` and `deadline` that their handlers have now, unless they have their own.

A submit writes these options into the job's policy, and a schedule outlives many deploys. So schedulers compare the schedules with what
workers have announced, and update those that differ. Workers do the same for the schedules that their app declares.
"""
# ruff: noqa: S608 - only the names of tables and fields are formatted into the SQL

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from rota.sched.base.errors import UsageError
from rota.sched.model.edits import Update
from rota.sched.model.retry_and_policy import DEFAULTS, Policy
from rota.sched.store.common.calls_by_name import announced, handler_of
from rota.sched.store.common.changes.locked_job import LockedJob
from rota.sched.store.transaction import Queries, transaction
lazy from rota.sched.model.names import HandlerRow
lazy from rota.sched.store.protocol import Store

_FIELDS = (*DEFAULTS, "implied")
_PLACES = ("not paused and waits_for is null", "not paused and waits_for = 'limit'", "paused")
"""Each schedule meets one of these conditions. Each has an index, so that the search reads no backlog of other jobs."""


class _Group(NamedTuple):
    """Schedules with the same handler and queue."""

    handler: str
    queue: str


def _changes(policy: Policy, handler: HandlerRow | None) -> dict[str, Any]:
    """The options that a schedule with this policy has to get. None removes one."""
    if handler is None:
        return {}
    new = policy.with_defaults({name: handler.options.get(name) or 0 for name in DEFAULTS})
    return {name: getattr(new, name) for name in DEFAULTS if (getattr(new, name) or 0) != (getattr(policy, name) or 0)}


def _differs(fields: list[Any], handler: HandlerRow | None) -> bool:
    with suppress(ValueError, TypeError):  # a row may hold anything
        values: list[Any] = [json.loads(each) if isinstance(each, str | bytes) else each for each in fields]
        return bool(_changes(Policy(**dict(zip(_FIELDS, values, strict=True))), handler))
    return False


def _select(store: Store, columns: str, where: str = "true", **params: str) -> Queries[list[Any]]:
    """Reads the distinct rows of the schedules that no app declares, with the fields of their policy at the end."""
    start = f"select distinct {columns}, {', '.join(map(store.policy_field, _FIELDS))} from {store.prefix}job"
    parts = (f"{start} where schedule is not null and app is null and {place} and {where}" for place in _PLACES)
    return list((yield store.query(" union all ".join(parts), **params)))


@transaction(use_indexes=True, reads=True)
def outdated(store: Store, *, had_any: bool) -> Queries[tuple[bool, list[str]]]:
    """Returns whether any handler has such options, and the schedules that differ. Without `had_any`, none can have an outdated one."""
    handlers = yield from store.announced(None)
    has_any = any(row.options.get(name) for row in handlers for name in DEFAULTS)
    if not (has_any or had_any):
        return False, []
    rows = yield from _select(store, "handler, queue")
    known = yield from announced(store, (handler for handler, *_ in rows))
    groups = {_Group(*row[:2]) for row in rows if _differs([*row[2:]], handler_of(_Group(*row[:2]), known))}
    found = []
    for group in sorted(groups):
        rows = yield from _select(store, "id", "handler = :handler and queue = :queue", **group._asdict())
        found += [str(job_id) for job_id, *fields in rows if _differs(fields, handler_of(group, known))]
    return has_any, found


@transaction(use_indexes=True, again=True)
def follow_handler(store: Store, job_id: str) -> Queries[bool]:
    """Updates one schedule, and returns whether that has changed it."""
    if (row := (yield from store.lock_job(job_id, None))) is None:
        return False
    with suppress(UsageError, ValueError, TypeError):  # a damaged row must not stop the others
        job = LockedJob.of(store, job_id, row)
        known: Mapping[str, HandlerRow] = yield from announced(store, [row.handler])
        if parts := _changes(job.old.policy, handler_of(job.old, known)):
            implied = [name for name, value in parts.items() if value]
            update = Update("Rota", "its handler has changed", parts=parts, from_code=True, implied=implied)
            return bool((yield from job.carry_out(update)).changed)
    return False
