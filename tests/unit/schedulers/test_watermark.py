"""The confirmed watermark: the number up to which the broker has confirmed every dispatch."""

import sys
import threading

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.store.watermark import Watermark


@pytest.mark.tier("rest")
@given(st.sets(st.integers(1, 1000), max_size=40), st.randoms())
def test_every_dispatch_up_to_the_watermark_is_confirmed_and_the_watermark_never_falls(numbers, random):
    watermark, open_, before = Watermark(), set(), 0
    rest = sorted(numbers)
    while rest or open_:
        if rest and (not open_ or random.random() < 0.5):
            count = random.randint(1, len(rest))
            watermark.add(rest[:count])
            open_ |= set(rest[:count])
            rest = rest[count:]
        else:
            number = random.choice(sorted(open_))
            watermark.confirm(number)
            open_.remove(number)
        assert all(number > watermark.value for number in open_)
        assert watermark.value >= before
        before = watermark.value
    assert watermark.value == max(numbers, default=0)


def test_the_watermark_stays_below_the_oldest_unconfirmed_dispatch():
    watermark = Watermark()
    watermark.add([5, 9, 12])
    watermark.confirm(9)
    assert watermark.value == 4
    watermark.confirm(5)
    assert watermark.value == 11
    watermark.confirm(5)
    watermark.confirm(12)
    assert watermark.value == 12


def test_the_watermark_can_be_read_during_updates():
    """The heartbeat's thread reads it. A number that is removed during the read must neither raise nor be skipped."""
    watermark, read, over = Watermark(), [], threading.Event()

    def look():
        while not over.is_set():
            read.append(watermark.value)

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    thread = threading.Thread(target=look)
    thread.start()
    try:
        for number in range(1, 60_000, 2):
            watermark.add([number, number + 1])
            watermark.confirm(number)
            watermark.confirm(number + 1)
    finally:
        over.set()
        thread.join()
        sys.setswitchinterval(interval)
    assert watermark.value == 60_000
    assert read == sorted(read)
