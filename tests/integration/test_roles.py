"""The documented Postgres roles can do what the page on permissions says, and no more."""

import os

import psycopg
import pytest
from rota import App, Client

from tests import forks, trust
from tests.integration.conftest import ROTA

app = App("mail")


@app.handler
def send(n: int) -> None: ...


@pytest.fixture
def rota(store_url):
    """Runs a command with the rights of a role, and returns its exit code."""

    def run(role, *words):
        return forks.run([ROTA, *words], {**os.environ, "ROTA_STORE": trust.as_role(role, store_url)}).returncode

    return run


def test_a_client_can_submit_and_nothing_else(store_url):
    with Client.open(trust.as_role("client", store_url)) as client:
        ref = client.submit(send.call(n=1), key="1")
        assert client.submit(send.call(n=1), key="1").id == ref.id
    with psycopg.connect(trust.as_role("client", store_url)) as db, pytest.raises(psycopg.errors.InsufficientPrivilege):
        db.execute("delete from rota.run")


def test_a_reader_can_explain_a_dead_run(store_url):
    with Client.open(store_url) as client, psycopg.connect(store_url, autocommit=True) as db:
        job = client.submit(send.call(n=1)).id
        db.execute(
            "insert into rota.dead (job_id, scheduled_for, part, queue, handler, args, attempt, losses, due_at, claimed_at, died_at, reason)"
            " select id, scheduled_for, part, queue, handler, args, 1, 0, now(), now(), now(), 'no' from rota.job"
        )
    with Client.open(trust.as_role("reader", store_url)) as client:
        assert any(reason.remedy.startswith("rota redrive") for reason in client.explain(job))


def test_a_reader_can_look_and_not_change(store_url, rota):
    with Client.open(store_url) as client:
        job = client.submit(send.call(n=1), key="invoice-7").id
    for words in ("status",), ("jobs",), ("runs", "--history"), ("dead",), ("show", job):
        assert rota("reader", *words) == 0, words
    with Client.open(trust.as_role("reader", store_url)) as client:
        assert client.handler_figures() == []
        assert [row["label"] for row in client.run(client.store.described(list(client.jobs())))] == ["invoice-7"]
        assert client.run(client.store.tenants("history", 10)) == []
    assert rota("reader", "cancel", job) == 3
    assert rota("owner", "cancel", job) == 0


def test_a_worker_cannot_give_itself_rights_over_other_users(store_url):
    with psycopg.connect(trust.as_role("worker", store_url)) as db, pytest.raises(psycopg.errors.InsufficientPrivilege):
        db.execute("insert into rota.access select * from rota.access")


def test_the_members_in_these_tests_have_the_documented_roles(fleet):
    fleet.until_connected()
    found = fleet.db.execute(
        "select distinct rolname, rolsuper or rolcreatedb or rolcreaterole from pg_stat_activity join pg_roles on oid = usesysid"
        " where datname = current_database() and application_name like 'rota %'"
    )
    assert sorted(found) == [(trust.role("owner"), False), (trust.role("worker"), False)]
