"""The receipts of a handler's submits on every store. tests/unit/submits/test_repeated_submits.py has the rules."""

import asyncio

import pytest
from rota import after, every
from rota.sched.model.attempts import End
from rota.sched.model.job import KEY_RECHECK_SECONDS, KEY_SECONDS

from tests.store.stores import on_every_store
from tests.store.writes.test_writes import Worker, send

pytestmark = pytest.mark.tier("core")


@pytest.mark.tier("rest")
@on_every_store
async def test_a_receipt_holds_until_a_snooze_and_lasts_as_long_as_its_run_but_not_its_schedule(user_store):
    worker, cluster = Worker(user_store), user_store.cluster
    assert not worker.running.done()
    cluster.submit(cluster.job(when=every(3600), name="hourly"))
    cluster.testbed.pass_time(3601)
    scheduler = cluster.join()
    (run,) = cluster.begin(cluster.join("worker"), *cluster.claim(scheduler))

    def submit():
        ctx = worker.context(run._replace(returned=True))
        return ctx, [ref.id for ref in ctx.submit_many([(send.call(1), after("300d"))] * 2)]

    async def pass_a_week():
        cluster.testbed.pass_time(KEY_SECONDS + KEY_RECHECK_SECONDS + 1)
        await asyncio.to_thread(cluster.run_housekeeping)

    def receipts():
        return user_store.sql(
            f"select count(*) from {'rota.key' if user_store.store.dialect == 'postgresql' else 'rota_key'}"
        )

    ctx, first = submit()
    assert (len(set(first)), submit()[1]) == (2, first)
    ctx._snoozes()
    _, second = submit()
    await pass_a_week()
    assert (set(first) & set(second), submit()[1], receipts()) == (set(), second, [5])
    cluster.run(cluster.store.settle([End(run.key, run.fence, "succeeded")]))
    await pass_a_week()
    assert receipts() == [0]
