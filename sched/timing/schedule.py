"""Defines when a job runs: once, or on a schedule. Pure.

Users create these values with `at`, `after`, `cron` and `every`. AMQP commands and the store hold them as JSON.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, fields, replace
from datetime import UTC, date, datetime, timedelta
from typing import Any, Literal, TypedDict, Unpack, get_args

from rota.sched.base.arguments import check_count, check_text, quoted
from rota.sched.base.durations import delay_seconds, rfc3339, seconds, utc, wall_time, written_time
from rota.sched.base.errors import UsageError
from rota.sched.base.user_warnings import warn_user
from rota.sched.timing.cron import parse
from rota.sched.timing.fields import short_names
from rota.sched.timing.policies import MISFIRE, DstGap, DstOverlap, Overlap, misfires, warn_about
from rota.sched.timing.zones import instant_in, instant_of, zone, zone_names
lazy from rota.sched.timing.ticks import check_tick_count, first_ticks

_LONGEST = 1_000
"""The longest expression or zone name, in characters."""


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
    """The schedule of a recurring job: a cron expression or an interval, with its policies. `rota.cron` documents the fields."""

    cron: str | None = None
    every: float | None = None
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
    local: Literal["tz", "start"] | None = None
    """Set if an interval counts days in the zone `tz`. Rota sets it to the argument that gave the zone."""

    def __post_init__(self) -> None:
        if (self.cron is None) == (self.every is None):
            raise UsageError("a schedule has either a cron expression or an interval: give one of them")
        for name in ("every", "catchup_window", "grace", "jitter"):
            value = getattr(self, name)
            if value is not None:
                object.__setattr__(self, name, seconds(value, name))
        check_text("" if self.cron is None else self.cron, "cron", _LONGEST)
        check_text(self.tz, "tz", _LONGEST)
        # Store the canonical spellings, which schedulers of every release can read.
        object.__setattr__(self, "tz", zone(self.tz).key)
        object.__setattr__(self, "cron", self.cron and short_names(self.cron))
        self._check_policies()
        self._check_numbers()
        self._check_bounds()
        object.__setattr__(self, "exclude", _dates(self.exclude))
        if self.cron is not None:
            parse(self.cron)
        elif self.exclude:
            raise UsageError("exclude works only with cron expressions: leave it out for an interval")
        if self.local not in (None, *(("tz", "start") if self.whole_days and self.tz != "UTC" else ())):
            raise UsageError(f"local is {quoted(self.local)}: leave it out, because Rota sets it from tz or start")

    @property
    def whole_days(self) -> bool:
        return self.every is not None and self.every % 86_400 == 0

    @property
    def step(self) -> timedelta | None:
        """The time between any two ticks. None if the ticks follow a local clock."""
        return None if self.every is None or self.local else timedelta(seconds=self.every)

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
        check_count(self.catchup_limit, "catchup_limit")
        if self.max_runs is not None:
            check_count(self.max_runs, "max_runs")

    def _check_bounds(self) -> None:
        for name in ("start", "end"):
            value = getattr(self, name)
            if isinstance(value, str):
                object.__setattr__(self, name, instant_in(value, name, self.tz, last=name == "end"))
            elif value is not None:
                object.__setattr__(self, name, utc(value, name))
        if self.start is not None and self.end is not None and self.end < self.start:
            raise UsageError(f"end {rfc3339(self.end)} is before start {rfc3339(self.start)}: the job would never run")

    def to_json(self) -> dict[str, Any]:
        """Returns the fields that differ from their defaults. The store keeps this form, and `from_json` reads it."""
        given = {f.name: getattr(self, f.name) for f in fields(self) if getattr(self, f.name) != f.default}
        return {name: _plain(value) for name, value in given.items()}

    @classmethod
    def from_json(cls, value: dict[str, Any]) -> Schedule:
        """Creates a schedule from the form that `to_json` returns. Raises UsageError if it is invalid."""
        if not isinstance(value, dict):
            raise UsageError(f"a schedule is {quoted(value)}: give an object with cron or every")
        unknown = set(value) - {f.name for f in fields(cls)}
        if unknown:
            raise UsageError(f"a schedule has no field {min(unknown)!r}: use {', '.join(f.name for f in fields(cls))}")
        return cls(**value)


def in_local_time(schedule: Schedule, start: object = None) -> Schedule:
    """Lets an interval of whole days keep its local time in `tz`, or else in the zone that `start` names."""
    if not schedule.whole_days:
        return schedule
    if schedule.tz != "UTC":
        return replace(schedule, local="tz")
    name = _zone_of(start)
    return schedule if name == "UTC" else replace(schedule, tz=name, local="start")


def as_given(schedule: Schedule) -> Schedule:
    """Undoes `in_local_time`. Requests are compared in this form, so an interval that Rota 0.6 has stored keeps its ticks."""
    return (
        replace(schedule, local=None, tz="UTC" if schedule.local == "start" else schedule.tz)
        if schedule.local
        else schedule
    )


def _requested(value: dict[str, Any]) -> Schedule:
    """Creates a schedule from a user's request. Unlike `Schedule.from_json`, it warns about a `catchup_limit` above the maximum."""
    given_empty = isinstance(value, dict) and value.get("exclude") == ()  # `Schedule` takes that for its default
    schedule = Schedule.from_json({**value, "exclude": []} if given_empty else value)
    warn_about(schedule.catchup_limit)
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


def _dates(values: Iterable[date | str]) -> tuple[str, ...]:
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        raise UsageError(f"exclude is {quoted(values)}: give a list of dates")
    found = {_date(value) for value in values}
    if not found and values != ():
        warn_user(
            "exclude is empty, so it skips no date: leave it out, or give dates, as in holidays.US(years=range(2030, 2040))"
        )
    if len(found) > 1000:
        raise UsageError(f"exclude has {len(found)} dates: give at most 1000")
    return tuple(sorted(found))


def _date(value: date | str) -> str:
    if type(value) is date:
        return value.isoformat()
    with suppress(TypeError, ValueError):
        return date.fromisoformat(value).isoformat()  # type: ignore[arg-type]
    raise UsageError(f"exclude has {quoted(value)}: give dates such as '2026-12-25'")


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
    max_runs: int | None
    dst_gap: DstGap
    dst_overlap: DstOverlap


class IntervalPolicies(Policies, total=False):
    """The policies of `every`, for type checkers."""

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
    check_text(tz, "tz", _LONGEST)
    return Once(at=instant_of(instant_, tz))


def after(delay: float | str | timedelta) -> Once:
    """Runs a job once, after a delay.

        client.submit(refresh.call(), after("5m"))

    Args:
        delay: the time from the submit, in seconds, as a timedelta, or as text such as "90s", "5 min", "1h30m" or "7d".
    """
    return Once(after=delay_seconds(delay, "after"))


def cron(expression: str, *, tz: str = "UTC", **policies: Unpack[Policies]) -> Schedule:
    """Runs a job repeatedly, on a cron expression.

        client.submit(refresh.call(), cron("0 2 * * *", tz="Europe/Paris", overlap="skip"), name="nightly-refresh")

    Durations are seconds, timedeltas, or text such as "5m". Instants are aware datetimes or RFC 3339 text.

    Args:
        expression: minute, hour, day of month, month and day of week. With six fields, the first is seconds.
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
        interval: at least 0.1 seconds, as a number, a timedelta, or text such as "30s".
        policies: those of `cron`, except `exclude`. An interval of whole days keeps its local time in `tz`, or else in the zone
            that `start` names. Clock changes do not affect any other interval.

    Raises:
        UsageError: the interval or a policy is invalid.
    """
    return _requested({"every": interval, **policies})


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
