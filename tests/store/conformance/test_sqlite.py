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
from tests.store.former_names import RESTORE_FORMER_NAMES
from tests.store.needs import *  # noqa: F403
from tests.store.sql import (  # noqa: F401
    execute,
    test_a_job_costs_the_same_in_a_large_store,
    test_the_printed_schema_is_a_working_store,
)
from tests.store.sql_migrations import *  # noqa: F403
from tests.store.sql_migrations import rows


@pytest.mark.tier("repeat")
def test_every_tick_ends_exactly_once(new_cluster):
    machine.test_every_tick_ends_exactly_once(new_cluster)


@pytest.fixture(scope="module")
def testbed(tmp_path_factory):
    """The tests share one store, which is emptied before each, because that is quicker than a migration."""
    with closing(SqlTestbed(f"sqlite:///{tmp_path_factory.mktemp('sqlite')}/jobs.db")) as testbed:
        yield testbed


@pytest.fixture
def new_url(tmp_path):
    return lambda: f"sqlite:///{tmp_path}/{secrets.token_hex(4)}.db"


@pytest.fixture
def sqlite(cluster):
    return cluster.connection._connection.connection.driver_connection


@pytest.fixture
def effort(sqlite):
    """Counts the instructions of SQLite's virtual machine, in tens."""
    steps = []
    sqlite.set_progress_handler(lambda: steps.append(None), 10)
    return lambda: len(steps)


def test_a_sweep_recovers_more_runs_than_a_statement_has_parameters(cluster, sqlite):
    """By default, SQLite allows 32,766 parameters. A full queue has 20,000 runs."""
    lost, scheduler = cluster.join(), cluster.join()
    cluster.submit(*(cluster.job() for _ in range(1500)))
    assert len(cluster.claim(lost, 1500)) == 1500
    sqlite.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 1000)
    cluster.lose(scheduler, lost)
    assert [len(cluster.claim(scheduler)) for _ in range(4)] == [500, 500, 500, 0]


def test_a_cluster_loses_a_node_even_if_the_test_has_taken_longer_than_a_lease(cluster):
    lost, scheduler = cluster.join(), cluster.join()
    cluster.testbed.pass_time(60)
    assert cluster.lose(scheduler, lost).dead_nodes == [lost]


def test_a_reader_does_not_take_the_lock_of_the_writers(cluster, sqlite):
    """Otherwise a process that reads in a loop would keep all others from writing."""
    (ref,) = cluster.submit(cluster.job())
    ((*_, path),) = sqlite.execute("pragma database_list")
    with closing(sqlite3.connect(path)) as writer, closing(cluster.store.connection("reader", 0.1)) as connection:
        writer.execute("begin immediate")
        assert connection.run(cluster.store.show(ref.id)).id == ref.id
        assert len(connection.run(cluster.store.find("job", Filter())).rows) == 1
        assert connection.run(cluster.store.status()).now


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
    sql_migrations.execute(store, *rewind, *RESTORE_FORMER_NAMES)
    store._engine.dialect.name = "unheard_of"
    SqlStore.migrate(store)
    sql_migrations.execute(store, "select keep_set_at from rota_store")
    assert rows(store)["rota_migration"] == [(migrate.LATEST,)]
