"""An app with hooks. Its handlers return what the hooks have set up in their process and thread."""

from __future__ import annotations

import asyncio
import logging
import os
import threading
from typing import TYPE_CHECKING, Any

from rota import App, Context, current_run

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

app = App("hooked")
log = logging.getLogger("hooked")
opened: dict[str, Any] = {}
local = threading.local()


@app.around_worker
async def pool() -> AsyncIterator[None]:
    opened.update(pid=os.getpid(), loop=asyncio.get_running_loop())
    yield
    log.info("pool of %s closed", os.getpid())


@app.around_run
def tag(ctx: Context) -> Iterator[None]:
    local.run = ctx.idempotency_key
    yield
    local.run = None


def seen() -> list[bool]:
    """Whether the hooks have run in this process and in this thread."""
    ctx = current_run()
    log.warning("at work")
    return [opened.get("pid") == os.getpid(), ctx is not None and local.run == ctx.idempotency_key]


@app.handler
def in_thread() -> list[bool]:
    return seen()


@app.handler
async def in_task() -> list[bool]:
    return [*seen(), opened["loop"] is asyncio.get_running_loop()]


@app.handler(isolate="process")
def in_process() -> list[bool]:
    return seen()


@app.handler(isolate="process")
async def in_process_task() -> list[bool]:
    return [*seen(), opened["loop"] is asyncio.get_running_loop()]
