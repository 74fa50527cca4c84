"""`rota apply`: the schedules that an app declares in its code."""

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from rota.sched.base.errors import Conflict
from rota.sched.model.attempts import End
from rota.sched.model.declared_schedules import DECLARES
from rota.sched.model.edits import Pause, Update
from rota.sched.model.job import Call, JobRef, NewJob
from rota.sched.model.names import HandlerRow
from rota.sched.model.request import new_job
from rota.sched.store.common.apply import apply_schedules
from rota.sched.store.transaction import Transaction
from rota.sched.timing.schedule import Schedule, as_given, cron, every
lazy from rota.sched.store.conformance.testbed import House

_DAY = 86_400


def _declared(when: Schedule, name: str = "bonus", handler: str = "send", n: Any = 1, **options: Any) -> NewJob:
    every_option: Any = {"name": name, "app": "pay", **options}
    return new_job(Call(handler, {"n": n}, "mail"), when, **every_option)


def _apply(house: House, *jobs: NewJob, prune: bool = False) -> list[str]:
    """Applies the schedules. Checks that the dry run says the same, and that a second apply changes nothing."""
    store = house.store
    fresh = [job._replace(id=house.job().id) for job in jobs]
    txn = Transaction("apply", lambda: apply_schedules(store, "pay", fresh, "deploy", prune=prune), pinned=False)
    dry, done, stored = house.run(replace(txn, dry=True)), house.run(txn), house.find("schedule")
    assert (dry, house.run(txn), house.find("schedule")) == (done, [], stored)
    return [each.what for each in done]


def _hours(house: House, hours: int) -> int:
    """Lets hours pass, one by one. Returns the number of runs, which all succeed."""
    runs = 0
    for _ in range(hours):
        house.bed.pass_time(3600)
        if dispatches := house.claim(house.join()):
            begun = house.begin(house.join("worker"), *dispatches)
            house.run(house.store.settle([End(run.key, run.fence, "succeeded") for run in begun]))
            runs += len(begun)
    return runs


def _forget(house: House) -> None:
    house.bed.pass_time(400 * _DAY)
    house.keep_house()


def test_an_apply_never_repeats_the_runs_of_max_runs(house: House) -> None:
    once = every("1h", max_runs=1)
    assert (_apply(house, _declared(once)), _hours(house, 1)) == (["added"], 1)
    assert _apply(house, _declared(once)) == []
    _forget(house)
    assert _apply(house, _declared(once)) == []
    assert _apply(house, _declared(once, handler="other", n=2)) == ["ended"]
    assert _apply(house, _declared(every("1h", max_runs=3))) == ["added"]
    assert _hours(house, 3) == 2


@pytest.mark.parametrize("how", ["cancel", "unlimited", "shortened", "handler", "prune"])
def test_the_code_wins_but_runs_that_were_made_count(house: House, how: str) -> None:
    job = _declared(every("1h", max_runs=3))
    _apply(house, job)
    assert _hours(house, 1) == 1
    made = 1
    if how == "cancel":
        house.cancel("bonus")
        _forget(house)
    elif how == "prune":
        assert _apply(house, prune=True) == ["removed"]
    elif how == "handler":
        job = _declared(every("1h", max_runs=3), handler="other")
    else:
        house.change("bonus", Update("me", parts={"max_runs": 2 if how == "shortened" else None}))
        made += _hours(house, how == "shortened")
    assert _apply(house, job) == ["changed" if how in {"handler", "unlimited"} else "added"]
    assert made + _hours(house, 3) == 3
    assert _apply(house, job) == []


@pytest.mark.parametrize("change", [{"handler": "other"}, {"tenant": "acme"}])
def test_the_new_job_of_a_schedule_keeps_its_rhythm_and_its_due_ticks(house: House, change: dict[str, Any]) -> None:
    when = every("1h", misfire="run_all", overlap="allow")
    _apply(house, _declared(when))
    house.bed.pass_time(3.5 * 3600)
    tick = house.future("bonus")["scheduled_for"]
    assert _apply(house, _declared(when, **change)) == ["changed"]
    ticks = sorted(each.scheduled_for for each in house.claim(house.join()))
    assert (ticks[0], len(ticks)) == (tick, 3)


@pytest.mark.parametrize("cancelled", [False, True])
def test_an_apply_counts_the_runs_of_a_schedule_that_it_does_not_remember(house: House, cancelled: bool) -> None:
    job = _declared(every("1h", max_runs=2))
    house.submit(job)
    made = _hours(house, 1 if cancelled else 2)
    if cancelled:
        house.cancel("bonus")
    assert _apply(house, job) == ["added"] * cancelled
    assert made + _hours(house, 2) == 2
    _forget(house)
    assert _apply(house, job) == []


def test_an_end_in_the_past_ends_a_declared_schedule_and_lets_its_runs_go_on(house: House) -> None:
    over = _declared(every("1h", end=house.now() - timedelta(days=1)))
    assert _apply(house, over, _declared(cron("0 6 1 1 *", max_runs=9), "payroll")) == ["ended", "added"]
    house.cancel("payroll")
    assert _apply(house, _declared(every("1h"))) == ["added"]
    house.bed.pass_time(3600)
    (dispatch,) = house.claim(house.join())
    assert _apply(house, over) == ["ended"]
    assert (house.stored(), len(house.begin(house.join("worker"), dispatch))) == (0, 1)


def test_a_removed_schedule_has_no_further_tick_and_its_runs_finish(house: House) -> None:
    _apply(house, _declared(every("1h")))
    house.bed.pass_time(3600)
    (run,) = house.begin(house.join("worker"), *house.claim(house.join()))
    assert _apply(house, prune=True) == ["removed"]
    house.run(house.store.settle([End(run.key, run.fence, "retry", seconds=60.0, redispatch=True)]))
    assert (house.stored(), _hours(house, 3)) == (0, 1)


def test_a_removed_schedule_that_is_declared_again_keeps_its_pause(house: House) -> None:
    _apply(house, _declared(every("1h")))
    house.change("bonus", Pause("ops", "wrong amount"))
    assert (_apply(house, prune=True), _apply(house, _declared(every("1h")))) == (["removed"], ["added"])
    assert _hours(house, 1) == 0


@pytest.mark.parametrize("code", [{"n": 2}, {"handler": "other"}, {"tenant": "acme"}, {"queue": "other"}], ids=str)
def test_an_apply_never_undoes_a_pause(house: House, code: dict[str, Any]) -> None:
    _apply(house, _declared(every("1h")))
    house.change("bonus", Pause("ops", "wrong amount"))
    ended = every("1h", end=house.now() - timedelta(days=1))
    for when, what in ((every("30m"), "changed"), (ended, "ended"), (every("1h"), "added")):
        assert _apply(house, _declared(when, **code)) == [what]
        assert _hours(house, 1) == 0
    (row,) = house.find("schedule")
    assert (row["paused_by"], row["paused_reason"]) == ("ops", "wrong amount")


@pytest.mark.parametrize("policies", [{"tz": "Europe/Paris"}, {"start": "2020-01-06 09:00 Europe/Paris"}], ids=str)
def test_an_interval_that_was_stored_without_local_time_keeps_its_ticks(house: House, policies: Any) -> None:
    when = every("2w", **policies)
    _apply(house, _declared(as_given(when)))
    assert _apply(house, _declared(when)) == []
    assert _apply(house, _declared(when, n=2)) == ["changed"]
    assert house.submit(_declared(when, n=2))[0] == JobRef(house.future("bonus")["id"], duplicate=True)
    assert house.future("bonus")["schedule"] == as_given(when).to_json()
    house.change("bonus", Update("me", parts={"tz": "Europe/Paris"}))
    _apply(house, _declared(when))
    assert house.future("bonus")["schedule"] == when.to_json()


def test_a_store_lists_the_workers_of_an_app_that_are_live_or_have_just_gone(house: House) -> None:
    def workers(seconds: float) -> set[tuple[int, bool]]:
        return {*house.run(Transaction("workers", lambda: house.store.declaring_workers("pay", seconds), pinned=False))}

    live, gone, other = (house.join("worker") for _ in range(3))
    for member, app in ((live, "pay"), (gone, "pay"), (other, "shop")):
        house.run(house.store.beat(member, {DECLARES: {app: {}}}, None))
    house.run(house.store.leave(gone))
    assert workers(3600) == {(live, True), (gone, False)}
    assert workers(0) == {(live, True)}


def test_an_apply_that_fails_changes_nothing(house: House) -> None:
    _apply(house, _declared(every("1h")))
    house.submit(house.job(when=every("1h"), name="taken"))
    before = house.find("schedule")
    jobs = [_declared(every("2h")), _declared(every("1h"), "new"), _declared(every("1h"), "taken")]
    store = house.store
    for dry in (True, False):
        with pytest.raises(Conflict, match="'taken' comes from a submit"):
            house.run(
                Transaction("apply", lambda: apply_schedules(store, "pay", jobs, "me", prune=False), False, dry=dry)
            )
    assert house.find("schedule") == before


def test_values_that_a_store_writes_in_its_own_way_are_no_change(house: House) -> None:
    odd = [-0.0, 1e22, 1e-7, 1.0, 10**30, "Łódź\u00a0", {"b": 1, "a": 2}]
    assert _apply(house, _declared(every(0.1 + 0.2, jitter=1e-7), n=odd, timeout=1e9)) == ["added"]


def test_an_apply_may_come_before_the_workers_of_its_code(house: House) -> None:
    schema = {"type": "object", "properties": {"n": {"type": "integer"}}}
    house.run(house.store.announce([HandlerRow("send", "pay", "mail", schema, {})], ["mail"]))
    _apply(house, _declared(every("1h")))
    assert _apply(house, _declared(every("1h"), n="all")) == ["changed"]
