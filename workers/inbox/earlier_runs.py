"""Lets urgent runs pass a backlog, and a run that has waited for a limit or an order key keep its place in it.

A scheduler publishes such a run only when it may start, so its message joins the end of the queue. The broker cannot
move it forward. Before a worker with a backlog begins runs without a limit or an order key, it therefore asks the store
for published runs of the other kind that were due earlier. It begins those instead, without a message. The worker that
receives the message later drops it like any duplicate (docs/decisions/0043-workers-ask-for-earlier-runs.md).

The same query finds the runs that are more urgent than the backlog, whichever kind of runs that has.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Collection
from dataclasses import dataclass, field

from rota.sched.base.ids import RunKey
from rota.sched.broker.work import WorkItem
from rota.sched.model.urgent import priority_of
from rota.workers.attempts.attempt import DeliveredRun
from rota.workers.attempts.slots import BATCH
lazy from rota.sched.model.attempts import Begins, Begun
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store
lazy from rota.workers.inbox.messages import FairQueue

BACKLOG_SECONDS = 0.1
"""A queue has a backlog if a run has waited in it for longer than this."""
PAUSES = 0.005, 0.5
"""The shortest and the longest pause between two queries for a queue. It doubles after each query that finds nothing."""
SHARE = 0.2
"""The queries take at most this share of a worker's time, however many queues have a backlog."""
SAVED_SECONDS = 0.25
"""A worker saves its unused share of at most this many seconds, so that it can ask for several queues in a row."""


@dataclass(slots=True)
class _Backlog:
    """What a worker knows of a queue's backlog.

    places: the number of runs without a limit or an order key that have begun since the last earlier run. So many
        earlier runs may begin next.
    urgent_places: the same for runs of any kind. Only urgent runs may use these places.
    lowest: the lowest priority among the runs that the latest batch has begun with their messages.
    owes: the latest batch has begun only earlier runs, so the next one belongs to the others.
    """

    places: int = 0
    urgent_places: int = 0
    lowest: int = 0
    owes: bool = False
    pause: float = PAUSES[1]
    asked_at: float = 0.0


@dataclass(eq=False)
class EarlierRuns:
    """Replaces runs in a worker's batches by earlier runs of the same queue. These get at most half of the queue's starts."""

    store: Store
    connection: AsyncStoreConnection
    inbox: FairQueue
    handlers: Collection[str]
    _backlogs: dict[str, _Backlog] = field(default_factory=dict)
    _added: set[RunKey] = field(default_factory=set)
    _may_ask_at: float = 0.0

    async def swap_in(self, batch: dict[RunKey, DeliveredRun]) -> None:
        """Changes a batch that is about to begin. The replaced runs return to the front of the inbox."""
        self._added.clear()
        before = time.monotonic() - BACKLOG_SECONDS
        for queue, waited in Counter([each.queue for each in batch.values() if each.arrived < before]).items():
            backlog = self._backlog(queue)  # behind long runs, no run that has waited has begun yet
            backlog.urgent_places = backlog.urgent_places or (0 if backlog.owes else waited)
        behind = self._backlogs.keys() & {each.queue for each in batch.values()}
        for queue in sorted(behind, key=lambda queue: self._backlogs[queue].asked_at):
            backlog, now = self._backlogs[queue], time.monotonic()
            if backlog.urgent_places and now >= max(backlog.asked_at + backlog.pause, self._may_ask_at):
                own = [delivered for delivered in batch.values() if delivered.queue == queue]
                until = max(each.work.scheduled_for for each in own) if backlog.places else None
                most = min(backlog.places or backlog.urgent_places, len(own))
                ask = self.store.earlier_runs(queue, until, self.handlers, most, above=backlog.lowest)
                found = await self.connection.run(ask)
                backlog.asked_at = now
                self._may_ask_at = max(self._may_ask_at, now - SAVED_SECONDS) + (time.monotonic() - now) / SHARE
                backlog.pause = min(2 * backlog.pause, PAUSES[1] * min(len(self._backlogs), 10))
                earlier = {RunKey(run.job_id, run.scheduled_for): run.dispatch for run in found}
                plain = [each for each in own if each.key not in earlier]
                new = [key for key in earlier if key not in batch][: len(plain)]
                self.inbox.put_back(batch.pop(each.key) for each in plain[len(plain) - len(new) :])
                batch |= {key: DeliveredRun(None, WorkItem(*key, earlier[key]), key, queue, now) for key in new}
                self._added.update(new)

    def _backlog(self, queue: str) -> _Backlog:
        return self._backlogs.get(queue) or self._backlogs.setdefault(queue, _Backlog())

    def note(self, batch: dict[RunKey, DeliveredRun], begins: Begins) -> Begins:
        """Counts the runs that have begun. Returns `begins` without the refusals of added runs, which have no message to settle."""
        for run in begins.begun:
            if run.key in self._added:
                backlog = self._backlogs[batch[run.key].queue]
                backlog.places, backlog.urgent_places, backlog.pause, backlog.owes = 0, 0, PAUSES[0], True
        waited: defaultdict[str, list[Begun]] = defaultdict(list)
        for run in begins.begun:
            if run.queue_lag > BACKLOG_SECONDS and run.key not in self._added:
                waited[batch[run.key].queue].append(run)
        for queue, runs in waited.items():
            backlog = self._backlog(queue)
            backlog.places = min(backlog.places + sum(not (run.limited or run.order_key) for run in runs), BATCH)
            backlog.urgent_places = min(backlog.urgent_places + len(runs), BATCH)
            backlog.lowest, backlog.owes = min(map(priority_of, {run.policy for run in runs})), False
        if not self._added:
            return begins
        return begins._replace(refused={key: run for key, run in begins.refused.items() if key not in self._added})
