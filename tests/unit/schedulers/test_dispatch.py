"""A scheduler keeps the runs it has claimed until the broker confirms their messages."""

import asyncio
import itertools
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from rota.sched.base.errors import Unreachable
from rota.sched.base.ids import new_job_id
from rota.sched.broker.messages import Publish
from rota.sched.model.attempts import Dispatch
from rota.sched.node.stats import Stats
from rota.sched.scheduler.dispatch import Dispatcher
from rota.sched.scheduler.queue_depths import Depths
from rota.sched.store.values import Claimed, Fired

from tests.conftest import BOUND
from tests.unit.conftest import TICK, AnyStore, ScriptedConnection, SilentPublisher
from tests.waiting import until_async

DUE = datetime(2026, 1, 1, tzinfo=UTC)
VALID = SimpleNamespace(valid=True)
"""A valid lease."""


def dispatched(number):
    return Dispatch(number, new_job_id(), TICK, "mail", "send", None)


def a_dispatcher(connection, publisher):
    return Dispatcher(AnyStore(), connection, publisher, 1, VALID, Depths(1), Stats(), batch=10, window=10)


def answer(*numbers, firing=False):
    return Claimed([dispatched(n) for n in numbers], 0.0, firing, None)


async def claimed(*numbers):
    """A dispatcher that has claimed these dispatch numbers, and its publisher."""
    answers = [answer(*numbers), answer(), answer()]
    publisher = SilentPublisher()
    dispatcher = a_dispatcher(ScriptedConnection(claim=lambda *_: answers.pop(0)), publisher)
    await dispatcher.round()
    return dispatcher, publisher


async def test_due_schedules_are_fired_in_the_round_that_finds_them():
    fired = Fired([dispatched(6)], [("job", "its schedule cannot be computed")], 3, 1)
    dispatcher = a_dispatcher(
        ScriptedConnection(claim=answer(5, firing=True), fire=fired), publisher := SilentPublisher()
    )
    assert await dispatcher.round() == (2, 0.0)
    assert [message.message_id for message in publisher.published] == ["5", "6"]
    assert dispatcher.stats.to_json()["ended"] == {"skipped": 3, "cancelled": 1}


async def test_unconfirmed_dispatches_are_above_the_watermark():
    dispatcher, publisher = await claimed(5, 6)
    assert len(publisher.published) == 2
    assert dispatcher.watermark.value == 4
    publisher.answer(Publish.CONFIRMED)
    assert dispatcher.watermark.value == 6
    assert not dispatcher.outstanding


@pytest.mark.parametrize("outcome", [Publish.RETURNED, Publish.NACKED, Publish.UNKNOWN])
async def test_messages_without_a_confirm_are_published_again(outcome):
    dispatcher, publisher = await claimed(5)
    publisher.answer(outcome)
    assert dispatcher.watermark.value == 4
    assert list(dispatcher.outstanding) == [5]
    await dispatcher.round()
    assert len(publisher.published) == 1, "not at once: the cause may persist"
    dispatcher.publish_again()
    await dispatcher.round()
    assert [m.message_id for m in publisher.published] == ["5", "5"]


@pytest.mark.parametrize("outcome", [Publish.RETURNED, Publish.NACKED, Publish.UNKNOWN])
async def test_unconfirmed_messages_are_counted(outcome):
    dispatcher, publisher = await claimed(5, 6)
    publisher.answer(outcome)
    assert dispatcher.stats.to_json()["republished"] == {outcome.value: 2}


async def test_a_claim_without_an_answer_ends_the_pipeline():
    """The membership ends as well. Other schedulers adopt the runs that the claim may have taken."""
    dispatcher = a_dispatcher(ScriptedConnection(claim=Unreachable("the answer is lost")), SilentPublisher())
    with pytest.raises(Unreachable):
        await dispatcher.round()


async def test_a_confirm_after_the_end_of_the_membership_is_ignored():
    dispatcher, publisher = await claimed(5)
    dispatcher.close()
    publisher.answer(Publish.CONFIRMED)
    assert dispatcher.watermark.value == 4


class SlowBroker:
    """A publisher whose first declaration hangs until it is cancelled. Later ones and all confirms are instant."""

    up = True
    blocked = False

    def __init__(self):
        self.declared = 0
        self.published = []

    async def declare_work_queue(self, queue):
        self.declared += 1
        if self.declared == 1:
            await asyncio.Event().wait()

    def publish(self, message, done):
        self.published.append(message.message_id)
        asyncio.get_running_loop().call_soon(done, Publish.CONFIRMED)


async def test_a_drain_publishes_the_runs_whose_dispatch_was_cancelled():
    """Otherwise, the drain would wait for confirms of messages that were never published."""
    broker = SlowBroker()
    dispatcher = a_dispatcher(None, broker)
    dispatching = asyncio.create_task(dispatcher.dispatch([dispatched(7)]))
    await asyncio.sleep(0)
    dispatching.cancel()
    await asyncio.wait([dispatching])
    assert dispatcher.outstanding
    assert await dispatcher.drain(5)
    assert broker.published == ["7"]
    assert dispatcher.watermark.value >= 7


async def test_a_scheduler_without_a_valid_lease_claims_and_publishes_nothing():
    dispatcher, publisher = await claimed(5)
    publisher.answer(Publish.UNKNOWN)
    dispatcher.lease = SimpleNamespace(valid=False)
    assert dispatcher.room == 0
    dispatcher.publish_again()
    await dispatcher.round()
    assert len(publisher.published) == 1
    dispatcher.lease = VALID
    dispatcher.publish_again()
    await dispatcher.round()
    assert len(publisher.published) == 2


async def test_dispatch_numbers_that_fall_back_are_reported_until_they_rise_again():
    dispatcher, _ = await claimed(1000)
    for number, reported in ((5, True), (6, True), (2000, False)):
        await dispatcher.dispatch([dispatched(number)])
        assert dispatcher.numbers_back is reported


async def test_a_returned_message_wakes_a_sleeping_scheduler(monkeypatch):
    monkeypatch.setattr("rota.sched.scheduler.dispatch.AGAIN_SECONDS", 0.01)
    answers = itertools.chain([answer(5)], itertools.repeat(Claimed([], 1000.0, firing=False, queues=None)))
    dispatcher = a_dispatcher(ScriptedConnection(claim=lambda *_: next(answers)), publisher := SilentPublisher())
    running = asyncio.create_task(dispatcher.run(BOUND))
    for n in (1, 2):
        await until_async(lambda n=n: len(publisher.published) >= n)
        publisher.answer(Publish.RETURNED)
    running.cancel()


async def test_while_the_store_is_quiet_other_duties_pause_until_the_next_claim():
    quiet = Claimed([], 5.0, firing=False, queues=None, quiet=True)
    dispatcher = a_dispatcher(ScriptedConnection(claim=quiet), SilentPublisher())
    await dispatcher.round()
    pause = asyncio.create_task(dispatcher.pause(0))
    await asyncio.sleep(0.05)
    assert not pause.done()
    await dispatcher.round()
    await asyncio.wait_for(pause, BOUND)


async def test_a_round_that_hangs_ends_the_membership():
    async def hang(*_):
        await asyncio.Event().wait()

    dispatcher = a_dispatcher(SimpleNamespace(run=hang), SilentPublisher())
    with pytest.raises(TimeoutError):
        await dispatcher.run(0.01)


@pytest.mark.parametrize("obstacle", ["blocked", "lease", "window"])
async def test_a_scheduler_that_cannot_publish_claims_nothing(obstacle):
    dispatcher, publisher = await claimed(5)
    publisher.blocked = obstacle == "blocked"
    dispatcher.lease = SimpleNamespace(valid=obstacle != "lease")
    dispatcher.window = 1 if obstacle == "window" else 10
    dispatcher.connection = None
    assert (await dispatcher.round())[0] == 0
