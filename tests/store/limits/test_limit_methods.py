"""A client changes limits and pauses, also in the caller's transaction, where they take effect with its commit."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import sqlalchemy as sa
from rota import AsyncClient, Call, Client, LimitRow, NotFound, Submission, UsageError, after

from tests.store.stores import MARIADB, on, on_every_store, on_servers
from tests.waiting import BOUND

SEND = Call("send", {}, "mail")


@pytest.fixture
def client(user_store):
    with closing(Client(user_store.store, "ann")) as client:
        yield client


def states(client):
    return {row["name"]: (row["rules"], row["paused"]) for row in client.limits()}


def started(user_store, scheduler, worker):
    return [run.key.job_id for run in user_store.cluster.begin(worker, *user_store.cluster.claim(scheduler))]


@on_every_store
async def test_a_client_does_all_that_the_command_does(user_store):
    async with AsyncClient(user_store.store, "ann") as client:
        await client.submit(SEND, after("1h"))
        await client.set_limit("queue:mail", running=2, rate="10/s")
        await client.set_limit("queue:mail", key="acme", weight=3)
        await client.pause_limit("queue:mail", key="acme")
        await client.pause_limit("queue:mail", "10m", reason="busy")
        (row,) = await client.limits()
        assert row.keys() == LimitRow.__annotations__.keys()
        assert row["rules"] == "2 running, 10/s, by tenant, acme: weight 3"
        assert (row["paused_by"], row["paused_reason"], bool(row["paused_until"])) == ("ann", "busy", True)
        assert [each["key"] for each in row["paused_keys"]] == ["acme"]
        await client.resume_limit("queue:mail")
        await client.unset_limit("queue:mail", key="acme")
        (row,) = await client.limits()
        assert (row["rules"], row["paused"], row["paused_keys"]) == ("2 running, 10/s, by tenant", False, [])
        await client.unset_limit("queue:mail")
        assert await client.limits() == []
        with pytest.raises(NotFound, match="'stripe' is unknown"):
            await client.set_limit("stripe", running=1)
        with pytest.raises(UsageError, match="queue:NAME or tenant:NAME"):
            await client.resume_limit("customer:acme")


@on_every_store
def test_a_limit_applies_to_the_jobs_of_its_transaction_if_and_only_if_that_commits(user_store, client):
    scheduler, worker = user_store.cluster.join(), user_store.cluster.join("worker")
    with user_store.engine.connect() as connection:
        client.set_limit("tenant:acme", rate="1/h", connection=connection)
        client.pause_limit("tenant:acme", connection=connection)
        connection.rollback()
        assert client.limits() == []
        client.submit_many([Submission(SEND, tenant="acme")] * 3, connection=connection)
        with pytest.raises(NotFound):
            client.unset_limit("tenant:acme", connection=connection)
        client.set_limit("tenant:acme", running=2, connection=connection)
        connection.commit()
    assert len(started(user_store, scheduler, worker)) == 2


@on_every_store
@pytest.mark.parametrize("what", ["", "_queue", "_limit"])
def test_a_pause_and_a_resume_take_effect_with_the_commit(user_store, client, what):
    scheduler, worker = user_store.cluster.join(), user_store.cluster.join("worker")
    job = client.submit(SEND, tenant="acme")
    published = user_store.cluster.claim(scheduler)
    target = {"": job, "_queue": "mail", "_limit": "tenant:acme"}[what]
    pause, resume = getattr(client, f"pause{what}"), getattr(client, f"resume{what}")
    with user_store.engine.connect() as connection:
        pause(target, connection=connection)
        connection.commit()
        assert user_store.cluster.begin(worker, *published) == []
        resume(target, connection=connection)
        connection.rollback()
        assert started(user_store, scheduler, worker) == []
        resume(target, connection=connection)
        connection.commit()
    assert started(user_store, scheduler, worker) == [job.id]


@on_every_store
def test_a_pause_reaches_the_members_only_if_its_transaction_commits(user_store, client):
    scheduler, worker = user_store.cluster.join(), user_store.cluster.join("worker")
    kept, paused = (client.submit(SEND, needs=[SEND]) for _ in range(2))
    with user_store.engine.connect() as connection:
        client.pause(kept, connection=connection)
        connection.rollback()
        assert client.pause(paused, connection=connection).members == 1
        connection.commit()
    assert started(user_store, scheduler, worker) == [member.job_id for member in client.members(kept)]


@on(MARIADB)
def test_a_change_keeps_what_others_have_changed_since_the_snapshot(user_store, client):
    client.set_limit("tenant:acme", running=1)
    with user_store.engine.begin() as connection:
        connection.execute(sa.text("select * from charge"))
        client.set_limit("tenant:acme", rate="10/s")
        client.pause_limit("tenant:acme")
        client.set_limit("tenant:new", running=1)
        client.pause_limit("tenant:new")
        client.set_limit("tenant:acme", running=2, connection=connection)
        client.resume_limit("tenant:new", connection=connection)
    assert states(client) == {"tenant:acme": ("2 running, 10/s", True), "tenant:new": ("1 running", False)}


@on(MARIADB)
@pytest.mark.parametrize("what", ["", "_queue", "_limit"])
def test_a_pause_holds_a_job_that_was_claimed_since_the_snapshot(user_store, client, what):
    scheduler, worker = user_store.cluster.join(), user_store.cluster.join("worker")
    job = client.submit(SEND, tenant="acme")
    with user_store.engine.begin() as connection:
        connection.execute(sa.text("select * from charge"))
        published = user_store.cluster.claim(scheduler)
        getattr(client, f"pause{what}")(
            {"": job, "_queue": "mail", "_limit": "tenant:acme"}[what], connection=connection
        )
    assert user_store.cluster.begin(worker, *published) == []


@on_servers
def test_an_open_change_of_a_limit_holds_up_no_submit(user_store, client):
    client.submit(SEND)
    with ThreadPoolExecutor(1) as thread, user_store.engine.connect() as connection:
        client.set_limit("tenant:acme", running=1, connection=connection)
        assert not thread.submit(client.submit, SEND, tenant="acme").result(BOUND).duplicate
