"""One handler for a thread, a task and a process, whose attempts end in each way. Their code notes its effects in a file."""

import asyncio
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

from rota import App, Cancel, ChildFailed, Context, Limit, NoRetry, Retry, Snooze

from tests.handlers.player import finish

app, POOL = App("ends"), ThreadPoolExecutor(16)


@app.around_worker
def slow_to_close():
    yield
    time.sleep(0.3)


def note(name):
    with Path(os.environ["NOTES"]).open("a") as file:
        file.write(f"{name}\n")


def noted(name):
    return name in Path(os.environ["NOTES"]).read_text().splitlines()


def work(name, seconds=None):
    """Has effects for some time, or until the test lets it end."""
    end = time.monotonic() + (seconds or 600)
    while time.monotonic() < end and not Path(os.environ["NOTES"]).with_name(name).exists():
        note(name)
        time.sleep(0.02)


async def work_in_task(name, times):
    for _ in range(times):
        note(name)
        await asyncio.sleep(0.02)


async def fail():
    raise ConnectionError("later")


async def rows(name):
    try:
        yield
    finally:
        await work_in_task(name, 50)


async def with_tasks(way, name):
    if way == "leaves-tasks":
        later = asyncio.create_task(work_in_task(name, 50))
        others = asyncio.as_completed([work_in_task(name, 75)])
        async with asyncio.timeout(0.05):
            await asyncio.wait([asyncio.create_task(work_in_task(name, 75))])
            await asyncio.gather(later, *others)
    elif way == "leaves-a-generator":
        async for _ in rows(name):
            break
    elif way.startswith("shields"):
        work = work_in_task(name, 50)
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.shield(work if way == "shields" else asyncio.gather(work)), 0.05)
    else:
        await asyncio.wait([asyncio.create_task(work_in_task(name, 50))], timeout=0.05)


async def act(ctx, way, name, blocking):  # noqa: C901, PLR0912, PLR0915 - one for each way
    again = noted(name)
    note(name)
    match way:
        case "raises" | "retries" if not again:
            raise NoRetry("no") if way == "raises" else ConnectionError("later")
        case "snoozes" if not again:
            raise Snooze(0.1)
        case "cancels":
            raise Cancel("not needed")
        case "times-out" | "is-cancelled" | "is-killed" if not again:
            await blocking(work, name)
        case "is-drained" if not again:
            program = ["sh", "-c", 'while sleep 0.02 && echo "$0" >> "$NOTES"; do :; done', name]
            if "plain" not in name:  # nothing would end that one
                subprocess.Popen(program)  # noqa: ASYNC220 - it does not wait
            await blocking(work, name)
        case "commits-late":
            await blocking(lambda: (work(name), commit(ctx)))
        case "works-after-its-commit":
            await blocking(lambda: (commit(ctx), work(name, 1)))
        case "leaves-a-call" | "leaves-a-call-and-raises":
            with suppress(TimeoutError):
                await blocking(POOL.submit(work, name, 1.5).result, 0.05)
            if way.endswith("raises"):
                raise NoRetry("too slow")
        case "leaves-a-call-until-told":
            await blocking(POOL.submit(work, name).result, 0.05)
        case "leaves-a-call-and-a-bad-write":
            await blocking(wait, [POOL.submit(work, name)], 0.05)
            ctx.write("insert into nowhere values (1)")
        case "leaves-a-step-and-sleeps":
            if blocking is asyncio.to_thread:
                with suppress(TimeoutError):
                    await asyncio.wait_for(ctx.astep("pay", work, name), 0.3)
                await ctx.asleep("nap", 0.5)
            else:
                ctx.step("pay", lambda: bool(wait([POOL.submit(work, name)], 0.05).done))
                ctx.sleep("nap", 0.5)
            raise NoRetry("too slow")
        case "waits-for-calls":
            await blocking(wait, [POOL.submit(work, name, 1.5)], 0.05)
        case "gathers" | "gathers-and-raises" if blocking is asyncio.to_thread:
            with suppress(ConnectionError if way == "gathers" else ()):
                await asyncio.gather(work_in_task(name, 50), fail())
        case "gathers-and-raises":
            await fail()
        case "starts-a-helper":
            threading.Thread(target=work, args=[f"helper of {name}"], daemon=True).start()
        case "commits-and-leaves-a-call":
            await blocking(commit, ctx)
            await blocking(wait, [POOL.submit(work, name, 1.5)], 0.05)
        case "leaves-a-call-in-a-call":
            await blocking(POOL.submit(lambda: wait([POOL.submit(work, name, 1.5)], 0.05)).result)
        case "leaves-tasks" | "leaves-a-generator" | "shields" | "shields-a-gather" | "waits-for-tasks" if (
            blocking is asyncio.to_thread
        ):
            await with_tasks(way, name)
        case "leaves-tasks":
            raise TimeoutError
    return way


def commit(ctx):
    with ctx.transaction() as connection:
        connection.exec_driver_sql("select pg_advisory_xact_lock_shared(1)")  # so the block stays open


async def in_place(function, *args):
    function(*args)


def in_thread(ctx: Context, way: str, name: str) -> None:
    finish(act(ctx, way, name, in_place))


async def in_task(ctx: Context, way: str, name: str) -> None:
    await act(ctx, way, name, asyncio.to_thread)


RETRY = Retry(attempts=2, base=0.1, never=TimeoutError)
HANDLERS = {
    "thread": app.handler(retry=RETRY)(in_thread),
    "task": app.handler(retry=RETRY)(in_task),
    "process": app.handler(retry=RETRY, name="in_process", isolate="process")(in_thread),
}


@app.handler
def follows(name: str) -> None:
    note(name)


@app.handler(limit=Limit("one", running=1))
def limited(ctx: Context, way: str, name: str) -> None:
    finish(act(ctx, way, name, in_place))


async_process = app.handler(retry=RETRY, name="async_process", isolate="process")(in_task)


@app.handler
def saga(ctx: Context, kind: str, way: str) -> None:
    try:
        ctx.call("work", HANDLERS[kind].call(way, way))
    except ChildFailed:
        note(f"after {way}")


@app.handler
def naps(ctx: Context) -> None:
    ctx.step("helper", threading.Thread(target=work, args=["helper"], daemon=True).start)
    ctx.sleep("nap", 0.1)


@app.handler
def calls_naps(ctx: Context) -> None:
    ctx.call("naps", naps.call())
    note("after naps")
