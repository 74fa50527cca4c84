"""Old and new workers share a queue while a deploy is under way."""

import pytest
from rota import Context
from rota.workers.simulated import SimulatedWorker

from tests.store.steps.test_steps import shop
from tests.store.stores import on_every_store

__all__ = ["shop"]


@on_every_store
@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize("new_worker", ["stays", "leaves", "serves another queue"])
def test_an_old_worker_leaves_a_run_to_the_new_one_that_has_stored_its_step(shop, awaited, new_worker):
    def name(ctx):
        return "voucher" if shop.worker is new and ctx.patched("vouchers") else "pay"

    def flow(ctx: Context):
        ctx.step(name(ctx), shop.charge, ctx, 1)
        ctx.sleep("rest", 60)

    async def aflow(ctx: Context):
        await ctx.astep(name(ctx), shop.charge, ctx, 1)
        await ctx.asleep("rest", 60)

    shop.submit(aflow if awaited else flow)
    old = shop.worker
    shop.worker = new = SimulatedWorker(shop.client, shop.app, pools=shop.pools)
    assert shop.run() == ["sleep"]
    shop.worker = old
    if (
        shop.user_store.store.dialect == "postgresql"
    ):  # there the test moves the rows of runs into the past, not the clock
        shop.user_store.sql("update rota.member set started_at = started_at - interval '1 hour'")
    if new_worker == "stays":
        assert shop.run(61) == ["snooze"]
        shop.worker = new
        assert shop.run(5) == ["succeeded"]
    else:
        new.queues = ["other"]
        new.leave() if new_worker == "leaves" else new.beat()
        assert shop.run(61) == ["dead"]
    assert shop.calls == [1]
