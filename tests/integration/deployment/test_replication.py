"""Rota in a database that publishes all its tables (docs/guides/replication.md)."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import psycopg
import pytest
from rota.cli.commands.doctor import examine
from rota.sched.node.settings import Settings
from rota.sched.store import open_store
from rota.sched.store.postgres.create_history_days import make_days
from rota.sched.store.transaction import transaction
from servers.install import postgres_bin

from tests.waiting import until

GUIDE = (Path(__file__).parents[3] / "docs/guides/replication.md").read_text(encoding="utf-8")
_, VIA_ROOT, ANY_DAY, REFRESH, _, COPY, COPYING, BEHIND = re.findall(r"```sql\n(.*?);\n *```", GUIDE, re.DOTALL)
RUN = """insert into rota.history (job_id, scheduled_for, ended_at, outcome, queue, handler, args, due_at, attempt, losses)
values (gen_random_uuid(), now(), now() + make_interval(days => %s), 'succeeded', 'q', 'h', '{}', now(), 1, 0)"""


def checks(url, name):
    return [check for check in examine(Settings(store=url)) if check.name == name]


def make_day(url, day):
    store = open_store(url)
    connection = store.connection("test")
    connection.run(transaction()(make_days)(day, day))
    connection.close()


@pytest.fixture
def published(store_url):
    with psycopg.connect(store_url, autocommit=True) as db:
        db.execute("create publication everything for all tables")
        yield db
        db.execute("drop publication everything")


def test_rows_of_every_published_table_can_be_deleted(published, store_url):
    make_day(store_url, 20)
    tables = published.execute("select tablename from pg_tables where schemaname = 'rota'").fetchall()
    for (table,) in tables:
        published.execute(f"delete from rota.{table} where ctid = '(9999,1)'")
    assert checks(store_url, "replica identity") == []


def test_doctor_names_a_published_table_without_a_replica_identity(published, store_url):
    published.execute("create table rota.history_20200101 (like rota.history)")  # as an earlier release creates it
    (check,) = checks(store_url, "replica identity")
    published.execute(check.remedy.split("`")[3])
    assert checks(store_url, "replica identity") == []
    published.execute("drop table rota.history_20200101")


def test_a_publication_without_history_is_no_problem(store_url):
    with psycopg.connect(store_url, autocommit=True) as db:
        db.execute("create publication jobs for table rota.job")
        assert checks(store_url, "replication") == []
        db.execute("drop publication jobs")


@pytest.mark.tier("long")
def test_with_the_remedies_a_stopped_subscriber_loses_no_row_and_continues_on_a_new_day(make_postgres):
    source = make_postgres(settings={"wal_level": "logical"}).url
    target = make_postgres(settings={"wal_retrieve_retry_interval": "100ms"}).url
    open_store(source).migrate()
    with psycopg.connect(source, autocommit=True) as publisher, psycopg.connect(target, autocommit=True) as subscriber:

        def arrives(query):
            until(lambda: subscriber.execute(query).fetchall() == publisher.execute(query).fetchall(), query)

        publisher.execute("create table orders (id int primary key)")
        schema = subprocess.check_output([postgres_bin() / "pg_dump", "--schema-only", source])
        subprocess.run([postgres_bin() / "psql", "-q", target], input=schema, capture_output=True, check=True)
        publisher.execute("create publication everything for all tables")
        subscriber.execute(f"create subscription everything connection '{source}' publication everything")
        until(lambda: subscriber.execute(COPYING).fetchone() == (0,), "the first copy")

        make_day(source, 10)
        publisher.execute(RUN, [10])
        publisher.execute("insert into orders values (2)")
        bounds = "select relname, pg_get_expr(relpartbound, oid) from pg_class where relispartition and relkind = 'r'"
        for day, bound in {*publisher.execute(bounds)} - {*subscriber.execute(bounds)}:
            subscriber.execute(f"create table rota.{day} partition of rota.history {bound}")
        arrives("select * from orders")
        subscriber.execute(COPY)
        until(lambda: subscriber.execute(COPYING).fetchone() == (0,), "the copy of the skipped day")
        assert subscriber.execute("select count(*) from rota.history").fetchone() == (1,)

        (check,) = checks(source, "replication")
        assert check.state == "warning"
        assert check.remedy.replace("NAME", "everything").split("`")[1::2] == [VIA_ROOT, ANY_DAY, REFRESH]
        publisher.execute(VIA_ROOT)
        subscriber.execute(ANY_DAY)
        subscriber.execute(REFRESH)
        assert [check.state for check in checks(source, "replication")] == ["ok"]

        make_day(source, 20)
        for day in (0, 20):
            publisher.execute(RUN, [day])
        publisher.execute("delete from rota.access; update rota.store set id = default; insert into orders values (1)")
        for table in ("orders", "rota.store", "rota.access", "rota.history"):
            arrives(f"select * from {table} order by 1")

        with subscriber.transaction():
            subscriber.execute("lock orders")
            publisher.execute("insert into orders values (3)")
            (place,) = publisher.execute("select pg_current_wal_lsn()").fetchone()
            behind = BEHIND.replace("0/1A2B3C4", place)
            assert publisher.execute(behind).fetchall() == [("everything",)]
        until(lambda: not publisher.execute(behind).fetchall(), "the subscriber to catch up")
        assert subscriber.execute("select max(id) from orders").fetchone() == (3,)


def test_doctor_warns_if_commits_do_not_wait_for_the_synchronous_standby(make_postgres):
    url = make_postgres(settings={"synchronous_commit": "local", "synchronous_standby_names": "missing"}).url
    open_store(url).migrate()
    assert [check.state for check in checks(url, "standby")] == ["warning"]
