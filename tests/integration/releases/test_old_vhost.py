"""`rota migrate` keeps the commands that wait in a vhost from before version 0.1.0."""

import contextlib
import json
from pathlib import Path
from urllib.parse import urlsplit

import pika
import psycopg
import pytest
from rota import Client
from rota.sched.broker.topology import COMMAND_QUEUE, COMMANDS, OLD_COMMAND_QUEUE, PARKED, SUBMIT

from tests.integration.conftest import fleet_on

pytestmark = pytest.mark.empty_vhost

OLD_ARGUMENTS = {
    "x-queue-type": "quorum",
    "x-delivery-limit": 1_000_000,
    "x-dead-letter-exchange": PARKED,
    "x-dead-letter-strategy": "at-least-once",
    "x-overflow": "reject-publish",
}


class OldVhost:
    """Declares the queue for commands as an old node does, and publishes as a service does."""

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

    def messages(self, queue=OLD_COMMAND_QUEUE):
        """None if the queue does not exist."""
        with contextlib.suppress(pika.exceptions.ChannelClosedByBroker), self.connection.channel() as channel:
            return channel.queue_declare(queue, passive=True).method.message_count
        return None


@pytest.fixture
def vhost(broker_url):
    with pika.BlockingConnection(pika.URLParameters(f"{broker_url}?heartbeat=0")) as connection:
        found = OldVhost(connection, urlsplit(broker_url).username)
        found.declare()
        yield found


@pytest.mark.tier("long")
def test_a_migration_of_the_first_schema_moves_the_waiting_commands_in_their_order(
    empty_store_url, broker_url, tmp_path, vhost
):
    with psycopg.connect(empty_store_url) as db:
        db.execute((Path(__file__).parent / "dumps/0.0.0-postgres.sql").read_text(encoding="utf-8"))
    vhost.publish("job.submit", "s", handler="echo", args={"value": "a"}, name="payroll", when={"every": "1h"})
    vhost.publish("job.pause", "p", id="payroll")
    with fleet_on(empty_store_url, "", tmp_path) as fleet, Client.open(empty_store_url) as client:
        assert "set ROTA_BROKER" in fleet.rota("migrate", code=2)
        fleet.env["ROTA_BROKER"] = broker_url
        fleet.rota("migrate")
        assert (vhost.messages(), vhost.messages(COMMAND_QUEUE)) == (None, 2)
        fleet.start("scheduler")
        fleet.until("the pause", lambda: "payroll" in [job["name"] for job in client.jobs(state="paused")])
        assert client.get("payroll").job["submitter"] == vhost.user
