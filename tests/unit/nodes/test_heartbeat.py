"""A node never trusts its lease for longer than the other nodes do."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Unreachable
from rota.sched.node import heartbeat as module
from rota.sched.node.heartbeat import Heartbeat, Lease, join
from rota.sched.node.stats import Stats

from tests.unit.conftest import AnyStore, ScriptedConnection


@pytest.fixture
def clock(monkeypatch):
    """The time that `now` returns. Tests move it."""
    made = SimpleNamespace(at=1000.0)
    monkeypatch.setattr(module, "now", lambda: made.at)
    return made


def slow_answer(clock, seconds, answer):
    """An answer for which the store takes this many seconds."""

    def respond(*_):
        clock.at += seconds
        return answer

    return respond


class BlockingConnection(ScriptedConnection):
    """The synchronous connection that the heartbeat's thread uses."""

    def run(self, txn):
        name, args = txn
        answer = self.answers[name]
        if isinstance(answer, Exception):
            raise answer
        return answer(*args) if callable(answer) else answer

    def close(self):
        pass


def a_heartbeat(lease, stats, beat):
    store = AnyStore()
    store.connection = lambda _: BlockingConnection(beat=beat)
    return Heartbeat(store, 1, lease, stats, beat=0.001, figures=lambda: (stats.to_json(), None))


def test_a_lease_is_trusted_from_its_first_renewal_until_shortly_before_its_end(clock):
    lease = Lease(10)
    assert not lease.valid
    lease.renewed(clock.at)
    clock.at += 8.9
    assert lease.valid
    clock.at += 0.2
    assert not lease.valid


async def test_a_lease_starts_when_its_renewal_is_sent(clock):
    """Other nodes count from the store's later timestamp, so a slow answer must not extend the lease."""
    node, lease = await join(AnyStore(), ScriptedConnection(join=slow_answer(clock, 5, 7)), "worker", 10)
    assert node == 7
    clock.at += 4.1
    assert not lease.valid

    heartbeat = a_heartbeat(lease, Stats(), slow_answer(clock, 5, "2026-11-30"))
    assert heartbeat.beat()
    clock.at += 3.9
    assert lease.valid
    clock.at += 0.2
    assert not lease.valid


@pytest.mark.parametrize(
    ("frozen", "waits", "cut_off"), [(0, [20], True), (0, [20, 20], True), (20, [0], False), (0, [0], False)]
)
async def test_a_node_was_cut_off_if_it_sent_its_heartbeats_in_time(clock, frozen, waits, cut_off):
    """A process that was frozen, or whose handler kept the GIL, is evidence against its runs."""
    lease = Lease(10)
    lease.renewed(clock.at)
    heartbeat = a_heartbeat(lease, Stats(), None)
    clock.at += frozen
    for n, seconds in enumerate(waits, 1):
        heartbeat._connection.answers["beat"] = slow_answer(clock, seconds, None if n == len(waits) else "2026-11-30")
        heartbeat.beat()
    assert heartbeat.cut_off == cut_off


async def test_a_clock_that_jumps_is_logged_once_with_the_size_of_the_jump(clock, monkeypatch, caplog):
    host = SimpleNamespace(at=1.8e9)
    monkeypatch.setattr(module.time, "time", lambda: host.at)
    ahead = 0  # seconds by which the store's clock is ahead of this host's

    def answer(*_):
        return rfc3339(datetime.fromtimestamp(host.at + ahead, UTC))

    def pass_time(seconds):
        clock.at += seconds
        host.at += seconds

    heartbeat = a_heartbeat(Lease(10), Stats(), answer)
    for store_jump, host_jump in ((0, 0), (3600, 0), (0, 0), (0, -3600), (0, 0)):
        pass_time(5)
        host.at += host_jump
        ahead += store_jump - host_jump
        assert heartbeat.beat()
    assert [record.getMessage().partition(";")[0] for record in caplog.records] == [
        "the clock of the store jumped by +1h",
        "the clock of this host jumped by -1h",
    ]


def test_a_slow_answer_is_not_a_clock_jump():
    watch = module.Watch()
    assert watch.jump(1000, 0, 1) == 0
    assert watch.jump(1010, 5, 65) == 0
    assert watch.jump(1070, 70, 70) == 0


async def test_a_failed_heartbeat_does_not_renew_the_lease(clock):
    lease, stats = Lease(10), Stats()
    lease.renewed(clock.at)
    clock.at += 8
    heartbeat = a_heartbeat(lease, stats, Unreachable("away"))
    with pytest.raises(Unreachable):
        heartbeat.beat()
    clock.at += 2
    assert not lease.valid


async def test_the_heartbeat_of_a_node_that_was_declared_dead_stops_and_is_counted():
    stats = Stats()
    heartbeat = a_heartbeat(Lease(10), stats, None)
    heartbeat.start()
    await heartbeat.lost.wait()
    heartbeat.stop()
    assert not heartbeat.is_alive()
    assert stats.to_json()["superseded"] == {"heartbeat": 1}


async def test_a_stall_is_still_named_after_the_membership_has_ended():
    stats = Stats()
    stats.stalls.failed("begin", "begins_fail", "the store refuses", took=60)
    heartbeat = a_heartbeat(Lease(10), stats, None)
    heartbeat.start()
    await heartbeat.lost.wait()
    heartbeat.stop()
    assert stats.to_json()["degraded"] == ["lease", "begins_fail"]


async def test_an_error_in_the_figures_does_not_stop_the_heartbeat():
    faults = [RuntimeError("a fault"), None]
    stats = Stats()
    heartbeat = a_heartbeat(Lease(10), stats, None)

    def figures():
        if (fault := faults.pop(0)) is not None:
            raise fault
        return {}, None

    heartbeat._figures = figures
    heartbeat.start()
    await heartbeat.lost.wait()
    heartbeat.stop()
    assert faults == []


class Ended(BaseException):
    """Raised instead of ending the process."""


def a_heartbeat_with_a_loop(monkeypatch):
    """A heartbeat that the test drives, the callbacks that it gave to its loop, and the faults that it reported."""

    def end(code):
        raise Ended(code)

    monkeypatch.setattr(module, "end_at_once", end)
    reported = []
    heartbeat = a_heartbeat(
        Lease(3), Stats(), lambda _, figures, __: reported.append(figures.get("degraded", [])) or "2026-11-30"
    )
    calls = []
    heartbeat._loop = SimpleNamespace(call_soon_threadsafe=calls.append)
    return heartbeat, calls, reported


async def test_a_blocked_loop_is_reported_and_ends_its_process_after_four_leases(monkeypatch, caplog):
    heartbeat, calls, reported = a_heartbeat_with_a_loop(monkeypatch)
    for _ in range(13):
        heartbeat._ping_loop(1.0)
        heartbeat.beat()
    assert reported == [[]] * 5 + [["stuck_loop"]] * 8
    assert len(calls) == 1
    assert "in test_a_blocked_loop" in caplog.text
    with pytest.raises(Ended):
        heartbeat._ping_loop(1.0)


async def test_a_loop_that_recovers_is_no_longer_reported(monkeypatch):
    heartbeat, calls, reported = a_heartbeat_with_a_loop(monkeypatch)
    for _ in range(9):
        heartbeat._ping_loop(1.0)
    calls.pop()()
    for _ in range(2):
        heartbeat._ping_loop(1.0)
        heartbeat.beat()
    assert reported == [[], []]


async def test_a_drain_is_reported_at_once_and_also_after_a_failed_heartbeat():
    stats, sent, store = Stats(), [], AnyStore()

    def beat(_node, figures, _watermark):
        sent.append(figures)
        if len(sent) == 1:
            heartbeat.hurry()
            raise Unreachable("the disk is full")

    store.connection = lambda _: BlockingConnection(beat=beat)
    heartbeat = Heartbeat(store, 1, Lease(10**6), stats, beat=10**5, figures=lambda: (stats.to_json(), None))
    heartbeat.start()
    stats.set("draining", [])
    heartbeat.hurry()
    await heartbeat.lost.wait()
    assert (sent[0]["draining"], sent[1]) == ([], {"draining": []})
