"""Retries: where attempts are counted, and how often a message can be redelivered."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from functools import partial
from itertools import pairwise

import pika
import pytest
from rota.sched.broker.rabbitmq.connection import RabbitConnection
from rota.sched.broker.topology import DEAD, PARKED, STRAY, delay_route, work_queue

from tests.conftest import BOUND
from tests.field.broker import QUEUE, QUEUES, RUNGS, channel, ready
from tests.waiting import until

RETURNS = 25


async def test_rty_05_no_queue_drops_or_moves_a_message_that_is_returned_many_times(broker_url):
    """A message is returned by rejecting it, or by closing its channel. Without `"x-delivery-limit": DELIVERY_LIMIT` in `_quorum`
    (sched/broker/topology.py), RabbitMQ 4 drops it after 20 returns.
    """
    connection = RabbitConnection(broker_url, "declares")
    await connection.start(BOUND)
    assert await connection.declare() == []
    assert await connection.declare_work_queue("demo") is None
    await connection.close()
    ends = [queue.name for queue in QUEUES if queue.name not in RUNGS]
    targets = {name: ("", name) for name in [work_queue("demo"), *ends]}
    targets |= {name: delay_route(2**k, "demo") for k, name in enumerate(sorted(RUNGS))}
    with pika.BlockingConnection(pika.URLParameters(broker_url)) as driver:
        for queue, route in targets.items():
            publishing = driver.channel()
            publishing.confirm_delivery()
            publishing.basic_publish(*route, b"{}", pika.BasicProperties(delivery_mode=2), mandatory=True)
            give_back(driver, queue)
    # By now, the messages of short rungs have moved on to the work queue.
    assert ready(broker_url, *targets) == len(targets)
    assert ready(broker_url, DEAD) == ready(broker_url, PARKED) == 1


def give_back(connection: pika.BlockingConnection, queue: str) -> None:
    """Takes a queue's message RETURNS times. It rejects the message and closes the channel in turn."""
    for returned in range(RETURNS):
        with connection.channel() as taking:
            take = partial(taking.basic_get, queue)
            if queue in RUNGS[-4:]:
                if (method := take()[0]) is None:
                    return  # it has expired
            else:
                method = until(lambda take=take: take()[0], f"the message of {queue} after {returned} returns")
            if returned % 2 == 0:
                taking.basic_reject(method.delivery_tag, requeue=True)


@pytest.mark.tier("long")
def test_rty_07_an_unusable_message_that_cannot_be_parked_is_redelivered_once_a_second(fleet):
    """The broker does not limit redeliveries. Without `call_later(1.0, ...)` in `park` (sched/broker/parked.py), there are
    thousands a second. Messages that can be used are limited by the attempts of their run, which the ledger counts.
    """
    fleet.until_connected()
    worker = fleet.nodes[1]
    with channel(fleet.env["ROTA_BROKER"]) as admin:
        admin.queue_unbind(PARKED, STRAY, "")
        admin.basic_publish("", QUEUE, b"what?")
        fleet.until("the message to be redelivered", lambda: len(tries(fleet, worker)) >= 4)
        assert min(b - a for a, b in pairwise(tries(fleet, worker))) > timedelta(seconds=0.9)
        admin.queue_bind(PARKED, STRAY, "")
    fleet.until("the message to be parked", lambda: ready(fleet.env["ROTA_BROKER"], PARKED) == 1)
    assert ready(fleet.env["ROTA_BROKER"]) == 0
    fleet.rota("submit", "fail", "--args", '{"times": 9}')
    fleet.until("the failing run to die", lambda: fleet.value("select count(*) from rota.dead"))
    assert fleet.value("select attempt from rota.dead") == fleet.value(
        "select jsonb_array_length(errors) from rota.dead"
    )


def tries(fleet, worker):
    """The times at which the worker has tried to park a message."""
    found = re.findall(rf"^at=(\S+) .*parked a message from {QUEUE}", fleet.log_of(worker), re.MULTILINE)
    return [datetime.fromisoformat(at) for at in found]
