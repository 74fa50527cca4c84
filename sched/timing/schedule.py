"""Defines when a job runs: once, or on a schedule. Pure.

Users create these values with `at`, `after`, `cron`, `every` and `rrule`. AMQP commands and the store hold them as JSON.
"""

from collections.abc import Iterable, Sequence
from copy import copy
from dataclasses import dataclass, field, fields, replace
from datetime import UTC, date, datetime, timedelta
from typing import Any, Literal, TypedDict, Unpack, get_args

from rota.sched.base.arguments import check_count, check_filled, check_text, quoted
from rota.sched.base.durations import delay_seconds, duration_text, rfc3339, seconds, utc, wall_time, written_time
from rota.sched.base.errors import UsageError
from rota.sched.timing.arguments import LONGEST, chooses_days, cron_texts, excluded, months_in
from rota.sched.timing.calendars import Calendar, is_code, of_code
from rota.sched.timing.schedule_policies import MISFIRE, DstGap, DstOverlap, Overlap, Roll, misfires, warn_about
from rota.sched.timing.zones import instant_in, instant_of, zone, zone_names
lazy from rota.sched.timing.rrule import check, read
lazy from rota.sched.timing.ticks import check_tick_count, first_ticks

_ANY_START = datetime(2000, 1, 1, 12, tzinfo=UTC)
KINDS = ("cron", "every", "months", "rrule")
"""The fields that say when a schedule fires. It has exactly one of them."""


@dataclass(frozen=True, slots=True)
class Once:
    """Runs a job once: at an instant, some seconds after the submit, or by default now. Uses the store's clock."""

    at: datetime | None = None
    after: float | None = None

    def __post_init__(self) -> None:
        if self.at is not None and self.after is not None:
            raise UsageError("a job runs either at an instant or after a delay: give one of them")
        if self.at is not None:
            object.__setattr__(self, "at", utc(self.at, "at"))
        if self.after is not None:
            object.__setattr__(self, "after", seconds(self.after, "after"))

    def to_json(self) -> dict[str, Any]:
        """Returns the form that AMQP commands use. It is empty for a job that runs now."""
        if self.at is not None:
            return {"at": rfc3339(self.at)}
        return {} if self.after is None else {"after": self.after}


@dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """The schedule of a recurring job: cron expressions, an interval or a recurrence rule, with its policies.

    `rota.cron` documents the fields.
    """

    cron: str | tuple[str, ...] | None = None
    every: float | None = None
    months: int | None = None
    """The length of an interval that counts months."""
    rrule: str | None = None
    tz: str = "UTC"
    dst_gap: DstGap = "run_after"
    dst_overlap: DstOverlap = "first"
    misfire: str = "run_latest"
    catchup_window: float | None = None
    catchup_limit: int = 100
    grace: float | None = None
    overlap: Overlap = "allow"
    jitter: float = 0.0
    start: datetime | None = None
    end: datetime | None = None
    exclude: tuple[str, ...] = ()
    max_runs: int | None = None
    calendar: str | None = None
    roll: Roll | None = None
    business_day: int | None = None
    local: Literal["tz", "start"] | None = None
    """Set if an interval counts days in the zone `tz`. Rota sets it to the argument that gave the zone."""
    anchor: datetime | None = None
    """Rota sets it in place of a missing `start`, if the ticks cannot tell their phase: a month is too short, or a tick has rolled."""
    days: Calendar | None = field(default=None, compare=False, repr=False)
    """The calendar that `calendar` names. A stored one can change, so the store binds it anew each time, with `using`."""

    def __post_init__(self) -> None:
        if sum(getattr(self, kind) is not None for kind in KINDS) != 1:
            raise UsageError(
                "a schedule has either a cron expression, an interval or a recurrence rule: give one of them"
            )
        if (months := months_in(self.every)) is not None:
            self._set(every=None, months=months)
        for name in ("every", "catchup_window", "grace", "jitter"):
            value = getattr(self, name)
            if value is not None:
                object.__setattr__(self, name, seconds(value, name))
        check_text(self.tz, "tz", LONGEST)
        # Store the canonical spellings, which schedulers of every release can read.
        self._set(tz=zone(self.tz).key, cron=None if self.cron is None else cron_texts(self.cron))
        self._check_policies()
        self._check_numbers()
        self._check_bounds()
        self._set(exclude=excluded(self.exclude))
        if self.rrule is not None:
            self._read_rule(self.rrule)
        self._check_calendar()
        if self.every is not None and self.by_dates and not self.whole_days:
            raise UsageError(
                f"{'exclude' if self.exclude else 'calendar'} needs an interval of whole days, but every is "
                f"{duration_text(self.every)}: use a cron expression, or leave it out"
            )
        if self.local not in (None, *(("tz", "start") if self.whole_days and self.tz != "UTC" else ())):
            raise UsageError(f"local is {quoted(self.local)}: leave it out, because Rota sets it from tz or start")
        if not self._has_phase:
            self._set(anchor=None)

    def _set(self, **values: object) -> None:
        for name, value in values.items():
            object.__setattr__(self, name, value)

    @property
    def expressions(self) -> tuple[str, ...]:
        """Its cron expressions, if it has any."""
        return (self.cron,) if isinstance(self.cron, str) else self.cron or ()

    @property
    def whole_days(self) -> bool:
        """Whether it is an interval of whole days or months."""
        return self.months is not None or (self.every is not None and self.every % 86_400 == 0)

    @property
    def by_dates(self) -> bool:
        """Whether the date of a tick decides if it runs."""
        return self.calendar is not None or bool(self.exclude)

    @property
    def rolls(self) -> bool:
        """Whether its calendar moves ticks to other days."""
        return self.roll is not None and self.roll != "skip"

    @property
    def step(self) -> timedelta | None:
        """The time between any two ticks. None if the ticks follow a local clock or a calendar."""
        return None if self.every is None or self.local or self.by_dates else timedelta(seconds=self.every)

    @property
    def own_calendar(self) -> str | None:
        """The name of the stored calendar that it needs. None if it has no calendar, or a code."""
        return None if self.calendar is None or is_code(self.calendar) else self.calendar

    @property
    def _has_phase(self) -> bool:
        return self.cron is None and self.start is None and (self.every is None or self.by_dates)

    def using(self, calendar: Calendar) -> Schedule:
        """Returns the schedule bound to its stored calendar, and with that calendar's full name."""
        bound = copy(self)  # `replace` would check all fields again
        object.__setattr__(bound, "calendar", calendar.name)
        object.__setattr__(bound, "days", calendar)
        return bound

    def anchored(self, now: datetime) -> Schedule:
        """Returns the schedule as a store keeps it, if it is submitted now. A rule without a start begins with the next minute."""
        if self.anchor is not None or not self._has_phase:
            return self
        now = now.replace(microsecond=0)
        return replace(self, anchor=now + timedelta(seconds=60 - now.second) if self.rrule else now)

    def text(self) -> str:
        """Says in a few words when it fires, such as `0 17 L * * Europe/Berlin, calendar DE-BE, roll previous`."""
        interval = f"{self.months}mo" if self.months else duration_text(self.every or 0)
        what = " | ".join(self.expressions) or " ".join((self.rrule or f"every {interval}").split())
        parts = [f"{what} {self.tz}" if self.tz != "UTC" or self.cron or self.rrule else what]
        names = ("calendar", "roll", "business_day")
        return ", ".join(
            parts + [f"{name.replace('_', ' ')} {value}" for name in names if (value := getattr(self, name))]
        )

    def next_ticks(self, count: int, *, after: datetime | None = None) -> list[datetime]:
        """Returns the ticks that this schedule would have if you submitted it at `after`. It needs no store.

            cron("0 17 L * *", tz="Europe/Berlin").next_ticks(5)

        The ticks are aware datetimes in UTC, without jitter. The list is shorter if `end` or `max_runs` ends the schedule first.
        An interval without a `start` counts from `after`. For a stored schedule, use `Client.next_ticks`.

        Args:
            count: the number of ticks, from 1 to 1,000.
            after: an aware datetime. A tick at this very instant is left out. Default: now, by the clock of this machine.

        Raises:
            UsageError: `count` is out of range, or `after` has no time zone.
        """
        check_tick_count(count)
        return first_ticks(self, datetime.now(UTC) if after is None else utc(after, "after"), count)

    def _check_policies(self) -> None:
        if self.misfire not in [*MISFIRE]:
            raise UsageError(f"misfire is {quoted(self.misfire)}: use one of {misfires()}")
        policies = (("dst_gap", DstGap), ("dst_overlap", DstOverlap), ("overlap", Overlap))
        for name, allowed in policies:
            if getattr(self, name) not in get_args(allowed):
                raise UsageError(f"{name} is {quoted(getattr(self, name))}: use one of {', '.join(get_args(allowed))}")

    def _check_numbers(self) -> None:
        if self.every is not None and self.every < 0.1:
            raise UsageError(f"every is {quoted(self.every)}: the shortest interval is 0.1 seconds")
        if self.months is not None and (type(self.months) is not int or not 1 <= self.months <= 1200):
            raise UsageError(f"every is {quoted(self.months)} months: give from 1 month to 100 years, such as '1mo'")
        check_count(self.catchup_limit, "catchup_limit")
        if self.max_runs is not None:
            check_count(self.max_runs, "max_runs")

    def _read_rule(self, text: str) -> None:
        rule, start, tz, exclude = read(text, self.start, None if self.tz == "UTC" else self.tz)
        self._set(rrule=rule, start=start, tz=tz, exclude=excluded((*self.exclude, *exclude)))

    def _check_calendar(self) -> None:
        if isinstance(self.calendar, Calendar):
            self._set(calendar=self.calendar.name, days=self.calendar)
        if self.calendar is None:
            if name := "roll" if self.roll is not None else self.business_day is not None and "business_day":
                raise UsageError(f"{name} needs a calendar: give one, such as calendar='US' or calendar='DE-BE'")
            self._set(days=None)
            return
        check_text(self.calendar, "calendar", LONGEST)
        check_filled(self.calendar, "calendar")
        if self.business_day is not None:
            self.check_for_job()
            self._check_business_day()
        elif self.roll not in (None, *get_args(Roll)):
            raise UsageError(f"roll is {quoted(self.roll)}: use one of {', '.join(get_args(Roll))}")
        if is_code(self.calendar):
            self._set(days=of_code(self.calendar))
        elif self.days is not None and self.days.name != self.calendar:
            self._set(days=None)

    def check_for_job(self) -> None:
        """Raises UsageError unless the schedule says what its calendar does to ticks. The hours of a limit need not."""
        if self.calendar is not None and (self.roll is None) == (self.business_day is None):
            raise UsageError(
                f"calendar {self.calendar!r} needs either roll or business_day: for a tick on a closed day, give roll "
                "'previous', 'next' or 'skip'; or count the open days of each month, as with business_day=-1 for the last"
            )

    def _check_business_day(self) -> None:
        if type(self.business_day) is not int or not 1 <= abs(self.business_day) <= 31:
            raise UsageError(
                f"business_day is {quoted(self.business_day)}: give 1 to 31, or -1 to -31 to count from the month's end"
            )
        if chooses_days(self.expressions, self.every, self.rrule):
            raise UsageError(
                f"business_day chooses the day, but so does {self.text()!r}: name only times of day and months, as in "
                "'0 9 * * *' or every('1mo'), or use roll instead"
            )

    def _check_bounds(self) -> None:
        for name in ("start", "end", "anchor"):
            value = getattr(self, name)
            if isinstance(value, str):
                object.__setattr__(self, name, instant_in(value, name, self.tz, last=name == "end"))
            elif value is not None:
                object.__setattr__(self, name, utc(value, name))
        if self.start is not None and self.end is not None and self.end < self.start:
            raise UsageError(f"end {rfc3339(self.end)} is before start {rfc3339(self.start)}: the job would never run")

    def to_json(self) -> dict[str, Any]:
        """Returns the fields that differ from their defaults. The store keeps this form, and `from_json` reads it."""
        return {name: _plain(value) for name, default in _DEFAULTS.items() if (value := getattr(self, name)) != default}

    @classmethod
    def from_json(cls, value: dict[str, Any]) -> Schedule:
        """Creates a schedule from the form that `to_json` returns. Raises UsageError if it is invalid."""
        if not isinstance(value, dict):
            raise UsageError(f"a schedule is {quoted(value)}: give an object with cron or every")
        if unknown := value.keys() - _DEFAULTS:
            raise UsageError(f"a schedule has no field {min(unknown)!r}: use {', '.join(_DEFAULTS)}")
        return cls(**value)


_DEFAULTS = {each.name: each.default for each in fields(Schedule) if each.compare}
"""The fields that a store keeps."""


def in_local_time(schedule: Schedule, start: object = None) -> Schedule:
    """Lets an interval of whole days keep its local time in `tz`, or else in the zone that `start` names."""
    if not schedule.whole_days:
        return schedule
    if schedule.tz != "UTC":
        return replace(schedule, local="tz")
    name = _zone_of(start)
    return schedule if name == "UTC" else replace(schedule, tz=name, local="start")


def as_given(schedule: Schedule) -> Schedule:
    """Undoes `in_local_time` and `anchored`. Requests are compared in this form, so an interval that Rota 0.6 has stored keeps its ticks."""
    if schedule.anchor is not None:
        schedule = replace(schedule, anchor=None)
    return (
        replace(schedule, local=None, tz="UTC" if schedule.local == "start" else schedule.tz)
        if schedule.local
        else schedule
    )


def _requested(value: dict[str, Any]) -> Schedule:
    """Creates a schedule from a user's request. Unlike `Schedule.from_json`, it warns about a `catchup_limit` above the maximum."""
    given_empty = isinstance(value, dict) and value.get("exclude") == ()  # `Schedule` takes that for its default
    if isinstance(value, dict) and value.get("rrule") is not None and "tz" not in value:
        value = {**value, "tz": _zone_of(value.get("start"))}
    schedule = Schedule.from_json({**value, "exclude": []} if given_empty else value)
    warn_about(schedule.catchup_limit)
    if schedule.rrule is not None:
        start = schedule.start or _ANY_START
        check(schedule.rrule, start.astimezone(zone(schedule.tz)).replace(tzinfo=None), schedule.tz)
    return schedule if schedule.local else in_local_time(schedule, None if "tz" in value else value.get("start"))


def _zone_of(start: object) -> str:
    """The IANA zone that a datetime or a time as text names. UTC if it has only an offset."""
    if isinstance(start, str):
        return zone(written_time(start, "start").zone or "UTC").key
    rules = getattr(start, "tzinfo", None)
    name = getattr(rules, "key", None) or getattr(rules, "zone", None)  # of zoneinfo, or of pytz
    return str(name) if name in zone_names() else "UTC"


def _plain(value: Any) -> Any:
    if isinstance(value, datetime):
        return rfc3339(value)
    return list(value) if isinstance(value, tuple) else value


When = Once | Schedule
Misfire = Literal["run_latest", "run_earliest", "run_all", "skip"]


class Policies(TypedDict, total=False):
    """The policies of a schedule, for type checkers. `cron` documents them."""

    misfire: Misfire
    catchup_limit: int
    catchup_window: float | str | timedelta | None
    grace: float | str | timedelta | None
    overlap: Overlap
    jitter: float | str | timedelta
    start: datetime | str | None
    end: datetime | str | None
    exclude: Iterable[date | str]
    calendar: str | Calendar | None
    roll: Roll | None
    business_day: int | None
    max_runs: int | None
    dst_gap: DstGap
    dst_overlap: DstOverlap


class IntervalPolicies(Policies, total=False):
    """The policies of `every` and `rrule`, for type checkers."""

    tz: str


def at(instant_: datetime, *, tz: str | None = None) -> Once:
    """Runs a job once, at the given time. If that time has passed, the job runs now.

        client.submit(refresh.call(), at(datetime(2026, 12, 1, 9), tz="Europe/Paris"))

    Args:
        instant_: an aware datetime, or a naive one together with `tz`.
        tz: the IANA time zone of a naive datetime. If a clock change skips that local time, the job runs right after the change.
            If the local time occurs twice, the job runs at the first one, or with `fold=1` at the second.

    Raises:
        UsageError: the datetime has no time zone, or has one in addition to `tz`.
    """
    if tz is None:
        return Once(at=utc(instant_, "at"))
    check_text(tz, "tz", LONGEST)
    return Once(at=instant_of(instant_, tz))


def after(delay: float | str | timedelta) -> Once:
    """Runs a job once, after a delay.

        client.submit(refresh.call(), after("5m"))

    Args:
        delay: the time from the submit, in seconds, as a timedelta, or as text such as "90s", "5 min", "1h30m" or "7d".
    """
    return Once(after=delay_seconds(delay, "after"))


def cron(expression: str | Sequence[str], *, tz: str = "UTC", **policies: Unpack[Policies]) -> Schedule:
    """Runs a job repeatedly, on a cron expression.

        client.submit(refresh.call(), cron("0 2 * * *", tz="Europe/Paris", overlap="skip"), name="nightly-refresh")

    Durations are seconds, timedeltas, or text such as "5m". Instants are aware datetimes or RFC 3339 text.

    Args:
        expression: minute, hour, day of month, month and day of week. With six fields, the first is seconds. A list of
            expressions is one schedule, which fires whenever any of them does.
        tz: the IANA time zone of the expression.
        misfire: the ticks that run after an outage or a pause. "run_latest" (default) runs only the latest missed tick,
            "run_earliest" only the earliest, "run_all" all of them in order. "skip" runs none that is later than `grace`.
        catchup_limit: the most missed ticks that "run_all" runs. Default: 100. A number above 1,000 causes a warning, and
            counts as 1,000.
        catchup_window: skips missed ticks that are older than this time plus the `jitter`.
        grace: the delay after which a tick counts as missed. By default a single late tick is not missed. With "skip" or a
            `catchup_window`, the default is 60 seconds.
        overlap: what happens to a tick while another run of the job is alive. "allow" (default) runs both. "skip" drops the tick.
            "wait" claims it when that run has ended, and `misfire` decides which ticks run then. "cancel_other" cancels the other
            run.
        jitter: delays each tick by up to this time, to spread the load. The delay of a tick is always the same.
        start, end: the first and the last instant that a tick may have. A late run can start after `end`. A date as text includes
            that whole day in `tz`.
        exclude: dates on which the job does not run, such as "2026-12-25".
        calendar: the code of a country, region or exchange, such as "US", "DE-BE" or "NYSE", or the name of a stored calendar.
            For a job, it needs `roll` or `business_day`.
        roll: moves a tick from a closed day to the "previous" or the "next" open one, or will "skip" it. Ticks that meet count
            as one. `start` and `end` apply before the roll.
        business_day: fires on the open day with this number in each month. -1 is the last.
        max_runs: ends the schedule after this number of runs. Triggered and backfilled runs do not count.
        dst_gap: when a tick runs whose local time a clock change skips: right after the change ("run_after", the default), later
            by the length of the change ("shift"), or not at all ("skip").
        dst_overlap: when a tick runs whose local time occurs twice: "first" (default), "last", "both" or "skip". Neither `dst_gap`
            nor `dst_overlap` applies if the minute or hour begins with `*`.

    Raises:
        UsageError: the expression or a policy is invalid, or the expression can never fire.
    """
    return _requested({"cron": expression, "tz": tz, **policies})


def every(interval: float | str | timedelta, **policies: Unpack[IntervalPolicies]) -> Schedule:
    """Runs a job repeatedly, at a fixed interval.

        client.submit(poll.call(), every("30s"), name="poll")

    The first run comes one interval after the submit, or at `start` if you give one. A past `start` only aligns the ticks. The
    duration of runs does not shift later ones.

    Args:
        interval: at least 0.1 seconds, as a number, a timedelta, or text such as "30s". Months and years, such as "1mo" or
            "1y", keep the day of the month, or take the last day of a shorter month.
        policies: those of `cron`. An interval of whole days or months keeps its local time in `tz`, or else in the zone that
            `start` names. Clock changes do not affect any other interval, and it takes neither `exclude` nor `calendar`.

    Raises:
        UsageError: the interval or a policy is invalid.
    """
    return _requested({"every": interval, **policies})


def rrule(rule: str, **policies: Unpack[IntervalPolicies]) -> Schedule:
    """Runs a job repeatedly, on a recurrence rule of RFC 5545.

        client.submit(refresh.call(), rrule("FREQ=MONTHLY;BYDAY=2TU;COUNT=12", start="2030-01-01 09:00 Europe/Paris"))

    Args:
        rule: the rule, as a calendar widget writes it. It may have lines with `DTSTART` and `EXDATE`.
        policies: those of `cron`. `start` is the rule's `DTSTART`. The rule follows the local time in `tz`, or else in the zone
            that its start names. Without a start, it begins with the minute after the submit.

    Raises:
        UsageError: the rule or a policy is invalid, or the rule never fires.
    """
    return _requested({"rrule": rule, **policies})


def when_from_json(value: dict[str, Any] | None) -> When:
    """Parses the `when` of an AMQP command. None means now. Raises UsageError if it is invalid."""
    if not value:
        return Once()
    if "at" in value:
        _only(value, {"at", "tz"})
        if "tz" in value:
            return at(wall_time(value["at"], "when.at"), tz=value["tz"])
        return Once(at=instant_in(value["at"], "when.at"))
    if "after" in value:
        _only(value, {"after"})
        return Once() if value["after"] is None else after(value["after"])
    return _requested(value)


def _only(value: dict[str, Any], allowed: set[str]) -> None:
    extra = sorted(set(value) - allowed)
    if extra:
        raise UsageError(f"when has {extra[0]!r} together with {min(allowed)!r}: leave it out, it belongs to schedules")
