"""Limits that count tokens, in the sandbox. `sched/store/conformance/costs.py` has the rules of the stores."""

from dataclasses import replace

import pytest
from rota import App, Call, Context, Each, Limit, Retry, UsageError
from rota.sched.handlers.signature import check_args
from rota.sched.model.limits.declarations import strictest
from rota.testing import Sandbox

pytestmark = pytest.mark.tier("rest")

QUOTA = Limit("model", rate="6000/m", cost="tokens")


def asking(limit=QUOTA):
    app = App("helper")

    @app.handler(limit=limit)
    def ask(tokens: float = 1500) -> None: ...

    return app, ask


def test_each_start_uses_its_cost_or_the_default():
    app, ask = asking()
    with Sandbox(app) as box:
        jobs = [box.client.submit(call) for call in (ask.call(3000), ask.call(), ask.call(6000), ask.call(0.5))]
        assert [len(box.advance(seconds)) for seconds in (29, 1, 14, 1, 1)] == [1, 1, 0, 1, 0]
        why = str(box.client.explain(jobs[-1]))
        assert "its rate is 100 tokens/s, which earlier starts have used up for another 59s" in why
        assert [len(box.advance(seconds)) for seconds in (58, 1)] == [0, 1]


@pytest.mark.parametrize("other", ["handler", "queue", "tenant"])
def test_small_jobs_do_not_starve_a_large_one(other):
    app, limit = App("helper"), replace(QUOTA, key="tenant")
    order = []

    @app.handler(limit=limit)
    def small(ctx: Context, tokens: int) -> None:
        order.append(tokens)
        ctx.follow(small.call(tokens))

    @app.handler(limit=limit, queue="other" if other == "queue" else None)
    def large(tokens: int) -> None:
        order.append(tokens)

    with Sandbox(app) as box:
        box.client.submit_many([small.call(100)] * 3)
        box.advance(2)
        box.client.submit(large.call(6000), tenant="ann" if other == "tenant" else None)
        box.advance(30)
    assert order[-1] == 6000


def test_a_retry_and_a_resume_each_count_as_a_start():
    app = App("helper")

    @app.handler(limit=QUOTA, retry=Retry(base=1))
    def ask(ctx: Context, tokens: int) -> None:
        ctx.sleep("nap", 1)
        raise ConnectionError

    with Sandbox(app) as box:
        box.client.submit(ask.call(6000))
        assert [len(box.advance(seconds)) for seconds in (59, 1, 59, 1)] == [1, 1, 0, 1]


@pytest.mark.parametrize("tokens", [6001, -1, 6000.5])
def test_a_cost_that_can_never_fit_is_refused_with_and_without_the_code(tokens):
    _, ask = asking()
    message = f"ask.tokens is {tokens}, which can never fit the rate of limit model: give a number from 0 to 6000"
    with pytest.raises(UsageError, match=message):
        ask.call(tokens)
    with pytest.raises(UsageError, match=message):
        check_args(ask.schema, {"tokens": tokens}, "ask")


def test_the_smaller_number_of_two_rates_bounds_the_cost():
    limit = Limit("model", rate="9000/s", key="tenant", each=Each(rate="5000/h"), cost="tokens")
    with pytest.raises(UsageError, match="from 0 to 5000"):
        asking(limit)[1].call(5001)


@pytest.mark.parametrize("tokens", [10**9, "many", None])
def test_a_job_that_got_in_anyway_dies_at_once_and_the_next_one_runs(tokens):
    app, ask = asking()
    with Sandbox(app) as box:
        box.client.submit(Call("ask", {"tokens": tokens}, "helper"))
        box.client.submit(ask.call())
        assert [run.outcome for run in box.advance(1)] == ["dead", "succeeded"]
        assert "can never fit the rate of limit model" in next(iter(box.client.dead()))["reason"]


def test_a_wrong_declaration_is_refused():
    with pytest.raises(UsageError, match="has a cost, but no rate"):
        Limit("model", running=1, cost="tokens")
    with pytest.raises(UsageError, match="has no argument 'words', the cost of limit model"):
        asking(replace(QUOTA, cost="words"))
    with pytest.raises(UsageError, match="tokens is 1500, which can never fit"):
        asking(replace(QUOTA, rate="1000/m"))


def test_a_deploy_that_adds_a_cost_does_not_read_the_old_rate_as_tokens():
    old = Limit("model", running=3, rate="60/m", key="tenant", each=Each(rate="6/m"))
    rules = strictest([old.rules(), replace(QUOTA, key="tenant").rules()])
    assert (rules["rate"], rules["running"], rules.get("each")) == (100, 3, None)
