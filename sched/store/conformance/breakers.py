"""Circuit breakers, which pause a limit if too many attempts fail, counted over all workers.

The limit key is the argument `n`. A breaker or a user can pause a single key.
"""

import json

import pytest
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.model.limits import Breaker, Limit, PauseLimit, ReportOutcomes, SetLimit
from rota.sched.store.conformance.limits import _Gate
lazy from rota.sched.model.attempts import Begun
lazy from rota.sched.store.conformance.testbed import Cluster


def _fail(gate: _Gate, run: Begun, key: str | None = None, *, again: bool = False) -> bool:
    """Reports a failure to the breaker as a worker does, and ends the attempt. Returns whether the limit is paused."""
    row = gate.change(ReportOutcomes("smtp", "1", "worker 1", "ConnectionError: refused", key, again))["smtp"]
    gate.end(run, kind="snooze", seconds=1, redispatch=True)
    return bool(row["paused"])


def _keys(begun: list[Begun]) -> list[int]:
    return sorted(json.loads(run.args)["n"] for run in begun)


def _paused_keys(gate: _Gate, name: str = "smtp") -> list[str]:
    return [each["key"] for each in gate.change()[name]["paused_keys"]]


def test_a_breaker_counts_successes_that_no_worker_reports(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", running=1, breaker=Breaker(on=(OSError,), failures=0.75, of=4)))
    gate.submit(*range(20))
    for _ in range(6):
        gate.end(*gate.begin())
        assert not _fail(gate, gate.begin()[0])
    assert _fail(gate, gate.begin()[0])


def test_a_breaker_does_not_take_failures_of_other_workers_for_successes(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", breaker=Breaker(on=(OSError,), failures=1, of=4)))
    gate.submit(*range(4))
    first, second, third, fourth = gate.begin()
    for _ in range(2):
        gate.change(ReportOutcomes("smtp", "1", "worker 1", "ConnectionError: refused"))
    gate.end(first, second, kind="snooze", seconds=60, redispatch=True)
    assert (_fail(gate, third), _fail(gate, fourth)) == (False, True)


@pytest.mark.parametrize("key", [None, "n"])
def test_a_breaker_probes_with_different_runs(cluster: Cluster, key: str | None) -> None:
    gate = _Gate(cluster, Limit("smtp", running=1, key=key, breaker=Breaker(on=(OSError,), of=1, cap=30)))
    gate.submit(1, 2, 3)
    tried = []
    for _ in range(6):
        (run,) = gate.begin()
        tried += _keys([run])
        assert _fail(gate, run)
        cluster.testbed.pass_time(31)
    assert tried == [1, 2, 3, 1, 2, 3]


def test_one_run_that_keeps_failing_does_not_undo_successful_probes(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", breaker=Breaker(on=(OSError,), of=4)))
    gate.change(ReportOutcomes("smtp", "1111", "worker 1", "ConnectionError: refused"))
    gate.submit(1, 2, 3)
    cluster.testbed.pass_time(31)
    gate.end(*gate.begin())
    first, second = gate.begin()
    assert (_fail(gate, first, again=True), _fail(gate, second, again=True)) == (False, True)


def test_a_breaker_closes_after_a_quiet_time(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", breaker=Breaker(on=(OSError,), of=4, within=600)))
    gate.change(ReportOutcomes("smtp", "1111", "worker 1", "ConnectionError: refused"))
    gate.submit(1)
    assert gate.claim() == []
    cluster.testbed.pass_time(3600)  # this hour does not close the breaker, because a run waits
    (probe,) = gate.begin()
    gate.end(probe)
    assert gate.change()["smtp"]["trying"]
    cluster.testbed.pass_time(601)
    assert not gate.change()["smtp"]["trying"]
    gate.submit(*range(5))
    begun = gate.begin()
    assert len(begun) == 5
    assert not _fail(gate, begun[0])


def test_a_breaker_per_key_pauses_and_probes_only_the_failing_key(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", key="n", breaker=Breaker(on=(OSError,), of=2, per_key=True)))
    gate.submit(1, 1, 2)
    for run in gate.begin():
        assert not _fail(gate, run, str(*_keys([run])))
    assert _paused_keys(gate) == ["1"]
    cluster.testbed.pass_time(2)
    gate.submit(3)
    assert _keys(gate.begin()) == [2, 3]
    gate.submit(1, 1, 1, 1)
    cluster.testbed.pass_time(30)
    for level in (1, 2, 3):
        begun = gate.begin()
        assert _keys(begun) == [1] * level
        gate.end(*begun)


def test_a_paused_key_takes_back_only_its_own_runs(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", key="n"))
    jobs = [cluster.job(args=f'{{"n":{key}}}') for key in (1, 2)]
    cluster.submit(*jobs)
    published = gate.claim()
    gate.change(PauseLimit("smtp", 60.0, "ann@here", "429", key="1"))
    assert _keys(cluster.begin(gate.worker, *published) + gate.begin()) == [2]
    (paused,) = gate.change()["smtp"]["paused_keys"]
    assert (paused["key"], paused["held"], paused["paused_by"], paused["paused_reason"]) == ("1", 1, "ann@here", "429")
    (run,) = cluster.shown(jobs[0].id).runs
    assert run["waits"]["why"] == f"n 1: paused until {paused['paused_until']} by ann@here: 429"
    cluster.testbed.pass_time(61)
    assert (_paused_keys(gate), _keys(gate.begin())) == ([], [1])


def test_keys_are_resumed_alone_or_with_their_limit(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", key="n"))
    for key in "123":
        gate.change(PauseLimit("smtp", None, "me", key=key))
    gate.submit(1, 2, 3)
    assert (gate.claim(), list(gate.change())) == ([], ["smtp"])
    gate.change(PauseLimit("smtp", 0, "me", key="2"))
    assert _keys(gate.begin()) == [2]
    gate.change(PauseLimit("smtp", 0, "me"))
    gate.change(PauseLimit("smtp", None, "me", key="4"))
    assert (_paused_keys(gate), _keys(gate.begin())) == (["4"], [1, 3])


def test_the_former_name_of_a_limit_keeps_its_paused_keys_until_they_are_resumed(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", key="n"))
    for key in "12":
        gate.change(PauseLimit("smtp", None, "me", key=key))
    gate.announce(Limit("mail", key="n"))
    gate.change(PauseLimit("smtp", 0, "me", key="2"))
    assert _paused_keys(gate) == ["1"]
    assert list(gate.change(PauseLimit("smtp", 0, "me"))) == ["mail"]


def test_a_long_key_can_be_paused(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", key="n"))
    keys = ["é" * 100 + end for end in "ab"]
    gate.change(PauseLimit("smtp", None, "me", key=keys[0]))
    cluster.submit(*(cluster.job(args=json.dumps({"n": key})) for key in keys))
    assert [json.loads(run.args)["n"] for run in gate.begin()] == keys[1:]
    gate.change(PauseLimit("smtp", 0, "me", key=_paused_keys(gate)[0]))
    assert len(gate.begin()) == 1


def test_a_tenant_can_be_paused_in_a_queue_without_rules(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    gate.change(PauseLimit("queue:mail", None, "me", key="acme"))
    gate.submit(1, tenant="acme")
    gate.submit(2, tenant="zeta")
    assert (_keys(gate.begin()), _paused_keys(gate, "queue:mail")) == ([2], ["acme"])
    assert gate.change(PauseLimit("queue:mail", 0, "me")) == {}


def test_only_a_limit_with_keys_can_pause_one(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", running=1))
    with pytest.raises(UsageError, match="limit smtp has no keys"):
        gate.change(PauseLimit("smtp", 60.0, "me", key="1"))
    with pytest.raises(NotFound, match="smtp"):
        gate.change(PauseLimit("smpt", 60.0, "me", key="1"))


def test_a_held_run_names_all_limits_that_hold_it(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("smtp", key="n"))
    gate.change(SetLimit("queue:mail", running=1))
    gate.change(SetLimit("tenant:acme", running=9))
    gate.submit(1, tenant="acme")
    gate.begin()
    gate.change(PauseLimit("smtp", 60.0, "me", key="2"))
    cluster.submit(job := cluster.job(args='{"n":2}', tenant="acme"))
    assert gate.claim() == []
    (run,) = cluster.shown(job.id).runs
    causes = [(each["limit"], each["key"], each["paused"]) for each in run["waits"]["all"]]
    assert (run["waits"]["limit"], causes) == ("smtp", [("smtp", "2", "key"), ("queue:mail", "acme", None)])
