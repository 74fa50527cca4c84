"""The weights of queues: the rule that picks the next queue, its use in a worker, and the ways to give weights."""

from collections import Counter
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota import App
from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.broker.messages import Depth
from rota.sched.model.attempts import Begins
from rota.sched.node.settings import Settings
from rota.workers.inbox import messages
from rota.workers.inbox.messages import AWAIT_SECONDS, WeightedQueue
from rota.workers.inbox.weights import Strides
from rota.workers.prefetch import Prefetch
from rota.workers.served_queues import queue_weights

from tests.unit.conftest import a_delivered_attempt
from tests.unit.workers.test_pipeline import Bench

QUEUES = "abcd"
PLENTY = dict.fromkeys(QUEUES, 10**9)
EIGHT = {"urgent": 8, "bulk": 1}
weights = st.fixed_dictionaries(dict.fromkeys(QUEUES, st.integers(1, 20)))
deals = st.lists(
    st.tuples(st.integers(0, 60), st.dictionaries(st.sampled_from(QUEUES), st.integers(0, 40))), max_size=12
)


def assert_shares(picks, weights):
    """Each pair of queues was picked in proportion to its weights, give or take one pick each."""
    counts = Counter(picks)
    for a in weights:
        for b in weights:
            assert counts[a] * weights[b] - counts[b] * weights[a] <= weights[a] + weights[b]


# The rule.


@given(weights, deals, st.integers(0, 200))
def test_backlogs_share_the_turns_whatever_came_before(weights, before, most):
    """So no queue starves, and a queue that was idle has saved no picks."""
    strides = Strides(weights)
    for each in before:
        strides.deal(*each)
    assert_shares(strides.deal(most, PLENTY)[0], weights)


@given(weights, deals)
def test_no_turn_stays_unused_while_a_run_waits(weights, deals):
    strides = Strides(weights)
    for most, waiting in deals:
        dealt, awaited = strides.deal(most, waiting)
        assert (len(dealt), awaited) == (min(most, sum(waiting.values())), None)
        assert Counter(dealt) <= Counter(waiting)


@given(weights, deals)
def test_the_order_does_not_depend_on_when_expected_messages_arrive(weights, deals):
    strides, dealt = Strides(weights), []
    for most, waiting in deals:
        some, awaited = strides.deal(most, waiting, QUEUES)
        assert len(some) == most or some.count(awaited) == waiting.get(awaited, 0)
        dealt += some
    assert dealt == Strides(weights).deal(len(dealt), PLENTY)[0]


@given(weights, st.integers(0, 100), st.integers(0, 100))
def test_refunded_turns_are_dealt_again(weights, used, unused):
    strides = Strides(weights)
    dealt, _ = strides.deal(used + unused, PLENTY)
    strides.refund(dealt[used:])
    assert strides.deal(unused, PLENTY)[0] == dealt[used:]


def test_an_idle_queue_does_not_wait_for_the_refunded_turns_of_another():
    strides = Strides(EIGHT)
    strides.refund(strides.deal(500, {"bulk": 500})[0])
    assert strides.deal(9, {"bulk": 500, "urgent": 500})[0].count("urgent") == 8


# The worker.


def runs(queue, number):
    return [SimpleNamespace(queue=queue)] * number


def test_the_others_wait_only_a_while_for_a_backlog_whose_messages_do_not_arrive(monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(messages, "time", clock)
    inbox = WeightedQueue(EIGHT)
    inbox.backlogs = set(EIGHT)
    inbox.extend("bulk", runs("bulk", 50))
    assert inbox.take(10) == []
    clock.monotonic = lambda: AWAIT_SECONDS
    assert inbox.take(10) == runs("bulk", 10)
    inbox.extend("urgent", runs("urgent", 2))
    assert inbox.take(10) == runs("urgent", 2)


def weighted_bench():
    """A pipeline with four slots, for which two runs of each queue wait. Returns the attempts in the order picked."""
    bench = Bench(weights={"a": 1, "b": 1})
    attempts = [a_delivered_attempt() for _ in range(4)]
    for attempt, queue in zip(attempts, "abab", strict=True):
        attempt.delivered.queue = queue
        bench.pipeline.put(attempt.delivered)
    return bench, attempts


async def test_runs_get_threads_in_the_order_of_their_turns_and_unstarted_ones_keep_their_turns():
    bench, attempts = weighted_bench()
    bench.connection.answers["begin"] = Begins([attempt.run for attempt in reversed(attempts)], {})
    await bench.pipeline._begin(await bench.pipeline._next_batch())
    assert [each.run for each in bench.submitted] == [each.run for each in attempts]
    bench.pipeline.executor.unstarted = lambda: bench.submitted[1:]
    bench.pipeline.return_unstarted()
    assert bench.pipeline.weighted.strides.deal(3, PLENTY)[0] == ["b", "a", "b"]


@pytest.mark.parametrize(
    ("prefetch", "delivering", "away", "backlogs"),
    [(0, "ab", False, {"a"}), (0, "a", False, set()), (0, "ab", True, set()), (3, "ab", False, set())],
    ids=["busy", "only-one-queue-in-use", "broker-is-away", "prefetch-below-the-slots"],
)
async def test_a_queue_is_expected_while_the_broker_has_its_messages(prefetch, delivering, away, backlogs):
    async def depths(queues):
        if away:
            raise Unreachable("away")
        return [Depth(int(queue == "rota.q.a"), 1) for queue in queues]

    pipeline = weighted_bench()[0].pipeline
    pipeline.weighted.delivering = set(delivering)
    settings = Settings(concurrency=4, prefetch=prefetch)
    await Prefetch(SimpleNamespace(depths=depths), pipeline, None, "ab", settings)._adapt(full=False)
    assert pipeline.weighted.backlogs == backlogs


def test_a_worker_that_was_full_looks_for_the_messages_that_it_has_returned():
    pipeline = Bench(weights=EIGHT).pipeline
    prefetch = Prefetch(None, pipeline, None, list(EIGHT), Settings())
    for current, competing in ((prefetch.least, []), (1, ["bulk", "urgent"])):
        prefetch._current, pipeline.weighted.delivering = dict.fromkeys(EIGHT, current), set(EIGHT)
        assert prefetch._competing(pipeline.weighted) == competing


# Where weights come from.


def weights_of(queues, declared):
    app = App("bulk", weights=declared)
    app.handler(name="send", queue="urgent")(lambda: None)
    return queue_weights(app, Settings.from_env({"ROTA_QUEUES": queues}))


@pytest.mark.parametrize(
    ("queues", "declared", "expected"),
    [
        ("", None, {}),
        ("urgent,bulk", None, {}),
        ("urgent:8,bulk", None, EIGHT),
        ("urgent:8 urgent bulk:1 urgent:8", None, EIGHT),
        ("", {"urgent": 8}, EIGHT),
        ("urgent,bulk", {"urgent": 8}, EIGHT),
        ("urgent:1,bulk", {"urgent": 8, "bulk": 3}, {"urgent": 1, "bulk": 3}),
        ("bulk", {"urgent": 8}, {}),
        ("bulk,named", {"named": 2}, {"bulk": 1, "named": 2}),
    ],
)
def test_a_weight_comes_from_the_settings_or_else_from_the_app(queues, declared, expected):
    assert weights_of(queues, declared) == expected


@pytest.mark.parametrize(
    "weight", ["0", "-1", "high", "", "1.5", "1001", "8:1", "٨", pytest.param("9" * 5000, id="huge")]
)
def test_a_bad_weight_in_the_settings_is_refused(weight):
    with pytest.raises(UsageError, match=f"queue urgent is '?{weight[:9]}.*: give a whole number from 1 to 1000"):
        Settings(queues=(f"urgent:{weight}",))


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    ("queues", "declared", "message"),
    [
        ("a:8,a:2", None, "queue a has the weights 8 and 2: give only one"),
        (":8", None, "queue '' is not a name"),
        ("", {"urgent": 0}, "queue urgent is 0: give a whole number"),
        ("", {"urgent": True}, "queue urgent is True: give a whole number"),
        ("", {"urgent": "8"}, "queue urgent is '8': give a whole number"),
        ("", ["urgent"], "weights is .*urgent.*: give a dict"),
        ("", {"urgnet": 8}, "weight for queue 'urgnet'.*bulk, urgent.*correct the name"),
        ("urgent,bulk", {"urgnet": 8}, "weight for queue 'urgnet'"),
    ],
)
def test_other_mistakes_name_the_value_and_the_remedy(queues, declared, message):
    with pytest.raises(UsageError, match=message):
        weights_of(queues, declared)
