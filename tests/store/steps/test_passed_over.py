"""Redrives of a child whose async parent has begun other steps while the call was open."""

import asyncio
from contextlib import suppress

import pytest
from rota import ChildFailed, Context, NoRetry, Retry, Submission, UsageError, after
from rota.cli.commands.redrive import _Report

from tests.store.steps import test_children
from tests.store.steps.test_children import child, on_two, settle
from tests.store.stores import on_every_store

shop, day = test_children.shop, test_children.day
FLIGHT, HOTEL, UNDO = 1, 2, 3


def hotel(ctx, day, **options):
    return asyncio.ensure_future(ctx.acall("hotel", day.call(HOTEL), after("20s"), **options))


async def decline(ctx):
    await ctx.asleep("think", "10s")
    raise KeyError


async def failed_gather(ctx, day):
    try:
        await asyncio.gather(ctx.acall("flight", day.call(FLIGHT)), hotel(ctx, day))
    except ChildFailed:
        await ctx.astep("undo", int)
        raise


async def undoing_in_a_task(ctx, day):
    try:
        await asyncio.gather(hotel(ctx, day), decline(ctx))
    except KeyError:
        await asyncio.shield(ctx.astep("undo", int))
        raise


async def failed_undoing(ctx, day):
    try:
        await asyncio.gather(hotel(ctx, day), decline(ctx))
    except KeyError:
        await asyncio.gather(ctx.acall("undo", day.call(UNDO)))


async def lost_race(ctx, day):
    await next(asyncio.as_completed([hotel(ctx, day), asyncio.ensure_future(ctx.asleep("deadline", "10s"))]))
    await ctx.astep("undo", int)
    raise NoRetry


async def awaited_after_the_undoing(ctx, day):
    booking = hotel(ctx, day)
    try:
        await ctx.acall("flight", day.call(FLIGHT))
    except ChildFailed:
        await ctx.astep("undo", int)
    await booking


async def undoing_in_a_branch(ctx, day):
    async def watch():
        await ctx.asleep("deadline", "10s")
        await ctx.astep("undo", int)
        raise NoRetry

    await asyncio.gather(hotel(ctx, day), watch())


async def failed_undoing_in_a_branch(ctx, day):
    async def flight():
        try:
            await ctx.acall("flight", day.call(FLIGHT))
        except ChildFailed:
            await ctx.acall("undo", day.call(UNDO))

    await asyncio.gather(hotel(ctx, day), flight())


async def no_outcome_before_the_undoing(ctx, day):
    hotel(ctx, day)
    await asyncio.sleep(0.01)
    await asyncio.gather(ctx.astep("undo", int))
    raise NoRetry


def outage(shop, flow):
    """Runs a parent until the hotel is dead, and ends the outage."""
    shop.failing = {FLIGHT, HOTEL, UNDO}
    job = shop.submit(flow)
    for seconds in (0, 11, 10, 61):  # a grandparent looks at its grandchildren once a minute
        settle(shop, seconds)
    shop.failing, shop.calls[:] = set(), []
    return job


@on_two
@pytest.mark.parametrize(
    "saga",
    [
        failed_gather,
        undoing_in_a_task,
        failed_undoing,
        lost_race,
        awaited_after_the_undoing,
        undoing_in_a_branch,
        failed_undoing_in_a_branch,
        no_outcome_before_the_undoing,
    ],
)
def test_no_redrive_runs_a_child_after_its_undoing(shop, day, saga):
    async def flow(ctx: Context):
        await saga(ctx, day)

    job = outage(shop, flow)
    for which in ({"arg": {"n": HOTEL}}, {"handler": "flow"}, {"handler": "flow", "from_step": "undo"}):
        done = shop.client.redrive(**which)
        settle(shop)
        assert (shop.calls, done.runs, [*done.kinds.values()]) == ([], [], ["passed_over"])
    assert shop.client.explain(job)[0].remedy.split()[:2] == ["rota", "show"]
    shop.client.discard(arg={"n": HOTEL})
    assert len(shop.client.redrive(job)) == 1
    settle(shop)
    assert shop.calls == ([UNDO] if "failed_undoing" in saga.__name__ else [])


@on_two
def test_a_parent_that_waits_for_a_retry_protects_the_child_that_it_has_undone(shop, day):
    @shop.app.handler(retry=Retry(attempts=2, base="1d", cap="1d"))
    async def saga(ctx: Context):
        with suppress(NoRetry):
            await lost_race(ctx, day)
        raise ConnectionError

    def flow(ctx: Context):
        ctx.call("saga", saga.call())

    outage(shop, flow)
    assert [*shop.client.redrive(everything=True).kinds.values()] == ["passed_over"]


@on_every_store
@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize("first", ["parent", "child"])
def test_a_parent_does_not_start_without_a_background_child_until_that_is_still_wanted(shop, day, depth, first):
    async def saga(ctx: Context):
        booking = hotel(ctx, day)
        for name in "ab":
            await ctx.astep(name, int)
        await ctx.acall("flight", day.call(FLIGHT))
        return (await booking).day

    async def flow(ctx: Context):
        return await (saga(ctx) if depth == 1 else ctx.acall("saga", inner.call()))

    inner = child(shop, saga)
    job = outage(shop, flow)
    done = shop.client.redrive(job)
    (why,), (dead,) = done.left.values(), shop.client.dead(arg={"n": HOTEL})
    assert (done.runs, done.children, "--still-wanted" in why, dead["job_id"] in why) == ([], [], True, True)
    if first == "child":
        shop.client.redrive(dead["job_id"], still_wanted=True)
        settle(shop)
    assert shop.client.redrive(job, still_wanted=first == "parent").left == {}
    settle(shop)
    assert (shop.client.wait(job, 0), sorted(shop.calls)) == (HOTEL, [FLIGHT, HOTEL])


@on_two
def test_a_shared_job_neither_starts_nor_cancels_a_child_that_its_parent_may_have_given_up(shop, day):
    async def flow(ctx: Context):
        booking = hotel(ctx, day, needs=[Submission(day.call(FLIGHT), after("5s"), key="k")])
        for name in "ab":
            await ctx.astep(name, int)
        return (await booking).day

    job = outage(shop, flow)
    assert [*shop.client.redrive("k").kinds.values()] == ["passed_over"]
    shop.client.redrive(everything=True, still_wanted=True)
    settle(shop)
    assert shop.client.wait(job, 0) == HOTEL


@on_two
def test_a_plain_redrive_finishes_branches_that_run_side_by_side(shop, day):
    async def branch(ctx, n):
        for name in "ab"[:n]:
            await ctx.astep(f"{name} {n}", int)
        return (await ctx.acall(f"book {n}", day.call(n), after("5s"))).day

    async def flow(ctx: Context):
        return await asyncio.gather(*(branch(ctx, n) for n in range(1, 4)))

    job = outage(shop, flow)
    assert shop.client.explain(job)[0].remedy.split()[:2] == ["rota", "redrive"]
    assert len(shop.client.redrive(job).children) == 3
    settle(shop)
    assert shop.client.wait(job, 0) == [1, 2, 3]
    with pytest.raises(UsageError, match="still_wanted"):
        shop.client.redrive(everything=True, still_wanted="no")


@on_two
def test_a_redrive_by_filter_prints_only_the_first_refusals_of_a_kind(shop, day, capsys):
    async def flow(ctx: Context):
        await lost_race(ctx, day)

    outage(shop, flow)
    shop.failing = {HOTEL}
    for _ in range(4):
        shop.client.submit(shop.app.handlers["flow"].call())
    for seconds in (0, 11, 10):
        settle(shop, seconds)
    _Report("redriven", named=False, dry_run=False).end(shop.client.redrive(everything=True))
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines] == ["no", "2", "2", "2", "4"]
    assert "--json" in lines[-1]
