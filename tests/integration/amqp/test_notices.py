"""A service that speaks only AMQP learns how its jobs have ended: `notify`, `job.get`, `job.discard` and `BrokerClient.wait`."""

import asyncio
import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pika
import pytest
from rota import App, BrokerClient, Call, NotFound, RunFailed, TimedOut, UsageError, after, every
from rota.sched.base.ids import new_job_id
from rota.sched.broker.rabbitmq import Publisher
from rota.sched.gateway.notices import publish_notices
from rota.sched.model.attempts import End
from rota.sched.model.names import HandlerRow
from rota.sched.store.values import NewNode

from tests.conftest import BOUND
from tests.integration.amqp import test_amqp_rights
from tests.integration.amqp.test_ingest import SCHEMA, rows, scheduler, submit
from tests.waiting import until_async

LATER = {"when": {"after": "1h"}}
users = test_amqp_rights.users


@pytest.fixture
def rota(cluster, broker_url, store_url):
    """The parts of a scheduler that take commands and publish notices. The test ends the runs, and says when to publish."""
    cluster.run(cluster.store.announce([HandlerRow("send", "shop", "mail", SCHEMA)], ["mail"]))
    cluster.testbed.sql(
        "insert into rota.access (amqp_user, action, tenant) values ('*', 'submit', '') on conflict do nothing"
    )
    node, worker = (
        cluster.run(cluster.store.join(NewNode(kind, "host", 1, "test"))) for kind in ("scheduler", "worker")
    )

    def end(outcome, reason=None, **more):
        for begun in cluster.begin(worker, *cluster.claim(node)):
            cluster.run(cluster.store.settle([End(begun.key, begun.fence, outcome, reason, **more)]))

    @asynccontextmanager
    async def running():
        connection, publisher = cluster.store.async_connection("notices"), Publisher(broker_url, "notices")
        await publisher.start(BOUND)
        try:
            async with scheduler(store_url, broker_url):
                yield SimpleNamespace(
                    end=end, publish=lambda: publish_notices(cluster.store, connection, publisher, node)
                )
        finally:
            await publisher.close()
            await connection.close()

    return running


async def ask(service, kind, body, **properties):
    service.publish(body, kind=kind, **{"message_id": new_job_id(), **properties})
    sent, answer = await until_async(lambda: service.get(properties.get("reply_to", service.answers)), "an answer")
    assert sent.type == "answer"
    return json.loads(answer)


def notices(service, queue=None):
    found = list(iter(lambda: service.get(queue or service.answers), None))
    assert all(properties.type == "notice" for properties, _ in found)
    return [{**json.loads(body), "correlation": properties.correlation_id} for properties, body in found]


def recipients(store_url):
    return len(rows(store_url, "select 1 from rota.recipient"))


@pytest.mark.tier("core")
async def test_a_sender_hears_of_a_death_and_of_the_success_after_its_redrive(rota, users, cluster, store_url):
    shop = users("shop")
    async with rota() as running:
        job = await ask(shop, "job.submit", submit(key="k", notify=True), correlation_id="c")
        await ask(shop, "job.submit", submit(key="silent"))
        await running.publish()
        assert notices(shop) == []
        running.end("dead", "cannot reach amqp://shop:hunter2@mail")
        await running.publish()
        (death,) = notices(shop)
        assert (death["job_id"], death["key"], death["correlation"]) == (job["job_id"], "k", "c")
        assert (death["outcome"], death["reason"]) == ("dead", "cannot reach amqp://shop:***@mail")
        cluster.testbed.sql("update rota.recipient set due_at = 'epoch'")
        await running.publish()
        assert notices(shop) == []

        assert (await ask(shop, "job.redrive", {"id": "k"}))["runs"] == [death["run"]]
        running.end("succeeded", result='{"to": "Łódź", "a": 1}')
        await running.publish()
        (success,) = notices(shop)
        assert (success["outcome"], [*success["result"].items()]) == ("succeeded", [("to", "Łódź"), ("a", 1)])
        assert success["ended_at"] > death["ended_at"]
        assert await ask(shop, "job.get", {"id": "k"}) | {"key": "k", "correlation": "c"} == success
        assert recipients(store_url) == 0


async def test_a_repeated_submit_gets_its_own_notice_before_or_after_the_end(rota, users):
    shop = users("shop")
    async with rota() as running:
        await ask(shop, "job.submit", submit(key="k"))
        for correlation in ("before", "after"):
            queue = shop.channel.queue_declare("", exclusive=True).method.queue
            again = await ask(
                shop, "job.submit", submit(key="k", notify=True), reply_to=queue, correlation_id=correlation
            )
            assert again["duplicate"]
            await running.publish()
            running.end("succeeded", result="7")
            await running.publish()
            assert [(each["correlation"], each["result"]) for each in notices(shop, queue)] == [(correlation, 7)]


async def test_a_missing_or_full_queue_holds_up_no_other_and_gets_its_notice_later(rota, users, cluster, store_url):
    shop = users("shop")
    missing, full = f"{shop.user}.missing", f"{shop.user}.full"
    shop.channel.queue_declare(full, durable=True, arguments={"x-max-length": 1, "x-overflow": "reject-publish"})
    async with rota() as running:
        for queue in (missing, full, "amq.gen-gone"):
            shop.publish(submit(key=queue, notify=True), reply_to=queue)
        await ask(shop, "job.submit", submit(key="k", notify=True))
        await until_async(lambda: shop.channel.queue_declare(full, passive=True).method.message_count, "an answer")
        running.end("succeeded")
        await running.publish()
        assert ([each["key"] for each in notices(shop)], recipients(store_url)) == (["k"], 2)

        shop.channel.queue_declare(missing, durable=True)
        assert shop.get(full)[0].type == "answer"
        cluster.testbed.sql("update rota.recipient set due_at = 'epoch'")
        await running.publish()
        assert [each["key"] for queue in (missing, full) for each in notices(shop, queue)] == [missing, full]
        assert recipients(store_url) == 0


async def test_an_end_that_could_not_see_its_recipient_is_found_by_a_check(rota, users, cluster):
    shop = users("shop")
    async with rota() as running:
        await ask(shop, "job.submit", submit(key="k", notify=True))
        running.end("succeeded")
        cluster.testbed.sql("delete from rota.job_end")
        cluster.testbed.pass_time(3601)
        await running.publish()
        assert [each["outcome"] for each in notices(shop)] == ["succeeded"]


async def test_notify_is_refused_where_it_cannot_work(rota, users, cluster, store_url):
    shop = users("shop")
    async with rota():
        for words, body, properties in [
            ("needs the user_id", {}, {"user_id": None}),
            ("is a schedule", {"when": {"every": 60}}, {}),
            ("outermost job", {"needs": [submit(notify=True)]}, {}),
            ("NUL", {}, {"correlation_id": "\0"}),
        ]:
            assert (
                words in (await ask(shop, "job.submit", submit(notify=True, **body), **properties))["error"]["message"]
            )
        for queue in (None, "rota.q.mail", "other.results"):
            shop.publish(submit(notify=True), message_id="m", reply_to=queue)
        assert not (await ask(shop, "job.get", {"id": "none"}))["ok"]  # the commands before it have been handled
    assert (cluster.stored(), recipients(store_url)) == (0, 0)


@pytest.mark.tier("long")
@pytest.mark.parametrize("key", ["order-7", "report@2026-12-01", "nightly"])
async def test_each_command_finds_a_job_by_the_key_of_its_sender_alone(rota, users, key):
    shop, other = users("shop"), users("other")
    commands = {"get": {}, "pause": {}, "resume": {}, "signal": {"name": "go"}, "update": {"when": {"after": 0}}}
    async with rota() as running:
        await ask(users("third"), "job.submit", submit(name="nightly", when={"cron": "0 0 1 1 *"}))
        job = (await ask(shop, "job.submit", submit(key=key, **LATER)))["job_id"]
        for command, body in commands.items():
            assert (await ask(shop, f"job.{command}", {"id": key, **body}))["job_id"] == job
        running.end("dead", "broken")
        for command, body in {**commands, "cancel": {}, "redrive": {}, "discard": {}}.items():
            for name in (key, job):
                error = (await ask(other, f"job.{command}", {"id": name, **body}))["error"]
                assert (error["code"], "lack the right" in error["message"]) == ("not_found", True)
        assert (await ask(other, "job.discard", {"all": True}))["discarded"] == 0

        await ask(shop, "job.submit", submit(key="batch", needs=[key]))
        assert (await ask(shop, "job.cancel", {"id": "batch"}))["job"]
        assert (await ask(shop, "job.discard", {"id": key, "reason": "over"}))["discarded"] == 1
        got = await ask(shop, "job.get", {"id": key})
        assert (got["outcome"], got["reason"]) == ("discarded", f"discarded by {shop.user}: over; it died of: broken")


async def test_a_refusal_advises_commands_of_amqp(rota, users):
    shop = users("shop")
    async with rota():
        await ask(shop, "job.submit", submit(key="k", **LATER))
        stale = await ask(shop, "job.update", {"id": "k", "args": {"to": "b"}, "version": 5})
        assert stale["error"]["message"].endswith("check it with job.get, then give version 1")
        assert (await ask(shop, "job.get", {"id": "k"}))["version"] == 1
        early = await ask(shop, "job.trigger", {"id": "k"})
        assert 'job.update with "when": {"after": 0}' in early["error"]["message"]


@pytest.mark.parametrize("key", ["job.sumbit", "submit"])
async def test_an_unknown_routing_key_is_answered_and_has_no_effect(rota, users, cluster, key):
    shop = users("shop")
    async with rota():
        properties = pika.BasicProperties(type="job.submit", message_id="m", reply_to=shop.answers)
        shop.channel.basic_publish("rota.submit", key, json.dumps(submit()), properties)
        _, answer = await until_async(lambda: shop.get(shop.answers), "an answer")
    assert (f"routing key {key!r} is not a command" in json.loads(answer)["error"]["message"], cluster.stored()) == (
        True,
        0,
    )


async def test_a_broker_client_waits_as_the_client_of_the_store_does(rota, make_user):
    @App("shop").handler(queue="mail")
    def send(to: str) -> tuple[int, int]: ...

    async with rota() as running, BrokerClient.open(make_user("shop"), timeout=BOUND) as client:
        job = await client.submit(send.call("a"), key="k")
        with pytest.raises(TimedOut, match="it is scheduled"):
            await client.wait(job, 0)
        waiting = asyncio.create_task(client.wait(job))
        running.end("succeeded", result="[1, 2]")
        assert [await waiting, await client.wait("k"), await client.wait("k", handler=send)] == [(1, 2), [1, 2], (1, 2)]

        await client.cancel(job := await client.submit(Call("send", {"to": "a"}), after("1h")))
        with pytest.raises(RunFailed) as failed:
            await client.wait(job)
        assert (failed.value.outcome, failed.value.run.startswith(job.id)) == ("cancelled", True)
        with pytest.raises(UsageError, match="is a schedule"):
            await client.wait(await client.submit(send.call("a"), every("1h")))
        with pytest.raises(NotFound):
            await client.wait("unknown")
