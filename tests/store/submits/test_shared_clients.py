"""A request that waits for a user's transaction holds up no other thread or task of its client, and submits share commits."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest.mock import Mock

import pytest
from rota import AsyncClient, Client, Conflict, Unreachable
from rota.sched.client import shared_commits
from rota.sched.client.default import Clients
from rota.sched.model.job import Call
from rota.sched.store import shared_connections
from rota.sched.store.shared_connections import MOST_CONNECTIONS, still_waiting
from rota.sched.store.transaction import transaction

from tests.store.stores import POSTGRES, on, on_servers
from tests.waiting import BOUND, until, until_async

pytestmark = pytest.mark.tier("core")

CALL = Call("send", {}, "mail")
OPEN = "select count(*) from pg_stat_activity where datname = current_database() and application_name = 'rota client'"


@pytest.mark.tier("rest")
@on(POSTGRES)
@pytest.mark.parametrize("kind", ["threads", "tasks", "tasks of the default client"])
async def test_a_submit_passes_those_that_wait_for_a_key(user_store, kind):
    blocking = Client(user_store.store)
    awaited = AsyncClient(user_store.store) if kind == "tasks" else Clients.of(blocking).awaited

    def submit(**options):
        own = (
            asyncio.to_thread(blocking.submit, CALL, **options)
            if kind == "threads"
            else awaited.submit(CALL, **options)
        )
        return asyncio.create_task(own)

    with closing(blocking), user_store.engine.connect() as user:
        blocking.submit(CALL, key="order", connection=user)
        clicks = [submit(key="order") for _ in range(3)]
        await until_async(lambda: user_store.sql(f"{OPEN} and wait_event_type = 'Lock'") == [3])
        assert not (await asyncio.wait_for(submit(), BOUND)).duplicate
        assert not any(each.done() for each in clicks)
        user.commit()
        assert [each.duplicate for each in await asyncio.gather(*clicks)] == [True] * 3
        await until_async(lambda: user_store.sql(OPEN) == [1], "the further connections to close")
        await awaited.close()


@pytest.fixture
def patient(monkeypatch):
    """A sender waits for its leader, however slow the machine is."""
    monkeypatch.setattr(shared_commits, "SHARE_SECONDS", BOUND)


async def in_one_commit(client, *requests):
    """Starts submits behind a leader that has stored as many jobs, so that the first of them takes all the others."""
    line = client._commits.get()
    line._leader = leader = object()
    tasks = [asyncio.create_task(client.submit(call, **options)) for call, options in requests]
    await until_async(lambda: len(line._waiting) == len(tasks))
    line._pass_on(leader, len(tasks))
    return tasks


@on(POSTGRES)
@pytest.mark.usefixtures("patient")
def test_threads_share_commits(user_store):
    with closing(Client(user_store.store)) as client, ThreadPoolExecutor(8) as pool:
        line, first = client._commits.get(), threading.Event()
        line._leader = first
        refs = [pool.submit(client.submit, Call("send", {"n": n}, "mail")) for n in range(8)]
        until(lambda: len(line._waiting) == 8)
        line._pass_on(first, 8)
        assert [client.get(ref.result()).job["args"] for ref in refs] == [{"n": n} for n in range(8)]
    assert user_store.sql("select count(distinct xmin::text) from rota.job") == [1]


@on(POSTGRES)
@pytest.mark.usefixtures("patient")
async def test_each_sender_of_a_shared_commit_gets_its_own_answer(user_store):
    async with AsyncClient(user_store.store) as client:
        old, other = await client.submit(CALL, key="old"), Call("send", {"n": 1}, "mail")
        requests = [(other, {"key": "old"}), (CALL, {"key": "old"}), (CALL, {"key": "new"}), (CALL, {"key": "new"})]
        tasks = await in_one_commit(client, *requests, (CALL, {}))
        conflict, again, new, twin, plain = await asyncio.gather(*tasks, return_exceptions=True)
    assert isinstance(conflict, Conflict)
    assert (again.id, again.duplicate, twin.id, twin.duplicate) == (old.id, True, new.id, True)
    assert sorted(user_store.sql("select id::text from rota.job")) == sorted([old.id, new.id, plain.id])


@on(POSTGRES)
@pytest.mark.usefixtures("patient")
async def test_a_key_that_a_user_holds_delays_only_its_own_sender_of_a_shared_commit(user_store):
    async with AsyncClient(user_store.store) as client:
        with closing(Client(user_store.store)) as blocking, user_store.engine.connect() as user:
            blocking.submit(CALL, key="held", connection=user)
            *free, held = await in_one_commit(client, (CALL, {"key": "a"}), (CALL, {}), (CALL, {"key": "held"}))
            assert [each.duplicate for each in await asyncio.wait_for(asyncio.gather(*free), BOUND)] == [False] * 2
            user.commit()
        assert (await held).duplicate


@pytest.mark.tier("rest")
@on(POSTGRES)
@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("error", [Unreachable("the answer is lost"), asyncio.CancelledError()], ids=["lost", "cancel"])
async def test_a_shared_commit_without_an_answer_stores_each_job_once(user_store, monkeypatch, error):
    async with AsyncClient(user_store.store) as client:
        run = client._connection.run

        async def without_answer(txn):
            monkeypatch.setattr(client._connection, "run", run)
            await run(txn)
            raise error

        monkeypatch.setattr(client._connection, "run", without_answer)
        _, *others = await asyncio.gather(*await in_one_commit(client, *[(CALL, {})] * 3), return_exceptions=True)
    assert len(stored := user_store.sql("select id::text from rota.job")) == 3
    assert len({each.id for each in others} & set(stored)) == 2


@on(POSTGRES)
@pytest.mark.usefixtures("patient")
async def test_a_sender_that_is_cancelled_in_the_line_stores_nothing_and_holds_up_nobody(user_store):
    async with AsyncClient(user_store.store) as client:
        first, second = await in_one_commit(client, (CALL, {}), (CALL, {}))
        first.cancel()
        assert [(await asyncio.wait_for(second, BOUND / 2)).id] == user_store.sql("select id::text from rota.job")


@on_servers
@pytest.mark.parametrize("kind", ["tasks", "tasks of the default client"])
@pytest.mark.tier("rest")
async def test_more_senders_of_a_held_key_than_there_are_connections_hold_up_nobody(user_store, kind, monkeypatch):
    met, limited = [], shared_connections.LockedError
    monkeypatch.setattr(shared_connections, "LockedError", lambda text: met.append(text) or limited(text))
    with closing(Client(user_store.store)) as blocking, user_store.engine.connect() as user:
        awaited = AsyncClient(user_store.store) if kind == "tasks" else Clients.of(blocking).awaited
        blocking.submit(CALL, key="held", connection=user)
        clicks = [asyncio.create_task(awaited.submit(CALL, key="held")) for _ in range(MOST_CONNECTIONS + 2)]
        await until_async(lambda: len(met) > MOST_CONNECTIONS)
        assert not (await awaited.submit(CALL, key="free")).duplicate
        assert not any(each.done() for each in clicks)
        user.commit()
        assert {each.duplicate for each in await asyncio.gather(*clicks)} == {True}
        await awaited.close()


@on(POSTGRES)
@pytest.mark.tier("rest")
async def test_senders_of_a_held_key_give_up_at_their_timeout_and_know_whether_their_job_can_be_stored(user_store):
    async with AsyncClient(user_store.store, timeout=2) as client:
        with closing(Client(user_store.store)) as blocking, user_store.engine.connect() as user:
            for n in range(8):
                blocking.submit(CALL, key=f"{n}", connection=user)
            errors = await asyncio.gather(*(client.submit(CALL, key=f"{n}") for n in range(8)), return_exceptions=True)
    assert all(isinstance(error, Unreachable) and error.late for error in errors)
    await until_async(lambda: user_store.sql(OPEN) == [0])
    stored = set(user_store.sql("select key::int from rota.key"))
    assert stored
    assert stored <= {n for n, error in enumerate(errors) if error.unknown}


@on(POSTGRES)
@pytest.mark.usefixtures("patient")
async def test_a_queue_that_a_user_is_creating_delays_only_its_own_sender_of_a_shared_commit(user_store):
    async with AsyncClient(user_store.store) as client:
        await client.submit(CALL)
        with user_store.engine.connect() as user:
            user.exec_driver_sql("insert into rota.queue (name) values ('new')")
            free, held = await in_one_commit(client, (CALL, {}), (Call("send", {}, "new"), {}))
            await asyncio.wait([free, held], return_when=asyncio.FIRST_COMPLETED)
            assert (free.result().duplicate, held.done()) == (False, False)
        await held


@on(POSTGRES)
@pytest.mark.usefixtures("patient")
async def test_a_task_does_not_wait_for_the_leader_of_another_event_loop(user_store):
    with closing(Client(user_store.store)) as blocking:
        awaited = Clients.of(blocking).awaited
        awaited._commits.get()._leader = object()
        elsewhere = asyncio.to_thread(asyncio.run, asyncio.wait_for(awaited.submit(CALL), BOUND / 2))
        assert not (await elsewhere).duplicate


@on(POSTGRES)
@pytest.mark.tier("rest")
def test_an_error_in_a_later_batch_says_that_the_earlier_ones_are_stored(user_store, monkeypatch):
    with closing(Client(user_store.store)) as client:
        run = client._connection.run

        def only_once(txn):
            monkeypatch.setattr(client._connection, "run", Mock(side_effect=still_waiting()))
            return run(txn)

        monkeypatch.setattr(client._connection, "run", only_once)
        with pytest.raises(Unreachable, match="the first 1,000 jobs are stored") as raised:
            client.submit_many([CALL] * 1001)
    assert raised.value.unknown


@on(POSTGRES)
def test_a_connection_keeps_its_connection_after_it_has_met_a_lock(user_store):
    with closing(user_store.store.connection("client")) as connection, user_store.engine.connect() as user:
        before = connection.driver_connection()
        user.exec_driver_sql("lock table rota.queue")
        with pytest.raises(Unreachable):
            connection.run(user_store.store.without_lock_waits(user_store.store.status()))
        assert connection.driver_connection() is before


@on_servers
async def test_a_cancelled_request_that_waits_for_a_key_holds_up_nobody(user_store):
    async with AsyncClient(user_store.store) as client:
        await client.submit(CALL)
        with closing(Client(user_store.store)) as blocking, user_store.engine.connect() as user:
            blocking.submit(CALL, key="held", connection=user)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(client.submit(CALL, key="held"), 0.3)
            assert not (await client.submit(CALL, key="free")).duplicate


@on(POSTGRES)
def test_a_request_that_is_carried_out_in_part_has_an_unknown_outcome(user_store):
    def plan():
        yield transaction(reads=reads)(lambda: (yield from ()))()
        raise still_waiting()

    with closing(Client(user_store.store)) as client:
        for reads in (True, False):
            with pytest.raises(Unreachable) as raised:
                client._do(plan())
            assert raised.value.unknown != reads
