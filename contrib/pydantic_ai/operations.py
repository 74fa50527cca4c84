"""Runs each call of a model or tool as a step."""

import json
from collections.abc import Awaitable, Callable
from contextvars import Context, copy_context
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Literal

from pydantic_ai import durable_exec
from pydantic_ai.durable_exec import DurableOperation, DurableOperationBackend, record_durable_unit
from pydantic_ai.exceptions import FallbackExceptionGroup, ModelQuotaExceededError, ModelRequestRejectedError
from rota.contrib.pydantic_ai.names import Runs, label_of, running
from rota.contrib.pydantic_ai.usage import ToolUsage
from rota.sched.handlers.exceptions import RetryAfter
from rota.sched.handlers.steps import step
from rota.sched.model.retry_and_policy import Retry
from rota.workers.execution.adapters import AdaptedRun

_ESCAPED, _USAGE = "rota_json", "rota_usage"
_UNFINISHED = {"model_retry", "tool_failed", "validation_error", "run_cancelled", "approval_required", "call_deferred"}
"""The kinds of results in which pydantic-ai stores an exception of a tool. The tool's writes roll back, as for any exception."""


def is_hopeless(error: BaseException) -> bool:
    """Whether the same request would fail again. A fallback of models is worth a retry if one of its models is."""
    if isinstance(error, FallbackExceptionGroup):
        return all(map(is_hopeless, error.exceptions))
    if isinstance(error, BaseExceptionGroup):  # the tasks of a tool
        return any(map(is_hopeless, error.exceptions))
    return durable_exec.is_non_retryable(error) or isinstance(
        error, ModelRequestRejectedError | ModelQuotaExceededError
    )


async def as_step(
    name: str, body: Callable[[], Awaitable[Any]], retry: Retry | None, spans: Context | None = None
) -> Any:
    """Runs `body` as a step with its own retries. Without these, an error would be final once a parallel tool goes on.

    spans: the context of the spans that pydantic-ai must drop if the step is only replayed. Default: the caller's.
    """
    ctx, executed = running(), False
    policy = retry or AdaptedRun(ctx).retry

    @step(retry=policy)
    async def call() -> Any:
        nonlocal executed
        executed = True
        try:
            return _storable(await body())
        except Exception as error:
            if is_hopeless(error):
                AdaptedRun(ctx).forbid_retry(error, "a retry would fail in the same way")
                raise
            seconds = durable_exec.model_error_retry_after(error, maximum=float(policy.cap))
            if seconds and policy.wants(error) and not ctx.is_last_attempt:
                raise RetryAfter(seconds) from error
            raise

    try:
        result = await ctx.astep(name, call)
    finally:
        (spans or copy_context()).run(record_durable_unit, executed=executed)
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

        context = getattr(params, "ctx", None) or params.run_context
        run = Runs.current().find(backend.agent, context and context.run_id)
        name = run.step_name(label_of(operation, params, context))
        if operation.config_role == "tool" and hasattr(params, "tool_args"):
            return operation.result_codec.load(await self._call_tool(name, params))
        spans = run.request if operation.config_role == "model" else None
        return operation.result_codec.load(await as_step(name, partial(self._perform, params), backend.retry, spans))

    async def _perform(self, params: Any) -> Any:
        with durable_exec.durable_unit_scope():
            return self.operation.result_codec.dump(await self.operation.handler(params))

    async def _call_tool(self, name: str, params: Any) -> Any:
        """Also stores what the tool's delegates have used, so that the limits of usage still count it after a resume."""
        usage = ToolUsage.of(params.ctx.usage)
        params = replace(params, ctx=replace(params.ctx, usage=usage))

        async def body() -> Any:
            usage.restore(_usage_of_failed_tries(name))
            before = usage.own()
            try:
                payload = await self._perform(params)
            except Exception:
                if usage.own() != before:
                    await AdaptedRun(running()).keep_note(tool_usage=[name, usage.own()])
                raise
            if isinstance(payload, dict) and payload.get("kind") in _UNFINISHED:
                await AdaptedRun(running()).discard_writes()
            return payload | {_USAGE: usage.own()} if usage.own() else payload

        try:
            payload = await as_step(name, body, self.backend.retry)
        except Exception:
            usage.restore(_usage_of_failed_tries(name))
            raise
        if isinstance(payload, dict):
            usage.restore(payload.pop(_USAGE, {}))
        return payload


def _usage_of_failed_tries(step: str) -> dict[str, Any]:
    runs = Runs.current()
    if runs.failed_usage is None:
        runs.failed_usage = dict(AdaptedRun(running()).notes("tool_usage"))
    return runs.failed_usage.get(step, {})
