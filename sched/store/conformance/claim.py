"""Claims of schedulers: `claim` turns due one-off jobs into runs, and `fire` the due ticks of schedules."""

from datetime import UTC, datetime, timedelta

import pytest
from rota.sched.base.errors import Superseded
from rota.sched.base.ids import partition_of
from rota.sched.timing.schedule import Once, Schedule, every
lazy from rota.sched.store.conformance.testbed import Cluster


def test_a_due_job_is_claimed_once(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit()
    (dispatch,) = cluster.claim(scheduler)
    assert dispatch.queue == "mail"
    assert cluster.args_of(dispatch) == {"n": 1}
    assert cluster.claim(scheduler) == []


def test_a_job_that_is_not_due_is_not_claimed(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit(cluster.job(when=Once(after=60)))
    assert cluster.claim(scheduler) == []


def test_a_job_in_the_past_is_due_at_once_and_keeps_its_tick(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit(cluster.job(when=Once(at=datetime(2020, 1, 1, tzinfo=UTC))))
    (dispatch,) = cluster.claim(scheduler)
    assert dispatch.scheduled_for == "2020-01-01T00:00:00.000000Z"


def test_dispatch_numbers_rise_from_claim_to_claim(cluster: Cluster) -> None:
    scheduler = cluster.join()
    numbers = []
    for _ in range(3):
        cluster.submit(cluster.job(), cluster.job())
        numbers += [d.dispatch for d in cluster.claim(scheduler)]
    assert numbers == sorted(set(numbers))


def test_a_dead_scheduler_cannot_claim(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit()
    cluster.lose(cluster.join(), scheduler)
    with pytest.raises(Superseded, match=str(scheduler)):
        cluster.claim(scheduler)


def test_a_dead_scheduler_cannot_fire_a_schedule_that_it_found_before(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit(cluster.job(when=Schedule(every=3600)))
    cluster.testbed.pass_time(3601)
    cluster.recover(scheduler)  # after a long time without sweeps, the first one declares no process dead
    assert cluster.run(cluster.scheduling.claim(scheduler, (), 0)).firing
    cluster.lose(cluster.join(), scheduler)
    with pytest.raises(Superseded, match=str(scheduler)):
        cluster.run(cluster.scheduling.fire(scheduler, 100))


def test_a_claim_moves_a_schedule_to_its_next_tick(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = cluster.job(when=Schedule(every=3600))
    cluster.submit(job)
    cluster.testbed.pass_time(3601)
    before = cluster.future(job.id)["scheduled_for"]
    (dispatch,) = cluster.claim(scheduler)
    assert dispatch.job_id == job.id
    assert dispatch.scheduled_for == before
    after = cluster.future(job.id)
    assert datetime.fromisoformat(after["scheduled_for"]) - datetime.fromisoformat(before) == timedelta(hours=1)
    assert after["next_run_at"] == after["scheduled_for"]
    assert cluster.claim(scheduler) == []


def test_missed_ticks_are_recorded_in_history(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = cluster.job(when=Schedule(every=60, misfire="run_latest"))
    cluster.submit(job)
    cluster.testbed.pass_time(3600)
    assert len(cluster.claim(scheduler)) == 1
    assert cluster.outcomes(job.id) == ["skipped"]


def test_an_overlapping_tick_is_skipped_with_a_reason(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = cluster.job(when=Schedule(every=60, overlap="skip"))
    cluster.submit(job)
    for _ in range(2):
        cluster.testbed.pass_time(60.5)
        claimed = cluster.claim(scheduler)
    assert claimed == []
    (past,) = cluster.shown(job.id).history
    assert past["outcome"] == "skipped"
    assert "overlap" in past["reason"]


def test_ready_runs_get_a_new_dispatch_number(cluster: Cluster) -> None:
    scheduler, worker, dispatch, begun = cluster.started()
    cluster.lose(scheduler, worker)
    (again,) = cluster.claim(scheduler)
    assert again.job_id == dispatch.job_id
    assert again.dispatch > dispatch.dispatch
    assert cluster.standing(begun.key).state == "waiting"
    assert cluster.claim(scheduler) == []


def test_a_closed_queue_is_not_claimed_until_it_opens_again(cluster: Cluster) -> None:
    scheduler = cluster.join()
    schedule = cluster.job(queue="mail", when=every(60))
    cluster.submit(cluster.job(queue="mail"), cluster.job(queue="slow"), schedule)
    cluster.testbed.pass_time(61)
    assert [d.queue for d in cluster.claim(scheduler, closed=["mail"])] == ["slow"]
    assert len(cluster.claim(scheduler)) == 2


def test_a_claim_returns_when_the_next_one_is_worthwhile(cluster: Cluster) -> None:
    scheduler = cluster.join()
    for _ in range(100):
        cluster.submit(cluster.job(), later := cluster.job(when=Once(after=0.9)))
        claims = [cluster.run(cluster.scheduling.claim(scheduler, (), 100)) for _ in range(3)]
        view = cluster.shown(later.id)
        if view.job and cluster.now() < datetime.fromisoformat(view.job["next_run_at"]):
            break
        cluster.claim(scheduler)  # the machine was so slow that the later job is due
    assert [len(claim.dispatches) for claim in claims] == [1, 0, 0]
    assert claims[0].wait == 0
    assert 0 < claims[2].wait <= 0.9


def test_a_claim_returns_active_queues_with_their_caps(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit(cluster.job(queue="slow"))
    assert cluster.run(cluster.scheduling.claim(scheduler, (), 100)).queues == {"slow": 20_000}


def test_claim_takes_one_off_jobs_and_fire_takes_schedules(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cluster.submit(schedule := cluster.job(when=every(60)))
    cluster.testbed.pass_time(61)
    cluster.submit(once := cluster.job())
    cluster.testbed.wake()
    claimed = cluster.run(cluster.scheduling.claim(scheduler, (), 100))
    assert ([d.job_id for d in claimed.dispatches], claimed.firing) == ([once.id], True)
    fired = cluster.run(cluster.scheduling.fire(scheduler, 100))
    assert [d.job_id for d in fired.dispatches] == [schedule.id]


@pytest.mark.parametrize("ready", [False, True])
def test_no_partition_starves_under_overload(cluster: Cluster, ready: bool) -> None:
    """A job's id assigns it to one of 64 partitions. If more is due than one claim takes, each must still be served."""
    old, scheduler = cluster.join(), cluster.join()
    cluster.submit(*[cluster.job() for _ in range(2000)])
    if ready:  # as after a redrive of all runs
        while cluster.claim(old):
            pass
        cluster.lose(scheduler, old)
    served = {
        partition_of(d.job_id)
        for _ in range(14)
        for d in cluster.run(cluster.scheduling.claim(scheduler, (), 100)).dispatches
    }
    assert len(served) == 64
