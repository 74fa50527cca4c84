"""`ctx.spend` in the sandbox. `sched/store/conformance/costs.py` has the rules of the stores."""

import pytest
from rota import App, Context, Each, Limit, Retry, UsageError
from rota.sched.base.errors import Unreachable
from rota.testing import Sandbox
from rota.workers.execution import spending

pytestmark = pytest.mark.tier("rest")

QUOTA = Limit("model", rate="60/m", cost="tokens")
"""A token takes a second."""


def starts_of(function, *calls, limit=QUOTA, **options):
    """The seconds at which the attempts of these jobs begin."""
    app = App("helper")
    handler = app.handler(limit=limit, **options)(function)
    with Sandbox(app) as box:
        began = box.now
        for args in calls:
            box.client.submit(handler.call(*args))
        return [round((run.at - began).total_seconds()) for run in box.advance("1h")]


@pytest.mark.parametrize(("amounts", "pause"), [([], 10), ([3, 4], 10), ([7, 7, 7], 21), ([500], 500)])
@pytest.mark.parametrize("kind", ["sync", "async"])
def test_the_next_start_waits_for_the_cost_or_for_the_spends_if_they_are_more(kind, amounts, pause):
    def ask(ctx: Context, tokens: int = 10) -> None:
        for amount in amounts:
            ctx.spend(QUOTA, amount)

    async def aask(ctx: Context, tokens: int = 10) -> None:
        ask(ctx)

    assert starts_of(ask if kind == "sync" else aask, (), ()) == [0, pause]


@pytest.mark.parametrize("where", ["inside", "after"])
def test_a_resume_does_not_spend_again(where):
    def ask(ctx: Context, tokens: int = 0) -> None:
        ctx.step("ask", ctx.spend, QUOTA, 100 * (where == "inside"))
        ctx.spend(QUOTA, 100 * (where == "after"))
        ctx.sleep("first", 1)
        ctx.sleep("second", 1)

    assert starts_of(ask, ()) == [0, 100, 101]


def test_each_failed_try_of_a_step_counts():
    def ask(ctx: Context, tokens: int = 0) -> None:
        def fail():
            ctx.spend(QUOTA, 100)
            raise ConnectionError

        ctx.step("first", int)
        ctx.step("ask", fail)

    assert starts_of(ask, (), retry=Retry(attempts=3)) == [0, 100, 200]


def test_a_spend_inside_a_transaction_outlasts_its_rollback():
    def ask(ctx: Context, tokens: int = 0) -> None:
        with ctx.transaction() as connection:
            connection.exec_driver_sql("create table answer (id integer)")
            ctx.spend(QUOTA, 100)
            raise ConnectionError

    assert starts_of(ask, (), retry=Retry(attempts=2)) == [0, 100]


def test_only_the_key_of_the_run_waits():
    limit = Limit("model", key="customer", each=Each(rate="60/m"), cost="tokens")

    def ask(ctx: Context, customer: str = "ann", tokens: int = 1) -> None:
        ctx.spend(limit, 300 if customer == "ann" else 20)

    assert starts_of(ask, (), ("ann",), ("bob",), ("bob",), limit=limit) == [0, 0, 20, 300]


def test_a_handler_without_the_limit_never_waits_but_makes_others_wait():
    app = App("helper")

    @app.handler
    def chat(ctx: Context) -> None:
        ctx.spend(QUOTA, 50)

    @app.handler(limit=QUOTA)
    def summarize(tokens: int = 1) -> None: ...

    with Sandbox(app) as box:
        box.client.submit_many([chat.call()] * 2)
        assert len(box.run_due()) == 2
        box.client.submit(summarize.call())
        assert [len(box.advance(seconds)) for seconds in (99, 1)] == [0, 1]


def test_a_sandbox_without_limits_ignores_spends():
    app = App("helper")

    @app.handler(limit=QUOTA)
    def ask(ctx: Context, tokens: int = 1) -> None:
        ctx.spend(QUOTA, 50)

    with Sandbox(app, limits=False) as box:
        box.client.submit_many([ask.call()] * 2)
        assert [run.outcome for run in box.run_due()] == ["succeeded"] * 2


@pytest.mark.parametrize(("failures", "pause"), [(1, 100), (2, 1)])
def test_an_outage_delays_or_drops_a_spend_but_does_not_fail_the_run(monkeypatch, caplog, failures, pause):
    errors, spend = [Unreachable("the store is away")] * failures, spending.spend

    def failing(*args):
        if errors:
            raise errors.pop()
        return spend(*args)

    def ask(ctx: Context, amount: int, tokens: int = 1) -> None:
        ctx.spend(QUOTA, amount)

    monkeypatch.setattr(spending, "spend", failing)
    monkeypatch.setattr(spending, "TRIES", 2)
    assert starts_of(ask, (100,), (0,)) == [0, pause]
    assert ("limit model does not count 99 that runs have spent" in caplog.text) == (failures == 2)


@pytest.mark.parametrize(
    ("limit", "amount", "message"),
    [
        ("model", 1, "the limit of ctx.spend is 'model': give Limit"),
        (Limit("model", rate="60/m"), 1, "limit model has no cost, so it counts starts"),
        (Limit("other", rate="60/m", cost="tokens"), 1, "limit other, which no handler of its app has"),
        *((QUOTA, each, "give a number from 0 to") for each in (-1, None, "5", True, float("nan"), float("inf"))),
    ],
)
def test_a_spend_that_cannot_count_is_refused(limit, amount, message):
    def ask(ctx: Context, tokens: int = 1) -> None:
        with pytest.raises(UsageError, match=message):
            ctx.spend(limit, amount)

    assert starts_of(ask, ()) == [0]
