"""A timeout of asyncio never makes a handler take a committed step for one that has timed out."""

import asyncio
import time
from contextlib import suppress
from contextvars import Context as Variables

import anyio
import pytest
from rota import Context
from rota.workers.commits.step_commits import StepCommits

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import other, outcomes
from tests.waiting import BOUND, until

start = test_steps.start


@pytest.fixture
def during_commit(monkeypatch):
    """A list of functions that the commit of the step `ship` calls first."""
    store, functions = StepCommits.store, []

    def slowly(commits, attempt, end):
        for function in functions * (end.reason == "ship"):
            function(attempt)
        return store(commits, attempt, end)

    monkeypatch.setattr(StepCommits, "store", slowly)
    return functions


async def limited(way, seconds, work):
    if way == "wait_for":
        return await asyncio.wait_for(work, seconds)
    if way == "anyio":
        with anyio.fail_after(seconds):
            return await work
    async with asyncio.timeout(seconds):
        return await work


@pytest.mark.tier("rest")
@pytest.mark.parametrize("way", ["timeout", "wait_for", "anyio"])
@pytest.mark.parametrize("then", ["nothing", "a step", "a wait"])
def test_a_timeout_lets_a_commit_end_and_then_stops_what_follows(start, during_commit, way, then):
    seen = []

    async def flow(ctx: Context):
        seen.append(path := [])

        async def ship():
            ctx.follow(other(ctx))
            return "shipped"

        async def work():
            path.append(await ctx.astep("ship", ship))
            if then != "nothing":
                await (ctx.astep("tell", path.append, "told") if then == "a step" else ctx.await_for("answer"))

        await ctx.astep("charge", int)
        try:
            await limited(way, 0.3, work())
        except TimeoutError:
            path.append("late")
        await ctx.asleep("rest", 60)

    during_commit.append(lambda _: time.sleep(0.4))
    box, _ = start(flow)
    box.advance("1h")
    shipped = any(run.handler == "other" for run in box.runs)  # a busy machine may not get that far in time
    assert seen == [["shipped"] * shipped + ["late"] * (then != "nothing" or not shipped)] * 2
    assert outcomes(box) == ["sleep", "succeeded"]


def test_a_thread_commits_nothing_while_its_cancel_is_on_the_way(start):
    async def flow(ctx: Context):
        def ship():
            ctx.follow(other(ctx))
            until(timeout.expired)

        with suppress(TimeoutError):
            async with asyncio.timeout(0.1) as timeout:
                asyncio.get_running_loop().call_at(timeout.when() + 1e-9, time.sleep, 0.3, context=Variables())
                await ctx.astep("ship", ship)

    box, _ = start(flow)
    box.advance("1h")
    assert [(run.handler, run.outcome) for run in box.runs] == [("flow", "succeeded")]


@pytest.mark.parametrize("way", ["timeout", "wait_for", "anyio", "cancel"])
def test_a_timeout_that_starts_during_a_commit_waits_for_it_and_a_cancel_is_logged(start, during_commit, way, caplog):
    events = []

    async def flow(ctx: Context):
        task = asyncio.create_task(ctx.astep("ship", ctx.follow, other(ctx)))
        await asyncio.to_thread(until, lambda: events)
        asyncio.get_running_loop().call_later(0.4, events.append, "late", context=Variables())
        task.cancel() if way == "cancel" else await limited(way, 0.3, task)

    during_commit.extend([lambda _: events.append("begun"), lambda _: until(lambda: "late" in events)])
    box, _ = start(flow)
    assert outcomes(box) == ["succeeded"]
    assert ("cancelled step 'ship' too late" in caplog.text) == (way == "cancel")


def test_a_resume_fires_the_timeout_of_a_library_whose_deadline_cannot_be_set(start):
    class Timeout:
        deadline = property(lambda _: None)

        def expire(self, task):
            task.cancel()

    async def flow(ctx: Context):
        asyncio.get_running_loop().call_later(0.05, Timeout().expire, asyncio.current_task())
        with suppress(asyncio.CancelledError):
            await ctx.astep("slow", asyncio.sleep, BOUND)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded"]


@pytest.mark.parametrize("siblings", [0, 1])
def test_a_step_that_a_deploy_adds_does_not_get_the_stored_timeout_of_the_next_one(start, siblings):
    steps, late = {"slow": BOUND}, set()

    async def flow(ctx: Context):
        async def order():
            for name in sorted(steps):
                try:
                    await limited("wait_for", 2, ctx.astep(name, asyncio.sleep, steps[name]))
                except TimeoutError:
                    await ctx.astep(f"undo {name}", late.add, name)

        await ctx.astep("begin", int)
        await asyncio.gather(order(), *(ctx.astep("mail", int) for _ in range(siblings)))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    steps["added"] = 0
    box.advance("1h")
    assert late == {"slow"}


@pytest.mark.tier("rest")
@pytest.mark.parametrize("deployed", [["charge"], ["charge", "ship"]])
def test_a_resume_that_never_reaches_the_step_which_has_timed_out_does_not_ship(start, deployed):
    names, effects = ["charge", "slow"], []

    async def work(name):
        await asyncio.sleep(BOUND * (name == "slow"))
        effects.append(name)

    async def flow(ctx: Context):
        await ctx.astep("begin", int)
        try:
            async with asyncio.timeout(2):
                for name in names:
                    await ctx.astep(name, work, name)
        except TimeoutError:
            await ctx.astep("refund", work, "refund")
        else:
            await ctx.astep("then ship", work, "ship")
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    names[:] = deployed
    box.advance("1h")
    assert (effects, outcomes(box)) == (["charge", "refund"], ["sleep", "dead"])
