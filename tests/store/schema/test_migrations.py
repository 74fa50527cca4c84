"""Upgrading from any older version gives the same schema as a new store, and does not block nodes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest
from rota import NotMigrated, Refused, Unreachable
from rota.sched.store import open_store
from rota.sched.store.postgres import migrate, versions
from rota.sched.store.postgres.fragments.columns import tick
from servers import process

from tests.conftest import BOUND
from tests.store.old_jobs import OLD_JOBS

OLDER = list(versions.MIGRATIONS)[:-1]
COLUMNS = """
select table_name::text, column_name::text, data_type::text, is_nullable::text, column_default::text
from information_schema.columns where table_schema = 'rota' order by 1, 2
"""
DAY_OPTIONS = """
do $$ begin execute format('alter table rota.history_%s set (autovacuum_freeze_min_age = 0,
  autovacuum_vacuum_insert_threshold = 10000)', to_char(clock_timestamp() at time zone 'utc', 'YYYYMMDD')); end $$
"""
OPTIONS = (
    "select relname::text, reloptions from pg_class where relnamespace = 'rota'::regnamespace and relkind in ('r', 'p')"
)


def schema_of(url):
    with psycopg.connect(url) as connection:
        options = {name: sorted(found or []) for name, found in connection.execute(OPTIONS).fetchall()}
        return connection.execute(COLUMNS).fetchall(), options


@pytest.mark.tier("long")
@pytest.mark.parametrize("version", OLDER)
def test_an_upgraded_schema_equals_a_new_one(empty_store_url, store_url, version):
    with psycopg.connect(empty_store_url) as connection:
        connection.execute("".join(migrate.migrations("", version)))
        connection.execute(
            "do $$ begin execute format('create table rota.history_%s partition of rota.history for values from (%L) to (%L)',"
            " to_char(clock_timestamp() at time zone 'utc', 'YYYYMMDD'),"
            " date_trunc('day', clock_timestamp() at time zone 'utc')::text || '+00',"
            " (date_trunc('day', clock_timestamp() at time zone 'utc') + interval '1 day')::text || '+00'); end $$"
        )
        if version >= "0006":
            connection.execute(DAY_OPTIONS)
    with closing(open_store(empty_store_url)) as store:
        store.migrate()
    assert schema_of(empty_store_url) == schema_of(store_url)


def test_old_jobs_say_what_they_wait_for(empty_store_url):
    insert = """insert into rota.job (id, part, queue, handler, args, scheduled_for, created_at, next_run_at, needs, order_key, held)
      values (gen_random_uuid(), %s, 'mail', 'send', '{}', now(), now(), %s, %s, %s, %s)"""
    with psycopg.connect(empty_store_url) as db:
        db.execute("".join(migrate.migrations("", "0904")))
        db.cursor().executemany(insert, [(n, *old) for n, (old, _) in enumerate(OLD_JOBS)])
        db.commit()
        migrate.upgrade(empty_store_url)
        found = db.execute(f"select waits_for, {tick('next_run_at')} from rota.job order by part").fetchall()
    assert found == [new for _, new in OLD_JOBS]


def test_a_migration_waits_until_no_node_is_live(cluster, monkeypatch):
    node = cluster.join()
    cluster.store.migrate()  # it has nothing to do
    monkeypatch.setattr(versions, "LATEST", "9999")
    with pytest.raises(Refused, match="these processes are live: scheduler "):
        cluster.store.migrate()
    cluster.run(cluster.store.leave(node))
    assert cluster.store.migrate() == "9999"


def test_no_two_migrations_have_one_number():
    assert sorted(versions.MIGRATIONS[versions.LATEST].parent.glob("*.sql")) == list(versions.MIGRATIONS.values())


def test_a_release_accepts_the_next_series_and_refuses_the_one_after(store_url):
    following, later = (f"{versions.series(versions.LATEST) + step:02}01" for step in (1, 2))
    store = open_store(store_url)
    with psycopg.connect(store_url, autocommit=True) as db, closing(store.connection("test")) as connection:
        db.execute("update rota.migration set version_num = %s", [following])
        assert store.migrate() == following
        assert connection.run(store.checkup())[0].state == "ok"
        db.execute("update rota.migration set version_num = %s", [later])
        with pytest.raises(NotMigrated, match="upgrade Rota on this host"):
            store.migrate()


@pytest.fixture
def report(empty_store_url):
    """An open transaction that has read the history, which the next migration has to lock."""
    with psycopg.connect(empty_store_url) as connection:
        connection.execute("".join(migrate.migrations("", "0020")))
    with psycopg.connect(empty_store_url) as reader:
        reader.execute("select from rota.history")
        yield reader


def test_others_can_use_a_table_while_a_migration_waits_for_it(empty_store_url, report):
    waiting = """
    select 1 from pg_locks l join pg_database d on d.oid = l.database where d.datname = current_database() and not granted
    """
    with ThreadPoolExecutor() as pool, psycopg.connect(empty_store_url, autocommit=True) as node:
        migration = pool.submit(open_store(empty_store_url).migrate)
        with closing(report):
            assert process.wait_until(lambda: node.execute(waiting).fetchone(), BOUND, every=0.02)
            node.execute(f"set lock_timeout = '{BOUND}s'")
            node.execute("select from rota.history")
        assert migration.result(BOUND) == versions.LATEST


def test_a_migration_that_gets_no_lock_gives_up_and_changes_nothing(empty_store_url, report, monkeypatch):
    monkeypatch.setattr(migrate, "TRIES", 1)
    with pytest.raises(Unreachable, match="could not lock its tables"):
        open_store(empty_store_url).migrate()
    assert report.execute(versions.VERSION).fetchone() == ("0020",)
