"""A cancel, a key, a pause and a limit hold on every way to a start (docs/reference/rules.md has the table)."""

from contextlib import closing
from datetime import timedelta

import psycopg
import pytest
from rota import Client, Limit, Submission, UsageError
from rota.sched.base.ids import RunKey
from rota.sched.client.redrive import redriving
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.job import Call
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.sched.model.request import new_jobs
from rota.sched.store.common.changes.cancel_many import cancel_idle
from rota.sched.store.common.limits import shared_queues
from rota.sched.store.common.limits.admission import keeps_others_out
from rota.sched.store.common.submit import submit_jobs
from rota.sched.store.conformance.limits import _Gate
from rota.sched.timing.schedule import after, every

from tests.store.stores import drive, on_every_store

SEND = Call("send", {}, "mail")


class Way:
    def __init__(self, cluster, client):
        self.cluster, self.client, self.scheduler, self.worker = cluster, client, cluster.join(), cluster.join("worker")

    def begin(self):
        published = [*self.cluster.claim(self.scheduler), *self.cluster.claim(self.scheduler)]
        return self.cluster.begin(self.worker, *published) if published else []

    def end(self, run, kind, **more):
        assert self.cluster.run(self.cluster.store.settle([End(run.key, run.fence, kind, **more)])) == {}

    def die(self, **options):
        job = self.client.submit(SEND, **options)
        self.end(*self.begin(), "dead")
        return job


@pytest.fixture
def way(user_store):
    with closing(Client(user_store.cluster.store, "ann")) as client:
        yield Way(user_store.cluster, client)


@on_every_store
@pytest.mark.parametrize("kind", ["retry", "snooze", "release", "lost"])
def test_after_a_cancel_no_further_attempt_begins(way, kind):
    job = way.client.submit(SEND)
    (run,) = way.begin()
    assert way.client.cancel(job, reason="over").running == 1
    (row,) = way.client.get(job).runs
    assert (row["cancel_requested"], row["cancel_reason"]) == (False, "cancelled by ann: over")
    if kind == "lost":
        way.cluster.run(way.cluster.store.leave(way.worker))
        way.cluster.sweep()
        way.worker = way.cluster.join("worker")
    else:
        way.end(run, kind, redispatch=True)
    assert way.begin() == []
    assert [(row["outcome"], row["reason"]) for row in way.client.get(job).history] == [
        ("cancelled", "cancelled by ann: over")
    ]


@on_every_store
def test_a_cancelled_attempt_can_die_and_its_redrive_has_all_attempts(way):
    job = way.client.submit(SEND)
    (run,) = way.begin()
    way.client.cancel(job)
    way.end(run, "dead")
    assert len(way.client.redrive(job)) == 1
    way.end(*way.begin(), "retry", redispatch=True)
    assert len(way.begin()) == 1


@pytest.mark.tier("core")
@on_every_store
@pytest.mark.parametrize("which", [{}, {"limit": 2}], ids=["all", "limit"])
def test_of_the_jobs_of_a_key_one_is_alive_at_a_time_also_after_redrives(way, which):
    first, second, third = (way.die(key="k", on_conflict="keep") for _ in range(3))
    done = way.client.redrive(everything=True, **which)
    assert [key.job_id for key in done.runs] == [third.id]
    assert {*done.left.values()} == {
        f"job {third.id} now has the same job key: redrive this run after that job has ended, or discard it"
    }
    way.end(*way.begin(), "dead")
    assert [key.job_id for key in way.client.redrive(first, second).runs] == [first.id]
    assert way.client.submit(SEND, key="k", on_conflict="keep").id == first.id
    assert way.client.redrive(third).runs == []
    way.end(*way.begin(), "succeeded")
    assert len(way.client.redrive(third)) == 1


@on_every_store
@pytest.mark.parametrize("order", [(0, 1, 2), (2, 0, 1)])
def test_a_dry_run_counts_one_job_of_a_key_in_all_its_batches(way, order):
    jobs = [way.die(key="k", on_conflict="keep") for _ in range(3)]
    keys = [RunKey(jobs[n].id, way.client.get(jobs[n]).dead[0]["scheduled_for"]) for n in order]
    for dry_run in (True, False):
        plan = redriving(way.client.store, DeadFilter(keys, portion=1), Redrive("ann"), dry_run=dry_run)
        done = way.client._do(plan)
        assert (done.runs, done.kinds) == (keys[:1], dict.fromkeys(keys[1:], "key_taken"))


@pytest.mark.tier("core")
@on_every_store
def test_the_backfill_of_a_paused_schedule_waits_for_the_resume(way):
    job = way.client.submit(SEND, every("3650d", start="2010-01-01T00:00:00Z", overlap="skip"))
    way.client.pause(job)
    way.cluster.testbed.pass_time(5)
    way.client.backfill(job, "2010-01-01", "2010-01-02", unknown=True)
    way.cluster.testbed.pass_time(60)
    assert way.begin() == []
    way.client.resume(job)
    assert len(way.begin()) == 1


@on_every_store
@pytest.mark.parametrize("other", ["dead", "running"])
def test_the_redriven_runs_of_a_schedule_that_has_ended_still_do_not_overlap(way, other):
    job = way.client.submit(SEND, every("1m", overlap="skip", max_runs=2))
    for last in (False, True):
        way.cluster.testbed.pass_time(61)
        (run,) = way.begin()
        if not last or other == "dead":
            way.end(run, "dead")
    assert way.client.get(job).job is None
    way.client.redrive(job)
    assert len(way.begin()) == (other == "dead")
    assert sorted(row["state"] for row in way.client.runs(job=job)) == ["held", "running"]


@on_every_store
def test_a_cancel_by_filter_spares_a_job_that_no_longer_matches(way, monkeypatch):
    job = way.client.submit(Call("send", {"customer": 7}, "mail"), after("1h"))

    def late(*arguments):
        monkeypatch.undo()
        way.client.update(job, arg={"customer": 8})
        return cancel_idle(*arguments)

    monkeypatch.setattr("rota.sched.client.cancel.cancel_idle", late)
    assert way.client.cancel(arg={"customer": 7}).nothing
    assert [row["args"] for row in way.client.jobs(job=job)] == [{"customer": 8}]


@on_every_store
def test_an_update_keeps_the_other_arguments_or_says_which_it_drops(way):
    job = way.client.submit(Call("send", {"days": 30, "customer": "acme"}, "mail"), every("1h"))
    way.client.update(job, arg={"days": 7})
    assert way.client.get(job).job["args"] == {"days": 7, "customer": "acme"}
    with pytest.raises(UsageError, match="args and arg"):
        way.client.update(job, args={}, arg={"days": 1})
    with pytest.warns(UserWarning, match="has dropped the stored customer"):
        assert way.client.update(job, args={"days": 1}).dropped == ("customer",)


def report(gate, node, figures):
    gate.cluster.run(gate.cluster.store.beat(node, figures))
    gate.cluster.testbed.pass_time(5)


@pytest.mark.tier("core")
@on_every_store
def test_a_queue_without_workers_gives_its_slots_back_until_it_has_one(user_store, monkeypatch):
    monkeypatch.setattr(shared_queues, "FRESH", timedelta())
    cluster = user_store.cluster
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster, Limit("imports", running=2))
    cluster.submit(*(cluster.job(queue="other") for _ in range(5)))
    stale = gate.claim()
    assert len(stale) == 2
    report(gate, gate.scheduler, {"queues": {"mail": {"consumers": 1}, "other": {"consumers": 0}}})
    for _ in range(3):
        cluster.submit(job := cluster.job())
        (run,) = gate.begin()
        assert run.key.job_id == job.id
        gate.end(run)
        assert gate.claim() == []
    assert cluster.begins(gate.worker, *stale).begun == []
    report(gate, gate.scheduler, {"queues": {"other": {"consumers": 1}}})
    assert len(gate.begin()) == 2


@on_every_store
def test_the_status_reports_a_queue_without_workers_whose_runs_are_all_held(user_store):
    cluster = user_store.cluster
    gate = _Gate(cluster, Limit("imports", running=1))
    gate.change(PauseLimit("imports", None, "me"))
    cluster.submit(job := cluster.job())
    assert gate.claim() == []
    report(gate, gate.worker, {"serves": ["other"]})

    def degraded(consumers):
        report(gate, gate.scheduler, {"queues": {"mail": {"ready": 0, "consumers": consumers, "capped": False}}})
        return cluster.run(cluster.store.status()).degraded

    assert (degraded(1), degraded(0)) == ([], ["no_consumers"])
    with closing(Client(cluster.store, "ann")) as client:
        client.pause(job.id)
    assert degraded(0) == []


@on_every_store
def test_a_queue_without_workers_gives_a_tenants_slot_to_a_run_that_is_not_first_in_its_line(user_store, monkeypatch):
    monkeypatch.setattr(shared_queues, "FRESH", timedelta())
    cluster = user_store.cluster
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster)
    for change in (*(SetLimit(f"tenant:{name}", running=1) for name in "ab"), PauseLimit("tenant:a", None, "me")):
        gate.change(change)
    cluster.submit(cluster.job(queue="other", tenant="b"))
    assert len(gate.claim()) == 1
    report(gate, gate.scheduler, {"queues": {"mail": {"consumers": 1}, "other": {"consumers": 0}}})
    cluster.submit(cluster.job(tenant="a"), job := cluster.job(tenant="b"))
    assert [each.job_id for each in gate.claim()] == [job.id]


@on_every_store
def test_under_a_shared_limit_queues_get_their_turns_by_weight(user_store):
    cluster = user_store.cluster
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster, Limit("imports", running=5))
    report(gate, gate.worker, {"weights": {"other": 10**12}})
    gate.change(PauseLimit("imports", None, "me"))
    for queue in cluster.queues:
        cluster.submit(*(cluster.job(queue=queue) for _ in range(5)))
        assert gate.claim() == []
    gate.change(PauseLimit("imports", 0, "me"))
    assert [each.queue for each in gate.claim()] == ["other"] * 5


@pytest.mark.tier("core")
@on_every_store
def test_a_rate_counts_from_the_start_of_a_run_that_has_waited_for_its_worker(user_store):
    cluster = user_store.cluster
    gate = _Gate(cluster, Limit("imports", rate="1/h"))
    cluster.submit(cluster.job(), cluster.job())
    (first,) = gate.claim()
    cluster.testbed.pass_time(3500)
    assert gate.claim() == []
    gate.end(*cluster.begin(gate.worker, first))
    cluster.testbed.pass_time(3000)
    assert gate.claim() == []
    cluster.testbed.pass_time(700)
    assert len(gate.claim()) == 1


@on_every_store
def test_a_run_that_was_not_held_yet_waits_for_the_real_start_before_it(user_store):
    cluster = user_store.cluster
    gate = _Gate(cluster, Limit("imports", rate="1/h"))
    cluster.submit(cluster.job())
    (first,) = gate.claim()
    cluster.testbed.pass_time(3500)
    (run,) = cluster.begin(gate.worker, first)
    assert run.paced
    gate.end(run)
    cluster.testbed.pass_time(200)
    cluster.submit(cluster.job())
    assert gate.claim() == []
    (held,) = cluster.run(cluster.store.described(cluster.find("run")))
    assert held["waits"]["why"] == "its rate is 1/h"
    cluster.testbed.pass_time(3401)
    assert len(gate.begin()) == 1


@on_every_store
def test_a_queue_without_workers_does_not_use_up_the_rate_of_another(user_store):
    cluster = user_store.cluster
    cluster.queues = ["mail", "other"]
    gate = _Gate(cluster, Limit("imports", rate="1/h"))
    cluster.submit(cluster.job(queue="other"), cluster.job(queue="other"))
    assert len(gate.claim()) == 1
    cluster.testbed.pass_time(3700)
    assert gate.claim() == []
    cluster.submit(cluster.job())
    assert len(gate.begin()) == 1


@on_every_store
def test_a_run_that_is_a_moment_too_early_keeps_its_message(user_store, monkeypatch):
    for store in ("postgres.runs", "sql"):
        monkeypatch.setattr(f"rota.sched.store.{store}.begin_and_end.MOMENT", 3600)
    gate, published = two_that_have_waited(user_store.cluster)
    (standing,) = user_store.cluster.begins(gate.worker, *published).refused.values()
    assert (*standing[:3], standing.early) == ("waiting", published[1].dispatch, "send", True)
    user_store.cluster.testbed.pass_time(standing.seconds)
    assert len(user_store.cluster.begin(gate.worker, published[1])) == 1


def two_that_have_waited(cluster):
    cluster.queues = ["mail", "other"]
    gate, published = _Gate(cluster, Limit("imports", rate="1/h")), []
    for queue in cluster.queues:
        cluster.submit(cluster.job(queue=queue))
        published += gate.claim()
        cluster.testbed.pass_time(3700)
    return gate, published


@on_every_store
def test_the_runs_of_two_queues_that_have_waited_do_not_start_together(user_store):
    cluster = user_store.cluster
    gate, published = two_that_have_waited(cluster)
    begins = cluster.begins(gate.worker, *published)
    assert [run.key.job_id for run in begins.begun] == [published[0].job_id]
    assert [(each.dispatch, each.early) for each in begins.refused.values()] == [(None, False)]
    assert (gate.claim(), gate.states()) == ([], {"running": 1, "held": 1})
    cluster.testbed.pass_time(3601)
    assert len(gate.begin()) == 1


@on_every_store
def test_the_retry_of_a_run_in_a_paused_queue_waits_for_the_resume(way):
    way.client.submit(SEND)
    (message,) = way.cluster.claim(way.scheduler)
    (run,) = way.cluster.begin(way.worker, message)
    way.client.pause_queue("mail")
    way.end(run, "retry")
    assert (way.cluster.begin(way.worker, message), way.begin()) == ([], [])
    way.client.resume_queue("mail")
    assert [each.attempt for each in way.begin()] == [2]


@on_every_store
def test_only_a_run_that_needs_a_slot_keeps_others_out(user_store):
    cluster = user_store.cluster
    gate = _Gate(cluster, Limit("imports", rate="100/s"))
    cluster.submit(cluster.job())
    (run,) = gate.begin()
    assert not cluster.run(keeps_others_out(cluster.store, run.key))
    gate.change(SetLimit("imports", running=1))
    assert cluster.run(keeps_others_out(cluster.store, run.key))


def test_two_batches_cannot_add_each_other_under_repeatable_read(store_url):
    with Client.open(store_url) as client, psycopg.connect(store_url) as one, psycopg.connect(store_url) as two:
        adders = [client.submit(SEND, after("1h")).id for _ in range(2)]
        batches = [client.submit(SEND, needs=[adder]).id for adder in adders]
        for connection in (one, two):
            connection.execute("set transaction isolation level repeatable read; select 1")

        def add(connection, adder, other):
            (job,) = new_jobs([Submission(SEND, needs=[other])])
            drive(connection, submit_jobs(client.store, [job._replace(joins=adder)], own_transaction=False).queries())
            connection.commit()

        add(one, adders[0], batches[1])
        with pytest.raises(psycopg.errors.SerializationFailure):
            add(two, adders[1], batches[0])


@pytest.mark.parametrize("change", ["cancel", "pause"])
def test_an_old_snapshot_adds_no_member_to_a_batch_that_was_stopped_since(store_url, change):
    with Client.open(store_url) as client, psycopg.connect(store_url) as connection:
        adder = client.submit(SEND, after("1h")).id
        batch = client.submit(SEND, needs=[Submission(SEND, needs=[adder])])
        connection.execute("set transaction isolation level repeatable read; select 1")
        getattr(client, change)(batch, members=True)
        (job,) = new_jobs([SEND])
        with pytest.raises(psycopg.errors.SerializationFailure):
            drive(connection, submit_jobs(client.store, [job._replace(joins=adder)], own_transaction=False).queries())
