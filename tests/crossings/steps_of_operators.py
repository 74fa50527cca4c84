"""The state machine's steps in which an operator changes jobs, queues and limits."""

from __future__ import annotations

import warnings
from contextlib import suppress
from datetime import timedelta
from operator import itemgetter
from typing import TYPE_CHECKING, Any

from rota import NotFound, Refused, after
from rota.sched.base.ids import RunKey
from rota.sched.model.limits import PauseLimit, SetLimit, UnsetLimit, per_second

from tests.crossings.dice import DEPTH, step
from tests.crossings.model import NEVER, expect

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota import Cancelled
    from rota.sched.timing.schedule import Once

    from tests.crossings.dice import Dice
    from tests.crossings.model import Job, Run, Scope
    from tests.crossings.world import World


def living(world: World) -> list[Job]:
    return [job for job in world.model.jobs.values() if job.alive]


def changes(world: World, job: Job, request: Callable[[], Any]) -> bool:
    """Whether Rota carries out a change. It may refuse only if the job was published, or is a schedule with an end."""
    try:
        request()
    except (NotFound, Refused) as error:
        world.say("  refused")
        late = job.most or job.name == "campaign" if job.recurring else job.run().published
        expect(late, f"{job} has not started, but cannot be changed: {error}")
        return False
    return True


@step(1)
def pause_job(world: World, dice: Dice) -> None:
    job = dice.one(living(world))
    world.say(f"pause {job}")
    pause(world, job)


def pause(world: World, job: Job) -> None:
    if not changes(world, job, lambda: world.client.pause(job.id)):
        return
    job.paused = True
    for member in world.model.below(job):
        if f"job {job.id}" in pausers(world, member):
            expect(member.own, f"the pause of {job} has reached {member}, which is not its own")
            member.paused = True
    for part in world.model.parts(job):
        expect(part.paused or pausers(world, part), f"the pause of {job} has not reached {part}")


def pausers(world: World, job: Job) -> set[str]:
    rows = [*(view := world.client.get(job.id)).runs, view.job or {}] if job.alive else []
    return {row["paused_by"] for row in rows if row.get("paused_by")}


def cancel_members(world: World, job: Job, done: Cancelled) -> None:
    """Notes the cancel of a job. It has to reach the job's parts, and to spare the members that a living job needs."""
    model, parts = world.model, world.model.parts(job)
    expect(
        {each.id for each in parts} <= {*done.members}, f"the cancel of {job} has spared one of {[*map(str, parts)]}"
    )
    job.cancel()
    for member in (members := [model.jobs[each] for each in done.members]):
        member.cancel()
        if member.blocks:
            member.run().state = "discarded"
    for member in members:
        needed = any(each.alive and not each.cancelled for each in model.waiters(member))
        expect(member.own and not needed, f"the cancel of {job} has reached {member}, which is not only its own")


@step(1, always=True)
def resume_job(world: World, dice: Dice) -> None:
    resume(world, dice.one(job for job in living(world) if job.paused))


def resume(world: World, job: Job) -> None:
    world.say(f"resume {job}")
    parts = [each for each in world.model.below(job) if f"job {job.id}" in pausers(world, each)]
    changes(world, job, lambda: world.client.resume(job.id))
    for each in (job, *parts):
        each.paused = False


@step(1)
def update_job(world: World, dice: Dice) -> None:
    job = dice.one(job for job in living(world) if job.customer and not job.recurring)
    args = {"n": next(world.model.numbers), "customer": dice.choice(dice.customers)}
    later = dice.choice((None, None, timedelta(), timedelta(minutes=2)))
    world.say(f"update {job} to {args} in {later}")
    if job.waits and later is not None:
        with suppress(Refused):
            world.client.update(job.id, after(later), args=args)
            expect(False, f"{job} waits for its members, but has got a new time")
    elif changes(world, job, lambda: _update(world, job, None if later is None else after(later), args)):
        job.args = args
        job.run().due = job.run().due if later is None else world.now + later


def _update(world: World, job: Job, when: Once | None, args: dict[str, Any]) -> None:
    with warnings.catch_warnings(record=True, action="always") as said:
        world.client.update(job.id, when, args=args)
    dropped = any("has dropped the stored memo" in str(each.message) for each in said)
    expect(dropped == ("memo" in job.args), f"the update has replaced {job.args} by {args}, with the warnings {said}")


@step(0.7)
def cancel_job(world: World, dice: Dice) -> None:
    job, running = dice.one(job for job in living(world) if not job.declared), dice.chance(0.5)
    world.say(f"cancel {job} with running={running}")
    cancel_members(world, job, world.client.cancel(job.id, running=running))
    for waiter in world.model.waiters(job):
        if waiter.waits and waiter.alive and not (waiter.regardless or job.alive):
            expect(world.client.get(waiter.id).state == "cancelled", f"the cancel has not reached {waiter}")


@step(1.5, since=DEPTH)
def cancel_running(world: World, dice: Dice) -> None:
    job = dice.one(each.message.run.job for each in world.attempts if not each.message.run.job.declared)
    world.say(f"cancel {job}, and let its attempt go on")
    cancel_members(world, job, world.client.cancel(job.id))


@step(1, since=DEPTH)
def pause_schedule(world: World, dice: Dice) -> None:
    job = dice.one(job for job in living(world) if job.hours and not job.paused)
    world.say(f"pause {job}")
    pause(world, job)


@step(0.5)
def trigger(world: World, dice: Dice) -> None:
    job = dice.one(job for job in living(world) if job.recurring and not job.alone)
    world.say(f"trigger {job}")

    def request() -> None:
        job.run(world.client.trigger(job.id).key.scheduled_for).extra = True

    changes(world, job, request)


@step(2)
def redrive(world: World, dice: Dice) -> None:
    """Redrives a dead run. A job that was replaced stays ended. One that has only lost its key stays out."""
    holders, dead = world.model.holders, [run for run in world.model.runs("dead") if not run.job.doubtful]
    revive(world, dice.one(run for run in dead if run.job.replaced or holders.get(run.job.key, run.job) is run.job))


@step(4, since=DEPTH)
def redrive_kept_out(world: World, dice: Dice) -> None:
    """Redrives a job that has lost its key to `keep`. It gets the key back, unless the job that has it is alive."""
    revive_kept_out(world, dice.one(run for run in world.model.runs("dead") if run.job.kept_out))


def _line_up_again(world: World, job: Job) -> None:
    """A redriven job goes to the end of its line. If others need it, it stops in front of the first job that waits for members."""
    model = world.model
    model.line_up(job)
    line = model.lines[job.order_key]
    waiters = (each for each in model.ahead(job) if each.needs and world.client.get(each.id).needs)
    if model.waiters(job) and (first := next(waiters, None)):
        line.insert(line.index(first), line.pop())


def revive_kept_out(world: World, run: Run, target: str | None = None) -> None:
    job, holder = run.job, world.model.holders[run.job.key]
    world.say(f"redrive {run}, whose key {holder} has")
    in_front = job in world.model.ahead(holder)  # their order key keeps the two apart, so the holder keeps the key
    flow = world.model.flow(run)
    flow.by_name |= flow.stopped
    if not world.client.redrive(target or job.id, still_wanted=flow.stopped or job.may_be_undone):
        expect(holder.alive and not in_front, f"{job} stays dead, although {holder} has ended or is behind it")
        return
    expect(in_front or not holder.alive, f"{job} is alive again, next to {holder}")
    if not in_front:
        holder.kept_out, job.kept_out, job.key_at = holder.run().state == "dead", False, world.now
        job.replaces = holder.replaces
        world.model.holders[job.key] = job
    run.state, run.due, run.last, run.losses, run.refused = "pending", world.now, False, 0, []
    if job.release_on_dead:
        _line_up_again(world, job)


def revive(world: World, run: Run, from_step: str | None = None, target: str | None = None) -> None:
    world.say(f"redrive {run}" + (f" from step {from_step}" if from_step else ""))
    flow = world.model.flow(run)
    flow.by_name |= flow.stopped
    world.client.redrive(
        target or run.job.id + (run.tick and f"@{run.tick}"),
        from_step=from_step,
        still_wanted=bool(from_step) or flow.stopped or run.job.may_be_undone,
    )
    if run.job.replaced:
        return
    run.state, run.job.paused = "pending", run.job.paused and run.job.recurring
    run.due, run.last, run.losses, run.refused = world.now, False, 0, []
    if run.job.release_on_dead:
        _line_up_again(world, run.job)


@step(3, since=300_000)
def retry_now(world: World, dice: Dice) -> None:
    """Ends the wait of a retrying run. Its delayed message stays in the broker, and comes all the same."""
    row = dice.one(sorted(world.client.runs(state="retrying"), key=itemgetter("job_id", "scheduled_for")))
    run, key = world.model.jobs[row["job_id"]].run(row["scheduled_for"]), RunKey(row["job_id"], row["scheduled_for"])
    world.say(f"retry {run} now")
    expect(world.client.retry(key) == [key], f"{run} is retrying, but its wait does not end")
    run.due = min(run.due, world.now)


@step(0.4)
def pause_queue(world: World, dice: Dice) -> None:
    queue = dice.one(job.queue for job in living(world))
    world.say(f"pause queue {queue}")
    world.client.pause_queue(queue)
    world.model.paused_queues.add(queue)
    world.model.pauses[f"queue:{queue}", None] = NEVER


@step(1.5, always=True)
def resume_queue(world: World, dice: Dice) -> None:
    queue = dice.one(sorted(world.model.paused_queues))
    world.say(f"resume queue {queue}")
    world.client.resume_queue(queue)
    forget_pauses(world, (f"queue:{queue}", None))


# Limits, as `rota limits` changes them.


def some_scope(world: World, dice: Dice) -> Scope:
    """A limit that a job has to pass, or the part of it for the job's customer."""
    return dice.choice([*world.model.rules(dice.one(living(world)))]).scope


def change_limit(world: World, change: SetLimit | UnsetLimit | PauseLimit) -> None:
    world.say(repr(change))
    world.client.run(world.client.store.limits(change))


@step(1.5)
def set_limit(world: World, dice: Dice) -> None:
    scope = some_scope(world, dice)
    name, value = dice.choice((("running", 1), ("running", 2), ("running", 1000), ("rate", "1/m"), ("rate", "50/s")))
    change_limit(world, SetLimit(*scope, **{name: value}))
    world.model.overrides[scope][name] = per_second(value, name) if name == "rate" else value


@step(0.5)
def unset_limit(world: World, dice: Dice) -> None:
    unset(world, dice.one(scope for scope, numbers in world.model.overrides.items() if numbers))


def unset(world: World, scope: Scope) -> None:
    change_limit(world, UnsetLimit(*scope))
    for other, numbers in world.model.overrides.items():
        if scope in {other, (other[0], None)}:
            numbers.clear()


@step(0.6)
def pause_limit(world: World, dice: Dice) -> None:
    (name, customer), seconds = some_scope(world, dice), dice.choice((None, 300))
    change_limit(world, PauseLimit(name, seconds, "ann", key=customer))
    world.model.pauses[name, customer] = NEVER if seconds is None else world.now + timedelta(seconds=seconds)
    for queue in (
        each["name"] for each in world.client.status().queues if (name, customer) == (f"queue:{each['name']}", None)
    ):
        (world.model.paused_queues.discard if seconds else world.model.paused_queues.add)(queue)


@step(1, always=True)
def resume_limit(world: World, dice: Dice) -> None:
    end_pause(world, dice.one(scope for scope, until in world.model.pauses.items() if until > world.now))


def end_pause(world: World, scope: Scope) -> None:
    change_limit(world, PauseLimit(scope[0], 0, "ann", key=scope[1]))
    forget_pauses(world, scope)


def forget_pauses(world: World, scope: Scope) -> None:
    world.model.paused_queues -= {queue for queue in world.model.paused_queues if scope == (f"queue:{queue}", None)}
    for other in [other for other in world.model.pauses if scope in {other, (other[0], None)}]:
        del world.model.pauses[other]
