"""Implements `Client.cancel` for a job, a run, or all that match a filter, as a plan (`plans.py`).

With a filter, the plan reads jobs first and live runs second, in batches. So it also finds a job that a scheduler turns
into a run meanwhile. It leaves the first job of each order key to a second round, because its cancel would let the next one
start. Each cancel is a separate transaction, which keeps no other job locked. If the cancel is
interrupted, repeating the request does the rest.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from itertools import product
from typing import TYPE_CHECKING, Any

from rota.sched.base.arguments import check_callback, check_count, check_flags
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.client.lists import by_task_name, check_state, only_of_dead
from rota.sched.client.members import cancelling_members
from rota.sched.model.dead import PORTION, mentions
from rota.sched.model.edits import Cancelled
from rota.sched.model.filters import JOB_FILTERS, RUN_FILTERS, checked
from rota.sched.model.names import find_handler
from rota.sched.model.states import LISTED_STATES
from rota.sched.model.waits import AWAITED, waits_for
from rota.sched.store.common.needs.graph import above, top_down
from rota.sched.store.optional import Needs, lacks
from rota.sched.store.transaction import transaction
from rota.sched.store.views import JOB_STATES, LISTED_JOB_STATES, Filter

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from rota.sched.client.plans import Plan
    from rota.sched.model.edits import Cancel
    from rota.sched.store.protocol import Store
    from rota.sched.store.transaction import Steps, Transaction
    from rota.sched.store.views import Page, Row, RowKind


def cancelling(  # noqa: PLR0913 - the fields of the request
    store: Store,
    target: str | None,
    change: Cancel,
    which: Mapping[str, Any],
    *,
    state: str | None = None,
    limit: int | None = None,
    everything: bool = False,
    dry_run: bool = False,
    progress: Callable[[Cancelled], object] | None = None,
    borrowed: bool = False,
    members: bool = False,
) -> Plan[Cancelled]:
    """Carries out `Client.cancel`. Raises UsageError if the request selects nothing, or has both a target and filters.

    borrowed: the plan runs in the caller's transaction.
    """

    def cancel(target: str) -> Transaction[Cancelled]:
        return (store.borrowed_change if borrowed else store.change)(target, change)

    check_flags(everything=everything, dry_run=dry_run, members=members)
    check_callback(progress, "progress")
    check_state(state, JOB_STATES + LISTED_STATES)
    if limit is not None:
        check_count(limit, "limit")
    given = checked(which)
    options = {**which, "state": state, "everything": everything or None, "limit": limit}
    named = [name for name, value in options.items() if value is not None]
    _check_choice(target, named, members=members)
    if target is not None:
        if members:
            plan = cancelling_members(store, target, cancel, change.sender, dry_run=dry_run, borrowed=borrowed)
            return _total((yield from plan))
        done: Cancelled = yield replace(cancel(target), dry=dry_run)
        return done
    if name := only_of_dead(which):
        raise UsageError(
            f"only dead runs have a {name}, and they cannot be cancelled: discard them, or select by error"
        )
    kinds: list[RowKind] = []
    of_runs = [name for name in RUN_FILTERS if name not in JOB_FILTERS and which.get(name) is not None]
    if state in {None, *LISTED_JOB_STATES} and not of_runs:
        kinds.append("job")
    if state not in JOB_STATES:
        kinds.append("run")
    if not kinds:
        raise UsageError(f"state {state} selects jobs, but {of_runs[0]} selects runs: leave one of them out")
    chosen = yield from by_task_name(store, Filter(**given, state=state, limit=None, page=PORTION))
    yield from _check_names(store, chosen)
    return (yield from _walk(store, kinds, chosen, cancel, limit=limit, progress=progress, dry_run=dry_run))


def _check_choice(target: str | None, named: Sequence[str], *, members: bool) -> None:
    if target is not None and named:
        raise UsageError(f"a job cannot be combined with {', '.join(named)}: give either the job or filters")
    if target is None and members:
        raise UsageError("members cancels the members of one job: name that job, and leave out the filters")
    if target is None and not set(named) - {"limit"}:
        raise UsageError(
            "nothing is selected to cancel: name a job or run, give a filter such as queue or handler, or select all"
        )


def _check_names(store: Store, which: Filter) -> Plan[None]:
    """Raises NotFound for an unknown queue or handler. Raises Refused if several apps have the handler and there is no queue."""
    if which.queue is not None and which.queue not in {each["name"] for each in (yield store.status()).queues}:
        raise NotFound(f"there is no queue {which.queue!r}: `rota status` lists the queues")
    if which.handler is None:
        return
    try:
        find_handler(which.handler, (yield store.handlers()))
    except NotFound:
        one = Filter(handler=which.handler, limit=1)
        if not ((yield store.find("job", one)).rows or (yield store.find("run", one)).rows):
            raise
    except Refused:
        if which.queue is None:
            raise


def _walk(  # noqa: PLR0913 - the fields of the request
    store: Store,
    kinds: Sequence[RowKind],
    which: Filter,
    cancel: Callable[[str], Transaction[Cancelled]],
    *,
    limit: int | None,
    progress: Callable[[Cancelled], object] | None,
    dry_run: bool,
) -> Plan[Cancelled]:
    """Cancels one batch after the other, until the end, the limit, or an exception of `progress`."""
    batches: list[Cancelled] = []
    taken: set[str] = set()
    more = has_lines = False
    for firsts, kind in product((False, True), kinds):
        rest: Filter | None = which if has_lines or not firsts else None
        while rest is not None and not more:
            page: Page = yield store.find(kind, rest)
            rest = None if page.after is None else replace(rest, after=page.after)
            results = []
            rows = page.rows
            if kind == "job" and not lacks(store, Needs):
                rows = yield _waiters_first(store, rows, which)
            has_lines = has_lines or any(map(is_first_in_line, rows))
            for row in [row for row in rows if _passes(row, which) and is_first_in_line(row) == firsts]:
                if row["id" if kind == "job" else "job_id"] in taken:  # the cancel of a job includes its runs
                    continue
                target = row["id"] if kind == "job" else f"{row['job_id']}@{row['scheduled_for']}"
                full = len(taken) == limit
                with suppress(NotFound):  # it has ended, and its history is gone
                    done: Cancelled = yield replace(
                        _if_it_matches(store, kind, row, which, cancel(target)), dry=dry_run or full
                    )
                    if done.nothing:
                        results.append(done)
                    elif more := full:
                        break
                    else:
                        taken.add(target)
                        results.append(replace(done, targets=(target,)))
            batches.append(_total(results))
            if progress is not None and results:
                progress(batches[-1])
    return replace(_total(batches), more=more)


@transaction(reads=True)
def _waiters_first(store: Any, rows: Sequence[Row], which: Filter) -> Steps[list[Row]]:
    """Returns `rows`, preceded by the matching jobs that wait for them.

    A job with the option `regardless` starts once the jobs that it waits for have ended, even by a cancel. So it has to
    be cancelled before them.
    """
    edges = yield from above(store, [row["id"] for row in rows])
    waiters = {edge.waiter for edge in edges}
    first = []
    for job in top_down((edge.waiter, edge.member) for edge in edges):
        if job in waiters and which.job is None:
            first += yield from store.rows("job", replace(which, job=job, page=None))
    return [*first, *rows]


def _if_it_matches(
    store: Any, kind: RowKind, row: Row, which: Filter, cancel: Transaction[Cancelled]
) -> Transaction[Cancelled]:
    """Wraps a cancel so that it checks the filter again, because the job may have changed since its page was read."""

    def steps() -> Steps[Cancelled]:
        if kind == "job":
            # A row that someone has damaged can still be cancelled.
            with suppress(ValueError, TypeError, RecursionError):
                yield from store.lock_job(row["id"], None)
        one = {"job": row["id"]} if kind == "job" else {"job": row["job_id"], "tick": row["scheduled_for"]}
        if not (yield from store.rows(kind, replace(which, **one, page=None, after=None))):
            return _total([])
        return (yield from cancel.steps())

    return cancel.with_steps(steps)


def is_first_in_line(row: Row) -> bool:
    """Whether the cancel of this job or live run would let the next job of its order key start."""
    return bool(row.get("order_key")) and waits_for(row) not in AWAITED


def _passes(row: Row, which: Filter) -> bool:
    """Applies the filters that a third-party store may ignore."""
    if which.state == "waiting" and "next_run_at" in row and waits_for(row) != "turn":
        return False
    if which.backfilled is not None and which.backfilled != bool(row.get("backfill")):
        return False
    return which.error is None or mentions(which.error, row.get("backfill"), row["errors"])


def _total(parts: Sequence[Cancelled]) -> Cancelled:
    return Cancelled(
        job=any(each.job for each in parts),
        runs=sum(each.runs for each in parts),
        asked=sum(each.asked for each in parts),
        running=sum(each.running for each in parts),
        targets=tuple(target for each in parts for target in each.targets),
    )
