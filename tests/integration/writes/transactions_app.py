"""Handlers that keep a transaction or a run open until the test lets them go on."""

from pathlib import Path

from rota import App, Context
from sqlalchemy import text

from tests.waiting import until

app = App("open")
GATE = text("select pg_advisory_xact_lock_shared(1)")


@app.handler
def in_thread(ctx: Context) -> None:
    with ctx.transaction() as connection:
        connection.execute(GATE)


@app.handler
async def in_task(ctx: Context) -> None:
    async with ctx.transaction() as connection:
        await connection.execute(GATE)


@app.handler(isolate="process")
def in_process(ctx: Context) -> None:
    with ctx.transaction(raw=True) as connection:
        connection.execute(GATE.text)


@app.handler
def at_gate(path: str) -> None:
    until(Path(path).exists, "the gate to open")


@app.handler
def quick() -> None: ...
