"""Jobs that wait for jobs: what a submit refuses before any I/O, handlers in a sandbox, and the looks of a scheduler."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import closing

import pytest
from rota import (
    App,
    Client,
    Context,
    DeadRun,
    Limit,
    NoRetry,
    Refused,
    Retry,
    RunFailed,
    Snooze,
    Submission,
    UsageError,
    after,
    every,
)
from rota.sched.base.ids import short
from rota.sched.model.attempts import End
from rota.sched.model.request import new_job, new_jobs
from rota.sched.scheduler.waiters import Waiters
from rota.sched.store.common.needs import waiters as edges
from rota.sched.store.conformance import Cluster
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.timing.schedule import Once
from rota.testing import Sandbox

from tests.waiting import until_async

app = App("needs")


@app.handler
def part(n: int = 0) -> int:
    return n


@app.handler(retry=Retry(attempts=1))
def grow(ctx: Context, n: int) -> int:
    ctx.add_members(part.call(1) for _ in range(n))
    return 0


@app.handler
def total(ctx: Context) -> int:
    return sum(member.result for member in ctx.members())


@app.handler
def nightly(ctx: Context) -> None:
    ctx.follow(total.call(), needs=[part.call(2), part.call(3)])


@app.handler
def careful(ctx: Context) -> None:
    with ctx.transaction(), pytest.raises(Refused):
        ctx.submit(total.call(), needs=[part.call(), "unknown"])


def test_new_members_get_the_tenant_of_their_waiter_unless_they_name_one():
    inner = [Submission(part.call(), needs=[part.call()], **own) for own in ({}, {"tenant": "zeta"}, {"tenant": None})]
    job = new_job(total.call(), Once(), needs=[part.call(), *inner], tenant="acme")
    tenants = [[each.tenant for each in (member, *member.needs)] for member in job.needs]
    assert tenants == [["acme"], ["acme", "acme"], ["zeta", "zeta"], [None, None]]


def nested(levels):
    step = Submission(part.call())
    for _ in range(levels):
        step = Submission(part.call(), needs=[step, step])
    return step


def itself():
    step = Submission(part.call())
    step.needs = [step]
    return step


REFUSED = {
    "one call": (lambda: {"needs": part.call()}, "give a list"),
    "one id": (lambda: {"needs": "0199"}, "give a list"),
    "a handler": (lambda: {"needs": [part.call(), part]}, r"item 1: .* write submit\(part.call"),
    "None": (lambda: {"needs": [None]}, "item 0: None is not a call"),
    "a schedule": (lambda: {"needs": [(part.call(), every(5))]}, "has a schedule"),
    "no end": (lambda: {"needs": itertools.repeat(part.call())}, "more than 100000 members"),
    "too deep": (lambda: {"needs": [nested(2000)]}, "nested more than 50"),
    "a cycle": (lambda: {"needs": [itself()]}, "needs itself"),
    "regardless alone": (lambda: {"regardless": True}, "give needs"),
    "regardless as text": (lambda: {"needs": [], "regardless": "no"}, "regardless"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_invalid_needs_get_a_short_error(case):
    options, message = REFUSED[case]
    with pytest.raises(UsageError, match=message) as raised:
        new_job(total.call(), Once(), **options())
    assert len(str(raised.value)) < 300


def test_a_schedule_has_no_needs():
    with pytest.raises(UsageError, match="let the schedule's handler submit"):
        new_job(total.call(), every(5), needs=[part.call()])


def test_a_submission_is_one_job_and_two_items_cannot_share_it():
    assert len(new_job(total.call(), Once(), needs=[nested(40)], key="k").family) == 42
    shared = Submission(part.call())
    for other in (shared, Submission(total.call(), needs=[shared])):
        with pytest.raises(UsageError, match="would run twice"):
            new_jobs([Submission(total.call(), needs=[shared]), other])


def test_a_submission_keeps_the_members_of_a_generator_for_a_second_submit():
    batch = Submission(total.call(), needs=(part.call(n) for n in range(3)))
    assert [len(new_jobs([batch])[0].needs) for _ in range(2)] == [3, 3]


@pytest.mark.tier("rest")
def test_a_schedule_follows_each_tick_with_a_batch():
    with Sandbox(app) as sandbox:
        sandbox.client.submit(nightly.call(), every("1h"))
        sandbox.kill_worker()
        assert [run.result for run in sandbox.advance("2h") if run.handler == "total"] == [5, 5]


def test_a_refused_batch_leaves_nothing_in_a_transaction_that_goes_on():
    with Sandbox(app) as sandbox:
        sandbox.client.submit(careful.call())
        assert [(run.handler, run.outcome) for run in sandbox.run_due()] == [("careful", "succeeded")]
        assert list(sandbox.client.jobs()) == []


@pytest.mark.parametrize(("more", "needed", "message"), [(1, False, "no job needs"), (1001, True, "as its needs")])
def test_members_that_cannot_be_added_fail_the_attempt(more, needed, message):
    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(grow.call(more))
        if needed:
            sandbox.client.submit(total.call(), needs=[job])
        assert len(sandbox.run_due()) == 1
        with pytest.raises(RunFailed, match=message):
            sandbox.client.wait(job)


class Counting:
    """A connection that notes the names of its transactions."""

    def __init__(self, cluster):
        self.cluster, self.names = cluster, []

    async def run(self, txn):
        self.names.append(txn.name)
        return self.cluster.run(txn)


@pytest.fixture
def cluster(tmp_path):
    with closing(SqlTestbed(f"sqlite:///{tmp_path}/jobs.db")) as testbed, closing(Cluster(testbed)) as cluster:
        yield cluster


async def test_a_scheduler_looks_only_at_the_batches_that_it_dispatches_and_needs_no_sweep_for_them(cluster):
    """pg-boss#824: each completion became slow, because it resolved dependencies."""
    connection, released, paused = Counting(cluster), [], asyncio.Event()
    waiters = Waiters(cluster.store, connection, lambda done: released.extend(done.released))

    async def for_ever(_):
        paused.set()
        await asyncio.Event().wait()

    with closing(Client(cluster.store)) as client:
        client.submit(total.call(), needs=[(part.call(), after("1h"))])
        last = client.submit(total.call(), needs=[part.call()])
    running = asyncio.create_task(waiters.run(for_ever))
    await paused.wait()
    assert connection.names == ["scan"]
    dispatches = cluster.claim(cluster.join())
    waiters.dispatched(dispatches)
    (run,) = cluster.begin(cluster.join("worker"), *dispatches)
    await until_async(lambda: connection.names.count("poll") > 2)
    cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded")]))
    await until_async(lambda: released)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert (released, connection.names.count("scan"), connection.names[-1]) == ([last.id], 1, "settle")


def test_explain_says_that_a_scheduler_has_yet_to_see_the_end_of_the_members(cluster):
    with closing(Client(cluster.store)) as client:
        last = client.submit(total.call(), needs=[part.call()])
        (run,) = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
        cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded")]))
        assert "All jobs that it needs have ended. Once their results are stored" in client.explain(last.id)[0].text


def test_the_short_ids_of_a_batch_differ_so_that_a_remedy_names_one_job():
    family = new_job(total.call(), Once(), needs=[part.call()] * 4000).family
    assert len({short(job.id) for job in family}) == 4001


@pytest.mark.parametrize("large", [2, 100])
async def test_a_new_scheduler_finds_all_ends_beyond_the_first_page(cluster, monkeypatch, large):
    """Another scheduler has dispatched the members, and is gone. With `large=2`, each batch counts as large."""
    monkeypatch.setattr(edges, "PAGE", 4)
    monkeypatch.setattr(edges.scan.__wrapped__, "__defaults__", (4,))
    monkeypatch.setattr("rota.sched.scheduler.waiters.LARGE", large)
    with closing(Client(cluster.store)) as client:
        client.submit(total.call(), needs=[(part.call(), after("1h"))] * 9)
        batches = {client.submit(total.call(), needs=[part.call()] * 11).id for _ in range(2)}
    runs = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded") for run in runs]))
    released = []
    waiters = Waiters(cluster.store, Counting(cluster), lambda done: released.extend(done.released))
    running = asyncio.create_task(waiters.run(lambda _: asyncio.Event().wait()))  # the first round needs no pause
    await until_async(lambda: len(released) >= 2)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert sorted(released) == sorted(batches)


def test_a_batch_meets_a_limit_a_snooze_on_dead_and_a_pause():
    crossed, seen = App("crossed"), []

    @crossed.handler
    def told(dead: DeadRun) -> None:
        seen.append(dead.handler)

    @crossed.handler(limit=Limit("one", rate="1/m"), on_dead=told)
    def step(n: int) -> int:
        if n == 0:
            raise NoRetry("no")
        if n == 10 and "snoozed" not in seen:
            seen.append("snoozed")
            raise Snooze("5m")
        return n

    @crossed.handler
    def last(ctx: Context) -> int:
        return sum(member.result for member in ctx.members())

    with Sandbox(crossed) as sandbox:
        client = sandbox.client
        job = client.submit(last.call(), needs=[client.submit(step.call(n)) for n in (1, 10, 0)])
        client.pause(job)
        sandbox.advance("1h")
        assert sorted(seen) == ["snoozed", "step"]
        assert [reason.code for reason in client.explain(job)] == ["paused", "dead_member"]
        client.redrive(everything=True, args={"n": 100}, still_wanted=True)
        assert [run.handler for run in sandbox.advance("1h")] == ["step"]
        client.resume(job)
        assert [run.result for run in sandbox.run_due()] == [111]


@pytest.mark.parametrize("lazy", [iter, lambda calls: (each for each in calls), lambda calls: filter(None, calls)])
def test_an_iterator_that_is_used_up_is_refused(lazy):
    members, none = lazy([part.call(n) for n in range(3)]), lazy([])
    assert [Submission(total.call(), needs=none).needs for _ in range(2)] == [[], []]
    assert len(Submission(total.call(), needs=members).needs) == 3
    with pytest.raises(UsageError, match="used up"):
        Submission(total.call(), needs=members)
