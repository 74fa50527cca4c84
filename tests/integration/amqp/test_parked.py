"""Schedulers and workers park messages that they cannot use. An operator lists, replays and drops them."""

from __future__ import annotations

import asyncio
import json
from contextlib import aclosing
from unittest.mock import AsyncMock

import pika
import pytest
from rota.cli.main import app
from rota.sched.base.errors import Refused
from rota.sched.base.sizes import body_limit
from rota.sched.broker.messages import Depth
from rota.sched.broker.parked import parked, replay, traced
from rota.sched.broker.rabbitmq import Publisher
from rota.sched.broker.rabbitmq.publisher import MAX_BODY
from rota.sched.broker.topology import DEAD, PARKED, delay_route, work_queue
from rota.sched.model.names import HandlerRow
from rota.sched.store import open_store
from typer.testing import CliRunner

from tests.conftest import BOUND
from tests.field.broker import QUEUE, channel, ready
from tests.integration.amqp.test_ingest import rows, scheduler, service  # noqa: F401 - a fixture
from tests.waiting import until_async


@pytest.fixture
def rota(broker_url):
    """Runs `rota parked` and returns its output, parsed if it is JSON."""

    async def run(*args, code=0):
        env = {"ROTA_BROKER": broker_url, "ROTA_DEBUG": ""}
        done = await asyncio.to_thread(CliRunner().invoke, app, ["parked", *args], env=env)
        assert done.exit_code == code, done.output
        return [json.loads(line) for line in done.output.splitlines()] if "--json" in args else done.output

    return run


@pytest.mark.tier("long")
@pytest.mark.parametrize("queue", [QUEUE, "rota.dead", "rota.commands"])
def test_a_message_that_is_too_big_to_be_copied_does_not_stop_its_queue(fleet, queue):
    """Otherwise, publishing the copy would close the channel, and the message would be redelivered for ever."""
    fleet.until_connected()
    fleet.rota("submit", "noop")
    fleet.until("the queue", lambda: fleet.value("select count(*) from rota.history") == 1)
    with channel(fleet.env["ROTA_BROKER"]) as publishing:
        publishing.basic_publish("", queue, b"x" * (MAX_BODY + 1), pika.BasicProperties(message_id="big"))
    fleet.until("the message to be parked", lambda: ready(fleet.env["ROTA_BROKER"], PARKED) == 1)
    with channel(fleet.env["ROTA_BROKER"]) as taking:
        _, properties, body = taking.basic_get(PARKED)
    assert (properties.headers["x-rota-size"], len(body)) == (MAX_BODY + 1, body_limit())
    assert properties.headers["x-rota-queue"] == queue
    fleet.rota("submit", "noop")
    fleet.until("the next run", lambda: fleet.value("select count(*) from rota.history") == 2)
    assert ready(fleet.env["ROTA_BROKER"], "rota.dead", "rota.commands", QUEUE) == 0


@pytest.mark.tier("core")
async def test_parked_messages_are_listed_replayed_and_dropped(store_url, broker_url, service, rota):  # noqa: F811
    async with scheduler(store_url, broker_url) as (_, _, consumer):
        assert await rota("list") == "nothing is parked\n"
        assert await rota("list", "--reason", "zzz") == "no parked message has this reason\n"
        service.publish({"handler": "later"}, message_id="m1", app_id="shop", reply=False)
        await until_async(lambda: ready(broker_url, PARKED) == 1, "the first to be parked")
        service.publish(b"secret", message_id="m2", reply=False)
        await until_async(lambda: ready(broker_url, PARKED) == 2, "both to be parked")
        service.channel.basic_publish("rota.submit", "job.sumbit", b"{}")
        await until_async(lambda: ready(broker_url, PARKED) == 3, "the third to be parked")
        service.channel.basic_publish(*delay_route(1, "gone"), b"{}", pika.BasicProperties(message_id="77"))
        await until_async(lambda: ready(broker_url, PARKED) == 4, "all to be parked")

        one, _, three, four = await rota("list", "--json")
        assert one["parked_at"]
        assert "'later'" in one.pop("reason")
        del one["parked_at"]
        assert one == {"id": "m1", "type": "job.submit", "queue": "rota.commands", "size": 20}
        assert (three["queue"], len(three["id"])) == ("rota.commands", 16)
        assert (four["queue"], four["parked_at"] is None) == ("rota.q.gone", False)
        assert "secret" not in await rota("list")
        assert [row["body"] for row in await rota("list", "--json", "--body", "--reason", "JSON")] == ["secret"]
        assert len(await rota("list", "--json", "--limit", "2")) == 2

        open_connection = open_store(store_url).connection("test")
        open_connection.run(open_store(store_url).announce([HandlerRow("later", "shop", "mail", {})], []))
        open_connection.close()
        assert await rota("replay", "m1") == "m1: replayed\n"
        await until_async(
            lambda: rows(store_url, "select scope, key from rota.key") == [(f"{service.user}/shop", "m1")], "the job"
        )
        assert "no such message is parked" in await rota("replay", "m1", code=1)
        assert "start a worker" in await rota("replay", "77", code=1)
        assert await rota("drop", "--reason", "JSON", "--json") == [{"id": "m2", "done": "dropped"}]
        assert [row["id"] for row in await rota("list", "--json")] == [three["id"], "77"]
        await until_async(lambda: consumer.unacked == 0, "all to be settled")
        assert (await rota("drop", "--all")).count("dropped") == 2
        assert await rota("drop", "--all") == "no parked message matches\n"
        assert await rota("list", "--json") == []
        assert "no messages selected" in await rota("drop", code=2)
        assert "in several ways" in await rota("drop", "--all", "--reason", "any", code=2)


async def test_a_listing_leaves_the_order_of_a_replay_as_it_is(broker_url, rota):
    publisher, ids = Publisher(broker_url, "test"), [f"{n:03}" for n in range(70)]
    await publisher.start(BOUND)
    await publisher.declare()
    await publisher.declare_work_queue("mail")
    await publisher.close()
    with channel(broker_url) as publishing:
        for each in ids:
            headers = {"x-rota-queue": work_queue("mail"), "x-rota-parked-at": f"2030-01-01T00:00:00.{each}000Z"}
            publishing.basic_publish(PARKED, "", b"{}", pika.BasicProperties(message_id=each, headers=headers))
    for limit in (1, 70, 1):
        await until_async(lambda: ready(broker_url, PARKED) == 70, "all to be in the queue")
        assert [row["id"] for row in await rota("list", "--json", "--limit", str(limit))] == ids[:limit]
    await until_async(lambda: ready(broker_url, PARKED) == 70, "all to be in the queue")
    assert [row["id"] for row in await rota("replay", "--all", "--json")] == ids


async def test_a_drop_removes_each_message_that_it_reports(broker_url, rota):
    """A quorum queue holds back acks that come in a burst, and forgets them if their channel closes."""
    publisher = Publisher(broker_url, "test")
    await publisher.start(BOUND)
    await publisher.declare()
    await publisher.close()
    with channel(broker_url) as publishing:
        for _ in range(200):
            publishing.basic_publish(PARKED, "", b"{}")
        await until_async(lambda: ready(broker_url, PARKED) == 200, "all to be in the queue")
        assert len(await rota("drop", "--all", "--json")) == 200
        publishing.basic_publish(PARKED, "", b"{}", pika.BasicProperties(message_id="last"))
    await until_async(lambda: ready(broker_url, PARKED), "a further message")
    assert [row["id"] for row in await rota("list", "--json")] == ["last"]


async def test_a_command_says_that_another_reader_has_hidden_messages_from_it(broker_url, monkeypatch):
    publisher = Publisher(broker_url, "test")
    await publisher.start(BOUND)
    await publisher.declare()
    with channel(broker_url) as other:
        for _ in range(2):
            other.basic_publish(PARKED, "", b"{}")
        await until_async(lambda: ready(broker_url, PARKED) == 2, "both to be in the queue")
        first = publisher.first
        monkeypatch.setattr(publisher, "first", lambda *args: (other.basic_get(PARKED), first(*args))[1])
        with pytest.raises(Refused, match="has hidden 1 of its messages"):
            _ = [each async for each in parked(publisher)]
    await publisher.close()


async def test_a_reader_also_gets_the_messages_that_return_after_it_has_counted(broker_url, monkeypatch):
    publisher = Publisher(broker_url, "test")
    await publisher.start(BOUND)
    await publisher.declare()
    with channel(broker_url) as publishing:
        for _ in range(3):
            publishing.basic_publish(PARKED, "", b"{}")
        await until_async(lambda: ready(broker_url, PARKED) == 3, "the messages")
    counts = [Depth(n, 0) for n in (1, 1, 2)]  # a fourth count would let a flood of new messages hold it for ever
    monkeypatch.setattr(publisher, "passive", AsyncMock(side_effect=counts))
    assert len([each async for each in parked(publisher)]) == 3
    await publisher.close()


async def test_a_second_reader_is_refused_while_the_first_holds_all_messages(broker_url):
    first, second = Publisher(broker_url, "first"), Publisher(broker_url, "second")
    for publisher in (first, second):
        await publisher.start(BOUND)
    await first.declare()
    with channel(broker_url) as publishing:
        publishing.basic_publish(PARKED, "", b"{}")
        await until_async(lambda: ready(broker_url, PARKED) == 1, "the message")
    async with aclosing(parked(first)) as messages:
        await anext(messages)
        await until_async(lambda: ready(broker_url, PARKED) == 0, "the message to be hidden")
        with pytest.raises(Refused, match="another program is reading"):
            _ = [each async for each in parked(second)]
    await until_async(lambda: ready(broker_url, PARKED) == 1, "the message to be back")
    assert len([each async for each in parked(second)]) == 1
    for publisher in (first, second):
        await publisher.close()


async def test_an_interrupted_replay_loses_no_message(broker_url):
    """It may publish a message twice, because it removes the parked one only after the confirm."""
    publisher = Publisher(broker_url, "test")
    await publisher.start(BOUND)
    await publisher.declare()
    await publisher.declare_work_queue("mail")
    with channel(broker_url) as publishing:
        for n in range(3):
            headers = {"x-rota-queue": work_queue("mail")}
            publishing.basic_publish(PARKED, "", b"{}", pika.BasicProperties(message_id=str(n), headers=headers))
    await until_async(lambda: ready(broker_url, PARKED) == 3, "the messages")
    async with aclosing(parked(publisher)) as messages:
        first, remove = await anext(messages)
        await replay(publisher, first)
        remove()
        second, _ = await anext(messages)
        await replay(publisher, second)
    await publisher.close()
    await until_async(lambda: ready(broker_url, PARKED) == 2, "the others to be back")
    with channel(broker_url) as taking:
        got = [taking.basic_get(work_queue("mail"))[1] for _ in range(2)]
        assert [(each.message_id, "x-death" in (each.headers or {})) for each in got] == [("0", False), ("1", False)]


def test_a_dead_letter_of_a_namespace_is_replayed_to_its_work_queue():
    """The namespace is removed from the queue's name, because the connection adds it again."""
    queue, _ = traced(DEAD, "1", {"x-death": [{"queue": "rota.shop.q.mail", "reason": "expired"}]})
    assert queue == work_queue("mail")
