"""`on_cancel`: when a run ends as cancelled, the store submits a job that cleans up after it, its *clean-up*."""

from typing import Any

import pytest
from rota.sched.model.attempts import Begun, End, EndKind
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Cancel
from rota.sched.model.names import HandlerRow
from rota.sched.model.on_cancel import clean_up_id
from rota.sched.model.policy import Policy
from rota.sched.store.common.changes.cancel_many import cancel_idle
from rota.sched.store.views import Filter, Row
from rota.sched.timing.schedule import after, every
lazy from rota.sched.store.conformance.testbed import House


def _declare(house: House, name: str = "send", **handlers: str) -> int:
    """Lets a new worker declare a handler. The keywords are the keys of its option `on_dead`."""
    to = {whose: {"handler": each, "queue": "mail", "parameter": "run"} for whose, each in handlers.items()}
    rows = [HandlerRow(name, "shop", "mail", {}, {"on_dead": to} if to else {})]
    rows += [HandlerRow(each, "shop", "mail", {}, {}) for whose, each in handlers.items() if whose.startswith("own")]
    house.run(house.store.declare(worker := house.join("worker"), rows, ["mail"]))
    return worker


def _begun(house: House, **fields: Any) -> Begun:
    house.submit(job := house.job(**fields))
    (dispatch,) = (each for each in house.claim(house.join()) if each.job_id == job.id)
    return house.begin(house.join("worker"), dispatch)[0]


def _end(house: House, run: Begun, kind: EndKind, seconds: float = 0.0) -> None:
    house.run(house.store.settle([End(run.key, run.fence, kind, "why", seconds=seconds, redispatch=True)]))


def _clean_ups(house: House, handler: str = "tidy") -> list[Row]:
    return [house.future(row["id"]) for row in house.find("job", handler=handler, limit=100)]


def _have_begun(house: House) -> list[bool]:
    """For each clean-up, whether its run had begun."""
    return [row["args"]["run"]["began"] for row in _clean_ups(house)]


def test_a_cancel_stores_one_clean_up_with_the_run_and_its_arguments(house: House) -> None:
    _declare(house, own_cancel="tidy")
    own = Policy(timeout=5.0, meta={"request": "7", "none": None})
    run = _begun(house, args='{"city":"Łódź \\"\\\\","n":12345678901234567890}', tenant="acme", policy=own)
    house.cancel(run.key.job_id, running=True)
    assert _clean_ups(house) == []
    for _ in range(2):  # the answer to the first end was lost
        _end(house, run, "cancelled")
    house.cancel(run.key.job_id)
    (job,), (ended,) = _clean_ups(house), house.shown(run.key.job_id).history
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
    assert [each.job_id for each in house.claim(house.join())] == [job["id"]]


@pytest.mark.parametrize("kind", ["retry", "snooze", "release", "succeeded", "dead"])
def test_a_run_that_is_cancelled_during_an_attempt_gets_a_clean_up_unless_it_ends_otherwise(
    house: House, kind: EndKind
) -> None:
    _declare(house, own_cancel="tidy")
    house.cancel((run := _begun(house)).key.job_id)
    _end(house, run, kind)
    assert _have_begun(house) == [True] * (kind not in {"succeeded", "dead"})


def test_a_cancelled_run_gets_its_clean_up_if_its_worker_is_lost(house: House) -> None:
    scheduler, worker = house.join(), _declare(house, own_cancel="tidy")
    house.submit(job := house.job())
    house.begin(worker, *house.claim(scheduler))
    house.cancel(job.id, running=True)
    house.lose(scheduler, worker)
    assert _have_begun(house) == [True]


def test_a_batch_of_cancels_stores_a_clean_up_for_each_job_and_run_that_has_an_on_cancel(house: House) -> None:
    _declare(house, own_cancel="tidy")
    _declare(house, "plain")
    _end(house, _begun(house, policy=Policy(meta={"n": 0})), "retry", 3600.0)
    house.submit(house.job(policy=Policy(meta={"n": 1})), house.job(handler="plain"))
    house.claim(house.join())
    house.submit(house.job(handler="plain"), *(house.job(policy=Policy(meta={"n": n})) for n in (2, 3)))
    targets = [(row["id"], None) for row in house.find("job")]
    targets += [(row["job_id"], row["scheduled_for"]) for row in house.find("run")]
    assert len(house.run(cancel_idle(house.store, targets, Filter(limit=None), Cancel("me@here")))) == 6
    found = {row["policy"]["meta"]["n"]: row["args"]["run"]["began"] for row in _clean_ups(house)}
    assert found == {0: True, 1: False, 2: False, 3: False}


def test_a_replaced_job_gets_a_clean_up(house: House) -> None:
    _declare(house, own_cancel="tidy")
    run = _begun(house, key="k", on_conflict="replace")
    for _ in range(2):
        house.submit(house.job(key="k", on_conflict="replace"))
    assert _have_begun(house) == [False]
    _end(house, run, "retry")
    assert sorted(_have_begun(house)) == [False, True]


def _start(house: House, scheduler: int, worker: int) -> list[Begun]:
    published = [*house.claim(scheduler), *house.claim(scheduler)]
    return house.begin(worker, *published) if published else []


@pytest.mark.parametrize("end", ["succeeded", "dead"])
@pytest.mark.parametrize("old", ["sleeping", "running", "cancelled"])
def test_a_replacement_starts_after_the_clean_up(house: House, old: str, end: EndKind) -> None:
    scheduler, worker = house.join(), _declare(house, own_cancel="tidy")
    house.submit(first := house.job(key="k"))
    (run,) = _start(house, scheduler, worker)
    if old != "running":
        _end(house, run, "snooze", 3600.0)
    if old == "cancelled":
        house.cancel(first.id)
    house.submit(new := house.job(key="k", on_conflict="replace"))
    if old == "running":
        assert _start(house, scheduler, worker) == []
        _end(house, run, "retry")
    (tidy,) = _start(house, scheduler, worker)
    _end(house, tidy, "retry")
    house.keep_house()
    (tidy,) = _start(house, scheduler, worker)
    waits = house.shown(new.id).runs[0]["waits"]
    assert (tidy.handler, waits["job"], waits["ended"]) == ("tidy", tidy.key.job_id, False)
    _end(house, tidy, end)
    assert [each.key.job_id for each in _start(house, scheduler, worker)] == [new.id]


def test_each_later_replacement_waits_for_the_clean_up_of_the_first_job(house: House) -> None:
    scheduler, worker = house.join(), _declare(house, own_cancel="tidy")
    house.submit(house.job(key="k", when=after("1h")))
    for _ in range(3):
        house.submit(last := house.job(handler="plain", key="k", on_conflict="replace"))
        house.keep_house()
    (tidy,) = _start(house, scheduler, worker)
    _end(house, tidy, "succeeded")
    assert (tidy.handler, [each.key.job_id for each in _start(house, scheduler, worker)]) == ("tidy", [last.id])


def test_the_cancel_of_a_schedule_cleans_up_its_runs_but_not_its_next_tick(house: House) -> None:
    _declare(house, own_cancel="tidy")
    house.submit(idle := house.job(when=every("1h"), name="idle"))
    house.cancel(idle.id)
    assert _clean_ups(house) == []
    house.submit(busy := house.job(when=every("1h"), name="busy"))
    house.bed.pass_time(3601)
    assert len(house.claim(house.join())) == 1
    house.cancel(busy.id)
    assert _have_begun(house) == [False]


@pytest.mark.parametrize("before", ["nothing", "retry", "dead"])
def test_an_expired_run_gets_a_clean_up_only_if_it_has_begun(house: House, before: Any) -> None:
    scheduler, worker = house.join(), _declare(house, own_cancel="tidy")
    house.submit(job := house.job(policy=Policy(expires=60.0)))
    (dispatch,) = house.claim(scheduler)
    if before != "nothing":
        _end(house, house.begin(worker, dispatch)[0], before, 3600.0)
    if before == "dead":
        house.run(house.store.redrive(DeadFilter(handler="send"), Redrive("ann@here")))
    house.bed.pass_time(61)
    for _ in range(2):  # the first sweep after a pause only renews leases
        house.recover(scheduler)
    assert house.outcomes(job.id) == ["expired"]
    assert [row["args"]["run"]["expired"] for row in _clean_ups(house)] == [True] * (before != "nothing")


def test_the_on_cancel_of_the_handler_comes_before_that_of_its_app(house: House) -> None:
    _declare(house, own_cancel="tidy", app_cancel="note")
    _declare(house, "plain", app_cancel="note")
    for handler in ("send", "plain"):
        house.submit(job := house.job(handler=handler, when=after("1h")))
        house.cancel(job.id)
    found = [row["args"]["run"]["handler"] for name in ("tidy", "note") for row in _clean_ups(house, name)]
    assert found == ["send", "plain"]


def test_a_handler_that_a_deploy_has_removed_keeps_its_on_cancel(house: House) -> None:
    house.run(house.store.leave(_declare(house, own_cancel="tidy")))
    house.bed.pass_time(60)
    _declare(house, "tidy")
    house.submit(job := house.job())
    house.cancel(job.id)
    assert _have_begun(house) == [False]


def test_a_job_that_stems_from_a_cancel_gets_no_clean_up_but_its_death_is_reported(house: House) -> None:
    _declare(house, own_cancel="tidy", own="alert")
    _end(house, _begun(house, policy=Policy(after_cancel=True)), "cancelled")
    _end(house, _begun(house, policy=Policy(after_cancel=True)), "dead")
    assert (len(_clean_ups(house)), len(_clean_ups(house, "alert"))) == (0, 1)


def test_the_clean_up_of_a_job_that_stems_from_a_death_stems_from_it_too(house: House) -> None:
    _declare(house, own_cancel="tidy")
    _end(house, _begun(house, policy=Policy(dead="a run", dead_handler="pay", after_alert=True)), "cancelled")
    (job,) = _clean_ups(house)
    assert [job["policy"][name] for name in ("dead", "dead_handler", "after_alert")] == ["a run", "pay", True]
