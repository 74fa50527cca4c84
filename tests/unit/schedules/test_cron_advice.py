"""Advice on valid expressions that rarely do what their author meant."""

from __future__ import annotations

import pytest
from rota.cli.files.crontab import read_crontab
from rota.sched.base.errors import UsageError
from rota.sched.timing.advice import advice
from rota.sched.timing.schedule import cron


@pytest.mark.parametrize(
    ("expression", "does", "instead"),
    [
        ("* */24 * * *", "fires every minute during hour 0:", "write '0 */24 * * *'"),
        ("0 * */2 * * *", "fires every minute during hour 0, 2, 4,", "write '0 0 */2 * * *'"),
        ("*/45 * * * *", "fires at minute 0 and 45:", "a run every 45 minutes, use an interval (45m)"),
        ("*/90 * * * *", "fires at minute 0:", "a run every 90 minutes, use an interval (90m)"),
        ("0 */7 * * *", "fires at hour 0, 7, 14 and 21:", "a run every 7 hours, use an interval (7h)"),
    ],
)
def test_a_misleading_step_gets_one_sentence_of_advice(expression, does, instead):
    (sentence,) = advice(cron(expression))
    assert does in sentence
    assert instead in sentence


@pytest.mark.parametrize("expression", ["*/15 * * * *", "0 */24 * * *", "*/60 9-17 * * *", "* 9 * * *", "@hourly"])
def test_a_step_that_does_what_it_says_gets_no_advice(expression):
    assert advice(cron(expression)) == []


def test_a_crontab_line_gets_the_same_advice():
    (entry,) = read_crontab("* */24 * * * backup")
    assert "fires every minute during hour 0" in advice(entry.schedule)[0]


def test_an_impossible_date_is_rejected_with_a_hint_on_manual_schedules():
    with pytest.raises(
        UsageError, match="only runs by hand, give it any valid time, then `rota pause` and `rota trigger`"
    ):
        cron("0 0 31 2 *")
