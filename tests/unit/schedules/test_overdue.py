"""When a schedule is overdue."""

import pytest
from rota.sched.model.overdue import Expected, expected

DAY, HOUR = 86_400.0, 3600.0


def at(day, hour=0):
    return f"2026-12-{day:02}T{hour:02}:00:00.000000Z"


@pytest.mark.parametrize(
    ("known", "expect", "succeeded", "next_tick", "found"),
    [
        (None, DAY, None, at(11), Expected(DAY, at(10))),  # the first check
        (None, DAY, None, at(20), Expected(DAY, at(20))),  # it starts in ten days
        (Expected(DAY, at(9, 1)), DAY, None, at(11), Expected(DAY, at(9, 1))),
        (Expected(DAY, at(9)), DAY, None, at(11), Expected(DAY, at(9), at(10))),
        (Expected(DAY, at(2), at(3)), DAY, None, at(11), Expected(DAY, at(2), at(3))),
        (Expected(DAY, at(2), at(3)), DAY, at(9, 23), at(11), Expected(DAY, at(9, 23))),
        (Expected(DAY, at(2), at(3)), DAY, at(4), at(11), Expected(DAY, at(4), at(5))),  # schedulers were away
        (Expected(DAY, at(9, 1)), HOUR, None, at(10, 1), Expected(HOUR, at(10))),  # a new `expect` counts from now
        (Expected(DAY, at(2), at(3)), 2 * DAY, None, at(11), Expected(2 * DAY, at(2), at(4))),  # unless it is overdue
        (Expected(DAY, at(30)), DAY, None, at(11), Expected(DAY, at(11))),  # the clock was set back
    ],
)
def test_a_schedule_is_overdue_if_it_had_no_success_for_too_long(known, expect, succeeded, next_tick, found):
    """It is midnight, on the tenth."""
    assert expected(known, expect, succeeded, next_tick, at(10)) == found
