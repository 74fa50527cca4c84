"""The handlers with steps, a sleep and a wait in a chaos run: in a thread, in a task, and in an isolated process.

Each step writes one row into `demo_flow`, which has no unique key. It writes and returns a new token at each call. The last step
writes the tokens that the handler got, so a result shows that was stored without its write.
"""

import asyncio
import json
import secrets
import time

import sqlalchemy as sa
from rota import App, Context, Retry

TABLE = "create table if not exists demo_flow (key text not null, step text not null, note text not null)"
INSERT = "insert into demo_flow values (:key, :step, :note)"
STEPS = ("written", "block", "rested", "last")
"""The run sleeps before `rested`, and waits for its signal after it."""
HANDLERS = ("flow", "async_flow", "isolated_flow")
SIGNAL = "go"


def _row(key: str, step: str, note: str | None = None) -> dict[str, str]:
    return {"key": key, "step": step, "note": note or secrets.token_hex(4)}


def _written(ctx: Context, key: str, step: str, hold: float, note: str | None = None) -> str:
    ctx.write(INSERT, row := _row(key, step, note))
    time.sleep(hold)
    return row["note"]


def _in_block(ctx: Context, key: str) -> str:
    with ctx.transaction() as connection:
        connection.execute(sa.text(INSERT), row := _row(key, "block"))
    return row["note"]


async def _awritten(ctx: Context, key: str, step: str, hold: float) -> str:
    ctx.write(INSERT, row := _row(key, step))
    await asyncio.sleep(hold)
    return row["note"]


async def _in_async_block(ctx: Context, key: str) -> str:
    async with ctx.transaction() as connection:
        await connection.execute(sa.text(INSERT), row := _row(key, "block"))
    return row["note"]


def flow(ctx: Context, key: str, hold: float, nap: float, patience: float | None) -> None:
    """Each step with a `ctx.write` takes `hold` seconds. `patience` is the timeout of the wait."""
    got = [ctx.step("written", _written, ctx, key, "written", hold), ctx.step("block", _in_block, ctx, key)]
    ctx.sleep("nap", nap)
    got.append(ctx.step("rested", _written, ctx, key, "rested", hold))
    value = ctx.wait_for(SIGNAL) if patience is None else ctx.wait_for(SIGNAL, timeout=patience, default=None)
    ctx.step("last", _written, ctx, key, "last", hold, json.dumps([*got, value]))


async def async_flow(ctx: Context, key: str, hold: float, nap: float, patience: float | None) -> None:
    """The first two steps and the sleep run side by side."""
    *got, _ = await asyncio.gather(
        ctx.astep("written", _awritten, ctx, key, "written", hold),
        ctx.astep("block", _in_async_block, ctx, key),
        ctx.asleep("nap", nap),
    )
    got.append(await ctx.astep("rested", _awritten, ctx, key, "rested", hold))
    value = await (ctx.await_for(SIGNAL) if patience is None else ctx.await_for(SIGNAL, timeout=patience, default=None))
    await ctx.astep("last", _written, ctx, key, "last", hold, json.dumps([*got, value]))


def with_flows(app: App) -> App:
    """Add the handlers to an app."""
    retry = Retry(attempts=8, base=0.2, cap="5s")
    app.handler(retry=retry)(flow)
    app.handler(retry=retry)(async_flow)
    app.handler(name="isolated_flow", retry=retry, isolate="process", timeout="60s")(flow)
    return app
