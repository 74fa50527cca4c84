"""A handler with steps that submits, signals or commits outside them, as in an undoing."""

import asyncio
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, nullcontext, suppress
from contextvars import copy_context
from datetime import UTC, datetime, timedelta

import pytest
from rota import App, AsyncClient, ChildFailed, Context, NoRetry, Retry, RetryAfter, after, every
from rota.cli import common
from rota.cli.main import app as cli
from rota.sched.base.errors import Refused, Superseded
from rota.sched.handlers.exceptions import Suspend
from rota.sched.model.attempts import entry
from rota.testing import Sandbox
from rota.workers.simulated import EndlessLease
from rota.workers.steps import step_parking
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import Session
from typer.testing import CliRunner

from tests.store.steps import test_children, test_steps
from tests.store.steps.test_children import on_two, settle
from tests.store.steps.test_risky_redrives import HOTEL, outage
from tests.store.stores import on_every_store, on_servers
from tests.waiting import BOUND

shop, day = test_children.shop, test_children.day


@pytest.fixture
def desk(shop, day):
    """Sends a signal to another job, and records it in `shop.calls`."""
    job = shop.client.submit(day.call(1), after("1d"))

    def send(name):
        shop.client.signal(job, name)
        shop.calls.append(name)

    return send


def approved(shop, flow, errors, number=1):
    """Runs a job up to its wait, and wakes it during an outage."""
    job = shop.submit(flow, handler={"retry": Retry(attempts=3)})
    settle(shop)
    errors += [ConnectionError() for _ in range(number)]
    shop.client.signal(job, "approved")
    return job


def cut_off(shop):
    """Lets a handler run, but its worker reports nothing of that."""
    (attempt,) = shop.begin()
    shop.call(attempt)
    lost = attempt.end("release", error=entry(1, "WorkerCutOff", "its worker is gone"), redispatch=True)
    shop.cluster.run(shop.user_store.store.settle([lost]))


def assert_one_path(shop, job, where):
    """An error above a wait that the run has begun before is retried."""
    if where == "below":
        return assert_refunds_only(shop, job)
    for _ in range(3):
        settle(shop, 60)
    assert (shop.calls, shop.client.wait(job, timeout=0)) == (["ship"], None)
    return None


def assert_refunds_only(shop, job):
    for _ in range(3):
        settle(shop, 60)
    assert (shop.calls, [*shop.client.redrive(job).kinds.values()]) == ([9], ["risky"])


@on_every_store
@pytest.mark.parametrize("fails", ["child", "step"])
def test_a_redrive_asks_before_it_repeats_an_undoing_outside_the_steps(shop, day, fails):
    def flow(ctx: Context):
        try:
            ctx.call("hotel", day.call(HOTEL)) if fails == "child" else ctx.step("hotel", int, "none")
        except ChildFailed, ValueError:
            ctx.submit(day.call(9))
            raise

    job = outage(shop, flow)
    assert shop.client.explain(job)[0].remedy.split()[1] == "show"
    done = shop.client.redrive(everything=True)
    settle(shop)
    assert (done.runs, "risky" in done.kinds.values(), shop.calls) == ([], True, [])
    assert len(shop.client.redrive(job, still_wanted=True)) == 1


def step_and_submit(ctx, day):
    try:
        ctx.call("hotel", day.call(HOTEL))
    except ChildFailed:
        ctx.step("release", int)
        ctx.submit(day.call(9))
        raise


def submit_and_step(ctx, day):
    try:
        ctx.call("hotel", day.call(HOTEL))
    except ChildFailed:
        ctx.submit(day.call(9))
        ctx.step("release", int)


def error_outside_the_steps(ctx, day):
    try:
        int("none")
    except ValueError:
        ctx.submit(day.call(9))
        raise


def later_error(ctx, day):
    try:
        int("none")
    except ValueError:
        ctx.submit(day.call(9))
    raise ConnectionError


def exits(ctx, day):
    try:
        int("none")
    except ValueError:
        ctx.submit(day.call(9))
        sys.exit(1)


def failing_write(ctx, day):
    try:
        ctx.step("hotel", int, "none")
    except ValueError:
        ctx.submit(day.call(9))
        ctx.write("insert into no_such_table values (1)")


def default_of_a_wait(ctx, day):
    if not ctx.wait_for("approved", timeout="1s", default=False):
        ctx.submit(day.call(9))
        raise NoRetry


@on_two
@pytest.mark.parametrize(
    "undo",
    [step_and_submit, submit_and_step, error_outside_the_steps, later_error, exits, failing_write, default_of_a_wait],
)
def test_no_retry_or_plain_redrive_repeats_an_undoing_outside_the_steps(shop, day, undo):
    def flow(ctx: Context):
        ctx.step("charge", int)
        undo(ctx, day)

    job = shop.submit(flow, handler={"retry": Retry(attempts=3)})
    shop.failing = {HOTEL}
    for _ in range(4):
        settle(shop, 60)
    shop.failing = set()
    assert [*shop.client.redrive(job).kinds.values()] == ["risky"]
    assert shop.calls.count(9) == 1


@on_two
@pytest.mark.parametrize("around", [lambda submit: submit, asyncio.gather, asyncio.shield])
@pytest.mark.parametrize("where", ["above", "below"])
def test_a_resume_with_an_error_outside_the_steps_either_refunds_or_ships(shop, day, around, where):
    errors = []

    def load(here):
        if here == where and errors:
            raise errors.pop()

    async def flow(ctx: Context):
        try:
            load("above")
            await ctx.await_for("approved")
            load("below")
            await ctx.astep("ship", shop.calls.append, "ship")
        except ConnectionError:
            await around(ctx.asubmit(day.call(9)))
            raise

    assert_one_path(shop, approved(shop, flow, errors), where)


@on_every_store
@pytest.mark.parametrize("block", ["own", "portion"])
@pytest.mark.parametrize("where", ["above", "below"])
def test_a_refund_in_a_transaction_counts(shop, day, block, where):
    errors = []

    def flow(ctx: Context):
        try:
            if errors and where == "above":
                raise errors.pop()
            ctx.wait_for("approved")
            if errors:
                raise errors.pop()
            ctx.step("ship", shop.calls.append, "ship")
        except ConnectionError:
            with shop.user_store.engine.begin() if block == "own" else ctx.transaction(checkpoint=1) as connection:
                shop.client.submit(day.call(9), connection=connection)
            raise

    assert_one_path(shop, approved(shop, flow, errors), where)


@on_two
@pytest.mark.parametrize("way", ["submit", "follow", "transaction", "step", "retry after"])
def test_an_error_that_first_comes_at_a_resume_refunds_no_shipped_order(shop, day, way):
    errors = []

    def flow(ctx: Context):
        try:
            int("none")
        except ValueError:
            ctx.step("alert", int)
        ctx.step("pack", int)
        try:
            if errors:
                error = errors.pop()
                raise RetryAfter(1) if way == "retry after" else error
        except ConnectionError, RetryAfter:
            if way == "step":
                ctx.step("refund", shop.calls.append, "refund")
            else:
                with ctx.transaction() if way == "transaction" else nullcontext():
                    (ctx.follow if way == "follow" else ctx.submit)(day.call(9))
            return
        ctx.step("ship", shop.calls.append, "ship")
        ctx.wait_for("approved")

    job = approved(shop, flow, errors)
    for _ in range(3):
        settle(shop, 60)
    if way in {"follow", "transaction"}:  # these commit at the return, when the handler has left the error behind
        assert "comes to its end without it" in test_children.death(shop, job)
        shop.client.redrive(job, still_wanted=way == "transaction")
        settle(shop)
    assert (shop.client.get(job).state, shop.calls) == ("succeeded", ["ship"])


@pytest.mark.tier("long")
@on_servers
@pytest.mark.parametrize("way", ["own connection", "client", "ctx"])
def test_only_a_refund_on_another_connection_survives_the_rollback_of_a_block(shop, day, way):
    def flow(ctx: Context):
        ctx.step("charge", int)
        with ctx.transaction():
            try:
                int("none")
            except ValueError:
                if way == "own connection":
                    with shop.user_store.engine.begin() as own:
                        shop.client.submit(day.call(9), connection=own)
                else:
                    (ctx if way == "ctx" else shop.client).submit(day.call(9))
            raise ConnectionError

    job = shop.submit(flow, handler={"retry": Retry(attempts=3)})
    for _ in range(3):
        settle(shop, 60)
    assert shop.calls == ([9] if way == "own connection" else [])
    assert [*shop.client.redrive(job).kinds.values()] == ["risky"]


@on_two
@pytest.mark.parametrize("kind", ["sync", "async"])
def test_a_submit_through_a_session_of_the_block_rolls_back_and_so_is_retried(shop, day, kind):
    def flow(ctx: Context):
        ctx.step("charge", int)
        with ctx.transaction() as connection, Session(connection) as session:
            try:
                int("none")
            except ValueError:
                shop.client.submit(day.call(9), connection=session)
            if ctx.attempt == 1:
                raise ConnectionError

    async def aflow(ctx: Context):
        await ctx.astep("charge", int)
        async with ctx.transaction() as connection, AsyncSession(connection) as session:
            try:
                int("none")
            except ValueError:
                await AsyncClient(shop.user_store.store).submit(day.call(9), connection=session)
            if ctx.attempt == 1:
                raise ConnectionError

    shop.submit(flow if kind == "sync" else aflow, handler={"retry": Retry(attempts=3)})
    for _ in range(3):
        settle(shop, 60)
    assert (shop.calls, [*shop.client.dead()]) == ([9], [])


@on_two
def test_a_run_with_steps_and_portions_outside_them_needs_only_a_plain_redrive(shop, day):
    def flow(ctx: Context):
        ctx.step("prepare", int)
        if not ctx.last_checkpoint:
            with ctx.transaction(checkpoint=1):
                ctx.submit(day.call(9))
            raise NoRetry

    job = shop.submit(flow)
    settle(shop)
    assert len(shop.client.redrive(job)) == 1
    settle(shop)
    assert (shop.calls, shop.client.wait(job, timeout=0)) == ([9], None)


@on_two
def test_a_hooks_error_after_a_refund_is_not_retried(shop, day):
    errors = []

    @shop.app.around_run
    def metrics(ctx):
        yield
        if errors:
            raise errors.pop()

    def flow(ctx: Context):
        ctx.wait_for("approved")
        try:
            if errors:
                raise errors.pop()
        except ConnectionError:
            ctx.submit(day.call(9))
            return
        ctx.step("ship", shop.calls.append, "ship")

    assert_refunds_only(shop, approved(shop, flow, errors, 2))


@on_two
def test_a_retried_handler_without_steps_submits_its_fallback_in_a_transaction(shop, day):
    def flow(ctx: Context):
        try:
            int("none")
        except ValueError:
            if not ctx.is_last_attempt:
                ctx.submit(day.call(8))
                raise
            with ctx.transaction():
                ctx.submit(day.call(9))

    shop.submit(flow, handler={"retry": Retry(attempts=3)})
    for _ in range(4):
        settle(shop, 60)
    assert (shop.calls, [*shop.client.dead()]) == ([8, 9], [])


@on_every_store
def test_a_backfill_leaves_out_a_tick_that_was_discarded_after_an_undoing_outside_the_steps(shop, day, monkeypatch):
    def flow(ctx: Context):
        ctx.step("charge", int)
        error_outside_the_steps(ctx, day)

    job = shop.submit(flow, every("1h"))
    ticks = datetime.now(UTC) - timedelta(minutes=150), datetime.now(UTC) - timedelta(minutes=90)
    assert len(shop.client.backfill(job, *ticks, unknown=True).runs) == 1
    settle(shop)
    shop.client.discard(job)
    done = shop.client.backfill(job, *ticks, still_wanted=True)
    assert (done.runs, done.left, shop.calls) == ([], {"acted_outside": 1}, [9])
    monkeypatch.setattr(common, "client", lambda _: nullcontext(shop.client))
    said = CliRunner().invoke(
        cli, ["backfill", job.id, "--from", ticks[0].isoformat(), "--to", ticks[1].isoformat(), "--still-wanted"]
    )
    assert "1 acted outside the steps" in said.output


@on_two
@pytest.mark.parametrize("where", ["in a step", "outside"])
def test_the_alert_of_a_hook_costs_no_retries(shop, day, where):
    errors = [ConnectionError()]

    def stock():
        if errors:
            raise errors.pop()

    @shop.app.around_run
    def alert(ctx):
        try:
            yield
        except ConnectionError:
            ctx.submit(day.call(9))

    def flow(ctx: Context):
        ctx.step("prepare", int)
        stock() if where == "outside" else ctx.step("stock", stock)
        return "done"

    job = shop.submit(flow, handler={"retry": Retry(attempts=3)})
    for _ in range(2):
        settle(shop, 60)
    assert (shop.calls, shop.client.wait(job, timeout=0)) == ([9], "done")


@on_two
def test_a_resume_does_not_repeat_a_refund_for_the_same_error(shop, day):
    errors = []

    def flow(ctx: Context):
        ctx.wait_for("approved")
        try:
            if errors:
                raise errors.pop()
        except ConnectionError:
            ctx.submit(day.call(9))

    job = approved(shop, flow, errors, 2)
    cut_off(shop)
    settle(shop)
    assert (shop.calls, shop.client.wait(job, timeout=0)) == ([9], None)


@on_two
@pytest.mark.parametrize("number", [1, 9])
def test_a_run_that_has_sent_a_signal_for_an_error_goes_on_whether_or_not_that_error_lasts(shop, desk, number):
    errors = []

    def flow(ctx: Context):
        desk("begun")
        ctx.wait_for("approved")
        desk("approved")
        try:
            if errors:
                raise ConnectionError(errors.pop(), len(errors))  # noqa: TRY301 - its text varies
        except ConnectionError:
            desk("cache is down")
        desk("going on")
        for n in range(3):
            ctx.sleep(f"rest {n}", "50s")
        return ctx.step("ship", str, "shipped")

    job = approved(shop, flow, errors, number)
    for _ in range(4):
        settle(shop, 60)
    assert shop.client.get(job).state == "succeeded"


@on_two
def test_a_signal_for_a_lasting_error_above_the_first_step_is_sent_at_each_resume(shop, desk):
    def flow(ctx: Context):
        try:
            int("none")
        except ValueError:
            desk("alert")
        ctx.sleep("rest", "10s")

    shop.submit(flow)
    assert (settle(shop), settle(shop, 60), shop.calls) == (["sleep"], ["succeeded"], ["alert"] * 2)


@on_two
@pytest.mark.parametrize("where", ["before the tasks", "in a task"])
def test_an_alert_for_a_lasting_error_does_not_stop_a_run_whose_tasks_sleep(shop, desk, where):
    async def look(here):
        try:
            int("none" if here == where else 0)
        except ValueError:
            desk("alert")

    async def late(ctx):
        await ctx.astep("pack", int)
        await look("in a task")

    async def flow(ctx: Context):
        await ctx.astep("charge", int)
        await look("before the tasks")
        await asyncio.gather(ctx.asleep("rest", "10s"), late(ctx))

    shop.submit(flow)
    assert (settle(shop), settle(shop, 60), shop.calls) == (["sleep"], ["succeeded"], ["alert"] * 2)


@on_two
def test_a_loop_does_not_ship_an_item_that_it_has_refunded_by_a_signal(shop, desk):
    errors = [ConnectionError()]

    def flow(ctx: Context):
        for item in "ab":
            ctx.step(f"charge {item}", int)
            try:
                if errors:
                    raise errors.pop()
            except ConnectionError:
                desk(f"refund {item}")
                continue
            ctx.step(f"ship {item}", shop.calls.append, f"ship {item}")
        ctx.sleep("rest", "10s")

    shop.submit(flow)
    assert (settle(shop), settle(shop, 60), shop.calls) == (["sleep"], ["dead"], ["refund a", "ship b"])


@on_two
@pytest.mark.parametrize("way", ["submit", "signal", "cancelled", "above the steps"])
def test_an_attempt_that_was_given_up_undoes_nothing_beside_its_retry(shop, day, desk, way):
    errors = []

    def load():
        try:
            if errors:
                attempt.execution.phase = "given_up"
                raise asyncio.CancelledError if way == "cancelled" else errors.pop()
        except ConnectionError, asyncio.CancelledError:
            shop.client.submit(day.call(9)) if way == "submit" else desk("refund")

    def flow(ctx: Context):
        if way == "above the steps":
            load()
        ctx.wait_for("approved")
        load()

    approved(shop, flow, errors)
    (attempt,) = shop.begin()
    assert (type(shop.call(attempt)[1]), settle(shop), shop.calls) == (Superseded, [], [])


@on_two
@pytest.mark.parametrize("way", ["submit", "step"])
@pytest.mark.parametrize("in_a_task", [False, True])
def test_an_async_helper_undoes_for_the_error_of_its_caller(shop, day, way, in_a_task):
    errors = [ConnectionError()]

    async def undo(ctx):
        request = asyncio.get_running_loop().create_future()
        request.get_loop().call_soon(request.set_exception, KeyError())
        with suppress(KeyError):
            await request
        await (ctx.asubmit(day.call(9)) if way == "submit" else ctx.astep("refund", shop.calls.append, 9))

    async def saga(ctx):
        try:
            if errors:
                raise errors.pop()
        except ConnectionError:
            await (next(asyncio.as_completed([undo(ctx)])) if in_a_task else undo(ctx))
            raise
        await ctx.astep("ship", shop.calls.append, "ship")

    async def flow(ctx: Context):
        await ctx.astep("charge", int)
        await saga(ctx)

    job = shop.submit(flow, handler={"retry": Retry(attempts=3)})
    for _ in range(3):
        settle(shop, 60)
    assert (shop.calls, shop.client.get(job).state) == ([9], "dead")


@on_two
def test_a_task_that_has_caught_suspend_sends_no_signal_and_rota_warns_once(shop, desk, caplog):
    async def flow(ctx: Context):
        with suppress(Suspend, asyncio.CancelledError):
            await ctx.asleep("rest", "10s")
        for name in ("pack", "ship"):
            with suppress(Suspend):
                desk(name)

    shop.submit(flow)
    assert (settle(shop), settle(shop, 60), shop.calls) == (["sleep"], ["succeeded"], ["pack", "ship"])
    assert caplog.text.count("refuses") == 1


@pytest.fixture(params=["without a hook", "with a hook"])
def _hooked(request, shop):
    """Rota calls a handler in another way if there is a hook, a trace or Django."""

    def hook(ctx):
        yield

    if request.param == "with a hook":
        shop.app.around_run(hook)


@on_two
@pytest.mark.usefixtures("_hooked")
def test_a_thread_that_outlives_its_sleeping_run_sends_no_signal_for_an_error(shop, desk, monkeypatch):
    monkeypatch.setattr(step_parking, "STAY_SECONDS", 0)
    ended, pool, futures = threading.Event(), ThreadPoolExecutor(), []

    def pack(ctx):
        ended.wait(BOUND)
        try:
            ctx.step("pack", int)
        except BaseException:
            desk("refund")
            raise

    def flow(ctx: Context):
        futures.append(pool.submit(copy_context().run, pack, ctx))
        ctx.sleep("rest", "10s")

    shop.submit(flow)
    with pool:
        assert shop.run() == ["sleep"]
        ended.set()
    assert (shop.calls, type(futures[0].exception())) == ([], Refused)


@on_two
def test_a_task_that_cleans_up_while_a_hook_awaits_is_no_part_of_that_hook(shop):
    tasks, unwinding = [], asyncio.Event()

    def desk(name):
        shop.client.signal(job, name)
        shop.calls.append(name)

    @shop.app.around_run
    async def flush(ctx):
        try:
            yield
        finally:
            unwinding.set()
            await asyncio.wait(tasks)
            desk("flushed")

    async def watch(ctx):
        try:
            await ctx.await_for("stop")
        finally:
            await unwinding.wait()
            with suppress(Suspend):
                desk("refund")

    async def flow(ctx: Context):
        tasks.append(asyncio.create_task(watch(ctx)))
        await ctx.asleep("rest", "10s")

    job = shop.submit(flow)
    assert (shop.run(), shop.calls) == (["sleep"], ["flushed"])


@on_two
@pytest.mark.usefixtures("_hooked")
def test_a_task_that_outlives_a_failed_attempt_may_serve_other_runs_and_so_only_causes_a_warning(shop, desk, caplog):
    tasks, ended = [], asyncio.Event()

    async def refund():
        await ended.wait()
        desk("refund")

    async def flow(ctx: Context):
        await ctx.astep("charge", int)
        try:
            int("none")
        except ValueError:
            tasks.append(asyncio.create_task(refund()))
            raise

    shop.submit(flow, handler={"retry": Retry(attempts=3)})
    assert shop.run() == ["retry"]
    ended.set()
    shop.loop.run(asyncio.wait(tasks))
    assert (shop.calls, "let the handler await the task" in caplog.text) == (["refund"], True)


@on_two
def test_a_finally_block_sends_no_signal_while_the_run_goes_to_sleep(shop, desk, caplog):
    def flow(ctx: Context):
        with ExitStack() as undo:
            undo.callback(desk, "refund")
            ctx.sleep("rest", "10s")
            ctx.step("ship", shop.calls.append, "ship")
            undo.pop_all()

    shop.submit(flow)
    assert (settle(shop), settle(shop, 60), shop.calls) == (["sleep"], ["succeeded"], ["ship"])
    assert "refuses" in caplog.text


@on_two
@pytest.mark.parametrize("taken", [False, True])
@pytest.mark.parametrize("isolated", [False, True])
def test_a_worker_whose_lease_has_run_out_begins_a_step_only_if_the_run_is_still_its_own(
    shop, monkeypatch, taken, isolated
):
    if isolated:  # such a process does not see the lease
        monkeypatch.setattr(test_steps, "EndlessLease", lambda: None)

    def flow(ctx: Context):
        ctx.step("charge", int)
        monkeypatch.setattr(EndlessLease, "valid", False)
        time.sleep(1.1 * isolated)  # it trusts for a second that it still has the run
        if taken:
            shop.cluster.run(shop.user_store.store.settle([attempt.end("release", redispatch=True)]))
        ctx.step("ship", shop.calls.append, "ship")

    shop.submit(flow)
    (attempt,) = shop.begin()
    assert (isinstance(shop.call(attempt)[1], Superseded), shop.calls) == (taken, [] if taken else ["ship"])


def test_an_error_of_a_sandboxs_caller_is_none_of_the_handler():
    app = App("shop")

    @app.handler
    def flow(ctx: Context):
        ctx.step("charge", int)
        box.client.signal(ctx.job_id, "progress")
        ctx.sleep("rest", "10s")

    with Sandbox(app, eager=True) as box:
        try:
            int("none")
        except ValueError:
            job = flow.call().submit()
        box.advance("1m")
        assert box.client.get(job).state == "succeeded"


@on_two
def test_a_submit_through_a_session_of_a_block_that_rolls_back_lets_steps_follow(shop, day):
    def flow(ctx: Context):
        with suppress(KeyError), ctx.transaction() as connection, Session(connection) as session:
            shop.client.submit(day.call(9), connection=session)
            raise KeyError
        return ctx.step("ship", str, "shipped")

    job = shop.submit(flow)
    settle(shop)
    assert (shop.calls, shop.client.wait(job, timeout=0)) == ([], "shipped")
