"""The rules for handlers that have steps, in a sandbox. tests/store/steps/test_steps.py tries each store."""

import asyncio
import time
import typing
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from enum import StrEnum
from typing import TypedDict

import anyio
import pytest
import uvloop
from rota import App, Context, NoSignal, Retry, UsageError
from rota.testing import Sandbox
from rota.workers.attempts import judge_attempt
from rota.workers.concurrency import event_loop
from rota.workers.concurrency.run_queue import with_routing
from rota.workers.steps import step_parking, step_state

from tests.waiting import BOUND


@pytest.fixture
def start():
    """Submits a job of a handler, and runs it. Returns the sandbox and the job."""
    boxes = []

    def start(function, **options):
        app = App("shop")
        handler = app.handler(name="flow", retry=Retry(attempts=3), **options)(function)
        app.handler(name="other")(lambda: None)
        boxes.append(box := Sandbox(app))
        job = box.client.submit(handler.call())
        box.run_due()
        return box, job

    yield start
    for box in boxes:
        box.close()


def outcomes(box):
    return [run.outcome for run in box.runs if run.handler == "flow"]


def other(ctx):
    return ctx.app.handlers["other"].call()


def failing(*errors):
    """A function that raises these errors one after the other, and then succeeds. Its `calls` has None for a success."""

    def ship():
        ship.calls.append(error := next(left, None))
        if error:
            raise error

    left, ship.calls = iter(errors), []
    return ship


def redrive(box, job, **options):
    """Redrives a run, and returns how it ends."""
    box.client.redrive(job, **options)
    box.advance("1h")
    return outcomes(box)[-1]


@dataclass
class Price:
    amount: Decimal
    day: date


def price() -> Price:
    return Price(Decimal("1.10"), date(2026, 1, 2))


def pair() -> tuple[int, dict]:
    return (1, {"b": 1, "a": 2})


def test_the_first_call_and_later_attempts_get_the_same_value(start):
    seen = []

    def flow(ctx: Context):
        seen.append(repr([ctx.step("price", price), ctx.step("pair", pair)]))
        ctx.sleep("rest", "30d")

    box, _ = start(flow)
    box.advance("31d")
    assert outcomes(box) == ["sleep", "succeeded"]
    assert seen == [repr([price(), pair()])] * 2


@pytest.mark.tier("rest")
def test_a_deploy_may_reorder_steps_but_not_change_the_type_of_one(start):
    calls, changed, names = [], [], ["a", "b"]

    def number() -> int:
        return 1

    def text() -> str:
        return "one"

    def flow(ctx: Context):
        for name in names:
            ctx.step(name, calls.append, name)
        ctx.sleep("first", "1d")
        ctx.step("typed", text if changed else number)
        ctx.sleep("second", "1d")

    box, job = start(flow)
    names[:] = ["b", "a"]
    box.advance("25h")
    changed.append(True)
    box.advance("26h")  # the run first waits an hour for a newer worker
    assert calls == ["a", "b"]
    assert "step 'typed' does not fit the return annotation" in box.client.get(job).dead[0]["reason"]


def in_block(ctx):
    with ctx.transaction():
        ctx.step("a", int)


def after_portion(ctx):
    with ctx.transaction(checkpoint=1):
        pass
    ctx.step("a", int)


async def later():
    pass


@pytest.mark.parametrize(
    ("flow", "reason"),
    [
        (lambda ctx: [ctx.step("a", int) for _ in range(2)], "already used that name"),
        (lambda ctx: [ctx.wait_for("a", timeout=0, default=1) for _ in range(2)], "already used that name"),
        (lambda ctx: ctx.step("a", ctx.sleep, "b", 1), "inside another step"),
        (lambda ctx: [ctx.follow(other(ctx)), ctx.sleep("a", 1)], "each resume would record again"),
        (lambda ctx: [ctx.submit(other(ctx)), ctx.sleep("a", 1)], "each resume would do again"),
        (lambda ctx: [ctx.app.client.submit(other(ctx)), ctx.sleep("a", 1)], "each resume would do again"),
        (after_portion, "each resume would do again"),
        (in_block, "is open"),
        (lambda ctx: ctx.step("a", ctx.result, 1), "which a resume skips"),
        (lambda ctx: ctx.step("a", object), "cannot be stored"),
        (lambda ctx: ctx.step("a", lambda: "x" * 1_100_000), "the limit is 1048576"),
        (lambda ctx: ctx.step("a", lambda: "\0"), "NUL character"),
        (lambda ctx: ctx.step("a", later), "await ctx.astep"),
        (lambda ctx: [ctx.step(str(n), int) for n in range(6)], "limit of 5 steps"),
        (lambda ctx: ctx.wait_for("a", timeout=0), "no signal 'a' has come"),
    ],
)
def test_a_mistake_kills_the_run_at_once_with_a_remedy(start, monkeypatch, flow, reason):
    monkeypatch.setattr(step_state, "MOST_STEPS", 5)
    box, job = start(flow)
    assert outcomes(box) == ["dead"]
    assert reason in box.client.get(job).dead[0]["reason"]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("caught", [Exception, BaseException])
def test_a_handler_cannot_swallow_its_suspension(start, caught):
    calls = []

    def flow(ctx: Context):
        with suppress(caught):
            ctx.sleep("rest", "1d")
        with suppress(caught):
            ctx.step("after", calls.append, 1)
        ctx.follow(other(ctx))

    box, _ = start(flow)
    assert (outcomes(box), calls, list(box.client.jobs())) == (["sleep"], [], [])
    box.advance("25h")
    assert ([run.handler for run in box.runs], calls) == (["flow", "flow", "other"], [1])


@pytest.mark.tier("rest")
def test_a_timeout_without_a_default_raises_at_each_resume(start):
    def flow(ctx: Context):
        try:
            return ctx.wait_for("paid", timeout="1d")
        except NoSignal:
            ctx.sleep("grace", "1d")
            return "reminded"

    box, job = start(flow)
    box.advance("25h")
    box.client.signal(job, "paid", True)
    box.advance("1d")
    assert box.client.wait(job, 0) == "reminded"


@pytest.mark.tier("rest")
@pytest.mark.parametrize("group", [False, True], ids=["gather", "TaskGroup"])
def test_steps_beside_a_wait_end_before_the_run_sleeps_and_each_wait_can_wake_it(start, group):
    calls = []

    async def slow(n: int) -> int:
        await asyncio.sleep(0.03)
        calls.append(n)
        return n

    async def flow(ctx: Context):
        async def branch():
            return [await ctx.astep("a", slow, 1), await ctx.astep("b", calls.append, 2)]

        async def timer():
            await ctx.asleep("rest", "1d")
            await ctx.astep("c", slow, 3)

        parts = [ctx.await_for("go"), timer(), branch()]
        if not group:
            return await asyncio.gather(*parts)
        async with asyncio.TaskGroup() as tasks:
            running = [tasks.create_task(part) for part in parts]
        return [task.result() for task in running]

    box, job = start(flow)
    assert calls == [1, 2]
    box.advance("25h")
    assert calls == [1, 2, 3]
    box.client.signal(job, "go", "now")
    box.run_due()
    assert (outcomes(box), box.client.wait(job, 0)) == (["sleep", "sleep", "succeeded"], ["now", None, [1, None]])


def test_a_worker_that_dies_after_a_step_does_not_repeat_it(start):
    calls = []
    box, job = start(lambda ctx: [ctx.wait_for("go"), ctx.step("pay", calls.append, 1)])
    box.kill_worker()
    box.client.signal(job, "go")
    box.run_due()
    assert (outcomes(box), calls) == (["sleep", "lost", "succeeded"], [1])


@pytest.mark.parametrize(
    ("name", "value", "cause"),
    [("", 1, "not empty"), ("go ", 1, "no spaces"), ("go", {1}, "JSON"), ("go", "x" * 2**20, "the limit is")],
    ids=["empty", "space", "set", "large"],
)
def test_an_invalid_signal_is_refused(start, name, value, cause):
    box, job = start(lambda ctx: ctx.wait_for("go"))
    with pytest.raises(UsageError, match=cause):
        box.client.signal(job, name, value)


@pytest.mark.parametrize("fails", [False, True], ids=["returns", "raises"])
def test_a_write_from_a_thread_that_is_not_inside_its_step_is_not_dropped_in_silence(start, fails):
    def fan_out(ctx):
        with ThreadPoolExecutor(1) as threads:
            threads.submit(ctx.follow, other(ctx)).result()
        if fails:
            raise KeyError

    def flow(ctx: Context):
        with suppress(KeyError):
            ctx.step("fan out", fan_out, ctx)

    box, job = start(flow)
    view = box.client.get(job)
    assert [(run.handler, run.outcome) for run in box.runs] == [("flow", "dead")]
    assert [(step["step_name"], step["ended_at"]) for step in view.steps] == [("fan out", None)]
    assert "copy_context" in view.dead[0]["reason"]


def test_a_submit_beside_a_wait_is_not_repeated_in_silence(start):
    async def flow(ctx: Context):
        await asyncio.gather(ctx.asleep("rest", "1d"), ctx.asubmit(other(ctx)))

    box, job = start(flow)
    box.advance("2d")
    assert [run.handler for run in box.runs].count("other") <= 1
    assert "each resume would do again" in box.client.get(job).dead[0]["reason"]


async def after_a_while(value, seconds=0.02):
    await asyncio.sleep(seconds)
    if isinstance(value, Exception):
        raise value
    return value


@pytest.mark.parametrize("way", ["wait first", "step first", "awaited later", "outside a step"])
def test_an_error_beside_a_wait_fails_the_attempt(start, way):
    async def flow(ctx: Context):
        ask = after_a_while(KeyError()) if way == "outside a step" else ctx.astep("ask", after_a_while, KeyError())
        if way == "awaited later":
            task = asyncio.create_task(ask)
            return [await ctx.await_for("answer"), await task]
        return await asyncio.gather(*[ctx.await_for("answer"), ask][:: 1 if way == "wait first" else -1])

    box, _ = start(flow)
    box.advance("1d")
    assert outcomes(box) == ["retry", "retry", "dead"]


@pytest.mark.tier("rest")
@pytest.mark.parametrize("join", ["gather", "TaskGroup", "wait", "as_completed"])
def test_a_run_does_not_sleep_while_a_task_works_outside_the_steps(start, join):
    calls = []

    async def flow(ctx: Context):
        async def branch():
            await asyncio.sleep(0.05)
            await ctx.astep("ask", calls.append, 1)

        parts = [ctx.await_for("answer"), branch()]
        if join == "TaskGroup":
            async with asyncio.TaskGroup() as tasks:
                return [tasks.create_task(part).get_name() for part in parts]
        if join == "wait":
            return len(await asyncio.wait(map(asyncio.create_task, parts)))
        return (
            await asyncio.gather(*parts) if join == "gather" else [await each for each in asyncio.as_completed(parts)]
        )

    box, _ = start(flow)
    assert (outcomes(box), calls) == (["sleep"], [1])


@pytest.mark.tier("rest")
@pytest.mark.parametrize("kind", ["signals", "steps"])
def test_a_race_has_the_same_winner_at_each_resume(start, kind):
    winners = []

    async def flow(ctx: Context):
        if kind == "signals":
            parts = [ctx.await_for("yes"), ctx.await_for("no")]
        else:
            parts = [ctx.astep("slow", after_a_while, "yes", 0.3), ctx.astep("fast", after_a_while, "no", 0)]
        tasks = [asyncio.create_task(part) for part in parts]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        winners.append([task.result() for task in done])
        await ctx.asleep("rest", "2d")

    box, job = start(flow)
    for name in ("no", "yes"):
        box.client.signal(job, name, name)
        box.advance("1h")
    box.advance("2d")
    assert outcomes(box)[-1] == "succeeded"
    assert winners == [["no"]] * max(2, len(winners))


def test_a_step_that_ends_after_its_sibling_has_failed_is_stored(start):
    calls = []

    async def charge():
        calls.append(await after_a_while(1, 0.05))

    async def flow(ctx: Context):
        await asyncio.gather(ctx.astep("charge", charge), ctx.astep("bad", after_a_while, KeyError(), 0))

    box, _ = start(flow)
    box.advance("1d")
    assert (outcomes(box), calls) == (["retry", "retry", "dead"], [1])


def test_no_step_begins_after_a_cancel(start):
    calls = []

    def flow(ctx: Context):
        ctx.step("first", calls.append, 1)
        ctx._whole.cancelled = True  # as the worker does when it hears of the cancel
        ctx.step("second", calls.append, 2)

    box, _ = start(flow)
    assert (outcomes(box), calls) == (["cancelled"], [1])


def test_no_step_begins_after_the_timeout(start):
    calls = []

    def flow(ctx: Context):
        ctx.step("first", time.sleep, 0.02)
        ctx.step("second", calls.append, 2)

    box, job = start(flow, timeout=0.01)
    assert (outcomes(box), calls) == (["retry"], [])
    assert "did not end within its timeout" in box.client.get(job).runs[0]["errors"][0]["message"]


@pytest.mark.parametrize("way", ["step", "sleep", "wait", "task", "sync handler"])
def test_a_handler_that_forgets_to_await_a_step_does_not_succeed(start, way):
    forgotten = []

    def forget(ctx: Context):
        calls = {"sleep": lambda: ctx.asleep("a", "1d"), "wait": lambda: ctx.await_for("a")}
        forgotten.append(calls.get(way, lambda: ctx.astep("a", int))())

    async def flow(ctx: Context):
        forget(ctx)
        if way == "task":
            asyncio.create_task(forgotten.pop()).add_done_callback(lambda task: task.cancelled() or task.exception())

    box, job = start(forget if way == "sync handler" else flow)
    for coroutine in forgotten:
        coroutine.close()
    assert "step 'a' has not begun: await it" in box.client.get(job).dead[0]["reason"]


def reason(box, job):
    return box.client.get(job).dead[0]["reason"]


@pytest.mark.parametrize("mistake", ["name", "result", "bad name", "nested", "timeout"])
def test_a_handler_cannot_hide_a_refusal(start, mistake):
    calls = []

    def swallows(ctx):
        with suppress(Exception):
            ctx.sleep("inside", 1)

    def flow(ctx: Context):
        ctx.step("a", time.sleep, 0.06 * (mistake == "timeout"))
        arguments = {
            "result": ("b", object),
            "bad name": (" b", int),
            "nested": ("b", swallows, ctx),
            "name": ("a", int),
        }
        with suppress(Exception):
            ctx.step(*arguments.get(mistake, ("b", int)))
        with suppress(Exception):
            ctx.step("undo", calls.append, 1)

    box, _ = start(flow, **({"timeout": 0.05} if mistake == "timeout" else {}))
    assert (outcomes(box), calls) == (["retry" if mistake in {"bad name", "timeout"} else "dead"], [])


class Carrier(StrEnum):
    POST = "post"


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    "value", [(1, 2), {7: 1}, {"a": Decimal(1)}, Carrier.POST, date(2026, 1, 2), float("nan")], ids=repr
)
def test_a_value_that_is_refused_as_an_argument_is_refused_as_a_result_and_as_a_signal(start, value):
    box, job = start(lambda ctx: ctx.step("a", lambda: value))
    assert "the result of step 'a' cannot be stored" in reason(box, job)
    with pytest.raises(UsageError):
        box.app.handler(name="takes")(lambda value: None).call(value)
    with pytest.raises(UsageError):
        box.client.signal(job, "go", value)


def test_the_methods_of_rota_and_classes_return_their_types(start):
    def flow(ctx: Context):
        made = [ctx.step("submit", ctx.submit, other(ctx)), *ctx.step("many", ctx.app.client.submit_many, [other(ctx)])]
        made += [ctx.step("signal", ctx.app.client.signal, ctx.job_id, "go"), ctx.step("class", Decimal, "1.5")]
        return [type(each).__name__ for each in made]

    box, job = start(flow)
    assert box.client.wait(job, 0) == ["JobRef", "JobRef", "Signalled", "Decimal"]


def test_a_length_that_has_passed_counts_as_zero(start):
    box, job = start(lambda ctx: [ctx.sleep("a", timedelta(days=-1)), ctx.wait_for("b", timeout=-0.5, default=2)])
    assert box.client.wait(job, 0) == [None, 2]


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    ("later", "seen"),
    [
        (["a", "b", "c"], ["b", 1]),
        (["b"], ["b", 1]),
        ("b", 1),
        ("a", "now waits only for"),
    ],
)
def test_a_named_wait_keeps_its_outcome_if_a_deploy_changes_its_signals(start, later, seen):
    signals = [["a", "b"]]

    def flow(ctx: Context):
        got = ctx.wait_for(signals[-1], name="answer")
        ctx.sleep("rest", "1d")
        return list(got) if isinstance(got, tuple) else got

    box, job = start(flow)
    box.client.signal(job, "b", 1)
    box.run_due()
    signals.append(later)
    box.advance("2d")
    assert seen in reason(box, job) if isinstance(seen, str) else box.client.wait(job, 0) == seen


def test_an_async_step_awaits_what_a_sync_function_returns(start):
    async def flow(ctx: Context):
        return await ctx.astep("a", lambda: after_a_while(7, 0))

    box, job = start(flow)
    assert box.client.wait(job, 0) == 7


def test_a_sync_step_refuses_an_async_transaction_which_it_could_not_commit(start):
    async def writes(ctx):
        async with ctx.transaction():
            pass

    box, job = start(lambda ctx: ctx.step("a", lambda: asyncio.run(writes(ctx))))
    box.advance("1h")
    assert "is not async" in reason(box, job)


def test_a_stopping_worker_hands_over_between_two_steps(start):
    calls = []

    def flow(ctx: Context):
        ctx._pools.stopping = lambda: calls == [0]
        if calls:
            calls.append("resumed")
        for n in range(2):
            ctx.step(str(n), calls.append, n)

    box, _ = start(flow)
    assert (outcomes(box), calls) == (["release", "succeeded"], [0, "resumed", 1])


def test_a_sleeping_run_shows_its_progress(start):
    box, job = start(lambda ctx: [ctx.progress(0.5, "with the editor"), ctx.wait_for("go")])
    assert box.client.get(job).runs[0]["progress"]["note"] == "with the editor"


def test_explain_names_a_signal_that_no_wait_has_taken(start):
    box, job = start(lambda ctx: ctx.wait_for("go"))
    for name in ("og", "go"):
        box.client.signal(job, name)
    box.run_due()
    assert [each.text[-12:] for each in box.client.explain(job) if each.code == "unread_signal"] == ["signal 'og'."]


async def shielded(wait):
    return await asyncio.shield(wait)


async def in_anyio(wait):
    async with anyio.create_task_group() as group:
        group.start_soon(lambda: wait)


async def in_generator(wait):
    @asynccontextmanager
    async def tasks():
        async with asyncio.TaskGroup() as group:
            yield group

    async with tasks() as group:
        group.create_task(wait)


@pytest.mark.tier("rest")
@pytest.mark.parametrize("around", [shielded, in_anyio, in_generator])
def test_a_run_sleeps_while_a_task_awaits_its_wait_in_another_way(start, around):
    async def flow(ctx: Context):
        await around(ctx.asleep("rest", "1d"))
        return asyncio.get_running_loop().get_task_factory()

    box, job = start(flow)
    box.advance("2d")
    assert (outcomes(box), box.client.wait(job, 0)) == (["sleep", "succeeded"], None)


def test_a_run_does_not_sleep_past_a_gather_of_threads(start):
    calls = []

    async def flow(ctx: Context):
        async def ask():
            await asyncio.gather(asyncio.get_running_loop().run_in_executor(None, time.sleep, 0.1))
            await ctx.astep("ask", calls.append, 1)

        await asyncio.gather(ask(), ctx.await_for("answer"))

    box, _ = start(flow)
    assert (outcomes(box), calls) == (["sleep"], [1])


def test_a_step_that_a_task_has_just_called_runs_although_the_handler_returns(start):
    calls, tasks = [], []

    async def flow(ctx: Context):
        tasks.append(asyncio.create_task(ctx.astep("tell", calls.append, 1)))
        await asyncio.sleep(0)

    box, _ = start(flow)
    assert (outcomes(box), calls) == (["succeeded"], [1])


def test_a_wait_ends_while_a_step_runs_beside_it(start):
    async def flow(ctx: Context):
        tasks = [
            asyncio.create_task(each) for each in (ctx.astep("slow", asyncio.Event().wait), ctx.asleep("rest", 0.05))
        ]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        tasks[0].cancel()
        return done == {tasks[1]}

    box, job = start(flow)
    assert box.client.wait(job, 0) is True


async def late_timer(ctx, deployed):
    task = asyncio.create_task(ctx.astep("slow", after_a_while, 1, 0.5))
    await ctx.astep("other", int)
    return bool((await asyncio.wait([task], timeout=0.01))[0]), await ctx.astep("after", int), await task


async def beside_a_listener(ctx, deployed):
    listener = asyncio.create_task(ctx.await_for("abort"))
    for n in range(2):
        await ctx.astep(f"load {n}", int)
    task = asyncio.create_task(ctx.astep("slow", after_a_while, 1, 0.5))
    in_time = bool((await asyncio.wait([task], timeout=0.01))[0])
    listener.cancel()
    return in_time, await ctx.astep("after", int), await task


async def timeout_in_a_sleep(ctx, deployed):
    reached = []
    with suppress(TimeoutError):
        async with asyncio.timeout(0.5):
            for n, seconds in enumerate([0.02, 0.02, 1]):
                await ctx.astep(f"poll {n}", int)
                await asyncio.sleep(seconds)
                reached.append(n)
    return reached


async def timeout_of_an_event(ctx, deployed):
    with anyio.move_on_after(0.3) as scope:
        await asyncio.gather(ctx.astep("one", int), ctx.astep("two", int))
        await asyncio.Event().wait()
    return scope.cancelled_caught


async def polled_task(ctx, deployed):
    await ctx.astep("first", int)
    task, looks = asyncio.create_task(ctx.astep("slow", after_a_while, 1, 0.5)), 0
    while not task.done():
        await asyncio.sleep(0.2)
        looks += 1
    return looks


@pytest.fixture(params=["asyncio", "uvloop"])
def any_loop(request, monkeypatch):
    with asyncio.Runner(loop_factory=with_routing(uvloop.Loop)) as runner:
        if request.param == "uvloop":
            monkeypatch.setattr(event_loop, "take", lambda: runner)
            monkeypatch.setattr(event_loop, "give_back", lambda _: None)
        yield


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    "race",
    [
        late_timer,
        beside_a_listener,
        timeout_in_a_sleep,
        timeout_of_an_event,
        polled_task,
    ],
)
def test_a_race_ends_in_the_same_way_at_each_resume(any_loop, start, race):
    seen = []

    async def flow(ctx: Context):
        seen.append(await race(ctx, bool(seen)))
        await asyncio.gather(ctx.asleep("rest", "1d"), ctx.asleep("more", "2d"))

    box, _ = start(flow)
    box.advance("3d")
    assert (outcomes(box), seen) == (["sleep", "sleep", "succeeded"], seen[:1] * 3)


def test_a_step_cannot_swallow_its_cancel(start):
    async def collect():
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        return "a part"

    async def flow(ctx: Context):
        with suppress(TimeoutError):
            return await asyncio.wait_for(ctx.astep("collect", collect), 0.05)
        return "late"

    box, job = start(flow)
    assert box.client.wait(job, 0) == "late"


@pytest.mark.parametrize("join", ["wait", "gather"])
def test_a_suspended_wait_does_not_look_like_one_that_has_ended(start, join):
    went_on = []

    async def flow(ctx: Context):
        tasks = [asyncio.create_task(each) for each in (ctx.await_for("go"), ctx.asleep("rest", "1d"))]
        await (asyncio.wait(tasks) if join == "wait" else asyncio.gather(*tasks, return_exceptions=True))
        went_on.append(1)

    box, _ = start(flow)
    assert (outcomes(box), went_on) == (["sleep"], [])


def test_a_gather_collects_the_timeouts_of_its_waits(start):
    async def flow(ctx: Context):
        waits = [ctx.await_for(str(n), timeout=f"{n}h") for n in (1, 2)]
        return [type(each).__name__ for each in await asyncio.gather(*waits, return_exceptions=True)]

    box, job = start(flow)
    box.advance("3h")
    assert box.client.wait(job, 0) == ["NoSignal"] * 2


def test_many_waits_do_not_keep_each_other_in_the_worker(start, monkeypatch):
    async def flow(ctx: Context):
        await asyncio.gather(*(ctx.await_for(str(n)) for n in range(30)))

    monkeypatch.setattr(step_parking, "POLL_SECONDS", (0.001, 0.001))
    box, _ = start(flow, timeout=BOUND)
    assert outcomes(box) == ["sleep"]


@dataclass
class Taxed(Price):
    tax: int


@dataclass
class Undated:
    amount: Decimal


@pytest.mark.tier("rest")
@pytest.mark.parametrize("new", [Taxed, Undated])
@pytest.mark.parametrize("way", ["step", "call", "call_all"])
def test_a_result_never_comes_as_a_dict_after_a_deploy_has_changed_its_class(way, new):
    def changed() -> new: ...

    functions, seen = [price], []

    def flow(ctx: Context):
        call = App("shop").handler(name="price")(functions[-1]).call()
        with suppress(Exception):
            given = {"step": functions[-1], "call": call, "call_all": [call]}[way]
            result = getattr(ctx, way)("price", given)
            seen.append(type(result[0] if way == "call_all" else result))
        ctx.sleep("rest", 60)

    app = App("shop")
    app.handler(price)
    handler = app.handler(name="flow")(flow)
    with Sandbox(app) as box:
        box.client.submit(handler.call())
        box.run_due()
        functions.append(changed)
        box.advance("61s")
        assert (outcomes(box)[-1], seen) == (("snooze", [Price]) if new is Taxed else ("succeeded", [Price, Undated]))


class Payment(TypedDict):
    amount: Decimal


def run_parent(function):
    """Returns what a saga has got from a child, and the reason of its death."""
    app, seen = App("shop"), []
    child = app.handler(function)

    @app.handler
    def flow(ctx: Context):
        try:
            seen.append(ctx.call("pay", child.call()))
        finally:
            ctx.step("undo", int)

    with Sandbox(app) as box:
        job = box.client.submit(flow.call())
        box.run_due()
        return seen, "".join(each["reason"] for each in box.client.get(job).dead)


@pytest.mark.parametrize("value", [{}, {"amount": "5", "refunded": True}])
def test_a_dict_that_does_not_match_its_typed_dict_reaches_the_parent_unchanged(value):
    def pay() -> Payment:
        return value

    assert run_parent(pay) == ([value], "")


def test_a_dict_does_not_lose_keys_to_a_class_in_its_union():
    @dataclass
    class Count:
        n: int

    def count() -> Count | dict:
        return {"n": 1, "more": 2}

    seen, why = run_parent(count)
    assert (seen, "would reach" in why) == ([], True)


def test_the_reason_of_an_undone_saga_advises_nothing_that_ignores_or_hides_a_childs_work(monkeypatch):
    def pay(): ...

    def as_in_0_6(attempt, value):
        return attempt.end("succeeded", "the result was not stored: it has 100002 bytes")

    monkeypatch.setattr(judge_attempt, "success", as_in_0_6)

    _, why = run_parent(pay)
    assert "ResultLost: child" in why
    assert "catch ResultLost" not in why
    assert "committed" in why


Power = StrEnum("Power", "on")


class Machine(typing.TypedDict):
    power: Power


@pytest.mark.parametrize(
    ("hint", "value", "refusal"),
    [
        (Power | str, Power.on, "would reach"),
        (Machine, {"power": Power.on}, ""),
        (Power, Power.on, ""),
        (str, Power.on, ""),
    ],
)
def test_an_annotated_enum_does_not_reach_the_parent_as_text(hint, value, refusal):
    def boot() -> hint:
        return value

    seen, why = run_parent(boot)
    assert (seen, refusal in why) == ([] if refusal else [value], True)


def test_the_refusal_of_a_steps_result_says_why_its_annotation_does_not_count(start):
    def pay() -> tuple[Decimal, asyncio.Lock | None]:
        return Decimal(1), None

    def flow(ctx: Context):
        ctx.step("pay", pay)

    assert "Rota cannot use its annotation" in reason(*start(flow))
