"""`on_dead`: when a run fails for good, the store submits a job that reports this death to a handler."""

import json
from typing import Any

import pytest
from rota.sched.model.attempts import KEPT, Begun, End, EndKind, entry
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.names import HandlerRow
from rota.sched.model.retry_and_policy import Policy
from rota.sched.model.states import LOSSES_LIMIT
lazy from rota.sched.store.conformance.testbed import Cluster
lazy from rota.sched.store.views import Row


def _declare(cluster: Cluster, *, name: str = "send", app: str = "shop", queue: str = "mail", **on_dead: str) -> int:
    """Lets a new worker declare a handler. The keywords `own` and `whole` name the `on_dead` of the handler and of its app."""
    to = {
        "app" if whose == "whole" else whose: {"handler": handler, "queue": queue, "parameter": "dead"}
        for whose, handler in on_dead.items()
    }
    worker, row = cluster.join("worker"), HandlerRow(name, app, queue, {}, {"on_dead": to} if to else {})
    own = [HandlerRow(each, app, queue, {}, {}) for each in {on_dead.get("own", name)} - {name}]
    cluster.run(cluster.store.declare(worker, [row, *own], [queue]))
    return worker


def _kill(cluster: Cluster, begun: Begun, error: str | None = None) -> None:
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", "it failed", error=error)]))


def _reports(cluster: Cluster) -> list[Row]:
    return [cluster.future(row["id"]) for row in cluster.find("job", limit=100)]


def _death(cluster: Cluster, **fields: Any) -> list[str]:
    """Lets a new job die, and returns the handlers of the jobs that this has caused."""
    job = cluster.job(**fields)
    cluster.submit(job)
    (dispatch,) = (each for each in cluster.claim(cluster.join()) if each.job_id == job.id)
    _kill(cluster, cluster.begin(cluster.join("worker"), dispatch)[0])
    return sorted(row["handler"] for row in _reports(cluster))


def test_each_death_stores_one_job_with_the_run_its_arguments_and_its_error(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), _declare(cluster, own="alert")
    own = Policy(timeout=5.0, meta={"request": "7", "none": None})
    cluster.submit(cluster.job(args='{"city":"Łódź \\"\\\\","n":12345678901234567890}', tenant="acme", policy=own))
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    for _ in range(2):  # the answer to the first end was lost
        _kill(cluster, begun, '{"attempt": 1, "type": "KeyError", "message": "x", "traceback": "line 1"}')
    (report,), (dead,) = _reports(cluster), cluster.shown(begun.key.job_id).dead
    assert (report["handler"], report["queue"], report["tenant"]) == ("alert", "mail", "acme")
    assert report["policy"] == {"dead": str(begun.key), "dead_handler": "send", "meta": own.meta}
    assert report["args"]["dead"] == {
        **begun.key._asdict(),
        "handler": "send",
        "queue": "mail",
        "tenant": "acme",
        "args": {"city": 'Łódź "\\', "n": 12345678901234567890},
        "reason": "it failed",
        "died_at": dead["died_at"],
        "attempts": 1,
        "redrives": 0,
        "error_type": "KeyError",
        "error_message": "x",
        "traceback": "line 1",
    }

    cluster.run(cluster.store.redrive(DeadFilter(keys=[begun.key]), Redrive("ann@here", still_wanted=True)))
    (again,) = (each for each in cluster.claim(scheduler) if each.handler == "send")
    _kill(cluster, cluster.begin(worker, again)[0])
    assert [row["args"]["dead"]["redrives"] for row in _reports(cluster)] == [1]


def test_three_errors_keep_their_logs_and_the_job_gets_the_last(cluster: Cluster) -> None:
    """Only the first error and the last two keep their logs. The filter `error` does not search logs."""
    scheduler, worker = cluster.join(), _declare(cluster, own="alert")
    cluster.submit(job := cluster.job())
    for n in range(KEPT + 2):
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        error = {"attempt": n, "type": "KeyError", "message": "x", "log": [{"message": f"line {n}"}]}
        end = End(
            begun.key, begun.fence, "dead" if n > KEPT else "retry", "x", error=json.dumps(error), redispatch=True
        )
        cluster.run(cluster.store.settle([end]))
    (report,), (dead,) = _reports(cluster), cluster.shown(job.id).dead
    assert len(dead["errors"]) == KEPT
    assert [each["attempt"] for each in dead["errors"] if "log" in each] == [0, KEPT, KEPT + 1]
    assert report["args"]["dead"]["log"] == error["log"]
    cluster.run(cluster.store.discard(DeadFilter(keys=[begun.key]), "ann@here"))
    assert [len(cluster.find("history", error=text)) for text in ("KeyError", "line 0")] == [1, 0]


def test_interruptions_take_neither_the_place_nor_the_log_of_a_failure(cluster: Cluster) -> None:
    scheduler, worker = cluster.join(), _declare(cluster, own="alert")
    cluster.submit(job := cluster.job())
    for n in range(2 * KEPT):
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        error = json.dumps({"attempt": n, "type": "KeyError", "message": "x", "log": [{"message": f"line {n}"}]})
        end = End(
            begun.key, begun.fence, "retry", "x", error=error if n % 2 else entry(n, "Snooze", "x"), redispatch=True
        )
        cluster.run(cluster.store.settle([end]))
    (run,) = cluster.shown(job.id).runs
    assert len(run["errors"]) == KEPT
    assert [each["attempt"] for each in run["errors"] if "log" in each] == [1, 2 * KEPT - 3, 2 * KEPT - 1]


def test_poison_stores_the_job_too(cluster: Cluster) -> None:
    _declare(cluster, own="alert")
    scheduler = cluster.join()
    cluster.submit()
    for _ in range(LOSSES_LIMIT):
        assert _reports(cluster) == [] or _reports(cluster)[0]["handler"] == "send"
        worker = cluster.join("worker")
        cluster.begin(worker, *cluster.claim(scheduler))
        cluster.lose(scheduler, worker)
    (dead,) = (row["args"]["dead"] for row in _reports(cluster))
    assert (dead["reason"][:7], dead["error_type"]) == ("poison:", "WorkerLost")


def test_an_unknown_handler_is_reported_to_the_app_that_serves_its_queue(cluster: Cluster) -> None:
    worker = _declare(cluster, own="refund", whole="alert")
    _declare(cluster, name="other", app="crm", queue="crm", whole="page")
    cluster.submit(cluster.job(handler="gone"))
    (dispatch,) = cluster.claim(cluster.join())
    cluster.begins(worker, dispatch, handlers=["send"])
    cluster.testbed.pass_time(3700)
    assert len(cluster.begins(worker, dispatch, handlers=["send"]).deaths) == 1
    (report,) = _reports(cluster)
    assert (report["handler"], report["args"]["dead"]["handler"]) == ("alert", "gone")
    assert report["args"]["dead"]["error_type"] is None


def test_the_handler_and_its_app_both_hear_of_a_death_and_namesakes_do_not_count(cluster: Cluster) -> None:
    _declare(cluster, own="refund", whole="alert")
    _declare(cluster, name="plain", whole="alert")
    _declare(cluster, app="crm", queue="crm", own="page")
    assert _death(cluster) == ["alert", "refund"]
    assert _death(cluster, handler="plain") == ["alert"]
    assert _death(cluster, queue="crm") == ["page"]


def test_the_app_hears_of_a_death_if_a_deploy_has_removed_the_on_dead_of_the_handler(cluster: Cluster) -> None:
    cluster.run(cluster.store.leave(_declare(cluster, own="refund", whole="alert")))
    cluster.testbed.pass_time(60)
    _declare(cluster, name="other", whole="alert")
    assert _death(cluster) == ["alert"]


def test_a_version_that_was_rolled_back_does_not_decide_who_hears_of_a_death(cluster: Cluster) -> None:
    _declare(cluster, own="refund")
    cluster.testbed.pass_time(11)
    new = _declare(cluster, name="other", whole="alert")
    assert _death(cluster) == ["alert", "refund"]
    cluster.run(cluster.store.leave(new))
    assert _death(cluster) == ["refund"]
    assert _death(cluster, handler="other") == []


def test_only_the_app_hears_of_a_job_that_stems_from_a_death(cluster: Cluster) -> None:
    _declare(cluster, own="refund", whole="alert")
    assert _death(cluster, policy=Policy(dead="a run")) == ["alert"]
    assert [row["policy"]["after_alert"] for row in _reports(cluster)] == [True]


def test_the_app_hears_neither_of_its_own_job_nor_of_what_that_has_submitted(cluster: Cluster) -> None:
    _declare(cluster, own="refund", whole="alert")
    assert _death(cluster, handler="alert") == []
    assert _death(cluster, policy=Policy(dead="a run", after_alert=True)) == []


def test_a_handler_that_is_the_on_dead_of_both_gets_one_job(cluster: Cluster) -> None:
    _declare(cluster, own="alert", whole="alert")
    assert _death(cluster) == ["alert"]


@pytest.mark.parametrize("kind", ["dead", "cancelled", "succeeded"])
def test_a_job_that_stems_from_a_death_causes_another_only_after_a_success(cluster: Cluster, kind: EndKind) -> None:
    scheduler, worker = cluster.join(), _declare(cluster, own="alert")
    cluster.submit(cluster.job(policy=Policy(dead="a run")))
    (before,) = cluster.begin(worker, *cluster.claim(scheduler))
    cluster.run(cluster.store.settle([End(before.key, before.fence, kind)]))
    cluster.run(cluster.store.leave(scheduler))
    assert _death(cluster, policy=Policy(dead=str(before.key))) == ["alert"] * (kind == "succeeded")


def test_on_dead_counts_while_a_live_worker_declares_it(cluster: Cluster) -> None:
    old = _declare(cluster)
    assert _death(cluster) == []
    new = _declare(cluster, own="alert")
    cluster.run(cluster.store.leave(old))
    _declare(cluster)  # an old worker restarts last
    assert _death(cluster) == ["alert"]
    cluster.run(cluster.store.leave(new))  # the deploy is rolled back
    assert _death(cluster) == []
