"""Lets an agent wait for a person (`sched/model/approvals.py`).

pydantic-ai gives an engine only the name of a wait, and not its tool calls. So a capability of Rota stands in front of the
agent's `HandleDeferredToolCalls`, and notes the calls that this is about to get.
"""

import hashlib
import json
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any

from pydantic import TypeAdapter, ValidationError
from pydantic_ai import DeferredToolRequests, DeferredToolResults, RunContext, durable_exec
from pydantic_ai.capabilities import (
    AbstractCapability,
    CapabilityOrdering,
    CombinedCapability,
    HandleDeferredToolCalls,
    Hooks,
)
from pydantic_ai.durable_exec import (
    ExternalEventWaiter,
)
from rota.contrib.pydantic_ai.names import INSIDE, running
from rota.contrib.pydantic_ai.operations import as_step
from rota.sched.base.errors import UsageError
from rota.sched.handlers.context import current_run
from rota.sched.handlers.exceptions import NoSignal
from rota.sched.model.approvals import Asking, ToolCall
from rota.sched.model.retry_and_policy import Retry
from rota.workers.execution.adapters import AdaptedRun
lazy from pydantic import JsonValue
lazy from pydantic_ai.messages import ToolCallPart

_RESULTS = TypeAdapter(DeferredToolResults)
_PENDING: ContextVar[tuple[set[str], DeferredToolRequests | None]] = ContextVar("deferred tool calls")
"""The names of the agent's waits for deferred calls, and the calls that the next of them gets."""


def approval_id(token: str, call: ToolCallPart) -> str:
    """Returns the id of a call's approval, for `Client.approve` and `Client.deny`. Call it in the function that asks a person.

    Args:
        token: the token that this function has got.
        call: one of its `requests.approvals`.
    """
    if (ctx := current_run()) is None:
        raise UsageError("approval_id works only in a handler: elsewhere, `Client.approvals` lists the ids")
    parts = [*AdaptedRun(ctx).attempt.run.key, token, call.tool_call_id, call.tool_name, call.args_as_dict()]
    return hashlib.sha256(json.dumps(parts, sort_keys=True, default=str).encode()).hexdigest()[:16]


@dataclass(frozen=True)
class Waiter(ExternalEventWaiter):
    """Waits for signals. The token that the application gets is their name."""

    retry: Retry | None

    async def wait(
        self,
        name: str,
        *,
        ask: Callable[[str], Awaitable[JsonValue]],
        timeout: timedelta | None,  # noqa: ASYNC109 - the store keeps it
    ) -> JsonValue:
        token = INSIDE.get()[-1].step_name(name)
        names, requests = _PENDING.get((set(), None))
        requests = requests if name in names else None
        answer: JsonValue = await as_step(f"{token}/ask", partial(ask, token), self.retry)
        if answer is None:
            asking = _asking(token, requests) if requests else None
            try:
                answer = await AdaptedRun(running()).await_answers(token, timeout, asking)
            except NoSignal as error:
                raise durable_exec.ExternalEventError(f"No answer arrived within {timeout}.") from error
        elif requests:  # the next handler gets the rest
            _PENDING.set((names, requests.remaining(_RESULTS.validate_python(answer))))
        return answer


def _asking(token: str, requests: DeferredToolRequests) -> Asking:
    secrets = AdaptedRun(running()).attempt.secrets

    def stored(call: ToolCallPart, field: Any) -> ToolCall:
        args = requests.validated_args.get(call.tool_call_id, call.args_as_dict())
        args = secrets.hidden(args) if secrets else args
        return ToolCall(approval_id(token, call), call.tool_call_id, call.tool_name, args, field)

    approvals = (stored(call, "approvals") for call in requests.approvals)
    return Asking((*approvals, *(stored(call, "calls") for call in requests.calls)), _check)


def _check(value: Any) -> None:
    try:
        _RESULTS.validate_python(value)
    except ValidationError as error:
        last = error.errors()[-1]
        raise ValueError(
            f"pydantic-ai rejects {'.'.join(map(str, last['loc'][:2])):.100}: {last['msg']:.200}"
        ) from None
    except Exception as error:  # noqa: BLE001 - it can also fail in a validator
        raise ValueError(f"pydantic-ai cannot read it ({type(error).__name__})") from None


def with_approvals[T](durability: AbstractCapability[T], root: AbstractCapability[T]) -> AbstractCapability[T]:
    """Adds the capability that notes deferred calls. `root` has all capabilities of the agent."""
    return CombinedCapability([_Listener(_waiting(root)), durability])


def _waiting(root: AbstractCapability[Any] | None) -> list[HandleDeferredToolCalls[Any]]:
    """The handlers that take a token. Only these ask for a place in the order."""
    found: list[AbstractCapability[Any]] = []
    if root is not None:
        root.apply(found.append)
    return [each for each in found if isinstance(each, HandleDeferredToolCalls) and each.get_ordering()]


@dataclass
class _Listener(AbstractCapability[Any]):
    """Stands behind the handlers that answer at once, and in front of those that wait.

    Any hook for deferred calls changes where `run_stream` ends. So a run gets this one only if it has a handler that waits.
    """

    handlers: Sequence[HandleDeferredToolCalls[Any]]

    def get_ordering(self) -> CapabilityOrdering:
        return CapabilityOrdering(position="innermost", wraps=self.handlers)

    async def for_run(self, ctx: RunContext[Any]) -> AbstractCapability[Any]:  # noqa: ARG002 - it lacks the capabilities yet
        async def listen(run: RunContext[Any]) -> None:
            if _waiting(run.root_capability):
                hooks.on.deferred_tool_calls(_note)

        hooks = Hooks[Any](before_run=listen, ordering=self.get_ordering())
        return hooks


async def _note(run: RunContext[Any], /, *, requests: DeferredToolRequests) -> None:
    _PENDING.set(({each.name for each in _waiting(run.root_capability)}, requests))
