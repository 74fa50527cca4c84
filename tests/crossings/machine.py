"""Takes the steps of a seed, and then lets every job run that is left."""

from __future__ import annotations

from contextlib import closing, suppress
from datetime import timedelta
from typing import TYPE_CHECKING

from rota import Client

from tests.crossings import (
    backfills,
    batches,
    causes,
    deaths,
    flows,
    lines,
    promises,
    steps_of_nodes,
    steps_of_operators,
    steps_of_programs,
)
from tests.crossings.apps import VERSIONS
from tests.crossings.dice import SHOP, Dice, Impossible
from tests.crossings.model import Finding, expect
from tests.crossings.stores import seeded_store
from tests.crossings.world import World

if TYPE_CHECKING:
    from tests.crossings.dice import Step
    from tests.crossings.model import Run

STEPS = 120
"""The number of steps of a seed."""
PROMISES = (
    batches.JobsWaitForTheirMembers,  # first, because the others need what it learns
    lines.KeysKeepTheirOrder,
    backfills.BackfillsLeaveTheScheduleAlone,
    deaths.EachDeathIsHeardOfOnce,
    promises.OneEffectForEachTick,
    promises.WritesCommitWithTheirRun,
    flows.StepsTakeEffectOnce,
    promises.NoTickIsLost,
    promises.NoJobDiesByItself,
    promises.OldDataNeverWins,
    promises.NothingPausedRuns,
    promises.NoLimitIsExceeded,
    promises.RatesHoldBetweenStarts,
    promises.BreakersJudgeTheService,
    causes.RunsWaitForACause,
)


def cross(url: str, seed: int) -> list[str]:
    """Runs a seed on an empty store, and returns what has happened. Raises a `Finding` with the steps that led to it."""
    with seeded_store(url, seed) as database, closing(Client(database.store, "ann")) as client:
        world, dice = World(database, client, consumers=seed >= SHOP), Dice(seed)
        world.promises = [promise(world) for promise in PROMISES]
        try:
            for first in (steps_of_nodes.start_scheduler, steps_of_nodes.start_worker, steps_of_programs.submit):
                _take(first, world, dice)
            taken = 0
            while taken < STEPS:
                with suppress(Impossible):
                    _take(dice.step(), world, dice)
                    taken += 1
            _clear_the_way(world, dice.apps)
            _run_the_rest(world)
        except Exception as error:
            replay = f"make crossings SEED={seed} STORE={type(database).__name__.lower()} MINUTES=0"
            raise Finding("\n".join([*world.log, f"{type(error).__name__}: {error}", replay])) from error
        return world.log


def _take(step: Step, world: World, dice: Dice) -> None:
    world.tick()
    step(world, dice)
    world.tell("stepped")


def _clear_the_way(world: World, apps: list[str]) -> None:
    """Ends all pauses, finishes the deploys, and redrives or discards dead members and the dead jobs that block a key."""
    model = world.model
    world.say("the last deploy")
    if world.scheduler is None:
        world.start_scheduler()
    for worker in list(world.workers):
        world.remove_worker(worker, killed=False)
    for app in apps:
        world.start_worker(VERSIONS[app][-1])
    pending = [run.job for run in model.runs("pending")]  # the last run of a schedule outlives it
    for job in model.jobs.values():
        if job.paused and (job.alive or job in pending):
            steps_of_operators.resume(world, job)
    while model.paused_queues:
        world.client.resume_queue(model.paused_queues.pop())
    for scope in [scope for scope, until in model.pauses.items() if until > world.now + timedelta(days=1)]:
        steps_of_operators.end_pause(world, scope)
    _clear_dead(world, model.runs("dead"))


def _clear_dead(world: World, dead: list[Run]) -> None:
    """Redrives or discards the dead runs for which others wait."""
    for run in dead:
        if run.job.blocks or any(job.alive and run.job in job.needs for job in world.model.jobs.values()):
            stays_out = run.job.key or run.job.doubtful
            stays_out = stays_out or (run.job.blocks and run.job.replaced)
            (batches.discard if stays_out else steps_of_operators.revive)(world, run)


def _run_the_rest(world: World) -> None:
    """Every run that is alive has to succeed, or to stop after a deploy. Under the tightest limit, one of them starts in each round."""
    left = world.model.runs("pending")
    rounds = 2 * len(left) + 5 + len(list(world.client.runs()))  # the model does not know held ticks
    stalled = False
    for _ in range(rounds * (3 if world.serves("trip") else 1)):  # its runs sleep twice
        if not left:
            return
        flows.signal_the_rest(world)
        due = min((run.due for run in left if not (run.job.waits or world.model.ahead(run.job))), default=world.now)
        if stalled:  # a run that is due may wait for a sleeping run of its schedule
            due = min((run.due for run in flows.sleepers(world)), default=due)
        world.wait(max(timedelta(seconds=62), due - world.now))
        world.publish()
        world.tell("stepped")
        for message in list(world.messages):
            if takers := world.takers(message):
                world.deliver(message, takers[0])
        stalled = not world.attempts
        for attempt in list(world.attempts):
            world.end(attempt, None)
        _clear_dead(world, [run for run in world.model.runs("dead") if world.model.flow(run).stopped])
        left = [run for run in left if run.alive]
    expect(not left, f"these runs never start: {[*map(str, left)]}")
