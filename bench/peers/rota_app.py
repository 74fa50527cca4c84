"""Rota, with the same interface as its peers."""

import os
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from functools import wraps
from pathlib import Path
from typing import Any

import rota.sched.store.postgres.store  # noqa: F401 - like the peers, import the driver before the clock starts
from rota import App, Client, Context, at
from tally import ARGS, UNUSED, handled
lazy from rota.sched.timing.schedule import When

app = App("bench")
WORKERS = [["rota", "scheduler"], ["rota", "worker"], ["rota", "worker"]]
CHUNK = 1000
SETTLED = "select count(*), extract(epoch from max(ended_at))::float8 from rota.history"


def handler[**P](function: Callable[P, None]) -> Any:
    """Register a function that never blocks, as an async handler if the benchmark asks for those."""

    @wraps(function)
    async def on_loop(*args: P.args, **kwargs: P.kwargs) -> None:
        function(*args, **kwargs)

    return app.handler(on_loop if os.environ.get("BENCH_HANDLERS") == "async" else function)


@handler
def noop(a: int, b: str) -> None:
    """Do nothing."""
    handled()


@handler
def insert(ctx: Context, a: int, b: str) -> None:
    """Insert a row."""
    ctx.write("insert into effect values (:a, :b)", {"a": a, "b": b})
    handled()


@app.handler
def ping(sent: float) -> None:
    """Record how late the job starts."""
    handled(sent)


for _queue in UNUSED:
    app.handler(handled, name=_queue, queue=_queue)


def sender() -> Callable[[float], object]:
    """Return a function that submits one `ping`."""
    client = Client.open(os.environ["BENCH_STORE"])
    client.status()  # connects
    return lambda sent: client.submit(ping.call(sent))


def prepare() -> None:
    """Create the schema."""
    subprocess.run([Path(sys.executable).parent / "rota", "migrate"], check=True, stdout=subprocess.DEVNULL)


def _submit(jobs: int, name: str, *when: When) -> None:
    chosen = app.handlers[name]
    with Client.open(os.environ["BENCH_STORE"]) as client:
        for first in range(0, jobs, CHUNK):
            calls = [chosen.call(**ARGS) for _ in range(min(CHUNK, jobs - first))]
            client.submit_many([(call, *when) for call in calls] if when else calls)


def enqueue(jobs: int, name: str) -> None:
    """Submit jobs of a handler that are due now."""
    _submit(jobs, name)


def single(jobs: int) -> None:
    """Submit one job at a time."""
    with Client.open(os.environ["BENCH_STORE"]) as client:
        for _ in range(jobs):
            client.submit(noop.call(**ARGS))


def schedule(jobs: int, moment: float) -> None:
    """Submit jobs for one time."""
    _submit(jobs, "noop", at(datetime.fromtimestamp(moment, UTC)))
