"""Order keys: the steps that block and free a line, and what a line promises.

Programs give order keys to their usual jobs (`Dice.order`), so all other steps reach these jobs, too. The model keeps the lines.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota import NoRetry
from rota.sched.base.ids import short

from tests.crossings.batches import discard
from tests.crossings.dice import ORDER, step
from tests.crossings.model import expect
from tests.crossings.steps_of_operators import resume, revive, revive_kept_out
from tests.crossings.steps_of_programs import submit_under_key
from tests.crossings.world import Promise

if TYPE_CHECKING:
    from rota.workers.attempts.attempt import Attempt

    from tests.crossings.dice import Dice
    from tests.crossings.model import Job, Run
    from tests.crossings.world import World


@step(2, always=True, since=ORDER)
def die_in_line(world: World, dice: Dice) -> None:
    attempt = dice.one(each for each in world.attempts if each.message.run.job.order_key)
    world.say("an attempt fails")
    world.end(attempt, NoRetry("never"))


@step(4, always=True, since=ORDER)
def hand_over(world: World, dice: Dice) -> None:
    """The first job of a line succeeds, and the scheduler claims at once. No sweep has mended the line in between."""
    attempt = dice.one(each for each in world.attempts if world.model.line(each.message.run.job.order_key)[1:])
    world.say("the first job of a line succeeds")
    world.end(attempt, None)
    world.tell("stepped")
    world.publish()


@step(1, since=ORDER)
def cancel_blocker(world: World, dice: Dice) -> None:
    job = dice.one(world.model.blockers())
    world.say(f"cancel {job}, which is dead")
    expect(world.client.cancel(job.id).runs == 1, f"the cancel has not ended {job}")
    job.run().state = "discarded"


@step(4, since=ORDER)
def replace_blocker(world: World, dice: Dice) -> None:
    job = dice.one(job for job in world.model.blockers() if world.model.holders.get(job.key) is job)
    submit_under_key(world, dice, job.key, ("replace",))


@step(3, always=True, since=ORDER)
def unblock(world: World, dice: Dice) -> None:
    """A user asks why a job waits behind a dead one, and does what `explain` says. That has to free the key."""
    model = world.model
    first = dice.one(model.blockers())
    job, run, holder = dice.one(model.line(first.order_key)[1:]), first.run(), model.holders.get(first.key, first)
    reasons = [each for each in world.client.explain(job.id) if each.text.startswith("It waits behind")]
    said = f"{job} waits behind {first}, which is dead, but explain says {reasons}"
    expect([each.code for each in reasons] == ["order_blocked"], said)
    world.say(f"explain says of {job}: {reasons[0].remedy}")
    _, verb, target = reasons[0].remedy.split()
    refused = first.replaced or (holder is not first and holder.alive and first not in model.ahead(holder))
    verb = "redrive" if verb == "show" and (first.may_be_undone or model.flow(run).stopped) else verb
    expect(verb in ({"discard"} if refused else {"redrive", "discard"} if first.doubtful else {"redrive"}), said)
    if verb == "discard":
        discard(world, run, target)
    elif first.kept_out:
        revive_kept_out(world, run, target)
    else:
        revive(world, run, target=target)
    expect(first not in model.blockers(), f"the remedy has not freed the key of {first}")


@step(3, since=ORDER)
def resume_first(world: World, dice: Dice) -> None:
    """`explain` tells a job in a line that the first one is paused, and how to resume that."""
    model = world.model
    lines = [line for line in map(model.line, model.lines) if len(line) > 1]
    first, *others = dice.one(
        each for each in lines if each[0].paused and not (each[0].run().published or each[0].waits)
    )
    job = dice.choice(others)
    remedies = [each.remedy for each in world.client.explain(job.id) if each.text.startswith("It waits behind")]
    right = [[f"rota resume {name}"] for name in (first.id, short(first.id))]
    also_paused = first.queue in model.paused_queues or any(model.paused(r, world.now) for r in model.rules(first))
    expect(remedies in right or also_paused, f"{job} waits behind {first}, which is paused, but is told {remedies}")
    resume(world, first)


class KeysKeepTheirOrder(Promise):
    """Only the first job of a line is published and begins. The status names the lines whose first job is dead.

    A job stays first until it leaves its line, so no two jobs of a key overlap. `causes.py` checks that the first job does not wait.
    """

    def published(self, run: Run) -> None:
        self._check_turn(run.job, "is published")

    def began(self, run: Run, attempt: Attempt) -> None:
        self._check_turn(run.job, "began")

    def _check_turn(self, job: Job, event: str) -> None:
        ahead = [f"{each}: {each.run().state}" for each in self.model.ahead(job)]
        expect(not ahead, f"{job} {event} before {ahead}, which have order key {job.order_key!r}, too")

    def stepped(self) -> None:
        model = self.model
        if not model.lines:
            return
        for key in model.lines:
            for job in model.line(key)[1:]:
                job.behind_at = self.world.now
        status = self.world.client.status()
        known = sorted((job.order_key, job.id, len(model.line(job.order_key)) - 1) for job in model.blockers())
        named = sorted((row["order_key"], row["job_id"], row["behind"]) for row in status.blocked_keys["longest"])
        same = named == known and status.blocked_keys["count"] == len(known)
        expect(same, f"the blocked keys are {known}, but the status has {status.blocked_keys}")
        expect(("order_blocked" in status.degraded) == bool(known), f"{known} are blocked, but: {status.degraded}")
