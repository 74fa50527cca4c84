"""A worker without a process, a broker or a clock of its own. A test begins and ends each of its attempts (`rota.testing`)."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any, cast

from rota.sched.base.ids import RunKey
from rota.sched.broker.work import Work
from rota.sched.model.limits import EnforceLimits
from rota.sched.model.names import HandlerRow
from rota.sched.model.policy import NO_POLICY, Policy
from rota.sched.scheduler.simulated import DEFAULTS
from rota.sched.store.values import NewMember
from rota.workers.attempt import Attempt, DeliveredRun
from rota.workers.breaker_reports import Outcomes
from rota.workers.group_commit import end_alone
from rota.workers.judge_attempt import judge

if TYPE_CHECKING:
    from rota.sched.client.client import Client
    from rota.sched.handlers.app import App
    from rota.sched.model.attempts import Dispatch, End, Standing
    from rota.sched.store.protocol import WorkerLimits
    from rota.workers.connection_pools import Pools


class Trusted:
    """A lease that never expires."""

    valid = True


class SimulatedWorker:
    """A worker of `app` that has joined the store of `client`. Without `limits`, it declares none. `pools` commit its writes."""

    def __init__(self, client: Client, app: App, *, limits: bool = True, pools: Pools | None = None) -> None:
        self._run, self._store, self._pools = client.run, client.store, pools
        self.app, self._limits = app, limits
        self.queues = sorted({handler.queue for handler in app.handlers.values()})
        self._declare(None)
        self.member = self._run(self._store.join(NewMember("worker", "sandbox", 0, "0")))
        self._outcomes = Outcomes(f"worker {self.member}")
        self.announce()
        if limits and any(handler.limit for handler in app.handlers.values()):
            self._run(self._store.limits(EnforceLimits()))

    def announce(self) -> None:
        """Announces the handlers. The store forgets those that no worker has announced for a while."""
        self._declare(self.member)

    def _declare(self, member: int | None) -> None:
        rows = []
        for handler in self.app.handlers.values():
            options = {name: value for name, value in handler.options.items() if self._limits or name != "limit"}
            rows.append(HandlerRow(handler.name, self.app.name, handler.queue, handler.schema, options))
        self._run(cast("WorkerLimits", self._store).declare(member, rows, self.queues))

    def beat(self) -> None:
        """Sends a heartbeat."""
        self._run(self._store.beat(self.member, {}))

    def leave(self) -> None:
        """Ends the membership. The next sweep recovers the attempts that have not ended."""
        self._run(self._store.leave(self.member))

    def begin(self, message: Dispatch) -> Attempt | Standing:
        """Begins the run of a message. Returns the state of the run if the store refuses."""
        key = RunKey(message.job_id, message.scheduled_for)
        refs = [(key, message.dispatch)]
        begins = self._run(self._store.begin(self.member, refs, self.app.handlers, DEFAULTS.unknown_after))
        if not begins.begun:
            return begins.refused[key]
        (run,) = begins.begun
        delivered = DeliveredRun(None, Work(*key, message.dispatch), key, message.queue, 0.0)
        policy = Policy.from_json(json.loads(run.policy)) if run.policy else NO_POLICY
        handler = self.app.handlers[run.handler]
        return Attempt(delivered, run, handler, time.monotonic(), policy, checkpoint=run.checkpoint)

    def end(self, attempt: Attempt, value: Any, error: BaseException | None, *, defers: bool = False) -> End:
        """Stores the end of an attempt whose handler has returned `value` or raised `error`. Leaves its error in `attempt.error`.

        defers: the caller can deliver a message again later, as a broker does. Otherwise each retry waits in the store.
        """
        attempt.over, attempt.returned, attempt.error = True, error is None, error
        end = judge(attempt, value, error, 0.5)
        if attempt.pending:
            assert self._pools is not None
            end = end_alone(self._pools, attempt, end, 0.5)
        end = end._replace(redispatch=attempt.run.limited or not defers)
        if self._limits and (limit := attempt.handler.limit) is not None:
            self._outcomes.record(limit, end)
            for change in self._outcomes.changes():
                self._run(self._store.limits(change))
        refusal = self._run(self._store.settle([end])).get(end.key)
        if refusal is not None and refusal.fence == end.fence:  # a user has requested a cancel
            end = attempt.end("cancelled", "cancelled while it ran", error=end.error)
            self._run(self._store.settle([end]))
        return end
