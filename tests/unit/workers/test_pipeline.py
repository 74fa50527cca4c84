"""A run's path through a worker, step by step, with a scripted store and broker."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from rota import NoRetry, Retry
from rota.sched.base.errors import Superseded, Unreachable, UsageError
from rota.sched.base.sizes import FEW, LARGE
from rota.sched.broker.messages import Publish
from rota.sched.broker.topology import MAX_DELAY, delay_route
from rota.sched.client.show import _with_progress
from rota.sched.handlers.handler import Handler
from rota.sched.model.attempts import Begins, Standing
from rota.sched.node.settings import Settings
from rota.sched.node.stats import Stats
from rota.workers import pipeline as module
from rota.workers.attempts import slots
from rota.workers.attempts.judge_attempt import describe
from rota.workers.attempts.log_buffer import LogBuffer
from rota.workers.inbox import messages
from rota.workers.pipeline import DOUBT_SECONDS, Pipeline

from tests.conftest import BOUND
from tests.unit.conftest import (
    AnyStore,
    RecordingConsumer,
    ScriptedConnection,
    SilentPublisher,
    a_begun_run,
    a_delivered_attempt,
)
from tests.waiting import until_async


class Bench:
    """A pipeline with one attempt, and a record of its actions. Its executor runs nothing."""

    def __init__(self, settle=None, weights=(), **options):
        self.attempt = a_delivered_attempt(**options)
        self.delivered = self.attempt.delivered
        self.publisher, self.consumer, self.stats = SilentPublisher(), RecordingConsumer(), Stats()
        self.submitted, self.abandoned = [], []
        self.connection = ScriptedConnection(settle={} if settle is None else settle, earlier_runs=[])
        self.working = set()
        executor = SimpleNamespace(
            submit=self.submitted.extend,
            abandon=self.abandoned.append,
            unstarted=list,
            waiting_since=lambda _: [],
            close=lambda: None,
            works=self.working.__contains__,
            gathering=SimpleNamespace(spared=0),
        )
        self.lease = SimpleNamespace(valid=True)
        self.pipeline = Pipeline(
            AnyStore(),
            self.connection,
            self.connection,
            consumer=self.consumer,
            publisher=self.publisher,
            handlers={"work": SimpleNamespace(is_async=False, name="work", limit=None, repeatable=True, hosted=False)},
            execute=lambda _: executor,
            node=1,
            lease=self.lease,
            settings=Settings(concurrency=4),
            stats=self.stats,
            pools=None,
            weights=dict(weights),
        )

    async def begin(self, answer):
        """Begins one batch. The store gives this answer."""
        self.connection.answers["begin"] = answer
        self.pipeline.put(self.delivered)
        await self.pipeline._begin(await self.pipeline._next_batch())

    async def end(self, kind, *values, **fields):
        """Ends the attempt, stores its end and settles its message."""
        self.pipeline._end(self.attempt, self.attempt.end(kind, *values, **fields))
        batch = self.pipeline._outbox.copy()
        refused = await self.pipeline._write(batch)
        self.pipeline._outbox.clear()
        self.pipeline._acknowledge(batch, refused)

    def stands(self, *values, **fields):
        """The store's answer to a refused write: the run's current state."""
        return {self.delivered.key: Standing(*values, **fields)}

    def run(self, attempt):
        """Occupies a slot with an attempt."""
        self.pipeline.running[attempt.run.key, attempt.run.fence] = attempt


@pytest.fixture
def clock(monkeypatch):
    """The pipeline's clock, moved by the test."""
    clock = SimpleNamespace(now=1000.0)
    for each in (module, messages, slots):
        monkeypatch.setattr(each, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


# From a message to a running handler.


@pytest.mark.parametrize("until", ["its handler ends", "its limit goes", "its process ends"])
async def test_a_run_whose_handler_works_on_keeps_its_place_in_the_store_but_not_in_the_worker(until):
    bench = Bench()
    pipeline, attempt = bench.pipeline, bench.attempt
    bench.run(attempt)
    bench.working.add(attempt)
    bench.connection.run = AsyncMock(return_value=True)
    pipeline._judge([(attempt, attempt.end("retry"), None)])
    await until_async(lambda: attempt.progress)
    pipeline.release([attempt])
    assert (pipeline._outbox, pipeline.slots.room(), json.loads(attempt.progress)["works_on"]) == ([], 4, True)
    if until == "its process ends":
        assert ([end.kind for end in pipeline.last_ends()], pipeline._outbox) == (["retry"], [])
        return
    if until == "its limit goes":
        bench.connection.run.return_value = False
    else:
        bench.working.clear()
    await until_async(lambda: [end.kind for _, end in pipeline._outbox] == ["retry"])


@pytest.mark.parametrize("size", [1000, 400_000])
async def test_a_run_that_hangs_shows_its_stack_and_its_log_while_others_wait_for_it(size):
    bench = Bench()
    pipeline, attempt = bench.pipeline, bench.attempt
    bench.working.add(attempt)
    bench.connection.run = AsyncMock(return_value=True)
    attempt.execution.log = LogBuffer(size)
    for n in range(3000):
        attempt.execution.log.add(0.0, "INFO", "bank", f"dialling {n}")
    error = describe(1, TimeoutError(), trace="in wait_for_the_bank")
    pipeline._judge([(attempt, attempt.end("retry", error=error), None)])
    await until_async(lambda: attempt.progress)
    pipeline.deferred.take()
    run = {"state": "running", "errors": None, "progress": json.loads(attempt.progress) | {"at": "now"}}
    (shown,) = _with_progress(run)["errors"]
    assert (shown["traceback"], shown["log"][-1]["message"]) == ("in wait_for_the_bank", "dialling 2999")
    assert len(attempt.progress) < 2**16


async def test_runs_that_began_too_early_keep_their_places_in_a_worker_that_keeps_the_order():
    bench = Bench()
    pipeline, first, second, third = bench.pipeline, bench.attempt, a_delivered_attempt(), a_delivered_attempt()
    second.run = second.run._replace(fence=first.run.fence + 1)
    pipeline.in_order, unstarted = True, [[first], [second]]
    pipeline.executor.waiting_since = lambda _: unstarted.pop(0)
    pipeline.slots.fill([first, second])
    pipeline.put(third.delivered)
    pipeline._return_stale()
    assert pipeline.slots.room() == 0
    pipeline._acknowledge(pipeline._outbox, {})
    assert (pipeline.slots.room(), bench.consumer.settled) == (4, [])
    assert [*pipeline._inbox] == [first.delivered, second.delivered, third.delivered]


async def test_a_run_whose_message_gets_too_old_keeps_its_place_in_a_worker_that_keeps_the_order():
    bench = Bench()
    bench.pipeline.put(bench.delivered)
    bench.pipeline.messages.replace_old([], 60, in_order=True)
    assert ([*bench.pipeline._inbox], bench.consumer.settled) == ([bench.delivered], [])
    assert len(bench.publisher.published) == 1


@pytest.mark.parametrize("draining", [False, True])
async def test_a_run_that_is_a_moment_too_early_for_its_rate_waits_in_the_worker(draining):
    bench = Bench()
    await bench.begin(Begins([], bench.stands("waiting", 1, seconds=0.001, early=True)))
    assert (bench.pipeline.idle, bench.pipeline.waiting) == (False, 0)
    bench.pipeline.slots.open = not draining
    await until_async(lambda: bench.pipeline.idle)
    assert (bench.consumer.settled, bench.pipeline.waiting) == ((["nack"], 0) if draining else ([], 1))
    assert bench.publisher.published == []


async def test_no_runs_pile_up_behind_one_with_a_rate_that_waits_for_a_thread(clock):
    bench = Bench(paced=True)
    free = bench.pipeline.slots
    free._short.extend([clock.now] * 50)
    free.fill([bench.attempt])
    assert free.room() == 3
    bench.attempt.execution.started = clock.now
    assert free.room() == 53


async def test_large_arguments_come_back_in_a_small_batch_and_none_begins_ahead_of_its_slot(clock):
    bench = Bench()
    free = bench.pipeline.slots
    free._short.extend([clock.now] * 500)
    await bench.begin(Begins([], bench.stands("waiting", 1, large=True)))
    assert (bench.consumer.settled, bench.pipeline.waiting, free.worth_beginning()) == ([], 1, FEW)
    large = [a_delivered_attempt() for _ in range(4)]
    for attempt in large:
        attempt.run = attempt.run._replace(args=json.dumps({"text": "x" * LARGE}))
    free.fill(large)
    assert free.room() == 0
    large[0].execution.phase = "returned"
    assert free.worth_beginning() == 1
    for attempt in large:
        attempt.execution.phase = "returned"
    free.fill([bench.attempt])
    assert free.room() > 400


async def test_a_run_that_the_store_begins_is_executed():
    bench = Bench()
    await bench.begin(Begins([bench.attempt.run], {}))
    assert [attempt.delivered for attempt in bench.submitted] == [bench.delivered]
    assert bench.consumer.settled == []


@pytest.mark.parametrize(("state", "dispatch"), [(None, 0), ("waiting", 7)])
async def test_the_message_of_a_run_that_ended_or_was_redispatched_is_acknowledged(state, dispatch):
    bench = Bench()
    await bench.begin(Begins([], bench.stands(state, dispatch)))
    assert (bench.consumer.settled, bench.pipeline.waiting) == (["ack"], 0)


@pytest.mark.parametrize(
    ("state", "seconds"),
    [("retrying", 30.0), ("running", 9.0), ("waiting", 60.0), ("retrying", -90.0), ("of a later release", 0.0)],
)
async def test_the_message_of_a_run_that_can_begin_later_is_deferred(state, seconds):
    bench = Bench()
    await bench.begin(Begins([], bench.stands(state, 1, seconds=seconds)))
    (message,) = bench.publisher.published
    assert (message.exchange, message.routing_key) == delay_route(max(1.0, seconds), "mail")
    assert bench.consumer.settled == []
    bench.publisher.answer(Publish.CONFIRMED)
    assert bench.consumer.settled == ["ack"]


async def test_a_run_that_has_become_ready_is_begun_again():
    bench = Bench()
    await bench.begin(Begins([], bench.stands("waiting", 1)))
    assert (bench.pipeline.waiting, bench.publisher.published) == (1, [])


async def test_a_locked_run_waits_in_the_broker():
    bench = Bench()
    await bench.begin(Begins([], bench.stands("waiting", 1, locked=True)))
    assert (bench.pipeline.waiting, len(bench.publisher.published)) == (0, 1)


async def test_a_duplicate_message_waits_for_the_first_one():
    bench = Bench()
    bench.pipeline.put(bench.delivered)
    bench.pipeline.put(a_delivered_attempt(key=bench.delivered.key).delivered)
    assert await bench.pipeline._next_batch() == {bench.delivered.key: bench.delivered}
    assert bench.pipeline.waiting == 1


@pytest.mark.parametrize("error", [Unreachable("away"), Superseded("taken for dead"), asyncio.CancelledError()])
async def test_messages_whose_begin_failed_are_returned(error):
    """The end of a membership returns the messages that the pipeline still has. Others stay unacked until the channel closes."""
    bench = Bench()
    with pytest.raises(type(error)):
        await bench.begin(error)
    assert bench.pipeline.waiting == 1
    bench.pipeline.messages.return_waiting()
    assert bench.consumer.settled == ["nack"]


async def test_a_drain_waits_for_a_begin_in_progress():
    """Otherwise, its runs would count a lost worker although the worker is alive."""
    bench = Bench()
    called, answer = asyncio.Event(), asyncio.Event()

    async def run(txn):
        if txn[0] == "earlier_runs":
            return []
        called.set()
        await answer.wait()
        return Begins([bench.attempt.run], {})

    bench.connection.run = run
    bench.pipeline.put(bench.delivered)
    task = asyncio.create_task(bench.pipeline.begin_runs())
    await asyncio.wait_for(called.wait(), BOUND)
    bench.pipeline.slots.open = False
    assert not bench.pipeline.idle
    answer.set()
    await until_async(lambda: not bench.pipeline._beginning.locked())
    assert len(bench.pipeline.running) == 1
    task.cancel()


@pytest.mark.parametrize(
    ("stored", "seconds"),
    [('{"timeout": 7.0}', 7.0), ('{"timeout": 7.0, "later option": 1}', None), ("5", None), ("[" * 9999, None)],
)
async def test_an_unreadable_policy_does_not_stop_the_worker(stored, seconds):
    bench = Bench(policy=stored)
    await bench.begin(Begins([bench.attempt.run], {}))
    (attempt,) = bench.submitted
    assert attempt.policy.timeout == seconds


async def test_a_missing_handler_is_reported_as_long_as_its_messages_arrive(clock, caplog):
    bench = Bench()
    for _ in range(3):
        await bench.begin(Begins([], bench.stands("waiting", 1, "gone", seconds=60.0)))
        assert bench.pipeline.unknown == {"gone"}
        clock.now += 60.0
    assert caplog.text.count("no handler 'gone'") == 1
    clock.now += 60.1
    assert bench.pipeline.unknown == set()


# Slots.


@pytest.mark.parametrize(("seconds", "room"), [(0.01, 8), (30.0, 4)])
def test_runs_begin_before_a_slot_is_free_only_if_runs_are_short(clock, seconds, room):
    """Behind long runs, they would wait here for minutes, and no other worker could run them."""
    bench = Bench()
    for _ in range(4):
        attempt = a_delivered_attempt()
        attempt.began = clock.now - seconds
        bench.run(attempt)
        bench.pipeline.slots.free([attempt])
    assert bench.pipeline.slots.room() == room


def test_a_worker_is_full_when_no_slot_has_been_free_for_a_while(clock):
    bench = Bench()
    assert not bench.pipeline.slots.full(0.5)
    for _ in range(4):
        busy = a_delivered_attempt()
        bench.run(busy)
    assert bench.pipeline.slots.full(0.5)
    bench.pipeline.slots.free([busy])
    bench.run(busy)
    assert not bench.pipeline.slots.full(0.5), "a slot has just changed hands"


def test_nothing_begins_without_a_lease():
    bench = Bench()
    bench.lease.valid = False
    assert bench.pipeline.slots.room() == 0


# From the end of a handler to the acknowledgement.


async def test_a_message_is_acknowledged_when_the_end_of_its_run_is_stored():
    bench = Bench()
    await bench.end("succeeded")
    assert bench.consumer.settled == ["ack"]


async def test_nothing_is_acknowledged_while_the_store_is_unreachable():
    bench = Bench(settle=Unreachable("away"))
    task = asyncio.create_task(bench.pipeline.end_runs())
    bench.pipeline._end(bench.attempt, bench.attempt.end("succeeded"))
    await until_async(lambda: bench.attempt.end_sent)
    assert (bench.consumer.settled, bench.publisher.published) == ([], [])
    assert not bench.pipeline.written
    bench.connection.answers["settle"] = {}
    await until_async(lambda: bench.pipeline.written)
    assert bench.consumer.settled == ["ack"]
    task.cancel()


async def test_an_end_that_the_store_rejects_does_not_affect_the_rest_of_its_batch():
    bench = Bench()
    other = a_delivered_attempt()

    def settle(ends):
        if any(end.result for end in ends):
            raise UsageError("a value")
        return {}

    bench.connection.answers["settle"] = settle
    batch = [(bench.attempt, bench.attempt.end("succeeded", result="1")), (other, other.end("succeeded"))]
    assert await bench.pipeline._write(batch) == {}
    assert bench.connection.sent == ["settle"] * 4


async def test_a_retry_is_acknowledged_when_its_delayed_message_is_confirmed():
    bench = Bench()
    await bench.end("retry", seconds=5.0)
    assert (len(bench.publisher.published), bench.consumer.settled) == (1, [])
    bench.publisher.answer(Publish.CONFIRMED)
    assert bench.consumer.settled == ["ack"]


@pytest.mark.parametrize(("beyond", "redispatch"), [(0.0, False), (1.0, True)])
async def test_a_retry_beyond_the_longest_delay_of_the_broker_is_left_to_the_store(beyond, redispatch):
    bench = Bench()
    bench.connection.answers["settle"] = lambda ends: {} if [end.redispatch for end in ends] == [redispatch] else None
    await bench.end("retry", seconds=MAX_DELAY + beyond)
    assert (len(bench.publisher.published), bench.consumer.settled) == ((0, ["ack"]) if redispatch else (1, []))


@pytest.mark.parametrize("outcome", [Publish.RETURNED, Publish.NACKED, Publish.UNKNOWN])
async def test_an_unconfirmed_deferral_does_not_acknowledge_the_message(outcome):
    bench = Bench()
    await bench.end("retry", seconds=5.0)
    bench.publisher.answer(outcome)
    await asyncio.sleep(0)
    assert bench.consumer.settled == []
    assert not bench.pipeline.idle


@pytest.mark.parametrize("state", ["retrying", "running"])
async def test_a_refused_end_defers_the_message_if_its_run_is_alive(state):
    """For example, the store wrote the retry but its answer was lost. The run then has no other message."""
    bench = Bench()
    bench.connection.answers["settle"] = bench.stands(state, 1, fence=9, seconds=5.0)
    await bench.end("retry", seconds=5.0)
    assert (len(bench.publisher.published), bench.consumer.settled) == (1, [])


async def test_a_refused_end_begins_the_run_again_if_it_is_waiting():
    bench = Bench()
    bench.connection.answers["settle"] = bench.stands("waiting", 1)
    await bench.end("succeeded")
    assert (bench.pipeline.waiting, bench.consumer.settled) == (1, [])


async def test_a_handler_whose_commit_got_no_answer_has_succeeded_if_its_run_is_gone():
    """The lost answer raises an error, and the retry finds no run. This does not count as a refused write."""
    bench = Bench()
    bench.connection.answers["settle"] = bench.stands(None)
    bench.attempt.writes.commit = "sent"
    bench.attempt.handler = Handler(lambda: None, "tests", name="work")
    await bench.end("retry", seconds=5.0)
    assert bench.pipeline._outbox == []
    figures = bench.stats.to_json()
    assert (figures["ended"], figures["superseded"]) == ({"succeeded": 1}, {})
    assert bench.consumer.settled == ["ack"]


@pytest.mark.parametrize(("state", "dispatch"), [(None, 0), ("waiting", 7)])
async def test_a_refused_end_is_dropped_and_counted_if_the_run_ended_or_was_redispatched(state, dispatch):
    bench = Bench()
    bench.connection.answers["settle"] = bench.stands(state, dispatch)
    await bench.end("succeeded")
    assert bench.consumer.settled == ["ack"]
    assert bench.stats.to_json()["superseded"] == {"finish": 1}


async def test_a_failure_after_a_cancel_request_is_stored_as_a_cancel():
    bench = Bench()
    bench.connection.answers["settle"] = bench.stands(
        "running", 1, fence=bench.attempt.run.fence, cancel_requested=True
    )
    await bench.end("retry", seconds=5.0, error="{}")
    assert (bench.consumer.settled, bench.publisher.published) == ([], [])
    ((_, end),) = bench.pipeline._outbox
    assert (end.kind, end.error) == ("cancelled", "{}")


async def test_the_end_of_a_locked_run_takes_no_slot_and_is_sent_until_it_is_stored():
    bench = Bench()
    bench.connection.answers["settle"] = bench.stands("running", 1, fence=bench.attempt.run.fence, locked=True)
    bench.run(bench.attempt)
    ending = asyncio.create_task(bench.pipeline.end_runs())
    bench.pipeline._end(bench.attempt, bench.attempt.end("succeeded"))
    await until_async(lambda: len(bench.connection.sent) > 1)
    assert (bench.consumer.settled, bench.pipeline.slots.room(), bench.pipeline.idle) == ([], 4, False)
    bench.connection.answers["settle"] = {}
    await until_async(lambda: bench.pipeline.idle)
    ending.cancel()
    assert bench.consumer.settled == ["ack"]


async def test_the_last_failure_rejects_the_message():
    bench = Bench()
    await bench.end("dead", "no")
    assert bench.consumer.settled == ["reject"]


async def test_a_run_that_has_ended_is_not_handed_back():
    bench = Bench()
    bench.run(bench.attempt)
    bench.pipeline._end(bench.attempt, bench.attempt.end("succeeded"))
    bench.pipeline.release([bench.attempt])
    assert [end.kind for _, end in bench.pipeline._outbox] == ["succeeded"]


async def test_a_run_released_after_its_message_was_replaced_is_published_again_at_once():
    """The replacement is delayed for minutes, and the original is acknowledged and cannot be returned."""
    bench = Bench()
    bench.run(bench.attempt)
    bench.pipeline.messages.replace_old(bench.pipeline.running.values(), bench.pipeline.settings.longest_unacked)
    bench.pipeline.messages.replace_old(bench.pipeline.running.values(), bench.pipeline.settings.longest_unacked)
    bench.publisher.answer(Publish.CONFIRMED)
    await bench.end("release")
    assert bench.consumer.settled == ["ack"]
    assert len(bench.publisher.published) == 2


# Comparing runs with the store.


async def test_runs_are_doubtful_for_a_while_after_a_begin_without_an_answer(clock):
    """The store may still begin them while the statement runs. A refused begin has begun none."""
    bench, compared = Bench(), []
    bench.connection.answers["compare"] = lambda _, held, doubtful, __: compared.append((held, doubtful)) or set()
    for error in (Superseded("taken for dead"), Unreachable("away")):
        with pytest.raises(type(error)):
            await bench.begin(error)
        await bench.pipeline.compare()
    assert compared == [(set(), {bench.delivered.key})]
    clock.now += DOUBT_SECONDS + 1
    await bench.pipeline.compare()
    assert len(compared) == 1, "an idle worker has nothing to compare"


async def test_a_run_that_is_ours_only_according_to_the_store_is_doubtful():
    bench, compared = Bench(), []
    bench.connection.answers["compare"] = lambda _, __, doubtful, ___: compared.append(doubtful) or set()
    for owner in (2, 1):
        await bench.begin(Begins([], bench.stands("running", 1, fence=5, owner=owner, seconds=9.0)))
        await bench.pipeline.compare()
    assert compared == [{bench.delivered.key}]


async def test_a_cancel_request_is_followed_and_progress_is_stored_once():
    bench = Bench()
    bench.run(bench.attempt)
    bench.attempt.progress = '{"fraction": 0.5}'
    stored = []
    bench.connection.answers["compare"] = lambda _, held, __, progress: (
        stored.append([p.result for p in progress]) or held
    )
    for _ in range(2):
        await bench.pipeline.compare()
    assert stored == [['{"fraction": 0.5}'], []]
    assert bench.attempt.cancelled
    assert bench.abandoned == [bench.attempt]


def test_a_run_that_may_harm_its_worker_is_isolated():
    for fields, isolated in (({}, False), ({"losses": 1}, False), ({"losses": 2}, True), ({"blocked": True}, True)):
        attempt = a_delivered_attempt()
        attempt.handler.isolate = None
        attempt.run = a_begun_run(**fields)
        assert attempt.isolated == isolated


def test_stored_arguments_with_text_after_the_object_are_rejected():
    attempt = a_delivered_attempt()
    attempt.run = attempt.run._replace(args='{"cents": 1}, "to": "ann"}')
    with pytest.raises(NoRetry, match="cannot be read"):
        attempt.arguments()


# The log of a run that has failed.


@pytest.mark.tier("rest")
@pytest.mark.parametrize("answer", ["stored", "stored earlier", "superseded"])
async def test_a_run_is_logged_as_dead_only_if_the_store_has_that_end(caplog, answer):
    bench, error = Bench(), NoRetry("never")
    bench.attempt.handler.retry, bench.attempt.end_sent = Retry(), answer == "stored earlier"
    bench.pipeline._judge([(bench.attempt, None, error)])
    refused = {"stored": {}, "stored earlier": bench.stands(None, 0), "superseded": bench.stands("running", 1, fence=9)}
    bench.pipeline._acknowledge(bench.pipeline._outbox, refused[answer])
    logged = [record.exc_info[1] for record in caplog.records if record.levelname == "ERROR"]
    assert logged == ([] if answer == "superseded" else [error])


async def test_an_error_without_a_text_does_not_stop_the_ends_of_its_batch():
    class MuteError(Exception):
        def __str__(self):
            raise ValueError

    bench = Bench()
    bench.attempt.handler.retry = Retry()
    bench.pipeline._judge([(bench.attempt, None, MuteError())])
    assert [end.kind for _, end in bench.pipeline._outbox] == ["retry"]


@pytest.mark.tier("rest")
async def test_a_run_that_began_ahead_and_finds_no_thread_is_handed_back_because_it_may_be_paused():
    bench = Bench()
    bench.pipeline.slots.fill([a_delivered_attempt() for _ in range(4)])
    bench.pipeline.executor.waiting_since = lambda _: [each for each in bench.submitted if each.ownership == "owned"]
    bench.pipeline._execute({bench.delivered.key: bench.delivered}, [bench.attempt.run])
    await until_async(lambda: bench.pipeline._outbox)
    assert [(end.key, end.kind) for _, end in bench.pipeline._outbox] == [(bench.delivered.key, "release")]
