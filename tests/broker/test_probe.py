"""Probes that find out how a broker behaves."""

import asyncio

import pytest
from rota.sched.broker.rabbitmq.link import BrokerLink
from rota.sched.broker.rabbitmq.probe import leads_somewhere, probe, supported
from rota.sched.broker.topology import DEAD

from tests.conftest import BOUND

pytestmark = pytest.mark.empty_vhost


async def test_the_probe_finds_at_least_once_dead_lettering_and_leaves_nothing_behind(broker_url, management):
    link = BrokerLink(broker_url, "probe")
    await link.start(BOUND)
    try:
        assert supported(link)
        assert await probe(link) == await probe(link) == ""
    finally:
        await link.close()
    assert management.request("GET", f"/api/queues/{broker_url.rpartition('/')[2]}") == []


@pytest.mark.parametrize("bound", [True, False])
async def test_the_probe_finds_an_exchange_that_leads_nowhere_and_leaves_nothing_behind(broker_url, management, bound):
    link = BrokerLink(broker_url, "probe")
    await link.start(BOUND)
    try:
        assert await leads_somewhere(link, DEAD), "the exchange does not exist yet"
        assert await link.declare() == []
        if not bound:
            vhost = broker_url.rpartition("/")[2]
            management.request("DELETE", f"/api/bindings/{vhost}/e/{DEAD}/q/{DEAD}/~")
        assert await leads_somewhere(link, DEAD) == bound
        async with asyncio.timeout(BOUND):
            while (await link.passive(DEAD)).messages:
                pass  # the probe's message expires at once, but is counted a little longer
    finally:
        await link.close()
