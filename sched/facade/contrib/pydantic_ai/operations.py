"""Runs each call of a model or tool as a step."""

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from typing import Any, Literal

from pydantic_ai import durable_exec
from pydantic_ai.durable_exec import (
    DurableOperation,
    DurableOperationBackend,
)
from pydantic_ai.exceptions import ModelQuotaExceededError, ModelRequestRejectedError
from rota.contrib.pydantic_ai.names import Runs, label_of, running
from rota.sched.handlers.exceptions import RetryAfter
from rota.sched.handlers.steps import step
from rota.sched.model.policy import Retry, classes
from rota.workers.running.adapters import AdaptedRun

_HOPELESS = (*durable_exec.NON_RETRYABLE_ERRORS, ModelRequestRejectedError, ModelQuotaExceededError)
_ESCAPED = "rota_json"
_TOOL_ERRORS = {"model_retry", "tool_failed", "validation_error", "run_cancelled"}
"""The kinds of results in which pydantic-ai stores an error of a tool, to pass it on to the model."""


async def as_step(name: str, body: Callable[[], Awaitable[Any]], retry: Retry | None) -> Any:
    """Runs `body` as a step with its own retries. Without these, an error would be final once a parallel tool goes on."""
    ctx, executed = running(), False
    own = retry or AdaptedRun(ctx).retry
    policy = replace(own, never=(*classes(own.never, "Retry never"), *_HOPELESS))

    @step(retry=policy)
    async def call() -> Any:
        nonlocal executed
        executed = True
        try:
            return _storable(await body())
        except Exception as error:
            seconds = durable_exec.model_error_retry_after(error, maximum=float(policy.cap))
            if seconds and policy.wants(error) and not ctx.is_last_attempt:
                raise RetryAfter(seconds) from error
            raise

    result = await ctx.astep(name, call)
    durable_exec.record_durable_unit(executed=executed)
    return json.loads(result[_ESCAPED]) if isinstance(result, dict) and _ESCAPED in result else result


def _storable(payload: Any) -> Any:
    """Escapes a payload with a NUL, which no step can return. The text of a PDF often has one."""
    text = json.dumps(payload)
    return {_ESCAPED: text} if r"\u0000" in text else payload


@dataclass(frozen=True)
class Backend(DurableOperationBackend[Any]):
    """stores_events: the user has a handler for events. Otherwise only text matters, which comes inside the model's step."""

    agent: str
    retry: Retry | None
    stores_events: bool

    def bind(self, operation: DurableOperation[Any, Any, Any]) -> _Operation:
        return _Operation(self, operation)

    def config_for_tool(self, operation: object, *, tool: object, tool_name: str) -> Any | Literal[False]:  # noqa: ARG002
        return {}

    def registrations(self) -> tuple[()]:
        return ()


@dataclass(frozen=True)
class _Operation:
    """One kind of call of an agent, such as a request to its model."""

    backend: Backend
    operation: DurableOperation[Any, Any, Any]

    async def __call__(self, params: Any, *, config: object = None) -> Any:  # noqa: ARG002 - tools have no settings
        backend, operation = self.backend, self.operation
        if operation.config_role == "event" and not backend.stores_events:
            return None

        async def body() -> Any:
            with durable_exec.durable_unit_scope():
                payload: Any = operation.result_codec.dump(await operation.handler(params))
            if operation.config_role == "tool" and isinstance(payload, dict) and payload.get("kind") in _TOOL_ERRORS:
                await AdaptedRun(running()).discard_writes()  # as for any step that raises an error
            return payload

        context = getattr(params, "ctx", None) or params.run_context
        run = Runs.current().find(backend.agent, context and context.run_id)
        name = run.step_name(label_of(operation, params, context))
        return operation.result_codec.load(await as_step(name, body, backend.retry))
