"""Backfills: the steps, and what they promise. The other promises hold for backfilled runs, too."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from rota import NotFound, Refused, cron

from tests.crossings.batches import SINCE
from tests.crossings.dice import Impossible, step
from tests.crossings.model import HISTORY, Run, expect
from tests.crossings.steps_of_programs import draft, note
from tests.crossings.world import Promise

if TYPE_CHECKING:
    from rota import Backfilled
    from rota.sched.model.attempts import End

    from tests.crossings.dice import Dice
    from tests.crossings.model import Job
    from tests.crossings.world import World

EXPECT = timedelta(hours=2)


@step(1, since=SINCE)
def miss_ticks(world: World, dice: Dice) -> None:
    """Hours pass for a schedule with `expect`, and the scheduler then claims."""
    if not any(job.expect and job.alive for job in world.model.jobs.values()):
        job, call = draft(world, dice, recurring=True, hours=1, most=dice.choice((None, None, 4)), expect=EXPECT)
        overlap = dice.choice(("allow", "skip", "wait"))
        job.alone = overlap != "allow"
        world.say(f"submit {job} {job.args} every hour with overlap={overlap}, max_runs={job.most} and expect")
        when = cron(f"{job.args['n'] % 59 + 1} * * * *", overlap=overlap, max_runs=job.most)
        note(world, job, world.client.submit(call, when, name=job.name, expect=EXPECT))
    span = timedelta(hours=dice.choice((1, 3, 4)))
    world.say(f"{span} pass, and the scheduler claims")
    world.wait(span)
    world.publish()


@step(2, since=SINCE)
def backfill(world: World, dice: Dice) -> None:
    """Backfills the first or the latest ticks of a schedule, after a dry run, and then once more."""
    job, client = dice.one(job for job in world.model.jobs.values() if job.hours and job.alive), world.client
    if len(world.model.runs("pending")) > 25:
        raise Impossible
    span = timedelta(hours=5 * job.hours)
    start = max(job.submitted, world.now - span) if dice.chance(0.7) else job.submitted
    world.say(f"backfill {job} from {start} for {span}")
    before, known = client.get(job.id).job if not job.most else None, start > world.now - HISTORY
    try:
        planned, done, again = [
            client.backfill(job.id, start, start + span, still_wanted=True, dry_run=n == 0) for n in range(3)
        ]
    except (NotFound, Refused) as error:
        world.say("  refused")
        expect(job.most if isinstance(error, NotFound) else not known, f"{job} cannot be backfilled: {error}")
        return
    expect(planned.runs == done.runs, f"the dry run said {planned.runs}, not {done.runs}")
    expect(not again.runs, f"a second backfill has added {again.runs}")
    expect(job.most or client.get(job.id).job == before, f"the backfill has changed the schedule {before}")
    _check_counts(job, done, start, start + span)
    for gap in done.gaps:
        old = job.runs.get(gap.scheduled_for)
        expect(
            old is None or old.state in {"cancelled", "discarded"}, f"{old} is backfilled: it is {old and old.state}"
        )
        if gap.reason == "overlap":
            _check_overlap(world, job, gap.scheduled_for)
        job.missed_live += bool(old and not old.extra)
        world.say(f"  added {gap}")
        job.runs[gap.scheduled_for] = Run(job, gap.scheduled_for, "pending", extra=True, backfilled=True)


def _check_counts(job: Job, done: Backfilled, start: datetime, end: datetime) -> None:
    """Each tick of the range is added, or left out for the right reason."""
    ticks = [run for run in job.runs.values() if run.backfilled or not run.extra]
    states = [run.state for run in ticks if start <= datetime.fromisoformat(run.tick) <= end]
    right = all(done.left[state] == states.count(state) for state in ("succeeded", "dead"))
    expect(right and len(done.runs) + done.left.total() == done.ticks, f"the ticks of {job} are {states}, not {done}")


def _check_overlap(world: World, job: Job, tick: str) -> None:
    """Only a live run makes a tick skip. The model does not know those that were never published."""
    at = datetime.fromisoformat(tick)
    live = [run for run in job.runs.values() if not run.backfilled and (run.state != "succeeded" or run.stopped >= at)]
    held = [
        row
        for row in world.client.runs(job=job.id)
        if row["scheduled_for"] < tick and row["scheduled_for"] not in job.runs
    ]
    expect(live or held or job.missed_live, f"{job} has skipped {tick} for a backfilled run")


class BackfillsLeaveTheScheduleAlone(Promise):
    """A backfilled run neither satisfies `expect`, nor counts for `max_runs`."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._excused: dict[Job, datetime] = {}
        """The last time at which a schedule had a live success, or was paused. `expect` counts from the first housekeeping."""
        self._watched: set[Job] = set()
        self._counted: set[Job] = set()
        self._checked = world.maintained

    def ended(self, run: Run, error: Exception | None, end: End) -> None:
        run.stopped = self.world.now
        if end.kind == "succeeded" and not run.backfilled:
            self._excused[run.job] = self.world.now

    def stepped(self) -> None:
        fresh, self._checked = self._checked != self.world.maintained, self.world.maintained
        for job in self.model.jobs.values():
            if fresh and job.submitted < self._checked and job not in self._watched:
                self._watched.add(job)
                self._excused[job] = self.world.now
            if job.paused:
                self._excused[job] = self.world.now + timedelta(seconds=1)
            if fresh and job.alive and job not in self._counted and any(run.backfilled for run in job.runs.values()):
                self._check(job)

    def _check(self, job: Job) -> None:
        try:
            view = self.world.client.get(job.id)
        except NotFound:
            view = None
        if view and view.job:
            late = job.expect and self.world.maintained > self._excused.get(job, self.world.now) + job.expect
            expect(not late or view.job["overdue"], f"{job} has had no live success, but is not overdue")
        elif not (view and view.runs):
            self._counted.add(job)
            live = [run.tick for run in job.runs.values() if not run.extra]
            expect(len(live) + job.missed_live == job.most, f"{job} has max_runs={job.most}, but ended after {live}")
