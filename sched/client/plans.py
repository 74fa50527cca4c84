"""Plans: the steps of a client's requests, without any I/O.

A plan is a generator. Each step that it yields is a transaction, a tuple of the caller's own connection and a transaction, or a
number of seconds to wait. The client carries out the step and sends the result back. The plan returns the result of the request.
`Client` and `AsyncClient` run the same plans (`sched/client/client.py`).
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar

from rota.sched.base.errors import NotFound, NotMigrated, RotaError, Unreachable
from rota.sched.base.ids import id_range
from rota.sched.client.explain import explain
from rota.sched.client.explain.needs import of_member, with_dead_member
from rota.sched.client.show import naming, showing
from rota.sched.store.common.submit import all_or_none, in_batches, submit_jobs
from rota.sched.store.transaction import Transaction
from rota.sched.store.views import JobView

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from rota.sched.client.explain import Reason
    from rota.sched.model.job import JobRef, NewJob
    from rota.sched.store.protocol import Requests, Store
    from rota.sched.store.status import StatusView

T = TypeVar("T")

Plan = Generator[Transaction[Any] | tuple[object, Transaction[Any]] | float, Any, T]

FOLLOWED = 20
"""An explanation follows this many steps of a chain."""
PAUSES = (0.1, 0.4, 1.5)
"""The delays before each retry of a request with an unknown outcome, in seconds."""


def single(txn: Transaction[T]) -> Plan[T]:
    answer: T = yield txn
    return answer


def surely(attempt: Callable[[bool], Transaction[T]], remedy: str = "check the job before you try again") -> Plan[T]:
    """Retries a transaction while its outcome is unknown.

    attempt: returns the transaction. Its argument says whether this is a retry.
    remedy: the advice in the error message if the outcome is still unknown at the end.
    """
    n, unknown = 0, False
    while True:
        try:
            answer: T = yield attempt(n > 0)
        except NotMigrated:
            raise
        except Unreachable as error:
            unknown = unknown or error.unknown
            if n < len(PAUSES) and not error.late:
                yield PAUSES[n]
                n += 1
            elif unknown:
                raise Unreachable(f"{error} It is unknown whether the request was carried out: {remedy}") from error
            else:
                raise
        else:
            return answer


def on_connection(connection: object, plan: Plan[T]) -> Plan[T]:
    """Runs the transactions of a plan inside the caller's transaction."""
    resume: Callable[[Any], Any] = plan.send
    value = None
    while True:
        try:
            txn = resume(value)
        except StopIteration as done:
            answer: T = done.value
            return answer
        try:
            resume, value = plan.send, (yield connection, txn)
        except RotaError as error:
            resume, value = plan.throw, error


def explaining(store: Store, target: str) -> Plan[list[Reason]]:
    """Explains a job or run. A full id always gets an explanation, even if the store does not know it."""
    return (yield from examining(store, target))[1]


def examining(store: Store, target: str, known: StatusView | None = None) -> Plan[tuple[JobView, list[Reason]]]:
    """As `explaining`, but also returns the job as it was explained. It reads the status unless that is `known`."""
    job, tick = yield from naming(store, target)
    try:
        view = yield from showing(store, job, tick)
    except NotFound:
        span = id_range(job)
        if tick or span is None or span.low != span.high:
            raise
        view = JobView(span.low, None)
    schedule = (yield from single(store.show(view.id, None, 1))).job if tick and view.history else None
    status = known or (yield from single(store.status()))
    reasons = [*explain(view, status, target, schedule), *(yield from _of_members(store, view, status))]
    if view.needs and len(view.needs["dead"]) == 1:
        member = yield from single(store.show(view.needs["dead"][0], None, 1))
        reasons = [with_dead_member(each, member) for each in reasons]
    return view, reasons


def _of_members(store: Store, view: JobView, status: StatusView) -> Plan[list[Reason]]:
    """Explains one member in each open state. For a member that waits itself, it follows one of its members."""
    found = []
    for first in view.needs["open"] if view.needs else ():
        with suppress(NotFound):
            member = yield from single(store.show(first, None, 1))
            for _ in range(FOLLOWED):
                if not (member.needs and member.needs["open"]) or member.needs["dead"] or member.state == "paused":
                    break
                member = yield from single(store.show(member.needs["open"][0], None, 1))
            found.append(of_member(member.id, explain(member, status, member.id)[0]))
    return found


def submitting(store: Requests, jobs: Sequence[NewJob], connection: object | None = None) -> Plan[list[JobRef]]:
    """Stores jobs in batches. After a lost response it sends the same ids again, so no job is stored twice.

    With `connection`, all jobs or none become part of the caller's transaction, and there are no retries.
    """
    refs: list[JobRef] = []
    batches = in_batches(jobs)
    if connection is None:
        for batch in batches:
            refs += yield from surely(
                lambda repeated, batch=batch: all_or_none(submit_jobs(store, batch, repeated=repeated)),  # type: ignore[misc]
                _how_to_repeat(batch),
            )
    elif batches:
        refs = yield connection, all_or_none(*(submit_jobs(store, batch, own_transaction=False) for batch in batches))
    return [ref.typed(job.returns) for ref, job in zip(refs, jobs, strict=True)]


def _how_to_repeat(jobs: Sequence[NewJob]) -> str:
    if all((job.key and job.on_conflict == "refuse") or job.name for job in jobs):
        kind = "key" if jobs[0].key else "name"
        return f"submit it again with the same {kind} ({jobs[0].key or jobs[0].name!r}), which never stores a job twice"
    return "check `rota jobs` and `rota runs` before you submit it again; a job with a key can always be submitted again safely"
