"""The checks of `rota doctor` for RabbitMQ.

Doctor changes nothing, except that it declares missing exchanges, queues and bindings like every member. It reads a few messages,
which return to their places in the queues.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from rota.sched.base.durations import count_text
from rota.sched.base.errors import Refused, RotaError, Unreachable, UsageError
from rota.sched.base.urls import parse_broker
from rota.sched.broker import parked
from rota.sched.broker.rabbitmq import Publisher
from rota.sched.broker.rabbitmq.channel import ChannelGone, Got
from rota.sched.broker.rabbitmq.limits import reached
from rota.sched.broker.rabbitmq.owner import take_over
from rota.sched.broker.rabbitmq.policies import find_policies
from rota.sched.broker.rabbitmq.probe import leads_somewhere, probe, supported
from rota.sched.broker.topology import COMMAND_QUEUE, DEAD, OWN, PARKED, work_queue
from rota.sched.broker.work import decode
from rota.sched.store.views import Check

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Iterator

    from rota.sched.member.settings import Settings

PEEKED = 20
"""The number of messages to read from each queue, to learn dispatch numbers or the reasons of parked messages."""


async def check_broker(
    settings: Settings, store: str | None, names: Iterable[str], *, take: bool
) -> tuple[list[Check], int]:
    """Checks the broker. Also returns the highest dispatch number among the first messages of the work queues."""
    if not settings.broker:
        return [Check("broker", "warning", "not checked", "set ROTA_BROKER or give --broker")], 0
    queues = list(names)
    checks: list[Check] = []
    highest = 0
    publisher = Publisher(settings.broker, "rota doctor", namespace=settings.namespace)
    try:
        await publisher.start(10, store=None if take else store)
        if take and store:
            await take_over(publisher.wire, publisher.address, store)
        for queue in queues:
            for got in await _first(publisher, work_queue(queue)):
                with suppress(UsageError):
                    highest = max(highest, *(work.dispatch for work in decode(got.body)))
        async for check in _until_alarm(publisher, _broker_checks(publisher, queues)):
            checks.append(check)  # noqa: PERF401 - keeps the checks before an error
    except RotaError as error:
        explained = isinstance(error, Refused) or reached(error)
        remedy = "see the message" if explained else "check that RabbitMQ is running, and check ROTA_BROKER"
        checks.append(Check("broker", "failed", str(error), remedy))
    finally:
        await publisher.close()
    return [*checks, *_policies(settings)], highest


async def _until_alarm(publisher: Publisher, checks: AsyncIterator[Check]) -> AsyncIterator[Check]:
    """Ends the checks when RabbitMQ reports an alarm. It does so after a publish, and then stops answering."""
    reasons: list[str] = []
    wire = publisher.wire

    def blocked(_: object, frame: Any) -> None:
        reasons.append(str(frame.method.reason))
        wire.abort("the broker has an alarm")

    wire.add_on_connection_blocked_callback(blocked)
    try:
        async for check in checks:
            if reasons:
                break
            yield check
    except RotaError:
        if not reasons:
            raise
    if reasons:
        kinds = " and ".join(kind for kind in ("memory", "disk") if kind in reasons[0]) or "resource"
        text = f"RabbitMQ has a {kinds} alarm ({reasons[0]}) and blocks publishers, so due jobs wait in the store"
        remedy = "`rabbitmq-diagnostics alarms` names the node: free or add memory or disk space there"
        yield Check("alarm", "failed", text, remedy)


async def _broker_checks(publisher: Publisher, queues: list[str]) -> AsyncIterator[Check]:
    text = f"{publisher.server}, {publisher.address.place}"
    yield Check("broker", "ok" if supported(publisher) else "failed", text, "Rota needs RabbitMQ 3.10 or later")
    fault = await probe(publisher)
    if error := reached(fault):
        text = (
            f"{publisher.address.place} is at its {error.limit.name}, so further members and queues will fail: {fault}"
        )
        yield Check(error.limit.name, "failed", text, error.limit.remedy)
    elif fault:
        yield Check("dead-lettering", "warning", fault, "without it, a broker crash can delay retries")
    if not await leads_somewhere(publisher, DEAD):
        text = f"no queue was bound to the exchange {DEAD}, so dead letters stayed in their work queues"
        remedy = "doctor has restored the binding, and dead letters arrive within minutes; find out who removed it"
        yield Check("dead letters", "failed", text, remedy)
    drifts = await publisher.declare()
    for drift in [] if any(map(reached, drifts)) else drifts:  # the bindings of a refused queue differ, too
        remedy = "Rota never changes existing objects: delete it when it is empty, and a member declares it again"
        yield Check("topology", "warning", drift, remedy)
    if refused := next(filter(reached, drifts), None):
        yield Check("topology", "failed", refused, "see the message")
    if not drifts:
        yield Check("topology", "ok", "as declared")
    async for check in _queue_checks(publisher, queues):
        yield check


async def _queue_checks(publisher: Publisher, queues: list[str]) -> AsyncIterator[Check]:
    """Checks for messages that are waiting although they should not."""
    for queue in queues:
        depth = await publisher.passive(work_queue(queue))
        if depth and not depth.known:
            remedy = "check RabbitMQ's nodes, and `rabbitmqctl list_unresponsive_queues`"
            yield Check("queues", "failed", f"queue {queue} does not answer", remedy)
        elif depth and depth.messages and not depth.consumers:
            text = f"queue {queue} has {count_text(depth.messages, 'message')} but no consumer"
            yield Check("consumers", "failed", text, f"start `rota worker --queue {queue}`")
    for name in (DEAD, COMMAND_QUEUE):
        depth = await publisher.passive(name)
        if depth and depth.messages:
            text = f"{count_text(depth.messages, 'message is', 'messages are')} waiting for a scheduler"
            yield Check(name, "warning", text, "check that a scheduler is running")
    depth = await publisher.passive(PARKED)
    if depth and depth.messages:
        yield Check(PARKED, "warning", await _parked(publisher, depth.messages), parked.REMEDY)


async def _parked(publisher: Publisher, messages: int) -> str:
    """Describes the parked messages: their number, and the reasons of the first ones."""
    reasons: Counter[str] = Counter()
    for got in await _first(publisher, PARKED):
        reasons[parked.traced(got.exchange, got.routing_key, got.properties.headers)[1]] += 1
    first = f"of the first {reasons.total()}: " if reasons.total() < messages else ""
    return f"{count_text(messages, 'message is', 'messages are')} parked: {first}" + "; ".join(
        f"{n} because {why}" for why, n in reasons.most_common(3)
    )


async def _first(publisher: Publisher, queue: str) -> list[Got]:
    try:
        return [got async for got, _ in publisher.first(queue, PEEKED)]
    except ChannelGone:  # the queue does not exist
        return []


def _policies(settings: Settings) -> Iterator[Check]:
    """Checks for policies that change what the queues and exchanges of Rota do."""
    try:
        address = parse_broker(settings.broker, settings.namespace)
        policies = find_policies(address, settings.broker_management, settings.ack_timeout)
    except (Unreachable, UsageError) as error:
        if settings.broker_management:
            remedy = "check ROTA_BROKER_MANAGEMENT, and that its user has the tag `management`"
            yield Check("policies", "warning", f"not checked: {error}", remedy)
        else:
            yield Check("policies", "ok", f"not checked: {error}. ROTA_BROKER_MANAGEMENT takes another URL")
        return
    for policy in policies:
        values = ", ".join(f"{name} {value}" for name, value in policy.settings.items())
        first, *more = policy.queues
        text = f"policy {policy.name} sets {values} for {first}" + (f" and {len(more)} more" if more else "")
        remedy = f"{'; '.join(policy.effects)}: exclude names that begin with {OWN!r} from its pattern"
        yield Check("policies", "warning", text, remedy, policy.settings)
    if not policies:
        yield Check("policies", "ok", "no policy changes what the queues of Rota do")
