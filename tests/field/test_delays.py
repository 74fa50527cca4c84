"""Delays: in the broker's ladder, in the store, and behind long runs."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import closing

import pytest
from app import effect, fail, flaky_effect
from field_app import fails, held, mends
from rota import Client, Retry, after
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.rabbitmq import Consumer, Publisher
from rota.sched.broker.topology import (
    DELAY_DUE,
    JOBS,
    Exchange,
    delay_route,
    shared_topology,
    work_queue,
    work_topology,
)

from tests.conftest import BOUND
from tests.field.broker import QUEUE, RUNGS, channel, ready
from tests.field.conftest import Field
from tests.integration.conftest import fleet_on
from tests.waiting import until_async

HELD = "select coalesce(sum((stats->>'held')::int), 0) from rota.member where kind = 'worker' and state = 'live'"
DUE_KEY = work_topology("demo")[-1].key
"""The key of the binding from the ladder to the demo app's queue."""


async def test_dly_01_dly_09_delays_do_not_block_each_other_and_messages_keep_their_queue(broker_url):
    """Three queues have messages that are delayed by an hour, 3 s and 1 s, in this order. Without `x_message_ttl=...` in
    `shared_topology` (sched/broker/topology.py), none leaves the ladder. Without `+ work_queue(queue)` in `delay_route`, none
    finds its queue.
    """
    got: dict[str, list[str | None]] = defaultdict(list)
    publisher, consumer = Publisher(broker_url, "publisher"), Consumer(broker_url, "consumer")
    await publisher.start(BOUND)
    await publisher.declare()
    await consumer.start(BOUND)
    for queue in ("a", "b", "c"):
        await publisher.declare_work_queue(queue)
        await consumer.consume(
            work_queue(queue), 10, lambda delivery, queue=queue: got[queue].append(delivery.properties.message_id)
        )
    for seconds in (3600, 3, 1):
        for queue in ("a", "b", "c"):
            message = Outgoing(*delay_route(seconds, queue), b"{}", f"{queue} {seconds}")
            assert await publisher.send(message) is Publish.CONFIRMED
    await until_async(lambda: sum(map(len, got.values())) >= 6)
    assert got == {queue: [f"{queue} 1", f"{queue} 3"] for queue in ("a", "b", "c")}
    assert await asyncio.to_thread(ready, broker_url, *RUNGS) == 3
    await consumer.close()
    await publisher.close()


@pytest.mark.tier("long")
def test_dly_03_runs_whose_messages_the_ladder_cannot_deliver_are_reported_and_still_end(fleet):
    """The queue is not bound to the ladder when 100 retries leave it. Without `{"alternate-exchange": PARKED}` in
    `shared_topology` (sched/broker/topology.py), they stay in their rung, and so does every later retry.
    """
    fleet.nodes[0].terminate()
    fleet.nodes[0].wait(BOUND)
    fleet.env["ROTA_RECONCILE_AFTER"] = "2"
    fleet.start("scheduler")
    fleet.until_connected()
    with Client.open(fleet.store) as client:
        client.submit(effect.call(key="first"))
        fleet.until("both nodes to have declared the queue", lambda: fleet.effects("first"))
        with channel(fleet.env["ROTA_BROKER"]) as admin:
            admin.queue_unbind(QUEUE, DELAY_DUE, DUE_KEY)
        client.submit_many([flaky_effect.call(key=f"k{n}", times=1) for n in range(100)])
    fleet.until("the parked messages", lambda: fleet.status()["parked"] >= 100)
    check = fleet.doctor()[1]["rota.parked"]
    assert "it left the delay ladder for queue demo, which did not exist" in check["text"]
    assert check["remedy"]
    fleet.until("all effects", lambda: fleet.value("select count(*) from demo_effect") == 101)
    fleet.until("all runs to end", lambda: fleet.value("select count(*) from rota.run") == 0)
    assert fleet.value("select count(distinct key) from demo_effect") == 101
    assert fleet.value("select count(*) from rota.history where attempt = 2") == 100


def test_dly_04_delays_need_no_plugin():
    """An exchange of the plugin's type would be declared in `shared_topology` (sched/broker/topology.py)."""
    assert {thing.kind for thing in shared_topology() if isinstance(thing, Exchange)} == {"direct", "fanout", "topic"}


@pytest.mark.tier("long")
def test_dly_06_a_run_longer_than_the_brokers_ack_timeout_is_executed_once(make_rabbitmq, store_url, tmp_path):
    """A second worker runs the jobs for which the first one has no free slot.

    Without `self.defer(delivered, longest)` (workers/inbox/messages.py), the broker closes the channel and redelivers the message.
    """
    node = make_rabbitmq(configuration={"consumer_timeout": "20000"}, advanced={"channel_tick_interval": 1000})
    with closing(Field(store_url, node.url, tmp_path)) as field, Client.open(field.store) as client:
        # Copies of a message whose run is active are deferred until its lease ends.
        field.env |= {"ROTA_ACK_TIMEOUT": "20", "ROTA_LEASE": "12"}
        field.open("mended")
        field.start("scheduler")
        first = field.start("worker", "--concurrency", "1")
        field.until_working()
        client.submit(held.call(key="long", way="return"))
        field.until("the run to begin", lambda: field.running_on(first))
        client.submit_many([mends.call(key=f"k{n}") for n in range(20)])
        second = field.start("worker")
        field.until("the other runs", lambda: field.value("select count(*) from field_effect") == 20)
        old = "select begun_at < clock_timestamp() - interval '27 s' from rota.run where handler = 'held'"
        field.until("the ack timeout to be long over", lambda: field.value(old))
        assert field.running_on(first) == 1
        field.open("long-1")
        field.until("the run to end", lambda: field.value("select count(*) from rota.history") == 21)
        assert field.value("select attempt from rota.history where handler = 'held' and losses = 0") == 1
        assert field.executions("long") == 1
        queue = work_queue("field")
        field.until(
            "all messages to be settled", lambda: field.value(HELD) == 0 and ready(node.url, queue, *RUNGS) == 0
        )
        for worker in (first, second):
            assert field.log_of(worker).count("rota worker consume is") == 1, (
                "it connected once, and its channel was never closed"
            )
        assert "timed out" not in "".join(log.read_text(errors="replace") for log in node.folder.glob("log/*.log"))


@pytest.mark.tier("long")
def test_dly_07_delays_longer_than_a_lease_cause_no_second_delivery(store_url, broker_url, tmp_path):
    """With four workers, a job is due after three leases, and a retry after at least two. Without `and j.next_run_at <= now()` in
    CLAIM (sched/store/postgres/runs/claim.py), the job runs at once.
    """
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_LEASE"] = "3"
        fleet.start("scheduler")
        for _ in range(4):
            fleet.start("worker")
        fleet.until_working()
        fleet.until_connected()
        with channel(broker_url) as spy:
            spy.queue_declare("rota.spy", durable=True, arguments={"x-queue-type": "quorum"})
            spy.queue_bind("rota.spy", JOBS, QUEUE)
            spy.queue_bind("rota.spy", DELAY_DUE, DUE_KEY)
        with Client.open(fleet.store) as client:
            client.submit(effect.call(key="later"), after(9))
            client.submit(fail.call(times=1), retry=Retry(attempts=2, base=12))
        fleet.until("both to end", lambda: fleet.value("select count(*) from rota.history") == 2)
        assert fleet.effects("later") == 1
        assert fleet.value("select count(*) from rota.history where claimed_at < due_at") == 0
        assert fleet.db.execute("select attempt from rota.history order by 1").fetchall() == [(1,), (2,)]
        assert ready(broker_url, "rota.spy") == 3


@pytest.mark.tier("long")
def test_dly_10_retries_begin_at_their_planned_time(field):
    """They begin at the time in the ledger or a little later, because the ladder works in whole seconds, but never earlier.
    Without `self.messages.defer(attempt.delivered, end.seconds)` (workers/pipeline.py), they begin when the reconciler finds them.
    """
    field.start("scheduler")
    field.start("worker")
    field.until_working()
    planned = {}
    with Client.open(field.store) as client:
        client.submit(fails.call(key="k"), retry=Retry(attempts=4, base=2))

    def dead():
        for attempt, at in field.db.execute("select attempt, retry_at from rota.run where state = 'retrying'"):
            planned[attempt + 1] = at
        return field.value("select count(*) from rota.dead")

    field.until("the run to die", dead)
    begun = dict(field.db.execute("select attempt, time from field_seen").fetchall())
    assert set(begun) == {1, 2, 3, 4}
    for attempt, at in planned.items():
        assert 0 <= (begun[attempt] - at).total_seconds() < 100, "the reconciler would need two minutes"
