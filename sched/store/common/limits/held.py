"""Pauses and updates held runs.

Every store uses this, and provides the statements. Here, a tick also stands for its run. When a one-off
job is due, a scheduler replaces its row in `job` by a run.

| the held run | pause | update |
|---|---|---|
| is a one-off job that has never begun | it becomes a job again, which changes like any other | the same |
| belongs to a schedule | it is paused with the schedule | it gets the new definition, unless it has begun before |
| is any other run, such as a retry | it gets a pause of its own | refused |

If a job no longer has a row in `job`, the store also stores a pause for each of its other live runs. A pause holds a run that
waits for its first attempt at once, which invalidates its message. Any other run becomes held when its next attempt would start.

Each function locks the runs first. So a scheduler either has started a run before the change, or sees the change.
"""

from collections.abc import Sequence
from datetime import datetime

from rota.sched.base.durations import rfc3339
from rota.sched.model.edits import Pause, PauseResult, Resume
from rota.sched.model.limits import held_runs
from rota.sched.model.limits.gates import JOB
from rota.sched.model.retry_and_policy import stored_field
from rota.sched.store.views import Filter, Row, RowKind
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def _pending(store: Store, job_id: str) -> Queries[list[Row]]:
    """Locks and reads the runs of a job that are not running."""
    ticks = set((yield from store.lock_pending(job_id)))
    runs = (yield from store.rows("run", Filter(job=job_id, limit=None))) if ticks else []
    return [run for run in runs if run["scheduled_for"] in ticks]


def take_back(store: Store, job_id: str) -> Queries[bool]:
    """Turns the run of a one-off job into a job again, if it has never begun. Returns whether it did."""
    runs = yield from _pending(store, job_id)
    if (
        len(runs) != 1
        or not held_runs.is_untouched(runs[0])
        or held_runs.is_paused(runs[0])
        or runs[0].get("paused_by")
    ):
        return False
    if (yield from _is_tick(store, runs[0])):
        return False
    yield from store.unclaim(job_id, runs[0]["scheduled_for"])
    return True


def _is_tick(store: Store, run: Row) -> Queries[bool]:
    """Whether the stored rows show that a run belongs to a schedule.

    They may not show it for the only run of an ended schedule. That run is treated like a one-off job.
    """
    forbids_overlap = any(gate[0] == JOB + run["job_id"] for gate in (run["limits"] or [])[1:])
    marked = any(stored_field(run["policy"], name) for name in ("app", "expect"))
    if forbids_overlap or marked or run["catchup"] or run["missed"]:
        return True
    kinds: tuple[RowKind, ...] = ("job", "run", "dead", "history")
    found = 0
    for kind in kinds:
        found += len((yield from store.rows(kind, Filter(job=run["job_id"], limit=2))))
    return found > 1


def pause_runs(store: Store, job_id: str, change: Pause | Resume) -> Queries[PauseResult | None]:
    """Pauses or resumes the runs of a job that no longer has a row in `job`.

    None if no run can be paused or resumed any more.
    """
    if not isinstance(change, Pause):
        noted = yield from store.note_pause(job_id, None)  # first, so that no run gets paused after the read below
        runs = [run for run in (yield from _pending(store, job_id)) if run["state"] == "held"]
        paused = [run for run in runs if held_runs.is_paused(run)]
        yield from store.write_held(job_id, [held_runs.resumed(run) for run in paused])
        return PauseResult(job_id, paused=False, changed=noted or bool(paused)) if noted or runs else None
    going = [run for run in (yield from _pending(store, job_id)) if held_runs.pauses_at_once(run)]
    runs = yield from store.rows("run", Filter(job=job_id, limit=None))
    earlier = [(run["paused_by"], run["paused_at"], run["paused_reason"]) for run in runs if run.get("paused_by")]
    who = earlier[0] if earlier else (change.by, rfc3339((yield from store.clock())), change.reason or None)
    noted = yield from store.note_pause(job_id, who)
    yield from store.write_held(job_id, [held_runs.paused(run) for run in going])
    changed = bool(going) or (noted and not earlier)
    continues = any(run["state"] == "running" for run in runs)
    if changed or earlier or any(map(held_runs.is_paused, runs)):
        return PauseResult(job_id, True, changed, who[0], who[1], who[2], continues=continues)
    return None


def pause_ticks(store: Store, job_id: str) -> Queries[None]:
    """Pauses the runs of a locked schedule. A retry is paused when it would start."""
    runs = yield from _pending(store, job_id)
    yield from store.write_held(job_id, [held_runs.paused(run) for run in runs if held_runs.pauses_at_once(run)])


def resume_ticks(store: Store, job_id: str) -> Queries[None]:
    """Resumes the held runs of a locked schedule."""
    runs = yield from _pending(store, job_id)
    yield from store.write_held(job_id, [held_runs.resumed(run) for run in runs if held_runs.is_paused(run)])


def revise_ticks(store: Store, job_id: str, settled: Sequence[datetime]) -> Queries[None]:
    """Gives the held ticks of a locked schedule its current arguments, queue and policy, and with them new limits.

    settled: the ticks that the update itself has turned into runs of the old definition.
    """
    old = set(map(rfc3339, settled))
    runs = [run for run in (yield from _pending(store, job_id)) if run["limits"]]
    runs = [run for run in runs if held_runs.is_untouched(run) and run["scheduled_for"] not in old]
    if runs:
        yield from store.inherit(job_id, [run["scheduled_for"] for run in runs])
    going = [run for run in runs if run["state"] == "held" and not held_runs.is_paused(run)]
    yield from store.write_held(job_id, [held_runs.resumed(run) for run in going])
