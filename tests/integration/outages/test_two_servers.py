"""Nodes on two RabbitMQ servers with the same vhost do not form one fleet."""

from urllib.parse import urlsplit

import pika
import pytest
from servers.management import Management

from tests.integration.conftest import fleet_on

IDS = "select array_agg(stats -> 'broker' ->> 'id') from rota.member where state = 'live'"


@pytest.fixture
def other_url(node, broker_url):
    """The vhost of `broker_url` on another server."""
    return Management(node.url, node.management_url).create_vhost(urlsplit(broker_url).path[1:])


def until_agreed(fleet, nodes, but=None):
    """Waits until this many nodes report the same id, and returns it."""

    def agreed():
        ids = fleet.value(IDS) or []
        return len(ids) == nodes and len(set(ids)) == 1 and ids[0] != but and ids[0]

    return fleet.until("the nodes to agree", agreed)


@pytest.mark.tier("long")
def test_a_node_on_another_server_is_refused_and_one_under_another_host_name_is_not(
    store_url, broker_url, other_url, tmp_path
):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        first = fleet.start("scheduler")
        fleet.until("a heartbeat", lambda: fleet.value("select count(*) from rota.member where stats <> '{}'"))
        assert "another RabbitMQ server" in fleet.doctor("--broker", other_url)[1]["same broker"]["text"]
        known = until_agreed(fleet, 1)
        for stray in [fleet.start(kind, "--broker", other_url) for kind in ("worker", "scheduler")]:
            fleet.until("the refusal", lambda stray=stray: stray.poll() is not None)
            assert (stray.poll(), "Traceback" in fleet.log_of(stray)) == (1, False)
            assert "Give all schedulers and workers the same ROTA_BROKER" in fleet.log_of(stray)
        assert fleet.value("select count(*) from rota.member") == 1, "they have never joined"

        alias = broker_url.replace("@127.0.0.1:", "@localhost:")
        second = fleet.start("worker", "--broker", alias)
        assert until_agreed(fleet, 2) == known
        assert "same broker" not in fleet.doctor("--broker", alias)[1]

        with pika.BlockingConnection(pika.URLParameters(broker_url)) as connection:  # as on an empty server
            connection.channel().exchange_delete("rota.broker")
        third = fleet.start("worker")
        until_agreed(fleet, 3, but=known)
        assert [each.poll() for each in (first, second, third)] == [None] * 3
