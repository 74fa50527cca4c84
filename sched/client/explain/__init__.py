"""Explains why a job has not run, or what happened to it. Pure: it reads what the store has returned.

This module puts the reasons in order. They come from `live.py`, `upcoming.py` and `ended.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.base.durations import count_text
from rota.sched.base.ids import id_range, key_or_run, short, split_run
from rota.sched.client.explain.ended import dead, forgotten, past
from rota.sched.client.explain.live import of_run
from rota.sched.client.explain.needs import of_waiter
from rota.sched.client.explain.reasons import Reason as Reason
from rota.sched.client.explain.reasons import trouble
from rota.sched.client.explain.upcoming import blocked, not_due
from rota.sched.model.expect import overdue_text
from rota.sched.model.job import KEY_SECONDS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.store.status import StatusView
    from rota.sched.store.views import JobView, Row

MOST = 5
"""The most live runs that are explained one by one, and the most dead ones."""
_SHARED = ("paused", "no_scheduler", "no_worker", "queue_full")
"""The causes that several runs of a job can share, so that each is named once."""
_FIRST = ("paused", "worker_gone", "no_scheduler", "no_worker", "no_handler", "unknown_argument")
"""The causes that last until someone acts, in the order in which to fix them."""


def explain(view: JobView, status: StatusView, target: str, schedule: Row | None = None) -> list[Reason]:
    """Returns the reasons why a job has not run, or what happened to it. The one to fix first comes first.

    If a schedule is overdue, the first one says so, and the others why.

    target: the text by which the user named the job.
    schedule: the row of the job, if `view` has only one of its runs.
    """
    job = view.job
    found = [reason for run in view.runs[:MOST] for reason in of_run(run, job, status)]
    if len(view.runs) > MOST:
        more = count_text(len(view.runs) - MOST, "more run is", "more runs are")
        found.append(Reason("more_runs", f"{more} alive.", f"rota runs --job {short(view.id)}"))
    stopped = blocked(job, status) if job else []
    found = sorted(_once([*found, *stopped]), key=_urgency)
    if any(run["state"] in {"waiting", "held"} for run in view.runs) or any(each.code == "due" for each in stopped):
        found += trouble(status)
    found += [dead(run) for run in view.dead[:MOST]]
    found += past(view, status, job or schedule)
    if view.needs:
        found.append(of_waiter(view, status))
    elif job and not stopped:
        found.append(not_due(job, status.now, live=bool(view.runs)))
    if job and job["overdue"]:
        text = overdue_text(job["overdue"])
        found.insert(0, Reason("overdue", f"{text[0].upper()}{text[1:]}."))
    return [*(found or [forgotten(status)]), *_key_used(view, target)]


def _once(reasons: list[Reason]) -> list[Reason]:
    found: dict[object, Reason] = {}
    for n, reason in enumerate(reasons):
        found.setdefault((reason.code, reason.remedy) if reason.code in _SHARED else n, reason)
    return list(found.values())


def _urgency(reason: Reason) -> float:
    if reason.code in _FIRST:
        return _FIRST.index(reason.code)
    return 0.5 if reason.remedy.startswith("rota limits resume") else len(_FIRST)  # it is a pause, too


def _key_used(view: JobView, target: str) -> Iterator[Reason]:
    """Says that a key was used before, if the job was found by its key."""
    span, named = id_range(target), view.job and view.job["name"] == target
    if named or key_or_run(target) or split_run(target)[1] or (span and span.low <= view.id <= span.high):
        return
    days = count_text(KEY_SECONDS // 86_400, "day")
    text = f"{target} is the key of job {short(view.id)}, or the name of an ended schedule. For {days}, a submit with a used key returns the first job and stores no other, unless it sets on_conflict."
    yield Reason("key_used", text)
