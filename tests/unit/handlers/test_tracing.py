"""Traces of OpenTelemetry lead from the submit to each attempt, and a job without one behaves as before."""

from __future__ import annotations

import asyncio
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

import pytest
from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from pydantic import SecretStr
from rota import App, Cancel, Context, DeadRun, Retry, Snooze, after, every, step
from rota.sched.base import tracing
from rota.sched.model import request
from rota.sched.model.job import Call
from rota.testing import Sandbox

EXPORTER = InMemorySpanExporter()
CALL = Call("send", {}, "mail")


@pytest.fixture(scope="module", autouse=True)
def provider():
    found = TracerProvider()
    found.add_span_processor(SimpleSpanProcessor(EXPORTER))
    trace.set_tracer_provider(found)


def test_each_attempt_is_a_span_in_the_trace_of_the_submit():
    app = App("traced")

    @app.handler(retry=Retry(attempts=2, base=1))
    def fails() -> None:
        raise ValueError("no")

    @app.handler
    async def chains() -> None:
        """Does nothing."""

    with Sandbox(app) as sandbox:
        with trace.get_tracer("test").start_as_current_span("web request") as root:
            for handler in (fails, chains):
                sandbox.client.submit(handler.call())
        sandbox.advance("1m")
    spans = [each for each in EXPORTER.get_finished_spans() if each.name in {"fails", "chains"}]
    assert sorted(each.name for each in spans) == ["chains", "fails", "fails"]
    assert {each.context.trace_id for each in spans} == {root.get_span_context().trace_id}
    assert {each.parent.span_id for each in spans} == {root.get_span_context().span_id}
    assert sorted(each.attributes["rota.attempt"] for each in spans) == [1, 1, 2]
    assert next(each for each in spans if each.name == "fails").events[0].name == "exception"


def test_a_span_has_its_error_without_secrets():
    app = App("traced")

    @app.handler(retry=Retry(attempts=1))
    def quotes(phrase: SecretStr) -> None:
        raise PermissionError(f"{phrase.get_secret_value()} is wrong") from OSError(url)

    url = "postgresql://ada:hunter2@db/shop"
    with Sandbox(app) as sandbox:
        sandbox.client.submit(quotes.call("correct horse"))
        sandbox.run_due()
    (span,) = [each for each in EXPORTER.get_finished_spans() if each.name == "quotes"]
    (event,) = span.events
    assert (span.status.is_ok, span.status.description) == (False, "PermissionError: *** is wrong")
    assert event.attributes["exception.message"] == "*** is wrong"
    assert "OSError: postgresql://ada:***@db/shop" in event.attributes["exception.stacktrace"]
    assert "correct horse" not in span.to_json()


def test_a_trace_is_no_part_of_the_request():
    """Otherwise a repeated submit with the same key would be another request."""
    plain = request.new_job(CALL, after(0), key="k")
    with trace.get_tracer("test").start_as_current_span("web request"):
        traced = request.new_job(CALL, after(0), key="k")
        assert request.new_job(CALL, every(60)).policy.trace is None, "a schedule outlives its submit by far"
    assert (plain.policy.trace, traced.policy.trace is None) == (None, False)
    assert plain.request == traced.request


def test_a_traceparent_of_a_message_is_used_only_if_it_is_valid():
    parent = f"00-{'a' * 32}-{'b' * 16}-01"
    assert (tracing.checked(parent), tracing.checked("00-x"), tracing.checked(7)) == (parent, None, None)
    with tracing.following(parent):
        assert request.new_job(CALL, after(0)).policy.trace == parent
    assert tracing.current() is None


@pytest.mark.parametrize("signal", [Snooze("1h"), Cancel("not needed")], ids=["snooze", "cancel"])
def test_a_signal_of_a_handler_is_no_error_in_its_span(signal):
    app = App("traced")

    @app.handler
    def signals() -> None:
        raise signal

    @app.handler
    async def signals_later() -> None:
        raise signal

    EXPORTER.clear()
    with Sandbox(app) as sandbox:
        jobs = [sandbox.client.submit(handler.call()) for handler in (signals, signals_later)]
        sandbox.advance("1m")
        assert not any(run["outcome"] == "succeeded" for job in jobs for run in sandbox.client.get(job.id).history)
    found = [(each.status.is_ok, each.events, each.attributes["rota.signal"]) for each in EXPORTER.get_finished_spans()]
    assert found == [(True, (), type(signal).__name__)] * 2


PARENT, STATE = f"00-{'5a' * 16}-{'7b' * 8}-01", "ot=th:c,shop=e u"


def test_the_state_of_a_trace_reaches_retries_children_reactions_and_redrives():
    app, seen = App("traced"), []

    def note(name):
        context = trace.get_current_span().get_span_context()
        seen.append((name, f"{context.trace_id:032x}", context.trace_state.to_header()))

    @app.handler
    def child() -> None:
        note("child")

    @app.handler
    def parent(ctx: Context) -> None:
        ctx.submit(child.call())

    @app.handler
    def mourns(dead: DeadRun) -> None:
        note("mourns")

    @app.handler(retry=Retry(attempts=2, base=1), on_dead=mourns)
    def fails() -> None:
        note("fails")
        raise ValueError("no")

    incoming = propagate.extract({"traceparent": PARENT, "tracestate": STATE})
    with Sandbox(app) as sandbox:
        with trace.get_tracer("test").start_as_current_span("web request", context=incoming):
            _, job = sandbox.client.submit_many([parent.call(), fails.call()])
        sandbox.advance("1m")
        sandbox.client.redrive(job.id, still_wanted=True)
        sandbox.advance("1m")
    assert Counter(name for name, *_ in seen) == {"child": 1, "fails": 4, "mourns": 2}
    assert {tuple(rest) for _, *rest in seen} == {("5a" * 16, STATE)}


@pytest.mark.parametrize(
    ("given", "kept"),
    [
        (STATE, STATE),
        (" a=1 ,\t,b@c=2", "a=1,b@c=2"),
        ("a=\0,b=Ł,C=1,d,e=1", "e=1"),
        (7, None),
        (f"a={'x' * 250},b={'x' * 250},c={'x' * 100}", f"a={'x' * 250},c={'x' * 100}"),
        (",".join(f"k{n}=1" for n in range(40)), ",".join(f"k{n}=1" for n in range(32))),
    ],
    ids=["plain", "spaces", "invalid", "no text", "long", "many"],
)
def test_the_tracestate_of_a_message_keeps_its_valid_entries(given, kept):
    found = tracing.from_headers({"traceparent": PARENT, "tracestate": given})
    assert tracing.to_headers(tracing.checked(found)) == {"traceparent": PARENT} | (
        {"tracestate": kept} if kept else {}
    )
    assert tracing.from_headers({"tracestate": given}) is None


@pytest.mark.parametrize(("wish", "name"), [("http", "fails"), ("http, messaging", "process traced")])
def test_a_span_follows_the_conventions_for_messaging(monkeypatch, wish, name):
    monkeypatch.setenv("OTEL_SEMCONV_STABILITY_OPT_IN", wish)
    app = App("traced")

    @app.handler(retry=Retry(attempts=1))
    def fails() -> None:
        raise ValueError("no")

    EXPORTER.clear()
    with Sandbox(app) as sandbox:
        with tracing.following(PARENT):
            sandbox.client.submit(fails.call())
        sandbox.advance("1m")
    (span,) = EXPORTER.get_finished_spans()
    assert (span.name, span.kind, [link.context for link in span.links]) == (
        name,
        trace.SpanKind.CONSUMER,
        [span.parent],
    )
    assert dict(span.attributes) == {
        "messaging.system": "rota",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": "traced",
        "messaging.message.id": span.attributes["rota.run"],
        "error.type": "ValueError",
        "rota.run": span.attributes["rota.run"],
        "rota.handler": "fails",
        "rota.queue": "traced",
        "rota.attempt": 1,
    }


def spans_of(handler, *args):
    """The spans of a job that succeeds, in the order of their starts."""
    EXPORTER.clear()
    with Sandbox(handler.app) as sandbox:
        job = sandbox.client.submit(handler.call(*args))
        sandbox.advance("1h")
        assert sandbox.client.get(job).state == "succeeded"
    return sorted(EXPORTER.get_finished_spans(), key=lambda each: each.start_time)


def paths(spans):
    by_id = {each.context.span_id: each for each in spans}

    def path(span):
        return f"{path(by_id[span.parent.span_id])}/{span.name}" if span.parent else span.name

    return sorted(map(path, spans))


def query() -> None:
    trace.get_tracer("test").start_span("query").end()


async def query_later() -> None:
    await asyncio.sleep(0)
    query()


def test_a_step_has_a_span_when_it_runs_and_none_when_it_is_replayed():
    @App("traced").handler
    def order(ctx: Context) -> None:
        ctx.step("pay", query)
        ctx.sleep("rest", "1m")
        with trace.get_tracer("test").start_as_current_span("own"):
            ctx.step("pack", query)
        with ThreadPoolExecutor() as pool:  # its thread lacks the handler's context variables
            pool.submit(ctx.step, "ship", query).result()

    spans = spans_of(order)
    steps = [f"order/{name}{inner}" for name in ("own/pack", "pay", "ship") for inner in ("", "/query")]
    assert paths(spans) == ["order", "order", "order/own", *steps]
    attempt, pay, *_ = spans
    run = attempt.attributes["rota.run"]
    assert dict(pay.attributes) == {"rota.step": "pay", "rota.step.attempt": 1, "rota.run": run}


def test_the_spans_of_concurrent_steps_are_siblings_and_a_cancel_is_no_error():
    @App("traced").handler
    async def order(ctx: Context) -> None:
        slow = asyncio.create_task(ctx.astep("slow", asyncio.Event().wait))
        await asyncio.gather(ctx.astep("a", query_later), ctx.astep("b", query_later), ctx.astep("thread", query))
        slow.cancel()
        with suppress(asyncio.CancelledError):
            await slow
        await ctx.asleep("rest", "1m")

    spans = spans_of(order)
    steps = [f"order/{name}{inner}" for name in ("a", "b", "thread") for inner in ("", "/query")]
    assert paths(spans) == sorted(["order", "order", "order/slow", *steps])
    (slow,) = (each for each in spans if each.name == "slow")
    assert (slow.status.is_ok, slow.attributes["rota.signal"]) == (True, "CancelledError")


def test_each_attempt_of_a_step_has_a_span_with_its_error_without_secrets():
    errors = [PermissionError("correct horse is wrong")]

    @step(retry=Retry(attempts=2, base=0.01))
    def log_in() -> None:
        if errors:
            raise errors.pop()

    @App("traced").handler
    def order(ctx: Context, phrase: SecretStr) -> None:
        ctx.step("log in", log_in)

    spans = spans_of(order, "correct horse")
    tries = [(each.attributes["rota.step.attempt"], each.status.description) for each in spans if each.name == "log in"]
    assert tries == [(1, "PermissionError: *** is wrong"), (2, None)]
    assert not any("correct horse" in each.to_json() for each in spans)


def test_a_span_lets_an_immutable_error_pass():
    @dataclass(frozen=True)
    class DeclinedError(Exception):
        card: int

    def pay() -> None:
        raise DeclinedError(7)

    with (
        pytest.raises(DeclinedError),
        tracing.span("order", "shop", None, {}) as attempt,
        tracing.step_span(attempt, "pay", {}, ()),
    ):
        pay()


def test_a_step_does_nothing_for_a_trace_that_is_not_recorded(monkeypatch):
    monkeypatch.delattr(tracing, "step_span")

    @App("traced").handler
    def order(ctx: Context) -> None:
        ctx.step("pay", query)

    with tracing.following(PARENT.removesuffix("01") + "00"):
        assert spans_of(order) == []
