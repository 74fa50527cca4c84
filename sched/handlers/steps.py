"""The decorator `step`, which gives the function of a step its own retries."""

import inspect
from collections.abc import Callable
from functools import partial, update_wrapper
from types import FunctionType
from typing import Any

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.handlers.callables import called
from rota.sched.model.retry_and_policy import Retry

_RETRY = "_rota_retry"


def step[F: Callable[..., Any]](*, retry: Retry) -> Callable[[F], F]:
    """Gives a function its own retries, for the calls that `ctx.step` and `ctx.astep` make.

        @step(retry=Retry(attempts=5))
        def ship(order_id: int) -> str: ...

    The handler sees the function's error only after the last attempt. Between two attempts, the run holds no worker, unless other
    tasks or threads of the handler are still working. A direct call of the function is not retried.

    Args:
        retry: the policy, which replaces that of the handler. Its `retry_for` counts from the first failure.
    """
    if not isinstance(retry, Retry):
        raise UsageError(f"the retry of a step is {quoted(retry)}: give Retry(...)")

    def decorate(function: F) -> F:
        if isinstance(function, classmethod | staticmethod):
            raise UsageError(f"@step is above @{type(function).__name__}: put it below")
        target: Any = function if hasattr(function, "cache_info") else partial(function)  # a cache may be a method
        if inspect.isfunction(function):  # a copy, which is still a method or a coroutine function
            target = FunctionType(
                function.__code__, function.__globals__, None, function.__defaults__, function.__closure__
            )
            target.__kwdefaults__ = function.__kwdefaults__
            update_wrapper(target, function)
        setattr(target, _RETRY, retry)
        return target  # type: ignore[no-any-return]

    return decorate


def retry_of(function: Any) -> Retry | None:
    """The policy that `step` has given to a function, also below a partial or a decorator."""
    while not isinstance(retry := getattr(function, _RETRY, None), Retry):
        inner = function.func if isinstance(function, partial) else getattr(function, "__wrapped__", called(function))
        if inner is function:
            return None
        function = inner
    return retry
