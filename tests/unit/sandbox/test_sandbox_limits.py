"""A sandbox applies limits, rates, breakers and `expect`."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from rota import App, Breaker, Context, Each, Limit, NoRetry, RetryAfter, after, every
from rota.sched.base.errors import UsageError
from rota.sched.model.limits import PauseLimit, SetLimit
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.testing import Sandbox

pytestmark = pytest.mark.tier("rest")

app = App("pay")
START = datetime(2030, 1, 1, tzinfo=UTC)


@app.handler(limit=Limit("bank", rate="1/h"))
def transfer(number: int) -> None: ...


@app.handler(limit=Limit("imports", key="customer", each=Each(rate="1/m")))
def load(customer: str) -> None: ...


@app.handler(limit=Limit("api", rate="100/s"))
def fetch() -> None: ...


@app.handler(limit=Limit("smtp", running=1, breaker=Breaker(on=(ConnectionError,), of=4, pause="1h", cap="1h")))
def send(ctx: Context) -> None:
    if ctx.last_checkpoint is None:
        ctx.checkpoint("tried")
        raise ConnectionError("the mail server is away")


@app.handler(limit=Limit("crm", running=5))
def sync(ctx: Context, *, busy: bool) -> None:
    if busy and ctx.last_checkpoint is None:
        ctx.checkpoint("tried")
        raise RetryAfter("2h", limit=True)


@app.handler
def report(*, fails: bool = False) -> None:
    if fails:
        raise NoRetry("no data")


app.schedule("daily", report.call(), every("1d"))


@pytest.fixture
def rota_app():
    return app


@pytest.fixture
def rota_sandbox_options():
    return {"start": START}


@pytest.fixture
def claims(monkeypatch):
    """Has an item for each time that the sandbox looks for due runs."""
    seen, claim = [], SimulatedScheduler.claim
    monkeypatch.setattr(SimulatedScheduler, "claim", lambda self: seen.append(self) or claim(self))
    return seen


def minutes(runs):
    return [round((run.at - START).total_seconds() / 60) for run in runs]


def test_advance_jumps_from_one_start_of_a_rate_to_the_next(rota_sandbox, claims):
    rota_sandbox.client.submit_many(transfer.call(n) for n in range(5))
    assert minutes(rota_sandbox.run_due()) == [0]
    assert minutes(rota_sandbox.advance("30d")) == [60, 120, 180, 240]
    assert len(claims) < 30


def test_a_high_rate_is_reached_and_not_exceeded(rota_sandbox):
    rota_sandbox.client.submit_many([fetch.call()] * 80)
    assert 50 <= len(rota_sandbox.advance(0.505)) <= 61


def test_each_key_has_its_own_rate(rota_sandbox):
    rota_sandbox.client.submit_many(load.call(customer) for customer in "aaab")
    assert minutes(rota_sandbox.advance("1h")) == [0, 0, 1, 2]


def test_advance_finds_the_next_start_among_many_keys(rota_sandbox):
    rota_sandbox.client.submit_many(load.call(f"customer-{n}") for n in range(120) for _ in range(2))
    assert minutes(rota_sandbox.advance("1h")) == [0] * 120 + [1] * 120


def test_held_runs_do_not_hide_other_jobs_that_are_due(rota_sandbox, monkeypatch):
    monkeypatch.setattr("rota.sched.scheduler.simulated.BATCH", 2)
    rota_sandbox.client.submit_many(transfer.call(n) for n in range(9))
    rota_sandbox.client.submit(report.call())
    assert sorted(run.handler for run in rota_sandbox.run_due()) == [report.name, transfer.name]


def test_a_breaker_opens_and_lets_the_runs_through_after_its_pause(rota_sandbox):
    rota_sandbox.client.submit_many([send.call()] * 5)
    assert [run.outcome for run in rota_sandbox.advance("59m")] == ["snooze"] * 4
    assert [run.outcome for run in rota_sandbox.advance("1d")].count("succeeded") == 5


def test_a_handler_can_pause_its_limit(rota_sandbox):
    rota_sandbox.client.submit(sync.call(busy=True))
    rota_sandbox.run_due()
    rota_sandbox.client.submit(sync.call(busy=False))
    assert minutes(rota_sandbox.advance("1d")) == [120, 120]


def test_advance_ends_although_runs_stay_held_for_ever(rota_sandbox, claims):
    client = rota_sandbox.client
    client.run(client.store.limits(PauseLimit("bank", None, "test")))
    job = client.submit(transfer.call(1))
    assert rota_sandbox.advance("365d") == []
    assert client.get(job.id).state == "held"
    assert len(claims) < 10


def test_a_held_run_expires_and_leaves_its_turn_to_the_next(rota_sandbox):
    client = rota_sandbox.client
    _, late, _ = (client.submit(transfer.call(n), expires=each) for n, each in enumerate((None, "30m", None)))
    assert minutes(rota_sandbox.advance("1d")) == [0, 60]
    assert client.get(late.id).state == "expired"


def test_a_schedule_that_waits_for_its_held_run_is_not_stalled(rota_sandbox):
    client = rota_sandbox.client
    client.run(client.store.limits(PauseLimit("bank", None, "test")))
    client.submit(transfer.call(1), every("1h", overlap="wait"))
    rota_sandbox.advance("4h")
    assert "stalled" not in client.status().degraded


def test_a_limit_outlives_a_killed_worker(rota_sandbox):
    rota_sandbox.client.submit(transfer.call(1))
    rota_sandbox.kill_worker()
    assert [run.outcome for run in rota_sandbox.advance("1d")] == ["lost", "succeeded"]
    rota_sandbox.client.submit_many(transfer.call(n) for n in range(2))
    assert len(rota_sandbox.run_due()) == 1


@pytest.mark.parametrize("rota_sandbox_options", [{"limits": False}])
def test_limits_can_be_switched_off(rota_sandbox):
    calls = [*(transfer.call(n) for n in range(3)), *[send.call()] * 5, sync.call(busy=True), sync.call(busy=False)]
    rota_sandbox.client.submit_many(calls)
    rota_sandbox.kill_worker()
    assert len(rota_sandbox.run_due()) == len(calls) + 1
    assert rota_sandbox.client.status().limits == []


def test_the_switch_has_to_be_a_flag():
    with pytest.raises(UsageError, match="limits"):
        Sandbox(app, limits="no")


def test_a_schedule_without_a_success_becomes_overdue(rota_sandbox):
    client = rota_sandbox.client
    client.submit(report.call(fails=True), every("1d"), name="broken", expect="26h")
    client.submit(report.call(), every("1d"), name="fine", expect="26h")
    rota_sandbox.advance("25h")
    assert client.explain("broken")[0].code != "overdue"
    rota_sandbox.advance("2h")
    assert [client.explain(name)[0].code == "overdue" for name in ("broken", "fine")] == [True, False]


def test_keys_expire_but_history_stays(rota_sandbox):
    client = rota_sandbox.client
    first = client.submit(report.call(), after("1h"), key="once")
    rota_sandbox.advance("6d")
    assert client.submit(report.call(), after("1h"), key="once").id == first.id
    assert client.explain(first.id)[0].code == "succeeded"
    rota_sandbox.advance("100d")
    assert client.explain(first.id)[0].code == "succeeded"
    assert client.submit(report.call(), after("1h"), key="once").id != first.id


def test_declared_schedules_run_only_after_apply(rota_sandbox):
    assert rota_sandbox.advance("2d") == []
    rota_sandbox.client.apply(app)
    assert len(rota_sandbox.advance("49h")) == 2


@pytest.mark.parametrize(("handler", "change"), [(transfer, {"name": "bank"}), (load, {"name": "imports", "key": "a"})])
@pytest.mark.parametrize(("rate", "starts"), [("1/s", [2, 0]), ("1/d", [0, 0])])
def test_a_new_rate_counts_from_the_latest_start(handler, change, rate, starts):
    with Sandbox(app) as sandbox:
        sandbox.client.submit_many([handler.call("a" if handler is load else 1)] * 3)
        assert len(sandbox.run_due()) == 1
        sandbox.client.run(sandbox.client.store.limits(SetLimit(**change, rate=rate)))
        assert [len(sandbox.advance(time)) for time in ("3s", "23h")] == starts


def test_a_slower_rate_outlasts_the_time_for_which_the_former_one_has_kept_a_start():
    with Sandbox(app) as sandbox:
        sandbox.client.submit(load.call("a"))
        sandbox.run_due()
        sandbox.client.run(sandbox.client.store.limits(SetLimit("imports", key="a", rate="1/d")))
        sandbox.advance("5h")
        sandbox.client.submit(load.call("a"))
        assert [len(sandbox.advance(time)) for time in ("18h", "2h")] == [0, 1]


def test_queues_share_a_limit_by_their_weights_in_the_same_order_each_time():
    shop, service = App("shop", weights={"urgent": 4, "bulk": 1}), Limit("service", rate="1/s")

    @shop.handler(queue="urgent", limit=service)
    def query() -> None: ...

    @shop.handler(queue="bulk", limit=service)
    def reindex() -> None: ...

    def order():
        with Sandbox(shop, start=START) as sandbox:
            sandbox.client.submit_many([reindex.call()] * 40 + [query.call()] * 40)
            return [run.handler for run in sandbox.advance("39s")]

    first = order()
    assert 26 <= first.count("query") < len(first)
    assert order() == first


def test_a_key_that_is_left_at_its_default_is_that_value():
    shop = App("shop")

    @shop.handler(limit=Limit("api", key="region", each=Each(rate="1/h")))
    def call(region: str = "eu", *, busy: bool = False) -> None:
        if busy:
            raise RetryAfter("1d", limit="key")

    with Sandbox(shop) as sandbox:
        sandbox.client.submit_many([call.call(busy=True), call.call("eu"), call.call("us")])
        assert sorted(run.outcome for run in sandbox.advance("23h")) == ["snooze", "succeeded"]
