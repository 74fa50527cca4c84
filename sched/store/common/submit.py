"""All ways to submit meet in `submit_jobs`: clients, handlers, AMQP commands, files and `rota apply`."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from rota.sched.base.errors import Refused
from rota.sched.base.sizes import LARGE, divided, weight
from rota.sched.store.common.calls_by_name import completed, unchecked
from rota.sched.store.common.order import reserve_places
from rota.sched.store.transaction import Queries, Query, Transaction
lazy from rota.sched.model.job import JobRef, NewJob
lazy from rota.sched.store.common.needs.submit import with_members
lazy from rota.sched.store.common.start_signals import submit_with_signal
lazy from rota.sched.store.protocol import Store

BATCH = 1000
"""The most jobs that one transaction stores."""


def submit_jobs(
    store: Store, jobs: Sequence[NewJob], *, repeated: bool = False, own_transaction: bool = True
) -> Transaction[list[JobRef | Refused]]:
    """Like `Requests.submit`, for any number and any kind of jobs, in one transaction.

    So that two submits cannot deadlock, all take their locks in the same order: first the order keys (`order.py`), then
    the job keys and the names of schedules, each sorted. A submit that needs several statements therefore locks
    all its job keys in advance.
    """
    submit = partial(_submit, store, repeated=repeated, own_transaction=own_transaction)
    as_given = submit(jobs)
    if not (by_name := unchecked(jobs)):
        return as_given

    def queries() -> Queries[list[JobRef | Refused]]:
        whole = yield from completed(store, jobs, by_name)
        return (yield from (as_given if whole is jobs else submit(whole)).queries())

    return as_given.with_queries(queries)


def _submit(
    store: Store, jobs: Sequence[NewJob], *, repeated: bool = False, own_transaction: bool = True
) -> Transaction[list[JobRef | Refused]]:
    if any(job.signal for job in jobs):
        return _with_signals(store, jobs, repeated=repeated, own_transaction=own_transaction)
    how, ordered = {"repeated": repeated, "own_transaction": own_transaction}, _names_in_order(jobs)
    if any(job.needs or job.joins for job in jobs):
        submits = [with_members(store, ordered, **how)]  # it makes its own batches
        everyone: Sequence[NewJob] = [each for job in jobs for each in job.family]
    elif len(jobs) < 2 and not any(job.order_key for job in jobs):
        return store.submit(jobs, **how)
    else:
        submits, everyone = [store.submit(batch, **how) for batch in in_batches(ordered) or [jobs]], jobs
    keyed = [job for job in everyone if job.key is not None]
    at_once = len(submits) == 1 and everyone is jobs and all(job.on_conflict == "refuse" for job in keyed)
    lines = store if any(job.order_key for job in everyone) else None

    def queries() -> Queries[list[JobRef | Refused]]:
        entries = (yield from reserve_places(lines, jobs)) if lines else []
        if len(keyed) > 1 and not at_once:
            yield from store.reserve_keys(keyed)
        answers: list[JobRef | Refused] = []
        for submit in submits:
            answers += yield from submit.queries()
        if lines:
            yield from lines.add_line_entries(entries)
        if ordered is jobs:
            return answers
        by_id = {job.id: answer for job, answer in zip(ordered, answers, strict=True)}
        return [by_id[job.id] for job in jobs]

    return replace(submits[0], queries=queries, single=submits[0].single and len(submits) == 1 and not lines)


def submit_one(store: Store, job: NewJob, /, **how: bool) -> Queries[JobRef | Refused]:
    """Stores a job without its signal."""
    return (yield from _submit(store, [job._replace(signal=None)], **how).queries())[0]


def _with_signals(store: Store, jobs: Sequence[NewJob], **how: bool) -> Transaction[list[JobRef | Refused]]:
    """Stores jobs one after the other, because each signal has to find the job that has its key by then."""
    everyone = [each for job in jobs for each in job.family]
    one: Any = partial(submit_one, store, **how)

    def queries() -> Queries[list[JobRef | Refused]]:
        if lines := {job.order_key: 0 for job in everyone if job.order_key}:
            yield from store.lock_lines(lines)
        yield from store.reserve_keys([job for job in everyone if job.key is not None])
        answers = []
        for job in jobs:
            answers.append((yield from submit_with_signal(store, job, one) if job.signal else one(job)))  # noqa: PERF401 - it yields
        return answers

    return Transaction("submit", queries, use_indexes=True)


def refusals(store: Store, jobs: Sequence[NewJob]) -> Queries[dict[int, Refused]]:
    """The jobs that their AMQP users may not submit, by position, with the reason."""
    sent = {n: job for n, job in enumerate(jobs) if job.submitter is not None}
    described = [(str(job.submitter), job.handler, job.queue, job.tenant) for job in sent.values()]
    refused = (yield from store.unsubmittable(described)) if sent else {}
    return {n: refused[index] for index, n in enumerate(sent) if index in refused}


def _names_in_order(jobs: Sequence[NewJob]) -> Sequence[NewJob]:
    """Puts the named schedules last, sorted by name, so that all submits lock names in the same order."""
    return sorted(jobs, key=lambda job: job.name or "") if any(job.name for job in jobs) else jobs


def in_batches(jobs: Sequence[NewJob]) -> list[Sequence[NewJob]]:
    """Divides jobs into batches.

    A job stays in one batch with the jobs in its `needs`, and their size counts, too.
    """
    if not any(job.needs or len(job.args) > LARGE for job in jobs):
        return [jobs[n : n + BATCH] for n in range(0, len(jobs), BATCH)]
    return divided(jobs, BATCH, lambda job: sum(weight(each.args) for each in job.family))


def all_or_none(submit: Transaction[list[JobRef | Refused]]) -> Transaction[list[JobRef]]:
    """Returns a submit that stores either all jobs or none. If the store rejects a job, it raises the reason."""

    def queries() -> Queries[list[JobRef]]:
        refs = []
        for answer in (yield from submit.queries()):
            if isinstance(answer, Refused):
                raise answer
            refs.append(answer)
        return refs

    return submit.with_queries(queries)


def undone_if_refused[T](txn: Transaction[T]) -> Transaction[T]:
    """Wraps a request in a savepoint, which is rolled back on Refused.

    A handler can then catch the error and continue its transaction.
    """

    def queries() -> Queries[T]:
        yield Query("savepoint rota_jobs")
        try:
            value = yield from txn.queries()
        except Refused:
            yield Query("rollback to savepoint rota_jobs")
            yield Query("release savepoint rota_jobs")
            raise
        yield Query("release savepoint rota_jobs")
        return value

    return txn.with_queries(queries)
