"""Access rights of AMQP users, and unused queues."""

from typing import Any

import pytest
from rota.sched.base.errors import NotFound, Refused
from rota.sched.model.access import Right, Sender
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Cancel, Pause, Update
from rota.sched.model.job import JobRef, NewJob
from rota.sched.model.names import HandlerRow
from rota.sched.timing.schedule import Schedule
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.store.conformance.testbed import Cluster

_DAILY = Schedule(every=86400)
_SHOP, _OPS = Sender("shop", ["change"]), Sender("ops", ["change"])


def _submitted(cluster: Cluster, *jobs: NewJob) -> None:
    """Stores jobs of AMQP users, who temporarily get the right to submit them."""
    cluster.submit(cluster.job(queue="mail", when=_DAILY))  # creates the queue
    everyone = [Right("*", "submit")]
    cluster.run(cluster.store.access(allow=everyone))
    assert cluster.submit(*jobs) == [JobRef(job.id, duplicate=False) for job in jobs]
    cluster.run(cluster.store.access(revoke=everyone))


def _may(cluster: Cluster, job: NewJob, sender: Sender) -> bool:
    """Whether the sender may change the job."""
    try:
        cluster.change(job.id, Pause(sender.user, sender=sender))
    except NotFound:
        with pytest.raises(NotFound):
            cluster.change(job.id, Cancel(sender.user, sender=sender, running=True))
        return False
    return True


def _dead(cluster: Cluster, **fields: Any) -> RunKey:
    """A dead run of a one-off job, whose row in `job` is gone."""
    scheduler, worker, job = cluster.join(), cluster.join("worker"), cluster.job(**fields)
    _submitted(cluster, job)
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", "broken")]))
    return begun.key


def test_users_can_change_only_their_own_jobs(cluster: Cluster) -> None:
    own = cluster.job(when=_DAILY, submitter="shop")
    unknown, trusted = cluster.job(when=_DAILY, submitter=""), cluster.job(when=_DAILY)
    _submitted(cluster, own, unknown, trusted)
    assert [_may(cluster, job, _SHOP) for job in (own, unknown, trusted)] == [True, False, False]
    assert not _may(cluster, own, _OPS)
    assert cluster.change(trusted.id, Pause("ann@here")).changed


@pytest.mark.parametrize(
    ("right", "allowed"),
    [
        (Right("ops", "change"), True),
        (Right("*", "change"), True),
        (Right("ops", "change", "send", "mail", "acme"), True),
        (Right("ops", "redrive"), False),
        (Right("shop", "change"), False),
        (Right("ops", "change", "sent"), False),
        (Right("ops", "change", None, "post"), False),
        (Right("ops", "change", None, None, "umbrella"), False),
        (Right("ops", "change", None, None, ""), False),
    ],
)
def test_a_right_covers_matching_jobs_until_it_is_revoked(cluster: Cluster, right: Right, *, allowed: bool) -> None:
    job = cluster.job(when=_DAILY, submitter="web", tenant="acme")
    _submitted(cluster, job)
    for _ in range(2):
        cluster.run(cluster.store.access(allow=[right]))
    assert _may(cluster, job, _OPS) == allowed
    assert cluster.run(cluster.store.access(revoke=[Right(right.user, right.action)])) == [right]
    assert not _may(cluster, job, _OPS)


def test_shell_commands_need_an_explicit_right(cluster: Cluster) -> None:
    job = cluster.job(when=_DAILY, submitter="shop", handler="rota_command")
    cluster.submit(cluster.job())  # creates the queue
    for right in (None, Right("shop", "submit"), Right("shop", "submit", "rota_command")):
        if right is not None:
            cluster.run(cluster.store.access(allow=[right, right._replace(action="change")]))
        (answer,) = cluster.submit(job)
        named = right is not None and right.handler is not None
        assert isinstance(answer, JobRef) == named
        assert named or "user 'shop' may not submit rota_command to queue mail" in str(answer)
    assert _may(cluster, job, _SHOP)
    cluster.run(cluster.store.access(revoke=[Right("shop", "change", "rota_command")]))
    assert not _may(cluster, job, _SHOP)


def test_changing_arguments_needs_the_right_to_submit(cluster: Cluster) -> None:
    job = cluster.job(when=_DAILY, tenant="acme")
    cluster.submit(job)
    cluster.run(cluster.store.access([Right("ops", "change")]))

    sooner, other = Update("ops", sender=_OPS, parts={"every": 60}), Update("ops", sender=_OPS, args={"n": 2})
    assert cluster.change(job.id, sooner).version == 2
    with pytest.raises(Refused, match="user 'ops' may not submit send to queue mail for tenant acme"):
        cluster.change(job.id, other)
    cluster.run(cluster.store.access([Right("ops", "submit", tenant="acme")]))
    assert cluster.change(job.id, other).version == 3


def test_dead_runs_keep_their_submitter(cluster: Cluster) -> None:
    own, other = _dead(cluster, submitter="shop"), _dead(cluster, submitter="web")
    sender = Sender("shop", ["redrive"])
    (why,) = cluster.run(cluster.store.redrive(DeadFilter(keys=[other], sender=sender), Redrive("shop"))).left.values()
    assert "there is no job" in why
    done = cluster.run(cluster.store.redrive(DeadFilter(sender=sender), Redrive("shop")))
    assert (done.runs, done.total) == ([own], 1)
    (run,) = cluster.shown(own.job_id).runs
    assert run["submitter"] == "shop"
    cluster.run(cluster.store.access([Right("shop", "redrive", "send")]))
    assert cluster.run(cluster.store.redrive(DeadFilter(sender=sender), Redrive("shop"))).runs == [other]


def test_a_taken_name_reveals_nothing_about_another_users_job(cluster: Cluster) -> None:
    job = cluster.job(when=_DAILY, submitter="web", name="nightly")
    _submitted(cluster, job)
    cluster.run(cluster.store.access(allow=[Right("*", "submit")]))
    for submitter in ("web", None):
        answers = cluster.submit(cluster.job(when=_DAILY, submitter=submitter, name="nightly"))
        assert answers == [JobRef(job.id, duplicate=True)]
    (foreign,) = cluster.submit(cluster.job(when=_DAILY, submitter="shop", name="nightly"))
    assert str(foreign) == "name 'nightly' is taken: use another name"


def test_only_one_of_two_users_in_a_batch_gets_a_new_name(cluster: Cluster) -> None:
    cluster.submit(cluster.job(queue="mail", when=_DAILY))  # creates the queue
    cluster.run(cluster.store.access(allow=[Right("*", "submit")]))
    jobs = [cluster.job(when=_DAILY, submitter=submitter, name="nightly") for submitter in ("web", "shop")]
    first, second = cluster.submit(*jobs)
    assert (first, str(second)) == (JobRef(jobs[0].id, duplicate=False), "name 'nightly' is taken: use another name")


def test_unused_queues_are_deleted(cluster: Cluster) -> None:
    cluster.run(cluster.store.announce([HandlerRow("send", "shop", "mail", {})], ["served"]))
    jobs = [cluster.job(queue=queue, when=_DAILY) for queue in ("used", "unused", "paused")]
    cluster.submit(*jobs)
    cluster.change("paused", Pause("ann@here", queue=True))
    for job in jobs[1:]:
        cluster.cancel(job.id)
    every_queue = set(cluster.open_queues())
    cluster.run_housekeeping()
    assert set(cluster.open_queues()) == every_queue, "the broker has messages in it"
    cluster.testbed.pass_time(60)
    cluster.run_housekeeping(86_400.0, "used", "unused", "paused", "served")
    assert set(cluster.open_queues()) == every_queue - {"unused"}
    cluster.testbed.pass_time(8 * 86_400)
    cluster.run_housekeeping(86_400.0, "used", "unused", "paused", "served")
    assert set(cluster.open_queues()) == every_queue - {"unused", "served"}


def test_the_queue_of_a_removed_handler_is_deleted(cluster: Cluster) -> None:
    kept, idle = HandlerRow("send", "shop", "mail", {}), HandlerRow("sum", "books", "monthly", {})
    cluster.run(cluster.store.announce([kept, idle, HandlerRow("fax", "shop", "faxes", {})], []))
    cluster.testbed.pass_time(8 * 86_400)
    cluster.run(cluster.store.announce([kept], []))
    cluster.run_housekeeping(86_400.0, "mail", "monthly", "faxes")
    assert set(cluster.open_queues()) == {"mail", "monthly"}
