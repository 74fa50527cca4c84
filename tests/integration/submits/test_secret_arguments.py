"""A secret argument reaches its handler on each way, and is in no table, message, log, export or screen."""

from __future__ import annotations

import asyncio
import gzip
import json
import sys
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import urlsplit

import pika
import psycopg
import pytest
from psycopg import sql
from pydantic import SecretBytes, SecretStr
from rota import BrokerClient, Call, Client, RunFailed, UsageError, after

from tests.conftest import BOUND
from tests.integration.conftest import fleet_on

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE))  # for secrets_app, here and in the nodes

from secrets_app import Login, checksum, parent, use  # noqa: E402 - needs the path above

KEY, OTHER_KEY = "a-key-for-tests-" * 2, "another-test-key" * 2
TEXT = "rumpelstiltskin"
"""No mask recognizes this text, or the name of its argument."""
SECRET = SecretStr(TEXT)


@pytest.fixture
def fleet(store_url, make_vhost, tmp_path, monkeypatch):
    """A scheduler without a key, and a worker with one."""
    with fleet_on(store_url, make_vhost(), tmp_path) as fleet:
        fleet.env |= {"ROTA_APP": "secrets_app:app", "PYTHONPATH": str(HERE), "VAULT_PHRASE": TEXT}
        fleet.start("scheduler")
        fleet.env["ROTA_SECRET_KEYS"] = KEY
        monkeypatch.setenv("ROTA_SECRET_KEYS", KEY)
        fleet.start("worker")
        fleet.until_working()
        fleet.until_connected()
        yield fleet


@pytest.fixture
def published(fleet, management):
    """A function that returns all messages of the vhost, from RabbitMQ's firehose."""
    vhost = urlsplit(fleet.env["ROTA_BROKER"]).path[1:]
    management.request("PUT", f"/api/vhosts/{vhost}", {"tracing": True})
    with closing(pika.BlockingConnection(pika.URLParameters(management.vhost_url(vhost)))) as connection:
        channel = connection.channel()
        queue = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(queue, "amq.rabbitmq.trace", "publish.#")

        def read():
            channel.basic_publish("amq.topic", "end", b"the end")
            for _, properties, body in channel.consume(queue, auto_ack=True, inactivity_timeout=BOUND):
                if body == b"the end":
                    return
                yield f"{properties.headers} {body.decode()}"

        yield lambda: "\n".join(read())


def dump(fleet) -> str:
    tables = fleet.db.execute("select tablename from pg_tables where schemaname = 'rota'").fetchall()
    queries = [sql.SQL("select t::text from {} t").format(sql.Identifier("rota", name)) for (name,) in tables]
    return "\n".join(row for query in queries for (row,) in fleet.db.execute(query))


async def over_amqp(fleet, call):
    async with BrokerClient.open(fleet.env["ROTA_BROKER"]) as client:
        return await client.submit(call)


@pytest.mark.tier("core")
def test_a_secret_is_in_no_table_message_log_export_or_screen(fleet, published, tmp_path):
    (rows := tmp_path / "rows.csv").write_text(f"phrase\n{TEXT}\n")
    login = Login(user="ada", phrases=[SECRET], raw=SecretBytes(TEXT.encode() + b"\xff"))
    today = datetime.now(UTC).date()
    with Client.open(fleet.store) as client:
        later = client.submit(use.call(SecretStr("another")), after("1d")).id
        jobs = [
            client.submit(use.call(SECRET, login), key="k"),
            client.submit(Call("use", {"phrase": SECRET}, "vault")),
            asyncio.run(over_amqp(fleet, use.call(TEXT))),
            fleet.rota("submit", "use", "--args", json.dumps({"phrase": TEXT})).strip(),
            later,
        ]
        screens = [
            fleet.rota("update", later, "--arg", f"phrase={TEXT}", "--in", "1ms"),
            fleet.rota("submit", "use", "--file", str(rows)),
            fleet.rota("apply", "secrets_app:app"),
        ]
        family = client.submit(parent.call(SECRET))
        failing = [client.submit(Call(name, {"phrase": SECRET}, "vault")) for name in ("careless", "isolated")]
        assert [client.wait(job, BOUND) for job in jobs] == [checksum(TEXT)] * len(jobs)
        assert client.wait(family, BOUND) == [checksum(TEXT)] * 2
        for job in failing:
            with pytest.raises(RunFailed, match=r"does not know '\*\*\*'"):
                client.wait(job, BOUND)
    ended = "select count(*) >= 13 from rota.history where outcome = 'succeeded'"
    fleet.until("the row, the children and both reports", lambda: fleet.value(ended))
    screens += [fleet.rota("show", job.id, "--json") for job in (family, *failing)]
    fleet.rota("export", "--day", str(today), "--out", str(export := tmp_path / "export.gz"))
    places = {
        "store": dump(fleet),
        "broker": published(),
        "logs": "".join(map(fleet.log_of, fleet.nodes)),
        "export": gzip.decompress(export.read_bytes()).decode(),
        "screens": "".join(screens),
    }
    for place, text in places.items():
        assert "rota:secret" in text, f"the {place} lack the jobs"
        assert [each for each in (TEXT, TEXT.encode().hex(), KEY) if each in text] == [], place


def test_a_sender_that_cannot_encrypt_is_refused(fleet):
    nested = {"phrase": {"rota:secret": "00000000.00"}, "login": {"user": "ada", "phrases": [TEXT]}}
    for args, path in (({"phrase": TEXT}, r"use\.phrase"), (nested, r"use\.login\.phrases\[0\]")):
        refusal = f"argument {path} is secret, but was given as plain text"
        with pytest.raises(UsageError, match=refusal) as by_amqp:
            asyncio.run(over_amqp(fleet, Call("use", args)))
        with pytest.raises(psycopg.errors.InvalidParameterValue, match=refusal) as by_sql:
            fleet.value("select rota.submit('use', %s)", json.dumps(args))
        assert TEXT not in f"{by_amqp.value} {by_sql.value}"
    del fleet.env["ROTA_SECRET_KEYS"]
    assert "KEYS is not set" in fleet.rota("submit", "use", "--args", json.dumps({"phrase": TEXT}), code=2)
    assert TEXT not in dump(fleet)


@pytest.mark.tier("long")
def test_a_job_waits_for_a_worker_with_its_key_and_a_file_is_stored_once(fleet, monkeypatch, tmp_path):
    (rows := tmp_path / "rows.csv").write_text(f"phrase\n{TEXT}\nanother\n")
    assert "stored 2 jobs" in fleet.rota("submit", "use", "--file", str(rows))
    fleet.env["ROTA_SECRET_KEYS"] = f"{OTHER_KEY},{KEY}"
    assert "2 already stored" in fleet.rota("submit", "use", "--file", str(rows))
    monkeypatch.setenv("ROTA_SECRET_KEYS", OTHER_KEY)
    with Client.open(fleet.store) as client:
        job = client.submit(use.call(SECRET))
        fleet.until("the worker to defer the job", lambda: "add that key" in str(client.explain(job)))
        fleet.start("worker")
        fleet.nodes[1].terminate()
        assert client.wait(job, BOUND) == checksum(TEXT)
