"""What a handler has seen and acted on, it sees again. tests/handlers/test_paths.py tries generated handlers."""

import asyncio
import errno
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from types import MappingProxyType
from zoneinfo import ZoneInfo

import anyio
import pydantic
import pytest
import rota
import sqlalchemy as sa
from django.core.exceptions import ValidationError
from django.utils.functional import lazy
from rota import App, Cancel, Context, Limit, NoRetry, NoSignal, Retry, RetryAfter, Snooze, UsageError, step
from rota.sched.store.shared_connections import SharedAsyncConnection
from rota.testing import Sandbox

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import after_a_while, failing, outcomes, reason
from tests.waiting import BOUND

pytestmark = pytest.mark.tier("rest")

start = test_steps.start


@pytest.mark.parametrize("way", ["raise", "wrap", "snooze", "finally"])
def test_a_saga_that_has_refunded_never_ships(start, way):
    ship, refunds = failing(KeyError("no truck")), []

    def flow(ctx: Context):
        try:
            ctx.step("ship", ship)
        except KeyError:
            if way != "finally":
                ctx.step("refund", refunds.append, 1)
            if way in {"raise", "finally"}:
                raise
            raise ValueError if way == "wrap" else Snooze(1)  # noqa: B904
        finally:
            ctx.step("release", int)

    box, job = start(flow)
    box.client.redrive(job)
    box.advance("1d")
    assert (outcomes(box), len(ship.calls), len(refunds)) == (["dead", "dead"], 1, way != "finally")
    new = (
        "ValueError: ; code outside the steps has raised this while the handler was acting on the error of step 'ship'"
    )
    assert reason(box, job).startswith(new if way == "wrap" else "step 'ship': ")
    assert "@step(retry=...)" in reason(box, job)
    assert reason(box, job).endswith("--from-step=ship`")
    assert box.client.explain(job)[0].remedy.startswith("rota show ")
    (why,) = box.client.redrive(job, from_step="ship").left.values()
    assert f"forget the work of {'' if way == 'finally' else repr('refund') + ', '}'release' without" in why
    assert why in box.client.explain(job)[0].text or way == "wrap"
    box.client.redrive(job, from_step="ship", still_wanted=True)
    box.run_due()
    assert (outcomes(box)[-1], len(ship.calls)) == ("succeeded", 2)


def test_a_step_has_its_own_retries_and_the_step_that_undoes_it_has_all_of_its_own(start):
    ship, refund = failing(KeyError(1), RetryAfter(5), KeyError(3), KeyError(4)), failing(OSError(), OSError())
    seen = []

    def flow(ctx: Context):
        try:
            ctx.step("ship", step(retry=Retry(attempts=4))(ship))
        except KeyError as error:
            seen.append((error.args, ctx.is_last_attempt))
            ctx.step("refund", refund)

    box, job = start(flow)
    box.advance("1d")
    assert (outcomes(box), seen) == (["retry"] * 5 + ["succeeded"], [((4,), True)] * 3)
    shown = [(each["step_name"], each["error"], each["attempts"]) for each in box.client.get(job).steps]
    assert shown == [("ship", "KeyError: 4", 4), ("refund", None, None)]


def test_the_steps_beside_a_step_do_not_renew_its_attempts_but_a_redrive_does(start):
    ship = failing(*[KeyError()] * 9)

    async def flow(ctx: Context):
        beside = [ctx.astep(f"beside {n}", after_a_while, 1) for n in range(len(ship.calls) + 1)]
        await asyncio.gather(ctx.astep("ship", step(retry=Retry(attempts=2, base=60))(ship)), *beside)

    box, job = start(flow)
    box.advance("1d")
    assert reason(box, job).startswith("step 'ship': 2 attempts failed")
    box.client.redrive(job)
    box.advance("1d")
    assert (outcomes(box), len(ship.calls)) == (["retry", "dead"] * 2, 4)


@pytest.mark.parametrize(
    ("retry", "calls"), [(Retry(never=KeyError), 1), (Retry(attempts=9, base=80, cap=80, retry_for=150), 3)]
)
def test_the_policy_of_a_step_decides_about_its_error(start, monkeypatch, retry, calls):
    monkeypatch.setattr("rota.sched.base.random_generator.CHANCE.random", lambda: 0.5)
    ship = failing(*[KeyError()] * 9)
    box, _ = start(lambda ctx: ctx.step("ship", step(retry=retry)(ship)))
    box.advance("1d")
    assert (outcomes(box)[-1], len(ship.calls)) == ("dead", calls)
    with pytest.raises(UsageError, match="give Retry"):
        step(retry=3)


@pytest.mark.parametrize(("error", "outcome"), [(Snooze(5), "snooze"), (RetryAfter(5), "retry")])
def test_no_step_undoes_anything_for_an_error_that_only_asks_to_go_on_later(start, error, outcome):
    ship, refunds = failing(error), []

    def flow(ctx: Context):
        try:
            ctx.step("ship", ship)
        except Exception:
            ctx.step("refund", refunds.append, 1)
            raise

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), refunds) == ([outcome, "succeeded"], [])


@pytest.mark.parametrize(("error", "outcome"), [(Cancel(), "cancelled"), (KeyError(), "dead")])
def test_a_run_is_not_retried_after_a_step_has_acted_on_an_error_of_other_code(start, error, outcome):
    ship, refunds = failing(error), []

    def flow(ctx: Context):
        try:
            ship()
        finally:
            ctx.step("refund", refunds.append, 1)

    box, job = start(flow)
    assert (outcomes(box), refunds) == ([outcome], [1])
    assert "redrive" not in (box.client.explain(job)[0].remedy or "")


@pytest.mark.parametrize("refunds", [False, True])
def test_explain_offers_to_wait_again_only_if_the_handler_has_not_acted_on_the_timeout(start, refunds):
    def flow(ctx: Context):
        try:
            ctx.wait_for("stock", timeout=60)
        except NoSignal:
            if refunds:
                ctx.step("refund", int)
                ctx.sleep("rest", 60)
            raise

    box, job = start(flow)
    box.advance("1h")
    assert box.client.explain(job)[0].remedy.startswith("rota show " if refunds else "rota redrive ")
    assert ("beginning with step 'refund'" in reason(box, job), "to wait again" in reason(box, job)) == (
        refunds,
        not refunds,
    )


@pytest.mark.parametrize(
    "way", ["from", "in except", "later", "NoRetry", "after a step", "in a step", "default", "outage"]
)
def test_explain_offers_to_wait_again_if_the_handler_turns_the_timeout_into_its_own_error(start, way):
    def flow(ctx: Context):
        try:
            return ctx.wait_for("stock", timeout=60, **{"default": {}} if way == "default" else {})["n"]
        except NoSignal as error:
            if way in {"from", "outage"}:
                raise (KeyError if way == "from" else ConnectionError) from error
            if way in {"in except", "NoRetry"}:
                raise NoRetry("late") if way == "NoRetry" else KeyError()  # noqa: B904
        if way.endswith("a step"):
            ctx.step("order", int if way == "after a step" else {}.popitem)
        raise KeyError

    box, job = start(flow)
    box.advance("30d")
    remedy, waits_again = box.client.explain(job)[0].remedy, not way.endswith(("a step", "default", "outage"))
    assert (remedy.split()[1], remedy.split()[3:]) == ("redrive", ["--from-step=stock"] * waits_again)
    if waits_again:
        box.client.redrive(job, from_step="stock")
        box.client.signal(job, "stock", {"n": 3})
        box.run_due()
        assert box.client.wait(job, 0) == 3


@pytest.mark.parametrize("way", ["no refund", "refund, then raise", "refund in except", "single call"])
@pytest.mark.parametrize("begun", [False, True])
def test_the_reason_mentions_new_children_only_if_the_handler_has_not_acted_on_their_failure(way, begun):
    app = App("shop")

    @app.handler
    def reserve() -> None:
        raise Cancel("out of stock")

    @app.handler
    def order(ctx: Context) -> None:
        try:
            if way == "single call":
                ctx.call("reserve", reserve.call(), rota.after(60))
            _, error = ctx.call_all("reserve", [(reserve.call(), rota.after(60))] * 2, return_exceptions=True)
            if way == "refund, then raise":
                ctx.step("refund", int)
            raise error
        except rota.ChildFailed:
            if way in {"refund in except", "single call"}:
                ctx.step("refund", int)
                ctx.sleep("rest", 60)
            raise

    with Sandbox(app) as box:
        job = box.client.submit(order.call())
        box.run_due()
        for child in () if begun else box.client.members(job):
            box.client.cancel(child.job_id)
        box.advance("1h")
        why, acted = box.client.explain(job)[0], way != "no refund"
    assert why.remedy.startswith("rota show ")
    assert ("submit a new job" in why.text, "to call new children" in why.text) == (acted, not acted)


@pytest.mark.parametrize("own", [NoRetry, RuntimeError, ExceptionGroup])
def test_explain_offers_no_redrive_for_a_saga_that_wraps_the_failure_of_a_child(own):
    app = App("shop")

    @app.handler
    def reserve() -> None:
        raise NoRetry("out of stock")

    @app.handler
    def order(ctx: Context) -> None:
        error = ctx.call("reserve", reserve.call(), return_exceptions=True)
        ctx.step("refund", int)
        if own is ExceptionGroup:
            raise ExceptionGroup("no order", [error])
        raise own("no order") from error

    with Sandbox(app) as box:
        job = box.client.submit(order.call())
        box.advance("1d")
        why = box.client.explain(job)[0]
    assert (why.remedy.split()[1], "beginning with step 'refund'" in why.text) == ("show", True)


@pytest.mark.parametrize("lost", [False, True])
@pytest.mark.parametrize("own", [None, RuntimeError("no stock")])
def test_a_submit_outside_the_steps_acts_on_a_returned_failure_as_on_a_raised_one(own, lost):
    app, refunds = App("shop"), []
    refund = app.handler(name="refund")(lambda: refunds.append(1))

    @app.handler
    def reserve() -> str:
        if lost:
            return "x" * 100_000
        raise NoRetry("out of stock")

    @app.handler
    def order(ctx: Context) -> None:
        error = ctx.call("reserve", reserve.call(), return_exceptions=True)
        ctx.submit(refund.call())
        raise own or error

    with Sandbox(app) as box:
        job = box.client.submit(order.call())
        box.advance("1d")
        assert (refunds, box.client.explain(job)[0].remedy.split()[:2]) == ([1], ["rota", "show"])


def test_a_sync_handler_gets_the_stop_iteration_of_a_step(start):
    find = failing(StopIteration("none"))

    def flow(ctx: Context):
        try:
            ctx.step("find", find)
        except StopIteration as stop:
            ctx.sleep(f"found {stop.value}", 60)
            raise

    box, job = start(flow)
    box.advance("1h")
    assert (outcomes(box), len(find.calls)) == (["sleep", "dead"], 1)
    assert reason(box, job).startswith("step 'find': StopIteration: none; its handler has acted")


def test_explain_names_the_step_that_backs_off(start):
    box, job = start(lambda ctx: ctx.step("ship", step(retry=Retry(base=600))(failing(KeyError()))))
    assert box.client.explain(job)[0].text.startswith("Step 'ship' of the run")


@pytest.mark.parametrize("retries", [False, True])
def test_a_sibling_that_begins_a_step_stores_the_error_unless_its_step_has_retries(start, retries):
    ship = failing(KeyError())

    async def in_tasks(ctx: Context):
        async def chain():
            while not ship.calls:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
            await ctx.astep("first", after_a_while, 1, 0.1)
            await ctx.astep("second", int)

        function = step(retry=Retry())(ship) if retries else ship
        for end in await asyncio.gather(ctx.astep("ship", function), chain(), return_exceptions=True):
            if end:
                raise end

    box, _ = start(in_tasks)
    box.advance("1h")
    assert (outcomes(box)[-1], len(ship.calls)) == (("succeeded", 2) if retries else ("dead", 1))


@dataclass
class Line:
    day: date


class Response:
    def __init__(self):
        self.status_code, self.text = 402, "no funds"


class DeclinedError(OSError):
    def __init__(self, **more):
        super().__init__(errno.EIO, "declined", "card.txt")
        vars(self).update(more)


class WordyError(Exception):
    def __str__(self):
        return self.args[0].text


class Why(Enum):
    FUNDS = (51, "no funds")


NOTHING = object()


def local_error():
    class LocalError(KeyError):
        pass

    return LocalError(1)


def resumed(start, error, look):
    """Returns what `look` says of an error when the run resumes, or the reason for the run's death."""
    ship = failing(error)

    def flow(ctx: Context):
        try:
            return ctx.step("ship", ship)
        except type(error) as caught:
            ctx.sleep("rest", 60)
            with suppress(Exception):
                return look(caught)

    box, job = start(flow)
    box.advance("2h")
    return reason(box, job) if outcomes(box)[-1] == "dead" else box.client.wait(job, 0)


@pytest.mark.parametrize(
    "error",
    [
        DeclinedError(amount=Decimal("1.50"), lines=[Line(date(2026, 1, 2))], by={(1, 2): {b"\xff"}}, text="\0Łódź"),
        ExceptionGroup("both", [KeyError("a"), NoRetry("b")]),
        UnicodeDecodeError("utf-8", b"\xff", 0, 1, "invalid"),
        sa.exc.IntegrityError("insert", (1,), sqlite3.IntegrityError("twice")),
        local_error(),
        DeclinedError(at=datetime(2030, 3, 30, 12, tzinfo=ZoneInfo("Europe/Berlin"))),
        ValueError("declined", Response()),
        DeclinedError(why=Why.FUNDS, default=NOTHING, check=local_error, most=float("inf"), ids=frozenset({1})),
    ],
    ids=lambda error: type(error).__name__,
)
def test_a_stored_error_has_its_class_and_its_data(start, error):
    def look(each):
        return repr([type(each) is type(error), str(each), each.args, sorted(vars(each).items()), each.__cause__])

    error.__cause__ = KeyError("cause")
    assert resumed(start, error, look) == look(error)


@pytest.mark.parametrize(
    ("look", "seen"),
    [
        (lambda error: str(error.response.status_code), "402"),
        (lambda error: error.response.text, "uses `error.response.text` of step 'ship', which was not stored"),
        (lambda error: f"{bool(error.response)} {callable(error.response)}", "True False"),
        (lambda error: vars(error.response), "uses `error.response.__dict__`"),
        (lambda error: error.body % {}, "uses `error.body`"),
        (lambda error: bool(error.body), "uses `error.body`"),
        (lambda error: f"{error.body}", "uses `error.body`"),
        (lambda error: f"{error.why is Why.FUNDS} {error.default is NOTHING}", "True True"),
        (lambda error: error.large["key 1"], "uses `error.large`"),
        (lambda error: f"{error.kind is KeyError} {error.note}", "True invalid token: expired"),
    ],
)
def test_the_use_of_a_part_that_was_not_stored_ends_the_run(start, look, seen):
    small = {
        "response": Response(),
        "kind": KeyError,
        "note": "invalid token: expired",
        "why": Why.FUNDS,
        "default": NOTHING,
    }
    large = {f"key {n}".ljust(99 * (n > 1)): n for n in range(2000)}
    assert seen in resumed(start, DeclinedError(**small, body="x" * 200_000, large=large), look)


def test_a_stored_error_has_all_its_causes(start):
    def chain(error):
        return [*chain(error.__cause__), [*error.args, error.__context__ is error.__cause__]] if error else []

    error = None
    for n in range(12):
        error, before = KeyError(n), error
        error.__cause__ = error.__context__ = before
    assert resumed(start, error, chain) == [[n, True] for n in range(12)]


def test_a_stored_error_keeps_an_attribute_that_is_its_cause_and_refuses_a_match_on_a_lost_mapping(start):
    def code(error):
        match error.body:
            case {"code": found}:
                return found

    error = DeclinedError(original=KeyError(), body=MappingProxyType({"code": 7}))
    error.__cause__ = error.original
    assert resumed(start, error, lambda error: error.original is error.__cause__) is True
    assert "uses `error.body`" in resumed(start, error, code)


def test_a_validation_error_of_django_keeps_its_lazy_text(start):
    error = ValidationError(lazy(str, str)("%(value)s is wrong"), params={"value": 7})
    assert resumed(start, error, lambda error: error.messages) == ["7 is wrong"]


def test_an_error_keeps_its_class_if_its_text_needs_a_part_that_was_not_stored(start):
    assert resumed(start, WordyError(Response()), lambda e: f"{type(e).__name__} {e}") == "WordyError no funds"
    assert str(WordyError(Response())) == "no funds"
    assert "uses `str(error)`" in resumed(start, KeyError("x" * 200_000 + "declined"), str)


def test_an_error_that_cannot_be_built_ends_the_run_and_one_whose_class_is_gone_waits_for_a_newer_worker(
    start, monkeypatch
):
    with pytest.raises(pydantic.ValidationError) as invalid:
        pydantic.TypeAdapter(int).validate_python("x")
    assert "its class cannot be built" in resumed(start, invalid.value, str)
    ship = failing(DeclinedError())

    def flow(ctx: Context):
        with suppress(OSError):
            ctx.step("ship", ship)
        ctx.sleep("rest", 60)

    box, _ = start(flow)
    with monkeypatch.context() as patch:
        patch.delitem(globals(), "DeclinedError")
        box.advance(62)
    box.advance(60)
    assert (outcomes(box)[:2], outcomes(box)[-1], len(ship.calls)) == (["sleep", "snooze"], "succeeded", 1)


def test_the_failed_step_is_listed_and_its_traceback_has_no_frame_of_rota(start):
    ship = failing(*[KeyError("password=hunter2") for _ in range(3)])

    async def flow(ctx: Context):
        await ctx.astep("ship", ship)

    box, job = start(flow)
    box.advance("1h")
    view = box.client.get(job)
    assert [(each["step_name"], each["attempts"], "hunter2" in each["error"]) for each in view.steps] == [
        ("ship", 3, False)
    ]
    frames = [line for line in view.dead[0]["errors"][-1]["traceback"].splitlines() if line.startswith("  File")]
    assert [line.rpartition(" ")[2] for line in frames] == ["flow", "ship"]


@pytest.mark.parametrize("way", ["two groups of anyio", "threads", "a flag"])
def test_an_error_is_stored_if_another_task_or_thread_may_act_on_it(start, way):
    ship = failing(KeyError())

    def in_threads(ctx: Context):
        with ThreadPoolExecutor(1) as threads:
            if error := threads.submit(ctx.step, "ship", ship).exception():
                threads.submit(ctx.step, "refund", int).result()
                raise error

    async def in_groups(ctx: Context):
        try:
            async with anyio.create_task_group() as group:
                group.start_soon(ctx.astep, "ship", ship)
        except* KeyError:
            async with anyio.create_task_group() as group:
                group.start_soon(ctx.astep, "refund", int)
            raise

    async def with_flag(ctx: Context):
        async def ships():
            try:
                await ctx.astep("ship", ship)
            except KeyError:
                failed.set()
                raise

        async def refunds():
            await failed.wait()
            await ctx.astep("refund", int)

        failed = asyncio.Event()
        raise (await asyncio.gather(ships(), refunds(), return_exceptions=True))[0]

    box, _ = start({"threads": in_threads, "a flag": with_flag}.get(way, in_groups))
    assert outcomes(box) == ["dead"]


def test_an_error_is_stored_as_it_was_raised(start):
    ship, used = failing(DeclinedError(mirrors=["a", "b"])), []

    def flow(ctx: Context):
        try:
            ctx.step("ship", ship)
        except DeclinedError as error:
            ctx.step(mirror := error.mirrors.pop(), used.append, mirror)
        ctx.sleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert used == ["b"]


def test_the_limit_of_a_handler_hears_of_a_step_that_fails_beside_a_wait(start):
    ship = failing(RetryAfter("10m", limit=True))

    async def flow(ctx: Context):
        await asyncio.gather(ctx.astep("ship", step(retry=Retry())(ship)), ctx.await_for("go"))

    box, _ = start(flow, limit=Limit("carrier", running=5))
    box.client.submit(box.app.handlers["flow"].call())
    box.advance("5m")
    assert (outcomes(box), len(ship.calls)) == (["snooze"], 1)


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize("way", ["inside", "after"])
def test_a_step_is_not_retried_after_its_handler_has_submitted_a_job_because_of_its_error(start, way, awaited):
    ship = failing(KeyError())

    def flow(ctx: Context):
        try:
            return ctx.step("ship", ship)
        except KeyError:
            if way == "inside":
                ctx.submit(test_steps.other(ctx))
                raise
        ctx.submit(test_steps.other(ctx))
        raise ValueError

    async def async_flow(ctx: Context):
        try:
            return await ctx.astep("ship", ship)
        except KeyError:
            if way == "inside":
                await ctx.asubmit(test_steps.other(ctx))
                raise
        await ctx.asubmit(test_steps.other(ctx))
        raise ValueError

    box, job = start(async_flow if awaited else flow)
    box.advance("1h")
    assert (outcomes(box), len(ship.calls)) == (["dead"], 1)
    error = "this error" if way == "inside" else "the error of step 'ship'"
    assert f"on {error}, beginning with a submit" in reason(box, job)


@pytest.mark.parametrize("way", ["signal", "portion", "own transaction"])
def test_a_step_is_not_retried_after_its_handler_has_changed_the_store_because_of_its_error(start, way):
    ship = failing(KeyError())

    def flow(ctx: Context):
        with suppress(KeyError):
            return ctx.step("ship", ship)
        if way == "signal":
            ctx.app.client.signal(ctx.job_id, "failed")
        elif way == "portion":
            with ctx.transaction(checkpoint="refunded"):
                pass
        else:
            with ctx._pools.engine.begin() as connection:
                ctx.app.client.submit(test_steps.other(ctx), connection=connection)
        raise ValueError

    box, job = start(flow)
    box.advance("1h")
    assert (outcomes(box), len(ship.calls)) == (["dead"], 1)
    assert "outside the steps" in reason(box, job)


def undoing(between, effects, *, cause="step", awaited=False):
    """A saga that calls `between(ctx)` outside the steps in the middle of its undoing, and its `ship`, which fails once."""
    ship = failing(NoRetry("no truck"))

    def forward(ctx, call, step):
        if cause == "refusal":
            raise LookupError("not approved")
        return call("ship", ctx.app.handlers["ship"].call()) if cause == "child" else step("ship", ship)

    def flow(ctx: Context):
        try:
            forward(ctx, ctx.call, ctx.step)
        except NoRetry, rota.ChildFailed, LookupError:
            ctx.step("refund", effects.append, "refund")
            between(ctx)
            ctx.step("release", effects.append, "release")

    async def async_flow(ctx: Context):
        try:
            await forward(ctx, ctx.acall, ctx.astep)
        except NoRetry, rota.ChildFailed, LookupError:
            await ctx.astep("refund", effects.append, "refund")
            between(ctx)
            await ctx.astep("release", effects.append, "release")

    return async_flow if awaited else flow, ship


@pytest.mark.parametrize("awaited", [False, True])
@pytest.mark.parametrize("cause", ["step", "child", "refusal"])
def test_an_outage_in_the_middle_of_an_undoing_is_retried(cause, awaited):
    app, effects, blip = App("shop"), [], failing(ConnectionError("blip"))
    flow, ship = undoing(lambda _: blip(), effects, cause=cause, awaited=awaited)
    app.handler(name="ship")(ship)
    call = app.handler(name="flow")(flow).call()
    with Sandbox(app) as box:
        job = box.client.submit(call)
        box.advance("1h")
        assert (box.client.get(job).state, effects, None in ship.calls) == ("succeeded", ["refund", "release"], False)


def test_the_retry_of_an_undoing_takes_no_other_path_if_its_cause_has_gone(start):
    effects, check, blip = [], failing(KeyError("once")), failing(ConnectionError("blip"))

    def flow(ctx: Context):
        try:
            check()
            ctx.step("ship", effects.append, "ship")
        except KeyError:
            ctx.step("refund", effects.append, "refund")
            blip()

    box, job = start(flow)
    box.advance("1h")
    assert (outcomes(box), effects, "step 'refund'" in reason(box, job)) == (["retry", "dead"], ["refund"], True)


@pytest.mark.parametrize("cause", ["step", "refusal"])
@pytest.mark.parametrize("errors", [[ValueError("bug")], [ConnectionError("down")] * 30], ids=["other", "lasting"])
def test_a_new_error_in_an_undoing_is_not_taken_for_the_first_and_a_plain_redrive_finishes_it(start, errors, cause):
    effects, fail = [], [failing(*errors)]
    flow, ship = undoing(lambda _: fail[0](), effects, cause=cause)
    box, job = start(flow)
    box.advance("1d")
    why, remedy, (run,) = reason(box, job), box.client.explain(job)[0].remedy, box.client.dead()
    assert (effects, "this error" in why, "step" in run["errors"][-1]) == (["refund"], False, False)
    assert remedy.startswith("rota redrive") or "a plain `rota redrive" in why
    assert "--from-step" not in remedy
    fail[0] = failing()
    box.client.redrive(job)
    box.advance("1h")
    assert (outcomes(box)[-1], effects, None in ship.calls) == ("succeeded", ["refund", "release"], False)


def test_an_outage_in_an_undoing_is_not_retried_if_that_could_repeat_an_effect(start):
    def between(ctx):
        ctx.submit(test_steps.other(ctx))
        raise ConnectionError

    box, _ = start(undoing(between, [])[0])
    box.advance("1h")
    assert outcomes(box) == ["dead"]


def test_a_handler_does_not_take_another_path_for_a_class_that_is_created_on_demand(start):
    kinds = [type("NoSuchKey", (KeyError,), {})]

    def flow(ctx: Context):
        try:
            ctx.step("read", failing(kinds[0]()))
        except KeyError as error:
            if isinstance(error, kinds[0]):
                ctx.sleep("rest", 60)

    box, job = start(flow)
    kinds[0].__qualname__ = "of another process"
    box.advance("1h")
    assert "has called step 'rest' before, but this resume comes to its end" in reason(box, job)


def test_a_retry_keeps_a_semaphore_of_one_between_two_steps(start):
    refuse, balance = failing(KeyError()), [0]

    async def flow(ctx: Context):
        async def add(n):
            async with turn:
                before = await ctx.astep(f"read {n}", balance.__getitem__, -1)
                await ctx.astep(f"write {n}", lambda: refuse() or balance.append(before + 10))

        turn = asyncio.Semaphore()
        await asyncio.gather(*map(add, range(3)))

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), balance) == (["retry", "succeeded"], [0, 10, 20, 30])


@pytest.mark.parametrize("way", ["paced", "as_completed"])
def test_a_step_with_retries_outlasts_a_passing_error_in_a_fan_out(start, way):
    fetch = failing(KeyError())

    async def flow(ctx: Context):
        async def one(n):
            async with turn:
                await (ctx.astep(f"fetch {n}", int) if n != 2 else ctx.astep("fetch 2", step(retry=Retry())(fetch)))
                await asyncio.sleep(0.2 * n * (way == "paced"))
            return n

        turn = asyncio.Semaphore(2)
        if way == "paced":
            for end in await asyncio.gather(*map(one, range(4)), return_exceptions=True):
                if isinstance(end, KeyError):
                    raise end
        for each in asyncio.as_completed([asyncio.create_task(one(n)) for n in range(4 * (way != "paced"))]):
            await ctx.astep(f"save {await each}", after_a_while, 1, 0.1)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box)[-1], len(fetch.calls)) == ("succeeded", 2)


def test_a_saga_gets_a_final_error_from_its_gather_after_a_sibling_has_slept(start):
    undone = []

    async def flow(ctx: Context):
        ends = await asyncio.gather(
            ctx.astep("pay", failing(NoRetry("declined"))), ctx.asleep("rest", 60), return_exceptions=True
        )
        await ctx.astep("undo", undone.append, str(ends[0]))

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), undone) == (["sleep", "succeeded"], ["declined"])


def test_a_step_that_has_raised_no_retry_is_not_called_again_for_the_error_of_another(start):
    pay, other = failing(NoRetry("declined")), failing(KeyError())

    async def flow(ctx: Context):
        task = asyncio.create_task(ctx.astep("pay", pay))
        await ctx.astep("slow", after_a_while, 1, 0.5)
        await ctx.astep("other", other)
        with suppress(NoRetry):
            await task

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), len(pay.calls)) == (["retry", "succeeded"], 1)


def test_a_breaker_counts_the_error_of_a_saga():
    app, calls = App("shop"), []

    def ship():
        calls.append(1)
        raise ConnectionError

    @app.handler(limit=Limit("carrier", running=1, breaker=rota.Breaker(on=(ConnectionError,), pause="1h")))
    def order(ctx: Context):
        try:
            ctx.step("ship", ship)
        finally:
            ctx.step("release", int)

    with Sandbox(app) as box:
        box.client.submit_many([order.call()] * 25)
        assert {run.outcome for run in box.advance("1m")} == {"dead"}
    assert len(calls) < 25


@pytest.mark.parametrize("then", ["succeeds", "fails", "sleeps"])
def test_a_step_after_a_hand_over_is_never_dropped_silently(then, caplog):
    app = App("chat")

    @app.handler
    def chat(ctx: Context, part: int):
        if part == 1:
            ctx.step("hand over", lambda: ctx.follow(chat.call(2), key="chat", on_conflict="replace"))
            ctx.sleep("last", 60) if then == "sleeps" else ctx.step("last", failing(*[OSError()] * (then == "fails")))

    with Sandbox(app) as box:
        job = box.client.submit(chat.call(1), key="chat")
        assert [run.outcome for run in box.advance("1h")] == [
            "succeeded" if then == "succeeds" else "dead",
            "succeeded",
        ]
        assert then == "succeeds" or "has replaced itself" in reason(box, job)
    assert "begins step 'last', which comes after the job has replaced itself" in caplog.text


@pytest.mark.parametrize("then", ["an outer timeout", "a sibling", "its timeout"])
def test_a_cancelled_step_returns_after_all_that_happened_during_its_clean_up(start, then):
    seen = []

    async def flow(ctx: Context):
        path, cleaning, clean = [], asyncio.Event(), asyncio.Event()

        async def slow():
            try:
                await asyncio.sleep(BOUND)
            finally:
                cleaning.set()
                await clean.wait()

        async def quick():
            await cleaning.wait()
            await asyncio.sleep(BOUND * (then != "a sibling"))

        async def note(function, seconds):
            try:
                path.append(await asyncio.wait_for(ctx.astep(function.__name__, function), seconds))
            except TimeoutError:
                path.append(function.__name__)
            finally:
                clean.set()

        with suppress(TimeoutError):
            async with asyncio.timeout(0.6 if then == "an outer timeout" else None):
                await asyncio.gather(note(slow, 0.2), note(quick, 0.6 if then == "its timeout" else None))
        seen.append([*path])
        await ctx.astep("book", int)
        await ctx.asleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert seen == [seen[0]] * 2


@pytest.mark.parametrize("way", ["race", "race whose loser is left", "timeout", "wait_for"])
def test_the_loops_of_a_sync_handler_replay_races_and_timeouts(start, way):
    seen, calls = [], []

    async def slow():
        calls.append(1)
        await asyncio.sleep(BOUND if len(calls) <= 2 else 0)

    async def choose(ctx, n):
        if way == "timeout":
            with suppress(TimeoutError):
                async with asyncio.timeout(0.1):
                    return await ctx.astep(f"slow {n}", slow) or "slow"
        elif way == "wait_for":
            with suppress(TimeoutError):
                return await asyncio.wait_for(ctx.astep(f"slow {n}", slow), 0.1) or "slow"
        else:
            tasks = [ctx.astep(f"slow {n}", slow), ctx.astep(f"quick {n}", asyncio.sleep, 0.05)]
            await asyncio.wait(tasks := [*map(asyncio.create_task, tasks)], return_when=asyncio.FIRST_COMPLETED)
            if tasks[0].done():
                return "slow"
            if way == "race":
                tasks[0].cancel()
        return "other"

    def flow(ctx: Context):
        for n in range(2):
            ctx.step(f"before {n}", int)
            seen.append(asyncio.run(choose(ctx, n)))
        ctx.step("after", int)
        ctx.sleep("rest", 60)

    box, _ = start(flow)
    box.advance("1h")
    assert (outcomes(box), seen, len(calls)) == (["sleep", "succeeded"], ["other"] * 4, 2)


def test_the_loops_of_sync_handlers_do_not_share_the_connections_of_the_workers_loop(start, monkeypatch):
    monkeypatch.setattr(SharedAsyncConnection, "run", None)
    box, _ = start(lambda ctx: asyncio.run(ctx.asleep("rest", 60)))
    box.advance("1h")
    assert outcomes(box) == ["sleep", "succeeded"]


def test_an_attempt_of_a_step_is_its_last_once_its_retry_for_has_passed(start):
    seen = []

    @step(retry=Retry(attempts=50, retry_for="1m"))
    def ship(ctx):
        seen.append(ctx.is_last_attempt)
        raise KeyError

    def flow(ctx: Context):
        ctx.step("ship", ship, ctx)

    box, _ = start(flow)
    box.now += timedelta(hours=1)
    box.run_due()
    assert (seen, outcomes(box)) == ([False, True], ["retry", "dead"])


@pytest.mark.parametrize(
    ("errors", "outcome"),
    [
        ([OSError(), NoRetry("declined")], "dead"),
        ([ExceptionGroup("inner", [Cancel()])], "cancelled"),
        ([Snooze(5), Snooze(9)], "snooze"),
        ([Snooze(5), OSError()], "retry"),
        ([Cancel(), OSError()], "retry"),
    ],
)
def test_a_task_group_does_not_hide_how_the_run_is_to_go_on(start, errors, outcome):
    async def fail(error):
        raise error

    async def flow():
        async with asyncio.TaskGroup() as group:
            for error in errors:
                group.create_task(fail(error))

    box, _ = start(flow)
    assert outcomes(box)[0] == outcome


@pytest.mark.parametrize(("other", "wanted"), [(OSError, True), (KeyError, False), (PermissionError, False)])
def test_a_policy_looks_into_the_error_of_a_task_group(other, wanted):
    group = ExceptionGroup("tasks", [OSError(), ExceptionGroup("inner", [other()])])
    assert Retry(on=OSError, never=PermissionError).wants(group) == wanted


@pytest.mark.parametrize(("error", "seen"), [(NoRetry("declined"), [True]), (Snooze(5), []), (RetryAfter(5), [])])
def test_a_task_group_inside_a_step_counts_like_its_bare_error(start, error, seen):
    refunds = []

    def pay():
        raise ExceptionGroup("tasks", [error])

    def flow(ctx: Context):
        try:
            ctx.step("pay", pay)
        except ExceptionGroup:
            ctx.step("refund", refunds.append, ctx.is_last_attempt)

    start(flow)
    assert refunds == seen


def test_a_dead_run_shows_the_errors_beside_its_no_retry(start):
    def flow():
        raise ExceptionGroup("tasks", [NoRetry("declined"), KeyError("price")])

    box, _ = start(flow)
    (run,) = box.client.dead()
    assert "KeyError: 'price'" in run["errors"][-1]["traceback"]
