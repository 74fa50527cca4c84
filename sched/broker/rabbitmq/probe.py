"""Tests what AMQP does not report: whether at-least-once dead-lettering works, and whether an exchange has a queue.

RabbitMQ falls back to at-most-once dead-lettering without a warning. To detect that, the probe declares a queue that holds only
one message and whose dead letters have no target. It publishes messages there and rejects them. With at-least-once
dead-lettering, the queue keeps the dead letters, so it is soon full and the broker rejects a publish.

A policy can also disable at-least-once dead-lettering for certain names. So the probe tests two queues: one is named
like a work queue, and one like the queues in which retries wait.
"""

import contextlib
import re
import uuid

from pika import exceptions
from rota.sched.base.errors import Unreachable
from rota.sched.broker.messages import Publish
from rota.sched.broker.rabbitmq.channel import Calls, ChannelGone
from rota.sched.broker.rabbitmq.namespace import Namespace
from rota.sched.broker.topology import DELAY_PREFIX, WORK_PREFIX
lazy from rota.sched.broker.rabbitmq.connection import RabbitConnection


def supported(connection: RabbitConnection) -> bool:
    """Whether Rota supports the version of the broker, which has to be 3.10 or later. The connection has to be up."""
    return [int(number) for number in re.findall(r"\d+", connection.server)[:2]] >= [3, 10]


async def probe(connection: RabbitConnection) -> str:
    """Returns the reason why at-least-once dead-lettering does not work, or could not be tested. Empty if it works.

    The test takes about 40 ms and leaves nothing behind. Raises Unreachable.
    """
    try:
        lacking = [p for p in (WORK_PREFIX, DELAY_PREFIX) if not await _at_least_once(connection, p)]
    except ChannelGone as gone:
        return f"at-least-once dead-lettering could not be tested: {gone}"
    if not lacking:
        return ""
    queues = " and ".join(f"{Namespace(connection.address.namespace).outward(prefix)}*" for prefix in lacking)
    return (
        f"at-least-once dead-lettering does not work for queues {queues}, so the broker can lose messages in transit. Look for a "
        "policy with `overflow` (`rabbitmqctl list_policies`), which overrides Rota's declaration; on 3.10, run "
        "`rabbitmqctl enable_feature_flag stream_queue`, then recreate the queues"
    )


async def leads_somewhere(connection: RabbitConnection, exchange: str) -> bool:
    """Whether a queue is bound to a fanout exchange. Raises Unreachable.

    The test publishes a mandatory message, which the broker returns if no queue is bound. The result is also True if
    the user may not publish to the exchange, or if the exchange does not exist. Schedulers and workers declare a
    missing exchange together with its bindings.
    """
    try:
        with contextlib.closing(await Calls.open(connection.wire, confirming=True)) as calls:
            return await calls.probe(exchange, "", expiration="0") is not Publish.RETURNED  # it expires at once
    except ChannelGone:
        return True


async def _at_least_once(connection: RabbitConnection, prefix: str) -> bool:
    queue = f"{prefix}probe.{uuid.uuid4()}"
    arguments = {
        "x-queue-type": "quorum",
        "x-expires": 60_000,
        "x-max-length": 1,
        "x-overflow": "reject-publish",
        "x-dead-letter-exchange": f"{queue}.nowhere",
        "x-dead-letter-strategy": "at-least-once",
    }
    calls = await Calls.open(connection.wire, confirming=True)
    try:
        await calls.call(calls.raw.queue_declare, queue=queue, durable=True, arguments=arguments)
        for _ in range(6):
            if await calls.probe("", queue, delivery_mode=2) is Publish.NACKED:
                return True
            got = await calls.get(queue)
            if got is not None:
                calls.raw.basic_reject(got.tag, requeue=False)
        return False
    finally:
        with contextlib.suppress(ChannelGone, Unreachable, exceptions.AMQPError):
            await calls.call(calls.raw.queue_delete, queue=queue)
        calls.close()
