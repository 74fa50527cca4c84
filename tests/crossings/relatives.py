"""A second, small machine for children, start-or-signal and `max_delay`. Its handlers are real ones.

The model of `machine.py` knows only jobs that its own steps submit. Here, handlers and schedulers start jobs, too. An attempt
begins, calls its handler and ends in three steps, so that any other step can come between them.
"""

from __future__ import annotations

import json
import random
from collections import Counter
from contextlib import closing
from contextvars import copy_context
from datetime import datetime, timedelta
from itertools import count

from rota import App, ChildFailed, Client, Context, NoRetry, Retry, after
from rota.sched.handlers.exceptions import Suspend
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.workers.attempts.attempt import Attempt
from rota.workers.execution.context import RunContext
from rota.workers.simulated import EndlessLease, SimulatedWorker

from tests.crossings.model import Finding, expect
from tests.crossings.stores import seeded_store

STEPS = 300
MEMBERS = {"claim": 8, "begin": 10, "call": 10, "end": 10, "wait": 2, "kill": 0.3}
USERS = {"found": 0.6, "cancel_family": 0.3, "redrive": 1, "say": 3, "repeat": 0.5, "cancel_chat": 0.3, "change": 3}
MAX_DELAY = timedelta(seconds=60)
WRITE = "insert into step_effect values (:n)"


def cross(url: str, seed: int) -> list[str]:
    """Runs a seed on an empty store, and returns what has happened. Raises a `Finding` with the steps that led to it."""
    with seeded_store(url, seed) as database, closing(Client(database.store, "ann")) as client:
        machine = Machine(database, client, dice := random.Random(seed))
        weights = MEMBERS | {name: weight * dice.choice((0, 1, 1, 3)) for name, weight in USERS.items()}
        try:
            for name in dice.choices([*weights], [*weights.values()], k=STEPS):
                machine.take(name)
            machine.finish()
        except Exception as error:
            replay = f"make crossings SEED={seed} STORE={type(database).__name__.lower()} MINUTES=0"
            raise Finding("\n".join([*machine.log, f"{type(error).__name__}: {error}", replay])) from error
        return machine.log


class Machine:
    """Each relative, signal and change has a number, which its handler writes."""

    def __init__(self, database, client, dice):
        self.database, self.client, self.dice, self.numbers, self.log = database, client, dice, count(1), []
        app, retry = App("kin"), Retry(attempts=1)
        self.handlers = {
            name: app.handler(name=name, retry=retry)(getattr(self, name)) for name in ("relative", "chat", "index")
        }
        self.scheduler, self.worker = SimulatedScheduler(client), SimulatedWorker(client, app, pools=database.pools)
        self.messages, self.begun, self.called = [], [], []
        self.roots, self.trees, self.jobs = {}, {}, {}
        """By number: the jobs of the first parents that are not cancelled, the children of each relative, and its job."""
        self.broken, self.forgiving, self.died, self.cancelled = set(), set(), set(), set()
        self.said, self.dropped, self.appetite = {}, set(), {}
        """The key of each signal, the signals that were cancelled with their job, and the number that each job takes."""
        self.latest, self.series = {}, {}
        """By key: the latest change, and the deadline, due time and job of the changes that have not begun."""

    def take(self, name):
        self.database.set_clock(self.database.now + timedelta(milliseconds=1))
        if (what := getattr(self, name)()) is not None:
            self.log.append(f"{self.database.now:%H:%M:%S.%f}  {name} {what}")

    def pop(self, things):
        return things.pop(self.dice.randrange(len(things)))

    def running(self):
        return self.begun + [attempt for attempt, *_ in self.called]

    def effects(self):
        with self.database.engine.begin() as connection:
            return Counter(connection.exec_driver_sql("select token from step_effect").scalars())

    # Handlers.

    def relative(self, ctx: Context, n: int) -> int:
        if n in self.broken:
            raise NoRetry("broken")
        calls = [self.handlers["relative"].call(each) for each in self.trees[n]]
        if n in self.forgiving:
            got = ctx.call_all("all", calls, return_exceptions=True)
        else:
            got = [ctx.call("first", calls[0]), *ctx.call_all("rest", calls[1:])] if calls else []
        for child, result in zip(self.trees[n], got, strict=True):
            fits = child in self.died if isinstance(result, ChildFailed) else result == child in self.effects()
            expect(fits, f"{n} has got {result!r} from {child}")
        ctx.write(WRITE, {"n": n})
        return n

    def chat(self, ctx: Context, key: str) -> None:
        for turn in range(self.appetite.setdefault(ctx.job_id, self.dice.choice((0, 1, 1, 1, 2, 2, 5, 5)))):
            if (n := ctx.wait_for("message", name=f"message {turn}", timeout=30, default=None)) is None:
                return
            expect(self.said[n] == key, f"signal {n} has reached {key}")
            ctx.step(f"hear {turn}", ctx.write, WRITE, {"n": n})
            if n % 7 == 0:
                raise NoRetry("poisoned")

    def index(self, ctx: Context, key: str, n: int) -> None:
        ctx.write(WRITE, {"n": n})

    # Members.

    def claim(self):
        self.database.wake(self.scheduler)
        found = []
        while more := self.scheduler.claim():
            found += more
        self.messages += sorted(found, key=lambda each: each.job_id)
        published, busy = {each.job_id for each in self.messages}, {args(each).get("key") for each in self.running()}
        for key, (_, due, job) in self.series.items():
            expect(
                due > self.database.now or job in published or key in busy, f"{key} was due at {due}, and still waits"
            )
        return len(found) or None

    def begin(self):
        if not (self.messages and isinstance(attempt := self.worker.begin(self.pop(self.messages)), Attempt)):
            return None
        self.begun.append(attempt)
        job, key, n = attempt.run.key.job_id, args(attempt).get("key"), args(attempt).get("n")
        if n in self.trees:
            expect(self.jobs.setdefault(n, job) == job, f"{n} has two jobs")
            expect(n not in self.cancelled, f"{n} begins, although its family is cancelled")
        elif n:
            expect(n == self.latest[key], f"{key} begins with {n}, and not with {self.latest[key]}")
            self.series.pop(key, None)
        return named(attempt)

    def call(self):
        if not self.begun:
            return None
        attempt = self.pop(self.begun)
        try:
            outcome = copy_context().run(RunContext(attempt, self.database.pools, EndlessLease()).invoke), None
        except (NoRetry, Suspend) as error:
            outcome = None, error
        self.called.append((attempt, *outcome))
        return f"{named(attempt)}: {outcome}"

    def end(self):
        if not self.called:
            return None
        attempt, *outcome = self.pop(self.called)
        if (end := self.worker.end(attempt, *outcome)).kind == "dead":
            self.died.add(args(attempt).get("n"))
        return f"{named(attempt)}: {end.kind} {end.reason or ''}"

    def wait(self):
        self.database.set_clock(self.database.now + timedelta(seconds=(seconds := self.dice.choice((1, 4, 20, 45)))))
        self.worker.beat()
        self.scheduler.sweep()
        if seconds == 45:
            self.scheduler.run_housekeeping()
        return seconds

    def kill(self):
        lost, self.begun, self.called = self.running(), [], []
        self.worker.leave()
        self.scheduler.sweep()
        self.worker = SimulatedWorker(self.client, self.worker.app, pools=self.database.pools)
        return [*map(named, lost)]

    # Parents.

    def grow(self, levels):
        n = next(self.numbers)
        self.trees[n] = [self.grow(self.dice.randrange(levels)) for _ in range(levels and self.dice.randint(1, 3))]
        if self.dice.random() < 0.2:
            (self.forgiving if levels else self.broken).add(n)
        return n

    def family(self, n):
        return {n}.union(*map(self.family, self.trees[n]))

    def needed(self, n):
        """The relatives that have succeeded if `n` has."""
        return {n}.union(
            *(self.needed(each) for each in self.trees[n] if not (n in self.forgiving and each in self.died))
        )

    def found(self):
        n = self.grow(self.dice.randint(1, 3))
        self.roots[n] = self.client.submit(self.handlers["relative"].call(n)).id
        return {each: self.trees[each] for each in sorted(self.family(n))}, self.broken, self.forgiving

    def parents(self, *states):
        return [n for n, job in self.roots.items() if self.client.get(job).state in states]

    def cancel_family(self):
        if not (alive := self.parents("sleeping", "waiting", "running")):
            return None
        self.client.cancel(self.roots.pop(n := self.pop(alive)), members=True)
        self.cancelled |= self.family(n)
        return n

    def revive(self, n):
        before = {row["job_id"] for row in self.client.dead()}
        self.client.redrive(self.roots[n])
        strangers = before - {row["job_id"] for row in self.client.dead()} - {*map(self.jobs.get, self.family(n))}
        expect(not strangers, f"the redrive of {n} has also redriven {strangers}")

    def redrive(self):
        if not (dead := self.parents("dead")):
            return None
        n = self.pop(dead)
        if self.dice.random() < 0.7:
            self.broken -= self.family(n)
        self.revive(n)
        return n

    # Start or signal.

    def send(self, n, on_conflict):
        key = self.said[n]
        options = {"key": key, "on_conflict": on_conflict, "signal": ("message", n), "signal_key": str(n)}
        job = self.client.submit(self.handlers["chat"].call(key), after(self.dice.choice((0, 0, 0, 10))), **options)
        return f"{n} to {key} with {on_conflict}: {job.id}"

    def say(self):
        self.said[n := next(self.numbers)] = self.dice.choice(("chat a", "chat b"))
        return self.send(n, "replace" if self.dice.random() < 0.1 else "keep")

    def repeat(self):
        return self.send(self.dice.choice([*self.said]), "keep") if self.said else None

    def cancel_chat(self):
        if not self.said:
            return None
        view = self.client.get(self.dice.choice([*self.said.values()]))
        if view.state in {"running", "dead"} or not (view.job or view.runs):
            return None
        self.client.cancel(view.id)
        self.dropped |= (dropped := unread(view))
        return view.id, dropped

    # Debouncing.

    def change(self):
        key, delay, now = (
            self.dice.choice(("index a", "index b")),
            self.dice.choice((0, 5, 50, 3600)),
            self.database.now,
        )
        self.latest[key] = n = next(self.numbers)
        call, deadline = self.handlers["index"].call(key, n), self.series.get(key, [now + MAX_DELAY])[0]
        job = self.client.submit(call, after(delay), key=key, on_conflict="replace", max_delay=MAX_DELAY).id
        self.series[key] = deadline, min(deadline, now + timedelta(seconds=delay)), job
        view = self.client.get(job)
        due = datetime.fromisoformat((view.job or view.runs[0])["scheduled_for"])
        expect(due <= deadline, f"{key} is due at {due}, after its deadline {deadline}")
        expect(due == self.series[key][1] or deadline <= now, f"{key} is due at {due}, and not after {delay} s")
        return f"{key} to {n} after {delay} s: {job}"

    # The end.

    def drain(self):
        """Runs all jobs. There is no housekeeping, which would wake a parent that the end of its child has not."""
        for _ in range(200):
            self.take("claim")
            if not (self.messages or self.running() or [*self.client.runs()] or [*self.client.jobs()]):
                return
            if not self.messages:
                self.database.set_clock(self.database.now + timedelta(seconds=31))
                self.worker.beat()
            for name, things in (("begin", self.messages), ("call", self.begun), ("end", self.called)):
                while things:
                    self.take(name)
        raise Finding(f"these runs never end: {[*self.client.runs()]}")

    def finish(self):
        self.broken.clear()
        self.drain()
        for n in self.parents("dead"):
            self.log.append(f"the last redrive of {n}")
            self.revive(n)
        self.drain()
        expect(self.parents("succeeded") == [*self.roots], "a parent has not succeeded after its redrive")
        effects, kept = self.effects(), set()
        for row in self.client.dead():
            if row["handler"] == "chat" and "was started for signal 'message'" in row["reason"]:
                kept |= unread(self.client.get(row["job_id"]))
        owed = (self.said.keys() - self.dropped - kept).union(self.latest.values(), *map(self.needed, self.roots))
        expect(not (lost := owed - effects.keys()), f"{lost} had no effect")
        expect(not (twice := effects - Counter(effects.keys())), f"{[*twice]} had several effects")
        expect(not (both := effects.keys() & (self.dropped | kept)), f"{both} had an effect, and stayed with a job")


def args(attempt):
    return json.loads(attempt.run.args)


def named(attempt):
    return f"{attempt.run.handler} {attempt.run.args} {attempt.run.key.job_id}"


def unread(view):
    return {each["value"] for each in view.signals if each["taken_by"] is None}
