"""The checks of `rota doctor` for the broker. It reads a few messages, which keep their places in the queues.

If a message has a higher dispatch number than the store has reached, the store was restored from a backup.
"""

from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Any

from rota.sched.base.check import Check
from rota.sched.base.durations import count_text
from rota.sched.base.errors import NotFound, Refused, RotaError, UsageError
lazy from rota.sched.broker import name_of, open_broker, parked
lazy from rota.sched.broker.choice import STORE_NAME
lazy from rota.sched.broker.messages import Got
lazy from rota.sched.broker.protocol import BrokerConnection, Browsing, Examined, Identifying
lazy from rota.sched.broker.topology import COMMAND_QUEUE, DEAD, PARKED, work_queue
lazy from rota.sched.broker.work import decode
lazy from rota.sched.node.same_broker import reports
lazy from rota.sched.node.settings import Settings

PEEKED = 20
"""The number of messages to read from each queue, to learn dispatch numbers or the reasons of parked messages."""


async def check_broker(
    settings: Settings,
    store: str | None,
    names: Iterable[str],
    *,
    take: bool,
    in_use: str | None = None,
    figures: Iterable[Mapping[str, Any]] = (),
    unneeded: Collection[str] = (),
) -> tuple[list[Check], int]:
    """Checks the broker. Also returns the highest dispatch number among the first messages of the work queues.

    in_use: the name of the broker that the live schedulers and workers use.
    figures: the metrics from their heartbeats, which identify the broker's server that each uses.
    unneeded: the queues in which no run waits, according to `rota status`. Messages that are left there belong to ended
        runs.
    """
    url = (settings.with_broker() if in_use in {None, STORE_NAME} else settings).broker
    if not url:
        return [Check("broker", "warning", "not checked", "set ROTA_BROKER or give --broker")], 0
    broker = open_broker(url, settings.namespace, store=settings.store)
    own = broker if isinstance(broker, Examined) else None
    queues, highest, checks = list(names), 0, list[Check]()
    remedy = "run `rota doctor` with the same ROTA_BROKER and ROTA_NAMESPACE as the schedulers and workers"
    if in_use not in {None, name := name_of(broker)}:
        text = f"the schedulers and workers use {in_use}, but ROTA_BROKER names {name} here"
        checks.append(Check("same broker", "failed", text, remedy))
    connection = broker.publisher("rota doctor")
    try:
        await connection.start(10, store=None if take else store)
        if own and take and store:
            await own.take_over(connection, store)
        ids = [each["id"] for each in reports(figures, name)]
        if ids and isinstance(connection, Identifying) and await connection.server_id(ids[0]) not in {None, *ids}:
            text = f"the schedulers and workers use {name} on another RabbitMQ server or cluster, not the one in ROTA_BROKER here"
            checks.append(Check("same broker", "failed", text, remedy))
        for queue in queues:
            for got in await _first(connection, work_queue(queue)):
                with suppress(UsageError):
                    highest = max(highest, *(work.dispatch for work in decode(got.body)))
        if own is None:
            checks.append(Check("broker", "ok", f"messages are in {name}"))
        of_queues = _queue_checks(connection, queues, unneeded)
        async for check in own.checks(connection, of_queues) if own else of_queues:
            checks.append(check)
    except RotaError as error:
        checks.append(Check("broker", "failed", str(error), (own and own.remedy(error)) or "see the message"))
    finally:
        await connection.close()
    return [*checks, *(own.rules(settings.broker_management, settings.ack_timeout) if own else ())], highest


async def _queue_checks(
    connection: BrokerConnection, queues: list[str], unneeded: Collection[str]
) -> AsyncIterator[Check]:
    """Checks for messages that are waiting although they should not."""
    for queue in queues:
        depth = await connection.passive(work_queue(queue))
        if depth and not depth.known:
            remedy = "check RabbitMQ's nodes, and `rabbitmqctl list_unresponsive_queues`"
            yield Check("queues", "failed", f"queue {queue} does not answer", remedy)
        elif depth and depth.messages and not depth.consumers and queue not in unneeded:
            text = f"queue {queue} has {count_text(depth.messages, 'message')} but no consumer"
            yield Check("consumers", "failed", text, f"start `rota worker --queue {queue}`")
    for name in (DEAD, COMMAND_QUEUE):
        depth = await connection.passive(name)
        if depth and depth.messages:
            text = f"{count_text(depth.messages, 'message is', 'messages are')} waiting for a scheduler"
            taken = name == COMMAND_QUEUE and depth.consumers
            busy = "schedulers wait while the queue has a consumer: if this lasts, check `rabbitmqctl list_consumers` and its log"
            yield Check(name, "warning", text, busy if taken else "check that a scheduler is running")
    depth = await connection.passive(PARKED)
    if depth and depth.messages:
        yield Check(PARKED, "warning", await _parked(connection, depth.messages), parked.REMEDY)


async def _parked(connection: BrokerConnection, messages: int) -> str:
    """Describes the parked messages: their number, and the reasons of the first ones."""
    reasons: Counter[str] = Counter()
    for got in await _first(connection, PARKED):
        reasons[parked.traced(got.exchange, got.routing_key, got.properties.headers)[1]] += 1
    first = f"of the first {reasons.total()}: " if 0 < reasons.total() < messages else ""
    causes = "; ".join(f"{n} because {why}" for why, n in reasons.most_common(3))
    return f"{count_text(messages, 'message is', 'messages are')} parked: {first}{causes or 'another program is reading them'}"


async def _first(connection: BrokerConnection, queue: str) -> list[Got]:
    with suppress(NotFound, Refused):
        return [got async for got, _ in connection.first(queue, PEEKED)] if isinstance(connection, Browsing) else []
    return []
