"""The lanes that a claim walks, and the time from which it reads each of them."""

from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.scheduler.lanes import TRAIL, LaneBook
from rota.sched.store.lane_store import START, share

NOW = datetime(2026, 1, 1, tzinfo=UTC)
LANES = [(part, queue) for part in (0, 1, 2) for queue in ("a", "b")]


def a_book(lanes=LANES):
    book = LaneBook()
    book.set(lanes)
    return book


def order(walk):
    return list(zip(walk.parts, walk.queues, strict=True))


@given(st.sets(st.integers(1, 1000), min_size=1, max_size=80))
def test_schedulers_share_all_partitions_evenly(nodes):
    shares = {node: share(node, list(nodes)) for node in nodes}
    assert sorted(part for parts in shares.values() for part in parts) == list(range(64))
    sizes = [len(parts) for parts in shares.values()]
    assert max(sizes) - min(sizes) <= 1


def test_a_scheduler_that_is_not_live_has_no_share():
    assert share(7, [1, 2]) == []


def test_a_new_lane_is_read_from_the_start_and_the_others_keep_their_watermarks():
    book = a_book()
    book.walked(book.walk(), [], NOW, 10, 5)
    book.set([*LANES, (3, "a")])
    assert book.walk().lows == [NOW - TRAIL] * len(LANES) + [START]


def test_a_reopened_lane_is_read_from_the_start():
    book = a_book()
    book.walked(book.walk(), [], NOW, 10, 5)
    book.set(LANES[1:])
    book.set(LANES)
    assert book.walk().lows[0] == START


def test_a_lane_that_may_have_more_due_jobs_is_read_from_the_last_one_claimed():
    book = a_book()
    at = NOW - timedelta(hours=1)
    book.walked(book.walk(), [((0, "a"), at)] * 5, NOW, 100, 5)
    assert book.walk().lows == [at - TRAIL] + [NOW - TRAIL] * 5


def test_lanes_that_a_full_walk_did_not_reach_come_first_in_the_next():
    book = a_book()
    book.walked(book.walk(), [((0, "b"), NOW)] * 5, NOW, 5, 10)
    walk = book.walk()
    assert order(walk) == LANES[2:] + LANES[:2]
    assert walk.lows == [START] * 4 + [NOW - TRAIL, START]


@pytest.mark.tier("rest")
@given(st.integers(1, 20), st.integers(1, 20))
def test_an_overload_starves_no_lane(limit, per_lane):
    book, served = a_book(), Counter()
    for _ in range(6 * 20):
        walk, found = book.walk(), []
        for lane in order(walk):
            found += [(lane, NOW)] * min(per_lane, limit - len(found))
        served.update({lane for lane, _ in found})
        book.walked(walk, found, NOW, limit, per_lane)
    assert set(served) == set(LANES)
    assert max(served.values()) <= 3 * min(served.values()) + 3


def test_a_claim_never_lowers_a_watermark():
    book = a_book()
    book.walked(book.walk(), [], NOW, 10, 5)
    book.walked(book.walk(), [((0, "a"), NOW - timedelta(hours=1))] * 5, NOW, 100, 5)
    assert book.walk().lows[0] == NOW - TRAIL


def test_a_clock_that_is_set_back_resets_all_watermarks():
    book = a_book()
    book.walked(book.walk(), [], NOW, 10, 5)
    earlier = NOW - timedelta(hours=1)
    book.walked(book.walk(), [], earlier, 10, 5)
    assert max(book.walk().lows) < earlier


@pytest.mark.parametrize("lane", [None, (1, "a")])
def test_a_due_job_that_claims_have_missed_lowers_the_watermark(lane):
    book, late = a_book(), NOW - timedelta(minutes=5)
    book.walked(book.walk(), [], NOW, 10, 5)
    book.lower(late, lane)
    assert book.walk().lows.count(late) == (6 if lane is None else 1)


def test_a_deeper_look_starts_further_back():
    book = a_book()
    book.walked(book.walk(), [], NOW, 10, 5)
    deep = NOW - timedelta(minutes=1)
    assert set(book.walk(deep).lows) == {deep}
    assert set(book.walk(NOW + timedelta(days=1)).lows) == {NOW - TRAIL}


def test_a_look_raises_the_watermarks_of_lanes_without_due_jobs():
    book = a_book()
    book.lows(LANES)
    book.polled({(0, "a")}, NOW)
    assert book.walk().lows == [START] + [NOW - TRAIL] * 5


@pytest.mark.parametrize(
    "read", [lambda book: book.polled((), NOW), lambda book: book.walked(book.walk(), [], NOW, 10, 5)]
)
def test_a_watermark_that_is_lowered_during_a_read_holds_for_the_next_read(read, monkeypatch):
    book, late = a_book(), NOW - timedelta(minutes=5)
    monkeypatch.setattr(book, "_advance", lambda _: book.lower(late) or True)
    read(book)
    assert set(book.walk().lows) == {START}
