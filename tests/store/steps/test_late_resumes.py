"""A run that resumes late sees its signals and timeouts in the order in which they came."""

import asyncio

import pytest
from rota import Context
from rota.workers.steps.step_state import StepState
from rota.workers.steps.tasks.branches import Branches

from tests.store.steps import test_steps
from tests.store.stores import POSTGRES, on

pytestmark = on(POSTGRES, "sqlite")
shop = test_steps.shop


async def winner(*racers):
    tasks = [*map(asyncio.create_task, racers)]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    return [task.cancel() for task in tasks].index(False)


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
            shop.house.bed.pass_time(61)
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


def test_a_timeout_that_a_slow_store_has_delayed_is_replayed_at_the_same_place(shop, monkeypatch):
    seen, real = [], StepState.ask

    def ask(steps, call, request):
        """The first time, `a` gets its answer after the timeout has fired, and `never` after that."""
        if call.settling and not shop.calls:
            while not (seen or any(each.cancelled for each in steps.calls)):
                yield asyncio.sleep(0.01)
            yield asyncio.sleep(0.2 * (call.name == "never"))
        return (yield from real(steps, call, request))

    async def flow(ctx: Context):
        async def signalled():
            seen.append(await ctx.await_for("a"))

        async def timed():
            try:
                async with asyncio.timeout(0.5):
                    await ctx.await_for("never")
            except TimeoutError:
                seen.append("timeout")

        seen.clear()
        await asyncio.gather(signalled(), timed())
        shop.calls.append(seen.copy())
        await ctx.asleep("rest", 600)

    monkeypatch.setattr(StepState, "ask", ask)
    shop.client.signal(shop.submit(flow), "a", "signal")
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert shop.calls[0] == shop.calls[1]


def test_a_new_signal_does_not_overtake_the_replay_of_a_step_that_has_failed_once(shop, monkeypatch):
    errors, real = [OSError("once")], Branches.held_by_caller

    async def slowly(tasks):
        for _ in range(2000):
            await asyncio.sleep(0)
        return await real(tasks)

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
    monkeypatch.setattr(Branches, "held_by_caller", slowly)
    shop.client.signal(job, "stop", "stopped")
    assert [*shop.run(), *shop.calls] == ["succeeded", "shipped", "stopped"]


def test_a_timeout_does_not_overtake_a_cancelled_wait_that_the_store_delays(shop, monkeypatch):
    real = StepState.ask

    def ask(steps, call, request):
        if call.name == "never" and call.settling and not shop.calls:
            yield asyncio.sleep(1)
        return (yield from real(steps, call, request))

    async def flow(ctx: Context):
        try:
            async with asyncio.timeout(0.8), asyncio.TaskGroup() as group:
                other = group.create_task(ctx.await_for("never"))
                await ctx.await_for("paid")
                other.cancel()
        except TimeoutError:
            await ctx.astep("refund", shop.calls.append, "refund")
        else:
            await ctx.astep("ship", shop.calls.append, "ship")
        await ctx.asleep("rest", 600)

    monkeypatch.setattr(StepState, "ask", ask)
    shop.client.signal(shop.submit(flow), "paid")
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert shop.calls in (["ship"], ["refund"])
