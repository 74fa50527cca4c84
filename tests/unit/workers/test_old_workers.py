"""A worker meets a job that newer code has submitted."""

from dataclasses import dataclass
from datetime import timedelta
from enum import Enum
from functools import wraps
from typing import Literal, NamedTuple, TypedDict

import pytest
from pydantic import AliasChoices, BaseModel, Field, computed_field
from rota import App, Call, Retry
from rota.testing import Sandbox

pytestmark = pytest.mark.tier("rest")


class Kind(Enum):
    MAIL = 1


class Strict(BaseModel, extra="forbid"):
    n: int


def logged(function):
    @wraps(function)
    async def wrapper(*args, **kwargs):
        return await function(*args, **kwargs)

    return wrapper


app = App("shop")
ONCE = Retry(attempts=1)


@app.handler(retry=ONCE)
def send(invoice: int, kind: Kind = Kind.MAIL, tone: Literal["dry"] = "dry", more: Strict | None = None): ...


@app.handler(retry=ONCE)
@logged
async def asend(invoice: int): ...


@pytest.mark.parametrize(
    ("handler", "args", "named"),
    [
        ("send", {"invoice": 1, "language": "de"}, "no argument 'language'"),
        ("asend", {"invoice": 1, "language": "de"}, "no argument 'language'"),
        ("send", {"number": 1}, "no argument 'number'"),
        ("send", {"invoice": "A-1"}, "send.invoice is 'A-1'"),
        ("send", {"invoice": 1, "kind": 2}, "send.kind is 2"),
        ("send", {"invoice": 1, "tone": "warm"}, "send.tone is 'warm'"),
        ("send", {"invoice": 1, "more": {"n": 1, "m": 2}}, "unknown field 'm'"),
    ],
)
def test_a_run_with_an_unknown_argument_waits_for_an_hour_and_spends_no_attempt(handler, args, named):
    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(Call(handler, args, "shop"))
        *deferred, last = sandbox.advance("2h")
        assert {(run.outcome, run.attempt) for run in deferred} == {("snooze", 1)}
        assert timedelta(hours=1) <= last.at - deferred[0].at < timedelta(minutes=62)
        (dead,) = sandbox.client.get(job.id).dead
    assert named in dead["reason"]
    assert dead["reason"].endswith("no worker has accepted it for 1h")
    assert len(dead["errors"]) == 2


def test_the_hour_counts_from_the_first_worker_and_again_after_a_redrive():
    with Sandbox(app) as sandbox:
        job = sandbox.client.submit(Call("send", {"invoice": 1, "language": "de"}, "shop"))
        sandbox.client.pause_queue("shop")
        sandbox.advance("1d")
        sandbox.client.resume_queue("shop")
        assert sandbox.advance("59m")[-1].outcome == "snooze"
        assert sandbox.advance("3m")[-1].outcome == "dead"
        sandbox.client.redrive(job.id)
        assert sandbox.advance("59m")[-1].outcome == "snooze"


@dataclass
class Price:
    cents: int


class Keys(TypedDict):
    cents: int


class Pair(NamedTuple):
    cents: int


class Model(BaseModel):
    cents: int


class Order(BaseModel, extra="ignore", populate_by_name=True):
    prices: dict[str, list[Price | None]] = {}


class Spelled(BaseModel, populate_by_name=True):
    cents: int = Field(0, validation_alias=AliasChoices("amount", "sum"))

    @computed_field
    def euros(self) -> float:
        return self.cents / 100


NEW = {"cents": 1, "discount": 1}


@pytest.mark.parametrize(
    ("kind", "value", "outcome"),
    [
        *((kind, NEW, "snooze") for kind in (Price, Keys, Model, Spelled)),
        (Pair, [1, 1], "snooze"),
        (Order, {"prices": {"a": [None, NEW]}}, "snooze"),
        (Order, NEW, "succeeded"),
        (Price | dict[str, int], NEW, "succeeded"),
        *((Spelled, {key: 1, "euros": 0.01}, "succeeded") for key in ("cents", "amount", "sum")),
    ],
)
def test_a_run_with_an_unknown_field_is_left_to_a_newer_worker_unless_its_class_ignores_those(kind, value, outcome):
    shop = App("shop")

    @shop.handler
    def pay(price: kind): ...

    with Sandbox(shop) as sandbox:
        sandbox.client.submit(Call("pay", {"price": value}, "shop"))
        assert [run.outcome for run in sandbox.run_due()] == [outcome]


def test_a_run_that_lacks_an_argument_is_dead_at_once():
    with Sandbox(app) as sandbox:
        sandbox.client.submit(Call("send", {}, "shop"))
        assert [run.outcome for run in sandbox.run_due()] == ["dead"]


@pytest.mark.parametrize(
    "policy", ['{"timeout": 2, "cost_centre": "sales"}', '{"retry": {"attempts": 1, "spread": 2}}']
)
def test_a_run_with_an_unknown_field_in_its_policy_is_left_to_a_newer_worker(policy):
    app, calls = App("bank"), []
    charge = app.handler(name="charge")(lambda: calls.append(1))
    with Sandbox(app) as sandbox:
        job = charge.call().submit()
        with sandbox.transaction() as connection:
            connection.exec_driver_sql("update rota_job set policy = ?", (policy,))
        sandbox.advance("10m")
        assert (calls, sandbox.client.get(job.id).runs[0]["attempt"]) == ([], 0)
        assert "a newer Rota" in str(sandbox.client.explain(job.id))
        sandbox.advance("1h")
        assert (calls, sandbox.client.get(job.id).state) == ([], "dead")


def test_a_run_whose_policy_has_the_marks_of_0_7_starts():
    app = App("bank")
    charge = app.handler(name="charge")(lambda: 7)
    with Sandbox(app) as sandbox:
        job = charge.call().submit()
        with sandbox.transaction() as connection:
            connection.exec_driver_sql("update rota_job set policy = ?", ('{"outcomes": true, "timers": true}',))
        sandbox.advance("1s")
        assert sandbox.client.wait(job, 0) == 7
