"""Ticks of hard cases, compared with an oracle; bounds, excluded dates and jitter."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from rota.cli.main import app
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import new_job_id
from rota.sched.timing.backlog import Backlog
from rota.sched.timing.schedule import Schedule, cron, every, when_from_json
from rota.sched.timing.schedule_policies import MISFIRE
from rota.sched.timing.ticks import fires, first_tick, jitter_of, next_tick
from typer.testing import CliRunner

CASES = Path(__file__).parents[2] / "cases"
ORACLE = [json.loads(line) for line in (CASES / "cron_oracle.jsonl").read_text().splitlines()]


@pytest.fixture(scope="module")
def answers():
    done = CliRunner().invoke(app, ["preview", "--batch", str(CASES / "cron_oracle.jsonl")])
    return {row["id"]: json.loads(line) for row, line in zip(ORACLE, done.output.splitlines(), strict=True)}


@pytest.mark.parametrize("row", ORACLE, ids=[row["id"] for row in ORACLE])
def test_a_preview_agrees_with_the_oracle(answers, row):
    answer = answers[row["id"]]
    if row["expected_utc"] is None:  # invalid, or an extension that Rota may support
        assert "error" in answer or "an extension" in row["basis"]
    else:
        assert answer["fires"] in [row["expected_utc"], row.get("or_utc")]


def test_an_expression_that_never_fires_is_rejected():
    with pytest.raises(UsageError, match=r"0 0 31 2 .* never fires"):
        Schedule(cron="0 0 31 2 *")


def test_an_unknown_time_zone_is_rejected_with_a_suggestion():
    with pytest.raises(UsageError, match="Europe/Pari"):
        Schedule(cron="0 2 * * *", tz="Europe/Pariss")


def ticks(schedule, after, count):
    return [fire.utc.isoformat()[:16] for fire in fires(schedule, after, count)]


def test_an_interval_with_a_start_always_counts_from_that_start():
    schedule = Schedule(every=86_400.0, start="2026-12-01T01:00:00Z", end="2026-12-04T01:00:00Z")
    assert ticks(schedule, START, 9) == [f"2026-12-0{day}T01:00" for day in (1, 2, 3, 4)]
    assert ticks(schedule, datetime(2026, 12, 2, 1, tzinfo=UTC), 9) == ["2026-12-03T01:00", "2026-12-04T01:00"]


def test_a_schedule_that_has_ended_is_rejected():
    with pytest.raises(UsageError, match=r"never fires after .* up to its end 2026-12-04T01"):
        first_tick(Schedule(every=60, end="2026-12-04T01:00:00Z"), datetime(2027, 1, 1, tzinfo=UTC))


def test_no_tick_falls_before_start_after_end_or_on_an_excluded_local_date():
    schedule = Schedule(
        cron="0 8 * * *",
        tz="Pacific/Auckland",  # 8:00 there is 19:00 UTC of the day before
        start="2026-12-23T19:00:00Z",
        end="2026-12-28T19:00:00Z",
        exclude=["2026-12-25", "2026-12-26"],
    )
    assert ticks(schedule, START, 9) == [f"2026-12-{day}T19:00" for day in (23, 26, 27, 28)]


def test_excluded_dates_refer_to_the_nominal_time_not_to_the_one_after_a_gap():
    around = datetime(2022, 9, 9, 12, tzinfo=UTC)
    named = {"cron": "30 0 * * *", "tz": "America/Santiago"}  # 00:30 of 11 September does not exist
    assert ticks(Schedule(**named), around, 2) == ["2022-09-10T04:30", "2022-09-11T04:00"]
    assert ticks(Schedule(**named, exclude=["2022-09-11"]), around, 2) == ["2022-09-10T04:30", "2022-09-12T03:30"]


POLICIES = st.sampled_from([*MISFIRE])
START = datetime(2026, 1, 1, tzinfo=UTC)
INSTANTS = st.datetimes(datetime(2020, 1, 1), datetime(2040, 1, 1), timezones=st.just(UTC))  # noqa: DTZ001
EXPRESSIONS = st.sampled_from(["* * * * *", "30 2 * * *", "0 */3 * * *", "15 0,1,2,3 * * sun", "*/7 1-3 29 2 *"])
ZONES = st.sampled_from(["UTC", "Europe/Paris", "America/New_York", "Australia/Lord_Howe", "Pacific/Apia"])


@given(EXPRESSIONS, ZONES, INSTANTS)
@settings(max_examples=150, deadline=None)
def test_the_next_tick_is_later_than_the_given_instant(expression, tz, after):
    schedule = Schedule(cron=expression, tz=tz)
    tick = next_tick(schedule, after, after)
    assert tick is not None
    assert tick > after


@given(st.floats(0, 10_000), st.integers(1, 5000))
def test_jitter_is_reproducible_and_at_most_the_gap_between_ticks(jitter, gap):
    schedule, job = Schedule(every=float(gap), jitter=jitter), new_job_id()
    first = jitter_of(schedule, job, START, START + timedelta(seconds=gap))
    assert first == jitter_of(schedule, job, START, START + timedelta(seconds=gap))
    assert timedelta(0) <= first <= timedelta(seconds=min(jitter, gap))


def test_the_first_tick_of_an_interval_is_one_interval_away():
    assert first_tick(Schedule(every=30.0), START) == START + timedelta(seconds=30)


PARIS = ZoneInfo("Europe/Paris")


@pytest.mark.parametrize(
    "policies",
    [
        {"start": datetime(2030, 1, 7, 9, tzinfo=PARIS)},
        {"start": "2030-01-07 09:00 Europe/Paris"},
        {"start": "2030-01-07T08:00:00Z", "tz": "Europe/Paris"},
        {"tz": "Europe/Paris"},
    ],
)
def test_an_interval_of_whole_days_keeps_its_local_time(policies):
    schedule = every("2w", **policies)
    assert Schedule.from_json(schedule.to_json()) == when_from_json(schedule.to_json()) == schedule
    found = fires(schedule, datetime(2030, 1, 7, 8, tzinfo=UTC), 30)
    assert [each.utc for each in found] == [
        datetime(2030, 1, 7, 9, tzinfo=PARIS) + timedelta(weeks=2 * n) for n in range(1, 31)
    ]
    assert Backlog(schedule, found[0].utc, found[10].utc).count() == 11


@pytest.mark.parametrize(
    "schedule",
    [
        every("36h", tz="Europe/Paris"),
        every("1d", start="2030-01-07T09:00:00+01:00"),
        every("1d", start="2030-01-07 09:00 Europe/Paris", tz="UTC"),
        Schedule.from_json({"every": 86_400.0, "tz": "Europe/Paris"}),  # as Rota 0.6 has stored it
    ],
)
def test_any_other_interval_counts_elapsed_time(schedule):
    found = fires(schedule, datetime(2030, 3, 25, tzinfo=UTC), 10)
    assert {(later.utc - each.utc).total_seconds() for each, later in pairwise(found)} == {schedule.every}


@pytest.mark.parametrize("tz", ["Europe/Paris", "Australia/Lord_Howe", "America/Santiago"])
@pytest.mark.parametrize(("gap", "overlap"), [("run_after", "first"), ("shift", "both"), ("skip", "last")])
@pytest.mark.parametrize(("hour", "minute"), [(0, 0), (1, 45), (2, 15), (23, 30)])
def test_a_daily_interval_meets_clock_changes_as_cron_does(tz, gap, overlap, hour, minute):
    how = {"start": datetime(2030, 1, 1, hour, minute, tzinfo=ZoneInfo(tz)), "dst_gap": gap, "dst_overlap": overlap}
    both = every("1d", **how), cron(f"{minute} {hour} * * *", tz=tz, **how)
    daily, expected = ([each.utc for each in fires(one, datetime(2029, 1, 1, tzinfo=UTC), 366)] for one in both)
    assert daily == expected


def test_preview_shows_an_interval():
    words = ["preview", "--every", "2w", "--start", "2030-03-18 09:00 Europe/Paris", "--after", "2030-01-01"]
    local = json.loads(CliRunner().invoke(app, [*words, "--count", "2", "--json"]).output)["local"]
    assert local == ["2030-03-18T09:00:00+01:00", "2030-04-01T09:00:00+02:00"]
