"""Collects the answers of a wait for approvals, and reads such waits (`sched/model/approvals.py`)."""

from collections.abc import Sequence
from typing import NamedTuple

from rota.sched.base.storable import loads
from rota.sched.model.approvals import Request
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.approvals import Asking
lazy from rota.sched.model.steps import Step
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


class ApprovalWait(NamedTuple):
    """A wait for approvals, as its run will have it once it has taken its unread signals.

    listens: the wait has not ended, and no deploy has removed it.
    """

    run: RunKey
    token: str
    begun_at: str
    until: str | None
    listens: bool
    request: Request


def collect(store: Store, key: RunKey, wait: Step, asking: Asking, *, over: bool) -> Queries[Step]:
    """Takes the signals of a locked run's wait. Gives the wait a result if it has all answers, or some when its time is `over`."""
    request = Request.of(wait.checkpoint).asking(asking.calls) if wait.checkpoint else Request(asking.calls)
    while request.unanswered and (signal := (yield from store.take_signal(key, wait))):
        request = request.taking(loads(signal[1]), asking.check)
    wait = wait._replace(checkpoint=request.checkpoint)
    if not request.unanswered or (over and any(call.answer for call in request.calls)):
        return wait._replace(signal_name=wait.step_name, result=request.result())
    return wait


def approval_waits(store: Store, runs: Sequence[RunKey]) -> Queries[list[ApprovalWait]]:
    """The waits for approvals of some runs, also those that have ended."""
    waits: dict[tuple[RunKey, str], ApprovalWait] = {}
    for run, token, begun_at, until, listens, checkpoint, value in (yield from store.requests_of(runs)) if runs else ():
        wait = waits.get((run, token)) or ApprovalWait(run, token, begun_at, until, listens, Request.of(checkpoint))
        if value is not None and wait.request.unanswered:
            wait = wait._replace(request=wait.request.taking(loads(value)))
        waits[run, token] = wait
    return [*waits.values()]
