"""The invariants of the state machine. `causes.py` has the promises about runs that wait."""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from rota import NotFound
from rota.sched.model.limits.gates import stored_key
from rota.sched.model.states import LOSSES_LIMIT
from rota.sched.scheduler.simulated import DEFAULTS

from tests.crossings.apps import BREAKER, CAMPAIGN_END, WRITERS
from tests.crossings.model import expect
from tests.crossings.world import Promise

if TYPE_CHECKING:
    from rota.sched.model.attempts import End
    from rota.workers.attempts.attempt import Attempt

    from tests.crossings.model import Job, Rule, Run, Scope
    from tests.crossings.world import World


class OneEffectForEachTick(Promise):
    """A tick begins only when it is due, with its latest arguments, and never again after its end."""

    def began(self, run: Run, attempt: Attempt) -> None:
        job, args = run.job, attempt.arguments()
        expect(run.state == "pending", f"{run} began, although it is {run.state}")
        expect(run.due <= self.world.now, f"{run} began before {run.due}")
        expect(args == job.args, f"{run} began with {args}, not with {job.args}")
        others = [str(other) for other in job.runs.values() if other.state == "running"]
        expect(not (job.alone and others), f"{run} overlaps {others}")

    def published(self, run: Run) -> None:
        job = run.job
        if job.most and not run.extra:
            same = [each for each in self.model.jobs.values() if each.name == job.name]  # those of all deploys
            ticks = [str(tick) for each in same for tick in each.runs.values() if not tick.extra]
            expect(len(ticks) <= job.most, f"{job} has max_runs={job.most}, but the runs {ticks}")
        if job.name == "campaign" and not run.extra:
            expect(datetime.fromisoformat(run.tick) <= CAMPAIGN_END, f"{run} is after the end of its schedule")


class WritesCommitWithTheirRun(Promise):
    """The store has the row and the following job of each attempt that has succeeded, and of no other."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._fences: dict[Run, int] = {}
        self._owed: list[tuple[str, int]] = []

    def began(self, run: Run, attempt: Attempt) -> None:
        self._fences[run] = attempt.run.fence

    def ended(self, run: Run, error: Exception | None, end: End) -> None:
        if run.job.handler not in WRITERS:
            return
        if error is None:
            expect(end.kind == "succeeded", f"the writes of {run} have failed: {end.error}")
            self._owed.append((run.job.id, self._fences[run]))
        with self.world.database.engine.connect() as connection:
            jobs = "rota.job" if connection.dialect.name == "postgresql" else "rota_job"
            rows = sorted(map(tuple, connection.exec_driver_sql("select job, fence from effect")))
            followers = connection.exec_driver_sql(f"select count(*) from {jobs} where queue = 'receipts'").scalar()
        expect(rows == sorted(self._owed), f"the rows are {rows}, but these attempts have succeeded: {self._owed}")
        expect(followers == len(rows), f"{followers} jobs follow {len(rows)} runs")


class NoTickIsLost(Promise):
    """Each recent tick of a schedule is published, or `explain` says what has happened to it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._known: set[str] = set()

    def stepped(self) -> None:
        for job in self.model.jobs.values():
            if job.hours and job.alive and not job.most and job.runs:
                self._check(job, max((t for t, run in job.runs.items() if not run.extra), default=None))

    def _check(self, job: Job, latest: str | None) -> None:
        for back in (1, 2, 3) if latest else ():
            tick = datetime.fromisoformat(latest) - timedelta(hours=job.hours * back)
            target = f"{job.id}@{tick:%FT%T.%fZ}"
            if target not in self._known and tick > max(job.submitted, self.world.now - timedelta(days=13)):
                self._known.add(target)
                try:
                    code = self.world.client.explain(target)[0].code
                except NotFound:
                    code = "unknown"
                expect(code != "unknown", f"explain does not know the tick {tick} of {job}")
                expect(code != "skipped" or target[37:] not in job.runs, f"{tick} of {job} has run and is skipped")


class NoJobDiesByItself(Promise):
    """Only lost workers and an hour without a worker that understands a run may kill it."""

    def died(self, run: Run, reason: str) -> None:
        unknown = run.refused and (self.world.now - run.refused[0]).total_seconds() >= DEFAULTS.unknown_after
        expect(unknown or run.losses >= LOSSES_LIMIT, f"{run} is dead: {reason}")


class OldDataNeverWins(Promise):
    """A job waits for those that it has replaced. They count as cancelled, so they never begin again."""

    def began(self, run: Run, attempt: Attempt) -> None:
        for old in run.job.replaces:
            expect(old.run().state != "running", f"{run} began next to {old}, which it has replaced")


class NothingPausedRuns(Promise):
    """No attempt begins under the pause of its job, queue or limit."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._redriven: set[Run] = set()

    def published(self, run: Run) -> None:
        job = run.job
        expect(job.queue not in self.model.paused_queues, f"{run} is published, although its queue is paused")
        exempt = run.published or (run.extra and not (run.backfilled and job.alone))
        expect(exempt or not job.paused, f"{run} is published, although it is paused")

    def buried(self, run: Run) -> None:
        self._redriven.add(run)

    def began(self, run: Run, attempt: Attempt) -> None:
        asked = run in self._redriven or (run.extra and not run.backfilled)
        expect(asked or not run.job.paused, f"{run} began, although it is paused")
        expect(run.job.queue not in self.model.paused_queues, f"{run} began, although its queue is paused")
        for rule in self.model.rules(run.job):
            expect(not self.model.paused(rule, self.world.now), f"{run} began, although {rule} is paused")


class NoLimitIsExceeded(Promise):
    """Each start fits all limits that are in force at that moment."""

    BURST = 3
    """The starts that a rate may be ahead: one that waits for a worker in each queue, and the next one."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._starts: defaultdict[Rule, list[datetime]] = defaultdict(list)

    def began(self, run: Run, attempt: Attempt) -> None:
        now = self.world.now
        for rule in self.model.rules(run.job):
            others = [str(other) for other in self.model.runs("running") if self.model.covers(rule, other.job)]
            expect(len(others) < (rule.running or 1e9), f"{run} began next to {others}, but {rule} is {rule.running}")
            if rule.rate:
                self._starts[rule].append(now)
                for starts, at in enumerate(reversed(self._starts[rule]), 1):
                    most = self.BURST + rule.rate * ((now - at).total_seconds() + 0.2)
                    expect(starts <= most, f"{starts} runs began since {at}, but {rule} is {rule.rate * 60:g}/m")


class RatesHoldBetweenStarts(Promise):
    """Runs that were published under a rate begin that far apart, however long their messages have waited."""

    EARLY = 0.03
    """The seconds by which a start may be ahead."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._rates: dict[Run, set[tuple[Scope, float]]] = {}
        self._latest: dict[tuple[Scope, float], datetime] = {}

    def _rates_of(self, run: Run) -> set[tuple[Scope, float]]:
        return {(rule.scope, rule.rate) for rule in self.model.rules(run.job) if rule.rate}

    def published(self, run: Run) -> None:
        self._rates[run] = self._rates_of(run)

    def began(self, run: Run, attempt: Attempt) -> None:
        for scope, rate in self._rates.get(run, set()) & self._rates_of(run):
            if latest := self._latest.get((scope, rate)):
                gap = (self.world.now - latest).total_seconds()
                expect(
                    gap >= 1 / rate - self.EARLY, f"{run} began {gap} s after another, but {scope} has {rate * 60:g}/m"
                )
            self._latest[scope, rate] = self.world.now


class BreakersJudgeTheService(Promise):
    """A closed breaker opens only after enough faults among the recent attempts of all workers. A quiet hour closes it."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._faults: defaultdict[Scope, list[bool]] = defaultdict(list)
        self._busy_at: dict[Scope, datetime] = {}

    def _scope(self, run: Run) -> Scope | None:
        limit = next((limit for limit in self.model.declared(run.job) if limit.breaker), None)
        return limit and (limit.name, run.job.args["customer"] if limit.breaker.per_key else None)

    def stepped(self) -> None:
        now = self.world.now
        self._busy_at |= {self._scope(run): now for run in self.model.runs("pending", "running") if run.due < now}
        for scope, at in self._busy_at.items():
            if now - at > timedelta(hours=1):
                self._faults.pop(scope, None)
                self.model.opened.discard(scope)

    def ended(self, run: Run, error: Exception | None, end: End) -> None:
        if (scope := self._scope(run)) is None:
            return
        self._faults[scope].append(isinstance(error, ConnectionError))
        if self._faults[scope][-1] and (until := self._open_until(scope)):
            recent = self._faults[scope][-2 * BREAKER.of :]
            enough = scope in self.model.opened or sum(recent) >= BREAKER.failures * BREAKER.of
            expect(enough, f"the breaker {scope} is open after these faults and successes: {[*map(int, recent)]}")
            self.model.opened.add(scope)
            self.model.pause(scope, until)

    def _open_until(self, scope: Scope) -> datetime | None:
        client, (name, customer) = self.world.client, scope
        (row,) = (row for row in client.run(client.store.limits(None)) if row["name"] == name)
        if customer is not None:
            row = next((each for each in row["paused_keys"] if each["key"] == stored_key(customer)), {})
        return datetime.fromisoformat(row["paused_until"]) if "breaker" in (row.get("paused_reason") or "") else None
