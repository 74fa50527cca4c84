"""Rota's statements do not depend on the settings of its role or database."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest
from psycopg import sql
from rota.sched.model.attempts import End
from rota.sched.store import open_store
from rota.sched.store.postgres.migrate import upgrade_sql
from rota.sched.store.postgres.versions import LATEST
from rota.sched.store.transaction import Query, transaction
from rota.sched.timing.schedule import Schedule

from tests.conftest import BOUND
from tests.waiting import until

SETTINGS = {
    "datestyle": "SQL, DMY",
    "intervalstyle": "sql_standard",
    "timezone": "Asia/Kolkata",
    "client_encoding": "LATIN1",
    "extra_float_digits": "-15",
    "bytea_output": "escape",
    "default_transaction_isolation": "serializable",
    "lock_timeout": "1ms",
    "idle_in_transaction_session_timeout": "1ms",
    "synchronous_commit": "off",
    "standard_conforming_strings": "off",
    "array_nulls": "off",
    "search_path": "",
    "row_security": "off",
}


@pytest.fixture
def strange_cluster(cluster, store_url):
    """A cluster whose database has its own settings, which apply to new sessions."""
    name = sql.Identifier(psycopg.conninfo.conninfo_to_dict(store_url)["dbname"])
    for setting, value in SETTINGS.items():
        cluster.testbed.sql(sql.SQL("alter database {} set {} = {}").format(name, sql.Identifier(setting), value))
    cluster.connection.close()
    return cluster


@transaction()
def in_force(*names):
    """The settings inside one of Rota's transactions."""
    rows = yield Query("select name, setting from pg_settings where name = any(%s)", [list(names)])
    return dict(rows)


def test_rota_does_not_depend_on_the_settings_of_its_database(strange_cluster):
    cluster = strange_cluster
    scheduler, worker = cluster.join(), cluster.join("worker")
    job = cluster.job(when=Schedule(every=1), args='{"who":"Zoë Ł"}', name="Ł")
    cluster.submit(job)
    cluster.testbed.pass_time(3)
    begun = cluster.begin(worker, *cluster.claim(scheduler))
    assert cluster.run(cluster.store.settle([End(begun[0].key, begun[0].fence, "dead", "Łost", None, '{"n":1}')])) == {}
    assert cluster.run(cluster.store.status()).dead == 1
    assert cluster.shown(job.id).job["args"] == {"who": "Zoë Ł"}
    assert cluster.recover(scheduler).dead_nodes == []


@pytest.mark.usefixtures("strange_cluster")
@pytest.mark.parametrize("pooled", [False, True])
def test_transactions_use_the_settings_of_rota(store_url, make_pgbouncer, pooled):
    url = make_pgbouncer(store=store_url).url if pooled else store_url
    with closing(open_store(url).connection("test")) as connection:
        found = connection.run(in_force("transaction_isolation", "synchronous_commit", "lock_timeout", "DateStyle"))
    assert found == {
        "transaction_isolation": "read committed",
        "synchronous_commit": "on",
        "lock_timeout": "0",
        "DateStyle": "ISO, DMY",
    }


def test_the_statements_of_workers_are_planned_once_even_for_single_runs(cluster):
    plans = (
        "select sum(custom_plans)::int, sum(generic_plans)::int from pg_prepared_statements where statement ~ 'xfence'"
    )

    @transaction()
    def planned():
        return (yield Query(plans))[0]

    for _ in range(15):
        *_, begun = cluster.started()
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
    custom, generic = cluster.run(planned())
    assert (custom, generic > 0) == (0, True)


def test_a_migration_waits_for_another_one_whatever_the_database_has_set(empty_store_url):
    """With an old snapshot, it would not see the tables that the other one has created."""
    name = sql.Identifier(psycopg.conninfo.conninfo_to_dict(empty_store_url)["dbname"])
    strict = SETTINGS | {"statement_timeout": "20ms", "idle_in_transaction_session_timeout": "5s"}
    waiting = "select from pg_locks where locktype = 'advisory' and waitstart < clock_timestamp() - interval '0.1 s' and database = "
    waiting += "(select oid from pg_database where datname = current_database())"
    with ThreadPoolExecutor(1) as threads, psycopg.connect(empty_store_url, autocommit=True) as db:
        for setting, value in strict.items():
            db.execute(sql.SQL("alter database {} set {} = {}").format(name, sql.Identifier(setting), value))
        db.execute("select pg_advisory_lock(%s)", [int.from_bytes(b"rota")])
        script = upgrade_sql()
        migration = threads.submit(open_store(empty_store_url).migrate)
        until(lambda: migration.done() or db.execute(waiting).fetchall())
        db.execute(script)
        db.execute("select pg_advisory_unlock_all()")
        assert migration.result(BOUND) == LATEST
