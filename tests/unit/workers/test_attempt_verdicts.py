"""The verdict on an attempt, from the handler's return value or exception."""

import asyncio
import json

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from rota import Breaker, Limit
from rota.sched.apps.app import App
from rota.sched.base.errors import Superseded
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.base.storable import clean, clean_json
from rota.sched.handlers.exceptions import Cancel, NoRetry, RetryAfter, Snooze
from rota.sched.model.attempts import Begun
from rota.sched.model.retry_and_policy import Retry, policy
from rota.sched.model.steps import VALUE_LIMIT
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import describe, judge
from rota.workers.attempts.parts import Output, WriteState

TICK = "2026-01-01T00:00:00.000000Z"
app = App("tests")


@app.handler(retry=Retry(attempts=3, base=10, cap=15))
def work() -> None: ...


def an_attempt(number=1, age=0.0, **more):
    run = Begun(RunKey(new_job_id(), TICK), 1, "work", "{}", None, number, 0, 0, age, 0.0)
    return Attempt(DeliveredRun(None, None, run.key, "tests", 0.0), run, work, 0.0, **more)


def raised(error):
    """The error with a traceback, as a worker catches it."""

    def handler():
        raise error

    with pytest.raises(type(error)) as caught:
        handler()
    return caught.value


def test_the_return_value_is_the_result():
    assert judge(an_attempt(), {"n": 1}, None, 0)[2:5] == ("succeeded", None, '{"n": 1}')
    assert judge(an_attempt(), None, None, 0).result is None


def test_a_result_set_by_the_handler_overrides_its_return_value():
    assert judge(an_attempt(output=Output(result=("set",))), "returned", None, 0).result == '"set"'
    assert judge(an_attempt(output=Output(result=(None,))), "returned", None, 0).result is None


@pytest.mark.parametrize("value", [object(), {1, 2}, float("nan"), float("inf"), {(1, 2): 3}, b"x"])
def test_a_result_that_is_not_json_makes_the_run_dead(value):
    verdict = judge(an_attempt(), value, None, 0)
    assert (verdict.kind, verdict.result) == ("dead", None)
    assert "not JSON" in verdict.reason


def test_a_recursive_result_makes_the_run_dead():
    loop = []
    loop.append(loop)
    assert judge(an_attempt(), loop, None, 0).kind == "dead"


@pytest.mark.parametrize("letter", ["x", "é"])
def test_a_result_over_the_size_limit_makes_the_run_dead(letter):
    size = len(letter.encode())
    fits = letter * ((VALUE_LIMIT - 2) // size)
    assert judge(an_attempt(), fits, None, 0).result is not None
    verdict = judge(an_attempt(), fits + letter, None, 0)
    assert (verdict.kind, verdict.result) == ("dead", None)
    assert f"the limit is {VALUE_LIMIT}" in verdict.reason


def test_a_failure_is_retried_according_to_the_policy():
    verdict = judge(an_attempt(2), None, raised(ValueError("bad")), 0.5)
    assert verdict.kind == "retry"
    assert verdict.reason == "ValueError: bad"
    assert verdict.seconds == work.retry.delay(2, 0.5)
    error = json.loads(verdict.error)
    assert (error["attempt"], error["type"], error["message"]) == (2, "ValueError", "bad")
    assert "raise error" in error["traceback"]


@pytest.mark.parametrize("error", [ValueError("bad"), RetryAfter(3), SystemExit(1), KeyboardInterrupt()])
def test_a_run_whose_last_attempt_fails_is_dead(error):
    verdict = judge(an_attempt(3), None, raised(error), 0)
    assert verdict.kind == "dead"
    assert verdict.reason.startswith("3 attempts failed, the last with ")
    assert json.loads(verdict.error)["attempt"] == 3


@pytest.mark.parametrize(
    ("error", "kind", "reason", "seconds"),
    [
        (NoRetry("no such user"), "dead", "no such user", 0),
        (NoRetry(), "dead", "its handler raised NoRetry", 0),
        (Cancel("not needed"), "cancelled", "not needed", 0),
        (Cancel(), "cancelled", "cancelled by its handler", 0),
        (Snooze("5m"), "snooze", None, 300),
        (RetryAfter("1h"), "retry", "RetryAfter: asked to wait 1h", 3600),
        (Superseded("taken away"), "release", None, 0),
    ],
)
def test_a_signal_decides_the_verdict(error, kind, reason, seconds):
    verdict = judge(an_attempt(), None, raised(error), 0)
    assert (verdict.kind, verdict.reason, verdict.seconds) == (kind, reason, seconds)
    assert (verdict.error is None) == (kind == "cancelled")


def test_the_last_attempt_can_still_snooze():
    assert judge(an_attempt(3), None, raised(Snooze(1)), 0).kind == "snooze"


@pytest.mark.parametrize("error", [None, ValueError("late"), Superseded("late"), asyncio.CancelledError()])
def test_nothing_changes_the_end_that_a_block_has_committed(error):
    attempt = an_attempt(writes=WriteState(commit="confirmed"))
    attempt.writes.stored_end = attempt.end("succeeded", result="2")
    assert judge(attempt, 1, error, 0) == attempt.writes.stored_end


def test_the_error_behind_retry_after_is_in_the_reason_and_in_the_entry():
    error = RetryAfter(5)
    error.__cause__ = ConnectionError("the bank says 429")
    verdict = judge(an_attempt(3), None, raised(error), 0)
    for text in (verdict.reason, json.loads(verdict.error)["message"]):
        assert "ConnectionError: the bank says 429" in text


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError("no text")


def test_an_unprintable_error_still_fails_the_attempt():
    verdict = judge(an_attempt(), None, raised(UnprintableError()), 0)
    assert verdict.kind == "retry"
    assert json.loads(verdict.error)["type"] == "UnprintableError"


def test_a_long_error_is_truncated():
    entry = describe(1, raised(ValueError("x" * 100_000)))
    assert len(entry) < 10_000


@given(st.text())
def test_errors_are_stored_as_text_that_postgres_accepts(text):
    kept = clean(text)
    kept.encode()
    assert "\x00" not in kept
    verdict = judge(an_attempt(), None, raised(ValueError(text)), 0)
    assert "\\u0000" not in verdict.error
    verdict.error.encode()


@given(st.text())
@example("a\x00")
@example("\ud800")
def test_a_result_is_stored_unchanged_unless_postgres_would_reject_it(text):
    verdict = judge(an_attempt(), [text], None, 0)
    if "\x00" in text or "\ud800" in text:
        assert (verdict.kind, verdict.result) == ("dead", None)
    else:
        assert json.loads(verdict.result.encode()) == [text]


def test_an_escaped_backslash_before_u0000_is_not_a_nul():
    assert json.loads(clean_json(json.dumps("\\u0000"))) == "\\u0000"


# Retry policies of handlers and jobs.


@app.handler(retry=Retry(attempts=3, retry_for=60, on=OSError, never=ConnectionError))
def choosy() -> None: ...


def a_choosy_attempt(number=1, **more):
    attempt = an_attempt(number, **more)
    attempt.handler = choosy
    return attempt


@pytest.mark.parametrize(
    ("error", "kind"),
    [(OSError("x"), "retry"), (ValueError("x"), "dead"), (ConnectionResetError("x"), "dead"), (RetryAfter(5), "retry")],
)
def test_the_class_of_an_error_decides_whether_it_is_retried(error, kind):
    verdict = judge(a_choosy_attempt(), None, raised(error), 0)
    assert verdict.kind == kind
    assert kind == "retry" or "does not retry" in verdict.reason


def test_the_reason_does_not_deny_the_retries_of_a_host(monkeypatch):
    monkeypatch.setattr(choosy, "hosted", True)
    verdict = judge(a_choosy_attempt(3), None, raised(ValueError("x")), 0)
    assert (verdict.kind, verdict.reason) == ("dead", "the task failed with ValueError: x")


def test_no_attempt_begins_after_the_retry_window():
    assert judge(a_choosy_attempt(age=50.0), None, raised(OSError()), 0, elapsed=8.0).kind == "retry"
    verdict = judge(a_choosy_attempt(age=50.0), None, raised(OSError("no")), 0, elapsed=9.5)
    assert verdict.kind == "dead"
    assert "more than 1m after the run was due; the last of 1 failed with OSError: no" in verdict.reason
    assert judge(a_choosy_attempt(), None, raised(RetryAfter(61)), 0).kind == "dead"


def test_a_jobs_attempts_and_timeout_override_the_handlers():
    attempt = a_choosy_attempt(3, policy=policy({"attempts": 4}, timeout=7))
    assert attempt.timeout == 7
    assert judge(attempt, None, raised(OSError()), 0).kind == "retry"
    assert judge(attempt, None, raised(ConnectionError()), 0).kind == "dead"


@pytest.mark.parametrize("number", [1, 46, 47, 63, 64, 1023, 1024, 100_000])
def test_the_delay_of_any_attempt_stays_below_the_cap(number):
    attempt = an_attempt(number, policy=policy(Retry(attempts=1_000_000, base=1, cap="1h")))
    verdict = judge(attempt, None, raised(OSError()), 1 - 1e-9)
    assert verdict.seconds <= 3600
    assert number < 13 or verdict.seconds > 3599


@pytest.mark.parametrize("error", [asyncio.CancelledError(), ValueError("in the middle"), NoRetry("never")])
def test_a_run_that_raises_after_a_cancel_request_is_cancelled(error):
    verdict = judge(an_attempt(cancelled=True), None, raised(error), 0)
    assert verdict.kind == "cancelled"
    assert (verdict.error is None) == isinstance(error, asyncio.CancelledError)


def test_a_run_that_returns_after_a_cancel_request_has_succeeded():
    assert judge(an_attempt(cancelled=True), 7, None, 0).kind == "succeeded"


@pytest.mark.parametrize("kind", [ValueError, NoRetry, Cancel])
def test_secrets_in_errors_are_masked(kind):
    error = raised(
        kind("cannot reach amqp://me:hush@broker/ with password='hush' nor token: hush, Authorization: Bearer hush")
    )
    verdict = judge(an_attempt(3), None, error, 0)
    assert "hush" not in verdict.reason
    assert "amqp://me:***@broker/" in verdict.reason
    stored = json.loads(describe(3, error))
    assert "hush" not in stored["message"]
    assert "amqp://me:***@broker/" in stored["traceback"]
    assert "hush" not in stored["traceback"].rpartition("cannot reach")[2]


@pytest.mark.parametrize("kind", [ValueError, NoRetry, Cancel])
def test_the_stored_size_of_an_error_is_bounded(kind):
    error = raised(type("N" * 100_000, (kind,), {})("x" * 1_000_000))
    verdict = judge(an_attempt(3), None, error, 0)
    assert verdict.reason.count("x") >= 2000
    assert len(verdict.reason) < 3000
    assert len(describe(3, error)) < 10_000


@app.handler(retry=Retry(never=KeyError), limit=Limit("bank", breaker=Breaker(on=(Exception,))))
def guarded() -> None: ...


@pytest.mark.parametrize(("error", "kind"), [(OSError(), "snooze"), (NoRetry("paid"), "dead"), (KeyError(), "dead")])
def test_a_breaker_counts_an_error_that_must_not_be_retried_but_does_not_retry_it(error, kind):
    attempt = an_attempt(1)
    attempt.handler = guarded
    verdict = judge(attempt, None, raised(error), 0)
    assert (verdict.kind, verdict.fault is None) == (kind, False)
