"""Dead letters: the ledger records every death. The broker's queue of dead letters is a copy that may be late or incomplete."""

from __future__ import annotations

import itertools
import json
import signal

import pika
import pytest
from app import broken
from rota import Client
from rota.sched.broker.topology import DEAD, DELAY_DUE, JOBS, work_topology
from servers.management import Management

from tests.conftest import BOUND
from tests.field.broker import QUEUE, channel, path, ready, vhost
from tests.integration.conftest import fleet_on

DEATHS = "select count(*) from rota.dead"


def set_policy(management, broker_url, pattern, **definition):
    policy = {"pattern": pattern, "apply-to": "queues", "definition": definition}
    management.request("PUT", f"/api/policies/{vhost(broker_url)}/policy", policy)


@pytest.mark.tier("long")
def test_dlq_01_undeliverable_dead_letters_are_reported_and_arrive_later(node, node_url, store_url, tmp_path):
    """Without `leads_somewhere(publisher, DEAD)` in `_broker_checks` (sched/broker/rabbitmq/checkup.py), doctor does not report them. Without
    `publisher.declare()` there, they do not arrive.
    """
    # By default, a broker retries undeliverable dead letters only every three minutes. `node` does so every five seconds.
    with fleet_on(store_url, node_url, tmp_path) as fleet:
        assert fleet.doctor()[1]["topology"]["state"] == "ok", "doctor has declared the topology"
        worker = fleet.start("worker")
        fleet.until("the queue", lambda: ready(node_url) == 0)
        worker.kill()
        worker.wait()
        with channel(node_url) as admin:
            admin.queue_unbind(DEAD, DEAD, "")
            for n in range(100):
                admin.basic_publish("", QUEUE, b"{}", pika.BasicProperties(message_id=str(n), delivery_mode=2))
            for method, _, _ in itertools.islice(admin.consume(QUEUE, inactivity_timeout=BOUND), 100):
                admin.basic_reject(method.delivery_tag, requeue=False)
            admin.cancel()
        fleet.until("the broker to keep all of them", lambda: kept(node, node_url) == 100)
        code, checks = fleet.doctor()
        assert code == 1
        assert "no queue was bound to the exchange rota.dead" in checks["dead letters"]["text"]
        assert checks["dead letters"]["remedy"]
        fleet.until("all to arrive", lambda: ready(node_url, DEAD) == 100)
        assert "dead letters" not in fleet.doctor()[1]


def kept(node, node_url):
    """The number of dead letters that the broker could not deliver. Its HTTP API reports them with a delay."""
    found = Management(node.url, node.management_url).request("GET", path(node_url))
    return found.get("messages_dlx")


def test_dlq_11_a_policy_that_would_delete_waiting_dead_letters_is_reported(
    management, store_url, broker_url, tmp_path
):
    """A policy overrides the queue's own argument. Without the loop over prefixes in `probe` (sched/broker/rabbitmq/probe.py), a
    policy that covers only work queues or only rungs is not found.
    """
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        assert "dead-lettering" not in fleet.doctor()[1]
        for pattern, queues in (
            ("^rota", "rota.q.* and rota.delay.v1.*"),
            ("^rota.q.", "rota.q.*"),
            ("^rota.delay.", "rota.delay.v1.*"),
        ):
            set_policy(management, broker_url, pattern, overflow="drop-head")
            found = fleet.doctor()[1]["dead-lettering"]
            assert found["state"] == "warning"
            assert f"does not work for queues {queues}," in found["text"]
            assert "a policy with `overflow`" in found["text"]


def test_dlq_02_a_length_limit_on_the_queue_of_dead_letters_loses_no_dead_run(fleet, management):
    """A policy keeps ten dead letters and drops the others while no scheduler consumes them. Without `insert into rota.dead` in
    FINISH (sched/store/postgres/runs/begin_and_end.py), the others would be lost.
    """
    broker_url = fleet.env["ROTA_BROKER"]
    scheduler, worker = fleet.nodes
    fleet.until_connected()
    worker.send_signal(signal.SIGTERM)
    worker.wait(BOUND)
    set_policy(management, broker_url, "^rota.dead$", **{"max-length": 10, "overflow": "drop-head"})
    with Client.open(fleet.store) as client:
        client.submit_many([broken.call(key=f"k{n}") for n in range(30)])
    fleet.until("the work messages", lambda: ready(broker_url) == 30)
    scheduler.send_signal(signal.SIGTERM)
    scheduler.wait(BOUND)
    fleet.start("worker")
    fleet.until("all to die", lambda: fleet.value(DEATHS) == 30)
    fleet.until("the dead letters", lambda: ready(broker_url, DEAD) == 10)
    assert "10 messages are waiting" in fleet.doctor()[1][DEAD]["text"]
    fleet.start("scheduler")
    with Client.open(fleet.store) as client:
        for run in map(json.loads, fleet.rota("dead", "--json").splitlines()):
            client.redrive(f"{run['job_id']}@{run['scheduled_for']}", args={**run["args"], "fixed": True})
    fleet.until("all effects", lambda: fleet.value("select count(distinct key) from demo_effect") == 30)
    fleet.until("the queue to be empty", lambda: ready(broker_url, DEAD) == 0)


@pytest.mark.tier("long")
def test_dlq_04_dlq_05_the_ledger_counts_attempts_and_headers_do_not_grow(fleet):
    """A service submits a job with 64 KiB of headers. The job dies and is redriven repeatedly, while a tool publishes copies of
    its messages. Without `attempt = r.attempt + 1` in BEGIN (sched/store/postgres/runs/begin_and_end.py), it is retried for ever. If
    `defer` (workers/inbox/messages.py) passed headers on, they would grow.
    """
    broker_url = fleet.env["ROTA_BROKER"]
    fleet.until_connected()
    seen: list[tuple[str, int]] = []
    with channel(broker_url) as spy:
        spy.queue_declare("rota.spy", durable=True, arguments={"x-queue-type": "quorum"})
        for exchange, key in ((JOBS, QUEUE), (DELAY_DUE, work_topology("demo")[-1].key), (DEAD, "")):
            spy.queue_bind("rota.spy", exchange, key)
        command = {"handler": "broken", "args": {"key": "k"}, "retry": {"attempts": 4, "base": 0.5}}
        properties = pika.BasicProperties(
            type="job.submit", app_id="service", message_id="1", headers={"trace": "x" * 65_536}
        )
        spy.basic_publish("rota.submit", "job.submit", json.dumps(command).encode(), properties)

        def look() -> None:
            for method, properties, body in iter(lambda: spy.basic_get("rota.spy", auto_ack=True), (None, None, None)):
                headers = properties.headers or {}
                seen.append((method.exchange, len(b"".join(pieces(headers)))))
                if (deaths := headers.get("x-death")) and len(seen) < 50:
                    copied = {**headers, "x-death": [{**deaths[0], "count": 99}], "x-delivery-count": 99}
                    spy.basic_publish("", QUEUE, body, pika.BasicProperties(headers=copied))

        for n in range(3):
            fleet.until("the run to die", lambda: look() or fleet.value(DEATHS) == 1)
            assert fleet.value("select attempt from rota.dead") == 4
            assert fleet.value("select jsonb_array_length(errors) from rota.dead") == 4 * (n + 1)
            if n < 2:
                run = json.loads(fleet.rota("dead", "--json"))
                fleet.rota("redrive", f"{run['job_id']}@{run['scheduled_for']}")
        fleet.until("the last dead letter", lambda: look() or [exchange for exchange, _ in seen].count(DEAD) >= 3)
    fleet.until("the copies to be dropped", lambda: ready(broker_url) == 0)
    assert fleet.value(DEATHS) == 1
    sizes = {exchange: [size for e, size in seen if e == exchange] for exchange in {exchange for exchange, _ in seen}}
    assert max(sizes.pop(JOBS)) < 256
    assert len(sizes) > 1
    assert all(max(each) - min(each) < 1024 and max(each) < 4096 for each in sizes.values()), sizes


def pieces(headers):
    """An AMQP table as it is encoded on the wire."""
    found: list[bytes] = []
    pika.data.encode_table(found, headers)
    return found
