"""The capability that an agent gets, and what it does around each run of the agent."""

import uuid
from collections.abc import AsyncIterable, AsyncIterator, Mapping
from contextvars import copy_context
from functools import partial
from typing import Any

from pydantic_ai import AgentRunResult, AgentStreamEvent, RunContext, durable_exec
from pydantic_ai.durable_exec import (
    BaseDurabilityCapability,
    DurableOperationBackend,
    ExternalEventWaiter,
)
from pydantic_ai.exceptions import FallbackExceptionGroup
from pydantic_ai.messages import ModelResponse, PartDeltaEvent, PartStartEvent, TextPart, TextPartDelta
from pydantic_ai.tools import AgentDepsT
from rota.contrib.pydantic_ai.approvals import Waiter, with_approvals
from rota.contrib.pydantic_ai.names import INSIDE, Runs, running
from rota.contrib.pydantic_ai.operations import Backend, is_hopeless
from rota.contrib.pydantic_ai.usage import SpendingModel
from rota.sched.base import storable
from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.errors import UsageError
from rota.sched.handlers.context import current_run
from rota.sched.handlers.exceptions import NoRetry, Suspend
from rota.sched.model.limits import Limit
from rota.sched.model.limits.cost import check_quota
from rota.sched.model.retry_and_policy import Retry
from rota.workers.execution.adapters import AdaptedRun
lazy from pydantic_ai.agent import AbstractAgent, EventStreamHandler
lazy from pydantic_ai.capabilities import AbstractCapability, WrapModelRequestHandler, WrapRunHandler
lazy from pydantic_ai.models import Model, ModelRequestContext

_REPLAYS = (
    "a retry would only replay the stored answers of the model. Change the code and redrive the run, or redrive it with "
    "--from-step to ask the model again"
)


class RotaDurability(BaseDurabilityCapability[AgentDepsT]):
    """A capability for an agent of pydantic-ai. Inside a handler, it makes each model call and each tool call a step.

    Write `Agent(model, name="helper", capabilities=[RotaDurability()])`. Outside a handler, the agent runs as usual. Inside a step or
    a tool, its whole run is a part of that step.

    Args:
        stream: emit each piece of the model's text to the run's stream, as a string.
        retry: the policy of these steps. Default: that of the job. Rota does not retry `ModelRetry`, or a request that the
            provider has rejected.
        limit: a limit with a `cost`. Each call of the model spends its input and
            output tokens from it, as `ctx.spend` does.
        models: further instances of models, by a name that `agent.run(model=...)` can then use.
        event_stream_handler: gets the agent's events inside steps, so a resume does not repeat them.
        name: the first part of the names of the steps. Default: the agent's name.
    """

    engine_spec = durable_exec.DurabilityEngineSpec(
        engine_name="Rota",
        durable_unit_noun="step",
        durable_container_noun="handler",
        codec=durable_exec.JSON_CODEC,
        serialization_failure=lambda error: NoRetry(f"its result cannot be stored as JSON: {error}"),
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        control_flow_error_types=(Suspend,),
    )

    def __init__(  # noqa: PLR0913 - the options
        self,
        *,
        stream: bool = False,
        retry: Retry | None = None,
        limit: Limit | None = None,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: EventStreamHandler[AgentDepsT] | None = None,
        name: str | None = None,
    ) -> None:
        check_flags(stream=stream)
        if retry is not None and not isinstance(retry, Retry):
            raise UsageError(f"the retry of RotaDurability is {quoted(retry)}: give Retry(...)")
        if limit is not None:
            check_quota(limit, "RotaDurability")
        self._retry, self._limit, self._stores_events = retry, limit, event_stream_handler is not None
        handler = partial(_emit_text, event_stream_handler) if stream else event_stream_handler
        super().__init__(models=models, event_stream_handler=handler, name=name)

    @property
    def in_durable_context(self) -> bool:
        ctx = current_run()
        return ctx is not None and AdaptedRun(ctx).takes_steps

    def get_durable_operation_backend(self) -> DurableOperationBackend[Any]:
        return Backend(self.name, self._retry, self._stores_events)

    def get_default_run_id(self) -> str | None:
        if not self.in_durable_context:
            return None
        # The run gets its number here, before pydantic-ai awaits anything that another run could overtake.
        runs = Runs.current()
        run_id = str(uuid.uuid5(uuid.NAMESPACE_URL, f"{running().idempotency_key}/{len(runs.by_id)}"))
        runs.find(self.name, run_id)
        return run_id

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return durable_exec.conversation_id_from_run_id(run_id) if self.in_durable_context else None

    async def wrap_run(self, ctx: RunContext[AgentDepsT], *, handler: WrapRunHandler) -> AgentRunResult[Any]:
        if not self.in_durable_context:
            return await handler()
        runs = Runs.current()
        run = runs.find(self.name, ctx.run_id)
        before = INSIDE.set((*INSIDE.get(), run))
        try:
            runs.begin(run)
            with durable_exec.replay_scope():
                result = await super().wrap_run(ctx, handler=handler)
            if run.overlaps:  # a resume replays the order of these ends, so the runs that follow keep their numbers
                await running().astep(run.step_name("end"), _nothing)
        except Exception as error:
            if is_hopeless(error) or isinstance(error, FallbackExceptionGroup):
                AdaptedRun(running()).forbid_retry(error, _REPLAYS)
            raise
        else:
            return result
        finally:
            runs.open.discard(run)
            INSIDE.reset(before)

    async def wrap_model_request(
        self, ctx: RunContext[AgentDepsT], *, request_context: ModelRequestContext, handler: WrapModelRequestHandler
    ) -> ModelResponse:
        if self._limit and (job := current_run()):
            job.spend(self._limit, 0)  # a wrong limit fails before it has cost any tokens
        if self.in_durable_context:
            # The request's span is open only in this task, and pydantic-ai opens a stream in another one.
            Runs.current().find(self.name, ctx.run_id).request = copy_context()
        return await super().wrap_model_request(ctx, request_context=request_context, handler=handler)

    def get_wrapper_model(self, model: Model) -> Model | None:
        return SpendingModel(model, self._limit) if self._limit else None

    async def durable_sleep(self, seconds: float) -> None:
        await running().asleep(INSIDE.get()[-1].step_name("sleep"), seconds)

    def external_event_waiter(self) -> ExternalEventWaiter:
        return Waiter(self._retry)

    def for_agent(self, agent: AbstractAgent[AgentDepsT, Any]) -> AbstractCapability[AgentDepsT]:
        return with_approvals(super().for_agent(agent), agent.root_capability)


async def _nothing() -> None:
    return None


async def _emit_text(
    then: EventStreamHandler[Any] | None, run: RunContext[Any], events: AsyncIterable[AgentStreamEvent]
) -> None:
    """Emits the text in the events, and passes them on to the user's own handler."""

    async def emitting() -> AsyncIterator[AgentStreamEvent]:
        async for event in events:
            match event:
                case (
                    PartStartEvent(part=TextPart(content=text))
                    | PartDeltaEvent(delta=TextPartDelta(content_delta=text))
                ):
                    if text and (ctx := current_run()):
                        ctx.emit(storable.clean(text))  # a piece of text can end in half a surrogate pair
            yield event

    passing = emitting()
    if then is not None:
        await then(run, passing)
    async for _ in passing:
        pass
