"""Limits in the code: invalid ones are refused, and failures of a service do not count as attempts."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from rota import App, Breaker, Each, Limit, Retry, RetryAfter, UsageError
from rota.sched.base.durations import rfc3339
from rota.sched.handlers.exceptions import Snooze, UnknownArgument
from rota.sched.model.limits import SetLimit, StoredLimit, per_second, rate_text, rules_text
from rota.sched.model.limits.admission import HeldGroup, Slot, plan
from rota.workers.attempts.judge_attempt import FORGIVEN, has_failed, judge

from tests.unit.conftest import a_delivered_attempt

NOW = datetime(2026, 12, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "rate"), [("100/s", 100.0), ("30/m", 0.5), ("36/h", 0.01), (2.5, 2.5), ("1 / s", 1.0)]
)
def test_rates(text, rate):
    assert per_second(text, "rate") == pytest.approx(rate)


@pytest.mark.parametrize(("rate", "text"), [(100.0, "100/s"), (0.5, "30/m"), (0.01, "36/h"), (2.5, "150/m")])
def test_rates_are_shown_with_whole_numbers(rate, text):
    assert rate_text(rate) == text


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: Limit("a b"), "limit name"),
        (lambda: Limit("a", rate="fast"), "limit a: rate is 'fast'"),
        (lambda: Limit("a", rate=0), "limit a: rate is 0"),
        (lambda: Limit("a", running=0), "limit a: running is 0"),
        (lambda: Limit("a", each=Each(running=1)), "has each, but no key"),
        (lambda: Limit("a", breaker=5), "limit a: breaker is 5"),
        (lambda: Breaker(on=(5,)), "Breaker on is"),
        (lambda: Breaker(on=OSError, failures=2), "Breaker failures is 2"),
        (lambda: Breaker(on=OSError, pause=0), "Breaker pause is 0"),
        (lambda: Breaker(on=OSError, per_key="yes"), "per_key is 'yes'"),
        (lambda: Limit("a", breaker=Breaker(on=OSError, per_key=True)), "per_key, but no key"),
        (lambda: RetryAfter(1, limit="keys"), "limit is 'keys'"),
        (lambda: SetLimit("queu:mail", running=1), "limit 'queu:mail'"),
        (lambda: SetLimit("a"), "nothing to set"),
        (lambda: SetLimit("a", weight=2), "give a key"),
        (lambda: App("a").handler(name="h", limit=3)(lambda n: n), "limit is 3"),
        (
            lambda: App("a").handler(name="h", limit=Limit("l", key="m"))(lambda n: n),
            "no argument 'm'.* use one of n, tenant",
        ),
    ],
)
def test_invalid_limits_are_refused(make, message):
    with pytest.raises(UsageError, match=message):
        make()


def test_rules_are_described_for_people():
    limit = Limit("a", running=20, rate="100/s", key="id", each=Each(running=2), breaker=Breaker(on=OSError))
    stored = StoredLimit("a", code=limit.rules(), own={"running": 5, "keys": {"7": {"weight": 3}}})
    assert rules_text(stored) == "5 running, 100/s, by id (each 2 running), 7: weight 3, breaker pauses for 30s"


def test_the_rules_of_the_empty_key_are_not_those_of_each_key():
    limit = Limit("a", key="id", each=Each(running=1))
    stored = StoredLimit("a", code=limit.rules(), own={"keys": {"": {"running": 3}}})
    assert rules_text(stored) == "by id (each 1 running), '': 3 running"


def attempt_with(limit, **run):
    attempt = a_delivered_attempt()
    attempt.run = attempt.run._replace(**run)
    attempt.handler = SimpleNamespace(**vars(attempt.handler) | {"limit": limit, "retry": Retry(), "default_key": None})
    return attempt


def test_an_error_of_a_service_costs_no_attempt_up_to_a_point():
    limit = Limit("a", breaker=Breaker(on=ConnectionError))
    end = judge(attempt_with(limit), None, ConnectionError("no"), 0.5)
    assert (end.kind, end.fault.seconds, json.loads(end.error)["type"]) == ("snooze", 0.0, "ConnectionError")
    assert judge(attempt_with(limit), None, ValueError("no"), 0.5).fault is None
    end = judge(attempt_with(limit, failures=FORGIVEN), None, ConnectionError("no"), 0.5)
    assert (end.kind, end.fault.seconds) == ("retry", 0.0)


def test_retry_after_can_pause_the_whole_limit():
    end = judge(attempt_with(Limit("a")), None, RetryAfter(90, limit=True), 0.5)
    assert (end.kind, end.seconds, end.fault.seconds) == ("snooze", 90.0, 90.0)
    assert judge(attempt_with(Limit("a")), None, RetryAfter(90), 0.5).fault is None
    assert judge(attempt_with(None), None, RetryAfter(90, limit=True), 0.5).kind == "retry"


def test_an_error_that_costs_no_attempt_is_still_a_failure():
    attempt = attempt_with(Limit("a", breaker=Breaker(on=ConnectionError)))
    errors = (RetryAfter(90, limit=True), ConnectionError("no"), ValueError("no"), Snooze(90), UnknownArgument("new"))
    assert [has_failed(judge(attempt, None, error, 0.5), error) for error in errors] == [True] * 3 + [False] * 2


def test_only_the_key_of_the_run_is_held():
    limit = Limit("a", key="shop", breaker=Breaker(on=ConnectionError, per_key=True))
    errors = RetryAfter(90, limit="key"), ConnectionError("no"), RetryAfter(90, limit=True)
    ends = [judge(attempt_with(limit, args='{"shop": 7}'), None, error, 0.5) for error in errors]
    assert [end.fault[:2] for end in ends] == [(90.0, "7"), (0.0, "7"), (90.0, None)]
    assert {end.kind for end in ends} == {"snooze"}


@pytest.mark.parametrize(("limit", "cause"), [(Limit("a"), "limit a has no key"), (None, "its handler has no limit")])
def test_the_pause_of_a_key_is_refused_without_a_key(limit, cause):
    end = judge(attempt_with(limit), None, RetryAfter(90, limit="key"), 0.5)
    assert (end.kind, end.fault, json.loads(end.error)["type"]) == ("retry", None, "UsageError")
    assert cause in end.reason


def group(*gates, held=1000, queue="mail"):
    return HeldGroup(json.dumps([queue, *gates]), held, "2026-12-01T00:00:00.000000Z")


def test_a_capped_key_does_not_block_the_others():
    limits = {"a": StoredLimit("a", code={"running": 10, "key": "id", "each": {"running": 2}})}
    groups = [group(["a", str(n)]) for n in range(3)]
    slots = [Slot(groups[0].limit_group, True, 2, ""), Slot(groups[1].limit_group, False, 1, "")]
    admission = plan(limits, slots, groups, NOW, 500)
    assert admission.take == {groups[1]: 1, groups[2]: 2}


def test_a_run_needs_room_in_all_its_limits():
    limits = {name: StoredLimit(name, own={"running": n}) for name, n in (("queue:mail", 3), ("tenant:a", 1))}
    both, one = group(["queue:mail", "a"], ["tenant:a", ""]), group(["queue:mail", "b"])
    assert plan(limits, [], [both, one], NOW, 500).take == {both: 1, one: 2}


def test_a_rate_gives_its_starts_evenly_and_saves_none_up():
    limit, started, waits = StoredLimit("a", code={"rate": 100.0}), [], []
    now = NOW
    for _ in range(400):
        admission = plan({"a": limit}, [], [group(["a", ""])], now, 500)
        started += [now] * sum(admission.take.values())
        waits.append(admission.wait)
        limit = StoredLimit("a", code=limit.code, state=admission.states.get("a", limit.state))
        now += timedelta(seconds=admission.wait)
    first_second = sum(at < NOW + timedelta(seconds=1) for at in started)
    assert 98 <= first_second <= 101
    assert min(waits) >= 0.025
    later = plan({"a": limit}, [], [group(["a", ""])], now + timedelta(hours=1), 500)
    assert sum(later.take.values()) <= 11


def test_a_generous_rate_starts_a_few_runs_together():
    limits, few = {"a": StoredLimit("a", code={"rate": 10_000.0})}, group(["a", ""], held=20)
    assert plan(limits, [], [few], NOW, 500).take == {few: 20}


@pytest.mark.parametrize(
    "limit",
    [
        StoredLimit("a", code={"rate": 1.0}),
        StoredLimit("a", code={"breaker": Breaker(on=OSError).rules()}, state={"opened": 1, "until": rfc3339(NOW)}),
    ],
    ids=["rate", "probe"],
)
def test_a_run_that_the_store_sends_back_uses_up_nothing(limit):
    held = group(["a", ""])
    admission = plan({"a": limit}, [], [held], NOW, 500)
    assert admission.take == {held: 1}

    def next_take(started):
        after = replace(limit, state=admission.states_after(started)["a"])
        return plan({"a": after}, [Slot(each, True, 1, "2027") for each in started], [held], NOW, 500).take

    assert (next_take([]), next_take([held.limit_group])) == ({held: 1}, {})


def test_the_state_of_a_limit_keeps_no_key_with_a_slow_rate():
    earlier = {f"={n}": NOW.timestamp() + 1000 for n in range(5)}
    limit = StoredLimit("a", code={"key": "n", "each": {"rate": 0.001}}, state={"next": earlier})
    admission = plan({"a": limit}, [], [held := group(["a", "new"])], NOW, 500)
    assert (admission.take, admission.states["a"].get("next")) == ({held: 1}, None)


@pytest.mark.parametrize(("age", "starts"), [(999, 0), (1000, 1)])
def test_a_slow_rate_counts_from_a_start_and_from_a_run_that_waits_in_another_queue(age, starts):
    limit, held, then = StoredLimit("a", code={"rate": 0.001}), group(["a", ""]), NOW - timedelta(seconds=age)
    published = Slot('["other", ["a", ""]]', False, 1, rfc3339(then))
    after_start = plan({"a": replace(limit, starts={None: then.timestamp()})}, [], [held], NOW, 500)
    assert after_start.take[held] == plan({"a": limit}, [published], [held], NOW, 500).take[held] == starts


def test_a_group_waits_for_all_its_jobs():
    assert group(["a", "job:0"], ["job:1", ""], ["job:2", ""]).jobs == ["1", "2"]
