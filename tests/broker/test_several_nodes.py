"""A broker's URL with several hosts."""

import asyncio
import socket
from contextlib import suppress
from urllib.parse import urlsplit

import pytest
from rota import Unreachable, UsageError
from rota.sched.base.urls import parse_broker
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.rabbitmq import Publisher, channel, publisher
from rota.sched.broker.rabbitmq.client_connections import Dialer, Lost
from rota.sched.broker.rabbitmq.connection import RabbitConnection
from rota.sched.broker.rabbitmq.wire import LoginRefused, connect
from rota.sched.broker.topology import CONTROL, PARKED
from servers import process

from tests.chaos.proxy import Proxy
from tests.conftest import BOUND
from tests.waiting import until_async


def at(url, *ports, options=""):
    parts = urlsplit(url)
    hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
    return f"amqp://{parts.username}:{parts.password}@{hosts}{parts.path}{options}"


@pytest.fixture
def silent():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


@pytest.mark.parametrize(
    "url",
    [
        "amqp://me:hunter2@a:1,[::1]:2,c/v",
        "amqp://me:hunter2@a:1/v;amqp://me:hunter2@[::1]:2/v;amqp://me:hunter2@c/v",
        "amqp://me:hunter2@a:1,[::1]:2/v,amqp://me:hunter2@c/v",
    ],
)
def test_a_list_names_its_nodes_and_hides_the_password(url):
    address = parse_broker(url)
    assert [(node.host, node.port) for node in address.nodes()] == [("a", 1), ("::1", 2), ("c", 5672)]
    assert (address.password, address.vhost, address.open_timeout) == ("hunter2", "v", 5)
    assert "hunter2" not in repr(address)


@pytest.mark.parametrize(
    ("url", "cause"),
    [
        ("amqp://me:hunter2@a,/v", "hosts cannot be read"),
        ("amqp://me:hunter2@a;b/v", "hosts cannot be read"),
        ("amqp://me:hunter2@a:1,b:x/v", "port is not a number"),
        ("amqp://me:hunter2@a/v;amqp://me:hunter2@b/other", "differ in more than host and port"),
    ],
)
def test_a_wrong_list_is_refused_with_its_cause(url, cause):
    with pytest.raises(UsageError, match=cause) as refused:
        parse_broker(url)
    assert "hunter2" not in str(refused.value)


def test_connection_timeout_covers_the_login():
    assert parse_broker("amqp://a?connection_timeout=1500").open_timeout == 1.5


async def test_a_connection_passes_dead_nodes_and_moves_on_when_its_node_ends(broker_url, silent):
    real = urlsplit(broker_url).port
    with Proxy(real) as first:
        ports = process.free_port(), silent, first.port, real
        connection = RabbitConnection(at(broker_url, *ports, options="?connection_timeout=1000"), "test")
        await connection.start(BOUND)

    def moved():
        with suppress(Unreachable):
            return connection.wire.params.port == real

    await until_async(moved)
    await connection.close()


@pytest.mark.parametrize("waits_for", ["confirm", "answer"])
async def test_a_connection_with_other_nodes_soon_leaves_one_that_withholds_answers(broker_url, monkeypatch, waits_for):
    """A node in a minority keeps its connections. Here no heartbeat is due, and no other limit ends the wait."""
    monkeypatch.setattr(publisher, "CONFIRM_TIMEOUT", 3600.0)
    monkeypatch.setattr(channel, "CALL_TIMEOUT", 3600.0)
    with Proxy(real := urlsplit(broker_url).port) as minority:
        connection = Publisher(
            at(broker_url, minority.port, real, options="?heartbeat=600&connection_timeout=60000"), "test"
        )
        await connection.start(BOUND)
        message = Outgoing(CONTROL, "", b"", "1", mandatory=False)
        with minority.held():
            with monkeypatch.context() as patch:
                patch.setattr("rota.sched.broker.rabbitmq.wire.MOVE_ON", 0.2, raising=False)
                async with asyncio.timeout(BOUND):
                    if waits_for == "confirm":
                        assert await connection.send(message) is Publish.UNKNOWN
                    else:
                        with pytest.raises(Unreachable, match="did not answer"):
                            await connection.passive(PARKED)
            await until_async(lambda: connection.up and connection._wire.params.port == real)
            assert await connection.send(message) is Publish.CONFIRMED
            await connection.close()


async def test_a_service_passes_dead_nodes(broker_url, silent):
    url = at(broker_url, process.free_port(), silent, urlsplit(broker_url).port, options="?connection_timeout=1000")
    dialer = Dialer(parse_broker(url), "test", lambda session: session.expect_answers(), lambda: 0.0)

    async def opened():
        try:
            return await dialer.session()
        except Lost:  # on a busy machine, a healthy node can miss the timeout too
            return None

    assert (await until_async(opened)).up
    await dialer.close()


async def test_a_refused_login_is_reported_although_another_node_is_down(broker_url):
    url = at(broker_url, urlsplit(broker_url).port, process.free_port(), options="?connection_timeout=60000")
    with pytest.raises(Unreachable) as failed:
        await connect(parse_broker(url.replace("amqp://", "amqp://no")), "test")
    assert isinstance(failed.value, LoginRefused)
