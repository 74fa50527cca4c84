"""Runs `ctx.call` and `ctx.call_all` (`sched/model/children.py`). A call that cannot end yet is parked like a wait.

A child's failure is like the error of a step: it becomes the call's outcome only once the handler acts on it. Until then,
a redrive of the parent can wait for the same children again.
"""

import json
import math
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any

from rota.sched.base import sealing
from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.durations import seconds_between
from rota.sched.base.errors import NotFound, Refused, ResultLost, Superseded, UsageError
from rota.sched.handlers.exceptions import CallTimedOut, ChildFailed, NoRetry, UnknownArgument
from rota.sched.handlers.secret_places import sealed
from rota.sched.handlers.signature import check_args
from rota.sched.model.children import MOST_CHILDREN, TIMED_OUT, Outcome, fingerprints, outcomes_of, places
from rota.sched.model.job import Call as HandlerCall
from rota.sched.model.job import NewJob
from rota.sched.model.job_graph import check_once
from rota.sched.model.names import unambiguous
from rota.sched.model.needs import listed
from rota.sched.model.request import new_jobs, stored_text
from rota.sched.model.retry_and_policy import Policy
from rota.sched.model.steps import RUN_LIMIT, Step, Wait
from rota.sched.model.submission import Submission
from rota.sched.store.common.children import Called, Calls, begin_calls, decide_call
from rota.workers.attempts.judge_attempt import DETAILS, WITHOUT_RESULT, call_again, off_path, summary_of
from rota.workers.attempts.parts import FailedStep
from rota.workers.steps import stop_children
from rota.workers.steps.step_functions import misfit
from rota.workers.steps.step_waits import deadline, length_of
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.steps import Steps

_OF_CHILD = Policy(child=True)
AWAIT_SECONDS = 60.0
"""A failed call checks at least this often whether the jobs that run on have ended."""
TOGETHER = 500
"""The most calls that begin in one transaction."""


class LostResultError(ResultLost, NoRetry):
    """A child has succeeded, but has no stored result. That is no ChildFailed, because a handler must not undo anything for it."""


LostResultError.__name__ = ResultLost.__name__  # the name that users know


def call_one(steps: Steps, call: Call, item: Any, when: Any, options: dict[str, Any], **how: Any) -> SyncOrAsync[Any]:
    (result,) = yield from call_all(steps, call, [item if when is None else (item, when)], options, single=True, **how)
    return result


def call_all(  # noqa: PLR0913 - as `ctx.call_all`
    steps: Steps,
    call: Call,
    items: Any,
    options: dict[str, Any],
    *,
    every: bool,
    inheriting: Callable[..., Any],
    single: bool = False,
) -> SyncOrAsync[list[Any]]:
    """inheriting: calls a function so that its new jobs inherit from the run."""
    name, timeout = call.name, options.pop("timeout", None)
    call.signals, call.children = [], True
    try:
        check_flags(return_exceptions=every)
        children, originals = _submissions(items, options)
        prints = [0] if single else fingerprints(children)  # a single call may change, as a step's arguments may
        length = None if timeout is None else length_of(timeout, "timeout")
    except UsageError as error:
        raise steps.refuse(NoRetry(f"step {name!r} cannot begin: {error}")) from None

    call.fits = lambda row: _places(name, row, children, prints, len(json.loads(str(row.fingerprints))))

    def outcome(call: Call) -> SyncOrAsync[Step]:
        if call.stored and call.stored.call_id:
            return call.stored
        if call.stored:
            raise NoRetry(f"step {name!r} is stored as a wait: give the call another name")
        try:
            jobs = [] if call.row else inheriting(_jobs, (yield from _resolved(steps, call, children)), originals)
            return (yield from _wait(steps, call, children, prints, partial(Calls, jobs=jobs, every=every), length))
        except (UsageError, Refused) as error:
            if isinstance(error, NotFound):  # a deploy may still be under way
                raise UnknownArgument(f"step {name!r} cannot begin: {error}") from None
            if isinstance(error, Superseded):
                raise
            raise NoRetry(f"step {name!r} cannot go on: {error}") from None

    row = yield from steps.visit(call, outcome)
    found = outcomes_of(str(row.result))
    try:
        own = [found[place] for place in _places(name, row, children, prints, len(found))]
        results = [_result(name, each, its, final=True) for each, its in zip(children, own, strict=True)]
    except (NoRetry, UsageError) as error:
        raise steps.refuse(error if isinstance(error, NoRetry) else misfit(name, error)) from None
    errors = [each for each in results if isinstance(each, ChildFailed | ResultLost)]
    steps.failures.note_missed(name, *errors)  # the handler may act on a returned error, and raise it later
    if errors and not every:
        raise errors[0]
    return results


def _submissions(items: Any, options: Mapping[str, Any]) -> tuple[list[Submission], list[object]]:
    """The children with the options of their call, and as the handler gave them."""
    if not isinstance(items, Iterable) or isinstance(items, str | bytes | dict):
        raise UsageError(f"the calls are {quoted(items)}: give a list of handler.call(...)")
    found, originals = [], []
    if options.get("needs") is not None:  # as submissions, new members cannot run once for each child
        options = {**options, "needs": [*map(_as_submission, listed(options["needs"]))]}
    for item in islice(items, MOST_CHILDREN + 1):
        call, *when = item if isinstance(item, tuple) and len(item) == 2 else (item,)
        originals.append(call)
        if isinstance(call, Submission):
            found.append(Submission(call.call, *when or [call.when], **{**options, **call.options}))
        else:
            found.append(Submission(call, *when, **options))
        if not isinstance(found[-1].call, HandlerCall):
            raise UsageError(f"{quoted(call)} is not a call of a handler: give handler.call(...), or Call(NAME, ARGS)")
    for option in (name for each in found for name in ("signal", "max_delay") if each.options.get(name) is not None):
        raise UsageError(f"with {option}, another job may do the child's work: submit it with ctx.follow instead")
    if len(found) > MOST_CHILDREN:
        raise UsageError(
            f"it has more than {MOST_CHILDREN} calls, which is the limit: let each child call a part of them"
        )
    if len(found) > 1 and options.get("key") is not None:
        raise UsageError("all its children would have the same job key: give each its own in a Submission")
    return found, originals


def _as_submission(member: Any) -> Any:
    call, *when = member if isinstance(member, tuple) and len(member) == 2 else (member,)
    return Submission(call, *when) if isinstance(call, HandlerCall) else member


def _resolved(steps: Steps, call: Call, children: Sequence[Submission]) -> SyncOrAsync[list[Submission]]:
    """Finds the handlers that are given only by name."""
    names = sorted({each.call.handler for each in children if each.call.queue is None and each.call.app is None})
    known = (yield from steps.ask(call, steps.pools.store.handlers(names))) if names else {}

    def resolved(child: Submission) -> Submission:
        row = unambiguous(child.call.handler, known.get(child.call.handler))
        check_args(row.schema, sealed(row.schema, json.loads(stored_text(child.call.args))), row.name)
        return Submission(HandlerCall(row.name, child.call.args, row.queue), child.when, **child.options)

    by_name = (each.call.handler in names and each.call.queue is None for each in children)
    return [resolved(each) if named else each for each, named in zip(children, by_name, strict=True)]


def _jobs(children: Sequence[Submission], originals: Sequence[object]) -> list[NewJob]:
    jobs = new_jobs((each if each.options else (each.call, each.when) for each in children), originals=originals)
    for job in jobs:
        check_once(job)
    return [job._replace(policy=replace(job.policy, child=True) if job.policy else _OF_CHILD) for job in jobs]


def _wait(  # noqa: PLR0913, PLR0917 - the call
    steps: Steps,
    call: Call,
    children: Sequence[Submission],
    prints: Sequence[int],
    request: Callable[..., Calls],
    length: float | None,
) -> SyncOrAsync[Step]:
    """Returns the result of a call once its children have ended. Raises Suspend if the run goes to sleep before."""
    attempt, store, ends = steps.attempt, steps.store, math.inf
    row = steps.row_of(call)._replace(fingerprints=json.dumps(prints))
    its = f"its call {call.name!r}"
    calls = request(Wait(call.name, call.number, [], length, steps.renews), row, room=RUN_LIMIT - steps.bytes)
    if call.task and length != 0 and len(calls.jobs) == 1 and calls.jobs[0].plain:
        yield from _begin_together(steps, call, calls)
    if call.must_wait and call.row and call.row.call_id and call.row.signals == []:
        _places(call.name, call.row, children, prints, len(prints))
        ends = deadline(call.row)
        yield from call.order.park(call, call.row, ends - time.monotonic())
    while True:
        yield from call.order.wait_to_store(call)
        calls = calls._replace(
            wait=calls.wait._replace(outcome_number=call.outcome_number, over=time.monotonic() >= ends)
        )
        done: Called = yield from steps.keep(call, decide_call(store, attempt.run.key, attempt.run.fence, calls))
        if done.row.ended_at:
            attempt.renewed, steps.bytes = time.monotonic(), steps.bytes + len(done.row.result or "")
            return done.row
        call.row, order = done.row, list(_places(call.name, done.row, children, prints, len(prints)))
        if done.failure:
            place, text = done.failure
            own = children[order.index(place)] if place < len(order) else None
            yield from _raise(steps, call, _result(call.name, own, outcomes_of(f"[{text}]")[0]))
        if done.awaited:
            age = seconds_between(done.row.begun_at, done.now)
            rest = seconds_between(done.now, done.row.until) if done.row.until else math.inf
            why = (
                f"{its} has {'timed out' if done.late else 'a failed child'}, and job {done.awaited} has not ended yet"
            )
            rest = stop_children.STOP_SECONDS if done.late else rest
            yield from stop_children.snooze(
                steps, call, why, min(max(stop_children.STOP_SECONDS, age / 4), AWAIT_SECONDS, rest)
            )
            continue
        if done.stop:
            yield from stop_children.stop(
                steps, call, str(done.row.call_id), f"{its} has {'timed out' if done.late else 'failed'}"
            )
            calls = calls._replace(stopped=True)
            continue
        ends = min(ends, deadline(done.row))
        yield from call.order.park(call, done.row, ends - time.monotonic())


def _begin_together(steps: Steps, call: Call, calls: Calls) -> SyncOrAsync[None]:
    """The first gathered call that may store its outcome begins the others, too. After a refusal, each begins alone."""
    steps.beginning[call] = calls
    try:
        yield from call.order.wait_to_store(call)
        waiting = islice(steps.beginning.items(), TOGETHER) if call in steps.beginning else ()
        group = {each: its for each, its in waiting if not each.cancelled}
    finally:
        steps.beginning.pop(call, None)
    if len(group) < 2:
        return
    for each in group:
        steps.beginning.pop(each, None)
    run = steps.attempt.run
    try:
        rows = yield from steps.keep(call, begin_calls(steps.store, run.key, run.fence, [*group.values()]))
    except Superseded:
        raise
    except UsageError, Refused:
        return
    for each, row in zip(group, rows, strict=False):
        each.row, each.must_wait = row, True


def _places(name: str, row: Step, children: Sequence[Submission], prints: Sequence[int], number: int) -> Sequence[int]:
    stored = json.loads(str(row.fingerprints))
    found = places(stored, prints)
    for key_id in sealing.keys() if found is None else ():  # another key may have been the first
        found = found or places(stored, fingerprints(children, key_id))
    if found is None or number != len(stored):
        raise off_path(
            name,
            f"step {name!r} has called {len(stored)} children, but has other calls in this resume, so Rota cannot match their "
            "results: if a deploy has changed the list or the fields of an argument, take it back once the runs that have made "
            "the new calls have ended, and redrive this run. Otherwise compute the list in a step. "
            "A plain redrive keeps the children's results, but --from-step runs all children again",
        )
    return found


def _raise(steps: Steps, call: Call, error: ChildFailed) -> SyncOrAsync[None]:
    assert call.row is not None
    call.attempts, row = 1, call.row._replace(error=summary_of(error), attempts=1)
    _, (call.row,) = yield from steps.keep(call, steps.keeping([row]))
    raise (
        yield from steps.outcomes.fail(call, error, FailedStep(call.name, attempts=1, last=True), steps.row_of(call))
    )


def _result(name: str, own: Submission | None, outcome: Outcome, *, final: bool = False) -> Any:
    """A child's result with the type of its handler, or the error that stands for it. `final`: the call has ended with it."""
    (job_id, state, reason, result), call = outcome, own and own.call
    child = f"child {job_id}" + (f" of handler {call.handler}" if call else "")
    error: Any
    if state == "succeeded" and not reason:
        return call.returns.load_typed(result) if call and call.returns else result
    if state == "succeeded":
        error = LostResultError(f"{child} has succeeded, but {reason}{WITHOUT_RESULT}")
    elif state == "dead" and not final:
        error = ChildFailed(f"{child} had died: {reason}; `rota explain {job_id}` says what has become of it")
    else:
        kind, what = (
            (CallTimedOut, "has not ended in time") if state == TIMED_OUT else (ChildFailed, f"has ended as {state}")
        )
        why = f": {reason}" if reason else ""
        keyed = own and own.options.get("key") is not None and own.options.get("on_conflict", "refuse") == "refuse"
        key = '; its job key still names it, so a new child needs on_conflict="keep"' if keyed else ""
        error = kind(f"{child} {what}{why}{key}{call_again(name)}")
        vars(error)[DETAILS] = {"step": name, "stored": True}
    error.run, error.job_id, error.outcome, error.reason = job_id, job_id, state, reason
    return error
