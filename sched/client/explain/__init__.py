"""Explains why a job has not run, or what happened to it.

This module reads the store, and puts the findings in order. They come from `live.py`, `upcoming.py`, `ended.py`, `needs.py`
and `order.py`. At the very end, `reasons.py` turns each into a `Finding`.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import islice

from rota.sched.base.errors import NotFound
from rota.sched.base.ids import key_or_run, split_run
from rota.sched.client.explain.ended import PLAIN, dead, forgotten, past, redrive_of, with_clean_up
from rota.sched.client.explain.findings import Finding, do, run_id, say, trouble
from rota.sched.client.explain.live import full_gates, is_stopped, of_run, stuck_before
from rota.sched.client.explain.needs import of_member, of_waiter, with_dead_member
from rota.sched.client.explain.order import of_blocker, of_turn, with_first
from rota.sched.client.explain.reasons import Reason as Reason
from rota.sched.client.explain.reasons import in_words
from rota.sched.client.explain.redrives import with_redrives
from rota.sched.client.explain.upcoming import blocked, not_due, own_time
from rota.sched.client.lists import full_id
from rota.sched.client.plans import Plan, single
from rota.sched.client.show import computable, naming, showing
from rota.sched.model.hosted_tasks import Reader, find_task, task_of
from rota.sched.model.job import KEY_SECONDS
from rota.sched.model.waits import waits_for
from rota.sched.store.common.needs.waiters import summary
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, JobView, Row
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.status import StatusView

MOST = 5
"""The most live runs that are explained one by one, and the most dead ones."""
FOLLOWED = 20
"""An explanation follows a chain of jobs that wait for each other for at most this many jobs."""
SEARCHED = 1000
"""The most running runs to search for timed-out or cancelled handlers that still run, and so count toward a limit."""
_SHARED = ("paused", "no_scheduler", "no_worker", "queue_full")
"""The causes that several runs of a job can share, so that each is named once."""

_FIRST = ("too_late", "paused", "worker_gone", "no_scheduler", "no_worker", "no_handler", "unknown_argument")
"""The codes of the reasons that do not go away by themselves, in the order in which to fix them."""


def explain(view: JobView, status: StatusView, target: str, schedule: Row | None = None) -> list[Reason]:
    """The reasons that `view` and `status` show, without those that need another read of the store."""
    return [*map(in_words, _findings(view, status, target, schedule))]


def _findings(view: JobView, status: StatusView, target: str, schedule: Row | None) -> list[Finding]:
    """Finds why a job has not run, or what happened to it. The cause to fix first comes first.

    If a schedule is overdue, the first reason says so, and the other reasons say why.

    target: the text by which the user named the job.
    schedule: the row of the job. Pass it if `view` has only one run of the job, and so lacks that row.
    """
    job = view.job
    found = [
        reason
        for run in sorted(view.runs, key=lambda run: run["state"] == "held")[:MOST]  # held ones may wait for the others
        for reason in of_run(run, job or schedule, status, view.steps)
    ]
    if len(view.runs) > MOST:
        found.append(Finding("more_runs", say("more_runs", number=len(view.runs)), do("list_runs", job=view.id)))
    stopped = blocked(job, status) if job else []
    if schedule and not job and any(is_stopped(run, schedule, status) for run in view.runs):
        stopped = [each for each in blocked(schedule, status) if each.code == "paused"]
    found = sorted(_once([*found, *stopped]), key=_urgency)
    if not job and all(run["state"] == "waiting" and not is_stopped(run, schedule, status) for run in view.runs):
        found.sort(key=lambda each: each.code == "paused")  # a resume would not start it any sooner
    if any(each.code == "due" for each in stopped) or any(_needs_others(run, status) for run in view.runs):
        for cause in trouble(status):
            symptoms = (
                {"due"} if cause.code == "stalled" else {"due", "waits_for_worker", "no_worker"} - {*status.degraded}
            )
            found.insert(next((n for n, each in enumerate(found) if each.code in symptoms), len(found)), cause)
    found += [dead(run) for run in view.dead[:MOST]]
    if view.order and view.dead:
        found.append(of_blocker(view, found[-1]))
    found += past(view, status, job or schedule)
    found += _of_waits(view, status, stopped=bool(stopped))
    found += own_time(job, status.now)
    if job and job["overdue"]:
        found.insert(0, Finding("overdue", say("overdue", expected=job["overdue"])))
    if task := next(filter(None, (find_task(row.get("args")) for row in (job or {}, *view.runs))), None):
        found = [_for_host(each, task[0]) for each in found]
    explained = view.runs or view.dead or view.needs or stopped
    return [*(found or [forgotten(status, target)]), *(() if explained else _key_used(view, target))]


def _for_host(finding: Finding, host: Reader) -> Finding:
    """Suggests the worker of a task's own framework instead of `rota worker`."""
    match finding.remedy:
        case ("worker" | "larger_worker" as kind, {"queue": queue}):
            command = host.worker_command(queue, larger=kind == "larger_worker")
            return finding._replace(remedy=do("of_host", command=command))
    return finding


def _of_waits(view: JobView, status: StatusView, *, stopped: bool) -> list[Finding]:
    """Finds what a job waits for. `stopped`: another finding already says why it does not start at its time."""
    found = [of_waiter(view, status)] if view.needs else []
    if view.order and ("turn" in map(waits_for, (view.job or {}, *view.runs)) or (view.needs and view.order["ahead"])):
        return [*found, of_turn(view.order, status)]
    if view.job and not (stopped or view.needs):
        return [not_due(view.job, status.now, live=bool(view.runs))]
    return found


def _needs_others(run: Row, status: StatusView) -> bool:
    """Whether a problem of the schedulers or workers can delay a run.

    A run that has already started is delayed only if its worker cannot store outcomes (the problem `unsettled`).
    """
    return run["state"] != "running" or "unsettled" in status.degraded


def _once(reasons: list[Finding]) -> list[Finding]:
    found: list[Finding] = []
    for each in reasons:
        if each.code not in _SHARED or not any((one.code, one.remedy) == (each.code, each.remedy) for one in found):
            found.append(each)
    return found


def _urgency(reason: Finding) -> float:
    if reason.code in _FIRST:
        return _FIRST.index(reason.code)
    # A paused limit ranks right after a paused job.
    return 1.5 if reason.action == "resume_limit" else len(_FIRST)


def _key_used(view: JobView, target: str) -> Iterator[Finding]:
    """Says that a key was used before, if the job was found by its key. That can be why a later submit has not run."""
    named = view.job and view.job["name"] == target
    if named or key_or_run(target) or split_run(target)[1] or full_id(target) == view.id:
        return
    if any(row and task_of(row).id == target for row in (view.job, *view.runs, *view.dead, *view.history)):
        return  # an adapter stores a second task with a used id, too
    yield Finding("key_used", say("key_used", key=target, days=KEY_SECONDS // 86_400, job=view.id))


def explaining(store: Store, target: str) -> Plan[list[Reason]]:
    """Explains a job or run. A full id always gets an explanation, even if the store does not know it."""
    return (yield from examining(store, target))[1]


def examining(store: Store, target: str, known: StatusView | None = None) -> Plan[tuple[JobView, list[Reason]]]:
    """Like `explaining`, but also returns the view of the job. Pass a status as `known` to avoid reading it again."""
    job, tick = yield from naming(store, target)
    try:
        view = yield from showing(store, job, tick)
    except NotFound:
        if tick or not (whole := full_id(job)):
            raise
        view = JobView(whole, None)
    schedule = (yield from single(store.show(view.id, None, 1))).job if tick else None
    status = known or (yield from single(store.status()))
    view = yield from _judged(store, view)
    reasons = yield from _own_reasons(store, view, status, target, schedule)
    if gates := [gate for run in view.runs[:MOST] for gate in full_gates(run)]:
        running = yield store.find("run", Filter(state="running", limit=SEARCHED))
        reasons += islice(stuck_before(gates, running.rows, status), MOST)
    reasons = yield from _with_first_job(store, view, status, reasons)
    if len(view.dead) == 1 and view.parents and redrive_of(view.dead[0]) is not None:
        own, better = dead(view.dead[0]), (yield from _of_dead_child(store, view))
        reasons = [better if each == own else each for each in reasons]
    reasons = yield from _with_clean_up(store, view, reasons)
    reasons += yield from _of_members(store, view, status)
    reasons += yield from _of_children(store, view, status)
    return view, [*map(in_words, reasons)]


def _with_clean_up(store: Store, view: JobView, reasons: list[Finding]) -> Plan[list[Finding]]:
    """Adds to the finding that names a job's clean-up how that clean-up has fared."""
    if view.clean_up:
        with suppress(NotFound):
            clean_up = yield from _judged(store, (yield store.show(view.clean_up, None, 1)))
            return [with_clean_up(each, clean_up) if each.code == "clean_up" else each for each in reasons]
    return reasons


def _of_dead_child(store: Store, view: JobView) -> Plan[Finding]:
    """Offers to redrive the topmost dead runs that include a dead child. A redrive of the child alone would leave them dead."""
    own, todo, tops = dead(view.dead[0]), [view], {}
    for each in todo:
        parents = yield from _waiting_parents(store, each)
        if each.parents and not parents:  # they may have undone its work
            return own._replace(remedy=do("show", target=run_id(view.dead[0])))
        above = [one for one in parents if one.dead and redrive_of(one.dead[0]) == redrive_of(each.dead[0]) == PLAIN]
        todo += [one for one in above if one not in todo]
        if not above and each is not view:
            tops[run_id(each.dead[0])] = each.id
    more = tuple(fact for job in tops.values() for fact in say("dead_parent", job=job))
    return Finding(own.code, own.facts + more, do("redrive", target=" ".join(tops))) if tops else own


def _waiting_parents(store: Store, view: JobView) -> Plan[list[JobView]]:
    """The parents that have not gone on without a job."""
    found = []
    for call in view.parents:
        with suppress(NotFound):
            parent = yield from showing(store, call["job_id"], call["scheduled_for"], 1)
            ends = [step["ended_at"] for step in parent.steps if step["step_name"] == call["step_name"]]
            if not (parent.history or (ends and all(ends))):
                found.append((yield from _judged(store, parent)))
    return found


def _own_reasons(
    store: Store, view: JobView, status: StatusView, target: str, schedule: Row | None = None
) -> Plan[list[Finding]]:
    """Like `_findings`, but offers to redrive a dead member only if that can help."""
    timed = replace(view, job=(yield from computable(store, view.job)))
    reasons = _findings(timed, status, target, (yield from computable(store, schedule)))
    for job_id in view.needs["dead"][: view.needs["blocking"]] if view.needs else ():
        member = yield from _judged(store, (yield store.show(job_id, None, 1)))
        reasons = [with_dead_member(each, member) for each in reasons]
    return reasons


def _with_first_job(store: Store, view: JobView, status: StatusView, reasons: list[Finding]) -> Plan[list[Finding]]:
    """If a job waits behind others with its order key, adds to its reason why the first of these jobs has not ended."""
    if view.order and view.order["ahead"] and view.order["first"]:
        with suppress(NotFound):
            first = yield from _judged(store, (yield from showing(store, view.order["first"], None, 1)))
            its, *_ = yield from _own_reasons(store, first, status, first.id)
            return [with_first(each, first, its) if each.code == "order" else each for each in reasons]
    return reasons


def _judged(store: Store, view: JobView) -> Plan[JobView]:
    """Adds `refusal` and `redrive` (`with_redrives`) to dead runs, and `replaced_by` to live and dead runs."""
    if view.dead:
        view = replace(view, dead=(yield transaction(reads=True)(with_redrives)(store, view.dead)))
    if not (view.runs or view.dead):
        return view
    by = {"replaced_by": (yield transaction(reads=True)(store.replacements)([view.id])).get(view.id)}
    return replace(view, runs=[run | by for run in view.runs], dead=[run | by for run in view.dead])


def _of_members(store: Store, view: JobView, status: StatusView) -> Plan[list[Finding]]:
    """Explains the jobs that this job still waits for (its members), with one example for each state.

    If the example waits for members of its own, the explanation follows one of them.
    """
    found = []
    for first in view.needs["open"] if view.needs else ():
        with suppress(NotFound):
            member = yield from _judged(store, (yield from showing(store, (yield _follow(store, first)), None, 1)))
            reasons = yield from _own_reasons(store, member, status, member.id)
            reasons = yield from _with_first_job(store, member, status, reasons)
            found.append(of_member(view, member.id, reasons[0]))
    return found


def _of_children(store: Store, view: JobView, status: StatusView, depth: int = 0) -> Plan[list[Finding]]:
    """Explains the children that a job waits for, with one example for each state. Below these, it follows only one child."""
    # A parent also waits for the live jobs below a dead child.
    ticks, found = {run["scheduled_for"] for run in (*view.runs, *(view.dead if depth else ()))}, []
    steps = (step for step in view.steps if not step["ended_at"] and step["scheduled_for"] in ticks)
    calls = [step["children"] for step in steps if "children" in step]
    ids = [each for call in calls for each in call["open"]]
    ids += [each for call in calls if not call["open"] for each in call["dead"]]
    for job_id in ids[: 1 if depth else MOST]:
        with suppress(NotFound):
            child = yield from _judged(store, (yield from showing(store, job_id, None, 1)))
            own = yield from _own_reasons(store, child, status, child.id)
            own = yield from _with_first_job(store, child, status, own)
            below = (yield from _of_children(store, child, status, depth + 1)) if depth < FOLLOWED else []
            if child.dead and not below:
                continue
            reason = below[0] if below and own[0].code in {"waits_for_children", "retrying", "dead"} else own[0]
            handler = next((row["handler"] for row in (child.job, *child.runs, *child.dead, *child.history) if row), "")
            found.append(reason.after(say("the_child", job=job_id, handler=handler)))
    return found


@transaction(reads=True)
def _follow(store: Store, member: str) -> Queries[str]:
    """Descends from a member to a job that does not merely wait for others, and returns its id.

    It reads one level at a time, because a chain can be long.
    """
    for _ in range(FOLLOWED):
        jobs = yield from store.rows("job", Filter(job=member))
        if not jobs or waits_for(jobs[0]) != "jobs" or JobView(member, jobs[0]).state == "paused":
            break
        needs = summary((yield from store.member_states(member, 1)))
        if not needs["open"] or (needs["dead"] and jobs[0]["policy"]["needs"] == "success"):
            break
        member = needs["open"][0]
    return member
