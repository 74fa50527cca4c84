"""Handlers that do what ordinary Python does. Each exists as NAME_thread, NAME_task, NAME_decorated and NAME_process."""

from __future__ import annotations

import asyncio
import gc
import logging
import logging.config
import multiprocessing as mp
import os
import sys
import time
import weakref
from contextvars import ContextVar
from functools import wraps
from pathlib import Path

from rota import App, Retry

SHAPES = ("thread", "task", "decorated", "process")
app = App("ordinary")
tenant = ContextVar("tenant", default=None)
kept = weakref.WeakSet()

if "ORDINARY_LOG" in os.environ:  # in a worker
    tenant.set("nobody")
    gc.disable()
    logging.config.dictConfig({"version": 1})  # disables the loggers that exist


@app.around_worker
def own_log():
    logging.basicConfig(filename=os.environ["ORDINARY_LOG"], format="%(levelname)s %(message)s")
    yield


def passing(function):
    @wraps(function)
    def wrapper(**args):
        return function(**args)

    return wrapper


def in_all_shapes(function):
    """Registers a function. If it is async, its shapes `thread` and `process` return a coroutine."""

    @wraps(function)
    async def awaited(**args):
        return function(**args)

    for shape, each in zip(SHAPES, (function, awaited, passing(awaited), passing(function)), strict=True):
        isolate = "process" if shape == "process" else None
        app.handler(name=f"{function.__name__}_{shape}", retry=Retry(attempts=1), isolate=isolate)(each)


@in_all_shapes
def swap():
    before = tenant.get()
    tenant.set("acme")
    return before


@in_all_shapes
def terminate():
    """Terminates forks as soon as they exist."""
    helpers = [mp.get_context("fork").Process(target=time.sleep, args=(300,)) for _ in range(5)]
    for helper in helpers:
        helper.start()
        helper.terminate()
        helper.join()
    return [helper.exitcode for helper in helpers]


@in_all_shapes
def pool():
    with mp.Pool(1) as processes:
        return [processes.map(abs, [-1, -2]), mp.get_start_method() == mp.get_all_start_methods()[0]]


def exit_code(pid):
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


@in_all_shapes
def fork(way: str):
    if pid := os.fork():
        return exit_code(pid)
    if way == "exit":
        sys.exit(7)
    return 1 / 0 if way == "raise" else "from the fork"


@in_all_shapes
async def fork_in_a_task():
    async def forks():
        return (pid := os.fork()) and exit_code(pid)

    return await asyncio.create_task(forks())


@in_all_shapes
async def exits():
    async def leave():
        sys.exit(3)

    asyncio.get_running_loop().call_soon(sys.exit, 4)
    await asyncio.gather(leave())


class Download:
    pass


@in_all_shapes
def fails():
    download = Download()
    kept.add(download)
    tenant.set(download)
    error = ValueError("no access with password=" + "hunter2".upper())  # a local variable, and so a reference cycle
    raise error


@in_all_shapes
def count():
    return len(kept)


@in_all_shapes
def greet(text: str):
    logging.getLogger("ordinary.greet").info(text)


@in_all_shapes
async def waits(gate: str):
    Path(f"{gate}.{os.urandom(4).hex()}").touch()  # noqa: ASYNC240
    while not Path(gate).exists():  # noqa: ASYNC110, ASYNC240
        await asyncio.sleep(0.02)
    return "through"


@app.handler(retry=Retry(attempts=1))
def ends_the_process(ctx, code: int):
    if not ctx.last_checkpoint:
        ctx.checkpoint(1)
        os._exit(code)
    return "again"
