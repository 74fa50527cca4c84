"""On every store, a client survives a closed connection and a fork, and keeps its timeout."""

from __future__ import annotations

import asyncio
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace

import psycopg
import pytest
import sqlalchemy as sa
from rota.sched.apps.app import App
from rota.sched.base.errors import Unreachable
from rota.sched.client.client import AsyncClient, Client
from rota.sched.model.request import new_job
from rota.sched.store import open_store
from rota.sched.store.postgres.connections import connection as postgres_connection
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.shared_connections import SharedConnection
from rota.sched.store.views import Filter
from rota.sched.timing.schedule import Once, after

from tests import forks
from tests.conftest import BOUND
from tests.field.relay import Relay
from tests.sql_servers import engine_of

SERVERS = ["postgres", "mariadb"]
on_servers = pytest.mark.parametrize("url", SERVERS, indirect=True)
on_every_store = pytest.mark.parametrize("url", [*SERVERS, "sqlite"], indirect=True)

app = App("billing")


@app.handler
def send() -> None:
    """A handler."""


@pytest.fixture
def url(request, tmp_path):
    if request.param == "postgres":
        return request.getfixturevalue("store_url")
    url = request.getfixturevalue("mariadb_url") if request.param == "mariadb" else f"sqlite:///{tmp_path}/jobs.db"
    open_store(url).migrate()
    return url


@pytest.fixture(params=[Client, AsyncClient])
def opened(request):
    """Opens either kind of client. Returns a function that sends a request by its name."""

    @contextmanager
    def opened(url, **options):
        client = request.param.open(url, **options)
        with asyncio.Runner() as runner:

            def ask(name, *args, **more):
                answer = getattr(client, name)(*args, **more)
                return runner.run(answer) if request.param is AsyncClient else answer

            try:
                yield ask
            finally:
                ask("close")

    return opened


def submit(store):
    """A transaction that is not safe to repeat."""
    return store.submit([new_job(send.call(), Once())])


@on_servers
def test_a_request_on_a_closed_connection_connects_again(url, opened):
    with Relay(url) as relay, opened(relay.url) as ask:
        store, job = open_store(url), ask("submit", send.call(), after("1h"))
        relay.cut()
        (ref,) = ask("run", submit(store))
        assert not ref.duplicate
        relay.cut()
        assert ask("cancel", job.id).job
        relay.cut()
        assert ask("get", ref.id).id == ref.id


FAILING_COMMIT = """
create sequence public.commits;
create function public.interrupt() returns trigger language plpgsql as $$
begin
  if nextval('public.commits') = 20 then perform {}(pg_backend_pid()), pg_sleep(60); end if;
  return null;
end $$;
create constraint trigger interrupt after insert on rota.job deferrable initially deferred
for each row execute function public.interrupt()"""


@pytest.mark.parametrize("how", ["pg_cancel_backend", "pg_terminate_backend"])
def test_a_submit_returns_only_a_job_that_has_committed(store_url, opened, how):
    """By the twentieth submit, the driver has prepared the statement. Its rows arrive before the error of its commit."""
    answered = set()
    with psycopg.connect(store_url, autocommit=True) as admin, opened(store_url) as ask:
        admin.execute(FAILING_COMMIT.format(how))
        for _ in range(21):
            with suppress(Unreachable):
                answered.add(ask("submit", send.call()).id)
        assert answered == {job for (job,) in admin.execute("select id::text from rota.job")}
    assert len(answered) >= 20


@on_servers
def test_a_connection_that_a_proxy_has_forgotten_is_replaced(url, monkeypatch):
    """The proxy closes the connection only when the next request arrives."""

    class Forgetful(Relay):
        def _connection(self, client):
            connection = super()._connection(client)
            pass_on = connection.pass_on
            connection.pass_on = lambda data: connection.end() if connection in forgotten else pass_on(data)
            known.append(connection)
            return connection

    known, forgotten = [], []
    monkeypatch.setattr(postgres_connection, "IDLE_SECONDS", 0)
    with Forgetful(url) as relay, Client.open(relay.url) as client:
        client.submit(send.call())
        forgotten += known
        (ref,) = client.run(submit(client.store))
        assert not ref.duplicate


@on_servers
def test_a_request_whose_commit_may_have_arrived_is_not_sent_again(url):
    with Relay(url) as relay, Client.open(relay.url) as client:
        client.submit(send.call())
        txn, tries = replace(submit(client.store), single=False), []

        def queries():
            tries.append((yield from txn.queries()))
            relay.cut()

        with pytest.raises(Unreachable) as raised:
            client.run(replace(txn, queries=queries))
    assert (len(tries), raised.value.unknown) == (1, True)


def gives_up(request):
    """Checks that a request raises because of its own timeout, long before the default one."""
    with ThreadPoolExecutor(1) as thread, pytest.raises(Unreachable) as raised:
        thread.submit(request).result(PATIENCE / 2)
    return raised.value.late


@pytest.mark.tier("long")
@on_servers
def test_a_client_keeps_its_timeout_if_the_server_is_silent(url, opened):
    with Relay(url) as relay, opened(relay.url, timeout=1) as ask:
        job = ask("submit", send.call())
        relay.hold()
        assert gives_up(lambda: ask("get", job.id))
        assert gives_up(lambda: ask("get", job.id)), "while it connects"
        relay.release()
        assert ask("get", job.id).id == job.id


@on_every_store
def test_a_client_keeps_its_timeout_if_a_job_is_locked(url, opened):
    table = "rota.job" if url.startswith("postgres") else "rota_job"
    with opened(url, timeout=1) as ask:
        job = ask("submit", send.call(), after("1h"))
        with engine_of(url).begin() as connection:
            connection.execute(sa.text(f"update {table} set queue = queue"))
            assert gives_up(lambda: ask("pause", job.id))
        assert ask("cancel", job.id).job


def test_a_request_that_waits_for_other_threads_keeps_its_timeout(monkeypatch):
    # Or a late request opens a second connection.
    monkeypatch.setattr("rota.sched.store.shared_connections.SHARE_SECONDS", BOUND)
    deadlines, entered, leave = [], threading.Event(), threading.Event()

    class Slow:
        def connection(self, *_):
            return self

        def run(self, txn):
            deadlines.append(txn.deadline)
            entered.set()
            leave.wait(BOUND)

    txn = submit(open_store("sqlite:///unused.db"))
    with ThreadPoolExecutor(1) as thread:
        connection = SharedConnection(Slow(), "test", 0.01)
        thread.submit(connection.run, txn)
        entered.wait(BOUND)
        assert gives_up(lambda: connection.run(txn))
        leave.set()
    assert len(deadlines) == 1


async def test_the_wait_for_other_tasks_counts_towards_the_timeout(tmp_path):
    """One after the other, the requests would take a hundred seconds."""
    url = f"sqlite:///{tmp_path}/jobs.db"
    open_store(url).migrate()
    with closing(sqlite3.connect(tmp_path / "jobs.db")) as other:
        other.execute("begin immediate")
        async with AsyncClient.open(url, timeout=0.1) as client, asyncio.timeout(PATIENCE / 2):
            errors = await asyncio.gather(*(client.submit(send.call()) for _ in range(1000)), return_exceptions=True)
    assert {(type(error), error.late) for error in errors} == {(Unreachable, True)}


FORKING = """
import asyncio, os, sys, threading
from rota import App, AsyncClient, Client

@App("billing").handler
def send() -> None: ...

url, state = sys.argv[1:]
client = (AsyncClient if state == "async" else Client).open(url, timeout=20)

def submit():
    ref = client.submit(send.call())
    ref = asyncio.run(ref) if state == "async" else ref
    os.write(1, f"{ref.id}\\n".encode())

def close():
    asyncio.run(client.close()) if state == "async" else client.close()

def keep_busy():
    while not done.is_set():
        submit()

submit()
done, (reading, writing) = threading.Event(), os.pipe()
thread = threading.Thread(target=keep_busy if state == "busy" else None)
thread.start()
if state == "closed":
    close()
for n in range(3):
    if os.fork() == 0:
        if n:  # the first child exits without a request
            os.close(writing)
            for _ in range(10):
                submit()
            os.read(reading, 1)  # until the parent has closed its client
            submit()
        sys.exit()
assert os.wait()[1] == 0
for _ in range(10):
    submit()
done.set()
thread.join()
close()
os.close(writing)
assert [os.wait()[1], os.wait()[1]] == [0, 0]
"""


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("state", ["open", "closed", "busy", "async"])
def test_each_job_of_a_parent_and_its_forked_children_is_stored(url, state):
    quiet = "import warnings; warnings.simplefilter('ignore', DeprecationWarning)"
    done = forks.run([forks.PYTHON, "-P", "-c", quiet + FORKING, url, state])
    assert (done.returncode, done.stderr) == (0, "")
    with Client.open(url) as client:
        stored = {row["id"] for row in client.run(client.store.find("job", Filter(limit=None))).rows}
    assert len(done.stdout.split()) >= 33
    assert set(done.stdout.split()) <= stored


@pytest.mark.parametrize("url", ["mariadb"], indirect=True)
def test_a_child_neither_closes_nor_uses_the_connection_of_its_parent(url):
    code = """
import os, sys
import sqlalchemy as sa
from rota import Client
from rota.sched.store.transaction import Query, transaction

@transaction()
def connection_id():
    return (yield Query(sa.text("select connection_id()")))

client = Client.open(sys.argv[1])
before = client.run(connection_id())
if os.fork() == 0:
    sys.exit()
os.wait()
print(client.run(connection_id()) == before, flush=True)
client.close()
if os.fork() == 0:
    print(client.run(connection_id()) != before)
else:
    os.wait()
"""
    assert subprocess.check_output([sys.executable, "-P", "-c", code, url], timeout=BOUND) == b"True\nTrue\n"
