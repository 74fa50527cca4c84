"""A caller's transaction can be prepared, whatever Rota has done in it. These tests need a server that allows that."""

from __future__ import annotations

from contextlib import closing, contextmanager

import psycopg
import pytest
from rota import Client
from rota.sched.model.attempts import End
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from rota.sched.store import open_store
from rota.sched.timing.schedule import Once, Schedule
from servers.postgres import NO_FSYNC, Postgres

from tests.conftest import BOUND, own

SEND = Call("send", {}, "mail")


def changes(client, job, key, db):
    """The calls that can run in a caller's transaction."""
    return {
        "submit": lambda: client.submit(SEND, connection=db),
        "many": lambda: client.submit_many([SEND, SEND], connection=db),
        "schedule": lambda: client.submit(SEND, Schedule(every=60), connection=db),
        "needs": lambda: client.submit(SEND, needs=[SEND, job], connection=db),
        "ordered": lambda: client.submit(SEND, order_key=key, connection=db),
        "replace": lambda: client.submit(
            Call("send", {"new": 1}, "mail"), key=key, order_key=key, on_conflict="replace", connection=db
        ),
        "cancel": lambda: client.cancel(job, running=True, connection=db),
        "update": lambda: client.update(job, Once(), connection=db),
        "signal": lambda: client.signal(job, "news", connection=db),
        "sql submit": lambda: db.execute("select rota.submit('send', order_key => 'orders')"),
        "sql signal": lambda: db.execute("select rota.signal(%s, 'news')", [job.id]),
        "sql start": lambda: db.execute("select rota.start_or_signal('send', '{}', 'keys', 'news')"),
    }


@pytest.fixture(scope="module")
def store_url(tmp_path_factory):
    settings = {**NO_FSYNC, "max_prepared_transactions": "2"}
    with contextmanager(own)(lambda path: Postgres(path, settings=settings), tmp_path_factory.mktemp("pg")) as start:
        with closing(open_store(url := start().url)) as store:
            store.migrate()
        yield url


@pytest.fixture
def client(cluster):
    cluster.run(cluster.store.announce([HandlerRow("send", "shop", "mail", {}, {})], ["mail"]))
    with closing(Client(cluster.store)) as client:
        yield client


@contextmanager
def waiting_for(store_url, job):
    """Yields a connection that listens for a job's end, as `Client.wait` does."""
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f'listen "rota_{job.id}"')
        ear.execute("select pg_advisory_lock_shared(1919906913, uuid_hash(%s))", [job.id])
        yield ear


def job_in(state, cluster, client, key):
    """Submits a job, and another one behind it in its order key."""
    job = client.submit(SEND, Once(after=60 * (state == "future")), key=key, order_key=key)
    client.submit(SEND, order_key=key)
    if state != "future":
        (dispatch,) = (each for each in cluster.claim(cluster.join()) if each.job_id == job.id)
        (run,) = cluster.begin(cluster.join("worker"), dispatch)
        if state == "retrying":
            cluster.run(cluster.store.settle([End(run.key, run.fence, "retry", "no", seconds=60)]))
    return job


@pytest.mark.parametrize("strings", ["on", "off"])
@pytest.mark.parametrize(
    ("change", "state"),
    [(change, "future") for change in changes(*[None] * 4)]
    + [(change, state) for change in ("cancel", "replace", "signal") for state in ("running", "retrying")],
)
def test_a_transaction_can_be_prepared(cluster, client, store_url, change, state, strings):
    job = job_in(state, cluster, client, key := f"{change} {state} {strings}")
    options = f"-c standard_conforming_strings={strings}"
    with waiting_for(store_url, job), closing(psycopg.connect(store_url, options=options)) as db:
        db.tpc_begin(key)
        changes(client, job, key, db)[change]()
        db.tpc_prepare()
        assert cluster.sql("select gid from pg_prepared_xacts") == [(key,)]
        db.tpc_commit()


def test_the_words_of_the_statement_may_have_comments_between_them(cluster, client, store_url):
    with psycopg.connect(store_url) as db:
        db.execute("set constraints all immediate")
        client.submit(SEND, connection=db)
        db.execute("set constraints all immediate")
        db.execute("-- a comment\nprepare /* another */ transaction 'own'")
    assert cluster.sql("select gid from pg_prepared_xacts") == [("own",)]
    cluster.sql("commit prepared 'own'")


def test_a_cancel_that_simply_commits_still_wakes_a_waiting_client(cluster, client, store_url):
    job = job_in("retrying", cluster, client, "plain")
    with waiting_for(store_url, job) as ear:
        with psycopg.connect(store_url) as db:
            client.cancel(job, connection=db)
        assert [note.channel for note in ear.notifies(timeout=BOUND, stop_after=1)] == [f"rota_{job.id}"]
