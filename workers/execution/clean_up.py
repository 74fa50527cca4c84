"""Prepares each attempt of a job for `on_cancel` (`sched/model/on_cancel.py`).

The attempt snoozes until the cancelled run's own children have stopped, and have had their clean-ups. Then it adds the
run's steps to the handler's argument.
"""

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from rota.sched.base.durations import rfc3339, seconds_between
from rota.sched.base.ids import RunKey
from rota.sched.base.storable import loads
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.children import Outcome, outcomes_of
from rota.sched.model.needs import ADDED, OPEN
from rota.sched.model.on_cancel import OUTCOMES
from rota.sched.store.common.clean_ups import live_clean_ups
from rota.sched.store.common.needs.graph import left_of
from rota.sched.store.common.needs.waiters import RESULT_PAGE, START
from rota.sched.store.transaction import Queries, SyncOrAsync, transaction
from rota.sched.store.views import Filter
from rota.workers.attempts.judge_attempt import TooEarly
lazy from rota.sched.model.steps import Step
lazy from rota.sched.store.protocol import Store
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools

SOONEST, LATEST = 0.5, 60.0
"""The shortest and the longest pause between two checks for the children, in seconds."""


def prepare(attempt: Attempt, pools: Pools, arguments: dict[str, Any], *, awaited: bool) -> SyncOrAsync[None]:
    """Adds `steps` and `children` to the argument. Raises TooEarly while a job below the cancelled run has not ended."""
    (cancelled,) = arguments.values()
    if cancelled["began"]:
        cancelled |= yield from pools.request(attempt, _finished_work(pools.store, cancelled), awaited=awaited)


@transaction(reads=True)
def _finished_work(store: Store, cancelled: Mapping[str, Any]) -> Queries[dict[str, Any]]:
    key = RunKey(cancelled["job_id"], cancelled["scheduled_for"])
    rows = sorted((yield from store.steps_of(key)), key=lambda row: (not row.ended_at, row.ended_at, row.number))
    if not (yield from store.rows("history", Filter(jobs=[key.job_id], tick=key.scheduled_for, limit=1))):
        raise NoRetry(
            f"the history of the cancelled run {key} is gone, so its steps are unknown: clean up by hand, and discard this run"
        )
    steps, children = {}, defaultdict[str, list[Outcome]](list)
    for row in rows:
        if row.call_id:
            found = outcomes_of(str(row.result)) if row.ended_at and not row.call_of else None
            if found is None or not _all_succeeded(found):
                yield from _await_children(store, row.call_id, cancelled["cancelled_at"])
            children[row.name] += (found := found or (yield from _outcomes(store, row.call_id)))
            if _all_succeeded(found):
                results = [each.result for each in found]
                steps[row.name] = results[0] if _is_single(row, found) else results
        elif row.ended_at and row.step_name[0] != " " and (row.signal_name or not row.signals):
            steps[row.name] = loads(row.result or "null")
    return {"steps": steps, "children": {name: [*map(list, found)] for name, found in children.items()}}


def _all_succeeded(children: Sequence[Outcome]) -> bool:
    return all(each.state == "succeeded" for each in children)


def _is_single(call: Step, children: Sequence[Outcome]) -> bool:
    """Whether the handler has used `ctx.call`, which stores the fingerprint 0, and not `ctx.call_all`."""
    return len(children) == 1 and json.loads(call.fingerprints or "[0]") == [0]


def _await_children(store: Store, call_id: str, since: str) -> Queries[None]:
    """A dead job has stopped, so it delays nothing. Nor does a child that runs on for other jobs."""
    states = yield from left_of(store, call_id, (*OPEN, *OUTCOMES))
    awaited = [f"job {job} has not stopped" for job, state in states.items() if state in OPEN]
    if not awaited:
        awaited = [f"clean-up {job} has not ended" for job in (yield from live_clean_ups(store, states)).values()]
    if awaited:
        age = seconds_between(since, rfc3339((yield from store.clock())))
        why = f"it waits for the children of the cancelled run, and {awaited[0]} yet"
        raise TooEarly(min(max(SOONEST, age / 4), LATEST), why)


def _outcomes(store: Store, call_id: str) -> Queries[list[Outcome]]:
    found, after = list[Outcome](), (call_id, *START[1:])
    while rows := (yield from store.member_rows(after, RESULT_PAGE, results=True)):
        for place, job_id, state, reason, result in rows:
            found += [] if place == ADDED else [Outcome(job_id, state, reason, loads(result or "null"))]
            after = (call_id, place, job_id)
    return found
