"""The SQL store through migrations, restarts and steps of its clock. Each test has an SQLite file of its own."""

import asyncio
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy as sa
from rota import cron
from rota.cli.one_process import recover
from rota.cli.render.status import picture
from rota.sched.model.attempts import End
from rota.sched.store.conformance.sql import SqlTestbed, house  # noqa: F401 - a fixture
from rota.sched.store.sql.tables import VERSION

from tests.store.sql import execute

# ruff: noqa: F811 - tests take the imported fixture


@pytest.fixture
def bed(tmp_path):
    with closing(SqlTestbed(f"sqlite:///{tmp_path}/jobs.db")) as bed:
        yield bed


def test_an_older_store_gets_the_new_tables(bed):
    with closing(bed.store.link("test")) as link:
        link.run(execute(sa.text("drop table rota_expected")))
        link.run(execute(sa.text("drop table rota_migration")))
        link.run(execute(sa.text("update rota_store set version = 1")))
        assert link.run(bed.store.checkup())[0].remedy == "run `rota migrate`"
        assert bed.store.migrate() == str(VERSION)
        assert link.run(bed.store.checkup())[0].state == "ok"
        link.run(execute(sa.text("select * from rota_expected")))


def test_the_status_shows_a_day_that_should_have_been_deleted(house):
    house.cancel(house.submit(house.job())[0].id)
    house.keep_house(86_400.0)
    day = house.now().date().isoformat()
    house.bed.pass_time(4 * 86_400.0)
    status = house.run(house.store.status())
    assert "history_late" in status.degraded
    assert f"late    {day} since " in "\n".join(line.plain for line in picture(status))


def test_a_new_process_publishes_the_retries_of_a_killed_one(house):
    """Without a broker, their messages are gone."""
    *_, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=60.0)]))

    async def restart():
        link = house.store.async_link("dev")
        await recover(house.store, link, 15.0)
        await link.close()

    asyncio.run(restart())
    (run,) = house.find("run")
    assert run["ready_at"] == run["retry_at"] is not None


def test_a_pause_of_the_store_does_not_count_as_silence(bed, house):
    """A long transaction of a handler holds up heartbeats and sweeps alike."""
    worker, now = house.join("worker"), datetime.now(UTC)

    def dead_after(seconds):
        bed.store.adjust = lambda _: now + timedelta(seconds=seconds)
        return list(house.run(bed.store.sweep(15.0, (), 240.0)).dead_members)

    assert [dead_after(seconds) for seconds in (0, 4, 17, 22)] == [[], [], [], [worker]]


@pytest.mark.parametrize("sweeps", [0, 2])
def test_a_clock_that_was_ahead_only_between_two_rounds_is_noticed(bed, house, sweeps):
    house.keep_house()
    bed.pass_time(3600)
    house.sweep()
    house.submit(house.job())
    bed.pass_time(-3600)
    for _ in range(sweeps):
        house.sweep()
    house.keep_house()
    assert len(house.claim(house.join())) == 1


def test_a_retry_is_corrected_although_it_lost_its_message_after_the_step(bed, house):
    scheduler, _, dispatch, begun = house.started()
    bed.pass_time(3600)
    house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=10.0, error="{}")]))
    house.keep_house()
    bed.pass_time(-3600)
    assert house.run(house.store.redispatch([(begun.key, dispatch.dispatch)])) == 1
    house.keep_house()
    bed.pass_time(10)
    assert len(house.claim(scheduler)) == 1


@pytest.mark.parametrize("misfire", ["run_earliest", "run_latest"])
def test_each_tick_runs_once_after_the_clock_was_days_ahead(bed, house, misfire):
    begin = datetime(2040, 1, 1, 12, tzinfo=UTC)

    def fire_after(days):
        bed.store.adjust = lambda _: begin + timedelta(days=days)
        house.keep_house()
        house.run(house.scheduling.fire(house.join(), 10))

    fire_after(0)
    house.submit(house.job(when=cron("0 3 * * *", misfire=misfire)))
    for days in (4, *range(6), 9, *range(5, 11)):
        fire_after(days)
    ticks = sorted(run["scheduled_for"][:10] for run in house.find("run"))
    assert ticks == [f"2040-01-{n:02}" for n in range(2, 12)]
