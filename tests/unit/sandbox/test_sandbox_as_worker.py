"""Code that works in a worker also works in a sandbox, and an eager sandbox needs no `run_due`."""

from __future__ import annotations

import asyncio
import logging
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from contextvars import ContextVar
from unittest.mock import Mock

import pytest
import sentry_sdk
import sqlalchemy as sa
from rota import App, Context, Retry, UsageError, after, current_run, every
from rota.sched.apps.several_apps import together
from rota.testing import Sandbox
from sentry_sdk.integrations.logging import LoggingIntegration
from sqlalchemy.orm import Session

from tests.waiting import BOUND

app = App("shop")
LOOPS = []


@app.handler
async def note_loop() -> None:
    LOOPS.append(asyncio.get_running_loop())


@app.handler
def own_loop() -> int:
    return asyncio.run(asyncio.sleep(0, 7))


@app.handler
def ship(ctx: Context, more: int = 0) -> None:
    if more:
        ctx.submit(ship.call(more - 1))
        app.client.submit(ship.call())


def test_each_sandbox_has_the_event_loop_of_the_one_before():
    for _ in range(2):
        with Sandbox(app, eager=True):
            note_loop.call().submit()
    assert LOOPS[-1] is LOOPS[-2]


async def test_a_sync_handler_can_start_an_event_loop_in_an_async_test():
    with Sandbox(app) as sandbox:
        own_loop.call().submit()
        assert [run.result for run in sandbox.run_due()] == [7]


def test_queues_start_their_runs_by_their_weights():
    weighted = App("mail", weights={"urgent": 3})
    urgent, bulk = (weighted.handler(name=name, queue=name)(lambda: None) for name in ("urgent", "bulk"))
    with Sandbox(weighted) as sandbox:
        sandbox.client.submit_many([bulk.call()] * 3 + [urgent.call()] * 6)
        assert "".join(run.handler[0] for run in sandbox.run_due()) == "ubuuubuub"


async def test_an_eager_sandbox_runs_what_is_due_after_each_submit():
    with Sandbox(app, eager=True) as sandbox:
        ship.call(1).submit()
        assert [run.args["more"] if run.args else 0 for run in sandbox.runs] == [1, 0, 0]
        assert await sandbox.async_client.wait(await own_loop.call().asubmit(), 0) == 7
        ship.call().submit(connection=Mock())
        ship.call().submit(after("1h"))
        assert (len(sandbox.runs), len(sandbox.advance("2h"))) == (5, 1)


def test_each_thread_finds_its_eager_job_done(monkeypatch):
    monkeypatch.setattr("rota.testing._PATIENCE", BOUND)
    with Sandbox(app, eager=True) as sandbox, ThreadPoolExecutor(4) as threads:
        assert list(threads.map(lambda _: sandbox.client.wait(own_loop.call().submit(), 0), range(8))) == [7] * 8


@pytest.mark.parametrize("own", [False, True], ids=["another database", "its own"])
@pytest.mark.parametrize("opened", [Session, sa.Engine.connect])
def test_an_eager_job_runs_after_the_commit_of_its_transaction(tmp_path, own, opened):
    reading = App("reading")

    @reading.handler
    def count() -> int:
        with engine.connect() as connection:
            return connection.scalar(sa.text("select count(*) from sale"))

    with Sandbox(reading, eager=True) as sandbox:
        engine = sa.create_engine(sandbox.url if own else f"sqlite:///{tmp_path}/own.db", poolclass=sa.NullPool)
        with opened(engine) as connection:
            connection.execute(sa.text("create table sale (id integer)"))
            connection.commit()
            for end in (connection.rollback, connection.commit):
                connection.execute(sa.text("insert into sale values (1)"))
                count.call().submit(connection=connection)
                assert sandbox.runs == []
                end()
        assert [run.result for run in sandbox.runs] == [1]


def test_an_eager_sandbox_refuses_a_connection_whose_commit_it_cannot_see():
    with Sandbox(app, eager=True) as sandbox, closing(sqlite3.connect(sandbox.url.removeprefix("sqlite:///"))) as bare:
        with pytest.raises(UsageError, match="bare connection"):
            ship.call().submit(connection=bare)
        bare.commit()
        assert sandbox.run_due() == []


def test_a_death_is_logged_with_the_variables_of_its_run_and_its_hooks():
    failing, customer, seen = App("failing"), ContextVar("customer"), []

    @failing.around_run
    def choose(ctx):
        token = customer.set(ctx.tenant)
        try:
            yield
        finally:
            customer.reset(token)

    @failing.handler(retry=Retry(attempts=1))
    def bill() -> None:
        raise KeyError

    alert = failing.handler(name="alert")(lambda: None)

    class Alerting(logging.Handler):
        def emit(self, _):
            seen.append((customer.get(None), current_run().handler))
            alert.call().submit()

    log, handler = logging.getLogger("rota.workers.pipeline"), Alerting(logging.ERROR)
    log.addHandler(handler)
    try:
        with Sandbox(failing) as sandbox:
            bill.call().submit(tenant="acme")
            assert [run.outcome for run in sandbox.run_due()] == ["dead", "succeeded"]
    finally:
        log.removeHandler(handler)
    assert seen == [("acme", "bill")]


def twin(name, **options):
    made = App(name)
    made.schedule(name, made.handler(name="work", **options)(lambda: name).call(), every("1h"))
    return made


def test_the_queue_decides_which_of_several_apps_runs_a_job():
    with Sandbox([twin("shop"), twin("mailer")]) as sandbox:
        assert [each.name for each in sandbox.client.apply(sandbox.app)] == ["shop", "mailer"]
        assert {run.result for run in sandbox.advance("61m")} == {"shop", "mailer"}
        assert "handler_clash" not in sandbox.client.status().degraded


@pytest.mark.parametrize(("other", "why"), [(twin("shop"), "name shop"), (twin("mailer", queue="shop"), "qualified")])
def test_apps_whose_jobs_look_alike_cannot_share_a_worker(other, why):
    with pytest.raises(UsageError, match=why):
        together([twin("shop"), other])


@pytest.mark.parametrize("level", [None, logging.ERROR])
def test_a_death_is_one_event_of_sentry_whether_or_not_log_records_are_events(level):
    app, events = App("shop"), []
    logs = LoggingIntegration(event_level=level)

    @app.handler(retry=Retry(attempts=1))
    def fails():
        raise ValueError

    class ToList(sentry_sdk.transport.Transport):
        def capture_envelope(self, envelope):
            events.extend(filter(None, [envelope.get_event()]))

    client = sentry_sdk.Client(
        "http://key@127.0.0.1/1", transport=ToList, integrations=[logs], default_integrations=False
    )
    with sentry_sdk.isolation_scope() as scope, Sandbox(app) as sandbox:
        scope.set_client(client)
        fails.call().submit()
        sandbox.run_due()
    assert [event["exception"]["values"][0]["type"] for event in events] == ["ValueError"]


def test_a_sandbox_refuses_a_weight_that_a_worker_would_refuse(monkeypatch):
    desk = App("free", weights={"paid": 20})
    with pytest.raises(UsageError, match="weight for queue 'paid'"):
        Sandbox(desk)
    monkeypatch.setenv("ROTA_QUEUES", "free,paid")
    with Sandbox(desk) as box:
        assert box.run_due() == []
