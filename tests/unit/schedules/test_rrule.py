"""Recurrence rules give the local times that dateutil gives, and wrong rules are refused with a remedy."""

import random
from datetime import UTC, datetime, timedelta
from itertools import islice

import pytest
from dateutil.rrule import rrulestr
from rota import rrule
from rota.sched.base.errors import UsageError
from rota.sched.timing.rrule import Given, check, read, recurrence
from rota.sched.timing.rrule_text import DAYS, FREQUENCIES
from rota.sched.timing.zones import instant_of

SECOND = timedelta(seconds=1)
TEN_YEARS = timedelta(3_653)
ORIGIN = datetime.fromisoformat("2030-01-01 09:00")


def times(rule: str, origin: datetime = ORIGIN, tz: str = "UTC", most: int = 4) -> list[datetime]:
    found, last = [], origin - SECOND
    while len(found) < most and (last := recurrence(rule, origin, tz).following(last)):
        found.append(last)
    return found


def random_rule(rng: random.Random, freq: str) -> str:
    def some(values) -> str:
        return ",".join(map(str, rng.sample(list(values), rng.randint(1, 3))))

    long = freq in ("YEARLY", "MONTHLY")
    numbered = [f"{number}{day}" for number in (1, 2, 4, 5, -1, -2) for day in DAYS]
    days = [f"BYDAY={some(DAYS)}", f"BYMONTHDAY={some([1, 2, 13, 28, 29, 30, 31, -1, -2])}"]
    days += [f"BYDAY={some(numbered)}"] * long
    if freq == "YEARLY":
        days += [f"BYYEARDAY={some([1, 60, 200, 366, -1])}", f"BYWEEKNO={some([1, 20, 52, 53, -1])};BYDAY={some(DAYS)}"]
    short = freq in ("MINUTELY", "SECONDLY")  # dateutil needs too long to step over their idle months
    options = {
        f"INTERVAL={rng.choice([7, 11, 97] if short else [2, 3, 5])}": 0.9 if short else 0.5,
        days[0] if short else rng.choice(days): 0.7,
        f"BYMONTH={some([1, 3, 7, 12])},2": 0 if short else 0.25,
        f"BYHOUR={some(range(24))}": 0.3,
        f"BYMINUTE={some(range(60))}": 0.2,
        f"BYSECOND={some(range(60))}": 0.1,
        f"BYSETPOS={rng.choice([1, -1])},{some([2, -2, 3])}": 0.3,
        f"WKST={rng.choice(DAYS)}": 0.3,
        f"COUNT={rng.randint(1, 150)}": 0.4,
    }
    return ";".join([f"FREQ={freq}", *(part for part, chance in options.items() if rng.random() < chance)])


@pytest.mark.tier("rest")
@pytest.mark.parametrize("freq", FREQUENCIES)
def test_random_rules_agree_with_dateutil(freq):
    rng, silent = random.Random(freq), 0
    for _ in range(60):
        text = random_rule(rng, freq)
        origin = ORIGIN + SECOND * rng.randrange(TEN_YEARS // SECOND)
        if freq == "WEEKLY" and "BYSETPOS" in text:  # dateutil counts the positions of the first week from the start
            origin -= timedelta((origin.weekday() - DAYS.index(text.partition("WKST=")[2][:2] or "MO")) % 7)
        rule = read(text, None, None).rule
        found = times(rule, origin, most=160)
        if not found:  # dateutil would search until the year 9999
            silent += 1
            continue
        end = origin.replace(year=origin.year + 30, day=1)
        expected = [time for time in islice(rrulestr(text, dtstart=origin), len(found) + 1) if time < end][:160]
        assert [time for time in found if time < end] == expected, (text, origin)
        for index in rng.choices(range(len(expected)), k=5) if expected else ():
            previous = expected[index - 1] if index else origin - timedelta(400)
            between = previous + (expected[index] - previous) * rng.random() * 0.99
            assert recurrence(rule, origin, "UTC").following(between) == expected[index], (text, origin, between)
        if freq in ("WEEKLY", "DAILY") and (old := recurrence(rule, origin, "UTC").following(origin + TEN_YEARS)):
            assert old == rrulestr(text, dtstart=origin).after(origin + TEN_YEARS), (text, origin)
    assert silent < 10


@pytest.mark.parametrize("tz", ["Europe/Paris", "America/Santiago", "Australia/Lord_Howe", "Asia/Kathmandu"])
def test_ten_years_of_ticks_agree_with_dateutil(tz):
    rng = random.Random(tz)
    for freq in FREQUENCIES[:4] * 2:
        text = random_rule(rng, freq)
        text = text.partition(";BYSETPOS")[0] if freq == "WEEKLY" else text
        origin = ORIGIN.replace(hour=rng.choice([0, 2, 9]), minute=15)
        if not times(read(text, None, None).rule, origin):
            continue
        local = rrulestr(text, dtstart=origin).between(origin, origin + TEN_YEARS, inc=True)
        expected = sorted({instant_of(time, tz) for time in local})
        schedule = rrule(text, tz=tz, start=instant_of(origin, tz))
        for index in {0, *(rng.choices(range(len(expected)), k=2) if expected else ())}:
            if some := expected[index : index + 400]:
                assert schedule.next_ticks(len(some), after=some[0] - SECOND) == some, text


@pytest.mark.parametrize(
    ("rule", "after", "expected"),
    [
        ("FREQ=SECONDLY;INTERVAL=7", "2530-01-01 09:00", "2530-01-01 09:00:05"),
        ("FREQ=DAILY;COUNT=36525", "2130-01-01 08:00", "2130-01-01 09:00"),
        ("FREQ=DAILY;COUNT=36525", "2130-01-01 09:00", None),
        ("FREQ=YEARLY;BYMONTH=2;BYMONTHDAY=29", "2096-03-01 00:00", "2104-02-29 09:00"),
        ("FREQ=DAILY;UNTIL=99991231T235959Z", "9999-12-31 23:59:59", None),
    ],
)
def test_far_from_the_start(rule, after, expected):
    found = recurrence(rule, ORIGIN, "Asia/Tokyo").following(datetime.fromisoformat(after))
    assert found == (expected and datetime.fromisoformat(expected))


@pytest.mark.parametrize(
    ("rule", "days"),
    [
        ("FREQ=MONTHLY;BYDAY=MO,1WE", [2, 7, 14, 21]),
        ("FREQ=WEEKLY;BYDAY=MO,WE,FR;BYSETPOS=2", [2, 9, 16, 23]),
        ("FREQ=YEARLY;BYWEEKNO=2,3;COUNT=2", [8, 15]),
        ("FREQ=DAILY;UNTIL=20300102", [1, 2]),
        ("FREQ=DAILY;UNTIL=20300102T085959", [1]),
        ("FREQ=DAILY;UNTIL=20300102T080000Z", [1, 2]),
        ("FREQ=DAILY;UNTIL=20300102T075959Z", [1]),
        ("FREQ=DAILY;COUNT=3\nEXDATE:20300102T090000", [1, 3]),
    ],
)
def test_the_days_follow_the_standard(rule, days):
    assert [time.day for time in times(rule, tz="Europe/Paris")] == days


def test_until_in_a_repeated_hour_includes_the_first_pass():
    origin = datetime.fromisoformat("2030-10-26 02:30")
    assert len(times("FREQ=DAILY;UNTIL=20301027T011500Z", origin, "Europe/Paris")) == 2


def test_count_does_not_include_a_time_just_before_the_start():
    assert [time.day for time in times("FREQ=DAILY;COUNT=2", ORIGIN.replace(microsecond=5))] == [2, 3]


@pytest.mark.parametrize("newline", ["\n", "\r\n", "\\n", " ", "\n    "])
@pytest.mark.parametrize("tz", ["Europe/Paris", '"Romance Standard Time"'])
def test_the_lines_of_a_widget_become_arguments(newline, tz):
    lines = [
        f"DTSTART;TZID={tz}:20300101T090000",
        "RRULE:count=12;FREQ=MONTHLY;BYD\r\n AY=2TU;",
        f"EXDATE;TZID={tz}:20300212T090000,20300108T090000",
        "EXDATE:20300709T070000Z",
        "EXDATE;VALUE=DATE:20300312",
    ]
    rule = "FREQ=MONTHLY;BYDAY=2TU;COUNT=12\nEXDATE:20300108T090000,20300212T090000,20300709T090000"
    start = datetime(2030, 1, 1, 8, tzinfo=UTC)
    assert read(newline.join(lines), None, None) == Given(rule, start, "Europe/Paris", ("2030-03-12",))
    assert read(rule, start, "Europe/Paris") == Given(rule, start, "Europe/Paris", ())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "give a rule such as"),
        ("0 9 * * *", "give a rule such as"),
        ("BYDAY=MO", "without FREQ"),
        ("FREQ=OFTEN", "use one of YEARLY"),
        ("FREQ=DAILY;INTERVAL=0", "a number from 1"),
        ("FREQ=DAILY;COUNT=100001", "from 1 to 100000"),
        ("FREQ=DAILY;COUNT=2;UNTIL=20300101", "both COUNT and UNTIL"),
        ("FREQ=DAILY;UNTIL=tomorrow", "give a date such as"),
        ("FREQ=MONTHLY;BYMONTHDAY=0", "except 0"),
        ("FREQ=MONTHLY;BYDAY=6MO", "a number up to 5"),
        ("FREQ=WEEKLY;BYDAY=2MO", "numbers need FREQ=MONTHLY"),
        ("FREQ=YEARLY;BYEASTER=0", "the part 'BYEASTER=0'"),
        ("FREQ=DAILY;BYHOUR=1;BYHOUR=2", "BYHOUR twice"),
        ("RRULE:FREQ=DAILY\nRRULE:FREQ=WEEKLY", "2 lines RRULE"),
        ("RRULE:FREQ=DAILY\nRDATE:20300101", "only the lines RRULE, DTSTART and EXDATE"),
        ("DTSTART;TZID=Asia/Tokyo:20300101T090000\nFREQ=DAILY", "but tz is 'Europe/Paris'"),
        ("DTSTART:20300102T090000\nFREQ=DAILY", "another start is given"),
        ("DTSTART:20300331T023000\nFREQ=DAILY", "a clock change skips"),
    ],
)
def test_a_wrong_rule_is_refused(text, message):
    with pytest.raises(UsageError, match=message):
        read(text, ORIGIN.replace(tzinfo=UTC), "Europe/Paris")


@pytest.mark.parametrize(
    "rule",
    [
        *(f"FREQ={freq};BYMONTH=2;BYMONTHDAY=30" for freq in FREQUENCIES),
        "FREQ=DAILY;INTERVAL=7;BYDAY=MO",
        "FREQ=SECONDLY;INTERVAL=2;BYSECOND=1",
        "FREQ=MONTHLY;BYDAY=MO;BYSETPOS=6;COUNT=3",
        "FREQ=DAILY;UNTIL=20291231",
        "FREQ=DAILY;COUNT=1\nEXDATE:20300101T090000",
    ],
)
def test_a_rule_that_never_fires_is_refused(rule):
    with pytest.raises(UsageError, match="never fires"):
        check(rule, ORIGIN, "UTC")
