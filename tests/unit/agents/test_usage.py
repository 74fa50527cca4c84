"""What agents use, and what Rota retries: quotas, the limits of usage of pydantic-ai, and the tokens in traces."""

import asyncio
import copy
from decimal import Decimal

import pytest

pytest.importorskip("pydantic_ai")  # `make test-lowest` lacks it

from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from pydantic_ai import ApprovalRequired, CallDeferred, DeferredToolRequests, ModelRetry, RunContext, UsageLimits
from pydantic_ai.capabilities import Instrumentation
from pydantic_ai.exceptions import (
    ModelAPIError,
    ModelOverloadedError,
    ModelQuotaExceededError,
    UsageLimitExceeded,
)
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.instrumented import InstrumentationSettings
from pydantic_ai.usage import RequestUsage, RunUsage
from rota import App, Context, Limit, Retry, UsageError, current_run
from rota.contrib.pydantic_ai import RotaDurability
from rota.testing import Sandbox

from tests.unit.agents.test_pydantic_ai import (
    INSERT,
    KINDS,
    failing,
    helper,
    refunds,
    result_of,
    resuming,
    scripted,
    start,
)

pytestmark = pytest.mark.tier("rest")

__all__ = ["start"]

QUOTA = Limit("model", rate="60000/m", cost="tokens")


def using(tokens, log, *, turns=0, calls=1):
    """A model that uses these tokens in each request, and calls the tool `ask` in its first turns."""

    def respond(messages, info):
        log.append(tokens)
        asks = sum(isinstance(each, ModelResponse) for each in messages) < turns
        parts = [ToolCallPart("ask", {}, f"id{n}") for n in range(calls)] if asks else [TextPart("done")]
        usage = RequestUsage(input_tokens=tokens - 1, output_tokens=1, cost=Decimal("0.01"))
        return ModelResponse(parts, usage=usage)

    return FunctionModel(respond)


async def breaking(messages, info):
    yield "Dear "
    raise ModelOverloadedError("main", "overloaded", in_stream=True)


def starts_of(agent, jobs, estimate=0):
    """The seconds at which the attempts begin, if each job runs the agent under the quota."""
    app = App("agents")

    @app.handler(limit=QUOTA, retry=Retry(attempts=1))
    async def answer(tokens: int = estimate) -> None:
        await agent.run("hi")

    with Sandbox(app) as box:
        began = box.now
        box.client.submit_many([answer.call()] * jobs)
        return [(run.at - began).total_seconds() for run in box.advance("1h")]


@pytest.mark.tier("core")
def test_agents_with_a_tenth_as_their_estimate_exceed_the_quota_only_by_the_run_that_is_under_way():
    log = []
    agent = helper(using(5000, log, turns=1), limit=QUOTA)
    agent.tool_plain(name="ask")(lambda: None)
    starts = starts_of(agent, 14, estimate=1000)
    assert sum(log) == 14 * 10_000
    assert max(sum(10_000 for each in starts if at <= each < at + 60) for at in starts) <= 60_000 + 10_000
    assert starts[-1] == pytest.approx(130, abs=1)  # the estimate does not count on top


@pytest.mark.parametrize("durable", [True, False])
def test_a_delegate_spends_its_tokens_once(durable):
    outer, inner = helper(using(1000, [], turns=1), limit=QUOTA), helper(using(5000, []), name="in", limit=QUOTA)

    @outer.tool(durable=durable)
    async def ask(run: RunContext) -> str:
        return (await inner.run("hi", usage=run.usage)).output

    assert starts_of(outer, 2, estimate=1000)[1] == pytest.approx(7, abs=0.5)


def test_an_answer_that_a_fallback_rejects_counts_too():
    def is_poor(response: ModelResponse) -> bool:
        return response.usage.total_tokens == 4000

    agent = helper(FallbackModel(using(4000, []), using(2000, []), fallback_on=is_poor), limit=QUOTA)
    assert starts_of(agent, 2, estimate=1000)[1] == pytest.approx(6, abs=0.5)


def test_a_broken_stream_counts_and_a_replay_does_not(monkeypatch):
    app, spent = App("agents"), []
    agent = helper(FunctionModel(stream_function=breaking), stream=True, limit=QUOTA, retry=Retry(attempts=2))
    monkeypatch.setattr("rota.workers.execution.spending.Spending.add", lambda *args: spent.append(args[-1]))

    @app.handler(limit=QUOTA)
    async def answer(ctx: Context, tokens: int = 0) -> None:
        with pytest.raises(ModelOverloadedError):
            await agent.run("hi")
        await ctx.asleep("nap", "1m")

    with Sandbox(app) as box:
        result_of(box, box.client.submit(answer.call()))
    assert len([amount for amount in spent if amount]) == 2


def test_a_limit_that_could_not_count_is_refused_before_the_first_request(start):
    with pytest.raises(UsageError, match="limit model has no cost"):
        RotaDurability(limit=Limit("model", rate="60000/m"))
    log = []
    agent = helper(using(10, log), limit=QUOTA)
    box, job = start(resuming(agent))
    box.advance("1h")
    assert ("which no handler of its app has" in box.client.get(job).dead[0]["reason"], log) == (True, [])
    assert asyncio.run(agent.run("outside a job")).output == "done"


def delegating(log, *, turns, calls=1, then=lambda: None, **options):
    outer, inner = helper(using(10, log, turns=turns, calls=calls), **options), helper(using(1000, log), name="in")

    @outer.tool
    async def ask(run: RunContext) -> None:
        await inner.run("hi", usage=run.usage, usage_limits=run.usage_limits)
        assert (copy.deepcopy(run.usage) + RunUsage(requests=1)).requests == run.usage.requests + 1
        then()

    return outer


@KINDS
def test_a_resume_has_the_usage_of_parallel_delegates(start, kind):
    agent, usages = delegating([], turns=2, calls=3), []

    @agent.output_validator
    def note(run: RunContext, text: str) -> str:
        usages.append((run.usage.total_tokens, run.usage.requests, run.usage.tool_calls, run.usage.cost))
        return text

    result_of(*start(resuming(agent, kind)))
    assert usages == [(6030, 9, 6, Decimal("0.09"))] * 2


@pytest.mark.parametrize("fails", [False, True])
def test_a_budget_holds_although_the_run_is_retried(start, fails):
    def fail():
        if fails:
            raise ConnectionError

    log = []
    agent = delegating(log, turns=9, then=fail, retry=Retry(attempts=9, base="10m"))

    async def answer() -> None:
        await agent.run("hi", usage_limits=UsageLimits(total_tokens_limit=2500))

    box, job = start(answer)
    runs = box.advance("1d")
    assert (log.count(1000), len(runs)) == (3, 3 if fails else 1)
    assert "UsageLimitExceeded" in box.client.get(job).dead[0]["reason"]


@pytest.mark.parametrize("cause", ["budget", "validator", "budget in a task group"])
def test_a_run_is_not_retried_if_that_would_only_replay_its_answers(start, cause):
    agent = helper(using(1000, []))

    @agent.output_validator
    def refuse(text: str) -> str:
        raise ModelRetry("again")

    async def answer() -> None:
        run = agent.run("hi", usage_limits=UsageLimits(total_tokens_limit=500 if "budget" in cause else None))
        if "group" not in cause:
            await run
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(run)

    box, job = start(answer)
    assert [run.outcome for run in box.advance("1d")] == ["dead"]
    assert "a retry would only replay the stored answers" in box.client.get(job).dead[0]["reason"]


def test_the_handler_can_catch_an_exceeded_budget_and_other_errors_are_still_retried(start):
    agent, errors = helper(using(1000, [])), [ConnectionError()]

    @agent.instructions
    def load() -> None:
        if errors:
            raise errors.pop()

    async def answer() -> str:
        try:
            return (await agent.run("hi", usage_limits=UsageLimits(total_tokens_limit=500))).output
        except UsageLimitExceeded:
            return "too long"

    assert result_of(*start(answer)) == "too long"


@pytest.mark.parametrize(("first", "requests"), [(ModelOverloadedError, 3), (ModelQuotaExceededError, 1)])
def test_a_fallback_is_retried_if_one_of_its_models_may_recover(start, first, requests):
    log = []
    spare = failing(lambda: ModelQuotaExceededError("spare", "no credits"), [])
    agent = helper(FallbackModel(failing(lambda: first("main", "no"), log), spare))
    box, job = start(resuming(agent), retry=Retry(attempts=3))
    box.advance("1d")
    assert len(log) == requests
    assert ("3 attempts failed" if requests == 3 else "fail in the same way") in box.client.get(job).dead[0]["reason"]


def test_a_caught_error_of_a_broken_stream_replays_with_its_partial_answer(start):
    agent, seen = helper(FunctionModel(stream_function=breaking), stream=True, retry=Retry(attempts=1)), []

    async def answer(ctx: Context) -> None:
        try:
            await agent.run("hi")
        except ModelAPIError as error:
            seen.append(error.conversation.messages[-1].text)
        await ctx.asleep("nap", "1m")

    result_of(*start(answer))
    assert seen == ["Dear "] * 2


@pytest.mark.parametrize("exception", [ApprovalRequired, CallDeferred])
def test_a_tool_that_asks_for_an_approval_or_defers_its_call_commits_no_write(start, exception):
    agent = helper(scripted([("refund", {})]))

    @agent.tool_plain
    def refund() -> None:
        current_run().write(INSERT, {"cents": 7})
        raise exception

    async def answer() -> bool:
        return isinstance((await agent.run("hi", output_type=[str, DeferredToolRequests])).output, DeferredToolRequests)

    box, job = start(answer)
    assert (result_of(box, job), refunds(box)) == (True, [])


@pytest.mark.parametrize("how", ["plain", "stream", "broken stream"])
def test_a_replayed_request_reports_no_tokens_in_traces(start, how):
    async def words(messages, info):
        yield "hello"

    spans, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    model = using(10, []) if how == "plain" else FunctionModel(stream_function=words if how == "stream" else breaking)
    traced = Instrumentation(InstrumentationSettings(tracer_provider=provider))
    agent = helper(model, traced, stream=how != "plain", retry=Retry(attempts=1))

    async def answer(ctx: Context) -> None:
        await asyncio.gather(agent.run("hi"), return_exceptions=True)
        await ctx.asleep("nap", "1m")

    result_of(*start(answer))
    assert [span.name.split()[0] for span in spans.get_finished_spans()].count("chat") == 1
