"""Redrives that may do work twice, or work that was undone."""

import asyncio
from contextlib import nullcontext, suppress
from functools import partial

import pytest
from rota import ChildFailed, Context, DeadRun, NoRetry, NoSignal, Retry, Submission, UsageError, after
from rota.cli import common
from rota.cli.main import app as cli
from typer.testing import CliRunner

from tests.store.steps import test_children
from tests.store.steps.test_children import child, on_two, settle
from tests.store.stores import on_every_store

shop, day = test_children.shop, test_children.day
FLIGHT, HOTEL, UNDO = 1, 2, 3


def started(call):
    """A task whose error asyncio does not log later, during some other test."""
    task = asyncio.ensure_future(call)
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    return task


def hotel(ctx, day, **options):
    return started(ctx.acall("hotel", day.call(HOTEL), after("20s"), **options))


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
    await next(asyncio.as_completed([hotel(ctx, day), started(ctx.asleep("deadline", "10s"))]))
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


async def undoing_in_a_branch_of_a_parent_that_dies_of_the_child(ctx, day):
    async def pay():
        await ctx.asleep("declined", "10s")
        await ctx.astep("undo", int)

    await asyncio.gather(hotel(ctx, day), pay())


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


@pytest.mark.tier("long")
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
        undoing_in_a_branch_of_a_parent_that_dies_of_the_child,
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
        assert (shop.calls, done.runs, [*done.kinds.values()]) == ([], [], ["risky"])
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
    assert [*shop.client.redrive(everything=True).kinds.values()] == ["risky"]


@pytest.mark.tier("long")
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
    assert [*shop.client.redrive("k").kinds.values()] == ["risky"]
    shop.client.redrive(everything=True, still_wanted=True)
    settle(shop)
    assert shop.client.wait(job, 0) == HOTEL


@on_two
def test_a_plain_redrive_finishes_the_calls_of_one_gather(shop, day):
    async def flow(ctx: Context):
        await ctx.astep("prepare", int)
        calls = (ctx.acall(f"book {n}", day.call(n), after(f"{n}s")) for n in range(1, 4))
        return [each.day for each in (await asyncio.gather(*calls, ctx.astep("mail", int)))[:3]]

    job = outage(shop, flow)
    assert shop.client.explain(job)[0].remedy.split()[:2] == ["rota", "redrive"]
    assert len(shop.client.redrive(job).children) == 3
    settle(shop)
    assert shop.client.wait(job, 0) == [1, 2, 3]
    with pytest.raises(UsageError, match="still_wanted"):
        shop.client.redrive(everything=True, still_wanted="no")


@on_two
def test_a_refusal_names_each_call_that_the_flag_would_release(shop, day):
    async def flow(ctx: Context):
        audit = started(ctx.acall("audit", day.call(FLIGHT), after("20s")))
        with suppress(NoRetry):
            await lost_race(ctx, day)
        await audit

    (why,) = shop.client.redrive(outage(shop, flow)).left.values()
    named = ["'audit'", "'hotel'", *(run["job_id"] for run in shop.client.dead(handler="day"))]
    assert [each in why for each in named] == [True] * 4


@on_two
def test_no_redrive_runs_a_parent_that_0_6_has_marked_as_committed_or_its_child(shop, day):
    def flow(ctx: Context):
        ctx.call("hotel", day.call(HOTEL))

    outage(shop, flow)
    table = "rota.dead" if shop.user_store.engine.name == "postgresql" else "rota_run"
    with shop.user_store.engine.begin() as connection:
        connection.exec_driver_sql(
            f"""update {table} set errors = '[{{"after_commit": true}}]' where handler = 'flow'"""
        )
    assert sorted(shop.client.redrive(everything=True, still_wanted=True).kinds.values()) == ["given_up", "took_effect"]


@on_every_store
@pytest.mark.parametrize("below", ["child", "needed"])
def test_no_redrive_runs_a_job_below_a_call_that_its_parent_has_left(shop, day, below):
    def middle(ctx: Context):
        ctx.call_all("rooms", [(day.call(HOTEL), after("20s")), (day.call(9), after("1d"))])

    async def flow(ctx: Context):
        needs = [Submission(day.call(FLIGHT), after("20s"), key="k")]
        call = hotel(ctx, day, needs=needs) if below == "needed" else started(ctx.acall("m", inner.call()))
        await asyncio.wait([call, started(ctx.asleep("late", "10s"))], return_when="FIRST_COMPLETED")
        await ctx.astep("undo", int)

    inner = child(shop, middle)
    outage(shop, flow)
    assert [*shop.client.redrive(everything=True).kinds.values()] == ["risky"]
    assert len(shop.client.redrive(everything=True, still_wanted=True)) == 1


@on_two
def test_a_redrive_by_filter_prints_only_the_first_refusals_of_a_kind(shop, day, monkeypatch):
    async def flow(ctx: Context):
        await lost_race(ctx, day)

    outage(shop, flow)
    shop.failing = {HOTEL}
    for _ in range(4):
        shop.client.submit(shop.app.handlers["flow"].call())
    for seconds in (0, 11, 10):
        settle(shop, seconds)
    monkeypatch.setattr(common, "client", lambda _: nullcontext(shop.client))
    lines = CliRunner().invoke(cli, ["redrive", "--all"]).output.splitlines()
    assert ([line.split()[0] for line in lines], "--json" in lines[-1]) == (["no", "2", "2", "2", "4"], True)
    done = CliRunner().invoke(cli, ["redrive", "--handler", "day", "--still-wanted", "--set-arg", "n=9"])
    assert (done.output, [run["args"] for run in shop.client.runs(handler="day")]) == (
        "5 runs redriven\n",
        [{"n": 9}] * 5,
    )


@on_two
def test_a_redrive_from_the_call_keeps_the_undoing_beside_it_and_so_asks(shop, day):
    async def flow(ctx: Context):
        await ctx.astep("prepare", int)
        await undoing_in_a_branch_of_a_parent_that_dies_of_the_child(ctx, day)

    job = outage(shop, flow)
    assert [*shop.client.redrive(job, from_step="hotel").kinds.values()] == ["risky"]
    assert len(shop.client.redrive(job, from_step="prepare", still_wanted=True)) == 1


@on_every_store
def test_a_redrive_asks_if_the_call_may_lose_its_race_at_once(shop, day):
    async def flow(ctx: Context):
        call, cancel = hotel(ctx, day), started(ctx.await_for("cancel", timeout="1h"))
        await asyncio.wait([call, cancel], return_when="FIRST_COMPLETED")
        return call.result() if call.done() else await ctx.astep("undo", int)

    job = outage(shop, flow)
    assert shop.client.explain(job)[0].remedy.split()[1] == "show"
    assert [*shop.client.redrive(everything=True).kinds.values()] == ["risky"] * 2


@on_two
@pytest.mark.parametrize("own", [True, False])
def test_a_redrive_asks_if_the_parents_own_on_dead_may_have_undone_it(shop, day, own):
    def undo(dead: DeadRun): ...

    def flow(ctx: Context):
        ctx.call("hotel", day.call(HOTEL))

    def alone():
        raise NoRetry

    options = {"on_dead": shop.app.handler(undo)} if own else {}
    if not own:
        shop.app.on_dead(undo)
    parent, other = shop.submit(flow, handler=options), shop.submit(alone, handler=options)
    shop.failing = {HOTEL}
    settle(shop)
    assert ["undo" in shop.client.explain(job)[0].text.replace("undon", "") for job in (parent, other)] == [own] * 2
    assert [*shop.client.redrive(everything=True).kinds.values()] == ["risky"] * 3 * own
    assert len(shop.client.redrive(everything=True, still_wanted=True)) == 3 * own


@on_two
@pytest.mark.parametrize("shared", [False, True])
def test_a_redrive_asks_if_the_childs_own_on_dead_may_have_undone_the_saga(shop, shared):
    def cancel_order(dead: DeadRun): ...

    @shop.app.handler(on_dead=shop.app.handler(cancel_order))
    def charge():
        raise NoRetry

    def flow(ctx: Context):
        ctx.call("charge", charge.call(), key="charge")

    if shared:
        shop.client.submit(charge.call(), key="charge")
    job = outage(shop, flow)
    assert "cancel_order" in shop.client.explain(job)[0].text
    assert [*shop.client.redrive(everything=True).kinds.values()] == ["risky"] * 2
    done = shop.client.redrive(job, still_wanted=True)
    assert (len(done.runs), len(done.children)) == (1, 1)


@pytest.mark.tier("long")
@on_every_store
@pytest.mark.parametrize("way", ["except", "return_exceptions"])
@pytest.mark.parametrize("levels", [1, 2])
def test_a_child_that_has_died_in_its_undoing_stays_dead_until_a_user_finishes_it(shop, day, way, levels):
    @shop.app.handler
    def saga(ctx: Context):
        ctx.call("flight", day.call(FLIGHT))
        try:
            ctx.call("hotel", day.call(HOTEL))
        except ChildFailed:
            ctx.call("undo", day.call(UNDO))

    @shop.app.handler
    def between(ctx: Context):
        ctx.call("saga", saga.call())

    def flow(ctx: Context):
        order = (saga, between)[levels - 1].call()
        with suppress(ChildFailed):
            ctx.call_all("order", [order], return_exceptions=way != "except")
        ctx.step("apologize", int)

    job, shop.failing = shop.submit(flow), {HOTEL, UNDO}
    for _ in range(6):
        settle(shop, 60)
    shop.failing, shop.calls = set(), []
    dead = {run["handler"]: run["job_id"] for run in shop.client.dead()}
    assert (shop.client.wait(job), sorted(dead)) == (None, ["day", "saga"])
    for each in dead.values():
        assert f"rota redrive {dead['saga']} --still-wanted" in shop.client.explain(each)[0].text
    assert [*shop.client.redrive(everything=True, still_wanted=True).kinds.values()] == ["left_half_done"] * 2
    assert not shop.client.redrive(members_of=job, still_wanted=True).runs
    assert len(shop.client.redrive(dead["saga"], still_wanted=True)) == 1
    settle(shop)
    assert (shop.calls, shop.client.wait(dead["saga"]), [*shop.client.dead()]) == ([UNDO], None, [])


@on_every_store
@pytest.mark.parametrize("stored", ["nothing", "sleep", "step", "checkpoint", "checkpoint of a step"])
def test_new_arguments_meet_stored_results_only_if_that_is_still_wanted(shop, stored):
    def export(ctx: Context):
        ctx.checkpoint(1)
        raise NoRetry

    def flow(ctx: Context, n: int = 1):
        if stored == "checkpoint":
            ctx.checkpoint(1)
        elif stored == "sleep":
            ctx.sleep("first", 0)
        elif stored != "nothing":
            ctx.step("first", int if stored == "step" else partial(export, ctx))
        raise NoRetry

    job = shop.submit(flow)
    settle(shop)
    assert len(shop.client.redrive(job, set_arg={"n": 2})) == (stored in {"nothing", "sleep"})
    settle(shop)
    assert len(shop.client.redrive(job, set_arg={"n": 2}, still_wanted=True)) == 1
    settle(shop)
    assert len(shop.client.redrive(job, args={"n": 2})) == 1, "these arguments are not new"


@on_every_store
@pytest.mark.parametrize("undoes", [False, True])
def test_explain_offers_a_redrive_from_a_wait_only_if_that_forgets_no_step(shop, undoes):
    def flow(ctx: Context):
        ctx.step("charge", int)
        try:
            ctx.wait_for("approved", timeout=5)
        except NoSignal:
            if undoes:
                ctx.step("refund", int)
            raise

    job = shop.submit(flow)
    for seconds in (0, 6):
        settle(shop, seconds)
    reason, done = shop.client.explain(job)[0], shop.client.redrive(job, from_step="approved")
    assert (reason.remedy.endswith("--from-step=approved"), len(done)) == (not undoes, not undoes)
    assert ["'refund'" in why and why in reason.text for why in done.left.values()] == [True] * undoes
