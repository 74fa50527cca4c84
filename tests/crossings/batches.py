"""Jobs that wait for jobs: the steps that make and end members, and what `needs` promises."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from rota import JobRef, NotFound, Submission, after
from rota.workers.execution.context import RunContext
from rota.workers.simulated import EndlessLease

from tests.crossings.dice import DEPTH, SHOP, Impossible, step
from tests.crossings.model import FAILED, HISTORY, expect
from tests.crossings.steps_of_operators import cancel_members, pausers
from tests.crossings.steps_of_programs import EXPIRES, delay, draft, line_up, note
from tests.crossings.world import Promise

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.workers.attempts.attempt import Attempt

    from tests.crossings.dice import Dice
    from tests.crossings.model import Job, Run
    from tests.crossings.world import World

SINCE = 100_000


@step(2, since=SINCE)
def submit_with_needs(world: World, dice: Dice) -> None:
    """Submits a job that needs new jobs, which may expire, and stored ones in any state, which may wait themselves."""
    model, later = world.model, delay(dice)
    job, call = draft(world, dice, regardless=dice.chance(0.3), waits=True)
    job.key = dice.choice([None, *(key for key in "ab" if key not in model.holders)])
    known = [each for each in model.jobs.values() if not each.recurring and (each.alive or dice.chance(0.3))]
    stored = dice.sample(known, min(len(known), dice.randint(0, 2)))
    new = [
        draft(world, dice, own=True, expires=dice.choice((None, None, EXPIRES)))
        for _ in range(dice.randint(not stored, 2))
    ]
    job.needs = [*stored, *(member for member, _ in new)]
    needs = [
        Submission(c, after(timedelta(microseconds=n)), expires=m.expires, **m.order) for n, (m, c) in enumerate(new, 1)
    ]
    members = ", ".join(f"{each} {each.args} expires={each.expires}" for each in job.needs)
    world.say(f"submit {job} {job.args} in {later} with key {job.key}, regardless={job.regardless}, needs {members}")
    try:
        ids = [each.id for each in stored]
        ref = world.client.submit(
            call, after(later), key=job.key, needs=[*ids, *needs], regardless=job.regardless, **job.order
        )
    except NotFound as error:
        old = [each for each in stored if each.run().ended and each.submitted < world.now - HISTORY]
        expect(any(each.id in str(error) for each in old), f"{job} is refused: {error}")
        return
    for (member, _), found in zip(new, list(world.client.members(ref))[len(stored) :], strict=True):
        note(world, member, JobRef(found.job_id, duplicate=False), timedelta(microseconds=2))
    note(world, job, ref, later)
    world.tick()
    if job.key:
        model.holders[job.key] = job


@step(2, since=DEPTH)
def submit_graph(world: World, dice: Dice) -> None:
    """Submits a graph of up to four levels in one request. It has a tenant of its own."""
    model, tenant, drafts = world.model, f"graph{next(world.model.numbers)}", []

    def node(depth: int, **more: Any) -> tuple[Job, Submission]:
        job, call = draft(world, dice, tenant=tenant, **more)
        members = [node(dice.randint(0, depth - 1), own=True) for _ in range(dice.randint(1, 2) if depth else 0)]
        job.needs, job.waits = [each for each, _ in members], bool(members)
        job.regardless = job.waits and dice.chance(0.2 if job.own else 0.6)
        drafts.append(job)
        options = {"needs": [each for _, each in members], "regardless": job.regardless} if members else {}
        options |= job.order
        return job, Submission(call, after(timedelta(microseconds=len(drafts))), tenant=tenant, key=job.key, **options)

    top, request = node(dice.randint(2, 3), key=dice.choice([None, *(key for key in "ab" if key not in model.holders)]))
    world.say(
        f"submit {', '.join(f'{job} {job.args} {job.regardless=} needs {[*map(str, job.needs)]}' for job in drafts)}"
    )
    (ref,) = world.client.submit_many([request])
    top.id = ref.id
    for job in reversed(drafts):
        for member, found in zip(job.needs, world.client.members(job.id), strict=True):
            member.id = found.job_id
    for job in drafts:
        note(world, job, JobRef(job.id, duplicate=False), timedelta(microseconds=len(drafts)))
    world.tick()
    if top.key:
        model.holders[top.key] = top


@step(1, since=DEPTH)
def cancel_by_filter(world: World, dice: Dice) -> None:
    """Cancels the jobs of a graph one by one, while the scheduler works. None of them may start because of that."""
    world.publish()
    world.tell("stepped")
    tenant = dice.one(job.tenant for job in world.model.jobs.values() if job.waits and job.alive and job.tenant)
    waiting = [
        job for job in world.model.jobs.values() if job.tenant == tenant and job.waits and job.alive and not job.may_run
    ]
    world.say(f"cancel the scheduled jobs of tenant {tenant}")
    while (done := world.client.cancel(tenant=tenant, state="scheduled", limit=1)).targets:
        cancel_members(world, world.model.jobs[done.targets[0]], done)
        world.tick()
        world.tell("stepped")
        world.publish()
        world.tell("stepped")
    started = [str(job) for job in waiting if not (job.waits or job.paused or job.queue in world.model.paused_queues)]
    expect(not started, f"the cancel has started {started}")


@step(3, since=SINCE)
def add_member(world: World, dice: Dice) -> None:
    """A member adds a member. That counts only if its attempt succeeds."""

    waiters = world.model.waiters

    def abandoned(job: Job) -> bool:
        return job.run().state == "cancelled" or (job.own and all(map(abandoned, waiters(job))))

    def awaited(member: Job) -> bool:
        return any(job.alive for job in waiters(member)) and all(job.waits for job in waiters(member))

    attempt = dice.one(each for each in world.attempts if awaited(each.message.run.job) and not each.script)
    run, (job, call) = attempt.message.run, draft(world, dice, own=True)
    if any(each.order_key for each in world.model.above(run.job)):  # Rota refuses an order key here
        job.order_key = None
    world.say(f"{run} adds the member {job} {job.args}")
    RunContext(attempt.attempt, world.database.pools, EndlessLease()).add_members([Submission(call, **job.order)])
    new = attempt.attempt.writes.pending.jobs[-1]
    world.end(attempt, None if dice.chance(0.7) else ValueError())
    if run.state == "succeeded":
        job.id, job.tenant, job.stems = new.id, new.tenant, run.job.bequest
        world.model.jobs[job.id] = job
        job.run().due, job.after_alert = world.now, run.job.after_alert
        job.paused = bool(pausers(world, job))
        line_up(world, job)
        for waiter in waiters(run.job):
            waiter.needs.append(job)
        if all(map(abandoned, waiters(job))):
            stopped = world.client.get(job.id).state == "cancelled"
            old = min(each.submitted for each in waiters(job)) < world.now - HISTORY
            expect(stopped or old, f"{job} is added, although its batch is cancelled")
            if stopped:
                job.cancel()


@step(0.3, since=SINCE)
def cancel_with_members(world: World, dice: Dice) -> None:
    """Leaves out jobs with a cancelled step below them, whose members the store may have forgotten."""

    def family(job: Job) -> list[Job]:
        return [job, *(each for member in job.needs if not member.run().ended for each in family(member))]

    def clear(job: Job) -> bool:
        steps = [member for each in family(job) for member in each.needs if member.needs]
        return all(member.waits and member.alive for member in steps)

    job = dice.one(job for job in world.model.jobs.values() if job.waits and job.alive and clear(job))
    world.say(f"cancel {job} with its members")
    world.client.cancel(job.id, members=True, running=True)
    for each in family(job):
        if each.alive:
            each.cancel()


@step(1, since=SHOP)
def pause_with_members(world: World, dice: Dice) -> None:
    """Pauses a batch while a member may add another and the scheduler claims, and resumes it.

    Leaves out batches with a published run that waits, or with steps that no longer wait: the pause may or may not reach these.
    """

    def clear(job: Job) -> bool:
        below = _below(job, _is_waiting)
        published = any(each.run().published and each.run().state == "pending" for each in below)
        return not published and all(each.run().ended or each in below for each in _below(job, lambda _: True))

    def note_pause(*, paused: bool) -> None:
        for each in (job, *_below(job, _is_waiting)):
            each.paused = paused and (each.alive or not each.run().published)

    world.publish()
    world.tell("stepped")
    job = dice.one(job for job in world.model.jobs.values() if _is_waiting(job) and clear(job))
    world.say(f"pause {job} with its members")
    world.client.pause(job.id, members=True)
    note_pause(paused=True)
    with suppress(Impossible):
        add_member(world, dice)
    note_pause(paused=True)
    world.wait(timedelta(seconds=2))
    world.publish()
    world.tell("stepped")
    if job.alive:  # otherwise, the attempt that has just ended has cancelled the job
        world.say(f"resume {job}")
        world.tick()
        world.client.resume(job.id)
        note_pause(paused=False)


@step(1, since=SINCE)
def discard_dead(world: World, dice: Dice) -> None:
    discard(world, dice.one(world.model.runs("dead")))


def discard(world: World, run: Run, target: str | None = None) -> None:
    world.say(f"discard {run}")
    world.client.discard(target or run.job.id + (run.tick and f"@{run.tick}"))
    run.state = "discarded"


def _is_waiting(job: Job) -> bool:
    return job.waits and job.alive


def _below(job: Job, through: Callable[[Job], bool]) -> list[Job]:
    """The members of a job, and those below the members that `through` accepts. Each appears once."""
    deeper = (each for member in job.needs if through(member) for each in _below(member, through))
    return list(dict.fromkeys([*job.needs, *deeper]))


class JobsWaitForTheirMembers(Promise):
    """A job stops waiting when its members allow it, and no sooner. A member without success cancels it, and the reason names one.

    The model learns from the store when that has happened, and when a run has expired. Both may come with any duty of a scheduler.
    """

    def published(self, run: Run) -> None:
        if self.model.ahead(run.job):  # the jobs ahead may just have expired, or have lost a member
            self.stepped()
        if run.job.waits:
            self._note_expiries()
            for member in () if run.job.may_run else reversed(_below(run.job, _is_waiting)):
                if _is_waiting(member):  # the same claim may have cancelled it
                    self._check(member)
            self._release(run.job)

    def began(self, run: Run, attempt: Attempt) -> None:
        if job := run.job.needs and run.job:
            found = {each.job_id: each.state for each in self.world.client.members(job.id)}
            known = {each.id: each.run().state for each in job.needs}
            same = found.keys() == known.keys() and "unknown" not in found.values()
            expect(same and (job.regardless or found == known), f"{job} reads the members {found}, not {known}")

    def stepped(self) -> None:
        for job in self._note_expiries():
            if job.waits:
                self._check(job)

    def _note_expiries(self) -> list[Job]:
        """Returns the jobs that were pending before."""
        jobs = [job for job in self.model.jobs.values() if not job.recurring and job.run().state == "pending"]
        for job in jobs:
            if job.may_expire(self.world.now) and self._end_of(job)[0] == "expired":
                self.world.say(f"  {job} has expired")
                job.run().state = "expired"
        return jobs

    def _end_of(self, job: Job) -> tuple[str | None, str]:
        rows = self.world.client.get(job.id).history
        return (rows[0]["outcome"], rows[0]["reason"]) if rows else (None, "")

    def _release(self, job: Job) -> None:
        expect(job.may_run, f"{job} has stopped waiting for {[f'{m}: {m.run().state}' for m in job.awaited]}")
        job.waits = False

    def _check(self, job: Job) -> None:
        failed = [] if job.regardless else [each for each in job.needs if each.run().state in FAILED]
        if not (job.may_run or failed):
            self._check_explanation(job)
            return
        view = self.world.client.get(job.id)
        if view.history:
            outcome, reason = self._end_of(job)
            self.world.say(f"  {job} is {outcome}: {reason}")
            named = [each for each in failed if reason.startswith(f"it needs job {each.id}")]
            right = named and (named[0].run().state in reason or (named[0].waits and "cannot run" in reason))
            expect(outcome == "cancelled" and right, f"{job} has ended, and these have failed: {[*map(str, failed)]}")
            job.cancel()
        elif not view.needs:
            self._release(job)
        else:
            expect(not self.world.settled, f"{job} still waits for its members")

    def _check_explanation(self, job: Job) -> None:
        """Once for each state of the members, `explain` has to count those that are left at all depths, and to name a dead one.

        The members of a step that no longer waits may count or not.
        """
        states = ["alive" if each.alive else each.run().state for each in job.needs]
        if states == job.explained or not self.world.settled:
            return
        job.explained = states
        strict = [] if job.regardless else _below(job, lambda step: _is_waiting(step) and not step.regardless)
        dead = [each for each in strict if each.run().state == "dead"]
        least, most = _below(job, _is_waiting), _below(job, lambda _: True)
        reasons = {each.code: each for each in reversed(self.world.client.explain(job.id))}  # its own come first
        reason = reasons.get("dead_member" if dead else "needs")
        said = f"the members of {job} are {states}, but explain says {reasons}"
        counts = reason and re.search(r"waits for (\d+) of (\d+) job", reason.text)
        expect(counts and len(least) <= int(counts[2]) <= len(most), said)
        expect(sum(m.alive for m in least) <= int(counts[1]) - len(dead) <= sum(m.alive for m in most), said)
        asks = len(dead) == 1 and (dead[0].may_be_undone or self.model.flow(dead[0].run()).stopped)
        asks = asks and reason.remedy.startswith("rota show ")
        expect(len(dead) != 1 or asks or reason.remedy == f"rota redrive {dead[0].id}", said)
