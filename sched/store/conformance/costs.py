"""Limits whose rates count a cost, here the argument `n`. A run starts first, and the next waits until the rate has covered it."""

import json

import pytest
from rota.sched.model.limits import Each, Limit, SetLimit
from rota.sched.store.common.limits.spending import spend
from rota.sched.store.conformance.limits import _Gate
lazy from rota.sched.store.conformance.testbed import Cluster

_QUOTA = Limit("model", rate="3600/h", cost="n")


def _costs_after(gate: _Gate, seconds: float) -> list[int]:
    gate.cluster.testbed.pass_time(seconds)
    return sorted(json.loads(run.args)["n"] for run in gate.begin())


def test_each_start_uses_its_cost_of_the_rate(cluster: Cluster) -> None:
    gate = _Gate(cluster, _QUOTA)
    gate.submit(600, 3600, 100, 1)
    found = [_costs_after(gate, seconds) for seconds in (0, 500, 100, 3500, 100)]
    assert found == [[600], [], [3600], [], [100]]
    assert gate.change()["model"]["rules"] == "1 n/s"


def test_runs_with_small_costs_start_in_batches(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("model", rate="3600000/h", cost="n"))
    gate.submit(0, 30, 30, 30, 3_600_000, 30)
    assert len(gate.claim()) == 5


def test_a_run_pays_its_cost_when_it_begins_and_not_when_it_is_published(cluster: Cluster) -> None:
    gate = _Gate(cluster, _QUOTA)
    gate.submit(600, 600)
    (first,) = gate.claim()
    cluster.testbed.pass_time(36_000)
    assert gate.claim() == []
    cluster.begin(gate.worker, first)
    assert [_costs_after(gate, seconds) for seconds in (500, 100)] == [[], [600]]


def test_a_new_rate_applies_to_the_cost_of_the_latest_start(cluster: Cluster) -> None:
    gate = _Gate(cluster, _QUOTA)
    gate.submit(3600, 3600, 1)
    assert _costs_after(gate, 0) == [3600]
    gate.change(SetLimit("model", rate="10/s"))
    assert [_costs_after(gate, seconds) for seconds in (260, 100)] == [[], [3600]]
    gate.change(SetLimit("model", rate="1800/h"))
    assert [_costs_after(gate, seconds) for seconds in (7100, 100)] == [[], [1]]


def test_each_key_pays_its_own_costs(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("model", key="tenant", each=Each(rate="3600/h"), cost="n"))
    gate.submit(3000, 1, tenant="ann")
    gate.submit(200, 2, tenant="bob")
    assert [_costs_after(gate, seconds) for seconds in (0, 100, 100, 2700, 100)] == [[200, 3000], [], [2], [], [1]]


@pytest.mark.parametrize("args", ['{"n":1e12}', '{"n":-5}', '{"n":"many"}', '{"n":true}', "{}"])
def test_a_cost_that_can_never_fit_counts_as_one(cluster: Cluster, args: str) -> None:
    gate = _Gate(cluster, Limit("model", rate="24/d", cost="n"))
    cluster.submit(cluster.job(args=args))
    gate.submit(7)
    assert len(gate.begin()) == 1
    assert [_costs_after(gate, seconds) for seconds in (3500, 100)] == [[], [7]]


def test_a_spend_adds_to_what_the_rate_has_yet_to_cover(cluster: Cluster) -> None:
    gate = _Gate(cluster, _QUOTA)
    gate.submit(600, 700)
    assert _costs_after(gate, 0) == [600]
    cluster.testbed.pass_time(400)
    cluster.run(spend(cluster.store, {("model", ""): 1000, ("unknown", ""): 5}))
    assert [_costs_after(gate, seconds) for seconds in (1100, 100)] == [[], [700]]


def test_a_spend_after_an_idle_time_holds_back_a_run_that_is_already_published(cluster: Cluster) -> None:
    gate = _Gate(cluster, _QUOTA)
    gate.submit(1)
    (published,) = gate.claim()
    cluster.run(spend(cluster.store, {("model", ""): 1000}))
    assert cluster.begin(gate.worker, published) == []
    assert [_costs_after(gate, seconds) for seconds in (900, 100)] == [[], [1]]


def test_a_spend_counts_for_its_key_and_for_the_whole_limit(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("model", rate="10/s", key="tenant", each=Each(rate="3600/h"), cost="n"))
    cluster.run(spend(cluster.store, {("model", "ann"): 4000, ("model", "eve"): 1000}))
    gate.submit(1, tenant="ann")
    gate.submit(2, tenant="bob")
    assert [_costs_after(gate, seconds) for seconds in (400, 100, 3400, 100)] == [[], [2], [], [1]]


def test_the_largest_spend_fits_the_slowest_rate(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("model", rate="1/d", cost="n"))
    cluster.run(spend(cluster.store, {("model", ""): 1e9}))
    gate.submit(1)
    assert _costs_after(gate, 86_400) == []
