"""A step that commits its writes does not lose a race."""

import asyncio
import time
from contextlib import nullcontext, suppress
from contextvars import Context as Variables

import pytest
import sqlalchemy as sa
from rota import Context
from rota.workers.commits.step_commits import StepCommits
from rota.workers.steps.step_outcomes import Outcomes

from tests.store.steps import test_steps
from tests.store.steps.test_late_resumes import delay_wait, winner
from tests.store.stores import POSTGRES, on
from tests.waiting import until, until_async

pytestmark = on(POSTGRES, "sqlite")
shop = test_steps.shop


@pytest.fixture
def slow(shop, monkeypatch):
    """Delays the store's answer to the first wait, or to the step `slow`. The list has an entry once that is on its way."""
    asked, store = delay_wait(shop, 0.3), StepCommits.store

    def store_slowly(commits, attempt, end):
        new = store(commits, attempt, end)
        if end.reason == "slow":
            asked.append(1)
        time.sleep({"slow": 0.3, "ship": 0.4}.get(end.reason, 0))
        return new

    monkeypatch.setattr(StepCommits, "store", store_slowly)
    return asked


def race(shop, rival, ready, way="thread"):
    """Races a shipment, which commits once it is `ready`, against a rival that leads to a refund."""

    def thread(ctx):
        until(ready)
        ctx.write(test_steps.INSERT, {"id": 0})

    async def transaction(ctx):
        await until_async(ready)
        async with ctx.transaction() as connection:
            await connection.execute(sa.text(test_steps.INSERT), {"id": 0})

    async def flow(ctx: Context):
        shop.calls.append(
            won := await winner(ctx.astep("ship", thread if way == "thread" else transaction, ctx), rival(ctx))
        )
        if won:
            await ctx.astep("refund", ctx.write, test_steps.INSERT, {"id": 1})
        await ctx.asleep("rest", 600)

    shop.client.signal(shop.submit(flow), "stop")
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert shop.user_store.charges() * 2 == shop.calls, "only the winner has an effect, and it wins the replay, too"


RIVALS = {
    "signal": lambda ctx: ctx.await_for("stop", name="slow"),
    "sleep": lambda ctx: ctx.asleep("slow", 0),
    "step": lambda ctx: ctx.astep("slow", int),
}


@pytest.mark.parametrize("way", ["thread", "transaction"])
@pytest.mark.parametrize("rival", RIVALS)
def test_a_step_that_ends_while_an_outcome_is_on_its_way_commits_only_if_it_wins(shop, slow, rival, way):
    race(shop, RIVALS[rival], lambda: slow, way)


def test_no_commit_begins_while_the_handler_reacts_to_an_outcome(shop):
    got = []

    async def rival(ctx):
        got.append(await ctx.await_for("stop"))
        asyncio.get_running_loop().call_soon(time.sleep, 0.3, context=Variables())

    race(shop, rival, lambda: got)


def test_no_commit_begins_while_the_winner_awaits_its_cancelled_wait(shop, slow):
    got = []

    async def rival(ctx):
        async with asyncio.TaskGroup() as group:
            other = group.create_task(ctx.await_for("never", name="slow"))
            got.append(await ctx.await_for("stop"))
            other.cancel()

    race(shop, rival, lambda: got)


@pytest.mark.parametrize("hops", range(6))
def test_no_commit_begins_while_a_busy_loop_passes_the_cancel_on(shop, hops):
    got = []

    def other_runs(left):
        time.sleep(0.005)
        if left:
            asyncio.get_running_loop().call_soon(other_runs, left - 1, context=Variables())

    async def rival(ctx):
        got.append(await ctx.await_for("stop"))
        other_runs(20)
        for _ in range(hops):
            await asyncio.sleep(0)

    race(shop, rival, lambda: got)


def test_a_commit_without_locks_lets_an_earlier_signal_win(shop, slow):
    race(shop, RIVALS["signal"], lambda: slow)
    assert shop.calls == [1, 1]


def test_a_signal_that_has_come_stops_a_loop_of_commits(shop, slow):
    async def charge(ctx, n):
        await until_async(lambda: slow)
        ctx.write(test_steps.INSERT, {"id": n})

    async def flow(ctx: Context):
        async def loop():
            for n in range(100):
                await ctx.astep(f"item {n}", charge, ctx, n)
                shop.calls.append(n)

        await winner(loop(), RIVALS["signal"](ctx))

    shop.client.signal(shop.submit(flow), "stop")
    assert shop.run() == ["succeeded"]
    assert shop.user_store.charges() == shop.calls == []


def test_a_signal_that_has_come_wins_before_a_step_begins(shop, slow):
    async def charge(ctx, n):
        shop.charge(ctx, n)

    async def flow(ctx: Context):
        for n in range(3):
            if await winner(ctx.astep(f"item {n}", charge, ctx, n), RIVALS["signal"](ctx)):
                break

    shop.client.signal(shop.submit(flow), "stop")
    assert (shop.run(), shop.user_store.charges(), shop.calls) == (["succeeded"], [], [])


def test_a_timeout_that_has_waited_for_a_commit_is_replayed_at_the_same_place(shop, slow):
    async def flow(ctx: Context):
        try:
            async with asyncio.timeout(0.3), asyncio.TaskGroup() as group:
                ship = group.create_task(ctx.astep("ship", nothing))
                stop = group.create_task(RIVALS["signal"](ctx))
                await ship
                for _ in range(5):  # other runs keep the event loop busy
                    asyncio.get_running_loop().call_soon(time.sleep, 0.01, context=Variables())
                    await asyncio.sleep(0)
                stop.cancel()
        except TimeoutError:
            shop.calls.append("late")
        else:
            shop.calls.append("in time")
        await ctx.asleep("rest", 600)

    async def nothing():
        pass

    shop.submit(flow)
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert shop.calls[0] == shop.calls[1]


@pytest.mark.parametrize("in_block", [False, True])
def test_a_resume_cancels_no_step_that_has_committed_after_a_timeout(shop, in_block):
    in_time = []

    async def flow(ctx: Context):
        gates = [asyncio.Event(), asyncio.Event()]

        async def charge(n):
            await gates[n].wait()
            async with ctx.transaction() if in_block else nullcontext():
                shop.charge(ctx, n)

        first, second = (asyncio.create_task(ctx.astep(f"charge {n}", charge, n)) for n in range(2))
        done, _ = await asyncio.wait([first, second], timeout=0.2, return_when=asyncio.FIRST_COMPLETED)
        in_time.append(bool(done))
        if done:
            second.cancel()
            return
        for gate, task in zip(gates, (first, second), strict=True):
            gate.set()
            await task
        if len(in_time) == 1:
            raise ConnectionError  # nothing new has begun

    shop.submit(flow)
    assert (shop.run(), shop.run(600), in_time, shop.calls) == (["retry"], ["succeeded"], [False, False], [0, 1])


def test_a_timer_that_a_step_stores_stays_behind_the_error_before_it(shop, monkeypatch):
    orders, taken, store = [], [], Outcomes._store

    def store_late(outcomes, call):
        taken.append(1)
        yield until_async(lambda: "charged" in orders[-1])
        yield from store(outcomes, call)

    async def flow(ctx: Context):
        orders.append(order := [])

        async def charge():
            await ctx.astep("charge", until_async, lambda: taken)
            order.append("charged")

        async def check():
            with suppress(ValueError):
                await ctx.astep("check", int, "x")
            order.append("failed")

        async def remind():
            await asyncio.sleep(0.5)
            order.append("rang")
            await ctx.astep("remind", int)

        await asyncio.gather(charge(), check(), remind())
        await ctx.asleep("night", 600)

    monkeypatch.setattr(Outcomes, "_store", store_late)
    shop.submit(flow)
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert orders[0] == orders[1]
