"""Handlers that take many jobs in one call, in the sandbox. tests/integration/workers/test_together.py has slots and kills."""

import asyncio
from contextvars import ContextVar
from dataclasses import dataclass
from decimal import Decimal

import pytest
from rota import App, Call, Context, Limit, NoRetry, Retry, RetryAfter, Together, UsageError, current_run
from rota.testing import Sandbox

THREE = Together(size=3, wait="200ms")
KINDS = pytest.mark.parametrize("kind", ["def", "async def"])
TENANT = ContextVar("tenant")


@dataclass
class Line:
    account: str
    price: Decimal


def as_kind(kind, function):
    async def awaited(texts: list[str]) -> list[str | Exception]:
        await asyncio.sleep(0)
        return function(texts)

    return function if kind == "def" else awaited


@KINDS
def test_jobs_share_calls_and_each_has_its_own_outcome(kind):
    def shout(texts: list[str]) -> list[str | Exception]:
        calls.append(texts)
        assert current_run() is None
        errors = {"bad": NoRetry("never"), "flaky": OSError("down") if len(texts) > 1 else "FLAKY"}
        return [errors.get(text, text.upper()) for text in texts]

    app, calls = App("words"), []
    handler = app.handler(together=THREE)(as_kind(kind, shout))
    with Sandbox(app) as box:
        texts = ["a", "bad", "flaky", "b", "c"]
        jobs = [box.client.submit(handler.call(text), key=text) for text in texts]
        assert box.client.submit(handler.call("a"), key="a").duplicate
        box.advance("1h")
        assert calls == [texts[:3], texts[3:], ["flaky"]]
        assert [box.client.wait(job, 0) for job in jobs if job is not jobs[1]] == ["A", "FLAKY", "B", "C"]
        assert "never" in box.client.explain(jobs[1])[0].text


@KINDS
def test_after_an_error_of_the_whole_call_each_item_is_retried_alone(kind):
    def shout(texts: list[str]) -> list[str]:
        calls.append(texts)
        if "poison" in texts:
            raise ValueError("cannot read it")
        return texts

    app, calls = App("words"), []
    handler = app.handler(together=THREE, retry=Retry(attempts=2))(as_kind(kind, shout))
    with Sandbox(app) as box:
        jobs = [box.client.submit(handler.call(text)) for text in ("a", "poison", "b")]
        assert [run.outcome for run in box.run_due()] == ["retry"] * 3
        box.advance("1h")
        assert sorted(calls[1:]) == [["a"], ["b"], ["poison"]]
        assert [box.client.get(job).state for job in jobs] == ["succeeded", "dead", "succeeded"]


class TooMany(RetryAfter):
    pass


@pytest.mark.parametrize(
    ("errors", "sizes"),
    [
        ([RetryAfter("2s"), TooMany("2s")], [3, 3, 3]),
        ([ExceptionGroup("tasks", [RetryAfter("2s")])], [3, 3]),
        ([RetryAfter("2s"), OSError()], [3, 3, 1, 1, 1]),
        ([OSError(), RetryAfter("0s"), RetryAfter("0s")], [3, 1, 1, 1, 1, 1]),
    ],
)
def test_a_retry_after_keeps_the_items_of_a_call_together(errors, sizes):
    def index(pages: list[int]) -> None:
        calls.append(len(pages))
        if len(calls) <= len(errors):
            raise errors[len(calls) - 1]

    app, calls = App("search"), []
    handler = app.handler(together=THREE)(index)
    with Sandbox(app) as box:
        jobs = [box.client.submit(handler.call(page)) for page in range(3)]
        box.advance("1h")
        assert (calls, {box.client.get(job).state for job in jobs}) == (sizes, {"succeeded"})


@pytest.mark.parametrize(
    ("value", "got"), [([1], "1 result"), ([1, 2, 3], "3 results"), (None, "None"), ("ab", "'ab'")]
)
def test_a_value_that_is_no_list_of_the_right_length_fails_all(value, got):
    app = App("words")
    handler = app.handler(together=THREE, name="wrong")(lambda items: value)
    with Sandbox(app) as box:
        box.client.submit_many([handler.call(1), handler.call(2)])
        runs = box.run_due()
    assert [run.outcome for run in runs] == ["dead"] * 2
    assert all(f"got 2 items, but has returned {got}:" in str(run.error) for run in runs)


def test_items_and_results_have_their_types_and_a_bad_item_stays_out():
    app, calls = App("shop"), []

    @app.handler(together=Together(size=9, key="account"))
    def total(lines: list[Line], factor: int = 1) -> list[Decimal | Exception]:
        calls.append([line.account for line in lines])
        return [line.price * factor for line in lines]

    with pytest.raises(UsageError, match=r"total\.lines"):
        total.call([Line("a", Decimal(1))])
    with Sandbox(app) as box:
        jobs = [box.client.submit(total.call(Line(account, Decimal("1.10")))) for account in "aba"]
        jobs.append(box.client.submit(total.call(Line("a", Decimal("1.10")), factor=2)))
        odd = [{"lines": {"account": "a", "price": "much"}}, {"lines": {}}, {}]
        box.client.submit_many([Call("total", args, "shop") for args in odd])
        assert sum(run.outcome == "succeeded" for run in box.run_due()) == 4
        assert sorted(calls) == [["a"], ["a", "a"], ["b"]]
        assert [box.client.wait(job, 0) for job in jobs] == [*[Decimal("1.10")] * 3, Decimal("2.20")]


@pytest.mark.parametrize(
    ("how", "expected"), [("plain", [[1, 2, 3]]), ("key", [[1, 3], [2]]), ("hook", [[1, 3, "a"], [2, "b"]])]
)
def test_tenants_share_a_call_unless_a_key_or_a_hook_keeps_them_apart(how, expected):
    def around(ctx: Context):
        TENANT.set(ctx.tenant)
        yield

    app, calls = App("shop"), []

    @app.handler(together=Together(size=9, key="tenant" if how == "key" else None))
    def store(numbers: list[int]) -> None:
        calls.append(numbers + [TENANT.get(None)] * (how == "hook"))

    if how == "hook":
        app.around_run(around)
    with Sandbox(app) as box:
        for n, tenant in enumerate("aba", 1):
            box.client.submit(store.call(n), tenant=tenant)
        assert ([run.outcome for run in box.run_due()], calls) == (["succeeded"] * 3, expected)


def test_limits_and_order_keys_hold_for_each_job_and_a_lost_call_runs_again():
    app, calls = App("shop"), []

    @app.handler(together=Together(size=9), limit=Limit("two", running=2))
    def store(numbers: list[int]) -> None:
        calls.append(numbers)

    with Sandbox(app) as box:
        box.client.submit_many([store.call(n) for n in range(4)])
        box.run_due()
        for n in (4, 5):
            box.client.submit(store.call(n), order_key="k")
        box.run_due()
        box.client.submit_many([store.call(6), store.call(7)])
        box.kill_worker()
        box.advance("1h")
    assert calls == [[0, 1], [2, 3], [4], [5], [6, 7], [6], [7]]


def with_context(ctx: Context, texts: list[str]): ...
def with_text(text: str): ...
def with_texts(texts: list[str]): ...


@pytest.mark.parametrize(
    ("function", "options", "why"),
    [
        (with_context, lambda: {"together": THREE}, "gets no ctx"),
        (with_text, lambda: {"together": THREE}, "make its first parameter a list"),
        (with_texts, lambda: {"together": 64}, "give Together"),
        (with_texts, lambda: {"together": THREE, "isolate": "process"}, "leave out isolate"),
        (with_texts, lambda: {"together": Together(3, key="customer")}, "no field 'customer'"),
        (with_texts, lambda: {"together": Together(0)}, "from 1 to 1000"),
        (with_texts, lambda: {"together": Together(3, wait="soon")}, "the wait of Together"),
    ],
)
def test_a_definition_that_cannot_work_is_refused(function, options, why):
    with pytest.raises(UsageError, match=why):
        App("shop").handler(**options())(function)
