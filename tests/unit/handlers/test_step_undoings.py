"""A saga that has acted on an error of code outside its steps never goes on as if that error had not come."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa
from rota import Context, Retry, Unreachable, after, step

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import failing, other, outcomes, reason, redrive

pytestmark = pytest.mark.tier("rest")

start = test_steps.start


def write(connection):
    connection.exec_driver_sql("create table shipped (n integer)")


def is_written(box):
    with box.transaction() as connection:
        return sa.inspect(connection).has_table("shipped")


def undo_by_a_child(ctx, _):
    ctx.call("undo", other(ctx))


def undo_and_sleep(ctx, _):
    ctx.step("undo", int)
    ctx.sleep("rest", 60)


def undo_and_fail_once(ctx, once):
    ctx.step("undo", int)
    ctx.step("tell", once)


def undo_by_a_fallback(ctx, once):
    try:
        ctx.step("undo", once)
    except OSError:
        ctx.call("by hand", other(ctx))


def undo_and_wrap(ctx, _):
    ctx.step("undo", int)
    raise ValueError


def undo_and_lose_the_store(ctx, _):
    ctx.step("undo", int)
    raise Unreachable("gone")


@pytest.mark.parametrize("last", ["step", "transaction", "nothing"])
@pytest.mark.parametrize(
    "undo",
    [undo_by_a_child, undo_and_sleep, undo_and_fail_once, undo_by_a_fallback, undo_and_wrap, undo_and_lose_the_store],
)
def test_neither_a_resume_nor_a_plain_redrive_ships_an_undone_order(start, undo, last):
    read, once, shipped = failing(KeyError("blip")), failing(OSError()), []

    def flow(ctx: Context):
        ctx.step("charge", int)
        try:
            read()
        except KeyError:
            undo(ctx, once)
            raise
        if last == "step":
            ctx.step("ship", shipped.append, 1)
        elif last == "transaction":
            with ctx.transaction() as connection:
                write(connection)

    box, job = start(flow)
    for _ in range(2):
        box.advance("1h")
        assert (outcomes(box)[-1], shipped, is_written(box)) == ("dead", [], False)
        assert "check what the" in reason(box, job).lower()
        assert box.client.explain(job)[0].remedy.startswith("rota show ")
        box.client.redrive(job)
    box.run_due()
    assert "has called step 'undo' before" in reason(box, job)
    box.client.redrive(job, from_step="undo", still_wanted=True)
    box.advance("1h")
    assert (outcomes(box)[-1], is_written(box)) == ("succeeded", last == "transaction")


@pytest.mark.parametrize("way", ["await", "gather", "group", "shield", "wait"])
def test_the_tasks_that_an_except_block_awaits_are_part_of_it(start, way):
    read, shipped = failing(KeyError("blip")), []

    async def flow(ctx: Context):
        async def undo(name):
            await ctx.acall(name, other(ctx))

        try:
            read()
            await ctx.astep("ship", shipped.append, 1)
        except KeyError:
            if way == "group":
                async with asyncio.TaskGroup() as group:
                    group.create_task(undo("a"))
            else:
                await {
                    "await": lambda: undo("a"),
                    "gather": lambda: asyncio.gather(undo("a"), undo("b")),
                    "shield": lambda: asyncio.shield(undo("a")),
                    "wait": lambda: asyncio.wait([asyncio.create_task(undo("a"))]),
                }[way]()

    box, _ = start(flow)
    assert (outcomes(box)[-1], shipped) == ("dead", [])


@pytest.mark.parametrize("threads", [False, True])
def test_an_error_that_comes_again_lets_the_undoing_and_its_siblings_go_on(start, threads):
    async def with_tasks(ctx: Context):
        async def slow():
            await asyncio.to_thread(asyncio.run, asyncio.sleep(0.05))
            try:
                int("x")
            except ValueError:
                await ctx.astep("undo", int)
                await ctx.asleep("rest", 600)

        async def quick():
            await ctx.asleep("nap", 60)
            await ctx.astep("next", int)

        await asyncio.gather(quick(), slow())

    def with_threads(ctx: Context):
        def slow():
            asyncio.run(asyncio.sleep(0.05))
            try:
                int("x")
            except ValueError:
                ctx.step("undo", int)

        with ThreadPoolExecutor() as pool:
            undone = pool.submit(slow)
            once()  # so the retry comes to a new step before the thread comes to its stored one
            ctx.step("send", int)
            undone.result()
        ctx.sleep("rest", 60)

    once = failing(OSError())
    box, _ = start(with_threads if threads else with_tasks)
    box.advance("1h")
    assert outcomes(box)[-1] == "succeeded"


@pytest.mark.parametrize("way", ["raise after the block", "redrive"])
@pytest.mark.parametrize("last", ["step", "transaction", "portion", "follow", "result"])
@pytest.mark.parametrize("charges", [False, True])
def test_the_retry_of_another_error_does_not_ship_a_refunded_order(start, way, last, charges):
    connect, read, shipped = failing(None, OSError()), failing(KeyError()), []

    def flow(ctx: Context):
        refunded = False
        connect()
        if charges:
            ctx.step("charge", int)
        try:
            read()
        except KeyError:
            refunded = ctx.step("refund", bool, 1)
            if way == "redrive":
                raise
        if refunded:
            raise ValueError
        if last == "step":
            return ctx.step("ship", shipped.append, 1)
        if last in {"follow", "result"}:
            return ctx.follow(other(ctx)) and None if last == "follow" else "shipped"
        with ctx.transaction(checkpoint=1) if last == "portion" else ctx.transaction() as connection:
            return write(connection)

    box, job = start(flow)
    if way == "redrive":
        box.client.redrive(job)
    box.advance("1h")
    assert (outcomes(box)[-2:], shipped, is_written(box)) == (["retry", "dead"], [], False)
    assert "has called step 'refund' before" in reason(box, job)


@pytest.mark.parametrize("then", ["sleep", "failed step"])
def test_a_run_stops_if_a_step_has_removed_the_error_of_its_block(start, then):
    rows, send = {}, failing(OSError())

    def flow(ctx: Context):
        try:
            rows["ann"]
        except KeyError:
            ctx.step("create", rows.setdefault, "ann", 1)
        ctx.sleep("rest", 60) if then == "sleep" else ctx.step("send", send)
        ctx.step("next", int)

    box, job = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep" if then == "sleep" else "retry", "dead"]
    assert "has called step 'create' before" in reason(box, job)
    assert redrive(box, job, still_wanted=True) == "succeeded"


@pytest.mark.parametrize("how", [{}, {"checkpoint": 1}])
@pytest.mark.parametrize(("errors", "end"), [(2, "succeeded"), (1, "dead")])
def test_a_failed_transaction_may_fail_again_after_its_undoing_but_not_commit(start, how, errors, end):
    ship = failing(*[ValueError()] * errors)

    def flow(ctx: Context):
        try:
            with ctx.transaction(**how) as connection:
                write(connection)
                ship()
        except ValueError:
            ctx.call("refund", other(ctx))

    box, _ = start(flow)
    assert (outcomes(box), is_written(box)) == (["sleep", end], False)


@pytest.mark.parametrize("in_fallback", [False, True])
@pytest.mark.parametrize("raises", [False, True])
def test_a_step_that_both_paths_reach_hides_no_undoing(start, raises, in_fallback):
    read, shipped = failing(KeyError()), []

    def saga(ctx):
        try:
            read()
            if not raises:
                ctx.step("ship", shipped.append, 1)
        except KeyError:
            ctx.step("refund", int)
            if raises:
                raise
        finally:
            ctx.call("unlock", other(ctx))
        ctx.step("ship more", shipped.append, 1)

    def flow(ctx: Context):
        try:
            ctx.step("card", int, "x" if in_fallback else "1")
        except ValueError:
            return saga(ctx)
        return saga(ctx)

    box, _ = start(flow)
    assert (outcomes(box)[-1], shipped) == ("dead", [])


def test_a_lock_hides_no_undoing(start):
    read, once, shipped = failing(KeyError()), failing(OSError()), []

    async def flow(ctx: Context):
        async def order(name):
            async with one:
                try:
                    read()
                    await ctx.astep(f"ship {name}", shipped.append, name)
                except KeyError:
                    await ctx.astep(f"refund {name}", step(retry=Retry(base=600))(once))

        one = asyncio.Semaphore(1)
        await asyncio.gather(order("a"), order("b"))

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box)[-1], "a" in shipped) == ("dead", False)


def test_a_step_of_an_undoing_keeps_its_retries_in_a_task_group(start):
    once = failing(OSError())

    async def flow(ctx: Context):
        try:
            int("x")
        except ValueError:
            async with asyncio.TaskGroup() as group:
                group.create_task(ctx.astep("undo", once))

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["retry", "succeeded"]


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize(("errors", "end"), [(1, "succeeded"), (3, "dead")])
def test_an_error_that_first_comes_at_a_resume_does_not_refund_a_shipped_order(start, awaited, errors, end):
    read, refunds = failing(None, *[KeyError()] * errors), []

    def flow(ctx: Context):
        ctx.step("charge", int)
        try:
            read()
            ctx.step("ship", int)
        except KeyError:
            return ctx.step("refund", refunds.append, 1)
        return ctx.sleep("rest", 60)

    async def aflow(ctx: Context):
        try:
            read()
            await ctx.acall("ship", other(ctx))
        except KeyError:
            await asyncio.gather(*(ctx.astep(name, refunds.append, 1) for name in "ab"))

    box, job = start(aflow if awaited else flow)
    box.advance("1h")
    assert (outcomes(box)[:2], outcomes(box)[-1], refunds) == (["sleep", "retry"], end, [])
    assert end == "succeeded" or "has called step 'ship' before" in reason(box, job)


@pytest.mark.parametrize("way", ["ctx", "call", "connection"])
def test_a_submit_that_has_rolled_back_does_not_block_the_undoing(start, way):
    def flow(ctx: Context):
        try:
            with ctx.transaction() as connection:
                if way == "connection":
                    ctx.app.client.submit(other(ctx), connection=connection)
                else:
                    ctx.submit(other(ctx)) if way == "ctx" else other(ctx).submit()
                int("x")
        except ValueError:
            ctx.call("refund", other(ctx))

    box, _ = start(flow)
    assert [run.outcome for run in box.runs] == ["sleep", "succeeded", "succeeded"]


@pytest.mark.parametrize("fails", [False, True])
def test_a_failed_task_group_cancels_the_child_of_its_call(start, fails):
    async def flow(ctx: Context):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(ctx.acall("book", other(ctx), after("10m")))
                await ctx.asleep("rest", 60)
                await ctx.astep("pay", int, "declined" if fails else "1")
        except* ValueError:
            await ctx.astep("undo", int)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box)[-1], [run.outcome for run in box.runs].count("succeeded")) == ("succeeded", 1 if fails else 2)
