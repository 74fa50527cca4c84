"""Reads what decides which held runs start, and says what the others wait for. Every store uses this, and provides the statements."""

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from rota.sched.model.limits.admission import HeldGroup, held_by, overview
from rota.sched.model.limits.circuit import key_row
from rota.sched.model.limits.cost import cost_of, costly
from rota.sched.model.limits.gates import ALL_QUEUES, JOB, SWEPT, barrier_of, barrier_owner
from rota.sched.model.limits.groups import Slot, gates_in
from rota.sched.model.limits.rates_at_start import MOMENT, rated
from rota.sched.model.urgent import priority_of
from rota.sched.store.common.clean_ups import live_clean_ups
from rota.sched.store.common.limits.hours import with_hours
from rota.sched.store.common.limits.renew_gates import without_outdated
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, Row
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.limits import StoredLimit
lazy from rota.sched.store.protocol import Store

COUNTED = 10_000
"""The runs ahead of a held run are counted up to this number."""
_EXACT = 100
"""A backfill can give a job many thousands of held runs. After this many, each count adds only the job's own runs."""
_ALL = 2**31 - 1
_COSTS = 200
"""One plan reads the costs of about this many held runs."""


def limits_of(
    store: Store, gates: Iterable[str], known: Mapping[str, StoredLimit] | None = None
) -> Queries[dict[str, StoredLimit]]:
    """Returns `known`, plus the limits that these gates name.

    A key that is paused or has failed has its own entry among the limits (`pauses.py`). The result has these, too.

    A rate of at most one start a second counts from the time at which its latest run has really started, so the limits
    get these `starts`. So does each rate of a limit with a cost.
    """
    found, named = dict(known or {}), {gate for each in gates for gate in gates_in(each)}
    if names := {name for name, _ in named if not name.startswith(JOB)} - found.keys():
        found |= yield from with_hours(store, (yield from store.named_limits(names)))
    if names := {key_row(name, key) for name, key in named if name in found and SWEPT in found[name].state}:
        found |= yield from store.named_limits(names)
    rates = rated(found, named)
    if slow := {scope: each for scope, each in rates.items() if each[2] <= 1 / MOMENT or found[each[0]].unit}:
        starts: defaultdict[str, dict[str | None, float]] = defaultdict(dict)
        for scope, (began, cost) in (yield from store.latest_starts(slow)).items():
            name, key, rate = slow[scope]
            starts[name][key] = began + cost / rate if found[name].unit else began
        found |= {name: replace(found[name], starts={**found[name].starts, **each}) for name, each in starts.items()}
    return found


def _costs(
    store: Store, limits: Mapping[str, StoredLimit], gates: Iterable[str], most: int | None, priority: int = 0
) -> Queries[dict[str, list[float]]]:
    """The costs of the runs that `Store.cost_arguments` finds, for each of these gates that has a limit with a cost."""
    counted = {each: limit for each in gates if (limit := costly(limits, each))}
    costs: dict[str, list[float]] = {each: [] for each in counted}
    if counted:
        rows = yield from store.cost_arguments([*counted], most and max(1, most // len(counted)), priority)
        for each, handler, args in rows:
            costs[each].append(cost_of(counted[each], handler, args))
    return costs


def slots_with_costs(store: Store, limits: Mapping[str, StoredLimit], slots: Sequence[Slot]) -> Queries[list[Slot]]:
    """Adds its `cost` to each slot whose runs wait for a worker."""
    costs = yield from _costs(store, limits, (slot.limit_group for slot in slots if not slot.running), None)
    return [slot._replace(cost=sum(costs[slot.limit_group])) if slot.limit_group in costs else slot for slot in slots]


def groups_with_costs(
    store: Store, limits: Mapping[str, StoredLimit], groups: Sequence[HeldGroup]
) -> Queries[list[HeldGroup]]:
    """Adds `costs` to the groups that have some, and counts only the runs whose costs it has read."""
    costs = {}
    for priority in {group.priority for group in groups}:
        gates = (group.limit_group for group in groups if group.priority == priority)
        costs[priority] = yield from _costs(store, limits, gates, _COSTS, priority)
    return [
        group
        if (own := costs[group.priority].get(group.limit_group)) is None
        else group._replace(held=min(group.held, len(own)), costs=(*own,))
        for group in groups
    ]


def free_of(jobs: set[str], busy: Sequence[Any]) -> set[str]:
    """The result of `free_jobs`. `busy` has the job of each run that is published or has begun, with its gates if a limit holds it."""
    idle = jobs - {job for job, gates in busy if gates is None}
    return (idle - {job for job, _ in busy}) | {gates for job, gates in busy if job in idle and JOB + job in gates}


def may_start(store: Store, groups: Sequence[HeldGroup]) -> Queries[list[HeldGroup]]:
    """Leaves out the groups whose gates predate a change of limits, or whose runs would overlap a run of their job.

    Only jobs that forbid overlap are checked. They stay locked until the commit.
    """
    groups = yield from without_outdated(store, groups)
    jobs = sorted({job for group in groups for job in group.jobs})
    free = (yield from store.free_jobs(jobs)) if jobs else set()
    free -= {*(yield from _unfinished_before(store, free.intersection(jobs), drops=True))}
    begun = [group._replace(begun=True) for group in groups if group.limit_group in free]
    return begun + [group for group in groups if free.issuperset(group.jobs)]


def _unfinished_before(
    store: Store, afters: Collection[str], *, drops: bool = False
) -> Queries[dict[str, tuple[str, str]]]:
    """Finds the values of `Policy.after` behind which a replaced job is running, or its clean-up has not ended.

    Returns for each the replaced job, and the job to wait for: the replaced job itself, or its clean-up.

    drops: cancel the replaced runs that wait for another attempt, which stores their clean-ups.
    """
    owners = {owner for after in afters if (owner := barrier_owner(after))}
    barred = (yield from store.replaced_by(sorted(owners))) if owners else {}
    single = {*afters} - {*map(barrier_of, owners)}
    gates = [(job, job) for job in ((yield from store.replacements(single)) if single else ())]
    if not (gates := gates + [(barrier_of(owner), job) for job, owner in barred.items()]):
        return {}
    jobs = sorted({job for _, job in gates})
    runs = yield from store.rows("run", Filter(jobs=jobs, limit=None))
    running = {run["job_id"]: run["job_id"] for run in runs if run["state"] == "running"}
    if drops and (pending := sorted({run["job_id"] for run in runs} - running.keys())):
        yield from store.free_jobs(pending)
    awaited = running | (yield from live_clean_ups(store, {*jobs} - running.keys()))
    return {after: (job, awaited[job]) for after, job in sorted(gates, reverse=True) if job in awaited}


@transaction(reads=True)
def keeps_others_out(store: Store, run: RunKey, *, has_gates: bool = False) -> Queries[bool]:
    """Whether a run can make others wait: its replacement, or through `overlap` or a limit on running runs.

    has_gates: the caller knows that it can.
    """
    if has_gates or (yield from store.replacements([run.job_id])):
        return True
    rows = yield from store.rows("run", Filter(job=run.job_id, tick=run.scheduled_for))
    texts = [json.dumps(row["limits"]) for row in rows if row["limits"]]
    known = yield from limits_of(store, texts)
    gates = (gate for text in texts for gate in gates_in(text))
    return any(name.startswith(JOB) or (name in known and known[name].counts_running(key)) for name, key in gates)


def limits_in_use(store: Store) -> Queries[list[Row]]:
    """All limits, with what waits for them."""
    known, now = (yield from with_hours(store, (yield from store.known_limits()))), (yield from store.clock())
    rows = overview(known, (yield from store.occupied()), (yield from store.held_groups(_ALL)), now) if known else []
    return [row for row in rows if row["paused"] or row["name"] != ALL_QUEUES]


def add_waits(store: Store, runs: Iterable[Row]) -> Queries[None]:
    """Like `add_causes` for the held runs among these, and also counts the runs that are `ahead` of each."""
    held = [run for run in runs if run["state"] == "held"]
    yield from add_causes(store, held)
    latest: dict[tuple[str, int], int] = {}
    for n, run in enumerate(sorted(held, key=lambda run: run["due_at"])):
        group = gates, priority = json.dumps(run["limits"], ensure_ascii=False), priority_of(run.get("policy"))
        asks = n < _EXACT or group not in latest
        latest[group] = (yield from store.ahead(gates, run["due_at"], COUNTED, priority)) if asks else latest[group] + 1
        run["waits"]["ahead"] = min(latest[group], COUNTED)


def add_causes(store: Store, held: list[Row]) -> Queries[None]:
    """Adds `waits` to each held run: the limit that it waits for, the reason, and a list of all such limits."""
    if not held:
        return
    texts = [json.dumps(run["limits"], ensure_ascii=False) for run in held]
    known, now = (yield from limits_of(store, texts)), (yield from store.clock())
    occupied = yield from slots_with_costs(store, known, (yield from store.occupied()))
    for run, limits in zip(held, texts, strict=True):
        run["waits"] = dict(held_by(known, occupied, HeldGroup(limits, 1, run["due_at"]), now))
        yield from _name_replaced(store, run)


def _name_replaced(store: Store, run: Row) -> Queries[None]:
    """Changes the cause `overlap` to `replaced`, if the run waits for the end of another job that it has replaced."""
    other = str(run["limits"][-1][0]).removeprefix(JOB)
    for cause in (run["waits"], *run["waits"].get("all", ())):
        if cause["limit"] == "overlap" and other != run["job_id"]:
            found = (yield from _unfinished_before(store, [other])).get(other)
            replaced, awaited = found or (barrier_owner(other) or other,) * 2
            why = f"has the clean-up {awaited}" if awaited != replaced else "is still running" if found else "has ended"
            cause.update(
                limit="replaced", job=awaited, why=f"job {replaced}, which it replaces, {why}", ended=not found
            )
