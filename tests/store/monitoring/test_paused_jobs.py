"""An operator finds every job that a pause holds up, also after a scheduler has claimed it."""

import pytest
from rota import App, Client, UsageError, every
from rota.cli.render.rows import reason
from rota.sched.base.sizes import LARGE
from rota.sched.client.explain.reasons import time_text
from rota.sched.store.conformance.steps import _Flow

from tests.store.stores import on_every_store

pytestmark = on_every_store


@App("mail").handler
def send(text: str = "", n: int = 0) -> None: ...


@pytest.fixture
def client(user_store):
    with Client(user_store.store) as client:
        yield client


def paused(client, **which):
    return [job["id"] for job in client.jobs(state="paused", **which)]


def asleep(flow):
    flow.wait("wait", "go")
    flow.sleep("wait")
    return flow


@pytest.mark.parametrize("state", ["waiting", "running", "sleeping", "retrying", "held"])
def test_a_paused_job_is_listed_and_counted_in_each_state_of_its_run(user_store, client, state):
    flow = _Flow(user_store.cluster, begin=state != "waiting")
    if state == "sleeping":
        asleep(flow)
    elif state in {"retrying", "held"}:
        flow.end("retry", seconds=600.0, redispatch=True)
    user_store.cluster.claim(flow.scheduler)
    client.pause(flow.id, by="ops", reason="audit")
    if state == "held":
        assert not flow.begins(after=601)
    assert [run["state"] for run in client.runs()] == ["held" if state == "waiting" else state]
    (job,) = client.jobs(state="paused")
    assert (job["paused"], job["paused_by"], job["paused_reason"], job["schedule"]) == (True, "ops", "audit", None)
    assert job["next_run_at"] < "9999"
    assert paused(client, recent=True) == paused(client, limit=5) == paused(client, job=flow.id) == [flow.id]
    assert paused(client, tenant="other") == list(client.schedules(state="paused")) == []
    assert client.status().jobs["paused"] == 1
    assert client.cancel(state="paused", dry_run=True, running=True).targets == (flow.id,)
    client.resume(flow.id)
    assert (paused(client), client.status().jobs["paused"]) == ([], 0)


def test_housekeeping_deletes_only_the_pauses_of_ended_jobs_and_runs(user_store, client):
    runs = [_Flow(user_store.cluster, begin=False).id for _ in range(2)]
    jobs = [client.submit(send.call(), every("1h")).id for _ in range(2)]
    for job in (*runs, *jobs):
        client.pause(job)
    client.pause_queue("mail")
    client.cancel(runs[0])
    client.cancel(jobs[0])
    user_store.cluster.run_housekeeping()
    table = "rota.pause" if user_store.url.startswith("postgresql") else "rota_pause"
    assert {target[:36] for target in user_store.sql(f"select target from {table}")} == {runs[1], jobs[1], "queue:mail"}


def test_a_cancel_of_the_paused_jobs_spares_a_sleeping_run_of_a_paused_queue(user_store, client):
    flow = _Flow(user_store.cluster)
    client.pause_queue(next(client.runs())["queue"])
    assert paused(client) == []
    asleep(flow)
    assert (paused(client), client.cancel(state="paused", dry_run=True).targets) == ([], ())
    assert client.status().jobs["paused"] == 0


def test_claimed_jobs_keep_their_order_and_their_large_arguments(user_store, client):
    args = {"text": "x" * 2 * LARGE, "n": 7}
    ids = [client.submit(send.call(**args), order_key="k").id for _ in range(2)]
    scheduler = user_store.cluster.join()
    assert user_store.cluster.claim(scheduler) or user_store.cluster.claim(scheduler)
    for each in ids:
        client.pause(each)
    assert paused(client, order_key="k", limit=5) == ids
    assert [job["args"] == args for job in client.jobs(state="paused", arg={"n": 7})] == [True, True]


@pytest.mark.parametrize("runs", [2, None], ids=["ended", "going"])
def test_a_schedule_with_several_runs_is_one_job(user_store, client, runs):
    job = client.submit(send.call(), every("1h", max_runs=runs), name="hourly").id
    scheduler = user_store.cluster.join()
    client.trigger(job)
    for _ in range(2):
        user_store.cluster.testbed.pass_time(3601)
        user_store.cluster.claim(scheduler)
    client.pause(job)
    assert (len(list(client.runs())) > 1, bool(list(client.jobs()))) == (True, runs is None)
    assert (paused(client), client.status().jobs["paused"]) == ([job], 1)


def test_the_status_counts_a_woken_run_in_the_state_in_which_it_is_listed(user_store, client):
    client.signal(asleep(_Flow(user_store.cluster)).id, "go")
    assert [state for state, count in client.status().runs.items() if count] == [run["state"] for run in client.runs()]


def test_a_list_judges_a_timeout_by_the_clock_of_the_store(user_store, client):
    flow = _Flow(user_store.cluster)
    flow.wait("wait", "go", seconds=3600)
    flow.sleep("wait")
    assert [*map(reason, client.runs())] != ["its wait has ended"]
    user_store.cluster.testbed.pass_time(3601)
    assert [*map(reason, client.runs())] == ["its wait has ended"]


def test_a_list_says_that_a_sleeping_run_is_woken_or_paused(user_store, client):
    job = asleep(_Flow(user_store.cluster)).id
    client.signal(job, "go")
    assert [*map(reason, client.runs())] == ["its wait has ended"]
    client.pause(job)
    assert [*map(reason, client.runs())] == ["its job is paused"]


def test_a_cancel_refuses_a_state_of_jobs_with_a_filter_of_runs(client):
    with pytest.raises(UsageError, match="state paused selects jobs, but awaits selects runs"):
        client.cancel(state="paused", awaits="go")


def test_a_list_says_that_a_retrying_run_is_paused_and_keeps_its_error(user_store, client):
    flow = _Flow(user_store.cluster)
    flow.end("retry", error='{"type": "OSError", "message": "full"}', seconds=60.0)
    client.pause(flow.id)
    assert [*map(reason, client.runs())] == ["its job is paused, after OSError: full"]


def test_a_retry_in_a_paused_queue_is_due_since_the_end_of_its_backoff(user_store, client):
    flow = _Flow(user_store.cluster)
    flow.end("retry", seconds=600.0, redispatch=True)
    client.pause_queue("mail")
    for node in client.status().members:
        client.run(user_store.store.leave(node["id"]))
    user_store.cluster.testbed.pass_time(700)
    (run,) = client.runs()
    assert f"due since {time_text(run['retry_at'])}" in " ".join(each.text for each in client.explain(flow.id))
