"""Start or signal: a submit with a `signal` sends it to the job that has its key, which may be the new one.

Every store uses this, and provides the statements.

Such a signal carries the request of its submit. If its job ends without taking it, the signal stays with the key
(`follows`): the next submit of the key or a scheduler passes it on, and starts a new job for it if need be. So a submit
need not lock the run, and cannot lose a race with its end. All of this happens under the lock of the key.

Each submit leaves a receipt among the job keys. So a repeated submit is a duplicate, wherever its signal is by
then.
"""

import hashlib
import json
from collections.abc import Callable
from dataclasses import replace

from rota.sched.base.errors import Conflict, Refused
from rota.sched.base.ids import new_job_id
from rota.sched.base.storable import loads
from rota.sched.model.job import JobRef, NewJob
from rota.sched.model.request import canonical
from rota.sched.model.retry_and_policy import Policy
from rota.sched.model.steps import Unread, signalled
from rota.sched.store.views import Filter
from rota.sched.timing.schedule import when_from_json
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

type Submit = Callable[[NewJob], Queries[JobRef | Refused]]

_SAME = ("queue", "handler", "args", "request", "tenant", "key", "scope", "submitter", "order_key", "release_on_dead")
"""The fields of a job that its start signal carries as they are."""


def receipt(job: NewJob, key: str, request: str = "receipt") -> NewJob:
    """The receipt of a submit, in the form of a job with a key. The SQL function `rota.start_or_signal` makes the same."""
    return job._replace(
        scope=f"receipts/{job.scope}", key=_digest(f"{job.key}\n{key}"), request=_digest(request), name=None
    )


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def submit_with_signal(store: Store, job: NewJob, submit: Submit) -> Queries[JobRef | Refused]:
    """Stores a job unless another has its key, and sends its signal. The caller has locked the key."""
    assert job.signal is not None
    signal = job.signal._replace(key=job.signal.key or job.id, by=job.submitter or "a submit", start=_start(job))
    own = receipt(job, signal.key, canonical([signal.name, loads(signal.value)]))
    yield from store.reserve_keys([own])
    if known := (yield from store.read_key(own)):
        if known[1] != own.request:
            return Conflict(
                f"signal_key {signal.key!r} belongs to another signal for job key {job.key!r}: use another one"
            )
        return JobRef(known[0], duplicate=known[0] != job.id)
    former = yield from store.lock_key(job)
    if job.on_conflict == "replace" and former and (yield from _has_events(store, former)):
        job = job._replace(on_conflict="keep", max_delay=None)  # the signal follows the key once that job has ended
    for last in (False, False, True):  # the job that has the key may end meanwhile
        if isinstance(answer := (yield from submit(job)), Refused):
            return answer
        ref = answer
        verdict = yield from store.add_signal(ref.id, None, signal._replace(founder=not ref.duplicate))
        if verdict != "ended" or last:
            break
    try:
        signalled(verdict, ref.id, None, signal)
    except Refused as error:
        if ref.duplicate:
            return error
        raise  # the new job must not stay without its signal
    if former not in {None, ref.id} and (unread := (yield from store.unread_signals(former))):
        after = yield from _passes_after(store, former, unread)
        yield from store.pass_signals(former, None if after is None else ref.id, after=after or "")
    yield from store.write_key(own._replace(id=ref.id))
    return ref


def _has_events(store: Store, job_id: str) -> Queries[bool]:
    """Whether a job has taken start signals, and is not handing over to its successor."""
    return (yield from store.has_taken_signals(job_id)) and not (yield from store.replacements([job_id]))


def _start(job: NewJob) -> str:
    rest = {"when": job.when.to_json(), "policy": job.policy.to_json()}
    return json.dumps({name: getattr(job, name) for name in _SAME} | rest, ensure_ascii=False)


def _passes_after(store: Store, job_id: str, unread: Unread) -> Queries[str | None]:
    """Decides which unread signals leave a job that has ended: those that were sent after a time. None if all stay."""
    which = Filter(jobs=[job_id], limit=1)
    rows = (yield from store.rows("dead", which)) or (yield from store.rows("history", which))
    outcome = rows[0].get("outcome", "dead") if rows else "succeeded"
    if outcome == "cancelled" and rows[0]["fence"] is None:  # whoever has cancelled it has meant its signals, too
        return rows[0]["ended_at"] if unread.sent_at > rows[0]["ended_at"] else None
    if outcome == "expired":  # it has had no chance to take them
        return "1970-01-01T00:00:00.000000Z"
    return None if unread.ignored and outcome != "succeeded" else ""


def follow_key(store: Store, job_id: str, submit: Submit) -> Queries[bool]:
    """Passes on the start signals that an ended job has left. Returns whether it has done so."""
    if not (unread := (yield from store.unread_signals(job_id))):
        return False
    job = _job(unread, dies=False)
    if (yield from store.key_is_locked(job)):
        return False
    if job.order_key:  # every submit locks that first
        yield from store.lock_lines({job.order_key: 0})
    yield from store.reserve_keys([job])
    if (yield from store.has_future(job_id)) or not (unread := (yield from store.unread_signals(job_id))):
        return False
    after = yield from _passes_after(store, job_id, unread)
    ref = None if after is None else (yield from submit(_job(unread, dies=unread.ignored and not after)))
    if not isinstance(ref, JobRef):
        yield from store.pass_signals(job_id, None)
        return False
    yield from store.pass_signals(job_id, ref.id, after=after or "", founders=not ref.duplicate)
    yield from store.wake_run(ref.id)
    return True


def _job(unread: Unread, *, dies: bool) -> NewJob:
    """The job to start for unread signals. One that would only ignore them again `dies` instead, so that people see them."""
    start = json.loads(unread.start)
    policy = replace(Policy.from_json(start.pop("policy", None)), unread=unread.name if dies else None)
    when = when_from_json(start.pop("when"))
    return NewJob(new_job_id(), when=when, policy=policy, on_conflict="keep", **start)
