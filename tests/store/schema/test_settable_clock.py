"""Every statement uses the clock that tests set. Otherwise, the other tests with this clock would prove nothing."""

from __future__ import annotations

from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
from rota.sched.node.heartbeat import Heartbeat, join
from rota.sched.node.stats import Stats
from rota.sched.store import open_store
from rota.sched.store.conformance import Cluster
from rota.sched.timing.schedule import Once

from tests.clock import clock_of
from tests.store.conftest import PostgresTestbed

THEN = datetime(2031, 5, 5, tzinfo=UTC)


@pytest.fixture
def clock(store_url):
    yield from clock_of(store_url, THEN)


def test_all_stored_times_come_from_the_test_clock(clock):
    with closing(PostgresTestbed(clock.url)) as testbed, closing(Cluster(testbed)) as cluster:
        scheduler, worker, dispatch, begun = cluster.started()
        cluster.run(cluster.store.beat(worker, {}))
        cluster.submit(cluster.job(when=Once(after=60)))
        assert cluster.claim(scheduler) == []
        clock.step(timedelta(seconds=61))
        (late,) = cluster.claim(scheduler)
        assert late.scheduled_for == "2031-05-05T00:01:00.000000Z"
        cluster.cancel(late.job_id)
        assert cluster.shown(late.job_id).history[0]["ended_at"] == "2031-05-05T00:01:01.000000Z"
        cluster.run_housekeeping()
        found = 0
        times = """select table_name, column_name from information_schema.columns
          where table_schema = 'rota' and data_type = 'timestamp with time zone'"""
        for table, column in clock.sql(times):
            for (value,) in clock.sql(f"select {column} from rota.{table} where isfinite({column})"):
                assert (
                    value == datetime.fromtimestamp(0, UTC)
                    or value.year == 9999
                    or abs(value - THEN) < timedelta(days=8)
                ), (table, column)
                found += 1
        assert found > 20
        assert dispatch.job_id == begun.key.job_id


async def test_a_node_logs_a_jump_of_the_stores_clock(clock, caplog):
    clock.run()
    store = open_store(clock.url)
    connection = store.async_connection("test")
    node, lease = await join(store, connection, "worker", 60)
    await connection.close()
    heart = Heartbeat(store, node, lease, Stats(), beat=1, figures=lambda: ({}, None))
    with closing(heart._connection):
        assert heart.beat()
        clock.step(timedelta(hours=1))
        assert heart.beat()
        assert heart.beat()
    (warning,) = caplog.messages
    assert warning.startswith("the clock of the store jumped by +1h")


def test_the_status_counts_runs_that_began_after_the_clock_was_set_back(clock):
    """Without `duty_row.low <=` in TAKE_DUTY (sched/store/postgres/upkeep/sweep_dead_nodes.py) it misses them until the
    clock has caught up.
    """
    with closing(PostgresTestbed(clock.url)) as testbed, closing(Cluster(testbed)) as cluster:
        scheduler, worker = cluster.join(), cluster.join("worker")
        for running in (1, 2):
            clock.step(timedelta(days=-1))
            cluster.submit()
            cluster.begin(worker, *cluster.claim(scheduler))
            cluster.sweep()
            assert cluster.run(cluster.store.status()).runs["running"] == running


def test_the_test_clock_can_run(clock):
    clock.run()
    first = clock.now
    assert abs(first - THEN) < timedelta(seconds=60)
    clock.set(THEN + timedelta(days=7))
    assert timedelta(0) <= clock.now - THEN - timedelta(days=7) < timedelta(seconds=60)
    clock.step(timedelta(days=-1))
    assert clock.now < THEN + timedelta(days=6, minutes=1)
