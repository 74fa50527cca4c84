"""The meaning of cron expressions: day rules, steps, dates that never come, and the dialects of other programs."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta

import pytest
from rota.cli.main import app
from rota.sched.base.errors import UsageError
from rota.sched.timing.advice import advice
from rota.sched.timing.backlog import Backlog
from rota.sched.timing.schedule import Schedule, cron
from typer.testing import CliRunner

from tests.field.instants import ticks

NEW_YEAR = "2027-01-01T00:00:00Z"


def error_of(expression):
    with pytest.raises(UsageError) as error:
        cron(expression)
    return str(error.value)


def test_crn_01_a_day_field_that_begins_with_a_star_must_match_together_with_the_other():
    """Without `if dates.star or weekdays.star` in `_days` (sched/timing/cron.py), the schedule also fires on the 30th."""
    expression = "*/25 */10 4-28 * */3"
    assert ticks(expression, "UTC", "2024-11-29T00:00:00Z", 5) == [
        "2024-12-04T00:00",
        "2024-12-04T00:25",
        "2024-12-04T00:50",
        "2024-12-04T10:00",
        "2024-12-04T10:25",
    ]
    assert "must both hold" in advice(cron(expression))[0]


def test_crn_02_either_of_two_restricted_day_fields_is_enough_and_the_advice_says_so():
    """Without `else by_date | by_weekday` in `_days` (sched/timing/cron.py), the schedule waits for a 1 May."""
    assert ticks("* * 1 5 1-4", "UTC", "2024-05-20T09:57:48Z", 3) == [
        "2024-05-20T09:58",
        "2024-05-20T09:59",
        "2024-05-20T10:00",
    ]
    assert advice(cron("* * 1 5 1-4")) == [
        "day of month 1 or day of week 1-4: it fires when either matches, as in cron"
    ]


def test_crn_04_the_advice_names_the_right_expression_for_the_first_sunday():
    """Without `both` in `_day_rule` (sched/timing/advice.py), there is no such advice."""
    assert ticks("0 2 1-7 * 0", "UTC", NEW_YEAR, 5) == [f"2027-01-0{day}T02:00" for day in (1, 2, 3, 4, 5)]
    assert ticks("0 2 * * 0#1", "UTC", NEW_YEAR, 3) == ["2027-01-03T02:00", "2027-02-07T02:00", "2027-03-07T02:00"]
    assert "write '0 2 * * 0#1'" in advice(cron("0 2 1-7 * 0"))[0]


def test_crn_05_the_fourth_saturday_is_not_the_fifth():
    """Without the end of the slice `each[number - 1 : number]` (sched/timing/cron.py), the fifth matches as well."""
    assert ticks("0 0 * * 6#4", "UTC", "2024-08-02T00:00:00Z", 5) == [
        f"2024-{day}T00:00" for day in ("08-24", "09-28", "10-26", "11-23", "12-28")
    ]


def test_crn_07_the_next_leap_day_is_found_on_a_leap_day():
    """With a horizon (`YEARS` in sched/timing/cron.py) below four years, there is no next tick."""
    assert ticks("0 9 29 2 *", "UTC", "2016-02-29T09:00:00Z", 5) == [
        f"{year}-02-29T09:00" for year in (2020, 2024, 2028, 2032, 2036)
    ]


def test_crn_08_a_leap_day_that_is_eight_years_away_is_found():
    """2100 is no leap year. With a horizon below eight YEARS (sched/timing/cron.py), there is no next tick."""
    assert ticks("0 9 29 2 *", "UTC", "2096-02-29T09:00:00Z", 2) == ["2104-02-29T09:00", "2108-02-29T09:00"]


@pytest.mark.parametrize("expression", ["0 0 31 2 *", "0 0 30 2 *", "0 0 31 4 *", "0 0 31 4,6,9,11 *", "0 0 29W 2 6#5"])
def test_crn_10_a_date_that_never_comes_is_rejected_when_the_schedule_is_created(expression):
    """Without `_check_that_it_fires` in `parse` (sched/timing/cron.py), the expression is accepted."""
    # One matching day field is enough, and some leap Februaries have a fifth Saturday.
    if expression != "0 0 29W 2 6#5":
        assert f"has no day {expression.split()[2]}; for a schedule" in error_of(expression)
    assert ticks("0 0 31 2,4 1", "UTC", NEW_YEAR, 2) == ["2027-02-01T00:00", "2027-02-08T00:00"]


def test_crn_11_a_stored_schedule_that_never_fires_is_paused_with_a_reason(cluster):
    """Without the `except` around `advance` (`add` in sched/store/postgres/schedules/fire_schedules.py), every claim fails."""
    scheduler = cluster.join()
    bad, good = cluster.job(when=cron("0 0 1 1 *")), cluster.job()
    cluster.submit(bad, good)
    never = """update rota.job set schedule = '{"cron": "0 0 31 4 *"}', next_run_at = '0001-01-01Z' where id = %s"""
    cluster.sql(never, bad.id)
    assert [d.job_id for d in cluster.claim(scheduler)] == [good.id]
    assert "never fires" in cluster.sql("select paused_reason from rota.pause where target = %s", bad.id)[0][0]
    assert cluster.claim(scheduler) == []


@pytest.mark.parametrize("expression", ["0 0 30 2 *", "* * 31 2 *", "* * * 30 2 *"])
def test_crn_13_the_search_for_a_date_that_never_comes_ends(expression):
    """Without `last_year` in `next_match` (sched/timing/cron.py), the search goes on for ever."""
    assert "never fires" in error_of(expression)


def test_crn_14_a_descending_range_wraps_around_in_every_field():
    """Without `_range` (sched/timing/cron_fields.py), croniter would apply steps differently, and 5-5 would match everything."""
    assert ticks("0 8 * * FRI-MON", "UTC", NEW_YEAR, 5) == [f"2027-01-0{day}T08:00" for day in (1, 2, 3, 4, 8)]
    assert ticks("0 8 * * 5-1", "UTC", NEW_YEAR, 5) == ticks("0 8 * * fri-mon", "UTC", NEW_YEAR, 5)
    assert ticks("0 22-2/3 * * *", "UTC", NEW_YEAR, 3) == ["2027-01-01T01:00", "2027-01-01T22:00", "2027-01-02T01:00"]
    assert ticks("0 0 1 11-2 *", "UTC", NEW_YEAR, 3) == ["2027-02-01T00:00", "2027-11-01T00:00", "2027-12-01T00:00"]
    assert ticks("50-10/20 3 * * *", "UTC", NEW_YEAR, 2) == ["2027-01-01T03:10", "2027-01-01T03:50"]


def test_crn_16_steps_from_tuesday_never_include_sunday():
    """`croniter.expand` (sched/timing/cron_fields.py) ends steps on Saturday. A range up to 7 would add Sundays."""
    assert ticks("0 9 * * 2/2", "UTC", NEW_YEAR, 5) == [
        f"2027-01-{day}T09:00" for day in ("02", "05", "07", "09", "12")
    ]


def test_crn_17_seven_is_sunday_and_counts_once():
    """Without 7 in the bounds of the day of week (`_BOUNDS` in sched/timing/cron_fields.py), 7 is rejected."""
    sundays = ["2027-01-03T00:00", "2027-01-10T00:00", "2027-01-17T00:00"]
    assert ticks("0 0 * * 7", "UTC", NEW_YEAR, 3) == ticks("0 0 * * 0,7", "UTC", NEW_YEAR, 3) == sundays
    assert ticks("0 0 * * 5-7", "UTC", NEW_YEAR, 3) == ["2027-01-02T00:00", "2027-01-03T00:00", "2027-01-08T00:00"]
    assert ticks("0 0 * * 1-7", "UTC", NEW_YEAR, 3) == [f"2027-01-0{day}T00:00" for day in (2, 3, 4)]


def test_crn_19_a_list_that_contains_a_space_is_not_read_as_six_fields():
    """Without the check for an empty part in `read_field` (sched/timing/cron_fields.py), the list becomes a different schedule."""
    assert error_of("0 22, 10 * * *") == (
        "cron expression '0 22, 10 * * *': '22,' in the minute has a comma without a value next to it"
    )


def test_crn_20_the_first_of_six_fields_is_the_seconds():
    """Without `FIELDS[-len(written) :]` (sched/timing/cron.py), each field is read as its neighbour."""
    assert ticks("0 0 12 * * 1", "UTC", NEW_YEAR, 1) == ["2027-01-04T12:00"]
    assert ticks("*/20 * * * * *", "UTC", NEW_YEAR, 3) == [
        "2027-01-01T00:00:20",
        "2027-01-01T00:00:40",
        "2027-01-01T00:01",
    ]


def test_crn_22_macros_equal_their_expressions_and_reboot_has_its_own_error():
    """Without `_WORDS` (sched/timing/cron.py), `@reboot` would be an unknown word like any other."""
    for macro, fields in {"@daily": "0 0 * * *", "@weekly": "0 0 * * 0", "@yearly": "0 0 1 1 *"}.items():
        assert ticks(macro, "UTC", NEW_YEAR, 3) == ticks(fields, "UTC", NEW_YEAR, 3)
    assert ticks("@midnight", "UTC", NEW_YEAR, 3) == ticks("@daily", "UTC", NEW_YEAR, 3)
    assert "a cluster of schedulers has no reboot" in error_of("@reboot")
    assert "use an interval" in error_of("@every 5m")


def test_crn_25_a_search_backwards_ends_and_finds_the_last_ticks():
    """It searches forwards over a growing span. Without `span *= 2` in `previous` (sched/timing/ticks.py), it never ends."""

    def last(expression, cursor, until, count):
        backlog = Backlog(Schedule(cron=expression), cursor, until - timedelta(microseconds=1))
        return [tick.strftime("%m-%d %H:%M") for tick in backlog.latest(count)]

    start, end = datetime(2018, 12, 5, tzinfo=UTC), datetime(2019, 1, 27, tzinfo=UTC)
    assert last("0 0 29-31 * 3-4", start, end, 4) == ["01-16 00:00", "01-17 00:00", "01-23 00:00", "01-24 00:00"]
    leap, end = datetime(2016, 2, 29, tzinfo=UTC), datetime(2024, 2, 28, tzinfo=UTC)
    assert last("* * 29 2 *", leap, end, 1) == ["02-29 23:59"]


CRONTAB = (
    "CRON_TZ=America/New_York\r\n"
    "MAILTO=root\n"
    "50 6 * * 1-5\troot\t/opt/x --health\n"
    '0 5 * * 0 root [ "$(date +\\%d)" -le 7 ] && run\n'
    "@reboot root /opt/start\n"
    "17 *\t* * *\troot\tcd / && run-parts"
)


def test_crn_23_each_line_of_a_real_crontab_is_imported_or_rejected_with_its_number():
    """Without `user, rest =` (`entry` in cli/files/crontab.py), the user is read as the first word of the command."""
    done = CliRunner().invoke(app, ["import", "crontab", "-", "--system", "--dry-run", "--json"], input=CRONTAB)
    results = {row["line"]: row for row in map(json.loads, done.output.splitlines())}
    assert done.exit_code == 1
    assert sorted(results) == [2, 3, 4, 5, 6]
    assert "MAILTO is not used" in results[2]["note"]
    assert (results[3]["tz"], results[3]["user"], results[3]["command"]) == (
        "America/New_York",
        "root",
        "/opt/x --health",
    )
    assert results[4]["command"] == '[ "$(date +%d)" -le 7 ] && run'
    assert "a cluster of schedulers has no reboot" in results[5]["error"]
    assert (results[6]["cron"], results[6]["command"]) == ("17 * * * *", "cd / && run-parts")
