"""A resume whose work outside the steps has another speed takes the stored path, or none."""

import asyncio
import inspect
import time
from contextlib import suppress

import pytest
import sqlalchemy as sa
from rota import Context
from rota.workers.steps.steps import Steps
from rota.workers.steps.tasks import branches

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_step_timeouts import limited
from tests.unit.handlers.test_steps import outcomes
from tests.waiting import BOUND, until

start = test_steps.start


async def in_time(work, seconds=0.3, way="timeout"):
    if way == "sleep":
        task, deadline = map(asyncio.create_task, [work, asyncio.sleep(seconds)])
        done, _ = await asyncio.wait([task, deadline], return_when=asyncio.FIRST_COMPLETED)
        task.cancel()
        deadline.cancel()
        return task in done
    with suppress(TimeoutError):
        await limited(way, seconds, work)
        return True
    return False


class OtherLock(asyncio.Lock):
    """Stands for a library's lock, at which a resume does not restore the order of the tasks."""

    acquire = inspect.unwrap(asyncio.Lock.acquire)


async def stock(*, slow):
    if slow:
        await asyncio.Event().wait()


@pytest.mark.parametrize("way", ["timeout", "anyio", "sleep"])
@pytest.mark.parametrize("around", [(), ("before",), ("before", "between")])
@pytest.mark.parametrize(
    ("slow", "ends"),
    [([True, True], ["succeeded"]), ([True, False], ["dead"]), ([False, True, False], ["retry", "succeeded"])],
)
def test_a_timeout_around_no_step_leads_to_one_path(start, way, around, slow, ends):
    effects, speeds = [], iter(slow)

    async def flow(ctx: Context):
        for name in around[:1]:
            await ctx.astep(name, int)
        is_slow = next(speeds)
        seconds = 0.01 if is_slow or slow[0] else BOUND  # on a busy machine, 0.01 s can pass during the quick call, too
        then = "ship" if await in_time(stock(slow=is_slow), seconds, way) else "refund"
        for name in around[1:]:
            await ctx.astep(name, int)
        await ctx.astep(then, effects.append, then)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (effects, outcomes(box)) == (["refund" if slow[0] else "ship"], ["sleep", *ends])


def test_a_resume_that_misses_a_timeout_returns_only_after_a_redrive_from_the_next_step(start):
    effects = []

    async def flow(ctx: Context):
        if not await in_time(stock(slow=not effects), 0.01):
            await ctx.astep("refund", effects.append, "refund")
            await ctx.asleep("rest", 60)

    box, job = start(flow)
    box.advance("1h")
    box.client.redrive(job, from_step="refund", still_wanted=True)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "dead", "succeeded"]


def test_tasks_with_their_own_timeouts_may_get_a_lock_in_another_order(start):
    seen = []

    async def flow(ctx: Context):
        lock = OtherLock()

        async def book(name):
            if (name == "slow") == bool(seen):
                await asyncio.sleep(0)
            async with lock:
                return await in_time(ctx.astep(name, stock, slow=name == "slow"))

        seen.append(await asyncio.gather(book("slow"), book("quick")))
        await ctx.astep("tell", int)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (seen, outcomes(box)) == (seen[:1] * 2, ["sleep", "succeeded"])


@pytest.mark.parametrize("way", ["timeout", "race"])
def test_a_task_that_was_cancelled_before_it_got_a_lock_does_not_ship_if_it_gets_it_first(start, way):
    effects = []

    async def flow(ctx: Context):
        lock, stuck = OtherLock(), asyncio.Event()

        async def ship(name):
            if name == "b":
                stuck.set()
                limit.reschedule(0 if way == "timeout" else None)
                await stock(slow=True)
            effects.append(name)

        async def book(name):
            if effects and name != "c":
                await asyncio.sleep(0)
            async with lock:
                await ctx.astep(name, ship, name)

        with suppress(TimeoutError):
            async with asyncio.timeout(BOUND) as limit, asyncio.TaskGroup() as group:
                tasks = [group.create_task(book(name)) for name in "abc"]
                if way == "race":
                    await ctx.astep("stop", stuck.wait)
                    for task in tasks:
                        task.cancel()
        await ctx.astep("refund", effects.append, "refund")
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (effects, outcomes(box)) == (["a", "refund"], ["sleep", "dead"])


def test_a_stored_timeout_waits_for_the_work_that_had_ended_before_it(start):
    seen = []

    async def flow(ctx: Context):
        work = [ctx.astep("slow", stock, slow=True), asyncio.to_thread(time.sleep, 0.1 * len(seen))]
        done, left = await asyncio.wait([*map(asyncio.create_task, work)], timeout=BOUND if seen else 1)
        seen.append(len(done))
        for task in left:
            task.cancel()
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert seen == [1, 1]


@pytest.mark.parametrize("way", ["timeout", "sleep"])
@pytest.mark.parametrize(("new", "delay"), [(False, 2.2), (True, 2.2), (True, 1.8)])
def test_a_slow_sibling_in_the_replay_does_not_use_up_a_deadline(start, way, new, delay):
    seen = []

    async def flow(ctx: Context):
        async def sibling():
            await asyncio.to_thread(time.sleep, delay * len(seen))
            await ctx.astep("sibling", int)

        booking = [in_time(ctx.astep("book", asyncio.sleep, 0.3), 2, way)] if seen or not new else []
        seen.append(await asyncio.gather(sibling(), *booking))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (seen[1:], outcomes(box)) == ([[None, True]], ["sleep", "succeeded"])


@pytest.mark.parametrize("where", ["above", "below"])
def test_a_deploy_may_add_a_step_to_a_run_that_had_a_heartbeat_and_a_callback(start, where):
    deployed, beats = [], []

    async def flow(ctx: Context):
        async def beat():
            while not await in_time(stop.wait(), 0.05):
                beats.append(1)

        stop, flushed = asyncio.Event(), asyncio.Event()
        asyncio.get_running_loop().call_later(0, flushed.set) if not deployed else flushed.set()
        await flushed.wait()
        if "above" in deployed:
            await ctx.astep("added", int)
        heart = asyncio.create_task(beat())
        await ctx.astep("book", until, lambda: len(beats) > 2)
        stop.set()
        await heart
        if "below" in deployed:
            await ctx.astep("added", int)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    deployed.append(where)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded"]


def test_a_callback_that_the_replay_has_held_back_still_comes_if_the_attempt_fails(start):
    attempts, flushed = [], asyncio.Event()

    async def flow(ctx: Context):
        attempts.append(1)
        if len(attempts) == 2:
            asyncio.get_running_loop().call_later(0.001, flushed.set)
        await ctx.astep("first", int)
        if len(attempts) == 2:
            await asyncio.to_thread(time.sleep, 0.05)
            raise ConnectionError
        await ctx.astep("second", int)
        await ctx.asleep("rest", 60)
        await asyncio.wait_for(flushed.wait(), BOUND)

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "retry", "succeeded"]


def test_a_slow_read_of_the_stored_steps_fires_no_callback(start, monkeypatch):
    lengths, late, read = [BOUND, 0.2], [], Steps._read

    def slowly(steps, call):
        yield asyncio.sleep(0.3)
        return (yield from read(steps, call))

    async def flow(ctx: Context):
        timer = asyncio.get_running_loop().call_later(lengths.pop(0), late.append, 1)
        await ctx.astep("charge", int)
        timer.cancel()
        await ctx.astep("ship", int)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    monkeypatch.setattr(Steps, "_read", slowly)
    box.advance("1h")
    assert (late, outcomes(box)) == ([], ["sleep", "succeeded"])


def test_a_slow_new_step_revives_no_reminder(start):
    effects = []

    async def flow(ctx: Context):
        async def remind():
            await asyncio.sleep(0.1 if effects else BOUND)
            await ctx.astep("escalate", effects.append, "escalate")

        await ctx.astep("begin", int)
        reminder = asyncio.create_task(remind())
        if effects:
            await ctx.astep("added", asyncio.sleep, 0.5)
        await ctx.astep("charge", effects.append, "charge")
        reminder.cancel()
        await ctx.astep("ship", int)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (effects, outcomes(box)[-1]) == (["charge"], "succeeded")


@pytest.mark.parametrize("below", ["a pause in a race", "a timeout of anyio"])
def test_a_deploy_may_add_a_first_step(start, below):
    effects = []

    async def flow(ctx: Context):
        async def item():
            await asyncio.sleep(0.01)
            await ctx.astep("item", effects.append, "old")

        if effects:
            await ctx.astep("added", effects.append, "new")
        if below == "a pause in a race":
            await asyncio.wait([asyncio.create_task(item())], return_when=asyncio.FIRST_COMPLETED)
        else:
            try:
                await limited("anyio", 0.2, ctx.astep("slow", stock, slow=True))
            except TimeoutError:
                await ctx.astep("refund", effects.append, "old")
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (effects, outcomes(box)) == (["old", "new"], ["sleep", "succeeded"])


@pytest.mark.parametrize(("slow", "end"), [(True, "succeeded"), (False, "dead")])
@pytest.mark.parametrize("inside", [True, False])
def test_a_timeout_that_version_0_5_has_not_stored_leads_to_no_second_path(start, slow, end, inside):
    effects = []

    async def flow(ctx: Context):
        with suppress(TimeoutError):
            async with asyncio.timeout(BOUND if effects and not slow else 1):
                await ctx.astep("poll", int)
                await asyncio.sleep(3 * (slow or not effects))
                if inside:
                    await ctx.astep("pack", effects.append, "pack")
            await ctx.astep("ship", effects.append, "ship")
        await ctx.astep("refund", effects.append, "refund")
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    with box.transaction() as connection:
        connection.execute(sa.text("delete from rota_step where step_name like ' %'"))
        connection.execute(sa.text("update rota_step set turn = null, after_turn = null, number = max(1, number - 1)"))
    box.advance("1h")
    assert (effects, outcomes(box)) == (["refund"], ["sleep", end])


@pytest.mark.parametrize(("deployed", "warns"), [(["refund"], True), (["added", "ship"], False), ([], False)])
def test_a_new_step_in_place_of_a_stored_one_is_logged(start, deployed, warns, caplog):
    names = ["ship"]

    def flow(ctx: Context):
        for name in names:
            ctx.step(name, int)
        ctx.sleep("rest", 60)

    box, _ = start(flow)
    names[:] = deployed
    box.advance("1h")
    assert ("has left out its stored step 'ship'" in caplog.text) == warns


def test_a_resume_that_has_waited_in_vain_for_a_task_is_logged(start, monkeypatch, caplog):
    names = ["removed", "kept"]

    async def flow(ctx: Context):
        listener = asyncio.create_task(asyncio.StreamReader().read())
        for name in names:
            await ctx.astep(name, int)
        listener.cancel()
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    del names[0]
    monkeypatch.setattr(branches, "PATIENCE", 0.5)
    box.advance("1h")
    assert "has waited 0.5 s for tasks" in caplog.text


def test_a_retry_does_not_time_out_while_it_waits_for_the_semaphore_that_it_has_lent(start):
    attempts, seen = [], []

    async def book():
        if len(attempts) == 1:
            raise ConnectionError

    async def flow(ctx: Context):
        attempts.append(limit := asyncio.Semaphore(2))

        async def item(n):
            async with limit:
                if n:
                    return await ctx.astep(f"slow {n}", asyncio.sleep, 2.2)
                return await in_time(ctx.astep("book", book), 2)

        await ctx.astep("begin", int)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(item(n)) for n in range(3)]
        seen.append(tasks[0].result())

    box, _ = start(flow)
    box.advance("1h")
    assert seen == [True]


def test_tasks_that_sleep_before_their_first_steps_may_wake_in_another_order(start):
    seen = []

    async def flow(ctx: Context):
        async def item(name, jitter):
            await asyncio.sleep(jitter)
            await asyncio.to_thread(int)
            task = asyncio.create_task(ctx.astep(name, stock, slow=True))
            await asyncio.sleep(0.6)
            task.cancel()
            ended.append(name)

        ended = []
        await asyncio.gather(item("a", 0.3 if seen else 0.01), item("b", 0.01 if seen else 0.3))
        seen.append(ended)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert seen == seen[:1] * 2


def test_a_stored_result_does_not_time_out_in_line_after_an_added_step(start):
    seen = []

    async def flow(ctx: Context):
        async def item(n):
            if seen and not n:
                await asyncio.to_thread(time.sleep, 0.3)
            async with limit:
                return await in_time(ctx.astep(f"ship {n}", int), 0.1 if seen else BOUND)

        limit = asyncio.Lock()
        if seen:
            await ctx.astep("added", int)
        seen.append(await asyncio.gather(*map(item, range(3))))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert seen == [[True] * 3] * 2


@pytest.mark.parametrize("file", ["/site-packages/limiter.py", "/app/limiter.py"])
def test_the_replay_does_not_hold_back_the_callback_of_a_limiter(start, monkeypatch, caplog, file):
    lengths = [0, 0.1]
    wake = eval(compile("lambda loop, *args: loop.call_later(*args)", file, "eval"), {})

    async def flow(ctx: Context):
        loop = asyncio.get_running_loop()
        free, seconds = loop.create_future(), lengths.pop(0)
        wake(loop, seconds, free.set_result, None) if seconds else free.set_result(None)
        await ctx.astep("first", int)
        await free
        await ctx.astep("second", int)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    monkeypatch.setattr(branches, "PATIENCE", 2)
    box.advance("1h")
    assert (outcomes(box), "has waited" in caplog.text) == (["sleep", "succeeded"], False)


def test_a_resume_does_not_try_a_step_again_on_which_the_handler_has_given_up(start):
    effects = []

    def ship():
        if not effects:
            raise ConnectionError
        effects.append("ship")

    def flow(ctx: Context):
        for _ in range(2 + len(effects)):  # as a limit by time does
            with suppress(ConnectionError):
                return ctx.step("ship", ship)
        ctx.step("refund", effects.append, "refund")
        return ctx.sleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (effects, outcomes(box)) == (["refund"], ["sleep", "dead"])


def test_a_deploy_may_remove_the_step_above_a_race_with_a_sleep(start):
    seen = []

    async def flow(ctx: Context):
        if not seen:
            await ctx.astep("removed", int)
        seen.append(await in_time(ctx.astep("slow", stock, slow=True), way="sleep"))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (seen, outcomes(box)) == ([False] * 2, ["sleep", "succeeded"])


def test_the_pauses_of_a_limiter_are_not_stored(start):
    async def flow(ctx: Context):
        async def acquire():
            for _ in range(5):
                await asyncio.sleep(0.001)
            done.set()

        done = asyncio.Event()
        await asyncio.gather(ctx.astep("slow", done.wait), acquire())
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    with box.transaction() as connection:
        assert set(connection.scalars(sa.text("select step_name from rota_step"))) == {"slow", "rest"}


def test_a_resume_without_a_removed_step_does_not_wait_as_long_as_a_wait_has_taken(start):
    seen = []

    async def flow(ctx: Context):
        if len(seen) < 2:
            await ctx.astep("removed", int)
        approval = asyncio.create_task(ctx.asleep("approval", "3d"))
        seen.append(bool((await asyncio.wait([approval], timeout=0.2))[0]))
        await approval
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("4d")
    assert (seen, outcomes(box)) == ([False] * 3, ["sleep", "sleep", "succeeded"])


@pytest.mark.parametrize("deploy", ["removes above", "removes beside", "adds"])
def test_a_deploy_lets_no_stored_sleep_overtake_the_outcomes_before_it(start, deploy):
    seen = []

    async def flow(ctx: Context):
        async def flush():
            await asyncio.sleep(0.5)
            return len(rows)

        if deploy == "removes above" and not seen:
            await ctx.astep("removed", int)
        rows, task = [], asyncio.create_task(flush())
        if deploy == ("adds" if seen else "removes beside"):
            await ctx.astep("changed", asyncio.sleep, 0.7 * len(seen))
        rows.append(await ctx.astep("row", int))
        seen.append(await task)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert seen == seen[:1] * 2


@pytest.mark.parametrize("adds", [True, False])
def test_a_deploy_lets_no_outcome_overtake_the_stored_sleep_before_it(start, adds):
    seen = []

    async def flow(ctx: Context):
        slept = asyncio.Event()
        task = asyncio.create_task(ctx.astep("slow", slept.wait))
        await ctx.astep("mail", int)
        if adds == bool(seen):
            await ctx.astep("changed", int)
        await asyncio.sleep(0.3)
        seen.append(task.done())
        slept.set()
        await task
        await asyncio.gather(ctx.asleep("rest", 60), ctx.asleep("more", 120))

    box, _ = start(flow)
    box.advance("1h")
    assert seen == [False] * 3
