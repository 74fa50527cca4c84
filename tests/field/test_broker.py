"""The broker: connections, confirms, consumers and topology. The test of BRK-12 is in tests/broker/test_topology.py."""

from __future__ import annotations

import contextlib
import itertools
import json
import re
import signal
import threading
import time
from urllib.parse import urlsplit

import pika
import pytest
from app import effect
from field_app import held as waits
from field_app import mends
from rota import Client, every
from rota.sched.base.ids import partition_of
from rota.sched.broker.topology import delay_route, work_queue

from tests.conftest import BOUND, low_on
from tests.field.broker import QUEUE, channel, path, ready
from tests.field.conftest import Field
from tests.field.relay import Relay
from tests.integration.conftest import fleet_on

SCHEDULERS = "select id from rota.member where kind = 'scheduler' and state = 'live' and stats->'degraded' ? %s"
WORKERS = SCHEDULERS.replace("scheduler", "worker")


class Service(threading.Thread):
    """A program that submits one job after the other over AMQP until it is stopped. It repeats submits without a confirm."""

    def __init__(self, broker_url):
        super().__init__(daemon=True)
        self.confirmed = 0
        self.over = threading.Event()
        self._broker_url = broker_url

    def run(self):
        while not self.over.wait(0.1):  # connections without a pause can keep a broker from stopping
            with contextlib.suppress(pika.exceptions.AMQPError, OSError):
                self._submit()

    def _submit(self):
        with pika.BlockingConnection(pika.URLParameters(self._broker_url)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            while not self.over.wait(0.02):
                body = {"handler": "effect", "args": {"key": f"amqp-{self.confirmed}"}}
                properties = pika.BasicProperties(
                    type="job.submit", app_id="service", message_id=str(self.confirmed), delivery_mode=2
                )
                channel.basic_publish(
                    "rota.submit", "job.submit", json.dumps(body).encode(), properties, mandatory=True
                )
                self.confirmed += 1


def test_brk_01_brk_06_brk_16_jobs_accepted_while_connections_break_run_once(node, node_url, store_url, tmp_path):
    """Jobs arrive through the store and over AMQP, while connections are cut and the broker restarts.

    Without `self._later(number)` in `_settled` (sched/scheduler/dispatch.py), unconfirmed messages are lost. Without
    `await self._start(calls, queue)` in `_open` (sched/broker/rabbitmq/consumer.py), consumers stop at the first cut.
    """
    with Relay(node_url) as relay, fleet_on(store_url, relay.url, tmp_path) as fleet:
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        fleet.until("both nodes to be ready", lambda: fleet.value(f"{READY}") == 2)
        service = Service(node_url)
        service.start()
        with Client.open(fleet.store) as client, contextlib.ExitStack() as stack:
            stack.callback(service.over.set)
            for n in itertools.count():
                client.submit(effect.call(key=f"store-{n}"))
                if n in {15, 30, 45}:
                    relay.cut()
                if n == 60:
                    node.reload()
                    client.submit(effect.call(key="probe"))
                    fleet.until("the probe", lambda: fleet.effects("probe"))
                if n == 80:
                    break
                time.sleep(0.02)
        service.join()
        expected = {"probe", *(f"store-{m}" for m in range(81)), *(f"amqp-{m}" for m in range(service.confirmed))}
        fleet.until("all effects", lambda: fleet.value("select count(*) from demo_effect") >= len(expected))
        fleet.until("all runs to end", lambda: fleet.value("select count(*) from rota.run") == 0)
        rows = fleet.db.execute("select key, count(*) from demo_effect group by key").fetchall()
        assert set(dict(rows)) - expected <= {f"amqp-{service.confirmed}"}, "the last submit may have lost its confirm"
        assert {key: n for key, n in rows if key in expected} == dict.fromkeys(expected, 1)
        assert not any("Traceback" in fleet.log_of(process) for process in fleet.nodes)


READY = "select count(*) from rota.member where state = 'live' and stats->'degraded' = '[]'"


@pytest.mark.tier("long")
def test_brk_03_brk_07_a_deleted_queue_is_declared_again_by_its_worker_or_its_scheduler(fleet, management):
    """The worker that consumes the queue declares it again. Without a worker, the broker returns the scheduler's messages.

    Without `add_on_cancel_callback` (sched/broker/rabbitmq/consumer.py), the worker stops consuming. Without
    `self._declared.discard(queue)` in `_settled` (sched/scheduler/dispatch.py), messages are returned for ever.
    """
    worker, broker_url = fleet.nodes[1], fleet.env["ROTA_BROKER"]
    with Client.open(fleet.store) as client:
        for key in ("first", "second"):
            client.submit(effect.call(key=key))
            fleet.until(f"the effect of {key}", lambda key=key: fleet.effects(key))
            fleet.until("the ack", lambda: held(fleet) == 0 and ready(broker_url) == 0)
            if key == "first":
                management.request("DELETE", path(broker_url))
                fleet.until("the worker to declare the queue again", lambda: ready(broker_url) == 0)
        worker.send_signal(signal.SIGTERM)
        worker.wait(BOUND)
        management.request("DELETE", path(broker_url))
        client.submit_many([effect.call(key=f"k{n}") for n in range(10)])
        fleet.until("the queue to exist again, with all messages", lambda: (ready(broker_url) or 0) >= 10)
    fleet.until("the returned messages to be counted", lambda: fleet.status()["republished"]["returned"])
    fleet.start("worker")
    fleet.until("all effects", lambda: fleet.value("select count(*) from demo_effect") == 12)
    assert fleet.value("select count(distinct key) from demo_effect") == 12


@pytest.mark.tier("long")
def test_brk_04_an_alarm_of_the_broker_delays_ticks_but_loses_none(node, node_url, store_url, tmp_path):
    """Without `connection.blocked` in `problems` (sched/node/broker_checks.py), the status does not show the alarm."""
    with fleet_on(store_url, node_url, tmp_path) as fleet:
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.env["ROTA_DRAIN_TIMEOUT"] = "1h"
        second = fleet.start("scheduler", "--drain-timeout", "4s")
        fleet.until_working()
        with Client.open(fleet.store) as client:
            fleet.until("both schedulers", lambda: len(fleet.status()["members"]) == 3)
            keys, shares = [], set()
            while len(shares) < 2:  # only a scheduler that publishes learns of the alarm
                keys.append(key := f"beat-{len(keys)}")
                ref = client.submit(effect.call(key=key), every(1, misfire="run_all"), name=key)
                shares.add(partition_of(ref.id) % 2)
            fleet.until("ticks", lambda: min(map(fleet.effects, keys)) >= 2)
            with low_on("memory", node):
                fleet.until(
                    "both schedulers to report it",
                    lambda: len(fleet.db.execute(SCHEDULERS, ["broker_blocked"]).fetchall()) == 2,
                )
                assert "broker_blocked" in fleet.status()["degraded"]
                second.send_signal(signal.SIGTERM)
                assert second.wait(BOUND) == 0  # its own drain timeout ends the wait for confirms
            fleet.db.execute("delete from rota.job")  # a cancel would also end the runs that wait
        fleet.until("all runs to end", lambda: fleet.value("select count(*) from rota.run") == 0)
        for key in keys:
            rows = fleet.db.execute("select tick from demo_effect where key = %s order by tick", [key]).fetchall()
            assert {(b - a).total_seconds() for (a,), (b,) in itertools.pairwise(rows)} == {1}


@pytest.mark.tier("long")
def test_brk_09_a_worker_whose_broker_falls_silent_reports_it_and_reconnects(store_url, broker_url, tmp_path):
    """The connections are half-open: no data passes, and neither side is notified. A heartbeat of 0 would never notice that, so
    it is rejected (tests/broker/test_urls.py). Without `heartbeat=address.heartbeat` (sched/broker/rabbitmq/wire.py), one
    of the two connections needs half a minute to notice it, until a request times out, and the other one a minute.
    """
    with Relay(f"{broker_url}?heartbeat=1") as relay, fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.start("scheduler")
        fleet.env["ROTA_BROKER"] = relay.url
        worker = fleet.start("worker")
        fleet.until_working()
        fleet.until("both nodes to be ready", lambda: fleet.value(READY) == 2)
        before = len(fleet.log_of(worker))  # a machine that pauses for seconds lets heartbeats fail, too
        relay.hold()
        fleet.until("the worker to report it", lambda: fleet.value(WORKERS, "broker"))
        missed = re.compile(
            r"connection (.+?) is down: (?:No activity or too many missed heartbeats in the last 1 seconds|the broker.s heartbeats are missing)"
        )
        fleet.until(
            "both connections to miss heartbeats", lambda: len({*missed.findall(fleet.log_of(worker), before)}) == 2
        )
        relay.release()
        fleet.rota("submit", "effect", "--args", '{"key": "k"}')
        fleet.until("the effect", lambda: fleet.effects("k"))


def test_brk_10_a_run_whose_connection_breaks_ends_once_and_its_second_delivery_is_settled(
    store_url, broker_url, tmp_path
):
    """Without `self.messages.defer(...)` in `_explain` (workers/pipeline.py), the second delivery is never settled."""
    with Relay(broker_url) as relay, contextlib.closing(Field(store_url, broker_url, tmp_path)) as field:
        field.open("mended")
        field.start("scheduler")
        field.env["ROTA_BROKER"] = relay.url
        worker = field.start("worker")
        field.until_working()
        field.until_connected()
        queue = work_queue("field")
        with channel(broker_url) as spy:  # it keeps a copy of each message that enters the ladder
            spy.queue_declare("rota.spy", durable=True)
            spy.queue_bind("rota.spy", delay_route(1, "field")[0], "#")
        with Client.open(field.store) as client:
            client.submit(waits.call(key="k", way="transaction"))
            field.until("the run to begin", lambda: field.executions("k"))
            relay.cut()
            field.until("the second delivery to be deferred", lambda: ready(broker_url, "rota.spy"))
            field.open("k-1")
            field.until("the effect", lambda: field.value("select count(*) from field_effect where key = 'k'"))
            client.submit(mends.call(key="next"))
        field.until("the next one", lambda: field.value("select count(*) from field_effect where key = 'next'"))
        field.until("all messages to be settled", lambda: held(field) == 0 and ready(broker_url, queue) == 0)
        assert field.value("select count(*) from field_effect") == 2
        assert worker.poll() is None
        assert "PRECONDITION" not in field.log_of(worker)


def held(fleet):
    return fleet.value("select (stats->>'held')::int from rota.member where kind = 'worker' and state = 'live'")


def test_brk_13_runs_for_a_queue_without_a_leader_wait_in_the_store(node, node_url, store_url, tmp_path):
    """The queue's only Raft node is stopped and restarted, as in a cluster that loses its majority. In between, the scheduler
    that has published to it is killed. Without `adopt` in LOST (sched/store/postgres/upkeep/sweep_dead_nodes.py), its messages are lost.
    """
    name = f"{urlsplit(node_url).path[1:]}_{QUEUE}"
    server = f"{{'{name}', node()}}"
    with fleet_on(store_url, node_url, tmp_path) as fleet:
        scheduler, worker = fleet.start("scheduler"), fleet.start("worker")
        fleet.until_working()
        with Client.open(fleet.store) as client:
            client.submit(effect.call(key="first"))
            fleet.until("the effect", lambda: fleet.effects("first"))
            node.eval(f"ra:stop_server(quorum_queues, {server}).")
            client.submit_many([effect.call(key=f"k{n}") for n in range(50)])
            fleet.until("the runs to be claimed", lambda: fleet.value("select count(*) from rota.run") == 50)
            scheduler.kill()
            scheduler = fleet.start("scheduler")
            node.eval(f"ra:restart_server(quorum_queues, {server}).")
        fleet.until("all effects", lambda: fleet.value("select count(*) from demo_effect") == 51)
        fleet.until("all runs to end", lambda: fleet.value("select count(*) from rota.run") == 0)
        assert fleet.value("select count(distinct key) from demo_effect") == 51
        assert [scheduler.poll(), worker.poll()] == [None, None]
        assert max(fleet.log_of(m).count("\n") for m in fleet.nodes) < 100, "no hot loop"


@pytest.mark.empty_vhost
def test_brk_15_a_queue_with_other_arguments_is_logged_with_both_values_and_used_as_it_is(
    store_url, broker_url, management, tmp_path
):
    """Without `log.warning("queue %s differs ...")` in `_declare` (sched/scheduler/dispatch.py), the difference is not logged."""
    management.request("PUT", path(broker_url), {"durable": True, "arguments": {"x-queue-type": "classic"}})
    management.request(
        "PUT", path(broker_url, "rota.dead"), {"durable": True, "arguments": {"x-queue-type": "classic"}}
    )
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        scheduler = fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        fleet.rota("submit", "effect", "--args", '{"key": "k"}')
        fleet.until("the effect", lambda: fleet.effects("k"))
        logged = [line for line in fleet.log_of(scheduler).splitlines() if "inequivalent arg 'x-" in line]
        assert [name for line in logged for name in ("rota.dead", QUEUE) if f"for queue '{name}'" in line] == [
            "rota.dead",
            QUEUE,
        ]
        assert all("received" in line and "but current is" in line for line in logged)
