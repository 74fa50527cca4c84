"""The state machine's steps for schedulers, workers, deploys and the clock."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

from rota import NoRetry, RetryAfter, Snooze

from tests.crossings.apps import VERSIONS, title
from tests.crossings.dice import DEPTH, SHOP, Impossible, step
from tests.crossings.world import Message

if TYPE_CHECKING:
    from tests.crossings.dice import Dice
    from tests.crossings.world import World


@step(4, always=True)
def publish(world: World, dice: Dice) -> None:
    dice.one(filter(None, [world.scheduler]))
    world.say("the scheduler claims")
    world.publish()


@step(8, always=True)
def work(world: World, dice: Dice) -> None:
    """Workers begin the messages that they can get, in any order. Some of these arrive again later."""
    world.say("the workers take messages")
    if dice.chance(0.7):
        world.publish()
    for message in dice.sample(world.messages, len(world.messages)):
        if takers := world.takers(message):
            world.deliver(message, dice.choice(takers))
            if dice.chance(0.05):
                world.messages.append(Message(message.run, message.dispatch, world.now))


@step(4, always=True)
def succeed(world: World, dice: Dice) -> None:
    dice.one(world.attempts)
    world.say("attempts succeed")
    for attempt in dice.sample(world.attempts, dice.randint(1, len(world.attempts))):
        world.end(attempt, None)


@step(2)
def fail(world: World, dice: Dice) -> None:
    attempt = dice.one(world.attempts)
    errors = [ValueError(), ValueError(), ConnectionError(), NoRetry("never"), Snooze("2m"), RetryAfter("5m")]
    if limit := attempt.attempt.handler.limit:
        errors += [RetryAfter("5m", limit=whose) for whose in ((True, "key") if limit.key else (True,))]
    world.say("an attempt fails")
    world.end(attempt, dice.choice(errors))


@step(2, always=True, since=DEPTH)
def fail_for_good(world: World, dice: Dice) -> None:
    """An attempt whose end matters to other jobs fails, mostly for good."""
    jobs = {each: each.message.run.job for each in world.attempts}
    attempt = dice.one(each for each, job in jobs.items() if job.key or job.own or job.cancelled)
    world.say("an attempt fails")
    world.end(attempt, NoRetry("never") if dice.chance(0.7) and not jobs[attempt].cancelled else ValueError())


@step(3)
def service_fails(world: World, dice: Dice) -> None:
    """The service behind a breaker is away, for all workers or for one."""
    guarded = [each for each in world.attempts if (limit := each.attempt.handler.limit) and limit.breaker]
    worker, everywhere = dice.one(guarded).worker, dice.chance(0.5)
    world.say("the service is away" + ("" if everywhere else f" for worker {worker.node}"))
    for attempt in guarded:
        world.end(attempt, ConnectionError() if everywhere or attempt.worker is worker else None)


@step(4, always=True)
def seconds_pass(world: World, dice: Dice) -> None:
    span = timedelta(seconds=dice.choice((2, 31, 31, 61, 61, 130, 400)))
    world.say(f"{span} pass")
    world.wait(span)


@step(1)
def days_pass(world: World, dice: Dice) -> None:
    span = timedelta(hours=dice.choice((2, 2, 25, 72, 8 * 24, 16 * 24)))
    world.say(f"{span} pass")
    world.wait(span)


@step(1.5, always=True)
def start_worker(world: World, dice: Dice) -> None:
    """Starts a worker of any version, mostly of an app that gets jobs."""
    if len(world.workers) >= 4:
        raise Impossible
    app = dice.choice(VERSIONS[dice.choice(dice.handlers)[0] if dice.chance(0.8) else dice.choice(dice.apps)])
    world.say(f"a worker of {title(app)} starts")
    world.say(f"  it is worker {world.start_worker(app).node}")


@step(0.7, always=True)
def stop_worker(world: World, dice: Dice) -> None:
    worker = dice.one(world.workers)
    world.say(f"worker {worker.node} ends its attempts and stops")
    world.remove_worker(worker, killed=False)


@step(2, always=True, since=SHOP)
def serve_queue(world: World, dice: Dice) -> None:
    """A queue with jobs gets its first worker."""
    queue = dice.one(run.job.queue for run in world.model.runs("pending") if not world.serves(run.job.queue))
    app = dice.choice(VERSIONS[queue])
    world.say(f"worker {world.start_worker(app).node} of {title(app)} starts")


@step(1, always=True, since=SHOP)
def abandon_queue(world: World, dice: Dice) -> None:
    """A queue loses all its workers, while it has jobs and another queue has a worker. The scheduler goes on."""
    served = {worker.app.name for worker in world.workers}
    queue = dice.one(run.job.queue for run in world.model.runs("pending") if {run.job.queue} < served)
    world.say(f"the workers of {queue} end their attempts and stop")
    for worker in [each for each in world.workers if each.app.name == queue]:
        world.remove_worker(worker, killed=False)
    world.publish()
    world.tell("stepped")
    seconds_pass(world, dice)
    world.publish()


@step(1, since=SHOP)
def get_busy(world: World, dice: Dice) -> None:
    dice.one(each for each in world.workers if each not in world.busy)
    world.busy = dice.sample(world.workers, dice.randint(1, len(world.workers)))
    world.say(f"the workers {[each.node for each in world.busy]} are busy")


@step(2, always=True, since=SHOP)
def catch_up(world: World, dice: Dice) -> None:
    """Busy workers take all that has piled up."""
    dice.one(world.busy)
    world.say("no worker is busy")
    world.busy = []
    work(world, dice)
    work(world, dice)


@step(0.5)
def kill_worker(world: World, dice: Dice) -> None:
    worker = dice.one(world.workers if world.scheduler else ())
    world.say(f"worker {worker.node} is killed")
    world.remove_worker(worker, killed=True)


@step(0.5)
def announce_again(world: World, dice: Dice) -> None:
    worker = dice.one(world.workers)
    world.say(f"worker {worker.node} announces its handlers again")
    worker.announce()


@step(0.2)
def stop_scheduler(world: World, dice: Dice) -> None:
    scheduler = dice.one(filter(None, [world.scheduler]))
    world.say("the scheduler stops")
    scheduler.leave()
    world.scheduler = None


@step(6, always=True)
def start_scheduler(world: World, dice: Dice) -> None:
    if world.scheduler is not None:
        raise Impossible
    world.say("a scheduler starts")
    world.start_scheduler()
