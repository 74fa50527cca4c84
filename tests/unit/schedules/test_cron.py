"""Cron expressions: their matches, compared with a slow reference implementation, and errors with remedies."""

# ruff: noqa: DTZ001 - wall times have no zone

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from itertools import islice
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from rota.sched.base.errors import UsageError
from rota.sched.timing.cron import next_match, parse
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import next_tick
from rota.sched.timing.zones import zone

from tests.unit.schedules.slow_cron import DAY, SlowCron, nearest

CASES = Path(__file__).parents[2] / "cases"


@st.composite
def field(draw, low, high):
    def part():
        number = st.integers(low, high)
        step = draw(st.sampled_from(["", "", f"/{draw(st.integers(1, high))}"]))
        kind = draw(st.sampled_from(["*", "one", "range"]))
        if kind == "*":
            return f"*{step}"
        if kind == "one":
            return f"{draw(number)}{step}"
        first, last = sorted([draw(number), draw(number)])
        return f"{first}-{last}{step}"

    return ",".join(part() for _ in range(draw(st.sampled_from([1, 1, 2]))))


EXPRESSIONS = st.tuples(field(0, 59), field(0, 23), field(1, 28), field(1, 12), field(0, 6)).map(" ".join)


def slow_matches(expression, start, end):
    cron, at = SlowCron(expression), start
    while at < end:
        if at.hour in cron.hours and cron.has_date(at):
            yield from (at.replace(minute=minute) for minute in sorted(cron.minutes))
        at += timedelta(hours=1)


@pytest.mark.tier("rest")
@given(EXPRESSIONS, st.datetimes(datetime(2024, 1, 1), datetime(2032, 1, 1)))
@settings(max_examples=100, deadline=None)
def test_matches_equal_those_of_the_slow_implementation(expression, start):
    start = start.replace(minute=0, second=0, microsecond=0)
    expected = list(islice(slow_matches(expression, start, start + 70 * DAY), 20))
    cron, at, found = parse(expression), start - timedelta(seconds=1), []
    while len(found) < len(expected):
        at = next_match(cron, at)
        found.append(at)
    assert found == expected


@pytest.mark.parametrize(
    ("expression", "hours"),
    [
        ("0 22-2 * * *", [0, 1, 2, 22, 23]),
        ("0 5-5 * * *", [5]),
        ("0 23/24 * * *", [23]),
        ("0 20-4/3 * * *", [2, 20, 23]),
        ("0 7 * * fri-sun", [7]),
    ],
)
def test_a_descending_range_wraps_around_and_equal_ends_are_one_value(expression, hours):
    cron, at, found = parse(expression), datetime(2027, 1, 1) - timedelta(seconds=1), []
    while (at := next_match(cron, at)) < datetime(2027, 1, 2):
        found.append(at.hour)
    assert found == hours


@pytest.mark.parametrize("day", [1, 2, 15, 28, 29, 30, 31])
def test_w_is_the_nearest_working_day_of_the_month(day):
    cron, at, found = parse(f"0 9 {day}W * *"), datetime(2026, 1, 1), []
    while (at := next_match(cron, at)).year < 2028:
        found.append((at.year, at.month, at.day))
    expected = [(y, m, nearest(y, m, day)) for y in (2026, 2027) for m in range(1, 13)]
    assert found == [e for e in expected if e[2] is not None]


GAP = datetime(2027, 3, 27, 12, tzinfo=UTC)
OVERLAP = datetime(2027, 10, 30, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("policy", "after", "expected"),
    [
        ({"dst_gap": "run_after"}, GAP, ["28 01:00", "29 00:30"]),
        ({"dst_gap": "shift"}, GAP, ["28 01:30", "29 00:30"]),
        ({"dst_gap": "skip"}, GAP, ["29 00:30", "30 00:30"]),
        ({"dst_overlap": "first"}, OVERLAP, ["31 00:30", "01 01:30"]),
        ({"dst_overlap": "last"}, OVERLAP, ["31 01:30", "01 01:30"]),
        ({"dst_overlap": "both"}, OVERLAP, ["31 00:30", "31 01:30"]),
        ({"dst_overlap": "skip"}, OVERLAP, ["01 01:30", "02 01:30"]),
    ],
)
def test_policies_decide_the_ticks_at_clock_changes(policy, after, expected):
    schedule = Schedule(cron="30 2 * * *", tz="Europe/Paris", **policy)
    first = next_tick(schedule, after, after)
    assert [t.strftime("%d %H:%M") for t in (first, next_tick(schedule, first, after))] == expected


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("0 0 31 2 *", r"'0 0 31 2 \*' never fires: month 2 has no day 31"),
        ("0 0 30W 2 *", "never fires"),
        ("*/0 * * * *", "the step of '\\*/0' in the minute is 0"),
        ("60 * * * *", "60 is not a minute: write 0 to 59"),
        ("0 22, 10 * * *", "'22,' in the minute has a comma without a value"),
        ("@reboot", "@reboot, which is not supported: a cluster"),
        ("@every 5m", "use an interval"),
        ("@fortnightly", "use one of @yearly"),
        ("CRON_TZ=Asia/Tokyo 0 0 * * *", "write '0 0 [*] [*] [*]', and set the schedule's zone"),
        ("0 0 12 1 1 ? 2030", "write '0 0 12 1 1 [*]', and limit it to the years 2030"),
        ("H * * * *", "jitter"),
        ("0 0 * * montag", "montag"),
        ("0 0 1 janvier *", "janvier"),
        ("cron(0 3 ? * 2-6 *)", "AWS's form: write '0 3 [*] [*] mon-fri'"),
        ("rate(5 minutes)", "an interval"),
        ("0 0 12 ? * 2-6", "write '0 0 12 [*] [*] mon-fri'"),
        ("0 0 12 ? * 6#3", "write '0 0 12 [*] [*] fri#3'"),
        ("0 18 * * ? *", "AWS's field order, with a year at the end: write '0 18 [*] [*] [*]'"),
        ("0 0 * * 1-5#2", "'1#2' for the second Monday"),
        ("*/99999 * * * *", r"'\*/99999' is not a minute"),
        ("0 0 L-3 * *", "days counted from the end"),
        ("", "0 fields"),
    ],
)
def test_an_invalid_expression_is_rejected_with_a_reason(expression, message):
    with pytest.raises(UsageError, match=message):
        Schedule(cron=expression)


def test_an_expression_of_a_million_characters_is_rejected_and_not_quoted():
    with pytest.raises(UsageError, match="at most 1000 characters") as rejected:
        Schedule(cron="1," * 500_000 + "1 * * * *")
    assert len(str(rejected.value)) < 200


@pytest.mark.parametrize("tz", ["Europe/Chicago", "../../etc/passwd", "", "utcx", "US/Pacific-New"])
def test_an_unknown_time_zone_is_rejected(tz):
    with pytest.raises(UsageError, match="time zone"):
        Schedule(cron="0 0 * * *", tz=tz)


@given(st.text(st.sampled_from("0123456789*/,-#LW?@ abcdhmnosuy"), max_size=30))
@settings(max_examples=300, deadline=None)
def test_any_text_is_a_schedule_or_a_usage_error(text):
    try:
        Schedule(cron=text)
    except UsageError as error:
        assert text.strip() in str(error) or repr(text)[1:-1] in str(error)  # noqa: PT017


PUBLIC = [
    line.split("\t")[:2] for line in (CASES / "cron_expressions.tsv").read_text(encoding="utf-8").splitlines()[1:]
]
REJECTED = {
    "@reboot": "not supported",
    "*/0 * * * *": "the step of '*/0' in the minute is 0",
    "* * 31 4 *": "never fires",
    "0 0 31 2 *": "never fires",
    "0 0 30 2 *": "never fires",
    "0 0 31 4 *": "never fires",
    "0 22, 10 * * *": "has a comma without a value",
}


def test_expressions_from_public_repositories_parse_unless_they_are_invalid():
    rejected = {}
    for expression, dialect in PUBLIC:
        if dialect.startswith(("vixie", "github", "k8s", "celery", "6-field")):
            try:
                parse(expression)
            except UsageError as error:
                rejected[expression] = str(error)
    zoned = rejected.pop("CRON_TZ=America/New_York 0 9 18 * * 1")
    assert "set the schedule's zone with tz" in zoned
    assert rejected.keys() == REJECTED.keys()
    assert [expression for expression, reason in REJECTED.items() if reason not in rejected[expression]] == []


def test_an_expression_of_another_dialect_works_or_is_rejected_with_a_valid_form():
    for expression, dialect in PUBLIC:
        if dialect.startswith(("quartz", "aws")):
            try:
                parse(expression)
            except UsageError as error:
                for form in re.findall(r"write '(.+?)'", str(error)):
                    if "L-3" not in expression:
                        parse(form)


def test_time_zones_come_from_the_package_and_not_from_the_system():
    assert zone("Europe/Paris") is not ZoneInfo("Europe/Paris")
