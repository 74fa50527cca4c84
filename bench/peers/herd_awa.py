"""Awa's periodic jobs, with the workers of awa_app.py. Only Awa's leader evaluates schedules, so there is one process."""

import asyncio
import os

import asyncpg
import schedules
import uvloop
from awa_app import Noop, connect, prepare, start
from tally import ARGS

__all__ = ["WORKERS", "prepare"]

WORKERS = [["python", "herd_awa.py"]]


async def work() -> None:
    """Declare the schedules, wait until the leader has stored them, and run until SIGTERM."""
    client, db = connect(), await asyncpg.connect(os.environ["BENCH_STORE"])
    schedules.loading()
    for name in schedules.names():
        client.periodic(name, schedules.DAILY, Noop, Noop(**ARGS))
    await start(client)
    while await db.fetchval("select count(*) from awa.cron_jobs") < schedules.COUNT:  # noqa: ASYNC110 - Awa has no event for it
        await asyncio.sleep(0.2)
    schedules.loaded()
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(work())
