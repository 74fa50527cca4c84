"""Urgent jobs, whose priority is above 0, pass the backlog of their queue and of their limits, and starve nobody."""

import json
from collections import Counter
from typing import Any

from rota.sched.model.edits import Pause
from rota.sched.model.limits import Limit, PauseLimit, SetLimit
from rota.sched.model.retry_and_policy import policy
from rota.sched.model.urgent import MOST_WAITING
from rota.sched.store.common.limits.next_starts import WINDOW
from rota.sched.store.common.submit import submit_jobs
from rota.sched.store.conformance.limits import _Gate
from rota.sched.timing.schedule import every
lazy from rota.sched.model.attempts import Dispatch
lazy from rota.sched.store.conformance.testbed import Cluster


def _add(cluster: Cluster, priority: int, number: int = 1, **fields: Any) -> list[str]:
    """Submits jobs whose argument `n` is their priority, unless `fields` says otherwise. Returns their ids."""
    fields = {"args": f'{{"n":{priority}}}', "policy": policy(priority=priority or None), **fields}
    cluster.run(submit_jobs(cluster.store, jobs := [cluster.job(**fields) for _ in range(number)]))
    return [job.id for job in jobs]


def _ids(runs: list[Dispatch]) -> list[str]:
    return [run.job_id for run in runs]


def _one_by_one(gate: _Gate, number: int) -> list[int]:
    """Starts and ends runs under a limit of one. Returns their arguments `n`."""
    found = []
    for _ in range(number):
        (run,) = gate.begin()
        found.append(json.loads(run.args)["n"])
        gate.end(run)
    return found


def _take_the_slot(gate: _Gate) -> Any:
    gate.submit(0)
    return gate.begin()[0]


def test_urgent_jobs_ticks_and_retries_pass_the_cap_of_their_queue(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    _add(cluster, 0, 3)
    _add(cluster, 0, when=every(60))
    urgent = {*_add(cluster, 5), *_add(cluster, 1, when=every(60))}
    (paused,) = _add(cluster, 9)
    cluster.change(paused, Pause("me"))
    cluster.testbed.pass_time(61)
    claimed = cluster.claim(gate.scheduler, closed=["mail"])
    assert {*_ids(claimed)} == urgent
    gate.end(*cluster.begin(gate.worker, *claimed), kind="retry", seconds=5, redispatch=True)
    assert cluster.claim(gate.scheduler, closed=["mail"]) == []
    cluster.testbed.pass_time(6)
    assert {*_ids(cluster.claim(gate.scheduler, closed=["mail"]))} == urgent


def test_an_urgent_job_passes_no_paused_queue_and_no_job_of_its_order_key(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("imports", running=5))
    first, second = _add(cluster, 0, order_key="a") + _add(cluster, 9, order_key="a")
    assert cluster.claim(gate.scheduler, closed=["mail"]) == []
    (run,) = gate.begin()
    gate.end(run)
    assert (run.key.job_id, _ids(cluster.claim(gate.scheduler, closed=["mail"]))) == (first, [second])
    _add(cluster, 9)
    gate.change(PauseLimit("queue:mail", None, "me"))
    assert cluster.claim(gate.scheduler, closed=["mail"]) == []


def test_a_flood_of_urgent_jobs_fills_only_its_own_lane(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    _add(cluster, 5, MOST_WAITING + 50)
    flood = cluster.claim(gate.scheduler, 5000, closed=["mail"])
    assert len(flood) == MOST_WAITING
    others = {*_add(cluster, 0), *_add(cluster, 1), *_add(cluster, 9)}
    assert {*_ids(cluster.claim(gate.scheduler))} == others
    cluster.begin(gate.worker, *flood[:10])
    assert len(cluster.claim(gate.scheduler)) == 10


def test_workers_find_the_most_urgent_runs_and_these_make_no_message_seem_lost(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    _add(cluster, 0)
    (plain,) = gate.claim()
    cluster.run(cluster.store.beat(gate.scheduler, {}, plain.dispatch))
    cluster.testbed.pass_time(1000)
    five, nine = _add(cluster, 5) + _add(cluster, 9)
    gate.claim()

    def urgent(above: int) -> list[Dispatch]:
        return cluster.run(cluster.store.earlier_runs("mail", None, ["send"], 10, above=above))

    assert (_ids(urgent(0)), _ids(urgent(5))) == ([nine, five], [nine])
    cluster.begin(gate.worker, *urgent(0))
    assert urgent(0) == []
    assert cluster.sweep(after=60).missing == 0


def test_under_a_limit_the_most_urgent_runs_get_every_second_start(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("imports", running=1))
    running = _take_the_slot(gate)
    for priority, number in ((0, 4), (5, 3), (9, 3)):
        _add(cluster, priority, number)
    assert gate.claim() == []
    gate.end(running)
    assert _one_by_one(gate, 10) == [9, 0, 9, 5, 9, 0, 5, 0, 5, 0]


def test_an_urgent_run_passes_other_keys_at_every_second_start(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("imports", running=1, key="n"))
    running = _take_the_slot(gate)
    gate.submit(1, 2, 3, 4)
    _add(cluster, 9, 3)
    assert gate.claim() == []
    gate.end(running)
    assert _one_by_one(gate, 6) == [9, 1, 9, 2, 9, 3]


def test_an_urgent_run_waits_for_no_window_of_very_many_keys(cluster: Cluster) -> None:
    gate = _Gate(cluster, Limit("imports", running=4, key="n"))
    gate.submit(0, 0, 0, 0)
    running = gate.begin()
    cluster.submit(*(cluster.job(args=f'{{"n":{key}}}') for key in range(100, 110 + 2 * WINDOW)))
    _add(cluster, 9, 10)
    assert gate.claim() == []
    gate.end(*running)
    assert Counter(json.loads(run.args)["n"] for run in gate.begin())[9] == 2


def test_an_urgent_run_keeps_the_numbers_of_its_tenant(cluster: Cluster) -> None:
    gate = _Gate(cluster)
    gate.change(SetLimit("tenant:acme", running=2))
    _add(cluster, 0, 3, tenant="acme")
    urgent = _add(cluster, 5, 3, tenant="acme")
    claimed = _ids(cluster.claim(gate.scheduler, closed=["mail"]))
    assert (len(claimed), {*claimed} < {*urgent}, gate.claim()) == (2, True, [])
