"""`on_cancel`: when a run ends as cancelled, the store submits a job that cleans up after it."""

from typing import Any

import pytest
from rota.sched.model.attempts import Begun, End, EndKind
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Cancel
from rota.sched.model.names import HandlerRow
from rota.sched.model.on_cancel import clean_up_id
from rota.sched.model.retry_and_policy import Policy
from rota.sched.store.common.changes.cancel_many import cancel_idle
from rota.sched.store.views import Filter, Row
from rota.sched.timing.schedule import after, every
lazy from rota.sched.store.conformance.testbed import Cluster


def _declare(cluster: Cluster, name: str = "send", **handlers: str) -> int:
    """Lets a new worker declare a handler. The keywords are the keys of its option `on_dead`."""
    to = {whose: {"handler": each, "queue": "mail", "parameter": "run"} for whose, each in handlers.items()}
    rows = [HandlerRow(name, "shop", "mail", {}, {"on_dead": to} if to else {})]
    rows += [HandlerRow(each, "shop", "mail", {}, {}) for whose, each in handlers.items() if whose.startswith("own")]
    cluster.run(cluster.store.declare(worker := cluster.join("worker"), rows, ["mail"]))
    return worker


def _begun(cluster: Cluster, **fields: Any) -> Begun:
    cluster.submit(job := cluster.job(**fields))
    (dispatch,) = (each for each in cluster.claim(cluster.join()) if each.job_id == job.id)
    return cluster.begin(cluster.join("worker"), dispatch)[0]


def _end(cluster: Cluster, run: Begun, kind: EndKind, seconds: float = 0.0) -> None:
    cluster.run(cluster.store.settle([End(run.key, run.fence, kind, "why", seconds=seconds, redispatch=True)]))


def _clean_ups(cluster: Cluster, handler: str = "tidy") -> list[Row]:
    return [cluster.future(row["id"]) for row in cluster.find("job", handler=handler, limit=100)]


def _have_begun(cluster: Cluster) -> list[bool]:
    """For each clean-up, whether its run had begun."""
    return [row["args"]["run"]["began"] for row in _clean_ups(cluster)]


def test_a_cancel_stores_one_clean_up_with_the_run_and_its_arguments(cluster: Cluster) -> None:
    _declare(cluster, own_cancel="tidy")
    own = Policy(timeout=5.0, meta={"request": "7", "none": None})
    run = _begun(cluster, args='{"city":"Łódź \\"\\\\","n":12345678901234567890}', tenant="acme", policy=own)
    cluster.cancel(run.key.job_id, running=True)
    assert _clean_ups(cluster) == []
    for _ in range(2):  # the answer to the first end was lost
        _end(cluster, run, "cancelled")
    cluster.cancel(run.key.job_id)
    (job,), (ended,) = _clean_ups(cluster), cluster.shown(run.key.job_id).history
    assert (job["id"], job["queue"], job["tenant"]) == (clean_up_id(ended), "mail", "acme")
    assert job["policy"] == {"clean_up": True, "after_cancel": True, "meta": own.meta}
    assert job["args"]["run"] == {
        **run.key._asdict(),
        "handler": "send",
        "queue": "mail",
        "tenant": "acme",
        "args": {"city": 'Łódź "\\', "n": 12345678901234567890},
        "reason": "cancelled by me@here: over",
        "cancelled_at": ended["ended_at"],
        "began": True,
        "expired": False,
    }
    assert [each.job_id for each in cluster.claim(cluster.join())] == [job["id"]]


@pytest.mark.parametrize("kind", ["retry", "snooze", "release", "succeeded", "dead"])
def test_a_run_that_is_cancelled_during_an_attempt_gets_a_clean_up_unless_it_ends_otherwise(
    cluster: Cluster, kind: EndKind
) -> None:
    _declare(cluster, own_cancel="tidy")
    cluster.cancel((run := _begun(cluster)).key.job_id)
    _end(cluster, run, kind)
    assert _have_begun(cluster) == [True] * (kind not in {"succeeded", "dead"})


def test_a_cancelled_run_gets_its_clean_up_if_its_worker_is_lost(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), _declare(cluster, own_cancel="tidy")
    cluster.submit(job := cluster.job())
    cluster.begin(worker, *cluster.claim(scheduler))
    cluster.cancel(job.id, running=True)
    cluster.lose(scheduler, worker)
    assert _have_begun(cluster) == [True]


def test_a_batch_of_cancels_stores_a_clean_up_for_each_job_and_run_that_has_an_on_cancel(cluster: Cluster) -> None:
    _declare(cluster, own_cancel="tidy")
    _declare(cluster, "plain")
    _end(cluster, _begun(cluster, policy=Policy(meta={"n": 0})), "retry", 3600.0)
    cluster.submit(cluster.job(policy=Policy(meta={"n": 1})), cluster.job(handler="plain"))
    cluster.claim(cluster.join())
    cluster.submit(cluster.job(handler="plain"), *(cluster.job(policy=Policy(meta={"n": n})) for n in (2, 3)))
    targets = [(row["id"], None) for row in cluster.find("job")]
    targets += [(row["job_id"], row["scheduled_for"]) for row in cluster.find("run")]
    assert len(cluster.run(cancel_idle(cluster.store, targets, Filter(limit=None), Cancel("me@here")))) == 6
    found = {row["policy"]["meta"]["n"]: row["args"]["run"]["began"] for row in _clean_ups(cluster)}
    assert found == {0: True, 1: False, 2: False, 3: False}


def test_a_replaced_job_gets_a_clean_up(cluster: Cluster) -> None:
    _declare(cluster, own_cancel="tidy")
    run = _begun(cluster, key="k", on_conflict="replace")
    for _ in range(2):
        cluster.submit(cluster.job(key="k", on_conflict="replace"))
    assert _have_begun(cluster) == [False]
    _end(cluster, run, "retry")
    assert sorted(_have_begun(cluster)) == [False, True]


def _start(cluster: Cluster, scheduler: int, worker: int) -> list[Begun]:
    published = [*cluster.claim(scheduler), *cluster.claim(scheduler)]
    return cluster.begin(worker, *published) if published else []


@pytest.mark.parametrize("end", ["succeeded", "dead"])
@pytest.mark.parametrize("old", ["sleeping", "running", "cancelled"])
def test_a_replacement_starts_after_the_clean_up(cluster: Cluster, old: str, end: EndKind) -> None:
    scheduler, worker = cluster.join(), _declare(cluster, own_cancel="tidy")
    cluster.submit(first := cluster.job(key="k"))
    (run,) = _start(cluster, scheduler, worker)
    if old != "running":
        _end(cluster, run, "snooze", 3600.0)
    if old == "cancelled":
        cluster.cancel(first.id)
    cluster.submit(new := cluster.job(key="k", on_conflict="replace"))
    if old == "running":
        assert _start(cluster, scheduler, worker) == []
        _end(cluster, run, "retry")
    (tidy,) = _start(cluster, scheduler, worker)
    _end(cluster, tidy, "retry")
    cluster.run_housekeeping()
    (tidy,) = _start(cluster, scheduler, worker)
    waits = cluster.shown(new.id).runs[0]["waits"]
    assert (tidy.handler, waits["job"], waits["ended"]) == ("tidy", tidy.key.job_id, False)
    _end(cluster, tidy, end)
    assert [each.key.job_id for each in _start(cluster, scheduler, worker)] == [new.id]


def test_each_later_replacement_waits_for_the_clean_up_of_the_first_job(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), _declare(cluster, own_cancel="tidy")
    cluster.submit(cluster.job(key="k", when=after("1h")))
    for _ in range(3):
        cluster.submit(last := cluster.job(handler="plain", key="k", on_conflict="replace"))
        cluster.run_housekeeping()
    (tidy,) = _start(cluster, scheduler, worker)
    _end(cluster, tidy, "succeeded")
    assert (tidy.handler, [each.key.job_id for each in _start(cluster, scheduler, worker)]) == ("tidy", [last.id])


def test_the_cancel_of_a_schedule_cleans_up_its_runs_but_not_its_next_tick(cluster: Cluster) -> None:
    _declare(cluster, own_cancel="tidy")
    cluster.submit(idle := cluster.job(when=every("1h"), name="idle"))
    cluster.cancel(idle.id)
    assert _clean_ups(cluster) == []
    cluster.submit(busy := cluster.job(when=every("1h"), name="busy"))
    cluster.testbed.pass_time(3601)
    assert len(cluster.claim(cluster.join())) == 1
    cluster.cancel(busy.id)
    assert _have_begun(cluster) == [False]


@pytest.mark.parametrize("before", ["nothing", "retry", "dead"])
def test_an_expired_run_gets_a_clean_up_only_if_it_has_begun(cluster: Cluster, before: Any) -> None:
    scheduler, worker = cluster.join(), _declare(cluster, own_cancel="tidy")
    cluster.submit(job := cluster.job(policy=Policy(expires=60.0)))
    (dispatch,) = cluster.claim(scheduler)
    if before != "nothing":
        _end(cluster, cluster.begin(worker, dispatch)[0], before, 3600.0)
    if before == "dead":
        cluster.run(cluster.store.redrive(DeadFilter(handler="send"), Redrive("ann@here")))
    cluster.testbed.pass_time(61)
    for _ in range(2):  # the first sweep after a pause only renews leases
        cluster.recover(scheduler)
    assert cluster.outcomes(job.id) == ["expired"]
    assert [row["args"]["run"]["expired"] for row in _clean_ups(cluster)] == [True] * (before != "nothing")


def test_the_on_cancel_of_the_handler_comes_before_that_of_its_app(cluster: Cluster) -> None:
    _declare(cluster, own_cancel="tidy", app_cancel="note")
    _declare(cluster, "plain", app_cancel="note")
    for handler in ("send", "plain"):
        cluster.submit(job := cluster.job(handler=handler, when=after("1h")))
        cluster.cancel(job.id)
    found = [row["args"]["run"]["handler"] for name in ("tidy", "note") for row in _clean_ups(cluster, name)]
    assert found == ["send", "plain"]


def test_a_handler_that_a_deploy_has_removed_keeps_its_on_cancel(cluster: Cluster) -> None:
    cluster.run(cluster.store.leave(_declare(cluster, own_cancel="tidy")))
    cluster.testbed.pass_time(60)
    _declare(cluster, "tidy")
    cluster.submit(job := cluster.job())
    cluster.cancel(job.id)
    assert _have_begun(cluster) == [False]


def test_a_job_that_stems_from_a_cancel_gets_no_clean_up_but_its_death_is_reported(cluster: Cluster) -> None:
    _declare(cluster, own_cancel="tidy", own="alert")
    _end(cluster, _begun(cluster, policy=Policy(after_cancel=True)), "cancelled")
    _end(cluster, _begun(cluster, policy=Policy(after_cancel=True)), "dead")
    assert (len(_clean_ups(cluster)), len(_clean_ups(cluster, "alert"))) == (0, 1)


def test_the_clean_up_of_a_job_that_stems_from_a_death_stems_from_it_too(cluster: Cluster) -> None:
    _declare(cluster, own_cancel="tidy")
    _end(cluster, _begun(cluster, policy=Policy(dead="a run", dead_handler="pay", after_alert=True)), "cancelled")
    (job,) = _clean_ups(cluster)
    assert [job["policy"][name] for name in ("dead", "dead_handler", "after_alert")] == ["a run", "pay", True]
