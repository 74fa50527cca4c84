"""Why a run may wait. A run without such a cause has to be published, and `explain` must not name another."""

from __future__ import annotations

import re
from collections import Counter
from datetime import timedelta
from typing import TYPE_CHECKING

from rota.sched.base.ids import short

from tests.crossings.apps import START, VERSIONS
from tests.crossings.model import expect
from tests.crossings.world import Promise

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime

    from rota.sched.client.explain import Reason

    from tests.crossings.model import Job, Rule, Run
    from tests.crossings.world import Message, World

PACE = timedelta(seconds=0.2)
"""The time by which a rate may be late."""
DEFERRED = timedelta(seconds=61)
"""The longest pause after a worker has lacked a handler."""
FIGURES = timedelta(seconds=1.1)
"""The time until a scheduler acts on the first worker of a queue, or on the loss of its last."""
PATIENCE = timedelta(seconds=3.1)
"""The time for which a run keeps its slot in a queue without workers."""
CAUSES = {
    "paused": {"paused", "queue paused"},
    "not_due": {"not due"},
    "replaces": {"replaces"},
    "no_scheduler": {"no scheduler"},
    "no_worker": {"no worker"},
    "needs": {"members"},
    "dead_member": {"dead member"},
    "order_blocked": {"blocked key"},
}
"""Codes of `explain`, each with the causes that make it true."""


class RunsWaitForACause(Promise):
    """Checks all waiting runs when the scheduler has nothing left to publish, and a few explanations of each situation."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._published: list[tuple[datetime, Job, str | None]] = []
        self._waited: dict[Job, datetime] = {}
        """When each job last had a message. A rate counts from then."""
        self._explained: Counter[object] = Counter()

    def published(self, run: Run) -> None:
        self._published.append((self.world.now, run.job, run.job.customer))

    def stepped(self) -> None:
        self._waited |= {message.run.job: self.world.now for message in self._slots()}
        for run in self.model.runs("pending"):
            if not run.job.recurring:
                causes = self._causes(run)
                expect(causes or not self.world.settled, f"{run} is not published, although nothing holds it")
                situation = frozenset(causes), self.world.settled, run.published
                self._explained[situation] += 1
                if self._explained[situation] in {1, 10}:
                    self._check_explanation(run, causes)

    def _check_explanation(self, run: Run, causes: set[str]) -> None:
        reasons = self.world.client.explain(run.job.id)
        for each in [each for each in reasons if each.text.startswith("It needs job ")]:
            reasons.remove(each)
            named = [member for member in _below(run.job) if each.text.startswith(f"It needs job {short(member.id)}")]
            expect(named, f"explain says of {run}, which does not wait for this member: {each}")
            true = each.code not in CAUSES or self._causes(named[0].run()) & CAUSES[each.code] or named[0].waits
            expect(true or named[0].run().state == "running", f"explain says of {run}: {each}, but that is not true")
        self._check_place(run.job, reasons)
        reasons = [each._replace(text="") if each.text.startswith("It waits behind") else each for each in reasons]
        said = f"explain says of {run}, which waits for {sorted(causes)}: {[each[:2] for each in reasons]}"
        codes, limits = {each.code for each in reasons}, re.findall(r"[Ll]imit (\S+) holds", said)
        expect(not codes & {"succeeded", "running", "dead", "cancelled", "unknown"}, said)
        for code in codes & CAUSES.keys():
            expect(causes & CAUSES[code], f"{said}, but {code} is not true")
        idle = self._slots() != self.world.messages  # these keep their slots until another run can start
        if (
            self.world.settled
            and not idle
            and not causes & {"paused", "queue paused", "no worker", "new worker", "replaces"}
        ):
            expect({f"limit {name}" for name in limits} <= causes, f"{said}, but the limit has room")
        if not causes & {"published", "deferred", "not due", "members", "order"}:
            for cause, code in (("paused", "paused"), ("queue paused", "paused"), ("no scheduler", "no_scheduler")):
                expect(cause not in causes or code in codes, f"{said}, and misses the cause {cause!r}")

    def _check_place(self, job: Job, reasons: list[Reason]) -> None:
        """`explain` has to count the jobs ahead, and to name the first one."""
        ahead = self.model.ahead(job)
        found = (re.match(r"It waits behind (\w+) jobs? .*? The first is job (\S+):", each.text) for each in reasons)
        right = [("one" if len(ahead) == 1 else str(len(ahead)), short(ahead[0].id))] if ahead else []
        same = [each.groups() for each in found if each] == right
        expect(same, f"{job} waits behind {[*map(str, ahead)]}, but explain says {reasons}")

    def _causes(self, run: Run) -> set[str]:
        world, job, now = self.world, run.job, self.world.now
        facts = {
            "paused": job.paused,
            "queue paused": job.queue in self.model.paused_queues,
            "not due": run.due > now,
            "no scheduler": world.scheduler is None,
            "no worker": not any(app.name == job.queue and job.handler in app.handlers for app in self.model.apps),
            "new worker": world.consumers and not self._is_known(job.queue),
            "published": any(message.run is run for message in world.messages),
            "deferred": run.refused and run.refused[-1] + DEFERRED > now,
            "members": job.waits,
            "dead member": any(member.run().state == "dead" for member in _below(job)),
            "order": self.model.ahead(job),
            "blocked key": any(each.blocks for each in (job, *self.model.ahead(job))),
            "expired": job.may_expire(now),
            "replaces": any(old.run().state == "running" for old in job.replaces),
        }
        return {*(cause for cause, true in facts.items() if true), *self._full_limits(job)}

    def _is_known(self, queue: str) -> bool:
        return self.world.staffed.get(queue, START) + FIGURES < self.world.now

    def _slots(self) -> list[Message]:
        """The messages that may have a slot. Those of a queue without workers soon give it to the other queues."""
        world = self.world
        recent = {job.queue for at, job, _ in self._published if at + PATIENCE > world.now}
        idle = {queue for queue in VERSIONS if world.consumers and not world.serves(queue) and self._is_known(queue)}
        return [message for message in world.messages if message.run.job.queue not in idle - recent]

    def _full_limits(self, job: Job) -> Iterator[str]:
        for rule in self.model.rules(job):
            if self.model.paused(rule, self.world.now) or self._full(rule):
                yield f"limit {rule.name}"

    def _full(self, rule: Rule) -> bool:
        """Whether a limit may be without room. Each message counts as a slot, although some are no longer valid."""
        world, covers = self.world, self.model.covers
        waiting = sum(covers(rule, message.run.job) for message in self._slots())
        active = waiting + sum(covers(rule, attempt.message.run.job) for attempt in world.attempts)
        if active >= (rule.running or 1e9) or (active and rule.scope in self.model.opened):
            return True
        if rule.rate is None:
            return False
        since = world.now - PACE - timedelta(seconds=1 / rule.rate)
        waiting += sum(covers(rule, job) for job, at in self._waited.items() if at > since)
        recent = (job for at, job, customer in self._published if at > since and rule.customer in {None, customer})
        return bool(waiting) or any(rule.name in self.model.limits(job) for job in recent)


def _below(job: Job) -> list[Job]:
    """The members that a job waits for, and those that they wait for."""
    return [each for member in job.awaited for each in (member, *_below(member))] if job.waits else []
