"""Handlers with steps, sleeps and waits: what moves them on, the signals, and what both promise.

The machine plays the script of a worker's version one part at a time, so anything can happen between two parts. An attempt that has
raised Suspend stays open until the machine ends it. A signal in that time races with the suspension.
"""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from rota import Conflict, NoRetry, NotFound, Refused
from rota.sched.base.errors import Superseded
from rota.sched.handlers.exceptions import Suspend

from tests.crossings.apps import SIGNALS, VERSIONS, Do, Wait, title
from tests.crossings.dice import TRIP, step
from tests.crossings.model import NEVER, Signal, Stored, expect
from tests.crossings.steps_of_nodes import work
from tests.crossings.steps_of_operators import cancel_members, pause, revive
from tests.crossings.world import INSTANT, Promise

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota import Context
    from rota.sched.model.attempts import End
    from rota.workers.attempts.attempt import Attempt

    from tests.crossings.dice import Dice
    from tests.crossings.model import Run
    from tests.crossings.world import Open, World

INSERT = "insert into step_effect (token) values (:token)"
LATE = "late"
"""The default of each wait that has a timeout."""


def target(run: Run) -> str:
    return run.job.id + (run.tick and f"@{run.tick}")


def _effect(ctx: Context, part: Do, token: int, error: Exception | None = None) -> int:
    if part.block:
        with ctx.transaction() as connection:
            connection.execute(sa.text(INSERT), {"token": token})
    else:
        ctx.write(INSERT, {"token": token})
    if error:
        raise error
    return token


def play(world: World, attempt: Open) -> None:
    """Plays the next part of a script, and compares what it returns with the model."""
    world.tick()
    part = attempt.script[0]
    _try(world, attempt, part, _do if isinstance(part, Do) else _wait)
    if not attempt.attempt.halt:
        attempt.script.pop(0)


def _try(world: World, attempt: Open, part: Do | Wait, call: Callable[..., None]) -> None:
    """Makes a call. One without an outcome stops the run if another version has made calls that this attempt has not met."""
    run = attempt.message.run
    flow = world.model.flow(run)
    attempt.met.add(part.name)
    is_new = part.name not in flow.steps or flow.steps[part.name].value is Suspend
    unmet = flow.steps.keys() - attempt.met
    try:
        call(world, attempt, part)
    except NoRetry as error:
        world.say(f"  {run} stops at {part.name}")
        flow.stopped = True
        expect(is_new and (unmet or flow.failed - attempt.met), f"{run} may go on to {part.name}, but: {error}")
    else:
        expect(flow.by_name or not (is_new and unmet), f"{run} has begun {part.name} without {sorted(unmet)}")


def _do(world: World, attempt: Open, part: Do) -> None:
    run, token = attempt.message.run, next(world.model.numbers)
    flow, got = world.model.flow(run), attempt.ctx.step(part.name, _effect, attempt.ctx, part, token)
    world.say(f"  step {part.name} of {run} returns {got}")
    if part.name not in flow.steps:
        flow.steps[part.name], flow.renewed, run.losses, run.job.expires = Stored(token), True, 0, None
        world.model.tokens.append(token)
    expect(got == flow.steps[part.name].value, f"step {part.name} of {run} has stored {flow.steps[part.name].value}")


def _wait(world: World, attempt: Open, part: Wait) -> None:
    run, now = attempt.message.run, world.now
    flow, got = world.model.flow(run), _call(attempt.ctx, part)
    until = NEVER if part.seconds is None else now + timedelta(seconds=part.seconds)
    wait = flow.steps.setdefault(part.name, Stored(Suspend, until))
    if wait.value is Suspend:
        wait.signals = part.signals
        if signal := flow.signal_for(wait):
            wait.value, signal.taken = (signal.name, signal.value), True
        elif wait.until <= now:
            wait.value = LATE
        if wait.value is not Suspend:
            flow.renewed, run.losses, run.job.expires = True, 0, None
    world.say(f"  wait {part.name} of {run} gives {got}")
    expect(got == wait.value, f"wait {part.name} of {run} ends at {wait.until}, and has to give {wait.value}")


def _call(ctx: Context, part: Wait) -> Any:
    limit = {} if part.seconds is None else {"timeout": part.seconds, "default": LATE}
    try:
        if part.signals:
            return ctx.wait_for(part.signals, name=part.name, **limit)
        ctx.sleep(part.name, part.seconds)
    except Suspend:
        return Suspend
    return LATE


def _playing(world: World) -> list[Open]:
    return [each for each in world.attempts if each.script and not each.attempt.halt]


def _runs(world: World, *states: str) -> list[Run]:
    return [run for run in world.model.runs(*states) if run.job.queue == "trip"]


def sleepers(world: World) -> list[Run]:
    return [run for run in _runs(world, "pending") if world.model.flow(run).asleep and run.due > world.now]


@step(6, always=True, since=TRIP)
def go_on(world: World, dice: Dice) -> None:
    attempt = dice.one(_playing(world))
    world.say("a handler goes on")
    for _ in range(dice.randint(1, 4)):
        if attempt in _playing(world):
            play(world, attempt)


@step(4, always=True, since=TRIP)
def resume_run(world: World, dice: Dice) -> None:
    """The time of a sleeping run comes, and its handler runs as far as it can."""
    run = dice.one(run for run in sleepers(world) if run.due < world.now + timedelta(hours=1))
    world.say(f"time passes until {run} wakes")
    world.wait(run.due - world.now)
    work(world, dice)
    for attempt in [each for each in world.attempts if each.message.run is run]:
        world.tell("stepped")
        world.end(attempt, None)


@step(2, since=TRIP)
def fail_in_step(world: World, dice: Dice) -> None:
    """A step raises an error after its write."""
    flow = world.model.flow
    doing = [each for each in _playing(world) if isinstance(each.script[0], Do)]
    attempt = dice.one(each for each in doing if each.script[0].name not in flow(each.message.run).steps)
    part, error = attempt.script[0], ValueError()
    world.say(f"step {part.name} of {attempt.message.run} fails")

    def fail(*_: object) -> None:
        with suppress(ValueError):
            attempt.ctx.step(part.name, _effect, attempt.ctx, part, next(world.model.numbers), error)
            expect(False, "the step has returned, although its function has failed")
        flow(attempt.message.run).failed.add(part.name)

    _try(world, attempt, part, fail)
    world.end(attempt, error)


@step(3, always=True, since=TRIP)
def haunt(world: World, dice: Dice) -> None:
    """A worker that counts as dead has only been frozen. Its handler goes on, and must store nothing and take no signal."""
    attempt = dice.one(each for each in world.lost if each.script and not each.attempt.halt)
    world.lost.remove(attempt)
    world.say(f"a lost attempt of {attempt.message.run} goes on")
    stored = world.model.flow(attempt.message.run)
    with suppress(Superseded, *([NoRetry] if (stored.steps.keys() | stored.failed) - attempt.met else [])):
        if dice.chance(0.5):
            attempt.ctx.step("haunt", _effect, attempt.ctx, Do("haunt", dice.chance(0.5)), next(world.model.numbers))
        else:
            _call(attempt.ctx, Wait("haunt", 60, SIGNALS))
        expect(False, "the store has accepted a step of an attempt that has lost its run")


@step(1.5, since=TRIP)
def change_code(world: World, dice: Dice) -> None:
    """A deploy replaces all workers of runs that have steps."""
    dice.one(run for run in _runs(world, "pending", "running", "dead") if world.model.flow(run).steps)
    old, app = [each for each in world.workers if each.app.name == "trip"], dice.choice(VERSIONS["trip"])
    world.say(f"worker {world.start_worker(app).node} of {title(app)} replaces the others")
    for worker in old:
        world.remove_worker(worker, killed=world.scheduler is not None and dice.chance(0.3))


@step(3, since=TRIP)
def redrive_from_step(world: World, dice: Dice) -> None:
    holders, flow = world.model.holders, world.model.flow
    dead = [run for run in _runs(world, "dead") if not (run.job.doubtful or run.job.replaced)]
    run = dice.one(run for run in dead if flow(run).steps and holders.get(run.job.key, run.job) is run.job)
    names = [*flow(run).steps]
    first = dice.randrange(len(names))
    revive(world, run, from_step=names[first])
    for name in names[first:]:
        value = flow(run).steps.pop(name).value
        flow(run).signals[:] = [each for each in flow(run).signals if (each.name, each.value) != value]


@step(1, since=TRIP)
def hurry_sleeper(world: World, dice: Dice) -> None:
    run = dice.one(sleepers(world))
    world.say(f"retry {run} now, although it sleeps")
    with suppress(Refused):
        expect(not world.client.retry(target(run)), f"the sleep of {run} is cut short")


@step(1.5, always=True, since=TRIP)
def pause_sleeper(world: World, dice: Dice) -> None:
    """Neither its signal nor its time may start a run that was paused in its sleep."""
    run = dice.one(run for run in sleepers(world) if run.job.alive and not run.job.paused)
    world.say(f"pause {run.job}, which sleeps")
    pause(world, run.job)
    if signals := world.model.flow(run).asleep.signals:
        world.tick()
        send(world, run, signals[0])
    if dice.chance(0.5):
        work(world, dice)


@step(0.7, since=TRIP)
def cancel_sleeper(world: World, dice: Dice) -> None:
    job = dice.one(run.job for run in sleepers(world) if not run.tick)
    world.say(f"cancel {job}, which sleeps")
    cancel_members(world, job, world.client.cancel(job.id))
    expect(world.client.get(job.id).state == "cancelled", f"the cancel has not ended {job} at once")


# Signals.


def send(world: World, run: Run, name: str, key: str | None = None, how: str = "by itself") -> None:
    flow, signal = world.model.flow(run), Signal(name, next(world.model.numbers), key, world.now)
    earlier = next((each for each in flow.signals if key and each.key == key), None)
    if earlier and earlier.name == name:
        signal.value = earlier.value
    world.say(f"signal {name}={signal.value} for {run} with key {key} {how}")
    try:
        with world.database.engine.connect() as connection:
            options = {"key": key and f"{key} {run.tick}".strip(), "connection": connection if "and" in how else None}
            sent = world.client.signal(target(run), name, signal.value, **options)
            if how == "and roll back":
                return
            connection.commit()
    except Conflict:
        expect(earlier and earlier.name != name, f"{run} has no other signal with this key")
        return
    except (NotFound, Refused) as error:
        expect(run.ended or run.job.may_expire(world.now), f"{run} is {run.state}, but: {error}")
        return
    expect(sent.duplicate == bool(earlier and earlier.name == name), f"the signal follows {earlier}, and is {sent}")
    if not sent.duplicate:
        expect(not (run.ended or earlier), f"{run} is {run.state} and has {earlier}, but has got the signal")
        flow.signals.append(signal)
        if flow.asleep and run.state == "pending" and name in flow.asleep.signals:
            run.due = min(run.due, world.now)


def _send_somehow(world: World, dice: Dice, run: Run, names: tuple[str, ...]) -> None:
    how = dice.choice(("by itself", "by itself", "and commit", "and roll back"))
    send(world, run, dice.choice(names), dice.choice((None, None, "k")), how)


@step(2, always=True, since=TRIP)
def signal_any_run(world: World, dice: Dice) -> None:
    states = ("pending", "running", "dead") if dice.chance(0.8) else ("succeeded", "cancelled", "expired", "discarded")
    _send_somehow(world, dice, dice.one(_runs(world, *states)), SIGNALS)


@step(3, always=True, since=TRIP)
def signal_sleeper(world: World, dice: Dice) -> None:
    run = dice.one(sleepers(world))
    _send_somehow(world, dice, run, world.model.flow(run).asleep.signals or SIGNALS)
    world.tell("stepped")
    world.publish()


@step(4, always=True, since=TRIP)
def race_suspension(world: World, dice: Dice) -> None:
    """A signal comes after the wait has looked for it, and before the run is asleep."""
    attempt = dice.one(each for each in world.attempts if each.attempt.asleep and each.script[0].signals)
    _send_somehow(world, dice, attempt.message.run, attempt.script[0].signals)
    if dice.chance(0.7):
        world.end(attempt, None)
        world.publish()


@step(3, always=True, since=TRIP)
def race_timeout(world: World, dice: Dice) -> None:
    """A signal comes just before the end of a wait, at that instant, or just after it. The run may be in any state."""
    soon = world.now + 2 * INSTANT, world.now + timedelta(hours=1)
    runs = _runs(world, "pending", "running", "dead")
    waits = [(run, wait) for run in runs for wait in world.model.flow(run).steps.values() if wait.value is Suspend]
    run, wait = dice.one(each for each in waits if each[1].signals and soon[0] < each[1].until < soon[1])
    world.say(f"time passes until a wait of {run} ends")
    world.wait(wait.until - world.now + dice.choice((-1, 0, 1)) * INSTANT)
    world.tell("stepped")
    send(world, run, dice.choice(wait.signals))


def signal_the_rest(world: World) -> None:
    """Ends the waits that have no timeout."""
    for run in sleepers(world):
        if run.due == NEVER:
            world.tick()
            send(world, run, world.model.flow(run).asleep.signals[0])


class StepsTakeEffectOnce(Promise):
    """The store has the write of each step that has returned, and of no other. A step or a sleep renews the attempts.

    The other promises hold a sleeping run to its `due`: it does not begin earlier, and is published then.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._listed: list[Run] = []

    def began(self, run: Run, attempt: Attempt) -> None:
        flow = self.model.flow(run)
        flow.renewed, flow.asleep, flow.stopped = flow.asleep is not None, None, False

    def returning(self, attempt: Open) -> None:
        while attempt in _playing(self.world):
            play(self.world, attempt)

    def ended(self, run: Run, error: BaseException | None, end: End) -> None:
        if run.job.queue != "trip":
            return
        if isinstance(error, ValueError) and self.model.flow(run).renewed:
            expect(end.kind != "dead", f"{run} has died of its first error since a step or a sleep")
        expect(bool(end.sleeps) == isinstance(error, Suspend) or run.last, f"{run} has ended with {end}")
        if end.sleeps and not (run.last or run.tick):
            steps = self.world.client.get(run.job.id).steps  # with a step that has failed before a deploy removed it
            shown = [each["step_name"] for each in steps if each["until"] or not each["error"] if not each["ended_at"]]
            expect(shown == json.loads(end.sleeps), f"{run} sleeps in {end.sleeps}, but shows the waits {shown}")

    def stepped(self) -> None:
        if not any(flow.steps for flow in self.model.flows.values()):
            return
        with self.world.database.engine.connect() as connection:
            rows = sorted(connection.exec_driver_sql("select token from step_effect").scalars())
        expect(rows == self.model.tokens, f"the steps {self.model.tokens} have returned, but {rows} have written")
        if (asleep := sleepers(self.world)) != self._listed:
            self._listed = asleep
            listed = {(row["job_id"], row["scheduled_for"]) for row in self.world.client.runs(state="sleeping")}
            listed |= {(job, "") for job, _ in listed}
            missing = [str(run) for run in asleep if (run.job.id, run.tick) not in listed]
            expect(not missing, f"{missing} sleep, but are not listed so")
