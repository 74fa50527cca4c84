"""Results on their way from a handler to `wait`, and checkpoints."""

from __future__ import annotations

import pickle
import re
from dataclasses import asdict, dataclass
from datetime import date
from decimal import Decimal
from typing import Any, TypedDict

import pytest
from pydantic import BaseModel, SecretStr, field_serializer
from rota import App, AsyncClient, Cancel, Context, JobRef, ResultLost, RunFailed, TimedOut, UsageError
from rota.sched.model.attempts import NEVER_CAME, NO_RESULT, End
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.testing import Sandbox
from rota.workers.simulated import SimulatedWorker


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


class Report(TypedDict):
    rows: int


class Broken(BaseModel):
    n: int = 0

    @field_serializer("n")
    def refuse(self, _):
        raise KeyError("no")


@pytest.fixture(scope="module")
def sandbox():
    with Sandbox(App("results")) as sandbox:
        yield sandbox


def run(sandbox, function, returns=Any):
    """Runs a function as a handler with this return annotation. Returns the job."""
    function.__annotations__["return"] = returns
    sandbox.app.handlers.clear()
    job = sandbox.client.submit(sandbox.app.handler(name="work")(function).call())
    sandbox.run_due()
    return job


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    ("returns", "value", "expected"),
    [
        (Charge, Charge(5), Charge(5)),
        (Charge, {"cents": 5}, Charge(5)),
        (float, 3, 3.0),
        (float, 2**53 + 1, 2**53 + 1),
        (tuple[int, Decimal], (1, Decimal("1.10")), (1, Decimal("1.10"))),
        (Report, {"rows": 1, "extra": 2}, {"rows": 1, "extra": 2}),
        (set[int], [1], [1]),
        (int, 1e23, 1e23),
    ],
)
def test_a_result_has_the_annotated_type_or_else_is_json(sandbox, returns, value, expected):
    for function in (lambda: value, lambda ctx: ctx.result(value)):
        assert repr(sandbox.client.wait(run(sandbox, function, returns), 0)) == repr(expected)


async def test_a_result_is_typed_if_wait_knows_the_handler(sandbox):
    job, client = run(sandbox, lambda: Charge(5), Charge), sandbox.client
    assert client.wait(job.id, 0) == {"cents": 5}
    assert client.wait(job.id, 0, handler=sandbox.app.handlers["work"]) == Charge(5)
    async with AsyncClient(client.store) as other:
        assert await other.wait(job, 0) == Charge(5)
    with pytest.raises(UsageError, match="has the handler work, not other"):
        client.wait(job, 0, handler=App("a").handler(name="other")(lambda: None))
    with pytest.raises(UsageError, match="handler is 'work': give the function"):
        client.wait(job, 0, handler="work")


def test_a_reference_that_knows_its_handler_is_still_plain_data(sandbox):
    job = run(sandbox, lambda: Charge(5), Charge)
    assert asdict(job) == {"id": job.id, "duplicate": False, "cancelled": None, "next_ticks": ()}
    assert pickle.loads(pickle.dumps(job)) == job == JobRef(job.id, duplicate=False)


@pytest.mark.parametrize(
    ("returns", "value", "why"),
    [
        (Any, {"on": date(2030, 1, 1), "charge": Charge(5)}, "JSON cannot express"),
        (None, Decimal("1.10"), "JSON cannot express"),
        (dict, {1: (2, 3), "d": Decimal("1.0")}, "JSON cannot express"),
        (list[dict] | None, [{"d": Decimal(1)}], "JSON cannot express"),
        (Charge, (1, {2: 3}), "JSON cannot express"),
        (dict[int, Any], {1: (2, 3)}, "JSON cannot express"),
        (Charge | Refund, Refund(5), r"is Refund\(cents=5\), but would reach its reader as Charge"),
        (date | str, "2030-01-01", "but would reach its reader as datetime.date"),
        (float, Decimal("1.5"), r"does not fit the return annotation .*Decimal\('1.5'\)"),
        (dict[str, int] | None, {"n": Decimal(1)}, "does not fit the return annotation"),
        (dict, Charge(5), "does not fit the return annotation"),
        (Charge, Decimal(1), "because it does not fit the return annotation"),
        (Any, [SecretStr("x")], "but would reach"),
        (Any, {"mean": float("nan")}, "not JSON"),
        (Any, {1: "a", "1": "b"}, "two keys of a dict become '1'"),
        (Any, {1, 2}, "use a list"),
        (Broken, Broken(), "not JSON"),
        (str, "x" * 2**20, "it has 1048578 bytes"),
        (str, "a\0b", "contains a NUL character"),
        (Any, {"\ud800": 1}, "lone surrogate"),
    ],
    ids=lambda value: ascii(value)[:20],
)
def test_a_result_that_cannot_be_stored_makes_its_run_dead(sandbox, returns, value, why):
    job = run(sandbox, lambda: value, returns)
    with pytest.raises(RunFailed, match=f"the result cannot be stored, .*{why}") as failed:
        sandbox.client.wait(job, 0)
    (dead,) = sandbox.client.get(job.id).dead
    assert failed.value.run.startswith(job.id)
    assert (failed.value.outcome, failed.value.reason, dead["attempt"]) == ("dead", dead["reason"], 1)


def test_wait_refuses_a_result_that_is_not_of_the_annotated_class(sandbox):
    job = run(sandbox, lambda: "no charge at all", Charge)
    with pytest.raises(UsageError, match="the result is 'no charge at all': give an object with 'cents'"):
        sandbox.client.wait(job, 0)
    assert sandbox.client.wait(job.id, 0) == "no charge at all"


@pytest.mark.parametrize(
    ("reason", "result", "why"),
    [("the result was not stored: it has 70002 bytes", None, "it has 70002 bytes"), (None, NO_RESULT, NEVER_CAME)],
    ids=["dropped", "placeholder"],
)
def test_wait_raises_if_a_worker_of_0_6_has_not_kept_the_result(reason, result, why):
    shop = App("shop")
    with Sandbox(shop) as box:
        client = box.client
        job = client.submit(shop.handler(name="work")(lambda: None).call())
        worker = SimulatedWorker(client, shop)
        begun = worker.begin(*SimulatedScheduler(client).claim()).run
        client.run(client.store.settle([End(begun.key, begun.fence, "succeeded", reason, result)]))
        client.run(client.store.leave(worker.node))
        with pytest.raises(ResultLost, match=f"has succeeded, but .*{re.escape(why)}") as lost:
            client.wait(job, 0)
        assert (lost.value.run, lost.value.reason) == (str(begun.key), reason or NEVER_CAME)


def test_setting_a_result_that_is_not_json_raises_in_the_handler(sandbox):
    def work(ctx):
        with pytest.raises(UsageError, match=r"ctx\.result got b'x', but the result cannot be stored"):
            ctx.result(b"x")
        return "seen"

    assert sandbox.client.wait(run(sandbox, work), 0) == "seen"


@pytest.mark.parametrize("value", [Charge(5), None])
@pytest.mark.parametrize("sets", [True, False])
def test_wait_waits_for_a_result_that_follows_the_block(sandbox, value, sets):
    def work(ctx):
        with ctx.transaction():
            pass
        with pytest.raises(TimedOut, match="has not ended"):
            sandbox.client.wait(ctx.job_id, 0)
        return ctx.result(value) if sets else value

    assert sandbox.client.wait(run(sandbox, work, Charge | None), 0) == value


@pytest.mark.parametrize("sets", [True, False])
def test_a_lost_worker_loses_no_result_of_a_block(sandbox, sets):
    def work(ctx):
        with ctx.transaction():
            return ctx.result(5) if sets else 5

    sandbox.kill_worker()
    job = run(sandbox, work)
    sandbox.advance("5m")
    assert sandbox.client.wait(job, 0) == 5


@pytest.mark.parametrize("returns", [int, None])
def test_a_cancel_after_a_block_cancels_the_run(sandbox, returns):
    def work(ctx):
        with ctx.transaction():
            pass
        raise Cancel

    with pytest.raises(RunFailed, match="its outcome is cancelled: cancelled by its handler"):
        sandbox.client.wait(run(sandbox, work, returns), 0)


def checkpointed(sandbox, value):
    """The checkpoint as the handler reads it back, or the error."""

    def work(ctx):
        try:
            ctx.checkpoint(value)
        except UsageError as error:
            return str(error)
        return repr(ctx.last_checkpoint)

    return sandbox.client.wait(run(sandbox, work), 0)


def test_a_checkpoint_comes_back_as_from_postgres_or_is_refused(sandbox):
    assert checkpointed(sandbox, {"page": 1e16, "n": -0.0}) == "{'page': 1e+16, 'n': 0.0}"
    assert "contains a NUL character" in checkpointed(sandbox, "a\0")
    assert "is not JSON" in checkpointed(sandbox, date(2030, 1, 1))
    assert "would come back as {'7': [1]}" in checkpointed(sandbox, {7: (1,)})


def test_a_sandbox_shows_the_result_that_a_transaction_has_stored():
    shop = App("shop")

    @shop.handler
    def count(ctx: Context) -> None:
        with ctx.transaction():
            ctx.result(5)

    with Sandbox(shop) as box:
        box.client.submit(count.call())
        assert [run.result for run in box.run_due()] == [5]
