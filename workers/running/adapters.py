"""The interface through which the adapters for Celery and Django work with the run behind a `ctx`."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, TypeVar

from rota.workers.attempts import results
from rota.workers.attempts.handover import NOTHING
from rota.workers.attempts.judge_attempt import judge, success

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from rota.sched.store.transaction import Transaction
    from rota.workers.attempts.attempt import Attempt
    from rota.workers.commits.connection_pools import Pools

T = TypeVar("T")


class AdaptedRun:
    """An adapter's view of a running handler. The adapter may read `attempt`, and changes it only through these methods."""

    def __init__(self, ctx: Any) -> None:
        self.attempt: Attempt = ctx._attempt  # noqa: SLF001 - users must not see these on their `ctx`
        self._ctx = ctx
        self.pools: Pools = ctx._pools  # noqa: SLF001
        self.before_block: Callable[[], None] = ctx._read_notes  # noqa: SLF001

    def request(self, txn: Transaction[T]) -> T:
        """Runs a transaction of the store, separately from any transaction that the handler has open."""
        return self.pools.run(txn)

    def why_not_storable(self, value: Any) -> str | None:
        """The reason why `value` cannot be the run's result, or None if it can."""
        return results.stored(self.attempt.handler.returns, value)[1]

    def ends_run(self, error: BaseException) -> bool:
        """Whether no further attempt would follow if the handler raised `error` now."""
        return judge(self.attempt, None, error, 0.5).kind in {"dead", "cancelled", "completed"}

    def defer_completion(self, checkpoint: Callable[[], str]) -> None:
        """Makes the handler's transaction commit this checkpoint instead of completing the run.

        The adapter can then finish its own work before the run counts as succeeded.
        """
        self.attempt.provisional = checkpoint

    def join_blocks(self, submit: Callable[[], Callable[[], None]]) -> None:
        """Makes each sync block of the handler begin with a call of `submit`, and call its result after the commit."""
        self.attempt.joins_block = submit

    def reopen(self) -> None:
        """Marks the run as not completed, because the handler's transaction has committed only a checkpoint.

        The worker then still stores the run's outcome. Call this after `defer_completion`.
        """
        if self.attempt.completed:
            self.attempt.commit = "sent"

    @contextmanager
    def own_transaction(self) -> Iterator[None]:
        """Opens a transaction for the adapter's own jobs, even after the handler's. Call this after `defer_completion`.

        It commits a new checkpoint, but does not change whether the handler counts as having committed.
        """
        before, self.attempt.commit = self.attempt.commit, "none"
        try:
            with self._ctx.transaction():
                yield
        finally:
            self.attempt.commit = before

    def complete(self) -> None:
        """Stores the success of a run whose completion was deferred."""
        self.request(self.pools.store.settle([success(self.attempt)._replace(goes_on=True, waits=True)]))
        self.attempt.commit = "confirmed"

    def discard_pending(self) -> None:
        """Discards what the handler has recorded with `ctx.write` and `ctx.follow`."""
        self.attempt.pending = NOTHING
