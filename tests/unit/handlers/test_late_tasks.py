"""A resume waits for a task that is blocked on the way to its stored step, but not for a step that a deploy has removed."""

import asyncio
import contextvars
from contextlib import suppress
from functools import partial
from types import SimpleNamespace

import pytest
from rota import Context, Snooze
from rota.workers.steps.tasks import branches

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_step_doubts import OtherLock
from tests.unit.handlers.test_steps import outcomes
from tests.waiting import until

start = test_steps.start
SHARED = SimpleNamespace()


async def obstacle(kind):
    """Returns a function that waits, and one that ends this wait."""
    if kind == "condition":
        await (condition := asyncio.Condition()).acquire()
        return condition.acquire, condition.release
    if kind == "pool":
        return (pool := asyncio.Queue()).get, partial(pool.put_nowait, "token")
    return (event := asyncio.Event()).wait, event.set


@pytest.mark.parametrize("kind", ["condition", "pool", "event"])
@pytest.mark.parametrize("step", ["direct", "in a task", "a wait"])
def test_a_sibling_does_not_compensate_without_a_task_that_is_blocked(start, monkeypatch, kind, step):
    attempts, undone = [], []
    monkeypatch.setattr(branches, "PATIENCE", 0.2)

    async def flow(ctx: Context):
        attempts.append(booked := [])
        enter, free = await obstacle(kind)
        if len(attempts) != 2:
            free()

        async def book():
            await enter()
            call = ctx.asleep("book", 0) if step == "a wait" else ctx.astep("book", int)
            await (asyncio.gather(call) if step == "in a task" else call)
            booked.append("hotel")

        async def pay():
            await ctx.astep("pay", until, lambda: bool(booked))
            await ctx.asleep("rest", 60)
            await ctx.astep("undo", undone.append, [*booked])
            free()

        await asyncio.gather(book(), pay())

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), undone) == (["sleep", "retry", "succeeded"], [["hotel"]])


def test_a_resume_waits_for_the_rest_of_a_semaphore_of_which_it_holds_a_part(start):
    attempts = []

    async def flow(ctx: Context):
        shared = asyncio.Semaphore(2 - len(attempts))
        asyncio.get_running_loop().call_later(0.3, shared.release, context=contextvars.Context())
        attempts.append(booked := [])

        async def book(n):
            async with shared:
                await ctx.astep(f"book {n}", until, lambda: n or bool(booked))
            booked.append(n)

        await asyncio.gather(book(0), book(1))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert attempts == [[1, 0]] * 2


def test_a_deploy_may_remove_a_step_while_another_task_waits_at_a_shared_lock(start, monkeypatch, caplog):
    attempts = []
    monkeypatch.setattr(branches, "PATIENCE", 2)

    async def refresh():
        async with SHARED.lock:
            pass

    async def flow(ctx: Context):
        SHARED.lock = asyncio.Semaphore(0)
        attempts.append(asyncio.create_task(refresh()))
        if len(attempts) == 1:
            await ctx.astep("audit", int)
        await ctx.astep("book", int)
        if len(attempts) == 1:
            raise Snooze(60)
        await ctx.astep("ship", int)
        attempts[-1].cancel()

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), "waits for a lock" in caplog.text) == (["snooze", "succeeded"], False)


@pytest.mark.parametrize("kind", ["condition", "event"])
def test_a_resume_minds_a_blocked_task_although_it_starts_its_tasks_in_another_order(start, monkeypatch, kind):
    attempts = []
    monkeypatch.setattr(branches, "PATIENCE", 0.2)

    async def flow(ctx: Context):
        enter, free = await obstacle(kind)
        if len(attempts) != 1:
            free()
        attempts.append(done := [])

        async def one(name):
            if name == "book":
                await enter()
            await ctx.astep(name, until, lambda: name == "book" or bool(done))
            done.append(name)
            if name == "pay":
                raise KeyError

        with suppress(KeyError):
            await asyncio.gather(*map(one, sorted(["book", "pay"], reverse=len(attempts) > 1)))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), attempts[-1]) == (["sleep", "retry", "succeeded"], ["book", "pay"])


def test_a_sibling_does_not_compensate_without_a_task_that_has_lost_its_place_at_a_lock(start):
    attempts, undone = [], []

    async def flow(ctx: Context):
        attempts.append(booked := [])
        lock, declined = OtherLock(), []

        async def book(n):
            if n == (len(attempts) != 2):
                await asyncio.sleep(0)
            async with lock:
                await ctx.astep(f"book {n}", until, lambda: not n or bool(declined))
            booked.append(n)

        async def pay():
            try:
                await ctx.astep("pay", lambda: until(lambda: bool(booked)) / 0)
            except ZeroDivisionError:
                declined.append([*booked])
                await ctx.asleep("rest", 60)
                await ctx.astep("undo", undone.extend, declined)

        await asyncio.gather(book(0), book(1), pay())

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), undone) == (["sleep", "retry", "succeeded"], [[0]])


@pytest.mark.parametrize("booked_first", [True, False])
def test_a_cancelled_task_keeps_its_steps_although_it_comes_to_a_lock_at_another_time(start, booked_first):
    attempts, effects = [], []

    async def flow(ctx: Context):
        attempts.append(booked := [])
        lock = OtherLock()

        async def book():
            async with lock:
                booked.append(await ctx.astep("book", effects.append, "book"))
            await asyncio.Event().wait()

        task = asyncio.create_task(book())
        if booked_first == (len(attempts) != 2):
            await asyncio.sleep(0)
        async with lock:
            await ctx.astep("pay", int)
        task.cancel()
        await ctx.asleep("rest", 60)
        if booked:
            await ctx.astep("undo", effects.append, "undo")

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), effects) == (["sleep", "retry", "succeeded"], ["book", "undo"] * booked_first)


@pytest.mark.parametrize("gate", ["semaphore", "timeout", "queue"])
@pytest.mark.parametrize("collect", ["gather", "as_completed"])
def test_like_tasks_may_come_to_their_own_gate_in_another_order(start, monkeypatch, caplog, gate, collect):
    attempts = []
    monkeypatch.setattr(branches, "PATIENCE", 0.5)

    async def flow(ctx: Context):
        attempts.append(slots := asyncio.Queue(1) if gate == "queue" else asyncio.Semaphore())

        async def take():
            await (slots.put(1) if gate == "queue" else slots.acquire())

        async def one(n):
            for _ in range(n if len(attempts) == 1 else 3 - n):
                await asyncio.sleep(0)
            await (asyncio.wait_for(slots.acquire(), 60) if gate == "timeout" else take())
            await ctx.astep(f"book {n}", int)
            slots.get_nowait() if gate == "queue" else slots.release()
            return n

        tasks = [asyncio.create_task(one(n)) for n in range(3)]
        for each in asyncio.as_completed(tasks) if collect == "as_completed" else ():
            await ctx.astep(f"save {await each}", int)
        await asyncio.gather(*tasks)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), "waits for a lock" in caplog.text) == (["sleep", "succeeded"], False)


def test_a_deploy_may_remove_the_last_step_of_a_consumer(start, caplog):
    names = ["pack", "label"]

    async def flow(ctx: Context):
        (items := asyncio.Queue()).put_nowait("book")

        async def consume():
            while item := await items.get():
                for name in names:
                    await ctx.astep(f"{name} {item}", int)
                items.task_done()

        task = asyncio.create_task(consume())
        await items.join()
        task.cancel()
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    names.pop()
    box.advance("1h")
    assert (outcomes(box), "waits for a lock" in caplog.text) == (["sleep", "succeeded"], False)


@pytest.mark.parametrize("end", ["flag", "timeout"])
def test_a_task_that_has_lost_its_place_does_not_stop_before_its_stored_step(start, end):
    attempts = []

    async def flow(ctx: Context):
        attempts.append(booked := [])
        lock, stop = OtherLock(), []

        async def book(name):
            if name == "car":
                await asyncio.sleep(60 * (end == "timeout"))
                raise KeyError
            return name

        async def one(name):
            async with lock:
                try:
                    booked.extend([] if stop else [await ctx.astep(name, book, name)])
                except KeyError:
                    stop.append(name)

        with suppress(TimeoutError):
            async with asyncio.timeout(1 if end == "timeout" else None):
                await asyncio.gather(*map(one, sorted(["hotel", "car"], reverse=len(attempts) != 2)))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box)[-1], attempts[-1]) == ("succeeded", attempts[0])
