"""Several runs in one message: how a scheduler packs them, and when a worker settles the message."""

import json
from types import SimpleNamespace

import pytest
from rota.sched.base.errors import UsageError
from rota.sched.broker.messages import Publish
from rota.sched.broker.topology import JOBS, delay_route
from rota.sched.broker.work import MOST_RUNS, decode, encode
from rota.sched.gateway import schemas
from rota.sched.scheduler.dispatch import Bundler, size
from rota.sched.scheduler.queue_depths import Depths
from rota.workers.prefetch import WIDE, wanted

from tests.unit.conftest import SilentPublisher, a_begun_run
from tests.unit.schedulers.test_dispatch import a_dispatcher, dispatched
from tests.unit.schedulers.test_queue_depths import Broker
from tests.unit.workers.test_pipeline import Bench


def numbers(messages):
    return [[work.dispatch for work in decode(message.body)] for message in messages]


# The message.


def test_a_run_from_a_bundle_has_the_same_message_as_if_it_had_come_alone():
    runs = [dispatched(1), dispatched(2)._replace(tenant="acme")]
    schemas.check("bundle", json.loads(encode(*runs)))
    assert [encode(work) for work in decode(encode(*runs))] == [encode(run) for run in runs]


GOOD = list(decode(encode(dispatched(1)))[0])


@pytest.mark.parametrize("runs", [[], {}, "text", [5], [GOOD, GOOD[:4]], [GOOD, "abcde"], [GOOD] * (MOST_RUNS + 1)])
def test_an_invalid_bundle_is_rejected(runs):
    with pytest.raises(UsageError):
        decode(json.dumps({"v": 2, "runs": runs}).encode())


@pytest.mark.parametrize("field", range(5))
@pytest.mark.parametrize(
    "value",
    [
        None,
        True,
        0,
        1 << 63,
        1.0,
        "",
        "x" * 101,
        "g" * 36,
        [],
        [1] * 36,
        "00000000-0000-0000-0000-000000000000" * 2,
        "2026-02-30T00:00:00.000000Z",
    ],
)
def test_a_bundle_is_checked_like_a_single_run(field, value):
    def last(runs):
        try:
            return decode(json.dumps({"v": 2, "runs": runs}).encode())[-1]
        except UsageError as error:
            return str(error)

    odd = [*GOOD[:field], value, *GOOD[field + 1 :]]
    assert last([GOOD, odd]) == last([odd])


# The scheduler.


@pytest.mark.parametrize(
    ("backlog", "workers", "seconds", "expected"),
    [
        (63, 1, 0.0001, 1),
        (100, 1, None, 25),
        (500, 0, None, 50),
        (500, 25, None, 5),
        (20_000, 25, 0.0001, 50),
        (20_000, 2, 0.02, 10),
        (20_000, 2, 1.0, 1),
    ],
)
def test_the_size_follows_the_backlog_the_workers_and_the_length_of_runs(backlog, workers, seconds, expected):
    assert size(backlog, workers, seconds) == expected


def packed(runs):
    return [[run.dispatch for run in bundle] for bundle in Bundler(Depths(1), fixed=2).pack(runs)]


def test_a_bundle_has_the_runs_of_one_queue():
    assert packed(dispatched(n)._replace(queue="ab"[n % 2]) for n in range(1, 6)) == [[1, 3], [5], [2, 4]]


async def test_a_confirm_counts_for_all_runs_of_a_bundle():
    dispatcher = a_dispatcher(None, publisher := SilentPublisher())
    dispatcher.bundler.fixed = 3
    await dispatcher.dispatch([dispatched(n) for n in (7, 5, 6)])
    publisher.answer(Publish.UNKNOWN)
    assert (dispatcher.watermark.value, dispatcher.room) == (4, 7)
    dispatcher.publish_again()
    await dispatcher.dispatch([])
    publisher.answer(Publish.CONFIRMED)
    assert (dispatcher.watermark.value, dispatcher.room) == (7, 10)
    assert numbers(publisher.published) == [[5, 6, 7]] * 2


async def test_the_cap_of_a_queue_counts_runs():
    depths = Depths(pause=0)
    depths.know({"mail": 100})
    for runs in (50, 49, 1):
        depths.published("mail", runs)
    for messages, runs, closed in ((3, 100, {"mail"}), (2, 50, set()), (5, 53, set()), (0, 0, set())):
        await depths.refresh(Broker(mail=messages))
        assert (depths.of("mail"), depths.closed) == ((runs, 1), closed)


async def test_only_queues_near_their_cap_are_queried_more_often():
    depths, broker = Depths(pause=1000), Broker(deep=90, calm=3)
    depths.know({"deep": 100, "calm": 100, "fast": 100})
    await depths.refresh(broker)
    depths.published("fast", 50)
    await depths.refresh(broker, filling=True)
    assert broker.queried[1:] == [["deep", "fast"]]


# The worker.


class Worker(Bench):
    """A pipeline that has received a bundle for each list of dispatch numbers."""

    def __init__(self, *bundles):
        super().__init__()
        for bundle in bundles:
            self.pipeline.receive(SimpleNamespace(epoch=1, queue="rota.q.mail", body=encode(*map(dispatched, bundle))))

    async def end_next(self, kind, **fields):
        (self.attempt.delivered,) = self.pipeline._inbox.take(1)
        self.attempt.run = a_begun_run(self.attempt.delivered.key)
        await self.end(kind, **fields)


@pytest.mark.parametrize("kind", ["succeeded", "dead", "cancelled"])
async def test_a_bundle_is_acknowledged_when_its_last_run_has_ended(kind):
    worker = Worker([1, 2])
    await worker.end_next(kind)
    await worker.end(kind)  # a run counts only once
    assert worker.consumer.settled == []
    await worker.end_next(kind)
    assert worker.consumer.settled == ["ack"]


@pytest.mark.parametrize(
    ("kind", "route"),
    [("retry", delay_route(5, "mail")), ("snooze", delay_route(5, "mail")), ("release", (JOBS, "rota.q.mail"))],
)
async def test_a_run_that_continues_leaves_its_bundle_with_a_confirmed_message(kind, route):
    worker = Worker([1, 2])
    await worker.end_next(kind, seconds=5.0)
    await worker.end_next("succeeded")
    (message,) = worker.publisher.published
    assert (numbers([message]), (message.exchange, message.routing_key)) == ([[1]], route)
    assert worker.consumer.settled == []
    worker.publisher.answer(Publish.CONFIRMED)
    assert worker.consumer.settled == ["ack"]


async def test_runs_that_wait_too_long_return_as_single_messages():
    worker = Worker([1, 2], [3])
    worker.pipeline.messages.unpack(1000.0)
    assert worker.pipeline.waiting == 3
    worker.pipeline.messages.unpack(0.0)
    worker.publisher.answer(Publish.CONFIRMED)
    assert (numbers(worker.publisher.published), worker.consumer.settled) == ([[1], [2]], ["ack"])
    assert worker.pipeline.waiting == 1


async def test_bundles_beyond_the_prefetch_return_as_they_came():
    worker = Worker([1, 2, 3], [4, 5])
    worker.pipeline.messages.return_waiting("mail", keep=1)
    assert (worker.pipeline.waiting, worker.publisher.published, set(worker.consumer.settled)) == (3, [], {"nack"})


async def test_bundled_runs_stay_while_the_broker_blocks_publishers():
    worker = Worker([1, 2, 3])
    await worker.end_next("succeeded")
    worker.publisher.blocked = True
    worker.pipeline.messages.unpack(0.0)
    worker.pipeline.messages.return_waiting("mail")
    assert (worker.pipeline.waiting, worker.publisher.published) == (2, [])


@pytest.mark.parametrize(("now", "runs", "then"), [(WIDE, 50, 32), (32, 50, 32), (32, 10, 100), (32, 1, WIDE)])
def test_the_prefetch_counts_runs(now, runs, then):
    assert wanted(now, 32, 20_000, runs) == then
