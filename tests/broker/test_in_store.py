"""Tests the leases, notifications, marks and outages of the broker in the store, which the conformance suite does not cover."""

import asyncio
import json
import math
import time
import uuid

import psycopg
import pytest
from rota import BrokerClient, Refused, Unreachable, UsageError
from rota.sched.broker import open_broker, parked
from rota.sched.broker.conformance import MAIL, Pair, bodies
from rota.sched.broker.messages import Depth, Outgoing, Publish
from rota.sched.broker.postgres import consumer, marks, statements
from rota.sched.broker.topology import EVENTS, JOBS, PARKED, delay_route
from rota.sched.node.settings import Settings
from rota.sched.store import open_store
from rota.sched.store.postgres.upkeep.clock_changes import follow_clock
from rota.sched.store.values import ALWAYS_ON

from tests import roles
from tests.waiting import BOUND, until_async

pytestmark = pytest.mark.tier("core")

ADD = """
insert into rota.broker_message (queue, visible_at, properties, body)
select 'rota.q.mail', clock_timestamp() - %s::interval, '{}', convert_to(n::text, 'utf8') from generate_series(1, %s) n
"""
OWN_SESSIONS = "from pg_stat_activity where datname = current_database() and application_name ~ '^rota'"


@pytest.fixture
def db(store_url):
    with psycopg.connect(store_url, autocommit=True) as connection:
        yield connection


@pytest.fixture
def broker(store_url):
    return open_broker("store", store=store_url, lease=10 * BOUND)


@pytest.fixture
def no_polls(monkeypatch):
    """After their first poll, consumers find a message only through a notification."""
    monkeypatch.setattr(consumer, "BEAT_SECONDS", 2 * BOUND)
    monkeypatch.setattr(consumer, "FIRST_PAUSE", 2 * BOUND)


async def until_room(db, consumers):
    await until_async(
        lambda: db.execute("select from rota.broker_consumer where room ? %s", [MAIL]).rowcount == consumers
    )


async def test_the_messages_of_a_consumer_return_when_its_lease_ends_and_it_starts_again(broker, db, monkeypatch):
    monkeypatch.setattr(consumer, "BEAT_SECONDS", 0.05)
    async with Pair(broker) as pair:
        got = await pair.collect(ack=False)
        await pair.send("held")
        await until_async(
            lambda: got and db.execute("select from rota.broker_message where holder is not null").rowcount
        )
        db.execute("delete from rota.broker_consumer")
        await until_async(lambda: len(got) == 2)
        assert (bodies(got), got[1].redelivered) == (["held", "held"], True)
        assert not pair.consumer.ack(got[0])
        assert pair.consumer.ack(got[1])
        await until_async(lambda: not db.execute("select from rota.broker_message").rowcount)


async def test_any_consumer_returns_the_messages_of_one_that_was_killed(broker, db):
    killed, slow = uuid.uuid4(), uuid.uuid4()
    db.execute(
        "insert into rota.broker_consumer values (%s, now() - interval '1 s'), (%s, now() + interval '1 h')",
        [killed, slow],
    )
    db.execute(ADD, ["0 s", 2])
    db.execute("update rota.broker_message set holder = case body when '1' then %s else %s end", [killed, slow])
    async with Pair(broker) as pair:
        got = await pair.collect(ack=False)
        await until_async(lambda: got)
        assert db.execute("select body from rota.broker_message where holder = %s", [slow]).fetchall() == [(b"2",)]
        assert bodies(got) == ["1"]


async def test_a_message_that_returns_comes_before_the_backlog(broker):
    async with Pair(broker) as pair:
        for body in "abc":
            await pair.send(body)
        got = await pair.collect(prefetch=1, ack=False)
        for count, settle in enumerate([pair.consumer.nack, *[pair.consumer.ack] * 3], 1):
            await until_async(lambda count=count: len(got) == count)
            settle(got[-1])
        assert bodies(got) == list("aabc")


@pytest.mark.tier("rest")
async def test_a_publish_wakes_no_process_that_was_killed_and_tells_of_a_delayed_message(broker, db, no_polls):
    room = json.dumps({MAIL: 0})
    db.execute(
        "insert into rota.broker_consumer select gen_random_uuid(), now() + interval '1 h', %s, %s, %s from generate_series(1, 50)",
        [[MAIL], room, [MAIL]],
    )
    async with Pair(broker) as pair:
        got = await pair.collect()
        await until_room(db, 51)
        for count in range(1, 4):
            await pair.send("now")
            await until_async(lambda count=count: len(got) == count)
        await pair.publisher.send(Outgoing(*delay_route(1, "mail"), b"later", "later"))
        await until_async(lambda: len(got) == 4)


async def test_a_single_message_does_not_overtake_those_that_wait_for_a_poll(store_url, db, no_polls):
    async with Pair(open_broker("store", store=store_url, lease=10 * BOUND, in_order=True)) as pair:
        got = await pair.collect(ack=False)
        await until_async(lambda: db.execute("select from rota.broker_consumer where room <> '{}'").rowcount)
        db.execute(ADD, ["0", 2])
        await pair.send("3")
        await until_async(lambda: got)
        assert got[0].body == b"1"


@pytest.mark.parametrize("fate", ["held", "lost", "unwanted"])
async def test_a_message_whose_copy_is_in_the_notification_ends_with_a_holder(broker, db, monkeypatch, fate):
    monkeypatch.setattr(consumer, "BEAT_SECONDS", 0.05)
    async with Pair(broker) as pair:
        copies, take_copy = [], pair.consumer._take_copy
        pair.consumer._take_copy = lambda *copy: copies.append(copy) or (fate == "held" and take_copy(*copy))
        got = await pair.collect(ack=False)
        await until_async(lambda: db.execute("select from rota.broker_consumer where spare <> '{}'").rowcount)
        await pair.send("two words")
        await until_async(lambda: copies)
        if fate == "unwanted":
            await pair.consumer.cancel()
            take_copy(*copies[0])
            await until_async(lambda: db.execute("select from rota.broker_message where redelivered").rowcount)
            got = await pair.collect(ack=False)
        await until_async(
            lambda: got and db.execute("select from rota.broker_message where holder is not null").rowcount
        )
        assert (got[0].body, got[0].properties.message_id) == (b"two words", "two words")
        pair.consumer.ack(got[0])
        await until_async(lambda: not db.execute("select from rota.broker_message").rowcount)


async def test_copies_and_acks_make_a_consumer_read_its_queues_only_if_its_room_changes(
    broker, db, no_polls, monkeypatch
):
    monkeypatch.setattr(consumer, "LINGER_SECONDS", 2 * BOUND)

    def has_spare_room():
        return db.execute("select from rota.broker_consumer where spare <> '{}'").rowcount

    async with Pair(broker) as pair:
        got = await pair.collect(prefetch=consumer.SPARE + 2, ack=False)
        await until_async(has_spare_room)
        rounds, exchange = [], pair.consumer._exchange
        pair.consumer._exchange = lambda: rounds.append(1) or exchange()
        for n in range(10):
            await pair.send(str(n))
            await until_async(lambda: got)
            pair.consumer.ack(got.pop())
        assert len(rounds) <= 2
        for n in range(3):
            await pair.send(str(n))
        await until_async(lambda: not has_spare_room())
        pair.consumer.ack(got.pop())
        await until_async(has_spare_room)


async def test_idle_consumers_share_a_burst_and_one_that_is_full_passes_the_rest_on(broker, db, no_polls):
    async with Pair(broker) as first, Pair(broker) as second:
        small, large = await first.collect(prefetch=4, ack=False), await second.collect(ack=False)
        await until_room(db, 2)
        for pair in (first, second):  # their first looks are over
            await pair.consumer._next_round()
            await until_async(lambda pair=pair: pair.consumer._readers[MAIL].mark._clock)
        await asyncio.gather(*(first.send("few") for _ in range(6)))
        await until_async(lambda: len(small + large) == 6)
        assert (len(small), len(large)) == (3, 3)
        await asyncio.gather(*(first.send("many") for _ in range(20)))
        await until_async(lambda: len(small + large) == 26)


async def test_a_consumer_that_is_told_of_a_message_just_after_it_has_filled_wakes_another(broker, db, no_polls):
    async with Pair(broker) as first, Pair(broker) as second:
        full = await first.collect(prefetch=1, ack=False)
        await first.send("fills it")
        await until_async(lambda: full)
        await first.consumer._next_round()
        idle = await second.collect()
        db.execute(ADD, ["-0.001 s", 1])
        first.consumer._hear(f"0 0 {MAIL}")
        await until_async(lambda: idle)


async def test_a_publish_to_a_backlog_notifies_no_one(broker, db):
    async with Pair(broker) as pair:
        got = await pair.collect(prefetch=1, ack=False)
        await pair.send("fills it")
        await until_async(lambda: got)
        await until_room(db, 0)
        one = {"queues": [MAIL], "delays": [0], "bodies": [b""], "properties": ["{}"]}
        assert db.execute(statements.PUBLISH, one).fetchone() == ([], 0)


async def test_a_publish_that_commits_late_is_found(broker, db, monkeypatch):
    monkeypatch.setattr(consumer, "BEAT_SECONDS", 0.05)
    monkeypatch.setattr(marks, "DEEP_SECONDS", 0.1)
    monkeypatch.setattr(marks, "WHOLE_SECONDS", 2 * BOUND)
    monkeypatch.setattr(marks, "DEEP", BOUND)
    async with Pair(broker) as pair:
        got = await pair.collect()
        await pair.send("sets the mark")
        await until_async(lambda: got)
        db.execute(ADD, ["10 s", 1])
        await until_async(lambda: len(got) == 2)


def test_a_mark_follows_the_first_waiting_message_and_starts_again_regularly(monkeypatch):
    now = [1000.0]
    monkeypatch.setattr(marks, "time", type("Clock", (), {"monotonic": lambda: now[0]}))
    mark = marks.Mark()

    def read(first, clock, after=0.0):
        now[0] += after
        start = mark.start()
        mark.advance(first, clock)
        return start if start == -math.inf else round(start, 2)

    assert read(500.0, 600.0) == -math.inf
    assert read(None, 601.0) == 500
    mark.lower(550.0)
    assert read(None, 602.0) == 550
    assert read(None, 603.0) == 602 - marks.TRAIL
    assert read(None, 604.0, after=marks.DEEP_SECONDS) == 603 - marks.TRAIL - marks.DEEP
    assert read(None, 605.0, after=marks.WHOLE_SECONDS) == -math.inf
    assert read(None, 100.0) == 605 - marks.TRAIL
    assert read(None, 101.0) == -math.inf, "the store's clock was set back"


def test_looks_and_counts_skip_the_messages_that_an_old_snapshot_keeps(store_url, db):
    def pages(statement, **params):
        ((plan,),) = db.execute(f"explain (analyze, buffers, format json) {statement}", params).fetchone()
        return plan["Plan"]["Shared Hit Blocks"] + plan["Plan"]["Shared Read Blocks"]

    def cost(low):
        look = json.dumps([{"name": MAIL, "most": 10, "priority": 0, "low": low}])
        take = pages(statements.TAKE, queues=look, acks="{}", copies="{}", me=uuid.uuid4())
        return take + pages(statements.DEPTHS, queues=[MAIL], lows=[low])

    db.execute("set enable_seqscan = off; set enable_bitmapscan = off; set jit = off")
    with psycopg.connect(store_url) as old:
        old.execute("set transaction isolation level repeatable read; select from rota.queue")
        db.execute(ADD, ["1 day", 20_000])
        db.execute("delete from rota.broker_message")
        assert 10 * cost(time.time() - 3600) < cost(0.0)


def test_no_statement_can_read_the_index_of_the_queues_to_find_an_id(db):
    """If old snapshots make the table large and its statistics empty, the planner took that way, and read the whole index."""
    db.execute("set enable_seqscan = off; set enable_bitmapscan = off")
    with db.transaction(force_rollback=True):
        db.execute("alter table rota.broker_message drop constraint broker_message_pkey")
        assert "Index Cond" not in str(db.execute("explain delete from rota.broker_message where id = 1").fetchall())


async def test_both_connections_go_on_after_their_connections_were_ended(broker, db):
    async with Pair(broker) as pair:
        got = await pair.collect(ack=False)
        await pair.send("before")
        await until_async(lambda: got)
        db.execute(f"select pg_terminate_backend(pid) {OWN_SESSIONS}")

        async def confirmed():
            return await pair.send("after") is Publish.CONFIRMED

        await until_async(confirmed)
        await until_async(lambda: "after" in bodies(got))


async def test_a_connection_whose_work_fails_names_the_cause_and_recovers(store_url, db):
    async with Pair(open_broker("store", store=roles.as_role("worker", store_url))) as pair:
        db.execute("alter table rota.broker_message add constraint nothing check (false) not valid")

        async def reported():
            assert await pair.send("refused") is Publish.UNKNOWN
            return pair.publisher.problems()

        assert '"nothing"' in (await until_async(reported))["broker"]
        db.execute("alter table rota.broker_message drop constraint nothing")
        await until_async(lambda: pair.publisher.up)
        assert await pair.send("taken") is Publish.CONFIRMED


@pytest.mark.tier("rest")
async def test_behind_a_pooler_a_consumer_polls_and_an_empty_look_writes_nothing(store_url, db, make_pgbouncer):
    async with Pair(open_broker("store", store=make_pgbouncer(store=store_url).url, lease=10 * BOUND)) as pair:
        got = await pair.collect()
        await pair.send("polled")
        await until_async(lambda: got)
        assert await pair.publisher.passive(MAIL) == Depth(0, 1)
        await until_async(lambda: not db.execute("select from rota.broker_message").rowcount)
        with db.transaction():
            look = json.dumps([{"name": MAIL, "most": 10, "priority": 0, "low": 0}])
            db.execute(statements.TAKE, {"queues": look, "acks": "{}", "copies": "{}", "me": pair.consumer._me})
            assert db.execute("select pg_current_xact_id_if_assigned()").fetchone() == (None,)


async def test_the_lock_of_a_reader_outlasts_the_servers_limit_for_idle_transactions(db):
    with db.transaction():
        db.execute("set local idle_in_transaction_session_timeout = '1h'")
        db.execute(statements.ONLY_READER, ["rota.parked"])
        assert db.execute("show idle_in_transaction_session_timeout").fetchone() == ("0",)


async def test_a_reader_of_parked_messages_stops_when_it_has_lost_its_lock(broker, db):
    async with Pair(broker) as pair:
        for name in "ab":
            await pair.publisher.send(Outgoing(PARKED, "", b"{}", name))
        messages = parked.parked(pair.publisher)
        _, remove = await anext(messages)
        remove()
        db.execute(
            "select pg_terminate_backend(pid, 60000) from pg_locks join pg_database on oid = database"
            " where datname = current_database() and classid::int = hashtext('rota reader')"
        )
        with pytest.raises(Unreachable, match="run the command again"):
            await anext(messages)
        assert [message.id async for message, _ in parked.parked(pair.publisher)] == ["b"]


async def test_parked_messages_are_listed_replayed_and_removed(broker, db):
    async with Pair(broker) as pair:
        got = await pair.collect(ack=False)
        await pair.publisher.send(Outgoing(JOBS, MAIL, b"\xff\x00", "odd"))
        await until_async(lambda: got)
        parked.park(pair.publisher, pair.consumer, got[0], "Łódź \x00")
        await until_async(lambda: not pair.consumer.unacked)
        async for message, remove in parked.parked(pair.publisher):
            assert (message.id, message.queue, message.reason) == ("odd", MAIL, "Łódź \x00")
            with pytest.raises(Refused, match="another program is reading"):
                await anext(parked.parked(pair.consumer))
            await parked.replay(pair.publisher, message)
            remove()
        await until_async(lambda: len(got) == 2)
        assert got[1].body == b"\xff\x00"
        assert [each async for each in parked.parked(pair.publisher)] == []


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        (lambda: Settings().need("broker"), "amqp://.* for RabbitMQ, or store"),
        (lambda: open_broker("postgresql://app:secret@db/app"), "amqp://.* for RabbitMQ, or store"),
        (lambda: open_broker("store"), "the store is not set"),
        (
            lambda: open_broker("store", store="sqlite:///jobs.db"),
            "keeps messages in Postgres, but the store is .*sqlite",
        ),
        (lambda: BrokerClient.open("store"), "need RabbitMQ, but the broker is 'store'"),
    ],
)
def test_a_wrong_choice_is_an_error_that_names_the_right_ones(wrong, words):
    with pytest.raises(UsageError, match=words) as raised:
        wrong()
    assert "secret" not in str(raised.value)


async def test_a_message_from_before_the_clock_was_set_back_does_not_wait_for_its_old_time(broker, db, store_url):
    async with Pair(broker) as pair:
        db.execute(ADD, ["-1 day", 1])
        got = await pair.collect()
        await pair.send("after")
        await until_async(lambda: got)
        connection = open_store(store_url).async_connection("test")
        await follow_clock(connection, 86400)
        await connection.close()
        await until_async(lambda: len(got) == 2)
    assert bodies(got) == ["after", "1"]


async def test_an_event_that_someone_has_turned_on_is_dropped_with_one_warning(broker, db, caplog):
    asked = f"run.{uuid.uuid4().hex}"
    async with Pair(broker) as pair:
        for kind in (*ALWAYS_ON, asked, asked):
            event = Outgoing(EVENTS, kind, b"{}", kind, type=kind, mandatory=False)
            assert await pair.publisher.send(event) is Publish.CONFIRMED
    (warning,) = [text for text in caplog.messages if text.startswith("events need RabbitMQ")]
    assert warning.endswith(f"{asked} are dropped")
    assert not db.execute("select from rota.broker_message").rowcount
