"""A worker without a process, a broker or a clock of its own. A test begins and ends each of its attempts (`rota.testing`)."""

import time
from collections import defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from rota.sched.apps.several_apps import picker, rows_of
from rota.sched.base.ids import RunKey
from rota.sched.broker.work import WorkItem
from rota.sched.model.limits import EnforceLimits
from rota.sched.scheduler.dispatch import TRICKLE
from rota.sched.scheduler.simulated import DEFAULTS, SimulatedScheduler
from rota.sched.store.values import NewNode
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import judge
from rota.workers.breaker_reports import BreakerReports
from rota.workers.commits.group_commit import end_alone
from rota.workers.concurrency.left_work import watch_pools
from rota.workers.inbox.weights import Strides
lazy from rota.sched.apps.app import App
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.attempts import Begun, Dispatch, End, Standing
lazy from rota.workers.commits.connection_pools import Pools


class EndlessLease:
    """A lease that never expires."""

    valid = True


class Backlog:
    """Puts the runs of a sandbox in the order in which a busy worker would start them.

    earlier: returns the first published run of a queue, up to a tick, that may begin ahead of its message (`inbox/earlier_runs.py`).
        Without a tick, it returns the most urgent run.
    """

    def __init__(
        self,
        weights: Mapping[str, int],
        scheduler: SimulatedScheduler,
        earlier: Callable[[str, str | None], Sequence[Dispatch]],
    ) -> None:
        self._weights, self._strides, self._ask = dict(weights), Strides(weights), earlier
        self._claim, self._has_urgent = scheduler.claim, scheduler.has_urgent
        self._waiting: defaultdict[str, deque[Dispatch]] = defaultdict(deque)
        """The runs by queue. Without weights, all runs wait in one line."""
        self._earlier: dict[str, Sequence[Dispatch]] = {}
        self._overtaken: set[str] = set()
        """The queues in which no plain run has begun since a run with limits or an order key has."""
        self._freed = False
        self._unsearched: dict[str, None] = {}
        """The queues that may have a published urgent run."""
        self._urgent_was_last = False

    def next(self) -> Dispatch | None:
        """Returns the run that begins next, or None if none is due."""
        if self._weights or not any(self._waiting.values()) or self._has_urgent():
            self._fill()
        if self._weights:
            self._deal_new_queues()
            picks, _ = self._strides.deal(1, {queue: len(runs) for queue, runs in self._waiting.items()})
        else:
            picks = [""]
        if not (line := self._waiting[picks[0]] if picks else None):
            return None
        if len(line) > 1 and (urgent := self._urgent(picks[0])):
            return urgent
        if len(line) >= TRICKLE and (queue := line[0].queue) not in self._overtaken:
            if self._freed:
                self._fill()
            if queue not in self._earlier:
                self._earlier[queue] = self._ask(queue, max(each.scheduled_for for each in line))
            for run in self._earlier[queue]:
                if run.scheduled_for <= line[0].scheduled_for:
                    return run
        return line.popleft()

    def _urgent(self, queue: str) -> Dispatch | None:
        """The most urgent run of a queue, or with "" of any. Every second start goes to the other runs."""
        found = []
        for name in () if self._urgent_was_last else [name for name in self._unsearched if queue in {name, ""}]:
            if found := [*self._ask(name, None)]:
                break
            del self._unsearched[name]
        self._urgent_was_last = bool(found)
        return found[0] if found else None

    def begun(self, queue: str, run: Begun | None) -> None:
        """Notes that the result of `next` has begun, or with None, that the store has refused it."""
        if run is None or run.limited or run.order_key:
            self._earlier.pop(queue, None)
            self._overtaken.add(queue)
            self._freed = True
        else:
            self._overtaken.discard(queue)

    def _fill(self) -> None:
        self._freed = False
        while dispatches := self._claim():
            self._earlier.clear()
            self._unsearched |= dict.fromkeys(dispatch.queue for dispatch in dispatches)
            for dispatch in dispatches:
                self._waiting[dispatch.queue if self._weights else ""].append(dispatch)
            if not self._weights and len(self._waiting[""]) < TRICKLE:
                return

    def _deal_new_queues(self) -> None:
        if self._waiting.keys() - self._weights.keys():
            self._weights = dict.fromkeys(self._waiting, 1) | self._weights
            self._strides = Strides(self._weights)


class SimulatedWorker:
    """A worker of `app` that has joined the store of `client`.

    limits: whether it declares the limits of the handlers.
    pools: the connections on which it commits the writes of its runs.
    """

    def __init__(self, client: Client, app: App, *, limits: bool = True, pools: Pools | None = None) -> None:
        self._run, self._store, self._pools = client.run, client.store, pools
        self.app, self._limits = app, limits
        self.queues = self._queues_of(app)
        watch_pools()
        self._declare(None)
        self.node = self._run(self._store.join(NewNode("worker", "sandbox", 0, "0")))
        self._breakers = BreakerReports(self.node)
        self.announce()
        self.beat()
        if limits and any(handler.limit for each in app.apps for handler in each.handlers.values()):
            self._run(self._store.limits(EnforceLimits()))

    def announce(self) -> None:
        """Announces the handlers. The store forgets those that no worker has announced for a while."""
        self._declare(self.node)

    @staticmethod
    def _queues_of(app: App) -> list[str]:
        return sorted({handler.queue for each in app.apps for handler in each.handlers.values()})

    def _declare(self, node: int | None) -> None:
        for app in self.app.apps:
            self._run(self._store.declare(node, rows_of(app, limits=self._limits), self._queues_of(app)))

    def beat(self) -> None:
        self._run(self._store.beat(self.node, {"serves": self.queues, "weights": self.app.weights}))

    def leave(self) -> None:
        """Removes this worker from the store. A scheduler later takes back the runs whose attempts have not ended."""
        self._run(self._store.leave(self.node))

    def earlier_run(self, queue: str, until: str | None) -> list[Dispatch]:
        return self._run(self._store.earlier_runs(queue, until, self.app.handlers, 1))

    def begin(self, message: Dispatch) -> Attempt | Standing:
        """Begins the run of a message. Returns the state of the run if the store refuses."""
        key = RunKey(message.job_id, message.scheduled_for)
        refs = [(key, message.dispatch)]
        begins = self._run(self._store.begin(self.node, refs, self.app.handlers, DEFAULTS.unknown_after))
        if not begins.begun:
            return begins.refused[key]
        (run,) = begins.begun
        delivered = DeliveredRun(None, WorkItem(*key, message.dispatch), key, message.queue, 0.0)
        handler = picker(self.app)(self.app.handlers[run.handler], message.queue)
        return Attempt(delivered, run, handler, time.monotonic())

    def end(self, attempt: Attempt, value: Any, error: BaseException | None, *, defers: bool = False) -> End:
        """Stores the end of an attempt whose handler has returned `value` or raised `error`. Leaves its error in `attempt.error`.

        defers: the caller can deliver a message again later, as a broker does. Otherwise each retry waits in the store.
        """
        attempt.error = error = attempt.handler_ended(error)
        end = judge(attempt, value, error, 0.5)
        if attempt.output.stream:
            attempt.output.stream.close(end).result()
        if attempt.writes.pending:
            assert self._pools is not None
            end = end_alone(self._pools, attempt, end, 0.5)
        end = attempt.logged(end)._replace(redispatch=end.redispatch or attempt.run.limited or not defers)
        if self._limits:
            self._breakers.record(attempt.handler.limit, end)
            for change in self._breakers.changes():
                self._run(self._store.limits(change))
        refusal = None if attempt.completed else self._run(self._store.settle([end])).get(end.key)
        if refusal is not None and refusal.fence == end.fence:  # a user has requested a cancel
            end = end.as_cancelled()
            self._run(self._store.settle([end]))
        return end
