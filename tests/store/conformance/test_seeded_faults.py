"""The conformance suite finds faults of a store, and the name of the failing test says which one it is."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

import pytest
import sqlalchemy as sa
from rota.sched.store import conformance
from rota.sched.store.conformance import Cluster
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.store import SqlStore
from rota.sched.store.transaction import Query, transaction


class NoFence(SqlStore):
    """Accepts the end of any attempt."""

    @transaction()
    def settle(self, ends):
        runs = yield from self.runs_of({end.key for end in ends})
        fenced = [end._replace(fence=runs[end.key].fence) for end in ends if end.key in runs]
        return (yield from super().settle(fenced).queries())


class NoUniqueTick(SqlStore):
    """Claims a job, but leaves it due at another tick."""

    @transaction()
    def claim(self, node, closed, limit):
        jobs = [dict(row._mapping) for row in (yield Query(sa.select(t.job)))]
        claimed = yield from super().claim(node, closed, limit).queries()
        if claimed.dispatches:
            now = yield from self.now()
            yield Query(sa.insert(t.job), [{**job, "scheduled_for": now} for job in jobs])
        return claimed


class LostCommit(SqlStore):
    """Reports an end as stored, but rolls it back."""

    def settle(self, ends):
        return replace(super().settle(ends), dry=True)


class HostClock(SqlStore):
    """Takes the times of new jobs from the host."""

    def submit(self, jobs, **options):
        txn = super().submit(jobs, **options)

        def queries():
            adjust, self.adjust = self.adjust, lambda now: now
            try:
                return (yield from txn.queries())
            finally:
                self.adjust = adjust

        return replace(txn, queries=queries)


class DeadNodesWork(SqlStore):
    """Does not check whether the caller is live."""

    def check_live(self, node):
        yield from ()


class Revived(SqlStore):
    """A heartbeat makes a dead node live again."""

    @transaction()
    def beat(self, node, stats, watermark=None):
        return (yield from super().beat(node, stats, watermark).queries()) or (yield from self.now())


class RepeatedNumbers(SqlStore):
    """Issues the same dispatch numbers again."""

    def numbers(self, count):
        yield from super().numbers(count)
        return list(range(1, count + 1))


class NoWatermark(SqlStore):
    """Forgets which messages the broker has confirmed."""

    def beat(self, node, stats, watermark=None):
        return super().beat(node, stats, None)


FAULTS = {
    NoFence: "test_a_finish_under_another_fence_writes_nothing",
    NoUniqueTick: "test_a_due_job_is_claimed_once",
    LostCommit: "test_a_finished_run_has_one_row_in_history",
    HostClock: "test_times_come_from_the_stores_clock_not_from_the_hosts",
    DeadNodesWork: "test_a_dead_worker_cannot_begin_runs",
    Revived: "test_a_heartbeat_does_not_revive_a_dead_node",
    RepeatedNumbers: "test_dispatch_numbers_rise_from_claim_to_claim",
    NoWatermark: "test_only_unconfirmed_runs_of_a_dead_scheduler_are_adopted",
}


@pytest.mark.tier("long")
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
def test_a_store_with_a_fault_fails_the_test_that_names_it(fault, tmp_path):
    test = getattr(conformance, FAULTS[fault])
    for kind in (SqlStore, fault):
        with (
            closing(SqlTestbed(f"sqlite:///{tmp_path}/{kind.__name__}.db", kind)) as testbed,
            closing(Cluster(testbed)) as cluster,
        ):
            if kind is SqlStore:
                test(cluster)
            else:
                with pytest.raises((AssertionError, pytest.fail.Exception, ValueError)):
                    test(cluster)
