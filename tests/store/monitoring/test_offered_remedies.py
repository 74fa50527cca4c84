"""The status, `explain` and the console name only problems that exist, and offer only redrives that work."""

import pytest
from rota import Refused, after, every
from rota.sched.model.job import Call

from tests.store.limits.test_rules_on_every_start import SEND, way
from tests.store.monitoring.test_filters_in_interfaces import buttons, pages
from tests.store.stores import POSTGRES, on, on_every_store

__all__ = ["way"]

MISSPELLED = Call("send", {}, "mial")


def report(way, ready=0, **worker):
    """The scheduler has seen no consumer of the queue."""
    queues = {"mial": {"ready": ready, "consumers": 0, "capped": False}}
    way.cluster.run(way.cluster.store.beat(way.scheduler, {"queues": queues}))
    way.cluster.run(way.cluster.store.beat(way.worker, {"running": 0, **worker}))


@on_every_store
@pytest.mark.parametrize("how", ["cancel", "move", "expire"])
def test_a_message_without_a_run_does_not_degrade_the_status(way, how):
    job = way.client.submit(
        MISSPELLED, every("1d") if how == "move" else after(0), expires="30s" if how == "expire" else None
    )
    if how == "move":
        way.client.trigger(job)
    way.cluster.claim(way.scheduler)
    report(way, ready=1)
    assert way.client.status().degraded == ["no_consumers"]
    assert way.client.status().problem("no_consumers")[0].endswith("but no worker (queue mial)")
    if how == "cancel":
        way.client.cancel(job)
    elif how == "move":
        way.client.update(job, queue="mail")
        assert way.client.status().degraded == ["no_consumers"]  # the published run stays in its queue
        way.client.cancel(f"{job.id}@{way.client.get(job).runs[0]['scheduled_for']}")
    else:
        way.cluster.testbed.pass_time(60)
        report(way, ready=1)
        assert way.cluster.sweep(after=0.0).expired == 1
    status = way.client.status()
    assert (status.degraded, {each["name"]: each["ready"] for each in status.queues}["mial"]) == ([], 0)


@on_every_store
def test_a_new_worker_counts_before_a_scheduler_has_seen_it(way):
    def first():
        return way.client.explain(job)[0].code

    job = way.client.submit(MISSPELLED)
    way.cluster.claim(way.scheduler)
    report(way, ready=1, serves=["mail"])
    assert first() == "no_worker"
    way.worker = way.cluster.join("worker")
    assert first() == "waits_for_worker"  # it has sent no heartbeat yet
    report(way, ready=1, serves=["mial"])
    assert (first(), way.client.status().degraded) == ("waits_for_worker", [])
    report(way, ready=1, serves=["mial"], degraded=["broker_limit"])
    assert [each.code for each in way.client.explain(job)] == ["broker_limit", "no_worker"]


def failed_after_commit(way):
    job = way.client.submit(SEND)
    (run,) = way.begin()
    way.end(run, "dead", error='{"type": "OSError", "after_commit": true}')  # as a worker of 0.6 stores it
    return job.id


def replaced(way):
    job = way.die(key="k", on_conflict="replace")
    way.client.submit(SEND, key="k", on_conflict="replace")
    return job.id


def key_taken(way):
    job = way.die(key="k", on_conflict="keep")
    way.client.submit(SEND, key="k", on_conflict="keep")
    return job.id


def key_free_again(way):
    job = key_taken(way)
    way.end(*way.begin(), "succeeded")
    return job


def plain(way):
    return way.die().id


@on(POSTGRES, "sqlite")
@pytest.mark.parametrize(
    "dead", [failed_after_commit, replaced, key_taken, key_free_again, plain], ids=lambda each: each.__name__
)
def test_a_redrive_is_offered_only_if_it_works(user_store, way, dead):
    job = dead(way)
    works = dead in {plain, key_free_again}
    assert bool(way.client.redrive(job, dry_run=True).runs) == works
    assert way.client.explain(job)[0].remedy.split()[1] == ("redrive" if works else "discard")
    with pytest.raises(Refused, match="rota redrive" if works else "rota explain"):
        way.client.retry(job)
    own, causes, rows = pages(user_store.url, f"/job?id={job}", "/dead", "/do?do=redrive&rows=dead&all=yes")
    assert [bool(buttons(page, "redrive")) for page in (own, causes)] == [works] * 2
    assert ("none of these runs can be redriven" not in rows) == works


@on(POSTGRES, "sqlite")
def test_a_batch_offers_no_redrive_of_members_that_have_taken_effect(user_store, way):
    waiter = way.client.submit(SEND, needs=[failed_after_commit(way), failed_after_commit(way)]).id
    (reason,) = way.client.explain(waiter)
    assert (reason.code, reason.remedy.split()[1]) == ("dead_member", "discard")
    page, asked = pages(user_store.url, f"/job?id={waiter}", f"/do?do=redrive-members&members-of={waiter}")
    assert (buttons(page, "redrive-members"), "none of these runs can be redriven" in asked) == ([], True)
