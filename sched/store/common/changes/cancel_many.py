"""Cancels many jobs and runs in one transaction, as far as they need no care of their own.

The transaction takes only idle jobs and runs. It leaves a run that is running, and a job that has a live run or members
of its own. It also leaves a job or run that has called children, and a schedule that Rota remembers after its end
(`note_declared`).

The transaction waits for no lock, so it can neither deadlock nor keep its jobs locked for long.
"""

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import takewhile
from operator import itemgetter

from rota.sched.base.ids import split_run
from rota.sched.model.declared_schedules import owner
from rota.sched.model.edits import Cancel, Cancelled
from rota.sched.store.common.needs.graph import pass_on_end
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, Row, RowKind
lazy from rota.sched.store.common.changes.statements import Target
lazy from rota.sched.store.protocol import Store

_BY_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}(@.+)?")


def target_of(row: Row) -> Target:
    return (row["job_id"], row["scheduled_for"]) if "job_id" in row else (row["id"], None)


@transaction()
def cancel_idle(store: Store, targets: Sequence[Target], which: Filter, change: Cancel) -> Queries[list[Target]]:
    """Cancels the idle targets that still match a filter, and returns them.

    which: the filter of the page that the targets are from. Without a page, the cancel keeps their order, and so stops at
        the first that it has to leave.
    """
    idle, matching = (yield from store.lock_idle(targets)), set["Target"]()
    kinds: dict[RowKind, set[str]] = {
        "job": {job for job, tick in idle if tick is None},
        "run": {job for job, tick in idle if tick is not None},
    }
    parents = {call.run.job_id for call in (yield from store.calls_of(sorted(kinds["job"] | kinds["run"])))}
    kinds = {kind: jobs - parents for kind, jobs in kinds.items()}
    if change.own_members and (waiters := sorted((yield from store.with_edges(sorted(kinds["job"]))))):
        members = yield from store.own_members(waiters, 1)
        kinds["job"] -= {edge.waiter for edge in (yield from store.edges_to(members))}
    for kind, jobs in kinds.items():
        if jobs:
            page = yield from store.find(kind, which if which.page else replace(which, jobs=sorted(jobs))).queries()
            if kind == "job":
                jobs.difference_update((yield from _remembered(store, page.rows)))
            matching |= {each for each in map(target_of, page.rows) if each in idle and each[0] in jobs}
    chosen = [*(filter if which.page else takewhile)(matching.__contains__, targets)]
    if chosen:
        yield from store.end_idle(chosen, change.why)
        yield from pass_on_end(store, {job for job, _ in chosen})
    return chosen


def _remembered(store: Store, jobs: Sequence[Row]) -> Queries[set[str]]:
    """The ids of the schedules that an app declares, or whose names have a memory in their tenant or without one."""
    found, named = {job["id"] for job in jobs if owner(job["policy"])}, defaultdict[str | None, list[Row]](list)
    for job in filter(itemgetter("name"), jobs):
        for tenant in {None, job["tenant"]}:
            named[tenant].append(job)
    for tenant, own in named.items():
        known = yield from store.declarations([job["name"] for job in own], tenant)
        found |= {job["id"] for job in own if job["name"] in known}
    return found


def cancel_idle_jobs(store: Store, ids: Sequence[str], change: Cancel) -> Queries[dict[str, Cancelled]]:
    """Cancels whole jobs in their order, up to the first that is not idle or has several runs. Returns the results by id."""
    found, every = defaultdict[str, list["Target"]](list), Filter(limit=None)
    for kind in ("job", "run"):
        for target in map(target_of, (yield from store.rows(kind, replace(every, jobs=ids)))):
            found[target[0]].append(target)
    targets = [found[job][0] for job in takewhile(lambda job: len(found[job]) == 1, ids)]
    done = yield from cancel_idle(store, targets, every, change).queries()
    return {job: Cancelled(tick is None, int(tick is not None), 0, 0) for job, tick in done}


@transaction()
def cancel_idle_named(store: Store, names: Sequence[str], change: Cancel) -> Queries[dict[str, Cancelled]]:
    """Cancels jobs and runs (JOB@TICK) in their order, up to the first that is not idle, or not named by a full id."""
    targets: dict[Target, str] = {}
    for name in names:
        if not _BY_ID.fullmatch(name) or (target := split_run(name)) in targets:
            break
        targets[target] = name
    done = (yield from cancel_idle(store, [*targets], Filter(limit=None), change).queries()) if targets else []
    return {targets[job, tick]: Cancelled(tick is None, int(tick is not None), 0, 0) for job, tick in done}
