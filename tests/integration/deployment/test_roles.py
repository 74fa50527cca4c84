"""The documented Postgres roles can do what the page on permissions says, and no more."""

import os
import re
import struct
from contextlib import closing

import psycopg
import pytest
from rota import App, Client
from rota.cli.commands.doctor import examine
from rota.sched.node.settings import Settings
from rota.sched.store import open_store

from tests import forks, roles
from tests.integration.conftest import ROTA
from tests.waiting import until

app = App("mail")


@app.handler
def send(n: int) -> None: ...


@pytest.fixture
def rota(store_url):
    """Runs a command with the rights of a role, and returns its exit code."""

    def run(role, *words):
        return forks.run([ROTA, *words], {**os.environ, "ROTA_STORE": roles.as_role(role, store_url)}).returncode

    return run


def test_a_client_can_submit_and_nothing_else(store_url):
    with Client.open(roles.as_role("client", store_url)) as client:
        ref = client.submit(send.call(n=1), key="1")
        assert client.submit(send.call(n=1), key="1").id == ref.id
    with psycopg.connect(roles.as_role("client", store_url)) as db, pytest.raises(psycopg.errors.InsufficientPrivilege):
        db.execute("delete from rota.run")


def test_a_client_can_need_a_key_that_looks_like_that_of_a_retried_task(store_url):
    with Client.open(roles.as_role("client", store_url)) as client, Client.open(store_url) as owner:
        first, _ = (client.submit(send.call(n=1), key=key) for key in ("x", "x#2"))
        waiters = [client.submit(send.call(n=2), needs=["x"])]
        owner.cancel(first)
        waiters.append(client.submit(send.call(n=2), needs=["x"]))
        assert [member.job_id for waiter in waiters for member in owner.members(waiter)] == [first.id] * 2


def test_the_warning_of_an_unknown_queue_needs_no_more_rights_than_the_list(rota):
    assert rota("client", "dead", "--queue", "mial") == 0


def test_a_resume_succeeds_although_the_role_cannot_read_what_its_warning_needs(rota, store_url):
    table, command = "expected", "limits resume queue:mail"
    with Client.open(store_url) as client, psycopg.connect(store_url, autocommit=True) as db:
        client.submit(send.call(n=1), queue="mail")
        assert rota("owner", *command.replace("resume", "pause").split()) == 0
        db.execute(f"revoke select on rota.{table} from {roles.role('worker')}")
        try:
            assert rota("worker", *command.split()) == 0
        finally:
            db.execute(f"grant select on rota.{table} to {roles.role('worker')}")
        assert not any(queue["paused"] for queue in client.status().queues)
        assert not any(limit["paused"] for limit in client.run(client.store.limits()))


def test_a_reader_can_explain_a_dead_run(store_url):
    with Client.open(store_url) as client, psycopg.connect(store_url, autocommit=True) as db:
        job = client.submit(send.call(n=1)).id
        db.execute(
            "insert into rota.dead (job_id, scheduled_for, part, queue, handler, args, attempt, losses, due_at, claimed_at, died_at, reason)"
            " select id, scheduled_for, part, queue, handler, args, 1, 0, now(), now(), now(), 'no' from rota.job"
        )
    with Client.open(roles.as_role("reader", store_url)) as client:
        assert any(reason.remedy.startswith("rota redrive") for reason in client.explain(job))


def test_a_reader_can_look_and_not_change(store_url, rota):
    with Client.open(store_url) as client:
        job = client.submit(send.call(n=1), key="invoice-7").id
    for words in ("status",), ("jobs",), ("runs", "--history"), ("dead",), ("show", job):
        assert rota("reader", *words) == 0, words
    with Client.open(roles.as_role("reader", store_url)) as client:
        assert client.handler_figures() == []
        assert [row["label"] for row in client.run(client.store.described(list(client.jobs())))] == ["invoice-7"]
        assert client.run(client.store.tenants("history", 10)) == []
    assert rota("reader", "cancel", job) == 3
    assert rota("owner", "cancel", job) == 0


def test_a_worker_cannot_give_itself_rights_over_other_users(store_url):
    with psycopg.connect(roles.as_role("worker", store_url)) as db, pytest.raises(psycopg.errors.InsufficientPrivilege):
        db.execute("insert into rota.access select * from rota.access")


def test_the_nodes_in_these_tests_have_the_documented_roles(fleet):
    fleet.until_connected()
    found = fleet.db.execute(
        "select distinct rolname, rolsuper or rolcreatedb or rolcreaterole from pg_stat_activity join pg_roles on oid = usesysid"
        " where datname = current_database() and application_name like 'rota %'"
    )
    assert sorted(found) == [(roles.role("owner"), False), (roles.role("worker"), False)]


@pytest.fixture
def managed(make_postgres):
    """A server whose administrator is no superuser. Returns the URL of the database `app` for a role, by default a superuser."""
    server = make_postgres()

    def url(role=None):
        own = server.url.rpartition("/")[0] + "/app"
        return re.sub("//.*@", f"//{role}:...@", own) if role else own

    with psycopg.connect(server.url, autocommit=True) as db:
        db.execute("create role admin login password '...' createrole createdb")
        db.execute("create database app owner admin")
    return url


def migrate(url):
    with closing(open_store(url)) as store:
        store.migrate()


@pytest.mark.tier("long")
@pytest.mark.parametrize("own_schema", [True, False])
def test_the_administrator_of_a_managed_server_can_follow_the_page(managed, own_schema):
    creation, *blocks = re.findall(r"```sql\n(.*?)```", roles.PAGE, re.DOTALL)
    with psycopg.connect(managed("admin"), autocommit=True) as db:
        db.execute(creation)
        if not own_schema:
            db.execute("revoke create on database app from rota_owner")
            db.execute(re.search(r"`([^`]*create schema rota [^`]*)`", roles.PAGE)[1])
    migrate(managed("rota_owner"))
    with psycopg.connect(managed("rota_owner")) as db:
        for block in blocks:
            if "pg_read_all_stats" not in block:  # optional, and for a superuser
                db.execute(block)
    with Client.open(managed("rota_client")) as client, Client.open(managed("rota_reader")) as reader:
        assert [client.submit(send.call(n=1)).id] == [job["id"] for job in reader.jobs()]


def test_doctor_finds_a_standby_that_holds_back_vacuum_without_the_right_to_read_statistics(managed, monkeypatch):
    monkeypatch.setattr("rota.sched.store.postgres.reading.doctor.OLD_TRANSACTIONS", 0)
    standby = psycopg.connect(managed(), replication="true", application_name="standby", autocommit=True)
    with closing(standby), psycopg.connect(managed(), autocommit=True) as db:
        xmin, position = db.execute("select txid_current(), pg_current_wal_flush_lsn()::text").fetchone()
        standby.pgconn.exec_(f"START_REPLICATION {position}".encode())
        standby.pgconn.put_copy_data(struct.pack("!cqIIII", b"h", 0, xmin, 0, 0, 0))  # as with hot_standby_feedback
        standby.pgconn.flush()
        until(lambda: db.execute("select from pg_stat_replication where backend_xmin is not null").rowcount)
        migrate(managed("admin"))
        found = [check.text for check in examine(Settings(store=managed("admin"))) if check.name == "snapshot"]
        assert any(text.startswith(f"session {standby.info.backend_pid} (standby, ") for text in found)
