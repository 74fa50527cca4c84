"""A request that waits for a user's transaction holds up no other thread or task of its client."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest
from rota import AsyncClient, Client
from rota.sched.client.default import Clients
from rota.sched.model.job import Call

from tests.store.stores import POSTGRES, on
from tests.waiting import BOUND, until_async

CALL = Call("send", {}, "mail")
OPEN = "select count(*) from pg_stat_activity where datname = current_database() and application_name = 'rota client'"


@on(POSTGRES)
@pytest.mark.parametrize("kind", ["threads", "tasks", "tasks of the default client"])
async def test_a_submit_passes_those_that_wait_for_a_key(place, kind):
    blocking = Client(place.store)
    awaited = AsyncClient(place.store) if kind == "tasks" else Clients.of(blocking).awaited

    def submit(**options):
        own = (
            asyncio.to_thread(blocking.submit, CALL, **options)
            if kind == "threads"
            else awaited.submit(CALL, **options)
        )
        return asyncio.create_task(own)

    with closing(blocking), place.engine.connect() as user:
        blocking.submit(CALL, key="order", connection=user)
        clicks = [submit(key="order") for _ in range(3)]
        await until_async(lambda: place.sql(f"{OPEN} and wait_event_type = 'Lock'") == [3])
        assert not (await asyncio.wait_for(submit(), BOUND)).duplicate
        assert not any(each.done() for each in clicks)
        user.commit()
        assert [each.duplicate for each in await asyncio.gather(*clicks)] == [True] * 3
        await until_async(lambda: place.sql(OPEN) == [1], "the further connections to close")
        await awaited.close()
