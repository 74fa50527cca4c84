"""Begins and ends the waits of runs, and sends signals (`sched/model/steps.py`).

Every store uses this, and provides the statements.

A wait is a step that ends at a time or with a signal. Meanwhile its run sleeps, without a worker. Sending a signal,
beginning a wait and putting a run to sleep all lock the row of the run. So the run either sees the signal, or the
signal wakes it.

After a deploy, a run may have open waits that its code no longer has. When the run goes to sleep, the store sets their
`signals` to None, so that no signal wakes the run for them. They keep their deadlines, in case a later deploy brings
them back.
"""

from collections.abc import Sequence

from rota.sched.base.durations import shifted
from rota.sched.base.ids import RunKey, id_range
from rota.sched.base.storable import loads
from rota.sched.model.steps import CANCELLED, SHOWN, NewSignal, Signalled, Step, Wait, signalled
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs.graph import drop_children
from rota.sched.store.transaction import Queries, Transaction, transaction
lazy from rota.sched.model.access import Sender
lazy from rota.sched.model.approvals import Asking
lazy from rota.sched.model.job import JobRef, NewJob
lazy from rota.sched.store.common.approvals import approval_waits, collect
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Row


@transaction(reads=True, use_indexes=True, single=True, again=True)
def stored_steps(store: Store, key: RunKey, name: str | None = None) -> Queries[list[Step]]:
    return (yield from store.steps_of(key, name))


@transaction(reads=True, single=True, again=True)
def has_newer_worker(store: Store, key: RunKey, queue: str) -> Queries[bool]:
    """Whether a worker with newer code may have stored a call of a run. One that has not named its queues yet counts."""
    return any(queue in (stats.get("serves") or [queue]) for stats in (yield from store.newer_workers(key)))


@transaction(use_indexes=True)
def decide(store: Store, key: RunKey, fence: int, wait: Wait, asking: Asking | None = None) -> Queries[Step | None]:
    """Begins a wait, or ends it if a signal has come or its time is over.

    Returns None if the attempt that `fence` identifies is no longer the run's current one.

    The deadline is stored once, when the wait begins. The signal names are updated on each call, because a deploy may
    change them.

    asking: the wait is for approvals, so it needs an answer for each of these calls, and not just one signal.
    """
    if (now := (yield from store.lock_attempt(key, fence))) is None:
        return None
    stored = next(iter((yield from store.steps_of(key, wait.name))), None)
    if stored and stored.ended_at:
        return stored
    step = stored or Step(wait.name, wait.number, now, None, after_outcome=wait.after_outcome).waiting(
        now, wait.seconds
    )
    step = step._replace(signals=wait.signals)
    over = wait.over or step.is_over(now)
    if asking:
        step = yield from collect(store, key, step, asking, over=over)
    elif wait.signals and (signal := (yield from store.take_signal(key, step))):
        step = step._replace(signal_name=signal[0], result=signal[1])
    if step.signal_name or over:
        step = step._replace(ended_at=now, outcome_number=wait.outcome_number)
    if step != stored:
        yield from store.write_wait(key, step, renews=wait.renews)
    return step


@transaction(use_indexes=True)
def keep_calls(  # noqa: PLR0913 - one request
    store: Store,
    key: RunKey,
    fence: int,
    rows: Sequence[Step] = (),
    *,
    ends: Sequence[Step] = (),
    renews: bool = False,
    cancelled: Sequence[str] = (),
    backoff: float | None = None,
) -> Queries[tuple[str, list[Step]] | None]:
    """Stores calls and timers. Returns the store's time and the rows, or None as `decide` does.

    A row without a `begun_at` begins now. One without a checkpoint keeps that which it has. An ended row never changes.

    ends: further rows, which become outcomes.
    cancelled: waits whose outcome the handler has not got. They are deleted, and their signals are free again.
    backoff: the seconds until the call's next attempt, for a run that sleeps meanwhile. It sets `until`.
    """
    if (now := (yield from store.lock_attempt(key, fence))) is None:
        return None
    kept = []
    for n, row in enumerate((*rows, *ends)):
        old = next(iter((yield from store.steps_of(key, row.step_name))), row)
        if old.ended_at is None:
            checkpoint, ended_at = row.checkpoint or old.checkpoint, None if n < len(rows) else now
            call_id = row.call_id or old.call_id
            old = row._replace(begun_at=row.begun_at or now, ended_at=ended_at, checkpoint=checkpoint, call_id=call_id)
            old = old if backoff is None else old._replace(until=shifted(now, backoff))
            yield from store.write_wait(key, old, renews=renews)
            if ended_at and call_id:
                yield from drop_children(
                    store, call_id, key.job_id, f"its call {'has failed' if old.error else 'was cancelled'}"
                )
        kept.append(old)
    if cancelled:
        yield from store.forget_steps(key, cancelled, give_back=True)
    if ends or any(row.checkpoint or row.is_note or row.is_timer for row in rows):
        yield from store.clear_expiry(key)
    return now, kept


def with_signals(
    store: Store, submit: Transaction[list[JobRef]], jobs: Sequence[tuple[RunKey, NewJob]], fence: int | None = None
) -> Transaction[list[JobRef]]:
    """Returns a submit in which a job that takes over the key of its submitting run also gets that run's unread signals.

    fence: that of the submitting run, if the transaction has not locked it yet. The lock holds back further signals.
    """
    takers = [n for n, (_, job) in enumerate(jobs) if job.key is not None and job.on_conflict != "refuse"]
    if not takers:
        return submit

    def queries() -> Queries[list[JobRef]]:
        if fence is not None:
            yield from store.lock_attempt(jobs[0][0], fence)
        successors = []  # of runs that have just ended. One that still runs is replaced
        for n in takers:
            key, job = jobs[n]
            if (yield from store.has_signals(key)) and (yield from store.lock_key(job)) == key.job_id:
                successors.append(n)
                if job.on_conflict == "replace" and (yield from store.has_taken_signals(key.job_id)):
                    yield from store.note_replaced(key.job_id, job.id)  # only the job itself may give these up
        refs = yield from submit.queries()
        replaced = yield from store.replacements({jobs[n][0].job_id for n in takers})
        for n in takers:
            if not refs[n].duplicate and (n in successors or replaced.get(jobs[n][0].job_id) == refs[n].id):
                yield from store.move_signals(jobs[n][0], refs[n].id)
        return refs

    return submit.with_queries(queries)


def send_signal(
    store: Store, target: str, tick: str | None, signal: NewSignal, sender: Sender | None = None
) -> Transaction[Signalled]:
    """Sends a signal to a job. The transaction raises NotFound, Refused or Conflict if the job cannot get it."""

    def queries() -> Queries[Signalled]:
        span = id_range(target)
        sees_all = sender is None and store.tenant is None
        by_id = sees_all and span is not None and span.low == target  # try a full id without a search
        if by_id and (verdict := (yield from store.add_signal(target, tick, signal))) in {"sent", "duplicate"}:
            return signalled(verdict, target, tick, signal)
        job_id = yield from find_job(store, target, sender, tasks=False)
        while (verdict := (yield from store.add_signal(job_id, tick, signal))) == "ended":
            if job_id == (
                job_id := (yield from find_job(store, target, sender, tasks=False))
            ):  # a successor may have its key now
                break
        return signalled(verdict, job_id, tick, signal)

    return Transaction("signal", queries, use_indexes=True, single=True)


@transaction(reads=True)
def shown(
    store: Store, job_id: str, ticks: Sequence[str], skip: int = 0
) -> Queries[tuple[list[Row], list[Row], list[str]]]:
    """The steps and the signals for a job's view, and which of these two lists have earlier rows.

    A call that has failed or was cancelled appears as a step. Each list leaves out its latest `skip` stored rows.
    """
    found, signals = yield from store.latest_steps(job_id, ticks, skip)
    earlier = []
    if SHOWN in {len(found), len(signals)}:
        following = yield from store.latest_steps(job_id, ticks, skip + SHOWN)
        earlier = [name for name, rows in zip(("steps", "signals"), following, strict=True) if rows]
    done = {(row["scheduled_for"], row["step_name"]) for row in found if row["ended_at"]}
    steps = []
    for row in found:
        if (name := row.pop("call_of")) is None:
            if row["step_name"][0] != " " and (row["ended_at"] or row["signals"] is not None):  # or else it is dormant
                steps.append(row)
        elif row["ended_at"] or (row["error"] and (row["scheduled_for"], name) not in done):
            steps.append(row | {"step_name": name, "result": None, "bytes": None, "error": row["error"] or CANCELLED})
        elif row.get("call_id"):
            steps.append(row | {"step_name": name})
    for rows, name in ((steps, "result"), (signals, "value")):
        for row in rows:
            row[name] = row[name] and loads(row[name])
    yield from _add_requests(store, job_id, [row for row in steps if row["signals"]])
    return steps, signals, earlier


def _add_requests(store: Store, job_id: str, waits: Sequence[Row]) -> Queries[None]:
    """Adds `calls` and `left_aside` to the waits for approvals."""
    rows = {(RunKey(job_id, row["scheduled_for"]), row["step_name"]): row for row in waits}
    for wait in (yield from approval_waits(store, sorted({run for run, _ in rows}))) if rows else ():
        if row := rows.get((wait.run, wait.token)):
            row["calls"], row["left_aside"] = [call.shown for call in wait.request.calls], [*wait.request.left_aside]
