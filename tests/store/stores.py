"""Fixtures for tests that users' own connections bring to each store."""

from __future__ import annotations

from contextlib import closing
from functools import cache

import pytest
import sqlalchemy as sa
from rota.sched.store.conformance import Cluster
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.store.postgres.connections.connection import driving
from rota.sched.store.postgres.connections.plain_rows import PlainRows
from rota.sched.store.transaction import run_now

from tests.schedule import repeat
from tests.sql_servers import engine_of

POSTGRES, MARIADB = "postgres", "mariadb"


def on(*stores):
    """Runs a test with a `user_store` on each of these stores."""
    return pytest.mark.parametrize("user_store", stores, indirect=True)


on_servers = on(POSTGRES, MARIADB)
on_every_store = on(POSTGRES, repeat(MARIADB), "sqlite")
"""MariaDB runs the same store as SQLite. For its drivers and locks, use `on_servers` or `on(MARIADB)`."""


def drive(connection, steps):
    """Runs steps on a connection of psycopg, inside its open transaction."""
    return run_now(driving(PlainRows(connection), steps))


class UserStore:
    """An empty store with a table `charge` of the user beside it."""

    def __init__(self, cluster, url):
        self.cluster, self.store, self.url = cluster, cluster.store, url
        self.engine = engine_of(url)
        self.sql("drop table if exists charge")
        self.sql("create table charge (id integer primary key, cents integer)")

    def sql(self, text):
        with self.engine.begin() as connection:
            result = connection.execute(sa.text(text))
            return result.scalars().all() if result.returns_rows else None

    def charges(self):
        return self.sql("select id from charge order by id")


@pytest.fixture(scope="module")
def sql_testbeds(request, tmp_path_factory):
    """Returns the URL and the testbed of an SQL store. The tests of a module share them, and so their compiled statements."""

    @cache
    def testbed(kind):
        folder = tmp_path_factory.mktemp(kind)
        url = request.getfixturevalue("mariadb_url") if kind == "mariadb" else f"sqlite:///{folder}/jobs.db"
        found = SqlTestbed(url)
        request.addfinalizer(found.close)
        return url, found

    return testbed


@pytest.fixture
def user_store(request, sql_testbeds):
    if request.param == "postgres":
        yield UserStore(request.getfixturevalue("cluster"), request.getfixturevalue("store_url"))
        return
    url, testbed = sql_testbeds(request.param)
    testbed.empty()
    with closing(Cluster(testbed)) as cluster:
        yield UserStore(cluster, url)
