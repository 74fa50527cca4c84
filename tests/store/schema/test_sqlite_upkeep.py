"""The SQL store through migrations, restarts and steps of its clock. Each test has an SQLite file of its own."""

import asyncio
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy as sa
from rota import cron
from rota.cli.local_broker_recovery import recover
from rota.cli.render.status import picture
from rota.sched.model.attempts import End
from rota.sched.store.conformance.sql import SqlTestbed, cluster  # noqa: F401 - a fixture
from rota.sched.store.sql.tables import VERSION

from tests.store.former_names import RESTORE_FORMER_NAMES
from tests.store.sql import execute

# ruff: noqa: F811 - tests take the imported fixture


@pytest.fixture
def testbed(tmp_path):
    with closing(SqlTestbed(f"sqlite:///{tmp_path}/jobs.db")) as testbed:
        yield testbed


def test_an_older_store_gets_the_new_tables(testbed):
    with closing(testbed.store.connection("test")) as connection:
        connection.run(execute(sa.text("drop table rota_expected")))
        connection.run(execute(sa.text("drop table rota_migration")))
        connection.run(execute(sa.text("update rota_store set version = 1")))
        for statement in RESTORE_FORMER_NAMES:
            connection.run(execute(sa.text(statement)))
        assert connection.run(testbed.store.checkup())[0].remedy == "run `rota migrate`"
        assert testbed.store.migrate() == str(VERSION)
        assert connection.run(testbed.store.checkup())[0].state == "ok"
        connection.run(execute(sa.text("select * from rota_expected")))


def test_the_status_shows_a_day_that_should_have_been_deleted(cluster):
    cluster.cancel(cluster.submit(cluster.job())[0].id)
    cluster.run_housekeeping(86_400.0)
    day = cluster.now().date().isoformat()
    cluster.testbed.pass_time(4 * 86_400.0)
    status = cluster.run(cluster.store.status())
    assert "history_late" in status.degraded
    assert f"late    {day} since " in "\n".join(line.plain for line in picture(status))


def test_a_new_process_publishes_the_retries_of_a_killed_one(cluster):
    """Without a broker, their messages are gone."""
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=60.0)]))

    async def restart():
        connection = cluster.store.async_connection("dev")
        await recover(cluster.store, connection, 15.0)
        await connection.close()

    asyncio.run(restart())
    (run,) = cluster.find("run")
    assert run["ready_at"] == run["retry_at"] is not None


def test_a_pause_of_the_store_does_not_count_as_silence(testbed, cluster):
    """A long transaction of a handler holds up heartbeats and sweeps alike."""
    worker, now = cluster.join("worker"), datetime.now(UTC)

    def dead_after(seconds):
        testbed.store.adjust = lambda _: now + timedelta(seconds=seconds)
        return list(cluster.run(testbed.store.sweep(15.0, (), 240.0)).dead_nodes)

    assert [dead_after(seconds) for seconds in (0, 4, 17, 22)] == [[], [], [], [worker]]


@pytest.mark.parametrize("sweeps", [0, 2])
def test_a_clock_that_was_ahead_only_between_two_rounds_is_noticed(testbed, cluster, sweeps):
    cluster.run_housekeeping()
    testbed.pass_time(3600)
    cluster.sweep()
    cluster.submit(cluster.job())
    testbed.pass_time(-3600)
    for _ in range(sweeps):
        cluster.sweep()
    cluster.run_housekeeping()
    assert len(cluster.claim(cluster.join())) == 1


def test_a_retry_is_corrected_although_it_lost_its_message_after_the_step(testbed, cluster):
    scheduler, _, dispatch, begun = cluster.started()
    testbed.pass_time(3600)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=10.0, error="{}")]))
    cluster.run_housekeeping()
    testbed.pass_time(-3600)
    assert cluster.run(cluster.store.redispatch([(begun.key, dispatch.dispatch)])) == 1
    cluster.run_housekeeping()
    testbed.pass_time(10)
    assert len(cluster.claim(scheduler)) == 1


@pytest.mark.parametrize("misfire", ["run_earliest", "run_latest"])
def test_each_tick_runs_once_after_the_clock_was_days_ahead(testbed, cluster, misfire):
    begin = datetime(2040, 1, 1, 12, tzinfo=UTC)

    def fire_after(days):
        testbed.store.adjust = lambda _: begin + timedelta(days=days)
        cluster.run_housekeeping()
        cluster.run(cluster.scheduling.fire(cluster.join(), 10))

    fire_after(0)
    cluster.submit(cluster.job(when=cron("0 3 * * *", misfire=misfire)))
    for days in (4, *range(6), 9, *range(5, 11)):
        fire_after(days)
    ticks = sorted(run["scheduled_for"][:10] for run in cluster.find("run"))
    assert ticks == [f"2040-01-{n:02}" for n in range(2, 12)]
