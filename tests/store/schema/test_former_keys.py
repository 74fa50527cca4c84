"""The migration moves the keys, names and memories that 0.7.0 has stored to the tenant of their job."""

import json
from contextlib import closing

import pytest
from rota import Call, Client, Conflict, after, every
from rota.sched.model.request import new_job
from rota.sched.store import open_store
from rota.sched.store.common.find_job import job_of_tenant
from rota.sched.store.postgres import migrate
from rota.sched.store.sql import tables as t

from tests.store.schema.test_former_pauses import AT, LATER, insert

SEND, DAY, ONCE = Call("send", {}, "mail"), after("1d"), every("1h", max_runs=1)
KEYED, PLAIN, NAMED, ENDED, GONE = (f"0199c1d2-7b31-7c0e-8000-00000000000{n}" for n in range(5))


def add_rows(connection, prefix, *, job, ended, table_of_ended):
    def row(table, text, scope, **values):
        own = {"key": text, "scope": scope} if table == "key" else {"name": text}
        insert(connection, prefix + table, **(own if prefix == "rota." else {"id": t.key_id(text, scope)}), **values)

    call = {"queue": "mail", "handler": "send", "args": "{}", "scheduled_for": LATER}
    for id_, tenant, name in ((KEYED, "acme", None), (PLAIN, None, None), (NAMED, "acme", "live")):
        insert(
            connection,
            f"{prefix}job",
            id=id_,
            tenant=tenant,
            name=name,
            next_run_at=LATER,
            created_at=AT,
            **call,
            **job,
        )
    ended |= {"due_at": AT, "claimed_at": AT, "attempt": 1, "losses": 0}
    insert(connection, prefix + table_of_ended, job_id=ENDED, tenant="acme", **call, **ended)
    for key, id_, tenant in (("pay", KEYED, "acme"), ("plain", PLAIN, None)):
        row("key", key, "", job_id=id_, request=new_job(SEND, DAY, key=key, tenant=tenant).request, until=LATER)
    row("former_name", "ended", "former names", job_id=ENDED, until=LATER)
    for name, id_ in (("ended", ENDED), ("gone", GONE)):
        request = new_job(SEND, ONCE, name=name, tenant="acme").request
        memory = {"job": id_, "request": request, "runs": 1, "finally_runs": 1}
        row("applied_schedule", name, "declared schedules", memories=json.dumps({"": memory}))


def check(store):
    client = Client(store)
    assert client.submit(SEND, DAY, key="pay", tenant="acme").id == KEYED
    assert client.submit(SEND, DAY, key="plain").id == PLAIN
    with pytest.raises(Conflict, match="in use with a tenant"):
        client.submit(SEND, DAY, key="pay")
    assert not client.submit(SEND, DAY, key="pay", tenant="globex").duplicate
    assert [client.run(job_of_tenant(store, name, "acme")) for name in ("live", "ended")] == [NAMED, ENDED]
    for name, id_ in (("ended", ENDED), ("gone", GONE)):
        assert client.submit(SEND, ONCE, name=name, tenant="acme", on_conflict="replace").id == id_
    assert not client.submit(SEND, ONCE, name="ended", on_conflict="replace").duplicate
    client.close()


def test_postgres_moves_its_keys_and_names(empty_store_url):
    with closing(open_store(empty_store_url)) as store:
        engine = store.engine("migrate", 1)
        with engine.begin() as connection:
            script = "".join(migrate.migrations("", "0908"))
            connection.exec_driver_sql(script, execution_options={"no_parameters": True})
            ended = {"part": 0, "died_at": AT, "reason": "failed"}
            add_rows(connection, "rota.", job={"part": 0}, ended=ended, table_of_ended="dead")
        engine.dispose()
        store.migrate()
        check(store)
