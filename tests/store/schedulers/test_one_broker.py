"""All members of a Postgres store use one broker. After a change, sweeps publish every run again whose message is in the former one."""

import asyncio

import pytest
from rota.sched.member import heartbeat
from rota.sched.model.attempts import End
from rota.sched.store.values import NewMember, OtherBroker

pytestmark = pytest.mark.tier("core")

RABBIT, STORE = "RabbitMQ (vhost '/')", "the store"


def join(house, broker, kind="scheduler", **more):
    return house.run(house.store.join(NewMember(kind, "host", 1, "0", 600.0, broker, **more)))


@pytest.mark.parametrize("other", [STORE, "RabbitMQ (vhost 'shop')", "RabbitMQ (vhost '/', namespace test)"])
def test_a_member_of_another_broker_is_refused_until_the_others_have_left(house, other):
    first, second = join(house, RABBIT), join(house, RABBIT, "worker")
    house.bed.silence(first)
    with pytest.raises(OtherBroker) as refused:
        join(house, other, waited=True)
    assert f"messages in {other}, but worker {second} on host uses {RABBIT}" in str(refused.value)
    assert (refused.value.wait, house.run(house.store.status()).broker) == (0, RABBIT)
    for member in (first, second):
        house.run(house.store.leave(member))
    join(house, other)
    assert house.run(house.store.status()).broker == other


@pytest.mark.parametrize("alive", [True, False])
async def test_silent_members_get_a_lease_in_which_to_show_that_they_are_alive(house, monkeypatch, alive):
    silent, waits = join(house, RABBIT), []
    house.bed.silence(silent)

    async def sleep(seconds):
        waits.append(seconds)
        if alive:
            house.run(house.store.beat(silent, {}))

    monkeypatch.setattr(heartbeat, "asyncio", type("Asyncio", (), {"sleep": sleep}))
    link = house.store.async_link("test")
    (joined,) = await asyncio.gather(heartbeat.join(house.store, link, "worker", 15.0, STORE), return_exceptions=True)
    await link.close()
    assert waits == [600]
    assert isinstance(joined, OtherBroker) == alive
    assert bool(house.run(house.store.beat(silent, {}))) == alive


@pytest.mark.parametrize(("former", "moved"), [(RABBIT, 2), (STORE, 0)])
def test_a_change_publishes_waiting_runs_at_once_and_retries_at_their_time(house, former, moved):
    scheduler, worker = join(house, former), join(house, former, "worker")
    house.submit(house.job(), house.job())
    waiting, failing = house.claim(scheduler)
    (begun,) = house.begin(worker, failing)
    house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=3600.0)]))
    house.run(house.store.leave(scheduler, {}, failing.dispatch))
    house.run(house.store.leave(worker))
    add = "insert into rota.broker_message (queue, visible_at, properties, body) values (%s, now(), '{}', '')"
    for queue in ("rota.q.mail", "rota.parked"):
        house.bed.sql(add, queue)

    scheduler = join(house, STORE)
    assert house.sweep().adopted == moved
    if moved:
        assert house.begin(join(house, STORE, "worker"), waiting) == [], "the message in the former broker is void"
    again = house.claim(scheduler)
    assert [each.job_id for each in again] == [waiting.job_id][:moved]
    assert house.bed.sql("select count(*), min(queue) from rota.broker_message") == [(1 if moved else 2, "rota.parked")]
    if moved:
        house.bed.pass_time(3601)
        assert [each.job_id for each in house.claim(scheduler)] == [failing.job_id]
        assert house.sweep().adopted == 0
