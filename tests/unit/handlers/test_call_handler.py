"""Handlers as ordinary Python: other callables than plain functions, lazy results, exits and context variables."""

from __future__ import annotations

import asyncio
import decimal
import io
import signal
import sqlite3
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial, singledispatch, wraps
from multiprocessing.pool import ThreadPool
from threading import Event
from uuid import UUID

import pytest
import sqlalchemy as sa
from asgiref.sync import async_to_sync
from pydantic import BaseModel
from rota import App, Context, Retry, UsageError, current_run
from rota.testing import Sandbox
from rota.workers.concurrency import event_loop

ID = UUID("0199c1d2-7b31-7c0e-8000-000000000001")
tenant = ContextVar("tenant", default=None)


def run(function, app=None, /, **args):
    """The only attempt of a function, as a handler."""
    app = app or App("shop")
    handler = app.handler(name="work", retry=Retry(attempts=1))(function)
    with Sandbox(app) as sandbox:
        sandbox.client.submit(handler.call(**args))
        (ran,) = sandbox.run_due()
    return ran


def passing(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def blocking(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return asyncio.run(function(*args, **kwargs))

    return wrapper


def forgetful(function):
    @wraps(function)
    async def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


async def version(ctx: Context, order: UUID) -> int:
    await asyncio.sleep(0)
    assert current_run() is ctx
    return order.version


async def version_from(ctx: Context, order: UUID, database: sqlite3.Connection) -> int:
    return await version(ctx, order)


async def in_a_task(ctx: Context, order: UUID):
    return asyncio.create_task(version(ctx, order))


def in_a_future(order: UUID):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(lambda: order.version)


class Versions:
    def __init__(self):
        self.call = self.invoke = "a handler has these names, too"

    async def __call__(self, ctx: Context, order: UUID) -> int:
        return await version(ctx, order)

    def plain(self, order: UUID) -> int:
        return order.version


CALLABLES = {
    "a plain decorator": passing(version),
    "a decorator with its own loop": blocking(version),
    "a decorator that does not await": forgetful(version),
    "a partial": partial(version_from, database=None),
    "a partial of a decorated function": partial(passing(version_from), database=None),
    "a partial of an object": partial(Versions()),
    "an object": Versions(),
    "a method": Versions().plain,
    "a task": in_a_task,
    "a future": in_a_future,
}


@pytest.mark.tier("rest")
@pytest.mark.parametrize("kind", CALLABLES)
def test_any_callable_runs_to_its_end_with_the_annotated_types(kind):
    ran = run(CALLABLES[kind], order=ID)
    assert (ran.outcome, ran.result) == ("succeeded", 7)


def test_partials_and_objects_have_a_default_name():
    app = App("shop")
    handlers = [app.handler(partial(version_from, database=None)), app.handler(Versions())]
    assert [(each.name, each.is_async, list(each.schema["properties"])) for each in handlers] == [
        ("version_from", True, ["order"]),
        ("Versions", True, ["order"]),
    ]


def test_a_wrapper_that_hides_the_parameters_is_refused_with_a_remedy():
    with pytest.raises(UsageError, match=r"put @functools.wraps\(function\) above the wrapper"):
        App("shop").handler(name="work")(lambda *args, **kwargs: version(*args, **kwargs))  # noqa: PLW0108


def test_a_hook_surrounds_the_coroutine_of_a_decorated_handler():
    app, seen = App("shop"), []

    @passing
    async def fails():
        seen.append(tenant.get())
        raise ValueError("no")

    @app.around_run
    def hook(_):
        tenant.set("acme")
        try:
            yield
        except ValueError as error:
            seen.append(str(error))

    assert run(fails, app).outcome == "dead"
    assert seen == ["acme", "no"]


def test_an_async_hook_can_be_a_partial_and_works_with_a_decorated_async_handler():
    app, seen = App("shop"), []

    async def hook(text, _):
        yield
        seen.append(text)

    app.around_run(partial(hook, "left"))
    assert (run(passing(version), app, order=ID).result, seen) == (7, ["left"])


def test_a_decorated_async_handler_can_use_its_transaction():
    @passing
    async def work(ctx):
        async with ctx.transaction() as connection:
            return await connection.scalar(sa.text("select 7"))

    assert run(work).result == 7


def numbers():
    yield 1


async def numbers_later():
    yield 1


def closed_coroutine():
    coroutine = asyncio.sleep(0)
    coroutine.close()  # or Python would warn about it
    return coroutine


@dataclass(slots=True)
class Box:
    content: object


class Parcel(BaseModel):
    content: object


LAZY = {
    "Box with a coroutine": lambda: Box(closed_coroutine()),
    "Parcel with a coroutine": lambda: Parcel(content=[closed_coroutine()]),
    "dict_values with a map": {"a": map(print, [1])}.values,
    "generator": numbers,
    "async_generator": numbers_later,
    "map": lambda: map(print, [1]),
    "_GeneratorContextManager": contextmanager(numbers),
    "list with a coroutine": lambda: [closed_coroutine()],
    "dict with a Future": lambda: {"sent": [Future()]},
}


@pytest.mark.tier("rest")
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("kind", LAZY)
def test_a_run_that_returns_its_work_undone_is_dead(kind, is_async):
    def work():
        return LAZY[kind]()

    ran = run(forgetful(work) if is_async else work)
    assert ran.outcome == "dead"
    assert f"handler work returned a {kind}, whose work is not done" in str(ran.error)


def returning_the_next(values):
    """A handler that sets its result, so that the store need not hold the value that it returns."""

    def work(ctx):
        ctx.result(None)
        return next(values)

    return work


def test_a_call_in_a_multiprocessing_pool_counts_only_if_it_has_succeeded():
    go = Event()
    with ThreadPool(1) as pool:
        done, failed, pending = (pool.apply_async(each) for each in (int, lambda: 1 / 0, go.wait))
        failed.wait()
        results = iter([done, failed, pending])
        runs = [run(returning_the_next(results)) for _ in range(3)]
        go.set()
    assert [each.outcome for each in runs] == ["succeeded", "dead", "dead"]
    assert "call its get()" in str(runs[2].error)


def test_the_map_of_an_executor_has_its_own_remedy():
    def work():
        with ThreadPoolExecutor(1) as pool:
            return pool.map(int, "x")

    assert "whose work is not done: loop over it in the handler, or return a list" in str(run(work).error)


@pytest.mark.parametrize(
    ("decorator", "remedy"), [(async_to_sync, "async_to_sync"), (singledispatch, "call it from a plain function")]
)
def test_a_decorator_that_cannot_work_is_refused_with_a_remedy(decorator, remedy):
    async def work(order: int): ...

    with pytest.raises(UsageError, match=remedy):
        App("shop").handler(decorator(work))


class Model:
    def __await__(self):
        yield
        return self


def test_cursors_files_and_objects_that_await_to_themselves_are_finished_work():
    with closing(sqlite3.connect(":memory:")) as database:
        results = iter([database.execute("select 1"), io.StringIO(), Model()])
        assert [run(returning_the_next(results)).outcome for _ in range(3)] == ["succeeded"] * 3


async def exits():
    sys.exit(3)


async def exits_in_a_task():
    await asyncio.gather(exits())


def interrupts():
    raise KeyboardInterrupt


@pytest.mark.tier("rest")
@pytest.mark.parametrize("work", [lambda: sys.exit(3), exits, exits_in_a_task, passing(exits_in_a_task), interrupts])
def test_an_exit_fails_only_the_attempt(work):
    ran = run(work)
    assert ran.outcome == "dead"
    assert isinstance(ran.error, SystemExit | KeyboardInterrupt)


def test_an_exit_that_a_thread_hands_to_the_loop_ends_only_its_callback():
    async def work():
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(None, loop.call_soon_threadsafe, sys.exit)
        return "done"

    assert run(work).result == "done"


def test_a_task_outside_of_all_runs_can_still_exit():
    tasks = []

    async def exits_in_a_task_that_nobody_awaits():
        tasks.append(asyncio.create_task(exits()))
        await asyncio.wait(tasks)

    with pytest.raises(SystemExit):
        event_loop.run(exits_in_a_task_that_nobody_awaits())
    assert tasks[0].exception().code == 3


def test_ctrl_c_and_a_failed_test_pass_through_the_sandbox():
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            run(lambda: signal.raise_signal(signal.SIGINT))
    finally:
        signal.signal(signal.SIGINT, before)
    with pytest.raises(pytest.fail.Exception):
        run(lambda: pytest.fail("no"))


@pytest.mark.parametrize(
    "shape", [lambda f: f, forgetful, lambda f: passing(forgetful(f))], ids=["sync", "async", "decorated"]
)
def test_each_run_begins_with_the_context_variables_of_the_workers_hooks(shape):
    app = App("shop")

    @app.around_worker
    def defaults():
        token = tenant.set("nobody")
        with decimal.localcontext(prec=9):
            yield
        tenant.reset(token)

    @app.handler
    @shape
    def swap():
        found = [tenant.get(), decimal.getcontext().prec]
        tenant.set("acme")
        decimal.getcontext().prec = 2
        return found

    with Sandbox(app) as sandbox:
        sandbox.client.submit_many([swap.call()] * 2)
        assert [ran.result for ran in sandbox.run_due()] == [["nobody", 9]] * 2
    assert tenant.get() is None


def test_the_sandbox_logs_a_dead_run_with_its_exception(caplog):
    ran = run(lambda: 1 / 0)
    (record,) = [each for each in caplog.records if each.levelname == "ERROR"]
    assert record.exc_info[1] is ran.error
