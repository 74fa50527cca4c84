"""A broker with limits and policies, in which things vanish. The tests with whole nodes are in tests/integration/outages/test_broker_rules.py."""

import asyncio
import contextlib
from collections import Counter
from urllib.parse import urlsplit

import pytest
from rota import BrokerClient, Unreachable
from rota.sched.base import stalls
from rota.sched.broker.conformance import MAIL, bodies
from rota.sched.broker.messages import Depth, Outgoing, Publish
from rota.sched.broker.rabbitmq import Consumer, Publisher, connection, publisher
from rota.sched.broker.rabbitmq.channel import Calls
from rota.sched.broker.rabbitmq.limits import reached
from rota.sched.broker.rabbitmq.owner import MARK
from rota.sched.broker.rabbitmq.policies import EFFECTS, matters
from rota.sched.broker.topology import CONTROL, DEAD, EVENTS, delay_route, rung, work_queue
from rota.sched.node import broker_checks
from rota.sched.node.lifecycle import until_first
from rota.sched.node.settings import Settings
from rota.sched.scheduler.queue_depths import Depths

from tests.broker.test_owner import OURS, path
from tests.broker.test_rabbitmq import Pair
from tests.conftest import BOUND
from tests.waiting import until_async


@contextlib.contextmanager
def rule(management, where, body):
    """Sets a limit or a policy for the time of the block."""
    management.request("PUT", where, body)
    try:
        yield
    finally:
        management.delete(where)


def user_limit(management, url, name, value):
    return rule(management, f"/api/user-limits/{urlsplit(url).username}/{name}", {"value": value})


def consumers_by_channel(consumer):
    return sorted(Counter(begun.channel for begun in consumer._tags.values()).values())


async def again(consumer, reason):
    """Ends a connection with the words of a broker or provider that the tests do not have, and waits for the next one."""
    epoch = consumer.epoch
    consumer.wire.end(reason)
    await until_async(lambda: consumer.up and consumer.epoch > epoch)


# Limits. The texts are those of RabbitMQ 3.10 and 4, and of CloudAMQP.


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("406 PRECONDITION_FAILED - cannot declare queue 'q': queue limit in vhost 'v' (1) is reached", "queue limit"),
        ("406 PRECONDITION_FAILED - cannot declare queue 'q': queue limit in cluster (9) is reached", "queue limit"),
        ("406 PRECONDITION_FAILED - cannot declare exchange 'e': exchange limit of 7 is reached", "exchange limit"),
        ("530 NOT_ALLOWED - connection refused: node connection limit (2) is reached", "connection limit"),
        ("530 NOT_ALLOWED - number of channels opened (3) has reached the negotiated channel_max (3)", "channel limit"),
        ("530 NOT_ALLOWED - reached maximum (5) of consumers per channel", "limit of consumers for each channel"),
        ("320 CONNECTION_FORCED - Too many unacked messages (max 1000)", "limit of unacknowledged messages"),
        ("530 NOT_ALLOWED - vhost limit not found", None),
        ("406 PRECONDITION_FAILED - inequivalent arg 'x-delivery-limit' for queue 'q'", None),
    ],
)
def test_a_limit_is_known_by_its_text(text, name):
    error = reached(text)
    assert (error and error.limit.name) == name
    assert name is None or (name in str(error) and text in str(error))


async def test_many_queues_are_spread_over_channels_and_each_delivery_is_settled_on_its_own(broker_url):
    async with Pair(broker_url) as pair:
        names, got = [f"part{n}" for n in range(12)], []
        for name in names:
            await pair.consumer.declare_work_queue(name)
            await pair.consumer.consume(work_queue(name), 5, got.append)
            await pair.send(name, name)
        await until_async(lambda: len(got) == 12)
        assert (consumers_by_channel(pair.consumer), pair.consumer.unacked) == ([2, 10], 12)
        dead, epoch = await pair.collect(DEAD), pair.consumer.epoch
        by_name = dict(zip(bodies(got), got, strict=True))
        assert pair.consumer.reject(by_name.pop("part11"))
        assert pair.consumer.nack(by_name.pop("part10"))
        assert all(map(pair.consumer.ack, by_name.values()))
        await until_async(lambda: dead and len(got) == 13 and pair.consumer.unacked == 1)
        assert (bodies(dead), bodies(got[12:]), pair.consumer.epoch) == (["part11"], ["part10"], epoch)
        await again(pair.consumer, "530 NOT_ALLOWED - number of channels opened for user 'u' has reached the maximum")
        assert consumers_by_channel(pair.consumer) == [13]
        await again(pair.consumer, "530 NOT_ALLOWED - reached maximum (5) of consumers per channel")
        assert consumers_by_channel(pair.consumer) == [3, 5, 5]


async def test_a_consumer_that_had_too_many_unacknowledged_messages_stays_below_that_limit(broker_url):
    async with Pair(broker_url) as pair:
        got = await pair.collect(prefetch=30, ack=False)
        await asyncio.gather(*(pair.send(str(n)) for n in range(30)))
        await until_async(lambda: len(got) == 30)
        await again(pair.consumer, "320 CONNECTION_FORCED - Too many unacked messages (max 20)")
        await pair.consumer.resize(MAIL, 40)

        async def settled():
            return pair.consumer.unacked == 10 and await pair.publisher.passive(MAIL) == Depth(20, 1)

        await until_async(settled)


async def test_each_client_names_a_connection_limit_and_keeps_trying(broker_url, management):
    async with BrokerClient.open(broker_url, timeout=BOUND) as client:
        waiting = Publisher(broker_url, "waiting")
        with user_limit(management, broker_url, "max-connections", 0):
            starting = asyncio.create_task(waiting.start(BOUND))
            events = client.events()
            following = asyncio.create_task(events.__aenter__())
            await until_async(lambda: "connection limit" in waiting.problems().get("broker_limit", ""))
            assert "max-connections" in waiting.trouble
            assert not starting.done()

            async def refusal():
                async with BrokerClient.open(broker_url, timeout=2) as hasty:
                    with pytest.raises(Unreachable, match="no answer within 2s") as raised:
                        await hasty.cancel("nightly")
                return "connection limit" in str(raised.value)  # a busy machine may end before the first refusal

            await until_async(refusal)
        await asyncio.gather(starting, following)
        assert waiting.problems() == {}
        await waiting.close()


async def test_a_connection_that_is_up_needs_no_further_channel(broker_url, management):
    async with Pair(broker_url) as pair:
        got, wires = await pair.collect(), (pair.publisher.wire, pair.consumer.wire)
        late = Publisher(broker_url, "late")
        with user_limit(management, broker_url, "max-channels", 1):
            await late.start()
            await until_async(lambda: "channel limit" in late.problems().get("broker_limit", ""))
            assert await pair.publisher.declare() == []
            await pair.consumer.check()
            await pair.send("a")
            await until_async(lambda: got)
            assert (pair.publisher.wire, pair.consumer.wire) == wires
        await until_async(lambda: late.up)
        await late.close()


async def test_a_queue_that_a_limit_refuses_leaves_the_others_working_and_begins_later(broker_url, management):
    async with Pair(broker_url) as pair:
        got, epoch = await pair.collect(), pair.consumer.epoch
        with rule(management, f"{path(broker_url, 'vhost-limits')}/max-queues", {"value": 1}):
            assert "queue limit" in await pair.consumer.declare_work_queue("new")
            new = await pair.collect(work_queue("new"))
            await pair.send("a")
            await until_async(lambda: got)
            assert "max-queues" in pair.consumer.problems()["broker_limit"]
        assert await pair.consumer.declare_work_queue("new") is None
        await pair.send("b", "new")
        await until_async(lambda: new)
        assert (pair.consumer.problems(), pair.consumer.epoch) == ({}, epoch)


async def test_a_new_node_at_the_queue_limit_serves_the_queues_that_exist(broker_url, management):
    async with Pair(broker_url) as pair:
        got, late = [], Consumer(broker_url, "late", on_up=lambda: late.declare(None))
        await late.subscribe(CONTROL, got.append)
        await late.consume(MAIL, 1, got.append)
        management.delete(f"{path(broker_url, 'queues')}/{rung(17)}")
        with rule(management, f"{path(broker_url, 'vhost-limits')}/max-queues", {"value": 1}):
            await late.start(BOUND, store=OURS)
            await pair.send("work")
            await until_async(lambda: got)
            assert rung(17) in late.problems()["broker_limit"]
        await late._renew()
        await pair.publisher.send(Outgoing(CONTROL, "", b"cancel", "1"))
        await until_async(lambda: bodies(got) == ["work", "cancel"])
        await late.close()


# Stalls


async def test_messages_that_keep_failing_are_a_problem_with_their_place(broker_url, management, monkeypatch, caplog):
    full = {"pattern": "^rota.q.mail$", "apply-to": "queues", "definition": {"max-length": 1}}
    async with Pair(broker_url) as pair:
        monkeypatch.setattr(stalls, "GAP", BOUND)
        assert await pair.send("a", "missing") is Publish.RETURNED
        assert await pair.publisher.send(Outgoing("", "answers", b"", "1")) is Publish.RETURNED
        assert pair.publisher.problems() == {}, "one failure is no stall"
        assert "returns messages for rota.q.missing" in caplog.text
        monkeypatch.setattr(stalls, "AFTER", 0.0)
        with rule(management, f"{path(broker_url, 'policies')}/full", full):

            async def rejected():
                return await pair.send("b") is Publish.NACKED

            await until_async(rejected)
        assert pair.publisher.problems() == {
            "unroutable": "RabbitMQ returns messages for rota.q.missing, because a queue or a binding is missing",
            "broker_refuses": "RabbitMQ rejects messages for rota.q.mail",
        }


async def test_a_connection_that_keeps_ending_is_a_problem_while_it_is_up(broker_url, monkeypatch):
    monkeypatch.setattr(connection, "STABLE", BOUND)
    async with Pair(broker_url) as pair:
        await again(pair.consumer, "once")
        assert pair.consumer.problems() == {}
        await again(pair.consumer, "twice")
        assert pair.consumer.problems() == {"broker": "it keeps losing its connection: twice"}


async def test_a_queue_whose_leader_is_silent_is_unknown_and_stays(node, node_url, monkeypatch):
    monkeypatch.setattr(publisher, "SILENT_SECONDS", 0.0)
    async with Pair(node_url) as pair:
        await pair.send("waits")
        depths, leader = Depths(pause=0), f"'{pair.vhost}_{MAIL}'"
        depths.know({"mail": 9})
        await asyncio.to_thread(node.eval, f"sys:suspend({leader}).")
        try:
            await depths.refresh(pair.publisher)
            assert depths.empty == []
            assert await pair.publisher.remove([MAIL]) == []
            sending = asyncio.create_task(pair.send("unconfirmed"))
            await until_async(pair.publisher.problems)
            assert pair.publisher.problems() == {"unconfirmed": "RabbitMQ does not confirm messages for rota.q.mail"}
        finally:
            await asyncio.to_thread(node.eval, f"sys:resume({leader}).")
        assert await sending is Publish.CONFIRMED
        await pair.publisher.declare_work_queue("vacant")
        depths.know({"mail": 9, "vacant": 9})

        async def known():
            await depths.refresh(pair.publisher)
            return depths.empty == ["vacant"] and depths.of("mail")[0]

        await until_async(known)


# Things that vanish


async def test_subscriptions_and_the_mark_come_back(broker_url, monkeypatch):
    monkeypatch.setattr(connection, "RENEW_SECONDS", 0.1)
    heard, consumer = [], Consumer(broker_url, "member")
    async with (
        Pair(broker_url) as pair,
        BrokerClient.open(broker_url, timeout=BOUND) as client,
        client.events() as events,
    ):
        await consumer.subscribe(CONTROL, heard.append)
        await consumer.start(BOUND, store=OURS)
        calls = await Calls.open(pair.publisher.wire)
        for name in (MARK, CONTROL, EVENTS):
            await calls.call(calls.raw.exchange_delete, exchange=name)
        await pair.publisher.declare()
        reading = asyncio.create_task(anext(events))
        event = b'{"id": "1", "type": "run.dead", "subject": "", "time": "2026-01-01T00:00:00Z", "data": {}}'

        async def both_hear():
            await pair.publisher.send(Outgoing(CONTROL, "", b"", "1", mandatory=False))
            await pair.publisher.send(Outgoing(EVENTS, "run.dead.mail.send", event, "1", mandatory=False))
            return heard and reading.done()

        await until_async(both_hear)
        assert reading.result().type == "run.dead"

        async def marked():
            async with pair.publisher._declare() as declarer:
                return await declarer.exists("exchange_declare", MARK)

        await until_async(marked)
        await consumer.close()


async def test_each_node_notices_a_consumer_that_has_vanished_without_a_word(broker_url, monkeypatch):
    monkeypatch.setattr(broker_checks, "LATEST", 0.1)
    monkeypatch.setattr(broker_checks, "REST_SECONDS", 0.05)
    async with Pair(broker_url) as pair:
        got = await pair.collect()
        channel, tag, _ = pair.consumer._tags[MAIL]
        await channel.calls.call(channel.calls.raw.basic_cancel, consumer_tag=tag)
        await pair.send("waits")
        keeping = broker_checks.keep_declared(
            pair.consumer, Settings(), lambda _: pair.consumer.declare_work_queue("mail")
        )
        await until_first(keeping, until_async(lambda: got))
        assert bodies(got) == ["waits"]


async def test_a_consumer_whose_acks_do_not_reach_its_queue_starts_again_but_a_full_one_stays(broker_url):
    async with Pair(broker_url) as pair:
        got, epoch = await pair.collect(prefetch=1, ack=False), pair.consumer.epoch
        await asyncio.gather(pair.send("held"), pair.send("waits"))
        await until_async(lambda: got)
        for _ in range(2):
            await pair.consumer.check()
        assert pair.consumer.wire.is_open
        pair.consumer._channels[0].window.drop(got[0].tag)  # the broker does not hear of it
        for _ in range(2):
            await pair.consumer.check()
        await until_async(lambda: len(got) == 2)
        assert got[1].epoch == epoch + 1


async def test_a_declaration_restores_the_route_through_the_ladder(broker_url):
    async with Pair(broker_url) as pair:
        got, calls = await pair.collect(), await Calls.open(pair.publisher.wire)
        await calls.call(calls.raw.queue_delete, queue=rung(0))
        retry = Outgoing(*delay_route(1, "mail"), b"retry", "1")
        assert await pair.publisher.send(retry) is Publish.RETURNED
        assert await pair.consumer.declare() == []
        assert await pair.publisher.send(retry) is Publish.CONFIRMED
        await until_async(lambda: got)


# Policies


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        *((key, 1, True) for key in EFFECTS),
        ("consumer-timeout", 1_800_000, False),
        ("delivery-limit", 1_000_000, False),
        ("overflow", "reject-publish", False),
        ("dead-letter-strategy", "at-least-once", False),
        ("ha-mode", "all", False),
        ("queue-leader-locator", "balanced", False),
        ("of-a-later-release", 1, True),
    ],
)
def test_a_key_of_a_policy_matters_unless_it_is_known_to_be_harmless(key, value, expected):
    assert matters(key, value, 1800.0) is expected
