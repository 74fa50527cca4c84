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
lazy from rota.sched.store.conformance.testbed import Cluster

_DAY = 86_400


def _declared(when: Schedule, name: str = "bonus", handler: str = "send", n: Any = 1, **options: Any) -> NewJob:
    every_option: Any = {"name": name, "app": "pay", **options}
    return new_job(Call(handler, {"n": n}, "mail"), when, **every_option)


def _apply(cluster: Cluster, *jobs: NewJob, prune: bool = False) -> list[str]:
    """Applies the schedules. Checks that the dry run says the same, and that a second apply changes nothing."""
    store = cluster.store
    fresh = [job._replace(id=cluster.job().id) for job in jobs]
    txn = Transaction("apply", lambda: apply_schedules(store, "pay", fresh, "deploy", prune=prune), use_indexes=False)
    dry, done, stored = cluster.run(replace(txn, dry=True)), cluster.run(txn), cluster.find("schedule")
    assert (dry, cluster.run(txn), cluster.find("schedule")) == (done, [], stored)
    return [each.what for each in done]


def _hours(cluster: Cluster, hours: int) -> int:
    """Lets hours pass, one by one. Returns the number of runs, which all succeed."""
    runs = 0
    for _ in range(hours):
        cluster.testbed.pass_time(3600)
        if dispatches := cluster.claim(cluster.join()):
            begun = cluster.begin(cluster.join("worker"), *dispatches)
            cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded") for run in begun]))
            runs += len(begun)
    return runs


def _forget(cluster: Cluster) -> None:
    cluster.testbed.pass_time(400 * _DAY)
    cluster.run_housekeeping()


def test_an_apply_never_repeats_the_runs_of_max_runs(cluster: Cluster) -> None:
    once = every("1h", max_runs=1)
    assert (_apply(cluster, _declared(once)), _hours(cluster, 1)) == (["added"], 1)
    assert _apply(cluster, _declared(once)) == []
    _forget(cluster)
    assert _apply(cluster, _declared(once)) == []
    assert _apply(cluster, _declared(once, handler="other", n=2)) == ["ended"]
    assert _apply(cluster, _declared(every("1h", max_runs=3))) == ["added"]
    assert _hours(cluster, 3) == 2


@pytest.mark.parametrize("how", ["cancel", "unlimited", "shortened", "handler", "prune"])
def test_the_code_wins_but_runs_that_were_made_count(cluster: Cluster, how: str) -> None:
    job = _declared(every("1h", max_runs=3))
    _apply(cluster, job)
    assert _hours(cluster, 1) == 1
    made = 1
    if how == "cancel":
        cluster.cancel("bonus")
        _forget(cluster)
    elif how == "prune":
        assert _apply(cluster, prune=True) == ["removed"]
    elif how == "handler":
        job = _declared(every("1h", max_runs=3), handler="other")
    else:
        cluster.change("bonus", Update("me", parts={"max_runs": 2 if how == "shortened" else None}))
        made += _hours(cluster, how == "shortened")
    assert _apply(cluster, job) == ["changed" if how in {"handler", "unlimited"} else "added"]
    assert made + _hours(cluster, 3) == 3
    assert _apply(cluster, job) == []


@pytest.mark.parametrize("change", [{"handler": "other"}, {"tenant": "acme"}])
def test_the_new_job_of_a_schedule_keeps_its_rhythm_and_its_due_ticks(cluster: Cluster, change: dict[str, Any]) -> None:
    when = every("1h", misfire="run_all", overlap="allow")
    _apply(cluster, _declared(when))
    cluster.testbed.pass_time(3.5 * 3600)
    tick = cluster.future("bonus")["scheduled_for"]
    assert _apply(cluster, _declared(when, **change)) == ["changed"]
    ticks = sorted(each.scheduled_for for each in cluster.claim(cluster.join()))
    assert (ticks[0], len(ticks)) == (tick, 3)


@pytest.mark.parametrize("cancelled", [False, True])
def test_an_apply_counts_the_runs_of_a_schedule_that_it_does_not_remember(cluster: Cluster, cancelled: bool) -> None:
    job = _declared(every("1h", max_runs=2))
    cluster.submit(job)
    made = _hours(cluster, 1 if cancelled else 2)
    if cancelled:
        cluster.cancel("bonus")
    assert _apply(cluster, job) == ["added"] * cancelled
    assert made + _hours(cluster, 2) == 2
    _forget(cluster)
    assert _apply(cluster, job) == []


def test_an_end_in_the_past_ends_a_declared_schedule_and_lets_its_runs_go_on(cluster: Cluster) -> None:
    over = _declared(every("1h", end=cluster.now() - timedelta(days=1)))
    assert _apply(cluster, over, _declared(cron("0 6 1 1 *", max_runs=9), "payroll")) == ["ended", "added"]
    cluster.cancel("payroll")
    assert _apply(cluster, _declared(every("1h"))) == ["added"]
    cluster.testbed.pass_time(3600)
    (dispatch,) = cluster.claim(cluster.join())
    assert _apply(cluster, over) == ["ended"]
    assert (cluster.stored(), len(cluster.begin(cluster.join("worker"), dispatch))) == (0, 1)


def test_a_removed_schedule_has_no_further_tick_and_its_runs_finish(cluster: Cluster) -> None:
    _apply(cluster, _declared(every("1h")))
    cluster.testbed.pass_time(3600)
    (run,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    assert _apply(cluster, prune=True) == ["removed"]
    cluster.run(cluster.store.settle([End(run.key, run.fence, "retry", seconds=60.0, redispatch=True)]))
    assert (cluster.stored(), _hours(cluster, 3)) == (0, 1)


def test_a_removed_schedule_that_is_declared_again_keeps_its_pause(cluster: Cluster) -> None:
    _apply(cluster, _declared(every("1h")))
    cluster.change("bonus", Pause("ops", "wrong amount"))
    assert (_apply(cluster, prune=True), _apply(cluster, _declared(every("1h")))) == (["removed"], ["added"])
    assert _hours(cluster, 1) == 0


@pytest.mark.parametrize("code", [{"n": 2}, {"handler": "other"}, {"tenant": "acme"}, {"queue": "other"}], ids=str)
def test_an_apply_never_undoes_a_pause(cluster: Cluster, code: dict[str, Any]) -> None:
    _apply(cluster, _declared(every("1h")))
    cluster.change("bonus", Pause("ops", "wrong amount"))
    ended = every("1h", end=cluster.now() - timedelta(days=1))
    for when, what in ((every("30m"), "changed"), (ended, "ended"), (every("1h"), "added")):
        assert _apply(cluster, _declared(when, **code)) == [what]
        assert _hours(cluster, 1) == 0
    (row,) = cluster.find("schedule")
    assert (row["paused_by"], row["paused_reason"]) == ("ops", "wrong amount")


@pytest.mark.parametrize("policies", [{"tz": "Europe/Paris"}, {"start": "2020-01-06 09:00 Europe/Paris"}], ids=str)
def test_an_interval_that_was_stored_without_local_time_keeps_its_ticks(cluster: Cluster, policies: Any) -> None:
    when = every("2w", **policies)
    _apply(cluster, _declared(as_given(when)))
    assert _apply(cluster, _declared(when)) == []
    assert _apply(cluster, _declared(when, n=2)) == ["changed"]
    assert cluster.submit(_declared(when, n=2))[0] == JobRef(cluster.future("bonus")["id"], duplicate=True)
    assert cluster.future("bonus")["schedule"] == as_given(when).to_json()
    cluster.change("bonus", Update("me", parts={"tz": "Europe/Paris"}))
    _apply(cluster, _declared(when))
    assert cluster.future("bonus")["schedule"] == when.to_json()


def test_a_store_lists_the_workers_of_an_app_that_are_live_or_have_just_gone(cluster: Cluster) -> None:
    def workers(seconds: float) -> set[tuple[int, bool]]:
        return {
            *cluster.run(
                Transaction("workers", lambda: cluster.store.declaring_workers("pay", seconds), use_indexes=False)
            )
        }

    live, gone, other = (cluster.join("worker") for _ in range(3))
    for node, app in ((live, "pay"), (gone, "pay"), (other, "shop")):
        cluster.run(cluster.store.beat(node, {DECLARES: {app: {}}}, None))
    cluster.run(cluster.store.leave(gone))
    assert workers(3600) == {(live, True), (gone, False)}
    assert workers(0) == {(live, True)}


def test_an_apply_that_fails_changes_nothing(cluster: Cluster) -> None:
    _apply(cluster, _declared(every("1h")))
    cluster.submit(cluster.job(when=every("1h"), name="taken"))
    before = cluster.find("schedule")
    jobs = [_declared(every("2h")), _declared(every("1h"), "new"), _declared(every("1h"), "taken")]
    store = cluster.store
    for dry in (True, False):
        with pytest.raises(Conflict, match="'taken' comes from a submit"):
            cluster.run(
                Transaction("apply", lambda: apply_schedules(store, "pay", jobs, "me", prune=False), False, dry=dry)
            )
    assert cluster.find("schedule") == before


def test_values_that_a_store_writes_in_its_own_way_are_no_change(cluster: Cluster) -> None:
    odd = [-0.0, 1e22, 1e-7, 1.0, 10**30, "Łódź\u00a0", {"b": 1, "a": 2}]
    assert _apply(cluster, _declared(every(0.1 + 0.2, jitter=1e-7), n=odd, timeout=1e9)) == ["added"]


def test_an_apply_may_come_before_the_workers_of_its_code(cluster: Cluster) -> None:
    schema = {"type": "object", "properties": {"n": {"type": "integer"}}}
    cluster.run(cluster.store.announce([HandlerRow("send", "pay", "mail", schema, {})], ["mail"]))
    _apply(cluster, _declared(every("1h")))
    assert _apply(cluster, _declared(every("1h"), n="all")) == ["changed"]
