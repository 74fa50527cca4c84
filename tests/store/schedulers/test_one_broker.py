"""All nodes of a Postgres store use one broker. After a change, sweeps publish every run again whose message is in the former one."""

import asyncio

import pytest
from rota.sched.model.attempts import End
from rota.sched.node import heartbeat
from rota.sched.store.values import NewNode, OtherBroker

pytestmark = pytest.mark.tier("core")

RABBIT, STORE = "RabbitMQ (vhost '/')", "the store"


def join(cluster, broker, kind="scheduler", **more):
    return cluster.run(cluster.store.join(NewNode(kind, "host", 1, "0", 600.0, broker, **more)))


@pytest.mark.tier("rest")
@pytest.mark.parametrize("other", [STORE, "RabbitMQ (vhost 'shop')", "RabbitMQ (vhost '/', namespace test)"])
def test_a_node_of_another_broker_is_refused_until_the_others_have_left(cluster, other):
    first, second = join(cluster, RABBIT), join(cluster, RABBIT, "worker")
    cluster.testbed.silence(first)
    with pytest.raises(OtherBroker) as refused:
        join(cluster, other, waited=True)
    assert f"messages in {other}, but worker {second} on host uses {RABBIT}" in str(refused.value)
    assert (refused.value.wait, cluster.run(cluster.store.status()).broker) == (0, RABBIT)
    for node in (first, second):
        cluster.run(cluster.store.leave(node))
    join(cluster, other)
    assert cluster.run(cluster.store.status()).broker == other


@pytest.mark.parametrize("alive", [True, False])
async def test_silent_nodes_get_a_lease_in_which_to_show_that_they_are_alive(cluster, monkeypatch, alive):
    silent, waits = join(cluster, RABBIT), []
    cluster.testbed.silence(silent)

    async def sleep(seconds):
        waits.append(seconds)
        if alive:
            cluster.run(cluster.store.beat(silent, {}))

    monkeypatch.setattr(heartbeat, "asyncio", type("Asyncio", (), {"sleep": sleep}))
    connection = cluster.store.async_connection("test")
    (joined,) = await asyncio.gather(
        heartbeat.join(cluster.store, connection, "worker", 15.0, STORE), return_exceptions=True
    )
    await connection.close()
    assert waits == [600]
    assert isinstance(joined, OtherBroker) == alive
    assert bool(cluster.run(cluster.store.beat(silent, {}))) == alive


@pytest.mark.tier("rest")
@pytest.mark.parametrize(("former", "moved"), [(RABBIT, 2), (STORE, 0)])
def test_a_change_publishes_waiting_runs_at_once_and_retries_at_their_time(cluster, former, moved):
    scheduler, worker = join(cluster, former), join(cluster, former, "worker")
    cluster.submit(cluster.job(), cluster.job())
    waiting, failing = cluster.claim(scheduler)
    (begun,) = cluster.begin(worker, failing)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=3600.0)]))
    cluster.run(cluster.store.leave(scheduler, {}, failing.dispatch))
    cluster.run(cluster.store.leave(worker))
    add = "insert into rota.broker_message (queue, visible_at, properties, body) values (%s, now(), '{}', '')"
    for queue in ("rota.q.mail", "rota.parked"):
        cluster.testbed.sql(add, queue)

    scheduler = join(cluster, STORE)
    assert cluster.sweep().adopted == moved
    if moved:
        assert cluster.begin(join(cluster, STORE, "worker"), waiting) == [], "the message in the former broker is void"
    again = cluster.claim(scheduler)
    assert [each.job_id for each in again] == [waiting.job_id][:moved]
    assert cluster.testbed.sql("select count(*), min(queue) from rota.broker_message") == [
        (1 if moved else 2, "rota.parked")
    ]
    if moved:
        cluster.testbed.pass_time(3601)
        assert [each.job_id for each in cluster.claim(scheduler)] == [failing.job_id]
        assert cluster.sweep().adopted == 0
