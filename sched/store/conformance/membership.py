"""Members (schedulers and workers): heartbeats, and the recovery of runs that dead members left behind.

A *sweep* declares members without heartbeats dead, and requeues the runs of dead workers. It also *adopts* the runs of
a scheduler that is gone, unless the broker has confirmed their messages: another scheduler then publishes them.
"""

import pytest
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import Begun, Dispatch, End, EndKind, entry
from rota.sched.model.states import DRAINING, LOSSES_LIMIT
from rota.sched.store.values import NewMember
lazy from rota.sched.store.conformance.testbed import House
lazy from rota.sched.store.views import Check


def test_a_store_keeps_its_id(house: House) -> None:
    ids = {house.run(house.store.identity()) for _ in range(2)}
    assert len(ids) == 1


def test_a_lost_worker_spends_no_attempt(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    done = house.lose(scheduler, worker)
    assert (done.dead_members, done.requeued) == ([worker], 1)
    (again,) = house.claim(scheduler)
    (second,) = house.begin(house.join("worker"), again)
    assert (second.attempt, second.losses) == (1, 1)
    assert second.key == begun.key


def _lost(house: House, scheduler: int, dispatch: Dispatch) -> tuple[Begun, list[Dispatch]]:
    worker = house.join("worker")
    (begun,) = house.begin(worker, dispatch)
    house.lose(scheduler, worker)
    return begun, house.claim(scheduler)


def test_a_run_is_dead_after_losing_three_workers(house: House) -> None:
    scheduler = house.join()
    house.submit()
    (dispatch,) = house.claim(scheduler)
    for _ in range(2):
        begun, (dispatch,) = _lost(house, scheduler, dispatch)
    begun, ready = _lost(house, scheduler, dispatch)
    assert begun.losses == 2
    assert ready == []
    (dead,) = house.shown(begun.key.job_id).dead
    assert dead["losses"] == 3
    assert dead["reason"].startswith("poison")


@pytest.mark.parametrize("earlier", [0, LOSSES_LIMIT - 1])
def test_a_worker_that_is_killed_while_it_drains_costs_its_runs_no_loss(house: House, earlier: int) -> None:
    scheduler = house.join()
    house.submit()
    (dispatch,) = house.claim(scheduler)
    for _ in range(earlier):
        _, (dispatch,) = _lost(house, scheduler, dispatch)
    for n in range(LOSSES_LIMIT + 1):
        worker = house.join("worker")
        (begun,) = house.begin(worker, dispatch)
        assert (begun.attempt, begun.losses, begun.cut_off) == (1, earlier, bool(n or earlier))
        house.run(house.store.beat(worker, {DRAINING: ["another handler"]}))
        assert house.lose(scheduler, worker).requeued == 1
        (dispatch,) = house.claim(scheduler)
    last = house.shown(begun.key.job_id).runs[0]["errors"][-1]
    assert (last["type"], last["message"]) == ("WorkerStopped", f"worker {worker} was killed during its shutdown")


def test_a_kill_during_a_drain_is_a_loss_for_a_handler_that_must_not_start_twice(house: House) -> None:
    scheduler, worker, _, begun = house.started()
    house.run(house.store.beat(worker, {DRAINING: [begun.handler]}))
    house.lose(scheduler, worker)
    (again,) = house.begin(house.join("worker"), *house.claim(scheduler))
    assert again.losses == 1


def test_a_heartbeat_does_not_revive_a_dead_member(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.lose(scheduler, worker)
    assert house.run(house.store.beat(worker, {})) is None
    time = house.run(house.store.beat(scheduler, {"running": 0}, 7))
    assert time is not None
    assert time <= house.run(house.store.status()).now


def test_the_first_sweep_after_a_pause_declares_no_member_dead(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.bed.pass_time(60)
    house.bed.silence(worker)
    assert house.recover(scheduler).dead_members == []
    assert house.sweep().dead_members == [], "all members have a new lease"
    assert house.lose(scheduler, worker).dead_members == [worker]


def test_an_outage_shorter_than_a_lease_uses_up_only_half_of_it(house: House) -> None:
    def dead_after(seconds: float) -> list[int]:
        house.bed.pass_time(seconds)
        return house.run(house.store.sweep(3000, (), 240)).dead_members

    worker = house.join("worker")
    house.bed.silence(worker)  # for 3600 s: 800 before the outage, and 2800 during it
    assert dead_after(2800) == []
    assert dead_after(0) == [], "a second scheduler sweeps before the next heartbeat"
    house.bed.silence(worker)
    assert dead_after(2800) == [worker], "slow sweeps still find a dead member"


def test_a_member_keeps_a_lease_that_is_longer_than_the_schedulers(house: House) -> None:
    worker = house.run(house.store.join(NewMember("worker", "host", 1, "0", lease=5000)))
    house.bed.silence(worker)
    assert house.sweep().dead_members == []
    assert house.lose(house.join(), worker).dead_members == [worker]


def test_only_unconfirmed_runs_of_a_dead_scheduler_are_adopted(house: House) -> None:
    old, new = house.join(), house.join()
    house.submit(house.job(), house.job())
    first, second = house.claim(old)
    house.run(house.store.beat(old, {}, first.dispatch))
    assert house.lose(new, old).adopted == 1
    (again,) = house.claim(new)
    assert again.job_id == second.job_id


_AFTER = 60.0


def _missing(house: House, *empty: str) -> int:
    return house.sweep(*empty, after=_AFTER).missing


def _waiting(house: House) -> tuple[int, RunKey]:
    """The scheduler and key of a run whose message is confirmed and that has not begun."""
    scheduler = house.join()
    house.submit()
    (dispatch,) = house.claim(scheduler)
    house.run(house.store.beat(scheduler, {}, dispatch.dispatch))
    return scheduler, RunKey(dispatch.job_id, dispatch.scheduled_for)


def test_an_empty_queue_reveals_a_lost_message(house: House) -> None:
    scheduler, key = _waiting(house)
    assert _missing(house, "mail") == 0
    house.bed.pass_time(_AFTER + 1)
    assert _missing(house, "other") == 0
    house.bed.pass_time(_AFTER / 4)
    assert _missing(house, "mail") == 1
    (again,) = house.claim(scheduler)
    assert again.job_id == key.job_id


def test_runs_that_a_live_scheduler_may_still_publish_are_not_missing(house: House) -> None:
    scheduler = house.join()
    house.submit()
    house.claim(scheduler)
    house.bed.pass_time(10 * _AFTER)
    assert _missing(house, "mail") == 0
    assert house.claim(scheduler) == []


def test_a_much_later_begin_reveals_a_lost_message(house: House) -> None:
    scheduler, key = _waiting(house)
    house.bed.pass_time(_AFTER + 1)
    house.submit()
    (later,) = house.claim(scheduler)
    assert _missing(house) == 0
    house.begin(house.join("worker"), later)
    house.bed.pass_time(_AFTER / 4)
    assert _missing(house) == 1
    (again,) = house.claim(scheduler)
    assert again.job_id == key.job_id


def test_the_wait_for_a_lost_message_doubles_each_time(house: House) -> None:
    scheduler, _ = _waiting(house)
    for doubled in (1, 2, 4):
        house.bed.pass_time(doubled * _AFTER - 5)
        assert _missing(house, "mail") == 0
        house.bed.pass_time(_AFTER / 4)
        assert _missing(house, "mail") == 1
        (again,) = house.claim(scheduler)
        house.run(house.store.beat(scheduler, {}, again.dispatch))


_RETURNS = pytest.mark.parametrize(("kind", "seconds"), [("retry", 300), ("snooze", 300), ("release", 0)])


def _returned(house: House, kind: EndKind, seconds: float) -> tuple[int, int, Dispatch]:
    """Starts a run that goes back to its queue after a long attempt. A job that is published meanwhile is running."""
    scheduler, worker, dispatch, begun = house.started()
    house.bed.pass_time(3 * _AFTER)
    house.submit()
    (ahead,) = house.claim(scheduler)
    house.run(house.store.beat(scheduler, {}, ahead.dispatch))
    house.begin(worker, ahead)
    house.run(house.store.settle([End(begun.key, begun.fence, kind, error=entry(1, "Why", ""), seconds=seconds)]))
    return scheduler, worker, dispatch


@_RETURNS
def test_a_run_that_has_returned_behind_a_backlog_keeps_its_message(
    house: House, kind: EndKind, seconds: float
) -> None:
    _, worker, dispatch = _returned(house, kind, seconds)
    house.bed.pass_time(100 * _AFTER)
    assert _missing(house) == 0
    assert len(house.begin(worker, dispatch)) == 1


@_RETURNS
@pytest.mark.parametrize("empty", [("mail",), ()])
def test_the_lost_message_of_a_run_that_has_returned_is_replaced(
    house: House, kind: EndKind, seconds: float, empty: tuple[str, ...]
) -> None:
    scheduler, worker, dispatch = _returned(house, kind, seconds)
    house.bed.pass_time(seconds + _AFTER - 5)
    assert _missing(house, *empty) == 0
    house.bed.pass_time(_AFTER / 4)
    if not empty:
        house.submit()
        house.begin(worker, *house.claim(scheduler))
    assert _missing(house, *empty) == 1
    (again,) = house.begin(worker, *house.claim(scheduler))
    assert (again.key.job_id, again.attempt) == (dispatch.job_id, 2 if kind == "retry" else 1)


def test_unconfirmed_runs_of_a_scheduler_that_left_are_adopted(house: House) -> None:
    """No member has died here, so adoption cannot depend on a death."""
    old, new = house.join(), house.join()
    house.submit()
    house.claim(old)
    house.run(house.store.leave(old))
    assert house.recover(new).adopted == 1
    assert len(house.claim(new)) == 1


def test_a_redispatched_run_is_adopted_from_its_latest_scheduler(house: House) -> None:
    first, worker, _, _ = house.started()
    second = house.join()
    house.lose(first, worker)
    (again,) = house.claim(second)
    assert house.lose(first, second).adopted == 1
    (third,) = house.claim(first)
    assert third.dispatch > again.dispatch


def test_runs_of_a_worker_that_left_are_recovered(house: House) -> None:
    scheduler, worker, _, _ = house.started()
    house.run(house.store.leave(worker))
    assert house.recover(scheduler).requeued == 1


def test_a_dead_lettered_run_is_dispatched_again_once(house: House) -> None:
    scheduler, worker = house.join(), house.join("worker")
    house.submit()
    (dispatch,) = house.claim(scheduler)
    key = RunKey(dispatch.job_id, dispatch.scheduled_for)
    assert house.run(house.store.redispatch([(key, dispatch.dispatch)])) == 1
    (again,) = house.claim(scheduler)
    assert house.run(house.store.redispatch([(key, dispatch.dispatch)])) == 0
    assert house.begin(worker, dispatch) == []
    assert len(house.begin(worker, again)) == 1


def test_a_dead_lettered_retry_keeps_its_time(house: House) -> None:
    scheduler, worker, dispatch, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "retry", seconds=60)]))
    assert house.run(house.store.redispatch([(begun.key, dispatch.dispatch)])) == 1
    assert house.claim(scheduler) == []
    house.bed.pass_time(61)
    (again,) = house.claim(scheduler)
    assert house.standing(begun.key).state == "waiting"
    assert len(house.begin(worker, again)) == 1


def test_a_dead_letter_of_a_running_run_is_ignored(house: House) -> None:
    scheduler, worker, dispatch, begun = house.started()
    assert house.run(house.store.redispatch([(begun.key, dispatch.dispatch)])) == 0
    house.lose(scheduler, worker)
    assert len(house.claim(scheduler)) == 1


def test_runs_begun_without_a_response_are_handed_back(house: House) -> None:
    scheduler, worker, dispatch, begun = house.started()
    house.run(house.store.compare(worker, [(begun.key, begun.fence)]))
    house.run(house.store.compare(house.join("worker"), [], [begun.key]))
    assert house.standing(begun.key).owner == worker
    house.run(house.store.compare(worker, [], [begun.key]))
    (again,) = house.claim(scheduler)
    (second,) = house.begin(worker, again)
    assert second.attempt == 1
    assert dispatch.dispatch != again.dispatch


def test_repeated_dispatch_numbers_are_detected_and_repaired(house: House) -> None:
    def numbers(seen: int = 0, *, renumber: bool = False) -> Check:
        checks = house.run(house.store.checkup(seen, renumber=renumber))
        return next(check for check in checks if check.name == "numbers")

    scheduler = house.join()
    house.submit(house.job(), house.job())
    first, second = house.claim(scheduler)
    assert numbers().state == "ok"
    house.run(house.store.beat(scheduler, {"highest": second.dispatch + 1000}))
    assert numbers().state == "failed"
    assert numbers(second.dispatch + 5000, renumber=True).state == numbers(second.dispatch + 5000).state == "ok"
    house.submit()
    (third,) = house.claim(scheduler)
    assert third.dispatch > second.dispatch + 5000
    assert first.dispatch < second.dispatch
