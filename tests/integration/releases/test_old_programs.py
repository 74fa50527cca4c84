"""A vhost, services and settings from before version 0.1.0 work with today's members."""

import asyncio
import contextlib
import json
import logging
from urllib.parse import unquote, urlsplit

import pika
import pytest
from rota import Client
from rota.sched.broker import open_broker, parked
from rota.sched.broker.topology import COMMAND_QUEUE, COMMANDS, OLD_COMMAND_QUEUE, PARKED, SUBMIT
from rota.sched.gateway.old_queue import OldQueue
from rota.sched.model.names import HandlerRow
from rota.sched.store import open_store

from tests import trust
from tests.integration.conftest import fleet_on
from tests.waiting import BOUND, until_async

pytestmark = pytest.mark.empty_vhost

OLD_ARGUMENTS = {
    "x-queue-type": "quorum",
    "x-delivery-limit": 1_000_000,
    "x-dead-letter-exchange": PARKED,
    "x-dead-letter-strategy": "at-least-once",
    "x-overflow": "reject-publish",
}


class OldVhost:
    """Declares the queue for commands as an old member does, and publishes as a service does."""

    def __init__(self, connection, user):
        self.connection, self.user = connection, user
        self.channel = connection.channel()
        self.channel.confirm_delivery()

    def declare(self):
        self.channel.exchange_declare(PARKED, "fanout", durable=True)
        self.channel.exchange_declare(SUBMIT, "direct", durable=True, arguments={"alternate-exchange": PARKED})
        self.channel.queue_declare(OLD_COMMAND_QUEUE, durable=True, arguments=OLD_ARGUMENTS)
        for command in COMMANDS:
            self.channel.queue_bind(OLD_COMMAND_QUEUE, SUBMIT, command)

    def publish(self, command, key, **body):
        properties = pika.BasicProperties(type=command, message_id=key, user_id=self.user, delivery_mode=2)
        self.channel.basic_publish(SUBMIT, command, json.dumps(body), properties, mandatory=True)

    def submit(self, key, handler="send"):
        self.publish("job.submit", key, handler=handler)

    def messages(self, queue=OLD_COMMAND_QUEUE):
        """None if the queue does not exist."""
        with contextlib.suppress(pika.exceptions.ChannelClosedByBroker), self.connection.channel() as channel:
            return channel.queue_declare(queue, passive=True).method.message_count
        return None

    async def until_gone(self):
        await until_async(lambda: self.messages() is None, "the old queue to go")


@pytest.fixture
def vhost(broker_url):
    with pika.BlockingConnection(pika.URLParameters(f"{broker_url}?heartbeat=0")) as connection:
        found = OldVhost(connection, urlsplit(broker_url).username)
        found.declare()
        yield found


@pytest.fixture
def client(store_url):
    """A client of a store in which a worker has announced the handler `send`."""
    with Client.open(store_url) as client:
        client.run(client.store.announce([HandlerRow("send", "shop", "mail", {})], []))
        yield client


@contextlib.asynccontextmanager
async def retiring(store_url, broker_url, namespace=""):
    """The part of a scheduler that retires the old queue. Yields its publisher once the commands are done."""
    store, broker = open_store(store_url), open_broker(broker_url, namespace)
    link, publisher = store.async_link("commands"), broker.publisher("test")
    await publisher.start(BOUND)
    await publisher.declare()
    old = OldQueue(store, link, broker, publisher, longest_hold=600.0)
    old.connected.set()
    task = asyncio.create_task(old.run())
    try:
        await old.emptied.wait()
        yield publisher
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        await publisher.close()
        await link.close()


def jobs(client):
    return client.run(client.store.status()).jobs["scheduled"]


def test_a_scheduler_carries_out_old_commands_before_new_ones_and_logs_deprecated_names(
    store_url, broker_url, tmp_path, vhost, client
):
    def declare_as_a_worker():
        async def declare():
            link = open_broker(broker_url).publisher("test")
            await link.start(BOUND)
            await link.declare()
            await link.close()

        asyncio.run(declare())

    for name in ("a", "b"):
        vhost.publish("job.submit", name, handler="send", name=name, when={"every": "1h", "overlap": "buffer_all"})
    declare_as_a_worker()
    vhost.publish("job.pause", "p", id="b")
    assert (vhost.messages(), vhost.messages(COMMAND_QUEUE)) == (2, 1)
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_HISTORY_DAYS"] = "30"
        scheduler = fleet.start("scheduler", "--json")
        fleet.until("the old queue to go", lambda: vhost.messages() is None)
        fleet.until("the pause", lambda: client.get("b").state == "paused")
        lines = [json.loads(line) for line in fleet.log_of(scheduler).splitlines()]
    assert client.get("a").job["submitter"] == vhost.user
    warnings = [line["message"].split()[0] for line in lines if line["level"] != "info"]
    assert warnings == ["ROTA_HISTORY_DAYS", "overlap=buffer_all"]


async def test_two_schedulers_store_each_job_once_even_if_a_third_one_died_with_it(
    store_url, broker_url, vhost, client
):
    for n in range(20):
        vhost.submit(f"k{n}")
    dying = vhost.connection.channel()
    assert dying.basic_get(OLD_COMMAND_QUEUE)[0]
    async with retiring(store_url, broker_url) as publisher, retiring(store_url, broker_url):
        assert (jobs(client), await publisher.remove([OLD_COMMAND_QUEUE])) == (19, [])
        dying.close()
        await vhost.until_gone()
    assert (jobs(client), vhost.messages(PARKED)) == (20, 0)


async def test_a_refused_old_command_is_parked_and_can_be_replayed(store_url, broker_url, vhost, client):
    vhost.submit("k", "unknown")
    async with retiring(store_url, broker_url) as publisher:
        (message,) = [message async for message, _ in parked.parked(publisher)]
        await parked.replay(publisher, message)
    assert (jobs(client), vhost.messages(COMMAND_QUEUE)) == (0, 1)


@pytest.mark.parametrize("trace", [None, "job", "ended job"])
async def test_commands_that_may_be_copies_are_parked(store_url, broker_url, vhost, house, trace):
    """Version 0.2.0 may have carried them out, and someone may have cancelled the schedule since."""
    house.run(house.store.announce([HandlerRow("send", "shop", "mail", {})], ["mail"]))
    if trace:
        house.submit(job := house.job(submitter=vhost.user))
        if trace == "ended job":
            house.cancel(job.id)
        house.bed.pass_time(3600)
    vhost.publish("job.submit", "s", handler="send", name="payroll", when={"every": "1h"})
    vhost.publish("job.pause", "p", id="payroll")
    async with retiring(store_url, broker_url):
        found = [row["paused"] for row in house.find("schedule")], vhost.messages(PARKED)
    assert found == (([], 2) if trace else ([True], 0))


async def test_a_store_with_a_namespace_leaves_the_queue_of_another_store(store_url, broker_url, vhost, client, caplog):
    vhost.submit("before")
    async with retiring(store_url, broker_url, "staging"):
        vhost.submit("after")
    assert (jobs(client), vhost.messages()) == (0, 2)
    assert [record for record in caplog.records if record.levelno > logging.INFO] == []


async def test_a_member_that_may_not_send_a_probe_finds_the_queue(store_url, broker_url, vhost, client, management):
    name, rights = f"{vhost.user}_narrow", trust.permissions("members") | {"write": r"^rota\."}
    url = management.create_user(name, unquote(urlsplit(broker_url).path[1:]), **rights)
    vhost.submit("k")
    try:
        async with retiring(store_url, url):
            assert jobs(client) == 1
    finally:
        management.delete_user(name)
