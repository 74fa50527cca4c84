"""Advice on valid expressions that rarely do what their author meant."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from rota import App, Call
from rota.cli.files.crontab import read_crontab
from rota.cli.main import app as command_line
from rota.sched.base.errors import UsageError
from rota.sched.timing.advice import advice, exclusion_advice
from rota.sched.timing.schedule import cron
from rota.testing import Sandbox
from typer.testing import CliRunner


@pytest.mark.parametrize(
    ("expression", "does", "instead"),
    [
        ("* */24 * * *", "fires every minute during hour 0:", "write '0 */24 * * *'"),
        ("0 * */2 * * *", "fires every minute during hour 0, 2, 4,", "write '0 0 */2 * * *'"),
        ("* 9 * * *", "fires every minute during hour 9:", "write '0 9 * * *'"),
        ("*/1 9 * * *", "fires every minute during hour 9:", "write '0 9 * * *'"),
        ("* 9,17 * * mon", "fires every minute during hour 9 and 17:", "write '0 9,17 * * mon'"),
        ("* */30 * * * *", "fires every second during minute 0 and 30:", "write '0 */30 * * * *'"),
        ("*/45 * * * *", "fires at minute 0 and 45:", "a run every 45 minutes, use an interval (45m)"),
        ("*/90 * * * *", "fires at minute 0:", "a run every 90 minutes, use an interval (90m)"),
        ("0 */7 * * *", "fires at hour 0, 7, 14 and 21:", "a run every 7 hours, use an interval (7h)"),
        ("*/45 * * * * *", "fires at second 0 and 45:", "a run every 45 seconds, use an interval (45s)"),
        ("0/45 * * * *", "fires at minute 0 and 45:", "a run every 45 minutes, use an interval (45m)"),
        ("0-59/45 * * * *", "fires at minute 0 and 45:", "a run every 45 minutes, use an interval (45m)"),
        ("0 2/7 * * *", "fires at hour 2, 9, 16 and 23:", "a run every 7 hours, use an interval (7h)"),
        ("0 0 1 */5 *", "fires in month 1, 6 and 11 of each year", "list the months"),
        ("0 0 1 JAN-DEC/5 *", "fires in month 1, 6 and 11 of each year", "list the months"),
        ("1-59/45 * * * *", "fires at minute 1 and 46:", "a run every 45 minutes, use an interval (45m)"),
        ("0 0 1/10 * *", "fires on day 1, 11, 21 and 31 of each month:", "a run every 10 days, use an interval (10d)"),
        ("0 0 */10 * *", "fires on day 1, 11, 21 and 31 of each month:", "a run every 10 days, use an interval (10d)"),
    ],
)
def test_a_misleading_step_gets_one_sentence_of_advice(expression, does, instead):
    (sentence,) = advice(cron(expression))
    assert does in sentence
    assert instead in sentence


@pytest.mark.parametrize(
    "expression",
    [
        "*/15 * * * *",
        "0 */24 * * *",
        "*/60 9-17 * * *",
        "* 9-17 * * *",
        "0-59 9 * * *",
        "* * * * * *",
        "@hourly",
        "5/15 9-17/5 1 */3 *",
        "0 22-6/5 * * *",
        "0 7-21/14 1 4-9/5 *",
    ],
)
def test_a_step_that_does_what_it_says_gets_no_advice(expression):
    assert advice(cron(expression)) == []


@pytest.mark.parametrize(
    ("expression", "says"),
    [
        ("0 9 31 * *", "no day 31 in February, April, June, September and November, so that run is left out: write L "),
        ("0 9 15,30 * *", "no day 30 in February, so"),
        ("0 9 30-31 * *", "no day 30 in February, so"),
        ("0 9 29 * *", "no day 29 in February outside leap years, so"),
        ("0 9 31W 3,6,9,12 *", "no day 31 in June and September, so that run is left out: write LW "),
        *((f"0 9 {rest}", None) for rest in ("28-31 * *", "30,L * *", "31 12 *", "1-31 * *", "LW * *", "28 * *")),
    ],
)
def test_a_day_that_some_months_lack_gets_advice(expression, says):
    assert [says in each for each in advice(cron(expression))] == [True] * bool(says)


def test_a_crontab_line_gets_the_same_advice():
    (entry,) = read_crontab("* */24 * * * backup")
    assert "fires every minute during hour 0" in advice(entry.schedule)[0]


def test_an_impossible_date_is_rejected_with_a_hint_on_manual_schedules():
    with pytest.raises(
        UsageError, match="only runs by hand, give it any valid time, then `rota pause` and `rota trigger`"
    ):
        cron("0 0 31 2 *")


@pytest.mark.parametrize(
    ("expression", "exclude", "says"),
    [
        ("0 9 LW * *", ["2030-12-31", "2030-12-25"], "on 2030-12-31, and no other day"),
        ("0 9 15W,LW * *", ["2030-06-14"], "on 2030-06-14, and"),
        ("0 9 1 * *", ["2030-01-01", "2031-01-01"], "on 2031-01-01, and"),
        ("0 9 * * mon#1", ["2030-09-02"], "on 2030-09-02, and"),
        ("0 9 * * *", ["2029-12-25", "2030-05-31"], "no date after 2030-05-31"),
        ("0 9 25-28 * *", [f"2030-12-{day}" for day in range(25, 29)], "on 2030-12-25, 2030-12-26 and 2 later dates"),
        ("0 9 * * *", ["2030-06-01"], None),
        ("0 8 28-31 * *", ["2031-04-28", "2031-04-29"], None),
        ("0 8 28-31 * *", ["2031-02-28"], "on 2031-02-28, and"),
        ("0 9 * * mon", ["2030-09-02"], None),
        ("0 9 15W * *", ["2030-06-15"], None),
    ],
)
def test_exclusions_that_lose_a_month_or_have_run_out_get_advice(expression, exclude, says):
    found = exclusion_advice(cron(expression, exclude=exclude), datetime(2030, 6, 1, 12, tzinfo=UTC))
    assert [says in each for each in found] == [True] * bool(says)


@pytest.mark.parametrize("bound", [{"start": "2031-01-01"}, {"end": "2030-12-30"}, {"max_runs": 6}])
def test_an_excluded_date_outside_the_schedule_loses_nothing(bound):
    schedule = cron("0 9 LW * *", exclude=["2030-12-31", "2031-12-25"], **bound)
    assert exclusion_advice(schedule, datetime(2030, 6, 1, tzinfo=UTC)) == []


@pytest.mark.parametrize("empty", [[], (), {}, set(), iter(())])
def test_an_empty_exclude_gets_a_warning(empty):
    with pytest.warns(UserWarning, match="exclude is empty"):
        assert cron("0 9 * * *", exclude=empty) == cron("0 9 * * *")


def test_each_way_to_give_a_schedule_advises_of_its_exclusions():
    app, call, lossy = App("pay"), Call("pay", {}, "pay"), cron("0 9 LW * *", exclude=["2230-12-31"])
    with Sandbox(app) as box:
        box.client.submit(call, cron("0 9 LW * *"), name="plain")
        for give in (
            lambda: app.schedule("declared", call, lossy),
            lambda: box.client.submit(call, lossy),
            lambda: box.client.update("plain", exclude=lossy.exclude),
        ):
            with pytest.warns(UserWarning, match="skips the run of '0 9 LW . .' on 2230-12-31"):
                give()
    assert (
        "on 2230-12-31" in CliRunner().invoke(command_line, ["preview", lossy.cron, "--exclude", "2230-12-31"]).output
    )


def test_each_expression_of_a_list_gets_advice_and_can_replace_an_excluded_day():
    (sentence,) = advice(cron(["0 9 * * *", "*/45 * * * *"]))
    assert sentence.startswith("*/45")
    both = cron(["0 9 14 * *", "0 9 15 * *"], exclude=["2030-06-15"])
    assert exclusion_advice(both, datetime(2030, 6, 1, tzinfo=UTC)) == []
