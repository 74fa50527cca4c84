"""A step whose error a handler has caught under version 0.5 runs again only if the run is still wanted."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa
from rota import Context, NoRetry
from rota.workers.steps import step_parking

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import outcomes

pytestmark = pytest.mark.tier("rest")

start = test_steps.start


def as_of_0_5(box):
    """That version stored no outcome numbers, and gave a failed step a number, but no row."""
    with box.transaction() as connection:
        connection.execute(sa.text("delete from rota_step where call_of is not null"))
        connection.execute(sa.text("update rota_step set outcome_number = null, after_outcome = null"))


@pytest.mark.parametrize("retried", [False, True])
@pytest.mark.parametrize("refunds", [False, True])
@pytest.mark.parametrize("failing", [[True], [True, False], [True, True]])
def test_a_caught_error_needs_one_redrive_that_says_still_wanted(start, failing, refunds, retried):
    attempts, shipped = [], []

    def ship(n):
        if len(attempts) > 1:
            shipped.append(n)
        elif failing[n]:
            raise KeyError

    async def flow(ctx: Context):
        async def one(n):
            try:
                await ctx.astep(f"ship {n}", ship, n)
            except KeyError:
                if refunds:
                    await ctx.astep(f"refund {n}", int)

        attempts.append(1)
        if retried and len(attempts) == 2:
            raise ConnectionError
        await (asyncio.gather(one(0), one(1)) if len(failing) > 1 else one(0))
        await ctx.asleep("rest", 60)
        await ctx.astep("mail", int)

    box, job = start(flow)
    as_of_0_5(box)
    box.advance("1h")
    assert (outcomes(box)[-1], shipped) == ("dead", [])
    box.client.redrive(job, still_wanted=True)
    box.advance("1h")
    assert (outcomes(box)[-1], len(shipped)) == ("succeeded", sum(failing))


def test_explain_warns_before_the_redrive_of_a_run_whose_effects_version_0_5_has_not_noted(start):
    def flow(ctx: Context):
        ctx.step("charge", int)
        ctx.sleep("rest", 1)
        raise NoRetry("no truck")

    def warns():
        return "may have submitted an undoing" in " ".join(reason.text for reason in box.client.explain(job))

    box, job = start(flow)
    box.advance("1m")
    assert (outcomes(box)[-1], warns()) == ("dead", False)
    as_of_0_5(box)
    assert warns()


@pytest.mark.parametrize("way", ["threads", "tasks"])
def test_a_step_that_was_cut_off_beside_others_runs_again(start, monkeypatch, way):
    def threads(ctx: Context):
        with ThreadPoolExecutor(1) as pool:
            list(pool.map(lambda name: ctx.step(name, int), ["cut", "other"]))
        if ctx.attempt == 1:
            raise ConnectionError

    async def tasks(ctx: Context):
        async def other():
            await asyncio.sleep(0.2)
            await ctx.asleep("rest", 60)

        await asyncio.gather(ctx.astep("cut", int), other())

    monkeypatch.setattr(step_parking, "STAY_SECONDS", 0.5)
    box, _ = start(threads if way == "threads" else tasks)
    with box.transaction() as connection:
        connection.execute(sa.text("delete from rota_step where step_name not in ('other', 'rest')"))
    as_of_0_5(box)
    box.advance("1h")
    assert outcomes(box)[-1] == "succeeded"
