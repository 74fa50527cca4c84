"""Users' changes to stored jobs: update, pause, resume and trigger."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from rota.sched.base.errors import Conflict, NotFound, Refused, UsageError
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.model.attempts import End
from rota.sched.model.edits import Definition, Edited, Pause, Resume, Trigger, Triggered, Update
from rota.sched.model.job import JobRef, NewJob
from rota.sched.model.retry_and_policy import policy
from rota.sched.timing.schedule import Misfire, Once, Schedule, When, at, cron, every
from rota.sched.timing.ticks import jitter_of
lazy from rota.sched.store.conformance.testbed import Cluster

ME = "me@here"


def _stored(cluster: Cluster, when: When, **fields: Any) -> NewJob:
    job = cluster.job(when=when, **fields)
    cluster.submit(job)
    return job


def _update(cluster: Cluster, job: NewJob, when: When | None = None, **words: Any) -> Edited:
    own = {name: words.pop(name) for name in ("args", "version", "reason", "run_now") if name in words}
    return cluster.change(job.id, Update(ME, when=when, parts=words, **own))


def _trigger(cluster: Cluster, job: NewJob) -> Triggered:
    return cluster.change(job.id, Trigger(ME))


def _end_all(cluster: Cluster, *dispatches: Any) -> None:
    begun = cluster.begin(cluster.join("worker"), *dispatches)
    assert len(begun) == len(dispatches)
    cluster.run(cluster.store.settle([End(b.key, b.fence, "succeeded") for b in begun]))


def _at(text: str) -> datetime:
    return datetime.fromisoformat(text)


def test_a_changed_schedule_has_its_first_tick_after_now(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, every("7d"), name="weekly")
    cluster.testbed.pass_time(6 * 86_400)
    done = _update(cluster, job, every("60s"), reason="more often")
    now = cluster.now()
    assert (done.changed, done.version, done.runs, done.skipped) == (True, 2, 0, 0)
    assert now < _at(done.next) <= now + timedelta(seconds=60)
    assert cluster.claim(scheduler) == []
    cluster.testbed.pass_time(60)
    assert len(cluster.claim(scheduler)) == 1
    assert cluster.outcomes(job.id) == []
    (change,) = cluster.future(job.id)["changes"]
    assert [change[name] for name in ("did", "by", "reason", "version")] == ["changed", ME, "more often", 2]
    assert (change["from"], change["to"]) == ({"every": 604_800.0}, {"every": 60.0})


def test_an_update_keeps_all_other_fields(cluster: Cluster) -> None:
    job = _stored(cluster, cron("0 2 * * *", tz="Europe/Paris", jitter=30, misfire="skip"), policy=policy(timeout=5))
    _update(cluster, job, tz="Europe/Rome", misfire=None, expires=60, args={"n": 2})
    row = cluster.future(job.id)
    assert row["schedule"] == {"cron": "0 2 * * *", "tz": "Europe/Rome", "jitter": 30.0}
    assert (row["policy"], row["args"]) == ({"timeout": 5.0, "expires": 60.0}, {"n": 2})
    _update(cluster, job, retry={"attempts": 3, "base": 1})
    _update(cluster, job, retry={"attempts": 4})
    assert cluster.future(job.id)["policy"]["retry"] == {"attempts": 4, "base": 1.0}
    _update(cluster, job, retry={"base": None})
    assert cluster.future(job.id)["policy"]["retry"] == {"attempts": 4}
    _update(cluster, job, retry={"attempts": None})
    assert "retry" not in cluster.future(job.id)["policy"]
    _update(cluster, job, retry={"attempts": 2})
    _update(cluster, job, retry=None)
    _update(cluster, job, every=90)
    assert cluster.future(job.id)["schedule"] == {"every": 90.0, "jitter": 30.0}
    _update(cluster, job, cron="@daily", timeout=None)
    row = cluster.future(job.id)
    assert (row["schedule"], row["policy"]) == ({"cron": "@daily", "jitter": 30.0}, {"expires": 60.0})


def test_an_update_of_an_old_version_is_refused_with_the_changes_since(cluster: Cluster) -> None:
    job = _stored(cluster, every(60))
    assert _update(cluster, job, every=90, version=1, reason="calmer").version == 2
    with pytest.raises(Conflict, match=r"at version 2, not 1 \(changed by me@here at .*: every\)"):
        _update(cluster, job, every=30, version=1)
    assert cluster.future(job.id)["schedule"] == {"every": 90.0}
    assert _update(cluster, job, every=30, version=2).version == 3


def test_a_repeated_update_takes_effect_once(cluster: Cluster) -> None:
    job = _stored(cluster, every(3600))
    update = Update(ME, parts={"every": 60}, version=1, run_now=True)
    first, again = (cluster.change(job.id, update) for _ in range(2))
    assert (first.version, first.run) == (again.version, again.run)
    assert len(cluster.shown(job.id).runs) == 1
    assert _update(cluster, job, every=60, version=1).changed is False  # there is nothing to change
    assert cluster.future(job.id)["version"] == 2
    assert len(cluster.future(job.id)["changes"]) == 1


def test_the_latest_changes_are_kept(cluster: Cluster) -> None:
    job = _stored(cluster, every(60))
    for n in range(25):
        _update(cluster, job, every=100 + n)
    row = cluster.future(job.id)
    assert (row["version"], len(row["changes"]), row["changes"][-1]["version"]) == (26, 20, 26)


def test_a_due_tick_runs_once_by_the_old_definition(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, every(60))
    cluster.testbed.pass_time(60.5)
    before = cluster.future(job.id)["scheduled_for"]
    done = _update(cluster, job, every=3600, args={"n": 2})
    assert (done.runs, done.skipped) == (1, 0)
    (dispatch,) = cluster.claim(scheduler)
    assert (dispatch.scheduled_for, cluster.args_of(dispatch)) == (before, {"n": 1})
    _end_all(cluster, dispatch)
    assert cluster.claim(scheduler) == []
    cluster.testbed.pass_time(3600)
    (dispatch,) = cluster.claim(scheduler)
    assert cluster.args_of(dispatch) == {"n": 2}


def test_ticks_missed_before_a_change_follow_the_old_misfire_policy(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cases: list[tuple[Misfire, int]] = [("run_latest", 1), ("run_all", 20), ("skip", 0)]
    for misfire, runs in cases:
        job = _stored(cluster, every(600, misfire=misfire, catchup_limit=20, grace=1))
        cluster.testbed.pass_time(36_300)
        assert _update(cluster, job, every=300).runs == runs
        assert len(cluster.claim(scheduler)) == runs
        assert cluster.outcomes(job.id) == ["skipped"]
        assert _at(cluster.future(job.id)["scheduled_for"]) > cluster.now()
        cluster.cancel(job.id)


def _with_jitter(now: datetime, every_seconds: float, jitter: float) -> tuple[str, Schedule]:
    """A job id and a schedule. If the job is submitted now, jitter delays its next run by about half of `jitter`."""
    schedule = every(every_seconds, jitter=jitter, start="2020-01-01T00:00:00Z")
    assert schedule.start is not None
    tick = schedule.start + ((now - schedule.start) // timedelta(seconds=every_seconds) + 1) * timedelta(
        seconds=every_seconds
    )
    while True:
        job_id = new_job_id()
        if 0.4 * jitter < jitter_of(schedule, job_id, tick, None).total_seconds() < 0.6 * jitter:
            return job_id, schedule


def test_a_tick_that_waits_for_its_jitter_keeps_its_due_time(cluster: Cluster) -> None:
    scheduler = cluster.join()
    for kind in ({"every": 60.0, "jitter": None, "start": None}, {"cron": "0 0 1 1 *", "jitter": None, "start": None}):
        job_id, schedule = _with_jitter(cluster.now(), 1e6, 50_000)
        job = _stored(cluster, schedule, id=job_id)
        row = cluster.future(job.id)
        tick, due = _at(row["scheduled_for"]), _at(row["next_run_at"])
        assert due - tick > timedelta(seconds=1000)
        ahead = (tick - cluster.now()).total_seconds()
        cluster.testbed.pass_time(ahead + 600)
        assert _update(cluster, job, **kind).runs == 1
        assert cluster.claim(scheduler) == []
        assert cluster.claim(scheduler) == []
        (run,) = cluster.shown(job.id).runs
        assert abs(_at(run["ready_at"]) - _at(run["scheduled_for"]) - (due - tick)).total_seconds() < 0.001
        cluster.change(job.id, Pause(ME))
        cluster.change(job.id, Resume(ME))
        assert cluster.claim(scheduler) + cluster.claim(scheduler) == []
        cluster.change(job.id, Pause(ME))
        cluster.testbed.pass_time((due - tick).total_seconds())
        assert cluster.claim(scheduler) == []
        cluster.change(job.id, Resume(ME))
        first, *caught_up = sorted(d.scheduled_for for d in cluster.claim(scheduler))
        assert (first, len(caught_up)) == (run["scheduled_for"], int("every" in kind))
        cluster.cancel(job.id)


def test_of_all_policies_only_jitter_moves_the_due_time(cluster: Cluster) -> None:
    job = _stored(cluster, every(3600, jitter=600))
    before = cluster.future(job.id)
    _update(cluster, job, misfire="run_all", catchup_limit=3, grace="5m", overlap="skip")
    after = cluster.future(job.id)
    assert [after[n] for n in ("scheduled_for", "next_run_at")] == [before[n] for n in ("scheduled_for", "next_run_at")]
    _update(cluster, job, jitter=None)
    after = cluster.future(job.id)
    assert after["scheduled_for"] == before["scheduled_for"] == after["next_run_at"]


def test_a_change_to_a_schedule_without_ticks_is_refused(cluster: Cluster) -> None:
    job = _stored(cluster, every(3600))
    before = cluster.future(job.id)
    with pytest.raises(UsageError, match="never fires"):
        _update(cluster, job, end="2020-01-01T00:00:00Z")
    with pytest.raises(UsageError, match="has a schedule"):
        _update(cluster, job, Once(after=5))
    assert cluster.future(job.id) == before


def test_a_changed_job_is_a_duplicate_only_of_its_new_definition(cluster: Cluster) -> None:
    first, same, other = (
        cluster.job(when=every(when), name="n", request=request) for when, request in ((60, "a"), (60, "a"), (90, "b"))
    )
    cluster.submit(first)
    request = Definition("send", "mail", None, '{"n":1}', every(90), policy()).request
    _update(cluster, first, every=90)
    (answer,) = cluster.submit(cluster.job(when=every(90), name="n", request=request))
    assert answer == JobRef(first.id, duplicate=True)
    for each in (same, other):
        (answer,) = cluster.submit(each)
        assert "name 'n' belongs to job" in str(answer)
    assert cluster.submit(first, repeated=True) == [JobRef(first.id, duplicate=True)]


def test_run_now_adds_exactly_one_run(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, every(3600))
    assert _update(cluster, job, every=60, args={"n": 3}, run_now=True).run
    (dispatch,) = cluster.claim(scheduler)
    assert cluster.args_of(dispatch) == {"n": 3}
    assert cluster.claim(scheduler) == []


def test_a_one_off_job_can_get_a_new_time_and_new_arguments(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, Once(after=3600))
    moved = _update(cluster, job, at(datetime(2020, 1, 1, tzinfo=UTC)), args={"n": 5})
    assert moved.next == "2020-01-01T00:00:00.000000Z"
    (dispatch,) = cluster.claim(scheduler)
    assert (dispatch.scheduled_for, cluster.args_of(dispatch)) == (moved.next, {"n": 5})
    with pytest.raises(NotFound, match="no future"):
        _update(cluster, job, Once(after=5))
    with pytest.raises(UsageError, match="runs once"):
        _update(cluster, _stored(cluster, Once(after=60)), misfire="skip")


def test_later_ticks_go_to_the_new_queue(cluster: Cluster) -> None:
    """This includes ticks (scheduled times) that have passed, and wait for the job's run in the old queue to end."""
    scheduler, cluster.queues = cluster.join(), ["mail", "slow"]
    job = _stored(cluster, every(60, overlap="wait"), name="n")
    cluster.testbed.pass_time(60.5)
    (alive,) = cluster.claim(scheduler)
    for changed in (True, False):
        cluster.testbed.pass_time(60.5)
        assert cluster.claim(scheduler) == []
        assert _update(cluster, job, queue="slow").changed == changed
        assert cluster.claim(scheduler) == []
    _end_all(cluster, alive)
    (alive,) = cluster.claim(scheduler)
    assert alive.queue == "slow"
    assert (cluster.future(job.id)["queue"], cluster.future(job.id)["changes"][-1]["to"]) == ("slow", {"queue": "slow"})
    request = Definition("send", "slow", None, '{"n":1}', every(60, overlap="wait"), policy()).request
    assert cluster.submit(cluster.job(name="n", when=every(60), request=request)) == [JobRef(job.id, duplicate=True)]


def test_a_due_tick_stays_in_the_old_queue(cluster: Cluster) -> None:
    scheduler, cluster.queues = cluster.join(), ["mail", "slow"]
    job = _stored(cluster, every(60))
    cluster.testbed.pass_time(60.5)
    assert _update(cluster, job, every=3600, queue="slow").runs == 1
    assert [dispatch.queue for dispatch in cluster.claim(scheduler)] == ["mail"]


def test_a_job_that_leaves_a_paused_queue_is_due_now(cluster: Cluster) -> None:
    """Schedulers scan a queue from where they last stopped. In the new queue, that is after the job's old due time."""
    job = _stored(cluster, Once(after=60))
    cluster.change("mail", Pause(ME, queue=True))
    cluster.testbed.pass_time(3600)
    before = cluster.now()
    _update(cluster, job, queue="slow")
    assert _at(cluster.future(job.id)["next_run_at"]) >= before
    assert "slow" in cluster.open_queues()


@pytest.mark.parametrize("queue", [None, 5, "a b", ""])
def test_an_invalid_queue_name_is_refused(cluster: Cluster, queue: Any) -> None:
    with pytest.raises(UsageError, match="queue"):
        _update(cluster, _stored(cluster, every(60)), queue=queue)


# Pause and resume.


def test_a_paused_job_is_not_claimed_and_records_who_paused_it(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, every(60))
    paused = cluster.change(job.id, Pause(ME, "too many"))
    assert (paused.changed, paused.paused, paused.by, paused.reason) == (True, True, ME, "too many")
    again = cluster.change(job.id, Pause("you@there"))
    assert (again.changed, again.by, again.at) == (False, ME, paused.at)
    cluster.testbed.pass_time(3600)
    assert cluster.claim(scheduler) == []
    assert cluster.shown(job.id).state == "paused"
    resumed = cluster.change(job.id, Resume("you@there", "fewer now"))
    assert (resumed.changed, resumed.paused, resumed.by) == (True, False, None)
    assert cluster.change(job.id, Resume(ME)).changed is False
    assert [(c["did"], c["by"], c["reason"]) for c in cluster.future(job.id)["changes"]] == [
        ("paused", ME, "too many"),
        ("resumed", "you@there", "fewer now"),
    ]


def test_ticks_missed_during_a_pause_follow_the_misfire_policy(cluster: Cluster) -> None:
    scheduler = cluster.join()
    cases: list[tuple[Misfire, int]] = [("run_latest", 1), ("run_earliest", 1), ("run_all", 30), ("skip", 0)]
    for misfire, runs in cases:
        job = _stored(cluster, every(60, misfire=misfire, catchup_limit=30, grace=1))
        cluster.change(job.id, Pause(ME))
        cluster.testbed.pass_time(3630)
        cluster.change(job.id, Resume(ME))
        assert len(cluster.claim(scheduler)) == runs
        assert "skipped" in cluster.outcomes(job.id)
        cluster.cancel(job.id)


def test_a_paused_one_off_job_runs_after_the_pause(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, Once(after=60), policy=policy(expires=30))
    due = cluster.future(job.id)["next_run_at"]
    cluster.change(job.id, Pause(ME))
    cluster.change(job.id, Resume(ME))
    assert cluster.future(job.id)["next_run_at"] == due
    cluster.change(job.id, Pause(ME))
    cluster.testbed.pass_time(86_400)
    assert cluster.claim(scheduler) == []
    cluster.change(job.id, Resume(ME))
    _end_all(cluster, *cluster.claim(scheduler))
    assert cluster.outcomes(job.id) == ["succeeded"]


def test_changing_a_paused_schedule_skips_the_ticks_of_the_pause(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, every(60, misfire="run_all"))
    cluster.change(job.id, Pause(ME))
    cluster.testbed.pass_time(3600)
    assert _update(cluster, job, every=3600).runs == 0
    (past,) = cluster.shown(job.id).history
    assert past["outcome"] == "skipped"
    assert "60 ticks" in past["reason"]
    assert "paused when its schedule changed" in past["reason"]
    assert cluster.claim(scheduler) == []
    cluster.change(job.id, Resume(ME))
    assert cluster.claim(scheduler) == []


def test_a_resumed_job_is_due_now_at_the_earliest(cluster: Cluster) -> None:
    """Schedulers scan for due jobs from the time at which they last stopped.

    If the job kept its due time in the past, only one of their occasional scans from further back would find it.
    """
    job = _stored(cluster, Once(after=60))
    cluster.change(job.id, Pause(ME))
    cluster.testbed.pass_time(3600)
    before = cluster.now()
    cluster.change(job.id, Resume(ME))
    assert _at(cluster.future(job.id)["next_run_at"]) >= before


def test_a_paused_queue_is_not_claimed_and_the_status_shows_who_paused_it(cluster: Cluster) -> None:
    other = cluster.job()
    cluster.submit(cluster.job(queue="slow"), other)
    paused = cluster.change("slow", Pause(ME, "the other side is down", queue=True))
    assert (paused.changed, paused.by) == (True, ME)
    assert cluster.change("slow", Pause("you@there", queue=True)).by == ME
    assert cluster.open_queues() == ["mail"]
    cluster.testbed.pass_time(3600)
    status = cluster.run(cluster.store.status())
    assert "stalled" in status.degraded  # because of the other job
    cluster.cancel(other.id)
    assert "stalled" not in cluster.run(cluster.store.status()).degraded
    row = next(q for q in cluster.run(cluster.store.status()).queues if q["name"] == "slow")
    assert (row["paused"], row["paused_by"], row["paused_reason"]) == (True, ME, "the other side is down")
    assert cluster.change("slow", Resume(ME, queue=True)).changed
    assert cluster.change("slow", Resume(ME, queue=True)).changed is False
    assert cluster.open_queues() == ["mail", "slow"]
    with pytest.raises(NotFound, match="queue 'none' is unknown"):
        cluster.change("none", Pause(ME, queue=True))


# Trigger.


def test_a_trigger_adds_one_run_and_keeps_the_next_tick(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, every(3600))
    before, trigger = cluster.future(job.id)["scheduled_for"], Trigger(ME, "requested by phone")
    done, again = cluster.change(job.id, trigger), cluster.change(job.id, trigger)
    assert done == again
    (dispatch,) = cluster.claim(scheduler)
    assert RunKey(dispatch.job_id, dispatch.scheduled_for) == done.key
    _end_all(cluster, dispatch)
    row = cluster.future(job.id)
    assert row["scheduled_for"] == before
    assert [(c["did"], c["run"]) for c in row["changes"]] == [("triggered", done.key.scheduled_for)]


def test_a_trigger_respects_the_overlap_policy(cluster: Cluster) -> None:
    scheduler = cluster.join()
    alone, free = _stored(cluster, every(3600, overlap="skip")), _stored(cluster, every(3600))
    for job in (alone, free):
        _trigger(cluster, job)
    with pytest.raises(Refused, match="overlap=skip allows no second one"):
        _trigger(cluster, alone)
    with pytest.raises(Refused, match="is alive"):
        _update(cluster, alone, every=60, run_now=True)
    assert cluster.future(alone.id)["schedule"]["every"] == 3600
    _trigger(cluster, free)
    assert len(cluster.claim(scheduler)) == 3
    cluster.testbed.pass_time(3600)
    assert [d.job_id for d in cluster.claim(scheduler)] == [free.id]
    assert cluster.outcomes(alone.id) == ["skipped"]  # the triggered run counts for the overlap policy, too


def test_paused_schedules_can_be_triggered_but_one_off_jobs_cannot(cluster: Cluster) -> None:
    scheduler = cluster.join()
    job = _stored(cluster, every(3600))
    cluster.change(job.id, Pause(ME))
    assert _trigger(cluster, job).paused
    assert len(cluster.claim(scheduler)) == 1
    once = _stored(cluster, Once(after=60))
    with pytest.raises(Refused, match="runs once"):
        _trigger(cluster, once)
    with pytest.raises(Refused, match="runs once"):
        _update(cluster, once, args={"n": 2}, run_now=True)
    assert cluster.future(once.id)["args"] == {"n": 1}


def test_resume_and_trigger_find_a_retrying_job_that_runs_once(cluster: Cluster) -> None:
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=60)]))
    done = cluster.change(begun.key.job_id, Resume(ME))
    assert (done.paused, done.changed) == (False, False)
    with pytest.raises(NotFound, match="rota retry"):
        cluster.change(begun.key.job_id, Trigger(ME))
    cluster.cancel(begun.key.job_id)
    with pytest.raises(NotFound):
        cluster.change(begun.key.job_id, Resume(ME))
    with pytest.raises(NotFound):
        cluster.change(begun.key.job_id, Trigger(ME))
