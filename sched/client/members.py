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

    It also visits the members of a member that is already cancelled.
    """
    able, done = keeping_needs(store), list[Any]()
    target = yield _find(able, target, sender)
    done += yield replace(_cancel_all([target], cancel), dry=dry_run)
    todo, seen = [target], {target}
    while todo:
        job, after = todo.pop(), None
        while True:
            page, after = yield waiters.members(able, job, after, results=False)
            new = [each for each in page if each.job_id not in seen and each.state in {*OPEN, "cancelled"}]
            seen.update(each.job_id for each in new)
            ids = [each.job_id for each in new if each.state in OPEN]
            for n in range(0, len(ids), TOGETHER):
                done += yield replace(_cancel_all(ids[n : n + TOGETHER], cancel), dry=dry_run)
            todo += yield transaction(reads=True)(able.with_edges)([each.job_id for each in new])
            if after is None:
                break
    return done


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
