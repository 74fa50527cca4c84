"""`BrokerClient` on a real broker, as a user with the least permissions of the guide."""

import asyncio
import contextlib
import secrets
import signal
import socket
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from urllib.parse import quote, unquote, urlsplit

import pika
import psycopg
import pytest
from rota import (
    App,
    BrokerClient,
    Call,
    Client,
    Conflict,
    NotFound,
    Refused,
    Retry,
    Unreachable,
    UsageError,
    after,
    at,
    cron,
    every,
)
from rota.sched.base.tracing import following
from rota.sched.base.urls import parse_broker
from rota.sched.broker.messages import Publish
from rota.sched.broker.rabbitmq import Publisher
from rota.sched.broker.rabbitmq.client_connections import Dialer, Session
from rota.sched.broker.topology import COMMAND_QUEUE, SUBMIT, Exchange, Queue, shared_topology
from rota.sched.gateway import events
from rota.sched.gateway.client import requests as client_requests
from rota.sched.model.names import HandlerRow
from rota.sched.model.request import Options
from rota.sched.store import open_store
from rota.sched.store.values import Event

from tests import roles
from tests.chaos.proxy import Proxy
from tests.conftest import BOUND
from tests.integration.amqp.test_ingest import SCHEMA, Service, answer, scheduler, store  # noqa: F401 - a fixture
from tests.waiting import until_async

pytestmark = pytest.mark.usefixtures("store")

app = App("shop")


@app.handler(queue="mail")
def send(to: str) -> None: ...


CALL = send.call(to="Łódź")
LEAST = "service, answers by"
FOLLOWS = "service that follows events"


@pytest.fixture
def user(management, broker_url):
    """Creates a user with the permissions of a row in the guide, and returns its URL."""
    vhost, names = unquote(urlsplit(broker_url).path[1:]), []

    def make(row=LEAST, prefix="shop", **other):
        names.append(f"{prefix}-{secrets.token_hex(4)}")
        return management.create_user(names[-1], vhost, **roles.permissions(row, shop=names[-1]) | other)

    yield make
    for name in names:
        management.delete_user(name)


@pytest.fixture
def proxy(broker_url):
    with Proxy(urlsplit(broker_url).port) as found:
        yield found


def through(proxy, url):
    return url.replace(f":{urlsplit(url).port}/", f":{proxy.port}/")


async def cut(proxy):
    assert await asyncio.to_thread(proxy.cut, 0, None, 0)


def client_of(url, **options):
    return BrokerClient.open(url, **{"timeout": BOUND, **options})


def rows(store_url, sql, *params):
    with psycopg.connect(store_url) as db:
        return db.execute(sql, params or None).fetchall()


def jobs(store_url):
    return sorted(each for (each,) in rows(store_url, "select id::text from rota.job"))


@contextlib.contextmanager
def channel_of(url):
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        yield connection.channel()


def waiting(broker_url, queue="rota.commands"):
    with channel_of(broker_url) as channel:
        return channel.queue_declare(queue, passive=True).method.message_count


# Commands.

SOON = datetime(2100, 1, 2, 3, 4, 5, 678, tzinfo=UTC)
REQUESTS = [
    (at(SOON), {"key": "k", "retry": Retry(attempts=3, base="5s"), "timeout": timedelta(minutes=1), "expires": "1h"}),
    (at(SOON), {"key": "l", "on_conflict": "keep", "retry": {"attempts": 2}, "queue": "mail", "tenant": None}),
    (cron("0 2 * * *", tz="Europe/Paris", exclude=["2100-12-25"], start=SOON, jitter="1m"), {"expect": "26h"}),
    (every("1h", tz="Europe/Paris", dst_gap="skip", start=SOON, max_runs=3, overlap="skip"), {}),
]


async def test_a_user_signals_its_own_job_once_for_each_key(store_url, broker_url, user):
    async with scheduler(store_url, broker_url), client_of(user()) as client, client_of(user()) as other:
        job = await client.submit(CALL, at(SOON))
        sent = [await client.signal(job, "go", {"to": "Łódź"}, key=key) for key in ("k", "k", None)]
        assert sent == [(job.id, False), (job.id, True), (job.id, False)]
        with pytest.raises(Conflict):
            await client.signal(job, "go", key="k")
        with pytest.raises(NotFound):
            await other.signal(job, "go")
    assert rows(store_url, "select value from rota.signal") == [({"to": "Łódź"},)] * 2


@pytest.mark.tier("core")
async def test_a_job_is_the_same_as_one_from_the_client_of_the_store(store_url, broker_url, user):
    columns = "select handler, queue, args, policy, schedule, scheduled_for, tenant from rota.job where id = %s"
    async with scheduler(store_url, broker_url), client_of(user()) as client:
        with Client.open(store_url) as direct:
            for when, options in REQUESTS:
                ours, theirs = await client.submit(CALL, when, **options), direct.submit(CALL, when, **options)
                assert rows(store_url, columns, ours.id) == rows(store_url, columns, theirs.id) != []
                assert (ours.duplicate, ours.returns) == (False, theirs.returns)


async def test_a_locked_order_key_holds_up_only_its_own_commands(store_url, broker_url, user):
    async with scheduler(store_url, broker_url), client_of(user()) as client:
        with Client.open(store_url) as direct, psycopg.connect(store_url) as db:
            first = direct.submit(CALL, at(SOON), order_key="a", connection=db)
            waiting = []
            for other in ("b", None):
                waiting.append(asyncio.create_task(client.submit(CALL, at(SOON), order_key="a")))
                await asyncio.sleep(0)
                await client.submit(CALL, at(SOON), order_key=other)
            assert not any(task.done() for task in waiting)
            db.commit()
            line = [ref.id for ref in (first, *await asyncio.gather(*waiting))]
            assert [job["id"] for job in direct.jobs(order_key="a", limit=10)] == line


def test_every_option_of_a_submit_reaches_the_command():
    options = {"key": "k", "queue": "q", "tenant": "t", "retry": {"attempts": 1}, "timeout": 1, "expires": 1}
    options |= {"needs": [CALL], "regardless": True, "order_key": "o", "release_on_dead": True}
    options |= {"priority": 0, "deadline": "1h", "on_late": "page"}
    once = client_requests.submit(CALL, after(1), {**options, "on_conflict": "keep", "meta": {"a": 1}})
    schedule = client_requests.submit(CALL, every(1), {"name": "n", "expect": 1})
    options = {"key": "k", "on_conflict": "replace", "signal": "go", "signal_key": "1", "max_delay": 1}
    signalling = client_requests.submit(CALL, after(1), options)
    assert {*once.body, *schedule.body, *signalling.body} == {"handler", "args", "when", *Options.__annotations__}


@pytest.mark.tier("core")
async def test_keys_names_cancels_and_refusals(store_url, broker_url, user):
    async with scheduler(store_url, broker_url), client_of(user()) as client, client_of(user()) as other:
        first = await client.submit(Call("shop.send", {"to": "a"}), key="k")
        again = await client.submit(Call("send", {"to": "a"}), key="k")
        assert (again.id, again.duplicate) == (first.id, True)
        with pytest.raises(Conflict, match=first.id):
            await client.submit(CALL, key="k")
        with pytest.raises(UsageError, match=r"send\.to is 7"):
            await client.submit(Call("send", {"to": 7}))
        with pytest.raises(NotFound, match="no worker has announced"):
            await client.submit(Call("sned", {}))
        with pytest.raises(Refused, match="rota access allow"):
            await client.submit(CALL, tenant="acme")
        with pytest.raises(NotFound):
            await other.cancel(first.id)
        assert (await client.cancel(first.id, reason="paid")).job
        with pytest.raises(Conflict, match=r"will not run.*paid"):
            await client.submit(Call("send", {"to": "a"}), key="k")
        await client.submit(CALL, every("1h"), name="hourly")
        assert (await client.cancel("hourly", running=True)).job
    assert jobs(store_url) == []


async def test_invalid_requests_need_no_connection(monkeypatch):
    monkeypatch.delenv("ROTA_BROKER", raising=False)
    url = "amqp://shop:secret@127.0.0.1/"
    for wrong in ({"broker_url": None}, {"broker_url": "local://"}, {"namespace": "a.b"}, {"timeout": 0}):
        with pytest.raises(UsageError):
            BrokerClient.open(**{"broker_url": url, **wrong})
    client = BrokerClient.open(url)
    for request in (
        client.submit(send),
        client.submit(CALL, "5m"),
        client.submit(CALL, connection=object()),
        client.submit(CALL, key=""),
        client.submit(Call("send", {"to": float("nan")})),
        client.cancel(None),
        client.cancel("x", running="no"),
    ):
        with pytest.raises(UsageError):
            await request
    for types, options in (
        (["run.died"], {}),
        ([], {"queue": "*"}),
        ([], {"name": "rota.commands"}),
        ([], {"name": ""}),
    ):
        with pytest.raises(UsageError):
            client.events(*types, **options)


@pytest.mark.parametrize("state", ["", " ot=th:c,shop=eu"])
async def test_the_job_continues_the_trace(store_url, broker_url, user, state):
    parent = f"00-{'a' * 32}-{'b' * 16}-01{state}"
    async with scheduler(store_url, broker_url), client_of(user()) as client:
        with following(parent):
            await client.submit(CALL)
    assert rows(store_url, "select policy ->> 'trace' from rota.job") == [(parent,)]


async def test_the_job_carries_meta_and_finds_its_app_among_rivals(store, store_url, broker_url, user):  # noqa: F811
    rival = App("rival")
    rival.on_submit(lambda call: {"request": "7f3a", "handler": call.handler})
    handler = rival.handler(name="send", queue="mail")(lambda number: None)
    with contextlib.closing(store.connection("test")) as connection:
        connection.run(store.announce([HandlerRow("send", "rival", "mail", {"type": "object"})], []))
    async with scheduler(store_url, broker_url), client_of(user()) as client:
        await client.submit(handler.call(number=1), meta={"user": "Łódź"})
        with pytest.raises(Refused, match="more than one app"):
            await client.submit(Call("send", {"to": "a"}))
    meta = {"request": "7f3a", "handler": "send", "user": "Łódź"}
    assert rows(store_url, "select policy -> 'meta' from rota.job") == [(meta,)]


async def test_the_settings_of_members_apply(store_url, broker_url, user, monkeypatch):
    url = urlsplit(user(prefix="sh@p/ %41:é#"))
    monkeypatch.setenv("ROTA_BROKER", url.geturl().replace(f":{url.password}@", "@"))
    monkeypatch.setenv("ROTA_BROKER_PASSWORD", unquote(url.password))
    async with scheduler(store_url, broker_url), BrokerClient.open(timeout=BOUND) as client:
        await client.submit(CALL)
    assert rows(store_url, "select submitter from rota.job") == [(unquote(url.username),)]


def test_a_client_works_in_one_event_loop_after_the_other(store_url, broker_url, user):
    client = client_of(user())

    async def use():
        async with scheduler(store_url, broker_url), client:
            return (await client.submit(CALL)).id

    assert sorted([asyncio.run(use()), asyncio.run(use())]) == jobs(store_url)


# Copies of a command.


@pytest.mark.parametrize("options", [{}, {"key": "k"}, {"key": "k", "on_conflict": "replace"}], ids=str)
async def test_a_command_that_is_sent_again_after_a_cut_stores_one_job(store_url, broker_url, user, proxy, options):
    async with client_of(through(proxy, user())) as client:
        submit = asyncio.create_task(client.submit(CALL, **options))
        await until_async(lambda: waiting(broker_url) == 1, "the command")
        await cut(proxy)
        await until_async(lambda: waiting(broker_url) == 2, "its copy")
        async with scheduler(store_url, broker_url):
            job = await submit
    assert jobs(store_url) == [job.id]
    assert rows(store_url, "select from rota.history") == []
    assert options or not job.duplicate


async def test_many_tasks_share_a_client_whose_connection_is_cut(store_url, broker_url, user, proxy):
    async with scheduler(store_url, broker_url), client_of(through(proxy, user())) as client:
        refs = [await client.submit(send.call(to="first"))]
        for size in (1, 300, 5000, 20_000):  # bytes until the cut
            tasks = [asyncio.create_task(client.submit(send.call(to=f"{size}-{n}"))) for n in range(50)]
            await asyncio.to_thread(proxy.cut, size, None, 1.0)
            refs += await asyncio.gather(*tasks)
    stored = dict(rows(store_url, "select id::text, args ->> 'to' from rota.job"))
    assert [stored.pop(ref.id) for ref in refs[1:]] == [
        f"{size}-{n}" for size in (1, 300, 5000, 20_000) for n in range(50)
    ]
    assert list(stored.values()) == ["first"]


async def test_a_cancelled_task_does_not_disturb_the_others(store_url, broker_url, user):
    async with scheduler(store_url, broker_url), client_of(user()) as client:
        first, second = (asyncio.create_task(client.submit(CALL)) for _ in range(2))
        await asyncio.sleep(0)  # both wait for the connection
        first.cancel()
        assert [(await second).id] == jobs(store_url)


@pytest.mark.parametrize("kind", ["postgres", "sqlite"])
async def test_keep_and_replace_recognize_a_late_copy_and_respect_rights(store_url, broker_url, tmp_path, kind):
    if kind == "sqlite":
        store_url = f"sqlite:///{tmp_path}/rota.db"
        found = open_store(store_url)
        found.migrate()
        with contextlib.closing(found.connection("test")) as connection:
            connection.run(found.announce([HandlerRow("send", "shop", "mail", SCHEMA)], []))
    body = {"handler": "send", "args": {"to": "a"}, "key": "k"}
    with contextlib.closing(Service(broker_url)) as service:

        async def ask(message_id, mode="replace", user_id=service.user, **more):
            service.publish({**body, "on_conflict": mode, **more}, message_id=message_id, user_id=user_id)
            reply = (await answer(service))[1]
            return reply.get("job_id") or reply["error"]["code"]

        async with scheduler(store_url, broker_url):
            first, second = await ask("1", "keep"), await ask("2")
            third = await ask("3")
            assert len({first, second, third}) == 3
            assert [await ask("1", "keep"), await ask("2")] == [first, second]
            assert [await ask(None), await ask("4", user_id=None)] == ["invalid", "refused"]
            assert await ask("5", tenant="acme") == "refused"
            assert await ask("6", "keep") == third  # neither a copy nor a refused command has replaced it


async def test_a_user_upserts_only_its_own_schedule(store_url, broker_url, user):
    upsert = {"name": "digest", "on_conflict": "replace"}
    async with scheduler(store_url, broker_url), client_of(user()) as shop, client_of(user()) as other:
        refs = [await shop.submit(CALL, every(interval), **upsert) for interval in ("1h", "2h", "2h")]
        with pytest.raises(Conflict, match="is taken"):
            await other.submit(CALL, every("3h"), **upsert)
    assert [(ref.id, ref.duplicate) for ref in refs] == [(refs[0].id, same) for same in (False, False, True)]
    assert rows(store_url, "select schedule from rota.job") == [({"every": 7200},)]


async def test_another_scheduler_answers_for_one_that_is_killed(fleet, user):
    fleet.until_connected()
    dying = fleet.nodes[0]
    async with client_of(user()) as client:
        await client.submit(Call("noop", {}))
        with psycopg.connect(fleet.store) as blocker:
            blocker.execute("lock table rota.key in exclusive mode")
            submit = asyncio.create_task(client.submit(Call("effect", {"key": "once"})))
            blocked = "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock' and query like '%insert into rota.key%'"
            await until_async(lambda: fleet.value(blocked), "the scheduler to store the job")
            dying.send_signal(signal.SIGKILL)
            dying.wait()
        fleet.start("scheduler")
        job = await submit
    fleet.until("the effect", lambda: fleet.effects("once"))
    everywhere = " union ".join(
        f"select {column}::text from rota.{table} where handler = 'effect'"
        for table, column in (("job", "id"), ("run", "job_id"), ("history", "job_id"))
    )
    assert rows(fleet.store, everywhere) == [(job.id,)]


# Failures.


async def test_without_a_scheduler_the_error_gives_a_key_that_is_safe(store_url, broker_url, user):
    url = user()

    async def taken():
        async with client_of(url, timeout=0.5) as client:
            with pytest.raises(Unreachable) as raised:
                await client.submit(CALL)
        return (
            raised.value if "no scheduler has answered" in str(raised.value) else None
        )  # a busy machine needs more tries

    error = await until_async(taken, "a confirm")
    assert (error.unknown, error.late) == (True, True)
    assert "may be stored, now or later" in str(error)
    assert str(error).endswith(f": {error.remedy}")
    async with scheduler(store_url, broker_url), client_of(url) as client:
        assert (await client.submit(CALL, key=str(error).split("key='")[1][:36])).duplicate


async def test_refusals_of_rabbitmq_say_that_nothing_was_stored(broker_url, user):
    url = user()
    password = urlsplit(url).password
    for wrong, kind, text in (
        (user(write="^$"), Refused, "needs the permission to write to rota.submit"),
        (url.replace(f":{password}@", ":mistaken@"), Unreachable, "rejects user"),
        (f"{url}-other", Unreachable, "rejects user .* or vhost"),
    ):
        async with client_of(wrong) as client:
            for error in await asyncio.gather(*(client.submit(CALL) for _ in range(20)), return_exceptions=True):
                with pytest.raises(kind, match=f"{text}.*The job was not stored$"):
                    raise error
                assert not getattr(error, "unknown", False)
                assert "mistaken" not in str(error)
    assert waiting(broker_url) == 0


async def test_an_exchange_that_stays_missing_is_named_at_the_timeout(broker_url, user):
    async def refused():
        async with client_of(url, namespace="staging", timeout=0.5) as client:
            calls = [*(client.submit(CALL) for _ in range(20)), client.events().__aenter__()]
            errors = await asyncio.gather(*calls, return_exceptions=True)
        return all(" is missing" in str(each) for each in errors) and errors  # a busy machine needs more tries

    url = user(configure=".*", write=".*", read=".*")
    *errors, of_events = await until_async(refused, "the refusals")
    for error in errors:
        with pytest.raises(Unreachable, match=r"exchange rota.staging.submit is missing.*The job was not stored$"):
            raise error
        assert (error.unknown, error.late) == (False, True)
    with pytest.raises(Unreachable, match=r"exchange rota.staging.events is missing"):
        raise of_events
    assert waiting(broker_url) == 0


@pytest.mark.empty_vhost
@pytest.mark.parametrize("kind", ["submit", "unbound", "events"])
async def test_a_request_waits_for_the_scheduler_that_declares_its_exchange(store_url, broker_url, monkeypatch, kind):
    def counted(method):
        async def call(*args, **options):
            try:
                return await method(*args, **options)
            finally:
                tries.append(1)

        return call

    tries = []
    for name in ("ask", "subscribe"):
        monkeypatch.setattr(Session, name, counted(getattr(Session, name)))
    if kind == "unbound":
        with pika.BlockingConnection(pika.URLParameters(broker_url)) as other:
            (own,) = (each for each in shared_topology() if isinstance(each, Exchange) and each.name == SUBMIT)
            other.channel().exchange_declare(SUBMIT, own.kind, durable=True, arguments=dict(own.arguments))
    async with client_of(broker_url) as client:
        request = asyncio.create_task(client.events().__aenter__() if kind == "events" else client.submit(CALL))
        await until_async(lambda: len(tries) > 1 or request.done())
        assert not request.done()
        if kind == "unbound":  # a scheduler binds the queue for unroutable commands first
            with pika.BlockingConnection(pika.URLParameters(broker_url)) as other:
                (own,) = (each for each in shared_topology() if isinstance(each, Queue) and each.name == COMMAND_QUEUE)
                other.channel().queue_declare(COMMAND_QUEUE, durable=True, arguments=dict(own.arguments))
                other.channel().queue_bind(COMMAND_QUEUE, SUBMIT, "job.submit")
        async with scheduler(store_url, broker_url):
            await request
    assert rows(store_url, "select count(*) from rota.job") == [(int(kind != "events"),)]


async def test_a_command_that_a_new_exchange_has_parked_is_sent_once_more(monkeypatch):
    async def ask(_command, confirmed):
        if (outcome := outcomes.pop(0)) == "parked":
            confirmed()
            await asyncio.Event().wait()
        return outcome

    async def session(_dialer):
        return SimpleNamespace(ask=ask, doubtful=False)

    outcomes = [Publish.RETURNED, "parked", b'{"ok": true, "job_id": "7", "duplicate": false}']
    monkeypatch.setattr(Dialer, "session", session)
    monkeypatch.setattr("rota.sched.gateway.client._GRACE", 0.01)
    async with client_of("amqp://127.0.0.1:1/") as client:
        assert (await client.submit(CALL)).id == "7"


async def test_a_client_leaves_a_node_that_confirms_nothing_even_if_its_requests_give_up_first(
    store_url, broker_url, monkeypatch
):
    async def stored():
        with contextlib.suppress(Unreachable):
            return await client.submit(CALL, key="second")

    async with scheduler(store_url, broker_url):
        with Proxy(port := urlsplit(broker_url).port) as minority:
            url = broker_url.replace(f":{port}/", f":{minority.port},127.0.0.1:{port}/")
            async with client_of(f"{url}?heartbeat=600&connection_timeout=60000") as client:
                await client.submit(CALL, key="first")
                monkeypatch.setattr("rota.sched.broker.rabbitmq.wire.MOVE_ON", 2.0, raising=False)
                client._timeout = 1.0
                with minority.held():
                    await until_async(stored)
    assert rows(store_url, "select count(*) from rota.job") == [(2,)]


async def test_a_broker_that_is_down_stores_nothing(broker_url):
    with socket.socket() as closed:  # it does not listen, so no connection is half open when the test ends
        closed.bind(("127.0.0.1", 0))
        nowhere = SimpleNamespace(port=closed.getsockname()[1])
        async with client_of(through(nowhere, broker_url), timeout=0.3) as client:
            with pytest.raises(Unreachable, match=r"cannot be reached.*was not cancelled") as raised:
                await client.cancel("nightly")
            with pytest.raises(Unreachable, match="cannot be reached"):
                await anext(client.events())
    assert not raised.value.unknown


async def test_closing_ends_a_request_that_waits(broker_url, user):
    async with client_of(user()) as client:
        submit = asyncio.create_task(client.submit(CALL))
        await until_async(lambda: waiting(broker_url), "the command")
    with pytest.raises(Unreachable, match="was closed") as raised:
        await submit
    assert raised.value.unknown


# Events.


@contextlib.asynccontextmanager
async def publishing(broker_url, namespace=""):
    """Provides a function that publishes an event as a scheduler does. The number of the event is its reason."""
    publisher = Publisher(broker_url, "test events", namespace=namespace)
    await publisher.start(BOUND)
    await publisher.declare()

    async def publish(number, kind="run.dead", queue="mail", handler="send"):
        fields = {"number": number, "type": kind, "at": "2026-11-30T02:00:07.301448Z", "reason": str(number)}
        fields |= {"job_id": "job", "scheduled_for": "tick", "queue": queue, "handler": handler}
        await publisher.send(events.message(Event(**dict.fromkeys(Event._fields) | fields)))

    try:
        async with asyncio.timeout(BOUND):
            yield publish
    finally:
        await publisher.close()


async def number(subscription):
    return int((await anext(subscription)).data["reason"])


@pytest.mark.tier("core")
async def test_events_of_the_moment_are_filtered(broker_url, user):
    async with publishing(broker_url) as publish, client_of(user(FOLLOWS)) as client:
        await publish(0)
        async with client.events() as everything, client.events("run.dead", queue="mail", handler="send") as some:
            await publish(1, "queue.paused", handler=None)
            await publish(2, queue="other")
            await publish(3, handler="other")
            await publish(4)
            assert [await number(everything) for _ in range(4)] == [1, 2, 3, 4]
            event = await anext(some)
    assert (event.id, event.type, event.subject) == ("job@tick/4/run.dead", "run.dead", "job@tick")
    assert event.time == datetime(2026, 11, 30, 2, 0, 7, 301448, UTC)


async def test_a_second_close_does_not_interrupt_the_first(broker_url):
    """After a `break`, the loop and the client both close. An interrupted close of aio-pika can keep `asyncio.run` from ending."""
    session, steps = Session(parse_broker(broker_url), "test"), []
    await session.open()
    close = session._connection.close

    async def watched():
        steps.append("began")
        await close()

    session._connection.close = watched
    first = asyncio.create_task(session.close())
    while not steps:  # noqa: ASYNC110 - one iteration of the loop at a time
        await asyncio.sleep(0)
    await asyncio.gather(first, session.close())
    assert steps.count("began") == 1


@pytest.mark.tier("core")
async def test_a_second_loop_continues_after_a_break(broker_url, user):
    async with publishing(broker_url) as publish, client_of(user(FOLLOWS)) as client:
        subscription, seen = client.events(), []
        first = asyncio.ensure_future(number(subscription))

        async def subscribed():
            await publish(0)
            return first.done()

        await until_async(subscribed, "the subscription")
        await publish(1)
        await publish(2)
        for last in ("1", "2"):
            async for event in subscription:
                if event.data["reason"] == last:
                    seen.append(last)
                    break
        assert seen == ["1", "2"]


@pytest.mark.empty_vhost
async def test_a_name_misses_nothing_across_restarts_errors_and_cuts(broker_url, proxy):
    url = through(proxy, broker_url)
    async with publishing(broker_url, "staging") as publish, client_of(url, namespace="staging") as client:
        async with client.events(name="alerts"):
            pass
        await publish(1)
        await publish(2, "run.failed")
        await publish(3)
        await until_async(lambda: waiting(broker_url, "rota.staging.events.reader.alerts") == 3, "the events")
        with contextlib.suppress(ZeroDivisionError):
            async with client.events(name="alerts") as failing:
                _ = await number(failing) / 0
        await until_async(lambda: waiting(broker_url, "rota.staging.events.reader.alerts") == 3, "their return")
        seen, whole = set(), True
        async for event in client.events("run.dead", name="alerts"):
            seen.add(int(event.data["reason"]))
            if whole:
                await cut(proxy)
                await publish(4)
                whole = False
            if seen >= {1, 3, 4}:
                await client.close()  # ends the loop
        assert seen == {1, 3, 4}


async def test_the_least_permissions_read_the_queue_of_an_operator(broker_url, user, management):
    url, vhost = user("service `shop` that also reads events"), urlsplit(broker_url).path[1:]
    name = f"{urlsplit(url).username}.events"
    queue = f"{vhost}/{quote(name)}"
    async with publishing(broker_url) as publish, client_of(url) as client:
        with pytest.raises(NotFound, match="ask an operator to create it"):
            await anext(client.events(name=name))
        for other in (None, "alerts"):
            with pytest.raises(Refused, match=f"bind a queue such as {name}"):
                await anext(client.events(name=other))
        management.request("PUT", f"/api/queues/{queue}", {"durable": True})
        try:
            management.request("POST", f"/api/bindings/{vhost}/e/rota.events/q/{name}", {"routing_key": "#"})
            await publish(1)
            await publish(2)
            async with client.events(name=name) as first:
                assert await number(first) == 1
            async with client.events(name=name) as second:
                assert await number(second) == 2
                management.delete(f"/api/queues/{queue}")
                with pytest.raises(NotFound):  # instead of waiting forever
                    await anext(second)
        finally:
            management.delete(f"/api/queues/{queue}")
