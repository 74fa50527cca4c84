"""Claims of schedulers, which turn due jobs into runs.

A run gets a new *dispatch number* for each message. `fire` claims the due ticks (scheduled times) of schedules.
"""

from datetime import UTC, datetime, timedelta

import pytest
from rota.sched.base.errors import Superseded
from rota.sched.base.ids import partition_of
from rota.sched.timing.schedule import Once, Schedule, every
lazy from rota.sched.store.conformance.testbed import House


def test_a_due_job_is_claimed_once(house: House) -> None:
    scheduler = house.join()
    house.submit()
    (dispatch,) = house.claim(scheduler)
    assert dispatch.queue == "mail"
    assert house.args_of(dispatch) == {"n": 1}
    assert house.claim(scheduler) == []


def test_a_job_that_is_not_due_is_not_claimed(house: House) -> None:
    scheduler = house.join()
    house.submit(house.job(when=Once(after=60)))
    assert house.claim(scheduler) == []


def test_a_job_in_the_past_is_due_at_once_and_keeps_its_tick(house: House) -> None:
    scheduler = house.join()
    house.submit(house.job(when=Once(at=datetime(2020, 1, 1, tzinfo=UTC))))
    (dispatch,) = house.claim(scheduler)
    assert dispatch.scheduled_for == "2020-01-01T00:00:00.000000Z"


def test_dispatch_numbers_rise_from_claim_to_claim(house: House) -> None:
    scheduler = house.join()
    numbers = []
    for _ in range(3):
        house.submit(house.job(), house.job())
        numbers += [d.dispatch for d in house.claim(scheduler)]
    assert numbers == sorted(set(numbers))


def test_a_dead_scheduler_cannot_claim(house: House) -> None:
    scheduler = house.join()
    house.submit()
    house.lose(house.join(), scheduler)
    with pytest.raises(Superseded, match=str(scheduler)):
        house.claim(scheduler)


def test_a_dead_scheduler_cannot_fire_a_schedule_that_it_found_before(house: House) -> None:
    scheduler = house.join()
    house.submit(house.job(when=Schedule(every=3600)))
    house.bed.pass_time(3601)
    house.recover(scheduler)  # after a long time without sweeps, the first one declares no process dead
    assert house.run(house.scheduling.claim(scheduler, (), 0)).firing
    house.lose(house.join(), scheduler)
    with pytest.raises(Superseded, match=str(scheduler)):
        house.run(house.scheduling.fire(scheduler, 100))


def test_a_claim_moves_a_schedule_to_its_next_tick(house: House) -> None:
    scheduler = house.join()
    job = house.job(when=Schedule(every=3600))
    house.submit(job)
    house.bed.pass_time(3601)
    before = house.future(job.id)["scheduled_for"]
    (dispatch,) = house.claim(scheduler)
    assert dispatch.job_id == job.id
    assert dispatch.scheduled_for == before
    after = house.future(job.id)
    assert datetime.fromisoformat(after["scheduled_for"]) - datetime.fromisoformat(before) == timedelta(hours=1)
    assert after["next_run_at"] == after["scheduled_for"]
    assert house.claim(scheduler) == []


def test_missed_ticks_are_recorded_in_history(house: House) -> None:
    scheduler = house.join()
    job = house.job(when=Schedule(every=60, misfire="run_latest"))
    house.submit(job)
    house.bed.pass_time(3600)
    assert len(house.claim(scheduler)) == 1
    assert house.outcomes(job.id) == ["skipped"]


def test_an_overlapping_tick_is_skipped_with_a_reason(house: House) -> None:
    scheduler = house.join()
    job = house.job(when=Schedule(every=60, overlap="skip"))
    house.submit(job)
    for _ in range(2):
        house.bed.pass_time(60.5)
        claimed = house.claim(scheduler)
    assert claimed == []
    (past,) = house.shown(job.id).history
    assert past["outcome"] == "skipped"
    assert "overlap" in past["reason"]


def test_ready_runs_get_a_new_dispatch_number(house: House) -> None:
    scheduler, worker, dispatch, begun = house.started()
    house.lose(scheduler, worker)
    (again,) = house.claim(scheduler)
    assert again.job_id == dispatch.job_id
    assert again.dispatch > dispatch.dispatch
    assert house.standing(begun.key).state == "waiting"
    assert house.claim(scheduler) == []


def test_a_closed_queue_is_not_claimed_until_it_opens_again(house: House) -> None:
    scheduler = house.join()
    schedule = house.job(queue="mail", when=every(60))
    house.submit(house.job(queue="mail"), house.job(queue="slow"), schedule)
    house.bed.pass_time(61)
    assert [d.queue for d in house.claim(scheduler, closed=["mail"])] == ["slow"]
    assert len(house.claim(scheduler)) == 2


def test_a_claim_returns_when_the_next_one_is_worthwhile(house: House) -> None:
    scheduler = house.join()
    for _ in range(100):
        house.submit(house.job(), later := house.job(when=Once(after=0.9)))
        claims = [house.run(house.scheduling.claim(scheduler, (), 100)) for _ in range(3)]
        view = house.shown(later.id)
        if view.job and house.now() < datetime.fromisoformat(view.job["next_run_at"]):
            break
        house.claim(scheduler)  # the machine was so slow that the later job is due
    assert [len(claim.dispatches) for claim in claims] == [1, 0, 0]
    assert claims[0].wait == 0
    assert 0 < claims[2].wait <= 0.9


def test_a_claim_returns_active_queues_with_their_caps(house: House) -> None:
    scheduler = house.join()
    house.submit(house.job(queue="slow"))
    assert house.run(house.scheduling.claim(scheduler, (), 100)).queues == {"slow": 20_000}


def test_claim_takes_one_off_jobs_and_fire_takes_schedules(house: House) -> None:
    scheduler = house.join()
    house.submit(schedule := house.job(when=every(60)))
    house.bed.pass_time(61)
    house.submit(once := house.job())
    house.bed.wake()
    claimed = house.run(house.scheduling.claim(scheduler, (), 100))
    assert ([d.job_id for d in claimed.dispatches], claimed.firing) == ([once.id], True)
    fired = house.run(house.scheduling.fire(scheduler, 100))
    assert [d.job_id for d in fired.dispatches] == [schedule.id]


@pytest.mark.parametrize("ready", [False, True])
def test_no_partition_starves_under_overload(house: House, ready: bool) -> None:
    """A job's id assigns it to one of 64 partitions. If more is due than one claim takes, each must still be served."""
    old, scheduler = house.join(), house.join()
    house.submit(*[house.job() for _ in range(2000)])
    if ready:  # as after a redrive of all runs
        while house.claim(old):
            pass
        house.lose(scheduler, old)
    served = {
        partition_of(d.job_id)
        for _ in range(14)
        for d in house.run(house.scheduling.claim(scheduler, (), 100)).dispatches
    }
    assert len(served) == 64
