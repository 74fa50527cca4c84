"""Hooks around runs and workers, and the current run in log records."""

from __future__ import annotations

import asyncio
import logging
import threading

import pytest
from rota import App, Retry, RunFilter, Snooze, UsageError, current_run
from rota.cli.logs import LineFormatter
from rota.testing import Sandbox


def an_app(is_async):
    """An app whose handler does what a test asks for. Its handler and its two hooks write to `app.log`."""
    app = App("hooked")
    app.log = []
    app.does = lambda ctx: "done"

    def work(ctx):
        app.log.append("handler")
        return app.does(ctx)

    async def work_async(ctx):
        return work(ctx)

    app.handler(name="work", retry=Retry(attempts=1))(work_async if is_async else work)

    @app.around_run
    def outer(ctx):
        app.log.append(f"outer {ctx.handler} {ctx.attempt}")
        try:
            yield
        except Exception as error:
            app.log.append(f"outer sees {error!r}")
            raise
        app.log.append("outer ends")

    return app


def run(app):
    with Sandbox(app) as sandbox:
        sandbox.client.submit(app.handlers["work"].call())
        (ran,) = sandbox.run_due()
    return ran


@pytest.fixture(params=[False, True], ids=["sync", "async"])
def app(request):
    return an_app(request.param)


def test_the_first_hook_is_the_outermost_and_the_result_of_the_handler_is_kept(app):
    @app.around_run
    def inner(_):
        app.log.append("inner")
        yield
        app.log.append("inner ends")

    ran = run(app)
    assert (ran.outcome, ran.result) == ("succeeded", "done")
    assert app.log == ["outer work 1", "inner", "handler", "inner ends", "outer ends"]


def test_a_hook_that_catches_an_exception_hides_it_neither_from_other_hooks_nor_from_rota(app):
    def fails(_):
        raise ValueError("no")

    app.does = fails

    @app.around_run
    def hides(_):
        try:
            yield
        except ValueError:
            app.log.append("caught")

    ran = run(app)
    assert (ran.outcome, repr(ran.error)) == ("dead", "ValueError('no')")
    assert app.log[2:] == ["caught", "outer sees ValueError('no')"]


@pytest.mark.parametrize("when", ["before", "after"])
def test_an_exception_of_a_hook_counts_as_the_handlers(app, when):
    @app.around_run
    def snoozes(_):
        if when == "before":
            raise Snooze("5m")
        yield
        raise Snooze("5m")

    assert run(app).outcome == "snooze"
    assert ("handler" in app.log) == (when == "after")


def test_a_hook_that_fails_after_the_commit_of_the_handler_is_reported_without_a_retry():
    app = an_app(is_async=False)

    def commits(ctx):
        with ctx.transaction():
            ctx.result("kept")

    app.does = commits

    @app.around_run
    def fails(_):
        yield
        raise ValueError("too late")

    ran = run(app)
    assert (ran.outcome, repr(ran.error)) == ("dead", "ValueError('too late')")


def test_an_async_hook_runs_in_the_task_of_an_async_handler():
    app = an_app(is_async=True)
    app.does = lambda _: app.log.append(asyncio.current_task())

    @app.around_run
    async def opens(_):
        await asyncio.sleep(0)
        app.log.append(asyncio.current_task())
        yield

    assert run(app).outcome == "succeeded"
    assert app.log[1] is app.log[3]


def test_an_async_hook_is_refused_if_the_app_has_a_sync_handler():
    async def opens(_):
        yield

    with pytest.raises(UsageError, match="hook opens is async and cannot run around handler work"):
        an_app(is_async=False).around_run(opens)
    app = an_app(is_async=True)
    app.around_run(opens)
    with pytest.raises(UsageError, match="cannot run around handler sync"):
        app.handler(name="sync")(lambda: None)


@pytest.mark.parametrize("around", ["around_run", "around_worker"])
def test_a_function_that_cannot_be_a_hook_is_refused(around):
    def no_yield(): ...

    def many(ctx, more):
        yield

    with pytest.raises(UsageError, match=f"^{around}: .*no_yield.* is not a generator function"):
        getattr(App("a"), around)(no_yield)
    with pytest.raises(
        UsageError, match=f"^{around}: hook many has .* receives (ctx|no arguments): missing a required"
    ):
        getattr(App("a"), around)(many)


def test_hooks_around_the_worker_stay_open_between_its_runs(app):
    @app.around_worker
    async def pool():
        app.log.append("open")
        yield
        app.log.append("closed")

    run(app)
    assert (app.log[0], app.log[-1], len(app.log)) == ("open", "closed", 5)


def test_log_records_of_a_run_name_the_run_and_its_handler(app):
    """Also those of a task that the handler starts. The run of one thread is not that of another."""
    lines = []

    def log_line():
        record = logging.LogRecord("shop", logging.INFO, "", 0, "hello", None, None)
        RunFilter().filter(record)
        lines.append((f"{record.run} {record.handler}", LineFormatter().format(record).partition("message=")[2]))

    def logs(ctx):
        assert current_run() is ctx
        log_line()
        thread = threading.Thread(target=log_line)
        thread.start()
        thread.join()
        return ctx.idempotency_key

    app.does = logs
    run_id = run(app).result
    log_line()
    assert lines == [(f"{run_id} work", f"hello run={run_id} handler=work"), ("- -", "hello"), ("- -", "hello")]
    assert current_run() is None
