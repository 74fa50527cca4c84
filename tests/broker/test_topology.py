"""The topology as data: the arithmetic of the delay ladder, and the routes that the bindings define."""

from __future__ import annotations

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.base.errors import UsageError
from rota.sched.broker import topology
from rota.sched.broker.topology import (
    DELAY_BITS,
    DELAY_DUE,
    MAX_DELAY,
    RUNGS,
    Binding,
    Exchange,
    Queue,
    delay_route,
    delay_seconds,
    delayed_queue,
    queue_of,
    shared_topology,
    work_queue,
    work_topology,
)

DELAYS = st.one_of(st.floats(0, MAX_DELAY), st.integers(0, MAX_DELAY), st.floats(0, 100))


def only(kind, things):
    return [thing for thing in things if isinstance(thing, kind)]


def matches(pattern: str, key: str) -> bool:
    """Matches like a topic exchange. It supports `#` only at the end of a pattern."""
    words, wanted = key.split("."), pattern.split(".")
    if wanted[-1] == "#":
        wanted = wanted[:-1]
        words = words[: len(wanted)]
    return len(words) == len(wanted) and all(w in {"*", word} for w, word in zip(wanted, words, strict=True))


def walk(exchange: str, key: str) -> tuple[int, list[str]]:
    """The seconds that a message spends in the ladder, and the rungs that it passes."""
    shared, waited, passed = shared_topology(), 0, []
    waits = {q.name: (int(q.arguments.get("x-message-ttl", 0)), q.arguments) for q in only(Queue, shared)}
    while exchange != DELAY_DUE:
        (binding,) = [b for b in only(Binding, shared) if b.source == exchange and matches(b.key, key)]
        if binding.to_exchange:
            exchange = binding.target
            continue
        ttl, arguments = waits[binding.target]
        waited += ttl
        passed.append(binding.target)
        exchange = str(arguments["x-dead-letter-exchange"])
    return waited // 1000, passed


@given(DELAYS)
def test_a_delay_is_never_early_and_at_most_a_32nd_late(seconds):
    given_delay, whole = delay_seconds(seconds), max(1, math.ceil(seconds))
    assert seconds <= given_delay <= MAX_DELAY
    assert given_delay - whole < whole / 32
    assert given_delay.bit_count() <= DELAY_BITS


@given(DELAYS)
def test_the_route_through_the_ladder_takes_exactly_the_delay_in_few_rungs(seconds):
    exchange, key = delay_route(seconds, "mail")
    waited, passed = walk(exchange, key)
    assert waited == delay_seconds(seconds)
    assert len(passed) == waited.bit_count()


@pytest.mark.parametrize("seconds", [MAX_DELAY + 1, math.inf, -math.inf, math.nan])
def test_a_delay_that_does_not_fit_the_ladder_is_rejected(seconds):
    with pytest.raises(UsageError, match="does not fit the delay ladder"):
        delay_route(seconds, "mail")


def test_the_longest_delay_passes_only_the_top_rung():
    assert walk(*delay_route(MAX_DELAY, "mail")) == (MAX_DELAY, [topology.rung(RUNGS - 1)])
    assert delay_seconds(MAX_DELAY - 1) == MAX_DELAY


def test_a_negative_delay_waits_on_the_lowest_rung():
    assert delay_seconds(-5) == 1


@pytest.mark.parametrize(("queue", "other"), [("mail", "x-mail"), ("mail", "mail2"), ("a", "b")])
def test_a_message_leaves_the_ladder_only_to_its_own_queue(queue, other):
    *_, binding = work_topology(queue)
    assert binding.source == DELAY_DUE
    assert matches(binding.key, delay_route(9, queue)[1])
    assert not matches(binding.key, delay_route(9, other)[1])


@given(st.from_regex(r"[A-Za-z0-9_-]{1,100}", fullmatch=True))
def test_the_name_of_a_queue_can_be_read_from_its_work_queue(name):
    assert queue_of(work_queue(name)) == name


@given(DELAYS, st.from_regex(r"[A-Za-z0-9_-]{1,100}", fullmatch=True))
def test_the_queue_of_a_delayed_message_can_be_read_from_its_routing_key(seconds, name):
    assert delayed_queue(delay_route(seconds, name)[1]) == name


@pytest.mark.parametrize("key", ["", "job.submit", work_queue("mail"), "0." * RUNGS + "mail"])
def test_other_routing_keys_are_not_mistaken_for_those_of_the_ladder(key):
    assert delayed_queue(key) is None


@pytest.mark.parametrize("name", ["", "a.b", "a b", "é", "x" * 101, "mail\n", "#", "*"])
def test_a_name_that_would_change_the_routing_is_rejected(name):
    with pytest.raises(UsageError, match="is not a name"):
        work_queue(name)


def test_other_queues_are_not_work_queues():
    assert queue_of("rota.dead") is None


def test_every_queue_is_a_quorum_queue_that_drops_nothing():
    for queue in only(Queue, shared_topology() + work_topology("mail")):
        assert queue.arguments["x-queue-type"] == "quorum"
        assert queue.arguments["x-delivery-limit"] == topology.DELIVERY_LIMIT
        assert not {"x-max-length", "x-max-length-bytes", "x-expires"} & set(queue.arguments)
        if "x-dead-letter-exchange" in queue.arguments:
            assert queue.arguments["x-dead-letter-strategy"] == "at-least-once"
            assert queue.arguments["x-overflow"] == "reject-publish"


def test_brk_12_no_queue_has_a_single_active_consumer():
    """Some RabbitMQ 4.3 brokers hang with one. `_quorum` (sched/broker/topology.py) defines the arguments of all queues."""
    for queue in only(Queue, shared_topology() + work_topology("mail")):
        assert "x-single-active-consumer" not in queue.arguments


def test_exchanges_and_queues_are_declared_before_their_bindings():
    declared = set()
    for thing in shared_topology() + work_topology("mail"):
        if isinstance(thing, Binding):
            assert (Exchange, thing.source) in declared
            assert (Exchange if thing.to_exchange else Queue, thing.target) in declared
        elif not isinstance(thing, topology.Unbinding):
            declared.add((type(thing), thing.name))


def test_the_ladder_has_a_rung_for_each_power_of_two():
    rungs = [q for q in only(Queue, shared_topology()) if "x-message-ttl" in q.arguments]
    assert sorted(int(q.arguments["x-message-ttl"]) for q in rungs) == [1000 * 2**k for k in range(RUNGS)]


def test_the_entrance_is_declared_last_and_directly_followed_by_its_bindings():
    exchange, *bindings = topology.entrance()
    assert shared_topology()[-len(bindings) - 1 :] == (exchange, *bindings)
    words = ("submit", "cancel", "redrive", "update", "pause", "resume", "trigger", "signal", "get", "discard")
    assert (exchange.name, {binding.key for binding in bindings}) == ("rota.submit", {f"job.{word}" for word in words})
