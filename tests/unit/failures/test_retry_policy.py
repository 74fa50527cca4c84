"""When a failed attempt is retried."""

import pickle

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota import Cancel, NoRetry, RetryAfter, Snooze
from rota.sched.base.errors import UsageError
from rota.sched.model.retry_and_policy import Policy, Retry, policy

fraction = st.floats(0, 1, exclude_max=True)


def test_durations_can_be_strings():
    assert Retry(base="2s", cap="1h") == Retry(base=2, cap=3600)


def test_the_delay_doubles_up_to_the_cap():
    retry = Retry(base=2, cap=60)
    assert [retry.delay(n, 0.0) for n in range(1, 8)] == [1, 2, 4, 8, 16, 30, 30]


@given(st.integers(-5, 10_000), fraction, st.floats(0, 1e6), st.floats(0, 1e6))
def test_every_delay_lies_in_the_upper_half_of_its_step(failures, random, base, more):
    retry = Retry(base=base, cap=base + more)
    step = min(retry.cap, base * 2.0 ** min(max(failures, 1) - 1, 64))
    assert step / 2 <= retry.delay(failures, random) <= step


@given(st.integers(1, 5000), fraction)
def test_more_failures_never_shorten_the_delay(failures, random):
    assert Retry().delay(failures + 1, random) >= Retry().delay(failures, random)


@pytest.mark.parametrize("attempts", [0, -1, True, 2.5, "3", None])
def test_attempts_must_be_a_positive_integer(attempts):
    with pytest.raises(UsageError, match="Retry attempts is"):
        Retry(attempts=attempts)


@pytest.mark.parametrize(
    ("options", "message"), [({"base": -1}, "base"), ({"cap": "x"}, "cap"), ({"base": 9, "cap": 5}, "below")]
)
def test_invalid_delays_are_rejected(options, message):
    with pytest.raises(UsageError, match=message):
        Retry(**options)


def test_the_class_of_an_exception_decides_whether_it_is_retried():
    retry = Retry(on=(OSError, ValueError), never=ConnectionError)
    assert [retry.wants(error) for error in (OSError(), ValueError(), KeyError(), ConnectionResetError())] == [
        True,
        True,
        False,
        False,
    ]
    assert Retry().wants(SystemExit())


@pytest.mark.parametrize("wrong", ["ValueError", (ValueError, "x"), int, 3])
def test_only_exception_classes_can_be_retried(wrong):
    with pytest.raises(UsageError, match="Retry on is"):
        Retry(on=wrong)


def test_the_retry_window_rules_out_late_attempts():
    assert [Retry(retry_for="1m").over(age) for age in (0.0, 60.0, 60.5)] == [False, False, True]
    assert not Retry().over(1e9)


def test_a_job_overrides_the_numbers_of_its_handlers_policy_but_not_the_exceptions():
    handlers = Retry(attempts=3, base=10, cap=20, never=ValueError)
    assert policy().retrying(handlers) is handlers
    assert policy(Retry(attempts=9)) == policy({"attempts": 9})
    assert policy(Retry(cap="1m")).retrying(handlers) == Retry(attempts=3, base=10, cap=60, never=ValueError)
    assert policy(Retry(5, 2)).retrying(handlers) == Retry(attempts=5, base=2, cap=20, never=ValueError)
    assert not policy(Retry())
    assert policy({"attempts": 9}).retrying(handlers) == Retry(attempts=9, base=10, cap=20, never=ValueError)
    assert policy({"cap": 5}).retrying(handlers) == Retry(attempts=3, base=5, cap=5, never=ValueError)


@given(
    st.fixed_dictionaries(
        {},
        optional={
            "retry": st.fixed_dictionaries(
                {}, optional={"attempts": st.integers(1, 99), "retry_for": st.floats(1, 1e6)}
            ),
            "timeout": st.floats(0.1, 1e6),
            "expires": st.floats(0.1, 1e6),
            "expect": st.floats(0.1, 1e6),
        },
    )
)
def test_a_policy_survives_json(options):
    assert Policy.from_json(Policy.from_json(options).to_json()) == Policy.from_json(options)
    assert bool(Policy.from_json(options)) == bool(options)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"timeout": 0}, "timeout"),
        ({"expires": "soon"}, "expires"),
        ({"retry": {"attempts": 0}}, "attempts"),
        ({"retry": {"times": 3}}, "retry"),
        ({"urgency": 3}, "urgency"),
        ({"priority": 10}, "priority"),
        ({"retry": Retry(never=ValueError)}, "never"),
    ],
)
def test_an_invalid_policy_is_rejected(options, message):
    with pytest.raises(UsageError, match=message):
        Policy.from_json(options)


@pytest.mark.parametrize("stored", [True, 7, "soon", [], ["timeout"], 0, ""])
def test_a_stored_policy_that_is_not_an_object_is_rejected(stored):
    """A TypeError would end the worker that has begun the run."""
    with pytest.raises(UsageError, match="policy"):
        Policy.from_json(stored)


def test_a_retry_for_of_none_leaves_that_of_the_handler():
    assert policy(retry={"attempts": 2, "retry_for": None}).retrying(Retry(retry_for=9)) == Retry(
        attempts=2, retry_for=9
    )


@pytest.mark.parametrize("error", [Snooze("5m"), RetryAfter(5, limit="key"), NoRetry("no"), Cancel("late")])
def test_a_verdict_survives_the_way_back_from_a_pool_of_processes(error):
    back = pickle.loads(pickle.dumps(error))
    assert (type(back), str(back), vars(back)) == (type(error), str(error), vars(error))


def test_a_job_can_have_a_cap_below_the_default_base():
    assert policy({"cap": 1}).retrying(Retry()) == Retry(base=1, cap=1)
    assert policy({"cap": "1s"}).retrying(Retry(base=0.1)) == Retry(base=0.1, cap=1)
    with pytest.raises(UsageError, match="below base 2"):
        policy({"cap": 1, "base": 2})
