"""Work outside the steps takes another time at a resume. That must not change which task books."""

import asyncio
import contextvars
import time
from contextlib import nullcontext, suppress

import anyio
import pytest
from rota import Context
from rota.workers.steps.steps import Steps
from rota.workers.steps.tasks import branches

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import outcomes
from tests.waiting import until

start = test_steps.start


class Race:
    """Lets the tasks of the first attempt arrive by their numbers, and those of later ones in reverse."""

    def __init__(self, attempts, tasks=2):
        attempts.append([])
        self.seen, self.resumed = attempts[-1], len(attempts) > 1
        self._left = sorted(range(tasks), reverse=not self.resumed)

    async def work(self, n):
        await asyncio.to_thread(until, lambda: self._left[-1] == n)
        self._left.pop()


@pytest.fixture
def resume(start):
    def resume(flow, *, sync=False):
        async def whole(ctx: Context):
            await flow(ctx)
            await ctx.asleep("rest", 60)

        def in_own_loop(ctx: Context):
            asyncio.run(whole(ctx))

        box, _ = start(in_own_loop if sync else whole)
        box.advance("1h")
        return outcomes(box)[1:]

    return resume


@pytest.mark.parametrize("kind", [asyncio.Lock, asyncio.Semaphore, asyncio.Condition])
@pytest.mark.parametrize("way", ["first", "after a step", "own loop"])
def test_tasks_get_a_lock_in_their_first_order(resume, caplog, kind, way):
    attempts, effects = [], []

    async def flow(ctx):
        race, lock = Race(attempts, 3), kind()

        async def one(n):
            await race.work(n)
            async with lock:
                if len(race.seen) < 2:
                    await ctx.astep(f"book {n}", effects.append, n)
                    race.seen.append(n)

        if way == "after a step":
            await ctx.astep("load", int)
        await asyncio.gather(*map(one, range(3)))

    assert resume(flow, sync=way == "own loop") == ["succeeded"]
    assert (attempts, effects, "WARNING" in caplog.text) == ([[0, 1]] * 2, [0, 1], False)


def test_the_order_at_a_lock_need_not_be_that_of_the_steps(resume):
    attempts = []

    async def flow(ctx):
        race, lock, uploaded = Race(attempts), asyncio.Lock(), asyncio.Event()

        async def one(n):
            await race.work(n)
            async with lock:
                race.seen.append(n)
            if n == 0:
                await uploaded.wait()
            await ctx.astep(f"upload {n}", int)
            uploaded.set()

        await asyncio.gather(one(0), one(1))

    assert (resume(flow), attempts) == (["succeeded"], [[0, 1]] * 2)


def test_a_task_comes_to_a_free_semaphore_after_the_same_outcomes(resume):
    attempts = []

    async def flow(ctx):
        race, places = Race(attempts), asyncio.Semaphore(5)

        async def pay():
            await ctx.astep("pay", int)
            race.seen.append("paid")

        async def remind():
            if not race.resumed:
                await asyncio.to_thread(until, lambda: race.seen)
            async with places:
                race.seen.append("looked")

        await asyncio.gather(pay(), remind())

    assert (resume(flow), attempts) == (["succeeded"], [["paid", "looked"]] * 2)


def test_a_held_task_counts_as_the_holder_and_its_timeout_stands_still(resume):
    attempts, locked = [], []

    async def flow(ctx):
        race, lock = Race(attempts), asyncio.Lock()

        async def one(n):
            await race.work(n)
            if race.resumed and n == 0:
                await asyncio.to_thread(time.sleep, 0.7)
                locked.append(lock.locked())
            with suppress(TimeoutError):
                async with asyncio.timeout(0.5), lock:
                    race.seen.append(n)

        await asyncio.gather(one(0), one(1))

    assert (resume(flow), attempts, locked) == (["succeeded"], [[0, 1]] * 2, [True])


def test_a_free_lock_does_not_yield_at_a_resume(resume):
    effects = []

    async def flow(ctx):
        lock = asyncio.Lock()

        async def one(n):
            if not lock.locked():
                async with lock:
                    await ctx.astep(f"book {n}", effects.append, n)

        await asyncio.gather(asyncio.to_thread(int), *map(one, range(3)))

    assert (resume(flow), effects) == (["succeeded"], [0])


@pytest.mark.parametrize("warm_at_resume", [False, True])
def test_a_task_may_need_its_lock_in_only_one_attempt(resume, caplog, warm_at_resume):
    attempts = []

    async def flow(ctx):
        race, lock = Race(attempts), asyncio.Lock()

        async def one(n):
            await race.work(n)
            if n or race.resumed != warm_at_resume:
                async with lock:
                    pass
            race.seen.append(await ctx.astep(f"book {n}", int, n))

        await asyncio.gather(one(0), one(1))

    assert (resume(flow), attempts[1], "WARNING" in caplog.text) == (["succeeded"], attempts[0], False)


@pytest.mark.parametrize("change", ["warm cache", "other order"])
@pytest.mark.parametrize("winner", [0, 1])
def test_a_resume_recognises_its_arrivals_after_a_change_outside_the_steps(resume, change, winner):
    attempts = []

    async def flow(ctx):
        race, login, lock = Race(attempts), asyncio.Lock(), asyncio.Lock()
        changed = change if race.resumed else None

        async def one(item):
            if changed != "warm cache":
                async with login:
                    pass
            await race.work(item["id"] != winner)
            async with lock:
                race.seen.append(item["id"])

        ids = [1, 0] if changed == "other order" else [0, 1]
        await asyncio.gather(*(one({"id": n}) for n in ids))

    assert (resume(flow), attempts) == (["succeeded"], [[winner, 1 - winner]] * 2)


def test_an_order_that_cannot_be_repeated_is_logged_and_replaced(resume, caplog):
    attempts = []

    async def flow(ctx):
        race, lock, passed = Race(attempts), asyncio.Lock(), asyncio.Event()

        async def one(n):
            if (len(attempts), n) == (2, 0):
                await passed.wait()
            async with lock:
                race.seen.append(n)
            passed.set()

        await asyncio.gather(one(0), one(1))
        await ctx.asleep("nap", 60)

    assert (resume(flow), attempts) == (["sleep", "succeeded"], [[0, 1], [1, 0], [1, 0]])
    assert caplog.text.count("to a lock in another order") == 1


@pytest.mark.parametrize("kind", [nullcontext, asyncio.Lock, anyio.Lock])
def test_a_task_that_wins_a_flag_only_at_the_resume_does_not_book(resume, kind):
    attempts, effects = [], []

    async def flow(ctx):
        race, lock, claimed = Race(attempts), kind(), []

        async def one(n):
            await race.work(n)
            if claimed and kind is not anyio.Lock:
                return
            async with lock:
                if not claimed or kind is not anyio.Lock:
                    claimed.append(n)
                    await ctx.astep(f"book {n}", effects.append, n)

        await asyncio.gather(one(0), one(1))

    assert (resume(flow), effects) == (["dead"], [0])


def test_a_task_that_loses_a_flag_only_at_the_resume_is_logged(resume, caplog):
    attempts = []

    async def flow(ctx):
        race = Race(attempts)

        async def one(n):
            await race.work(n)
            race.seen.append(n)
            if race.seen == [0]:
                await ctx.astep("book", int)

        await asyncio.gather(one(0), one(1))

    assert (resume(flow), "has lost step 'book'" in caplog.text) == (["succeeded"], True)


@pytest.mark.parametrize("busy", [1, 2])
def test_a_task_gets_a_shared_semaphore_after_the_same_outcomes_however_many_places_are_free(resume, busy):
    attempts = []

    async def flow(ctx):
        race, places, done, leave = Race(attempts), asyncio.Semaphore(2), [], asyncio.Event()

        async def other_run():
            async with places:
                await (asyncio.sleep(0.3) if race.resumed else leave.wait())

        async def book(name):
            async with places:
                race.seen.append([*done])
                await ctx.astep(name, until, lambda: name == "a" or bool(done))
                done.append(name)

        others = [asyncio.create_task(other_run(), context=contextvars.Context())] if len(attempts) == busy else []
        await asyncio.gather(book("a"), book("b"))
        leave.set()
        await asyncio.gather(*others)

    assert (resume(flow), attempts) == (["succeeded"], [[[], ["a"] if busy == 1 else []]] * 2)


def test_steps_in_a_row_do_not_overtake_a_task_whose_step_had_begun_before_them(resume):
    attempts, begun = [], []

    async def flow(ctx):
        race, done = Race(attempts), []

        async def pay():
            await ctx.astep("check", int)
            done.append("check")
            await ctx.astep("pay", until, lambda: bool(begun))
            done.append("pay")

        async def book():
            await asyncio.to_thread(until, lambda: done)
            race.seen.extend(done)
            await ctx.astep("book", lambda: begun.append(1) or until(lambda: "pay" in done))

        await asyncio.gather(pay(), book())

    assert (resume(flow), attempts) == (["succeeded"], [["check"]] * 2)


def test_a_slow_note_does_not_move_the_begin_of_its_step_behind_an_outcome(resume, monkeypatch):
    attempts, noting, done, note = [], [], [], Steps.note

    def slow_note(*args, **fields):
        noting.append(1)
        yield asyncio.to_thread(until, lambda: done)
        yield from note(*args, **fields)

    async def flow(ctx):
        race = Race(attempts)
        done.clear()

        async def pay():
            done.append(await ctx.astep("pay", until, lambda: bool(noting)))

        async def book():
            await ctx.astep("load", int)
            async with asyncio.Lock():
                await asyncio.to_thread(time.sleep, 0.3 * race.resumed)
                if not done:
                    race.seen.append(await ctx.astep("book", int))

        await asyncio.gather(pay(), book())

    monkeypatch.setattr(Steps, "note", slow_note)
    assert (resume(flow), attempts) == (["succeeded"], [[0]] * 2)


def test_a_result_waits_for_a_task_that_had_come_to_its_lock_before(resume):
    attempts = []

    async def flow(ctx):
        race = Race(attempts)

        async def collect():
            await asyncio.to_thread(time.sleep, 0.3 * race.resumed)
            async with asyncio.Lock():
                race.seen.append("collected")

        task = asyncio.create_task(collect())
        await ctx.astep("pay", until, lambda: bool(race.seen))
        task.cancel()

    assert (resume(flow), attempts) == (["succeeded"], [["collected"]] * 2)


def test_a_step_has_begun_before_the_outcomes_that_come_while_it_is_in_line(resume, monkeypatch):
    attempts, lined_up, done, arranged = [], [], [], Steps._arranged

    async def slowly(steps, calls):
        if any(call.name == "book" for call in calls):
            lined_up.append(1)
            await asyncio.to_thread(until, lambda: done)
        return await arranged(steps, calls)

    async def flow(ctx):
        race = Race(attempts)
        done.clear()

        async def pay():
            done.append(await ctx.astep("pay", until, lambda: bool(lined_up)))

        async def book():
            await ctx.astep("load", int)
            await asyncio.to_thread(time.sleep, 0.3 * race.resumed)
            if not done:
                race.seen.append(await ctx.astep("book", int))

        await asyncio.gather(pay(), book())

    monkeypatch.setattr(Steps, "_arranged", slowly)
    assert (resume(flow), attempts) == (["succeeded"], [[0]] * 2)


def test_a_task_that_finds_a_lock_free_only_at_the_resume_does_not_book(resume):
    attempts, effects = [], []

    async def flow(ctx):
        race, lock = Race(attempts), asyncio.Lock()

        async def one(n):
            await race.work(n)
            if not lock.locked():
                await lock.acquire()
                await ctx.astep(f"book {n}", effects.append, n)

        await asyncio.gather(one(0), one(1))

    assert (resume(flow), effects) == (["dead"], [0])


@pytest.mark.parametrize("changed", [[0], [0, 1]])
def test_a_task_whose_item_has_changed_gets_no_other_place_forced_on_it(resume, changed):
    attempts = []

    async def flow(ctx):
        race, lock = Race(attempts), asyncio.Lock()

        async def one(n, _status):
            await race.work(n != race.resumed)  # task 0 is always first
            async with lock:
                race.seen.append(n)

        await asyncio.gather(
            *(one(n, str(race.resumed and n in changed)) for n in sorted([0, 1], reverse=race.resumed))
        )

    assert (resume(flow), attempts) == (["succeeded"], [[0, 1]] * 2)


def test_a_sleep_that_is_over_at_once_does_not_stall_a_resume(resume, caplog, monkeypatch):
    attempts = []
    monkeypatch.setattr(branches, "PATIENCE", 2)

    async def flow(ctx):
        race, lock = Race(attempts), asyncio.Lock()

        async def one(n):
            await race.work(n)
            if race.resumed and n == 0:
                await asyncio.sleep(1e-9)
            async with lock:
                race.seen.append(n)

        await asyncio.gather(one(0), one(1))
        await ctx.astep("sum", int)

    assert (resume(flow), attempts, "WARNING" in caplog.text) == (["succeeded"], [[0, 1]] * 2, False)


def test_a_wait_that_has_ended_meanwhile_returns_after_the_other_open_ones_have_their_places_back(resume):
    attempts = []

    async def flow(ctx):
        race, places, done = Race(attempts), asyncio.Semaphore(2), []

        async def other_run():
            async with places:
                await asyncio.sleep(0.3)

        async def book(name):
            async with places:
                race.seen.append([*done])
                await ctx.asleep(name, 60)
                done.append(name)

        others = [asyncio.create_task(other_run(), context=contextvars.Context())] if len(attempts) == 2 else []
        await asyncio.gather(book("a"), book("b"), *others)

    assert (resume(flow)[-1], attempts[1]) == ("succeeded", [[], []])


def test_a_freed_place_does_not_overtake_a_task_that_has_got_its_place_too_early(resume):
    attempts = []

    async def flow(ctx):
        race, places = Race(attempts), asyncio.Semaphore(2)

        async def other_run():
            await places.acquire()

        async def book(n):
            async with places:
                race.seen.append(n)
                await ctx.astep(f"book {n}", int)
            if n == 0 and not race.resumed:
                places.release()

        if not race.resumed:
            await asyncio.create_task(other_run(), context=contextvars.Context())
        await asyncio.gather(*map(book, range(3)))

    assert (resume(flow), attempts) == (["succeeded"], [[0, 1, 2]] * 2)


def test_tasks_whose_items_look_alike_get_no_order_forced_on_them(resume):
    attempts = []

    async def flow(ctx):
        race, lock = Race(attempts), asyncio.Lock()

        async def one(item):
            await race.work(item() != race.resumed)  # task 0 is always first
            async with lock:
                race.seen.append(item())

        await asyncio.gather(*(one(lambda n=n: n) for n in sorted([0, 1], reverse=race.resumed)))

    assert (resume(flow), attempts) == (["succeeded"], [[0, 1]] * 2)
