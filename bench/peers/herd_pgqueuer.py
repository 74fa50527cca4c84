"""PgQueuer's schedules, on asyncpg and uvloop.

A process claims all its due schedules in one statement, whose cost grows with the square of their number. So each of two
processes declares half of them, which is faster than if both declare all.
"""

import asyncio
import os
import sys

import asyncpg
import schedules
import uvloop
from pgqueuer import PgQueuer
from pgqueuer.db import AsyncpgDriver
from pgqueuer.queries import Queries
from pgqueuer_app import prepare
from tally import handled
lazy from pgqueuer.models import Schedule

__all__ = ["WORKERS", "prepare"]

WORKERS = [["python", "herd_pgqueuer.py", share] for share in schedules.SHARES]


class Watched(Queries):
    """Notices the end of the first poll, after which PgQueuer sleeps until the due time."""

    polled = False

    async def fetch_schedule(self, entrypoints: dict) -> list[Schedule]:
        """Poll as usual."""
        found = await super().fetch_schedule(entrypoints)
        if not self.polled:
            self.polled = True
            asyncio.get_running_loop().call_soon(schedules.loaded)  # runs once PgQueuer has computed how long to sleep
        return found


async def noop(schedule: Schedule) -> None:
    """Do nothing."""
    handled()


async def work(share: str) -> None:
    """Declare a share of the schedules, and run until SIGTERM."""
    driver = AsyncpgDriver(await asyncpg.connect(os.environ["BENCH_STORE"]))
    queuer, due = PgQueuer(driver, queries=Watched(driver)), schedules.DUE
    schedules.loading()
    for name in schedules.names(share):
        queuer.schedule(name, f"{due.minute} {due.hour} * * * {due.second}")(noop)
    await queuer.sm.run()


if __name__ == "__main__":
    uvloop.run(work(sys.argv[1]))
