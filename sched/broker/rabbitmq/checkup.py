"""The checks of `rota doctor` for RabbitMQ.

Doctor changes nothing, except that it declares missing exchanges, queues and bindings like every scheduler and worker.
"""

from collections.abc import AsyncIterator, Iterator
from typing import Any

from rota.sched.base.check import Check
from rota.sched.base.errors import Refused, RotaError, Unreachable, UsageError
from rota.sched.broker.rabbitmq.limits import reached
from rota.sched.broker.rabbitmq.owner import take_over
from rota.sched.broker.rabbitmq.policies import find_policies
from rota.sched.broker.rabbitmq.probe import leads_somewhere, probe, supported
from rota.sched.broker.topology import DEAD, OWN
lazy from rota.sched.base.urls import BrokerAddress
lazy from rota.sched.broker.rabbitmq.publisher import Publisher


class Checkup:
    """Implements `protocol.Examined` for RabbitMQ."""

    address: BrokerAddress

    async def take_over(self, connection: Publisher, store: str) -> None:
        await take_over(connection.wire, connection.address, store)

    def checks(self, connection: Publisher, common: AsyncIterator[Check]) -> AsyncIterator[Check]:
        return _until_alarm(connection, _broker_checks(connection, common))

    def rules(self, management: str, ack_timeout: float) -> Iterator[Check]:
        """Checks for policies that change what the queues and exchanges of Rota do."""
        try:
            policies = find_policies(self.address, management, ack_timeout)
        except (Unreachable, UsageError) as error:
            if management:
                remedy = "check ROTA_BROKER_MANAGEMENT, and that its user has the tag `management`"
                yield Check("policies", "warning", f"not checked: {error}", remedy)
            else:
                yield Check("policies", "ok", f"not checked: {error}. For another address, set ROTA_BROKER_MANAGEMENT")
            return
        for policy in policies:
            values = ", ".join(f"{name} {value}" for name, value in policy.settings.items())
            first, *more = policy.queues
            text = f"policy {policy.name} sets {values} for {first}" + (f" and {len(more)} more" if more else "")
            remedy = f"{'; '.join(policy.effects)}: exclude names that begin with {OWN!r} from its pattern"
            yield Check("policies", "warning", text, remedy, policy.settings)
        if not policies:
            yield Check("policies", "ok", "no policy affects Rota's queues")

    def remedy(self, error: RotaError) -> str | None:
        explained = isinstance(error, Refused) or reached(error)
        return None if explained else "check that RabbitMQ is running, and check ROTA_BROKER"


async def _until_alarm(publisher: Publisher, checks: AsyncIterator[Check]) -> AsyncIterator[Check]:
    """Passes on the checks until RabbitMQ reports a resource alarm, and then yields a failed check for the alarm.

    RabbitMQ reports an alarm only after a publish. It then stops answering, so the remaining checks would hang.
    """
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


async def _broker_checks(publisher: Publisher, common: AsyncIterator[Check]) -> AsyncIterator[Check]:
    text = f"{publisher.server}, {publisher.address.place}"
    yield Check("broker", "ok" if supported(publisher) else "failed", text, "Rota needs RabbitMQ 3.10 or later")
    fault = await probe(publisher)
    if error := reached(fault):
        text = f"{publisher.address.place} is at its {error.limit.name}, so further processes and queues will fail: {fault}"
        yield Check(error.limit.name, "failed", text, error.limit.remedy)
    elif fault:
        yield Check("dead-lettering", "warning", fault, "without it, a broker crash can delay retries")
    if not await leads_somewhere(publisher, DEAD):
        text = f"no queue was bound to the exchange {DEAD}, so dead letters stayed in their work queues"
        remedy = "doctor has restored the binding, and dead letters arrive within minutes; find out who removed it"
        yield Check("dead letters", "failed", text, remedy)
    drifts = await publisher.declare()
    # If RabbitMQ's queue limit has refused a queue, its bindings are missing too, which needs no separate warning.
    for drift in [] if any(map(reached, drifts)) else drifts:
        remedy = "Rota never changes existing objects: delete this one when it is empty, and a scheduler or worker will recreate it"
        yield Check("topology", "warning", drift, remedy)
    if refused := next(filter(reached, drifts), None):
        yield Check("topology", "failed", refused, "see the message")
    if not drifts:
        yield Check("topology", "ok", "as declared")
    async for check in common:
        yield check
