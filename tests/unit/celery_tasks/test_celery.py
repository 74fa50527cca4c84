"""Celery's tasks in a sandbox: what is sent, how it runs, and what the result backend hears. Processes are in tests/integration."""

import math
import time
import uuid
from contextlib import contextmanager, nullcontext, suppress
from contextvars import copy_context
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import SimpleNamespace
from unittest import mock

import pytest
import rota
from celery import VERSION, Celery, chain, chord, group, signals
from celery.exceptions import Ignore, Reject, TaskRevokedError, WorkerLostError
from kombu import Exchange, Queue
from kombu.common import Broadcast
from kombu.exceptions import EncodeError, OperationalError
from psycopg.errors import InsufficientPrivilege
from rota import Call, Each, Limit, RunFailed, Unreachable, UsageError
from rota.contrib.celery import adopt, beat, commits, groups, messages, sending
from rota.sched.client import plans, wait
from rota.sched.client.explain import explain
from rota.sched.model.hosted_tasks import name_of
from rota.sched.model.inheritance import INHERITANCE, Inheritance
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.testing import Sandbox
from sqlalchemy import text

from tests.waiting import BOUND

pytestmark = pytest.mark.tier("rest")


@pytest.fixture
def celery():
    app = Celery(f"shop{uuid.uuid4().hex[:6]}", backend="cache+memory://", broker="amqp://nobody@127.0.0.1:1/")
    app.conf.broker_transport = "rota.contrib.celery:Transport"
    app.conf.broker_transport_options = {"apply_schedules": False}
    app.calls = []

    @app.task(name="shop.add", shared=False)
    def add(x, y):
        return x + y

    @app.task(name="shop.note", shared=False)
    def note(*args, **kwargs):
        app.calls.append((args, kwargs))

    app.add, app.note = add, note
    with app:
        yield app


@pytest.fixture
def start(celery):
    """Opens a sandbox, after the test has defined its tasks."""
    opened = []

    def open_():
        opened.append(Sandbox(adopt(celery)).__enter__())
        return opened[0]

    yield open_
    for sandbox in opened:
        sandbox.__exit__(None, None, None)


@pytest.fixture
def heard():
    """Connects a receiver to a signal, and returns the list of its calls."""
    connected = []

    def connect(signal):
        calls = []
        connected.append((signal, signal.connect(lambda **named: calls.append(named), weak=False)))
        return calls

    yield connect
    for signal, receiver in connected:
        signal.disconnect(receiver)


def outcomes(runs, handler=None):
    return [
        run.outcome for run in runs if run.handler == handler or (not handler and not run.handler.startswith("celery-"))
    ]


# Sending


def test_a_task_is_a_job_with_its_name_its_arguments_and_its_id_as_key(celery, start):
    box = start()
    result = celery.add.delay(2, y=3)
    job = box.client.get(result.id).job
    assert (job["handler"], job["queue"], job["args"]["x"], job["args"]["y"]) == ("shop-add", "celery", 2, 3)
    (run,) = box.run_due()
    assert (run.result, result.get(), result.state) == (5, 5, "SUCCESS")


def test_a_priority_counts_as_on_rabbitmq_and_one_of_redis_is_ignored(celery, start):
    box = start()

    def stored(priority):
        return box.client.get(celery.note.apply_async(priority=priority).id).job["policy"].get("priority")

    assert [stored(each) for each in (None, 0, 3, 9, 255)] == [None, None, 3, 9, 9]
    for wrong in (-1, 256, "high"):
        with pytest.raises(UsageError, match="from 0 to 255"):
            stored(wrong)
    celery.conf.broker_transport_options["priority_steps"] = [0, 9]
    assert stored(9) is None


@pytest.mark.parametrize("set_too_late", [False, True])
def test_no_sandbox_opens_for_an_app_whose_tasks_would_go_to_the_former_broker(celery, set_too_late):
    celery.conf.broker_transport = "memory"
    if set_too_late:
        celery.send_task("billing.charge", queue="before")
        celery.conf.broker_transport = "rota.contrib.celery:Transport"
    with pytest.raises(UsageError, match=r"would go to Celery's broker.* set broker_transport"):
        Sandbox(adopt(celery))


def test_a_sandbox_leaves_the_brokers_of_other_apps_alone(start):
    start()
    with Celery("other", broker="memory://other", set_as_current=False) as other:
        other.send_task("shop.add", (1, 2), queue="other")
        with other.connection_for_read() as connection, connection.SimpleQueue("other") as queue:
            assert queue.clear() == 1


def test_the_first_task_of_a_sender_has_the_names_of_its_arguments(celery):
    with Sandbox(rota.App("web")) as box:
        assert not celery.finalized
        assert box.client.get(celery.add.delay(1, 2).id).job["args"].keys() == {"x", "y", "_celery"}


VALUES = [
    {"b": 1, "a": [{"z": 1, "y": 2}, {"z": 3, "y": 4}], "long name": None},
    [{"a": 1, "b": 2}, {"b": 1, "a": 2}],
    [1e22, -0.0, 1.0, 1e-7, 10**30, math.inf],
    "Łódź \x00 \ud800 '\\\"",
    [datetime(2027, 1, 1, tzinfo=UTC), Decimal("1.10"), uuid.UUID(int=7), b"\xff"],
    {"_celery": 1},
]


@pytest.mark.parametrize("options", [{}, {"compression": "zlib"}, {"serializer": "pickle"}], ids=str)
@pytest.mark.parametrize("value", VALUES, ids=range(len(VALUES)))
def test_arguments_arrive_exactly(celery, start, value, options):
    celery.conf.accept_content = ["json", "pickle"]
    box = start()
    named = {"z": value, "ctx": 1, "a": 2}
    celery.note.apply_async([value], named, **options)
    assert outcomes(box.run_due()) == ["succeeded"]
    assert repr(celery.calls) == repr([((value,), named)])


@pytest.mark.parametrize("options", [{}, {"compression": "zlib"}, {"serializer": "pickle"}], ids=str)
def test_messages_of_protocol_1_run(celery, start, options):
    celery.conf.update(task_protocol=1, accept_content=["json", "pickle"])
    box = start()
    parts = [celery.add.s(n, y=1).set(countdown=60 - n, **options) for n in range(2)]
    result = chord(parts)(celery.note.s(last=True))
    assert outcomes(box.advance(30)) == []
    box.advance("5m")
    assert (result.state, celery.calls) == ("SUCCESS", [(([1, 2],), {"last": True})])


def test_task_received_gets_the_request_of_a_worker(celery, start, heard):
    received, box = heard(signals.task_received), start()
    task = celery.add.s(1, y=2)
    task.stamp(shop="north")
    result = task.apply_async(link=celery.note.s())
    box.run_due()
    first, second = (call["request"] for call in received)
    assert (first.id, first.name, first.args, first.kwargs) == (result.id, "shop.add", [1], {"y": 2})
    assert (first.stamps, first.chord, second.parent_id) == ({"shop": "north"}, None, result.id)
    assert received[0]["sender"].app is celery


def test_a_pickle_is_read_only_if_the_app_accepts_it_and_the_transport_has_written_it(celery, start):
    box = start()
    refused = celery.note.apply_async([1], serializer="pickle")
    arguments = box.client.get(refused.id).job["args"]
    assert "add it to accept_content" in str(box.run_due()[0].error)
    assert refused.state == "FAILURE"
    celery.conf.accept_content = ["pickle"]
    linked = {"_celery": {"embed": {"callbacks": [{"task": "shop.add", "args": [1]}]}}}
    for forged in (arguments, linked, {"_celery": {"headers": {"id": refused.id}}}):
        Call("shop-note", forged, "celery").submit()
        assert "was not written by Celery's transport" in str(box.run_due()[0].error)
    Call("shop-note", {"plain": 1}, "celery").submit()
    box.run_due()
    assert celery.calls == [((), {"plain": 1})]


def test_routes_and_exchanges_choose_the_queue(celery, start):
    topics = Exchange("topics", "topic")
    celery.conf.task_queues = [Queue("celery"), Queue("mail.eu", topics, "mail.#"), Broadcast("all")]
    celery.conf.task_routes = {"shop.add": {"queue": "sums"}}
    box = start()
    sent = [celery.add.delay(1, 2), celery.note.apply_async(exchange=topics, routing_key="mail.paris")]
    assert [box.client.get(each.id).job["queue"] for each in sent] == ["sums", "mail-eu"]
    assert adopt(celery).handlers["shop-add"].queue == "sums"
    with pytest.raises(UsageError, match="no queue is bound to exchange 'topics' with the routing key 'sms'"):
        celery.note.apply_async(exchange=topics, routing_key="sms")
    with pytest.raises(UsageError, match="no queue is bound to exchange 'typo' with the routing key 'sms'"):
        celery.note.apply_async(exchange="typo", routing_key="sms")
    celery.note.apply_async(queue="all")
    assert sum(job["handler"] == "shop-note" for job in box.client.jobs()) == 1


def test_a_project_without_a_broker_url_gets_no_warning(celery, start, caplog):
    celery.conf.broker_url = None
    box = start()
    celery.note.delay()
    assert outcomes(box.run_due()) == ["succeeded"]
    assert "hostname" not in caplog.text


def test_a_delay_can_last_for_months(celery, start):
    box = start()
    celery.note.apply_async(eta=box.now + timedelta(days=100))
    assert (outcomes(box.advance("99d")), outcomes(box.advance("2d"))) == ([], ["succeeded"])


@pytest.mark.tier("rest")
@pytest.mark.parametrize("twins", [0, 1, 2, 25])
def test_each_message_with_the_same_id_runs_but_a_repeated_publish_does_not(celery, start, monkeypatch, twins):
    box, submit, failures = start(), plans.submitting, []

    def lose_answer(*args):
        (ref,) = refs = yield from submit(*args)
        if failures and not ref.duplicate:
            raise failures.pop()
        return refs

    monkeypatch.setattr(plans, "submitting", lose_answer)
    for _ in range(2):  # the second time, ended jobs have the keys
        for _ in range(twins):
            celery.note.apply_async(task_id="same")
        failures.append(Unreachable("the answer is lost"))
        celery.note.apply_async(task_id="same")
        assert (failures, outcomes(box.run_due())) == ([], ["succeeded"] * (twins + 1))
    failures.append(Unreachable("the store is away"))
    with pytest.raises(OperationalError, match="the store is away"):
        celery.note.apply_async(retry=False)


def test_a_chain_goes_on_after_an_outage_that_outlasts_the_retry_policy(celery, start, monkeypatch):
    failures, submit, pauses = [], sending._submit, []

    @celery.task(shared=False)
    def first():
        failures.extend([Unreachable("the store is away")] * 20)

    def unless_away(*args, **options):
        if failures:
            raise failures.pop()
        submit(*args, **options)

    box = start()
    monkeypatch.setattr(sending, "_submit", unless_away)
    monkeypatch.setattr(sending, "time", SimpleNamespace(monotonic=time.monotonic, sleep=pauses.append))
    (first.si() | celery.note.si("next")).apply_async()
    assert (outcomes(box.run_due()), celery.calls, len(pauses)) == (["succeeded"] * 2, [(("next",), {})], 20)


def test_a_retry_with_other_arguments_during_an_outage_does_not_repeat_the_task(celery, start, monkeypatch):
    failures, get, seen = [], rota.Client.get, []

    @celery.task(shared=False, bind=True)
    def first(self, n):
        seen.append(n)
        if len(seen) == 1:
            failures.extend([Unreachable("the store is away"), None] * 2)
            raise self.retry(args=[2], countdown=0)

    def unless_away(*args):
        if failures and (failure := failures.pop(0)):
            raise failure
        return get(*args)

    box = start()
    monkeypatch.setattr(rota.Client, "get", unless_away)
    first.delay(1)
    box.advance("1h")
    assert (seen, failures) == ([1, 2], [])


def test_a_task_whose_run_was_given_to_another_worker_calls_no_errback_and_sends_once(celery, start):
    @celery.task(shared=False, acks_late=True)
    def first():
        rota.current_run()._attempt.drop()

    box = start()
    (first.si() | celery.note.si("next")).apply_async(link_error=celery.note.si("errback"))
    box.advance("1h")
    assert celery.calls == [(("next",), {})]


def test_a_write_waits_for_the_end_of_an_outage(celery, start, monkeypatch):
    failures, submit = [], sending._submit

    @celery.task(shared=False)
    def charge():
        rota.current_run().write("insert into charge values (7)")
        failures.append(Unreachable("the store is away"))

    def unless_away(*args, **options):
        if failures:
            raise failures.pop()
        submit(*args, **options)

    with (box := start()).transaction() as connection:
        connection.execute(text("create table charge (id int)"))
    monkeypatch.setattr(sending, "_submit", unless_away)
    (charge.si() | celery.note.si("next")).apply_async(link_error=celery.note.si("errback"))
    assert (outcomes(box.run_due()), celery.calls) == (["succeeded"] * 2, [(("next",), {})])
    with box.transaction() as connection:
        assert connection.execute(text("select id from charge")).all() == [(7,)]


@pytest.mark.parametrize("returned", [False, True])
def test_a_run_whose_loss_was_taken_back_may_still_have_sent_its_messages(returned):
    attempt = SimpleNamespace(writes=SimpleNamespace(checkpoint=None), run=SimpleNamespace(returned=returned))
    assert sending.Sender(None, attempt, {"delivery_info": {"redelivered": False}}).repeats is returned


def test_a_sender_waits_for_the_store_as_its_retry_policy_says(celery, start, monkeypatch):
    box, pauses, carry_out = start(), [], rota.Client._do

    def unless_away(*args):
        if len(pauses) < 4:
            raise Unreachable("the store is away")
        return carry_out(*args)

    monkeypatch.setattr(rota.Client, "_do", unless_away)
    monkeypatch.setattr("kombu.utils.functional.sleep", pauses.append)
    with pytest.raises(OperationalError, match="the store is away"):
        celery.note.apply_async([1], retry_policy={"max_retries": 1, "interval_start": 1})
    assert sum(pauses) == 1
    celery.note.apply_async([2], retry_policy={"max_retries": None, "interval_start": 1, "interval_step": 0})
    box.run_due()
    assert (len(pauses), noted(celery)) == (4, [2])


def test_a_job_leaves_out_the_usual_headers_but_its_task_has_them(celery, start, heard):
    @celery.task(bind=True, shared=False)
    def look(self):
        celery.calls.append(vars(self.request))

    published, box = heard(signals.before_task_publish), start()
    for options in ({}, {"serializer": "json", "compression": "zlib"}, {"retries": 2, "root_id": "r", "time_limit": 9}):
        result = look.apply_async(**options)
        stored = messages.headers_of(box.client.get(result.id).job["args"])
        assert stored.keys() & {"lang", "stamps", "root_id"} == options.keys() & {"root_id"}
        box.run_due()
        sent = {name: value for name, value in published[-1]["headers"].items() if value is not None}
        assert sent.items() <= celery.calls[-1].items()
        assert celery.calls[-1]["properties"]["correlation_id"] == result.id


@pytest.fixture
def batches(monkeypatch):
    """The sizes of the batches that groups try to store. Each of its `failures` is raised after one of them."""
    found, real = mock.Mock(sizes=[], failures=[]), groups.sending._submit

    def submit(batch, **options):
        if len(batch) > 1:
            found.sizes.append(len(batch))
        real(batch, **options)
        if found.failures:
            raise found.failures.pop()

    monkeypatch.setattr(groups, "BATCH_SECONDS", BOUND)
    monkeypatch.setattr(groups.sending, "_submit", submit)
    return found


def notes(celery, *values):
    return [celery.note.s(value) for value in values]


def noted(celery):
    return sorted(args[0] for args, _ in celery.calls)


def test_a_list_of_tasks_is_one_batch_also_in_a_chord_and_in_a_task(celery, start, batches):
    @celery.task(shared=False)
    def fan_out():
        group(notes(celery, 4, 5, 6, 7))()

    box = start()
    group([*notes(celery, 1, 2), chain(celery.add.s(1, 2), celery.note.s())])()
    total = chord([celery.add.s(0, 1), celery.add.s(0, 2)])(celery.add.s([9]))
    fan_out.delay()
    box.advance("1m")
    assert (noted(celery), total.get(timeout=1)) == ([1, 2, 3, 4, 5, 6, 7], [1, 2, 9])
    assert (batches.sizes[0], batches.sizes[-1], len(batches.sizes)) == (3, 4, 3)


def test_a_batch_ends_after_its_time(celery, start, batches, heard, monkeypatch):
    published, box = heard(signals.before_task_publish), start()
    monkeypatch.setattr(groups, "time", mock.Mock(monotonic=lambda: len(published)))
    monkeypatch.setattr(groups, "BATCH_SECONDS", 3)
    group(notes(celery, *range(8)))()
    box.run_due()
    assert (batches.sizes, noted(celery)) == ([3, 3, 2], list(range(8)))


def test_a_generator_finds_its_earlier_tasks_stored(celery, start, batches):
    box, stored = start(), []

    def nodes():
        for n in range(5):
            stored.append(sum(job["handler"] == "shop-note" for job in box.client.jobs()))
            yield celery.note.s(n)

    group(nodes())()
    assert (stored[-1] >= 2, batches.sizes) == (True, [])  # Celery reads up to two ahead


def test_celery_repeats_a_batch_by_its_policy_and_no_task_runs_twice(celery, start, batches):
    box = start()
    batches.failures += [Unreachable("the answer is lost")] * 5
    group(notes(celery, 1, 2, 3)).apply_async(retry_policy={"max_retries": 5, "interval_step": 0})
    box.run_due()
    assert (batches.sizes, noted(celery)) == ([3] * 6, [1, 2, 3])
    batches.failures.append(doubt := in_doubt("advice in any words"))
    with pytest.raises(OperationalError, match=r"the store is away.* carried out: look for the task .* may run twice"):
        group(notes(celery, 4, 5, 6)).apply_async(retry=False)
    assert len(batches.sizes) == 7
    assert str(doubt).endswith(doubt.remedy)


def in_doubt(remedy):
    lost = Unreachable("the store is away.")
    lost.late = lost.unknown = True
    next(plan := plans.retry_in_doubt(lambda _: None, remedy))
    with pytest.raises(Unreachable) as raised:
        plan.throw(lost)
    return raised.value


@pytest.mark.parametrize(("value", "error"), [(object(), EncodeError), ("x" * 2**24, UsageError)], ids=["odd", "large"])
def test_a_group_sends_the_tasks_before_a_faulty_one(celery, start, batches, value, error):
    copies = []
    celery.conf.task_routes = [lambda *_, **__: copies.append(copy_context())]
    box = start()
    copies.clear()
    with pytest.raises(error):
        group(notes(celery, 1, 2, value, 3, 4))()
    copies[0].run(celery.note.delay, 5)
    box.run_due()
    assert noted(celery) == [1, 2, 5]


def test_a_taken_or_revoked_id_hinders_no_other_task_of_a_group(celery, start, batches):
    box = start()
    celery.note.apply_async([0], task_id="b", countdown=9)
    celery.control.revoke("c")
    group([celery.note.s(n).set(task_id=name) for n, name in enumerate("abcd", 1)])()
    box.advance("1m")
    assert (noted(celery), celery.AsyncResult("c").state) == ([0, 1, 2, 4], "REVOKED")


def test_an_eager_sandbox_runs_each_task_of_a_group_once(celery, batches):
    @celery.task(shared=False)
    def relay(n):
        celery.note.delay(n)

    with Sandbox(adopt(celery), eager=True):
        group([relay.s(n) for n in range(3)])()
        assert noted(celery) == [0, 1, 2]


def test_what_rota_cannot_do_raises_an_error_that_names_it(celery, start):
    start()
    with celery.connection() as connection:
        for call, text_ in (
            (lambda: connection.SimpleQueue("own").put("text"), "nothing listens to 'own', and this is not a task"),
            (lambda: connection.SimpleQueue("own").get(), "cannot deliver the messages of queue 'own'"),
            (lambda: connection.default_channel.client.llen("celery"), "calls Redis through Celery's broker"),
            (lambda: celery.note.apply_async(user=object()), "option or header user of a task is not JSON"),
        ):
            with pytest.raises(UsageError, match=text_):
                call()
        assert not hasattr(connection.default_channel, "client")


def test_the_length_of_a_queue_and_a_purge_cover_what_is_due(celery, start):
    box = start()
    for countdown in (None, None, 600):
        celery.note.apply_async([countdown], countdown=countdown)
    with celery.connection() as connection:
        assert tuple(connection.default_channel.queue_declare("celery", passive=True)) == ("celery", 2, 0)
        assert celery.control.purge() == 2
        assert connection.default_channel.queue_declare("celery").message_count == 0
    box.advance("1h")
    assert noted(celery) == [600]


def test_a_worker_waits_for_commands_through_an_outage_and_a_client_hears_of_a_missing_right(
    celery, start, monkeypatch
):
    box, away = start(), Unreachable("the store is away")
    with celery.connection() as connection:
        celery.control.mailbox(connection).Node("worker", channel=connection.default_channel).listen()
        monkeypatch.setattr(box.client.store, "take_messages", mock.Mock(side_effect=away))
        with pytest.raises(TimeoutError):
            connection.drain_events(timeout=0.01)
    away.__cause__ = InsufficientPrivilege()
    monkeypatch.setattr(box.client.store, "post", mock.Mock(side_effect=away))
    with pytest.raises(UsageError, match="need the grants of the workers"):
        celery.control.shutdown()


def test_results_of_rpc_reach_their_sender(celery, start):
    celery.conf.result_backend = "rpc://"
    box = start()
    results = [celery.add.delay(1, 2), celery.add.delay(1, "x")]
    assert results[0].state == "PENDING"
    box.run_due()
    assert (results[0].get(timeout=BOUND), results[1].state) == (3, "FAILURE")


def test_own_options_of_any_type_reach_the_task_and_its_retry(celery, start):
    @celery.task(bind=True, shared=False)
    def look(self):
        celery.calls.append({name: value for name, value in self.request.properties.items() if name[:3] == "my_"})
        if self.request.retries < 2:
            raise self.retry(countdown=1, **({"my_list": [2]} if self.request.retries else {}))

    box, own = start(), {"my_id": uuid.UUID(int=7), "my_float": 0.5, "my_list": [1]}
    look.apply_async(**own)
    assert outcomes(box.advance("1m")) == ["retry", "succeeded", "succeeded"]
    assert celery.calls == [own, own, {"my_list": [2]}]


@pytest.mark.parametrize("name", ["a" * 101, "zażółć", "a b", "a:b"])
def test_an_odd_name_becomes_a_valid_one_of_its_own(name):
    assert rota.App(name_of(name)).name != name_of(name + "!")


# Retries and failures


def test_tasks_with_an_order_key_keep_their_place_through_each_kind_of_retry(celery, start):
    @celery.task(bind=True, shared=False)
    def step(self, name):
        celery.calls.append(name)
        if name == "retries" and not self.request.retries:
            raise self.retry(countdown=60)
        if name == "retries":
            raise self.retry(countdown=60, args=["with other arguments"])
        if name == "with other arguments":
            return self.replace(step.si("first link") | step.si("second link") | step.si("fails"))
        return {"last": None, "first link": None, "second link": None}[name]

    box = start()
    step.apply_async(["retries"], order_key="a", release_on_dead=True)
    step.apply_async(["last"], order_key="a")
    box.advance("10m")
    assert celery.calls == ["retries", "retries", "with other arguments", "first link", "second link", "fails", "last"]
    with pytest.raises(UsageError, match="order_key"):
        step.apply_async(["last"], order_key=7)


def test_a_task_can_declare_its_order_key(celery, start):
    @celery.task(shared=False, order_key="ledger")
    def book(n):
        celery.calls.append(n)

    box = start()
    book.apply_async([1], countdown=60)
    book.delay(2)
    book.apply_async([3], order_key="other")
    box.advance("10m")
    assert celery.calls == [3, 1, 2]


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_chunks_and_maps_have_the_order_key_of_their_task(celery, start, serializer):
    celery.conf.task_serializer = serializer

    @celery.task(shared=False, order_key="ledger")
    def post(_amount): ...

    box = start()
    post.chunks([(1,), (2,)], 1).apply_async()
    post.map([3]).delay()
    post.starmap([(4,)]).delay()
    celery.add.starmap([(1, 2)]).delay()
    assert [job["order_key"] for job in box.client.jobs() if not job["schedule"]].count("ledger") == 4


def test_routes_and_signatures_can_give_an_order_key(celery, start):
    celery.conf.task_routes = {"shop.add": {"order_key": "routed"}}
    box = start()
    celery.add.delay(1, 2)
    celery.send_task("shop.note", order_key="sent")
    group(celery.note.si(), celery.note.si()).apply_async(order_key="group")
    (celery.note.si().set(order_key="first") | celery.note.si().set(order_key="second")).delay()
    chord([celery.note.si().set(order_key="head")], celery.note.si().set(order_key="body")).delay()
    box.advance("1m")
    keys = sorted(filter(None, (run["order_key"] for run in box.client.runs(history=True))))
    assert keys == ["body", "first", "group", "group", "head", "routed", "second", "sent"]


@pytest.mark.parametrize("where", ["options", "decorator", "route"])
def test_a_beat_entry_with_an_order_key_is_refused(celery, where):
    given = {where: {"order_key": "ledger"}}

    @celery.task(name="shop.book", shared=False, **given.get("decorator", {}))
    def book(): ...

    celery.conf.task_routes = {"shop.book": given.get("route", {})}
    celery.conf.beat_schedule = {"books": {"task": "shop.book", "schedule": 60, "options": given.get("options")}}
    with pytest.raises(UsageError, match=r"'books'.*order_key"):
        beat.declare(rota.App("shop"), celery)


def test_retries_are_attempts_of_one_run_and_other_errors_get_none(celery, start):
    @celery.task(bind=True, shared=False, autoretry_for=[KeyError], max_retries=3, default_retry_delay=60)
    def flaky(self, errors):
        celery.calls.append((self.request.id, self.request.retries, rota.current_run().idempotency_key))
        raise {"key": KeyError, "value": ValueError}[errors[self.request.retries]]("planned")

    box = start()
    result = flaky.delay(["key", "key", "value"])
    assert (outcomes(box.advance(50)), result.state) == (["retry"], "RETRY")
    assert outcomes(box.advance("5m")) == ["retry", "dead"]
    assert celery.calls == [(result.id, n, celery.calls[0][2]) for n in range(3)]
    assert repr(result.result) == "ValueError('planned')"
    assert box.client.get(result.id).dead[0]["errors"][-1]["type"] == "ValueError"
    box.client.redrive(result.id, set_arg={"errors": ["key"] * 4})
    assert outcomes(box.advance("10m")) == ["retry"] * 3 + ["dead"]


def test_the_pause_of_a_running_task_stops_a_retry_that_is_another_job(celery, start):
    @celery.task(bind=True, shared=False)
    def remind(self, n):
        celery.calls.append(n)
        if not n:
            box.client.pause(f"key:{self.request.id}", reason="wrong customer")
            raise self.retry(args=[1], countdown=0)

    box = start()
    remind.delay(0)
    box.advance("1h")
    (job,) = box.client.jobs()
    assert (celery.calls, job["paused_reason"]) == ([0], "wrong customer")
    box.client.resume(job["id"])
    box.run_due()
    assert celery.calls == [0, 1]


@pytest.mark.parametrize("canvas", [chain, group])
@pytest.mark.tier("rest")
def test_the_pause_of_a_running_task_stops_its_replacement(celery, start, canvas):
    @celery.task(bind=True, shared=False)
    def split(self):
        box.client.pause(f"key:{self.request.id}")
        return self.replace(canvas(celery.note.si(1), celery.note.si(2)))

    box = start()
    split.delay()
    box.advance("1m")
    assert noted(celery) == []
    for job in list(box.client.jobs(state="paused")):
        box.client.resume(job["id"])
    box.advance("1m")
    assert noted(celery) == [1, 2]


def test_revoke_finds_a_retry_after_the_key_of_the_first_job_has_expired(celery, start):
    @celery.task(bind=True, shared=False)
    def remind(self, n):
        celery.calls.append(n)
        raise self.retry(args=[n + 1], countdown=30 * 86_400)

    box = start()
    result = remind.delay(0)
    box.advance("20d")
    result.revoke()
    assert not [job for job in box.client.jobs() if job["args"].get("n") == 1]
    box.advance("20d")
    assert (result.state, celery.calls) == ("REVOKED", [0])


def test_revoke_finds_all_tasks_with_an_id_after_the_key_of_one_between_them_has_expired(celery, start):
    @celery.task(shared=False)
    def remind(n):
        celery.calls.append(n)

    box = start()
    for n, days in enumerate([30, 1, 30]):
        result = remind.apply_async([n], task_id="same", countdown=days * 86_400)
    box.advance("20d")
    result.revoke()
    assert not [job for job in box.client.jobs() if "n" in job["args"]]
    box.advance("20d")
    assert celery.calls == [1]


@pytest.mark.parametrize("tenants", [("acme", "globex"), ("acme", None), (None, "acme")])
def test_all_tenants_share_the_ids_of_tasks(celery, start, tenants):
    box = start()
    for task_id in ("runs", "revoked"):
        for n, tenant in enumerate(tenants):
            with INHERITANCE.set(Inheritance(tenant, None)):
                celery.note.apply_async([n], task_id=task_id, countdown=9 + n)
    assert {job["tenant"] for job in box.client.jobs()} == {*tenants}
    celery.control.revoke("revoked")
    box.advance("1m")
    assert (noted(celery), celery.AsyncResult("revoked").state) == ([0, 1], "REVOKED")


def test_a_retry_with_other_arguments_is_a_new_job_that_revoke_finds(celery, start):
    @celery.task(bind=True, shared=False)
    def count(self, n):
        celery.calls.append((n, self.request.retries))
        raise self.retry(args=[n + 1], countdown=0 if n == 0 else 3600)

    box = start()
    result = count.delay(0)
    assert outcomes(box.advance("1m")) == ["succeeded"] * 2
    result.revoke()
    assert (outcomes(box.advance("2h")), result.state, celery.calls) == ([], "REVOKED", [(0, 0), (1, 1)])


@pytest.mark.parametrize("retries", [1, 2, 3])
def test_the_id_of_a_task_names_the_job_of_its_last_retry(celery, start, retries):
    @celery.task(bind=True, shared=False, max_retries=retries)
    def count(self, n):
        raise self.retry(args=[n + 1], countdown=1)

    box = start()
    result = count.delay(0)
    box.advance("1m")
    assert [each.code for each in box.client.explain(result.id)] == ["dead"]
    assert box.client.get(result.id).state == "dead"
    assert len(box.client.redrive(result.id).runs) == 1
    assert [run["state"] for run in box.client.runs(job=result.id)] == ["waiting"]
    assert not box.client.cancel(result.id).nothing
    assert (outcomes(box.advance("1m")), box.client.get(result.id).state) == ([], "cancelled")


def test_the_id_of_a_task_names_neither_a_former_task_nor_the_job_that_has_passed_on_a_cancel(celery, start):
    @celery.task(bind=True, shared=False, max_retries=1)
    def count(self, way):
        if way == "cancels":
            box.client.cancel(self.request.id)
        if way != "succeeds":
            raise self.retry(args=["fails"], countdown=1)

    box, states = start(), []
    for way in ("retries", "succeeds", "cancels"):
        count.apply_async([way], task_id="same")
        box.advance("1m")
        states.append(box.client.get("same").state)
    assert states == ["dead", "succeeded", "cancelled"]


@pytest.mark.parametrize("way", ["retry", "replace", "chain", "chain and follow"])
def test_a_task_that_is_cancelled_in_its_attempt_sends_no_job_that_continues_it(celery, start, way):
    @celery.task(bind=True, shared=False)
    def count(self, n):
        if n:
            return n
        box.client.cancel(self.request.id)
        if way == "retry":
            raise self.retry(args=[1], countdown=0)
        if way == "chain and follow":
            rota.current_run().follow(Call("nowhere", {}, "other"))
        return self.replace(count.si(1) if way == "replace" else count.si(1) | count.si(2))

    box, result = start(), count.delay(0)
    box.run_due()
    assert [run.outcome for run in box.runs if run.handler == name_of(count.name)] == ["cancelled"]
    assert (box.client.get(result.id).state, list(box.client.runs(queue="other"))) == ("cancelled", [])


def test_a_cancelled_task_that_replaces_itself_commits_no_block(celery, start):
    @celery.task(bind=True, shared=False)
    def count(self, n):
        box.client.cancel(self.request.id)
        with rota.current_run().transaction():
            celery.note.delay("in the block")
        return self.replace(count.si(1) | count.si(2))

    box = start()
    count.delay(0)
    assert ([run.outcome for run in box.advance("1m")], noted(celery)) == (["cancelled"], [])


@contextmanager
def dying_after_commit():
    """Ends the attempt as a crash would, right after the commit that stores the task's messages."""
    commit = commits.commit

    def commit_and_die(*args, **options):
        commit(*args, **options)
        raise rota.Snooze(1)

    with mock.patch.object(commits, "commit", side_effect=commit_and_die) as died:
        yield
    assert died.call_count == 1


def test_a_job_that_continues_a_task_is_stored_together_with_its_pause(celery, start):
    @celery.task(bind=True, shared=False, acks_late=True)
    def count(self):
        box.client.pause(self.request.id)
        return self.replace(celery.note.si("shipped"))

    box = start()
    count.delay()
    with dying_after_commit():
        box.advance("1d")
    waiting = [job["paused"] for job in box.client.jobs(handler="shop-note")]
    assert (noted(celery), waiting) == ([], [True])


@pytest.mark.parametrize(("cancelled", "notes"), [(True, []), (False, [1, 2, "next"])])
def test_a_replacing_group_leaves_no_task_that_polls_for_it(celery, start, monkeypatch, cancelled, notes):
    @celery.task(bind=True, shared=False)
    def spread(self):
        if cancelled:
            box.client.cancel(self.request.id)
        return self.replace(group(celery.note.si(n).set(order_key="one") for n in (1, 2)))

    monkeypatch.setattr("celery.backends.cache.CacheBackend.implements_incr", False)
    box = start()
    (spread.s().set(order_key="one") | celery.note.si("next"))()
    box.advance("1m")
    assert ([args[0] for args, _ in celery.calls], list(box.client.runs())) == (notes, [])


@pytest.mark.parametrize("trouble", ["cancel", "death"])
def test_a_link_of_a_replacing_chain_sends_the_next_as_any_link_does(celery, start, trouble):
    @celery.task(bind=True, shared=False)
    def whole(self):
        return self.replace(link.s() | celery.note.si("second"))

    @celery.task(bind=True, shared=False, acks_late=True)
    def link(self):
        with rota.current_run().transaction() as connection:
            connection.execute(text("create table charge (id int)"))
        if trouble == "cancel":
            box.client.cancel(self.request.id)
        return 7

    def die(sender, **_):
        if sender.name == link.name and troubles:
            raise troubles.pop()

    box, troubles = start(), [SystemExit] * (trouble == "death")
    (whole.s() | celery.note.si("third"))()
    signals.task_postrun.connect(die)
    box.advance("5m")
    signals.task_postrun.disconnect(die)
    assert (noted(celery), troubles) == (["second", "third"], [])
    assert [run["result"] for run in box.client.runs(handler=name_of(link.name), state="succeeded")] == [7]


def test_the_retry_of_a_task_can_be_paused_and_moved_by_the_id_of_the_task(celery, start):
    @celery.task(bind=True, shared=False)
    def count(self, n):
        if not n:
            raise self.retry(args=[1], countdown=3600)

    box, result = start(), count.delay(0)
    box.advance("1s")
    box.client.pause(result.id)
    box.client.update(result.id, rota.after(0))
    assert outcomes(box.advance("1m")) == []
    box.client.resume(result.id)
    assert outcomes(box.advance("1m")) == ["succeeded"]


@pytest.mark.parametrize("submitted", ["before", "after"])
@pytest.mark.parametrize("fails", [False, True])
def test_a_job_that_needs_a_task_waits_for_its_retries(celery, start, fails, submitted):
    @celery.task(bind=True, shared=False, max_retries=3)
    def count(self, n):
        if n < 3 or fails:
            raise self.retry(args=[n + 1], countdown=60)

    box, result = start(), count.apply_async([0], task_id="count")
    if submitted == "after":
        box.advance("1s")
    job = box.client.submit(Call("nowhere", {}, "other"), needs=[result.id])
    box.advance("30s")
    assert box.client.get(job).needs
    box.advance("1h")
    assert bool(box.client.get(job).needs) == fails


def test_a_job_that_needs_a_task_waits_for_no_other_send_of_its_id(celery, start):
    @celery.task(bind=True, shared=False)
    def count(self, n):
        if not n:
            raise self.retry(args=[1], countdown=1)

    box = start()
    for countdown in (0, 3600):
        count.apply_async([0], task_id="same", countdown=countdown)
    job = box.client.submit(Call("nowhere", {}, "other"), needs=["same"])
    box.advance("1m")
    assert not box.client.get(job).needs


def test_the_id_of_a_task_that_was_sent_twice_names_each_live_job_in_turn(celery, start):
    @celery.task(bind=True, shared=False)
    def count(self, n):
        raise self.retry(args=[n + 1], countdown=3600)

    box = start()
    for countdown in (3600, 0):
        count.apply_async([0], task_id="same", countdown=countdown)
    box.advance("1s")
    assert [box.client.cancel("same").nothing for _ in range(3)] == [False, False, True]


def test_a_wait_for_the_id_of_a_task_outlasts_a_retry_as_another_job(celery, start, monkeypatch):
    @celery.task(bind=True, shared=False, max_retries=2)
    def count(self, n):
        raise self.retry(args=[n + 1], countdown=60)

    box = start()
    result = count.delay(0)
    nap = wait.Nap
    monkeypatch.setattr(wait, "Nap", lambda *args: (box.advance("1m"), nap(*args))[1])
    with pytest.raises(RunFailed, match="MaxRetriesExceededError"):
        box.client.wait(result.id, timeout=BOUND)


def test_a_failure_is_reported_once_even_if_it_is_an_error_of_rota(celery, start, heard):
    failures = heard(signals.task_failure)

    @celery.task(shared=False)
    def fails():
        raise Unreachable("another store is away")

    box = start()
    result = fails.apply_async(link_error=celery.note.si("errback"))
    box.advance("1h")
    assert (result.state, len(failures), celery.calls) == ("FAILURE", 1, [(("errback",), {})])


@pytest.mark.parametrize(("late", "ended", "state"), [(False, "dead", "FAILURE"), (True, "succeeded", "SUCCESS")])
def test_only_a_task_with_acks_late_is_repeated_after_its_worker_has_died(celery, start, late, ended, state):
    @celery.task(shared=False, acks_late=late, ignore_result=not late, store_errors_even_if_ignored=True)
    def pay():
        celery.calls.append("paid")

    box = start()
    result = pay.delay()
    box.kill_worker()
    assert outcomes(box.advance("5m")) == ["lost", ended]
    assert (celery.AsyncResult(result.id).state, len(celery.calls)) == (state, 1 + late)
    if not late:
        assert isinstance(celery.AsyncResult(result.id).result, WorkerLostError)
        box.client.redrive(result.id)
        assert outcomes(box.run_due()) == ["succeeded"]


def test_a_task_whose_success_is_stored_does_not_fail_with_its_worker(celery, start, heard):
    failures, box = heard(signals.task_failure), start()
    result = celery.add.apply_async([1, 2], link_error=celery.note.si("errback"))
    box.kill_worker()
    box.advance("5m")
    assert (result.state, failures, celery.calls) == ("SUCCESS", [], [])


def test_only_a_requeued_task_is_redelivered(celery, start):
    @celery.task(bind=True, shared=False, acks_late=True)
    def hesitate(self):
        celery.calls.append((self.request.retries, self.request.delivery_info["redelivered"]))
        if not self.request.delivery_info["redelivered"]:
            raise Reject(requeue=True)
        if not self.request.retries:
            raise self.retry(countdown=1)

    box = start()
    hesitate.delay()
    box.advance(20)
    assert celery.calls == [(0, False), (0, True), (1, False), (1, True)]


def test_ignore_and_reject(celery, start, heard):
    failures = heard(signals.task_failure)

    @celery.task(bind=True, shared=False, acks_late=True)
    def signal(self, how):
        self.update_state(state="PROGRESS", meta={"done": 1})
        celery.calls.append(how)
        raise Ignore if how == "ignore" else Reject("not now", requeue=celery.calls.count(how) < 2)

    box = start()
    ignored, rejected = signal.delay("ignore"), signal.delay("reject")
    assert outcomes(box.advance("1m")) == ["succeeded", "snooze", "dead"]
    assert (ignored.state, ignored.info) == ("PROGRESS", {"done": 1})
    told = [type(call["exception"]) for call in failures]
    assert (rejected.state, told) == (
        ("FAILURE", [Reject]) if VERSION >= (5, 7) else ("PROGRESS", [])
    )  # as on RabbitMQ


def test_an_expected_error_fails_the_task_once_and_leaves_no_dead_run(celery, start):
    @celery.task(shared=False, throws=(KeyError,))
    def reserve():
        raise KeyError("sold out")

    box = start()
    box.client.apply(adopt(celery))
    result = reserve.apply_async(link_error=celery.note.si("errback"))
    assert (outcomes(box.advance("5m")), result.state, noted(celery)) == (["cancelled"], "FAILURE", ["errback"])


@pytest.mark.parametrize("kind", ["group", "frozen"])
def test_an_odd_exception_is_reported_once(celery, start, kind):
    @dataclass(frozen=True)
    class DeclinedError(Exception):
        code: int

    @celery.task(shared=False)
    def fails():
        raise DeclinedError(51) if kind == "frozen" else ExceptionGroup("all", [OSError("x" * 500)] * 25)

    box = start()
    fails.apply_async(link_error=celery.note.si("errback"))
    assert (outcomes(box.advance("1h")), noted(celery)) == (["dead"], ["errback"])


@pytest.mark.tier("rest")
@pytest.mark.parametrize("change", [0, 1])
@pytest.mark.parametrize("tick", [False, True])
def test_a_task_that_is_revoked_while_it_runs_is_not_retried(celery, start, change, tick):
    @celery.task(bind=True, shared=False, name="poll")
    def poll(self, page=0):
        celery.calls.append(self.request.id)
        celery.control.revoke(self.request.id)
        raise self.retry(kwargs={"page": page + change}, countdown=1)

    box = start()
    box.client.apply(adopt(celery))
    Call("poll", {"page": 0}, "celery").submit() if tick else poll.delay(page=0)
    box.advance("5m")
    assert [celery.AsyncResult(each).state for each in celery.calls] == ["REVOKED"]


# Ends without a run


def test_expiry_revoke_and_cancel_reach_the_backend_and_the_signal(celery, start, heard):
    revoked, box = heard(signals.task_revoked), start()
    box.client.apply(adopt(celery))
    expired = celery.note.apply_async(expires=datetime.now(UTC) - timedelta(seconds=1))
    waiting, cancelled, done = (celery.note.apply_async(countdown=seconds) for seconds in (600, 0.001, 0))
    waiting.revoke()
    celery.control.revoke(["not yet sent"])
    early = celery.note.apply_async(task_id="not yet sent")
    box.client.pause(cancelled.id)
    box.advance("1m")
    done.revoke()
    box.client.cancel(cancelled.id)
    box.advance("20m")
    assert [each.state for each in (expired, waiting, cancelled, early, done)] == ["REVOKED"] * 4 + ["SUCCESS"]
    told = sorted((call["request"].id, call["expired"]) for call in revoked)
    assert told == sorted((each.id, each is expired) for each in (expired, waiting, cancelled, early))
    assert {
        (call["request"].delivery_info["routing_key"], call["request"].properties["delivery_mode"]) for call in revoked
    } == {("celery", 2)}
    assert len(celery.calls) == 1
    with pytest.raises(TaskRevokedError):
        waiting.get()


def test_a_revoke_leaves_the_state_of_a_task_that_runs_on_another_broker(celery, start):
    box = start()
    celery.backend.store_result("elsewhere", {}, "STARTED")
    celery.control.revoke(["elsewhere", "nowhere"])
    box.run_due()
    assert [celery.AsyncResult(name).state for name in ("elsewhere", "nowhere")] == ["STARTED", "REVOKED"]


def test_a_cancel_reaches_the_backend_for_a_task_without_code_or_worker(celery, start):
    box = start()
    box.client.apply(adopt(celery))
    results = [celery.send_task("shop.gone", countdown=600), celery.note.apply_async(queue="unserved", countdown=600)]
    for each in results:
        box.client.cancel(each.id)
    box.advance("1m")
    assert {run["queue"] for run in box.client.runs(handler="celery-revoked", state="succeeded")} == {"celery"}
    assert [each.state for each in results] == ["REVOKED"] * 2


def test_no_change_drops_the_id_and_the_chain_of_a_task(celery, start):
    box = start()
    result = (celery.add.s(1, "x") | celery.note.s()).delay()
    with pytest.raises(UsageError, match="update --arg"):
        box.client.update(result.parent.id, args={"x": 1, "y": 2})
    box.run_due()
    with pytest.raises(UsageError, match="redrive --set-arg"):
        box.client.redrive(handler="shop-add", args={"x": 1, "y": 2})
    box.client.redrive(handler="shop-add", set_arg={"y": 2})
    box.run_due()
    assert celery.calls == [((3,), {})]


def test_a_redriven_task_runs_although_it_has_expired(celery, start, monkeypatch):
    box = start()
    result = celery.add.apply_async([1, "x"], expires=3600)
    box.run_due()
    later = mock.Mock(now=lambda zone: datetime.now(zone) + timedelta(hours=2))
    monkeypatch.setattr("rota.contrib.celery.delivery.datetime", later)
    box.client.redrive(handler="shop-add", set_arg={"y": 2})
    box.run_due()
    assert result.state == "SUCCESS"


def test_a_task_whose_limit_could_not_see_its_key_does_not_run(celery, start):
    @celery.task(shared=False, rota_limit=Limit("shops", key="shop", each=Each(running=1)))
    def sync(shop=None): ...

    box = start()
    results = [sync.apply_async(["acme"], compression="zlib"), sync.delay("acme"), sync.delay()]
    box.run_due()
    assert [each.state for each in results] == ["FAILURE", "SUCCESS", "SUCCESS"]
    assert "limit counts by shop" in str(results[0].result)


def test_a_sender_finds_its_app_where_that_is_not_the_current_one(celery, start, monkeypatch):
    box = start()
    monkeypatch.setattr("rota.contrib.celery.routes._get_active_apps", lambda: [celery])  # without those of other tests
    with Celery("empty"):
        assert box.client.get(celery.add.delay(2, 3).id).job["args"]["x"] == 2


# Canvas


def test_explain_offers_celerys_worker_for_a_task_because_rotas_would_double_the_ticks_of_beat(celery, start):
    box = start()
    task = celery.add.apply_async((1, 2), queue="unserved")
    reasons = explain(box.client.get(task.id), replace(box.client.status(), degraded=["no_worker"]), task.id)
    assert reasons[0].remedy == "celery -A PROJECT worker --queues unserved"


def test_explain_says_that_a_redrive_does_not_finish_a_chord(celery, start):
    box = start()
    tasks = chord([celery.add.s(1, "a"), celery.add.s(1, 2)])(celery.note.s()).parent[0], celery.add.delay(1, "a")
    box.run_due()
    assert ["send the chord again" in box.client.explain(each.id)[0].text for each in tasks] == [True, False]


def test_chains_groups_chords_and_replacements(celery, start):
    @celery.task(shared=False)
    def total(numbers):
        celery.calls.append(numbers)
        return sum(numbers)

    @celery.task(bind=True, shared=False)
    def twice(self, n):
        return self.replace(celery.add.s(n, n))

    box, add = start(), celery.add
    results = [
        chain(add.s(1, 2), add.s(3), twice.s(), add.s(1))(),
        group(add.s(n, n) for n in range(3))(),
        chord([add.s(n, 1) for n in range(3)])(total.s()),
    ]
    box.advance("1m")
    assert [each.get(timeout=1) for each in results] == [13, [0, 2, 4], 6]
    assert celery.calls == [[1, 2, 3]]


def test_a_repeated_task_sends_the_next_step_of_its_chain_once(celery, start):
    celery.conf.task_acks_late = True
    box = start()
    chain(celery.add.s(1, 2), celery.note.s())()
    box.kill_worker()
    box.advance("5m")
    assert celery.calls == [((3,), {})]


def test_a_repeated_task_sends_a_task_whose_id_an_earlier_one_has_had(celery, start):
    @celery.task(shared=False, acks_late=True)
    def update(version):
        if version == 2 and not celery.calls[1:]:
            celery.calls.append((["began"], {}))
            return
        celery.note.apply_async([f"version {version}"], task_id="reindex")

    box = start()
    update.delay(1)
    box.run_due()
    update.delay(2)
    box.kill_worker()
    box.advance("5m")
    assert noted(celery) == ["began", "version 1", "version 2"]


# What Rota adds


def test_an_autoretry_after_a_block_rolls_it_back_and_runs_again(celery, start):
    @celery.task(bind=True, shared=False, autoretry_for=(ConnectionError,), default_retry_delay=1)
    def charge(self):
        with rota.current_run().transaction() as connection:
            connection.execute(text("insert into charge values (:n)"), {"n": self.request.retries})
        if not self.request.retries:
            raise ConnectionError

    box = start()
    with box.transaction() as connection:
        connection.execute(text("create table charge (id int)"))
    charge.delay()
    box.advance("5m")
    with box.transaction() as connection:
        assert (connection.execute(text("select id from charge")).all(), list(box.client.dead())) == ([(1,)], [])


@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize("then", ["returns", "is lost", "raises", "throws", "retries"])
def test_the_own_transaction_of_a_task_commits_with_its_result_and_its_chain_or_not_at_all(celery, start, late, then):
    @celery.task(bind=True, shared=False, acks_late=late, throws=(KeyError,))
    def charge(self):
        with rota.current_run().transaction() as connection:
            connection.execute(text("insert into charge values (1)"))
        if then == "retries":
            raise self.retry(countdown=1)
        if then == "raises":
            raise ValueError
        if then == "throws":
            raise KeyError
        return "receipt"

    box = start()
    with box.transaction() as connection:
        connection.execute(text("create table charge (id int)"))
    (charge.s().on_error(celery.note.si("errback")) | celery.note.s()).delay()
    if then == "is lost":
        box.kill_worker()
    box.advance("5m")
    failed = then in {"raises", "throws", "retries"}
    assert noted(celery) == ["errback" if failed else "receipt"]
    refused = ["self.retry() comes after" in run["reason"] for run in box.client.dead()]
    assert refused == {"raises": [False], "retries": [True]}.get(then, [])
    with box.transaction() as connection:
        assert connection.execute(text("select id from charge")).all() == [(1,)] * (not failed)


def test_a_write_commits_before_the_result_and_with_the_next_step(celery, start):
    @celery.task(shared=False)
    def charge(order, *, fail=False):
        rota.current_run().write("insert into charge values (:order)", {"order": order})
        if fail:
            raise ValueError(order)
        return order

    box = start()
    with box.transaction() as connection:
        connection.execute(text("create table charge (id int primary key)"))
    errback = celery.note.si("errback")
    results = []
    for order, fail in ((1, False), (1, False), (2, True)):
        results.append(charge.apply_async([order], {"fail": fail}, link=celery.note.s(), link_error=errback))
        box.advance("1m")
    with box.transaction() as connection:
        assert connection.execute(text("select id from charge")).all() == [(1,)]
    assert [each.state for each in results] == ["SUCCESS", "FAILURE", "FAILURE"]
    assert [args for args, _ in celery.calls] == [(1,), ("errback",), ("errback",)]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("end", ["return", "ignore"])
def test_a_write_commits_with_any_number_of_tasks_or_with_none(celery, start, monkeypatch, end):
    @celery.task(shared=False)
    def charge(order):
        rota.current_run().write("insert into charge values (1)")
        group([celery.note.s(order).set(task_id=f"{order}-{n // 2}") for n in range(6)])()
        if end == "ignore":
            raise Ignore

    monkeypatch.setattr("rota.workers.attempts.pending_writes.MOST_WRITES", 3)
    box = start()
    with box.transaction() as connection:
        connection.execute(text("create table charge (id int primary key)"))
    celery.control.revoke("first-2")
    for order, outcome in (("first", "succeeded"), ("second", "dead")):
        charge.delay(order)
        assert outcomes(box.advance("1m"))[0] == outcome
    assert noted(celery) == ["first"] * 4


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_a_result_and_its_chord_outlive_a_death_right_after_the_commit_of_a_write(celery, start, serializer):
    celery.conf.update(result_serializer=serializer, accept_content=["json", "pickle"])

    @celery.task(shared=False)
    def charge(order):
        rota.current_run().write("insert into charge values (:order)", {"order": order})
        return Decimal(order)

    box = start()
    with box.transaction() as connection:
        connection.execute(text("create table charge (id int primary key)"))
    result = chord([charge.s(1), charge.s(2)])(celery.note.s())
    with mock.patch.object(type(celery.backend), "store_result", side_effect=SystemExit):
        box.run_due()
    assert result.parent.completed_count() == 0
    box.advance("3m")
    assert celery.calls == [(([Decimal(1), Decimal(2)],), {})]

    forgotten = charge.delay(3)
    box.run_due()
    forgotten.forget()
    assert outcomes(box.advance("3m")) == []
    forged = {"task": charge.name, "sealed": {"_celery": ["", ""]}}
    box.client.submit(Call("celery-succeeded", forged, "celery"))
    assert "not written by a task" in str(box.run_due()[0].error)
    with box.transaction() as connection:
        assert connection.execute(text("select id from charge order by 1")).all() == [(1,), (2,), (3,)]


@pytest.mark.parametrize(
    ("effect", "end"),
    [
        ("follow", "ignore"),
        ("follow", "replace"),
        ("follow", "chain"),
        ("block", "replace"),
        ("block", "chain"),
        ("block", "ignore"),
    ],
)
def test_a_death_after_the_commit_of_a_task_that_did_not_return_makes_up_no_result(celery, start, effect, end):
    @celery.task(bind=True, shared=False, acks_late=True)
    def count(self, n):
        if n:
            return n
        with rota.current_run().transaction() if effect == "block" else nullcontext():
            rota.current_run().follow(Call("shop-add", {"x": 1, "y": 2}, "celery"))
        if end == "ignore":
            raise Ignore
        later = count.si(2).set(countdown=60)
        return self.replace(later if end == "replace" else count.si(1) | later)

    box = start()
    (count.s(0).set(order_key="one") | celery.note.s())()
    with dying_after_commit():
        box.run_due()
    box.advance("5m")
    assert [args[0] for args, _ in celery.calls] == ([] if end == "ignore" else [2])
    assert (list(box.client.runs()), list(box.client.dead())) == ([], [])


@pytest.mark.parametrize("end", ["failure", "retry", "reject"])
def test_a_block_in_a_hook_is_refused_and_commits_no_write_of_a_task_that_has_not_succeeded(celery, start, end):
    def audit(sender, **_):
        if sender.name == charge.name and not audited:
            with pytest.raises(rota.Refused, match="write in the task itself"), rota.current_run().transaction():
                pass
            audited.append(1)

    @celery.task(bind=True, shared=False, ignore_result=True)
    def charge(self, n):
        rota.current_run().write("insert into charge values (:n)", {"n": n})
        if not n:
            raise self.retry(args=[1], countdown=0) if end == "retry" else Reject if end == "reject" else ValueError

    box, audited = start(), []
    with box.transaction() as connection:
        connection.execute(text("create table charge (id int)"))
    signals.task_postrun.connect(audit)
    charge.delay(0)
    box.advance("5m")
    signals.task_postrun.disconnect(audit)
    with box.transaction() as connection:
        assert (connection.execute(text("select id from charge")).all(), audited) == ([(1,)] * (end == "retry"), [1])


@pytest.mark.parametrize(
    ("end", "notes"), [("return", ["first", "second"]), ("failure", []), ("rollback", ["first", "second"])]
)
def test_a_block_commits_a_write_together_with_the_tasks_that_were_sent_since(celery, start, end, notes):
    @celery.task(shared=False, acks_late=True)
    def charge():
        rota.current_run().follow(Call("shop-add", {"x": 1, "y": 2}, "celery"))
        celery.note.apply_async(["first"], order_key="one")
        with suppress(KeyError), rota.current_run().transaction():
            if end == "rollback":
                raise KeyError
        celery.note.apply_async(["second"], order_key="one")
        if end == "failure":
            raise ValueError

    box = start()
    charge.delay()
    box.advance("5m")
    assert [args[0] for args, _ in celery.calls] == notes


@pytest.mark.parametrize("invalid_in", ["chain", "group", "chord"])
def test_an_invalid_deferred_message_fails_the_commit_so_that_nothing_follows(celery, start, tmp_path, invalid_in):
    celery.backend_cls = f"file://{tmp_path}"  # it cannot count, so a task would poll for the end of a chord
    valid, invalid = celery.note.si("member"), celery.note.si("invalid").set(order_key="x" * 1000)

    @celery.task(shared=False)
    def charge():
        rota.current_run().follow(Call("shop-note", {}, "celery"))
        if invalid_in != "chain":
            (group(valid, invalid) if invalid_in == "group" else chord([valid, invalid], valid.clone())).delay()

    box, first = start(), charge.si()
    first.link(celery.note.si("receipt"))
    (first | invalid if invalid_in == "chain" else first).delay()
    box.advance("5m")
    (dead,) = box.client.dead()
    assert "order_key" in str(dead)
    assert (celery.calls, [*box.client.jobs(), *box.client.runs()]) == ([], [])


def test_lists_take_celerys_name_of_a_queue_and_changes_say_rotas(celery, start):
    celery.conf.task_routes = {"shop.add": {"queue": "mail.out"}}
    client = (box := start()).client
    for args, countdown in (([1, 2], None), ([1, "x"], None), ([3, 4], 600)):
        celery.add.apply_async(args, countdown=countdown)
    box.run_due()
    lists = (
        client.runs(queue="mail.out", state="succeeded"),
        client.dead(queue="mail.out"),
        client.jobs(queue="mail.out"),
    )
    assert [{(row["queue"], row["handler"]) for row in rows} for rows in lists] == [{("mail-out", "shop-add")}] * 3
    with pytest.raises(UsageError, match="as in 'mail-out'"):
        client.pause_queue("mail.out")


def test_the_ignore_result_of_a_call_leaves_the_result_for_jobs_that_need_it(celery, start):
    box = start()
    result = celery.add.apply_async([1, 2], ignore_result=True)
    box.run_due()
    assert box.client.wait(result.id) == 3


def test_a_failure_discards_only_the_tasks_that_were_sent_after_a_write(celery, start):
    def send(text):
        celery.note.apply_async([text], order_key="one")

    def on_failure(*_):
        send("second")

    @celery.task(shared=False, on_failure=on_failure)
    def charge():
        send("first")
        rota.current_run().write("insert into charge values (1)")
        send("receipt")
        raise ValueError

    box = start()
    charge.delay()
    box.advance("1m")
    assert [args[0] for args, _ in celery.calls] == ["first", "second"]


@pytest.mark.parametrize("args", [None, [2]], ids=["next attempt", "new job"])
def test_a_retry_discards_the_tasks_that_were_sent_after_a_write(celery, start, args):
    @celery.task(bind=True, shared=False)
    def charge(self, _):
        rota.current_run().write("insert into charge values (1)")
        celery.note.delay(self.request.retries)
        if not self.request.retries:
            raise self.retry(args=args, countdown=1)

    box = start()
    with box.transaction() as connection:
        connection.execute(text("create table charge (id int)"))
    charge.delay(1)
    box.advance("1m")
    assert noted(celery) == [1]


@pytest.mark.parametrize("fails", ["call", "caller"])
def test_an_eager_call_under_the_id_of_its_caller_neither_discards_nor_commits(celery, start, fails):
    @celery.task(bind=True, shared=False)
    def charge(self):
        rota.current_run().follow(Call("shop-note", {"text": "followed"}, "celery"))
        celery.add.apply([1, "x" if fails == "call" else 2], task_id=self.request.id)
        if fails == "caller":
            raise ValueError

    box = start()
    charge.delay()
    box.advance("1m")
    assert celery.calls == [((), {"text": "followed"})] * (fails == "call")


def test_a_limit_counts_by_an_argument_and_a_rate_limit_holds_for_all_workers(celery, start):
    @celery.task(shared=False, name="sync", rota_limit=Limit("shops", key="shop", each=Each(rate="1/m")))
    def sync(shop): ...

    @celery.task(shared=False, name="slow", rate_limit="1/m")
    def slow(): ...

    box = start()
    for shop in "aab":
        sync.delay(shop)
        slow.delay()
    assert len(outcomes(box.advance(30), "sync")) == 2
    runs = box.advance("5m")
    assert [len(outcomes(runs, name)) for name in ("sync", "slow")] == [1, 2]


def test_arguments_above_the_highest_limit_are_refused_unless_compression_makes_them_fit(celery, start):
    start()
    with pytest.raises(UsageError, match="the limit is 16777216"):
        celery.note.delay("x" * 17_000_000)
    celery.note.apply_async(["x" * 40_000_000], compression="zlib")


def test_a_task_can_have_a_file_of_several_megabytes_but_other_jobs_keep_their_limit(celery, start):
    celery.conf.accept_content = ["json", "pickle"]
    box, file = start(), bytes(5_000_000)
    celery.note.apply_async([file], serializer="pickle")
    box.run_due()
    assert celery.calls == [((file,), {})]
    with pytest.raises(UsageError, match="the limit is 1048576"):
        box.client.submit(Call("other", {"text": "x" * 1_500_000}, "celery"))


def test_an_outage_never_switches_to_the_next_broker_of_a_list(celery):
    celery.conf.broker_url = ["amqp://nobody@127.0.0.1:1/", "amqp://nobody@127.0.0.1:2/"]
    with celery.connection_for_write() as connection:
        connection.connect()
        for each in (connection, connection.clone()):
            each.maybe_switch_next()
            assert each.transport_cls == "rota.contrib.celery:Transport"


def test_a_purge_spares_the_report_of_a_revoke(celery, start):
    box = start()
    celery.note.delay().revoke()
    celery.note.delay()
    SimulatedScheduler(box.client).claim()
    assert celery.control.purge() == 1
    assert [run["handler"] for run in box.client.runs()] == ["celery-revoked"]


def test_a_purge_spares_a_delayed_task_behind_an_order_key(celery, start):
    box = start()
    for countdown in (None, 600):
        celery.note.apply_async([countdown], countdown=countdown, order_key="a")
    SimulatedScheduler(box.client).claim()
    assert celery.control.purge() == 1
    box.advance("1h")
    assert noted(celery) == [600]


def test_purge_skips_a_queue_that_was_never_used(celery, start):
    celery.conf.task_queues = [Queue("archive"), Queue("celery")]
    start()
    celery.note.delay()
    assert celery.control.purge() == 1


@pytest.mark.parametrize("call", ["get", "revoke", "chain", "group"])
@pytest.mark.parametrize("hold", ["transaction", "write"])
def test_a_call_that_needs_a_task_which_its_caller_holds_back_fails_at_once(celery, start, hold, call):
    @celery.task(name="shop.outer", shared=False)
    def outer():
        ctx = rota.current_run()
        with ctx.transaction() if hold == "transaction" else nullcontext(ctx.write("delete from nothing")):
            one = celery.add.s(1, 2)
            result = {"chain": one | celery.add.s(3), "group": group([one, one.clone()])}.get(call, one).delay()
            result.revoke() if call == "revoke" else result.get(timeout=BOUND, disable_sync_subtasks=False)

    box = start()
    outer.delay()
    assert "because it is stored only when" in str(box.run_due()[0].error)


def test_a_revoke_takes_a_few_requests(celery, start, monkeypatch):
    box, result, requests = start(), celery.note.delay(), []
    run = type(box.client._connection).run
    monkeypatch.setattr(
        type(box.client._connection), "run", lambda self, txn: (requests.append(txn.name), run(self, txn))[1]
    )
    result.revoke()
    assert len(requests) < 8, requests
    assert (outcomes(box.run_due()), result.state) == ([], "REVOKED")
