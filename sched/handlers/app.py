"""An app: the handlers, hooks and schedules that a worker serves.

An App does no I/O and reads no environment variables. A worker loads it by `module:app`.
"""

from __future__ import annotations

import inspect
from functools import partial, wraps
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    ParamSpec,
    Protocol,
    TypedDict,
    TypeVar,
    Unpack,
    overload,
)

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
from rota.sched.handlers.callables import declared
from rota.sched.handlers.handler import Handler, HandlerOptions
from rota.sched.handlers.hooks import Hook
from rota.sched.model.policy import Retry, positive
from rota.sched.model.request import Submission, new_job
from rota.sched.timing.schedule import Schedule

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator, Mapping

    from rota.sched.handlers.context import Context
    from rota.sched.model.job import Call, OnConflict
    from rota.sched.model.policy import Duration

P = ParamSpec("P")
R = TypeVar("R")
RunHook = TypeVar("RunHook", bound="Callable[[Context], Iterator[None] | AsyncIterator[None]]")
WorkerHook = TypeVar("WorkerHook", bound="Callable[[], Iterator[None] | AsyncIterator[None]]")


class _Decorator(Protocol):
    """The decorator that `@app.handler(...)` returns."""

    @overload
    def __call__(self, function: Callable[Concatenate[Context, P], R], /) -> Handler[P, R]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Handler[P, R]: ...


class ScheduleOptions(TypedDict, total=False):
    """The options of `App.schedule`, which documents them."""

    key: str | None
    queue: str | None
    tenant: str | None
    retry: Retry | Mapping[str, Any] | None
    timeout: Duration | None
    expires: Duration | None
    on_conflict: OnConflict | None


class NamedSchedule(Submission):
    """A schedule that an app declares. Its `name` is not one of its `options`."""

    name: str = ""

    def __init__(self, call: Call, when: Schedule, name: str, **options: Any) -> None:
        super().__init__(call, when, **options)
        self.name = name

    @property
    def expect(self) -> float | None:  # type: ignore[override]
        """The longest time without a successful run, in seconds."""
        return positive(self.options.get("expect"), "expect")


def _own_name(schedule: Callable[P, None]) -> Callable[P, None]:
    """Lets `App.schedule` take the options of a submit, which can have `name=None` in addition to the schedule's own name."""

    @wraps(schedule)
    def declare(*args: P.args, **kwargs: P.kwargs) -> None:
        second_name = kwargs.pop("name", None) if len(args) > 1 else None
        if second_name or kwargs.get("key"):
            name = args[1] if len(args) > 1 else kwargs.get("name")
            raise UsageError(f"schedule {name!r}: leave out name and key, because its own name identifies it")
        schedule(*args, **kwargs)

    return declare


class App:
    """A set of handlers. A worker serves one app: `rota worker billing:app`.

        app = App("billing")

        @app.handler(queue="mail", retry=Retry(attempts=8), timeout="60s")
        def send_invoice(ctx: Context, invoice_id: int) -> None: ...

    Args:
        name: the app's name, which is also the default queue of its handlers.
    """

    def __init__(self, name: str) -> None:
        self.name = check_name(name, "app name")
        self.handlers: dict[str, Handler[..., Any]] = {}
        self.schedules: dict[str, NamedSchedule] = {}
        self.run_hooks: list[Hook] = []
        self.worker_hooks: list[Hook] = []

    def __repr__(self) -> str:
        return f"<App {self.name}: {len(self.handlers)} handlers>"

    @overload
    def handler(self, function: Callable[Concatenate[Context, P], R], /) -> Handler[P, R]: ...
    @overload
    def handler(self, function: Callable[P, R], /) -> Handler[P, R]: ...
    @overload
    def handler(self, /, **options: Unpack[HandlerOptions]) -> _Decorator: ...
    def handler(self, function: Callable[..., Any] | None = None, /, **options: Unpack[HandlerOptions]) -> Any:
        """Registers a function as a handler. Use it as a decorator, with options or without.

        If the first parameter of the function is named `ctx` or annotated as `Context`, it receives the run's context. The other
        parameters are the job's arguments, which are passed by name. An argument is a JSON value, or has the type of its annotation:
        UUID, datetime, date, time, timedelta, Decimal, an Enum, a dataclass, TypedDict, NamedTuple or pydantic model, also inside
        list, dict, tuple, Optional and Union. Rota stores JSON, and the handler receives the annotated types.

        Args:
            function: the function, sync or async. It can be decorated, a partial, a bound method or a callable object.
            name: the handler's name. Default: the name of the function, or of the object's class.
            queue: the queue of its jobs. Default: the app's name.
            retry: the retry policy for failed attempts. Default: `Retry()`.
            timeout: the time limit of each attempt, in seconds, as a timedelta, or as text such as "5m". An async handler is
                cancelled at its time limit. A sync handler has to check `ctx.cancelled` or `ctx.deadline`.
            isolate: "process" runs each attempt in a separate process, which is killed at the time limit even if it hangs.
            limit: how many runs may be active or start at a time. Handlers can share a `Limit`.

        Raises:
            UsageError: the app already has a handler of this name, or the function has parameters that cannot be passed by name or
                as JSON.
        """
        if function is None:
            return partial(self.handler, **options)
        handler: Handler[..., Any] = Handler(function, self.name, **options)
        if handler.name in self.handlers:
            raise UsageError(f"app {self.name} already has a handler {handler.name!r}: give this one another name=")
        handler.hooks = self.run_hooks
        self.handlers[handler.name] = handler
        self._check_async_hooks()
        return handler

    def around_run(self, function: RunHook) -> RunHook:
        """Registers a hook around each attempt of a run. The handler runs at the `yield`.

            @app.around_run
            def measure(ctx: Context):
                began = time.monotonic()
                yield
                log.info("%s took %.3f s", ctx.handler, time.monotonic() - began)

        The first hook of an app is the outermost. All of them run in the thread of the handler. An exception of the handler is
        raised at the `yield`. If the hook catches it, Rota raises it again. An exception of a hook counts as an exception of
        the handler.

        Args:
            function: a generator function, which receives the context. It can be async if all handlers of the app are.

        Raises:
            UsageError: the function is not a generator function, or it is async and the app has a sync handler.
        """
        self.run_hooks.append(Hook(function, "around_run", "ctx"))
        self._check_async_hooks()
        return function

    def around_worker(self, function: WorkerHook) -> WorkerHook:
        """Registers a hook around the worker. The worker runs at the `yield`.

            @app.around_worker
            def database():
                pool.open()
                yield
                pool.close()

        Each process of an isolated handler enters and leaves the hook as well. If the hook raises an exception at its start, the
        worker does not start.

        Args:
            function: a generator function without parameters, sync or async. It runs in the event loop of the worker.

        Raises:
            UsageError: the function is not a generator function.
        """
        self.worker_hooks.append(Hook(function, "around_worker"))
        return function

    def _check_async_hooks(self) -> None:
        hook = next((each.name for each in self.run_hooks if each.is_async), None)
        for handler in self.handlers.values() if hook else ():
            # The hook needs the event loop, so a plain decorator above `async def` has to run there, too.
            handler.is_async = handler.is_async or inspect.iscoroutinefunction(declared(handler.function))
            if not handler.is_async:
                raise UsageError(
                    f"hook {hook} is async and cannot run around handler {handler.name}, which is not: "
                    "write the hook with `def`"
                )

    @_own_name
    def schedule(
        self, name: str, call: Call, when: Schedule, expect: Duration | None = None, **options: Unpack[ScheduleOptions]
    ) -> None:
        """Declares a schedule. `rota apply` stores it, and `rota dev` does so whenever your code changes.

            app.schedule("nightly-refresh", refresh.call(), cron("0 2 * * *", tz="Europe/Paris"), expect="26h")

        Args:
            name: the name of the schedule, which is unique among all apps.
            call: the handler and its arguments, from `handler.call(...)`.
            when: the schedule, from `cron` or `every`.
            expect: the longest time that the schedule may be without a successful run, such as "26h".
            options: `queue`, `tenant`, `retry`, `timeout` and `expires`, as for `Client.submit`.

        Raises:
            UsageError: the app already has a schedule of this name, or an argument is invalid.
        """
        if not isinstance(when, Schedule):
            raise UsageError(f"schedule {name!r}: when is {quoted(when)}: give cron(...) or every(...)")
        if check_name(name, "name") in self.schedules:
            raise UsageError(f"app {self.name} already has a schedule {name!r}: give this one another name")
        every_option: Any = options if expect is None else {**options, "expect": expect}
        new_job(call, when, name=name, **every_option)  # checks everything
        self.schedules[name] = NamedSchedule(call, when, name, **every_option)
