"""The replacement of worker processes that have ended or are due for recycling."""

from types import SimpleNamespace

import pytest
from rota.workers.processes import worker_processes
from rota.workers.processes.locks import Locks
from rota.workers.processes.worker_processes import FIRST_START_SECONDS, MOST_RETIRED, START_SECONDS, State


class Process:
    pid, exitcode, state, retires = 1, None, State(), False

    def __init__(self):
        self.began = worker_processes.time.monotonic()

    def poll(self):
        pass

    def kill(self, wait):
        self.exitcode = -9

    def retire(self):
        self.retires = True


@pytest.fixture
def clock(monkeypatch):
    found = SimpleNamespace(now=0.0)
    monkeypatch.setattr(worker_processes, "time", SimpleNamespace(monotonic=lambda: found.now))
    return found


def test_the_pause_grows_while_processes_end_early_and_starts_again_after_a_healthy_time(clock):
    supervised = worker_processes._Supervised(Process, healthy=15.0)

    def pause_after(life):
        clock.now += life
        ended, supervised.process.exitcode = supervised.process, 1
        supervised.tend()
        supervised.tend()
        assert supervised.process is ended
        pause, clock.now = supervised.due - clock.now, supervised.due
        supervised.tend()
        assert supervised.process is not ended
        return pause

    assert [pause_after(1.0) for _ in range(8)][-1] >= 15.0
    assert pause_after(16.0) <= 0.5


def survives(starts, clock, seconds):
    """Whether a new process whose start takes this long is left alive."""
    process = starts.watch(Process())
    clock.now += seconds
    starts.tend()
    if process.exitcode is None:
        process.state = State(started=True)
        starts.tend()
        clock.now += 10**6
        starts.tend()
    return process.exitcode is None


def test_a_process_that_hangs_at_its_start_is_killed_and_the_next_has_twice_the_time(clock):
    starts = worker_processes._Starts()
    assert [survives(starts, clock, FIRST_START_SECONDS), survives(starts, clock, 1)] == [False, True]
    assert [survives(starts, clock, START_SECONDS * n) for n in (1, 2, 3)] == [False, False, True]


def test_the_replacement_of_a_process_that_starts_slowly_may_be_slow_too(clock):
    starts = worker_processes._Starts()
    assert [survives(starts, clock, seconds) for seconds in (500, 1400, 5000)] == [True, True, False]


def outgoing():
    supervised = worker_processes._Supervised(Process, healthy=15.0)
    supervised.process.state = State(serving=True, recycle_reason="has run enough jobs")
    supervised.tend()
    return supervised


def test_an_outgoing_process_retires_only_when_its_successor_serves():
    supervised = outgoing()
    old, new = supervised.living()
    supervised.tend()
    assert not old.retires
    new.state = State(serving=True)
    supervised.tend()
    assert (old.retires, supervised.living()) == (True, [new, old])


def test_an_outgoing_process_continues_while_its_successors_fail(clock):
    supervised = outgoing()
    old, new = supervised.living()
    new.exitcode = 3
    supervised.tend()
    supervised.tend()
    assert supervised.living() == [old]
    clock.now += 1
    supervised.tend()
    assert (old.retires, len(supervised.living())) == (False, 2)


def test_a_successor_takes_the_place_of_an_outgoing_process_that_dies():
    supervised = outgoing()
    old, new = supervised.living()
    old.exitcode = -9
    supervised.tend()
    supervised.tend()
    assert supervised.living() == [new]


@pytest.mark.tier("rest")
def test_retired_processes_do_not_pile_up(caplog):
    supervised = outgoing()
    for _ in range(50):
        for each in supervised.living():
            each.state = State(serving=True, recycle_reason="has run enough jobs")
        supervised.tend()
    assert (len(supervised.living()), supervised.process.retires) == (1 + MOST_RETIRED, False)
    assert caplog.text.count("raise the limit") == 1
    supervised.retired[0].exitcode = 0
    supervised.tend()
    assert supervised.successor is not None


@pytest.mark.tier("rest")
def test_processes_share_their_locks_on_a_python_without_memfd_create(monkeypatch):
    monkeypatch.delattr("os.memfd_create", raising=False)
    with Locks.for_children().file as file:
        assert file.fileno() > 2
