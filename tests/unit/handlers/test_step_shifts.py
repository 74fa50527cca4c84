"""A deploy that shifts one asyncio task against the others does not lead to a second path."""

import asyncio
import contextvars
import time
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext, suppress
from dataclasses import make_dataclass
from functools import cache
from types import SimpleNamespace

import anyio
import pytest
import sqlalchemy as sa
from rota import Context, NoRetry, Retry, Snooze, step
from rota.workers.steps import step_state
from rota.workers.steps.replay import shared_locks, step_turns
from rota.workers.steps.replay.loop_hooks import watch_running_loop
from rota.workers.steps.replay.shared_locks import SharedLocks
from rota.workers.steps.tasks import branches
from rota.workers.steps.tasks.branches import Branches

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import outcomes
from tests.waiting import BOUND, until

start = test_steps.start
ADDS, REMOVES = (["pack"], ["pack", "label"]), (["pack", "label"], ["pack"])


def watched(names, effects, *, rests=True):
    """Ships if a task is done after the step "check". That step ends between "pack" and "label"."""

    async def flow(ctx: Context):
        done = []

        async def prepare():
            for name in names:
                await ctx.astep(name, until, lambda name=name: name == "pack" or "check" in done)
                done.append(name)

        task = asyncio.create_task(prepare())
        await ctx.astep("check", until, lambda: "pack" in done)
        path = "ship" if task.done() else "refund"
        done.append("check")
        await task
        if rests:
            await ctx.astep(path, effects.append, path)
            await ctx.asleep("rest", 60)
        elif not effects:
            effects.append(path)
            raise KeyError

    return flow


@pytest.mark.parametrize(("old", "new", "path"), [(*ADDS, "ship"), (*REMOVES, "refund")])
@pytest.mark.parametrize("crashed", [False, True])
def test_a_shift_stops_the_run_until_the_deploy_is_taken_back(start, caplog, old, new, path, crashed):
    names, effects = [*old], []
    box, job = start(watched(names, effects))
    if crashed:  # steps that were cut off leave gaps in the numbers
        with box.transaction() as connection:
            connection.execute(sa.text("update rota_step set number = 10 * number"))
    names[:] = new
    box.advance("1h")
    assert (outcomes(box), effects) == (["sleep", "dead"], [path])
    assert "take the deploy back" in caplog.text
    assert box.client.explain(job)[0].remedy.startswith("rota show ")  # a redrive would take the second path
    names[:] = old
    box.client.redrive(job)
    box.advance("1h")
    assert (outcomes(box)[-1], effects) == ("succeeded", [path])


def test_a_handler_that_returns_after_a_shift_is_dead(start):
    names = ["pack", "label"]
    box, _ = start(watched(names, [], rests=False))
    names.pop()
    box.advance("1h")
    assert outcomes(box) == ["retry", "dead"]


@pytest.mark.parametrize(("old", "new"), [ADDS, REMOVES])
@pytest.mark.parametrize("way", ["gather", "semaphore", "group", "tasks"])
def test_independent_tasks_go_on_at_once_in_a_fan_out_and_otherwise_after_one_redrive(start, caplog, old, new, way):
    names, effects = [*old], []

    async def flow(ctx: Context):
        turn = asyncio.Semaphore(2 if way == "semaphore" else 3)

        async def one(n):
            async with turn:
                for name in names:
                    await ctx.astep(f"{name} {n}", effects.append, (name, n))

        if way in {"gather", "semaphore"}:
            await asyncio.gather(*map(one, range(3)))
        elif way == "group":
            async with asyncio.TaskGroup() as group:
                for n in range(3):
                    group.create_task(one(n))
        else:
            await asyncio.wait([asyncio.create_task(one(n)) for n in range(3)])
        for n in range(3):
            await ctx.asleep(f"rest {n}", 60)

    box, job = start(flow)
    names[:] = new
    box.advance("1h")
    if way == "tasks":
        box.client.redrive(job)
        box.advance("1h")
    assert [each for each in outcomes(box) if each != "sleep"] == ["dead"] * (way == "tasks") + ["succeeded"]
    assert sorted(effects) == [(name, n) for name in ("label", "pack") for n in range(3)]
    assert "in another order" in caplog.text or way == "semaphore"
    assert "second path" not in caplog.text


def test_an_added_step_keeps_its_place_before_the_sleeps_of_another_task(start):
    deployed, seen = [], []

    async def flow(ctx: Context):
        phase = "early"

        async def beat():
            await asyncio.sleep(1)
            return phase

        await ctx.astep("first", int)
        heart = asyncio.create_task(beat())
        if deployed:
            await ctx.astep("added", int)
        phase = "booking"
        await ctx.astep("book", until, lambda: heart.done())  # noqa: PLW0108 - the handler itself must not poll
        seen.append(await heart)
        await ctx.asleep("rest", 60)
        await ctx.asleep("more", 60)

    box, _ = start(flow)
    deployed.append(True)
    box.advance("1h")
    assert (seen, outcomes(box)[-1]) == (["booking"] * 3, "succeeded")


@pytest.mark.parametrize("locked", [False, True])
def test_a_task_that_gets_ahead_is_stopped_before_its_second_path(start, locked):
    effects = []

    async def flow(ctx: Context):
        state, turn = {}, asyncio.Semaphore(1)

        async def export():
            state["ready"] = await ctx.astep("export", until, lambda: "asked" in state)

        async def mail(n):
            async with turn:
                await ctx.astep(f"mail {n}", until, lambda: bool(effects))

        tasks = asyncio.gather(export(), *map(mail, range(2 * locked)))
        state["asked"] = await ctx.astep("ask", int)
        if not effects:
            await ctx.astep("removed", until, lambda: "ready" in state)
        path = "ship" if "ready" in state else "refund"
        await ctx.astep(path, effects.append, path)
        await tasks
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), effects) == (["sleep", "dead"], ["ship"])


@pytest.mark.parametrize("way", ["event", "stream", "attribute"])
def test_gathered_tasks_that_share_an_event_or_a_stream_are_no_plain_fan_out(start, way):
    names = ["pack"]

    async def flow(ctx: Context):
        async def one(n, shared):
            assert way != "attribute" or shared.ready
            for name in names:
                await ctx.astep(f"{name} {n}", int)

        sender, receiver = anyio.create_memory_object_stream()
        with sender, receiver:
            ways = {"event": asyncio.Event(), "stream": sender, "attribute": SimpleNamespace(ready=asyncio.Event())}
            await asyncio.gather(*(one(n, ways[way]) for n in range(2)))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    names.append("label")
    box.advance("1h")
    assert outcomes(box) == ["sleep", "dead"]


def test_a_loop_of_new_steps_does_not_starve_the_outcome_that_ends_it(start):
    turns = []

    async def flow(ctx: Context):
        begun = []
        export, n = asyncio.create_task(ctx.astep("export", until, lambda: bool(begun))), 0
        while not export.done() and n < 50:
            n = await ctx.astep(f"report {n}", int, n + 1)
            if not turns:
                await ctx.astep("removed", until, lambda: begun.append(1) or export.done())
        turns.append(n)
        await ctx.asleep("rest", 60)

    box, job = start(flow)
    box.advance("1h")
    box.client.redrive(job)
    box.advance("1h")
    assert (outcomes(box), max(turns) < 50) == (["sleep", "dead", "succeeded"], True)


def polling(added, billed, ends_by, *, races):
    async def flow(ctx: Context):
        ending = {
            "signal": lambda: ctx.await_for("stop"),
            "deadline": lambda: ctx.asleep("deadline", "220m"),
        }[ends_by]
        stop, polls = asyncio.create_task(ending()), []

        async def loop():
            while not stop.done():
                polls.append(await ctx.astep(f"poll {len(polls)}", int))
                if "step" in added:
                    await ctx.astep(f"log {len(polls)}", asyncio.sleep, 0.02)
                for function in filter(callable, added):
                    await ctx.astep(f"track {len(polls)}", function)
                if "wait" in added:
                    await ctx.asleep(f"cool {len(polls)}", "2h")
                await ctx.asleep(f"pause {len(polls)}", "1h")

        if races:
            task = asyncio.create_task(loop())
            await stop
            task.cancel()
        else:
            await loop()
        await ctx.astep("bill", billed.append, len(polls))

    return flow


@pytest.mark.parametrize("ends_by", ["signal", "deadline"])
@pytest.mark.parametrize("races", [False, True])
def test_an_open_wait_does_not_end_in_a_step_that_a_deploy_has_added_to_the_replay(start, ends_by, races):
    added, billed = [], []
    box, job = start(polling(added, billed, ends_by, races=races))
    box.advance("210m")
    added.append("step")
    box.client.signal(job, "stop")
    box.advance("3h")
    if races:  # the loop is a task of its own, so the deploy counts as a shift
        assert (outcomes(box)[-1], billed) == ("dead", [])
        box.client.redrive(job)
        box.advance("3h")
    assert (outcomes(box)[-1], billed) == ("succeeded", [4])


@pytest.mark.parametrize("backoff", [None, 0.05, 3600])
@pytest.mark.parametrize("races", [False, True])
def test_an_open_wait_does_not_cut_the_replay_short_when_an_added_step_fails_once(start, monkeypatch, backoff, races):
    monkeypatch.setattr(branches, "PATIENCE", 0.5)
    added, billed, errors = [], [], [KeyError()]

    async def log():
        await asyncio.sleep(0.02)
        if errors:
            raise errors.pop()

    box, job = start(polling(added, billed, "signal", races=races))
    box.advance("210m")
    added.append(step(retry=Retry(base=backoff, cap=backoff))(log) if backoff else log)
    box.client.signal(job, "stop")
    box.advance("5h")
    added.clear()
    for _ in range(2):
        if outcomes(box)[-1] == "dead":
            box.client.redrive(job)
            box.advance("5h")
    assert (outcomes(box)[-1], billed) == ("succeeded", [4])


def test_the_backoff_of_an_added_step_ends_while_the_replay_of_another_task_waits_for_it(start):
    deployed, errors = [], [KeyError()]

    @step(retry=Retry(base=0.05, cap=0.05))
    def audit():
        if errors:
            raise errors.pop()

    async def flow(ctx: Context):
        async def one(n):
            await ctx.astep(f"book {n}", int)
            if deployed:
                await ctx.astep(f"audit {n}", audit)
            await ctx.astep(f"mail {n}", int)

        await asyncio.gather(one(0), one(1))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    deployed.append(True)
    box.advance("1h")
    assert (outcomes(box)[-1], errors) == ("succeeded", [])


@pytest.mark.parametrize("asleep_in_it", [False, True])
@pytest.mark.parametrize("races", [False, True])
def test_an_open_wait_that_ends_in_an_added_wait_stops_the_run(start, monkeypatch, asleep_in_it, races):
    # After the redrive, the signal's wait is slow to follow the pause into the line. No further poll may overtake it.
    monkeypatch.setattr(step_state, "LOOK_SECONDS", 0.25)
    monkeypatch.setattr(step_turns, "_HEAD_START", BOUND)
    added, billed = [], []
    box, job = start(polling(added, billed, "signal", races=races))
    box.advance("210m")
    added.append("wait")
    box.advance("40m" if asleep_in_it else 0)
    box.client.signal(job, "stop")
    box.advance("5h")
    assert (outcomes(box)[-1], billed) == ("dead", [])
    added.clear()
    box.client.redrive(job)
    box.advance("5h")
    assert (outcomes(box)[-1], billed) == ("succeeded", [4])


def booking(added, undone, *, races=True):
    """Books once an hour until a signal comes. `added` has what a deploy puts between a booking and its entry in the list."""

    async def flow(ctx: Context):
        stop, booked = asyncio.create_task(ctx.await_for("stop")), []

        async def book(n):
            await ctx.astep(f"book {n}", int)
            if n in added:
                await added[n](ctx)
            booked.append(n)
            await ctx.asleep(f"pause {n}", "1h")

        async def loop():
            for n in range(9):
                await book(n)

        if races:
            task = asyncio.create_task(loop())
            await stop
            task.cancel()
        while not (races or stop.done()):
            await book(len(booked))
        await ctx.astep("undo", undone.append, len(booked))

    return flow


def failing_once(retry=None):
    errors = [KeyError()]

    def audit():
        if errors:
            raise errors.pop()

    function = step(retry=retry)(audit) if retry else audit
    return lambda ctx: ctx.astep("audit", function)


ADDED = {
    "step": lambda: lambda ctx: ctx.astep("audit", asyncio.sleep, 0.03),
    "slow step": lambda: lambda ctx: ctx.astep("audit", asyncio.sleep, 0.8),
    "error": failing_once,
    "backoff": lambda: failing_once(Retry(base=3600, cap=3600)),
    "children": lambda: lambda ctx: asyncio.gather(*(ctx.acall(name, test_steps.other(ctx)) for name in "ab")),
    "sleep": lambda: lambda ctx: ctx.asleep("cool", "2h"),
    "child": lambda: lambda ctx: ctx.acall("audit", test_steps.other(ctx)),
}


def saga_flow(added, undone):
    """Like `booking`, but no task polls another."""

    async def flow(ctx: Context):
        booked = []

        async def trip():
            await ctx.astep("book", int)
            for each in added:
                await each(ctx)
            booked.append("hotel")
            await ctx.asleep("settle", "9h")

        task = asyncio.create_task(trip())
        await ctx.await_for("stop")
        task.cancel()
        await ctx.astep("undo", undone.extend, booked)

    return flow


def watched_flow(added, undone):
    """The task that books has no later call, but only awaits the one that undoes."""

    async def flow(ctx: Context):
        booked = []

        async def watch():
            await ctx.await_for("stop")
            await ctx.astep("undo", undone.extend, [*booked])

        task = asyncio.create_task(watch())
        await ctx.astep("book", int)
        for each in added:
            await each(ctx)
        booked.append("hotel")
        await task

    return flow


@pytest.mark.parametrize("flow", [saga_flow, watched_flow])
@pytest.mark.parametrize("kind", ["step", "error", "backoff", "slow step", "child", "children", "sleep"])
def test_a_saga_misses_no_undo_for_a_call_that_a_deploy_adds_after_the_last_outcome(start, monkeypatch, kind, flow):
    monkeypatch.setattr(branches, "PATIENCE", 0.2 if kind == "slow step" else BOUND)
    added, undone = [], []
    box, job = start(flow(added, undone))
    added.append(ADDED[kind]())
    box.client.signal(job, "stop")
    box.advance("2h")
    if kind not in {"step", "error", "backoff"}:
        assert (outcomes(box)[-1], undone) == ("dead", [])
        added.clear()
        box.client.redrive(job)
        has_child = any(each.get("children") for each in box.client.get(job).steps)
        box.run_due()
        if (
            has_child and outcomes(box)[-1] == "dead"
        ):  # it was stored just before the signal came, and the rollback loses it
            assert undone == []
            box.client.redrive(job)
            box.run_due()
    assert (outcomes(box)[-1], undone) == ("succeeded", ["hotel"])


def test_a_handler_that_returns_while_a_task_is_in_an_added_call_is_dead_until_the_rollback(start):
    added = []

    async def flow(ctx: Context):
        booked = []

        async def trip():
            await ctx.astep("book", int)
            for each in added:
                await each(ctx)
            booked.append("hotel")
            await ctx.asleep("settle", "9h")

        await asyncio.wait(map(asyncio.create_task, (trip(), ctx.await_for("stop"))), return_when="FIRST_COMPLETED")
        return booked

    box, job = start(flow)
    added.append(ADDED["child"]())
    box.client.signal(job, "stop")
    box.run_due()
    added.clear()
    box.client.redrive(job)
    assert (box.run_due()[-1].result, outcomes(box)) == (["hotel"], ["sleep", "dead", "succeeded"])


def ending_flow(before, after, undone, *, top=()):
    """`before` and `after` surround a booking's entry in the list. `top` has errors for the handler's first line."""

    async def flow(ctx: Context):
        if top:
            raise top.pop()
        booked, lock = [], asyncio.Lock()

        async def ask(name):
            async with lock:
                await ctx.await_for(name)

        async def trip():
            await ctx.astep("book", int)
            for each in before:
                await each(ctx)
            booked.append("hotel")
            if after:
                await ask("confirm")

        tasks = [asyncio.create_task(each) for each in (*([ask("boss")] if after == "lock" else ()), trip())]
        await ctx.await_for("stop")
        for task in tasks:
            task.cancel()
        await ctx.astep("undo", undone.extend, booked)

    return flow


@pytest.mark.parametrize("after", [None, "wait", "lock"])
@pytest.mark.parametrize("deployed", [False, True])
def test_a_signal_waits_for_a_task_that_works_outside_the_steps_on_its_way_back(start, after, deployed):
    before, undone, work = [], [], lambda _: asyncio.to_thread(time.sleep, 0.2)
    before += [] if deployed else [work]
    box, job = start(ending_flow(before, after, undone))
    before += [work, ADDED["step"]()] if deployed else []
    box.client.signal(job, "stop")
    box.run_due()
    assert (outcomes(box), undone) == (["sleep", "succeeded"], ["hotel"])


@pytest.mark.parametrize("way", ["retry", "from step"])
def test_a_signal_that_has_come_still_stops_the_ordinary_steps_of_a_resume(start, way):
    effects, errors = [], [KeyError()] * (1 if way == "retry" else 2)

    async def pack():
        await asyncio.sleep(0.3 if errors else 0.05)
        if errors:
            raise errors.pop()

    async def flow(ctx: Context):
        async def ship():
            await ctx.astep("pack", pack if way == "retry" else step(retry=Retry(attempts=2, base=60, cap=60))(pack))
            for name in ("label", "charge"):
                await ctx.astep(name, asyncio.sleep, 0.05)
            await ctx.astep("ship", effects.append, "ship")

        async def side():
            if way == "retry" and not errors:
                await asyncio.to_thread(time.sleep, 0.5)
            await ctx.await_for("address")

        work, stop, other = map(asyncio.create_task, (ship(), ctx.await_for("stop"), side()))
        done, _ = await asyncio.wait([work, stop], return_when=asyncio.FIRST_COMPLETED)
        for task in (work, stop, other):
            task.cancel()
        done.pop().result()

    box, job = start(flow)
    box.advance("1h" if way == "from step" else 0)
    box.client.signal(job, "stop")
    if way == "from step":
        box.client.redrive(job, from_step="pack")
    box.advance("1h")
    assert (outcomes(box)[-1], effects) == ("succeeded", [])


def test_a_redrive_misses_no_undo_after_a_task_group_has_given_its_signal_back(start):
    added, undone = [], []

    async def flow(ctx: Context):
        booked = []

        async def leg(name):
            await ctx.astep(name, until, lambda: name == "car" or bool(booked))
            for each in added if name == "car" else ():
                await each(ctx)
            booked.append(name)

        async def trip():
            await asyncio.gather(leg("hotel"), leg("car"))
            await ctx.await_for("confirm")

        async with asyncio.TaskGroup() as group:
            task = group.create_task(trip())
            await ctx.await_for("stop")
            task.cancel()
        await ctx.astep("undo", undone.extend, booked)

    box, job = start(flow)
    added.append(ADDED["child"]())
    box.client.signal(job, "stop")
    for deploy in ([*added], []):
        box.advance("1h")
        assert (outcomes(box)[-1], undone) == ("dead", [])
        added[:] = deploy
        box.client.redrive(job)
    box.advance("1h")
    assert (outcomes(box)[-1], undone) == ("succeeded", ["car", "hotel"])


@pytest.mark.parametrize("first", [["hotel"], ["flight", "hotel"]])
def test_the_passing_error_of_an_added_step_frees_no_semaphore_for_another_booking(start, first):
    added, undone = [], []

    async def flow(ctx: Context):
        booked, places = [], asyncio.Semaphore(len(first))

        async def book(name):
            async with places:
                await ctx.astep(name, int)
                for each in added if name == "hotel" else ():
                    await each(ctx)
                booked.append(name)
                await ctx.await_for(f"confirm {name}")

        tasks = [asyncio.create_task(book(name)) for name in (*first, "car")]
        await ctx.await_for("stop")
        for task in tasks:
            task.cancel()
        await ctx.astep("undo", undone.extend, booked)

    box, job = start(flow)
    added.append(ADDED["error"]())
    box.client.signal(job, "stop")
    box.advance("1h")
    assert (outcomes(box), sorted(undone)) == (["sleep", "retry", "succeeded"], first)


@pytest.mark.parametrize("kind", ["step", "error"])
def test_the_worker_warns_that_new_steps_have_run_before_an_open_wait(start, caplog, kind):
    added, undone = [], []
    box, job = start(saga_flow(added, undone))
    added.append(ADDED[kind]())  # a flag that is read outside the steps has the same effect
    box.client.signal(job, "stop")
    box.advance("1h")
    assert "has run its new step 'audit' before its open waits" in caplog.text
    assert "has lost step" not in caplog.text


def test_a_gather_still_collects_the_error_of_an_added_step(start):
    added = []

    async def flow(ctx: Context):
        ends = await asyncio.gather(ctx.await_for("stop"), *(each(ctx) for each in added), return_exceptions=True)
        return [type(each).__name__ for each in ends]

    box, job = start(flow)
    added.append(failing_once(Retry(attempts=1)))
    box.client.signal(job, "stop")
    assert box.advance("1h")[-1].result == ["NoneType", "KeyError"]


def test_a_retry_still_knows_that_the_tasks_had_come_to_rest(start):
    before, undone, top = [], [], []
    box, job = start(ending_flow(before, None, undone, top=top))
    before.append(ADDED["step"]())
    top.append(ConnectionError())
    box.client.signal(job, "stop")
    box.advance("1h")
    assert (outcomes(box), undone) == (["sleep", "retry", "succeeded"], ["hotel"])


def test_a_cancel_does_not_hide_that_an_added_step_has_failed_for_good(start):
    added, undone = [], []
    box, job = start(saga_flow(added, undone))
    added.append(failing_once(Retry(attempts=1)))
    box.client.signal(job, "stop")
    box.advance("1h")
    assert (outcomes(box), undone, type(box.runs[-1].error)) == (["sleep", "dead"], [], KeyError)


def test_a_plain_fan_out_goes_on_if_a_wait_ends_during_an_added_child(start):
    added = []

    async def flow(ctx: Context):
        await asyncio.gather(ctx.await_for("stop"), ctx.asleep("rest", 60), *(each(ctx) for each in added))

    box, job = start(flow)
    added.append(ADDED["child"]())
    box.client.signal(job, "stop")
    box.advance("1h")
    assert outcomes(box)[-1] == "succeeded"


@pytest.mark.parametrize("works", [False, True])
def test_a_task_gets_back_to_its_open_wait_before_a_signal_even_if_the_run_has_not_slept(start, works):
    added, undone = [], []
    box, job = start(saga_flow(added, undone))
    with box.transaction() as connection:  # as after a hand-over
        connection.execute(sa.text("update rota_run set errors = replace(errors, 'rests', 'other')"))
    added.append((lambda _: asyncio.to_thread(time.sleep, 0.2)) if works else ADDED["step"]())
    box.client.signal(job, "stop")
    box.run_due()
    assert (outcomes(box)[-1], undone) == ("succeeded", ["hotel"])


def test_a_deploy_may_add_a_reminder_that_a_signal_cancels(start):
    added = []

    async def flow(ctx: Context):
        reminders = [asyncio.create_task(each(ctx)) for each in added]
        await asyncio.gather(ctx.await_for("stop"))
        for task in reminders:
            task.cancel()
        await ctx.astep("pay", int)

    box, job = start(flow)
    added.append(ADDED["sleep"]())
    box.client.signal(job, "stop")
    box.run_due()
    assert outcomes(box) == ["sleep", "succeeded"]


@pytest.mark.parametrize("races", [False, True])
@pytest.mark.parametrize("kind", ["slow step", "sleep", "child"])
def test_a_redrive_alone_never_cuts_a_loop_short_in_an_added_call(start, monkeypatch, kind, races):
    monkeypatch.setattr(branches, "PATIENCE", 0.2)
    added, undone = {}, []
    box, job = start(booking(added, undone, races=races))
    box.advance("210m")
    added[0] = ADDED[kind]()
    box.client.signal(job, "stop")
    box.advance("3h")
    for redrive in range(4):
        if outcomes(box)[-1] == "dead":
            if redrive == 2:
                added.clear()
            box.client.redrive(job)
            box.advance("3h")
    assert (outcomes(box)[-1], undone) == ("succeeded", [4])


def test_a_wait_keeps_its_lead_while_it_stores_the_end_of_a_shift(start):
    added, billed = [], []
    box, job = start(polling(added, billed, "signal", races=True))
    box.advance("210m")
    added.append("step")
    box.client.signal(job, "stop")
    box.advance("12h")
    assert outcomes(box)[-1] == "dead"
    added.clear()
    box.client.redrive(job)
    box.run_due()
    assert "poll 4" not in [each["step_name"] for each in box.client.get(job).steps]
    assert billed == [4]


def test_a_redriven_step_is_not_taken_for_an_added_one(start):
    ends = []

    async def flow(ctx: Context):
        mailed = []

        async def one(n):
            mailed.append(await ctx.astep(f"mail {n}", until, lambda: n or bool(ends) or len(mailed) == 2))

        async with asyncio.TaskGroup() as group:
            for n in range(3):
                group.create_task(one(n))
                await asyncio.sleep(0.05)
        if await ctx.astep("end", lambda: ends.append(1) or len(ends)) == 1:
            raise NoRetry("wrong address")

    box, job = start(flow)
    box.client.redrive(job, from_step="mail 0", still_wanted=True)
    box.advance("1h")
    assert outcomes(box) == ["dead", "succeeded"]


@pytest.mark.parametrize("first", [["a", "b", "c"], ["b"]])
def test_a_redrive_does_not_accept_the_next_deploy(start, first):
    parts = {"early": ["a", "b"], "late": ["a", "b"]}

    async def flow(ctx: Context):
        async def one(part, n):
            for name in parts[part]:
                await ctx.astep(f"{part} {name} {n}", int)

        for part in parts:
            await asyncio.wait([asyncio.create_task(one(part, n)) for n in range(2)])
        await ctx.asleep("rest", 60)
        await ctx.asleep("more", "1d")

    box, job = start(flow)
    parts["early"] = first
    box.advance("1h")
    box.client.redrive(job)
    box.advance("1h")
    parts["late"] = first
    box.advance("2d")
    assert outcomes(box) == ["sleep", "dead", "sleep", "dead"]


@pytest.mark.parametrize(("reads", "end"), [(True, "dead"), (False, "succeeded")])
def test_the_tasks_of_a_plain_fan_out_may_fill_a_dict_but_not_read_it(start, reads, end):
    names = ["pack"]

    async def flow(ctx: Context):
        packed = {}

        async def one(n):
            for name in names:
                packed[n] = await ctx.astep(f"{name} {n}", int)

        async def count():
            return await ctx.astep("count", int) + len(packed)

        await asyncio.gather(one(0), one(1), count() if reads else one(2))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    names.append("label")
    box.advance("1h")
    assert outcomes(box) == ["sleep", end]


@pytest.mark.parametrize(("old", "new", "path"), [(*ADDS, "ship"), (*REMOVES, "refund")])
def test_a_second_path_stops_a_fan_out_whose_ties_are_hidden(start, old, new, path):
    names, effects = [*old], []

    async def flow(ctx: Context):
        marks = set()
        mark, has = marks.add, marks.__contains__

        async def prepare():
            for name in names:
                await ctx.astep(name, until, lambda name=name: name == "pack" or has("check"))
                mark(name)
            mark("ready")

        async def decide():
            await ctx.astep("check", until, lambda: has("pack"))
            mark("check")
            path = "ship" if has("ready") else "refund"
            await ctx.astep(path, effects.append, path)

        await asyncio.gather(prepare(), decide())
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    names[:] = new
    box.advance("1h")
    assert (outcomes(box), effects) == (["sleep", "dead"], [path])


@pytest.mark.parametrize("way", ["gather", "group", "list"])
@pytest.mark.parametrize("undoes", [False, True])
def test_a_list_does_not_change_because_an_added_step_holds_up_its_task(start, way, undoes):
    seen = []

    async def flow(ctx: Context):
        booked = []
        count = booked.__len__

        def book(n):
            until(lambda: count() == n)
            if n and way != "list":
                raise KeyError

        async def one(n):
            await ctx.astep(f"book {n}", book, n)
            if seen and not n:
                await ctx.astep("audit", int)
            booked.append(n)

        with suppress(KeyError, ExceptionGroup):
            if way == "group":
                async with asyncio.TaskGroup() as group:
                    for n in range(2):
                        group.create_task(one(n))
            else:
                await asyncio.gather(one(0), one(1))
        seen.append([*booked])
        for n in booked * undoes:
            await ctx.astep(f"undo {n}", int)
        await ctx.asleep("rest", 60)

    box, job = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "dead"]
    box.client.redrive(job)
    box.advance("1h")
    if way == "group" or (way, undoes) == ("gather", False):  # the error has cut off the added step
        assert outcomes(box)[-1] == "dead"
        seen.clear()
        box.client.redrive(job)
        box.advance("1h")
        assert seen == [[0]]
    assert outcomes(box)[-1] == "succeeded"


@pytest.mark.parametrize("change", ["added last", "added wait", "added first", "removed", "none"])
@pytest.mark.parametrize("crashed", [False, True])
@pytest.mark.parametrize("redriven_too_early", [False, True])
def test_a_cancel_does_not_meet_a_task_at_another_place(start, change, crashed, redriven_too_early):  # noqa: C901
    deployed, seen = [], []

    async def flow(ctx: Context):
        marks, turn = set(), asyncio.Semaphore(1)
        mark, count = marks.add, marks.__len__

        async def quick():
            await ctx.astep("book", int)
            if "added last" in deployed:
                await ctx.astep("audit", int)
            if "added wait" in deployed:
                await ctx.asleep("cool", 1)
            mark("booked")

        async def slow(n):
            async with turn:
                if "added first" in deployed:
                    await ctx.astep(f"audit {n}", int)
                mark("begun")
                if n or "removed" not in deployed:
                    await ctx.astep(f"ship {n}", asyncio.Event().wait)
                mark("shipped")

        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                for each in (quick(), *map(slow, range(3))):
                    group.create_task(each)
                await ctx.astep("check", until, lambda: count() == 2)
                raise KeyError
        await ctx.asleep("rest", 60)
        await ctx.astep("undo", seen.append, marks)
        await ctx.asleep("more", 60)

    box, job = start(flow)
    if crashed:
        with box.transaction() as connection:
            connection.execute(sa.text("update rota_step set number = 10 * number"))
    deployed.append(change)
    box.advance("1h")
    if change != "none":
        assert (outcomes(box), seen) == (["sleep", "dead"], [])
        if redriven_too_early:
            box.client.redrive(job)
            box.advance("1h")
            assert (outcomes(box)[-1], seen) == ("dead", [])
        deployed.clear()
        box.client.redrive(job)
        box.advance("1h")
    assert (outcomes(box)[-1], seen) == ("succeeded", [{"booked", "begun"}])


@pytest.mark.parametrize("way", ["cancel", "leave", "timeout", "locked timeout"])
@pytest.mark.parametrize("stores", [False, True])
def test_the_handler_does_not_go_on_without_a_task_that_it_has_seen_finish(start, caplog, way, stores):
    deployed, seen = [], []

    async def flow(ctx: Context):
        booked, turn = set(), asyncio.Semaphore(1 if "locked" in way else 2)

        async def one(n):
            async with turn:
                await ctx.astep(f"book {n}", int)
                if deployed:
                    await ctx.astep(f"audit {n}", asyncio.sleep, 30)
            booked.add(n)

        tasks = asyncio.gather(one(0), one(1), return_exceptions=True)
        if "timeout" in way:
            with suppress(TimeoutError):
                await asyncio.wait_for(tasks, 0.5 if deployed else 60)
        else:
            await ctx.asleep("grace", 60)
        if way == "cancel":
            tasks.cancel()
        done = sorted(booked)
        if stores:
            await ctx.astep("mail", int)
        await ctx.asleep("rest", "1d")
        await ctx.astep("undo", seen.append, done)

    box, job = start(flow)
    box.advance("1h")
    deployed.append(True)
    box.advance("2d")
    assert (outcomes(box)[-1], seen) == ("dead", [])
    assert "A redrive alone stops here again" in caplog.text
    deployed.clear()
    box.client.redrive(job)
    box.advance("2d")
    assert seen == [[0, 1]]


def test_a_resume_does_not_store_the_cancel_of_a_step_whose_result_the_handler_has_used(start):
    deployed, seen = [], []

    async def flow(ctx: Context):
        ship = asyncio.create_task(ctx.astep("ship", until, lambda: bool(seen)))
        seen.append(await ctx.astep("check", int))
        if deployed:
            ship.cancel()
        await asyncio.wait([ship])
        await ctx.astep("mail", int)
        await ctx.asleep("rest", 60)

    box, job = start(flow)
    deployed.append(True)
    box.advance("1h")
    deployed.clear()
    box.client.redrive(job)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "dead", "succeeded"]


@pytest.mark.parametrize("adds", [False, True])
@pytest.mark.parametrize("cancelled", ["body", "task"])
def test_a_deploy_does_not_change_what_a_task_group_has_cut_off(start, adds, cancelled):
    deployed, seen = [], []

    async def flow(ctx: Context):
        booked = []

        async def book():
            if cancelled == "body":
                booked.append(await ctx.astep("ask", int))
            if bool(deployed) == adds:
                await ctx.astep("confirm", asyncio.Event().wait)
            booked.append("hotel")

        async def pay():
            await (ctx.astep("pay", until, lambda: bool(booked)) if cancelled == "body" else asyncio.sleep(1))
            raise KeyError

        await ctx.astep("load", int)
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(pay())
                await (book() if cancelled == "body" else group.create_task(book()))
        await ctx.asleep("rest", 60)
        await ctx.astep("undo", seen.append, "hotel" in booked)

    box, job = start(flow)
    deployed.append(True)
    box.advance("1h")
    assert (outcomes(box), seen) == (["sleep", "dead"], [])
    deployed.clear()
    box.client.redrive(job)
    box.advance("1h")
    assert seen == [adds]


@pytest.mark.parametrize("change", ["first step", "after a task", "in a task", "free semaphore", "free limiter"])
def test_a_new_call_that_a_cancel_hits_is_an_added_one_unless_it_had_to_acquire_something(start, change):
    changed = []

    async def flow(ctx: Context):
        shared, booked = asyncio.Semaphore(len(changed)), []

        async def gated():
            async with shared:
                await ctx.astep("audit", int)

        async def book():
            if change != "first step":
                await (asyncio.gather(ctx.astep("book", int)) if change == "after a task" else ctx.astep("book", int))
            booked.append(True)
            if changed and "free" not in change:
                await (asyncio.gather(ctx.astep("audit", int)) if change == "in a task" else ctx.astep("audit", int))
            if change == "free semaphore":
                await gated()
            if change == "free limiter":
                await shared.acquire()
                await asyncio.gather(ctx.astep("audit", int))

        await ctx.astep("load", int)
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(book())
                await ctx.astep("check", until, lambda: bool(booked))
                raise KeyError
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    changed.append(True)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded" if "free" in change else "dead"]


@pytest.mark.parametrize("way", ["booked", "cancelled", "wrapped", "one place"])
def test_a_replay_waits_for_a_semaphore_that_another_run_holds(start, way):
    seen = []

    async def flow(ctx: Context):
        shared, booked, marks = asyncio.Semaphore(2), [], []

        @asynccontextmanager
        async def wrapped():
            async with shared:
                yield

        async def other_run():
            async with wrapped() if way == "wrapped" else shared:
                await asyncio.sleep(0.5)

        async def book(n):
            async with shared:
                marks.append(n)
                ready = lambda: n or bool(booked)  # noqa: E731
                await (
                    ctx.astep(f"book {n}", asyncio.Event().wait)
                    if way == "cancelled"
                    else ctx.astep(f"book {n}", until, ready)
                )
            booked.append(n)

        others = [
            asyncio.create_task(other_run(), context=contextvars.Context()) for _ in seen * (1 + (way != "one place"))
        ]
        await ctx.astep("load", int)
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                for n in range(2):
                    group.create_task(book(n))
                await ctx.astep("pay", until, lambda: len(marks if way == "cancelled" else booked) == 2)
                raise KeyError
        seen.append((marks, booked))
        await asyncio.gather(*others)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), seen[1]) == (["sleep", "succeeded"], seen[0])


def test_a_task_that_has_lost_its_cancelled_step_does_not_run_the_next_one(start):
    deployed, shipped = [], []

    async def flow(ctx: Context):
        asked = []

        async def one(n):
            if not deployed:
                await ctx.astep(f"check {n}", *([asyncio.Event().wait] if n else [until, lambda: bool(asked)]))
            await ctx.astep(f"ship {n}", shipped.append, n)

        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                first, _ = (group.create_task(one(n)) for n in range(2))
                asked.append(await ctx.astep("ask", int))
                await first
                raise KeyError
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    deployed.append(True)
    box.advance("1h")
    assert (outcomes(box), shipped) == (["sleep", "dead"], [0])


def test_one_of_two_replays_that_wait_for_each_other_makes_way():
    halts = []

    async def replay(shared):
        tasks = Branches()
        async with shared:
            await asyncio.sleep(0)
            second = asyncio.create_task(shared.acquire())
            await asyncio.sleep(0)
            waiting = SharedLocks(tasks, "run", halts.append).wait(lambda: not second.done())
            await asyncio.create_task(waiting, context=contextvars.Context())
            second.cancel()

    async def main():
        watch_running_loop()
        shared = asyncio.Semaphore(2)
        await asyncio.gather(replay(shared), replay(shared))

    asyncio.run(main())
    assert [type(each) for each in halts] == [Snooze]


class Gate:
    def __init__(self, lock):
        self.lock = lock

    async def __aenter__(self):
        await self.lock.acquire()

    async def __aexit__(self, *_):
        self.lock.release()


class TimedGate(Gate):
    async def __aenter__(self):
        await asyncio.wait_for(self.lock.acquire(), 60)


class DelegatingGate(Gate):
    async def __aenter__(self):
        await self.lock.__aenter__()


@asynccontextmanager
async def stacked(lock):
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(lock)
        yield


@asynccontextmanager
async def gate(lock):
    await lock.acquire()
    try:
        yield
    finally:
        lock.release()


@pytest.mark.parametrize("way", [Gate, TimedGate, DelegatingGate, gate, stacked, "unseen"])
def test_a_saga_does_not_forget_a_booking_behind_a_busy_gate(start, monkeypatch, way):
    attempts, undone = [], []
    monkeypatch.setattr(branches, "PATIENCE", 0.3 if way == "unseen" else 30)

    async def flow(ctx: Context):
        shared, booked = asyncio.Semaphore(), []
        enter = way if callable(way) else Gate

        async def other_run():
            await shared.acquire() if way == "unseen" else None
            async with nullcontext() if way == "unseen" else enter(shared):
                await asyncio.sleep(0.5)

        async def book():
            async with enter(shared):
                booked.append(await ctx.astep("book", int))

        attempts.append(len(attempts) == 1 and asyncio.create_task(other_run(), context=contextvars.Context()))
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(book())
                await ctx.astep("pay", until, lambda: bool(booked))
                raise KeyError
        await asyncio.gather(*filter(None, attempts[-1:]))
        await ctx.asleep("rest", 60)
        await ctx.astep("undo", undone.extend, booked)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), undone) == (["sleep", *["retry"] * (way == "unseen"), "succeeded"], [0])


def test_a_timeout_at_a_lock_fires_again_although_the_lock_is_free(start):
    paths = []

    async def flow(ctx: Context):
        await ctx.astep("load", int)
        try:
            async with asyncio.timeout(0.1), asyncio.Semaphore(len(paths)):
                await ctx.astep("ship", paths.append, "ship")
        except TimeoutError:
            await ctx.astep("refund", paths.append, "refund")
        await ctx.asleep("rest", 60)
        await ctx.asleep("more", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box)[-1], paths) == ("succeeded", ["refund"])


@pytest.mark.parametrize("holder", ["seen", "unseen", "in a pool"])
def test_a_resume_behind_a_busy_lock_keeps_its_order_or_warns(start, caplog, holder):
    orders = []

    async def flow(ctx: Context):
        shared, pool, order = asyncio.Semaphore(), asyncio.Queue(), []
        pool.put_nowait("token")

        @asynccontextmanager
        async def borrowed():
            token = await pool.get()
            yield
            pool.put_nowait(token)

        async def other_run():
            if holder == "unseen":
                await shared.acquire()
                asyncio.get_running_loop().call_later(0.5, shared.release)
                return
            async with borrowed() if holder == "in a pool" else shared:
                await asyncio.sleep(0.5)

        async def book():
            async with borrowed() if holder == "in a pool" else shared:
                order.append(await ctx.astep("book", str, "book"))

        async def pay():
            await ctx.astep("pay", until, lambda: bool(order))
            order.append("pay")

        others = [asyncio.create_task(other_run(), context=contextvars.Context()) for _ in orders]
        await asyncio.gather(book(), pay())
        await asyncio.gather(*others)
        orders.append(order)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded"]
    assert holder == "unseen" or orders == [["book", "pay"]] * 2
    assert caplog.text.count("stored step 'book' later than") == (orders[0] != orders[1])


SHARED = SimpleNamespace()


@pytest.mark.parametrize("pooled", [False, True])
@pytest.mark.parametrize("freed", [False, True])
@pytest.mark.parametrize("undo", ["at once", "in a task", "never"])
def test_a_saga_does_not_leave_a_booking_behind_a_lock_with_an_unseen_holder(start, monkeypatch, pooled, freed, undo):
    attempts, undone = [], []
    monkeypatch.setattr(branches, "PATIENCE", 30 if freed else 0.3)

    async def flow(ctx: Context):
        attempts.append(booked := [])
        SHARED.locks = {"bank": asyncio.Queue() if pooled else asyncio.Semaphore(0)}

        def free():
            SHARED.locks["bank"].put_nowait("token") if pooled else SHARED.locks["bank"].release()

        if len(attempts) != 2:
            free()
        elif freed:
            asyncio.get_running_loop().call_later(1.5 if pooled else 0.3, free, context=contextvars.Context())

        async def book():
            await (SHARED.locks["bank"].get() if pooled else SHARED.locks["bank"].acquire())
            booked.append(await ctx.astep("book", int))

        async def pay():
            await asyncio.sleep(0.2)
            await ctx.astep("pay", until, lambda: bool(booked))
            raise KeyError

        with suppress(KeyError):
            await asyncio.gather(book(), pay())
        await ctx.asleep("rest", 60)
        if undo != "never":
            step = ctx.astep("undo", undone.append, [*booked])
            await (asyncio.gather(step) if undo == "in a task" else step)
        return booked

    box, job = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep", *["retry"] * (not freed), "succeeded"]
    assert (box.client.wait(job), undone) == ([0], [[0]] * (undo != "never"))


def test_a_replay_that_holds_a_token_makes_way_for_a_stalled_one_that_holds_the_other(start, monkeypatch):
    attempts = []

    async def flow(ctx: Context):
        attempts.append(pool := asyncio.Queue())
        pool.put_nowait(1), pool.put_nowait(2)

        async def with_token(work):
            token = await pool.get()
            await work()
            pool.put_nowait(token)

        if len(attempts) == 2:
            other = asyncio.create_task(with_token(lambda: asyncio.sleep(2)), context=contextvars.Context())
            monkeypatch.setitem(shared_locks._STALLED, "other replay", frozenset([other]))
        await asyncio.gather(
            with_token(lambda: ctx.astep("first", asyncio.sleep, 0.1)),
            with_token(lambda: ctx.astep("second", until, pool.qsize)),
        )
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "snooze", "succeeded"]


@pytest.mark.parametrize("home", ["anyio", "slots", "class", "cache", "list", "deep", "large", "app"])
def test_a_resume_that_has_passed_a_task_at_a_busy_lock_is_retried(start, monkeypatch, home):
    attempts = []
    monkeypatch.setattr(branches, "PATIENCE", 0.2)

    async def flow(ctx: Context):
        attempts.append(order := [])
        lock = (anyio if home == "anyio" else asyncio).Semaphore(int(len(attempts) != 2))
        ctx.app.bank = lock
        (cached := cache(lambda: lock))()
        SHARED.locks = {
            "anyio": lock,
            "slots": make_dataclass("Client", ["lock"], slots=True)(lock),
            "class": type("Client", (), {"lock": lock})(),
            "cache": cached,
            "list": [lock],
            "app": ctx.app,
            "large": dict.fromkeys(range(1500), lock),
            "deep": SimpleNamespace(bank=SimpleNamespace(lock=lock)),
        }[home]

        async def book():
            async with lock:
                order.append(await ctx.astep("book", str, "book"))

        async def pay():
            await ctx.astep("pay", until, lambda: bool(order))
            order.append("pay")
            lock.release()

        await asyncio.gather(book(), pay())
        await ctx.asleep("rest", 60)
        return order

    box, job = start(flow)
    box.advance("1h")
    assert (outcomes(box), box.client.wait(job)) == (["sleep", "retry", "succeeded"], ["book", "pay"])


def test_a_deploy_may_remove_a_step_beside_a_task_that_listens_to_a_shared_queue(start, monkeypatch):
    attempts = []
    monkeypatch.setattr(branches, "PATIENCE", 2)

    async def listen():
        while True:
            await SHARED.events.get()

    async def flow(ctx: Context):
        SHARED.events = asyncio.Queue()
        attempts.append(asyncio.create_task(listen()))
        if len(attempts) == 1:
            await ctx.astep("audit", int)
        await ctx.astep("book", int)
        if len(attempts) == 1:
            raise Snooze(60)
        await ctx.astep("ship", int)
        attempts[-1].cancel()

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["snooze", "succeeded"]


def bank_lock():
    return SHARED.bank()


def bank_pool():
    return SHARED.pool


@pytest.mark.parametrize("pooled", [False, True])
def test_a_resume_waits_for_a_lock_that_only_a_function_knows(start, pooled):
    attempts = []

    def prepare():
        lock, SHARED.pool = asyncio.Semaphore(0), asyncio.Queue()
        SHARED.bank = lambda: lock
        free = (SHARED.pool.put_nowait, "token") if pooled else (lock.release,)
        asyncio.get_running_loop().call_later(1.5 * len(attempts), *free, context=contextvars.Context())

    async def flow(ctx: Context):
        prepare()
        attempts.append(booked := [])

        async def book():
            shared = bank_pool() if pooled else bank_lock()
            await (shared.get() if pooled else shared.acquire())
            booked.append(await ctx.astep("book", int))

        async def pay():
            await asyncio.sleep(0.2)
            await ctx.astep("pay", until, lambda: bool(booked))
            raise KeyError

        with suppress(KeyError):
            await asyncio.gather(book(), pay())
        await ctx.asleep("rest", 60)
        return booked

    box, job = start(flow)
    box.advance("1h")
    assert (outcomes(box), box.client.wait(job)) == (["sleep", "succeeded"], [0])


@pytest.mark.parametrize("kind", [asyncio.Condition, asyncio.Semaphore])
def test_tasks_may_come_to_a_lock_that_their_run_holds_in_another_order(start, monkeypatch, kind):
    attempts = []
    monkeypatch.setattr(branches, "PATIENCE", 2)

    async def flow(ctx: Context):
        SHARED.turn, first = kind(), int(bool(attempts))
        attempts.append(first)

        async def one(n):
            await asyncio.to_thread(time.sleep, 0.2 * (n != first))
            async with AsyncExitStack() as stack:
                await stack.enter_async_context(SHARED.turn)
                await ctx.astep(f"book {n}", int)

        await asyncio.gather(one(0), one(1))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded"]


def test_a_saga_does_not_leave_a_booking_behind_a_lock_that_stays_taken(start, monkeypatch):
    attempts = []
    monkeypatch.setattr(branches, "PATIENCE", 0.3)

    async def flow(ctx: Context):
        attempts.append(booked := [])

        async def book():
            async with asyncio.Semaphore(int(len(attempts) != 2)):
                booked.append(await ctx.astep("book", int))

        async def pay():
            await ctx.astep("pay", until, lambda: bool(booked))
            raise KeyError

        with suppress(KeyError):
            await asyncio.gather(book(), pay())
        await ctx.asleep("rest", 60)
        return booked

    box, job = start(flow)
    box.advance("1h")
    assert (outcomes(box), box.client.wait(job)) == (["sleep", "retry", "succeeded"], [0])


@pytest.mark.parametrize("legs", [1, 2])
def test_a_resume_waits_for_a_busy_lock_although_its_run_holds_another(start, legs):
    attempts = []

    async def flow(ctx: Context):
        SHARED.locks = {"hotel": asyncio.Semaphore(int(not attempts)), "flight": asyncio.Semaphore()}
        asyncio.get_running_loop().call_later(0.5, SHARED.locks["hotel"].release, context=contextvars.Context())
        attempts.append(booked := [])

        async def book(kind, n):
            async with SHARED.locks[kind]:
                await ctx.astep(f"{kind} {n}", until, lambda: kind == "hotel" or bool(booked))
            booked.append(kind)

        await asyncio.gather(book("hotel", 0), *(book("flight", n) for n in range(legs)))
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert attempts == [["hotel", *["flight"] * legs]] * 2
