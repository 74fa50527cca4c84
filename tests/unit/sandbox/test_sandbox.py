"""Tests of jobs without servers (`rota.testing`)."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy as sa
from rota import App, Cancel, Context, Retry, Snooze, after, cron, every
from rota.sched.base.errors import UsageError
from rota.testing import Sandbox

app = App("billing")
START = datetime(2026, 3, 27, 12, tzinfo=UTC)


@app.handler(retry=Retry(attempts=8, base="1h", cap="1d"))
def send(ctx: Context, number: int, fails: int = 0) -> str:
    if ctx.attempt <= fails:
        raise ConnectionError("the mail server is away")
    return f"sent {number}"


@app.handler
async def charge(ctx: Context, number: int) -> None:
    async with ctx.transaction() as connection:
        await connection.execute(sa.text("insert into charge values (:number)"), {"number": number})


@app.handler(retry=Retry(attempts=1))
def chain(ctx: Context, left: int) -> None:
    if left:
        ctx.submit(chain.call(left=left - 1))


@app.handler
def picky(ctx: Context, what: str) -> None:
    if what == "snooze" and ctx.last_checkpoint is None:
        ctx.checkpoint(1)
        raise Snooze("2d")
    if what == "cancel":
        raise Cancel("not needed")


@pytest.fixture
def rota_app():
    return app


@pytest.fixture
def sandbox(rota_sandbox):
    rota_sandbox.now = START
    return rota_sandbox


def outcomes(runs):
    return [run.outcome for run in runs]


@pytest.mark.tier("rest")
def test_a_job_is_retried_until_it_succeeds(sandbox):
    sandbox.client.submit(send.call(number=7, fails=5))
    assert outcomes(sandbox.run_due()) == ["retry"]
    assert isinstance(sandbox.runs[0].error, ConnectionError)
    assert outcomes(sandbox.advance("3d")) == ["retry"] * 4 + ["succeeded"]
    assert sandbox.runs[-1].result == "sent 7"
    assert sandbox.now - START >= timedelta(days=3)


def test_jobs_run_when_they_are_due(sandbox):
    sandbox.client.submit(send.call(number=1), after("2h"))
    assert sandbox.run_due() == []
    assert sandbox.advance("1h") == []
    (run,) = sandbox.advance("1h")
    assert abs(run.at - START - timedelta(hours=2)) < timedelta(seconds=1)


@pytest.mark.tier("rest")
def test_a_schedule_ticks_across_a_clock_change(sandbox):
    sandbox.client.submit(send.call(number=1), cron("30 8 * * *", tz="Europe/Paris"))
    ticks = [run.scheduled_for.hour for run in sandbox.advance("3d")]
    assert ticks == [7, 6, 6]


def test_the_writes_of_a_lost_attempt_exist_once(sandbox):
    with sandbox.transaction() as connection:
        connection.execute(sa.text("create table charge (number integer)"))
    sandbox.client.submit_many([charge.call(number=n) for n in range(3)])
    sandbox.deliver_twice()
    sandbox.kill_worker()
    sandbox.run_due()
    with sandbox.transaction() as connection:
        assert sorted(connection.execute(sa.text("select number from charge")).scalars()) == [0, 1, 2]


def test_a_killed_worker_repeats_a_run_that_had_not_ended(sandbox):
    sandbox.client.submit(send.call(number=1))
    sandbox.kill_worker()
    assert outcomes(sandbox.run_due()) == ["lost", "succeeded"]
    assert [run.attempt for run in sandbox.runs] == [1, 1]


def test_handlers_can_submit_snooze_and_cancel(sandbox):
    sandbox.client.submit(chain.call(left=3))
    assert len(sandbox.run_due()) == 4
    sandbox.client.submit(picky.call(what="snooze"))
    sandbox.client.submit(picky.call(what="cancel"))
    assert sorted(outcomes(sandbox.run_due())) == ["cancelled", "snooze"]
    assert outcomes(sandbox.advance("2d")) == ["succeeded"]


def test_jobs_that_submit_each_other_without_end_are_stopped(sandbox, monkeypatch):
    monkeypatch.setattr("rota.testing.ENDLESS", 20)
    sandbox.client.submit(chain.call(left=1000))
    with pytest.raises(Exception, match="more than 20 runs"):
        sandbox.run_due()


@pytest.mark.tier("rest")
def test_a_thousand_ticks_take_no_real_time(sandbox):
    sandbox.client.submit(send.call(number=1), every("5m"))
    assert len(sandbox.advance("1d")) == 288


def test_an_async_test_can_run_async_handlers(sandbox):
    with sandbox.transaction() as connection:
        connection.execute(sa.text("create table charge (number integer)"))
    sandbox.client.submit(charge.call(number=7))

    async def test():
        return sandbox.run_due()

    assert outcomes(asyncio.run(test())) == ["succeeded"]


def test_a_submit_that_would_wait_for_the_transaction_of_its_own_thread_is_refused(sandbox):
    with sandbox.transaction(), pytest.raises(UsageError, match="pass its connection along"):
        sandbox.client.submit(send.call(number=7))
    with sandbox.transaction() as connection:
        sandbox.client.submit(send.call(number=7), connection=connection)
    assert outcomes(sandbox.run_due()) == ["succeeded"]


async def test_a_sandbox_closes_inside_an_async_test():
    with Sandbox(app) as sandbox:
        sandbox.client.submit(send.call(number=7))
        assert len(sandbox.run_due()) == 1


def test_filters_know_the_handlers_of_the_app(sandbox):
    assert sandbox.client.cancel(handler="chain").nothing
    job = sandbox.client.submit(send.call(number=1), after("30d"))
    sandbox.advance("20d")
    assert [row["id"] for row in sandbox.client.jobs(handler="billing.send")] == [job.id]
    assert sandbox.client.cancel(handler="billing.send").job


def test_a_run_that_is_cancelled_while_it_runs_is_not_retried():
    own = App("own")

    @own.handler
    def fails(ctx: Context) -> None:
        sandbox.client.cancel(ctx.job_id, running=True)
        raise OSError

    with Sandbox(own) as sandbox:
        job = sandbox.client.submit(fails.call())
        sandbox.advance("1h")
        assert [(run["outcome"], run["attempt"]) for run in sandbox.client.get(job).history] == [("cancelled", 1)]
