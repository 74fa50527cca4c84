"""Users start the next attempt of a retrying run early."""

import pytest
from rota.sched.model.attempts import Begun, End, EndKind
from rota.sched.model.limits import Limit
from rota.sched.store.conformance.limits import _ERROR, _Gate
lazy from rota.sched.store.conformance.testbed import Cluster


def _wait_an_hour(cluster: Cluster, begun: Begun, kind: EndKind = "retry") -> dict[str, str | None]:
    """Ends an attempt. Returns the request that starts the next one now."""
    end = End(begun.key, begun.fence, kind, error=_ERROR if kind == "retry" else None, seconds=3600)
    assert cluster.run(cluster.store.settle([end])) == {}
    return {run["scheduled_for"]: run["begun_at"] for run in cluster.shown(begun.key.job_id).runs}


def _retry_now(cluster: Cluster, begun: Begun, request: dict[str, str | None]) -> list[str]:
    ticks: list[str] = cluster.run(cluster.store.retry_now(begun.key.job_id, request))
    return ticks


@pytest.mark.parametrize(("kind", "attempt"), [("retry", 2), ("snooze", 1)])
def test_an_early_retry_has_one_new_message_and_spends_no_attempt(
    cluster: Cluster, kind: EndKind, attempt: int
) -> None:
    scheduler, worker, delayed, begun = cluster.started()
    request = _wait_an_hour(cluster, begun, kind)
    assert _retry_now(cluster, begun, request) == _retry_now(cluster, begun, request) == [delayed.scheduled_for]
    assert cluster.begin(worker, delayed) == []
    (new,) = cluster.claim(scheduler)
    assert _retry_now(cluster, begun, request) == []
    assert cluster.claim(scheduler) == []
    assert cluster.begin(worker, delayed) == []
    assert [run.attempt for run in cluster.begin(worker, new)] == [attempt]


def test_an_early_retry_that_comes_late_changes_no_later_attempt(cluster: Cluster) -> None:
    scheduler, worker, delayed, begun = cluster.started()
    request = _wait_an_hour(cluster, begun)
    cluster.testbed.pass_time(3601)
    (second,) = cluster.begin(worker, delayed)
    assert _retry_now(cluster, begun, request) == []
    _wait_an_hour(cluster, second)
    assert _retry_now(cluster, begun, request) == []
    assert cluster.claim(scheduler) == []


def test_an_early_retry_waits_for_its_limit(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("bank", running=1))
    gate.submit(0)
    (first,) = gate.begin()
    request = _wait_an_hour(cluster, first)
    gate.submit(1)
    (other,) = gate.begin()
    assert _retry_now(cluster, first, request)
    assert gate.begin() == []
    gate.end(other)
    assert [(run.key, run.attempt) for run in gate.begin()] == [(first.key, 2)]
