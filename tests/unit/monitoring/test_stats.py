"""Figures of nodes: daily counters, and percentiles from histograms that can be added up."""

import json
from datetime import UTC, datetime
from threading import Thread
from types import SimpleNamespace
from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rota.sched.model.metrics import COUNTERS, Lag, bucket, last_hour, percentiles, upper
from rota.sched.node import stats as module
from rota.sched.node.health_server import Collector, health
from rota.sched.node.stats import Stats

LAG = st.floats(0, 1e7)


@given(LAG)
def test_a_bucket_overstates_a_lag_by_at_most_a_fifth(seconds):
    number = bucket(seconds)
    assert upper(number) >= seconds * (1 - 1e-9)
    assert number == 0 or upper(number) <= seconds * 1.2 * (1 + 1e-9)


@given(LAG, LAG)
def test_a_longer_lag_is_never_in_a_lower_bucket(one, other):
    assert (bucket(one) <= bucket(other)) or one > other


@given(st.lists(LAG, min_size=1, max_size=200), st.integers(1, 4))
def test_percentiles_of_several_nodes_cover_all_their_lags(lags, nodes):
    figures = [Stats() for _ in range(nodes)]
    for n, lag in enumerate(lags):
        figures[n % nodes].observe("run", [lag])
    found = percentiles([json.loads(json.dumps(f.to_json())) for f in figures], "run")
    for name, share in (("p50", 0.5), ("p99", 0.99)):
        exact = sorted(lags)[max(0, -(-int(share * 100) * len(lags) // 100) - 1)]
        assert found[name] == pytest.approx(upper(bucket(exact)), abs=1e-6)


def test_without_lags_there_are_no_percentiles():
    assert percentiles([], "run") == {"p50": None, "p99": None}
    assert percentiles([{}, Stats().to_json()], "queue") == {"p50": None, "p99": None}


def test_figures_are_json_with_counters_lags_and_values():
    stats = Stats()
    stats.ended("succeeded")
    stats.ended("succeeded", 2)
    stats.ended("dead", 0)
    stats.set("held", [1, 2])
    shown = json.loads(json.dumps(stats.to_json()))
    assert shown["ended"] == {"succeeded": 3}
    assert set(shown["lag"]) == set(get_args(Lag))
    assert shown["held"] == [1, 2]


def test_the_last_hour_adds_up_the_minutes_of_all_nodes(monkeypatch):
    one, other, now = Stats(), Stats(), datetime(2026, 12, 1, 12, 0, 30, tzinfo=UTC)
    for minute, late in ((-60, 9.0), (-1, 2.0), (0, 0.5)):
        monkeypatch.setattr(module.time, "time", lambda minute=minute: now.timestamp() + 60 * minute)
        for stats in (one, other):
            stats.ended("succeeded", 5)
            stats.ended("retry")
            stats.started([late, 0.1])
        one.ended("dead")
    hour = last_hour([json.loads(json.dumps(each.to_json())) for each in (one, other)], now)
    assert len(hour) == 60
    assert hour[-2:] == [
        {"minute": "2026-12-01T11:59Z", "ended": 11, "dead": 1, "late_s": 2.0},
        {"minute": "2026-12-01T12:00Z", "ended": 11, "dead": 1, "late_s": 0.5},
    ]
    assert sum(each["ended"] for each in hour) == 22, "older minutes are gone"


def test_a_blocked_event_loop_calls_for_a_restart_and_a_lost_store_does_not():
    stats = Stats()
    assert list(health(stats)) == ["/ready"], "it has not joined yet"
    stats.set("degraded", [])
    assert health(stats) == {}
    stats.set("degraded", ["lease", "unknown_handler"])
    assert health(stats) == {"/ready": "not ready: lease (see rota status)"}
    stats.blocked = 30.0
    assert "restart this process" in health(stats)["/live"]


def test_totals_never_start_over(monkeypatch):
    stats, now = Stats(), module.time.monotonic()
    for hour in range(3):
        monkeypatch.setattr(module.time, "monotonic", lambda hour=hour: now + 3600 * hour)
        stats.ended("succeeded", 2)
        stats.observe("run", [1.0, 2.0])
        stats.stored(stats.to_json(), f"2026-12-0{hour + 1}")
    counters, lags = stats.totals()
    assert (counters["ended"], lags["run"].total()) == ({"succeeded": 6}, 6)


def test_counters_start_over_when_the_stores_day_changes():
    stats = Stats()
    stats.ended("succeeded", 5)
    before = stats.to_json()
    assert "day" not in before
    stats.stored(before, "2026-11-30")
    stats.ended("succeeded")
    stats.stored(stats.to_json(), "2026-11-30")
    assert stats.to_json()["ended"] == {"succeeded": 6}
    last = stats.to_json()
    stats.ended("succeeded", 2)
    stats.stored(last, "2026-12-01")
    assert stats.to_json()["ended"] == {"succeeded": 2}
    assert stats.to_json()["day"] == "2026-12-01"


def test_a_process_that_rejoins_neither_repeats_nor_loses_counts():
    stats = Stats()
    stats.superseded("finish")
    stats.stored(stats.to_json(), "2026-11-30")
    stats.superseded("retry")
    stats.rejoin()
    assert stats.to_json()["superseded"] == {"retry": 1}


def test_lags_are_forgotten_after_two_windows(monkeypatch):
    clock = [1000.0]
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: clock[0]))
    stats = Stats()
    stats.observe("run", [1.0])
    seen = []
    for _ in range(3):
        seen.append(percentiles([stats.to_json()], "run")["p50"] is not None)
        clock[0] += module.WINDOW + 1
    assert seen == [True, True, False]


def test_threads_lose_no_counts():
    stats = Stats()

    def work():
        for _ in range(2000):
            stats.ended("succeeded")
            stats.observe("run", [0.1])

    threads = [Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    shown = stats.to_json()
    assert shown["ended"] == {"succeeded": 8000}
    assert sum(shown["lag"]["run"].values()) == 8000


def test_prometheus_gets_each_counter_before_its_first_event():
    """Otherwise `rate` would miss the first burst of deaths."""
    attempts, superseded, *_ = Collector(Stats(), "worker").collect()
    assert {each.labels["outcome"]: each.value for each in attempts.samples} == dict.fromkeys(COUNTERS["ended"], 0)
    assert {each.labels["write"]: each.value for each in superseded.samples} == dict.fromkeys(COUNTERS["superseded"], 0)
