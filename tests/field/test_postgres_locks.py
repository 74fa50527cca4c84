"""Locks in Postgres: lock order, deadlocks, and writes that come too late. The test of PGL-04 is in test_several_schedulers.py."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import End

from tests.conftest import BOUND
from tests.field.conftest import at_once
from tests.waiting import until

DEADLOCKS = "select deadlocks from pg_stat_database where datname = current_database()"
ALIVE = "select count(*) from pg_stat_activity where application_name = 'rota field' and datname = current_database()"


def test_pgl_01_writers_of_the_same_rows_lock_them_in_one_order(cluster):
    """Four workers begin and release the same 300 runs, each in a different order.

    Without `FREE` in BEGIN, or `sorted` in `_settle` (sched/store/postgres/runs/begin_and_end.py), they deadlock.
    """
    scheduler = cluster.join()
    cluster.submit(*(cluster.job() for _ in range(300)))
    refs = [(RunKey(d.job_id, d.scheduled_for), d.dispatch) for d in cluster.claim(scheduler)]
    workers = [cluster.join("worker") for _ in range(4)]

    def work(connection, n):
        dice = random.Random(n)
        for _ in range(10):
            mine = dice.sample(refs, 200)
            begun = connection.run(cluster.store.begin(workers[n], mine)).begun
            back = [End(b.key, b.fence, "release", waits=True) for b in begun]
            dice.shuffle(back)
            connection.run(cluster.store.settle(back))
            connection.run(cluster.store.settle([End(key, 1, "release") for key, _ in mine]))

    at_once(cluster, 4, work)
    until(lambda: cluster.sql(ALIVE) == [(0,)])  # the statistics of a session are visible when it ends
    assert cluster.sql(DEADLOCKS) == [(0,)]
    assert cluster.sql("select state, count(*) from rota.run group by state") == [("waiting", 300)]


@pytest.mark.tier("long")
def test_pgl_01_a_transaction_that_deadlocks_with_another_application_is_retried(cluster, store_url):
    """Without the retry (`_can_retry` in sched/store/postgres/connections/connection.py), storing the ends of both runs fails."""
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(), cluster.job())
    begun = sorted(cluster.begin(worker, *cluster.claim(scheduler)), key=lambda b: b.key)
    lock = "select from rota.run where job_id = %s for update"
    waits = "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and datname = current_database()"
    ends = cluster.store.settle([End(b.key, b.fence, "succeeded", waits=True) for b in begun])
    with (
        ThreadPoolExecutor(1) as pool,
        closing(cluster.store.connection("field")) as connection,
        psycopg.connect(store_url, options="-c deadlock_timeout=1min") as stranger,
    ):
        # After this time, a session that waits checks once for a deadlock. The deadlock must exist by then.
        connection.driver_connection().execute("set deadlock_timeout = '10s'")
        stranger.execute(lock, [begun[1].key.job_id])
        written = pool.submit(connection.run, ends)
        until(lambda: cluster.sql(waits) != [(0,)])
        # Our session has waited longer, so the server aborts its transaction.
        stranger.execute(lock, [begun[0].key.job_id])
        stranger.commit()
        assert written.result(BOUND) == {}


def test_pgl_03_a_confirm_that_comes_after_the_end_of_a_run_undoes_nothing(cluster):
    """Before their messages are confirmed, one run has ended and another one is running. Then their scheduler is lost.

    Without `r.state = 'running'` in LOST (sched/store/postgres/upkeep/sweep_dead_nodes.py), the running one is dispatched again.
    """
    old, other, worker = cluster.join(), cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(), cluster.job())
    dispatches = cluster.claim(old)
    done, running = cluster.begin(worker, *dispatches)
    cluster.run(cluster.store.settle([End(done.key, done.fence, "succeeded")]))
    assert cluster.lose(other, old).adopted == 0
    assert cluster.claim(other) == []
    assert cluster.run(cluster.store.beat(old, {}, dispatches[-1].dispatch)) is None
    assert cluster.outcomes(done.key.job_id) == ["succeeded"]
    assert cluster.standing(running.key).fence == running.fence
