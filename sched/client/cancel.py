"""Implements `Client.cancel` for a job, a run, or all that match a filter, as a plan (`plans.py`).

With a filter, the plan reads jobs first and live runs second, in batches. So it also finds a job that a scheduler turns
into a run meanwhile. It leaves the jobs to the end for which others may wait (`cancel_order.py`). The idle ones of
a batch share a transaction (`cancel_many.py`). Each other cancel has its own, which keeps no other job locked. If the
cancel is interrupted, repeating the request does the rest.
"""

import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any

from rota.sched.base import user_warnings
from rota.sched.base.arguments import check_callback, check_count, check_flags
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.client.cancel_order import Dependents, dependents_of
from rota.sched.client.lists import by_task_name, check_state, only_of_dead
from rota.sched.client.members import Canceller, cancelling_members
from rota.sched.model.dead import PORTION, mentions
from rota.sched.model.edits import Cancel, Cancelled
from rota.sched.model.filters import JOB_FILTERS, RUN_FILTERS, checked
from rota.sched.model.names import find_handler, unknown
from rota.sched.model.retry_and_policy import stored_field
from rota.sched.model.states import STATES
from rota.sched.store.common.changes.cancel_many import cancel_idle, target_of
from rota.sched.store.transaction import Queries, Transaction, transaction
from rota.sched.store.views import JOB_STATES, Filter, Page, Row, RowKind
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.store.common.changes.statements import Target
lazy from rota.sched.store.protocol import Store

log = logging.getLogger(__name__)
_ONLY_IN_LINE = "no run matches, but jobs that wait for their turn do: to cancel these, give their order key, too"
_LEFT_IN_LINE = (
    "without an order key, the state waiting selects only runs, so matching jobs stay in their lines, and the next one starts: "
    "to cancel these jobs, give their order key, too"
)
_NOT_WAITING = (
    "matching jobs stay in the line, because the state waiting leaves out jobs that are paused, need other jobs or are first "
    "in line and not claimed yet: to cancel these, too, leave out the state"
)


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
    schedules: bool = False,
) -> Plan[Cancelled]:
    """Carries out `Client.cancel`. Raises UsageError if the request selects nothing, or has both a target and filters.

    borrowed: the plan runs in the caller's transaction.
    """
    cancel = Canceller(store, change, borrowed)
    check_flags(everything=everything, dry_run=dry_run, members=members, schedules=schedules)
    check_callback(progress, "progress")
    check_state(state, JOB_STATES + STATES)
    if limit is not None:
        check_count(limit, "limit")
    given = checked(which)
    options = {
        **which,
        "state": state,
        "everything": everything or None,
        "limit": limit,
        "schedules": schedules or None,
    }
    named = [name for name, value in options.items() if value is not None]
    change.refuse_with_future_only(members=members)
    _check_choice(target, named, members=members)
    if target is not None:
        if members:
            return total_of((yield from cancelling_members(cancel, target, dry_run=dry_run)))
        done: Cancelled = yield replace(cancel.one(target), dry=dry_run)
        return done
    if name := only_of_dead(which):
        raise UsageError(
            f"only dead runs have a {name}, and they cannot be cancelled: discard them, or select by error"
        )
    kinds: list[RowKind] = []
    of_runs = [name for name in RUN_FILTERS if name not in JOB_FILTERS and which.get(name) is not None]
    in_line = state == "waiting" and not of_runs
    if (state not in STATES and not of_runs) or (in_line and "order_key" in given):
        kinds.append("job")
    if change.future_only:
        _check_future_only(schedules=schedules, of_runs=[*of_runs, *([f"state {state}"] * (state in STATES))])
    elif state not in JOB_STATES:
        kinds.append("run")
    if not kinds:
        raise UsageError(f"state {state} selects jobs, but {of_runs[0]} selects runs: leave one of them out")
    chosen = yield from by_task_name(store, Filter(**given, state=state, limit=None, page=PORTION))
    yield from _check_names(store, chosen)
    # Read this first, because the next job stops waiting when the cancel ends the run ahead of it.
    left = in_line and "job" not in kinds and bool((yield store.find("job", replace(chosen, limit=1, page=None))).rows)
    done = yield from _walk(_Tally(store, chosen, cancel, limit, progress, dry_run, schedules), kinds)
    if in_line and "job" in kinds and not done.more:
        rest = replace(chosen, state=None, limit=len(done.targets) + 1 if dry_run else 1, page=None)
        left = bool({row["id"] for row in (yield store.find("job", rest)).rows} - {*done.targets})
    return _warned(replace(done, left_in_line=left), with_jobs="job" in kinds)


def _warned(done: Cancelled, *, with_jobs: bool) -> Cancelled:
    if done.left_in_line:  # a command prints it, and a worker logs it once
        text = _NOT_WAITING if with_jobs else _LEFT_IN_LINE if done.targets else _ONLY_IN_LINE
        (user_warnings.outlet.get() or log.warning)(text)
    return done


def _check_choice(target: str | None, named: Sequence[str], *, members: bool) -> None:
    if target is not None and named:
        raise UsageError(f"a job cannot be combined with {', '.join(named)}: give either the job or filters")
    if target is None and members:
        raise UsageError("members cancels the members of one job: name that job, and leave out the filters")
    if target is None and not set(named) - {"limit", "schedules"}:
        raise UsageError(
            "nothing is selected to cancel: name a job or run, give a filter such as queue or handler, or select all"
        )


def _check_future_only(*, schedules: bool, of_runs: Sequence[str]) -> None:
    if of_runs:
        raise UsageError(f"future_only ends schedules, but {of_runs[0]} selects runs: leave one of them out")
    if not schedules:
        raise UsageError("future_only ends schedules, which filters leave out: name a schedule, or add schedules")


def _check_names(store: Store, which: Filter) -> Plan[None]:
    """Raises NotFound for an unknown queue or handler. Raises Refused if several apps have the handler and there is no queue."""
    if which.queue is not None:
        queues = sorted(each["name"] for each in (yield store.status()).queues)
        if which.queue not in queues:
            raise unknown("queue", which.queue, queues)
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


def _walk(tally: _Tally, kinds: Sequence[RowKind]) -> Plan[Cancelled]:
    """Cancels one batch after the other, until the end, the limit, or an exception of `progress`."""
    store, which, dependents, later = tally.store, tally.which, Dependents(), dict[str, None]()
    for kind in kinds:
        rest: Filter | None = which
        while rest is not None and not tally.more:
            page: Page = yield store.find(kind, rest)
            rows = [row for row in page.rows if _passes(row, which)]
            dependents.extend(new := (yield transaction(reads=True)(dependents_of)(store, [*map(_job_of, rows)])))
            awaited = new.awaited()
            later |= dict.fromkeys(job for job in map(_job_of, rows) if job in awaited)
            yield from tally.take([row for row in rows if _job_of(row) not in awaited], rest)
            tally.report()
            rest = None if page.after is None else replace(rest, after=page.after)
    jobs = dependents.ordered(later)
    for n in range(0, len(jobs), PORTION):
        if not tally.more:
            yield from tally.take_in_order(kinds, jobs[n : n + PORTION])
            tally.report()
    return replace(_total(tally.batches), more=tally.more)


@dataclass
class _Tally:
    """The cancels of one request so far. `more` is true once the limit has kept one from happening."""

    store: Store
    which: Filter
    cancel: Canceller
    limit: int | None
    progress: Callable[[Cancelled], object] | None
    dry_run: bool
    schedules: bool
    more: bool = False
    taken: set[str] = field(default_factory=set)
    children: set[str] = field(default_factory=set)
    results: list[Cancelled] = field(default_factory=list)
    batches: list[Cancelled] = field(default_factory=list)

    def take(self, rows: Sequence[Row], page: Filter) -> Plan[None]:
        """Cancels the rows of a page in any order."""
        yield from self._take_idle(rows, page)
        for row in rows:
            yield from self._take_one(row)

    def take_in_order(self, kinds: Sequence[RowKind], jobs: Sequence[str]) -> Plan[None]:
        """Cancels what matches of these jobs. After one that is not idle, the batches start small again."""
        rows, which, size = deque((yield from self._rows(kinds, jobs))), replace(self.which, page=None), PORTION
        while rows and not self.more:
            taken = yield from self._take_idle([*islice(rows, size)], which)
            while rows and not self._is_wanted(rows[0]):
                rows.popleft()
            if rows and taken < size:
                yield from self._take_one(row := rows.popleft())
                if "run" in kinds and "job_id" not in row and self._is_wanted(row):  # a scheduler may have claimed it
                    rows.extendleft((yield from self._rows(["run"], [row["id"]])))
            size = min(2 * taken + 1, PORTION)

    def _rows(self, kinds: Sequence[RowKind], jobs: Sequence[str]) -> Plan[list[Row]]:
        rows, ranks = [], {job: n for n, job in enumerate(jobs)}
        for kind in kinds:
            rows += yield transaction(reads=True)(self.store.rows)(kind, replace(self.which, jobs=jobs, page=None))
        return sorted((row for row in rows if _passes(row, self.which)), key=lambda row: ranks[_job_of(row)])

    def _is_wanted(self, row: Row) -> bool:
        job = _job_of(row)
        if job in self.taken or job in self.children or _name(target_of(row)) in self.taken:
            return False  # a job's cancel includes its runs
        if "job_id" in row or row["schedule"] is None:
            return not self.cancel.change.future_only
        return self.schedules

    def _take_idle(self, rows: Sequence[Row], which: Filter) -> Plan[int]:
        room = None if self.limit is None else self.limit - len(self.taken)
        targets = [target_of(row) for row in rows if self._is_wanted(row)][:room]
        if not (targets and self.cancel.joins_idle):
            return 0
        cancel = cancel_idle(self.store, targets, which, self.cancel.change)
        done: list[Target] = yield replace(cancel, dry=self.dry_run)
        runs, names = sum(tick is not None for _, tick in done), tuple(map(_name, done))
        self.taken.update(names)
        self.results += [Cancelled(runs < len(done), runs, 0, 0, names)] if done else []
        return len(done)

    def _take_one(self, row: Row) -> Plan[None]:
        if self.more or not self._is_wanted(row):
            return
        target, full = _name(target_of(row)), len(self.taken) == self.limit
        with suppress(NotFound):  # it has ended, and its history is gone
            cancel = _if_it_matches(self.store, row, self.which, self.cancel.one(target))
            done: Cancelled = yield replace(cancel, dry=self.dry_run or full)
            if done.nothing:
                self.results.append(done)
            elif full:
                self.more = True
            else:
                self.taken.add(target)
                self.children.update(done.children, done.members)
                self.results.append(replace(done, targets=(target,)))

    def report(self) -> None:
        results, self.results = self.results, []
        self.batches.append(_total(results))
        if self.progress is not None and results:
            self.progress(self.batches[-1])


def _job_of(row: Row) -> str:
    return str(row["job_id"] if "job_id" in row else row["id"])


def _name(target: Target) -> str:
    return "@".join(filter(None, target))


def _if_it_matches(store: Store, row: Row, which: Filter, cancel: Transaction[Cancelled]) -> Transaction[Cancelled]:
    """Wraps a cancel so that it checks the filter again, because the job may have changed since its page was read."""

    def queries() -> Queries[Cancelled]:
        job, tick = target_of(row)
        if tick is None:
            # A row that someone has damaged can still be cancelled.
            with suppress(ValueError, TypeError, RecursionError):
                yield from store.lock_job(job, None)
        if not (yield from store.rows("run" if tick else "job", replace(which, job=job, tick=tick, page=None))):
            return _total([])
        return (yield from cancel.queries())

    return cancel.with_queries(queries)


def _passes(row: Row, which: Filter) -> bool:
    """Applies the filters that a third-party store may ignore for live runs.

    Leaves out clean-ups unless the filter names them, or a cancel would select those that it has just caused.
    """
    if is_clean_up(row) and which.handler is None and which.job is None:
        return False
    if which.backfilled is not None and which.backfilled != bool(row.get("backfill")):
        return False
    return which.error is None or mentions(which.error, row.get("backfill"), row["errors"])


def is_clean_up(row: Row) -> bool:
    """Whether a job or live run is the `on_cancel` job of another."""
    policy = row["policy"]  # Django's connections return it as text
    return '"clean_up": true' in policy if isinstance(policy, str) else bool(stored_field(policy, "clean_up"))


def total_of(done: Mapping[str, Cancelled]) -> Cancelled:
    """Adds up the results of a job and its members, which `done` has by id."""
    total = _total([replace(each, targets=() if each.nothing else (job_id,)) for job_id, each in done.items()])
    return replace(total, targets=tuple(dict.fromkeys([*total.targets, *total.children])))


def _total(parts: Sequence[Cancelled]) -> Cancelled:
    return Cancelled(
        job=any(each.job for each in parts),
        runs=sum(each.runs for each in parts),
        asked=sum(each.asked for each in parts),
        running=sum(each.running for each in parts),
        targets=tuple(target for each in parts for target in each.targets),
        children=tuple(dict.fromkeys(child for each in parts for child in each.children)),
        members=tuple(dict.fromkeys(member for each in parts for member in each.members)),
        remaining=sum(each.remaining for each in parts),
    )
