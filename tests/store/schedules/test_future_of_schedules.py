"""Programs ask for the next ticks of a stored schedule, and end it without cutting off its current runs."""

import json
from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy as sa
from rota import App, AsyncClient, Call, Context, NotFound, Refused, Retry, UsageError, after, cron, every
from rota.cli.main import app as command
from rota.sched.gateway.client import requests
from rota.sched.model.access import Right
from rota.sched.store.transaction import transaction
from rota.testing import Sandbox
from typer.testing import CliRunner

from tests.store.failures.test_repeated_commands import send
from tests.store.monitoring.test_filters_in_interfaces import buttons, pages
from tests.store.steps.test_steps import shop
from tests.store.stores import on, on_every_store

__all__ = ["shop"]

SEND = Call("send", {}, "mail")
HOUR = timedelta(hours=1)


def payroll(ctx: Context) -> None:
    ctx.sleep("bank", "10m")


def sleeping(shop, **options):
    """A schedule whose first run sleeps."""
    job = shop.submit(payroll, every("1h", max_runs=3), name="payroll", **options)
    assert shop.run(3601) == ["sleep"]
    return job


def rota(user_store, line):
    return CliRunner().invoke(command, line.split(), env={"ROTA_STORE": user_store.url, "ROTA_DEBUG": ""}).output


# The next ticks.


@on_every_store
def test_the_next_ticks_count_the_runs_left(shop):
    job = sleeping(shop)
    cursor = datetime.fromisoformat(shop.client.get(job).job["scheduled_for"])
    assert shop.client.next_ticks("payroll", 5) == [cursor, cursor + HOUR]
    assert shop.client.next_ticks(job, 1) == [cursor]
    shop.client.cancel(job)
    assert shop.client.next_ticks("payroll", 5) == []


@on("sqlite")
@pytest.mark.parametrize(
    ("misfire", "hours"), [("run_latest", [2, 3, 4, 5]), ("run_all", [0, 1, 2, 3]), ("skip", [3, 4, 5, 6])]
)
def test_a_paused_schedule_answers_as_if_it_were_resumed_now(shop, misfire, hours):
    job = shop.client.submit(SEND, every("1h", misfire=misfire, max_runs=4))
    shop.client.pause(job)
    shop.cluster.testbed.pass_time(3.5 * 3600)
    cursor = datetime.fromisoformat(shop.client.get(job).job["scheduled_for"])
    assert shop.client.next_ticks(job, 9) == [cursor + n * HOUR for n in hours]


@on("sqlite")
async def test_a_job_that_runs_once_has_one_tick(user_store):
    async with AsyncClient.open(user_store.url) as client:
        job = await client.submit(SEND, after("1h"))
        at = (await client.get(job)).job["scheduled_for"]
        assert await client.next_ticks(job, 5) == [datetime.fromisoformat(at)]
        for target, count, error in ((job, 1001, UsageError), (f"{job.id}@{at}", 1, UsageError), ("no", 1, NotFound)):
            with pytest.raises(error):
                await client.next_ticks(target, count)


def test_the_next_ticks_begin_with_the_tick_that_an_edit_has_kept():
    with Sandbox(App("pay"), start=datetime(2027, 1, 31, 12, tzinfo=UTC)) as box:
        box.client.submit(SEND, cron("0 17 L * *", end="2027-03-01"), name="payroll")
        box.client.update("payroll", cron="0 9 L * *")
        ticks = box.client.next_ticks("payroll", 5)
    assert ticks == [datetime(2027, 1, 31, 17, tzinfo=UTC), datetime(2027, 2, 28, 9, tzinfo=UTC)]


# Cancels with future_only.


@on_every_store
def test_the_current_run_outlives_its_schedule(shop):
    job = sleeping(shop)
    dry = shop.client.cancel(job, future_only=True, dry_run=True)
    assert shop.client.get(job).job is not None
    assert shop.client.cancel("payroll", future_only=True) == dry
    assert dry.to_json() == {"job": True, "runs": 0, "asked": 0, "running": 0, "remaining": 1}
    assert shop.client.cancel("payroll", future_only=True).nothing
    assert (shop.run(601), shop.run(7200)) == (["succeeded"], [])


def test_the_current_run_keeps_its_retries_and_children():
    app, calls = App("pay"), []

    @app.handler(retry=Retry(attempts=3))
    def pay(ctx: Context, n: int) -> None:
        ctx.sleep("bank", "10m")
        calls.append(n)
        if calls.count(n) == 1:
            raise OSError("the bank is down")

    @app.handler(retry=Retry(attempts=3))
    def month(ctx: Context) -> None:
        ctx.call("first", pay.call(1))
        ctx.call("second", pay.call(2))
        calls.append(0)
        if calls.count(0) == 1:
            raise OSError("the mail is down")

    with Sandbox(app) as box:
        box.client.submit(month.call(), every("1h"), name="payroll")
        box.advance("61m")
        assert box.client.cancel("payroll", future_only=True).children == ()
        box.advance("3h")
        outcomes = sorted(run["outcome"] for run in box.client.get("payroll").history)
    assert (calls, outcomes) == ([1, 1, 2, 2, 0, 0], ["cancelled", "succeeded"])


@on_every_store
def test_the_run_of_a_paused_schedule_waits_for_a_resume(shop):
    job = sleeping(shop)
    shop.client.pause(job, by="ann")
    assert "1 current run not cancelled; it waits for `rota resume" in rota(
        shop.user_store, "cancel payroll --future-only"
    )
    assert (shop.run(601), shop.client.get(job).state) == ([], "paused")
    shop.client.resume("payroll")
    assert [*shop.run(2), *shop.run(2)] == ["succeeded"]


@on("sqlite")
def test_a_run_that_was_triggered_during_the_pause_goes_on(shop):
    job = shop.submit(payroll, every("1h"))
    shop.client.pause(job)
    shop.client.trigger(job)
    shop.client.cancel(job, future_only=True)
    assert [*shop.run(), *shop.run(), *shop.run(601)] == ["sleep", "succeeded"]


@on_every_store
def test_an_upsert_starts_the_schedule_again_with_its_runs_left(shop):
    job = sleeping(shop, on_conflict="replace")
    shop.client.cancel(job, future_only=True)
    declared = shop.cluster.run(transaction(reads=True)(shop.cluster.store.declarations)(["payroll"]))
    (memory,) = json.loads(declared["payroll"]).values()
    assert (memory["runs"], memory["was_cancelled"]) == (1, True)
    call = shop.app.handlers[shop.client.get(job).runs[0]["handler"]].call()
    again = shop.client.submit(call, every("1h", max_runs=3), name="payroll", on_conflict="replace")
    assert len(shop.client.next_ticks(again, 5)) == 2


@on_every_store
def test_the_cancel_joins_the_transaction_of_its_caller(shop):
    job = sleeping(shop)
    for end, is_there in ((sa.Connection.rollback, True), (sa.Connection.commit, False)):
        with shop.user_store.engine.connect() as connection:
            assert shop.client.cancel(job, future_only=True, connection=connection).remaining == 1
            end(connection)
        assert bool(shop.client.get(job).job) == is_there
    assert shop.run(601) == ["succeeded"]


@on("sqlite")
def test_filters_end_only_schedules(shop):
    job, once = sleeping(shop, tenant="acme"), shop.client.submit(SEND, after("1d"), tenant="acme")
    done = shop.client.cancel(tenant="acme", schedules=True, future_only=True)
    assert (done.targets, done.remaining) == ((job.id,), 1)
    assert [shop.client.get(each).state for each in (job, once)] == ["sleeping", "scheduled"]


@on("sqlite")
def test_future_only_refuses_what_contradicts_it(shop):
    job, once = sleeping(shop), shop.client.submit(SEND, after("1d"))
    for options, words in (
        ({"target": job, "running": True}, "but running"),
        ({"target": job, "members": True}, "but members"),
        ({"target": f"payroll@{shop.client.get(job).runs[0]['scheduled_for']}"}, "is a run"),
        ({"everything": True}, "add schedules"),
        ({"state": "sleeping", "schedules": True}, "state sleeping selects runs"),
        ({"error": "down", "schedules": True}, "error selects runs"),
        ({"target": job, "future_only": "yes"}, "True or False"),
    ):
        with pytest.raises(UsageError, match=words):
            shop.client.cancel(**{"future_only": True, **options})
    with pytest.raises(Refused, match="runs once"):
        shop.client.cancel(once, future_only=True)
    assert all(shop.client.get(each).job for each in (job, once))


@on("sqlite")
def test_an_amqp_command_ends_the_future(shop):
    sleeping(shop)
    body = requests.cancel("payroll", None, running=False, future_only=True).body
    with pytest.raises(NotFound):
        send(shop.client, body, kind="job.cancel")
    shop.client.run(shop.client.store.access(allow=[Right("ann", "change")]))
    with pytest.raises(UsageError, match="but members"):
        send(shop.client, {**body, "members": True}, kind="job.cancel")
    assert send(shop.client, body, kind="job.cancel").items() >= {"job": True, "runs": 0, "remaining": 1}.items()


@on("sqlite")
def test_the_console_offers_future_only_for_schedules(shop):
    job, once = sleeping(shop), shop.client.submit(SEND, after("1d"))
    page, *forms = pages(
        shop.user_store.url, f"/job?id={job.id}", *(f"/do?do=cancel&id={each.id}" for each in (job, once))
    )
    assert ['name="future-only"' in each for each in forms] == [True, False]
    assert ["cancel", "--future-only", job.id] in buttons(page, "cancel", **{"future-only": "on"})


# What commands say about the future.


@on("sqlite")
def test_explain_offers_a_trigger_only_while_no_run_is_under_way(shop):
    job = sleeping(shop)
    assert "rota trigger payroll" not in [each.remedy for each in shop.client.explain(job)]
    shop.run(601)
    assert "rota trigger payroll" in [each.remedy for each in shop.client.explain(job)]


@on_every_store
def test_a_trigger_names_the_limits_of_its_run(shop):
    shop.client.submit(SEND, every("1h"), name="hourly", tenant="acme")
    rota(shop.user_store, "limits set tenant:other --running 1")
    assert "runs now, as" in rota(shop.user_store, "trigger hourly")
    rota(shop.user_store, "limits set tenant:acme --running 1")
    assert "runs as soon as limit tenant:acme allows it" in rota(shop.user_store, "trigger hourly")


@on("sqlite")
def test_load_looks_a_month_ahead(shop):
    shop.client.submit(SEND, every("7d"))
    assert "4 fires in the 31 days" in rota(shop.user_store, "load --days 31")
