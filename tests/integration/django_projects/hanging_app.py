"""Handlers whose threads do not end."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

from rota import App, Retry

app = App("hanging")
POOL = ThreadPoolExecutor()


@app.handler(timeout=0.1, retry=Retry(attempts=1))
async def hangs() -> None:
    await asyncio.gather(*(asyncio.to_thread(threading.Event().wait) for _ in range(40)))


@app.handler
async def work() -> str:
    return await asyncio.to_thread(lambda: "hanging")


@app.handler
def leaves_a_thread() -> None:
    POOL.submit(threading.Event().wait)


other = App("other")
other.handler(name="work", isolate="process")(lambda: "other")
