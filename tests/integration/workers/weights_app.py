"""Handlers of each kind that note their start in the file MARKS, and wait until the file GATE exists."""

import asyncio
import os
import time
from pathlib import Path

from rota import App, Context
from rota.workers.inbox import messages

app = App("bulk", weights={"urgent": 2})
messages.AWAIT_SECONDS = 3600.0  # a broker that is slow under load must not cost a queue its picks


def note(queue: str) -> None:
    with Path(os.environ["MARKS"]).open("a", encoding="ascii") as marks:
        marks.write(f"{queue}\n")


def closed() -> bool:
    return not Path(os.environ["GATE"]).exists()


@app.handler(queue="urgent")
def threaded(queue: str) -> None:
    note(queue)
    while closed():
        time.sleep(0.01)


@app.handler
async def awaited(queue: str) -> None:
    note(queue)
    while closed():  # noqa: ASYNC110 - another process opens the gate
        await asyncio.sleep(0.01)


@app.handler
def writing(ctx: Context, queue: str) -> None:
    threaded(queue)
    ctx.write("update note set n = n where false")


@app.handler(isolate="process")
def isolated(queue: str) -> None:
    threaded(queue)
