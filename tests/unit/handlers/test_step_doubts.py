"""A resume whose work outside the steps has another speed takes the stored path, or none."""

import asyncio
import time
from contextlib import suppress

import pytest
from rota import Context

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_step_timeouts import limited
from tests.unit.handlers.test_steps import outcomes
from tests.waiting import BOUND, until

start = test_steps.start


async def in_time(work, seconds=0.3, way="timeout"):
    if way == "sleep":
        task, deadline = map(asyncio.create_task, [work, asyncio.sleep(seconds)])
        done, _ = await asyncio.wait([task, deadline], return_when=asyncio.FIRST_COMPLETED)
        task.cancel()
        deadline.cancel()
        return task in done
    with suppress(TimeoutError):
        await limited(way, seconds, work)
        return True
    return False


async def stock(*, slow):
    if slow:
        await asyncio.Event().wait()


@pytest.mark.parametrize("way", ["timeout", "anyio", "sleep"])
@pytest.mark.parametrize("around", [(), ("before",), ("before", "between")])
@pytest.mark.parametrize(
    ("slow", "ends"),
    [([True, True], ["succeeded"]), ([True, False], ["dead"]), ([False, True, False], ["retry", "succeeded"])],
)
def test_a_timeout_around_no_step_leads_to_one_path(start, way, around, slow, ends):
    effects, speeds = [], iter(slow)

    async def flow(ctx: Context):
        for name in around[:1]:
            await ctx.astep(name, int)
        then = "ship" if await in_time(stock(slow=next(speeds)), 0.01, way) else "refund"
        for name in around[1:]:
            await ctx.astep(name, int)
        await ctx.astep(then, effects.append, then)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (effects, outcomes(box)) == (["refund" if slow[0] else "ship"], ["sleep", *ends])


def test_a_resume_that_misses_a_timeout_returns_only_after_a_redrive_from_the_next_step(start):
    effects = []

    async def flow(ctx: Context):
        if not await in_time(stock(slow=not effects), 0.01):
            await ctx.astep("refund", effects.append, "refund")
            await ctx.asleep("rest", 60)

    box, job = start(flow)
    box.advance("1h")
    box.client.redrive(job, from_step="refund")
    box.advance("1h")
    assert outcomes(box) == ["sleep", "dead", "succeeded"]


def test_tasks_with_their_own_timeouts_may_get_a_lock_in_another_order(start):
    seen = []

    async def flow(ctx: Context):
        lock = asyncio.Lock()

        async def book(name):
            if (name == "slow") == bool(seen):
                await asyncio.sleep(0)
            async with lock:
                return await in_time(ctx.astep(name, stock, slow=name == "slow"))

        seen.append(await asyncio.gather(book("slow"), book("quick")))
        await ctx.astep("tell", int)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (seen, outcomes(box)) == (seen[:1] * 2, ["sleep", "succeeded"])


@pytest.mark.parametrize("way", ["timeout", "race"])
def test_a_task_that_was_cancelled_before_it_got_a_lock_does_not_ship_if_it_gets_it_first(start, way):
    effects = []

    async def flow(ctx: Context):
        lock, stuck = asyncio.Lock(), asyncio.Event()

        async def ship(name):
            if name == "b":
                stuck.set()
                limit.reschedule(0 if way == "timeout" else None)
                await stock(slow=True)
            effects.append(name)

        async def book(name):
            if effects and name != "c":
                await asyncio.sleep(0)
            async with lock:
                await ctx.astep(name, ship, name)

        with suppress(TimeoutError):
            async with asyncio.timeout(BOUND) as limit, asyncio.TaskGroup() as group:
                tasks = [group.create_task(book(name)) for name in "abc"]
                if way == "race":
                    await ctx.astep("stop", stuck.wait)
                    for task in tasks:
                        task.cancel()
        await ctx.astep("refund", effects.append, "refund")
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (effects, outcomes(box)) == (["a", "refund"], ["sleep", "dead"])


def test_a_stored_timeout_waits_for_the_work_that_had_ended_before_it(start):
    seen = []

    async def flow(ctx: Context):
        work = [ctx.astep("slow", stock, slow=True), asyncio.to_thread(time.sleep, 0.1 * len(seen))]
        done, left = await asyncio.wait([*map(asyncio.create_task, work)], timeout=BOUND if seen else 1)
        seen.append(len(done))
        for task in left:
            task.cancel()
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert seen == [1, 1]


@pytest.mark.parametrize("way", ["timeout", "sleep"])
@pytest.mark.parametrize(("new", "delay"), [(False, 2.2), (True, 2.2), (True, 1.8)])
def test_a_slow_sibling_in_the_replay_does_not_use_up_a_deadline(start, way, new, delay):
    seen = []

    async def flow(ctx: Context):
        async def sibling():
            await asyncio.to_thread(time.sleep, delay * len(seen))
            await ctx.astep("sibling", int)

        booking = [in_time(ctx.astep("book", asyncio.sleep, 0.3), 2, way)] if seen or not new else []
        seen.append(await asyncio.gather(sibling(), *booking))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (seen[1:], outcomes(box)) == ([[None, True]], ["sleep", "succeeded"])


@pytest.mark.parametrize("where", ["above", "below"])
def test_a_deploy_may_add_a_step_to_a_run_that_had_a_heartbeat_and_a_callback(start, where):
    deployed, beats = [], []

    async def flow(ctx: Context):
        async def beat():
            while not await in_time(stop.wait(), 0.05):
                beats.append(1)

        stop, flushed = asyncio.Event(), asyncio.Event()
        asyncio.get_running_loop().call_later(0, flushed.set) if not deployed else flushed.set()
        await flushed.wait()
        if "above" in deployed:
            await ctx.astep("added", int)
        heart = asyncio.create_task(beat())
        await ctx.astep("book", until, lambda: len(beats) > 2)
        stop.set()
        await heart
        if "below" in deployed:
            await ctx.astep("added", int)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    deployed.append(where)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded"]


def test_a_callback_that_the_replay_has_held_back_still_comes_if_the_attempt_fails(start):
    attempts, flushed = [], asyncio.Event()

    async def flow(ctx: Context):
        attempts.append(1)
        if len(attempts) == 2:
            asyncio.get_running_loop().call_later(0.001, flushed.set)
        await ctx.astep("first", int)
        if len(attempts) == 2:
            await asyncio.to_thread(time.sleep, 0.05)
            raise ConnectionError
        await ctx.astep("second", int)
        await ctx.asleep("rest", 60)
        await asyncio.wait_for(flushed.wait(), BOUND)

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "retry", "succeeded"]
