"""The timers of asyncio and anyio, in the cases that random programs seldom reach."""

import asyncio
import time

import anyio
import pytest
from rota import Context

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import outcomes
from tests.waiting import BOUND

start = test_steps.start


def test_timers_that_ring_before_the_first_call_keep_their_order_even_in_one_pass_of_the_loop(start):
    seen = []

    async def flow(ctx: Context):
        seen.append(own := [])

        async def one(n):
            await (asyncio.sleep(0.06) if n else asyncio.gather(asyncio.sleep(0.05)))
            own.append(n)
            await ctx.astep(f"call {n}", int)

        asyncio.get_running_loop().call_soon(time.sleep, 0.1)  # as if another run blocked the loop
        await asyncio.gather(one(0), one(1))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), seen) == (["sleep", "succeeded"], [[0, 1], [0, 1]])


def test_a_step_cleans_up_while_anyio_repeats_its_cancel(start):
    undone = []

    async def flow(ctx: Context):
        async def child():
            try:
                await ctx.astep("slow", asyncio.sleep, BOUND)
            finally:
                await ctx.astep("undo", undone.append, 1)

        with anyio.move_on_after(0.05):
            async with asyncio.TaskGroup() as group:
                group.create_task(child())

    box, _ = start(flow)
    assert (outcomes(box), undone) == (["succeeded"], [1])


def test_a_stored_sleep_ends_after_a_deploy_has_changed_the_one_before_it(start):
    lengths = [0.01, 0.03]

    async def flow(ctx: Context):
        await ctx.astep("first", int)
        for each in lengths:
            await asyncio.sleep(each)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    lengths[0] = 0.02
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded"]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("seconds", [0.05, 1.5])
def test_a_resume_holds_back_no_timer_of_a_limiter_that_runs_share(start, seconds):
    early = [False]

    async def flow(ctx: Context):
        asyncio.get_running_loop().call_later(seconds, (free := asyncio.Event()).set)
        if early[0]:  # other runs have used up the limiter this time
            await free.wait()
        await ctx.astep("first", int)
        await free.wait()
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    early[0] = True
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded"]


def test_the_traceback_of_a_cancelled_handler_shows_where_its_step_was_waiting(start):
    async def hanging_function(handler):
        handler.cancel()  # as the worker does at the attempt's timeout
        await asyncio.Event().wait()

    async def flow(ctx: Context):
        await ctx.astep("hang", hanging_function, asyncio.current_task())

    box, job = start(flow)
    assert "in hanging_function" in box.client.get(job).runs[0]["errors"][-1]["traceback"]
