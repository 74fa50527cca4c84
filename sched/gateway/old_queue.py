"""Empties the queue `rota.submit`, in which commands waited before version 0.1.0, and then deletes it.

Every scheduler and worker moves the old queue's bindings to `rota.commands` when it connects (`topology.entrance`), so
no new command arrives there. A scheduler consumes the remaining commands like any others: it acknowledges each one
after the store's commit.

- The scheduler uses a connection of its own for this. If another scheduler deletes the queue meanwhile, only that connection ends.
- Quorum queues have no `if-empty`. So the scheduler deletes the queue only after it has seen neither a message nor a consumer.
- To find out whether the queue exists, a scheduler publishes one empty test message to it after each connect.
"""

from __future__ import annotations

import asyncio
import logging
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING

from rota.sched.base.errors import RotaError
from rota.sched.broker.messages import PROBE
from rota.sched.broker.protocol import Knocking
from rota.sched.broker.topology import COMMAND_QUEUE, OLD_COMMAND_QUEUE
from rota.sched.gateway.ingest import Ingest
from rota.sched.member.lifecycle import Backoff, set_within
from rota.sched.store.views import Filter

if TYPE_CHECKING:
    from rota.sched.broker.messages import Delivery
    from rota.sched.broker.protocol import Broker, Publisher
    from rota.sched.store.protocol import AsyncLink, Store

log = logging.getLogger(__name__)

POLL_SECONDS = 0.1
"""The pause between two checks of the queue's length while the scheduler consumes it."""
RETRY_SECONDS = 60.0
"""The longest pause between two tries to empty and delete the queue."""
HEAD_START = 30.0
"""The longest time that new commands wait for the old ones, in seconds."""
JOINING = timedelta(minutes=1)
"""A scheduler may store jobs from old commands up to this long before its start is recorded in the store.

So `_has_copies` ignores the jobs of that time, which may come from this version.
"""
MAYBE_DONE = (
    f"it waited in the old queue {OLD_COMMAND_QUEUE}, and may be a copy of a command that was carried out earlier: "
    "replay it only if it has never taken effect"
)


class OldIngest(Ingest):
    queue = OLD_COMMAND_QUEUE

    async def flush(self, batch: list[Delivery]) -> None:
        """Carries out a batch, or parks it if its commands could take effect for a second time."""
        commands = []
        for delivery in batch:
            if delivery.properties.type == PROBE:
                self._consumer.ack(delivery)
            else:
                commands.append(delivery)
        if commands and await self._has_copies(commands[0]):
            for delivery in commands:
                self.park(delivery, MAYBE_DONE)
        else:
            await super().flush(commands)

    async def _has_copies(self, delivery: Delivery) -> bool:
        """Whether the old queue may have copies of finished commands, because version 0.1.0 or 0.2.0 has run here.

        These versions left the old queue bound, so it got a copy of each command that they carried out or refused. A
        copy of a pause would undo a later resume, and a copy of a submit would bring back a cancelled schedule.

        They were also the first to record a job's submitter. So the sign is a job that has a submitter, and is older
        than all current schedulers and workers.
        """
        status = await self.patiently(self._store.status(), delivery)
        starts = [member["started_at"] for member in status.members]
        before = Filter(until=datetime.fromisoformat(min([status.now, *starts])) - JOINING, limit=1000)
        for kind in ("job", "history"):
            page = await self.patiently(self._store.find(kind, before), delivery)
            if any(row["submitter"] is not None for row in page.rows):
                return True
        return False


class OldQueue:
    """Checks for the old queue whenever `connected` is set, and then empties and deletes it.

    Use it only in the event loop.
    """

    def __init__(
        self, store: Store, link: AsyncLink, broker: Broker, publisher: Publisher, *, longest_hold: float
    ) -> None:
        self._inbox = partial(OldIngest, store, link, publisher=publisher, longest_hold=longest_hold)
        self._broker = broker
        self._publisher = publisher
        self.connected = asyncio.Event()
        """Set this when the publisher has connected and declared the topology."""
        self.emptied = asyncio.Event()
        """Set once the old commands are done.

        New commands wait for this, so that a new resume does not overtake an old pause.
        """

    async def run(self) -> None:
        """Watches the queue until this is cancelled."""
        if not isinstance(self._publisher, Knocking):
            self.emptied.set()
            return
        asyncio.get_running_loop().call_later(HEAD_START, self.emptied.set)
        await self.connected.wait()
        backoff, found = Backoff(1.0, RETRY_SECONDS), False
        while True:
            self.connected.clear()
            try:
                if await self._publisher.knock(OLD_COMMAND_QUEUE):
                    found = True
                    await self._retire()
            except RotaError as error:
                if found and self._publisher.up:  # otherwise the link has logged the reason
                    log.warning("cannot retire the old queue %s yet: %s", OLD_COMMAND_QUEUE, error)
                await set_within(self.connected, backoff.pause())
                continue
            self.emptied.set()
            await self.connected.wait()

    async def _retire(self) -> None:
        """Empties the queue and deletes it. Keeps trying while other consumers prevent the deletion."""
        backoff = Backoff(1.0, RETRY_SECONDS)
        while (depth := await self._publisher.passive(OLD_COMMAND_QUEUE)) is not None:
            if depth.messages:
                await self._empty()
            self.emptied.set()
            await asyncio.sleep(backoff.pause())  # for commands that RabbitMQ had routed before the bindings moved
            if await self._publisher.remove([OLD_COMMAND_QUEUE]):
                log.info("the old queue %s is gone: commands wait in %s", OLD_COMMAND_QUEUE, COMMAND_QUEUE)
                return

    async def _empty(self) -> None:
        consumer = self._broker.consumer("rota scheduler old commands")
        inbox = self._inbox(consumer)
        await inbox.start()
        try:
            await consumer.start()
            while (depth := await self._publisher.passive(OLD_COMMAND_QUEUE)) is not None:
                await asyncio.sleep(POLL_SECONDS)
                if not (depth.messages or consumer.held):
                    break
        finally:
            await inbox.stop()
            await consumer.close()
