"""Agents of pydantic-ai as steps, in the sandbox. `tests/examples/test_assistant.py` kills a real worker."""

import asyncio
import time
from datetime import timedelta

import pytest

pytest.importorskip("pydantic_ai")  # `make test-lowest` lacks it

import sqlalchemy as sa
from pydantic import SecretStr
from pydantic_ai import Agent, ModelRetry, RunContext
from pydantic_ai.capabilities import HandleDeferredToolCalls, ModelFallback
from pydantic_ai.exceptions import ModelAuthenticationError, ModelRateLimitError
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart, ToolReturnPart
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.test import TestModel
from rota import App, CancelledRun, Context, Limit, Retry, current_run
from rota.contrib.pydantic_ai import RotaDurability
from rota.testing import Sandbox

INSERT = "insert into refund (cents) values (:cents)"
KINDS = pytest.mark.parametrize("kind", ["async", "sync"])


def scripted(*turns, log=None):
    """A model that makes the tool calls of each turn, and then answers with the prompt and the results of the tools."""

    def respond(messages, info):
        done = sum(isinstance(message, ModelResponse) for message in messages)
        prompt = messages[0].parts[-1].content
        if log is not None:
            log.append(f"model {done + 1}")
        if done < len(turns):
            return ModelResponse([ToolCallPart(tool, args, f"id{n}") for n, (tool, args) in enumerate(turns[done])])
        results = [part.content for message in messages for part in message.parts if isinstance(part, ToolReturnPart)]
        return ModelResponse([TextPart(" ".join(map(str, [prompt, *results])))])

    return FunctionModel(respond)


def helper(model, *capabilities, name="helper", **options):
    return Agent(model, name=name, capabilities=[*capabilities, RotaDurability(**options)])


@pytest.fixture
def start():
    """Starts a function as the handler of a job, in a sandbox with the table `refund`."""
    boxes = []

    def start(function, **options):
        app = App("agents")
        handler = app.handler(**options)(function)
        boxes.append(box := Sandbox(app).__enter__())
        with box.transaction() as connection:
            connection.execute(sa.text("create table refund (cents integer)"))
        return box, box.client.submit(handler.call())

    yield start
    for box in boxes:
        box.__exit__(None, None, None)


def resuming(agent, kind="async"):
    """A handler that runs the agent, and then sleeps, so that a resume replays the agent's run."""

    def answer_sync(ctx: Context) -> str:
        with asyncio.Runner():  # run_sync would leave a loop of its own open
            output = agent.run_sync("hi").output
        ctx.sleep("nap", "1m")
        return output

    async def answer(ctx: Context) -> str:
        output = (await agent.run("hi")).output
        await ctx.asleep("nap", "1m")
        return output

    return answer if kind == "async" else answer_sync


def result_of(box, job):
    box.advance("1h")
    return box.client.wait(job, timeout=0)


def refunds(box):
    with box.transaction() as connection:
        return sorted(connection.scalars(sa.text("select cents from refund")))


@KINDS
def test_a_resume_repeats_no_call_of_the_model_or_of_a_tool(start, kind):
    log = []
    twice = [("double", {"n": 1}), ("double", {"n": 2})]
    agent = helper(scripted(twice, twice[:1], log=log))

    @agent.tool_plain
    def double(n: int) -> int:
        log.append(current_run().idempotency_key.partition("/")[2])
        return 2 * n

    assert result_of(*start(resuming(agent, kind))) == "hi 2 4 2"
    tools = ["helper/1/double/id0", "helper/1/double/id0/2", "helper/1/double/id1"]
    assert sorted(log) == [*tools, "model 1", "model 2", "model 3"]


def test_an_agent_works_with_a_quota_a_clean_up_and_a_secret_argument():
    app, agent = App("agents"), Agent(scripted(), name="helper", capabilities=[RotaDurability()])

    @app.handler
    def tidy_up(cancelled: CancelledRun) -> None: ...

    @app.handler(limit=Limit("model", rate="200000/m", cost="tokens"), on_cancel=tidy_up)
    async def answer(ctx: Context, question: str, tokens: int, api_key: SecretStr) -> str:
        ctx.emit("thinking")
        return (await agent.run(question)).output

    with Sandbox(app) as box:
        job = box.client.submit(answer.call("hi", 1000, SecretStr("sk-1")))
        box.run_due()
        first, end = box.client.stream(job)
    assert (first.value, end.value["result"]) == ("thinking", "hi")


def test_outside_a_job_the_agent_runs_as_usual():
    async def words(messages, info):
        yield "hello"

    agent = helper(FunctionModel(stream_function=words), stream=True)
    assert asyncio.run(agent.run("hi")).output == "hello"


@KINDS
def test_a_parallel_tool_that_fails_runs_again_alone_and_each_write_commits_once(start, kind):
    log = []
    agent = helper(scripted([(tool, {"cents": n}) for n, tool in enumerate(["write", "block", "ablock"] * 2)]))

    def fail_once(cents):
        log.append(cents)
        if cents < 3 and log.count(cents) == 1:
            raise ConnectionError
        return cents

    @agent.tool_plain
    def write(cents: int) -> int:
        current_run().write(INSERT, {"cents": cents})
        return fail_once(cents)

    @agent.tool_plain
    def block(cents: int) -> int:
        with current_run().transaction() as connection:
            connection.execute(sa.text(INSERT), {"cents": cents})
        return fail_once(cents)

    @agent.tool_plain
    async def ablock(cents: int) -> int:
        async with current_run().transaction() as connection:
            await connection.execute(sa.text(INSERT), {"cents": cents})
        return fail_once(cents)

    box, job = start(resuming(agent, kind))
    assert result_of(box, job) == "hi 0 1 2 3 4 5"
    assert (refunds(box), sorted(log)) == ([0, 1, 2, 3, 4, 5], [0, 0, 1, 1, 2, 2, 3, 4, 5])


@pytest.mark.parametrize("how", ["write", "block"])
def test_model_retry_goes_to_the_model_and_rolls_the_writes_back(start, how):
    log = []
    agent = helper(scripted([("refund", {"cents": 900})], [("refund", {"cents": 5})]))

    @agent.tool_plain
    def refund(cents: int) -> int:
        log.append(cents)
        if how == "write":
            current_run().write(INSERT, {"cents": cents})
        else:
            with current_run().transaction() as connection:
                connection.execute(sa.text(INSERT), {"cents": cents})
        if cents > 100:
            raise ModelRetry("too much")
        return cents

    box, job = start(resuming(agent))
    assert (result_of(box, job), refunds(box), log) == ("hi too much 5", [5], [900, 5])


def failing(error, log):
    def respond(messages, info):
        log.append("request")
        raise error()

    return FunctionModel(respond)


def test_a_model_gets_the_attempts_of_the_job_and_the_pause_that_it_asks_for(start):
    log = []
    agent = helper(failing(lambda: ModelRateLimitError("m", "slow down", retry_after=600), log))
    box, job = start(resuming(agent), retry=Retry(attempts=2))
    box.advance(599)
    assert log == ["request"]
    box.advance("1d")
    assert log == ["request"] * 2
    assert "2 attempts failed, the last with ModelRateLimitError" in box.client.get(job).dead[0]["reason"]


def test_a_rejected_request_is_not_retried(start):
    log = []
    box, job = start(resuming(helper(failing(lambda: ModelAuthenticationError("m", "wrong key"), log))))
    box.advance("1d")
    assert (box.client.get(job).state, log) == ("dead", ["request"])


def test_a_resume_falls_back_to_the_same_model(start):
    log = []
    first = failing(lambda: ModelRateLimitError("m", "slow down"), log)
    agent = helper(first, ModelFallback("second"), models={"second": scripted(log=log)}, retry=Retry(attempts=2))
    assert (result_of(*start(resuming(agent))), log) == ("hi", ["request", "request", "model 1"])


def test_concurrent_chains_of_runs_keep_their_results_whichever_thread_ends_first(start):
    log, slow = [], ["a"]
    agent = helper(scripted(log=log))

    @agent.output_validator
    def check(text: str) -> str:
        time.sleep(0.1 * (text in slow))
        return text

    async def chain(text):
        return (await agent.run((await agent.run(text)).output * 2)).output

    async def answer(ctx: Context) -> list[str]:
        outputs = await asyncio.gather(chain("a"), chain("b"))
        slow[:] = ["b"]
        await ctx.asleep("nap", "1m")
        return outputs

    assert (result_of(*start(answer)), len(log)) == (["aa", "bb"], 4)


def test_concurrent_runs_in_a_sync_handler_are_refused(start):
    agent = helper(scripted())

    async def both():
        await asyncio.gather(agent.run("a"), agent.run("b"))

    def answer() -> None:
        asyncio.run(both())

    box, job = start(answer)
    box.run_due()
    assert "make the handler `async def`" in box.client.get(job).dead[0]["reason"]


@pytest.mark.parametrize("durable", [True, False])
def test_an_agent_inside_a_tool_does_not_run_again(start, durable):
    log = []
    outer, inner = (
        helper(scripted([("ask", {"text": "a"}), ("ask", {"text": "b"})])),
        helper(scripted(log=log), name="in"),
    )

    @outer.tool(durable=durable)
    async def ask(run: RunContext, text: str) -> str:
        return (await inner.run(text, usage=run.usage)).output

    assert (result_of(*start(resuming(outer))), len(log)) == ("hi a b", 2)


@pytest.mark.parametrize(("approved", "expected"), [(True, [7]), (False, []), (None, [])])
@KINDS
def test_a_tool_waits_days_for_an_approval_without_a_worker(start, kind, approved, expected):
    tokens = []
    ask = HandleDeferredToolCalls(lambda run, requests, token: tokens.append(token), timeout=timedelta(days=7))
    agent = helper(scripted([("refund", {"cents": 7})]), ask)

    @agent.tool_plain(requires_approval=True)
    def refund(cents: int) -> None:
        current_run().write(INSERT, {"cents": cents})

    box, job = start(resuming(agent, kind))
    box.advance("3d")
    assert (box.client.get(job).state, refunds(box)) == ("sleeping", [])
    if approved is not None:
        box.client.signal(job, tokens[0], {"approvals": {"id0": approved}})
    box.advance("5d")
    assert (box.client.get(job).state, refunds(box), len(tokens)) == ("succeeded", expected, 1)


def test_text_goes_to_the_stream_and_a_failed_call_takes_its_own_back(start):
    requests, events = [], []

    async def words(messages, info):
        requests.append(len(messages))
        yield "one "
        if len(requests) == 1:
            raise ConnectionError
        yield "two"

    async def note(run, stream):
        events.extend([type(event).__name__ async for event in stream])

    box, job = start(resuming(helper(FunctionModel(stream_function=words), stream=True, event_stream_handler=note)))
    assert result_of(box, job) == "one two"
    assert [item.value for item in box.client.stream(job) if item.kind == "value"] == ["one ", "two"]
    assert (len(requests), events.count("PartStartEvent")) == (2, 1)


def test_a_character_that_no_stream_can_hold_does_not_fail_the_call(start):
    agent = helper(TestModel(custom_output_text="a\0b"), stream=True)

    async def answer() -> int:
        return len((await agent.run("hi")).output)

    assert result_of(*start(answer)) == 3


@pytest.mark.tier("rest")
def test_a_tool_that_is_no_step_can_wait_by_itself(start):
    agent = helper(scripted([("ask", {})]))

    @agent.tool(durable=False)
    async def ask(run: RunContext) -> str:
        return await current_run().await_for("reply", name=run.tool_call_id)

    box, job = start(resuming(agent))
    box.advance("3d")
    assert box.client.get(job).state == "sleeping"
    box.client.signal(job, "reply", "yes")
    assert result_of(box, job) == "hi yes"
