"""A resume comes back to its stored path after a deploy, or stops before anything new begins."""

import asyncio
from contextlib import suppress

import anyio
import pytest
from rota import Context, Snooze, after

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import failing, outcomes, reason, redrive

pytestmark = pytest.mark.tier("rest")

start = test_steps.start


async def race(ctx, winner="quick", loser="slow"):
    tasks = [asyncio.create_task(each) for each in (ctx.astep(loser, asyncio.Event().wait), ctx.astep(winner, int))]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    tasks[0].cancel()


def flow_of(names, calls, *, awaited):
    """A handler with a step for each letter in `names`, and a day's sleep for each digit."""

    def work(name):
        calls.append(name)
        return name

    def flow(ctx: Context):
        results = [ctx.sleep(name, "1d") if name.isdigit() else ctx.step(name, work, name) for name in names]
        return "".join(filter(None, results))

    async def aflow(ctx: Context):
        results = [await (ctx.asleep(name, "1d") if name.isdigit() else ctx.astep(name, work, name)) for name in names]
        return "".join(filter(None, results))

    return aflow if awaited else flow


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize(("new", "result"), [("cba12", "cba"), ("abc1x2", "abcx")])
def test_a_deploy_may_reorder_the_stored_calls_and_add_one_below_them(start, awaited, new, result):
    names, calls = [*"abc12"], []
    box, job = start(flow_of(names, calls, awaited=awaited))
    names[:] = new
    box.advance("3d")
    assert (outcomes(box), box.client.wait(job, 0)) == (["sleep", "sleep", "succeeded"], result)
    assert calls == sorted(result)


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize(
    ("new", "missed", "instead"),
    [
        pytest.param("axc1", "b", "step 'x'", id="renamed"),
        pytest.param("xabc1", "a", "step 'x'", id="added"),
        pytest.param("ac1", "b", "step '1'", id="removed"),
        pytest.param("", "a", "its end", id="all removed"),
    ],
)
def test_a_changed_step_stops_the_run_and_the_reason_names_it(start, awaited, new, missed, instead):
    names, calls = [*"abc1"], []
    box, job = start(flow_of(names, calls, awaited=awaited))
    names[:] = new
    box.advance("2d")
    assert outcomes(box) == ["sleep", "dead"]
    assert f"has called step '{missed}' before, but this resume comes to {instead} without it" in reason(box, job)
    assert redrive(box, job) == "dead"
    names[:] = "abc1"
    assert (redrive(box, job), calls) == ("succeeded", [*"abc"])


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize("second", ["yx123", "ay123"])
def test_a_run_that_is_still_wanted_goes_on_by_name_until_the_next_rename(start, awaited, second):
    names, calls = [*"ab123"], []
    box, job = start(flow_of(names, calls, awaited=awaited))
    names[:] = "ax123"
    box.advance("25h")
    assert (redrive(box, job, still_wanted=True), calls) == ("sleep", [*"abx"])
    box.advance("1d")
    names[:] = second
    box.advance("1d")
    assert (outcomes(box), calls) == (["sleep", "dead", "sleep", "sleep", "dead"], [*"abx"])
    assert "comes to step 'y' without it" in reason(box, job)


@pytest.mark.parametrize("renames", [False, True])
@pytest.mark.parametrize("first", [0, 1], ids=["before the first step", "after it"])
@pytest.mark.parametrize("block", [False, True])
@pytest.mark.parametrize("awaited", [False, True])
def test_a_resume_owes_only_the_steps_after_the_checkpoint(start, awaited, block, first, renames):
    names, calls = ["send"], []

    def flow(ctx: Context):
        for n in range(ctx.last_checkpoint or 0, 3):
            if n >= first and n != ctx.last_checkpoint:
                if block:
                    with ctx.transaction(checkpoint=n):
                        pass
                    raise Snooze(1)  # no step may follow a block in the same attempt
                ctx.checkpoint(n)
            ctx.step(f"{names[-1]} {n}", calls.append, n)
            ctx.sleep(f"rest {n}", "1d")

    async def aflow(ctx: Context):
        for n in range(ctx.last_checkpoint or 0, 3):
            if n >= first and n != ctx.last_checkpoint:
                if block:
                    async with ctx.transaction(checkpoint=n):
                        pass
                    raise Snooze(1)
                await ctx.acheckpoint(n)
            await ctx.astep(f"{names[-1]} {n}", calls.append, n)
            await ctx.asleep(f"rest {n}", "1d")

    box, job = start(aflow if awaited else flow)
    box.advance(f"{24 * first + 1}h")
    names += ["mail"] * renames
    box.advance("4d")
    if renames:
        assert (outcomes(box)[-1], calls) == ("dead", [*range(first + 1)])
        assert f"has called step 'send {first}' before" in reason(box, job)
    else:
        assert ([end for end in outcomes(box) if end != "snooze"], calls) == (["sleep"] * 3 + ["succeeded"], [0, 1, 2])


@pytest.mark.parametrize("awaited", [False, True])
def test_a_removed_patch_stops_no_run_that_has_taken_its_new_path(start, awaited):
    removed, calls = [], []

    def flow(ctx: Context):
        if removed or ctx.patched("tax"):
            ctx.step("tax", calls.append, "tax")
        ctx.sleep("rest", 60)
        ctx.step("ship", calls.append, "ship")

    async def aflow(ctx: Context):
        if removed or ctx.patched("tax"):
            await ctx.astep("tax", calls.append, "tax")
        await ctx.asleep("rest", 60)
        await ctx.astep("ship", calls.append, "ship")

    box, _ = start(aflow if awaited else flow)
    removed.append(True)
    box.advance("1h")
    assert (outcomes(box), calls) == (["sleep", "succeeded"], ["tax", "ship"])


@pytest.mark.parametrize("then", ["still wanted", "rollback"])
@pytest.mark.parametrize("slow", ["a", "b"])
def test_a_resume_that_misses_a_race_stops_and_names_the_call(start, then, slow):
    names, calls = [*"ab"], []

    async def work(name):
        await asyncio.sleep(0.05 * (name == slow))
        calls.append(name)

    async def flow(ctx: Context):
        await asyncio.gather(*(ctx.astep(name, work, name) for name in names))
        await ctx.asleep("rest", 60)
        await ctx.astep("last", calls.append, "last")

    box, job = start(flow)
    names[:] = "bx"
    box.advance("1h")
    assert (outcomes(box), sorted(calls)) == (["sleep", "dead"], ["a", "b"])
    assert ("step 'a'" in reason(box, job), "ctx.patched" in reason(box, job)) == (True, True)
    if then == "rollback":
        names[:] = "ab"
    assert redrive(box, job, still_wanted=then == "still wanted") == "succeeded"
    assert calls[2:] == (["last"] if then == "rollback" else ["x", "last"])


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize(("asleep", "path"), [("before", "new"), ("after", "old")])
def test_a_patch_is_false_only_in_a_run_that_has_passed_its_place(start, awaited, asleep, path):
    deployed, answers, calls = [], [], []

    def choose(ctx):
        answers.append(name := "new" if deployed and ctx.patched("tax") else "old")
        return name, calls.append, name

    def flow(ctx: Context):
        ctx.sleep("before", 60 * (asleep == "before"))
        ctx.step(*choose(ctx))
        for name in ("after", "later", "last"):
            ctx.sleep(name, 60)

    async def aflow(ctx: Context):
        await ctx.asleep("before", 60 * (asleep == "before"))
        await ctx.astep(*choose(ctx))
        for name in ("after", "later", "last"):
            await ctx.asleep(name, 60)

    box, _ = start(aflow if awaited else flow)
    deployed.append(True)
    box.advance("1h")
    assert (outcomes(box)[-1], calls, answers) == ("succeeded", [path], [path] * 4)


def test_a_patch_lets_a_deploy_replace_a_race(start):
    deployed, paths = [], []

    async def flow(ctx: Context):
        new = bool(deployed) and ctx.patched("other carriers")
        await (race(ctx, "rail", "ship") if new else race(ctx))
        await ctx.asleep("rest", 60)
        paths.append(new)

    box, _ = start(flow)
    deployed.append(True)
    box.client.submit(box.app.handlers["flow"].call(), after(600))
    box.advance("1h")
    assert (outcomes(box), paths) == (["sleep", "succeeded"] * 2, [False, True])


@pytest.mark.parametrize(("passed", "calls"), [(False, ["new"]), (True, ["old"])])
def test_a_patch_inside_a_race_depends_on_its_place(start, passed, calls):
    deployed, seen = [], []

    async def flow(ctx: Context):
        async def order():
            await ctx.asleep("before", 0 if passed else 60)
            name = "new" if deployed and ctx.patched("tax") else "old"
            await ctx.astep(name, seen.append, name)
            await ctx.asleep("after", 60)

        tasks = [asyncio.create_task(each) for each in (ctx.await_for("stop"), order())]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        tasks[0].cancel()
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    deployed.append(True)
    box.advance("1h")
    assert (outcomes(box)[-1], seen) == ("succeeded", calls)


def test_a_patch_is_false_where_a_lost_worker_may_have_begun_the_old_step(start):
    answers = []

    def flow(ctx: Context):
        ctx.wait_for("go")
        if "lost" in outcomes(box):  # the deploy
            answers.append(ctx.patched("here"))
            ctx.step("ship", int)
            answers.append(ctx.patched("further"))
            ctx.sleep("rest", 60)

    box, job = start(flow)
    box.kill_worker()
    box.client.signal(job, "go")
    box.advance("1h")
    assert (outcomes(box), answers) == (["sleep", "lost", "sleep", "succeeded"], [False, True] * 2)


@pytest.mark.parametrize("end", ["lost", "retry"])
def test_a_patch_stays_true_although_no_step_has_followed_it(start, end):
    answers, once = [], failing(*[KeyError()] * (end == "retry"))

    def flow(ctx: Context):
        ctx.wait_for("go")
        answers.append(ctx.patched("tax"))
        once()

    box, job = start(flow)
    if end == "lost":
        box.kill_worker()
    box.client.signal(job, "go")
    box.advance("1h")
    assert (outcomes(box), answers) == (["sleep", end, "succeeded"], [True, True])


def test_a_patch_is_refused_inside_a_step(start):
    def flow(ctx: Context):
        with suppress(Exception):
            ctx.step("ship", ctx.patched, "tax")

    assert "ctx.patched('tax') is inside a step" in reason(*start(flow))


@pytest.mark.parametrize("length", [0.02, 3600])
def test_a_timeout_that_has_rung_rings_again_at_once_after_a_deploy_has_changed_its_length(start, length):
    lengths, expired = [0.05], []

    async def flow(ctx: Context):
        with suppress(TimeoutError):
            async with asyncio.timeout(lengths[-1]) as limit:
                await ctx.await_for("never")
        expired.append(limit.expired())
        await ctx.asleep("rest", "1d")

    box, _ = start(flow)
    lengths.append(length)
    box.advance("2d")
    assert (outcomes(box), expired) == (["sleep", "succeeded"], [True, True])


def test_a_still_wanted_run_may_lack_the_step_above_a_timeout_that_has_cancelled_nothing(start):
    in_time = []

    async def flow(ctx: Context):
        if len(in_time) < 2:
            await ctx.astep("removed", int)
        approval = asyncio.create_task(ctx.asleep("approval", "3d"))
        await asyncio.wait([approval], timeout=0.2)
        in_time.append(approval.done())
        await approval
        await ctx.asleep("rest", 60)

    box, job = start(flow)
    box.advance("4d")
    assert redrive(box, job, still_wanted=True) == "succeeded"
    assert (in_time, outcomes(box)) == ([False] * 4, ["sleep", "sleep", "dead", "succeeded"])


def test_a_still_wanted_run_may_gain_a_step_above_a_timeout(start):
    effects = []

    async def flow(ctx: Context):
        if effects:
            await ctx.astep("added", effects.append, "added")
        try:
            with anyio.fail_after(0.2):
                await ctx.astep("slow", asyncio.Event().wait)
        except TimeoutError:
            await ctx.astep("refund", effects.append, "refund")
        await ctx.asleep("rest", 60)

    box, job = start(flow)
    box.advance("1h")
    assert (effects, outcomes(box)) == (["refund"], ["sleep", "dead"])
    assert (redrive(box, job, still_wanted=True), effects) == ("succeeded", ["refund", "added"])
