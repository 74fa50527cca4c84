"""Results on their way from a handler to `wait`, and checkpoints."""

from __future__ import annotations

import pickle
from dataclasses import asdict, dataclass
from datetime import date
from decimal import Decimal
from typing import Any

import pytest
from pydantic import BaseModel, SecretStr, field_serializer
from rota import App, AsyncClient, Cancel, Context, JobRef, ResultLost, TimedOut, UsageError
from rota.testing import Sandbox
from typing_extensions import TypedDict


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


@pytest.mark.parametrize(
    ("returns", "value", "expected"),
    [
        (Charge, Charge(5), Charge(5)),
        (Charge, {"cents": 5}, Charge(5)),
        (float, 3, 3.0),
        (float, 2**53 + 1, 2**53 + 1),
        (tuple[int, Decimal], (1, Decimal("1.10")), (1, Decimal("1.10"))),
        (Any, {"on": date(2030, 1, 1), "charge": Charge(5)}, {"on": "2030-01-01", "charge": {"cents": 5}}),
        (None, Decimal("1.10"), "1.10"),
        (Charge, "no charge at all", "no charge at all"),
        (Report, {"rows": 1, "extra": 2}, {"rows": 1, "extra": 2}),
        (set[int], [1], [1]),
        (dict, {1: (2, 3), "d": Decimal("1.0")}, {"1": [2, 3], "d": "1.0"}),
        (list[dict] | None, [{"d": Decimal(1)}], [{"d": "1"}]),
        (Charge, (1, {2: 3}), [1, {"2": 3}]),
        (dict[int, Any], {1: (2, 3)}, {1: [2, 3]}),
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
    assert asdict(job) == {"id": job.id, "duplicate": False, "cancelled": None}
    assert pickle.loads(pickle.dumps(job)) == job == JobRef(job.id, duplicate=False)


@pytest.mark.parametrize(
    ("returns", "value", "why"),
    [
        (Charge | Refund, Refund(5), r"is Refund\(cents=5\), but would reach `wait` as Charge"),
        (date | str, "2030-01-01", "but would reach `wait` as datetime.date"),
        (float, Decimal("1.5"), r"does not fit the return annotation .*Decimal\('1.5'\)"),
        (dict[str, int] | None, {"n": Decimal(1)}, "does not fit the return annotation"),
        (dict, Charge(5), "does not fit the return annotation"),
        (Charge, Decimal(1), "stored, because it does not fit the return annotation"),
        (Any, [SecretStr("x")], "but would reach"),
        (Any, {"mean": float("nan")}, "not JSON"),
        (Any, {1: "a", "1": "b"}, "two keys of a dict become '1'"),
        (Any, {1, 2}, "use a list"),
        (Broken, Broken(), "not JSON"),
        (str, "x" * 70_000, "it has 70002 bytes"),
        (str, "a\0b", "contains a NUL character"),
        (Any, {"\ud800": 1}, "lone surrogate"),
    ],
    ids=lambda value: ascii(value)[:20],
)
def test_wait_raises_if_the_result_was_not_kept(sandbox, returns, value, why):
    job = run(sandbox, lambda: value, returns)
    with pytest.raises(ResultLost, match=f"has succeeded, but the result .*{why}") as lost:
        sandbox.client.wait(job, 0)
    assert lost.value.run.startswith(job.id)
    assert lost.value.reason == sandbox.client.get(job.id).history[0]["reason"]


def test_setting_a_result_that_is_not_json_raises_in_the_handler(sandbox):
    def work(ctx):
        with pytest.raises(UsageError, match=r"ctx\.result cannot store b'x'"):
            ctx.result(b"x")
        return "seen"

    assert sandbox.client.wait(run(sandbox, work), 0) == "seen"


@pytest.mark.parametrize("value", [Charge(5), None])
@pytest.mark.parametrize("sets", [True, False])
def test_wait_waits_for_a_result_that_follows_the_commit(sandbox, value, sets):
    def work(ctx):
        with ctx.transaction():
            pass
        with pytest.raises(TimedOut, match="its handler has not returned"):
            sandbox.client.wait(ctx.job_id, 0)
        return ctx.result(value) if sets else value

    assert sandbox.client.wait(run(sandbox, work, Charge | None), 0) == value


def test_wait_raises_if_the_worker_is_lost_after_the_commit_unless_the_transaction_had_the_result(sandbox):
    def late(ctx):
        with ctx.transaction():
            return 5

    def early(ctx):
        with ctx.transaction():
            ctx.result(5)

    sandbox.kill_worker()
    with pytest.raises(ResultLost, match=r"Call ctx\.result\(\.\.\.\) inside that block"):
        sandbox.client.wait(run(sandbox, late), 0)
    sandbox.kill_worker()
    assert sandbox.client.wait(run(sandbox, early), 0) == 5


def test_wait_raises_if_a_cancel_after_the_commit_has_prevented_a_result(sandbox):
    def work(ctx):
        with ctx.transaction():
            pass
        raise Cancel

    with pytest.raises(ResultLost, match="ended with Cancel after its transaction had committed"):
        sandbox.client.wait(run(sandbox, work, int), 0)
    assert sandbox.client.wait(run(sandbox, work, None), 0) is None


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
    with pytest.warns(DeprecationWarning, match="a key that is not text"):
        assert checkpointed(sandbox, {7: (1,)}) == "{'7': [1]}"


def test_a_sandbox_shows_the_result_that_a_transaction_has_stored():
    shop = App("shop")

    @shop.handler
    def count(ctx: Context) -> None:
        with ctx.transaction():
            ctx.result(5)

    with Sandbox(shop) as box:
        box.client.submit(count.call())
        assert [run.result for run in box.run_due()] == [5]


def test_explain_says_that_a_handler_still_works_after_its_transaction():
    shop = App("shop")

    @shop.handler
    def look(ctx: Context) -> str:
        with ctx.transaction():
            pass
        return box.client.explain(ctx.job_id)[0].text

    with Sandbox(shop) as box:
        job = box.client.submit(look.call())
        assert "still working" in box.run_due()[0].result
        assert "still working" not in box.client.explain(job)[0].text
