"""Nodes under a broker's policies and a store's refusals: they go on by themselves, or say why they cannot."""

import signal
import socket
import urllib.error
import urllib.request

import pytest
from app import effect, flaky_effect
from rota import Client
from rota.sched.broker.topology import DELAY_DUE, JOBS, RUNGS, rung

from tests.broker.test_owner import path
from tests.broker.test_rules import rule
from tests.integration.conftest import fleet_on


def test_nodes_declare_again_what_has_vanished(store_url, broker_url, management, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        fleet.env["ROTA_RECONCILE_AFTER"] = "1h"
        nodes = [fleet.start("scheduler"), fleet.start("worker")]
        fleet.until_working()
        fleet.until_connected()
        for node in nodes:  # RabbitMQ 3.10 breaks if a queue is declared while it is being deleted
            node.send_signal(signal.SIGSTOP)
        for name in [rung(k) for k in range(3)]:
            management.delete(f"{path(broker_url, 'queues')}/{name}")
        for name in (JOBS, DELAY_DUE, rung(RUNGS - 1)):
            management.delete(f"{path(broker_url, 'exchanges')}/{name}")
        for node in nodes:
            node.send_signal(signal.SIGCONT)
        client.submit(flaky_effect.call(key="retry", times=1))
        fleet.until("the retry", lambda: fleet.effects("retry"))
        assert [node.poll() for node in nodes] == [None, None]


def ready(port):
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
            f"http://127.0.0.1:{port}/ready"
        ) as answer:
            return answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.read().decode()


@pytest.mark.tier("long")
def test_a_worker_that_cannot_pass_on_or_settle_messages_says_so_everywhere(
    store_url, broker_url, management, tmp_path
):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with fleet_on(store_url, broker_url, tmp_path) as fleet, Client.open(store_url) as client:
        fleet.start("scheduler")
        fleet.env["ROTA_METRICS"] = f"127.0.0.1:{port}"
        worker = fleet.start("worker")
        fleet.until_working()
        fleet.until_connected()
        port = fleet.log_of(worker).partition("at http://127.0.0.1:")[2].partition("/")[0]

        def stalled(job, code, cause):
            fleet.until(f"the status to name {cause}", lambda: cause in fleet.status()["why"].get(code, ""))
            fleet.until("the probe to fail", lambda: code in ready(port))
            fleet.until(
                "an explanation", lambda: any(cause in each.text for each in client.explain(job) if each.code == code)
            )
            assert f"stalled ({code})" in fleet.log_of(worker)

        with rule(management, f"{path(broker_url, 'vhost-limits')}/max-queues", {"value": 1}):
            management.delete(f"{path(broker_url, 'queues')}/{rung(0)}")
            retry = client.submit(flaky_effect.call(key="retry", times=1))
            stalled(retry, "unroutable", "the delay queues rota.delay.v1.*")
            stalled(retry, "broker_limit", "max-queues")
        fleet.until("the retry", lambda: fleet.effects("retry"))

        fleet.db.execute(
            "create function public.refuse() returns trigger language plpgsql as $$ begin raise exception 'no begins today'; end $$;"
            "create trigger refuse before update on rota.run for each row when (new.state = 'running') execute function public.refuse()"
        )
        job = client.submit(effect.call(key="late"))
        stalled(job, "unsettled", "no begins today")
        fleet.db.execute("drop trigger refuse on rota.run")
        fleet.until("the job", lambda: fleet.effects("late"))
        fleet.until("the worker to be ready", lambda: ready(port) == "ok\n")
