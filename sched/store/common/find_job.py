"""Finds the job that a user means: by its id, its name or its job key, or for a person by the start of its id.

`describe` does the reverse: it adds names and keys to the jobs of a list.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import id_range, key_or_run, short, split_run
from rota.sched.model.hosted_tasks import MOST_TWINS, name_of, task_of
from rota.sched.model.inheritance import INHERITANCE
from rota.sched.model.limits.held_runs import is_paused
from rota.sched.model.needs import OPEN
from rota.sched.model.paused import at_resume, is_stopped
from rota.sched.store.common.job_calendars import with_calendars
from rota.sched.store.common.limits.admission import add_causes
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, Row
lazy from rota.sched.model.access import Sender
lazy from rota.sched.store.common.late_lists import late_among
lazy from rota.sched.store.protocol import Store

NAMED_TENANTS = 5
"""The most tenants that an error lists."""


class Ambiguous(Refused):
    """Several tenants have a job with this name or key. `jobs` has the ids of these jobs."""

    jobs: Sequence[str] = ()


def find_job(  # noqa: PLR0913 - who looks, and where
    store: Store,
    text: str,
    sender: Sender | None = None,
    *,
    tasks: bool = True,
    tenant: str | None = None,
    prefer: str | None = None,
) -> Queries[str]:
    """The full id of the job that `text` identifies: a full id, a name or a job key.

    `key:KEY` finds a key that is also the name or the id of another job.

    Raises NotFound, or Ambiguous if several tenants have the name or key.

    tasks: the text may be the id of a hosted task. False saves a statement.
    tenant: only the jobs of this tenant count.
    prefer: the job of this tenant wins over those of others. By default, it is the tenant of the calling handler.
    """
    tenant = store.tenant or tenant
    if sender is not None:
        return (yield from _find_for(store, text, sender, prefer))
    own = tenant or prefer or ((inherited := INHERITANCE.get()) and inherited.tenant)
    jobs = (yield from _search(store, text, own, tasks=tasks)) if own and (tenant or not _is_id(text)) else {}
    if not jobs and tenant is None:
        jobs = yield from _search(store, text, None, tasks=tasks)
    if not jobs:
        if tasks and (name := name_of(text)) != text and (yield from store.jobs_named(name, tenant)):
            raise NotFound(f"there is no job {text!r}, because names have only letters, digits, _ and -: use {name!r}")
        raise NotFound(f"there is no job {text!r}: give a full id, a name or a job key")
    return _only(jobs, text, "choose one with --tenant, or in Python with `client.for_tenant`, or give the job's id")


@transaction(reads=True)
def job_of_tenant(store: Store, target: str, tenant: str) -> Queries[str]:
    """Returns a tenant's job or run with its full id. Raises NotFound."""
    if key_or_run(target):
        with suppress(NotFound):
            return (yield from find_job(store, target, tenant=tenant))
    text, tick = split_run(target)
    job_id = yield from find_job(store, text, tenant=tenant)
    return f"{job_id}@{tick}" if tick else job_id


def _is_id(text: str) -> bool:
    return (span := id_range(text)) is not None and span.low == span.high


def _search(store: Store, text: str, tenant: str | None, *, tasks: bool) -> Queries[Mapping[str, str]]:
    """The jobs that a text identifies, in one tenant or in all, with their tenants. A job that is found by its id has ""."""
    if jobs := (yield from store.jobs_named(text, tenant)):
        return jobs
    if (span := id_range(text)) and span.low == span.high:
        for job_id in (yield from store.jobs_between(span)):
            if tenant is None or (yield from store.tenant_of(job_id)) == tenant:
                return {job_id: ""}
    jobs = yield from store.jobs_with_key(text, "", tenant)
    if tasks and len(jobs) == 1:
        return {(yield from _job_of_task(store, text, next(iter(jobs)), tenant)): ""}
    if not jobs and text.startswith("key:"):
        return (yield from store.jobs_with_key(text.removeprefix("key:"), "", tenant))
    return jobs


def _only(jobs: Mapping[str, str], text: str, remedy: str) -> str:
    """The one job among these, or else the one without a tenant, which only ended schedules can have beside others."""
    for job_id, tenant in jobs.items():
        if len(jobs) == 1 or not tenant:
            return job_id
    tenants = sorted(jobs.values())
    more = f" and {len(tenants) - NAMED_TENANTS} more" * (len(tenants) > NAMED_TENANTS)
    error = Ambiguous(f"several tenants have a job {text!r} ({', '.join(tenants[:NAMED_TENANTS])}{more}): {remedy}")
    error.jobs = sorted(jobs)
    raise error


@transaction(reads=True)
def job_by_prefix(store: Store, text: str) -> Queries[str | None]:
    """The id that starts with `text`, unless `find_job` finds a job by that text. Raises Refused if several do.

    Only the command line and the console's search call this, for what a person has typed.
    """
    if (span := id_range(text)) is None:
        return None
    with suppress(NotFound):
        yield from find_job(store, text)
        return None
    ids = yield from store.jobs_between(span)
    if len(ids) > 1:
        raise Refused(f"{text!r} matches several jobs: {', '.join(map(short, ids))}; give more digits")
    return ids[0] if ids else None


def _find_for(store: Store, text: str, sender: Sender, prefer: str | None) -> Queries[str]:
    """Finds a job on which an AMQP user has the required rights: by its name, its full id, or a key of that user."""
    searches: list[Queries[Collection[str]]] = [store.jobs_named(text)]
    if (span := id_range(text)) and span.low == span.high:
        searches.append(store.jobs_between(span))
    if sender.scope is not None:
        searches += [store.jobs_with_key(key, sender.scope) for key in dict.fromkeys((text, text.removeprefix("key:")))]
    for search in searches:
        found, jobs = (yield from search), {}
        for job_id in found:
            if (yield from store.permitted(sender, job_id)):
                jobs[job_id] = found[job_id] if isinstance(found, Mapping) else ""
        if jobs := {job_id: its for job_id, its in jobs.items() if its == prefer} or jobs:
            return _only(jobs, text, "name the job by its job_id")
    raise NotFound(
        f"there is no job {text!r}, or you lack the right to {' and '.join(sender.needs)} it. Name a job by its job_id, its "
        "name, or the job key that you have submitted with the same app_id. For a job that was submitted without your "
        "user_id, ask an operator for the right"
    )


def _job_of_task(store: Store, key: str, first: str, tenant: str | None) -> Queries[str]:
    """Returns `first`, the job that has a key, unless it belongs to a hosted task that has further jobs.

    Its retries and further sends get the first free one of the keys `ID`, `ID#2` and so on. So this returns the first of
    their jobs that is alive, or else the job that has started last.
    """
    found = [first]
    for n in range(2, MOST_TWINS + 1):
        if not (more := (yield from store.jobs_with_key(f"{key}#{n}", "", tenant))):
            break
        found += more
    starts: dict[str, str] = {}
    for job_id in found if len(found) > 1 else ():
        if (yield from store.has_future(job_id)):
            return job_id
        one = Filter(jobs=[job_id], limit=1)
        for row in (yield from store.rows("dead", one)) or (yield from store.rows("history", one)):
            end = row.get("ended_at") or row["died_at"]
            starts |= {job_id: min(row.get("claimed_at") or end, end)} if task_of(row).id == key else {}
        if not starts:  # the key is no task's
            break
    return max(starts, key=starts.__getitem__) if starts else first


# Labels for lists. Their cost depends on the length of the list, and not on the size of the store.


def describe(store: Store, rows: Sequence[Row]) -> Queries[list[Row]]:
    """Adds `label` to jobs or runs: the name or key of the job, if it is known.

    A run that waits for limits (state `held`) also gets `waits`, which names these limits. Unlike in `rota show`,
    `waits` does not count the runs that are ahead of it. A paused job gets `at_resume`, and a dead parent `recovered`.
    A run that has missed its deadline gets `late`.
    """
    ids = sorted({row.get("job_id") or row["id"] for row in rows if not row.get("name")})
    of_runs = sorted({row["job_id"] for row in rows if "job_id" in row})
    jobs = (yield from store.rows("job", Filter(jobs=of_runs, limit=len(of_runs)))) if of_runs else []
    labels = {job["id"]: job["name"] for job in jobs if job["name"]}
    labels |= yield from store.keys_of([each for each in ids if each not in labels])
    found = [{**row, "label": row.get("name") or labels.get(row.get("job_id") or row["id"])} for row in rows]
    yield from add_causes(store, [run for run in found if run.get("state") == "held" and not is_paused(run)])
    if paused := [*filter(is_stopped, found)]:
        now = rfc3339((yield from store.clock()))
        for job, whole in zip(paused, (yield from with_calendars(store, paused)), strict=True):
            job["at_resume"] = at_resume(whole, now)
    yield from add_recovered(store, found)
    runs = {(row["job_id"], row["scheduled_for"]): row for row in found if {"job_id", "scheduled_for"} <= row.keys()}
    for late in (yield from late_among(store, [*runs]).queries()):
        runs[late["job_id"], late["scheduled_for"]]["late"] = late
    return found


def add_recovered(store: Store, rows: Sequence[Row]) -> Queries[None]:
    """Adds `recovered` to the runs that have died of a child, if each child of that call has succeeded or is live by now.

    It is `succeeded` or `live`. The run's reason only says what was true at its death.
    """
    failed = {}
    for run in rows:
        match run:
            case {"died_at": str(), "errors": [*_, {"type": "ChildFailed", "step": str(step)}]}:
                failed[run["job_id"], run["scheduled_for"], step] = run
    for call in (yield from store.calls_of(sorted({job for job, _, _ in failed}))) if failed else ():
        if call.open and (parent := failed.get((call.run.job_id, call.run.scheduled_for, call.name))):
            others = (yield from store.member_states(call.id, 1)).keys() - {"succeeded"}
            if others <= {*OPEN}:
                parent["recovered"] = "live" if others else "succeeded"
