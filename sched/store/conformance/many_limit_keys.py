"""Very many keys of a limit start their runs round-robin. A key is a tenant, or the argument `n`.

A scheduler reads only about WINDOW keys at a time, so these tests use more than that.
"""

import json
from collections import Counter
from collections.abc import Iterable
from typing import Any

import pytest
from rota.sched.model.edits import Pause
from rota.sched.model.limits import Limit, PauseLimit, SetLimit
from rota.sched.store.common.limits.next_starts import WINDOW
from rota.sched.store.conformance.limits import _Gate
lazy from rota.sched.store.conformance.testbed import Cluster

_MANY = WINDOW + 30


def _submit(cluster: Cluster, keys: Iterable[int], **job: Any) -> None:
    cluster.submit(*(cluster.job(args=f'{{"n":{key}}}', **job) for key in keys))


def _hold_all(gate: _Gate, name: str = "imports") -> int:
    """Pauses the limit until all jobs are claimed and wait for it, and then resumes it. Returns their number."""
    gate.change(PauseLimit(name, None, "me"))
    while gate.cluster.find("job", limit=1):
        assert gate.claim() == []
    return int(gate.change(PauseLimit(name, 0, "me"))[name]["held"])


def _starts(gate: _Gate, number: int, *schedulers: int) -> Counter[int]:
    """Starts and ends about `number` runs, and counts them by key. The `schedulers` alternate in claiming."""
    found: Counter[int] = Counter()
    for step in range(number):
        gate.scheduler = schedulers[step % len(schedulers)] if schedulers else gate.scheduler
        begun = gate.begin()
        found.update(json.loads(run.args)["n"] for run in begun)
        gate.end(*begun)
        if found.total() >= number:
            break
    return found


def test_each_of_very_many_keys_gets_a_start_before_one_gets_its_second(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("imports", running=55, key="n"))
    _submit(cluster, [*range(1100), *[0, 1, 10] * 30])
    assert _hold_all(gate) == 1190
    assert _starts(gate, 1100) == Counter(range(1100))


def test_many_keys_take_turns_across_queues_and_schedulers_by_their_weights(cluster: Cluster) -> None:
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster, Limit("imports", running=7, key="n"))
    gate.change(SetLimit("imports", key="50", weight=11))
    _submit(cluster, [*range(1, _MANY)] * 3 + [50] * 30)
    _submit(cluster, [0, 1, 77] * 20, queue="other")
    _hold_all(gate)
    one_round = Counter(range(_MANY)) + Counter({50: 10})
    assert _starts(gate, 2 * one_round.total(), gate.scheduler, cluster.join()) == one_round + one_round


def test_many_tenants_take_turns_behind_a_limit_without_a_key(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("imports", running=10))
    gate.change(SetLimit("queue:mail", running=1000))
    cluster.submit(*(cluster.job(args=f'{{"n":{n}}}', tenant=f"t{n}") for n in [*range(_MANY)] * 2))
    _hold_all(gate)
    assert _starts(gate, _MANY) == Counter(range(_MANY))


def test_a_key_starts_behind_many_paused_keys(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("imports", running=5, key="n"))
    for key in range(100, 100 + _MANY):
        cluster.run(cluster.store.limits(PauseLimit("imports", None, "me", key=str(key))))
    _submit(cluster, [*range(100, 100 + _MANY), *[999] * 20])
    assert _starts(gate, 20) == Counter({999: 20})


def test_many_keys_of_a_paused_queue_use_up_no_share(cluster: Cluster) -> None:
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster, Limit("imports", running=2, key="n"))
    _submit(cluster, range(_MANY))
    _submit(cluster, [999] * 2, queue="other")
    _hold_all(gate)
    cluster.change("mail", Pause("me", queue=True))
    assert [run.queue for run in gate.claim()] == ["other"] * 2


def test_each_of_many_tenants_fills_its_own_limit(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    for n in range(_MANY):
        cluster.run(cluster.store.limits(SetLimit(f"tenant:t{n}", running=1)))
    cluster.submit(*(cluster.job(tenant=f"t{n}") for n in [*range(_MANY)] * 2))
    started = Counter(run.tenant for _ in range(3) for run in gate.claim())
    assert started == Counter(f"t{n}" for n in range(_MANY))


def test_tenants_with_generous_limits_do_not_wait_for_many_full_ones(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    for n in range(100, 100 + _MANY):
        cluster.run(cluster.store.limits(SetLimit(f"tenant:t{n}", running=1000 if n % 50 == 0 else 1)))
    cluster.submit(*(cluster.job(tenant=f"t{n}") for n in [*range(100, 100 + _MANY)] * 2))
    assert sum(len(gate.claim()) for _ in range(3)) == _MANY + 3
    cluster.submit(*(cluster.job(tenant=f"t{n}") for n in [100, 150, 200] * 30))
    cluster.testbed.wake()
    while cluster.find("job", limit=1):
        cluster.run(cluster.scheduling.claim(gate.scheduler, (), 500))
    assert len(cluster.run(cluster.scheduling.fire(gate.scheduler, 500)).dispatches) == 90


def test_a_lower_rate_does_not_count_from_a_start_that_never_was(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("stripe", running=1, rate="100/s"))
    gate.submit(1, 2)
    (first,) = gate.begin()
    cluster.testbed.pass_time(7200)
    assert gate.claim() == []
    gate.change(SetLimit("stripe", rate="1/h"))
    gate.end(first)
    assert len(gate.begin()) == 1


@pytest.mark.parametrize("keys", [6, _MANY])
def test_queues_share_a_limit_by_weight_and_their_keys_take_turns(cluster: Cluster, keys: int) -> None:
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster, Limit("imports", running=2, key="n"))
    cluster.run(cluster.store.beat(gate.worker, {"weights": {"other": 10**12}}))
    _submit(cluster, [*range(keys)] * 2)
    _submit(cluster, [997, 998, 999] * 4, queue="other")
    _hold_all(gate)
    for _ in range(2):
        assert _starts(gate, 6) == Counter([997, 998, 999] * 2)
    assert _starts(gate, keys) == Counter(range(keys))


def test_a_long_line_keeps_its_place_while_a_heavier_queue_takes_all_the_room(cluster: Cluster) -> None:
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster, Limit("imports", running=2, key="n"))
    cluster.run(cluster.store.beat(gate.worker, {"weights": {"other": 10**12}}))
    _submit(cluster, [*range(100, 100 + _MANY)] * 2)
    _submit(cluster, [999] * 2, queue="other")
    _hold_all(gate)
    for first in (100, 102, 104):
        assert _starts(gate, 2) == Counter([999] * 2)
        assert _starts(gate, 2) == Counter([first, first + 1])
        _submit(cluster, [999] * 2, queue="other")
        _hold_all(gate)
