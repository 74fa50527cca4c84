"""The checks of `rota doctor`: the store, members, clocks, time zones, and the broker.

Doctor changes nothing, except that it declares missing exchanges, queues and bindings like every member. It reads a few messages,
which return to their places in the queues.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from contextlib import closing, suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from rota.cli.commands import doctor_hosts
from rota.sched.base.durations import count_text, duration_text
from rota.sched.base.errors import Refused, RotaError, Unreachable, UsageError
from rota.sched.base.ids import NAME
from rota.sched.base.urls import parse_broker
from rota.sched.base.version import __version__
from rota.sched.broker import parked
from rota.sched.broker.rabbitmq import Publisher
from rota.sched.broker.rabbitmq.channel import Calls, ChannelGone, Got
from rota.sched.broker.rabbitmq.declare import LIMIT_REMEDY, at_queue_limit
from rota.sched.broker.rabbitmq.policies import dropping_policies
from rota.sched.broker.rabbitmq.probe import leads_somewhere, probe, supported
from rota.sched.broker.topology import COMMAND_QUEUE, DEAD, OWN, PARKED, work_queue
from rota.sched.broker.work import decode
from rota.sched.member.heartbeat import clock_offset
from rota.sched.store import open_store
from rota.sched.store.status import DEGRADED
from rota.sched.store.views import Check

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Iterator

    from rota.sched.member.settings import Settings
    from rota.sched.store.status import StatusView

PEEKED = 20
"""The number of messages to read from each queue, to learn dispatch numbers or the reasons of parked messages."""


def examine(settings: Settings, *, fix_fence: bool = False, take_broker: bool = False) -> list[Check]:
    """Runs all checks for which the servers can be reached.

    fix_fence: raise the store's sequence above all known dispatch numbers and fences.
    take_broker: transfer the broker's vhost to this store.
    """
    store = open_store(settings.store)
    identity, queues, members = None, [], []
    zones = doctor_hosts.zones([], datetime.now(UTC).year)
    with closing(store.link("doctor")) as link:
        try:
            identity = link.run(store.identity())
            before = time.time()  # after the link has connected, because that takes a while
            status = link.run(store.status())
        except RotaError:
            pass  # the store's own checkup below reports the reason
        else:
            queues = [row["name"] for row in status.queues]
            now = datetime.fromisoformat(status.now)
            offset = clock_offset(now.timestamp(), before, time.time())
            zones = doctor_hosts.zones(status.members, now.year)
            members = [doctor_hosts.clocks(status.members, offset), *_members(status)]
        broker, highest = asyncio.run(_broker(settings, identity, filter(NAME.fullmatch, queues), take=take_broker))
        try:
            own = link.run(store.checkup(highest, renumber=fix_fence))
        except RotaError as error:
            own = [Check("store", "failed", str(error), "see the message")]
    return [zones, *own, *members, *broker]


def _members(status: StatusView) -> Iterator[Check]:
    """Checks versions, silent members, paused queues and jobs, overdue schedules, and the problems that members report."""
    versions = {m["version"] for m in status.members}
    kinds = [m["kind"] for m in status.members if m["state"] == "live"]
    running = ", ".join(count_text(kinds.count(kind), kind) for kind in ("scheduler", "worker"))
    text = f"{running}, version {', '.join(sorted(versions)) or '-'}"
    remedy = f"this is version {__version__}: finish the rolling update, or update the members that were left out"
    yield Check("members", "ok" if versions <= {__version__} else "warning", text, remedy)
    for m in status.members:
        if m["state"] == "silent":
            text = f"{m['kind']} {m['id']} on {m['host']} (pid {m['pid']}) sent its last heartbeat {duration_text(round(m['beat_s']))} ago"
            yield Check(
                "silent", "warning", text, "check whether its process is running, and start another if it is not"
            )
    for queue in status.queues:
        if queue["paused"]:
            why = f": {queue['paused_reason']}" if queue["paused_reason"] else ""
            text = f"queue {queue['name']} is paused by {queue['paused_by']} since {queue['paused_at']}{why}"
            yield Check("paused", "warning", text, f"`rota resume --queue {queue['name']}` ends the pause")
        if not NAME.fullmatch(queue["name"]):
            text = f"the name of queue {queue['name']!r:.100} is invalid, so its jobs do not run"
            yield Check("queues", "failed", text, "move its jobs to another queue, and delete its row in rota.queue")
    if status.jobs["paused"]:
        text = count_text(status.jobs["paused"], "job is paused", "jobs are paused")
        yield Check("paused jobs", "warning", text, "`rota jobs --state paused` lists them with the reasons")
    if status.overdue:
        names = ", ".join(each["name"] or each["job_id"] for each in status.overdue[:5])
        text = f"{count_text(len(status.overdue), 'schedule is', 'schedules are')} overdue: {names}"
        yield Check(
            "overdue", "warning", f"{text}{', ...' if len(status.overdue) > 5 else ''}", "`rota explain NAME` says why"
        )
    for problem in status.degraded:
        if problem not in {"parked", "history_late", "handler_clash"}:  # other checks report these in detail
            yield Check(problem, "failed", *DEGRADED.get(problem, ("a member reports this problem", "see its log")))


async def _broker(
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
            await publisher.take_over(store)
        for queue in queues:
            async for got in _first(publisher, work_queue(queue)):
                with suppress(UsageError):
                    highest = max(highest, *(work.dispatch for work in decode(got.body)))
        async for check in _until_alarm(publisher, _broker_checks(publisher, queues)):
            checks.append(check)  # noqa: PERF401 - keeps the checks before an error
    except RotaError as error:
        explained = isinstance(error, Refused) or at_queue_limit(error)
        remedy = "see the message" if explained else "check that RabbitMQ is running, and check ROTA_BROKER"
        checks.append(Check("broker", "failed", str(error), remedy))
    finally:
        await publisher.close()
    return [*checks, *_policies(settings.broker)], highest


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
    if at_queue_limit(fault):
        text = f"{publisher.address.place} is at its queue limit, so further members and queues will fail: {fault}"
        yield Check("queue limit", "failed", text, LIMIT_REMEDY)
    elif fault:
        yield Check("dead-lettering", "warning", fault, "without it, a broker crash can delay retries")
    if not await leads_somewhere(publisher, DEAD):
        text = f"no queue was bound to the exchange {DEAD}, so dead letters stayed in their work queues"
        remedy = "doctor has restored the binding, and dead letters arrive within minutes; find out who removed it"
        yield Check("dead letters", "failed", text, remedy)
    drifts = await publisher.declare()
    for drift in drifts:
        remedy = "Rota never changes existing objects: delete it when it is empty, and a member declares it again"
        yield Check("topology", "warning", drift, remedy)
    if not drifts:
        yield Check("topology", "ok", "as declared")
    async for check in _queue_checks(publisher, queues):
        yield check


async def _queue_checks(publisher: Publisher, queues: list[str]) -> AsyncIterator[Check]:
    """Checks for messages that are waiting although they should not."""
    for queue in queues:
        depth = await publisher.passive(work_queue(queue))
        if depth and depth.messages and not depth.consumers:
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
    async for got in _first(publisher, PARKED):
        reasons[parked.traced(got.exchange, got.routing_key, got.properties.headers)[1]] += 1
    first = f"of the first {reasons.total()}: " if reasons.total() < messages else ""
    return f"{count_text(messages, 'message is', 'messages are')} parked: {first}" + "; ".join(
        f"{n} because {why}" for why, n in reasons.most_common(3)
    )


async def _first(publisher: Publisher, queue: str) -> AsyncIterator[Got]:
    """Yields the first messages of a queue. They return to the queue when their channel closes."""
    calls = await Calls.open(publisher.wire)
    try:
        for _ in range(PEEKED):
            got = await calls.get(queue)
            if got is None:
                break
            yield got
    except ChannelGone:
        pass
    finally:
        calls.shut()


def _policies(url: str) -> Iterator[Check]:
    """Checks for policies that delete queues or messages of Rota."""
    try:
        policies = dropping_policies(parse_broker(url))
    except Unreachable as error:
        yield Check("policies", "ok", f"not checked: {error}")
        return
    for policy in policies:
        settings = ", ".join(f"{name} {value}" for name, value in policy.settings.items())
        first, *more = policy.queues
        text = f"policy {policy.name} sets {settings} for {first}" + (
            f" and {count_text(len(more), 'other queue')}" if more else ""
        )
        remedy = f"this can make RabbitMQ drop messages: exclude queues that begin with {OWN!r} from its pattern"
        yield Check("policies", "warning", text, remedy, policy.settings)
    if not policies:
        yield Check("policies", "ok", "no policy limits or expires the queues of Rota")
