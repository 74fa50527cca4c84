"""A run that resumes late sees its signals and timeouts in the order in which they came."""

import asyncio
from itertools import count

import pytest
from rota import Context

from tests.store.steps import test_steps
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")
shop = test_steps.shop


async def winner(*racers):
    tasks = [*map(asyncio.create_task, racers)]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    return [task.cancel() for task in tasks].index(False)


def delay_wait(shop, seconds, nth=1):
    """Delays the store's answer to the `nth` request that begins or ends a wait. The list has an entry from then on."""
    request, requests, delayed = shop.pools.request, count(1), []

    def slowly(attempt, transaction, *, awaited):
        answer = yield from request(attempt, transaction, awaited=awaited)
        if transaction.name == "decide" and next(requests) == nth:
            delayed.append(1)
            yield asyncio.sleep(seconds)
        return answer

    shop.pools.request = slowly
    return delayed


async def in_a_row(ctx):
    async def approvals():
        for n in range(3):
            await ctx.await_for("a", name=f"approval {n}")

    return await winner(approvals(), ctx.asleep("deadline", 60))


async def two_races(ctx):
    first = winner(ctx.await_for("b"), ctx.await_for("a", name="loser"))
    return await asyncio.gather(first, winner(ctx.await_for("a"), ctx.asleep("deadline", 60)))


async def own_timeout(ctx):
    return await winner(ctx.await_for("a", timeout=60, default=None), ctx.await_for("b"))


@pytest.mark.parametrize(
    ("race", "events", "won"),
    [(in_a_row, "aaa-", 0), (in_a_row, "aa-a", 1), (two_races, "ba-", [0, 0]), (own_timeout, "-ba", 0)],
)
def test_the_earliest_wins_also_in_the_replay(shop, race, events, won):
    async def flow(ctx: Context):
        shop.calls.append(await race(ctx))
        await ctx.asleep("rest", 600)

    job = shop.submit(flow)
    shop.run()
    for event in events:
        if event == "-":
            shop.cluster.testbed.pass_time(61)
        else:
            shop.client.signal(job, event)
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert shop.calls == [won, won]


def test_a_wait_keeps_its_signal_if_a_deploy_puts_another_before_it(shop):
    waits = ["a"]

    async def flow(ctx: Context):
        await asyncio.gather(*(ctx.await_for(list(names), name=names) for names in waits))

    job = shop.submit(flow)
    shop.run()
    waits.insert(0, "ab")
    for name in "ab":
        shop.client.signal(job, name)
    assert shop.run() == ["succeeded"]


def test_new_waits_also_get_the_signals_in_their_order(shop):
    async def flow(ctx: Context):
        async def read(box):
            while True:
                box.append(await ctx.await_for("i", name=f"item {len(boxes)} {len(box)}"))

        boxes = []
        for n in range(2):
            boxes.append([])
            await winner(read(boxes[n]), ctx.await_for("c", name=f"close {n}"), ctx.asleep(f"deadline {n}", 60))
        shop.calls.append(boxes)
        await ctx.asleep("rest", 600)

    job = shop.submit(flow)
    shop.run()
    for n, name in enumerate("iiiciiic"):
        shop.client.signal(job, name, n)
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert shop.calls == [[[0, 1, 2], [4, 5, 6]]] * 2


@pytest.mark.parametrize("nth", [1, 2])
def test_a_timeout_that_a_slow_store_has_delayed_is_replayed_at_the_same_place(shop, nth):
    seen = []

    async def flow(ctx: Context):
        async def signalled():
            seen.append(await ctx.await_for("a"))

        async def timed():
            try:
                async with asyncio.timeout(0.2):
                    await ctx.await_for("never")
            except TimeoutError:
                seen.append("timeout")

        seen.clear()
        await asyncio.gather(signalled(), timed())
        shop.calls.append(seen.copy())
        await ctx.asleep("rest", 600)

    delayed = delay_wait(shop, 0.3, nth)
    shop.client.signal(shop.submit(flow), "a", "signal")
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert (delayed, shop.calls[0]) == ([1], shop.calls[1])


def test_a_new_signal_does_not_overtake_the_replay_of_a_step_that_has_failed_once(shop):
    errors = [OSError("once")]

    def ship():
        if errors:
            raise errors.pop()
        return "shipped"

    async def flow(ctx: Context):
        async def note(outcome):
            shop.calls.append(await outcome)

        shop.calls.clear()
        await asyncio.gather(note(ctx.astep("ship", ship)), note(ctx.await_for("stop")))

    job = shop.submit(flow)
    assert [*shop.run(), *shop.run(600), *shop.calls] == ["retry", "sleep", "shipped"]
    shop.client.signal(job, "stop", "stopped")
    assert [*shop.run(), *shop.calls] == ["succeeded", "shipped", "stopped"]


@pytest.mark.parametrize("nth", [1, 2])
def test_a_timeout_does_not_overtake_a_wait_that_the_store_delays(shop, nth):
    async def flow(ctx: Context):
        try:
            async with asyncio.timeout(0.2), asyncio.TaskGroup() as group:
                other = group.create_task(ctx.await_for("never"))
                await ctx.await_for("paid")
                other.cancel()
        except TimeoutError:
            await ctx.astep("refund", shop.calls.append, "refund")
        else:
            await ctx.astep("ship", shop.calls.append, "ship")
        await ctx.asleep("rest", 600)

    delay_wait(shop, 0.3, nth)
    shop.client.signal(shop.submit(flow), "paid")
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert shop.calls in (["ship"], ["refund"])
