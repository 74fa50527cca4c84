"""Job keys and names belong to their tenant, through each door and under concurrency."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import psycopg
import pytest
import sqlalchemy as sa
from rota import App, AsyncClient, Call, Client, Conflict, Context, after, every
from rota.cli.main import app as command
from rota.sched.model.inheritance import INHERITANCE, Inheritance
from rota.sched.model.names import HandlerRow
from rota.testing import Sandbox
from typer.testing import CliRunner

from tests import roles
from tests.sql_servers import engine_of
from tests.store.stores import POSTGRES, on, on_every_store, on_servers
from tests.waiting import BOUND

SEND = Call("send", {}, "mail")
LATER = after("1d")
WAYS = {
    "key": (LATER, {"key": "pay"}),
    "replace": (LATER, {"key": "pay", "on_conflict": "replace"}),
    "name": (every("1d"), {"name": "pay"}),
    "upsert": (every("1d"), {"name": "pay", "on_conflict": "replace"}),
}


@pytest.fixture
def client(user_store):
    with closing(Client(user_store.store)) as client:
        client.run(client.store.announce([HandlerRow("send", "shop", "mail", {})], ["mail"]))
        yield client


def rota(user_store, line):
    return CliRunner().invoke(command, line.split(), env={"ROTA_STORE": user_store.url, "ROTA_DEBUG": ""})


def tenants(client):
    return sorted(row["tenant"] or "" for row in client.jobs())


@on_servers
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("first", "second"), [("acme", None), (None, "acme"), ("acme", "globex")])
def test_a_submit_sees_the_open_submit_of_its_key_or_name(user_store, client, way, first, second):
    submit = partial(client.submit, SEND, WAYS[way][0], **WAYS[way][1])
    with ThreadPoolExecutor(1) as pool, user_store.engine.connect() as connection:
        submit(tenant=first, connection=connection)
        other = pool.submit(submit, tenant=second)
        with pytest.raises(TimeoutError):
            other.result(0.1)
        connection.commit()
        error = other.exception(BOUND)
    assert (type(error), tenants(client)) == (
        (type(None), [first, second]) if first and second else (Conflict, [first or ""])
    )


@on_servers
@pytest.mark.parametrize("way", ["key", "name"])
@pytest.mark.parametrize(("first", "second"), [("acme", None), (None, "acme")])
def test_an_old_snapshot_does_not_split_a_key_or_name(user_store, client, way, first, second):
    submit = partial(client.submit, SEND, WAYS[way][0], **WAYS[way][1])
    engine = engine_of(user_store.url, isolation_level="REPEATABLE READ")
    with engine.connect() as connection:
        connection.execute(sa.text("select * from charge"))
        submit(tenant=first)
        with pytest.raises(Exception, match=r"is in use with|could not serialize|has changed since"):
            submit(tenant=second, connection=connection)
    engine.dispose()
    assert tenants(client) == [first or ""]


@on_every_store
def test_a_signal_and_a_need_reach_the_job_of_their_tenant(user_store, client):
    chat = partial(client.submit, SEND, LATER, key="chat", on_conflict="keep", signal_key="1")
    jobs = {tenant: chat(signal=("message", tenant), tenant=tenant).id for tenant in ("acme", "globex")}
    with pytest.raises(Conflict, match="is in use with a tenant"):
        chat(signal="message")
    for tenant, job in jobs.items():
        assert chat(signal=("message", tenant), tenant=tenant).id == job
        assert [each["value"] for each in client.get(job).signals] == [tenant]
    for tenant in jobs:
        client.submit(SEND, needs=["chat"], tenant=tenant)
    needed = user_store.sql(f"select member from {'rota.' if user_store.engine.name == 'postgresql' else 'rota_'}need")
    assert sorted(map(str, needed)) == sorted(jobs.values())


@on(POSTGRES)
@pytest.mark.parametrize(
    "call",
    [
        "rota.submit('send', key => %s, tenant => %s)",
        "rota.start_or_signal('send', '{}', %s, 'go', '1', 'n', tenant => %s)",
    ],
)
def test_the_sql_functions_keep_tenants_apart(user_store, client, call):
    with psycopg.connect(roles.as_role("client", user_store.url), autocommit=True) as db:

        def submit(key, tenant):
            return db.execute(f"select {call}::text", [key, tenant]).fetchone()[0]

        acme, globex = submit("pay", "acme"), submit("pay", "globex")
        assert acme != globex == submit("pay", "globex")
        assert client.submit(SEND, key="pay", tenant="acme", on_conflict="keep").id == acme
        submit("plain", None)
        for key, tenant, cause in (("pay", None, "with"), ("plain", "acme", "without")):
            with pytest.raises(psycopg.errors.UniqueViolation, match=f"is in use {cause} a tenant"):
                submit(key, tenant)
    assert tenants(client) == ["", "acme", "globex"]


def test_a_handler_finds_the_job_of_its_own_tenant_first():
    app, found = App("shop"), {}

    @app.handler
    def look(ctx: Context) -> None:
        found[ctx.tenant] = sandbox.client.get("pay").id

    with Sandbox(app) as sandbox:
        jobs = {each: look.call().submit(LATER, key="pay", tenant=each).id for each in ("acme", "globex")}
        for tenant in jobs:
            look.call().submit(tenant=tenant)
        sandbox.advance("1m")
    assert found == jobs


@on_every_store
async def test_each_client_passes_on_the_tenant_of_the_handler(user_store, client):
    _, globex = (client.submit(SEND, LATER, key="pay", tenant=each).id for each in ("acme", "globex"))
    async with AsyncClient(user_store.store) as other:
        with INHERITANCE.set(Inheritance("globex", None)):
            assert client.get("pay").id == (await other.get("pay")).id == globex


@on(POSTGRES)
def test_a_command_takes_the_tenant_of_a_name(user_store, client):
    acme, globex = (client.submit(SEND, every("1d"), name="pay", tenant=each).id for each in ("acme", "globex"))
    refused = rota(user_store, "cancel pay")
    assert (refused.exit_code, "(acme, globex): choose one with --tenant" in refused.output) == (1, True)
    assert rota(user_store, f"cancel {acme} --tenant globex").exit_code == 1
    assert json.loads(rota(user_store, "show pay --tenant globex --json").stdout)["id"] == globex
    for line in ("pause pay", "resume pay", "update pay --every 2d", "explain pay", "trigger pay", "cancel pay"):
        assert (done := rota(user_store, f"{line} --tenant globex")).exit_code == 0, done.output
    assert [(row["id"], row["version"], row["paused"]) for row in client.jobs()] == [(acme, 1, False)]


@on(POSTGRES)
def test_the_rows_of_a_file_share_a_key_only_within_a_tenant(user_store, client, tmp_path):
    (file := tmp_path / "jobs.csv").write_text("job.key,job.tenant\npay,acme\npay,globex\n")
    for _ in range(2):
        assert (done := rota(user_store, f"submit send --file {file}")).exit_code == 0, done.output
    assert tenants(client) == ["acme", "globex"]


def test_a_declared_schedule_leaves_the_name_of_another_tenant_alone():
    app, ran = App("shop"), []

    @app.handler
    def pay(ctx: Context) -> None:
        ran.append(ctx.tenant)

    app.schedule("pay", pay.call(), every("1h"), tenant="acme")
    with Sandbox(app) as sandbox:
        pay.call().submit(every("1h"), name="pay", tenant="globex", on_conflict="replace")
        assert [each.what for each in sandbox.client.apply(app)] == ["added"]
        assert sandbox.client.apply(app) == []
        sandbox.advance("61m")
    assert sorted(ran) == ["acme", "globex"]
