"""Tests of the SQL store's migrations that SQLite and MariaDB share. Each provides `new_url`, which makes an empty database."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
import sqlalchemy as sa
from alembic import command
from rota import NotMigrated
from rota.sched.base.errors import Refused
from rota.sched.model.access import Right
from rota.sched.model.job import JobRef
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.store.conformance.testbed import Cluster
from rota.sched.store.sql import migrate
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.store import SqlStore
from rota.sched.store.values import NewNode

from tests.store.former_names import RESTORE_FORMER_NAMES
from tests.store.old_jobs import NOW, OLD_JOBS
from tests.store.schema import test_former_keys as former_keys
from tests.store.schema import test_former_pauses as former
from tests.store.schema.test_former_waits_of_runs import check_sql_store

__all__ = [
    "test_a_migration_waits_until_no_node_is_live",
    "test_a_new_store_equals_one_that_has_had_all_migrations",
    "test_a_store_of_the_first_version_gets_its_missing_table",
    "test_doctor_and_nodes_ask_for_a_missing_migration",
    "test_every_sender_may_submit_to_a_new_store_until_the_right_is_revoked",
    "test_keys_and_names_move_to_their_tenant_also_after_failed_migrations",
    "test_many_hosts_can_migrate_at_once",
    "test_nodes_refuse_a_store_that_lacks_a_migration_of_the_same_schema_version",
    "test_old_jobs_say_what_they_wait_for_also_after_failed_migrations",
    "test_old_runs_and_steps_say_what_they_wait_for",
    "test_only_a_store_without_rights_gets_the_default_one",
    "test_the_pauses_of_each_kind_move_into_their_table",
    "test_the_schema_of_a_later_release_stays_as_it_is",
]

DEFAULT = Right("*", "submit", tenant="")


class Released(SqlStore):
    """Creates its tables as 89a4c09 did."""

    def migrate(self):
        name = "sqlite" if self.dialect == "sqlite" else "mariadb"
        script = (Path(__file__).with_name("released") / f"{name}.sql").read_text()
        execute(self, *script.split("\n\n", 1)[1].split(";")[:-1])
        return "2"


class Unswept(Cluster):
    def sweep(self):
        """An older schema lacks columns that a sweep reads."""


def execute(store, *statements):
    with store._engine.begin() as connection:
        for statement in statements:
            connection.exec_driver_sql(statement)


@contextmanager
def opened(url, kind=SqlStore):
    with (
        closing(SqlTestbed(url, kind)) as testbed,
        closing((Cluster if kind is SqlStore else Unswept)(testbed)) as cluster,
    ):
        yield cluster


def rows(store, *without):
    with store._engine.begin() as connection:
        tables = set(t.metadata.sorted_tables) - {*without}
        return {table.name: sorted(connection.execute(sa.select(table)), key=repr) for table in tables}


def parts(text):
    """The columns and constraints of a table in SQLite, or a whole index. A migration adds a column at the end, wherever it belongs."""
    if not text.startswith("CREATE TABLE"):
        return [text]
    return re.split(r",\s+(?![^()]*\))", text.partition("(")[2].strip().removesuffix(")").strip())


def schema(store):
    """The definitions of all tables and indexes, in any order."""
    with store._engine.begin() as connection:
        if store.dialect == "sqlite":
            texts = connection.exec_driver_sql("select name, coalesce(sql, '') from sqlite_master")
            return {(name, part) for name, text in texts for part in parts(text)}
        names = connection.exec_driver_sql("show tables").scalars().all()
        texts = {name: connection.exec_driver_sql(f"show create table {name}").one()[1] for name in names}
        lines = {(name, line.rstrip(",")) for name, text in texts.items() for line in text.splitlines()}
        return {
            (name, line.replace("(-(1))", "'-1'")) for name, line in lines
        }  # MySQL keeps a default as it was written


def test_a_new_store_equals_one_that_has_had_all_migrations(new_url):
    with closing(SqlStore(new_url())) as new, closing(SqlStore(new_url())) as migrated:
        new.migrate()
        with migrated._engine.begin() as connection:
            migrate.run_migrations(connection)
        assert not (differ := schema(new) ^ schema(migrated)), sorted(differ)
        assert rows(new, t.store) == rows(migrated, t.store)
        assert [row[1:] for row in rows(new)["rota_store"]] == [row[1:] for row in rows(migrated)["rota_store"]]


def test_old_jobs_say_what_they_wait_for_also_after_failed_migrations(new_url, monkeypatch):
    insert = sa.text("""insert into rota_job
      (id, queue, handler, args, scheduled_for, created_at, is_schedule, paused, version, next_run_at, needs, order_key, held)
      values (:n, 'mail', 'send', '{}', :now, :now, false, false, 1, :due, :needs, :key, :held)""")
    names = ("due", "needs", "key", "held")
    jobs = [{"n": str(n), "now": NOW, **dict(zip(names, old, strict=True))} for n, (old, _) in enumerate(OLD_JOBS)]
    failures = ["create index rota_job_due", "set waits_for = 'turn'", "drop column held"]

    def fail(_connection, _cursor, statement, *_):
        for each in failures:
            if each in statement.lower():
                failures.remove(each)
                raise InterruptedError

    with closing(SqlStore(new_url())) as store, closing(SqlStore(new_url())) as new:
        with monkeypatch.context() as patch, store._engine.begin() as connection:
            patch.setattr(command, "upgrade", lambda config, _, real=command.upgrade: real(config, "0025"))
            migrate.run_migrations(connection)
            connection.execute(insert, jobs)
        sa.event.listen(store._engine, "before_cursor_execute", fail)
        for _ in range(len(failures) + 1):
            with suppress(InterruptedError):
                migrate.upgrade(store._engine)
        with store._engine.begin() as connection:
            found = connection.exec_driver_sql("select waits_for, next_run_at from rota_job order by id").all()
        assert found == [after for _, after in OLD_JOBS]
        assert failures == ["drop column held"] * (store.dialect == "sqlite")  # SQLite copies the table instead
        new.migrate()
        assert schema(store) == schema(new)


def test_doctor_and_nodes_ask_for_a_missing_migration(new_url):
    with opened(new_url(), Released) as cluster:
        check = cluster.run(cluster.store.checkup())[0]
        assert (check.state, check.remedy) == ("failed", "run `rota migrate`")
        with pytest.raises(NotMigrated, match="rota migrate"):
            cluster.run(cluster.store.identity())
        SqlStore.migrate(cluster.store)
        assert cluster.run(cluster.store.checkup())[0].state == "ok"
        execute(cluster.store, "update rota_migration set version_num = '0002'", *RESTORE_FORMER_NAMES)
        check = cluster.run(cluster.store.checkup())[0]
        assert (check.state, ": 0003" in check.text) == ("failed", True)
        SqlStore.migrate(cluster.store)  # as after a failure halfway
        assert cluster.run(cluster.store.checkup())[0].state == "ok"


def test_every_sender_may_submit_to_a_new_store_until_the_right_is_revoked(new_url):
    with opened(new_url()) as cluster:
        cluster.submit()  # creates the queue
        plain, of_tenant = cluster.submit(cluster.job(submitter="shop"), cluster.job(submitter="shop", tenant="acme"))
        assert isinstance(plain, JobRef)
        assert isinstance(of_tenant, Refused)
        assert cluster.run(cluster.store.access(revoke=[DEFAULT])) == [DEFAULT]
        cluster.store.migrate()
        assert cluster.run(cluster.store.access()) == []


@pytest.mark.parametrize("own", [[], [Right("ops", "redrive")]])
def test_only_a_store_without_rights_gets_the_default_one(new_url, own, caplog):
    with opened(new_url(), Released) as cluster:
        with cluster.store._engine.begin() as connection:
            insert = sa.text("insert into rota_access values (:id, :amqp_user, :action, :handler, :queue, :tenant)")
            for right in own:
                connection.execute(insert, t.right_row(right))
        SqlStore.migrate(cluster.store)
        assert cluster.run(cluster.store.access()) == (own or [DEFAULT])
        assert ("every AMQP sender may now submit" in caplog.text) == (not own)


def test_a_store_of_the_first_version_gets_its_missing_table(new_url):
    with opened(new_url(), Released) as cluster:
        execute(cluster.store, "drop table rota_expected", "update rota_store set version = 1")
        SqlStore.migrate(cluster.store)
        assert cluster.run(cluster.store.checkup())[0].state == "ok"
        assert rows(cluster.store)["rota_expected"] == []


def test_nodes_refuse_a_store_that_lacks_a_migration_of_the_same_schema_version(new_url):
    with opened(new_url()) as cluster:
        execute(
            cluster.store,
            "update rota_migration set version_num = '0019'",
            "drop table rota_stream",
            *RESTORE_FORMER_NAMES,
        )
        with pytest.raises(NotMigrated, match=f"lacks migration {migrate.LATEST}.*rota migrate"):
            cluster.run(cluster.store.identity())
        cluster.store.migrate()
        assert cluster.run(cluster.store.identity())
        assert rows(cluster.store)["rota_stream"] == []


def test_a_migration_waits_until_no_node_is_live(new_url):
    with opened(new_url()) as cluster:
        old = cluster.run(cluster.store.join(NewNode("worker", "host", 1, "0.8.0", 600)))
        execute(cluster.store, "update rota_migration set version_num = '0023'")
        with pytest.raises(Refused, match=r"these processes are live: worker host:1 \(0\.8\.0\)\. Nothing"):
            cluster.store.migrate()
        assert rows(cluster.store)["rota_migration"] == [("0023",)]
        cluster.testbed.silence(old)
        execute(cluster.store, *RESTORE_FORMER_NAMES)
        cluster.store.migrate()
        assert rows(cluster.store)["rota_migration"] == [(migrate.LATEST,)]


def test_the_pauses_of_each_kind_move_into_their_table(new_url, monkeypatch):
    with closing(SqlStore(new_url())) as store:
        with store._engine.begin() as connection, monkeypatch.context() as patch:
            patch.setattr(command, "upgrade", lambda config, _, upgrade=command.upgrade: upgrade(config, "0025"))
            migrate.run_migrations(connection)
            job = {"is_schedule": False, "held": False, "version": 1}
            run = {"catchup": False, "audits": 0, "attempt": 0, "losses": 0, "cancel_requested": False}
            former.add_rows(connection, "rota_", job=job, run=run, held={}, queue="queue")
            noted = "update rota_run set paused_by = 'cy', paused_at = due_at, paused_reason = 'wait' where fence = 1"
            connection.exec_driver_sql(noted)
            for name, state in former.LIMITS.items():
                former.insert(connection, "rota_limit", name=name, rules=json.dumps({"state": state}))
        store.migrate()
        found = rows(store)
        assert {*found["rota_pause"]} == former.MOVED
        assert {name: json.loads(text).get("state", {}) for name, text in found["rota_limit"]} == former.RESTS
        assert [(run.waits_for, run.limit_group) for run in found["rota_run"]] == [
            ("pause", former.GATES),
            (None, None),
        ]


def test_keys_and_names_move_to_their_tenant_also_after_failed_migrations(new_url, monkeypatch):
    failures = ["update rota_key set", "update rota_former_name", "update rota_migration"]

    def fail(_connection, _cursor, statement, *_):
        if failures and failures[0] in statement.lower():
            failures.pop(0)
            raise InterruptedError

    with closing(SqlStore(new_url())) as store:
        with store._engine.begin() as connection, monkeypatch.context() as patch:
            patch.setattr(command, "upgrade", lambda config, _, upgrade=command.upgrade: upgrade(config, "0029"))
            migrate.run_migrations(connection)
            job = {"is_schedule": False, "paused": False, "version": 1}
            run = {"state": "succeeded", "ended_at": NOW, "catchup": False, "audits": 0, "cancel_requested": False}
            former_keys.add_rows(connection, "rota_", job=job, ended=run, table_of_ended="run")
        sa.event.listen(store._engine, "before_cursor_execute", fail)
        for _ in range(len(failures) + 1):
            with suppress(InterruptedError):
                migrate.upgrade(store._engine)
        assert not failures
        former_keys.check(store)


def test_old_runs_and_steps_say_what_they_wait_for(new_url):
    with opened(new_url()) as cluster:
        check_sql_store(cluster.store)


def test_the_schema_of_a_later_release_stays_as_it_is(new_url):
    with opened(new_url()) as cluster:
        execute(cluster.store, "update rota_migration set version_num = '0999'")
        cluster.store.migrate()
        assert rows(cluster.store)["rota_migration"] == [("0999",)]
        assert cluster.run(cluster.store.identity())


@pytest.mark.parametrize("released", [False, True])
def test_many_hosts_can_migrate_at_once(new_url, released):
    url = new_url()
    if released:
        Released(url).migrate()
    stores = [SqlStore(url) for _ in range(4)]
    with ThreadPoolExecutor(len(stores)) as threads:
        assert set(threads.map(SqlStore.migrate, stores)) == {str(t.VERSION)}
    found = rows(stores[0])
    assert [len(found[f"rota_{name}"]) for name in ("store", "number", "access", "migration")] == [1, 1, 1, 1]
