"""`on_dead`: when a run fails for good, the store submits a job that reports this death to a handler."""

import json
from typing import Any

import pytest
from rota.sched.model.attempts import KEPT, Begun, End, EndKind, entry
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.names import HandlerRow
from rota.sched.model.policy import Policy
from rota.sched.model.states import LOSSES_LIMIT
lazy from rota.sched.store.conformance.testbed import House
lazy from rota.sched.store.views import Row


def _declare(house: House, *, name: str = "send", app: str = "shop", queue: str = "mail", **on_dead: str) -> int:
    """Lets a new worker declare a handler. The keywords `own` and `whole` name the `on_dead` of the handler and of its app."""
    to = {
        "app" if whose == "whole" else whose: {"handler": handler, "queue": queue, "parameter": "dead"}
        for whose, handler in on_dead.items()
    }
    worker, row = house.join("worker"), HandlerRow(name, app, queue, {}, {"on_dead": to} if to else {})
    own = [HandlerRow(each, app, queue, {}, {}) for each in {on_dead.get("own", name)} - {name}]
    house.run(house.store.declare(worker, [row, *own], [queue]))
    return worker


def _kill(house: House, begun: Begun, error: str | None = None) -> None:
    house.run(house.store.settle([End(begun.key, begun.fence, "dead", "it failed", error=error)]))


def _reports(house: House) -> list[Row]:
    return [house.future(row["id"]) for row in house.find("job", limit=100)]


def _death(house: House, **fields: Any) -> list[str]:
    """Lets a new job die, and returns the handlers of the jobs that this has caused."""
    job = house.job(**fields)
    house.submit(job)
    (dispatch,) = (each for each in house.claim(house.join()) if each.job_id == job.id)
    _kill(house, house.begin(house.join("worker"), dispatch)[0])
    return sorted(row["handler"] for row in _reports(house))


def test_each_death_stores_one_job_with_the_run_its_arguments_and_its_error(house: House) -> None:
    scheduler, worker = house.join(), _declare(house, own="alert")
    own = Policy(timeout=5.0, meta={"request": "7", "none": None})
    house.submit(house.job(args='{"city":"Łódź \\"\\\\","n":12345678901234567890}', tenant="acme", policy=own))
    (begun,) = house.begin(worker, *house.claim(scheduler))
    for _ in range(2):  # the answer to the first end was lost
        _kill(house, begun, '{"attempt": 1, "type": "KeyError", "message": "x", "traceback": "line 1"}')
    (report,), (dead,) = _reports(house), house.shown(begun.key.job_id).dead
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

    house.run(house.store.redrive(DeadFilter(keys=[begun.key]), Redrive("ann@here", still_wanted=True)))
    (again,) = (each for each in house.claim(scheduler) if each.handler == "send")
    _kill(house, house.begin(worker, again)[0])
    assert [row["args"]["dead"]["redrives"] for row in _reports(house)] == [1]


def test_three_errors_keep_their_logs_and_the_job_gets_the_last(house: House) -> None:
    """Only the first error and the last two keep their logs. The filter `error` does not search logs."""
    scheduler, worker = house.join(), _declare(house, own="alert")
    house.submit(job := house.job())
    for n in range(KEPT + 2):
        (begun,) = house.begin(worker, *house.claim(scheduler))
        error = {"attempt": n, "type": "KeyError", "message": "x", "log": [{"message": f"line {n}"}]}
        end = End(
            begun.key, begun.fence, "dead" if n > KEPT else "retry", "x", error=json.dumps(error), redispatch=True
        )
        house.run(house.store.settle([end]))
    (report,), (dead,) = _reports(house), house.shown(job.id).dead
    assert len(dead["errors"]) == KEPT
    assert [each["attempt"] for each in dead["errors"] if "log" in each] == [0, KEPT, KEPT + 1]
    assert report["args"]["dead"]["log"] == error["log"]
    house.run(house.store.discard(DeadFilter(keys=[begun.key]), "ann@here"))
    assert [len(house.find("history", error=text)) for text in ("KeyError", "line 0")] == [1, 0]


def test_interruptions_take_neither_the_place_nor_the_log_of_a_failure(house: House) -> None:
    scheduler, worker = house.join(), _declare(house, own="alert")
    house.submit(job := house.job())
    for n in range(2 * KEPT):
        (begun,) = house.begin(worker, *house.claim(scheduler))
        error = json.dumps({"attempt": n, "type": "KeyError", "message": "x", "log": [{"message": f"line {n}"}]})
        end = End(
            begun.key, begun.fence, "retry", "x", error=error if n % 2 else entry(n, "Snooze", "x"), redispatch=True
        )
        house.run(house.store.settle([end]))
    (run,) = house.shown(job.id).runs
    assert len(run["errors"]) == KEPT
    assert [each["attempt"] for each in run["errors"] if "log" in each] == [1, 2 * KEPT - 3, 2 * KEPT - 1]


def test_poison_stores_the_job_too(house: House) -> None:
    _declare(house, own="alert")
    scheduler = house.join()
    house.submit()
    for _ in range(LOSSES_LIMIT):
        assert _reports(house) == [] or _reports(house)[0]["handler"] == "send"
        worker = house.join("worker")
        house.begin(worker, *house.claim(scheduler))
        house.lose(scheduler, worker)
    (dead,) = (row["args"]["dead"] for row in _reports(house))
    assert (dead["reason"][:7], dead["error_type"]) == ("poison:", "WorkerLost")


def test_an_unknown_handler_is_reported_to_the_app_that_serves_its_queue(house: House) -> None:
    worker = _declare(house, own="refund", whole="alert")
    _declare(house, name="other", app="crm", queue="crm", whole="page")
    house.submit(house.job(handler="gone"))
    (dispatch,) = house.claim(house.join())
    house.begins(worker, dispatch, handlers=["send"])
    house.bed.pass_time(3700)
    assert len(house.begins(worker, dispatch, handlers=["send"]).deaths) == 1
    (report,) = _reports(house)
    assert (report["handler"], report["args"]["dead"]["handler"]) == ("alert", "gone")
    assert report["args"]["dead"]["error_type"] is None


def test_the_handler_and_its_app_both_hear_of_a_death_and_namesakes_do_not_count(house: House) -> None:
    _declare(house, own="refund", whole="alert")
    _declare(house, name="plain", whole="alert")
    _declare(house, app="crm", queue="crm", own="page")
    assert _death(house) == ["alert", "refund"]
    assert _death(house, handler="plain") == ["alert"]
    assert _death(house, queue="crm") == ["page"]


def test_the_app_hears_of_a_death_if_a_deploy_has_removed_the_on_dead_of_the_handler(house: House) -> None:
    house.run(house.store.leave(_declare(house, own="refund", whole="alert")))
    house.bed.pass_time(60)
    _declare(house, name="other", whole="alert")
    assert _death(house) == ["alert"]


def test_a_version_that_was_rolled_back_does_not_decide_who_hears_of_a_death(house: House) -> None:
    _declare(house, own="refund")
    house.bed.pass_time(11)
    new = _declare(house, name="other", whole="alert")
    assert _death(house) == ["alert", "refund"]
    house.run(house.store.leave(new))
    assert _death(house) == ["refund"]
    assert _death(house, handler="other") == []


def test_only_the_app_hears_of_a_job_that_stems_from_a_death(house: House) -> None:
    _declare(house, own="refund", whole="alert")
    assert _death(house, policy=Policy(dead="a run")) == ["alert"]
    assert [row["policy"]["after_alert"] for row in _reports(house)] == [True]


def test_the_app_hears_neither_of_its_own_job_nor_of_what_that_has_submitted(house: House) -> None:
    _declare(house, own="refund", whole="alert")
    assert _death(house, handler="alert") == []
    assert _death(house, policy=Policy(dead="a run", after_alert=True)) == []


def test_a_handler_that_is_the_on_dead_of_both_gets_one_job(house: House) -> None:
    _declare(house, own="alert", whole="alert")
    assert _death(house) == ["alert"]


@pytest.mark.parametrize("kind", ["dead", "cancelled", "succeeded"])
def test_a_job_that_stems_from_a_death_causes_another_only_after_a_success(house: House, kind: EndKind) -> None:
    scheduler, worker = house.join(), _declare(house, own="alert")
    house.submit(house.job(policy=Policy(dead="a run")))
    (before,) = house.begin(worker, *house.claim(scheduler))
    house.run(house.store.settle([End(before.key, before.fence, kind)]))
    house.run(house.store.leave(scheduler))
    assert _death(house, policy=Policy(dead=str(before.key))) == ["alert"] * (kind == "succeeded")


def test_on_dead_counts_while_a_live_worker_declares_it(house: House) -> None:
    old = _declare(house)
    assert _death(house) == []
    new = _declare(house, own="alert")
    house.run(house.store.leave(old))
    _declare(house)  # an old worker restarts last
    assert _death(house) == ["alert"]
    house.run(house.store.leave(new))  # the deploy is rolled back
    assert _death(house) == []
