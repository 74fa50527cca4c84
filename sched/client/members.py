"""Lists, cancels and pauses the members of a job, as plans (`plans.py`).

A member can have members, too. The children that a job has called with `ctx.call` count as its members.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain, repeat
from typing import NamedTuple

from rota.sched.base.arguments import check_flags
from rota.sched.base.durations import seconds_between
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import check_target, split_run
from rota.sched.client.cancel_order import Dependents, dependents_of
from rota.sched.client.lists import Listing, check_state
from rota.sched.client.plans import Plan, named
from rota.sched.model.dead import PORTION
from rota.sched.model.edits import Cancel, Cancelled, Pause, PauseResult, Resume
from rota.sched.model.limits import EnforceLimits
from rota.sched.model.limits.held_runs import AHEAD_SECONDS
from rota.sched.model.needs import MEMBER_STATES, OPEN, BatchMember, paused_for
from rota.sched.store.common.changes.cancel_many import cancel_idle_jobs
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs import waiters
from rota.sched.store.common.needs.graph import ANY_NUMBER, parts_of
from rota.sched.store.transaction import Queries, Transaction, transaction
from rota.sched.store.views import Filter
lazy from rota.sched.model.access import Sender
lazy from rota.sched.model.job import JobRef
lazy from rota.sched.store.protocol import Store

type _Apply = Callable[[str, Pause | Resume], Transaction[PauseResult]]

TOGETHER = 100
"""The most members that one transaction changes."""


class Members(Listing[BatchMember]):
    """The members of a job, page by page. Raises UsageError for an invalid argument."""

    def __init__(self, target: str | JobRef, state: str | None, *, deep: bool = False) -> None:
        super().__init__("job", Filter())
        self._todo, self._state, self._deep = [named(target)], state, deep
        self._after: waiters.EdgeKey | None = None
        self._seen: set[str] = set()
        self._found = False
        check_target(self._todo[0])
        check_state(state, MEMBER_STATES)
        check_flags(deep=deep)

    def next_page(self, store: Store) -> Plan[Sequence[BatchMember]]:
        results = self._state in {None, "succeeded"}
        if not self._found:
            job = yield _find(store, self._todo[0], None)
            self._todo, self._found = (yield _waiters_below(store, job, deep=self._deep))[::-1], True
        # Start at an explicit position in the waiter's list of members, so that the store does not look up the waiter
        # itself. A nested waiter's history may already be deleted while that list still exists.
        after = self._after or (self._todo[-1], *waiters.START[1:])
        page, self._after = yield waiters.members(store, self._todo[-1], after, results=results)
        if self._after is None:
            self._todo.pop()
        self.ended = not self._todo
        if self._deep:
            page = [member for member in page if member.job_id not in self._seen]
            self._seen.update(member.job_id for member in page)
        return [member for member in page if self._state in {None, member.state}]


@transaction(reads=True)
def _waiters_below(store: Store, job: str, *, deep: bool) -> Queries[list[str]]:
    """The job and its calls. With `deep`, also the waiters and the calls below these."""
    found, level = dict[str, None](), [job]
    while level:
        jobs = [*level]
        for each in level:
            for waiter in waiters.Tally(store, each, (yield from store.branches(each)) if deep else ()).waiters():
                if deep and waiter not in found:
                    jobs += (
                        one for _, ids in (yield from store.member_states(waiter, 2**31 - 1)).values() for one in ids
                    )
                found[waiter] = None
        level = [call.id for call in (yield from store.calls_of(jobs)) if call.id not in found]
    return [*found]


class Canceller(NamedTuple):
    """Makes the transactions of a cancel. `borrowed`: they run in the caller's transaction."""

    store: Store
    change: Cancel
    borrowed: bool = False

    def one(self, target: str) -> Transaction[Cancelled]:
        change = self.store.borrowed_change if self.borrowed else self.store.change
        cancel: Transaction[Cancelled] = change(target, self.change)
        return cancel

    @property
    def joins_idle(self) -> bool:
        """Whether idle jobs can end together. Only `one` checks a sender's rights, and locks no gap in MariaDB and MySQL."""
        return not (self.change.sender or (self.borrowed and self.store.dialect in {"mysql", "mariadb"}))

    @transaction()
    def many(self, ids: Sequence[str]) -> Queries[dict[str, Cancelled]]:
        done = (yield from cancel_idle_jobs(self.store, ids, self.change)) if self.joins_idle else {}
        return done | (yield from _change_all(self.one, ids[len(done) :]).queries())


def cancelling_members(cancel: Canceller, target: str, *, dry_run: bool) -> Plan[dict[str, Cancelled]]:
    """Cancels a job, and its unfinished members at all depths. Returns the results by id.

    After an interruption, repeating the request does the rest.
    """
    cancel = cancel._replace(change=replace(cancel.change, own_members=False))
    target, waits = (yield _find(cancel.store, target, cancel.change.sender)), not (dry_run or cancel.borrowed)
    done: dict[str, Cancelled] = yield replace(_change_all(cancel.one, [target]), dry=dry_run)
    done |= yield from _changing_below(cancel.store, target, {*OPEN, "dead"}, cancel.many, dry_run=dry_run, waits=waits)
    return done


def cancelling_families(store: Store, targets: Sequence[str], change: Cancel) -> Plan[dict[str, dict[str, Cancelled]]]:
    """Cancels several jobs and their members in one order. Returns the results of `cancelling_members` by target.

    A job counts for the first target that includes it. The result omits the targets that name no job.
    """
    families, pairs, cancel = dict[str, set[str]](), [], Canceller(store, replace(change, own_members=False))
    for target in targets:
        with suppress(Refused):
            job = yield _find(store, target, None)
            pairs += (below := (yield from _below(store, job)))
            families[target] = {job, *(member.job_id for _, member in below if member.state in {*OPEN, "dead"})}
    done, results = (yield from _in_order(store, pairs, set[str]().union(*families.values()), cancel.many)), {}
    for target, family in families.items():
        results[target] = yield from cancelling_members(cancel, target, dry_run=False)  # added meanwhile
        results[target] |= {job: done.pop(job) for job in family if job in done}
    return results


def pausing(store: Store, target: str, change: Pause | Resume, *, borrowed: bool = False) -> Plan[PauseResult]:
    """Pauses or resumes a job with its parts (`parts_of`), or on request with all its members.

    A batch that was paused with all its members is always resumed with them. In a caller's transaction (`borrowed`),
    this waits for nothing.
    """
    check_flags(members=change.members)
    ended, pauses = None, isinstance(change, Pause)
    apply, waits = store.borrowed_change if borrowed else store.change, pauses and not borrowed
    try:
        done: PauseResult = yield apply(target, change)
    except NotFound as error:
        if pauses and not change.members:
            raise
        # The job has ended, for example by a cancel, but its members may still be live.
        ended, done = error, PauseResult((yield _find(store, target, change.sender)), False, False)
    everyone = change.members or done.members is not None
    one = (
        partial(_pause_member, store, apply, change)
        if everyone
        else partial(_pause_part, store, apply, done.id, change)
    )
    states, below = {*OPEN} if pauses else {*OPEN} - {"scheduled"}, {}
    if everyone or (yield _with_members(store, [done.id])):
        each, only_parts = partial(_change_all, one), pauses and not everyone
        below = yield from _changing_below(store, done.id, states, each, waits=waits, only_parts=only_parts)
    changed = sum(member.changed for member in below.values())
    if ended and not (below if everyone else changed):
        raise ended
    if waits and (everyone or changed):
        yield from outlasting_begun(store, Filter())
    elif waits and done.changed:
        yield from outlasting_begun(store, Filter(job=done.id), done.at)
    return replace(done, paused=pauses, members=changed) if everyone or changed else done


def pausing_queue(store: Store, queue: str, change: Pause | Resume, connection: object | None) -> Plan[PauseResult]:
    done: PauseResult = (
        yield store.change(queue, change) if connection is None else (connection, store.borrowed_change(queue, change))
    )
    if connection is None and isinstance(change, Pause):
        yield store.limits(EnforceLimits())  # for the runs that were locked
        yield from outlasting_begun(store, Filter(queue=queue))
    return done


def outlasting_begun(store: Store, which: Filter, paused_at: str | None = None) -> Plan[None]:
    """After a pause, waits until workers have started or handed back the runs that they had begun ahead of a free thread."""
    runs = (yield store.find("run", replace(which, state="running", limit=None if paused_at else 1))).rows
    ages = [seconds_between(run["begun_at"], paused_at) if paused_at else 0.0 for run in runs]
    if (left := AHEAD_SECONDS - min(ages, default=AHEAD_SECONDS)) > 0:
        yield min(left, AHEAD_SECONDS)


@transaction()
def _pause_member(store: Store, apply: _Apply, change: Pause | Resume, job_id: str) -> Queries[PauseResult]:
    """Pauses or resumes one member.

    An AMQP user may always undo its own pause, even without rights on the member. Pausing a waiter also pauses the
    members that are added later, and the user may have no rights on those.
    """
    if change.sender and isinstance(change, Resume):
        found = yield from store.lock_pause(job_id, queue=False)
        if found and found[1].by == change.by:
            change = replace(change, sender=None)
    done: PauseResult = yield from apply(job_id, change).queries()
    return done


@transaction()
def _pause_part(store: Store, apply: _Apply, owner: str, change: Pause | Resume, job_id: str) -> Queries[PauseResult]:
    """Pauses a part in the name of the job `owner`, or ends such a pause. A resume leaves the pauses of others alone."""
    if isinstance(change, Resume):
        found = yield from store.lock_pause(job_id, queue=False)
        runs = [] if found else (yield from store.rows("run", Filter(job=job_id, limit=1)))
        if paused_for(owner) not in {found and found[1].by, *(run.get("paused_by") for run in runs)}:
            return PauseResult(job_id, paused=True, changed=False)
    done: PauseResult = yield from apply(job_id, type(change)(paused_for(owner), change.reason)).queries()
    return done


def _changing_below[T](  # noqa: PLR0913 - keywords
    store: Store,
    target: str,
    states: set[str],
    change: Callable[[Sequence[str]], Transaction[dict[str, T]]],
    *,
    waits: bool,
    only_parts: bool = False,
    dry_run: bool = False,
) -> Plan[dict[str, T]]:
    """Changes the members in these states at all depths, after the job itself has changed. Returns the results by id.

    Each waiter is changed before its members: a waiter with the option `regardless` would start once they are
    cancelled. The first job of an order key comes last (`cancel_order.py`).
    A member that is added after its waiter was changed is stored as cancelled or paused. Further rounds find the members
    that were added just before.

    waits: before each further round, wait for the open transactions of running members, because they may add members or
        children. Do not set it in a caller's transaction, whose locks would then block later completions.
    only_parts: change only the members and children that exist only for the job.
    """
    done, seen, running = dict[str, T](), {target}, {target}
    for first in chain([True], repeat(False)):
        for job_id in running if waits else ():
            yield transaction()(store.await_end)(job_id)
        pairs = yield from _below(store, target)
        chosen = {member.job_id for _, member in pairs if member.state in states} - seen
        if chosen and only_parts:
            chosen &= {*(yield transaction(reads=True)(parts_of)(store, target, ANY_NUMBER))}
        if not (chosen or first):
            break
        done |= yield from _in_order(store, pairs, chosen, change, dry_run=dry_run)
        seen |= chosen
        running = {member.job_id for _, member in pairs if member.state in {"running", "waiting"}} & chosen
    return done


def _in_order[T](
    store: Store,
    pairs: Sequence[tuple[str, BatchMember]],
    chosen: Collection[str],
    change: Callable[[Sequence[str]], Transaction[dict[str, T]]],
    *,
    dry_run: bool = False,
) -> Plan[dict[str, T]]:
    dependents, jobs = Dependents([(waiter, member.job_id) for waiter, member in pairs]), sorted(chosen)
    for n in range(0, len(jobs), PORTION):
        dependents.extend((yield transaction(reads=True)(dependents_of)(store, jobs[n : n + PORTION])))
    done, ids = dict[str, T](), dependents.ordered(chosen)
    for n in range(0, len(ids), TOGETHER):
        done |= yield replace(change(ids[n : n + TOGETHER]), dry=dry_run)
    return done


def forbidden_below(store: Store, target: str, sender: Sender | None, without: Collection[str]) -> Plan[int]:
    """Counts the unfinished members at all depths that an AMQP user may not change."""

    @transaction(reads=True)
    def count(jobs: Sequence[str]) -> Queries[int]:
        found = 0
        for job in jobs:
            found += not (yield from store.permitted(sender, job))
        return found

    pairs = yield from _below(store, (yield _find(store, target, sender)))
    jobs, total = sorted({member.job_id for _, member in pairs if member.state in OPEN} - {*without}), 0
    for n in range(0, len(jobs), TOGETHER):
        total += yield count(jobs[n : n + TOGETHER])
    return total


def dead_below(store: Store, target: str) -> Plan[list[str]]:
    """Returns the dead members of a job, at all depths.

    Omits a member that has no dead run itself, and counts as dead only because it waits for dead jobs.
    """
    pairs = yield from _below(store, (yield _find(store, target, None)))
    waiting = {waiter for waiter, member in pairs if member.state == "dead" or member.state in OPEN}
    dead = list({member.job_id: None for _, member in pairs if member.state == "dead"})
    for job in waiting.intersection(dead):
        if not (yield store.find("dead", Filter(job=job, limit=1))).rows:
            dead.remove(job)
    return dead


def dead_children_of(store: Store, parents: Sequence[str]) -> Plan[set[str]]:
    """The dead children of these jobs, at all depths."""
    found = set[str]()
    for job in {owner for waiter, owner in (yield _with_members(store, parents)) if waiter != owner}:
        found.update((yield from dead_below(store, job)))
    return found


def _below(store: Store, job: str) -> Plan[list[tuple[str, BatchMember]]]:
    """The members at all depths that have not succeeded, each with its waiter."""
    found, seen = [], {job}
    todo = yield _with_members(store, [job])
    while todo:
        waiter, owner = todo.pop()
        after: waiters.EdgeKey | None = (waiter, *waiters.START[1:])
        while after is not None:
            page, after = yield waiters.members(store, waiter, after, results=False)
            found += (left := [(owner, each) for each in page if not each.succeeded])
            new = {each.job_id for _, each in left} - seen
            seen |= new
            todo += yield _with_members(store, sorted(new))
    return found


@transaction(reads=True)
def _with_members(store: Store, jobs: Sequence[str]) -> Queries[list[tuple[str, str]]]:
    """Those of these jobs that have members, and their calls. Each comes with the id of its job."""
    calls = [(call.id, call.run.job_id) for call in (yield from store.calls_of(jobs))]
    return [*((each, each) for each in (yield from store.with_edges(jobs))), *calls]


@transaction(reads=True)
def _find(store: Store, target: str, sender: Sender | None) -> Queries[str]:
    try:
        return (yield from find_job(store, target, sender))
    except NotFound:
        with suppress(UsageError):  # no valid time follows the @
            if split_run(target)[1]:
                raise NotFound(f"{target}: members and --members take a job and not a run: leave out @TIME") from None
        raise


@transaction()
def _change_all[T](change: Callable[[str], Transaction[T]], ids: Sequence[str]) -> Queries[dict[str, T]]:
    done = {}
    for job_id in ids:
        with suppress(NotFound):  # it is too late for this change, or the sender may not make it
            done[job_id] = yield from change(job_id).queries()
    return done
