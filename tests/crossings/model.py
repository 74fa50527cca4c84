"""The state machine's model of jobs and limits, built from its own requests and from the observations of its members.

The model shares no rule with Rota. The promises compare the two.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from tests.crossings.apps import START

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from rota import App, Limit

NEVER = START + timedelta(days=365_000)
HISTORY = timedelta(days=13)
"""The store knows each run for at least this time after its end."""
FAILED = ("cancelled", "expired", "discarded")

Scope = tuple[str, str | None]
"""The name of a limit, and a customer or None for all."""


class Finding(AssertionError):  # noqa: N818 - the word of the reports
    """Rota has broken a promise."""


def expect(holds: object, otherwise: str) -> None:
    if not holds:
        raise Finding(otherwise)


@dataclass(eq=False)
class Job:
    """A job or a schedule.

    hours: the time between the ticks of a submitted schedule. None for other jobs.
    alone: its runs must not overlap.
    over: it is a schedule that a user or a deploy has ended.
    replaces: the earlier jobs with its key.
    most: the `max_runs` of a schedule.
    expect, expires: these options, if it has them.
    missed_live: the live ticks that were published, ended without success, and were then backfilled.
    needs: its members.
    own: it was stored as a member, and has no key.
    doubtful: it may count as replaced, because its batch is. The machine does not redrive it.
    kept_out: it is dead, and `keep` has given its key to a later job.
    key_at: when a redrive has given it its key back.
    stems: the run whose death has caused it, directly or through other jobs.
    after_alert: it is a job of the app's `on_dead`, or stems from one.
    waits: no scheduler has released it yet.
    explained: the states of its members when `explain` was last checked.
    behind_at: when it was last seen behind another job of its order key. `expires` counts from its turn.
    runs: the runs of a schedule that were published, by tick. Another job has its one run from its submit on, under "".
    """

    id: str
    name: str
    queue: str
    handler: str
    args: dict[str, Any]
    submitted: datetime
    tenant: str | None = None
    key: str | None = None
    recurring: bool = False
    declared: bool = False
    hours: int | None = None
    alone: bool = False
    most: int | None = None
    expect: timedelta | None = None
    expires: timedelta | None = None
    missed_live: int = 0
    needs: list[Job] = field(default_factory=list)
    own: bool = False
    doubtful: bool = False
    kept_out: bool = False
    key_at: datetime = START
    regardless: bool = False
    stems: Run | None = None
    after_alert: bool = False
    waits: bool = False
    explained: list[str] = field(default_factory=list)
    order_key: str | None = None
    release_on_dead: bool = False
    behind_at: datetime = START
    paused: bool = False
    cancelled: bool = False
    over: bool = False
    replaced: bool = False
    replaces: list[Job] = field(default_factory=list)
    runs: dict[str, Run] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"{self.name} ({self.queue}.{self.handler})"

    def run(self, tick: str = "") -> Run:
        tick = tick if self.recurring else ""
        return self.runs.setdefault(tick, Run(self, tick, "cancelled" if self.cancelled else "pending"))

    @property
    def alive(self) -> bool:
        return not (self.cancelled or self.over) if self.recurring else self.run().alive

    @property
    def customer(self) -> str | None:
        return self.args.get("customer")

    @property
    def order(self) -> dict[str, Any]:
        """The options of its submit that concern its order."""
        return {"order_key": self.order_key, "release_on_dead": self.release_on_dead} if self.order_key else {}

    @property
    def may_be_undone(self) -> bool:
        """Some version of its handler has its own `on_dead`, so a redrive may need `still_wanted`."""
        return self.handler in {"poll", "charge"}

    @property
    def blocks(self) -> bool:
        return bool(self.order_key) and not self.release_on_dead and self.run().state == "dead"

    @property
    def bequest(self) -> Run | None:
        """The death from which the jobs stem that its success stores. A success of the handler that has died settles that."""
        return self.stems if self.stems and self.stems.job.handler != self.handler else None

    @property
    def awaited(self) -> list[Job]:
        """The members that keep it from running."""
        return [job for job in self.needs if (job.alive if self.regardless else job.run().state != "succeeded")]

    @property
    def stuck(self) -> bool:
        """Whether it waits only for dead jobs, directly or through others. For a job with `regardless`, it counts as dead."""
        waits = self.waits and self.alive and not (self.regardless or self.paused) and self.awaited
        return bool(waits) and all(job.run().state == "dead" or job.stuck for job in self.awaited)

    @property
    def may_run(self) -> bool:
        return all(self.regardless and job.stuck for job in self.awaited)

    @property
    def keyed_at(self) -> datetime:
        return max(self.submitted, self.key_at)

    def may_expire(self, now: datetime) -> bool:
        return self.expires is not None and now >= max(self.submitted, self.behind_at) + self.expires

    def cancel(self) -> None:
        """Ends the runs that wait. No attempt follows those that are running."""
        self.cancelled = True
        for run in self.runs.values():
            run.last = True
            if run.state == "pending":
                run.state = "cancelled"


@dataclass(eq=False)
class Run:
    """A tick of a job.

    due: the time before which it must not begin.
    published: a scheduler has published it at least once.
    extra: a user has triggered or backfilled it.
    stopped: the end of its latest attempt.
    last: the attempt that is running must not be followed by another.
    refused: the times at which workers did not know its handler or an argument.
    """

    job: Job
    tick: str
    state: Literal["pending", "running", "succeeded", "dead", "cancelled", "expired", "discarded"]
    due: datetime = START
    published: bool = False
    extra: bool = False
    backfilled: bool = False
    stopped: datetime = START
    last: bool = False
    losses: int = 0
    refused: list[datetime] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.job}{self.tick and '@'}{self.tick}"

    @property
    def alive(self) -> bool:
        return self.state in {"pending", "running"}

    @property
    def ended(self) -> bool:
        return self.state in {"succeeded", *FAILED}


@dataclass
class Stored:
    """A step or a wait. The `value` of a wait is `Suspend` until it has ended."""

    value: Any
    until: datetime = NEVER
    signals: tuple[str, ...] = ()


@dataclass
class Signal:
    name: str
    value: int
    key: str | None
    sent: datetime
    taken: bool = False


@dataclass
class Flow:
    """The steps and the signals of a tick, the oldest first. A backfill of a cancelled tick continues with them.

    asleep: the wait that has ended the latest attempt, until the next one begins.
    renewed: the current attempt follows a sleep, or has stored a step.
    failed: the steps that have ever raised an error.
    stopped: the latest attempt has not met a stored call.
    by_name: the run was still wanted after such a stop.
    """

    steps: dict[str, Stored] = field(default_factory=dict)
    signals: list[Signal] = field(default_factory=list)
    asleep: Stored | None = None
    renewed: bool = False
    failed: set[str] = field(default_factory=set)
    stopped: bool = False
    by_name: bool = False

    def signal_for(self, wait: Stored) -> Signal | None:
        fitting = (each for each in self.signals if each.name in wait.signals and each.sent <= wait.until)
        return next((each for each in fitting if not each.taken), None)


class Rule(NamedTuple):
    """The numbers of a limit for all its runs, or for those of one customer. `rate` counts per second."""

    name: str
    customer: str | None
    running: int | None
    rate: float | None

    @property
    def scope(self) -> Scope:
        return self.name, self.customer

    def __str__(self) -> str:
        return f"limit {self.name}" + (f" for {self.customer!r}" if self.customer else "")


@dataclass
class Model:
    """All that the machine knows.

    apps: the version of each live worker.
    gone: the versions of the workers that have ended, in order.
    holders: the latest job of each key.
    overrides: the numbers that users have set, by limit and customer.
    pauses: the ends of pauses, by limit and customer.
    opened: the breakers that may be open or half open.
    applied: the version whose schedules were stored last.
    tokens: the writes of all steps that were stored, in order.
    lines: the jobs of each order key in the order of their places, with those that have left.
    """

    jobs: dict[str, Job] = field(default_factory=dict)
    apps: list[App] = field(default_factory=list)
    gone: list[App] = field(default_factory=list)
    holders: dict[str, Job] = field(default_factory=dict)
    paused_queues: set[str] = field(default_factory=set)
    overrides: defaultdict[Scope, dict[str, Any]] = field(default_factory=lambda: defaultdict(dict))
    pauses: dict[Scope, datetime] = field(default_factory=dict)
    applied: App | None = None
    opened: set[Scope] = field(default_factory=set)
    flows: dict[tuple[str, str], Flow] = field(default_factory=dict)
    tokens: list[int] = field(default_factory=list)
    lines: dict[str, list[Job]] = field(default_factory=dict)
    numbers: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    def runs(self, *states: str) -> list[Run]:
        return [run for job in self.jobs.values() for run in job.runs.values() if run.state in states]

    def flow(self, run: Run) -> Flow:
        return self.flows.setdefault((run.job.id, run.tick), Flow())

    def waiters(self, member: Job) -> list[Job]:
        return [job for job in self.jobs.values() if member in job.needs]

    def above(self, member: Job) -> list[Job]:
        """The jobs that need a job, at all depths."""
        return list(dict.fromkeys(each for job in self.waiters(member) for each in (job, *self.above(job))))

    def below(self, job: Job) -> list[Job]:
        """The jobs that a job needs, at all depths."""
        return list(dict.fromkeys(each for member in job.needs for each in (member, *self.below(member))))

    def parts(self, job: Job) -> list[Job]:
        """The live members at all depths that certainly exist only for a job."""
        own = [each for each in job.needs if each.own and each.alive and self.waiters(each) == [job]]
        return [part for each in own for part in (each, *self.parts(each))]

    def line_up(self, job: Job) -> None:
        """Gives a job the last place of its order key, if it has one."""
        if key := job.order_key:
            self.lines[key] = [*(each for each in self.lines.get(key, ()) if each is not job), job]

    def line(self, key: str | None) -> list[Job]:
        return [job for job in self.lines.get(key, ()) if job.alive or job.blocks]

    def ahead(self, job: Job) -> list[Job]:
        line = self.line(job.order_key)
        return line[: line.index(job)] if job in line else []

    def blockers(self) -> list[Job]:
        return [job for key in self.lines for job in self.line(key) if job.blocks]

    def declared(self, job: Job) -> list[Limit]:
        """The limits that the live workers declare for a job's handler. Without such a worker, the last one counts.

        Until an app has had a worker, its jobs look like those of the other app's handler, submitted to another queue.
        """
        known = any(app.name == job.queue for app in (*self.apps, *self.gone))
        live, gone = (
            [
                app.handlers[job.handler]
                for app in apps
                if (app.name == job.queue) == known and job.handler in app.handlers
            ]
            for apps in (self.apps, self.gone)
        )
        return [handler.limit for handler in live or gone[-1:] if handler.limit]

    def limits(self, job: Job) -> list[str]:
        """The names of the limits that a job has to pass."""
        tenant = [f"tenant:{job.tenant}"] if job.tenant else []
        return [*sorted({limit.name for limit in self.declared(job)}), f"queue:{job.queue}", *tenant]

    def rules(self, job: Job) -> Iterator[Rule]:
        """The rules that a job has to pass. Of several versions, the stricter one counts. Users override the code."""
        in_code = [handler.limit for app in self.apps for handler in app.handlers.values() if handler.limit]
        for name in self.limits(job):
            versions = [limit for limit in in_code if limit.name == name]
            yield self._rule(name, None, versions)
            if any(limit.key for limit in versions):
                yield self._rule(name, job.args["customer"], [limit.each for limit in versions if limit.each])

    def _rule(self, name: str, customer: str | None, versions: list[Any]) -> Rule:
        numbers = {each: _least(getattr(version, each) for version in versions) for each in ("running", "rate")}
        return Rule(name, customer, **numbers | self.overrides[name, customer])

    def covers(self, rule: Rule, job: Job) -> bool:
        return rule.name in self.limits(job) and rule.customer in {None, job.customer}

    def pause(self, scope: Scope, until: datetime) -> None:
        """Pauses a limit or one of its customers, unless it has a longer pause."""
        self.pauses[scope] = max(until, self.pauses.get(scope, until))

    def paused(self, rule: Rule, now: datetime) -> bool:
        return self.pauses.get(rule.scope, now) > now


def _least(numbers: Iterable[float | None]) -> float | None:
    return min(filter(None, numbers), default=None)
