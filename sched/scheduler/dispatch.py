"""A scheduler's main loop: it claims due jobs, publishes them, and waits for the broker's confirms.

`Dispatcher.round` is the body of the loop, and claims.py implements its claim. No transaction is open while it
publishes. Claimed runs stay in `outstanding` until the broker confirms them. If a message was returned or rejected, or if
its outcome is unknown, the scheduler publishes it again. Workers drop duplicates.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from rota.sched.base.errors import UsageError
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.topology import JOBS, work_queue
from rota.sched.broker.work import encode
from rota.sched.node.lifecycle import set_within
from rota.sched.store.watermark import Watermark
lazy from rota.sched.broker.protocol import Publisher
lazy from rota.sched.model.attempts import Dispatch
lazy from rota.sched.node.heartbeat import Lease
lazy from rota.sched.node.stats import Stats
lazy from rota.sched.scheduler.queue_depths import Depths
lazy from rota.sched.store.protocol import AsyncStoreConnection, Scheduling
lazy from rota.sched.store.values import Fired

# Bundling decides which runs share a message.
#
# A message costs more than a short run. So if a queue has a backlog, the scheduler publishes its runs in bundles. The
# size is only an estimate: a worker that cannot start a bundle's runs soon republishes them one by one
# (`workers/inbox/messages.py`).

LARGEST = 50
"""The most runs in a bundle. Larger bundles would save little more."""
TRICKLE = 64
"""A queue with fewer waiting runs than this has no backlog, so its runs are not bundled."""
SHARES = 4
"""A backlog is split into at least this many messages for each worker, so that all workers get a share."""
BUNDLE_SECONDS = 0.2
"""The runs of a bundle should take at most this long together."""


def size(backlog: int, workers: int, run_seconds: float | None) -> int:
    """Returns the number of runs for each message. `run_seconds` is the mean length of recent runs, if there were any."""
    if backlog < TRICKLE:
        return 1
    by_length = BUNDLE_SECONDS / run_seconds if run_seconds else LARGEST
    return max(1, int(min(LARGEST, backlog / (SHARES * max(1, workers)), by_length)))


@dataclass
class Bundler:
    """Groups the runs of a claim into messages.

    fixed: the number of runs in each message (the setting `bundle`). With 0, `size` chooses it.
    run_seconds: the mean length of recent runs by queue, as workers report it.
    busy: set when a queue has a backlog. The scheduler reads `run_seconds` only then.
    """

    depths: Depths
    fixed: int = 0
    run_seconds: Mapping[str, float | None] = field(default_factory=dict)
    busy: bool = False

    def pack(self, runs: Iterable[Dispatch]) -> Iterator[list[Dispatch]]:
        """Yields the runs of each message. The runs of a queue keep their order."""
        queues: defaultdict[str, list[Dispatch]] = defaultdict(list)
        for run in runs:
            queues[run.queue].append(run)
        for queue, new in queues.items():
            waiting, workers = self.depths.of(queue)
            self.busy |= waiting + len(new) >= TRICKLE
            step = self.fixed or size(waiting + len(new), workers, self.run_seconds.get(queue))
            for first in range(0, len(new), step):
                yield new[first : first + step]


log = logging.getLogger(__name__)

AGAIN_SECONDS = 1.0
"""The pause before failed messages are published again."""
FULL_SECONDS = 0.5
"""The longest wait for confirms when no more runs may be claimed, as when `window` runs are unconfirmed."""
FEW = 50
"""After a round with fewer runs than this, the scheduler pauses for as long as the round took, but at most REST_SECONDS.

Otherwise a slow stream of jobs would cost a whole round for each job. A notification ends the pause.
"""
REST_SECONDS = 0.005


@dataclass(eq=False)
class Dispatcher:
    """Claims and publishes runs under one node id. Use it only in the event loop.

    batch: the most runs of one claim.
    window: the most runs that may be published but unconfirmed.
    bundle: the number of runs in each message. With 0, it depends on the backlog.
    dispatched: is called with each batch of claimed runs.
    """

    scheduling: Scheduling
    connection: AsyncStoreConnection
    publisher: Publisher
    node: int
    lease: Lease
    depths: Depths
    stats: Stats
    batch: int
    window: int
    bundle: int = 0
    dispatched: Callable[[Sequence[Dispatch]], None] = lambda _: None

    def __post_init__(self) -> None:
        self._declared: set[str] = set()
        self._todo: list[int] = []
        """The keys of `outstanding` to publish next."""
        self._failed: list[int] = []
        """The keys of `outstanding` to publish again after a pause."""
        self._confirmed = asyncio.Event()
        self._closed = False
        self._active = asyncio.Event()
        """Cleared while the store is quiet, which means that its claims have found no activity for a while."""
        self._active.set()
        self.wake = asyncio.Event()
        """Set when the next round should start at once."""
        self.bundler = Bundler(self.depths, self.bundle)
        self.outstanding: dict[int, list[Dispatch]] = {}
        """The runs of each unconfirmed message, by the dispatch number of the first."""
        self.unconfirmed = 0
        """The number of runs in `outstanding`."""
        self.watermark = Watermark()
        self.numbers_back = False

    @property
    def room(self) -> int:
        """The number of runs that may be claimed now."""
        if not self.publisher.up or self.publisher.blocked or not self.lease.valid:
            return 0
        return max(0, self.window - self.unconfirmed)

    async def run(self, patience: float) -> None:
        """Runs rounds until it is cancelled.

        Raises the errors of the store, and TimeoutError if a round exceeds `patience` seconds.
        """
        clock = asyncio.get_running_loop().time
        while True:
            self.wake.clear()
            began = clock()
            async with asyncio.timeout(patience):
                moved, wait = await self.round()
            if not self.room:
                await self._progress(FULL_SECONDS)
            elif wait:
                await set_within(self.wake, wait)
            elif moved < FEW:
                await set_within(self.wake, min(REST_SECONDS, clock() - began))

    async def round(self) -> tuple[int, float]:
        """Claims and publishes once. Returns the number of runs, and the time in seconds until the next round."""
        await self._publish_all()
        limit = min(self.batch, self.room)
        if not limit:
            self._active.set()
            return 0, FULL_SECONDS
        claimed = await self.connection.run(self.scheduling.claim(self.node, self.depths.closed, limit))
        self._active.set()  # wakes all callers of `pause`, even if it is cleared again at once
        if claimed.quiet:
            self._active.clear()
        if claimed.queues is not None:
            self.depths.know(claimed.queues)
        await self.dispatch(claimed.dispatches)
        moved = len(claimed.dispatches)
        if claimed.firing:
            fired = await self.connection.run(self.scheduling.fire(self.node, limit))
            self._count(fired)
            await self.dispatch(fired.dispatches)
            moved += len(fired.dispatches)
        return moved, claimed.wait

    async def pause(self, seconds: float) -> None:
        """Sleeps between two rounds of a background task, such as publishing events.

        Sleeps for `seconds`, or while the store is quiet, until the next claim. So an idle scheduler runs few queries.
        """
        await (asyncio.sleep(seconds) if self._active.is_set() else self._active.wait())

    def _count(self, fired: Fired) -> None:
        for job_id, reason in fired.broken:
            log.error("job %s is paused: %s", job_id, reason)
        self.stats.ended("cancelled", fired.cancelled)
        self.stats.ended("skipped", fired.skipped)

    async def dispatch(self, runs: Sequence[Dispatch]) -> None:
        """Publishes runs that the store has assigned to this scheduler."""
        numbers = sorted(d.dispatch for d in runs)
        self.watermark.add(numbers)
        rising = self.stats.seen(numbers)
        if runs and rising == self.numbers_back:
            self.numbers_back = not rising
            if not rising:
                log.error("the store repeats dispatch numbers: was it restored from a backup? Run `rota doctor`")
        self.unconfirmed += len(runs)
        self.dispatched(runs)
        for bundle in self.bundler.pack(sorted(runs)):
            self.outstanding[bundle[0].dispatch] = bundle
            self._todo.append(bundle[0].dispatch)
            self.depths.published(bundle[0].queue, len(bundle))
        await self._publish_all()

    async def _publish_all(self) -> None:
        """Publishes all runs in `_todo`. If it is cancelled, the next call continues."""
        if not self._todo or not self.publisher.up:
            return
        numbers = list(self._todo)
        await self._declare({self.outstanding[n][0].queue for n in numbers if n in self.outstanding})
        del self._todo[: len(numbers)]
        for number in numbers:
            if number in self.outstanding:
                self._publish(number)

    def _publish(self, number: int) -> None:
        # Without a valid lease, another scheduler may have taken over these runs. Retry after a pause.
        if not self.lease.valid:
            self._later(number)
            return
        runs = self.outstanding[number]
        try:
            message = Outgoing(JOBS, work_queue(runs[0].queue), encode(*runs), str(number))
            self.publisher.publish(message, partial(self._settled, number))
        except UsageError as error:  # a bug in Rota, because stored names are valid
            log.error("dispatch %s cannot be published: %s", number, error)  # noqa: TRY400 - the message is enough
            self._later(number)

    def _settled(self, number: int, outcome: Publish) -> None:
        if self._closed or number not in self.outstanding:
            return
        if outcome is Publish.CONFIRMED:
            runs = self.outstanding.pop(number)
            self.unconfirmed -= len(runs)
            self.watermark.confirm(*[run.dispatch for run in runs])
            self._confirmed.set()
            return
        self.stats.republished(outcome.value)
        if outcome is Publish.RETURNED:
            self._declared.discard(self.outstanding[number][0].queue)
        self._later(number)

    def _later(self, number: int) -> None:
        if not self._failed:
            asyncio.get_running_loop().call_later(AGAIN_SECONDS, self.publish_again)
        self._failed.append(number)

    def publish_again(self) -> None:
        """Makes the next round publish the failed messages again."""
        self._todo += self._failed
        self._failed.clear()
        self._confirmed.set()
        self.wake.set()

    async def _declare(self, queues: Iterable[str]) -> None:
        for queue in set(queues) - self._declared:
            drift = await self.publisher.declare_work_queue(queue)
            if drift:
                log.warning("broker: %s", drift)
            self._declared.add(queue)

    def forget_declared(self) -> None:
        """Makes the next round declare the queues again, because the broker may have lost them. Called after a reconnect."""
        self._declared.clear()
        self.publish_again()

    async def _progress(self, seconds: float) -> None:
        """Waits for a confirm, or for a failed message that has to be published again."""
        self._confirmed.clear()
        await set_within(self._confirmed, seconds)

    async def drain(self, seconds: float) -> bool:
        """Waits until all messages are confirmed, but at most `seconds`. Returns whether they are."""
        deadline = asyncio.get_running_loop().time() + seconds
        while self.outstanding and asyncio.get_running_loop().time() < deadline:
            await self._publish_all()
            await self._progress(0.2)
        return not self.outstanding

    def close(self) -> None:
        """Ignores all further confirms. A scheduler's sweep later finds the unconfirmed runs and publishes them."""
        self._closed = True
