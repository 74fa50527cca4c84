"""An app whose handlers carry out the steps of `programs.py`: in a thread, in a task, and in an isolated process."""

from __future__ import annotations

import asyncio
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from contextvars import copy_context
from pathlib import Path

import sqlalchemy as sa
from rota import App, Cancel, Context, NoRetry, Refused, Retry, Snooze, Submission, after

from tests.handlers.programs import ATTEMPTS, STORED

app = App("player")
RETRY = Retry(attempts=ATTEMPTS, base=0.01, cap=0.01)
TABLE = "create table entry (program integer, n integer not null)"
INSERT = "insert into entry (program, n) values (:program, :n)"
SQL = {"sql": INSERT, "read": "select count(*) from entry where program = :program and n = :n"}
FORMS = (INSERT, sa.text(INSERT), sa.table("entry", sa.column("program"), sa.column("n")).insert())
LATER = after("1d")
"""The jobs stay in the store, where the test counts them."""


@app.handler
def mark(program: int, n: int) -> None: ...


class Player:
    rejected = sa.exc.IntegrityError

    def __init__(self, ctx, program, folder, *, awaited=False, exits=False):
        self.exits = exits
        self.ctx, self.program, self.awaited, self.outside = ctx, program, awaited, copy_context()
        with Path(folder, str(program)).open("a") as tries:
            tries.write(".")
            self.number = tries.tell()

    def transaction(self, **options):
        return self.ctx.transaction(**options)

    def sql(self, connection, statement, values):
        return connection.execute(sa.text(statement), values)

    async def run(self, steps, connection=None):
        for kind, *more in steps:
            if kind == "block":
                await self.block(*more)
            elif kind == "step":
                await self.step(*more)
            elif kind in STORED:
                await self.wait(kind, *more)
            elif kind == "aside":
                await self.aside(more)
            elif kind in SQL:
                done = self.sql(connection, SQL[kind], {"program": self.program, "n": more[0]})
                await done if self.awaited else None
            elif kind == "submit":
                call = mark.call(self.program, *more)
                await self.ctx.asubmit(call, LATER) if self.awaited else self.ctx.submit(call, LATER)
            else:
                self.record(kind, *more)

    def record(self, kind, n):
        ctx, call = self.ctx, mark.call(self.program, n)
        if kind in {"write", "bad"}:
            ctx.write(FORMS[n % 3], {"program": self.program, "n": n if kind == "write" else None})
        elif kind == "follow":
            ctx.follow(call, LATER)
        elif kind == "member":
            ctx.add_members([Submission(call, LATER)])
        elif kind == "exit":
            if self.exits and n == self.number:
                os.kill(os.getpid(), signal.SIGKILL)
        elif kind == "again":
            ctx.follow(call, LATER, key=f"program {self.program}", on_conflict="keep")
        elif kind == "shared":
            member = Submission(call, LATER)
            for _ in range(2):
                ctx.follow(mark.call(self.program, -n), needs=[member])
        elif n == self.number:
            raise {"raise": KeyError(), "snooze": Snooze(0.01), "cancel": Cancel()}[kind]

    async def block(self, portion, steps, catches):
        if portion and portion <= (self.ctx.last_checkpoint or 0):
            return
        block = self.transaction(**({"checkpoint": portion} if portion else {}))
        with suppress(*(KeyError, Refused, self.rejected) * catches):
            async with AsyncExitStack() as stack:
                connection = await stack.enter_async_context(block) if self.awaited else stack.enter_context(block)
                await self.run(steps, connection)

    async def step(self, n, steps, catches):
        async def awaited():
            await self.run(steps)
            return n

        def plain():
            finish(self.run(steps))
            return n

        with suppress(*(KeyError, Refused, self.rejected, Player.rejected) * catches):
            check(await self.ctx.astep(str(n), awaited) if self.awaited else self.ctx.step(str(n), plain), n)

    async def wait(self, kind, n):
        ctx = self.ctx
        if kind == "sleep":
            got = (ctx.asleep if self.awaited else ctx.sleep)(str(n), 0.01)
        else:
            got = (ctx.await_for if self.awaited else ctx.wait_for)(str(n), timeout=0.01, default=None)
        check(await got if self.awaited else got, n if kind == "wait" else None)

    async def aside(self, steps):
        """Lets a task or thread that does not belong to the block or the step make a call."""
        with suppress(Refused):
            if self.awaited:
                await asyncio.create_task(self.run(steps), context=self.outside.copy())
            else:
                with ThreadPoolExecutor(1) as thread:
                    thread.submit(finish, self.run(steps)).result()


def check(got, wanted):
    if got != wanted:
        raise NoRetry(f"the handler got {got!r} in place of {wanted!r}")


def finish(coroutine):
    """Runs a coroutine that never waits."""
    with suppress(StopIteration):
        coroutine.send(None)


@app.handler(retry=RETRY)
def in_thread(ctx: Context, program: int, steps: list, folder: str) -> int:
    finish(Player(ctx, program, folder).run(steps))
    return program


@app.handler(retry=RETRY)
async def in_task(ctx: Context, program: int, steps: list, folder: str) -> None:
    await Player(ctx, program, folder, awaited=True).run(steps)


@app.handler(retry=RETRY, isolate="process")
def in_process(ctx: Context, program: int, steps: list, folder: str) -> int:
    finish(Player(ctx, program, folder, exits=True).run(steps))
    return program
