"""Commands over AMQP: a service without Rota's code publishes them, and a scheduler executes them."""

import asyncio
import contextlib
import json
from urllib.parse import urlsplit

import pika
import psycopg
import pytest
from pydantic import SecretStr
from rota import App
from rota.sched.base.errors import Refused, Unreachable
from rota.sched.base.ids import new_job_id
from rota.sched.base.sizes import ARGS_LIMIT
from rota.sched.broker.parked import parked as parked_messages
from rota.sched.broker.parked import replay
from rota.sched.broker.rabbitmq import Consumer, Publisher
from rota.sched.broker.work import encode
from rota.sched.gateway import commands, inbox
from rota.sched.gateway.commands import BODY_LIMIT
from rota.sched.gateway.ingest import Ingest
from rota.sched.model.job import Call
from rota.sched.model.names import HandlerRow
from rota.sched.model.request import new_job
from rota.sched.scheduler.claims import scheduling_of
from rota.sched.scheduler.dead_letters import Collector
from rota.sched.store import open_store
from rota.sched.store.values import NewNode
from rota.sched.timing.schedule import Once

from tests.conftest import BOUND
from tests.waiting import until_async

SCHEMA = {
    "type": "object",
    "properties": {"to": {"type": "string"}},
    "required": ["to"],
    "additionalProperties": False,
}


class Service:
    """Publishes commands and reads the answers, as a program in any language can."""

    def __init__(self, broker_url):
        self.connection = pika.BlockingConnection(pika.URLParameters(broker_url))
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()
        self.answers = self.channel.queue_declare("", exclusive=True).method.queue
        self.user = urlsplit(broker_url).username

    def publish(self, body, *, kind="job.submit", reply=True, correlation_id=None, **properties):
        if not isinstance(body, bytes):
            body = json.dumps(body).encode()
        own = {"type": kind, "user_id": self.user, "reply_to": self.answers if reply else None}
        properties = {**own, **properties}
        self.channel.basic_publish(
            "rota.submit",
            kind,
            body,
            pika.BasicProperties(correlation_id=correlation_id, **properties),
            mandatory=True,
        )

    def get(self, queue):
        method, properties, body = self.channel.basic_get(queue, auto_ack=True)
        return None if method is None else (properties, body)

    def close(self):
        self.connection.close()


async def answer(service):
    properties, body = await until_async(lambda: service.get(service.answers), "an answer")
    return properties.correlation_id, json.loads(body)


@contextlib.asynccontextmanager
async def scheduler(store_url, broker_url, connection=None, longest_unacked=600.0):
    """The parts of a scheduler that consume commands and dead letters."""
    store = open_store(store_url)
    connection = connection or store.async_connection("commands")
    publisher = Publisher(broker_url, "test publish")
    publisher._on_up = publisher.declare
    consumer = Consumer(broker_url, "test consume")
    ingest = Ingest(store, connection, consumer, publisher, longest_unacked=longest_unacked)
    collector = Collector(store, connection, consumer, publisher, longest_unacked=longest_unacked)
    await publisher.start(BOUND)
    await ingest.start()
    await collector.start()
    await consumer.start(BOUND)
    try:
        yield ingest, collector, consumer
    finally:
        await ingest.stop()
        await collector.stop()
        await consumer.close()
        await publisher.close()
        await connection.close()


@pytest.fixture
def store(store_url):
    """A store in which a worker has announced the handler `send` for the queue `mail`."""
    store = open_store(store_url)
    with contextlib.closing(store.connection("test")) as connection:
        connection.run(store.announce([HandlerRow("send", "shop", "mail", SCHEMA)], []))
    return store


@pytest.fixture
def service(broker_url):
    service = Service(broker_url)
    yield service
    service.close()


def rows(store_url, sql):
    with psycopg.connect(store_url) as connection:
        return connection.execute(sql).fetchall()


def submit(to="a@b", **more):
    return {"handler": "send", "args": {"to": to}, **more}


async def parked(service):
    properties, body = await until_async(lambda: service.get("rota.parked"), "a parked message")
    return properties, body


async def test_a_submit_is_answered_with_an_id_and_its_repetition_with_the_same_one(
    store, store_url, broker_url, service
):
    async with scheduler(store_url, broker_url):
        service.publish(submit(), message_id="m1", correlation_id="c1")
        correlation, first = await answer(service)
        assert correlation == "c1"
        assert first == {"ok": True, "job_id": first["job_id"], "duplicate": False}
        service.publish(submit(), message_id="m1")
        assert (await answer(service))[1] == {"ok": True, "job_id": first["job_id"], "duplicate": True}
        assert rows(store_url, "select id::text, queue, args from rota.job") == [
            (first["job_id"], "mail", {"to": "a@b"})
        ]


async def test_senders_do_not_share_keys(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url):
        found = set()
        for sender in ({"app_id": "one"}, {"app_id": "two"}, {"app_id": "one", "user_id": None}):
            service.publish(submit(), message_id="m1", **sender)
            found.add((await answer(service))[1]["job_id"])
        assert len(found) == 3


async def test_direct_reply_to_is_answered(store, store_url, broker_url, service):
    answers = []
    async with scheduler(store_url, broker_url):
        service.channel.basic_consume(
            "amq.rabbitmq.reply-to", lambda *delivered: answers.append(json.loads(delivered[3])), auto_ack=True
        )
        service.publish(submit(), message_id="m1", reply_to="amq.rabbitmq.reply-to")
        await until_async(lambda: service.connection.process_data_events(0) or answers, "an answer")
    assert answers[0]["ok"]


@pytest.mark.parametrize(
    ("body", "properties", "code", "message"),
    [
        (b"{not json", {}, "invalid", "not UTF-8 JSON"),
        ({"handler": "send", "args": {"to": 7}}, {}, "invalid", "to"),
        ({"handler": "missing"}, {}, "not_found", "'missing'"),
        (submit(when={"cron": "0 0 31 2 *"}), {}, "invalid", "never"),
        (submit(to="nul\0"), {}, "invalid", "args.to contains a NUL"),
        (submit(), {"message_id": None}, "invalid", "no job key"),
    ],
)
async def test_an_invalid_command_is_answered_or_parked_and_does_not_affect_others(
    store, store_url, broker_url, service, body, properties, code, message
):
    async with scheduler(store_url, broker_url):
        service.publish(submit(), message_id="good1", reply=False)
        service.publish(body, **{"message_id": "bad", "correlation_id": "c", **properties})
        service.publish(submit(), message_id="good2", reply=False)
        correlation, given = await answer(service)
        assert correlation == "c"
        assert given["error"]["code"] == code
        assert message in given["error"]["message"]
        await until_async(lambda: len(rows(store_url, "select 1 from rota.job")) == 2, "the other commands")
        assert service.get("rota.parked") is None  # its sender got an answer
        service.publish(body, **{"message_id": "bad", "reply": False, **properties})
        left, text = await parked(service)
        assert message in left.headers["x-rota-error"]
        assert left.headers["x-rota-queue"] == "rota.commands"
        assert left.type == "job.submit"
        assert text == (body if isinstance(body, bytes) else json.dumps(body).encode())


async def test_a_repeated_submit_of_a_cancelled_job_reports_the_cancel(store, store_url, broker_url, service):
    commands = {"schedule": submit(when={"every": 3600}), "once": submit(when={"after": 3600})}
    async with scheduler(store_url, broker_url):

        async def publish(key):
            service.publish(commands[key], message_id=key)
            return (await answer(service))[1]

        for key in commands:
            job_id = (await publish(key))["job_id"]
            service.publish({"id": job_id}, kind="job.cancel")
            assert (await answer(service))[1]["job"]
        refused, again = await publish("schedule"), await publish("once")
    assert (refused["error"]["code"], "cancelled by" in refused["error"]["message"]) == ("conflict", True)
    assert (again["job_id"], again["duplicate"], "cancelled by" in again["cancelled"]) == (job_id, True, True)


async def test_only_a_copy_of_its_command_gets_the_cancelled_job_of_a_key(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url):

        async def publish(message_id):
            service.publish(submit(when={"after": 3600}, key="k"), message_id=message_id)
            return (await answer(service))[1]

        job_id = (await publish("first"))["job_id"]
        service.publish({"id": job_id}, kind="job.cancel")
        assert (await answer(service))[1]["job"]
        again, refused = await publish("first"), await publish("second")
    assert (again["job_id"], again["duplicate"], "cancelled by" in again["cancelled"]) == (job_id, True, True)
    assert (refused["error"]["code"], "will not run" in refused["error"]["message"]) == ("conflict", True)


async def test_a_handler_name_that_two_apps_share_needs_the_apps_name(store, store_url, broker_url, service):
    with contextlib.closing(store.connection("test")) as connection:
        connection.run(store.announce([HandlerRow("send", "billing", "bills", SCHEMA)], []))
    async with scheduler(store_url, broker_url):
        service.publish(submit(), message_id="m1")
        error = (await answer(service))[1]["error"]
        assert (error["code"], "billing.send or shop.send" in error["message"]) == ("refused", True)
        service.publish(submit() | {"handler": "billing.send"}, message_id="m2")
        assert (await answer(service))[1]["ok"]
        assert rows(store_url, "select handler, queue from rota.job") == [("send", "bills")]


async def test_a_key_with_another_request_is_a_conflict(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url):
        service.publish(submit("a"), message_id="m1")
        assert (await answer(service))[1]["ok"]
        service.publish(submit("b"), message_id="m1")
        assert (await answer(service))[1]["error"]["code"] == "conflict"
        service.publish(submit("b"), message_id="m1", reply=False)
        assert "key 'm1'" in (await parked(service))[0].headers["x-rota-error"]


class Odd(pika.BasicProperties):
    """Properties whose timestamp header contains milliseconds, as some clients send it."""

    def encode(self):
        self.headers = {"sent": 1_700_000_000_000}
        return [b"".join(super().encode()).replace(b"\x04sentl", b"\x04sentT")]


HOSTILE = [
    ("job.submit", b"", {}),
    ("job.submit", b"\xff", {}),
    ("job.submit", b"[1]", {}),
    ("job.submit", b"[" * 3000, {}),
    ("job.submit", submit(json.loads("[" * 900 + "]" * 900)), {}),
    ("job.submit", b'{"handler": "send", "args": {"to": ' + b"9" * 5000 + b"}}", {}),
    ("job.submit", submit("x" * ARGS_LIMIT), {}),
    ("job.submit", submit("\ud800"), {}),
    ("job.submit", submit(when={"cron": "0 2 * * *", "exclude": [1] * 50_000}), {}),
    ("job.submit", submit(when={"cron": "0 2 * * *", "tz": "x" * 100_000}), {}),
    ("job.submit", submit(when={"at": "9999-12-31T23:59:59-10:00"}), {}),
    ("job.submit", submit(), {"message_id": b"\xff"}),
    ("job.submit", submit(), {"type": b"\xff"}),
    ("job.update", {"id": "nightly", "set": {"exclude": False}}, {}),
    ("job.update", {"id": "nightly", "set": {"tz": 5}}, {}),
    ("job.update", {"id": "nightly", "set": {"cron": [["0 2 * * *"]]}}, {}),
    ("job.update", {"id": "nightly", "set": {"retry": {"attempts": {}}}}, {}),
    ("job.cancel", {"id": "\ud800"}, {}),
    ("job.cancel", {"id": "nightly@0001-01-01T00:00:00+14:00"}, {}),
    ("job.redrive", {"all": True, "rate": 1e-300}, {}),
    ("job.redrive", {"error": "\0"}, {}),
    ("job.redrive", {"error": "\ud800"}, {}),
    ("job.redrive", {"runs": ["\ud800\ud800\ud800\ud800"]}, {}),
]


async def test_each_hostile_command_is_rejected_and_the_others_are_answered(store, store_url, broker_url, service):
    """Otherwise, one of them would return its whole batch to the queue again and again."""
    async with scheduler(store_url, broker_url) as (ingest, _, consumer):
        service.publish(submit(when={"cron": "0 2 * * *"}, name="nightly"))
        for n, (kind, body, properties) in enumerate(HOSTILE):
            service.publish(body, kind=kind, correlation_id=f"bad{n}", **{"message_id": f"bad{n}", **properties})
            service.publish(submit(), message_id=f"good{n}", correlation_id=f"good{n}")
            service.publish(body, kind=kind, reply=False, **{"message_id": f"bad{n}", **properties})
        answers = dict([await answer(service) for _ in range(2 * len(HOSTILE) + 1)])
        assert {name for name, result in answers.items() if not result["ok"]} == {
            f"bad{n}" for n in range(len(HOSTILE))
        }
        for _ in HOSTILE:
            assert (await parked(service))[0].headers["x-rota-error"]
        await until_async(lambda: consumer.unacked == 0, "all to be settled")
        assert ingest.received == 3 * len(HOSTILE) + 1  # each was delivered once


async def test_an_unexpected_error_rejects_only_one_command(store, store_url, broker_url, service, monkeypatch):
    read = commands.read

    def fails(delivery, *others):
        return read(delivery, *others) if delivery.properties.message_id == "good" else 1 / 0

    monkeypatch.setattr(commands, "read", fails)
    async with scheduler(store_url, broker_url):
        for message_id in ("bad", "good"):
            service.publish(submit(), message_id=message_id, correlation_id=message_id)
        answers = dict([await answer(service) for _ in range(2)])
    assert "ZeroDivisionError" in answers["bad"]["error"]["message"]
    assert answers["good"]["ok"]


async def test_a_header_with_a_timestamp_out_of_range_stops_no_command(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url):
        for n in range(30):
            for size in (1, 200_000):  # in one frame, and in several
                body = json.dumps(submit()).ljust(size).encode()
                service.channel.basic_publish(
                    "rota.submit",
                    "job.submit",
                    body,
                    Odd(type="job.submit", message_id=f"m{n}-{size}", reply_to=service.answers),
                )
        assert all([(await answer(service))[1]["ok"] for _ in range(60)])


async def test_an_invalid_command_whose_reply_queue_is_gone_is_parked(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url):
        service.publish({}, message_id="m1", reply_to="amq.gen-gone")
        assert (await parked(service))[0].reply_to == "amq.gen-gone"


@pytest.mark.parametrize("declared_by", ["this release", "0.7.0"])
async def test_an_unknown_routing_key_is_answered_or_parked_but_not_both(
    store, store_url, broker_url, service, declared_by
):
    if declared_by == "0.7.0":
        service.channel.queue_bind("rota.parked", "rota.parked", "")
    async with scheduler(store_url, broker_url):
        service.publish({}, kind="job.list", message_id="answered")
        assert "'job.list' is not a command" in (await answer(service))[1]["error"]["message"]
        service.publish({}, kind="job.list", message_id="unanswered", reply=False)
        left, _ = await parked(service)
        assert (left.message_id, "is not a command" in left.headers["x-rota-error"]) == ("unanswered", True)
        assert service.get("rota.parked") is None


@pytest.mark.tier("long")
@pytest.mark.parametrize(
    ("kind", "command"),
    [
        ("job.submit", lambda text: {"handler": "log_in", "args": {"phrase": text}}),
        ("job.submit", lambda text: {"handler": "crm.log_in", "args": {"phrase": text}, "when": 7}),
        ("job.submit", lambda text: submit(needs=["k", {"handler": "log_in", "args": {"phrase": text}}])),
        ("job.sumbit", lambda text: {"handler": "log_in", "args": {"phrase": text}}),
        ("job.update", lambda text: {"id": "nightly", "arg": {"phrase": text}}),
        ("job.redrive", lambda text: {"id": "nightly", "args": {"phrase": text, "n": "stays"}}),
    ],
    ids=["plain", "other fault", "member", "routing key", "update", "redrive"],
)
async def test_a_parked_command_has_no_plain_secret_and_cannot_be_replayed(
    store, store_url, broker_url, service, kind, command
):
    @App("crm").handler
    def log_in(phrase: SecretStr): ...

    with contextlib.closing(store.connection("test")) as connection:
        connection.run(store.announce([HandlerRow("log_in", "crm", "crm", log_in.schema)], []))
    async with scheduler(store_url, broker_url) as (ingest, _, consumer):
        service.publish(command("correct horse"), kind=kind, message_id="m1", reply=False)
        await until_async(lambda: ingest.received and not consumer.unacked, "the parking")
        ((message, _),) = [each async for each in parked_messages(ingest._publisher)]
        assert (json.loads(message.text), "correct horse" in message.reason) == (command("***"), False)
        with pytest.raises(Refused, match="has to encrypt them"):
            await replay(ingest._publisher, message)


def line_of(store_url):
    line = "select args ->> 'to' from rota.job join rota.order_place on job_id = id order by position"
    return [to for (to,) in rows(store_url, line)]


def publish_line(service, numbers):
    for n in numbers:
        service.publish(submit(f"{n:03}", order_key="line"), message_id=f"m{n}", reply=False)


async def test_one_scheduler_at_a_time_takes_the_commands(store, store_url, broker_url, service):
    async with contextlib.AsyncExitStack() as first_stack:
        first, _, _ = await first_stack.enter_async_context(scheduler(store_url, broker_url))
        async with scheduler(store_url, broker_url) as (second, _, _):
            publish_line(service, range(50))
            await until_async(lambda: len(line_of(store_url)) == 50, "the first half")
            assert (first.received, second.received) == (50, 0)
            publish_line(service, range(50, 100))
            await first_stack.aclose()
            await until_async(lambda: len(line_of(store_url)) == 100, "the second half")
    assert line_of(store_url) == sorted(line_of(store_url))


async def test_schedulers_that_start_together_do_not_share_the_commands(store, store_url, broker_url, service):
    async with contextlib.AsyncExitStack() as stack:
        await asyncio.gather(*(stack.enter_async_context(scheduler(store_url, broker_url)) for _ in range(4)))
        assert service.channel.queue_declare("rota.commands", passive=True).method.consumer_count <= 1
        service.publish(submit(), message_id="m1")
        assert (await answer(service))[1]["ok"]


async def test_a_scheduler_that_cannot_reach_the_store_hands_the_commands_over_in_their_order(
    store, store_url, broker_url, service, monkeypatch
):
    class FailsOnce:
        """A connection that fails for the first batch, and works for the commands that wait behind it."""

        connection, failed = store.async_connection("commands"), False
        close = connection.close

        async def run(self, txn):
            if self.failed:
                return await self.connection.run(txn)
            await until_async(lambda: consumer.unacked == 60, "the later commands")
            self.failed = True
            raise Unreachable("down")

    monkeypatch.setattr(inbox, "HAND_OVER_SECONDS", 0.0)
    async with scheduler(store_url, broker_url, FailsOnce()) as (first, _, consumer), scheduler(store_url, broker_url):
        publish_line(service, range(1))
        await until_async(lambda: first.received, "the first batch")
        publish_line(service, range(1, 60))
        await until_async(lambda: len(line_of(store_url)) == 60, "all jobs")
    assert line_of(store_url) == sorted(line_of(store_url))


async def test_a_scheduler_steps_back_from_commands_that_have_a_second_consumer(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url) as (_, _, consumer):
        epoch, other = consumer.epoch, service.connection.channel()
        other.basic_consume("rota.commands", lambda *_: None)
        await consumer.check()
        await until_async(lambda: consumer.epoch > epoch and consumer.up, "another connection")
        assert other.queue_declare("rota.commands", passive=True).method.consumer_count == 1
        other.close()
        service.publish(submit(), message_id="m1")
        assert (await answer(service))[1]["ok"]


async def test_a_command_over_the_size_limit_is_rejected_without_being_parsed(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url):
        service.publish(b"x" * (BODY_LIMIT + 1), message_id="m1")
        assert f"the limit is {BODY_LIMIT}" in (await answer(service))[1]["error"]["message"]
        arguments = "\N{CYRILLIC SMALL LETTER A}" * (ARGS_LIMIT // 2 - 10)
        assert len(json.dumps(arguments)) > 2.9 * ARGS_LIMIT
        service.publish(submit(arguments), message_id="m2")
        assert (await answer(service))[1]["ok"]


async def test_an_answer_to_a_deleted_queue_does_not_affect_other_commands(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url) as (_, _, consumer):
        service.publish(submit(), message_id="m1", reply_to="amq.gen-gone")
        service.publish(submit(), message_id="m2")
        assert (await answer(service))[1]["ok"]
        await until_async(lambda: consumer.unacked == 0, "both acked")


async def test_a_burst_with_repeated_keys_stores_one_job_for_each_key(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url) as (ingest, _, consumer):
        for n in range(300):
            service.publish(submit(), message_id=f"m{n % 100}", reply=False)
        await until_async(lambda: ingest.received == 300 and consumer.unacked == 0, "all settled")
        assert rows(store_url, "select count(*) from rota.job") == [(100,)]


async def test_a_job_can_be_cancelled_by_command(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url):
        service.publish(submit(when={"after": 3600}), message_id="m1")
        job_id = (await answer(service))[1]["job_id"]
        service.publish({"id": job_id}, kind="job.cancel")
        assert (await answer(service))[1] == {"ok": True, "job": True, "runs": 0, "asked": 0, "running": 0}
        service.publish({"id": new_job_id()}, kind="job.cancel")
        assert (await answer(service))[1]["error"]["code"] == "not_found"


async def test_commands_that_have_waited_together_take_effect_in_their_order(store, store_url, broker_url, service):
    for n in range(10):
        service.publish(submit(name="nightly", when={"every": 3600 + n}), message_id=f"m{n}")
        service.publish({"id": "nightly"}, kind="job.cancel")
    async with scheduler(store_url, broker_url):
        answers = [(await answer(service))[1] for _ in range(20)]
    assert [each for each in answers if not each["ok"]] == []
    assert rows(store_url, "select 1 from rota.job") == []


async def test_jobs_are_changed_paused_and_triggered_by_command_once_for_each_message(
    store, store_url, broker_url, service
):
    async with scheduler(store_url, broker_url):
        service.publish({"handler": "send", "args": {"to": "a"}, "name": "nightly", "when": {"every": 3600}})
        job_id, by = (await answer(service))[1]["job_id"], f"{service.user} (says it is 'shop')"
        change = {
            "id": "nightly",
            "set": {"every": 60, "misfire": "skip"},
            "version": 1,
            "run_now": True,
            "reason": "more",
        }
        for _ in range(2):
            service.publish(change, kind="job.update", message_id="m1", app_id="shop")
            result = (await answer(service))[1]
            assert (result["ok"], result["job_id"], result["version"], result["changed"]) == (True, job_id, 2, True)
        for _ in range(2):
            service.publish({"id": job_id}, kind="job.trigger", message_id="m2", app_id="shop")
            assert (await answer(service))[1]["run"].startswith(job_id)
        assert rows(store_url, "select count(*)::int from rota.run") == [(2,)]
        service.publish({"id": "nightly", "reason": "why"}, kind="job.pause", app_id="shop")
        assert (await answer(service))[1] == {
            "ok": True,
            "job_id": job_id,
            "paused": True,
            "changed": True,
            "by": by,
        }
        service.publish({"id": "nightly"}, kind="job.resume")
        assert (await answer(service))[1]["changed"]
        service.publish({"id": "nightly", "set": {"every": 60}, "when": {"every": 5}}, kind="job.update")
        assert "put every into it" in (await answer(service))[1]["error"]["message"]
        service.publish({"id": "nightly", "set": {"jitter": 5}, "version": 1}, kind="job.update")
        assert (await answer(service))[1]["error"]["code"] == "conflict"
        service.publish({"id": "nightly"}, kind="job.trigger")
        assert "message_id" in (await answer(service))[1]["error"]["message"]
        changes = rows(store_url, "select c ->> 'did', c ->> 'by' from rota.job, jsonb_array_elements(changes) c")
        assert changes[:3] == [("changed", by), ("triggered", by), ("paused", by)]


def a_dead_run(store_url, submitter, at="2026-01-01T00:00:00Z"):
    job_id = new_job_id()
    with psycopg.connect(store_url) as connection:
        connection.execute(
            "insert into rota.dead (job_id, scheduled_for, died_at, reason, part, queue, handler, args, attempt, losses,"
            " due_at, claimed_at, submitter) values (%s, %s, now(), 'x', 1, 'mail', 'send', '{}', 3, 0, now(), now(), %s)",
            [job_id, at, submitter],
        )
    return f"{job_id}@2026-01-01T00:00:00.000000Z"


async def test_dead_runs_can_be_redriven_by_command(store, store_url, broker_url, service):
    run, user = a_dead_run(store_url, service.user), service.user
    async with scheduler(store_url, broker_url):
        service.publish({"runs": [run], "from_step": "pay", "still_wanted": True}, kind="job.redrive")
        assert "no stored step 'pay'" in (await answer(service))[1]["refused"][0]["reason"]
        service.publish({"queue": "mail", "args": {"to": "new"}, "rate": 10}, kind="job.redrive")
        assert (await answer(service))[1] == {
            "ok": True,
            "redriven": 1,
            "runs": [run],
            "refused": [],
            "left_alone": 0,
            "more": False,
        }
        assert rows(store_url, "select args, state, lineage -> 0 ->> 'by' from rota.run") == [
            ({"to": "new"}, "waiting", user)
        ]
        service.publish({"runs": [run]}, kind="job.redrive")
        (refused,) = (await answer(service))[1]["refused"]
        assert (refused["run"], "not dead but waiting" in refused["reason"]) == (run, True)


async def test_a_redrive_by_command_supports_filters_and_checks_arguments(store, store_url, broker_url, service):
    a_dead_run(store_url, service.user)
    a_dead_run(store_url, service.user)
    async with scheduler(store_url, broker_url):
        service.publish({"all": True, "args": {"to": 7}}, kind="job.redrive")
        assert "to is 7" in (await answer(service))[1]["error"]["message"]
        service.publish({"until": "2026-01-01T00:00:00Z"}, kind="job.redrive")
        assert (await answer(service))[1]["redriven"] == 0
        service.publish({"all": True, "max_redrives": 1, "limit": 1}, kind="job.redrive", app_id="shop")
        done = (await answer(service))[1]
        assert (done["redriven"], done["more"]) == (1, True)
        assert rows(store_url, "select lineage -> 0 ->> 'by' from rota.run") == [
            (f"{service.user} (says it is 'shop')",)
        ]


class Flaky:
    """A connection whose first submits fail: two before the commit, and one after it."""

    def __init__(self, connection):
        self.connection = connection
        self.failures = ["before", "before", "after"]

    async def run(self, txn):
        failure = self.failures.pop(0) if txn.name == "submit" and self.failures else None
        if failure == "before":
            raise Unreachable("away")
        value = await self.connection.run(txn)
        if failure == "after":
            raise Unreachable("the answer is lost")
        return value

    async def close(self):
        await self.connection.close()


async def test_commands_wait_for_an_unreachable_store_and_are_stored_once(store, store_url, broker_url, service):
    connection = Flaky(store.async_connection("flaky"))
    async with scheduler(store_url, broker_url, connection):
        service.publish(submit(), message_id="m1")
        assert (await answer(service))[1]["ok"]
    assert not connection.failures
    assert rows(store_url, "select count(*) from rota.job") == [(1,)]


async def test_commands_return_to_their_queue_during_a_long_outage_of_the_store(
    store, store_url, broker_url, service, monkeypatch, caplog
):
    """Otherwise, the broker would close the channel, because it limits how long a delivery may stay unacked."""
    monkeypatch.setattr("rota.sched.broker.rabbitmq.consumer.STAND_BY_SECONDS", 0.05)
    connection = Flaky(store.async_connection("flaky"))
    connection.failures = ["before"] * 8
    async with scheduler(store_url, broker_url, connection, longest_unacked=0.4) as (ingest, _, _):
        service.publish(submit(), message_id="m1")
        assert (await answer(service))[1]["ok"]
        assert ingest.received > 2
        ends = {each.partition(" is down: ")[2] for each in caplog.messages if " is down: " in each}
        assert ends == {"it has handed rota.commands over"}
    assert rows(store_url, "select count(*) from rota.job") == [(1,)]


# Dead letters.


async def a_waiting_run(store, store_url):
    """Submits and claims a job. Returns its dispatch."""
    with contextlib.closing(store.connection("test")) as connection:
        job = new_job(Call("send", {"to": "a"}, "mail"), Once())
        connection.run(store.submit([job]))
        node = connection.run(store.join(NewNode("scheduler", "here", 1, "0")))
        (dispatch,) = connection.run(scheduling_of(store).claim(node, (), 10)).dispatches
    return dispatch


def dead_letter(service, body, reason):
    death = {"reason": reason, "queue": "rota.q.mail", "count": 1}
    service.channel.basic_publish("", "rota.dead", body, pika.BasicProperties(headers={"x-death": [death]}))


@pytest.mark.parametrize(
    ("reason", "older", "ready"), [("delivery_limit", 0, 1), ("expired", 0, 1), ("rejected", 0, 0), ("expired", -1, 0)]
)
async def test_a_run_is_dispatched_again_if_the_broker_dead_lettered_its_message(
    store, store_url, broker_url, service, reason, older, ready
):
    d = await a_waiting_run(store, store_url)
    d = d._replace(dispatch=d.dispatch + older)
    rows_ready = "select count(*) from rota.run where ready_at is not null"
    async with scheduler(store_url, broker_url) as (_, collector, consumer):
        dead_letter(
            service, encode(d) if d.dispatch > 0 else encode(d).replace(b'"dispatch":0', b'"dispatch":999'), reason
        )
        await until_async(lambda: collector.received == 1 and consumer.unacked == 0, "settled")
        assert rows(store_url, rows_ready) == [(ready,)]


@pytest.mark.tier("core")
async def test_each_run_of_a_dead_lettered_bundle_is_dispatched_again(store, store_url, broker_url, service):
    d = await a_waiting_run(store, store_url)
    async with scheduler(store_url, broker_url) as (_, collector, consumer):
        dead_letter(service, encode(d._replace(dispatch=d.dispatch + 1), d), "expired")
        await until_async(lambda: collector.received == 1 and consumer.unacked == 0, "settled")
        assert rows(store_url, "select count(*) from rota.run where ready_at is not null") == [(1,)]


async def test_a_dead_letter_that_cannot_be_read_is_parked(store, store_url, broker_url, service):
    async with scheduler(store_url, broker_url):
        dead_letter(service, b"what?", "expired")
        properties, body = await parked(service)
        assert body == b"what?"
        assert "not a work message" in properties.headers["x-rota-error"]
        assert "x-death" not in properties.headers
