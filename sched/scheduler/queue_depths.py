"""Tracks the depths of the broker's queues. Each queue has a cap on runs that are published but have not started.

When many jobs are due at once, those beyond the cap stay in the store, where users can list, cancel and reorder them.
The scheduler queries the broker with passive declares, once a second for queues in use. Between two queries it counts
its own publishes.

The broker counts messages, and a message can be a bundle of runs. To estimate the runs, a scheduler assumes that the
waiting messages are its own most recent messages. It counts any further message as one run.

RabbitMQ reports no messages and no consumers for a queue whose leader is down. If a scheduler took such a queue for
empty, it would consider the backlog lost and publish it again. So when both numbers drop to zero, the scheduler
publishes a probe message, and trusts the numbers only once the queue has confirmed the probe. Until then, the depth is
unknown.
"""

import logging
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from rota.sched.base.ids import NAME
from rota.sched.broker.messages import Depth, Publish
from rota.sched.broker.protocol import BrokerConnection, Probing
from rota.sched.broker.topology import PARKED, work_queue

log = logging.getLogger("rota.sched.scheduler.depths")  # users configure this name

SILENT_SECONDS = 5.0
"""While a queue's depth is unknown, the status keeps showing the last known depth for this many seconds."""


@dataclass(slots=True)
class _Queue:
    cap: int
    ready: int = 0
    """The number of messages at the last query."""
    runs: int = 0
    """The number of runs in these messages."""
    sizes: list[int] = field(default_factory=list)
    """The number of runs in each of this scheduler's messages that may still be in the queue, oldest first."""
    consumers: int = 0
    since: int = 0
    """The number of runs published since the last query."""
    known: bool = False
    doubted: float | None = None
    """When the depth became unknown: the time of the first query whose answer was not trusted."""
    probe: Literal["none", "sent", "confirmed"] = "none"

    def believes(self, depth: Depth, *, proven: bool) -> bool:
        """Whether a reported depth can be trusted. `proven`: the queue has just confirmed a probe."""
        vacant = self.empty and not self.consumers
        return depth.known and bool(depth.messages or depth.consumers or vacant or proven)

    def probed(self, outcome: Publish) -> None:
        self.probe = "confirmed" if outcome in {Publish.CONFIRMED, Publish.NACKED} else "none"

    @property
    def silent(self) -> bool:
        return self.doubted is not None and time.monotonic() - self.doubted >= SILENT_SECONDS

    @property
    def empty(self) -> bool:
        return self.known and not self.ready and not self.since

    @property
    def full(self) -> bool:
        return self.runs + self.since >= self.cap

    @property
    def filling(self) -> bool:
        """Whether the queue needs frequent queries: it may soon reach its cap, or drop below its cap."""
        return self.since >= self.cap / 8 or bool(self.consumers and self.runs >= self.cap / 2)


class Depths:
    """The depths of all queues that the store knows. Empty queues are queried only every `pause` seconds."""

    def __init__(self, pause: float) -> None:
        self._pause = pause
        self._all_at = 0.0
        self._queues: dict[str, _Queue] = {}
        self._bad: set[str] = set()
        self.parked = 0
        """The number of messages in `rota.parked`, the queue for messages that cannot be read or delivered."""

    def know(self, queues: Mapping[str, int]) -> None:
        """Sets the queues to track, with their caps: all queues that are not paused. Logs each invalid name once."""
        bad = {name for name in queues if not NAME.fullmatch(name)}
        for name in bad - self._bad:
            log.error(
                "skipping queue %.200r, so its jobs do not run: use 1 to 100 of the characters A-Z a-z 0-9 _ -", name
            )
        old, self._queues, self._bad = self._queues, {}, bad
        for name in queues.keys() - bad:
            self._queues[name] = old.get(name) or _Queue(0)
            self._queues[name].cap = queues[name]

    def __contains__(self, queue: str) -> bool:
        return queue in self._queues

    def published(self, queue: str, runs: int = 1) -> None:
        """Counts a message that was published to a queue."""
        if queue in self._queues:
            self._queues[queue].since += runs
            self._queues[queue].sizes.append(runs)

    def of(self, queue: str) -> tuple[int, int]:
        """Returns the numbers of waiting runs and of workers at the last query."""
        q = self._queues.get(queue)
        return (q.runs, q.consumers) if q else (0, 0)

    @property
    def closed(self) -> set[str]:
        """The queues that have reached their cap."""
        return {name for name, q in self._queues.items() if q.full}

    @property
    def empty(self) -> list[str]:
        """The queues without messages, according to the last query."""
        return [name for name, q in self._queues.items() if q.empty]

    async def refresh(self, connection: BrokerConnection, *, filling: bool = False) -> None:
        """Queries the broker for the queues in use, or with `filling`, only for those near their cap.

        Every `pause` seconds, it also queries empty queues and the parked messages.
        """
        everything = time.monotonic() >= self._all_at
        queried = [
            (name, q, len(q.sizes), q.probe == "confirmed")
            for name, q in self._queues.items()
            if everything or (q.filling if filling else not q.empty)
        ]
        names = [work_queue(name) for name, *_ in queried] + [PARKED] * everything
        depths = await connection.depths(names) if names else []
        probing = connection if isinstance(connection, Probing) else None
        for (name, q, before, proven), depth in zip(queried, depths, strict=False):
            q.probe = "none" if proven else q.probe
            if depth is not None and not q.believes(depth, proven=proven or not probing):
                q.known, q.doubted = False, q.doubted or time.monotonic()
                # Delay the probe in two cases. A slow leader usually answers a later query. And if messages were just
                # published, a probe would wait behind them and be counted as a message.
                if probing and q.probe == "none" and (q.silent or (depth.known and not q.since)):
                    q.probe = "sent"
                    probing.probe(work_queue(name), q.probed)
                continue
            q.known, q.doubted = True, None
            q.ready, q.consumers = (depth.messages, depth.consumers) if depth else (0, 0)
            waiting, later = q.sizes[max(0, before - q.ready) : before], q.sizes[before:]
            q.runs, q.since, q.sizes = sum(waiting) + q.ready - len(waiting), sum(later), waiting + later
        if everything:
            parked = depths[-1]
            self.parked = 0 if parked is None else parked.messages if parked.known else self.parked
            self._all_at = time.monotonic() + self._pause

    def figures(self) -> dict[str, dict[str, Any]]:
        """Returns the depths for the node's row, where `rota status` reads them."""
        return {
            name: {
                "ready": None if q.silent else q.ready,
                "consumers": None if q.silent else q.consumers,
                "capped": q.full,
            }
            for name, q in self._queues.items()
        }
