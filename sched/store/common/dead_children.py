"""What a redrive of a parent does to its calls, and when parents and children keep each other dead (`children.py`)."""

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence

from rota.sched.base.durations import seconds_between
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import has_failed_after_commit
from rota.sched.model.refusals import Refusal, refusal
from rota.sched.model.waits import is_just_redriven
from rota.sched.store.common.children import rows_of
from rota.sched.store.common.needs.graph import above, drop_children, has_finished_work, left_of, unfinished_below
from rota.sched.store.views import Filter, Row
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def unfit_for_redrive(store: Store, runs: Collection[RunKey]) -> Queries[dict[RunKey, Refusal]]:
    """Says why dead runs must stay dead because of their parents."""
    if not runs:
        return {}
    ids = sorted({key.job_id for key in runs})
    gone = yield from _given_up(store, ids)
    for key in (key for key in runs if key.job_id in gone and gone[key.job_id].kind == "given_up"):
        if (yield from has_finished_work(store, (yield from store.steps_of(key)))):
            gone[key.job_id] = refusal("left_half_done", parent=gone[key.job_id].data["parent"], job=key.job_id)
    for call_id, why in (yield from _blocked_calls(store, ids)).items():
        gone |= dict.fromkeys((yield from left_of(store, call_id)), why)
    return {key: gone[key.job_id] for key in runs if key.job_id in gone}


def callers_above(store: Store, ids: Collection[str]) -> Queries[dict[str, set[RunKey]]]:
    """For each of some jobs, the runs that wait for it through open calls, at any depth.

    The way may also lead through a job that needs it, if it exists only for that job.
    """
    found, seen = defaultdict[str, set[RunKey]](set), set[tuple[str, str]]()
    below = {job_id: {job_id} for job_id in ids}
    while below:
        edges = yield from store.edges_to(sorted(below))
        waiters = sorted({edge.waiter for edge in edges})
        calls = {call.id: call for call in (yield from store.callers(waiters))} if waiters else {}
        members, below = below, defaultdict[str, set[str]](set)
        for edge in edges:
            call = calls.get(edge.waiter)
            for job_id in members[edge.member] if (call.open if call else edge.own) else ():
                if (edge.waiter, job_id) not in seen:  # earlier releases could store a cycle
                    seen.add((edge.waiter, job_id))
                    found[job_id] |= {call.run} if call else set()
                    below[call.run.job_id if call else edge.waiter].add(job_id)
    return found


def cancel_given_up(store: Store, redriven: Sequence[str]) -> Queries[list[RunKey]]:
    """Cancels the children that have counted as dead because they need these jobs, if their parents have gone on.

    Returns the dead runs that it discards with them.
    """
    discarded = []
    for call_id, why in (yield from _blocked_calls(store, redriven)).items():
        discarded += yield from drop_children(store, call_id, why.data["parent"])
    return discarded


def _blocked_calls(store: Store, ids: Sequence[str]) -> Queries[dict[str, Refusal]]:
    """The failed calls whose children need these jobs, if a parent has gone on without them, or may be about to."""
    own, failed = defaultdict[str, set[str]](set), dict[str, str]()
    for edge in (yield from above(store, ids)):
        if edge.own and edge.regardless and edge.member not in ids:
            own[edge.waiter].add(edge.member)
    for call in (yield from store.callers(sorted(own))) if own else ():
        if any(row.call_id == call.id and row.error for row in (yield from store.steps_of(call.run))):
            failed |= dict.fromkeys(own[call.id], call.id)
    gone = yield from _given_up(store, failed)
    return {failed[child]: gone[child] for child in sorted(gone, key=failed.__getitem__)}


def _given_up(store: Store, ids: Collection[str]) -> Queries[dict[str, Refusal]]:
    """Those of some dead jobs that exist only for a parent which has gone on, or is running and may have got their error."""
    found, below = dict[str, Refusal](), {job_id: {job_id} for job_id in ids}
    half_done: dict[str, str] = {}
    while below:
        edges = yield from store.edges_to(sorted(below))
        waiters = Counter(member for _, member in {(edge.waiter, edge.member) for edge in edges})
        own, blocked = defaultdict[str, set[str]](set), defaultdict[str, set[str]](set)
        for edge in (edge for edge in edges if edge.own and waiters[edge.member] == 1):
            (own if edge.regardless else blocked)[edge.waiter] |= below[edge.member]
        for call in (yield from store.callers(sorted(own))) if own else ():
            run = (yield from row_of(store, call.run)) if call.open else None
            kind = run and not has_failed_after_commit(run["errors"] or []) and run["state"]  # that is the end, too
            rows = (yield from store.steps_of(call.run)) if kind else []
            row = next((row for row in rows if row.call_id == call.id), None)
            if not row:
                found |= dict.fromkeys(own[call.id], refusal("given_up", parent=call.run.job_id))
            elif kind == "dead":
                blocked[call.run.job_id] |= own[call.id]
                half_done |= (
                    dict.fromkeys(own[call.id], call.run.job_id) if (yield from has_finished_work(store, rows)) else {}
                )
            elif kind == "running" and (row.error or not (yield from store.still_open([call.id]))):
                found |= dict.fromkeys(own[call.id], refusal("being_handled", parent=call.run.job_id))
        below = blocked
    owing = (job for job in half_done if job in found and found[job].kind == "given_up")
    return found | {
        job: refusal("left_half_done", parent=found[job].data["parent"], job=half_done[job]) for job in owing
    }


def row_of(store: Store, run: RunKey) -> Queries[Row | None]:
    """The row of a run with its `state`, unless the run has ended. A redrive and a pause can make it a job again."""
    for kind in ("dead", "run", "job") * 2:  # it may move between two reads
        for row in (yield from store.rows(kind, Filter(jobs=[run.job_id], tick=run.scheduled_for, limit=1))):
            return {**row, "state": row["state"] if kind == "run" else kind}
    return None


def reopen_calls(store: Store, runs: Collection[RunKey], due: str) -> Queries[list[RunKey]]:
    """Lets redriven runs wait again for the calls whose failures they have not acted on. Returns the dead children of these.

    The timeouts of these calls count from `due`, or from later if the rate of an earlier redrive still delays a job below them.
    """
    dead: list[RunKey] = []
    for call in (yield from store.calls_of(sorted({key.job_id for key in runs}))):
        if call.open and call.run in runs:
            dead += yield from _reopen(store, call.run, call.id, due)
    return dead


def _reopen(store: Store, parent: RunKey, call_id: str, due: str) -> Queries[list[RunKey]]:
    rows = yield from store.steps_of(parent)
    row = next(row for row in rows if row.call_id == call_id)
    timeout = seconds_between(row.begun_at, row.until) if row.until else None
    if row.error or (timeout is not None and not row.timed_out):
        below = sorted((yield from unfinished_below(store, call_id))) if timeout else []
        paced = (run["due_at"] for run in (yield from rows_of(store, "run", below)) if is_just_redriven(run))
        row = row._replace(error=None, attempts=None, begun_at=due).waiting(max([due, *paced]), timeout)
        yield from store.write_wait(parent, row, renews=False)
    _, ids = (yield from store.member_states(call_id, 2**31 - 1)).get("dead", (0, []))
    return [RunKey(run["job_id"], run["scheduled_for"]) for run in (yield from rows_of(store, "dead", ids))]


def still_dead_below(store: Store, runs: Collection[RunKey]) -> Queries[dict[RunKey, Refusal]]:
    """The dead jobs that redriven runs still wait for: those that a child needs, and those whose own parent is live."""
    found = dict[RunKey, Refusal]()
    for call in (yield from store.calls_of(sorted({key.job_id for key in runs}))):
        ids = (yield from unfinished_below(store, call.id)) if call.open and call.run in runs else set()
        for run in (yield from rows_of(store, "dead", sorted(ids))):
            found[RunKey(run["job_id"], run["scheduled_for"])] = refusal("not_included")
    return found | (yield from unfit_for_redrive(store, found))
