"""Suspects run one at a time, in one process and in two, on a clock that the test moves."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from rota.workers import suspects as module
from rota.workers.attempts.slots import Slots
from rota.workers.processes.locks import Locks
from rota.workers.suspects import ALONE_SECONDS, PROVEN_SECONDS, Suspects

from tests.unit.conftest import a_delivered_attempt


class TableLocks:
    """The locks of one process. `table` stands for the kernel."""

    shared = True

    def __init__(self, table):
        self.table = table

    def take(self, lock, *, alone=True):
        others = [only for (owner, each), only in self.table.items() if each == lock and owner is not self]
        if free := not (others if alone else any(others)):
            self.table[self, lock] = alone
        return free

    def share(self, lock):
        return self.take(lock, alone=False)

    def release(self, lock):
        self.table.pop((self, lock), None)


class Process(Suspects):
    def __init__(self, locks):
        super().__init__(Slots(4, SimpleNamespace(valid=True), lambda: 0, asyncio.Event()), Mock(), locks)
        self.due()

    def begin(self, attempt=None):
        attempt = attempt or a_delivered_attempt()
        attempt.began = module.time.monotonic()
        self.slots.fill([attempt])
        return attempt

    def accepts(self, attempt=None):
        attempt = attempt or a_delivered_attempt()
        self.messages.reset_mock()
        self.offer(attempt.delivered)
        assert self.messages.defer.called == (self.current != attempt.run.key)
        return self.current == attempt.run.key

    def begins_others(self):
        assert self.due() is None
        return self.slots.room() > 0


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=1000.0)
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


@pytest.fixture(params=["one process", "two processes"])
def pair(request, clock):
    """The process of the suspect, and that of the other runs."""
    table = {}
    return [Process(Locks())] * 2 if request.param == "one process" else [Process(TableLocks(table)) for _ in range(2)]


@pytest.mark.parametrize("neighbour", ["ends", "is long"])
def test_a_suspect_waits_for_other_runs_and_then_runs_alone(pair, clock, neighbour):
    (own, other), suspect = pair, a_delivered_attempt()
    running = other.begin()
    assert own.accepts(suspect)
    assert not any([other.begins_others(), own.begins_others(), other.accepts()])
    if neighbour == "ends":
        other.slots.free([running])
    else:
        clock.now += PROVEN_SECONDS
    assert (other.due() or own.due()) is suspect.delivered
    own.begin(suspect)
    assert not any([own.begins_others(), other.begins_others(), other.accepts()])
    own.slots.free([suspect])
    assert (own.begins_others(), other.begins_others()) == (True, True)


def test_a_long_suspect_lets_other_runs_begin_but_no_suspect(pair, clock):
    (own, other), suspect = pair, a_delivered_attempt()
    assert own.accepts(suspect)
    assert other.due() or own.due()
    own.begin(suspect)
    clock.now += ALONE_SECONDS
    assert (own.begins_others(), other.begins_others()) == (True, True)
    clock.now += 3600
    assert not any([own.accepts(), other.accepts()])


def test_a_busy_worker_gives_other_runs_their_time_between_two_suspects(pair, clock):
    (own, other), suspect = pair, a_delivered_attempt()
    assert own.accepts(suspect)
    assert other.due() or own.due()
    clock.now += 10
    assert (own.begins_others(), other.begins_others()) == (True, True)
    other.begin()
    clock.now += 9
    assert not other.accepts()
    clock.now += 1
    assert other.accepts()


def test_a_drain_returns_the_message_of_a_waiting_suspect(pair):
    (own, other), suspect = pair, a_delivered_attempt()
    assert own.accepts(suspect)
    own.slots.open = False
    assert own.due() is None
    own.messages.give_back.assert_called_once_with([suspect.delivered])
    assert other.accepts()
