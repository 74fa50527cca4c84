"""The database connections that the handlers of a process share."""

import asyncio
import gc
import weakref
from contextvars import ContextVar

from rota.sched.store.sql.store import SqlStore
from rota.workers.commits.connection_pools import Pools

held = ContextVar("held")


class Large:
    pass


async def test_the_timers_of_a_request_do_not_keep_the_context_variables_of_its_run(tmp_path):
    store = SqlStore(f"sqlite:///{tmp_path}/jobs.db")
    store.migrate()
    pools, loop = Pools(store, 1), asyncio.get_running_loop()
    earlier = loop.call_later(0.9, int)  # the loop keeps each cancelled timer that is behind a live one

    async def run():
        held.set(Large())
        await pools.arun(store.handlers())
        return weakref.ref(held.get())

    try:
        large = await asyncio.create_task(run())
        await asyncio.sleep(0)
        gc.collect()
        assert large() is None
    finally:
        earlier.cancel()
        await pools.close()
        store.close()
