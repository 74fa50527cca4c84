"""Plans what a scheduler does when it claims a due schedule: which ticks run, which are skipped, and why. Pure.

A tick is due at its nominal time plus its jitter, and lateness counts from there. A tick is missed if no scheduler
claimed it in time: a later tick is due as well, or the tick is later than `grace`.

The cursor only moves forward. Every tick before it has either become a run or is recorded in history as skipped.
History records skipped ticks as ranges, so a long outage takes only a few rows, and no code walks through it tick by
tick.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import date, datetime, timedelta
from typing import NamedTuple

from rota.sched.base.durations import duration_text, rfc3339
from rota.sched.base.stored_words import SERIES
from rota.sched.timing.backlog import Backlog
from rota.sched.timing.schedule_policies import MISFIRE, MOST_CATCHUP, Overlap
from rota.sched.timing.ticks import jitter_of, next_tick, nominal_of, nominal_times
lazy from rota.sched.timing.schedule import Schedule

PER_CLAIM = 100
"""The largest number of ticks of one job that a claim turns into runs. The next claim continues with the rest."""
GRACE = 60.0
"""The default of `grace`: the seconds by which a tick may be late before it counts as missed.

Only a policy that can skip late ticks skips them by this default. With any policy, it decides `NewRun.catchup`.
"""


@dataclass(frozen=True, slots=True)
class Skipped:
    """A range of ticks that do not run.

    count: the number of ticks. None if there are too many to count.
    reason: `misfire`, `overlap` or `edit`.
    why: the policy or event that skipped them.
    """

    first: datetime
    last: datetime
    count: int | None
    reason: str
    why: str

    def text(self) -> str:
        """The stored reason of the skipped ticks. `Skip` reads it."""
        if self.count == 1:
            return f"{self.reason}: this tick was skipped ({self.why})"
        many = "all ticks (too many to count)" if self.count is None else f"{self.count} ticks"
        return f"{self.reason}: {many} {SERIES} {rfc3339(self.last)} were skipped ({self.why})"


class NewRun(NamedTuple):
    """A tick that becomes a run.

    catchup: whether a later tick is due as well, or the tick is later than its grace.
    missed: the number of ticks that were skipped since the previous run, or that the calendar has rolled into this one. None if
        there are too many to count.
    nominal: the tick's local date before the roll. None if its schedule has no calendar.
    """

    at: datetime
    catchup: bool
    missed: int | None
    nominal: date | None = None


def new_run(schedule: Schedule, at: datetime, missed: int | None, *, catchup: bool = False) -> NewRun:
    """Describes the run of a tick. `missed` is the number of ticks that were skipped since the previous run."""
    if schedule.calendar is None:
        return NewRun(at, catchup, missed)
    first, *others = nominal_times(schedule, at)
    nominal = nominal_of(schedule, at) if others else first
    return NewRun(at, catchup, sum_missed(missed, len(others)), nominal.date())


@dataclass(frozen=True, slots=True)
class Advance:
    """The plan of a claim.

    runs, skipped: the ticks that become runs, and those that are skipped.
    next, due: the new cursor and its due time. None if the schedule has ended.
    missed: the job's new count of skipped ticks since its last run.
    """

    runs: tuple[NewRun, ...]
    skipped: tuple[Skipped, ...]
    next: datetime | None
    due: datetime | None
    missed: int | None

    @property
    def fire(self) -> tuple[datetime, ...]:
        """The ticks that become runs."""
        return tuple(run.at for run in self.runs)


def advance(  # noqa: PLR0913 - the state of the job
    schedule: Schedule,
    job_id: str,
    cursor: datetime,
    now: datetime,
    *,
    live: int,
    left: int | None = None,
    missed: int | None = 0,
) -> Advance:
    """Plans what happens to a job whose tick `cursor` is due at `now`.

    live: the number of the job's runs that have not ended. Only `overlap="skip"` depends on it:
        under `wait` and `cancel_other`, no tick is claimed while a run is alive.
    left: the number of ticks that may still become runs. None if there is no limit.
    missed: the number of ticks that were skipped since the last run. None if there are too many to count.

    The new cursor is usually due after now. But if more ticks have to run than one claim may take, the cursor is the first of the
    remaining ticks, and it is due now. With `overlap="wait"`, a claim takes one.
    """
    backlog, following = _due(schedule, job_id, cursor, now)
    last = backlog.last()
    lateness = now - due_time(schedule, job_id, last, cursor)
    chosen = _choose(schedule, backlog, now, lateness)
    skipped = _left(backlog, chosen, _policy(schedule))
    run, overlapping = _without_overlap(schedule.overlap, chosen, live=live)
    due = None if following is None else due_time(schedule, job_id, following, cursor)
    most = 1 if schedule.overlap == "wait" else PER_CLAIM
    if len(run) > most:
        # The ticks that the overlap policy skips come after the new cursor, so the next claim reports them. The misfire
        # policy `run_all` skips nothing after the last tick of `chosen`, so all ticks in `skipped` come before the new
        # cursor.
        overlapping, following, due = [], run[most], now
    run, skipped = run[:most], sorted(skipped + overlapping, key=lambda s: s.first)
    if left is not None and len(run) >= left:
        run, following, due = run[:left], None, None
        skipped = [s for s in skipped if run and s.last < run[-1]]  # the job ends with its last run
    *numbers, carried = _missed(run, skipped, missed)
    late = lateness > timedelta(seconds=GRACE if schedule.grace is None else schedule.grace)
    runs = tuple(new_run(schedule, at, numbers[n], catchup=at < last or late) for n, at in enumerate(run))
    return Advance(runs, tuple(skipped), following, due, carried)


def advance_all(  # noqa: PLR0913 - the state of the job
    schedule: Schedule,
    job_id: str,
    cursor: datetime | None,
    due: datetime | None,
    now: datetime,
    *,
    live: int = 0,
    left: int | None = None,
    missed: int | None = 0,
) -> Advance:
    """Combines the plans of all claims that are needed until nothing is due at `now`.

    `due` is the due time of the job's `cursor`. The other arguments are those of `advance`. Under `overlap="wait"`, the runs still
    have to start one after the other.
    """
    if schedule.overlap == "wait":
        schedule = replace(schedule, overlap="allow")
    plan = Advance((), (), cursor, due, missed)
    while plan.next is not None and plan.due is not None and plan.due <= now:
        remaining = None if left is None else left - len(plan.runs)
        step = advance(schedule, job_id, plan.next, now, live=live + len(plan.runs), left=remaining, missed=plan.missed)
        plan = replace(step, runs=plan.runs + step.runs, skipped=plan.skipped + step.skipped)
    return plan


def _missed(run: Sequence[datetime], skipped: Sequence[Skipped], count: int | None) -> list[int | None]:
    """Counts the ticks that were skipped before each run, since the previous run.

    `count` is the number carried over from earlier claims. The result has one more number at its end, for the ticks
    skipped after the last run.
    """
    numbers, rest = [], list(skipped)
    for at in [*run, None]:
        while rest and (at is None or rest[0].first < at):
            count = sum_missed(count, rest.pop(0).count)
        numbers.append(count)
        count = 0
    return numbers


def sum_missed(one: int | None, other: int | None) -> int | None:
    """Adds two numbers of missed ticks. None if either is unknown, or if the sum does not fit into the store's integer."""
    return None if one is None or other is None or one + other >= 2**31 else one + other


def due_time(schedule: Schedule, job_id: str, tick: datetime, anchor: datetime) -> datetime:
    """Returns when a tick is due: its nominal time plus its jitter.

    `anchor` is any tick of the schedule. It fixes the phase of an interval without a start.
    """
    return tick + jitter_of(schedule, job_id, tick, next_tick(schedule, tick, anchor)) if schedule.jitter else tick


def _due(schedule: Schedule, job_id: str, cursor: datetime, now: datetime) -> tuple[Backlog, datetime | None]:
    """Returns the due ticks from the cursor on, and the first tick that is not due yet."""
    until = now if schedule.end is None or schedule.rolls else min(now, schedule.end)
    backlog = Backlog(schedule, cursor, max(cursor, until))
    last = backlog.last()
    following = next_tick(schedule, last, cursor)
    if last > cursor and last + jitter_of(schedule, job_id, last, following) > now:
        # The last tick is still waiting for its jitter. No earlier tick can be, because a tick's jitter always ends
        # before the next tick.
        return backlog.before(last), last
    return backlog, following


def _choose(schedule: Schedule, backlog: Backlog, now: datetime, lateness: timedelta) -> list[datetime]:
    """Returns the ticks that run under the misfire policy, in order. `lateness` is that of the last due tick."""
    cursor, last = backlog.cursor, backlog.last()
    on_time = lateness <= _grace(schedule)
    if on_time and last == cursor:
        return [cursor]
    oldest = cursor
    if schedule.catchup_window is not None:  # jitter makes a tick due later, so it widens the window
        oldest = now - timedelta(seconds=schedule.catchup_window + (schedule.jitter or 0))
    if on_time:
        oldest = min(oldest, last)
    _, chosen = MISFIRE[schedule.misfire]
    return [] if last < oldest else chosen(backlog.since(oldest), _limit(schedule), on_time)


def _grace(schedule: Schedule) -> timedelta:
    """Returns how late the last due tick may be before it counts as missed. No limit if the policy never skips it."""
    if schedule.grace is not None:
        return timedelta(seconds=schedule.grace)
    return timedelta(seconds=GRACE) if skips_late(schedule) else timedelta.max


def skips_late(schedule: Schedule) -> bool:
    """Whether a schedule can skip even its last due tick, because that tick is too late."""
    return schedule.misfire == "skip" or schedule.catchup_window is not None


def _limit(schedule: Schedule) -> int:
    return min(schedule.catchup_limit, MOST_CATCHUP)


def _policy(schedule: Schedule) -> str:
    names = ("catchup_window", "grace")
    given = [f", {n}={duration_text(v)}" for n in names if (v := getattr(schedule, n)) is not None]
    limit = f", catchup_limit={_limit(schedule)}" if schedule.misfire == "run_all" else ""
    if limit and schedule.catchup_limit > MOST_CATCHUP:
        limit += f", the maximum, instead of {schedule.catchup_limit}"
    return f"misfire={schedule.misfire}{limit}{''.join(given)}"


def _left(backlog: Backlog, run: list[datetime], why: str) -> list[Skipped]:
    """Returns the due ticks that do not run: those before the first run, and those after the last."""
    left: list[Backlog | None] = [backlog]
    if run:
        left = [backlog.before(run[0]) if run[0] > backlog.cursor else None, backlog.after(run[-1])]
    return [Skipped(each.cursor, each.last(), each.count(), "misfire", why) for each in left if each is not None]


def _without_overlap(overlap: Overlap, run: list[datetime], *, live: int) -> tuple[list[datetime], list[Skipped]]:
    """Applies the overlap policy. Returns the ticks that run, and those that it skips."""
    kept, left, why = run, run[:0], ""
    if overlap == "skip":
        room = 0 if live else 1
        kept, left, why = run[:room], run[room:], "a run of this job is alive"
    elif overlap == "cancel_other":
        kept, left, why = run[-1:], run[:-1], "a later tick is due"
    if not left:
        return kept, []
    return kept, [Skipped(left[0], left[-1], len(left), "overlap", f"overlap={overlap}, and {why}")]
