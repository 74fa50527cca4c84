"""`on_dead`: the steps that let runs die and loops go on, and what it promises."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from rota import NoRetry
from rota.workers.execution.context import RunContext
from rota.workers.simulated import EndlessLease

from tests.crossings.apps import VERSIONS
from tests.crossings.dice import SHOP, step
from tests.crossings.model import HISTORY, Job, expect
from tests.crossings.steps_of_nodes import work
from tests.crossings.steps_of_programs import line_up
from tests.crossings.world import Promise

if TYPE_CHECKING:
    from rota import App

    from tests.crossings.dice import Dice
    from tests.crossings.model import Run
    from tests.crossings.world import Open, World

LOOP = ("poll", "restart")
ALERT = "alert"


@step(4, always=True, since=SHOP)
def die(world: World, dice: Dice) -> None:
    attempt = dice.one(each for each in world.attempts if each.message.run.job.queue == "shop")
    world.say("an attempt fails")
    world.end(attempt, NoRetry("never"))


@step(6, always=True, since=SHOP)
def loop(world: World, dice: Dice) -> None:
    """A loop makes a few rounds, if nothing holds them. Each one stores the next, or dies and is restarted by its `on_dead`."""
    attempt = dice.one(each for each in world.attempts if each.message.run.job.handler in LOOP)
    for _ in range(dice.randint(1, 6)):
        before = set(world.model.jobs)
        if dice.chance(0.4 if attempt.message.run.job.handler == "poll" else 0.1):
            world.say("a loop fails")
            world.end(attempt, NoRetry("never"))
        else:
            _go_on(world, dice, attempt)
        new = world.model.jobs.keys() - before
        world.tell("stepped")
        work(world, dice)
        world.tell("stepped")
        attempt = next((each for each in world.attempts if each.message.run.job.id in new), None)
        if attempt is None or attempt.message.run.job.handler not in LOOP:
            return


def _go_on(world: World, dice: Dice, attempt: Open) -> None:
    run, number = attempt.message.run, next(world.model.numbers)
    args = {"n": number, "customer": dice.choice(dice.customers)}
    job = Job("", f"job-{number}", "shop", "poll", args, world.now, stems=run.job.bequest, **dice.order())
    job.after_alert = run.job.after_alert
    world.say(f"{job} follows {run}")
    call = attempt.worker.app.handlers["poll"].call(**args)
    RunContext(attempt.attempt, world.database.pools, EndlessLease()).follow(call, **job.order)
    job.id = attempt.attempt.writes.pending.jobs[-1].id
    world.end(attempt, None)
    _note(world, job)


@step(1, since=SHOP)
def drop_handler(world: World, dice: Dice) -> None:
    """A deploy drops a handler that has jobs. These die after an hour."""
    dice.one(run for run in world.model.runs("pending") if run.job.handler == "charge")
    old = dice.one(filter(None, [[each for each in world.workers if each.app.name == "shop"]]))
    world.say(f"worker {world.start_worker(VERSIONS['shop'][2]).node} of shop v2 replaces the others")
    for worker in old:
        world.remove_worker(worker, killed=False)
    work(world, dice)
    world.tell("stepped")
    world.say("2 hours pass")
    world.wait(timedelta(hours=2))
    work(world, dice)


def _note(world: World, job: Job) -> None:
    world.model.jobs[job.id] = job
    job.run().due = world.now
    line_up(world, job)


class EachDeathIsHeardOfOnce(Promise):
    """A death stores one job for the `on_dead` of its handler, and one for that of its app, unless that could cause a loop."""

    def buried(self, run: Run) -> None:
        rows = [row for row in self.world.client.jobs(queue="shop") if row["id"] not in self.model.jobs]
        rows = [row for row in rows if _tells_of(row["args"]["dead"], run)]
        heard = [row["handler"] for row in rows]
        for of_app in (False, True):
            its, right = [each for each in heard if (each == ALERT) == of_app], self._listeners(run, of_app=of_app)
            expect(len(its) < 2 and (its or [None])[0] in right, f"{its} hear that {run} is dead, not one of {right}")
        for row in rows:
            dead, name = row["args"]["dead"], f"job-{next(self.model.numbers)}"
            expect(dead["args"] == run.job.args, f"{heard} hear that {run} has died with {dead['args']}")
            self.world.say(f"  {name} tells {row['handler']} of it")
            job = Job(row["id"], name, "shop", row["handler"], row["args"], self.world.now, run.job.tenant, stems=run)
            job.after_alert = job.handler == ALERT
            _note(self.world, job)

    def _listeners(self, run: Run, *, of_app: bool) -> set[str | None]:
        """One of these handlers has to be called for a death. None means that no call is also right."""
        job = run.job
        live = [app for app in self.model.apps if app.name == job.queue]
        killed = [self.model.gone[-1]] if run.losses and self.model.gone[-1].name == job.queue else []
        right = {each for apps in (live, live + killed) if apps for each in _declared(apps, job.handler, of_app=of_app)}
        if of_app and not job.after_alert:
            return right
        if job.stems is None or (cause := job.stems.job.run(job.stems.tick)).state == "succeeded":
            return right
        forgotten = cause.ended and cause.job.submitted < self.world.now - HISTORY
        return {None, *right} if forgotten else {None}


def _declared(apps: list[App], name: str, *, of_app: bool) -> set[str | None]:
    if of_app:
        return {app.dead_handler.name for app in apps if app.dead_handler} - {name} or {None}
    own = {app.handlers[name].on_dead.name for app in apps if name in app.handlers and app.handlers[name].on_dead}
    return own or {None}


def _tells_of(dead: dict[str, str], run: Run) -> bool:
    same_tick = not run.tick or datetime.fromisoformat(dead["scheduled_for"]) == datetime.fromisoformat(run.tick)
    return dead["job_id"] == run.job.id and same_tick
