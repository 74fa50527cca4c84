"""Handlers that hand their writes to the worker, and one that commits portions."""

import os
import signal

from rota import App, Context, Retry
from sqlalchemy import text

app = App("writes")
INSERT = "insert into written values (:kind, 100 / :n)"
ONCE = Retry(attempts=1)


@app.handler
def follower(ctx: Context, kind: str) -> None:
    ctx.write(INSERT, {"kind": f"after {kind}", "n": 1})


def _write(ctx: Context, n: int) -> int:
    ctx.follow(follower.call(ctx.handler))
    ctx.write(INSERT, {"kind": ctx.handler, "n": n})
    return n


@app.handler(retry=ONCE)
def in_thread(ctx: Context, n: int) -> int:
    return _write(ctx, n)


@app.handler(retry=ONCE)
async def in_task(ctx: Context, n: int) -> int:
    return _write(ctx, n)


@app.handler(retry=ONCE, isolate="process")
def in_process(ctx: Context, n: int) -> int:
    return _write(ctx, n)


@app.handler
def add(ctx: Context) -> None:
    ctx.write("update written set n = n + 1 where kind = 'counter'")


@app.handler
def quick() -> None: ...


@app.handler(retry=Retry(attempts=2, base=0.01), isolate="process")
def load(ctx: Context) -> None:
    """Dies in the middle of its third portion, each time that it runs."""
    first = ctx.last_checkpoint or 0
    for start in range(first, 100, 10):
        with ctx.transaction(checkpoint=start + 10) as connection:
            connection.execute(text("insert into written select 'row', generate_series(:n, :n + 9)"), {"n": start})
            if start == first + 20:
                os.kill(os.getpid(), signal.SIGKILL)
