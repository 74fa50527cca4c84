"""Cancels the jobs that exist only for a call which has failed or was cancelled, and waits until they have stopped."""

from collections.abc import Sequence

from rota.sched.model.attempts import entry
from rota.sched.model.edits import Cancel
from rota.sched.store.common.needs.graph import left_of
from rota.sched.store.transaction import Queries, SyncOrAsync, transaction
from rota.workers.attempts.attempt import Halt
lazy from rota.sched.store.protocol import Store
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.step_state import StepState

STOP_SECONDS = 4.0
"""A call checks this often whether the jobs that it has cancelled have ended."""
TOGETHER = 100
"""The most children that one transaction cancels."""


def of_cancelled_calls(steps: StepState, call: Call) -> SyncOrAsync[None]:
    """Lets a new call wait until the children of the cancelled calls have stopped."""
    for call_id, name in steps.cancelled_calls.copy().items():
        yield from stop(steps, call, call_id, f"its call {name!r} was cancelled")
        steps.cancelled_calls.pop(call_id, None)


def stop(steps: StepState, call: Call, call_id: str, why: str) -> SyncOrAsync[None]:
    """Cancels the jobs that exist only for a call. Waits for those that are running, because they may yet succeed."""
    store: Store = steps.store
    change, ended = Cancel(f"job {steps.attempt.run.key.job_id}", why, running=True), set[str]()

    @transaction()
    def cancel(ids: Sequence[str]) -> Queries[list[str]]:
        over = []
        for job_id in ids:
            done = yield from store.cancel(job_id, None, change)
            over += [] if done.asked or done.running else [job_id]
        return over

    parts = transaction(reads=True)(left_of)(store, call_id)
    while ids := [each for each in (yield from steps.ask(call, parts)) if each not in ended]:
        for n in range(0, len(ids), TOGETHER):
            ended.update((yield from steps.keep(call, cancel(ids[n : n + TOGETHER]))))
        if left := min({*ids} - ended, default=None):
            yield from snooze(steps, call, f"{why}, and job {left} has not stopped yet", STOP_SECONDS)


def snooze(steps: StepState, call: Call, why: str, seconds: float) -> SyncOrAsync[None]:
    """Parks a call whose sleep would end at once, because its children have ended or its timeout has passed."""
    note = entry(steps.attempt.run.attempt, "Snooze", why, call=call.name)
    return call.order.park(call, Halt(steps.attempt.end("snooze", error=note, seconds=seconds)), seconds)
