"""The check for late runs, on each store. tests/unit/schedules/test_late_runs.py has the cases that need a virtual clock."""

import asyncio
import time
from datetime import timedelta

import psycopg
import pytest
from rota import Call, Client, at, every
from rota.sched.base.sizes import LARGE
from rota.sched.model.attempts import End
from rota.sched.model.names import HandlerRow
from rota.sched.scheduler import late_alerts
from rota.sched.scheduler.handler_defaults import HandlerDefaults
from rota.sched.store.common.handler_defaults import follow_handler
from rota.sched.store.common.late_lists import forget_late
from rota.sched.store.common.late_runs import next_check

from tests.store.stores import on, on_every_store

PAY = Call("pay", {"z": 1, "amount": 10**30}, "mail")
SOON = 0.001


@pytest.fixture
def client(user_store):
    page = {"handler": "page", "queue": "alerts", "parameter": "late"}
    rows = [HandlerRow("pay", "shop", "mail", {}, {"on_dead": {"own_late": page}})]
    user_store.cluster.run(user_store.store.announce(rows, ["mail"]))
    with Client.open(user_store.url) as client:
        yield client


def check(user_store, schedulers=1):
    """Returns the arguments of all alerts so far."""

    async def one():
        connection = user_store.store.async_connection("test")
        try:
            await late_alerts.check_deadlines(user_store.store, connection)
        finally:
            await connection.close()

    async def together():
        await asyncio.gather(*(one() for _ in range(schedulers)))

    time.sleep(2 * SOON)
    asyncio.run(together())
    return [
        user_store.cluster.future(job["id"])["args"]["late"] for job in user_store.cluster.find("job", queue="alerts")
    ]


def run(cluster, *kinds):
    """Begins the due jobs, and ends the first of them in these ways."""
    begun = cluster.begin(cluster.join("worker"), *cluster.claim(cluster.join()))
    begun.sort(key=lambda each: each.key.scheduled_for)
    cluster.run(
        cluster.store.settle([End(each.key, each.fence, kind) for each, kind in zip(begun, kinds, strict=False)])
    )
    return begun


@on_every_store
def test_each_late_run_is_reported_once_and_no_other_is(user_store, client):
    cluster, names = user_store.cluster, ("slow", "dead", "running", "stopped")
    late = {name: client.submit(PAY, deadline=SOON, tenant="acme").id for name in names}
    punctual = client.submit(PAY, deadline="1h").id
    time.sleep(2 * SOON)
    run(cluster, "succeeded", "dead")
    client.cancel(late.pop("stopped"), running=True)
    late["unclaimed"] = client.submit(PAY, deadline=cluster.now()).id
    client.cancel(client.submit(PAY, deadline=SOON).id)
    found = check(user_store, schedulers=3)
    assert sorted(each["job_id"] for each in found) == sorted(late.values())
    assert [[*each["args"].items()] for each in found] == [[*PAY.args.items()]] * 4
    reasons = {each["job_id"]: each["reason"] for each in found}
    assert reasons[late["dead"]] == " ".join(each.text for each in client.explain(late["dead"]))
    for job in cluster.find("job", queue="alerts"):
        assert (job["tenant"], job["policy"]["priority"]) == (None, 9)
    client.redrive(late["dead"])
    client.update(late["unclaimed"], arg={"z": 2})
    assert len(check(user_store)) == 4
    ended = {each["job_id"]: each["ended"] for each in client.status().late}
    assert ended == {job: name == "slow" for name, job in late.items()}
    assert [len(client.get(job).late) for job in (late["slow"], punctual)] == [1, 0]
    scheduler = min(each["id"] for each in client.status().members if each["kind"] == "scheduler")
    events = cluster.run(cluster.store.next_events(scheduler))
    assert sorted(each.job_id for each in events if each.type == "run.late") == sorted(late.values())
    assert cluster.run(next_check(cluster.store)) > (cluster.now() + timedelta(minutes=50)).isoformat()


@on_every_store
def test_many_late_runs_are_explained_together(user_store, client, monkeypatch):
    monkeypatch.setattr(late_alerts, "FOLLOWED", 0)
    large = Call("pay", {"text": "x" * 2 * LARGE}, "mail")
    jobs = {client.submit(call, deadline=SOON).id: call.args for call in (PAY, PAY, PAY, large)}
    time.sleep(2 * SOON)
    run(user_store.cluster, "succeeded", "dead")
    client.pause(paused := client.submit(PAY, deadline=SOON).id, reason="the bank is down")
    found = {each["job_id"]: each for each in check(user_store)}
    assert {job: each["args"] for job, each in found.items()} == {**jobs, paused: PAY.args}
    words = (" took ", " failed for good ", " on worker ", " on worker ", "the bank is down")
    assert [word for word, job in zip(words, [*jobs, paused], strict=True) if word not in found[job]["reason"]] == []


@on_every_store
def test_a_schedule_has_one_alert_for_its_missed_ticks_and_one_for_an_extra_run(user_store, client):
    job = client.submit(PAY, every("1h"), name="hourly", deadline="10m").id
    assert check(user_store) == []
    user_store.cluster.testbed.pass_time(5.5 * 3600)
    (alert,) = check(user_store)
    assert (alert["name"], alert["ticks"], alert["overdue"]) == ("hourly", 5, False)
    user_store.cluster.claim(user_store.cluster.join(), closed=["alerts"])
    client.update(job, deadline=SOON)
    extra = client.trigger(job).key
    assert [each["scheduled_for"] for each in check(user_store) if each != alert] == [extra.scheduled_for]


@on_every_store
def test_a_job_that_takes_over_the_arguments_of_a_later_submit_takes_its_deadline(user_store, client):
    how = {"key": "sync", "on_conflict": "replace", "max_delay": SOON}
    job = client.submit(PAY, **how).id
    user_store.cluster.claim(user_store.cluster.join())
    time.sleep(2 * SOON)
    assert client.submit(PAY, deadline=SOON, **how).id == job
    assert [each["job_id"] for each in check(user_store)] == [job]


@on_every_store
def test_an_overdue_schedule_calls_the_same_handler(user_store, client):
    client.submit(PAY, every("1d"), name="nightly", expect="26h")
    user_store.cluster.run_housekeeping()
    user_store.cluster.testbed.pass_time(27 * 3600)
    user_store.cluster.run_housekeeping()
    assert [(each["name"], each["overdue"]) for each in check(user_store)] == [("nightly", True)]
    assert client.status().late == []


@on_every_store
def test_an_erase_takes_the_alerts_of_the_tenant_and_housekeeping_the_old_reports(user_store, client):
    client.submit(PAY, deadline=SOON, tenant="acme")
    client.submit(PAY, at(user_store.cluster.now() + timedelta(days=9)), deadline="1h", tenant="acme")
    other = client.submit(PAY, deadline=SOON).id
    assert len(check(user_store)) == 2
    client.erase(tenant="acme")
    assert [each["job_id"] for each in check(user_store)] == [other]
    assert user_store.cluster.run(next_check(user_store.store)) is None
    for left in (1, 0):
        user_store.cluster.run(forget_late(user_store.store, -2 * 86_400))
        assert user_store.sql(f"select count(*) from {user_store.store.prefix}late") == [left]
        if left:
            client.cancel(other)


@on("postgres")
def test_a_success_that_commits_after_the_deadline_is_punctual(user_store, client):
    job = client.submit(PAY, deadline="1h").id
    (begun,) = run(user_store.cluster)
    with psycopg.connect(user_store.url) as connection:
        user_store.store.run_on(connection, user_store.store.settle([End(begun.key, begun.fence, "succeeded")]))
        user_store.cluster.testbed.sql(
            "update rota.watch set due_at = now(), policy = json_build_object('deadline', now()) where job_id = %s", job
        )
        assert check(user_store) == []
    assert check(user_store) == []
    assert user_store.cluster.run(next_check(user_store.store)) is None


@on_every_store
async def test_a_deploy_gives_stored_schedules_the_options_of_their_handler(user_store, client):
    defaults = HandlerDefaults(user_store.store, user_store.store.async_connection("test"))
    plain, paused = (client.submit(PAY, every("1d"), name=name).id for name in ("plain", "paused"))
    own, once = client.submit(PAY, every("1d"), deadline="5m", priority=2).id, client.submit(PAY).id
    client.pause(paused)

    async def deploy(**options):
        user_store.cluster.run(user_store.store.announce([HandlerRow("pay", "shop", "mail", {}, options)], ["mail"]))
        await defaults.check()
        policies = [client.get(job).job["policy"] or {} for job in (plain, paused, own, once)]
        return [(each.get("priority"), each.get("deadline")) for each in policies]

    unchanged = [(2, 300), (None, None)]
    try:
        assert await deploy() == [(None, None)] * 2 + unchanged
        assert await deploy(priority=5, deadline=3600.0) == [(5, 3600)] * 2 + unchanged
        assert await deploy(deadline=60.0) == [(None, 60)] * 2 + unchanged
        assert await deploy(deadline=60.0) == [(None, 60)] * 2 + unchanged
        assert client.get(plain).job["version"] == 3
        assert client.submit(PAY, every("1d"), name="plain").id == plain
        assert await deploy() == [(None, None)] * 2 + unchanged
    finally:
        await defaults.connection.close()


@on_every_store
def test_a_schedule_that_is_older_than_the_deadline_of_its_handler_is_reported(user_store, client):
    job = client.submit(PAY, every(0.1)).id
    options = {"deadline": SOON, "on_dead": {"own_late": {"handler": "page", "queue": "alerts", "parameter": "late"}}}
    user_store.cluster.run(user_store.store.announce([HandlerRow("pay", "shop", "mail", {}, options)], ["mail"]))
    assert user_store.cluster.run(follow_handler(user_store.store, job))
    time.sleep(0.2)
    assert {each["job_id"] for each in check(user_store)} == {job}
