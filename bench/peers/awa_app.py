"""Awa, which uses only Postgres. Its runtime is written in Rust, and calls async handlers in Python.

Awa removes completed jobs within seconds, so there is no SETTLED, and a job counts as complete when its handler is called.
"""

import asyncio
import os
import signal
from dataclasses import dataclass
from datetime import UTC, datetime

import awa
import uvloop
from effect import ainsert_row
from tally import ARGS, handled

WORKERS = [["python", "awa_app.py"]]
"""One process: in Awa's own benchmarks, several processes on one queue are slower than one."""
CHUNK = 1000
QUEUES = [{"name": "default", "max_workers": 1024, "claim_batch_size": 512}]
"""The settings with which Awa's own benchmarks reach their best rate for empty jobs."""
CONNECTIONS = 24
"""Awa's docs ask for 20 connections, and four more for each queue."""


@dataclass
class Noop:
    """The arguments of a job that does nothing."""

    a: int
    b: str


@dataclass
class Insert:
    """The arguments of a job that inserts a row."""

    a: int
    b: str


KINDS = {"noop": Noop, "insert": Insert}


def connect() -> awa.AsyncClient:
    """Return a client with the handlers."""
    client = awa.AsyncClient(os.environ["BENCH_STORE"], max_connections=CONNECTIONS)

    @client.task(Noop)
    async def noop(job: awa.Job) -> None:
        handled()

    @client.task(Insert)
    async def insert(job: awa.Job) -> None:
        await ainsert_row(job.args.a, job.args.b)
        handled()

    return client


async def start(client: awa.AsyncClient) -> None:
    """Start the workers. By default, Awa polls every 200 ms, and looks for due jobs every 250 ms."""
    await client.start(QUEUES, poll_interval_ms=50, promote_interval_ms=50, leader_election_interval_ms=500)


async def work() -> None:
    """Run a worker until SIGTERM."""
    client, over = connect(), asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, over.set)
    await start(client)
    await over.wait()
    await client.shutdown()


async def _prepare() -> None:
    client = connect()
    await client.migrate()
    await client.install_queue_storage()
    await client.close()


def prepare() -> None:
    """Create the schema, with the queue storage that Awa's bulk enqueue needs."""
    uvloop.run(_prepare())


async def _enqueue(jobs: int, name: str, at: datetime | None = None) -> None:
    client = connect()
    for first in range(0, jobs, CHUNK):
        await client.enqueue_many_copy([KINDS[name](**ARGS) for _ in range(min(CHUNK, jobs - first))], run_at=at)
    await client.close()


async def _single(jobs: int) -> None:
    client = connect()
    for _ in range(jobs):
        await client.insert(Noop(**ARGS))
    await client.close()


def enqueue(jobs: int, name: str) -> None:
    """Submit jobs of a handler that are due now."""
    uvloop.run(_enqueue(jobs, name))


def single(jobs: int) -> None:
    """Submit one job at a time."""
    uvloop.run(_single(jobs))


def schedule(jobs: int, at: float) -> None:
    """Submit jobs for one time."""
    uvloop.run(_enqueue(jobs, "noop", datetime.fromtimestamp(at, UTC)))


if __name__ == "__main__":
    uvloop.run(work())
