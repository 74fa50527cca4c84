"""Rights of AMQP users: the commands that they may send, and the protection of other users' jobs."""

import asyncio
import json
import logging
from contextlib import closing

import pika
import pytest
from rota.cli.main import app
from rota.sched.base.ids import new_job_id
from rota.sched.broker.rabbitmq import Publisher
from rota.sched.broker.topology import PARKED, delay_route, work_queue
from rota.sched.model.names import HandlerRow
from rota.sched.store import open_store
from typer.testing import CliRunner

from tests.conftest import BOUND
from tests.field.broker import ready
from tests.integration.amqp.test_ingest import (
    SCHEMA,
    Service,
    a_dead_run,
    answer,
    parked,
    rows,
    scheduler,
    submit,
)
from tests.waiting import until_async

SECRET = "hunter2"
NIGHTLY = {"when": {"every": 3600}, "name": "nightly"}


@pytest.fixture
def store(store_url):
    """A store in which a worker has announced the handler `send` for the queue `mail`."""
    store = open_store(store_url)
    with closing(store.connection("test")) as connection:
        connection.run(store.announce([HandlerRow("send", "shop", "mail", SCHEMA)], ["mail"]))
    return store


@pytest.fixture
def admin(broker_url):
    """A service that connects as the schedulers' user, who has all permissions in the vhost."""
    with closing(Service(broker_url)) as service:
        yield service


@pytest.fixture
def users(make_user):
    """Connects a service as a new AMQP user that may only publish commands."""
    services = []

    def connect(name):
        services.append(Service(make_user(name)))
        return services[-1]

    yield connect
    for each in services:
        each.close()


@pytest.fixture
def access(store_url):
    """Runs `rota access`, and returns its output. With --json, it returns the parsed rows."""

    def run(*args, code=0):
        done = CliRunner().invoke(app, ["access", *args], env={"ROTA_STORE": store_url, "ROTA_DEBUG": ""})
        assert done.exit_code == code, done.output
        return [json.loads(line) for line in done.output.splitlines()] if "--json" in args else done.output

    return run


async def request(sender, kind, body, **properties):
    """Sends a command and returns the answer."""
    await asyncio.to_thread(sender.publish, body, kind=kind, **{"message_id": new_job_id(), **properties})
    return (await answer(sender))[1]


CHANGES = [
    ("job.cancel", {"running": True}),
    ("job.pause", {}),
    ("job.resume", {}),
    ("job.trigger", {}),
    ("job.signal", {"name": "go"}),
    ("job.update", {"args": {"to": "mallory"}}),
    ("job.update", {"set": {"every": 5}, "version": 7}),
]


async def test_jobs_of_other_users_cannot_be_changed_and_look_like_unknown_ones(
    store,
    store_url,
    broker_url,
    users,
    access,
):
    """Otherwise, a user could pause, change and cancel another user's schedule, and redrive its dead runs."""
    async with scheduler(store_url, broker_url):
        shop, mallory = users("shop"), users("mallory")
        job_id = (await request(shop, "job.submit", submit(SECRET, **NIGHTLY)))["job_id"]
        before = rows(store_url, "select * from rota.job")
        unknown = new_job_id()
        for kind, body in CHANGES:
            for target in ("nightly", job_id, job_id[:13], f"{job_id}@2026-01-01T00:00:00Z"):
                refusal = await request(mallory, kind, {"id": target, **body})
                job = target.replace(job_id, unknown).replace("nightly", "yearly").replace(job_id[:13], unknown[:13])
                same = await request(mallory, kind, {"id": job, **body})
                assert refusal["error"]["code"] in {"not_found", "invalid"}
                assert json.dumps(refusal).replace(target.split("@")[0], "") == json.dumps(same).replace(
                    job.split("@")[0], ""
                )
        assert rows(store_url, "select * from rota.job") == before
        taken = await request(mallory, "job.submit", submit(SECRET, **NIGHTLY))
        assert taken["error"] == {"code": "conflict", "message": "name 'nightly' is taken: use another name"}

        run = a_dead_run(store_url, shop.user)
        for body in ({"runs": [run]}, {"all": True}, {"queue": "mail", "args": {"to": "mallory"}}):
            done = await request(mallory, "job.redrive", body)
            assert (done["redriven"], done["left_alone"], done["more"]) == (0, 0, False)
            assert all("there is no job" in each["reason"] for each in done["refused"])
        assert (await request(shop, "job.redrive", {"all": True}))["redriven"] == 1

        assert (await request(shop, "job.pause", {"id": "nightly"}))["changed"]
        access("allow", mallory.user, "change", "--queue", "mail")
        assert (await request(mallory, "job.resume", {"id": "nightly"}))["changed"]
        access("revoke", mallory.user)
        assert (await request(mallory, "job.cancel", {"id": "nightly"}))["error"]["code"] == "not_found"


async def test_the_user_verified_by_rabbitmq_is_recorded_before_the_app_id(store, store_url, broker_url, users):
    """The sender can choose any `app_id`, so it must not stand alone."""
    async with scheduler(store_url, broker_url):
        shop = users("shop")
        await request(shop, "job.submit", submit(**NIGHTLY))
        paused = await request(shop, "job.pause", {"id": "nightly"}, app_id="root@prod")
        assert paused["by"] == f"{shop.user} (says it is 'root@prod')"
        refused = await request(shop, "job.pause", {"id": "nightly"}, app_id="root@prod", user_id=None)
        assert "needs the user_id property" in refused["error"]["message"]


async def test_submitting_for_a_tenant_or_a_shell_command_needs_a_right(store, store_url, broker_url, users, access):
    """Otherwise, any user could submit for any tenant, and run shell commands on workers that have `rota_command`."""
    with closing(store.connection("test")) as connection:
        connection.run(store.announce([HandlerRow("rota_command", "cron", "mail", {})], []))
    async with scheduler(store_url, broker_url):
        shop = users("shop")
        for more, remedy in (
            ({"tenant": "acme"}, "--handler send --tenant acme"),
            ({"handler": "rota_command"}, "--handler rota_command"),
            ({"handler": "cron.rota_command"}, "--handler rota_command"),
        ):
            refusal = (await request(shop, "job.submit", {**submit(), **more}))["error"]
            assert refusal["code"] == "refused"
            command = refusal["message"].partition("`rota access ")[2].rstrip("`")
            assert command == f"allow {shop.user} submit {remedy}"
            access(*command.split())
            assert (await request(shop, "job.submit", {**submit(), **more}))["ok"]
            access("revoke", shop.user)
        assert access("list", "--json") == [
            {"user": "*", "action": "submit", "handler": None, "queue": None, "tenant": ""}
        ]
        access("revoke", "*")
        assert "may not submit" in (await request(shop, "job.submit", submit(when={"after": 5})))["error"]["message"]


async def test_answers_and_logs_contain_no_arguments(store, store_url, broker_url, users, caplog):
    """For example, a refused update must not reveal the job's old and new arguments."""
    caplog.set_level(logging.DEBUG, "rota")
    async with scheduler(store_url, broker_url):
        shop = users("shop")
        answers = [await request(shop, "job.submit", submit(SECRET, **NIGHTLY))]
        answers.append(await request(shop, "job.update", {"id": "nightly", "args": {"to": f"{SECRET}2"}}))
        answers.append(await request(shop, "job.update", {"id": "nightly", "args": {"to": "x"}, "version": 1}))
        assert answers[-1]["error"]["code"] == "conflict"
        answers.append(await request(shop, "job.submit", submit(f"{SECRET}3", **NIGHTLY)))
        # The answer to an invalid submit may quote the sender's own value, but the log may not.
        await request(shop, "job.submit", {"handler": "send", "args": {"to": [SECRET]}})
        shop.publish({"handler": "send", "args": {"to": [SECRET]}}, message_id="m", reply=False)
        await until_async(lambda: "parked a message" in caplog.text, "the message to be parked")
    assert SECRET not in json.dumps(answers)
    assert SECRET not in caplog.text


async def test_answers_only_go_to_the_senders_own_queues(store, store_url, broker_url, admin, users):
    """Otherwise, a sender could use the scheduler's permissions to write into any queue."""
    async with scheduler(store_url, broker_url):
        shop, billing = users("shop"), users("billing")
        for service in (shop, billing):
            service.channel.queue_declare(f"{service.user}.answers", auto_delete=True)
        for queue in (f"{billing.user}.answers", "rota.q.mail", "rota.parked", f"{admin.user}.answers"):
            shop.publish(submit(), message_id=queue, reply_to=queue)
            properties, _ = await parked(admin)
            assert f"or a queue whose name begins with '{shop.user}.'" in properties.headers["x-rota-error"]
        assert rows(store_url, "select 1 from rota.job") == []
        shop.publish(submit(), message_id="m1", reply_to=f"{shop.user}.answers")
        await until_async(lambda: shop.get(f"{shop.user}.answers"), "an answer")
        assert billing.get(f"{billing.user}.answers") is None


async def test_a_replayed_command_keeps_its_sender_and_the_sender_cannot_be_forged(
    store,
    store_url,
    broker_url,
    admin,
    users,
    access,
):
    """A replayed message must not get the rights of the operator who replays it."""

    def replay():
        env = {"ROTA_BROKER": broker_url, "ROTA_DEBUG": ""}
        done = CliRunner().invoke(app, ["parked", "replay", "--all"], env=env)
        assert (done.exit_code, done.output.count(": replayed"), "forged: another AMQP user" in done.output) == (
            1,
            2,
            True,
        )

    async with scheduler(store_url, broker_url):
        shop, mallory = users("shop"), users("mallory")
        job_id = (await request(admin, "job.submit", submit(**NIGHTLY)))["job_id"]
        mine = {"x-rota-user": admin.user, "x-rota-queue": "rota.q.mail"}
        assert "x-rota-user" in (await request(mallory, "job.cancel", {"id": job_id}, headers=mine))["error"]["message"]
        # A scheduler parks the first of these without a sender, and the alternate exchange parks the second unchanged.
        properties = pika.BasicProperties(type="job.cancel", user_id=mallory.user, headers=mine, message_id="forged")
        for key in ("job.typo", delay_route(1, "mail")[1]):
            mallory.channel.basic_publish("rota.submit", key, json.dumps({"id": job_id}).encode(), properties)
        shop.publish(submit(tenant="acme"), message_id="m1", reply=False)
        await until_async(lambda: depth(admin, PARKED) == 3, "all to be parked")
        access("allow", shop.user, "submit", "--tenant", "acme")
        await asyncio.to_thread(replay)
        await until_async(lambda: rows(store_url, "select 1 from rota.job where tenant = 'acme'"), "the submit")
        assert rows(store_url, "select submitter from rota.job where tenant = 'acme'") == [(shop.user,)]
        left = [(await parked(admin))[0] for _ in range(2)]
        assert {(each.message_id, each.headers["x-rota-user"]) for each in left} == {
            ("forged", ""),
            ("forged", mallory.user),
        }
        assert rows(store_url, "select 1 from rota.job where name = 'nightly'")


async def test_a_command_whose_sender_is_in_doubt_is_not_replayed_as_anonymous(store_url, broker_url, admin, users):
    async with scheduler(store_url, broker_url):
        users("operator").publish(submit(), message_id="m1", reply=False, headers={"x-rota-user": "shop"})
        await until_async(lambda: depth(admin, PARKED) == 1, "it to be parked")
    env = {"ROTA_BROKER": broker_url, "ROTA_DEBUG": ""}
    done = await asyncio.to_thread(CliRunner().invoke, app, ["parked", "replay", "--all"], env=env)
    assert (done.exit_code, "its sender has to publish it again" in done.output) == (1, True)


def depth(admin, queue):
    return admin.channel.queue_declare(queue, passive=True).method.message_count


FORGED = (
    [{"queue": PARKED, "reason": "expired", "count": 1}],  # looks like a cycle
    [1, 2, 3],
    [{}],
)


async def test_expired_commands_with_a_forged_x_death_header_do_not_stop_retries(
    store, store_url, broker_url, admin, users
):
    """RabbitMQ 3.10 can crash when it dead-letters them. Then no queue of the node dead-letters, so retries never arrive."""
    publisher = Publisher(broker_url, "test")
    await publisher.start(BOUND)
    await publisher.declare()
    await publisher.declare_work_queue("mail")
    mallory = users("mallory")
    for n in range(60):
        mallory.publish({}, message_id=f"m{n}", expiration="0", headers={"x-death": FORGED[n % len(FORGED)]})
    admin.channel.basic_publish(*delay_route(1, "mail"), b"retry")
    await until_async(lambda: admin.get(work_queue("mail")), "the retry")
    async with scheduler(store_url, broker_url):
        assert (await request(mallory, "job.submit", submit()))["ok"]
    await publisher.close()


async def test_a_command_can_only_name_an_existing_queue(store, store_url, broker_url, users):
    """Otherwise, each invented name would create a quorum queue that stays for ever and slows down the others."""
    async with scheduler(store_url, broker_url):
        shop = users("shop")
        await request(shop, "job.submit", submit(**NIGHTLY))
        for kind, body in (
            ("job.submit", submit(queue="invented")),
            ("job.update", {"id": "nightly", "set": {"queue": "invented"}}),
        ):
            error = (await request(shop, kind, body))["error"]
            assert (error["code"], "queue 'invented' is unknown" in error["message"]) == ("not_found", True)
        assert rows(store_url, "select name from rota.queue") == [("mail",)]


def test_an_unused_queue_is_deleted_and_created_again_for_the_next_job(fleet, admin):
    admin.channel.queue_declare(work_queue("typo"))
    typo = ("submit", "noop", "--queue", "typo", "--in", "1h")
    stored = "select count(*) from rota.queue where name = 'typo'"
    fleet.rota(*typo)
    fleet.rota("cancel", fleet.value("select id::text from rota.job"))
    assert fleet.value(stored) == 1
    fleet.run_housekeeping()
    fleet.until("the queue to be deleted", lambda: not fleet.value(stored))
    with pytest.raises(pika.exceptions.ChannelClosedByBroker):
        admin.channel.queue_declare(work_queue("typo"), passive=True)
    fleet.rota(*typo)
    assert fleet.value(stored) == 1


@pytest.mark.tier("long")
def test_no_run_is_lost_when_its_queue_is_deleted(fleet):
    """The scheduler still believes that the queue exists. It declares the queue again when the broker returns the message."""
    fleet.until_connected()
    for n in range(3):
        fleet.rota("submit", "effect", "--args", json.dumps({"key": f"k{n}"}), "--queue", "spare")
        fleet.until("the message", lambda: ready(fleet.env["ROTA_BROKER"], work_queue("spare")))
        with pika.BlockingConnection(pika.URLParameters(fleet.env["ROTA_BROKER"])) as connection:
            channel = connection.channel()
            channel.queue_purge(work_queue("spare"))
            channel.queue_delete(work_queue("spare"))
        fleet.rota("cancel", fleet.value("select job_id::text from rota.run"))
    fleet.rota("submit", "effect", "--args", '{"key": "last"}', "--queue", "spare")
    fleet.start("worker", "--queue", "spare")
    fleet.until("the effect", lambda: fleet.effects("last") == 1)
