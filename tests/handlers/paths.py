"""Handlers with errors, timeouts, races and children, drawn from a seed. The same code runs in Rota, and once as plain Python.

A failing or hanging function starts to succeed once the handler has acted on its failure. So if Rota calls it again
after that, the handler takes another path. Each step writes a row that depends on the whole path before it.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
import zlib
from collections import Counter
from decimal import Decimal
from functools import partial
from itertools import count
from pathlib import Path

from rota import App, ChildFailed, Context, Retry, step

from tests.handlers.player import INSERT, finish

app = App("paths")
RETRY, OWN = Retry(attempts=5, base=0.01, cap=0.01), Retry(attempts=3, base=0.01, cap=0.01)
SHORT, LONG = 0.03, 20
SEQUENTIAL = {"ok": 5, "fail": 2, "flaky": 1, "own fail": 1, "sleep": 2, "signal": 1, "again": 0.5, "try": 5}
SEQUENTIAL |= {"child": 2, "children": 2}
CONCURRENT = SEQUENTIAL | {"timeout": 2, "patient": 0.5, "race": 2, "signals": 1, "gather": 2, "group": 1, "pause": 1}
TIMEOUTS = ["timeout", "wait_for", "wait", "shield", "outer", "inner", "anyio"]


def draw(dice, *, concurrent):
    numbers, kinds = count(1), CONCURRENT if concurrent else SEQUENTIAL

    def body(depth, least=1):
        return [node(depth + 1) for _ in range(dice.randint(least, 3))]

    def child():
        return [dice.choice(["effect", "effect", "flaky", "fail"]), next(numbers), dice.random() < 0.5]

    def node(depth):
        (kind,) = dice.choices([*kinds], kinds.values())
        if kind in {"try", "gather"} and depth > 2:
            kind = "ok"
        more = []
        if kind == "try":
            caught, last = dice.choice([(1, 0), (1, 0), (0, 1), (1, 1)])
            more = [body(depth), body(depth, 0) if caught else None, dice.random() < 0.2, body(depth) if last else []]
        elif kind == "gather":
            more = [[body(depth) for _ in range(2)]]
        elif kind in {"child", "children"}:
            more = [child()] if kind == "child" else [[child() for _ in range(dice.randint(0, 3))], dice.random() < 0.5]
        elif kind == "timeout":
            more = [dice.choice(TIMEOUTS), dice.choice(["step", "wait", "sleep", "event"])]
        elif kind == "race":
            more = [dice.choice(["ok", "sleep", "signal", "fail"]), dice.choice(["step", "wait"]), dice.random() < 0.5]
        return [kind, next(numbers), *more]

    return [["try", 0, body(0), body(0), False, []], *body(0), ["sleep", next(numbers)], node(1)]


def signals_of(nodes):
    """The signals that a program gets before it starts, in their order."""
    for kind, n, *more in nodes:
        if kind == "signal" or (kind == "race" and more[0] == "signal"):
            yield f"go {n}"
        elif kind == "signals":
            yield from (f"b {n}", f"a {n}")
        elif kind in {"try", "gather"}:
            for part in more[0] if kind == "gather" else (more[0], more[1] or [], more[3]):
                yield from signals_of(part)


class DeclinedError(Exception):
    def __init__(self, n, *, amount):
        super().__init__(f"{n} was declined")
        self.n, self.amount = n, amount


def declined(error):
    """The error of which a child has died. Any other failure of a child stays as it is."""
    found = re.search(r"(\d+) was declined", error.reason)
    return DeclinedError(int(found[1]), amount=error.outcome) if found else error


class Walk:
    """Carries out a program. `folder` has what outlasts an attempt. `crash` is called at each point where one can happen."""

    def __init__(self, ctx, program, folder, *, awaited, crash=lambda: None):
        self.ctx, self.program, self.awaited, self.crash = ctx, program, awaited, crash
        self.folder = Path(folder, str(program))
        self.folder.mkdir(exist_ok=True, parents=True)

    def stopped(self):
        """Whether a stopping worker has cut off the attempt."""
        return False

    def tally(self, name):
        with (self.folder / name).open("a") as file:
            file.write(".")
            return file.tell()

    def healed(self, n):
        return (self.folder / f"healed {n}").exists()

    def effect(self, n, path) -> Decimal:
        self.crash()
        for each in path:
            if each.startswith("failed"):
                (self.folder / f"healed {each.split()[1]}").touch()
        self.ctx.write(INSERT, {"program": self.program, "n": 10_000 * n + zlib.crc32(repr(path).encode()) % 10_000})
        return Decimal(n) / 4

    def fail(self, n, path) -> Decimal:
        result = self.effect(n, path)
        if not self.healed(n):
            raise DeclinedError(n, amount=result)
        return result

    own_fail = step(retry=OWN)(fail)

    @step(retry=OWN)
    def flaky(self, n, path) -> Decimal:
        result = self.effect(n, path)
        if self.tally(f"calls {n}") < OWN.attempts:
            raise DeclinedError(n, amount=result)
        return result

    async def hang(self, n):
        self.crash()
        for _ in range(0 if self.healed(n) else LONG * 100):
            await asyncio.sleep(0.01)
            if self.stopped():
                break
        return "did not hang"

    async def call(self, method, *args, **options):
        self.crash()
        got = getattr(self.ctx, "a" * self.awaited + method)(*args, **options)
        got = await got if self.awaited else got
        self.crash()
        return got

    async def leaf(self, kind, n, path):
        if kind == "sleep":
            return await self.call("sleep", f"sleep {n}", SHORT)
        if kind == "signal":
            return await self.call("wait_for", f"go {n}")
        function = self.effect if kind == "ok" else getattr(self, kind.replace(" ", "_"))
        return await self.call("step", f"{kind} {n}", function, n, [*path])

    async def after_a_step(self, what, n):
        """Hangs outside the steps, where the timeout nearly always finds it."""
        await self.ctx.astep(f"before {n}", int)
        await (asyncio.sleep(LONG) if what == "sleep" else asyncio.Event().wait())

    def never(self, what, n):
        if what in {"sleep", "event"}:
            return self.after_a_step(what, n)
        return self.ctx.astep(f"hang {n}", self.hang, n) if what == "step" else self.ctx.await_for(f"never {n}")

    async def run(self, nodes, path):
        for kind, n, *more in nodes:
            method = getattr(self, f"do_{kind}", None)
            got = await (method(n, path, *more) if method else self.leaf(kind, n, path))
            path.append(f"{kind} {n} {got!r}")
        return path

    async def do_try(self, n, path, body, caught, raises, last):
        try:
            try:
                await self.run(body, path)
            except DeclinedError as error:
                if caught is None:
                    raise
                path.append(f"failed {error.n} {error.amount!r} {error}")
                await self.run(caught, path)
                if raises:
                    raise
        except DeclinedError as error:  # not by `sys.exception()`, which forgets the callers' errors after a cancel
            path.append(f"failed {error.n}")
            raise
        finally:
            await self.run(last, path)

    async def do_again(self, n, path):
        """Calls one step until it has failed twice, with a step and a sleep after each failure."""
        for turn in range(3):
            try:
                function = self.fail if turn < 2 else self.effect
                return await self.call("step", f"again {n}", function, 100 * n + turn, [*path])
            except DeclinedError as error:
                path.append(f"failed {error.n}")
            await self.run([["ok", 100 * n + 10 + turn], ["sleep", 100 * n + 10 + turn]], path)
        return None

    def child(self, path, does, n, awaited):
        return (child_in_task if awaited else child_in_thread).call(
            self.program, str(self.folder.parent), does, n, [*path]
        )

    async def do_child(self, n, path, child):
        try:
            return await self.call("call", f"child {n}", self.child(path, *child))
        except ChildFailed as error:
            raise declined(error) from error

    async def do_children(self, n, path, children, every):
        calls = [self.child(path, *child) for child in children]
        try:
            ends = await self.call("call_all", f"children {n}", calls, return_exceptions=every)
        except ChildFailed as error:
            raise declined(error) from error
        path += [f"failed {declined(end).n}" for end in ends if isinstance(end, ChildFailed)]
        return [end.outcome if isinstance(end, ChildFailed) else end for end in ends]

    async def do_pause(self, n, path):
        await asyncio.sleep(0.002)

    async def do_patient(self, n, path):
        async with asyncio.timeout(LONG):
            return await self.leaf("flaky", n, path), await self.leaf("sleep", n, path)

    async def do_timeout(self, n, path, way, what):
        import anyio  # noqa: PLC0415 - only this needs it

        short = SHORT if what in {"step", "wait"} else 5 * SHORT
        try:
            if way == "wait_for":
                return await asyncio.wait_for(self.never(what, n), short)
            if way in {"wait", "shield"}:
                task = asyncio.create_task(self.never(what, n))
                try:
                    if way == "shield":
                        return await asyncio.wait_for(asyncio.shield(task), short)
                    if (await asyncio.wait([task], timeout=short))[0]:
                        return task.result()
                    raise TimeoutError
                finally:
                    task.cancel()
            if way == "anyio":
                with anyio.fail_after(short):
                    return await self.never(what, n)
            async with asyncio.timeout(LONG if way == "inner" else short):
                try:
                    async with asyncio.timeout({"inner": short, "outer": LONG}.get(way)):
                        return await self.never(what, n)
                except TimeoutError:
                    path.append(f"failed {n} inside")
        except TimeoutError:
            path.append(f"failed {n}")

    async def do_race(self, n, path, winner, loser, winner_first):
        parts = [self.leaf(winner, n, path), self.never(loser, -n)][:: 1 if winner_first else -1]
        tasks = [asyncio.create_task(part) for part in parts]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
        path.append(f"failed {-n}")
        return [task.result() for task in done]

    async def do_signals(self, n, path):
        """Races two waits whose signals have both come, until it has both."""
        got = []
        for turn in range(2):
            tasks = [asyncio.create_task(self.ctx.await_for(f"{each} {n}", name=f"{each} {n} {turn}")) for each in "ab"]
            done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in pending:
                task.cancel()
            got += [task.result() for task in done]
        return got

    async def do_gather(self, n, path, branches):
        paths = [[*path] for _ in branches]
        ends = await asyncio.gather(*map(self.run, branches, paths, strict=False), return_exceptions=True)
        for own, end in zip(paths, ends, strict=True):
            if isinstance(end, BaseException) and not isinstance(end, DeclinedError):
                raise end
            own.extend([f"failed {end.n}"] if isinstance(end, DeclinedError) else [])
        path += [each for own in paths for each in own[len(path) :]]

    async def do_group(self, n, path):
        """A step fails in a task group, whose other task cleans up in a step when it is cancelled."""

        async def other():
            try:
                await self.never("step", -n)
            finally:
                await self.leaf("ok", -n, [*path, f"failed {-n}", f"failed {n}"])

        async def both():
            async with asyncio.TaskGroup() as group:
                group.create_task(other())
                group.create_task(self.leaf("fail", n, path))

        try:
            await asyncio.create_task(both())
        except* DeclinedError:
            path.append(f"failed {n}")


class Plain:
    """A `ctx` without Rota: it calls each function in place, and keeps the rows of those that return."""

    def __init__(self, signals):
        self.rows, self.signals, self.pending = Counter(), list(signals), []

    def write(self, _, values):
        self.pending.append(values["n"])

    async def astep(self, name, function, *args):
        await asyncio.sleep(0)
        for left in reversed(range(OWN.attempts if name.startswith(("own", "flaky")) else 1)):
            self.pending = []
            try:
                value = function(*args)
            except DeclinedError:
                if not left:
                    raise
            else:
                self.rows.update(self.pending)
                return await value if asyncio.iscoroutine(value) else value
        raise AssertionError

    async def acall(self, name, call):
        return (await self.acall_all(name, [call], return_exceptions=False))[0]

    async def acall_all(self, _, calls, *, return_exceptions):
        ends = []
        for call in calls:
            try:
                ends.append(await self.astep("own", partial(as_child, self, **call.args)))
            except DeclinedError as error:
                ends.append(failed := ChildFailed(str(error)))
                failed.outcome, failed.reason = "dead", str(error)
        if not return_exceptions and (errors := [end for end in ends if isinstance(end, ChildFailed)]):
            raise errors[0]
        return ends

    async def asleep(self, _, seconds):
        await asyncio.sleep(0)

    async def await_for(self, signal, name=None):
        pair = [each for each in self.signals if each.split()[1] == signal.split()[1]]
        await asyncio.sleep(0 if pair[:1] == [signal] else LONG)
        self.signals.remove(signal)
        return signal


def oracle(nodes, folder):
    """The result of a program as plain Python, or None if it raises, and its rows."""
    ctx = Plain(signals_of(nodes))
    try:
        return asyncio.run(Walk(ctx, 0, folder, awaited=True).run(nodes, [])), ctx.rows
    except DeclinedError:
        return None, ctx.rows


def walk(ctx, program, folder, crashes, *, awaited, dies=False):
    """`crashes` has for each try the number of the point at which it crashes. A negative one stops its worker instead."""
    own = Walk(ctx, program, folder, awaited=awaited)
    at, points = dict(enumerate(crashes, 1)).get(own.tally("tries"), 0), count(1)
    attempt, pools = ctx._whole, ctx._pools

    def crash():
        if next(points) != abs(at) or attempt.over:
            return
        if at < 0:
            pools.stopping = lambda: not attempt.over
        elif dies:
            os.kill(os.getpid(), signal.SIGKILL)
        else:
            attempt.drop()  # as when its worker is declared dead

    def stopped():
        if pools.stopping():
            attempt.drop()
        return attempt.lost

    own.crash, own.stopped = crash, stopped
    return own


def as_child(ctx: Context, program: int, folder: str, does: str, n: int, path: list) -> Decimal:
    return getattr(Walk(ctx, program, folder, awaited=False), does)(n, path)


child_in_thread = app.handler(name="child_in_thread", retry=OWN)(as_child)


@app.handler(retry=OWN)
async def child_in_task(ctx: Context, program: int, folder: str, does: str, n: int, path: list) -> Decimal:
    return as_child(ctx, program, folder, does, n, path)


@app.handler(retry=RETRY)
def in_thread(ctx: Context, program: int, nodes: list, folder: str, crashes: list) -> list:
    finish(walk(ctx, program, folder, crashes, awaited=False).run(nodes, path := []))
    return path


@app.handler(retry=RETRY)
async def in_task(ctx: Context, program: int, nodes: list, folder: str, crashes: list) -> list:
    return await walk(ctx, program, folder, crashes, awaited=True).run(nodes, [])


@app.handler(retry=RETRY, isolate="process")
async def in_process(ctx: Context, program: int, nodes: list, folder: str, crashes: list) -> list:
    return await walk(ctx, program, folder, crashes, awaited=True, dies=True).run(nodes, [])
