"""Clients wait for the results of runs, on Postgres and on SQLite."""

from __future__ import annotations

from contextlib import closing

import pytest
from rota.sched.base.errors import NotFound, RunFailed, TimedOut, Unreachable, UsageError
from rota.sched.client.client import AsyncClient, Client
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.store.conformance import Cluster
from rota.sched.store.conformance.sql import SqlTestbed
from rota.sched.timing.schedule import Once, Schedule

from tests.store.conftest import PostgresTestbed


@pytest.fixture(params=["postgres", "sqlite"])
def cluster(request, tmp_path):
    if request.param == "postgres":
        testbed = PostgresTestbed(request.getfixturevalue("store_url"))
    else:
        testbed = SqlTestbed(f"sqlite:///{tmp_path}/jobs.db")
    with closing(testbed), closing(Cluster(testbed)) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with Client(cluster.store) as client:
        yield client


def end(cluster, kind, **more):
    """Runs a job to this end. Returns its id."""
    _, _, _, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, kind, **more)]))
    return begun.key.job_id


def test_the_result_of_a_run_is_returned(cluster, client):
    ref = cluster.submit(cluster.job(key="k"))[0]
    worker = cluster.join("worker")
    (begun,) = cluster.begin(worker, *cluster.claim(cluster.join()))
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded", result='{"total": [1, 2]}')]))
    assert [client.wait(target) for target in (ref, ref.id, "k", begun.key, str(begun.key))] == [{"total": [1, 2]}] * 5


async def test_the_async_client_waits_while_the_run_continues(cluster, monkeypatch):
    _, _, _, begun = cluster.started()
    client, pauses = AsyncClient(cluster.store), []

    async def pause(_alarm, seconds):
        pauses.append(seconds)
        if len(pauses) == 12:
            cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded", result="7")]))

    monkeypatch.setattr("rota.sched.client.alarm.Alarm.asleep", pause)
    assert await client.wait(begun.key.job_id, "1h") == 7
    assert pauses == pytest.approx([*(0.02 * 1.5**n for n in range(10)), 1.0, 1.0])
    await client.close()


def test_a_run_without_success_raises_its_outcome_and_reason(cluster, client):
    job = end(cluster, "dead", reason="no such customer")
    with pytest.raises(
        RunFailed, match=f"dead: no such customer; `rota explain {job}@.* a redrive can run it again"
    ) as failed:
        client.wait(job)
    assert (failed.value.run[:36], failed.value.outcome, failed.value.reason) == (job, "dead", "no such customer")
    cluster.run(cluster.store.redrive(DeadFilter([]), Redrive("me")))
    with pytest.raises(TimedOut):
        client.wait(job, 0)
    cluster.cancel(job)
    with pytest.raises(RunFailed, match="cancelled by me@here: over") as failed:
        client.wait(job)
    assert failed.value.outcome == "cancelled"


def test_a_timeout_says_what_the_run_waits_for(cluster, client):
    ref = cluster.submit(cluster.job(when=Once(after=3600)))[0]
    with pytest.raises(TimeoutError, match=rf"{ref.id} has not ended after 0s: It runs at .* `rota explain {ref.id}`"):
        client.wait(ref, timeout=0)


def test_of_a_schedule_only_single_runs_can_be_waited_for(cluster, client):
    job = cluster.submit(cluster.job(name="often", when=Schedule(every=60, max_runs=2)))[0].id
    scheduler, worker = cluster.join(), cluster.join("worker")
    for n in range(2):
        with pytest.raises(UsageError, match=f"give one of them, such as {job}@20"):
            client.wait("often")
        cluster.testbed.pass_time(60.5)
        (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded", result=str(n))]))
        assert client.wait(begun.key) == n
    with pytest.raises(UsageError, match="is a schedule"):
        client.wait(job)  # it has ended


def test_an_unknown_job_is_not_found(client):
    with pytest.raises(NotFound):
        client.wait("0199c1d2-7b31-7c0e-8000-000000000000")


def test_an_outage_ends_the_wait_only_at_its_timeout(cluster, client, monkeypatch):
    job = end(cluster, "succeeded", result="1")
    run, answers = client._connection.run, iter([False, True, False, True])

    def away(txn):
        if next(answers, False):
            return run(txn)
        raise Unreachable("the store is away")

    monkeypatch.setattr(client._connection, "run", away)
    assert client.wait(job) == 1
    with pytest.raises(Unreachable, match="the store is away"):
        client.wait(job, 0.1)
