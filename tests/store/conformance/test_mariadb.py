"""Tests the SQL store with a real MariaDB server, or with the MySQL server in ROTA_TEST_MYSQL.

It has the parts of the conformance suite that follow a job from its submit to its end. test_mariadb_conformance.py has all.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
import sqlalchemy as sa
from rota.sched.store import open_store
from rota.sched.store.conformance import machine
from rota.sched.store.conformance.begin_and_end import *  # noqa: F403
from rota.sched.store.conformance.claim import *  # noqa: F403
from rota.sched.store.conformance.nodes import *  # noqa: F403
from rota.sched.store.conformance.sql import *  # noqa: F403
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.store.conformance.submit import *  # noqa: F403
from rota.sched.store.values import NewNode

from tests.sql_servers import database_on
from tests.store.former_names import RESTORE_FORMER_NAMES
from tests.store.sql import (  # noqa: F401
    execute,
    test_a_job_costs_the_same_in_a_large_store,
    test_the_printed_schema_is_a_working_store,
)
from tests.store.sql_migrations import *  # noqa: F403

LATIN = "character set latin1"
"""The default of many servers, which lacks characters and ignores their case."""


@pytest.mark.tier("repeat")
@pytest.mark.timeout(1800)  # it takes seven minutes on two cores that run other tests, too
def test_every_tick_ends_exactly_once(new_cluster):
    machine.test_every_tick_ends_exactly_once(new_cluster)


@pytest.fixture(scope="module")
def testbed(mariadb_server):
    """The tests share one database, which is emptied before each, because creating tables takes half a second."""
    with database_on(mariadb_server, LATIN) as shared, closing(SqlTestbed(shared)) as testbed:
        yield testbed


@pytest.fixture
def new_url(mariadb_server):
    with ExitStack() as stack:
        yield lambda: stack.enter_context(database_on(mariadb_server, LATIN))


@pytest.fixture
def effort(cluster):
    """Counts the rows and index entries that the server reads."""
    counters = sa.text("show session status where variable_name regexp '^Handler_(read|icp_attempts)'")
    return lambda: sum(int(value) for _, value in cluster.run(execute(counters)))


@pytest.mark.parametrize("inherited", [False, True])
def test_the_tables_hold_all_characters_and_tell_their_case_apart(cluster, inherited):
    if inherited:
        cluster.run(execute(sa.text("alter table rota_job convert to character set latin1")))
        cluster.run(execute(sa.text("drop table rota_migration")))
        cluster.run(execute(sa.text("alter table rota_access rename column amqp_user to username")))
        for statement in RESTORE_FORMER_NAMES:
            cluster.run(execute(sa.text(statement)))
        cluster.store.migrate()
    (ref,) = cluster.submit(cluster.job(args='{"city":"Łódź 🚀"}', tenant="acme"))
    assert cluster.future(ref.id)["args"] == {"city": "Łódź 🚀"}
    assert cluster.find("job", tenant="ACME") == []


def test_two_processes_can_do_the_same_at_the_same_time(cluster):
    """Both see the other one's rows only after its commit."""
    connections = [cluster.store.connection("race") for _ in range(2)]
    with ThreadPoolExecutor(2) as threads:

        def both(txn):
            return list(threads.map(lambda connection: connection.run(txn()), connections))

        for n in range(50):
            (one,), (other,) = both(lambda n=n: cluster.store.submit([cluster.job(key=f"invoice {n}")]))
            assert {one.duplicate, other.duplicate} == {False, True}
            first, second = both(lambda: cluster.store.join(NewNode("worker", "here", 1, "0")))
            assert first != second
    for connection in connections:
        connection.close()


def test_connections_do_not_depend_on_the_defaults_of_their_sessions(cluster):
    """An `init_command` stands in for the server's defaults, which other tests share."""
    strict = "set sql_safe_updates = 1, sql_select_limit = 1, max_join_size = 1000000, completion_type = 'CHAIN'"
    url = cluster.store._url.update_query_dict({"init_command": strict}).render_as_string(hide_password=False)
    cluster.submit(cluster.job(), cluster.job())
    with closing(open_store(url)) as store, closing(store.connection("test")) as connection:
        assert len(connection.run(execute(sa.text("select a.id from rota_job a, rota_job b")))) == 4
        assert len(connection.run(execute(sa.text("update rota_job set tenant = 'acme'")))) == 2
        assert connection.run(execute(sa.text("select @@completion_type, @@sql_big_selects"))) == [("NO_CHAIN", 1)]
