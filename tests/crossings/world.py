"""A store with a client, a scheduler, workers and a broker. Each event goes to the promises first, and then into the model."""

from __future__ import annotations

from contextvars import copy_context
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from rota import Client, RetryAfter
from rota.sched.base.ids import RunKey
from rota.sched.handlers.exceptions import Suspend
from rota.sched.scheduler.simulated import DEFAULTS, SimulatedScheduler
from rota.workers.attempts.attempt import Attempt
from rota.workers.execution.context import RunContext
from rota.workers.simulated import EndlessLease, SimulatedWorker

from tests.crossings.apps import START, VERSIONS, script
from tests.crossings.model import Model, expect

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota import App
    from rota.sched.model.attempts import Dispatch, End

    from tests.crossings.apps import Do, Wait
    from tests.crossings.model import Run
    from tests.crossings.stores import Postgres, Sqlite

INSTANT = timedelta(milliseconds=1)
"""The time that each action of a node takes."""


class Promise:
    """Watches a world, and raises a `Finding` if Rota breaks its word. The model does not know the event yet."""

    def __init__(self, world: World) -> None:
        self.world, self.model = world, world.model

    def published(self, run: Run) -> None: ...

    def began(self, run: Run, attempt: Attempt) -> None: ...

    def returning(self, attempt: Open) -> None:
        """A handler runs to its end, unless a wait suspends it."""

    def ended(self, run: Run, error: Exception | None, end: End) -> None: ...

    def died(self, run: Run, reason: str) -> None:
        """A run is dead, although the machine has not let it fail."""

    def buried(self, run: Run) -> None:
        """A run is dead, for whatever reason. The model knows that already."""

    def stepped(self) -> None:
        """A step is over."""


class ReportingScheduler(SimulatedScheduler):
    """Reports the consumers of each queue with its heartbeats, as a scheduler with a broker does."""

    def __init__(self, world: World) -> None:
        super().__init__(world.client)
        self._world = world

    def beat(self) -> None:
        served = [queue for worker in self._world.workers for queue in worker.queues]
        queues = {queue: {"ready": 0, "consumers": served.count(queue), "capped": False} for queue in VERSIONS}
        self._run(self._store.beat(self.node, {"queues": queues}))


@dataclass(eq=False)
class Message:
    """A message in the broker. It reaches a worker from `visible` on."""

    run: Run
    dispatch: Dispatch
    visible: datetime


@dataclass(eq=False)
class Open:
    """An attempt that has begun and not ended. `script` has the steps and waits that its handler has not passed."""

    worker: SimulatedWorker
    attempt: Attempt
    message: Message
    ctx: RunContext
    script: list[Do | Wait]
    met: set[str]


@dataclass(eq=False)
class World:
    """All parts of a seed.

    consumers: schedulers report which queues have workers.
    busy: the workers that take no messages for now.
    staffed: when each queue last got its first worker, or lost its last.
    lost: the attempts of killed workers.
    settled: the scheduler has published all that it can, and nothing has happened since.
    maintained: the time of the latest housekeeping.
    """

    database: Sqlite | Postgres
    client: Client
    consumers: bool
    model: Model = field(default_factory=Model)
    promises: Sequence[Promise] = ()
    scheduler: SimulatedScheduler | None = None
    workers: list[SimulatedWorker] = field(default_factory=list)
    busy: list[SimulatedWorker] = field(default_factory=list)
    staffed: dict[str, datetime] = field(default_factory=dict)
    messages: list[Message] = field(default_factory=list)
    attempts: list[Open] = field(default_factory=list)
    lost: list[Open] = field(default_factory=list)
    settled: bool = False
    maintained: datetime = START
    log: list[str] = field(default_factory=list)

    def say(self, text: str) -> None:
        self.log.append(f"{self.now:%m-%d %H:%M:%S}  {text}")

    def tell(self, event: str, *facts: Any) -> None:
        for promise in self.promises:
            getattr(promise, event)(*facts)

    # Time.

    @property
    def now(self) -> datetime:
        return self.database.now

    def tick(self, span: timedelta = INSTANT) -> None:
        self.database.set_clock(self.now + span)
        self.settled = False

    def wait(self, span: timedelta) -> None:
        """Lets time pass. The nodes then do their periodic duties, but nobody claims or begins a run."""
        self.tick(span)
        for worker in self.workers:
            worker.beat()
            if span >= timedelta(minutes=10):
                worker.announce()
        if self.scheduler is not None:
            if span >= timedelta(minutes=1):
                self.scheduler.run_housekeeping()
                self.maintained = self.now
            self.scheduler.sweep()

    # Nodes.

    def start_scheduler(self) -> None:
        self.scheduler = ReportingScheduler(self) if self.consumers else SimulatedScheduler(self.client)
        self.wait(timedelta(minutes=1))

    def start_worker(self, app: App) -> SimulatedWorker:
        self._note_staff(app)
        self.workers.append(SimulatedWorker(self.client, app, pools=self.database.pools))
        self.model.apps.append(app)
        if self.consumers and self.scheduler is not None:
            self.scheduler.beat()
        return self.workers[-1]

    def serves(self, queue: str) -> bool:
        return any(queue in worker.queues for worker in self.workers)

    def _note_staff(self, app: App) -> None:
        if not self.serves(app.name):
            self.staffed[app.name] = self.now

    def remove_worker(self, worker: SimulatedWorker, *, killed: bool) -> None:
        """Stops or kills a worker. The broker delivers the messages of a killed worker's attempts again."""
        self.workers.remove(worker)
        self._note_staff(worker.app)
        for lost in [each for each in self.attempts if each.worker is worker]:
            if not killed:
                self.end(lost, None)
                continue
            self.attempts.remove(lost)
            self.lost.append(lost)
            self.messages.append(lost.message)
            run = lost.message.run
            run.state, run.losses = "cancelled" if run.last else "pending", run.losses + 1
        if killed:
            for _ in range(4):  # sweeps that are a lease apart declare nobody dead
                self.wait(timedelta(seconds=DEFAULTS.lease / 2))
        else:
            worker.leave()
            self.wait(INSTANT)
        self.model.apps.remove(worker.app)
        self.model.gone.append(worker.app)
        self._notice_deaths()

    # The path of a run.

    def publish(self) -> None:
        """The scheduler publishes all that it can."""
        while self.scheduler is not None and not self.settled:
            self.tick()
            self.database.wake(self.scheduler)
            found = sorted(self.scheduler.claim(), key=lambda each: (each.job_id, each.scheduled_for))
            self.settled = not found
            for dispatch in found:
                expect(dispatch.job_id in self.model.jobs, f"job {dispatch.job_id} runs, but nobody has submitted it")
                run = self.model.jobs[dispatch.job_id].run(dispatch.scheduled_for)
                self.say(f"  published {run}")
                self.tell("published", run)
                run.published = True
                self.messages.append(Message(run, dispatch, self.now))

    def takers(self, message: Message) -> list[SimulatedWorker]:
        """The workers that can get a message now."""
        free = (each for each in self.workers if each not in self.busy)
        return [each for each in free if message.dispatch.queue in each.queues and message.visible <= self.now]

    def deliver(self, message: Message, worker: SimulatedWorker) -> None:
        """A worker gets a message. The attempt stays open, unless its handler refuses the arguments."""
        self.tick()
        self.messages.remove(message)
        run, attempt = message.run, worker.begin(message.dispatch)
        if not isinstance(attempt, Attempt):
            if attempt.state is not None and attempt.dispatch == message.dispatch.dispatch:
                self._defer(message, max(1.0, attempt.seconds))
            if run.job.handler not in worker.app.handlers and run.state == "pending":
                self.say(f"  worker {worker.node} lacks the handler of {run}")
                run.refused.append(self.now)
                self._notice_deaths()
            return
        self.say(f"  worker {worker.node} began {run}")
        self.tell("began", run, attempt)
        run.state = "running"
        ctx = RunContext(attempt, self.database.pools, EndlessLease())
        self.attempts.append(Open(worker, attempt, message, ctx, script(worker.app), set()))
        try:
            with patch("rota.workers.execution.call_handler._check_return"):  # its script is yet to be played
                copy_context().run(ctx.invoke)
        except Exception as error:  # noqa: BLE001 - `judge` decides
            run.refused.append(self.now)
            self.end(self.attempts[-1], error, wanted=False)

    def end(self, attempt: Open, error: Exception | None, *, wanted: bool = True) -> None:
        """Ends an attempt with success, or with an error that the machine has `wanted` or not. A suspended one falls asleep."""
        if error is None:
            self.tell("returning", attempt)
        if attempt.attempt.asleep:
            error = Suspend()
        elif halt := attempt.attempt.halt:
            expect(self.model.flow(attempt.message.run).stopped, f"{attempt.message.run} has halted: {halt.error}")
            error = halt.error
        self.tick()
        run, end = attempt.message.run, attempt.worker.end(attempt.attempt, None, error, defers=True)
        self.attempts.remove(attempt)
        self.say(f"  {run} ended with {error!r}: {end.kind}")
        self.tell("ended", run, error, end)
        if end.kind == "dead" and not wanted:
            self.tell("died", run, end.reason)
        if end.sleeps:
            self._fall_asleep(run, attempt.script[0].name)
        elif end.kind in {"retry", "snooze"}:
            run.state, run.due = "cancelled" if run.last else "pending", self.now + timedelta(seconds=end.seconds)
            if not end.redispatch:
                self._defer(attempt.message, end.seconds)
        else:
            expect(end.kind != "cancelled" or run.last, f"{run} is cancelled, but nobody has asked for that")
            run.state = "cancelled" if run.last and end.kind == "dead" and not self._dead(run) else end.kind
        if run.state == "dead":
            self.tell("buried", run)
        if isinstance(error, RetryAfter) and error.limit and (limit := attempt.attempt.handler.limit):
            scope = limit.name, run.job.args["customer"] if error.limit == "key" else None
            self.model.pause(scope, self.now + timedelta(seconds=error.seconds))

    def _fall_asleep(self, run: Run, name: str) -> None:
        flow = self.model.flow(run)
        flow.asleep = wait = flow.steps[name]
        run.state, run.losses, run.job.expires = "cancelled" if run.last else "pending", 0, None
        run.due = self.now if flow.signal_for(wait) else max(self.now, wait.until)

    def _defer(self, message: Message, seconds: float) -> None:
        self.messages.append(Message(message.run, message.dispatch, self.now + timedelta(seconds=seconds)))

    def _dead(self, run: Run) -> bool:
        return bool(self.client.get(run.job.id).dead)

    def _notice_deaths(self) -> None:
        for row in self.client.dead():
            run = self.model.jobs[row["job_id"]].run(row["scheduled_for"])
            if run.state != "dead":
                self.say(f"  {RunKey(run.job.name, row['scheduled_for'])} is dead: {row['reason']}")
                self.tell("died", run, row["reason"])
                run.state = "dead"
                self.tell("buried", run)
