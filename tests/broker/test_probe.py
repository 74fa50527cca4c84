"""Probes that find out how a broker behaves."""

import asyncio

import pytest
from rota.sched.broker.rabbitmq.connection import RabbitConnection
from rota.sched.broker.rabbitmq.probe import leads_somewhere, probe, supported
from rota.sched.broker.topology import DEAD

from tests.conftest import BOUND

pytestmark = pytest.mark.empty_vhost


async def test_the_probe_finds_at_least_once_dead_lettering_and_leaves_nothing_behind(broker_url, management):
    connection = RabbitConnection(broker_url, "probe")
    await connection.start(BOUND)
    try:
        assert supported(connection)
        assert await probe(connection) == await probe(connection) == ""
    finally:
        await connection.close()
    assert management.request("GET", f"/api/queues/{broker_url.rpartition('/')[2]}") == []


@pytest.mark.parametrize("bound", [True, False])
async def test_the_probe_finds_an_exchange_that_leads_nowhere_and_leaves_nothing_behind(broker_url, management, bound):
    connection = RabbitConnection(broker_url, "probe")
    await connection.start(BOUND)
    try:
        assert await leads_somewhere(connection, DEAD), "the exchange does not exist yet"
        assert await connection.declare() == []
        if not bound:
            vhost = broker_url.rpartition("/")[2]
            management.request("DELETE", f"/api/bindings/{vhost}/e/{DEAD}/q/{DEAD}/~")
        assert await leads_somewhere(connection, DEAD) == bound
        async with asyncio.timeout(BOUND):
            while (await connection.passive(DEAD)).messages:
                pass  # the probe's message expires at once, but is counted a little longer
    finally:
        await connection.close()
