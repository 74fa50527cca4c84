"""Approvals of an agent's tool calls, in the sandbox. `tests/store/steps/test_approvals_in_stores.py` has the other stores."""

import asyncio
from datetime import timedelta

import pytest

pytest.importorskip("pydantic_ai")  # `make test-lowest` lacks it

from pydantic import SecretStr
from pydantic_ai import Agent, CallDeferred, DeferredToolRequests, RunContext
from pydantic_ai.capabilities import HandleDeferredToolCalls
from pydantic_ai.external_events import wait_for_external_event
from pydantic_ai.models.test import TestModel
from rota import App, Conflict, Context, NotFound, Refused, UsageError, current_run
from rota.contrib.pydantic_ai import RotaDurability, approvals
from rota.contrib.pydantic_ai.approvals import approval_id
from rota.testing import Sandbox

from tests.unit.agents import test_pydantic_ai
from tests.unit.agents.test_pydantic_ai import INSERT, KINDS, helper, refunds, result_of, resuming, scripted

pytestmark = pytest.mark.tier("rest")

start = test_pydantic_ai.start
TOKEN = "helper/1/deferred_tool_calls"
TWO = [("refund", {"cents": 1}), ("refund", {"cents": 2})]


def nobody(run, requests, token):
    return None


def clerk(*turns, ask=nobody, others=()):
    handlers = [HandleDeferredToolCalls(ask, timeout=timedelta(days=3))] if ask else []
    agent = helper(scripted(*turns), *handlers, *others)

    @agent.tool_plain(requires_approval=True)
    def refund(cents: int) -> str:
        current_run().write(INSERT, {"cents": cents})
        return "paid"

    @agent.tool_plain
    def track() -> str:
        raise CallDeferred

    return agent


@pytest.fixture
def waiting(start):
    """Starts an agent, and lets it run until it waits."""

    def waiting(agent, kind="async"):
        box, job = start(resuming(agent, kind))
        box.run_due()
        return box, job

    return waiting


def open_cents(box):
    return [each.args["cents"] for each in box.client.approvals()]


@KINDS
def test_calls_are_decided_one_at_a_time_and_run_once_all_have_an_answer(waiting, kind):
    ids = []
    agent = clerk(TWO, ask=lambda run, asked, token: ids.extend(approval_id(token, each) for each in asked.approvals))
    box, job = waiting(agent, kind)
    first, second = box.client.approvals()
    assert ([first.id, second.id], first.job_id, first.tool, first.token, first.call_id) == (
        ids,
        job.id,
        "refund",
        TOKEN,
        "id0",
    )
    assert box.client.approve(job, first.id).left == 1
    assert open_cents(box) == [2]  # before a worker has seen the decision
    box.advance("1d")
    assert (box.client.get(job).state, refunds(box), [*box.client.approvals()]) == ("sleeping", [], [second])
    assert box.client.deny(job, second.id, "Too much.").left == 0
    assert (result_of(box, job), refunds(box)) == ("hi paid Too much.", [1])


@pytest.mark.parametrize("pause", [None, "0s", "1h"], ids=["unread", "taken", "ended"])
def test_a_repeated_decision_is_a_duplicate_and_a_contrary_one_a_conflict(waiting, pause):
    box, job = waiting(clerk(TWO[:1]))
    (one,) = box.client.approvals()
    assert not box.client.deny(job, one.id, by="ann").duplicate
    if pause:
        box.advance(pause)
    again = box.client.deny(job, one.id, "Other words.", by="bob")
    assert (again.duplicate, again.approved, again.by) == (True, False, "ann")
    with pytest.raises(Conflict, match="already denied by ann"):
        box.client.approve(job, one.id)
    assert (result_of(box, job), refunds(box)) == ("hi The tool call was denied.", [])


def test_the_timeout_counts_from_the_question_and_denies_only_the_calls_without_an_answer(waiting):
    box, job = waiting(clerk([*TWO, ("track", {})]))
    first, second = box.client.approvals()
    box.advance("2d")
    box.client.approve(job, first.id)
    box.advance("1d")
    with pytest.raises(Refused, match="its time ran out at"):
        box.client.approve(job, second.id)
    assert (result_of(box, job).count("No decision"), refunds(box)) == (2, [1])


def test_a_decision_cannot_reach_a_later_call_with_the_same_id_of_the_model(waiting):
    box, job = waiting(clerk(TWO[:1], TWO[:1]))
    (first,) = box.client.approvals()
    box.client.approve(job, first.id)
    box.run_due()
    assert box.client.approve(job, first.id).duplicate
    with pytest.raises(NotFound, match="the model's id of a call"):
        box.client.approve(job, "id0")
    box.advance("1h")
    assert (refunds(box), open_cents(box)) == ([1], [1])


def test_a_decision_for_another_job_or_a_cancelled_one_is_refused(waiting):
    box, job = waiting(clerk(TWO[:1]))
    (one,) = box.client.approvals()
    other = box.client.submit(box.app.handlers["answer"].call())
    box.run_due()
    with pytest.raises(NotFound, match="has no approval"):
        box.client.approve(other, one.id)
    with pytest.raises(UsageError, match="the id of the approval"):
        box.client.approve(job, None)
    box.client.cancel(job)
    with pytest.raises(Refused, match="has ended"):
        box.client.approve(job, one.id)
    assert [each.job_id for each in box.client.approvals()] == [other.id]


def test_a_signal_that_does_not_fit_is_left_aside_with_its_reason(waiting):
    box, job = waiting(clerk([*TWO, ("track", {})]))
    box.client.signal(job, TOKEN, {"approvals": {"id0": False}})
    for value, reason in [
        (True, "not a decision"),
        (None, "not a decision"),
        ({"approvals": {}}, "not a decision"),
        ({"approvals": ["id1"]}, "not a decision"),
        ({"approvals": {"id1": "yes"}}, "neither true nor false"),
        ({"approvals": {"id1": True, "id9": True}}, "no call 'id9'"),
        ({"approvals": {"id1": True}, "metadata": {"id9": {}}}, "no call 'id9'"),
        ({"approvals": {"id1": True, "id0": True}}, "'id0' was already denied"),
        ({"approvals": {"id2": True}}, 'takes its answer in "calls"'),
        ({"approvals": {"id1": {"kind": "tool-approved", "override_args": 5}}}, "pydantic-ai rejects approvals.id1"),
        ({"approvals": {"id1": True}, "answered_by": {"id1": 5}}, "pydantic-ai rejects answered_by.id1"),
    ]:
        box.client.signal(job, TOKEN, value)
        box.run_due()
        (aside,) = (each.text for each in box.client.explain(job) if each.code == "left_aside")
        assert (reason in aside, open_cents(box)) == (True, [2]), aside
    box.client.signal(job, TOKEN, {"calls": {"id2": {"kind": []}}, "approvals": {"id0": False}})
    box.client.signal(job, TOKEN, {"calls": {"id2": "in Leeds"}})
    box.client.signal(job, TOKEN, {"approvals": {"id1": {"kind": "tool-approved", "override_args": {"cents": 9}}}})
    box.advance("1h")
    assert (box.client.get(job).state, refunds(box)) == ("succeeded", [9])


def test_a_signal_brings_the_result_of_an_external_tool_and_metadata(waiting):
    agent = clerk([("track", {}), ("sign", {})])

    @agent.tool(requires_approval=True)
    def sign(run: RunContext) -> str:
        return run.tool_call_metadata["name"]

    box, job = waiting(agent)
    assert [each.tool for each in box.client.approvals()] == ["sign"]
    box.client.signal(job, TOKEN, {"calls": {"id0": "in Leeds"}})
    box.run_due()
    box.client.signal(job, TOKEN, {"approvals": {"id1": True}, "metadata": {"id1": {"name": "ann"}}})
    assert result_of(box, job) == "hi in Leeds ann"


@pytest.mark.parametrize("waits", [False, True])
def test_a_call_that_another_handler_has_decided_is_not_listed(waiting, waits):
    def small(run, requests):
        return requests.build_results(approvals={"id0": True})

    if waits:
        agent = clerk(TWO, ask=lambda run, asked, _: small(run, asked), others=[HandleDeferredToolCalls(nobody)])
    else:
        agent = clerk(TWO, others=[HandleDeferredToolCalls(small)])
    box, job = waiting(agent)
    (second,) = box.client.approvals()
    box.client.approve(job, second.id)
    assert (result_of(box, job), refunds(box)) == ("hi paid paid", [1, 2])


def test_agents_that_run_side_by_side_and_bring_their_handler_have_their_own_approvals(start):
    agent, handler = clerk(TWO[:1], ask=None), HandleDeferredToolCalls(nobody)

    async def answer() -> list[str]:
        runs = await asyncio.gather(*(agent.run(each, capabilities=[handler]) for each in "ab"))
        return [run.output for run in runs]

    box, job = start(answer)
    box.run_due()
    first, second = sorted(box.client.approvals(), key=lambda each: each.token)
    box.client.approve(job, second.id)
    box.run_due()
    box.client.deny(job, first.id, "no")
    assert result_of(box, job) == ["a no", "b paid"]


def test_another_wait_of_an_agent_takes_any_value(waiting):
    agent = clerk(TWO[:1], [("colour", {})])

    @agent.tool_plain(durable=False)
    async def colour() -> str:
        return await wait_for_external_event("colour", ask=lambda token: None)

    box, job = waiting(agent)
    box.client.signal(job, TOKEN, {"approvals": {"id0": True}})
    box.client.signal(job, "helper/1/colour", "red")
    assert result_of(box, job) == "hi paid red"


async def test_run_stream_still_ends_at_a_deferred_call_if_the_agent_has_no_handler():
    agent = helper(TestModel())
    agent.tool_plain(requires_approval=True, name="refund")(lambda: None)
    async with agent.run_stream("hi", output_type=[str, DeferredToolRequests]) as run:
        assert (await run.get_output()).validated_args == {}  # with a hook, pydantic-ai would have processed the call


def test_a_run_whose_waits_were_stored_without_their_calls_goes_on(waiting, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(approvals, "_asking", lambda *_: None)  # as version 0.7.0 has stored them
        box, job = waiting(clerk(TWO[:1], TWO))
        box.client.signal(job, TOKEN, {"approvals": {"id0": False}})
        box.run_due()
    names = [step["step_name"] for step in box.client.get(job).steps]
    box.client.signal(job, f"{TOKEN}/2", {"approvals": {"id0": True}})
    box.run_due()
    assert [step["step_name"] for step in box.client.get(job).steps] == names
    (second,) = box.client.approvals()
    box.client.approve(job, second.id)
    assert (result_of(box, job), refunds(box)) == ("hi The tool call was denied. paid paid", [1, 2])


def test_the_list_hides_the_secret_arguments_of_the_job(monkeypatch):
    monkeypatch.setenv("ROTA_SECRET_KEYS", "ab" * 32)
    app, agent = App("secrets"), clerk([("log_in", {"phrase": "say open sesame", "pin": "4711"})])

    @agent.tool_plain(requires_approval=True)
    def log_in(phrase: str, pin: SecretStr) -> None:
        pass

    @app.handler
    async def answer(key: SecretStr) -> None:
        await agent.run("hi")

    with Sandbox(app) as box:
        box.client.submit(answer.call(SecretStr("open sesame")))
        box.run_due()
        assert [each.args for each in box.client.approvals()] == [{"phrase": "say ***", "pin": "**********"}]


@pytest.mark.parametrize("guarded", [False, True])
@pytest.mark.parametrize("change", [{"name": "clerk"}, {"asks": False}])
def test_a_deploy_that_changes_an_agent_stops_its_runs_unless_it_is_patched(start, change, guarded):
    paid, deployed = [], []

    def agent(name="helper", *, asks=True):
        made = Agent(
            scripted(TWO[:1], TWO[1:]), name=name, capabilities=[HandleDeferredToolCalls(nobody), RotaDurability()]
        )

        @made.tool_plain(requires_approval=asks)
        async def refund(cents: int) -> None:
            paid.append(cents)

        return made

    old, new = agent(), agent(**change)

    async def flow(ctx: Context):
        await (new if deployed and (not guarded or ctx.patched("new agent")) else old).run("Help")

    box, job = start(flow)
    box.run_due()
    box.client.deny(job, next(box.client.approvals()).id)
    box.run_due()
    deployed.append(True)
    assert len(box.check()) == (not guarded)
    box.client.approve(job, next(box.client.approvals()).id)
    box.advance("1h")
    assert (box.client.get(job).state, paid) == (("succeeded", [2]) if guarded else ("dead", []))
