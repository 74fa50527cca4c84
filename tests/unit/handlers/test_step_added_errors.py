"""A step that a deploy has added does not begin, so its error starts no undoing that misses the stored steps below it."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from rota import Context, NoRetry, Retry, after, step

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import other, outcomes, reason, redrive
from tests.waiting import until

pytestmark = pytest.mark.tier("rest")

start = test_steps.start


def down():
    raise ConnectionError


def refuse():
    raise NoRetry("no")


ADDED = {
    "step": lambda ctx: ctx.step("audit", down),
    "own retries": lambda ctx: ctx.step("audit", step(retry=Retry(attempts=2))(lambda: 1 / 0)),
    "child": lambda ctx: ctx.call("audit", other(ctx), after("1d"), timeout=60),
}


def saga(added, undone, react=None):
    def flow(ctx: Context):
        booked = []
        try:
            for name in ("car", "hotel"):
                added.get(name, id)(ctx)
                booked.append(ctx.step(name, str, name))
            ctx.sleep("rest", 60)
            added.get("later", id)(ctx)
            ctx.step("pay", refuse)
        except Exception:  # noqa: BLE001
            react(ctx) if react and added else ctx.step("undo", undone.extend, booked)

    return flow


@pytest.mark.parametrize("kind", ADDED)
@pytest.mark.parametrize("above", ["car", "hotel"])
def test_a_saga_undoes_nothing_until_it_is_back_at_its_stored_steps(start, kind, above):
    added, undone = {}, []
    box, job = start(saga(added, undone))
    added[above] = ADDED[kind]
    box.advance("1h")
    assert (outcomes(box)[-1], undone) == ("dead", [])
    assert f"has called step '{above}' before, but this resume comes to step 'audit'" in reason(box, job)
    assert (redrive(box, job), undone) == ("dead", [])
    added.clear()
    assert (redrive(box, job), undone) == ("succeeded", ["car", "hotel"])


def commit(ctx):
    with ctx.transaction():
        pass


@pytest.mark.parametrize("react", [commit, lambda ctx: ctx.submit(other(ctx))])
def test_a_handler_cannot_act_on_the_error_without_a_step_either(start, react):
    added = {}
    box, _ = start(saga(added, [], react))
    added["hotel"] = ADDED["step"]
    box.advance("1h")
    assert [run.outcome for run in box.runs] == ["sleep", "dead"]


@pytest.mark.parametrize("kind", ADDED)
def test_a_patch_lets_a_deploy_add_a_step_with_a_fallback(start, kind):
    added, undone = {}, []

    def fall_back(ctx):
        try:
            if ctx.patched("audit"):
                ADDED[kind](ctx)
        except Exception:  # noqa: BLE001
            ctx.step("note", undone.append, "note")

    box, _ = start(saga(added, undone))
    added["hotel"] = fall_back
    box.client.submit(box.app.handlers["flow"].call(), after("2h"))
    box.advance("1h")
    assert (outcomes(box)[-1], undone) == ("succeeded", ["car", "hotel"])
    box.advance("1d")
    assert (outcomes(box)[-1], undone[2:]) == ("succeeded", ["note", "car", "hotel"])


@pytest.mark.parametrize("way", ["in turn", "gather", "group"])
@pytest.mark.parametrize("slow", ["car", "hotel"])
def test_an_async_saga_does_not_undo_a_part_of_its_tasks(start, way, slow):
    added, undone = [], []

    async def flow(ctx: Context):
        booked = []

        async def leg(name):
            for each in added if name == "hotel" else ():
                await ctx.astep("audit", each)
            await ctx.astep(name, asyncio.sleep, 0.05 * (name == slow))
            booked.append(name)

        try:
            if way == "group":
                async with asyncio.TaskGroup() as group:
                    group.create_task(leg("car")), group.create_task(leg("hotel"))
            elif way == "in turn":
                await leg("car"), await leg("hotel")
            else:
                await asyncio.gather(leg("car"), leg("hotel"))
            await ctx.asleep("rest", 60)
            await ctx.astep("pay", refuse)
        except Exception:  # noqa: BLE001
            await ctx.astep("undo", undone.extend, sorted(booked))

    box, job = start(flow)
    added.append(refuse)
    box.advance("1h")
    assert (outcomes(box)[-1], redrive(box, job), undone) == ("dead", "dead", [])
    added.clear()
    assert (redrive(box, job), undone) == ("succeeded", ["car", "hotel"])


@pytest.mark.parametrize("way", ["in a thread", "finally"])
def test_a_shipped_order_is_not_refunded(start, way):
    effects = []

    def flow(ctx: Context):
        def order():
            try:
                try:
                    if effects:
                        ctx.step("audit", lambda: 1 / 0)
                finally:
                    if way == "finally":
                        ctx.step("unlock", int)
                ctx.step("ship", effects.append, "ship")
            except ZeroDivisionError:
                ctx.step("refund", effects.append, "refund")

        with ThreadPoolExecutor() as pool:
            pool.submit(order).result() if way == "in a thread" else order()
        ctx.sleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box)[-1], effects) == ("dead", ["ship"])


def test_a_resume_owes_a_failed_step_that_a_deploy_has_removed(start):
    added, undone = {"hotel": ADDED["own retries"]}, []
    box, job = start(saga(added, undone))
    added.clear()
    box.advance("1h")
    assert (outcomes(box)[-1], undone) == ("dead", [])
    assert "has called step 'audit' before" in reason(box, job)
    assert (redrive(box, job, still_wanted=True), undone) == ("succeeded", ["car", "hotel"])


def test_a_fallback_waits_for_a_thread_that_is_on_its_way_to_a_stored_step(start):
    uploads = []

    def flow(ctx: Context):
        def upload():
            time.sleep(0.5 * len(uploads))  # work outside the steps
            uploads.append(ctx.step("upload", int))

        card = refuse if uploads else lambda: until(lambda: bool(uploads)) and down()
        with ThreadPoolExecutor() as pool:
            future = pool.submit(upload)
            try:
                ctx.step("card", card)
            except NoRetry:
                ctx.step("invoice", int)
            future.result()

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["retry", "succeeded"]
