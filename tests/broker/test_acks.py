"""The ack window, compared with a model of how a broker handles acks."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.broker.rabbitmq.acks import AckWindow

pytestmark = pytest.mark.tier("core")


def window(*tags: int) -> AckWindow:
    made = AckWindow()
    for tag in tags:
        made.delivered(tag)
    return made


def test_settled_deliveries_below_all_open_ones_share_one_ack():
    acks = window(1, 2, 3, 4)
    for tag in (2, 1, 3):
        assert acks.settle(tag)
    assert acks.flush() == [(3, True)]
    assert len(acks) == 1


def test_deliveries_behind_an_open_one_are_acked_individually():
    acks = window(1, 2, 3)
    acks.settle(3)
    acks.settle(2)
    assert acks.flush() == [(2, False), (3, False)]
    acks.settle(1)
    assert acks.flush() == [(1, False)]


def test_an_ack_of_one_delivery_is_not_multiple():
    acks = window(1)
    acks.settle(1)
    assert acks.flush() == [(1, False)]
    assert acks.flush() == []


def test_a_tag_that_is_not_open_is_ignored():
    acks = window(1, 2)
    assert not acks.settle(7)
    assert acks.settle(1)
    assert not acks.settle(1)
    assert acks.drop(2)
    assert not acks.drop(2)
    assert not acks.settle(2)
    assert acks.flush() == [(1, False)]
    assert not acks.settle(1)


def test_a_long_run_does_not_delay_the_acks_behind_it():
    acks = window(1)
    for tag in range(2, 10_000):
        acks.delivered(tag)
        acks.settle(tag)
        assert acks.flush() == [(tag, False)]
    assert len(acks) == 1


STEPS = st.lists(st.tuples(st.sampled_from(["deliver", "settle", "drop", "flush"]), st.integers(1, 40)))


@pytest.mark.tier("rest")
@given(STEPS)
def test_each_settled_delivery_is_acked_once_and_no_other_is_acked(steps):
    acks = AckWindow()
    broker: set[int] = set()  # deliveries that it counts as unacked
    still_open: set[int] = set()
    last = 0

    def flush() -> None:
        for tag, multiple in acks.flush():
            assert tag in broker, "an ack of an unknown tag closes the channel"
            covered = {t for t in broker if t <= tag} if multiple else {tag}
            assert not covered & still_open
            broker.difference_update(covered)
        assert broker == still_open

    for step, tag in steps:
        if step == "deliver":
            last += 1
            acks.delivered(last)
            broker.add(last)
            still_open.add(last)
        elif step == "settle":
            assert acks.settle(tag) == (tag in still_open)
            still_open.discard(tag)
        elif step == "drop":
            if acks.drop(tag):
                broker.discard(tag)  # the nack is sent at once
            still_open.discard(tag)
        else:
            flush()
        assert len(acks) == len(broker)
    flush()
