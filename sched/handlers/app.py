"""Apps, handlers, and the exceptions with which a handler decides how its run continues.

An App does no I/O and reads no environment variables. A worker loads it by `module:app`.
"""

from __future__ import annotations

import importlib
import inspect
import sys
import traceback
from functools import partial, update_wrapper, wraps
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Generic,
    Literal,
    ParamSpec,
    Protocol,
    TypedDict,
    TypeVar,
    Unpack,
    overload,
)

from rota.sched.base import durations
from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
from rota.sched.base.json_schema import linked
from rota.sched.handlers.callables import called, declared, name_of
from rota.sched.handlers.hooks import Hook
from rota.sched.handlers.returns import Returns
from rota.sched.handlers.signature import (
    PlainArguments,
    args_schema,
    bind,
    check_args,
    check_plain,
    conversion,
    parameters,
    quick_check,
    wants_context,
)
from rota.sched.model.job import Call
from rota.sched.model.limits import Limit
from rota.sched.model.policy import Retry, given, positive
from rota.sched.model.request import Submission, new_job
from rota.sched.timing.schedule import Schedule

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator, Mapping
    from datetime import timedelta
    from types import ModuleType

    from rota.sched.handlers.context import Context
    from rota.sched.model.job import OnConflict
    from rota.sched.model.policy import Duration

P = ParamSpec("P")
R = TypeVar("R")
Isolate = Literal["process"]
RunHook = TypeVar("RunHook", bound="Callable[[Context], Iterator[None] | AsyncIterator[None]]")
WorkerHook = TypeVar("WorkerHook", bound="Callable[[], Iterator[None] | AsyncIterator[None]]")


class NoRetry(Exception):  # noqa: N818 - a signal to the worker
    """Raise this in a handler if another attempt cannot succeed. The run is dead at once, even if it has attempts left.

        if customer is None:
            raise NoRetry(f"customer {customer_id} does not exist")

    Args:
        reason: the cause of death, as `rota dead` shows it.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)
        self.reason = reason


class Cancel(Exception):  # noqa: N818
    """Raise this in a handler if the work is no longer needed. The run ends as cancelled, which does not count as a failure.

    Args:
        reason: the reason, as `rota runs --history` shows it.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)
        self.reason = reason


class Snooze(Exception):  # noqa: N818
    """Raise this in a handler to run again later. This does not use up an attempt.

    Args:
        seconds: the delay, in seconds, as a timedelta, or as text such as "5m".
    """

    def __init__(self, seconds: float | str | timedelta) -> None:
        self.seconds = durations.seconds(seconds, "Snooze")
        super().__init__(f"snoozed for {self.seconds:g} s")


class RetryAfter(Exception):  # noqa: N818
    """Raise this in a handler that has failed and knows when to try again. The delay replaces the backoff.

        if response.status_code == 429:
            raise RetryAfter(float(response.headers["Retry-After"]))

    The attempt counts. If it was the last one, the run is dead.

    Args:
        seconds: the delay, in seconds, as a timedelta, or as text such as "5m".
        limit: also pause the handler's `Limit` for this time, so that no other run bothers the service. The attempt then does not
            count.
    """

    def __init__(self, seconds: float | str | timedelta, *, limit: bool = False) -> None:
        self.seconds = durations.seconds(seconds, "RetryAfter")
        check_flags(limit=limit)
        self.limit = limit
        super().__init__(f"failed, next attempt in {self.seconds:g} s")


class Handler(Generic[P, R]):
    """A function that jobs can run, as `App.handler` returns it. Calling a handler calls the function, for example in a test."""

    def __init__(  # noqa: PLR0913 - HandlerOptions
        self,
        function: Callable[..., R],
        app: str,
        *,
        name: str | None = None,
        queue: str | None = None,
        retry: Retry | None = None,
        timeout: float | str | timedelta | None = None,
        isolate: Isolate | None = None,
        limit: Limit | None = None,
    ) -> None:
        _check_function(function)
        name = name_of(function) if name is None else name
        if retry is not None and not isinstance(retry, Retry):
            raise UsageError(f"handler {name}: retry is {quoted(retry)}: give Retry(attempts=...)")
        if isolate is not None and isolate != "process":
            raise UsageError(f'handler {name}: isolate is {quoted(isolate)}: give "process", or leave it out')
        update_wrapper(self, function, updated=())
        # The function's own attributes come first, and do not hide those of a handler.
        vars(self).update({k: v for k, v in getattr(function, "__dict__", {}).items() if k not in _RESERVED})
        self.function = function
        self.name = check_name(name, "handler name")
        self.queue = check_name(app if queue is None else queue, "queue")
        self.retry = retry or Retry()
        self.timeout = positive(timeout, "timeout")
        self.isolate = isolate
        self.limit = limit
        self.hooks: list[Hook] = []
        """The hooks of the app around its runs."""
        self.is_async = inspect.iscoroutinefunction(called(function))
        """Whether a worker calls the function in its event loop, and not in a thread."""
        self._wants_context = wants_context(function)
        self._signature = _without_resources(function, parameters(function, name), name)
        self._conversion = conversion(function, self._signature, name)
        self.schema = args_schema(function, self._signature, self._conversion)
        self._surely_valid = quick_check(self.schema)
        self._accepted = linked(self.schema)
        self._plain = PlainArguments(function, self._signature, name, self._conversion)
        self.returns = Returns(function, self.name)
        if limit is not None:
            _check_limit(limit, name, self._signature)

    @property
    def options(self) -> dict[str, Any]:
        """The handler's retry policy, timeout and limit, as workers announce them to the store."""
        limit = self.limit and {"name": self.limit.name, **self.limit.rules()}
        return given({"retry": self.retry.numbers(), "timeout": self.timeout, "limit": limit})

    def __call__(self, *args: Any, **kwargs: Any) -> R:
        return self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<handler {self.name}>"

    def call(self, *args: P.args, **kwargs: P.kwargs) -> Call:
        """Returns a call of this handler, ready to be submitted: `client.submit(send_invoice.call(invoice_id=7))`.

        Takes the arguments of the function, without the context. Raises UsageError if they do not match the function's signature,
        or would not reach it unchanged.
        """
        if not args and self._conversion is None and self._surely_valid(kwargs):
            return Call(self.name, kwargs, self.queue).typed(self.returns)
        given = bind(self._signature, self.name, args, kwargs)
        values = given if self._conversion is None else self._conversion.dump(given)
        check_plain(self.function, self._signature, self.name, values)
        check_args(self._accepted, values, self.name, exact=False)  # the next steps compare the numbers
        if self._conversion is not None:
            self._conversion.check(given, values)
        return Call(self.name, self._plain.dump(values), self.queue).typed(self.returns)

    def invoke(self, ctx: Context, args: dict[str, Any]) -> Any:
        """Calls the function with the arguments of a job, and with the context if its first parameter is one.

        Raises NoRetry if an argument is missing or does not fit its annotation, because the handler has changed since the submit.
        """
        if self._conversion is not None or not self._surely_valid(args):
            try:
                args = self._plain.load(args if self._conversion is None else self._conversion.load(args))
            except UsageError as error:
                raise NoRetry(f"the job does not fit its handler: {error}") from None
        try:
            return self.function(ctx, **args) if self._wants_context else self.function(**args)
        except TypeError:
            missing = [name for name in self.schema["required"] if name not in args]
            if missing:
                why = f"handler {self.name} needs the argument {missing[0]!r}: give it a default, or redrive with new args"
                raise NoRetry(f"the job does not fit its handler: {why}") from None
            raise


_RESERVED = frozenset({*vars(Handler), "__wrapped__"})


class HandlerOptions(TypedDict, total=False):
    """The options of `App.handler`, which documents them."""

    name: str | None
    queue: str | None
    retry: Retry | None
    timeout: float | str | timedelta | None
    isolate: Isolate | None
    limit: Limit | None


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


def _check_limit(limit: object, handler: str, signature: inspect.Signature) -> None:
    if not isinstance(limit, Limit):
        raise UsageError(f"handler {handler}: limit is {quoted(limit)}: give Limit(NAME, running=...)")
    if limit.key not in {None, "tenant", *signature.parameters}:
        known = ", ".join([*signature.parameters, "tenant"])
        raise UsageError(
            f"handler {handler} has no argument {limit.key!r}, the key of limit {limit.name}: use one of {known}"
        )


def _check_function(function: object) -> None:
    if not callable(function) or isinstance(function, Handler | type):
        raise UsageError(
            f"{quoted(function)} cannot be a handler: write @app.handler(queue=...) above a plain function"
        )
    if inspect.isgeneratorfunction(called(function)) or inspect.isasyncgenfunction(called(function)):
        raise UsageError(f"{quoted(function)} is a generator, whose body would never run: return a value, do not yield")
    try:
        kinds = [each.kind for each in inspect.signature(function).parameters.values()]
    except ValueError:
        raise UsageError(
            f"Rota cannot see the parameters of {quoted(function)}: call it from a plain function, and make that the handler. "
            "An `async def` needs no async_to_sync"
        ) from None
    if _dispatches(function) and not wants_context(function):
        raise UsageError(
            f"{quoted(function)} uses singledispatch, which needs an argument by position, but a job's arguments are passed by "
            "name: call it from a plain function, and make that the handler"
        )
    if kinds == [inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD]:
        raise UsageError(
            f"{quoted(function)} takes only *args and **kwargs, so Rota cannot see the arguments of its jobs: "
            "name the parameters, or put @functools.wraps(function) above the wrapper in your decorator"
        )


def _dispatches(function: object) -> bool:
    """Whether a function is the wrapper of `functools.singledispatch`. Other decorators copy its attributes, but not its code."""
    return getattr(getattr(function, "__code__", None), "co_qualname", "") == "singledispatch.<locals>.wrapper"


def _without_resources(function: Callable[..., Any], signature: inspect.Signature, name: str) -> inspect.Signature:
    """Removes the parameters that a partial has filled and that no job can pass, such as a connection."""
    kept = dict(signature.parameters)
    partial_ = inspect.unwrap(function)
    for key in kept.keys() & partial_.keywords if isinstance(partial_, partial) else ():
        try:
            conversion(function, inspect.Signature([kept[key].replace(default=inspect.Parameter.empty)]), name)
        except UsageError:
            del kept[key]
    return signature.replace(parameters=list(kept.values()))


def load_app(reference: str) -> App:
    """Imports the module in `module:attribute` and returns its App. The current directory is on the import path.

    Raises UsageError if the module cannot be imported or has no such App. The module's own error is the cause.
    """
    module_name, mark, attribute = reference.partition(":")
    if not (module_name and mark and attribute) or module_name.startswith("."):
        raise UsageError(
            f"app {quoted(reference)}: write MODULE:ATTRIBUTE, for example billing:app (--app or ROTA_APP)"
        )
    module = _import(module_name, reference)
    app = getattr(module, attribute, None)
    if isinstance(app, App):
        return app
    found = f"has a {type(app).__name__} there" if hasattr(module, attribute) else "has no such attribute"
    apps = [name for name, value in vars(module).items() if isinstance(value, App)]
    remedy = f"did you mean {module_name}:{apps[0]}?" if apps else f"put {attribute} = App({module_name!r}) there"
    raise UsageError(f"app {quoted(reference)}: module {module_name} {found}, not a rota.App: {remedy}")


def _import(name: str, reference: str) -> ModuleType:
    if "" not in sys.path:
        sys.path.insert(0, "")
    try:
        return importlib.import_module(name)
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and error.name and f"{name}.".startswith(f"{error.name}."):
            remedy = "check the name, the current directory and PYTHONPATH"
            raise UsageError(f"app {quoted(reference)}: there is no module {error.name!r}: {remedy}") from None
        last = traceback.extract_tb(error.__traceback__)[-1]
        where = f"{last.filename}, line {last.lineno}"
        why = f"{type(error).__name__}: {error} ({where})"
        raise UsageError(f"app {quoted(reference)}: importing module {name} failed with {why}") from error
