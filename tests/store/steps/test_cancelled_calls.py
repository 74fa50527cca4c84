"""A handler that cancels `ctx.acall` thereby cancels the call's own children."""

import asyncio
from contextlib import suppress

import pytest
from rota import Context, Retry, Submission, after

from tests.store.steps import test_children
from tests.store.steps.test_children import child, children, on_two, settle
from tests.store.stores import on_every_store
from tests.waiting import until_async

shop, day = test_children.shop, test_children.day


def states(shop, job):
    return [shop.client.get(each).state for each in children(shop, job, deep=True)]


async def timeout(ctx, booking):
    with suppress(TimeoutError):
        async with asyncio.timeout(0.2):
            await booking


async def wait_for(ctx, booking):
    with suppress(TimeoutError):
        await asyncio.wait_for(booking, 0.2)


async def failed_group(ctx, booking):
    class DeclinedError(Exception):
        """A resume cannot import it."""

    def pay():
        raise DeclinedError

    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(booking)
            await ctx.asleep("think", "10s")
            await ctx.astep("pay", pay)


async def cancel(ctx, booking):
    task = asyncio.create_task(booking)
    await ctx.asleep("think", "10s")
    task.cancel()


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("way", [timeout, wait_for, failed_group, cancel])
def test_the_children_are_cancelled_before_the_next_step(shop, day, way):
    seen = []

    async def flow(ctx: Context):
        await way(ctx, ctx.acall_all("book", [(day.call(n), after("1h")) for n in (1, 2)]))
        await ctx.astep("undo", lambda: seen.append(states(shop, job)))
        await ctx.asleep("rest", "1m")
        await ctx.astep("mail", int)

    job = shop.submit(flow)
    for seconds in (0, 11, 3600):
        settle(shop, seconds)
    assert (seen, shop.calls, shop.client.get(job).state) == ([["cancelled"] * 2], [], "succeeded")


@on_two
@pytest.mark.parametrize("killed", [False, True])
@pytest.mark.parametrize("way", [timeout, failed_group, cancel])
def test_the_children_are_cancelled_before_the_run_succeeds(shop, day, way, killed):
    async def flow(ctx: Context):
        await way(ctx, ctx.acall("book", day.call(1), after("1h")))

    job = shop.submit(flow)
    if way is not timeout:
        shop.run()
        shop.cluster.testbed.pass_time(11)
    (attempt,) = shop.begin()
    outcome = shop.call(attempt)
    assert states(shop, job) == ["cancelled"]
    shop.worker.end(attempt, *((None, ConnectionError()) if killed else outcome))
    settle(shop, 3600)
    assert (shop.calls, shop.client.get(job).state) == ([], "succeeded")


@on_every_store
@pytest.mark.parametrize("end", ["sync", "sync block", "async block"])
def test_a_block_or_a_sync_handler_cancels_them_at_its_end(shop, day, end, monkeypatch):
    if "async" not in end:  # or a slow commit of the call uses up the stay, and the run sleeps before the cancel
        monkeypatch.setattr("rota.workers.steps.step_parking.STAY_SECONDS", 60)

    async def give_up(booking):
        task = asyncio.create_task(booking)
        await until_async(lambda: children(shop, job))
        task.cancel()

    def sync(ctx: Context):
        asyncio.run(give_up(ctx.acall("book", day.call(1), after("1h"))))
        if "block" in end:
            with ctx.transaction():
                ctx.submit(day.call(2))

    async def flow(ctx: Context):
        await cancel(ctx, ctx.acall("book", day.call(1), after("1h")))
        async with ctx.transaction():
            await ctx.asubmit(day.call(2))

    job = shop.submit(flow if "async" in end else sync)
    for seconds in (0, 11, 3600):
        settle(shop, seconds)
    assert (states(shop, job), shop.client.get(job).state) == (["cancelled"], "succeeded")
    assert shop.calls == [2] * ("block" in end)


@on_every_store
@pytest.mark.parametrize("depth", [1, 2])
def test_the_next_step_waits_for_a_running_child_in_each_resume(shop, day, depth):
    def middle(ctx: Context):
        ctx.call("day", day.call(1))

    async def flow(ctx: Context):
        await cancel(ctx, ctx.acall("book", day.call(1) if depth == 1 else inner.call()))
        await ctx.astep("undo", shop.calls.append, "undo")

    inner = child(shop, middle)
    job = shop.submit(flow)
    assert [shop.run() for _ in range(depth)] == [["sleep"]] * depth
    (running,) = shop.begin()
    assert (shop.run(11), shop.run(5), shop.calls) == (["snooze"], ["snooze"], [])
    assert "its call 'book' was cancelled" in str(shop.client.explain(job))
    shop.worker.end(running, *shop.call(running))
    settle(shop, 5)
    assert (shop.calls, shop.client.get(job).state) == ([1, "undo"], "succeeded")


@on_two
def test_a_sleep_and_a_retry_cancel_no_child(shop, day):
    errors = [ConnectionError()]

    def pay():
        if errors:
            raise errors.pop()

    async def flow(ctx: Context):
        async with asyncio.TaskGroup() as group:
            booking = group.create_task(ctx.acall("book", day.call(1), after("1h")))
            await ctx.asleep("think", "10s")
            await ctx.astep("pay", pay)
        return booking.result().day

    job = shop.submit(flow, handler={"retry": Retry(base="1s", cap="1s")})
    assert [settle(shop, seconds)[0] for seconds in (0, 11, 2)] == ["sleep", "retry", "sleep"]
    settle(shop, 3600)
    assert (shop.client.wait(job, 0), shop.calls) == (1, [1])


@on_two
def test_a_job_that_existed_before_and_a_call_that_is_only_left_behind_run_on(shop, day):
    async def flow(ctx: Context):
        left = asyncio.create_task(ctx.acall("left", day.call(1), after("1h")))
        await cancel(ctx, ctx.acall_all("book", [Submission(day.call(2), key="k"), (day.call(3), after("1h"))]))
        return left.done()

    shop.client.submit(day.call(2), after("1h"), key="k")
    shop.submit(flow)
    for seconds in (0, 11, 3600):
        settle(shop, seconds)
    assert sorted(shop.calls) == [1, 2]


@on_two
def test_a_handler_that_swallows_the_cancel_of_a_drain_cancels_no_child(shop, day):
    async def flow(ctx: Context):
        task = asyncio.create_task(ctx.acall("book", day.call(1), after("1h")))
        await ctx.asleep("think", "10s")
        attempt.ownership = "released"
        task.cancel()

    job = shop.submit(flow)
    shop.run()
    shop.cluster.testbed.pass_time(11)
    (attempt,) = shop.begin()
    shop.call(attempt)
    assert states(shop, job) == ["scheduled"]


@on_two
def test_a_cancel_in_the_transaction_of_its_caller_takes_the_children_along(shop, day):
    def flow(ctx: Context):
        ctx.call("book", day.call(1), after("1h"))

    job = shop.submit(flow)
    settle(shop)
    with shop.user_store.engine.begin() as connection:
        shop.client.cancel(job, connection=connection)
    assert states(shop, job) == ["cancelled"]
