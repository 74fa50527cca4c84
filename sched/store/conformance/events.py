"""Events and notices that wait to be published."""

import pytest
from rota.sched.base.ids import new_job_id
from rota.sched.model.access import Right
from rota.sched.model.attempts import Begun, End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.store.values import Recipient
lazy from rota.sched.store.conformance.testbed import Cluster


def _die(cluster: Cluster, begun: Begun) -> None:
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", "broken pipe" * 1000)]))


def test_each_death_is_an_event_until_it_is_published(cluster: Cluster) -> None:
    scheduler, worker, dispatch, begun = cluster.started()
    _die(cluster, begun)
    _die(cluster, begun)  # refused: the run has ended
    (event,) = cluster.run(cluster.store.next_events(scheduler))
    assert (event.type, event.job_id, event.scheduled_for) == ("run.dead", dispatch.job_id, dispatch.scheduled_for)
    assert (event.queue, event.handler, event.attempts, event.reason) == (
        "mail",
        "send",
        1,
        ("broken pipe" * 1000)[:2000],
    )
    assert cluster.run(cluster.store.next_events(scheduler)) == [event]  # its publisher may have died

    cluster.run(cluster.store.redrive(DeadFilter(keys=[begun.key]), Redrive("ann@here")))
    (again,) = cluster.claim(scheduler)
    _die(cluster, cluster.begin(worker, again)[0])
    view = cluster.run(cluster.store.events())
    assert (view.types["run.dead"], view.waiting) == ("always", 2)
    assert view.oldest_s is not None
    (later,) = cluster.run(cluster.store.next_events(scheduler, [event.number]))
    assert later.number > event.number
    assert cluster.run(cluster.store.next_events(scheduler, [later.number])) == []


def test_one_scheduler_publishes_all_events(cluster: Cluster) -> None:
    first, worker, _, begun = cluster.started()
    second = cluster.join()
    _die(cluster, begun)
    assert cluster.run(cluster.store.next_events(second)) == cluster.run(cluster.store.next_events(worker)) == []
    assert len(cluster.run(cluster.store.next_events(first))) == 1
    cluster.run(cluster.store.leave(first))
    assert len(cluster.run(cluster.store.next_events(second))) == 1


def test_a_scheduler_without_a_broker_leaves_events_to_the_others(cluster: Cluster) -> None:
    first, _, _, begun = cluster.started()
    second = cluster.join()
    _die(cluster, begun)
    cluster.run(cluster.store.beat(first, {"degraded": ["broker"]}))
    assert cluster.run(cluster.store.next_events(first)) == []
    assert len(cluster.run(cluster.store.next_events(second))) == 1


@pytest.mark.parametrize("end", ["succeeded", "dead", "discarded", "cancelled", "unclaimed", "replaced"])
def test_each_end_of_a_job_makes_its_recipients_due(cluster: Cluster, end: str) -> None:
    scheduler, worker, store = cluster.join(), cluster.join("worker"), cluster.store
    cluster.submit()  # an AMQP user cannot create the queue
    cluster.run(store.access([Right("shop", "submit")]))
    job = cluster.job(submitter="shop", key="k", scope="shop/")
    cluster.submit(job)
    waiting = Recipient(new_job_id(), job.id, "shop.results", "c", "k", pause_s=3600.0)
    cluster.run(store.keep_recipients([waiting]))
    if end not in {"unclaimed", "replaced"}:
        (dispatch,) = (each for each in cluster.claim(scheduler) if each.job_id == job.id)
    if end in {"succeeded", "dead", "discarded"}:
        (begun,) = cluster.begin(worker, dispatch)
    if end == "discarded":
        _die(cluster, begun)
        assert cluster.run(store.due_recipients(scheduler, 10))
        cluster.run(store.keep_recipients([waiting]))
    assert cluster.run(store.due_recipients(scheduler, 10)) == []

    if end == "succeeded":
        cluster.run(store.settle([End(begun.key, begun.fence, "succeeded")]))
    elif end == "dead":
        _die(cluster, begun)
    elif end == "discarded":
        cluster.run(store.discard(DeadFilter(keys=[begun.key]), "over"))
    elif end == "replaced":
        cluster.submit(cluster.job(submitter="shop", key="k", scope="shop/", on_conflict="replace", request="other"))
    else:
        cluster.cancel(job.id)
    assert cluster.run(store.due_recipients(cluster.join(), 10)) == []
    for _ in range(2):  # its publisher may have died
        assert cluster.run(store.due_recipients(scheduler, 10)) == [waiting._replace(pause_s=0.0)]
    cluster.run(store.keep_recipients([], [waiting.id]))
    assert cluster.run(store.due_recipients(scheduler, 10)) == []
