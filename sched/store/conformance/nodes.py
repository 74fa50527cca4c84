"""Heartbeats of nodes, and the recovery of runs that dead nodes left behind.

A sweep requeues the runs of dead workers. Another scheduler publishes the runs of a scheduler that is gone
(`Swept.adopted`), unless the broker has confirmed their messages.
"""

import pytest
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import Begun, Dispatch, End, EndKind, entry
from rota.sched.model.states import DRAINING, LOSSES_LIMIT
from rota.sched.store.values import NewNode
lazy from rota.sched.store.conformance.testbed import Cluster
lazy from rota.sched.store.views import Check


def test_a_store_keeps_its_id(cluster: Cluster) -> None:
    ids = {cluster.run(cluster.store.identity()) for _ in range(2)}
    assert len(ids) == 1


def test_a_lost_worker_spends_no_attempt(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    done = cluster.lose(scheduler, worker)
    assert (done.dead_nodes, done.requeued) == ([worker], 1)
    (again,) = cluster.claim(scheduler)
    (second,) = cluster.begin(cluster.join("worker"), again)
    assert (second.attempt, second.losses) == (1, 1)
    assert second.key == begun.key


def _lost(cluster: Cluster, scheduler: int, dispatch: Dispatch) -> tuple[Begun, list[Dispatch]]:
    worker = cluster.join("worker")
    (begun,) = cluster.begin(worker, dispatch)
    cluster.lose(scheduler, worker)
    return begun, cluster.claim(scheduler)


def test_a_run_is_dead_after_losing_three_workers(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit()
    (dispatch,) = cluster.claim(scheduler)
    for _ in range(2):
        begun, (dispatch,) = _lost(cluster, scheduler, dispatch)
    begun, ready = _lost(cluster, scheduler, dispatch)
    assert begun.losses == 2
    assert ready == []
    (dead,) = cluster.shown(begun.key.job_id).dead
    assert dead["losses"] == 3
    assert dead["reason"].startswith("poison")


@pytest.mark.parametrize("earlier", [0, LOSSES_LIMIT - 1])
def test_a_worker_that_is_killed_while_it_drains_costs_its_runs_no_loss(cluster: Cluster, earlier: int) -> None:
    scheduler = cluster.join()
    cluster.submit()
    (dispatch,) = cluster.claim(scheduler)
    for _ in range(earlier):
        _, (dispatch,) = _lost(cluster, scheduler, dispatch)
    for n in range(LOSSES_LIMIT + 1):
        worker = cluster.join("worker")
        (begun,) = cluster.begin(worker, dispatch)
        assert (begun.attempt, begun.losses, begun.cut_off) == (1, earlier, bool(n or earlier))
        cluster.run(cluster.store.beat(worker, {DRAINING: ["another handler"]}))
        assert cluster.lose(scheduler, worker).requeued == 1
        (dispatch,) = cluster.claim(scheduler)
    last = cluster.shown(begun.key.job_id).runs[0]["errors"][-1]
    assert (last["type"], last["message"]) == ("WorkerStopped", f"worker {worker} was killed during its shutdown")


def test_a_kill_during_a_drain_is_a_loss_for_a_handler_that_must_not_start_twice(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    cluster.run(cluster.store.beat(worker, {DRAINING: [begun.handler]}))
    cluster.lose(scheduler, worker)
    (again,) = cluster.begin(cluster.join("worker"), *cluster.claim(scheduler))
    assert again.losses == 1


def test_a_heartbeat_does_not_revive_a_dead_node(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.lose(scheduler, worker)
    assert cluster.run(cluster.store.beat(worker, {})) is None
    time = cluster.run(cluster.store.beat(scheduler, {"running": 0}, 7))
    assert time is not None
    assert time <= cluster.run(cluster.store.status()).now


def test_the_first_sweep_after_a_pause_declares_no_node_dead(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.testbed.pass_time(60)
    cluster.testbed.silence(worker)
    assert cluster.recover(scheduler).dead_nodes == []
    assert cluster.sweep().dead_nodes == [], "all nodes have a new lease"
    assert cluster.lose(scheduler, worker).dead_nodes == [worker]


def test_an_outage_shorter_than_a_lease_uses_up_only_half_of_it(cluster: Cluster) -> None:
    def dead_after(seconds: float) -> list[int]:
        cluster.testbed.pass_time(seconds)
        return cluster.run(cluster.store.sweep(3000, (), 240)).dead_nodes

    worker = cluster.join("worker")
    cluster.testbed.silence(worker)  # for 3600 s: 800 before the outage, and 2800 during it
    assert dead_after(2800) == []
    assert dead_after(0) == [], "a second scheduler sweeps before the next heartbeat"
    cluster.testbed.silence(worker)
    assert dead_after(2800) == [worker], "slow sweeps still find a dead node"


def test_a_node_keeps_a_lease_that_is_longer_than_the_schedulers(cluster: Cluster) -> None:
    worker = cluster.run(cluster.store.join(NewNode("worker", "host", 1, "0", lease=5000)))
    cluster.testbed.silence(worker)
    assert cluster.sweep().dead_nodes == []
    assert cluster.lose(cluster.join(), worker).dead_nodes == [worker]


def test_only_unconfirmed_runs_of_a_dead_scheduler_are_adopted(cluster: Cluster) -> None:
    old, new = cluster.join(), cluster.join()
    cluster.submit(cluster.job(), cluster.job())
    first, second = cluster.claim(old)
    cluster.run(cluster.store.beat(old, {}, first.dispatch))
    assert cluster.lose(new, old).adopted == 1
    (again,) = cluster.claim(new)
    assert again.job_id == second.job_id


_AFTER = 60.0


def _missing(cluster: Cluster, *empty: str) -> int:
    return cluster.sweep(*empty, after=_AFTER).missing


def _waiting(cluster: Cluster) -> tuple[int, RunKey]:
    """The scheduler and key of a run whose message is confirmed and that has not begun."""
    scheduler = cluster.join()
    cluster.submit()
    (dispatch,) = cluster.claim(scheduler)
    cluster.run(cluster.store.beat(scheduler, {}, dispatch.dispatch))
    return scheduler, RunKey(dispatch.job_id, dispatch.scheduled_for)


def test_an_empty_queue_reveals_a_lost_message(cluster: Cluster) -> None:
    scheduler, key = _waiting(cluster)
    assert _missing(cluster, "mail") == 0
    cluster.testbed.pass_time(_AFTER + 1)
    assert _missing(cluster, "other") == 0
    cluster.testbed.pass_time(_AFTER / 4)
    assert _missing(cluster, "mail") == 1
    (again,) = cluster.claim(scheduler)
    assert again.job_id == key.job_id


def test_runs_that_a_live_scheduler_may_still_publish_are_not_missing(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit()
    cluster.claim(scheduler)
    cluster.testbed.pass_time(10 * _AFTER)
    assert _missing(cluster, "mail") == 0
    assert cluster.claim(scheduler) == []


def test_a_much_later_begin_reveals_a_lost_message(cluster: Cluster) -> None:
    scheduler, key = _waiting(cluster)
    cluster.testbed.pass_time(_AFTER + 1)
    cluster.submit()
    (later,) = cluster.claim(scheduler)
    assert _missing(cluster) == 0
    cluster.begin(cluster.join("worker"), later)
    cluster.testbed.pass_time(_AFTER / 4)
    assert _missing(cluster) == 1
    (again,) = cluster.claim(scheduler)
    assert again.job_id == key.job_id


def test_the_wait_for_a_lost_message_doubles_each_time(cluster: Cluster) -> None:
    scheduler, _ = _waiting(cluster)
    for doubled in (1, 2, 4):
        cluster.testbed.pass_time(doubled * _AFTER - 5)
        assert _missing(cluster, "mail") == 0
        cluster.testbed.pass_time(_AFTER / 4)
        assert _missing(cluster, "mail") == 1
        (again,) = cluster.claim(scheduler)
        cluster.run(cluster.store.beat(scheduler, {}, again.dispatch))


_RETURNS = pytest.mark.parametrize(("kind", "seconds"), [("retry", 300), ("snooze", 300), ("release", 0)])


def _returned(cluster: Cluster, kind: EndKind, seconds: float) -> tuple[int, int, Dispatch]:
    """Starts a run that goes back to its queue after a long attempt. A job that is published meanwhile is running."""
    scheduler, worker, dispatch, begun = cluster.started()
    cluster.testbed.pass_time(3 * _AFTER)
    cluster.submit()
    (ahead,) = cluster.claim(scheduler)
    cluster.run(cluster.store.beat(scheduler, {}, ahead.dispatch))
    cluster.begin(worker, ahead)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, kind, error=entry(1, "Why", ""), seconds=seconds)]))
    return scheduler, worker, dispatch


@_RETURNS
def test_a_run_that_has_returned_behind_a_backlog_keeps_its_message(
    cluster: Cluster, kind: EndKind, seconds: float
) -> None:
    _, worker, dispatch = _returned(cluster, kind, seconds)
    cluster.testbed.pass_time(100 * _AFTER)
    assert _missing(cluster) == 0
    assert len(cluster.begin(worker, dispatch)) == 1


@_RETURNS
@pytest.mark.parametrize("empty", [("mail",), ()])
def test_the_lost_message_of_a_run_that_has_returned_is_replaced(
    cluster: Cluster, kind: EndKind, seconds: float, empty: tuple[str, ...]
) -> None:
    scheduler, worker, dispatch = _returned(cluster, kind, seconds)
    cluster.testbed.pass_time(seconds + _AFTER - 5)
    assert _missing(cluster, *empty) == 0
    cluster.testbed.pass_time(_AFTER / 4)
    if not empty:
        cluster.submit()
        cluster.begin(worker, *cluster.claim(scheduler))
    assert _missing(cluster, *empty) == 1
    (again,) = cluster.begin(worker, *cluster.claim(scheduler))
    assert (again.key.job_id, again.attempt) == (dispatch.job_id, 2 if kind == "retry" else 1)


def test_unconfirmed_runs_of_a_scheduler_that_left_are_adopted(cluster: Cluster) -> None:
    """No node has died here, so adoption cannot depend on a death."""
    old, new = cluster.join(), cluster.join()
    cluster.submit()
    cluster.claim(old)
    cluster.run(cluster.store.leave(old))
    assert cluster.recover(new).adopted == 1
    assert len(cluster.claim(new)) == 1


def test_a_redispatched_run_is_adopted_from_its_latest_scheduler(cluster: Cluster) -> None:
    first, worker, _, _ = cluster.started()
    second = cluster.join()
    cluster.lose(first, worker)
    (again,) = cluster.claim(second)
    assert cluster.lose(first, second).adopted == 1
    (third,) = cluster.claim(first)
    assert third.dispatch > again.dispatch


def test_runs_of_a_worker_that_left_are_recovered(cluster: Cluster) -> None:
    scheduler, worker, _, _ = cluster.started()
    cluster.run(cluster.store.leave(worker))
    assert cluster.recover(scheduler).requeued == 1


def test_a_dead_lettered_run_is_dispatched_again_once(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit()
    (dispatch,) = cluster.claim(scheduler)
    key = RunKey(dispatch.job_id, dispatch.scheduled_for)
    assert cluster.run(cluster.store.redispatch([(key, dispatch.dispatch)])) == 1
    (again,) = cluster.claim(scheduler)
    assert cluster.run(cluster.store.redispatch([(key, dispatch.dispatch)])) == 0
    assert cluster.begin(worker, dispatch) == []
    assert len(cluster.begin(worker, again)) == 1


def test_a_dead_lettered_retry_keeps_its_time(cluster: Cluster) -> None:
    scheduler, worker, dispatch, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=60)]))
    assert cluster.run(cluster.store.redispatch([(begun.key, dispatch.dispatch)])) == 1
    assert cluster.claim(scheduler) == []
    cluster.testbed.pass_time(61)
    (again,) = cluster.claim(scheduler)
    assert cluster.standing(begun.key).state == "waiting"
    assert len(cluster.begin(worker, again)) == 1


def test_a_dead_letter_of_a_running_run_is_ignored(cluster: Cluster) -> None:
    scheduler, worker, dispatch, begun = cluster.started()
    assert cluster.run(cluster.store.redispatch([(begun.key, dispatch.dispatch)])) == 0
    cluster.lose(scheduler, worker)
    assert len(cluster.claim(scheduler)) == 1


def test_runs_begun_without_a_response_are_handed_back(cluster: Cluster) -> None:
    scheduler, worker, dispatch, begun = cluster.started()
    cluster.run(cluster.store.compare(worker, [(begun.key, begun.fence)]))
    cluster.run(cluster.store.compare(cluster.join("worker"), [], [begun.key]))
    assert cluster.standing(begun.key).owner == worker
    cluster.run(cluster.store.compare(worker, [], [begun.key]))
    (again,) = cluster.claim(scheduler)
    (second,) = cluster.begin(worker, again)
    assert second.attempt == 1
    assert dispatch.dispatch != again.dispatch


def test_repeated_dispatch_numbers_are_detected_and_repaired(cluster: Cluster) -> None:
    def numbers(seen: int = 0, *, renumber: bool = False) -> Check:
        checks = cluster.run(cluster.store.checkup(seen, renumber=renumber))
        return next(check for check in checks if check.name == "numbers")

    scheduler = cluster.join()
    cluster.submit(cluster.job(), cluster.job())
    first, second = cluster.claim(scheduler)
    assert numbers().state == "ok"
    cluster.run(cluster.store.beat(scheduler, {"highest": second.dispatch + 1000}))
    assert numbers().state == "failed"
    assert numbers(second.dispatch + 5000, renumber=True).state == numbers(second.dispatch + 5000).state == "ok"
    cluster.submit()
    (third,) = cluster.claim(scheduler)
    assert third.dispatch > second.dispatch + 5000
    assert first.dispatch < second.dispatch
