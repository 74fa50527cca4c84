"""The jobs of the demo, submitted by the Python API, by the command line, and by plain AMQP without Rota's client."""

import json
import time

import pika
from app import aeffect, broken, careful_effect, effect, flaky_effect, plain
from rota import Client, after, cron, every
lazy from accounts import Acknowledged
lazy from nodes import Nodes
lazy from rota.sched.model.request import Submittable

API_BATCHES = 46
BATCH = 100
AMQP_JOBS = 400
CLI_JOBS = 15
FLAKY = 100
PLAIN = 100
BROKEN = 10
ZONES = {
    "Europe/Paris": 2, "America/New_York": 3, "Asia/Kolkata": 4, "Australia/Lord_Howe": 5, "Pacific/Apia": 6, "UTC": 10
}  # fmt: skip
"""Seconds between the ticks of the cron schedule in each time zone."""
SPREAD = 20.0
"""The submissions are spread over this many seconds."""


def schedules(store: str, acks: Acknowledged) -> None:
    """Add six cron schedules, each in another time zone, and six intervals. Ticks delayed by a killed node run late."""
    with Client.open(store) as client:
        for tz, step in ZONES.items():
            key = f"cron-{tz.replace('/', '-')}"
            acks.steps[key] = step
            when = cron(f"*/{step} * * * * *", tz=tz, misfire="run_all")
            ref = client.submit(effect.call(key=key), when, name=key)
            acks.record(acks.schedules, [ref.id], [key])
        for n in range(6):
            key = f"every-{n}"
            acks.steps[key] = 1.0 + n / 2
            ref = client.submit(aeffect.call(key=key), every(acks.steps[key], misfire="run_all"), name=key)
            acks.record(acks.schedules, [ref.id], [key])


def by_api(store: str, acks: Acknowledged) -> None:
    """Submit most of the jobs in batches, due now or within the next seconds."""
    with Client.open(store) as client:
        begun = time.monotonic()
        for batch in range(API_BATCHES):
            keys = [f"api-{batch}-{n}" for n in range(BATCH)]
            jobs: list[Submittable] = [
                (aeffect.call(key=key) if n % 5 == 0 else effect.call(key=key), after(n % 4 if n % 2 else 0))
                for n, key in enumerate(keys)
            ]
            acks.record(acks.effects, [ref.id for ref in client.submit_many(jobs)], keys)
            if batch == 5:
                _special(client, acks)
            time.sleep(max(0.0, begun + (batch + 1) * SPREAD / API_BATCHES - time.monotonic()))


def _special(client: Client, acks: Acknowledged) -> None:
    """Submit jobs that fail twice, jobs that fail for good, and jobs that write outside `ctx.transaction()`."""
    keys = [f"flaky-{n}" for n in range(FLAKY)]
    acks.record(
        acks.effects, [r.id for r in client.submit_many([flaky_effect.call(key=k, times=2) for k in keys])], keys
    )
    keys = [f"plain-{n}" for n in range(PLAIN)]
    acks.record(acks.plain, [r.id for r in client.submit_many([plain.call(key=k) for k in keys])], keys)
    keys = [f"broken-{n}" for n in range(BROKEN)]
    acks.record(acks.broken, [r.id for r in client.submit_many([broken.call(key=k) for k in keys])], keys)


def slow(store: str, acks: Acknowledged, name: str, count: int, hold: float) -> list[str]:
    """Submit jobs that hold their transactions open and return their ids."""
    keys = [f"{name}-{n}" for n in range(count)]
    with Client.open(store) as client:
        ids = [r.id for r in client.submit_many([careful_effect.call(key=k, hold=hold) for k in keys])]
    acks.record(acks.effects, ids, keys)
    return ids


def slow_plain(store: str, acks: Acknowledged, count: int, hold: float) -> None:
    """Submit jobs that commit their effect outside `ctx.transaction()` and then keep running."""
    keys = [f"plain-slow-{n}" for n in range(count)]
    with Client.open(store) as client:
        ids = [r.id for r in client.submit_many([plain.call(key=k, hold=hold) for k in keys])]
    acks.record(acks.plain, ids, keys)


def by_cli(nodes: Nodes, acks: Acknowledged) -> None:
    """Submit jobs with `rota submit`."""
    for n in range(CLI_JOBS):
        key = f"cli-{n}"
        job_id = nodes.rota("submit", "effect", "--args", json.dumps({"key": key}), "--key", key).strip()
        acks.record(acks.effects, [job_id], [key])


def _command_channel(connection: pika.BlockingConnection) -> pika.adapters.blocking_connection.BlockingChannel:
    """Wait until a scheduler consumes AMQP commands and return a channel. Before that, the broker refuses commands."""
    end = time.monotonic() + 30
    while time.monotonic() < end:
        channel = connection.channel()
        try:
            if channel.queue_declare("rota.commands", passive=True).method.consumer_count:
                return channel
        except pika.exceptions.ChannelClosedByBroker:
            pass
        connection.sleep(0.2)
    raise SystemExit("demo: no scheduler consumes AMQP commands: see .rota/demo/*.log")


def by_amqp(broker: str, acks: Acknowledged) -> None:
    """Publish commands as a service in any language would, every tenth one twice, and wait for the answers."""
    connection = pika.BlockingConnection(pika.URLParameters(broker))
    channel = _command_channel(connection)
    answers = str(channel.queue_declare("", exclusive=True).method.queue)
    for n in range(AMQP_JOBS):
        body = json.dumps({"handler": "effect", "args": {"key": f"amqp-{n}"}})
        properties = pika.BasicProperties(
            type="job.submit", app_id="demo", message_id=f"amqp-{n}", reply_to=answers, correlation_id=f"amqp-{n}",
            delivery_mode=2,
        )  # fmt: skip
        for _ in range(2 if n % 10 == 0 else 1):
            channel.basic_publish("rota.submit", "job.submit", body.encode(), properties)
        if n % 20 == 0:
            connection.sleep(SPREAD / (AMQP_JOBS / 20) * 0.8)
    expected = AMQP_JOBS + AMQP_JOBS // 10
    for count, (_, about, reply) in enumerate(channel.consume(answers, auto_ack=True, inactivity_timeout=30), 1):
        if about is None or reply is None:
            acks.errors.append("an AMQP command was not answered within 30 s")
            break
        answer = json.loads(reply)
        if answer.get("ok"):
            acks.record(acks.effects, [answer["job_id"]], [str(about.correlation_id)])
        else:
            acks.errors.append(f"AMQP: {answer}")
        if count == expected:
            break
    connection.close()
