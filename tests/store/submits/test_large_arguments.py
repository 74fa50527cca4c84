"""Large arguments arrive whole, and no statement carries many of them."""

from __future__ import annotations

import json
import random

import pytest
from rota import App, AsyncClient, Client, DeadRun, Refused, UsageError, every
from rota.cli.web.connections import Reader
from rota.sched.base.sizes import ARGS_LIMIT, FEW, HIGHEST_LIMIT, LARGE, LEFT_OUT
from rota.sched.model.attempts import End
from rota.sched.model.job import Call
from rota.sched.model.request import new_jobs
from rota.sched.store.common.submit import in_batches
from rota.workers.attempts.pending_writes import Pending
from rota.workers.commits.writes import of_jobs
from rota.workers.simulated import SimulatedWorker

from tests.store.stores import MARIADB, POSTGRES, on, on_every_store

NOISE = random.Random(1).randbytes(ARGS_LIMIT).hex()
"""Text that no store can compress."""


def call(n, text=NOISE[: LARGE + 1]):
    return Call("send", {"n": n, "text": text}, "mail")


@pytest.fixture
def client(user_store):
    with Client(user_store.store, timeout=60) as client:
        yield client


def end_all(cluster, kind):
    worker = cluster.join("worker")
    for dispatch in cluster.claim(cluster.join()):
        (run,) = cluster.begin(worker, dispatch)
        cluster.run(cluster.store.settle([End(run.key, run.fence, kind, reason="over")]))


@on_every_store
@pytest.mark.parametrize("text", [NOISE[: LARGE + 1], "x" * (LARGE + 1)], ids=["noise", "compressible"])
def test_large_runs_begin_only_in_a_small_batch_and_hold_up_no_others(user_store, client, text):
    cluster = user_store.cluster
    small, *large = client.submit_many([call(0, ""), *(call(n, text) for n in range(FEW + 1))])
    worker, dispatches = cluster.join("worker"), cluster.claim(cluster.join())
    begins = cluster.begins(worker, *dispatches)
    assert [run.key.job_id for run in begins.begun] == [small.id]
    assert {key.job_id for key, run in begins.refused.items() if run.large} == {ref.id for ref in large}
    few = [each for each in dispatches if each.job_id != small.id][:FEW]
    assert [json.loads(run.args)["text"] for run in cluster.begin(worker, *few)] == [text] * FEW


@on_every_store
def test_a_run_keeps_them_when_its_worker_is_lost(user_store, client):
    cluster, scheduler, worker = user_store.cluster, user_store.cluster.join(), user_store.cluster.join("worker")
    client.submit(call(1))
    cluster.begin(worker, *cluster.claim(scheduler))
    cluster.lose(scheduler, worker)
    (run,) = cluster.begin(cluster.join("worker"), *cluster.claim(scheduler))
    assert (run.losses, json.loads(run.args)) == (1, call(1).args)


@on_every_store
def test_a_claim_copies_a_bounded_amount_and_the_next_ones_take_the_rest(user_store, client):
    cluster, number = user_store.cluster, 18 if user_store.url.startswith("postgres") else FEW + 1
    text = NOISE[: ARGS_LIMIT - 100 if number == 18 else LARGE + 1]
    client.submit_many(call(n, text) for n in range(number))
    scheduler = cluster.join()
    cluster.testbed.wake()
    first = cluster.run(cluster.scheduling.claim(scheduler, (), 500)).dispatches
    assert 0 < len(first) < number
    assert len(first) + len(cluster.claim(scheduler)) == number


@on_every_store
async def test_a_page_leaves_them_out_and_a_client_reads_them_row_by_row(user_store, client):
    cluster, calls = user_store.cluster, [call(0, ""), call(1), call(2)]
    refs, wanted = client.submit_many(calls), [each.args for each in calls]

    def check(kind, rows):
        assert [row["args"] for row in cluster.find(kind)].count(LEFT_OUT) == 2
        assert sorted((row["args"] for row in rows()), key=lambda args: args["n"]) == wanted
        assert [row["args"] for row in rows(arg={"n": "2"})] == wanted[2:]
        view = client.get(refs[1].id)
        assert (view.job or (view.dead + view.history)[0])["args"] == wanted[1]

    check("job", client.jobs)
    async with AsyncClient(user_store.store, timeout=60) as other:
        assert LEFT_OUT not in [row["args"] async for row in other.jobs()]
    end_all(cluster, "dead")
    check("dead", client.dead)
    client.discard(queue="mail")
    day = cluster.find("history")[0]["ended_at"][:10]
    check("history", lambda **which: client.runs(history=True, **which))
    assert all(row["args"] in wanted for row in client.runs(day=day))
    assert Reader(user_store.store).brief, "the console's lists leave them out"
    client.brief = True
    assert [row["args"] for row in client.runs(history=True)].count(LEFT_OUT) == 2


@on_every_store
@pytest.mark.parametrize("named", [False, True])
def test_a_redrive_takes_all_runs_and_keeps_no_second_copy(user_store, client, named):
    refs = client.submit_many(call(n) for n in range(FEW + 2))
    end_all(user_store.cluster, "dead")
    done = client.redrive(*[ref.id for ref in refs] * named, set_arg={"n": 9}, **({} if named else {"queue": "mail"}))
    assert (len(done.runs), done.left) == (len(refs), {})
    runs = list(client.runs())
    assert [(run["args"], run["lineage"][0]["args"]) for run in runs] == [(call(9).args, LEFT_OUT)] * len(refs)


@on_every_store
def test_only_the_process_that_brings_the_arguments_needs_the_setting(user_store, client, monkeypatch):
    with pytest.raises(UsageError, match="raise ROTA_MAX_ARGS"):
        client.submit(call(1, NOISE))
    with monkeypatch.context() as patch:
        patch.setenv("ROTA_MAX_ARGS", "3MiB")
        ref = client.submit(call(1, NOISE), every("1h"))
    client.pause(ref.id)
    client.update(ref.id, arg={"n": 1000})
    job = client.get(ref.id).job
    assert job["args"] == call(1000, NOISE).args
    assert job["changes"][-1]["to"] == {"args": LEFT_OUT}


@on(POSTGRES, "sqlite")
def test_the_death_of_a_run_with_the_largest_arguments_is_reported(user_store, client, monkeypatch):
    app = App("shop")

    @app.handler(queue="mail")
    def report(dead: DeadRun): ...

    @app.handler(queue="mail", on_dead=report)
    def send(text: str): ...

    SimulatedWorker(client, app)
    with monkeypatch.context() as patch:
        patch.setenv("ROTA_MAX_ARGS", "16MiB")
        client.submit(send.call(text=(text := "x" * (HIGHEST_LIMIT - 11))))
    end_all(user_store.cluster, "dead")
    (job,) = client.jobs()
    assert job["args"]["dead"]["args"] == {"text": text}


@on(MARIADB)
def test_a_job_that_a_later_statement_could_not_carry_is_refused(user_store, client, monkeypatch):
    monkeypatch.setenv("ROTA_MAX_ARGS", "16MiB")
    (allowed,) = user_store.sql("select @@max_allowed_packet")
    if allowed > 2 * HIGHEST_LIMIT:
        pytest.skip("every job fits")
    with pytest.raises(Refused, match="max_allowed_packet"):
        client.submit(call(1, "'" * (allowed // 2 - 1000)))
    debounced = {"key": "k", "on_conflict": "replace", "max_delay": 0.001}
    client.submit(call(1, ""), **debounced)
    with pytest.raises(Refused, match="max_allowed_packet"):
        client.submit(call(1, "'" * (allowed // 2 - 1000)), **debounced)


def test_batches_of_a_submit_are_bounded_in_bytes():
    jobs = new_jobs([*(call(n, NOISE[: ARGS_LIMIT - 100]) for n in range(17)), *(call(n, "") for n in range(1500))])
    batches = in_batches(jobs)
    assert [job for batch in batches for job in batch] == jobs
    assert len(batches) == 3
    assert max(sum(len(job.args) for job in batch) for batch in batches) <= HIGHEST_LIMIT


def test_the_jobs_of_a_run_have_a_limit_of_their_own():
    pending, job = Pending(size=999_000), of_jobs(new_jobs([call(0, NOISE[: ARGS_LIMIT - 100])]), {})
    for _ in range(16):
        pending.add(job)
    with pytest.raises(UsageError, match=r"arguments of new jobs, the limit is 16777216: .*ctx\.transaction"):
        pending.add(job)
