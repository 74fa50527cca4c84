"""Publisher confirms, compared with a model of the answers that a broker may give."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.rabbitmq.confirms import Confirms

pytestmark = pytest.mark.tier("core")


def message(name: str, routing_key: str = "rota.q.mail") -> Outgoing:
    return Outgoing("rota.jobs", routing_key, b"", name)


class Channel:
    """A channel with some publishes, and their reported outcomes in order."""

    def __init__(self, count: int = 0) -> None:
        self.confirms = Confirms()
        self.outcomes: list[tuple[str, Publish]] = []
        for number in range(1, count + 1):
            self.add(str(number))

    def add(self, name: str, routing_key: str = "rota.q.mail") -> None:
        self.confirms.add(message(name, routing_key), lambda outcome: self.outcomes.append((name, outcome)))


def test_a_single_confirm_covers_only_its_own_number():
    channel = Channel(3)
    channel.confirms.settle(2, multiple=False, acked=True)
    assert channel.outcomes == [("2", Publish.CONFIRMED)]
    assert len(channel.confirms) == 2
    assert channel.confirms.settled_through == 0


def test_a_multiple_confirm_covers_all_open_numbers_up_to_its_own():
    channel = Channel(4)
    channel.confirms.settle(2, multiple=False, acked=True)
    channel.confirms.settle(3, multiple=True, acked=True)
    assert channel.outcomes == [(name, Publish.CONFIRMED) for name in ("2", "1", "3")]
    assert channel.confirms.settled_through == 3


def test_number_zero_with_multiple_means_all():
    channel = Channel(3)
    channel.confirms.settle(0, multiple=True, acked=True)
    assert len(channel.outcomes) == 3
    assert channel.confirms.settled_through == 3


def test_a_refused_publish_is_reported_as_nacked():
    channel = Channel(2)
    channel.confirms.settle(2, multiple=True, acked=False)
    assert channel.outcomes == [("1", Publish.NACKED), ("2", Publish.NACKED)]


def test_a_returned_message_counts_as_returned_although_it_is_also_confirmed():
    channel = Channel(2)
    channel.confirms.returned(("1", "rota.jobs", "rota.q.mail"))
    channel.confirms.settle(2, multiple=True, acked=True)
    assert channel.outcomes == [("1", Publish.RETURNED), ("2", Publish.CONFIRMED)]


def test_of_two_messages_with_the_same_id_only_the_returned_one_counts_as_returned():
    channel = Channel()
    channel.add("same", "rota.q.there")
    channel.add("same", "rota.q.missing")
    channel.confirms.returned(("same", "rota.jobs", "rota.q.missing"))
    channel.confirms.settle(2, multiple=True, acked=True)
    assert channel.outcomes == [("same", Publish.CONFIRMED), ("same", Publish.RETURNED)]


def test_open_publishes_are_unknown_when_the_channel_ends_and_later_answers_are_ignored():
    channel = Channel(3)
    channel.confirms.settle(1, multiple=False, acked=True)
    channel.confirms.abandon()
    channel.confirms.settle(3, multiple=True, acked=True)
    assert channel.outcomes == [("1", Publish.CONFIRMED), ("2", Publish.UNKNOWN), ("3", Publish.UNKNOWN)]
    assert len(channel.confirms) == 0


def test_a_callback_may_publish_again_while_the_channel_ends():
    channel = Channel()
    channel.confirms.add(message("again"), lambda _: channel.add("later"))
    channel.add("last")
    channel.confirms.abandon()
    assert channel.outcomes == [("last", Publish.UNKNOWN)]
    channel.confirms.abandon()
    assert channel.outcomes[1:] == [("later", Publish.UNKNOWN)]


@given(st.lists(st.tuples(st.integers(1, 30), st.booleans(), st.booleans()), max_size=40))
def test_every_publish_has_exactly_one_outcome_whatever_the_broker_answers(answers):
    channel = Channel(30)
    for number, multiple, acked in answers:
        channel.confirms.settle(number, multiple=multiple, acked=acked)
        open_numbers = {str(n) for n in range(1, 31)} - {name for name, _ in channel.outcomes}
        assert len(channel.confirms) == len(open_numbers)
        assert channel.confirms.settled_through == min(map(int, open_numbers), default=31) - 1
    channel.confirms.abandon()
    assert sorted(name for name, _ in channel.outcomes) == sorted(str(n) for n in range(1, 31))
