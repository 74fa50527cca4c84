"""A schedule names its next ticks without a store. tests/store/schedules/test_future_of_schedules.py has the stored ones."""

from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from rota import UsageError, cron, every

NOON = datetime(2027, 2, 1, 12, tzinfo=UTC)
HOUR = timedelta(hours=1)


def test_the_ticks_follow_the_zone_and_come_in_utc():
    after = datetime(2027, 1, 31, 17, tzinfo=ZoneInfo("Europe/Berlin"))
    ticks = cron("0 17 L * *", tz="Europe/Berlin", jitter="1h").next_ticks(2, after=after)
    assert [each.isoformat() for each in ticks] == ["2027-02-28T16:00:00+00:00", "2027-03-31T15:00:00+00:00"]


@pytest.mark.parametrize(
    ("policies", "hours"),
    [
        ({}, [2, 4, 6]),
        ({"start": NOON - HOUR}, [1, 3, 5]),
        ({"start": NOON + 9 * HOUR}, [9, 11, 13]),
        ({"max_runs": 2}, [2, 4]),
        ({"end": NOON + 2 * HOUR}, [2]),
        ({"end": NOON}, []),
    ],
)
def test_the_ticks_keep_within_the_bounds(policies, hours):
    assert every("2h", **policies).next_ticks(3, after=NOON) == [NOON + n * HOUR for n in hours]


def test_the_ticks_begin_now_by_default():
    before, (tick,) = datetime.now(UTC), every("1h").next_ticks(1)
    assert before <= tick - HOUR <= datetime.now(UTC)


@pytest.mark.parametrize("count", [0, -1, 1001, True, 2.0, "2", None])
def test_a_bad_count_is_refused(count):
    with pytest.raises(UsageError, match="from 1 to 1000"):
        cron("@daily").next_ticks(count)


@pytest.mark.parametrize("after", [NOON.replace(tzinfo=None), date(2027, 2, 1), "2027-02-01", 0])
def test_a_time_without_a_zone_is_refused(after):
    with pytest.raises(UsageError, match="time zone"):
        cron("@daily").next_ticks(1, after=after)
