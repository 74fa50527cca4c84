"""`ctx.write` and committed checkpoints in real workers."""

from pathlib import Path

import psycopg
import pytest
from rota import Client, RunFailed

from tests.integration.conftest import fleet_on
from tests.integration.writes.writes_app import add, in_process, in_task, in_thread, load, quick
from tests.waiting import BOUND

WAITING = (
    "select count(*) from pg_stat_activity where application_name = 'rota writes' and datname = current_database()"
)


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.db.execute("create table written (kind text, n integer)")
        fleet.start("scheduler")
        fleet.env |= {
            "ROTA_APP": "tests.integration.writes.writes_app:app",
            "PYTHONPATH": str(Path(__file__).parents[3]),
        }
        yield fleet


@pytest.mark.parametrize("pooled", [pytest.param(False, marks=pytest.mark.tier("core")), True])
def test_each_kind_of_handler_commits_its_writes_and_its_follower_or_nothing(fleet, make_pgbouncer, pooled):
    if pooled:
        fleet.env["ROTA_STORE"] = make_pgbouncer(store=fleet.store).url
    fleet.start("worker")
    fleet.until_working()
    handlers = (in_thread, in_task, in_process)
    with Client.open(fleet.store) as client:
        jobs = client.submit_many([handler.call(n) for handler in handlers for n in (0, 1)])
        for job in jobs[::2]:
            with pytest.raises(RunFailed, match="division by zero"):
                client.wait(job, timeout=BOUND)
        assert [client.wait(job, timeout=BOUND) for job in jobs[1::2]] == [1, 1, 1]
    fleet.until(
        "the followers", lambda: fleet.value("select not exists (table rota.job) and not exists (table rota.run)")
    )
    kinds = sorted(f"{prefix}{handler.name}" for handler in handlers for prefix in ("", "after "))
    assert sorted(fleet.value("select array_agg(kind) from written")) == kinds


def test_a_write_that_waits_for_a_lock_holds_up_no_other_run_and_no_drain(fleet):
    fleet.env["ROTA_DRAIN_TIMEOUT"] = "4"
    fleet.db.execute("insert into written values ('counter', 0)")
    first = fleet.start("worker")
    fleet.until_working()
    with Client.open(fleet.store) as client:
        with psycopg.connect(fleet.store) as user:
            user.execute("select from written for update")
            job = client.submit(add.call())
            fleet.until("the write", lambda: fleet.value(WAITING))
            for other in client.submit_many([quick.call(), in_thread.call(1)]):
                client.wait(other, timeout=BOUND)
            first.terminate()
            assert first.wait(BOUND) == 0
        fleet.start("worker")
        client.wait(job, timeout=BOUND)
    assert fleet.value("select n from written where kind = 'counter'") == 1
    assert fleet.value("select attempt from rota.history where handler = 'add'") == 1


@pytest.mark.tier("long")
def test_an_import_writes_each_row_once_through_kills_and_redrives(fleet):
    fleet.start("worker")
    fleet.until_working()
    with Client.open(fleet.store) as client:
        job = client.submit(load.call())
        for rows in (40, 80):
            with pytest.raises(RunFailed, match="ProcessDied"):
                client.wait(job, timeout=BOUND)
            assert fleet.value("select count(*) from written") == rows
            client.redrive(job=job.id)
        client.wait(job, timeout=BOUND)
    assert fleet.value("select array_agg(n order by n) from written") == list(range(100))
