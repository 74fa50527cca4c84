"""A step that commits writes does not lose a race to a call that has none."""

import asyncio
import time
from contextvars import Context as Variables

import pytest
import sqlalchemy as sa
from rota import Context
from rota.workers.commits.step_commits import StepCommits
from rota.workers.runtime.outlasting import outlasting
from rota.workers.steps import step_outcomes
from rota.workers.steps.step_state import StepState

from tests.store.steps import test_steps
from tests.store.steps.test_late_resumes import winner
from tests.store.stores import POSTGRES, on
from tests.waiting import BOUND, until, until_async

pytestmark = on(POSTGRES, "sqlite")
shop = test_steps.shop


@pytest.fixture
def slow(monkeypatch):
    """Delays the store's answers to the call `slow`. The list has an entry once such an answer is on its way."""
    asked, ask, store = [], StepState.ask, StepCommits.store

    def ask_slowly(steps, call, request):
        answer = yield from ask(steps, call, request)
        if call.name == "slow" and call.settling:
            asked.append(1)
            yield asyncio.sleep(0.3)
        return answer

    def store_slowly(commits, attempt, end):
        new = store(commits, attempt, end)
        if end.reason == "slow":
            asked.append(1)
        time.sleep({"slow": 0.3, "ship": 0.4}.get(end.reason, 0))
        return new

    monkeypatch.setattr(StepState, "ask", ask_slowly)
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
    assert shop.place.charges() * 2 == shop.calls, "only the winner has an effect, and it wins the replay, too"


RIVALS = {
    "signal": lambda ctx: ctx.await_for("stop", name="slow"),
    "sleep": lambda ctx: ctx.asleep("slow", 0),
    "step": lambda ctx: ctx.astep("slow", int),
}


@pytest.mark.parametrize("way", ["thread", "transaction"])
@pytest.mark.parametrize("rival", RIVALS)
def test_a_commit_overtakes_an_outcome_that_is_still_on_its_way(shop, slow, rival, way):
    race(shop, RIVALS[rival], lambda: slow, way)


def test_no_commit_begins_while_the_handler_reacts_to_an_outcome(shop):
    got = []

    async def rival(ctx):
        got.append(await ctx.await_for("stop"))
        asyncio.get_running_loop().call_soon(time.sleep, 0.3, context=Variables())

    race(shop, rival, lambda: got)


@pytest.mark.parametrize("has_turn", [True, False])
def test_no_commit_begins_while_the_winner_awaits_its_cancelled_wait(shop, slow, monkeypatch, has_turn):
    got, go_on = [], step_outcomes.go_on

    def go_on_slowly(steps, call):
        if call.name == "slow" and not (has_turn or got):
            yield outlasting(asyncio.sleep(0.5))
        return (yield from go_on(steps, call))

    monkeypatch.setattr(step_outcomes, "go_on", go_on_slowly)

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


def test_a_commit_without_locks_lets_an_earlier_signal_win(shop, slow, monkeypatch):
    for limit in ("_HEAD_START", "_HELD"):
        monkeypatch.setattr(f"rota.workers.steps.replay.step_turns.{limit}", BOUND)
    race(shop, RIVALS["signal"], lambda: slow)
    assert shop.calls == [1, 1]


def test_a_loop_of_commits_overtakes_a_signal_only_once(shop, slow, monkeypatch):
    monkeypatch.setattr("rota.workers.steps.replay.step_turns._HEAD_START", 0)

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
    assert shop.place.charges() == shop.calls in ([], [0])


@pytest.mark.parametrize("rests", [False, True])
def test_a_signal_that_has_come_loses_at_most_one_race(shop, slow, rests):
    async def charge(ctx, n):
        shop.charge(ctx, n)

    async def flow(ctx: Context):
        for n in range(3):
            if await winner(ctx.astep(f"item {n}", charge, ctx, n), RIVALS["signal"](ctx)):
                break
            if rests:
                await ctx.asleep(f"rest {n}", 600)

    shop.client.signal(shop.submit(flow), "stop")
    assert [*shop.run(), *shop.run(601)][-1] == "succeeded"
    assert shop.place.charges() == shop.calls == [0]


def test_a_timeout_that_has_waited_for_a_commit_also_waits_for_the_cancelled_loser(shop, slow, monkeypatch):
    ask = StepState.ask

    def ask_later(steps, call, request):
        while call.name == "slow" and call.settling and not call.cancelled:
            yield asyncio.sleep(0.01)
        return (yield from ask(steps, call, request))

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

    monkeypatch.setattr(StepState, "ask", ask_later)
    shop.submit(flow)
    assert [*shop.run(), *shop.run(601)] == ["sleep", "succeeded"]
    assert shop.calls[0] == shop.calls[1]


def test_a_replay_keeps_no_signal_for_a_wait_that_is_stored_as_cancelled(shop, monkeypatch):
    monkeypatch.setattr("rota.workers.steps.tasks.branches.PATIENCE", 2 * BOUND)
    names = ["pack"]

    async def flow(ctx: Context):
        async def item(n):
            for name in names:
                await ctx.astep(f"{name} {n}", int)

        shop.calls.append([await winner(item(n), ctx.await_for("stop", name=f"stop {n}")) for n in range(3)])
        await ctx.await_for("stop")

    job = shop.submit(flow, timeout=BOUND)
    shop.run()
    names.insert(0, "check")  # a deploy
    shop.client.signal(job, "stop")
    assert (shop.run(), shop.calls) == (["succeeded"], [[0, 0, 0]] * 2)
