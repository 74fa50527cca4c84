"""A deploy that shifts one asyncio task against the others does not lead to a second path."""

import asyncio

import pytest
from rota import Context

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import outcomes
from tests.waiting import until

start = test_steps.start
ADDS, REMOVES = (["pack"], ["pack", "label"]), (["pack", "label"], ["pack"])


def watched(names, effects, *, rests=True):
    """Ships if a task is done after the step "check". That step ends between "pack" and "label"."""

    async def flow(ctx: Context):
        done = []

        async def prepare():
            for name in names:
                await ctx.astep(name, until, lambda name=name: name == "pack" or "check" in done)
                done.append(name)

        task = asyncio.create_task(prepare())
        await ctx.astep("check", until, lambda: "pack" in done)
        path = "ship" if task.done() else "refund"
        done.append("check")
        await task
        if rests:
            await ctx.astep(path, effects.append, path)
            await ctx.asleep("rest", 60)
        elif not effects:
            effects.append(path)
            raise KeyError

    return flow


@pytest.mark.parametrize(("old", "new", "path", "how"), [(*ADDS, "ship", "gained"), (*REMOVES, "refund", "lost")])
def test_a_shift_stops_the_run_until_the_deploy_is_taken_back(start, caplog, old, new, path, how):
    names, effects = [*old], []
    box, job = start(watched(names, effects))
    names[:] = new
    box.advance("1h")
    assert (outcomes(box), effects) == (["sleep", "dead"], [path])
    assert f"has {how} step 'label'" in caplog.text
    names[:] = old
    box.client.redrive(job)
    box.advance("1h")
    assert (outcomes(box)[-1], effects) == ("succeeded", [path])


def test_a_handler_that_returns_after_a_shift_is_dead(start):
    names = ["pack", "label"]
    box, _ = start(watched(names, [], rests=False))
    names.pop()
    box.advance("1h")
    assert outcomes(box) == ["retry", "dead"]


@pytest.mark.parametrize(("old", "new"), [ADDS, REMOVES])
@pytest.mark.parametrize("way", ["gather", "group", "tasks"])
def test_independent_tasks_go_on_at_once_in_a_fan_out_and_otherwise_after_one_redrive(start, caplog, old, new, way):
    names, effects = [*old], []

    async def flow(ctx: Context):
        async def one(n):
            for name in names:
                await ctx.astep(f"{name} {n}", effects.append, (name, n))

        if way == "gather":
            await asyncio.gather(*map(one, range(3)))
        elif way == "group":
            async with asyncio.TaskGroup() as group:
                for n in range(3):
                    group.create_task(one(n))
        else:
            await asyncio.wait([asyncio.create_task(one(n)) for n in range(3)])
        for n in range(3):
            await ctx.asleep(f"rest {n}", 60)

    box, job = start(flow)
    names[:] = new
    box.advance("1h")
    if way == "tasks":
        box.client.redrive(job)
        box.advance("1h")
    assert [each for each in outcomes(box) if each != "sleep"] == ["dead"] * (way == "tasks") + ["succeeded"]
    assert sorted(effects) == [(name, n) for name in ("label", "pack") for n in range(3)]
    assert "in another order" in caplog.text
    assert "second path" not in caplog.text


def test_an_added_step_keeps_its_place_before_the_sleeps_of_another_task(start):
    deployed, seen = [], []

    async def flow(ctx: Context):
        phases, phase = [], "early"

        async def beat():
            await asyncio.sleep(1)
            phases.append(phase)

        await ctx.astep("first", int)
        heart = asyncio.create_task(beat())
        if deployed:
            await ctx.astep("added", int)
        phase = "booking"
        await ctx.astep("book", until, heart.done)
        seen.append(phases)
        await ctx.asleep("rest", 60)
        await ctx.asleep("more", 60)

    box, _ = start(flow)
    deployed.append(True)
    box.advance("1h")
    assert (seen, outcomes(box)[-1]) == ([["booking"]] * 3, "succeeded")
