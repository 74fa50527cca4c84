"""Rates between real starts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.model.limits.rates_at_start import pace


@pytest.mark.tier("rest")
@given(st.lists(st.tuples(st.floats(0, 0.05), st.integers(1, 12)), min_size=60, max_size=200))
def test_no_second_has_more_than_103_starts_however_the_runs_arrive(arrivals):
    now, latest, starts = 1.8e9, {}, []
    for pause, runs in arrivals:
        now += pause
        early, changed = pace({n: {"all": 100} for n in range(runs)}, latest, now)
        latest |= {each.scope: (each.began, each.cost) for each in changed}
        starts += [now] * (runs - len(early))
    assert max(sum(at <= other <= at + 1 for other in starts) for at in set(starts)) <= 103


def test_a_run_that_one_rate_stops_uses_up_no_start_of_another():
    early, changed = pace({"a": {"all": 1, "ann": 0.001}, "b": {"bob": 1}}, {"all": (99.5, 1)}, 100)
    assert (early, [each.scope for each in changed]) == ({"a": 0.49}, ["bob"])


def test_a_clock_that_is_set_back_stops_nothing():
    assert pace({"a": {"all": 1}}, {"all": (5000, 1)}, 100)[0] == {}
