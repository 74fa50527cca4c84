"""The handlers of the field cases. Each execution records itself in `field_seen`, and waits or dies as the test requires.

A gate is a file in the folder FIELD_GATES. A handler that waits at a gate continues when the test has created the file.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
import time
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import psycopg
from rota import App, Cancel, Context, NoRetry, Retry

if TYPE_CHECKING:
    from collections.abc import Mapping

    import sqlalchemy as sa

app = App("field")

TABLES = """
create table field_seen (key text not null, fence bigint not null, attempt integer not null, idempotency_key text not null,
  time timestamptz not null default clock_timestamp());
create table field_effect (key text not null, fence bigint not null);
create table field_balance (n integer not null);
insert into field_balance values (0);
create table field_span (key text not null, tick timestamptz not null, began timestamptz not null default clock_timestamp(),
  ended timestamptz);
create table field_missed (key text not null, missed integer, catchup boolean not null);
"""


def see(ctx: Context, key: str) -> int:
    """Records this execution in a separate transaction. Returns its number among the executions of `key`, from 1.

    It uses a single statement, so that a process that is frozen in between still gets the right number.
    """
    row: Mapping[str, object] = {
        "key": key,
        "fence": ctx.fence,
        "attempt": ctx.attempt,
        "idempotency_key": ctx.idempotency_key,
    }
    with psycopg.connect(os.environ["ROTA_STORE"], autocommit=True) as connection:
        found = connection.execute(
            "with entered as (insert into field_seen values (%(key)s, %(fence)s, %(attempt)s, %(idempotency_key)s)) "
            "select count(*) + 1 from field_seen where key = %(key)s",
            row,
        ).fetchone()
    assert found is not None
    return int(found[0])


def wait(gate: str) -> None:
    """Waits until the test has opened the gate."""
    while not (Path(os.environ["FIELD_GATES"]) / gate).exists():
        time.sleep(0.02)


def insert(connection: sa.Connection, ctx: Context, key: str) -> None:
    """Inserts one effect."""
    connection.exec_driver_sql("insert into field_effect values (%s, %s)", (key, ctx.fence))


def die() -> NoReturn:
    """Dies as by `kill -9` or the kernel's out-of-memory killer."""
    os.kill(os.getpid(), signal.SIGKILL)
    raise AssertionError


def die_after_commit(ctx: Context) -> None:
    """Lets the process die once the handler has returned and its block has committed."""
    ctx._attempt.writes.block._committed = die


@app.handler(retry=Retry(attempts=2, base=0.5))
def held(ctx: Context, key: str, way: str) -> None:
    """Waits at the gate KEY-N, where N is the number of the execution, and then ends as `way` says."""
    gate = f"{key}-{see(ctx, key)}"
    if way == "transaction":
        with ctx.transaction() as connection:
            insert(connection, ctx, key)
            wait(gate)
    else:
        wait(gate)
        if way == "raise":
            raise RuntimeError("as requested")


@app.handler
def dies(ctx: Context, key: str, when: str) -> None:
    """Has one effect. The first execution kills its process at the point that `when` names."""
    first = see(ctx, key) == 1
    if first and when == "before the effect":
        die()
    with ctx.transaction() as connection:
        insert(connection, ctx, key)
        if first and when == "before the commit":
            die()
    if first and when == "after the block":
        die()
    if first and when == "before the ack":
        die_after_commit(ctx)


@app.handler(retry=Retry(attempts=3, base=0.1))
def kills(ctx: Context, key: str) -> None:
    """Each execution kills its process, the worker."""
    see(ctx, key)
    die()


@app.handler(isolate="process", retry=Retry(attempts=3, base=0.1))
def kills_itself(ctx: Context, key: str) -> None:
    """Each execution kills its process, which is not the worker."""
    see(ctx, key)
    die()


@app.handler
def credit(ctx: Context) -> None:
    """Adds one, in the transaction that completes the run."""
    with ctx.transaction() as connection:
        connection.exec_driver_sql("update field_balance set n = n + 1")


@app.handler(retry=Retry(attempts=2, base=0.1))
def fails(ctx: Context, key: str) -> None:
    """Always fails."""
    see(ctx, key)
    raise RuntimeError("as always")


impatient = Retry(attempts=50, base=0.1, cap=1)
"""For timeouts of half a second. On a busy machine, even attempts that do not hang may exceed them."""


@app.handler(timeout=0.5, retry=impatient)
async def hangs(ctx: Context, key: str) -> None:
    """The first execution hangs in a coroutine."""
    if await asyncio.to_thread(see, ctx, key) == 1:
        await asyncio.Event().wait()


@app.handler(retry=impatient)
async def swallows(ctx: Context, key: str) -> None:
    """The first execution waits at its gate, in a coroutine that swallows every cancel from the beginning."""
    gate = Path(os.environ["FIELD_GATES"]) / f"{key}-1"
    number = asyncio.ensure_future(asyncio.to_thread(see, ctx, key))
    while not number.done() or (number.result() == 1 and not gate.exists()):
        try:
            await asyncio.sleep(0.02)
        except asyncio.CancelledError:
            continue


@app.handler
async def blocks(ctx: Context, key: str) -> None:
    """Each execution waits at the gate KEY, and blocks its event loop."""
    see(ctx, key)
    wait(key)


@app.handler(timeout=0.5, retry=impatient)
def hangs_in_a_thread(ctx: Context, key: str) -> None:
    """The first execution hangs in a thread, and never checks `ctx.cancelled`."""
    if see(ctx, key) == 1:
        wait(f"{key}-1")


@app.handler(isolate="process", timeout=0.5, retry=impatient)
def hangs_in_c(ctx: Context, key: str) -> None:
    """The first execution hangs in C code that holds the GIL."""
    if see(ctx, key) == 1:
        re.match(r"(a*)*b", "a" * 64)


@app.handler
def mends(ctx: Context, key: str) -> None:
    """Dies until the test has opened the gate "mended". After that, it has one effect."""
    if not (Path(os.environ["FIELD_GATES"]) / "mended").exists():
        raise NoRetry("not mended")
    with ctx.transaction() as connection:
        insert(connection, ctx, key)


@app.handler
def spans(ctx: Context, key: str, seconds: float) -> None:
    """Records when it begins and ends. It runs for some seconds, or until it is cancelled."""
    with psycopg.connect(os.environ["ROTA_STORE"], autocommit=True) as connection:
        mine = (key, ctx.scheduled_for)
        connection.execute("insert into field_span values (%s, %s)", mine)
        until = time.monotonic() + seconds
        while time.monotonic() < until and not ctx.cancelled:
            time.sleep(0.01)
        connection.execute("update field_span set ended = clock_timestamp() where key = %s and tick = %s", mine)
    if ctx.cancelled:
        raise Cancel("cancelled")


def record_missed(ctx: Context, key: str) -> None:
    """Records what the context says about missed ticks."""
    with psycopg.connect(os.environ["ROTA_STORE"], autocommit=True) as connection:
        connection.execute("insert into field_missed values (%s, %s, %s)", (key, ctx.missed, ctx.is_catchup))


@app.handler
def records_missed(ctx: Context, key: str) -> None:
    record_missed(ctx, key)


@app.handler(isolate="process")
def records_missed_isolated(ctx: Context, key: str) -> None:
    record_missed(ctx, key)


@app.handler
def ends_and_dies(ctx: Context, key: str) -> None:
    """Has one effect, and kills its process right after the end of the run is stored."""
    with ctx.transaction() as connection:
        insert(connection, ctx, key)
    die_after_commit(ctx)
