"""Waits for approvals on each store, and their commands. `tests/unit/agents/test_approvals.py` has real agents."""

import shlex
from contextlib import closing

import pytest
from rota import AsyncClient, Client, Conflict, Context, Refused, every
from rota.sched.client import approvals
from rota.sched.model.approvals import Asking, ToolCall
from rota.workers.execution.adapters import AdaptedRun

from tests.store.monitoring.test_filters_in_interfaces import rota
from tests.store.steps import test_steps_interfaces
from tests.store.steps.test_steps import DAY
from tests.store.stores import on_every_store

pytestmark = on_every_store
shop, said = test_steps_interfaces.shop, test_steps_interfaces.said
CALLS = (
    ToolCall("a1", "one", "refund", {"note": "a\0b", "password": "hunter22"}, "approvals"),
    ToolCall("a2", "two", "refund", {}, "approvals"),
    ToolCall("a3", "it's", "track", {}, "calls"),
)


async def asks(ctx: Context) -> list:
    answers = await AdaptedRun(ctx).await_answers("token", DAY, Asking(CALLS, lambda _: None))
    return [answers["approvals"]["one"], answers["approvals"]["two"], answers["calls"]["it's"]]


def asleep(shop, when=None, **options):
    job = shop.submit(asks, when, **options)
    assert shop.run(DAY if when else 0) == ["sleep"]
    return job


@pytest.mark.tier("core")
def test_the_commands_of_explain_work_as_printed(shop, said):
    job = asleep(shop)
    said("signal", job.id, "token", "true")
    assert shop.run() == ["sleep"]
    *reasons, aside = shop.client.explain(job)
    assert "left aside the signal true, because it is not a decision" in aside.text
    assert "hunter22" not in str(reasons) + said("approvals") + said("show", job.id)
    assert [row["args"] for row in rota("approvals")] == [CALLS[0].args, {}]
    first, second, third = (shlex.split(each.remedy)[1:] for each in reasons)
    assert "the agent still waits for 2 other calls" in said(*first)
    assert "was already approved by" in said(*first)
    assert [row["approved"] for row in rota("deny", *second[1:])] == [False]
    said(*third)
    assert said("approvals") == "no open approvals\n"
    assert (shop.run(), shop.client.wait(job, 0)) == (["succeeded"], [True, False, None])
    assert "approval a2 of refund {}: denied by" in said("show", job.id)


def test_the_list_has_all_pages_and_takes_filters(shop, monkeypatch):
    monkeypatch.setattr(approvals, "PAGE", 2)
    jobs = [asleep(shop, tenant="acme"), *(shop.client.submit(shop.app.handlers["asks"].call()) for _ in range(4))]
    assert shop.run() == ["sleep"] * 4
    listed = [(each.job_id, each.id) for each in shop.client.approvals()]
    assert sorted(listed) == sorted((job.id, each) for job in jobs for each in ("a1", "a2"))
    for which, number in ({"limit": 5}, 5), ({"tenant": "acme"}, 2), ({"job": jobs[1]}, 2), ({"handler": "other"}, 0):
        assert len([*shop.client.approvals(**which)]) == number
    shop.cluster.testbed.pass_time(DAY)  # no worker has seen the timeout yet
    assert [*shop.client.approvals()] == []
    with pytest.raises(Refused, match="its time ran out"):
        shop.client.approve(jobs[0], "a1")


def test_an_async_client_decides_for_the_run_of_a_schedule(shop):
    job = asleep(shop, every("1d"))

    async def decide():
        async with AsyncClient.open(shop.user_store.url) as client:
            return [(await client.deny(job, each.id)).left async for each in client.approvals()]

    assert shop.loop.run(decide()) == [2, 1]


def test_a_decision_in_a_transaction_of_the_caller_counts_with_its_commit(shop):
    job = asleep(shop)
    with shop.user_store.engine.connect() as connection:
        shop.client.approve(job, "a1", connection=connection)
        connection.rollback()
        shop.client.deny(job, "a2", connection=connection)
        connection.commit()
    assert [each.id for each in shop.client.approvals()] == ["a1"]


@pytest.mark.parametrize(("rival", "error"), [("deny", Conflict), ("signal", Conflict), ("timeout", Refused)])
def test_a_decision_that_is_overtaken_after_its_check_is_not_reported_as_made(shop, monkeypatch, rival, error):
    job, send = asleep(shop), approvals.send_signal

    def overtaken(*request):
        monkeypatch.setattr(approvals, "send_signal", send)
        with closing(Client(shop.user_store.store)) as other:
            if rival == "deny":
                other.deny(job, "a1")
            elif rival == "signal":
                other.signal(job, "token", {"approvals": {"one": False}})
            else:
                shop.cluster.testbed.pass_time(DAY)
        return send(*request)

    monkeypatch.setattr(approvals, "send_signal", overtaken)
    with pytest.raises(error):
        shop.client.approve(job, "a1")
