"""Finds the job that a user means: by its id, its name or its idempotency key, or for a person by the start of its id.

`describe` does the reverse: it adds names and keys to the jobs of a list.
"""

from collections.abc import Sequence
from contextlib import suppress

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import id_range, short
from rota.sched.model.hosted_tasks import MOST_TWINS, name_of, task_of
from rota.sched.model.limits.held import is_paused
from rota.sched.model.needs import OPEN
from rota.sched.model.paused import at_resume, is_stopped
from rota.sched.store.common.limits.admission import add_causes
from rota.sched.store.transaction import Steps, transaction
from rota.sched.store.views import Filter, Row
lazy from rota.sched.model.access import Sender
lazy from rota.sched.store.protocol import Store


def find_job(
    store: Store, text: str, sender: Sender | None = None, *, tasks: bool = True, tenant: str | None = None
) -> Steps[str]:
    """The full id of the job that `text` identifies: a full id, a name or an idempotency key.

    `key:KEY` finds a key that is also the name or the id of another job.

    Raises NotFound.

    tasks: the text may be the id of a hosted task. False saves a statement.
    tenant: only the jobs of this tenant count.
    """
    tenant = store.tenant or tenant
    if sender is not None:
        return (yield from _find_for(store, text, sender))
    ids = yield from store.jobs_named(text)
    if not ids and (span := id_range(text)) and span.low == span.high:
        ids = yield from store.jobs_between(span)
    if not ids:
        ids = yield from (_jobs_of_task(store, text) if tasks else store.jobs_with_key(text))
    if not ids and text.startswith("key:"):
        ids = yield from store.jobs_with_key(text.removeprefix("key:"))
    if ids and tenant is not None and (yield from store.tenant_of(ids[0])) != tenant:
        ids = []
    if not ids:
        if tasks and (own := name_of(text)) != text and (yield from store.jobs_named(own)):
            raise NotFound(f"there is no job {text!r}, because names have only letters, digits, _ and -: use {own!r}")
        raise NotFound(f"there is no job {text!r}: give a full id, a name or a job key")
    return ids[0]


@transaction(reads=True)
def job_by_prefix(store: Store, text: str) -> Steps[str | None]:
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


def _find_for(store: Store, text: str, sender: Sender) -> Steps[str]:
    """Finds a job on which an AMQP user has the required rights: by its name, its full id, or a key of that user."""
    searches = [store.jobs_named(text)]
    if (span := id_range(text)) and span.low == span.high:
        searches.append(store.jobs_between(span))
    if sender.scope is not None:
        searches += [store.jobs_with_key(key, sender.scope) for key in dict.fromkeys((text, text.removeprefix("key:")))]
    for search in searches:
        for job_id in (yield from search):
            if (yield from store.permitted(sender, job_id)):
                return job_id
    raise NotFound(
        f"there is no job {text!r}, or you lack the right to {' and '.join(sender.needs)} it. Name a job by its job_id, its "
        "name, or the job key that you have submitted with the same app_id. For a job that was submitted without your "
        "user_id, ask an operator for the right"
    )


def _jobs_of_task(store: Store, key: str) -> Steps[Sequence[str]]:
    """Like `jobs_with_key`, but follows a hosted task whose job has ended.

    Its retries and further sends get the first free one of the keys `ID`, `ID#2` and so on. So this returns the first of
    their jobs that is alive, or else the job that has started last.
    """
    found: list[str] = [*(yield from store.jobs_with_key(key))]
    while 0 < len(found) < MOST_TWINS and (more := (yield from store.jobs_with_key(f"{key}#{len(found) + 1}"))):
        found += more
    starts: dict[str, str] = {}
    for job_id in found if len(found) > 1 else ():
        if (yield from store.has_future(job_id)):
            return [job_id]
        one = Filter(jobs=[job_id], limit=1)
        for row in (yield from store.rows("dead", one)) or (yield from store.rows("history", one)):
            end = row.get("ended_at") or row["died_at"]
            starts |= {job_id: min(row.get("claimed_at") or end, end)} if task_of(row).id == key else {}
        if not starts:  # the key is no task's
            break
    return [max(starts, key=starts.__getitem__)] if starts else found[:1]


# Labels for lists. Their cost depends on the length of the list, and not on the size of the store.


def describe(store: Store, rows: Sequence[Row]) -> Steps[list[Row]]:
    """Adds `label` to jobs or runs: the name or key of the job, if it is known.

    A run that waits for limits (state `held`) also gets `waits`, which names these limits. Unlike in `rota show`,
    `waits` does not count the runs that are ahead of it. A paused job gets `at_resume`, and a dead parent `recovered`.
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
        for job in paused:
            job["at_resume"] = at_resume(job, now)
    yield from add_recovered(store, found)
    return found


def add_recovered(store: Store, rows: Sequence[Row]) -> Steps[None]:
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
