"""Starts the next attempt of retrying runs now. This is a plan (`sched/client/plans.py`)."""

from dataclasses import replace

from rota.sched.base.errors import Refused
from rota.sched.base.ids import RunKey
from rota.sched.client import plans
from rota.sched.client.redrive import judging
from rota.sched.client.show import naming
from rota.sched.model.waits import AWAITED, waits_for
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import JobView


def retrying(store: Store, target: str | RunKey) -> Plan[list[RunKey]]:
    """Carries out `Client.retry`.

    The transaction names the time at which each run's last attempt began. So if the client repeats it after a lost
    response, it does not also end the retry delay of a later attempt.
    """
    job, tick = yield from naming(store, str(target) if isinstance(target, RunKey) else target)
    view: JobView = yield store.show(job, tick, 1)
    name = f"{view.id}@{tick}" if tick else view.id
    begun = {run["scheduled_for"]: run["begun_at"] for run in view.runs if run["state"] == "retrying"}
    if not begun:
        view = replace(view, dead=(yield from judging(store, view.dead)))
        raise Refused(f"{name} is not waiting for a retry: {_instead(view, name, of_run=tick is not None)}")
    ticks: list[str] = yield from plans.retry_in_doubt(lambda again: store.retry_now(view.id, begun, repeated=again))
    if not ticks:
        raise Refused(f"{name} has started or ended meanwhile: see `rota show {name}`")
    return [RunKey(view.id, each) for each in sorted(ticks)]


def _instead(view: JobView, name: str, *, of_run: bool) -> str:
    """Describes the state of a job or run that is not retrying, and names the command to use instead."""
    if view.runs or (view.state == "paused" and not (view.dead or of_run)):
        return f"it is {view.state}, and `rota explain {name}` says more"
    if view.dead:
        if any(run["refusal"] for run in view.dead):
            return f"it is dead, and `rota explain {name}` says more"
        return f"it is dead, and `rota redrive {name}` runs it again"
    if view.job and not (of_run and view.history):
        if awaited := AWAITED.get(waits_for(view.job)):
            return f"it waits for {awaited}, and `rota explain {view.id}` says more"
        start = f"rota trigger {view.id}" if view.job["schedule"] else f"rota update {view.id} --in 0s"
        return f"its next run has not started, and `{start}` starts a run now"
    return f"it has ended, and `rota show {name}` says how. Submit the job again to repeat it, with a new job key if it has one"
