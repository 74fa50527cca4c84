"""A redrive from a step repeats a race as a whole, or is refused."""

import asyncio

import pytest
from rota import Context, NoRetry

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_step_doubts import in_time, stock
from tests.unit.handlers.test_steps import outcomes

start = test_steps.start


@pytest.mark.parametrize("notes", [False, True])
def test_a_race_is_redriven_from_its_winner(start, notes):
    effects = []

    async def flow(ctx: Context):
        async def order():
            await ctx.astep("pack", int)
            if not effects:
                packed.set()
            await ctx.astep("ship", stock, slow=not effects)

        packed = asyncio.Event()
        stop, ship = map(asyncio.create_task, [ctx.astep("stop", packed.wait), order()])
        done, (loser,) = await asyncio.wait([ship, stop], return_when=asyncio.FIRST_COMPLETED)
        if notes:
            await ctx.astep("note", int)
        loser.cancel()
        await asyncio.wait([loser])
        await ctx.astep("tell", effects.append, "shipped" if ship in done else "stopped")
        if stop in done:
            raise NoRetry("stopped")

    box, job = start(flow)
    for step in ("ship", "pack"):
        (why,) = box.client.redrive(job, from_step=step).left.values()
        assert "lost a race to 'stop'" in why
    box.client.redrive(job, from_step="stop")
    box.advance("1h")
    assert (effects, outcomes(box)) == (["stopped", "shipped"], ["dead", "succeeded"])


def test_a_redrive_repeats_the_steps_of_one_timeout_but_not_those_of_an_earlier_one(start):
    seen = []

    async def flow(ctx: Context):
        earlier = await in_time(ctx.astep("earlier", stock, slow=not seen))
        both = asyncio.gather(*(ctx.astep(name, stock, slow=not seen) for name in "ab"), return_exceptions=True)
        seen.append([earlier, await in_time(both, 10 if seen else 0.3)])
        await ctx.astep("tell", int)
        raise NoRetry("stopped")

    box, job = start(flow)
    box.client.redrive(job, from_step="b")
    box.advance("1h")
    assert seen == [[False, False], [False, True]]


def test_a_redrive_does_not_repeat_a_step_that_has_timed_out_beside_it(start):
    seen = []

    async def flow(ctx: Context):
        pay = ctx.astep("pay", stock, slow=not seen)
        seen.append(await asyncio.gather(in_time(pay), ctx.astep("side", int)))
        await ctx.astep("tell", int)
        raise NoRetry("stopped")

    box, job = start(flow)
    box.client.redrive(job, from_step="side")
    box.advance("1h")
    assert seen == [[False, 0]] * 2


@pytest.mark.parametrize("own_timeout", [True, False])
def test_a_redrive_does_not_split_steps_that_were_cancelled_together(start, own_timeout):
    seen = []

    async def flow(ctx: Context):
        a, b = (ctx.astep(name, stock, slow=not seen) for name in "ab")
        task = asyncio.create_task(in_time(b) if own_timeout else b)
        if not (done := await in_time(a, 10 if seen else 0.3)) and not own_timeout:
            task.cancel()
        await asyncio.wait([task])
        await ctx.astep("tell", seen.append, done and not task.cancelled())
        raise NoRetry("stopped")

    box, job = start(flow)
    assert [bool(box.client.redrive(job, from_step=name).left) for name in "ba"] == [True, own_timeout]
    box.advance("1h")
    assert seen == [False] + [True] * (not own_timeout)
