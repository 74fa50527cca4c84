"""The number of messages that a worker prefetches."""

import asyncio
from collections import Counter
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from rota.sched.node.settings import Settings
from rota.workers.prefetch import UNPACK_SECONDS, WIDE, Prefetch, wanted


def test_prefetch_starts_at_the_users_number_or_at_two_for_each_slot():
    for settings, least in (
        (Settings(prefetch=7, concurrency=16), 7),
        (Settings(concurrency=1), 16),
        (Settings(concurrency=100), 200),
    ):
        assert Prefetch(None, None, None, [], settings).least == least


@pytest.mark.parametrize(
    ("now", "rate", "then"),
    [
        (32, 10, 32),
        (32, 320, 32),
        (32, 330, 132),
        (132, 5000, WIDE),
        (WIDE, 700, WIDE),
        (WIDE, 600, 240),
        (WIDE, 0, 32),
    ],
)
def test_prefetch_follows_the_rate_at_which_runs_begin(now, rate, then):
    assert wanted(now, 32, rate) == then


def test_prefetch_never_falls_below_its_initial_value():
    assert wanted(4000, 4000, 1e6) == wanted(1, 4000, 0) == 4000


class Bench:
    """A Prefetch with a recording consumer and a fake pipeline."""

    def __init__(self):
        self.calls, self.unacked = [], 0
        self.lease = SimpleNamespace(valid=True, left=9.0)
        self.pipeline = SimpleNamespace(
            waiting=0,
            weighted=None,
            receive=None,
            begun=Counter(),
            bundle_size={},
            slots=SimpleNamespace(stirred=asyncio.Event(), full=lambda _: self.full),
            messages=SimpleNamespace(
                unpack=lambda _: None,
                return_waiting=lambda queue=None, keep=0: self.calls.append(("return", queue, keep)),
            ),
            return_unstarted=lambda: None,
        )
        self.full = False
        self.prefetch = Prefetch(self, self.pipeline, self.lease, ["mail"], Settings(concurrency=1))

    async def consume(self, queue, prefetch, _):
        self.calls.append(("consume", queue, prefetch))

    async def resize(self, queue, prefetch, *, priority):
        self.calls.append(("resize", prefetch, priority))

    async def cancel(self):
        self.calls.append(("cancel",))


async def test_without_a_lease_all_messages_are_returned_even_after_a_late_begin():
    """Otherwise, they would stay here until this worker reaches the store again."""
    bench = Bench()
    await bench.prefetch._start()
    await bench.prefetch._stop()
    await bench.prefetch._stop()
    assert bench.calls == [("consume", "rota.q.mail", 16), ("cancel",), ("return", None, 0)]
    bench.pipeline.waiting = 1
    await bench.prefetch._stop()
    assert bench.calls[3:] == [("cancel",), ("return", None, 0)]


async def test_a_full_worker_returns_waiting_messages_and_consumes_one_at_a_time_at_low_priority():
    bench = Bench()
    await bench.prefetch._start()
    for full, expected in ((True, [("resize", 1, -1), ("return", "mail", 0)]), (False, [("resize", 16, 0)])):
        bench.calls.clear()
        await bench.prefetch._adapt(full=full)
        assert bench.calls[: len(expected)] == expected


@pytest.mark.parametrize(
    ("begun", "calls"), [(10, [("resize", 2, 0), ("return", "mail", 2)]), (0, [("return", "mail", 16)])]
)
async def test_a_worker_returns_whole_bundles_that_it_would_have_to_unpack(begun, calls, monkeypatch):
    bench = Bench()
    await bench.prefetch._start()
    bench.pipeline.waiting, bench.pipeline.bundle_size["mail"], bench.pipeline.begun["mail"] = 800, 50, begun
    monkeypatch.setattr("rota.workers.prefetch.time", SimpleNamespace(monotonic=lambda: bench.prefetch._then + 0.1))
    await bench.prefetch._adapt(full=False)
    assert bench.calls[1:] == calls


@pytest.mark.parametrize(("consumers", "alone"), [(1, True), (2, False)])
async def test_a_worker_with_one_slot_keeps_the_order_unless_it_has_company(consumers, alone):
    bench = Bench()
    bench.pipeline.running, bench.pipeline.slots.ahead = ["a run"], True
    bench.depths = AsyncMock(return_value=[SimpleNamespace(consumers=consumers)])
    assert await bench.prefetch._runs_in_order() is alone


async def test_a_worker_that_is_alone_again_restores_its_prefetch_only_for_short_runs():
    bench = Bench()
    await bench.prefetch._start()
    await bench.prefetch._adapt(full=True)
    for begun, calls in ((1, []), (5, [("resize", 16, 0)]), (5000, [])):
        bench.calls.clear()
        bench.pipeline.begun["mail"] += begun
        await bench.prefetch._adapt(full=False, keeps=True)
        assert bench.calls == calls


async def test_a_worker_unpacks_bundles_that_have_waited_and_all_of_them_if_it_is_full():
    bench, ages = Bench(), []
    bench.pipeline.messages.unpack = ages.append
    for full in (False, True):
        await bench.prefetch._adapt(full=full)
    assert ages == [UNPACK_SECONDS, 0.0]
