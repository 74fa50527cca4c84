"""Statements that store new jobs.

One statement stores a batch of jobs. It contains only the parts that some job of the batch needs. The unused parts
would make the submit of one plain job 1.5 times as expensive.

Most submits have one plain job (`NewJob.plain`), or many that differ only in their ids and arguments. These have a
shorter statement, which takes their common values once.
"""

import json
from collections.abc import Callable, Collection, Iterable, Sequence
from datetime import datetime
from functools import cache, partial
from operator import attrgetter
from typing import Any

from psycopg.types.json import Jsonb
from rota.sched.base.ids import PARTITIONS
from rota.sched.base.storable import for_jsonb
from rota.sched.model.job import KEY_SECONDS, SUBMITTED, JobRef, NewJob, crossed, repetition
from rota.sched.store.common.submit import refusals
from rota.sched.store.postgres.access import may
from rota.sched.store.postgres.fragments.arrays import array, quoted, quoted_or_null, sparse, text_array
from rota.sched.store.postgres.fragments.clauses import ADD_QUEUES
from rota.sched.store.postgres.fragments.columns import columns, tick
from rota.sched.store.postgres.fragments.notify import JOBS, WAKE_CHANNEL, late, naming, naming_at_commit, sleeps_past
from rota.sched.store.postgres.json_order import job_order
from rota.sched.store.transaction import Queries, Query, Rows, Transaction, apart, transaction
from rota.sched.timing.schedule import Once, Schedule
lazy from rota.sched.base.errors import Refused
lazy from rota.sched.model.planning import first_due
lazy from rota.sched.store.common.calendars import with_calendars
lazy from rota.sched.store.common.on_conflict import take_over
lazy from rota.sched.store.common.upsert import upsert
lazy from rota.sched.store.postgres.base import Base
lazy from rota.sched.store.postgres.jobs.changes import wake_at_commit

_STORED = {**SUBMITTED, "json_order": "text"}
_PLAIN = {"id": "uuid", **_STORED, "tick": "timestamptz", "delay": "float8"}
_KEYED = {"scope": "text", "key": "text", "request": "text"}
_RECURRING = {
    "schedule": "jsonb",
    "name": "text",
    "due": "timestamptz",
    "zone_data": "text",
    "request": "text",
    "waits_for": "text",
}
"""The columns, with their types, for every job, for jobs with a key, and for schedules and jobs that wait for others."""
_dumps = json.JSONEncoder().encode
_WRITTEN: dict[str, Callable[[Any], object]] = {
    **dict.fromkeys(("id", "delay"), array),
    **dict.fromkeys(("queue", "handler", "scope", "request"), quoted),
    "args": lambda texts: quoted([for_jsonb(text) for text in texts]),
    "policy": lambda policies: quoted_or_null([_dumps(each.to_json()) if each else None for each in policies]),
    **dict.fromkeys(("key", "order_key", "json_order"), quoted_or_null),
}
"""For some columns, functions that format an array parameter faster than the driver does."""
INSERT = f"insert into rota.job (id, part, next_run_at, scheduled_for, {columns(_STORED)}, created_at"
"""The beginning of each insert of a submit. Schedules have further columns."""
_PART = f"get_byte(uuid_send({{}}), 15) %% {PARTITIONS}"
_COMMON = attrgetter(*(name for name in SUBMITTED if name != "args"), "when", "key", "name")
"""The values that jobs share if they are alike."""
_BETWEEN = "\x1e"
"""Separates the arguments of jobs that are alike. JSON text cannot contain this character."""

# Takes the job keys of the new jobs. If a key is still in use, the new job with that key is not stored.
# `offset 0` makes the statement lock guards and keys in one order.
KEYED = f"""keyed as (
  insert into rota.key as k (scope, key, tenant, job_id, request, until)
  select scope, key, coalesce(tenant, ''), id, request, clock_timestamp() + interval '{KEY_SECONDS} s'
  from (select scope, key, tenant, id, request from input where key is not null order by scope, key, tenant offset 0) i
  where case when tenant is null then true else rota.guard_key(scope, key, tenant) end
  on conflict (scope, key, tenant) do update
    set job_id = excluded.job_id, request = excluded.request, until = excluded.until
    where case when k.job_id is null then not rota.key_is_taken(k.scope, k.key, null)
      else k.until < clock_timestamp() and not rota.key_lives(k.job_id, k.until) end
  returning scope, key, job_id
),
"""
# Locks job keys in a fixed order, so that two submits cannot deadlock. An unused key gets a row that has
# already expired, so that there is a row to lock. `where false` locks a row without changing it.
RESERVE_KEYS = """
insert into rota.key as k (scope, key, tenant, job_id, request, until)
select *, '', 'epoch' from unnest(%s::text[], %s::text[], %s::text[], %s::uuid[]) order by 1, 2, 3
on conflict (scope, key, tenant) do update set until = k.until where false
"""
NEW_QUEUES = """known as (
  insert into rota.queue (name)
  select distinct queue from input i where not exists (select from rota.queue q where q.name = i.queue) order by queue
  on conflict do nothing
),
"""
_BY_NAME = '(select * from input order by name collate "C", id offset 0)'
MISSING_QUEUES = (
    "select name from unnest(%s::text[]) x(name) where not exists (select from rota.queue q where q.name = x.name)"
)
QUEUES_ARE_KNOWN = """where not exists (
    select from unnest(%(queue)s::text[]) x(name) where not exists (select from rota.queue q where q.name = x.name))"""


def _given(*, keyed: bool, recurring: bool) -> dict[str, str]:
    return {**_PLAIN, **(_KEYED if keyed else {}), **(_RECURRING if recurring else {})}


def _wake(part: str, queue: str, at: str, *, always: bool) -> str:
    """SQL that notifies the schedulers of jobs that are due `at` in a lane.

    `always` is for a job in the caller's transaction, which may commit much later. The SQL then leaves the notification
    to the trigger `rota.send_notice`, which runs at the commit. Otherwise the SQL notifies only if a scheduler is
    asleep, because NOTIFY locks the whole database at commit.

    `always` changes the SQL text instead of being a bound parameter. With a parameter, a custom plan would look cheaper
    than the prepared one, so Postgres would plan every submit again.
    """
    if always:
        return naming_at_commit(JOBS, queue, at)
    return f"case when {sleeps_past(at)} then {naming(repr(JOBS), part, queue, at)} end"


def _times(tick: str, delay: str, *, recurring: bool = False) -> str:
    """SQL for `next_run_at` and `scheduled_for`. With `recurring`, the row `i` has the columns of `_RECURRING`."""
    nominal = f"{tick}, clock_timestamp() + make_interval(secs => {delay})"
    due = f"greatest(coalesce({'i.due, ' * recurring}{nominal}), clock_timestamp())"
    if recurring:
        due = f"case when i.waits_for is null then {due} end"
    return f"{due}, coalesce({nominal})"


@cache
def alike_text(given: tuple[str, ...], *, many: bool, always_wake: bool) -> str:
    """The statement that stores one plain job, or many that are alike. It stores nothing if their queue is unknown.

    given: the columns that are not null. Only they are parameters.
    """
    values = {name: f"%({name})s::{kind}" if name in given else f"null::{kind}" for name, kind in _PLAIN.items()}
    if "delay" not in given:
        values["delay"] = "0"
    if many:
        values |= {"id": "i.id", "args": "i.args::jsonb"}
    orders = ""
    if many and "json_order" in given:
        values["json_order"], orders = "i.json_order", ", (select %(json_order)s::text[])"
    # The subqueries hide the lengths of the arrays from the planner, as in `submit_text`.
    rows = f"""from unnest((select %(id)s::uuid[]), (select string_to_array(%(args)s, chr({ord(_BETWEEN)}))){orders})
  i(id, args{orders and ", json_order"})"""
    insert = f"""{INSERT})
select {values["id"]}, {_PART.format(values["id"])}, {_times(values["tick"], values["delay"])},
  {columns(_STORED, **values)}, clock_timestamp()
{rows if many else ""}
where exists (select from rota.queue q where q.name = {values["queue"]})
on conflict do nothing"""
    if not many:
        return f"{insert} returning id::text, {_wake('job.part', 'job.queue', 'job.next_run_at', always=always_wake)}"
    return f"with stored as ({insert} returning id, part, queue, next_run_at) {_stored(always_wake=always_wake)}"


def _stored(*, always_wake: bool, recurring: bool = False) -> str:
    """SQL that returns the ids in `stored`, in a few texts, and wakes the schedulers for the first due job and the first later one of each queue."""
    found = f"""select string_agg(id::text, ' ') as ids, case when count(*) = 1 then min(part) end as part, queue,
      min(next_run_at) as at{", bool_or(schedule is not null) as polled" * recurring} from stored
      group by queue, next_run_at > (select clock_timestamp())"""
    wake = _wake("w.part", "w.queue", "w.at", always=always_wake)
    if recurring:  # only a poll finds schedules
        poll = (
            f"rota.notify_at_commit({late('w.at', 'true')})"
            if always_wake
            else f"case when {sleeps_past('w.at')} then pg_notify('{WAKE_CHANNEL}', '') end"
        )
        wake = f"case when w.polled then {poll} when w.at is not null then {wake} end"
    return f"select w.ids, {wake} from ({found}) w"


@cache
def submit_text(*, keyed: bool, recurring: bool, new_queues: bool | None, always_wake: bool = False) -> str:
    """The statement that stores jobs.

    new_queues: True creates missing queues. False stores nothing if any job's queue is unknown. None ignores queues.

    `offset 0` hides the lengths of the arrays from the planner. With a known length a new plan looks cheaper than the
    prepared one, so the planner would plan every submit again.
    """
    given = _given(keyed=keyed, recurring=recurring)
    own = "waits_for, schedule, name, zone_data, request, runs_left"
    return f"""
with input as materialized (
  select i.* from (select {", ".join(f"%({name})s::{kind}[] as {name}" for name, kind in given.items())} offset 0) given
  cross join lateral unnest({columns(given, "given")}) i({columns(given)})
  {QUEUES_ARE_KNOWN if new_queues is False else ""}
),
{KEYED if keyed else ""}{NEW_QUEUES if new_queues else ""}stored as (
  {INSERT}{f", {own}" if recurring else ""})
  select i.id, {_PART.format("i.id")}, {_times("i.tick", "i.delay", recurring=recurring)},
    {columns(_STORED, "i")}, clock_timestamp()
    {", i.waits_for, i.schedule, i.name, i.zone_data, case when i.name is not null then i.request end, (i.schedule ->> 'max_runs')::int" if recurring else ""}
  from {_BY_NAME if recurring else "input"} i
  where {"(i.key is null or exists (select from keyed k where k.job_id = i.id))" if keyed else "true"}
  {"and case when i.name is null then true else rota.claim_name(i.name, i.tenant) end" if recurring else "order by i.id"}
  on conflict do nothing
  returning id, part, queue, next_run_at, schedule
)
{_stored(always_wake=always_wake, recurring=recurring)}
"""


# Finds the stored jobs that have the key, name or id of a new one. The last column says whether the name belongs to a
# job that the sender may not change.
# An expired key, or one that RESERVE_KEYS has only locked, counts as free. Such a row is still there
# if the insert has stored nothing, because a queue was unknown.
# The fourth column has the reason if the key's job was cancelled. For a schedule, only a row of history
# without `claimed_at` counts: the other rows are cancels of single runs.
KNOWN = f"""
select i.id::text, coalesce(k.job_id, j.id, (select o.id from rota.job o where o.id = i.id))::text,
  case when i.key is not null and k.job_id is not null then k.request else j.request end,
  case when k.job_id <> i.id and not exists (select from rota.job f where f.id = k.job_id) then (
    select concat(h.reason, ' (', {tick("h.ended_at")}, ')') from rota.history h
    where h.job_id = k.job_id and h.outcome = 'cancelled' and not (i.recurring and h.claimed_at is not null)
    limit 1) end,
  j.submitter is distinct from i.submitter and not {may("j", "array['change']", "i.submitter")}
from unnest(%(id)s::uuid[], %(scope)s::text[], %(key)s::text[], %(name)s::text[], %(recurring)s::boolean[], %(submitter)s::text[],
  %(tenant)s::text[]) i(id, scope, key, name, recurring, submitter, tenant)
left join rota.key k on k.scope = i.scope and k.key = i.key and k.tenant = coalesce(i.tenant, '')
  and (k.until >= clock_timestamp() or rota.key_lives(k.job_id, k.until))
left join rota.job j on j.name = i.name and coalesce(j.tenant, '') = coalesce(i.tenant, '')
"""
# Finds the new jobs that have a tenant while a job without one has their key or name, or the reverse.
CROSSED = """
select i.id::text from unnest(%(id)s::uuid[], %(scope)s::text[], %(key)s::text[], %(name)s::text[], %(tenant)s::text[])
  i(id, scope, key, name, tenant)
where case when i.name is null then rota.key_is_crossed(i.scope, i.key, i.tenant)
  else (select (j.tenant is null) <> (i.tenant is null) from rota.job j where j.name = i.name limit 1) end
"""


# If a submit is repeated after its first try succeeded, a scheduler may have claimed the job in between. This deletes the
# second copy.
UNDO_REPEATED = """
delete from rota.job j using unnest(%(ids)s::uuid[]) x(id)
where j.id = x.id and j.schedule is null and (
  exists (select from rota.run r where r.job_id = x.id) or exists (select from rota.dead d where d.job_id = x.id)
  or exists (select from rota.history h where h.job_id = x.id))
"""


def submit(
    store: Base, jobs: Sequence[NewJob], *, repeated: bool = False, own_transaction: bool = True
) -> Transaction[list[JobRef | Refused]]:
    """Stores jobs.

    A caller's transaction may commit after the schedulers have read past the jobs' due times. So its commit notifies
    them of the due time from which to read again.
    """
    # A single job, and jobs that nothing can conflict with, need only one statement, so they need no transaction block.
    # A stored calendar needs one, to stay locked until its schedule is stored.
    alone = len(jobs) == 1 and jobs[0].on_conflict == "refuse" and not getattr(jobs[0].when, "own_calendar", None)
    single = own_transaction and not repeated and (alone or all(job.plain for job in jobs))
    queries = partial(_submit, store, jobs, repeated=repeated, always_wake=not own_transaction)
    return Transaction("submit", queries, use_indexes=True, single=single)


def _submit(
    store: Base, jobs: Sequence[NewJob], *, repeated: bool, always_wake: bool
) -> Queries[list[JobRef | Refused]]:
    """Stores jobs in rounds. Nearly always, one round is enough.

    Another round is needed for jobs that repeat a key of the same batch, that use a new queue, or that conflict with a job
    which has ended meanwhile. With `on_conflict`, it is also needed if another submit has just stored a job with this key or name.
    """
    answers: dict[str, JobRef | Refused] = {}
    if _alike(jobs):
        stored = yield from _store_alike(jobs, always_wake=always_wake)
        if len(stored) == len(jobs) and not repeated:
            return [JobRef(job.id, duplicate=False) for job in jobs]
        answers = {job_id: JobRef(job_id, duplicate=False) for job_id in stored}
    answers |= {jobs[n].id: why for n, why in (yield from refusals(store, jobs)).items()}
    now = None
    if any(isinstance(job.when, Schedule) for job in jobs):
        jobs = yield from with_calendars(store, jobs)
        # Read the time as text: a borrowed connection may have a DateStyle that the driver cannot parse.
        ((text,),) = yield Query(f"select {tick('clock_timestamp()')}")
        now = datetime.fromisoformat(text)
    new_queues: bool | None = False
    while left := [job for job in jobs if job.id not in answers]:
        once = _next_round(left)
        for key, job in sorted(each for each in once.items() if each[1].on_conflict != "refuse"):
            taken = yield from _take_over(store, job, repeated=repeated, always_wake=always_wake)
            if isinstance(taken, JobRef):
                answers[job.id] = taken
                del once[key]
            else:
                once[key] = taken
        if once:
            batch = list(reversed(once.values()))
            answers |= yield from _store(batch, now, new_queues=new_queues, always_wake=always_wake)
        if new_queues is False and len(answers) < len(jobs):
            queues = {job.queue for job in jobs}
            new_queues = None if always_wake and (yield from add_queues_apart(store, queues)) else True
    if repeated:
        yield Query(UNDO_REPEATED, {"ids": [job.id for job in jobs]})
    return [answers[job.id] for job in jobs]


def _next_round(jobs: Sequence[NewJob]) -> dict[tuple[str, ...], NewJob]:
    """The first job with each key or name, for each tenant. Jobs with a tenant and without one do not share a round.

    A statement can insert a key only once, and upserts of one name have to keep their order.
    """
    first = {_identity(job): job for job in reversed(jobs)}
    return {
        (*identity, job.tenant or ""): job
        for job in reversed(jobs)
        if (first[identity := _identity(job)].tenant is None) == (job.tenant is None)
    }


def _identity(job: NewJob) -> tuple[str, str, str]:
    return (job.name, "", "") if job.name else ("", job.scope, job.key or job.id)


def _take_over(store: Base, job: NewJob, *, repeated: bool, always_wake: bool) -> Queries[JobRef | NewJob]:
    """Deals with the job that has the key or name of a new one. Returns the job if it still has to be stored."""
    if job.name is None:
        return (yield from take_over(store, job, repeated=repeated))
    if always_wake:
        yield from add_queues_apart(store, [job.queue])

    def add(jobs: list[NewJob]) -> Queries[list[JobRef | Refused]]:
        plain = [each._replace(on_conflict="refuse") for each in jobs]
        return store.submit(plain, own_transaction=not always_wake).queries()

    named = yield from store.jobs_named(job.name, job.tenant or "")
    taken = yield from upsert(store, job, named, add, repeated=repeated)
    if always_wake and isinstance(taken, JobRef):
        yield from wake_at_commit(taken.id)
    return taken


def reserve_keys(jobs: Sequence[NewJob]) -> Queries[None]:
    ids = {(job.scope, job.key, tenant): job.id for job in jobs for tenant in ("", job.tenant or "")}
    scopes, keys, tenants = zip(*ids, strict=True)
    yield Query(RESERVE_KEYS, [quoted(scopes), quoted_or_null(keys), quoted(tenants), array(ids.values())])


def add_queues_apart(store: Base, queues: Iterable[str]) -> Queries[bool]:
    """Creates missing queues on a separate connection. Returns whether all queues exist now.

    An uncommitted queue row in the caller's transaction would block the queue's workers.
    """
    names = [name for (name,) in (yield Query(MISSING_QUEUES, [sorted(queues)]))]
    return not names or bool(apart(store, _add_queues(names)))


@transaction(single=True, again=True)
def _add_queues(names: Sequence[str]) -> Queries[bool]:
    yield Query(ADD_QUEUES, [names])
    return True


def _alike(jobs: Sequence[NewJob]) -> bool:
    """Whether the jobs are plain, need no check of their sender, and differ only in their ids and arguments."""
    if not jobs or not jobs[0].plain or jobs[0].submitter is not None:
        return False
    return len(jobs) == 1 or list(map(_COMMON, jobs)).count(_COMMON(jobs[0])) == len(jobs)


def _store_alike(jobs: Sequence[NewJob], *, always_wake: bool) -> Queries[list[str]]:
    """Stores jobs that are alike, and returns the ids of the stored ones."""
    job, many = jobs[0], len(jobs) > 1
    params = {name: value for name in SUBMITTED if (value := getattr(job, name)) is not None}
    params["id"] = text_array([each.id for each in jobs]) if many else job.id
    params["args"] = _BETWEEN.join([for_jsonb(each.args) for each in jobs])
    if any(orders := _orders(jobs)):
        params["json_order"] = quoted_or_null(orders) if many else orders[0]
    if policy := params.pop("policy"):
        params["policy"] = Jsonb(policy.to_json())
    _, at, delay, *_ = _timing(job, None)
    if at or delay:
        params |= {"tick": at} if at else {"delay": delay}
    return _ids((yield Query(alike_text(tuple(params), many=many, always_wake=always_wake), params)))


def _orders(jobs: Sequence[NewJob]) -> list[str | None]:
    return [job_order(job.args, job.policy.meta) for job in jobs]


def _ids(rows: Rows) -> list[str]:
    """The ids that a statement has stored."""
    return [job_id for ids, _ in rows for job_id in ids.split()]


def _store(
    jobs: Sequence[NewJob], now: datetime | None, *, new_queues: bool | None, always_wake: bool
) -> Queries[dict[str, JobRef | Refused]]:
    """Stores jobs with distinct keys. Jobs that are missing from the result were not stored and need another try."""
    parts = {"keyed": any(job.key is not None for job in jobs), "recurring": now is not None}
    parts["recurring"] |= any(job.waits_for for job in jobs)
    text = submit_text(**parts, new_queues=new_queues, always_wake=always_wake)
    rows = yield Query(text, _arrays(jobs, _given(**parts), now))
    answers: dict[str, JobRef | Refused] = {job_id: JobRef(job_id, duplicate=False) for job_id in _ids(rows)}
    missed = {job.id: job for job in jobs if job.id not in answers and job.on_conflict == "refuse"}
    if missed:
        names = ("id", "scope", "key", "name", "recurring", "submitter", "tenant")
        rows = yield Query(KNOWN, _arrays(list(missed.values()), names))
        answers |= {job_id: repetition(missed[job_id], *known) for job_id, *known in rows if known[0] is not None}
    if left := {job.id: job for job in jobs if job.id not in answers and (job.key or job.name)}:
        rows = yield Query(CROSSED, _arrays(list(left.values()), ("id", "scope", "key", "name", "tenant")))
        answers |= {job_id: crossed(left[job_id]) for (job_id,) in rows}
    return answers


def _arrays(jobs: Sequence[NewJob], names: Collection[str], now: datetime | None = None) -> dict[str, Any]:
    """The array parameters for these columns of the jobs."""
    values: dict[str, Sequence[Any]] = dict(zip(NewJob._fields, zip(*jobs, strict=True), strict=True))
    values.update(zip(_TIMING, zip(*[_timing(job, now) for job in jobs], strict=True), strict=True))
    values["json_order"] = _orders(jobs) if "json_order" in names else ()
    return {name: _WRITTEN.get(name, sparse)(values[name]) for name in names}


_TIMING = ("recurring", "tick", "delay", "schedule", "due", "zone_data", "waits_for")


def _timing(job: NewJob, now: datetime | None) -> tuple[Any, ...]:
    """The columns `_TIMING` of a job. `tick` is None if the store's clock sets it."""
    when = job.when
    if isinstance(when, Once):
        return False, when.at, when.after or 0, None, None, None, job.waits_for
    when = when if now is None else when.anchored(now)
    first, due, mark = (None, None, None) if now is None else first_due(when, job.id, now)
    return True, first, 0, Jsonb(when.to_json()), due, mark, None
