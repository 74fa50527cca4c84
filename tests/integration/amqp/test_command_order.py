"""The commands of one channel keep their order when the scheduler that takes them goes away."""

import asyncio
import contextlib
import signal

import pytest
from rota.sched.broker.messages import Outgoing
from rota.sched.broker.rabbitmq import Consumer, Publisher
from rota.sched.broker.topology import COMMAND_QUEUE, SUBMIT

from tests.integration.amqp.test_ingest import Service
from tests.integration.conftest import fleet_on
from tests.waiting import BOUND, until_async

COMMANDS = 300
LINE = """select array_agg((args ->> 'key')::int order by position)
          from rota.job join rota.order_place on job_id = id having count(*) >= %s"""


async def test_commands_that_are_in_transit_at_a_hand_over_stay_behind_the_earlier_ones(broker_url):
    publisher, firsts = Publisher(broker_url, "test"), []
    await publisher.start(BOUND)
    await publisher.send(Outgoing(SUBMIT, "job.submit", b"first", "m"))
    for _ in range(3):
        consumer, got = Consumer(broker_url, "test"), []
        await consumer.consume_alone(COMMAND_QUEUE, 10_000, got.append)
        await consumer.start(BOUND)
        await until_async(lambda got=got: got, "a delivery")
        flood = [
            asyncio.create_task(publisher.send(Outgoing(SUBMIT, "job.submit", b"later", "m"))) for _ in range(1500)
        ]
        await flood[100]
        consumer.hand_over(got[0])
        await asyncio.gather(consumer.close(), *flood)
        firsts.append(got[0].body)
    await publisher.close()
    assert firsts == [b"first"] * 3


@pytest.mark.parametrize("fault", ["SIGTERM", "SIGKILL", "SIGSTOP"])
def test_another_scheduler_continues_the_line(store_url, broker_url, tmp_path, fault):
    with (
        fleet_on(store_url, broker_url, tmp_path) as fleet,
        contextlib.closing(Service(f"{broker_url}?heartbeat=0")) as service,
    ):
        active = fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        fleet.until(
            "a consumer", lambda: service.channel.queue_declare("rota.commands", passive=True).method.consumer_count
        )
        fleet.start("scheduler")
        for n in range(COMMANDS):
            if n == COMMANDS // 3:
                fleet.freeze(active)  # so it has commands that it has not stored
            if n == 2 * COMMANDS // 3 and fault != "SIGSTOP":
                active.send_signal(signal.Signals[fault])
                active.send_signal(signal.SIGCONT)
            command = {"handler": "effect", "args": {"key": str(n)}, "order_key": "line", "when": {"after": "1h"}}
            service.publish(command, message_id=f"m{n}", reply=False)
        assert fleet.until("all jobs", lambda: fleet.value(LINE, COMMANDS)) == [*range(COMMANDS)]
