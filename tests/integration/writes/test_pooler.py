"""Behind PgBouncer, open transactions cost no worker its lease, and a worker without a connection is no evidence against its runs."""

from pathlib import Path

import psycopg
import pytest
from rota import Client

from tests.integration.conftest import fleet_on
from tests.integration.writes.transactions_app import at_gate, in_process, in_task, in_thread, quick
from tests.waiting import BOUND

AT_GATE = "select count(*) from pg_stat_activity where wait_event = 'advisory' and datname = current_database()"
POOL = 3


@pytest.fixture
def pooler(store_url, make_pgbouncer):
    return make_pgbouncer(store=store_url, pool=POOL)


@pytest.fixture
def fleet(store_url, broker_url, pooler, tmp_path):
    """A scheduler with connections of its own. Workers that start later go through the pooler."""
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.start("scheduler")
        fleet.env |= {
            "ROTA_STORE": pooler.url,
            "ROTA_APP": "tests.integration.writes.transactions_app:app",
            "PYTHONPATH": str(Path(__file__).parents[3]),
        }
        yield fleet


@pytest.mark.tier("long")
def test_the_transactions_of_all_workers_leave_a_server_connection_free(fleet):
    for _ in range(2):
        fleet.start("worker")
    fleet.until_working()
    fleet.db.execute("select pg_advisory_lock(1)")
    with Client.open(fleet.store) as client:
        long = client.submit_many([handler.call() for handler in (in_thread, in_task, in_process) * 3])
        fleet.until(
            "all runs to begin", lambda: fleet.value("select count(*) from rota.run where state = 'running'") == 9
        )
        fleet.until("transactions to be open", lambda: fleet.value(AT_GATE) >= POOL - 1)
        since = fleet.value("select clock_timestamp() + interval '2 s'")
        beating = "select count(*) from rota.member where kind = 'worker' and beat_at > %s"
        fleet.until("heartbeats of both workers", lambda: fleet.value(beating, since) == 2)
        client.wait(client.submit(quick.call()), timeout=BOUND)
        assert fleet.value(AT_GATE) == POOL - 1
        fleet.db.execute("select pg_advisory_unlock(1)")
        for job in long:
            client.wait(job, timeout=BOUND)
    assert fleet.value("select max(attempt + losses) from rota.history") == 1


@pytest.mark.tier("long")
@pytest.mark.parametrize("losses", [0, 2])
def test_a_worker_that_lacked_a_connection_takes_back_the_loss_of_its_runs(fleet, pooler, tmp_path, losses):
    """After two real losses, the sweep has declared the run poison."""
    fleet.env |= {"ROTA_LEASE": "5", "ROTA_BEAT": "0.5"}
    worker = fleet.start("worker")
    fleet.until_working()
    with Client.open(fleet.store) as client:
        job = client.submit(at_gate.call(str(tmp_path / "gate")))
        fleet.until("the run to begin", lambda: fleet.running_on(worker))
        fence = fleet.value("update rota.run set losses = %s returning fence", losses)
        others = [psycopg.connect(pooler.url) for _ in range(POOL)]
        for each in others:
            each.execute("select 1")
        expired = "select clock_timestamp() - beat_at > interval '5 s' from rota.member where kind = 'worker'"
        fleet.until("the lease to expire", lambda: fleet.value(expired))
        fleet.until_dead(worker)
        lost = "select (select count(*) from rota.run where losses > %s) + (select count(*) from rota.dead)"
        fleet.until("the loss to count", lambda: fleet.value(lost, losses))
        for each in others:
            each.close()
        fleet.until("another attempt", lambda: fleet.value("select fence > %s from rota.run", fence))
        (tmp_path / "gate").touch()
        client.wait(job, timeout=BOUND)
    assert fleet.value("select losses from rota.history") == 0


def test_a_pooler_that_lends_whole_sessions_needs_none_to_spare(fleet, make_pgbouncer):
    """The worker has three connections of its own, so one is left for its handlers."""
    fleet.env |= {"ROTA_STORE": make_pgbouncer(store=fleet.store, pool=4, mode="session").url, "ROTA_CONCURRENCY": "1"}
    fleet.start("worker")
    fleet.until_working()
    with Client.open(fleet.store) as client:
        for _ in range(3):  # one by one, because a slow worker hands back the runs that it has begun ahead, with a note
            client.wait(client.submit(in_thread.call()), timeout=BOUND)
    assert fleet.value("select count(*) from rota.history where errors is null") == 3
