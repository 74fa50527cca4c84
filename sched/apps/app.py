"""An app: the handlers, hooks and schedules that a worker serves.

An App does no I/O and reads no environment variables. A worker loads it by `module:app`.
"""

import inspect
import uuid
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial, wraps
from importlib import import_module
from typing import Any, Concatenate, Protocol, Self, TypedDict, Unpack, get_args, overload
from weakref import WeakValueDictionary

from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
from rota.sched.base.masks import OWN_MASKS
from rota.sched.base.sealing import temporary_key
from rota.sched.base.urls import check_url
from rota.sched.base.weights import check_weights
from rota.sched.handlers.callables import innermost
from rota.sched.handlers.discovery import import_package, qualified_name
from rota.sched.handlers.handler import Handler, HandlerOptions, Reaction
from rota.sched.handlers.hooks import Hook, submit_hook
from rota.sched.model.job import Call, OnConflict
from rota.sched.model.request import Submission, new_job
from rota.sched.model.retry_and_policy import Duration, Reacting, Retry, positive
from rota.sched.timing.calendars import Calendar, Days, check_own_name
from rota.sched.timing.schedule import Schedule
lazy from rota.sched.apps.running import Running
lazy from rota.sched.client import default
lazy from rota.sched.client.client import AsyncClient, Client
lazy from rota.sched.handlers.context import Context
lazy from rota.sched.handlers.together import Together

type SubmitHook = Callable[[Call], Mapping[str, Any] | None]


_APPS: WeakValueDictionary[str, App] = WeakValueDictionary()
"""The live apps, by token.

A token identifies an app in this process and its forks, so a pickled call can find its app.
"""


class _Decorator(Protocol):
    """The decorator that `@app.handler(...)` returns."""

    @overload
    def __call__[R, **P](self, function: Callable[Concatenate[Context, P], R], /) -> Handler[P, R]: ...
    @overload
    def __call__[R, **P](self, function: Callable[P, R], /) -> Handler[P, R]: ...


class _ForItems(Protocol):
    """The decorator that `@app.handler(together=...)` returns. A call of its handler takes one item."""

    def __call__[T, R, **P](
        self, function: Callable[Concatenate[list[T], P], R], /
    ) -> Handler[Concatenate[T, P], R]: ...


class ScheduleOptions(TypedDict, total=False):
    """The options of `App.schedule`, which documents them."""

    key: str | None
    queue: str | None
    tenant: str | None
    retry: Retry | Mapping[str, Any] | None
    timeout: Duration | None
    expires: Duration | None
    priority: int | None
    deadline: Duration | None
    on_late: Reacting | str | None
    on_conflict: OnConflict | None


class NamedSchedule(Submission):
    """A schedule that an app declares. Its `name` is not one of its `options`."""

    name: str = ""
    built_in: bool = False
    """An adapter has added this schedule by itself, so it does not show that the app's own schedules were loaded."""
    of_host: bool = False
    """This schedule belongs to a hosted framework, whose own scheduler may be running it. So workers leave it alone."""

    def __init__(self, call: Call, when: Schedule, name: str, **options: Any) -> None:
        super().__init__(call, when, **options)
        self.name = name

    @property
    def expect(self) -> float | None:  # type: ignore[override]
        """The longest time without a successful run, in seconds."""
        return positive(self.options.get("expect"), "expect")


def _own_name[**P](schedule: Callable[P, None]) -> Callable[P, None]:
    """Wraps `App.schedule` so that it accepts the options of a submit, which may include `name=None`.

    The keyword would otherwise clash with the schedule's own parameter `name`.
    """

    @wraps(schedule)
    def declare(*args: P.args, **kwargs: P.kwargs) -> None:
        second_name = kwargs.pop("name", None) if len(args) > 1 else None
        if second_name or kwargs.get("key"):
            name = args[1] if len(args) > 1 else kwargs.get("name")
            raise UsageError(f"schedule {name!r}: leave out name and key, because the first argument names it")
        schedule(*args, **kwargs)

    return declare


class App:
    """A set of handlers. A worker serves one app or several: `rota worker billing:app`.

        app = App("billing")

        @app.handler(queue="mail", retry=Retry(attempts=8), timeout="60s")
        def send_invoice(ctx: Context, invoice_id: int) -> None: ...

    Args:
        name: the app's name, which is also the default queue of its handlers.
        store: the URL of the store for `call.submit()` and `client`, or a function that returns it. Default: ROTA_STORE.
        qualified: put the module into the default name of each handler, so that two modules can have functions of the same name.
            `shop.mail.send` is then the handler `shop-mail-send`.
        inherit_tenant: the jobs that a run submits get its tenant, unless this is False, or the submit has a `tenant`, even None.
        weights: each queue's share of the starts in a busy worker, from 1 to 1000, such as `{"urgent": 8}`. Other queues have the
            weight 1. `rota worker --queue urgent:4` overrides a weight.
    """

    def __init__(
        self,
        name: str,
        *,
        store: str | Callable[[], str] | None = None,
        qualified: bool = False,
        inherit_tenant: bool = True,
        weights: Mapping[str, int] | None = None,
    ) -> None:
        check_flags(qualified=qualified, inherit_tenant=inherit_tenant)
        self.name = check_name(name, "app name")
        self.store = store if store is None or callable(store) else check_url(store, name)
        self.qualified, self.inherit_tenant = qualified, inherit_tenant
        self.weights = {} if weights is None else check_weights(weights)
        self._token = uuid.uuid4().hex
        _APPS[self._token] = self
        self.dead_handler: Handler[..., Any] | None = None
        self.cancel_handler: Handler[..., Any] | None = None
        self.late_handler: Handler[..., Any] | None = None
        self._job_defaults: dict[str, dict[str, Any]] = {}
        """By the name of a handler, the options that it gives to its jobs. Most handlers have no entry."""
        self.submit_hooks: list[SubmitHook] = []
        self._packages: list[tuple[str, tuple[str, ...] | None]] = []
        self.handlers: dict[str, Handler[..., Any]] = {}
        self.schedules: dict[str, NamedSchedule] = {}
        self.calendars: dict[str, Calendar] = {}
        self.apply_error = ""
        """Set by an adapter that cannot convert a schedule. An apply then stores none."""
        self.run_hooks: list[Hook] = []
        self.worker_hooks: list[Hook] = []
        self.queues: set[str] = set()
        """Queues that a worker serves although no handler declares them.

        The adapter for another framework sets them.
        """
        self.defaults: dict[str, object] = {}
        """Worker settings that apply unless a command-line option or an environment variable overrides them."""
        self.launch: Callable[[Any], tuple[int, Any]] | None = None
        """Set by an adapter to start another framework's worker instead of Rota's.

        It takes the settings and apps of the command (`rota.workers.hosted.host.Start`). It returns the exit code, and
        the return value of `Start.main`.
        """

    def _recipe(self, call: Call) -> tuple[Callable[..., Call], tuple[Any, ...]]:
        """Returns the function and the arguments with which `pickle` and `copy` rebuild a call of this app."""
        handler, own = self.handlers.get(call.handler), bool(self.store or self.submit_hooks)
        module = handler and getattr(handler.function, "__module__", None)
        return _restored, (self._token, self.name, module, (call.handler, call.args, call.queue), own)

    def __repr__(self) -> str:
        return f"<App {self.name}: {len(self.handlers)} handlers>"

    @property
    def apps(self) -> Sequence[App]:
        """The apps in this app: only itself, unless a worker or a sandbox has combined several apps into it."""
        return (self,)

    @property
    def client(self) -> Client:
        """The default client. It connects on first use, and threads and forked processes can share it. You need not close it.

        While a sandbox is open, this is the sandbox's client. Raises UsageError if no store is set by `store`, ROTA_STORE, the
        worker or Django.
        """
        return default.clients_of(self).blocking

    @property
    def async_client(self) -> AsyncClient:
        """The asyncio version of `client`. It works in every event loop."""
        return default.clients_of(self).awaited

    def running(
        self, *, migrate: bool = False, concurrency: int | None = None, queues: Iterable[str] | None = None
    ) -> Running:
        """Runs a scheduler and a worker for the length of a `with` or `async with` block, as `rota run` does.

        They run in a child process, which imports the modules of the app's handlers. The block begins once the worker has started,
        and its end waits until the worker has drained. Rota starts the child again if it dies, and the child dies with your process.
        The child uses the store of `client`, and reads the other settings from the environment. While a sandbox is open, no child
        starts.

        Args:
            migrate: create or update the store's schema first.
            concurrency: the most runs at a time. Default: ROTA_CONCURRENCY, or 16.
            queues: the queues to serve. Default: ROTA_QUEUES, or those of the app.

        Raises:
            UsageError: a setting is invalid, or the child cannot import the whole app.
            Unreachable: the store does not answer at the start, or is not migrated.
        """
        check_flags(migrate=migrate)
        chosen = queues if queues is None or isinstance(queues, str) else tuple(queues)
        return Running(self, migrate=migrate, concurrency=concurrency, queues=chosen)

    def discover(self, *packages: str, modules: Iterable[str] | None = None) -> None:
        """Names packages whose modules have handlers, hooks or schedules of this app.

            app.discover("shop", modules=["jobs"])

        Rota imports the modules when a worker, a command or a sandbox loads the app. So a program that only submits
        does not import them, and they can import the app without a cycle. Rota skips `__main__`, tests and migrations.

        Args:
            packages: the dotted names of the packages.
            modules: import only modules and packages of these names, at any depth. Default: all.
        """
        if not packages or not all(isinstance(each, str) and each[:1].isidentifier() for each in packages):
            raise UsageError(f'discover: the packages are {quoted(packages)}: give their names, as in discover("shop")')
        chosen = None if modules is None else (modules,) if isinstance(modules, str) else tuple(modules)
        self._packages += [(package, chosen) for package in packages]

    def load(self) -> Self:
        """Imports the modules that `discover` has named, and returns the app. An error in one of them is raised here."""
        for package, modules in self._packages:  # an imported module may call `discover`, too
            import_package(package, modules)
        return self

    @overload
    def handler[R, **P](self, function: Callable[Concatenate[Context, P], R], /) -> Handler[P, R]: ...
    @overload
    def handler[R, **P](self, function: Callable[P, R], /) -> Handler[P, R]: ...
    @overload
    def handler(self, /, **options: Unpack[HandlerOptions]) -> _Decorator: ...
    @overload
    def handler(self, /, *, together: Together, **options: Unpack[HandlerOptions]) -> _ForItems: ...
    def handler(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        together: Together | None = None,
        **options: Unpack[HandlerOptions],
    ) -> Any:
        """Registers a function as a handler. Use it as a decorator, with options or without.

        If the first parameter of the function is named `ctx` or annotated as `Context`, it receives the run's context. The other
        parameters are the job's arguments, which are passed by name. An argument is a JSON value, or has the type of its annotation:
        UUID, datetime, date, time, timedelta, Decimal, an Enum, a dataclass, TypedDict, NamedTuple or pydantic model, also inside
        list, dict, tuple, Optional and Union. Rota stores JSON, and the handler receives the annotated types.

        Args:
            function: the function, sync or async. It can be decorated, a partial, a bound method or a callable object.
            name: the handler's name. Default: the name of the function or of the object's class, with its module if the app is `qualified`.
            queue: the queue of its jobs. Default: the app's name.
            retry: the retry policy for failed attempts. Default: `Retry()`.
            timeout: the time limit of each attempt, in seconds, as a timedelta, or as text such as "5m". An async handler is
                cancelled at its time limit. A sync handler has to check `ctx.cancelled` or `ctx.deadline`.
            isolate: "process" runs attempts in separate, reused processes. A process is killed at the time limit even if it hangs.
            limit: how many runs may be active or start at a time. Handlers can share a `Limit`.
            on_dead: a handler of this app that takes a `DeadRun`. It gets one job when a run of this handler fails for good.
            on_cancel: a handler of this app that takes a `CancelledRun`. It gets one job when a run of this handler is cancelled, or
                expires after it began. That job starts once the run and its own children have stopped.
            priority: the priority of its jobs, from 0 to 9, the most urgent. Default: that of the run that submits the job, or 0.
            deadline: the time from a run's tick within which the run has to succeed, such as "1h". A late run goes on.
                Each submit stores `priority` and `deadline` with its job, so a change does not reach the jobs that are stored.
            on_late: a handler of this app that takes a `LateRun`. It gets one job when a run of this handler misses its deadline,
                or a schedule of this handler is overdue.
            together: lets the function take many jobs in one call.

        Raises:
            UsageError: the app already has a handler of this name, or the function has a parameter that cannot be passed by name,
                or a required one that JSON cannot express.
        """
        if function is None:
            return partial(self.handler, together=together, **options)
        if "order_key" in options:
            raise TypeError(
                "a handler takes no order_key: give it to each submit, as in client.submit(call, order_key=...)"
            )
        if self.qualified and options.get("name") is None and callable(function):
            options["name"] = qualified_name(function)
        handler: Handler[..., Any] = Handler(function, self.name, together=together, **options)
        if other := self.handlers.get(handler.name):
            where, here = (getattr(each, "__module__", None) for each in (other, handler))
            more = "" if where == here else f", or use App(qualified=True). The other one is in module {where}"
            raise UsageError(
                f"app {self.name} already has a handler {handler.name!r}: give this one another name={more}"
            )
        for option in get_args(Reaction):
            if (reacting := getattr(handler, option)) is not None:
                self._check_reaction(reacting, option)
        if defaults := handler._for_jobs:  # noqa: SLF001 - no part of the public interface
            self._job_defaults[handler.name] = defaults
        handler.app, handler.hooks = self, self.run_hooks
        self.handlers[handler.name] = handler
        self._check_async_hooks()
        return handler

    def on_dead[R, **P](self, function: Callable[P, R]) -> Handler[..., R]:
        """Registers the handler that gets one job whenever a run of this app dies, even if the run's handler has its own `on_dead`.

            @app.on_dead
            def alert(dead: DeadRun) -> None:
                log.error("%s is dead: %s", dead.run, dead.reason)

        Rota does not call it for its own jobs. Nor does Rota call it for a job that it has submitted, unless the reported run
        has since succeeded or been deleted.

        Args:
            function: a function that takes a `DeadRun`, or such a handler of this app.

        Raises:
            UsageError: the function has other parameters, or the app already has such a handler.
        """
        self.dead_handler = self._for_whole_app(function, "on_dead", self.dead_handler)
        return self.dead_handler

    def on_cancel[R, **P](self, function: Callable[P, R]) -> Handler[..., R]:
        """Registers the handler that gets one job when a run is cancelled, if its own handler has no `on_cancel` or is unknown.

            @app.on_cancel
            def note(cancelled: CancelledRun) -> None:
                log.info("%s was %s", cancelled.run, cancelled.reason)

        Rota does not call the handler for its own jobs, or for the jobs that they submit.

        Args:
            function: a function that takes a `CancelledRun`, or such a handler of this app.

        Raises:
            UsageError: the function has other parameters, or the app already has such a handler.
        """
        self.cancel_handler = self._for_whole_app(function, "on_cancel", self.cancel_handler)
        return self.cancel_handler

    def on_late[R, **P](self, function: Callable[P, R]) -> Handler[..., R]:
        """Registers the handler that gets one job when a run is late or a schedule is overdue, if its job and handler have no `on_late`.

            @app.on_late
            def page(late: LateRun) -> None:
                log.error("%s is late: %s", late.run, late.reason)

        Args:
            function: a function that takes a `LateRun`, or such a handler of this app.

        Raises:
            UsageError: the function has other parameters, or the app already has such a handler.
        """
        self.late_handler = self._for_whole_app(function, "on_late", self.late_handler)
        return self.late_handler

    def _for_whole_app[R, **P](
        self, function: Callable[P, R], option: Reaction, known: Handler[..., Any] | None
    ) -> Handler[..., R]:
        if known is not None:
            raise UsageError(
                f"app {self.name} already has an {option}, {known.name}, and can have only one: call the new function from it"
            )
        handler: Handler[..., R] = function if isinstance(function, Handler) else self.handler(function)
        self._check_reaction(handler, option)
        return handler

    def _check_reaction(self, handler: object, option: Reaction) -> None:
        if not isinstance(handler, Handler) or handler.app is not self:
            raise UsageError(
                f"{option} is {quoted(handler)}: give a handler of app {self.name}, with @app.handler above it"
            )
        handler._as_reaction(option)  # noqa: SLF001 - no part of the public interface

    def on_submit[SubmitHookT: SubmitHook](self, function: SubmitHookT) -> SubmitHookT:
        """Registers a hook that carries context from the submitting code to the run, which finds it in `ctx.meta`.

            @app.on_submit
            def carry(call: Call) -> dict[str, str]:
                return {"request_id": request_id.get()}

        Rota calls the hook in the caller's thread or task, for each one-off job that comes from `handler.call(...)` of this app. If
        the hook raises an exception, the submit raises it too, and stores nothing.

        Args:
            function: a plain function that receives the call. It returns a dict of JSON values, or None.

        Raises:
            UsageError: the function is async or a generator, or does not take the call.
        """
        self.submit_hooks.append(submit_hook(function))
        return function

    def around_run[RunHook: Callable[[Context], Iterator[None] | AsyncIterator[None]]](
        self, function: RunHook
    ) -> RunHook:
        """Registers a hook around each attempt of a run. The handler runs at the `yield`.

            @app.around_run
            def measure(ctx: Context):
                began = time.monotonic()
                yield
                log.info("%s took %.3f s", ctx.handler, time.monotonic() - began)

        The first hook of an app is the outermost. All hooks run in the handler's thread. An exception from the handler
        is raised at the `yield`. If the hook catches that exception, Rota raises it again. An exception from a hook
        counts as an exception from the handler.

        Args:
            function: a generator function, which receives the context. It can be async if all handlers of the app are.

        Raises:
            UsageError: the function is not a generator function, or it is async and the app has a sync handler.
        """
        self.run_hooks.append(Hook(function, "around_run", "ctx"))
        self._check_async_hooks()
        return function

    def around_worker[WorkerHook: Callable[[], Iterator[None] | AsyncIterator[None]]](
        self, function: WorkerHook
    ) -> WorkerHook:
        """Registers a hook around the worker. The worker runs at the `yield`.

            @app.around_worker
            def database():
                pool.open()
                yield
                pool.close()

        Each process of an isolated handler enters the hook as well, and leaves it unless the process is killed. If the hook raises
        an exception at its start, the worker does not start.

        Args:
            function: a generator function without parameters, sync or async. It runs in the event loop of the worker.

        Raises:
            UsageError: the function is not a generator function.
        """
        self.worker_hooks.append(Hook(function, "around_worker"))
        return function

    def mask[Mask: Callable[[str], str]](self, function: Mask) -> Mask:
        """Registers a function that hides secrets in the logs, errors, progress notes and spans that Rota stores or exports.

            import re

            @app.mask
            def hide_cards(text: str) -> str:
                return re.sub("[0-9]{16}", "[card]", text)

        It applies to all apps of the process, before Rota's own masks. If it fails, Rota hides the whole text. The copy of a step's
        error that Rota stores for resumes is not masked.

        Args:
            function: gets a text, and returns it without secrets. It may get the same text more than once.

        Raises:
            UsageError: the function does not return a string.
        """
        if not callable(function) or inspect.iscoroutinefunction(function) or not isinstance(function("text"), str):
            raise UsageError(f"app.mask got {quoted(function)}: give a `def` that takes a string and returns a string")
        OWN_MASKS.append(function)
        return function

    def _check_async_hooks(self) -> None:
        hook = next((each.name for each in self.run_hooks if each.is_async), None)
        for handler in self.handlers.values() if hook else ():
            # An async hook needs the event loop. So an `async def` under a sync decorator has to run there, too.
            handler.is_async = handler.is_async or inspect.iscoroutinefunction(innermost(handler.function))
            if not handler.is_async:
                raise UsageError(
                    f"hook {hook} is async and cannot run around handler {handler.name}, which is not async: "
                    "write the hook with `def`"
                )

    def calendar(
        self,
        name: str,
        *,
        base: str | None = None,
        closed: Days = (),
        open: Days = (),  # noqa: A002 - the opposite of closed
        weekend: Iterable[str] | None = None,
    ) -> Calendar:
        """Declares a calendar, and returns it. The app's workers store it when they start, before the schedules.

            app.calendar("factory", base="DE-BY", closed=["2030-08-01/2030-08-14"], open=["2030-12-14"])

        Any schedule can use it, also a submitted one. So it stays in the store if you remove it from the code. It belongs to no
        tenant. The arguments are those of `Calendar`.

        Raises:
            UsageError: the app already has a calendar of this name, or an argument is invalid.
        """
        check_own_name(name)
        if name in self.calendars:
            raise UsageError(f"app {self.name} already has a calendar {name!r}: give this one another name")
        self.calendars[name] = Calendar(name, base=base, closed=closed, open=open, weekend=weekend)
        return self.calendars[name]

    @_own_name
    def schedule(
        self, name: str, call: Call, when: Schedule, expect: Duration | None = None, **options: Unpack[ScheduleOptions]
    ) -> None:
        """Declares a schedule. The app's workers store it when they start.

            app.schedule("nightly-refresh", refresh.call(), cron("0 2 * * *", tz="Europe/Paris"), expect="26h")

        Args:
            name: the name of the schedule, which is unique among all apps.
            call: the handler and its arguments, from `handler.call(...)`.
            when: the schedule, from `cron`, `every` or `rrule`.
            expect: the longest time that the schedule may be without a successful run, such as "26h".
            options: `queue`, `tenant`, `retry`, `timeout`, `expires`, `priority`, `deadline` and `on_late`, as for
                `Client.submit`. The name takes the place of `key` and `on_conflict`.

        Raises:
            UsageError: the app already has a schedule of this name, or an argument is invalid.
        """
        if not isinstance(when, Schedule):
            raise UsageError(f"schedule {name!r}: when is {quoted(when)}: give cron(...) or every(...)")
        if check_name(name, "name") in self.schedules:
            raise UsageError(f"app {self.name} already has a schedule {name!r}: give this one another name")
        every_option: Any = options if expect is None else {**options, "expect": expect}
        with temporary_key():  # only storing it needs a real one
            new_job(call, when, name=name, **every_option)  # only to validate the arguments
        self.schedules[name] = NamedSchedule(call, when, name, **every_option)


def _restored(
    token: str,
    name: str,
    module: str | None,
    fields: tuple[str, dict[str, Any], str | None],
    own: bool,  # noqa: FBT001 - pickle passes it by position
) -> Call:
    """Rebuilds a copied or pickled call, and attaches its app, which supplies the store and the `on_submit` hooks.

    The token is unknown in another process. There, this imports the handler's module and finds the app by its name.

    own: the app has its own store or submit hooks, so the call must not be used without the app.
    """
    app = _APPS.get(token)
    if app is None:
        with suppress(ModuleNotFoundError):
            import_module(module or "rota")
        app = next(
            (each for each in reversed([*_APPS.values()]) if each.name == name and fields[0] in each.handlers), None
        )
    if app is None and own:
        raise UsageError(
            f"the call of {fields[0]} belongs to app {name}, which has its own store or hooks: import that app before you load the call"
        )
    handler = app.handlers.get(fields[0]) if app else None
    return Call(*fields).of(app, handler.returns if handler else None)
