"""Runs that a worker leaves to others, because it lacks their handler, does not know their arguments, or is lost."""

import pytest
from rota.sched.model.attempts import End, entry
from rota.sched.model.limits import SetLimit
lazy from rota.sched.store.conformance.testbed import Cluster


def test_deferred_runs_give_up_their_slots_and_messages_and_pass_their_limit_again(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.run(cluster.store.limits(SetLimit("queue:mail", running=2)))
    cluster.submit(*(cluster.job() for _ in range(4)))
    deferred = []
    for _ in range(2):
        published = cluster.claim(scheduler)
        assert len(published) == 2
        refused = cluster.begins(worker, *published, handlers=["other"]).refused
        assert [standing.dispatch for standing in refused.values()] == [None, None]
        deferred += published
    cluster.testbed.pass_time(61)
    assert cluster.begin(worker, *deferred) == []
    again = cluster.claim(scheduler)
    assert (len(again), cluster.claim(scheduler)) == (2, [])
    assert [run.attempt for run in cluster.begin(worker, *again)] == [1, 1]


def test_a_limited_run_is_dead_after_an_hour_without_its_handler(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.run(cluster.store.limits(SetLimit("queue:mail", running=1)))
    cluster.submit()
    deaths = []
    for _ in range(3):
        deaths.append(len(cluster.begins(worker, *cluster.claim(scheduler), handlers=["other"]).deaths))
        cluster.testbed.pass_time(2000)
    assert deaths == [0, 0, 1]


def test_the_next_attempt_learns_since_when_the_arguments_are_unknown(cluster: Cluster) -> None:
    scheduler, worker, _, begun = cluster.started()
    seen = [begun.unknown_at]
    for error in (entry(1, "UnknownArgument", "no such argument", unknown_at="1.5"), entry(1, "Snooze", "later")):
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "snooze", error=error, redispatch=True)]))
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        seen.append(begun.unknown_at)
    assert seen == [None, "1.5", None]


@pytest.mark.parametrize("limit_first", [True, False])
def test_the_message_of_a_lost_worker_does_not_begin_a_run_past_its_limit(
    cluster: Cluster, *, limit_first: bool
) -> None:
    limit = cluster.store.limits(SetLimit("queue:mail", running=1))
    if limit_first:
        cluster.run(limit)
    scheduler, worker, dispatch, _ = cluster.started()
    cluster.lose(scheduler, worker)
    if not limit_first:
        cluster.run(limit)
    worker = cluster.join("worker")
    assert cluster.begin(worker, dispatch) == []
    assert len(cluster.begin(worker, *cluster.claim(scheduler))) == 1
