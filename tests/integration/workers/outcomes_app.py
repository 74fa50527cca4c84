"""Handlers for every way in which a run can end."""

from __future__ import annotations

import asyncio
import os
import signal
import time

from rota import App, Cancel, Context, Each, Limit, NoRetry, Retry, RetryAfter, Snooze

app = App("outcomes")
twice = Retry(attempts=2, base=0.2)
once = Retry(attempts=1)


@app.handler
def returns(ctx: Context) -> dict[str, int]:
    """Succeeds with a result."""
    return {"attempt": ctx.attempt}


@app.handler(retry=twice)
def raises() -> None:
    """Always fails."""
    raise RuntimeError("no luck at amqp://me:hush@broker/")


@app.handler(retry=twice)
def recovers(ctx: Context) -> int:
    """Fails once, then succeeds."""
    if ctx.attempt == 1:
        raise RuntimeError("not yet")
    return ctx.attempt


@app.handler(retry=twice)
def gives_up() -> None:
    """Rules out a retry."""
    raise NoRetry("the customer is gone")


@app.handler(retry=Retry(attempts=5, base=0.2, never=LookupError))
def is_choosy() -> None:
    """Raises an exception that its policy does not retry."""
    raise KeyError("city")


@app.handler(retry=Retry(attempts=99, base=0.4, cap=0.4, retry_for=1))
def has_a_window() -> None:
    """Fails until its retry window has passed."""
    raise RuntimeError("still not")


@app.handler(retry=Retry(attempts=2, base=0.1))
def goes_on_after_its_block(ctx: Context, then: str) -> str:
    """Fails once, then ends a block, and returns or raises afterwards."""
    if ctx.attempt == 1:
        raise RuntimeError("before")
    with ctx.transaction() as connection:
        connection.exec_driver_sql("select pg_advisory_xact_lock_shared(1)")  # so the block stays open
    if then == "raise":
        raise RuntimeError("after the block")
    return "late result"


@app.handler
def is_not_needed() -> None:
    """Cancels itself."""
    raise Cancel("there is nothing to do")


@app.handler(retry=once)
def snoozes(ctx: Context) -> int:
    """Snoozes once, then succeeds. Both executions count as the first attempt."""
    if ctx.last_checkpoint is None:
        ctx.checkpoint({"seen": True})
        raise Snooze(1)
    return ctx.attempt


@app.handler(retry=twice)
def sets_its_own_delay(ctx: Context) -> int:
    """Sets the delay before its retry."""
    if ctx.attempt == 1:
        raise RetryAfter(1)
    return ctx.attempt


@app.handler(limit=Limit("turns", key="tenant", each=Each(running=1)))
async def forbids_overlap() -> None:
    """Waits until it is cancelled. Each tenant has one run at a time."""
    await asyncio.sleep(600)


@app.handler(timeout=0.3, retry=once)
async def hangs() -> None:
    """A coroutine that never ends."""
    await asyncio.Event().wait()


@app.handler(timeout=0.3, retry=once)
def hangs_in_a_thread() -> None:
    """A thread that ignores `ctx.cancelled`."""
    time.sleep(20)


@app.handler(timeout=0.3, retry=once)
def notices(ctx: Context) -> None:
    """A thread that checks `ctx.cancelled`."""
    while not ctx.cancelled:
        time.sleep(0.02)
    raise TimeoutError("noticed in time")


@app.handler
async def waits(ctx: Context, page: int = 3) -> None:
    """A coroutine that the test cancels."""
    ctx.progress(0.5, "half-way")
    await ctx.acheckpoint({"page": page})
    await asyncio.Event().wait()


@app.handler
def ignores_its_cancel() -> None:
    """A thread that the test cancels, but that runs on."""
    time.sleep(600)


@app.handler
def waits_in_a_thread(ctx: Context) -> None:
    """A thread that the test cancels."""
    while not ctx.cancelled:
        time.sleep(0.02)
    raise RuntimeError("stopped in the middle")


@app.handler(retry=Retry(attempts=2, base=30, cap=30))
def will_be_retried() -> None:
    """Fails, and waits for its second attempt while the test acts on it."""
    raise RuntimeError("later")


@app.handler(retry=Retry(attempts=2, base=0.1))
def kills_its_worker() -> None:
    """Each execution kills its process: first two workers, then its isolated processes."""
    os.kill(os.getpid(), signal.SIGKILL)


@app.handler
def needs_a_lost_workers_checkpoint(ctx: Context) -> int:
    """The first execution stores a checkpoint and kills its worker. The second continues from the checkpoint."""
    if ctx.last_checkpoint is None:
        ctx.checkpoint(41)
        os.kill(os.getpid(), signal.SIGKILL)
    return int(ctx.last_checkpoint) + 1


@app.handler(isolate="process", timeout=1, retry=once)
def hangs_in_a_process() -> None:
    """An isolated process that exceeds its timeout."""
    time.sleep(600)


@app.handler(isolate="process", retry=once)
def dies_in_its_process() -> None:
    """Kills only its own isolated process."""
    os.kill(os.getpid(), signal.SIGKILL)


@app.handler(isolate="process")
def waits_in_a_process(ctx: Context) -> None:
    """An isolated process that the test cancels."""
    ctx.progress(0.5, "half-way")
    time.sleep(600)


if "OUTCOMES_DEPLOYED" in os.environ:

    @app.handler
    def comes_with_the_next_deploy() -> None:
        """Unknown to workers that started before the deploy."""


@app.handler(queue="late")
def comes_late() -> None:
    """Its queue has no worker at first."""
