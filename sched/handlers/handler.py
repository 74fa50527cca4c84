"""A handler: which functions can be one, and how a job's arguments reach the function."""

import inspect
import json
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from datetime import timedelta
from functools import cached_property, update_wrapper
from typing import Any, Literal, Protocol, TypedDict, cast

from rota.sched.base import storable
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
from rota.sched.base.json_schema import as_json
from rota.sched.handlers.callables import called, name_of, signature_of
from rota.sched.handlers.exceptions import NoRetry, UnknownArgument
from rota.sched.handlers.returns import Returns
from rota.sched.handlers.signature import Arguments, wants_context
from rota.sched.handlers.together import Items, Together
from rota.sched.model.job import Call, Origin
from rota.sched.model.limits import Limit
from rota.sched.model.limits.cost import Cost, check_cost
from rota.sched.model.retry_and_policy import DEFAULTS, Duration, Retry, check_priority, given, is_instant, positive
lazy from rota.sched.handlers.context import Context
lazy from rota.sched.handlers.hooks import Hook
lazy from rota.sched.model.on_cancel import CancelledRun
lazy from rota.sched.model.on_dead import DeadRun
lazy from rota.sched.model.on_late import LateRun

Isolate = Literal["process"]
Reaction = Literal["on_dead", "on_cancel", "on_late"]


class Owner(Origin, Protocol):
    """The part of an `App` that its handlers and their runs use."""

    inherit_tenant: bool
    dead_handler: Handler[..., Any] | None
    cancel_handler: Handler[..., Any] | None
    late_handler: Handler[..., Any] | None


class SharingRun(ABC):
    """A run that can share one call of its handler with other runs. A worker's `ctx` implements this."""

    @abstractmethod
    def _join_call(self, args: dict[str, Any]) -> Any:
        """Adds the run's arguments to the shared call, in place of a call of its own."""


class Handler[**P, R]:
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
        on_dead: Handler[..., Any] | None = None,
        on_cancel: Handler[..., Any] | None = None,
        priority: int | None = None,
        deadline: Duration | None = None,
        on_late: Handler[..., Any] | None = None,
        together: Together | None = None,
    ) -> None:
        _check_function(function)
        name = name_of(function) if name is None else name
        if retry is not None and not isinstance(retry, Retry):
            raise UsageError(f"handler {name}: retry is {quoted(retry)}: give Retry(attempts=...)")
        if isolate is not None and isolate != "process":
            raise UsageError(f'handler {name}: isolate is {quoted(isolate)}: give "process", or leave it out')
        if isolate and together:
            raise UsageError(f"handler {name}: a call of many jobs cannot have its own process: leave out isolate")
        if is_instant(deadline):
            raise UsageError(
                f"handler {name}: deadline is {quoted(deadline)}: give a duration from the tick, such as 1h"
            )
        update_wrapper(self, function, updated=())
        # Copy the function's attributes first, so that they cannot override the attributes of a handler.
        vars(self).update({k: v for k, v in getattr(function, "__dict__", {}).items() if k not in _RESERVED})
        self.function = function
        self.name = check_name(name, "handler name")
        self.queue = check_name(app if queue is None else queue, "queue")
        self.retry = retry or Retry()
        self.timeout = positive(timeout, "timeout")
        self.isolate = isolate
        self.limit = limit
        self.on_dead = on_dead
        self.on_cancel = on_cancel
        self.priority = check_priority(priority)
        self.deadline = positive(deadline, "deadline")
        self.on_late = on_late
        self.app: Owner | None = None
        self.thread_hook: Callable[[], AbstractContextManager[object]] | None = None
        """A framework's context manager for per-thread state, such as Django's connections.

        If it is set, every run gets a thread, even if the handler is async.
        """
        self.repeatable = True
        """An adapter sets this to False if a run must die, and not start again, when its worker is lost or stopped."""
        self.hosted = False
        """An adapter sets this if the worker of its framework runs the handler (`rota.workers.hosted`)."""
        self.gets_arguments = True
        """An adapter sets this to False if the function reads the job's arguments itself, and is passed none."""
        self.hooks: list[Hook] = []
        """The app's hooks that wrap each run of this handler."""
        self.is_async = inspect.iscoroutinefunction(called(function))
        """Whether a worker calls the function in its event loop, and not in a thread."""
        self._wants_context = wants_context(function)
        self.items = None if together is None else Items(together, function, name)
        """Set if the function takes many jobs in one call."""
        self._for_job = self.items.one if self.items else function
        self._as_defined = Arguments(self._for_job, name)
        self.returns = Returns(self._for_job, self.name)
        if limit is not None:
            _check_limit(limit, name, self._as_defined.signature)
        self._cost = limit and _cost_in(limit, name, self._as_defined.signature)

    @cached_property
    def _arguments(self) -> Arguments:
        """An annotation can name a class that is defined below the handler. It exists at the first use."""
        return Arguments(self._for_job, self.name) if self._as_defined.looks_ahead else self._as_defined

    @cached_property
    def schema(self) -> dict[str, Any]:
        """The JSON Schema of the handler's arguments. With the entry `cost`, senders that lack the code can check a cost."""
        return self._arguments.schema | given({"cost": self._cost})

    @property
    def options(self) -> dict[str, Any]:
        """The handler's options, as the JSON that a worker writes to the store.

        The field `on_dead` has the `on_cancel` and the `on_late`, too.
        """
        own = {"default": self.default_key, "cost": self._cost}
        limit = self.limit and given({"name": self.limit.name, **self.limit.rules(), **own})
        reacting: dict[str, tuple[Handler[..., Any] | None, Reaction]] = {
            "own": (self.on_dead, "on_dead"),
            "app": (self.app.dead_handler if self.app else None, "on_dead"),
            "own_cancel": (self.on_cancel, "on_cancel"),
            "app_cancel": (self.app.cancel_handler if self.app else None, "on_cancel"),
            "own_late": (self.on_late, "on_late"),
            "app_late": (self.app.late_handler if self.app else None, "on_late"),
        }
        on_dead = {whose: to._as_reaction(option) for whose, (to, option) in reacting.items() if to} or None  # noqa: SLF001 - no part of the public interface
        of_runs = {"retry": self.retry.numbers(), "timeout": self.timeout, "limit": limit, "on_dead": on_dead}
        return given(of_runs) | self._for_jobs

    @property
    def _for_jobs(self) -> dict[str, Any]:
        """The options that a submit writes into the job (`Policy.with_defaults`)."""
        return given({name: getattr(self, name) for name in DEFAULTS})

    def _as_reaction(self, option: Reaction) -> dict[str, Any]:
        """Returns the data that a store needs to submit this handler for a dead, cancelled or late run.

        Raises UsageError if the handler does not take a `DeadRun`, a `CancelledRun` or a `LateRun`, as the option requires.
        """
        kind: type
        match option:
            case "on_dead":
                kind, word, at = DeadRun, "dead", "died_at"
            case "on_cancel":
                kind, word, at = CancelledRun, "cancelled", "cancelled_at"
            case "on_late":
                kind, word, at = LateRun, "late", "deadline"
        first = next(iter(self._arguments.signature.parameters), "")
        example: dict[str, Any] = {"job_id": "", "handler": "", "queue": "", "tenant": None, "args": {}, "reason": ""}
        example |= dict.fromkeys(("scheduled_for", at), "2000-01-01T00:00:00Z")
        with suppress(NoRetry, UnknownArgument):
            only = set(self.schema["required"]) <= {first}
            if only and isinstance(self._arguments.load({first: example})[first], kind):
                return {"handler": self.name, "queue": self.queue, "parameter": first, **self._for_jobs}
        raise UsageError(
            f"handler {self.name} cannot be used as {option}: give it one parameter for the run, "
            f"as in `def {name_of(self.function)}({word}: rota.{kind.__name__})`"
        )

    @property
    def default_key(self) -> str | None:
        """The value by which the handler's limit counts a run that omits the argument named in `Limit.key`.

        This is the argument's default. None if it has no JSON default.
        """
        parameter = self._arguments.signature.parameters.get((self.limit and self.limit.key) or "")
        if parameter is None or parameter.default is parameter.empty or parameter.default is None:
            return None
        with suppress(UsageError):
            return storable.as_text(storable.loads(json.dumps(as_json(parameter.default, parameter.name))))
        return None

    def __call__(self, *args: Any, **kwargs: Any) -> R:
        return self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<handler {self.name}>"

    def call(self, *args: P.args, **kwargs: P.kwargs) -> Call:
        """Returns a call of this handler, ready to be submitted: `client.submit(send_invoice.call(invoice_id=7))`.

        Takes the arguments of the function, without the context. Raises UsageError if they do not match the function's signature,
        or would not reach it unchanged.
        """
        values = kwargs if not args and self._arguments.plainly_valid(kwargs) else self._arguments.dump(args, kwargs)
        if self._cost:
            check_cost(self._cost, values, self.name)
        if len(values) > 1 and (order := self._arguments.order):
            values = {name: values[name] for name in order if name in values}
        return Call(self.name, values, self.queue).of(self.app, self.returns)

    def invoke(self, ctx: Context, args: dict[str, Any]) -> Any:
        """Calls the function with the arguments of a job, and with the context if its first parameter is one.

        Raises UnknownArgument for an argument or value that the signature does not take, and NoRetry if an argument is missing,
        or a cost can never fit.
        """
        if self._cost:
            try:
                check_cost(self._cost, args, self.name)
            except UsageError as error:
                raise NoRetry(f"{error}. Then redrive the run") from None
        for name, value in args.items():
            if type(value) is not self._arguments.simple.get(name):
                args = self._arguments.load(args)
                break
        if self.items:
            self._check_given(args)
            return cast("SharingRun", ctx)._join_call(args)  # noqa: SLF001 - users must not see it
        try:
            return self.function(ctx, **args) if self._wants_context else self.function(**args)
        except TypeError:  # only the call shows that an argument is missing, because a decorator may supply it
            self._check_given(args)
            raise

    def check_arguments(self, args: dict[str, Any]) -> None:
        """Raises what `invoke` would raise for arguments that do not fit, without calling the function."""
        if self.gets_arguments and not self.hosted:
            self._check_given(self._arguments.load(args))

    def _check_given(self, args: dict[str, Any]) -> None:
        if missing := [name for name in self.schema["required"] if name not in args]:
            why = f"handler {self.name} needs the argument {missing[0]!r}: give it a default, or redrive with new args"
            raise NoRetry(f"the job does not fit its handler: {why}") from None


_RESERVED = frozenset({*vars(Handler), "__wrapped__"})


class HandlerOptions(TypedDict, total=False):
    """The options of `App.handler`, which documents them."""

    name: str | None
    queue: str | None
    retry: Retry | None
    timeout: float | str | timedelta | None
    isolate: Isolate | None
    limit: Limit | None
    on_dead: Handler[..., Any] | None
    on_cancel: Handler[..., Any] | None
    priority: int | None
    deadline: Duration | None
    on_late: Handler[..., Any] | None


def _check_limit(limit: object, handler: str, signature: inspect.Signature) -> None:
    if not isinstance(limit, Limit):
        raise UsageError(f"handler {handler}: limit is {quoted(limit)}: give Limit(NAME, running=...)")
    if limit.key not in {None, "tenant", *signature.parameters}:
        known = ", ".join([*signature.parameters, "tenant"])
        raise UsageError(
            f"handler {handler} has no argument {limit.key!r}, the key of limit {limit.name}: use one of {known}"
        )


def _cost_in(limit: Limit, handler: str, signature: inspect.Signature) -> Cost | None:
    """Returns the cost that a handler declares. Raises UsageError if it lacks the argument, or the default cannot fit."""
    if limit.cost is None:
        return None
    if (parameter := signature.parameters.get(limit.cost)) is None:
        raise UsageError(f"handler {handler} has no argument {limit.cost!r}, the cost of limit {limit.name}: add it")
    cost: Cost = limit.rules()["cost"]
    if parameter.default is not parameter.empty:
        check_cost(cost, {limit.cost: parameter.default}, handler)
        cost["default"] = parameter.default
    return cost


def _check_function(function: object) -> None:
    if not callable(function) or isinstance(function, Handler | type):
        raise UsageError(
            f"{quoted(function)} cannot be a handler: write @app.handler(queue=...) above a plain function"
        )
    if inspect.isgeneratorfunction(called(function)) or inspect.isasyncgenfunction(called(function)):
        raise UsageError(f"{quoted(function)} is a generator, whose body would never run: return a value, do not yield")
    try:
        kinds = [each.kind for each in signature_of(function).parameters.values()]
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
