"""Runs the conformance suite on the SQL store with SQLite."""

import secrets
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest
from rota.sched.store.conformance import *  # noqa: F403
from rota.sched.store.conformance import machine
from rota.sched.store.conformance.sql import *  # noqa: F403
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.store.sql import migrate
from rota.sched.store.sql.store import SqlStore
from rota.sched.store.views import Filter

from tests.store import sql_migrations
from tests.store.needs import *  # noqa: F403
from tests.store.sql import (  # noqa: F401
    execute,
    test_a_job_costs_the_same_in_a_large_store,
    test_the_printed_schema_is_a_working_store,
)
from tests.store.sql_migrations import *  # noqa: F403
from tests.store.sql_migrations import rows


@pytest.mark.tier("repeat")
def test_every_tick_ends_exactly_once(new_house):
    machine.test_every_tick_ends_exactly_once(new_house)


@pytest.fixture(scope="module")
def bed(tmp_path_factory):
    """The tests share one store, which is emptied before each, because that is quicker than a migration."""
    with closing(SqlTestbed(f"sqlite:///{tmp_path_factory.mktemp('sqlite')}/jobs.db")) as bed:
        yield bed


@pytest.fixture
def new_url(tmp_path):
    return lambda: f"sqlite:///{tmp_path}/{secrets.token_hex(4)}.db"


@pytest.fixture
def connection(house):
    return house.link._connection.connection.driver_connection


@pytest.fixture
def effort(connection):
    """Counts the instructions of SQLite's virtual machine, in tens."""
    steps = []
    connection.set_progress_handler(lambda: steps.append(None), 10)
    return lambda: len(steps)


def test_a_sweep_recovers_more_runs_than_a_statement_has_parameters(house, connection):
    """By default, SQLite allows 32,766 parameters. A full queue has 20,000 runs."""
    lost, scheduler = house.join(), house.join()
    house.submit(*(house.job() for _ in range(1500)))
    assert len(house.claim(lost, 1500)) == 1500
    connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 1000)
    house.lose(scheduler, lost)
    assert [len(house.claim(scheduler)) for _ in range(4)] == [500, 500, 500, 0]


def test_a_house_loses_a_member_even_if_the_test_has_taken_longer_than_a_lease(house):
    lost, scheduler = house.join(), house.join()
    house.bed.pass_time(60)
    assert house.lose(scheduler, lost).dead_members == [lost]


def test_a_reader_does_not_take_the_lock_of_the_writers(house, connection):
    """Otherwise a process that reads in a loop would keep all others from writing."""
    (ref,) = house.submit(house.job())
    ((*_, path),) = connection.execute("pragma database_list")
    with closing(sqlite3.connect(path)) as writer, closing(house.store.link("reader", 0.1)) as link:
        writer.execute("begin immediate")
        assert link.run(house.store.show(ref.id)).id == ref.id
        assert len(link.run(house.store.find("job", Filter())).rows) == 1
        assert link.run(house.store.status()).now


def test_a_new_store_does_not_import_alembic(new_url):
    """Each sandbox creates one."""
    program = f"""
import sys
from rota.sched.store.sql.store import SqlStore
print(SqlStore({new_url()!r}).migrate(), "alembic" in sys.modules)
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "6 False\n"


def test_a_database_that_alembic_does_not_know_is_migrated(new_url):
    store = SqlStore(new_url())
    store.migrate()
    rewind = "update rota_migration set version_num = '0016'", "alter table rota_store drop column keep_set_at"
    sql_migrations.execute(store, *rewind)
    store._engine.dialect.name = "unheard_of"
    SqlStore.migrate(store)
    sql_migrations.execute(store, "select keep_set_at from rota_store")
    assert rows(store)["rota_migration"] == [(migrate.LATEST,)]
