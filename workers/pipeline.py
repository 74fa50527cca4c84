"""A worker's pipeline. It takes each run from the delivery of its message to the acknowledgement.

    receive      a message arrives, and its runs wait for free slots
    begin        the store assigns a batch of runs to this worker, each with its arguments and a new fence
    execute      threads, tasks and processes call the handlers (`executor.py`)
    judge        the handler's result or exception becomes the end of the attempt (`judge_attempt.py`)
    store        the store writes a batch of ends, each only if its fence is still valid
    acknowledge  the broker may now delete the messages

`Pipeline.begin_runs` and `Pipeline.end_runs` are the two halves of the pipeline. They run concurrently, and each
processes one batch after the other. A task or a statement for each single run would cost most of the throughput.

**A write that finds no row is never a reason to acknowledge a message** (rule 2 of docs/explanation/protocol.md). An earlier try may have
succeeded although its answer was lost, and this message may be the only one that the run has. So the store returns the current
state of such a run, and `_explain` decides about the message.

Ends with the writes of `ctx.write` take another way to the store (`committers.py`). An end may first have to wait for
code of its attempt that is still running (`deferred_ends.py`).

`slots.py` decides how many runs may begin. `suspects.py` keeps suspects apart from all other runs.
`messages.py` settles messages, that is, acknowledges, returns or defers them. `breaker_reports.py` reports the failures
of services.
"""

import asyncio
import json
import logging
import math
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from rota.sched.base.errors import RotaError, Superseded, Unreachable
from rota.sched.base.ids import RunKey
from rota.sched.base.random_generator import CHANCE
from rota.sched.base.sizes import FEW
from rota.sched.broker import parked
from rota.sched.broker.messages import PROBE, Delivery
from rota.sched.broker.topology import MAX_DELAY, queue_of
from rota.sched.broker.work import decode
from rota.sched.model.attempts import Begins, Begun, End, Standing, entry
from rota.sched.model.limits.held_runs import AHEAD_SECONDS
from rota.sched.model.limits.rates_at_start import MOMENT
from rota.sched.model.run import UNKNOWN_SECONDS
from rota.sched.model.states import is_idle, of_later_release
from rota.sched.node.lifecycle import Backoff, set_within, tolerant, until_first
from rota.sched.node.stats import Stats, average
from rota.workers.attempts.attempt import NOT_REPEATED, Attempt, Bundle, DeliveredRun
from rota.workers.attempts.judge_attempt import has_failed, judge
from rota.workers.attempts.pending_writes import NOTHING
from rota.workers.attempts.slots import BATCH, Slots
from rota.workers.breaker_reports import BreakerReports
from rota.workers.commits.committers import Committers
from rota.workers.deferred_ends import DeferredEnds
from rota.workers.execution import failure_log
from rota.workers.inbox.earlier_runs import EarlierRuns
from rota.workers.inbox.messages import FairQueue, Messages, WeightedQueue
from rota.workers.processes.locks import Locks
from rota.workers.suspects import LOOK_SECONDS, Suspects
lazy from rota.sched.broker.protocol import Consumer, Publisher
lazy from rota.sched.handlers.handler import Handler
lazy from rota.sched.model.metrics import Refusal
lazy from rota.sched.node.heartbeat import Lease
lazy from rota.sched.node.settings import Settings
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store
lazy from rota.workers.commits.connection_pools import Pools
lazy from rota.workers.execution.executor import Ended, Executor

log = logging.getLogger(__name__)

DOUBT_SECONDS = 120.0
"""The time within which a begin without an answer may still take effect. No statement runs that long."""
LOCKED_SECONDS = 0.2
"""The pause before the worker sends an end again that the store skipped because another transaction had locked the run.

The worker sends it sooner if another run ends meanwhile.
"""
REPORTED_SECONDS = 2 * UNKNOWN_SECONDS
"""How long a worker reports a run that it cannot execute. The run's message returns sooner, and renews the report."""


@dataclass(eq=False)
class Pipeline:
    """Processes the runs of a worker under one node id, from its joining until it leaves or is declared dead.

    execute: creates the executor. Its argument is the function that the executor calls with ended attempts.
    """

    store: Store
    begin_connection: AsyncStoreConnection
    end_connection: AsyncStoreConnection
    consumer: Consumer
    publisher: Publisher
    handlers: Mapping[str, Handler[..., Any]]
    execute: Callable[[Callable[[list[Ended]], None]], Executor]
    node: int
    lease: Lease
    settings: Settings
    stats: Stats
    pools: Pools
    weights: Mapping[str, int] = field(default_factory=dict)
    """The weight of each queue. Empty if the queues are served round-robin."""
    pick: Callable[[Handler[..., Any], str], Handler[..., Any]] = lambda handler, _: handler
    """Chooses the handler for a run by its queue, if several apps have a handler of the same name."""
    locks: Locks = field(default_factory=Locks)

    def __post_init__(self) -> None:
        self.executor = self.execute(self._judge)
        self.deferred = DeferredEnds(self.store, self.end_connection, self.executor.works, self._pass_on)
        self._wake = asyncio.Event()
        repeatable = all(handler.repeatable for handler in self.handlers.values())
        self.slots = Slots(
            self.settings.concurrency,
            self.lease,
            lambda: self.writes.spared + len(self.deferred.ends) + self.executor.gathering.spared,
            self._wake,
            repeatable,
        )
        self.running = self.slots.running
        self.in_order = False
        """Whether runs have to start in the order of their messages. `Prefetch` sets this."""
        self.begun: Counter[str] = Counter()
        """The number of runs that have begun, by queue."""
        self.bundle_size: dict[str, float] = {}
        """The mean number of runs in recent messages, by queue."""
        self.weighted = WeightedQueue(self.weights) if self.weights else None
        """The inbox, if the queues have weights."""
        self._inbox = FairQueue() if self.weighted is None else self.weighted
        self.messages = Messages(self.consumer, self.publisher, self.stats, self._inbox)
        self._earlier = EarlierRuns(self.store, self.begin_connection, self._inbox, self.handlers)
        self._suspects = Suspects(self.slots, self.messages, self.locks)
        self._breakers = BreakerReports(self.node)
        self.writes = Committers(self.pools, self._written, self._write_failed)
        self._beginning = asyncio.Lock()
        """Locked from a begin until its runs are in `running`."""
        self._doubtful: dict[RunKey, float] = {}
        """Runs whose begin got no answer, each with the time until which that begin may still take effect.

        `compare` makes the store release such a run if it was assigned to this worker, which is not executing it.
        """
        self._unknown: dict[str, float] = {}
        """Handlers that runs have named and this worker lacks, each with the time until which the worker reports it."""
        self._unreadable = "", -math.inf
        """Why this worker last deferred a run whose data it cannot read, and the time until which it reports that."""
        self._outbox: list[tuple[Attempt, End]] = []
        self._filled = asyncio.Event()
        self._ahead: asyncio.TimerHandle | None = None
        self._taken: deque[Begun] = deque(maxlen=BATCH)
        """The latest runs that the store has taken from this worker."""

    # The two halves.

    async def begin_runs(self) -> None:
        """The first half: from messages to running handlers. Raises Superseded if this node was declared dead."""
        backoff = Backoff(0.1, 2.0)
        while True:
            batch = await self._next_batch()
            try:
                with self.stats.stalls.watch("begin", "unsettled", "it cannot begin runs"):
                    await self._begin(batch)
            except Unreachable as error:
                log.warning("%s messages are waiting for the store: %s", self.waiting, error)
                await asyncio.sleep(backoff.pause())
            else:
                backoff.reset()

    async def end_runs(self) -> None:
        """The second half: from ended handlers to acknowledged messages."""
        await until_first(self._store_ends(), self.writes.run())

    async def _store_ends(self) -> None:
        backoff = Backoff(0.1, 2.0)
        while True:
            await self._filled.wait()
            batch = self._outbox[:BATCH]
            try:
                with self.stats.stalls.watch("end", "unsettled", "it cannot store the outcomes of runs"):
                    await self._breakers.send(self.store, self.end_connection)  # first, because the ends free slots
                    refused = await self._write(batch)
            except Unreachable as error:  # some of the ends may have been stored anyway
                log.warning("the outcomes of %s runs are waiting for the store: %s", len(batch), error)
                for attempt, _ in batch:
                    attempt.end_sent = True
                await asyncio.sleep(backoff.pause())
            else:
                backoff.reset()
                del self._outbox[: len(batch)]
                self._acknowledge(batch, refused)
                if len(self._outbox) == len(self.slots.locked):
                    self._filled.clear()
                    if self.slots.locked:
                        await set_within(self._filled, LOCKED_SECONDS)
                        self._filled.set()

    # The steps, in order.

    def receive(self, delivery: Delivery) -> None:
        """Receives a message from the broker. Moves an unreadable one to a queue for inspection, with the reason."""
        try:
            runs = decode(delivery.body)
        except Exception as error:  # noqa: BLE001 - an unreadable message must not stop the queue
            if delivery.properties.type == PROBE:
                self.consumer.ack(delivery)
            else:
                parked.park(self.publisher, self.consumer, delivery, str(error))
            return
        queue, now = queue_of(delivery.queue) or "", time.monotonic()
        bundle = Bundle(len(runs), len(runs)) if len(runs) > 1 else None
        average(self.bundle_size, queue, len(runs))
        self._inbox.extend(
            queue, [DeliveredRun(delivery, work, RunKey._make(work[:2]), queue, now, bundle) for work in runs]
        )
        self._wake.set()

    def put(self, delivered: DeliveredRun) -> None:
        """Queues a message, so that its run can begin."""
        self._inbox.put(delivered)
        self._wake.set()

    def expect(self, backlogs: set[str]) -> None:
        """Sets the queues that have further messages in the broker. They keep their picks until those arrive."""
        if self.weighted is not None:
            self.weighted.backlogs = backlogs
            self._wake.set()

    async def _next_batch(self) -> dict[RunKey, DeliveredRun]:
        """Waits for messages and free slots. A suspect is a batch of its own."""
        while True:
            if (suspect := self._suspects.due()) is not None:
                return {suspect.key: suspect}
            batch: dict[RunKey, DeliveredRun] = {}
            taken = self._inbox.take(self.slots.worth_beginning())
            for delivered in taken:
                if delivered.key in batch:
                    self._inbox.put(delivered)  # a duplicate message, which has to wait until the first one is settled
                elif self.messages.owns(delivered):
                    batch[delivered.key] = delivered
            if batch:
                return batch
            if not taken:
                self._wake.clear()
                if self.waiting:
                    self.slots.stirred.set()
                if self.waiting or self._suspects.watchful:
                    await set_within(self._wake, LOOK_SECONDS if self._suspects.watchful else 1.0)
                else:
                    await self._wake.wait()

    async def _begin(self, batch: dict[RunKey, DeliveredRun]) -> None:
        """Begins a batch of runs and passes them to the executor. Settles the messages of runs that did not begin."""
        alone = batch.keys() == {self._suspects.current}
        async with self._beginning:
            try:
                if not alone:
                    await self._earlier.swap_in(batch)
                refs = [(key, delivered.work.dispatch) for key, delivered in batch.items()]
                begin = self.store.begin(self.node, refs, self.handlers, self.settings.unknown_after, suspects=alone)
                begins = self._earlier.note(batch, await self.begin_connection.run(begin))
            except BaseException as error:
                self._inbox.put_back(batch.values())
                self._refund(batch.values())
                if not isinstance(error, Superseded):
                    self._doubt(batch)
                raise
            self._execute(batch, begins.begun)
        self._report_refused(begins)
        if large := [batch[key] for key, standing in begins.refused.items() if standing.large]:
            self._inbox.put_back(large)
            self._refund(large)
            self.slots.small_batches = len(self.bundle_size) // FEW + 1  # so each queue is in one of them
        for key, standing in begins.refused.items():
            if not standing.large:
                self._explain(batch[key], standing)

    def _execute(self, batch: Mapping[RunKey, DeliveredRun], begun: list[Begun]) -> None:
        now, after, pick = time.monotonic(), self.settings.unknown_after, self.pick
        if self.weights or self.in_order:  # the store has its own order, but the runs have to get threads in ours
            places = {key: place for place, key in enumerate(batch)}
            begun = sorted(begun, key=lambda run: places[run.key])
        attempts = [
            Attempt(
                batch[run.key], run, pick(self.handlers[run.handler], batch[run.key].queue), now, unknown_after=after
            )
            for run in begun
        ]
        if attempts:
            queues = [attempt.delivered.queue for attempt in attempts]
            self.slots.fill(attempts)
            self.begun.update(queues)
            self.stats.begun(begun, queues)
            self.executor.submit(attempts)
            self._watch_ahead()

    def _watch_ahead(self) -> None:
        if self._ahead is None and len(self.running) > self.slots.concurrency:
            self._ahead = asyncio.get_running_loop().call_later(AHEAD_SECONDS / 8, self._return_stale)

    def _return_stale(self) -> None:
        """Hands back runs that began ahead of a free slot and found none in time, because someone may have paused them since."""
        self._ahead = None
        if not self.slots.open:
            return
        if not (self.in_order and self._beginning.locked()):  # the runs of that begin would overtake
            stale = self.executor.waiting_since(time.monotonic() - 0.75 * AHEAD_SECONDS)
            if stale and self.in_order:
                unstarted = {*stale, *self.executor.waiting_since(math.inf)}
                self.slots.kept.update(stale := [each for each in self.running.values() if each in unstarted])
                self._inbox.put_back(attempt.delivered for attempt in stale)
            self._refund(attempt.delivered for attempt in stale)
            self.release(stale)
        self._watch_ahead()

    def _judge(self, ended: list[Ended]) -> None:
        """Turns the results and exceptions of handlers into ends of attempts."""
        now = time.monotonic()
        ended = [each for each in ended if each[0].ownership != "released"]
        for attempt, value, raised in ended:
            average(self.stats.run_seconds, attempt.delivered.queue, attempt.execution.took)
            error = attempt.handler_ended(raised)
            # A shortcut that saves a short run 10% of its time.
            if value is None and error is None and attempt.plain and not self.executor.works(attempt):
                self._outbox.append((attempt, End(attempt.run.key, attempt.run.fence, "succeeded")))
                self._filled.set()
                continue
            if isinstance(value, End):
                end = value  # judged by the process of an isolated handler
            else:
                end = judge(attempt, value, error, CHANCE.random(), now - attempt.began)
            self.deferred.put(attempt, end, error)
        self.stats.observe("run", [now - attempt.began for attempt, _, _ in ended])
        self.stats.trends.ran([each[0].run.handler for each in ended], [each[0].execution.took for each in ended])

    def _pass_on(self, attempt: Attempt, end: End, error: BaseException | None) -> None:
        failure_log.log_attempt(attempt, end := attempt.logged(end))
        attempt.output.result = None
        if end.kind == "snooze" and (note := json.loads(end.error or "{}")).get("type") == "UnknownArgument":
            self._unreadable = f"handler {attempt.run.handler}: {note['message']}", time.monotonic() + REPORTED_SECONDS
        if has_failed(end, error) and attempt.ownership != "dropped":
            self.stats.trends.failed(attempt.run.handler, dead=end.dies)
        if end.dies and attempt.ownership != "dropped":
            attempt.error = error or attempt.error
        elif error is not None:
            attempt.execution.variables = None  # the variables refer to the attempt, which would be a cycle
            _release(attempt, error)
        if attempt.ownership == "dropped":
            self._count_refused(attempt, end)
        elif attempt.completed:
            self._written([(attempt, end)], {})
        elif attempt.writes.pending is not NOTHING and end.kind == "succeeded":
            self.writes.put(attempt, end)
            self._wake.set()
        else:
            self._end(attempt, end)

    def _written(self, batch: list[tuple[Attempt, End]], refused: Mapping[RunKey, Standing]) -> None:
        """Settles the messages of runs whose ends have committed together with their writes."""
        for attempt, end in batch:
            self._breakers.record(attempt.handler.limit, end)
        self._acknowledge(batch, refused)

    def _write_failed(self, attempt: Attempt, error: BaseException) -> None:
        """Ends an attempt as if its handler had raised the error of its writes."""
        elapsed = time.monotonic() - attempt.began
        self._pass_on(attempt, judge(attempt, None, error, CHANCE.random(), elapsed), error)

    def _end(self, attempt: Attempt, end: End) -> None:
        """Queues the end of an attempt for the store.

        A run with limits waits for its retry in the store, and not in the broker, so that it does not count against
        its limits meanwhile.
        """
        later = end.kind in {"retry", "snooze"} and (attempt.run.limited or end.seconds > MAX_DELAY)
        self._outbox.append((attempt, end._replace(redispatch=True) if later else end))
        self._filled.set()
        self._breakers.record(attempt.handler.limit, end)

    async def _write(self, batch: list[tuple[Attempt, End]]) -> Mapping[RunKey, Standing]:
        """Stores a batch of ends. Returns the runs whose end the store has rejected, with their current state.

        If the store rejects a result, the run is dead. If it rejects an error, the run goes on without it. This replaces the end in `batch`.
        """
        try:
            return await self.end_connection.run(self.store.settle([end for _, end in batch]))
        except Unreachable:
            raise
        except RotaError as error:
            if len(batch) > 1:
                refused: dict[RunKey, Standing] = {}
                for n, each in enumerate(batch):
                    each[0].end_sent = True
                    refused |= await self._write(alone := [each])
                    batch[n] = alone[0]
                return refused
            ((attempt, end),) = batch
            log.error("run %s: the store rejects its outcome: %s", end.key, error)  # noqa: TRY400 - the message is enough
            reason = f"the handler's result or error cannot be stored: {error}"
            kind = "dead" if end.kind == "succeeded" else end.kind
            batch[0] = attempt, (plain := end._replace(kind=kind, reason=reason, result=None, error=None))
            return await self.end_connection.run(self.store.settle([plain]))

    def _acknowledge(self, batch: list[tuple[Attempt, End]], refused: Mapping[RunKey, Standing]) -> None:
        """Settles the messages of runs whose ends are stored."""
        stored = [each for each in batch if each[1].key not in refused] if refused else batch
        kept = self.slots.kept.copy()
        self.slots.free([attempt for attempt, _ in stored])
        for attempt, end in batch:
            if end.kind == "succeeded" and not refused:
                self.messages.ack(attempt.delivered)
                continue
            if end.dies and not (end.key in refused and refused[end.key].locked):
                _log_death(attempt, end, refused.get(end.key))
            if end.key in refused:
                self._refused(attempt, end, refused[end.key])
            elif end.kind == "release":
                self.messages.give_back([] if attempt in kept else [attempt.delivered])
            elif end.kind in {"retry", "snooze"} and not end.redispatch:
                self.messages.defer(attempt.delivered, end.seconds)
            elif end.kind == "dead":
                self.messages.reject(attempt.delivered)
            else:
                self.messages.ack(attempt.delivered)
        for kind, number in Counter([end.kind for _, end in stored]).items():
            self.stats.ended(kind, number)

    # Rejected writes.

    def _explain(self, delivered: DeliveredRun, standing: Standing) -> None:
        """Settles the message of a run that did not begin or end.

        The decision depends on the run's state, because this may be the run's only message.
        """
        if standing.owner == self.node and (delivered.key, standing.fence) not in self.running:
            self._doubt([delivered.key])  # the store assigned the run to this worker, but the answer was lost
        match standing.state:
            case None:
                self.messages.ack(delivered)
            case _ if standing.dispatch != delivered.work.dispatch:  # the run has a newer message
                self.messages.ack(delivered)
            case _ if standing.suspect:
                self._suspects.offer(delivered)
            case _ if standing.early and standing.seconds <= MOMENT:
                self.messages.deferring.add(delivered)
                asyncio.get_running_loop().call_later(standing.seconds, self._try_again, delivered)
            case "waiting" if not (standing.seconds or standing.locked):
                self.put(delivered)
            case state:
                if state not in ("waiting", "running", "retrying", "held", "sleeping"):
                    of_later_release(state)
                self.messages.defer(delivered, max(1.0, standing.seconds))

    def _try_again(self, delivered: DeliveredRun) -> None:
        self.messages.deferring.discard(delivered)
        if self.slots.open:
            self._inbox.put_back([delivered])
            self._wake.set()
        else:
            self.messages.give_back([delivered])

    def _refused(self, attempt: Attempt, end: End, standing: Standing) -> None:
        """Handles a rejected end: the run has another fence by now, it is locked, or a user has requested a cancel."""
        self.slots.kept.discard(attempt)
        if standing.locked:
            self._outbox.append((attempt, end))
            self.slots.locked.add(attempt)
            self._wake.set()
            return
        self.slots.locked.discard(attempt)
        if standing.fence == end.fence:
            self._end(attempt, end.as_cancelled())
            return
        self.slots.free([attempt])
        if standing.state is None and attempt.writes.commit == "sent":  # the answer to its block's commit was lost
            self.stats.ended("succeeded")
        elif standing.state is None and attempt.end_sent:  # an earlier try has ended the run, but the answer was lost
            self.stats.ended(end.kind)
        else:
            self._count_refused(attempt, end)
        self._explain(attempt.delivered, standing)

    def _count_refused(self, attempt: Attempt, end: End) -> None:
        if attempt.completed:
            self.stats.ended(end.kind)
            return
        self._taken.append(attempt.run)
        later = end.kind in {"retry", "snooze", "release"}
        what: Refusal = "transaction" if attempt.superseded else "retry" if later else "finish"
        self.stats.superseded(what)
        log.warning("run %s no longer belongs to attempt %s, whose %s is rejected", end.key, attempt.run.attempt, what)

    def _report_refused(self, begins: Begins) -> None:
        """Reports runs that have expired or died, and runs whose handler this worker does not have."""
        self.stats.ended("expired", begins.expired)
        for death in begins.deaths:
            log.error("run %s is dead: %s", death.key, death.reason)
            self.stats.ended("dead")
        idle = [run.handler for run in begins.refused.values() if run.state and is_idle(run.state)]
        missing = {name for name in idle if name not in self.handlers}
        for name in missing - self.unknown:
            log.error("no handler %r in this app: its runs wait for a worker that has it", name)
        self._unknown |= dict.fromkeys(missing, time.monotonic() + REPORTED_SECONDS)

    # The pipeline's state, and the methods that the worker calls periodically or before it gives up its id.

    @property
    def waiting(self) -> int:
        """The number of delivered runs that have not begun."""
        return len(self._inbox)

    @property
    def written(self) -> bool:
        """Whether all ends are stored."""
        return not (self._outbox or self.writes.since)

    @property
    def idle(self) -> bool:
        """Whether no run is beginning, running, or waiting for the store or the broker."""
        return not (self._beginning.locked() or self.running or self._outbox or self.messages.deferring)

    @property
    def unknown(self) -> set[str]:
        """The handlers of recent messages that this worker does not have. The heartbeat thread reads this as well."""
        now = time.monotonic()
        return {name for name, until in list(self._unknown.items()) if until > now}

    @property
    def unreadable(self) -> dict[str, str]:
        """The problem for the status, with its cause, if this worker has recently been unable to read a run's data."""
        why, until = self._unreadable
        return {"unknown_argument": why} if until > time.monotonic() else {}

    @property
    def lost(self) -> list[Begun]:
        """The runs that this worker has begun, and could not end before it was declared dead."""
        unfinished = (attempt.run for attempt in self.running.values() if not attempt.completed)
        return list({(run.key, run.fence): run for run in (*self._taken, *unfinished)}.values())

    def _doubt(self, keys: Iterable[RunKey]) -> None:
        self._doubtful |= dict.fromkeys(keys, time.monotonic() + DOUBT_SECONDS)

    async def compare(self) -> None:
        """Compares the runs of this worker with the store, stores their progress, and carries out requests to cancel.

        The store releases any run that it has assigned to this worker in a lost answer (rule 3 of the protocol).
        """
        async with self._beginning:
            now = time.monotonic()
            self._doubtful = {key: until for key, until in self._doubtful.items() if until > now}
            if not (self.running or self._doubtful):
                return
            news = {attempt: attempt.progress for attempt in self.running.values() if attempt.progress is not None}
            progress = [attempt.end("progress", result=text) for attempt, text in news.items()]
            comparison = self.store.compare(self.node, set(self.running), set(self._doubtful), progress)
            cancelled = await tolerant(log, "cannot sync the runs with the store", self.end_connection.run(comparison))
        if cancelled is None:
            return
        for run in cancelled & self.running.keys():
            self._cancel(self.running[run])
        for attempt, text in news.items():
            if attempt.progress is text:
                attempt.progress = None

    def _cancel(self, attempt: Attempt) -> None:
        if not attempt.cancelled:
            log.info("run %s: cancel requested", attempt.run.key)
            attempt.cancelled = True
            self.executor.abandon(attempt)

    def return_unstarted(self) -> None:
        """Hands back runs that have begun in the store, but are still waiting for a thread."""
        unstarted = self.executor.unstarted()
        self._refund(attempt.delivered for attempt in unstarted)
        self.release(unstarted)

    def _refund(self, runs: Iterable[DeliveredRun]) -> None:
        """Gives the queues of these runs their picks back, because the runs have not started (`weights.py`)."""
        if self.weighted is not None:
            self.weighted.strides.refund(delivered.queue for delivered in runs)

    def release(self, attempts: Iterable[Attempt]) -> None:
        """Hands back runs that have not ended. Their attempts do not count."""
        ended = {*self.deferred.ends, *(attempt for attempt, _ in self._outbox)}
        for attempt in attempts:
            if not attempt.completed and attempt not in ended:
                attempt.ownership = "released"
                self.deferred.put(attempt, self._handed_back(attempt))

    def _handed_back(self, attempt: Attempt) -> End:
        kind, why = ("WorkerBusy", "had no free thread") if self.slots.open else ("WorkerStopped", "was stopped")
        note = entry(attempt.run.attempt, kind, f"worker {self.node} {why}")
        if attempt.execution.started and not attempt.handler.repeatable:
            return attempt.end("dead", f"its worker {why}, {NOT_REPEATED}", error=note)
        return attempt.end("release", error=note)

    def last_ends(self) -> list[End]:
        """Takes the ends that wait for their code. A success counts only with its writes, which no other process can commit."""
        return [
            self._handed_back(attempt) if end.kind == "succeeded" and attempt.writes.pending else attempt.logged(end)
            for attempt, end in self.deferred.take().items()
        ]

    def drop(self) -> None:
        """Stops the pipeline. From here on, its messages and runs belong to other workers."""
        self.slots.close()
        self._suspects.finish()
        self.messages.return_waiting()
        for attempt in self.running.values():
            attempt.drop()
            self.executor.abandon(attempt)
            if attempt.delivered.delivery is not None:
                self.messages.give_back([attempt.delivered])
        self.executor.unstarted()
        self.executor.close()


def _log_death(attempt: Attempt, end: End, refusal: Standing | None) -> None:
    """Logs a dead run, unless the store has rejected its end. An earlier try may have stored the end, if its answer was lost."""
    error, attempt.error = attempt.error, None
    if refusal is None or (refusal.state is None and attempt.end_sent):
        failure_log.log_death(attempt, end, error)
    attempt.execution.variables = None
    _release(attempt, error)


def _release(attempt: Attempt, error: BaseException | None) -> None:
    if attempt.execution.shared_call is None:  # or else the other attempts of its call still need the traceback
        failure_log.release(error)
