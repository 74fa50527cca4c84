"""Starts the children of a run, and collects their outcomes (`sched/model/children.py`).

Every store uses this, and provides the statements.

A scheduler locks the parent's run before it closes an edge of a call (`lock_waiters`), and the parent looks at its edges
under the same lock before it sleeps. So it either sees that the call is over, or the scheduler wakes it.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Refused
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.model.attempts import NEVER_CAME, NO_RESULT
from rota.sched.model.children import MOST_CHILDREN, TIMED_OUT, outcome_text
from rota.sched.model.edits import Pause
from rota.sched.model.needs import ADDED, OPEN, Edge, paused_for
from rota.sched.store.common.needs.graph import ANY_NUMBER, above, drop_children, left_of, parts_of
from rota.sched.store.common.needs.waiters import PAGE, RESULT_PAGE, START, blocked_by_dead, summary
from rota.sched.store.common.submit import all_or_none, submit_jobs
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, Row, RowKind
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.steps import Step, Wait
lazy from rota.sched.store.protocol import Store

_ENDS: tuple[tuple[RowKind, str], ...] = ("history", "ended_at"), ("dead", "died_at")


class Calls(NamedTuple):
    """A parent's request to call children, or to look at those that it has called.

    row: the row of the call (`steps.call_name`), in case it is new.
    jobs: the children. Not needed once the call is stored.
    every: the call returns failures, too.
    room: the bytes that the results may take.
    stopped: the parent has stopped the jobs that exist only for the call.
    """

    wait: Wait
    row: Step
    jobs: Sequence[NewJob]
    every: bool
    room: int
    stopped: bool = False


class Called(NamedTuple):
    """The state of a call.

    row: its result, if it has ended. Otherwise its own row.
    failure: the place and the `outcome_text` of the first child that has not succeeded, once all have ended.
    late: its timeout has passed.
    stop: it has failed for good, and the parent has to stop its jobs first.
    awaited: a job that the parent has to wait for, because a dead child's redrive needs it.
    now: the store's time, if a job is awaited.
    """

    row: Step
    failure: tuple[int, str] | None = None
    late: bool = False
    stop: bool = False
    awaited: str | None = None
    now: str = ""


@transaction(use_indexes=True)
def decide_call(store: Store, key: RunKey, fence: int, calls: Calls) -> Queries[Called | None]:
    """Begins a call, or ends it. Returns None if the attempt that `fence` identifies is no longer the current one."""
    if (now := (yield from store.lock_attempt(key, fence))) is None:
        return None
    wait, stored = calls.wait, next(iter((yield from store.steps_of(key, calls.row.step_name))), None)
    row = stored or calls.row._replace(begun_at=now).waiting(now, wait.seconds)
    if stored is None:
        if (yield from store.is_stopped(key)):  # the store ends the run as soon as it sleeps
            return Called(row)
        row = row._replace(call_id=(yield from _start(store, key, [calls.jobs]))[0])
    row, call_id, late = row._replace(signals=[]), str(row.call_id), wait.over or row.is_over(now)
    found = None
    if late or not ((stored is None and calls.jobs) or (yield from store.still_open([call_id]))):
        found = yield from _outcomes(store, row, calls, late=late)
        if found is None and not late:  # a dead child was redriven
            yield from store.reopen([call_id])
    failed = [each for each in found or () if each[1] != "succeeded"]
    row = row._replace(timed_out=row.timed_out or (late and any(state == "cancelled" for _, state, _ in failed)))
    done = Called(row, late=late, stop=late) if found is None else None
    done = done or (yield from _failure(store, Called(row, late=late, now=now), calls, failed))
    if done:
        if row != stored:
            yield from store.write_wait(key, row, renews=False)
        return done
    if failed:
        yield from drop_children(store, call_id, key.job_id)
    yield from store.forget_steps(key, [row.step_name], give_back=False)
    result = f"[{','.join(text for place, _, text in found or () if place != ADDED)}]"
    row = row._replace(step_name=wait.name, call_of=None, error=None, attempts=None)
    yield from store.write_wait(
        key, row := row._replace(ended_at=now, outcome_number=wait.outcome_number, result=result), renews=wait.renews
    )
    return Called(row)


@transaction(use_indexes=True)
def begin_calls(store: Store, key: RunKey, fence: int, calls: Sequence[Calls]) -> Queries[list[Step] | None]:
    """Begins new calls that have to wait, as `decide_call` would. Returns their rows, or none if the run is stopped."""
    if (now := (yield from store.lock_attempt(key, fence))) is None:
        return None
    if (yield from store.is_stopped(key)):
        return []
    ids = yield from _start(store, key, [each.jobs for each in calls])
    rows = [
        each.row._replace(begun_at=now, call_id=call_id, signals=[]).waiting(now, each.wait.seconds)
        for each, call_id in zip(calls, ids, strict=True)
    ]
    yield from store.add_waits(key, rows)
    return rows


def _failure(
    store: Store, call: Called, calls: Calls, failed: Sequence[tuple[int, str, str]]
) -> Queries[Called | None]:
    """Holds back the failures of children while a job below them can work. None if the call can return."""
    left = (yield from left_of(store, str(call.row.call_id))) if failed and not calls.stopped else {}
    live = {job for job, state in left.items() if state in OPEN}
    if live and (call.late or calls.every or any(state != "dead" for _, state, _ in failed)):
        return call._replace(stop=True)
    if live:  # only a called job counts, because a member of a batch may wait for a dead job for ever
        edges = {edge.waiter: edge.member for edge in (yield from store.edges_to(sorted(live)))}
        for below in (yield from store.callers(sorted(edges))):
            return call._replace(awaited=edges[below.id])
    return call._replace(failure=failed[0][::2]) if failed and not calls.every else None


def _start(store: Store, parent: RunKey, calls: Sequence[Sequence[NewJob]]) -> Queries[list[str]]:
    """Stores the children of some calls, with their edges. Returns the ids of the calls."""
    ids, jobs = [new_job_id() for _ in calls], [job for each in calls for job in each]
    places = [(call_id, n) for call_id, each in zip(ids, calls, strict=True) for n in range(len(each))]
    refs = (yield from all_or_none(submit_jobs(store, jobs)).queries()) if jobs else []
    known = sorted({ref.id for ref in refs if ref.duplicate})
    for job_id in (yield from store.unfit(known)) if known else ():
        raise Refused(
            f"a child's job key belongs to job {job_id}, which is a schedule or has no history left: use another one"
        )
    edges = (
        Edge(*place, ref.id, True, not ref.duplicate, not (ref.duplicate or job.needs))
        for place, ref, job in zip(places, refs, jobs, strict=True)
    )
    yield from store.add_edges(list(edges))
    yield from store.clear_expiry(parent)  # or else the parent could leave its children behind
    yield from _pause_with(store, parent, [ref.id for ref in refs if not ref.duplicate])
    if not all(job.plain for job in jobs):
        new = [each for job in jobs for each in job.family]
        yield from _refuse_waiting_for_itself(store, parent.job_id, ids, new, known)
    return ids


def _pause_with(store: Store, parent: RunKey, children: Sequence[str]) -> Queries[None]:
    """Pauses the new children of a parent whose attempt was running when its pause came."""
    for run in (yield from store.rows("run", Filter(jobs=[parent.job_id], tick=parent.scheduled_for, limit=1))):
        if by := run.get("paused_by"):
            pause = Pause(by if by.startswith(paused_for("")) else paused_for(parent.job_id), run["paused_reason"])
            for child in children:
                for part in (child, *(yield from parts_of(store, child, ANY_NUMBER))):
                    yield from store.change(part, pause).queries()


def _refuse_waiting_for_itself(
    store: Store, parent: str, ids: Sequence[str], new: Sequence[NewJob], known: Sequence[str]
) -> Queries[None]:
    """known: the children that have existed before the call."""
    waiting, level = {parent}, {parent}
    while level:
        waiters = {edge.waiter for edge in (yield from above(store, level))} - waiting
        level = {call.run.job_id for call in (yield from store.callers(sorted(waiters))) if call.open} - waiting
        waiting |= waiters | level
    replacing = {*(yield from store.replacements(waiting)).values()} & {job.id for job in new}
    if waiting.intersection(ids) or replacing:
        raise Refused(
            "the call would wait for itself, because a child needs this job or one that waits for it, or has the job key of such a job: "
            "give the child another job key, or submit it with ctx.follow"
        )
    entries = (yield from store.line_entries_of(known)) if known else ()
    keys = {each.order_key for each in (*new, *entries)} - {None}
    for entry in (yield from store.line_entries_of(sorted(waiting))) if keys else ():
        if entry.order_key in keys:
            raise Refused(
                f"the call would wait for itself, because a child has the order key {entry.order_key!r} of job {entry.job_id}, which "
                "cannot end before it: leave out the child's order_key, or submit it with ctx.follow"
            )


def _outcomes(store: Store, row: Step, calls: Calls, *, late: bool) -> Queries[list[tuple[int, str, str]] | None]:
    """The place, the state and the `outcome_text` of each child. None while one has not ended."""
    call_id, timed_out = str(row.call_id), late or row.timed_out
    found, size, after = [], 0, (call_id, *START[1:])
    while True:
        rows = yield from store.member_rows(after, RESULT_PAGE, results=True)
        dead = [] if calls.stopped else [job_id for _, job_id, state, *_ in rows if state == "dead"]
        for job in (yield from rows_of(store, "job", dead)):  # these only count as dead, because they need a dead job
            if not (yield from blocked_by_dead(store, job["id"], regardless=False)):  # that job was redriven since
                return None
        for place, job_id, state, reason, result in rows:
            if state in OPEN and not (late and calls.stopped):
                return None
            outcome = TIMED_OUT if state in OPEN or (timed_out and state == "cancelled") else state
            text = outcome_text(job_id, outcome, reason or (NEVER_CAME if result == NO_RESULT else None), result)
            found.append((place, state, text))
            if (size := size + len(text)) > calls.room:
                raise Refused(
                    f"the results of its children exceed the {calls.room} bytes that are left for the run's steps: let the "
                    "children store large results elsewhere, and return references"
                )
        if len(rows) < RESULT_PAGE:
            return found
        after = (call_id, rows[-1][0], rows[-1][1])


@transaction(reads=True)
def news_for_waits(
    store: Store, key: RunKey, most: Mapping[str, int], ids: Sequence[str]
) -> Queries[tuple[str, list[tuple[str, str]], dict[str, str]]]:
    """The store's time, a run's `first_signals`, and for each of the calls `ids` that is over, the end of its last child."""
    found = dict.fromkeys({*ids} - {*((yield from store.still_open(ids)) if ids else ())}, "")
    if found:
        states = yield from store.states_of_all(sorted(found), len(found) * MOST_CHILDREN)
        children, ends = [job_id for _, some in states.values() for job_id in some], dict[str, str]()
        for kind, column in _ENDS:
            for row in (yield from rows_of(store, kind, children)):
                ends[row["job_id"]] = max(ends.get(row["job_id"], ""), row[column])
        for edge in (yield from store.edges_to(sorted(ends))) if ends else ():
            if edge.waiter in found:
                found[edge.waiter] = max(found[edge.waiter], ends[edge.member])
    signals = (yield from store.first_signals(key, most)) if most else []
    return rfc3339((yield from store.clock())), signals, found


def rows_of(store: Store, kind: RowKind, ids: Sequence[str]) -> Queries[list[Row]]:
    """The rows of any number of jobs in one list."""
    found = []
    for n in range(0, len(ids), PAGE):
        found += yield from store.rows(kind, Filter(jobs=ids[n : n + PAGE], limit=None))
    return found


def family(store: Store, job_id: str, steps: Sequence[Row]) -> Queries[tuple[list[Row], list[Row]]]:
    """For a job's view, its steps with the `children` of each call, and the calls whose child it is."""
    shown = []
    for step in steps:
        shown.append(step := dict(step))
        if call_id := step.pop("call_id", None):
            found = yield from store.member_states(call_id, 5)
            listed = [{"job_id": each, "state": state} for state, (_, ids) in sorted(found.items()) for each in ids]
            step["children"] = summary(found) | {"listed": listed}
    waiters = sorted({edge.waiter for edge in (yield from store.edges_to([job_id]))})
    calls = (yield from store.callers(waiters)) if waiters else []
    return shown, [{**call.run._asdict(), "step_name": call.name} for call in calls[:20]]
