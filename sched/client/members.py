"""Lists and cancels the members of a job. These are plans (`sched/client/plans.py`)."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from rota.sched.base.errors import NotFound
from rota.sched.base.ids import check_target
from rota.sched.client.lists import Listing, check_state
from rota.sched.client.show import named
from rota.sched.model.needs import MEMBER_STATES, OPEN, BatchMember
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs import waiters
from rota.sched.store.common.needs.graph import top_down
from rota.sched.store.common.needs.submit import keeping_needs
from rota.sched.store.transaction import Steps, transaction
from rota.sched.store.views import Filter

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from rota.sched.client.plans import Plan
    from rota.sched.model.access import Sender
    from rota.sched.model.edits import Cancelled
    from rota.sched.model.job import JobRef
    from rota.sched.store.protocol import Store
    from rota.sched.store.transaction import Transaction

TOGETHER = 100
"""The most members that one transaction cancels."""


class Members(Listing[BatchMember]):
    """The members of a job, page by page. Raises UsageError for an invalid argument."""

    def __init__(self, target: str | JobRef, state: str | None) -> None:
        super().__init__("job", Filter())
        self._job, self._state = named(target), state
        self._after: waiters.Place | None = None
        check_target(self._job)
        check_state(state, MEMBER_STATES)

    def next_page(self, store: Store) -> Plan[Sequence[BatchMember]]:
        results = self._state in {None, "succeeded"}
        page, self._after = yield waiters.members(keeping_needs(store), self._job, self._after, results=results)
        self.ended = self._after is None
        return [member for member in page if self._state in {None, member.state}]


def cancelling_members(
    store: Store, target: str, cancel: Callable[[str], Transaction[Cancelled]], sender: Sender | None, *, dry_run: bool
) -> Plan[list[Cancelled]]:
    """Cancels a job, its members that have not ended, and theirs. After an interruption, the same request continues with the rest.

    Each waiter comes before its members, whose end would start it if it has `regardless`. A member that is added after the cancel
    of its waiter is stored as cancelled. The second round finds those that were added just before.
    """
    target = yield _find(keeping_needs(store), target, sender)
    done: list[Cancelled] = yield replace(_cancel_all([target], cancel), dry=dry_run)
    seen = {target}
    for _ in range(2):
        pairs = yield from _below(store, target)
        alive = {member.job_id for _, member in pairs if member.state in {*OPEN, "dead"}} - seen
        ids = [each for each in top_down((waiter, member.job_id) for waiter, member in pairs) if each in alive]
        for n in range(0, len(ids), TOGETHER):
            done += yield replace(_cancel_all(ids[n : n + TOGETHER], cancel), dry=dry_run)
        seen |= alive
    return done


def dead_below(store: Store, target: str) -> Plan[list[str]]:
    """The dead members of a job, at all depths."""
    pairs = yield from _below(store, (yield _find(keeping_needs(store), target, None)))
    return list({member.job_id: None for _, member in pairs if member.state == "dead"})


def _below(store: Store, job: str) -> Plan[list[tuple[str, BatchMember]]]:
    """The members at all depths that have not succeeded, each with its waiter."""
    able, found, todo, seen = keeping_needs(store), [], [job], {job}
    while todo:
        waiter, after = todo.pop(), None
        while True:
            page, after = yield waiters.members(able, waiter, after, results=False)
            found += (left := [(waiter, each) for each in page if not each.succeeded])
            new = {each.job_id for _, each in left} - seen
            seen |= new
            todo += yield transaction(reads=True)(able.with_edges)(sorted(new))
            if after is None:
                break
    return found


@transaction(reads=True)
def _find(store: waiters.Waiting, target: str, sender: Sender | None) -> Steps[str]:
    return (yield from find_job(store, target, sender))


@transaction()
def _cancel_all(ids: Sequence[str], cancel: Callable[[str], Transaction[Any]]) -> Steps[list[Cancelled]]:
    done = []
    for job_id in ids:
        with suppress(NotFound):  # its history is gone, or the sender may not change it
            done.append(replace((yield from cancel(job_id).steps()), targets=(job_id,)))
    return [each if not each.nothing else replace(each, targets=()) for each in done]
