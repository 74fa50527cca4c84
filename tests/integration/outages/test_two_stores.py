"""Two stores with one vhost: by mistake, with namespaces, and one after the other."""

from __future__ import annotations

import json
import signal
from contextlib import ExitStack

import pika
import pytest

from tests.conftest import BOUND
from tests.field.broker import channel
from tests.integration.conftest import fleet_on

pytestmark = pytest.mark.empty_vhost


@pytest.fixture
def make_fleet(make_database, broker_url, tmp_path):
    """Creates fleets that have their own stores and share one vhost."""
    with ExitStack() as stack:

        def make(name, **settings):
            folder = tmp_path / name
            folder.mkdir()
            fleet = stack.enter_context(fleet_on(make_database(), broker_url, folder))
            fleet.env.update(settings)
            return fleet

        yield make


def work(fleet):
    fleet.start("scheduler")
    fleet.start("worker")
    fleet.until_working()
    fleet.until_connected()


def test_nodes_and_doctor_of_a_second_store_refuse_a_vhost_until_it_is_taken_over(make_fleet):
    production, staging = make_fleet("production"), make_fleet("staging")
    work(production)
    for kind in ("scheduler", "worker"):
        node = staging.start(kind)
        assert node.wait(BOUND) == 1
        last = staging.log_of(node).splitlines()[-1]
        assert last.startswith("rota: vhost 'rota_test_"), staging.log_of(node)
        assert "ROTA_NAMESPACE" in last
        assert "rota doctor --take-broker" in last
    staging.nodes.clear()
    assert staging.value("select count(*) from rota.member") == 0
    code, checks = staging.doctor()
    assert (code, checks["broker"]["state"]) == (1, "failed")
    assert "belongs to another Rota store" in checks["broker"]["text"]
    code, checks = staging.doctor("--take-broker")
    assert code == 1
    assert "still connected" in checks["broker"]["text"]

    production.rota("submit", "effect", "--args", '{"key": "a"}')
    production.until("the effect", lambda: production.effects("a"))
    for node in production.nodes:
        node.send_signal(signal.SIGTERM)
    assert [node.wait(BOUND) for node in production.nodes] == [0, 0]
    assert staging.doctor("--take-broker")[1]["broker"]["state"] == "ok"
    staging.start("worker")
    staging.until_connected()
    assert production.start("worker").wait(BOUND) == 1


@pytest.mark.tier("long")
def test_stores_with_namespaces_can_share_a_vhost_and_each_gets_its_own_work(make_fleet, broker_url):
    fleets = {name: make_fleet(name, ROTA_NAMESPACE=name) for name in ("production", "staging")}
    for fleet in fleets.values():
        work(fleet)
    for name, fleet in fleets.items():
        fleet.rota("submit", "fail", "--args", '{"times": 1}')
        with channel(broker_url) as publishing:
            body = json.dumps({"handler": "effect", "args": {"key": name}}).encode()
            properties = pika.BasicProperties(type="job.submit", message_id="m", app_id="shop")
            publishing.basic_publish(f"rota.{name}.submit", "job.submit", body, properties, mandatory=True)
    for name, fleet in fleets.items():
        fleet.until("both jobs", lambda fleet=fleet: fleet.value("select count(*) from rota.history") == 2)
        assert fleet.effects(name) == 1
        assert fleet.value("select count(*) from rota.history where outcome = 'succeeded' and attempt = 2") == 1
        fleet.until("a healthy doctor", lambda fleet=fleet: fleet.doctor()[0] == 0)
        assert f"namespace '{name}'" in fleet.doctor()[1]["broker"]["text"]
