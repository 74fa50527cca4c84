"""The scheduler process. It joins as a node, claims and publishes runs, and runs the cluster's recurring tasks.

It has one asyncio loop and a heartbeat thread. Heartbeats and notifications have their own connections to the store.
Claims, AMQP commands and housekeeping share one connection unless they are busy (`node_connections.py`).

The process keeps its node id until it has to stop, until the store reports that the node was declared dead, or until a
claim gets no response. Such a claim may have been committed, with runs that this process knows nothing about. So the
scheduler joins again under a new id, and a sweep (`_sweep`) publishes the runs of the old id.
"""

import asyncio
import gc
import itertools
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from rota.sched.base.errors import RotaError, Superseded
from rota.sched.base.ids import NAME, new_job_id
from rota.sched.broker import name_of, open_broker
from rota.sched.broker.messages import Outgoing
from rota.sched.broker.topology import COMMAND_QUEUE, CONTROL, DEAD, entrance, work_queue
from rota.sched.gateway.events import publish_events
from rota.sched.gateway.ingest import Ingest
from rota.sched.gateway.notices import publish_notices
from rota.sched.model.metrics import run_seconds
from rota.sched.node import broker_checks, health_server
from rota.sched.node.direct_url import require_direct
from rota.sched.node.heartbeat import Heartbeat, Lease, join
from rota.sched.node.lifecycle import every, rejoining, stop_on_signals, tolerant, until_first
from rota.sched.node.same_broker import SameServer
from rota.sched.node.stats import Stats
from rota.sched.scheduler import unread_signals
from rota.sched.scheduler.claims import scheduling_of, watermarks
from rota.sched.scheduler.dead_letters import Collector
from rota.sched.scheduler.dispatch import Bundler, Dispatcher
from rota.sched.scheduler.handler_defaults import HandlerDefaults
from rota.sched.scheduler.late_alerts import check_deadlines
from rota.sched.scheduler.queue_depths import Depths
from rota.sched.scheduler.waiters import Waiters
from rota.sched.store import open_store
from rota.sched.store.node_connections import NodeConnections
from rota.sched.store.values import OtherBroker, Swept
lazy import uvloop
lazy from rota.sched.node.settings import Settings
lazy from rota.sched.store.common.needs.waiters import Settled

log = logging.getLogger(__name__)

DEPTH_SECONDS = 1.0
"""The interval at which the scheduler queries the depths of the queues in use."""
QUIET_SECONDS = 10.0
"""The interval for empty queues. It is shorter if necessary, so that there are four queries within `reconcile_after`."""
EVENT_SECONDS = 1.0
"""The pause between two polls for events or notices to publish."""
DEADLINE_SECONDS = 1.0
"""The pause between two checks for late runs."""
HOUSEKEEPING_SECONDS = 60.0
"""The pause between two rounds of housekeeping."""
STUCK_SECONDS = 90.0
"""The time limit for a round of claims. Its waits are shorter, so a longer round has hung: the scheduler rejoins."""


def run_scheduler(settings: Settings) -> int:
    """Runs a scheduler until SIGTERM or SIGINT, then drains it. Returns the exit code.

    At the start, raises Unreachable or NotMigrated if the store is not usable, and ForeignVhost if the broker's vhost
    belongs to another store. Later, the scheduler waits until both are usable again. Raises OtherBroker if live nodes
    use another broker.
    """

    async def run() -> None:
        scheduler = Scheduler(settings)
        tune_collections()
        await scheduler.run(stop_on_signals(drain=settings.drain_timeout))

    uvloop.run(run())
    return 0


def tune_collections() -> None:
    """Sets up the garbage collector of a scheduler's process, after its imports."""
    gc.freeze()  # otherwise each full collection would examine all imported modules
    gc.set_threshold(20_000)  # high enough that a claim's rows are freed before a collection examines them


class Scheduler:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._store = open_store(settings.store, settings.store_direct)
        self._scheduling = scheduling_of(self._store)
        self._connections = connections = NodeConnections(self._store, "scheduler")
        self._connection, self._command_connection, self._housekeeping_connection = map(
            connections.connection, ("claims", "commands", "housekeeping")
        )
        self._defaults = HandlerDefaults(self._store, self._housekeeping_connection)
        self.stats = Stats()
        if settings.metrics:
            collector = health_server.Collector(self.stats, "scheduler")
            health_server.open_port(settings.metrics, collector, lambda: health_server.health(self.stats))
        broker = open_broker(
            settings.broker, settings.namespace, store=settings.store, lease=settings.lease, connections=connections
        )
        self._broker = name_of(broker)
        self._publisher = broker.publisher("rota scheduler publish", self._broker_up)
        self._consumer = broker.consumer("rota scheduler consume", self._consumer_up)
        self._server = SameServer(
            self._consumer, self._broker, self.stats, lambda: self._command_connection.run(self._store.figures())
        )
        self._depths = Depths(min(QUIET_SECONDS, settings.reconcile_after / 4))
        self._waiters = Waiters(self._store, self._command_connection, self._settled)
        self._store.on_waiters = self._waiters.watch
        self._dispatcher: Dispatcher | None = None
        self._node: int | None = None

    async def run(self, stop: asyncio.Event) -> None:
        """Joins the cluster, and joins again whenever the scheduler has lost its node id, until `stop` is set."""
        async with self._connections.tended():
            await self._run(stop)

    async def _run(self, stop: asyncio.Event) -> None:
        identity = await self._connection.run(self._store.identity())  # fails at once if the store is not usable
        await require_direct(self._store)
        await self._publisher.start(store=identity)  # fails at once if the vhost belongs to another store
        listening = asyncio.create_task(self._scheduling.listen(self._wake, self._broadcast_cancel))
        parts = (self._store, self._command_connection, self._consumer, self._publisher)
        commands = Ingest(*parts, longest_unacked=self._settings.longest_unacked)
        collector = Collector(*parts, longest_unacked=self._settings.longest_unacked)
        await commands.start()
        await collector.start()
        await self._consumer.start(store=identity)
        await rejoining(lambda: self._try_registration(stop), stop, self._settings.lease)
        await commands.stop()
        await collector.stop()
        listening.cancel()
        await asyncio.gather(listening, return_exceptions=True)
        for each in (self._consumer, self._publisher):
            await each.close()

    async def _try_registration(self, stop: asyncio.Event) -> None:
        try:
            await self._registration(stop)
        except OtherBroker:
            raise
        except Superseded as error:
            self.stats.superseded("claim")
            log.warning("%s; joining under a new id", error)
        except RotaError as error:
            log.warning("scheduler %s gives up its id: %s", self._node, error)
        except Exception:
            log.exception("scheduler %s hit an error, and continues under a new id", self._node)
        await tolerant(log, "cannot deregister", self._leave())  # lets other schedulers take its partitions at once

    async def _registration(self, stop: asyncio.Event) -> None:
        """Works under one node id, from joining to leaving."""
        store, settings = self._store, self._settings
        await self._leave()
        await until_first(stop.wait(), self._server.admit(settings.beat, settings.lease))
        node, lease = await join(store, self._connection, "scheduler", settings.lease, self._broker)
        self._node = node
        self.stats.rejoin()
        log.info("scheduler %s joined", node)
        parts = (self._scheduling, self._connection, self._publisher, node, lease, self._depths, self.stats)
        dispatcher = self._dispatcher = Dispatcher(
            *parts,
            batch=settings.batch,
            window=settings.confirm_window,
            bundle=settings.bundle,
            dispatched=self._waiters.dispatched,
        )
        heart = Heartbeat(
            store,
            node,
            lease,
            self.stats,
            beat=settings.beat,
            figures=lambda: (
                {**self._figures(lease), **watermarks(self._scheduling, node)},
                dispatcher.watermark.value,
            ),
        )
        heart.start()
        try:
            await until_first(
                stop.wait(),
                heart.lost.wait(),
                dispatcher.run(STUCK_SECONDS),
                self._measure(dispatcher),
                every(settings.beat, lambda: self._read_run_lengths(dispatcher.bundler)),
                every(settings.beat, self._sweep),
                self._publish("events", publish_events, node, dispatcher),
                self._publish("notices", publish_notices, node, dispatcher),
                self._check_deadlines(dispatcher),
                every(HOUSEKEEPING_SECONDS, self._run_housekeeping),
                self._server.watch(settings.beat),
                broker_checks.keep_declared(self._consumer, settings, lambda _: self._consumer.declare()),
                self._waiters.run(dispatcher.pause),
                unread_signals.scan(store, self._command_connection, dispatcher.pause),
            )
            if stop.is_set():
                await dispatcher.drain(settings.drain_timeout / 2)
                # A heartbeat after leaving would be rejected, as if the node had been declared dead.
                await asyncio.to_thread(heart.stop)
                await self._connection.run(store.leave(node, self._figures(lease), dispatcher.watermark.value))
                self._node = None
                log.info("scheduler %s left", node)
        finally:
            dispatcher.close()
            self._dispatcher = None
            await asyncio.to_thread(heart.stop)

    async def _leave(self) -> None:
        """Removes the previous node id from the cluster, unless it has left already."""
        if self._node is not None:
            await self._connection.run(self._store.leave(self._node))
            self._node = None

    def _wake(self) -> None:
        if self._dispatcher is not None:
            self._dispatcher.wake.set()

    def _settled(self, done: Settled) -> None:
        self.stats.ended("cancelled", len(done.cancelled))
        if done.released and not self._store.listening:  # or else a notification names their queues
            self._wake()

    def _broadcast_cancel(self, job_id: str) -> None:
        """Makes all workers check the store for cancelled runs. The message is only a hint, so it may get lost."""
        if self._publisher.up:
            hint = Outgoing(CONTROL, "", job_id.encode(), new_job_id(), type="cancel", mandatory=False)
            self._publisher.publish(hint, lambda _: None)

    async def _measure(self, dispatcher: Dispatcher) -> None:
        """Queries the depths of queues periodically, and four times as often for queues near their cap.

        A full queue gets new runs only after a query has shown room, so rare queries would limit its throughput.
        """
        for filling in itertools.cycle((False, True, True, True)):
            if self._publisher.up:
                closed = self._depths.closed
                await tolerant(log, "cannot read queue depths", self._depths.refresh(self._publisher, filling=filling))
                if closed - self._depths.closed:
                    self._wake()
            await dispatcher.pause(DEPTH_SECONDS / 4)

    async def _read_run_lengths(self, bundler: Bundler) -> None:
        if not bundler.busy:
            return
        bundler.busy = False
        try:
            live = await self._command_connection.run(self._store.figures())
            bundler.run_seconds = {queue: run_seconds(live, queue) for each in live for queue in each.get("run_s", ())}
        except Exception as error:  # noqa: BLE001 - a manually edited row must not stop claims
            log.warning("cannot read the durations of recent runs: %s", error)

    async def _sweep(self) -> None:
        """Declares nodes with expired leases dead, and recovers the runs that have lost their worker or message."""
        while True:
            txn = self._store.sweep(self._settings.lease, self._depths.empty, self._settings.reconcile_after)
            done = await tolerant(log, "sweep", self._connection.run(txn)) or Swept()
            if done != Swept():
                self._swept(done)
            # One sweep takes over only a limited number of the runs whose message no broker has confirmed. A switch to
            # another broker leaves many such runs, so repeat until none is left.
            if not done.adopted:
                return

    def _swept(self, done: Swept) -> None:
        log.warning(
            "sweep: dead processes %s; runs: %s requeued, %s adopted, %s without a message, %s cancelled, %s expired, %s dead",
            done.dead_nodes,
            done.requeued,
            done.adopted,
            done.missing,
            done.cancelled,
            done.expired,
            len(done.deaths),
        )
        self.stats.ended("cancelled", done.cancelled)
        self.stats.ended("expired", done.expired)
        self.stats.ended("dead", len(done.deaths))
        for death in done.deaths:
            log.error("run %s is dead: %s", death.key, death.reason)
        self._wake()

    async def _publish(
        self, what: str, publish: Callable[..., Awaitable[None]], node: int, dispatcher: Dispatcher
    ) -> None:
        while True:
            await tolerant(log, what, publish(self._store, self._command_connection, self._publisher, node))
            await dispatcher.pause(EVENT_SECONDS)

    async def _check_deadlines(self, dispatcher: Dispatcher) -> None:
        while True:
            await dispatcher.pause(DEADLINE_SECONDS)
            try:
                await check_deadlines(self._store, self._command_connection)
            except Exception as error:  # noqa: BLE001 - a manually edited row must not stop claims
                log.warning("deadlines: %s", error)

    async def _run_housekeeping(self) -> None:
        """Runs one round of housekeeping, on its own connection, so that its lock waits do not delay claims."""
        housekeeping = self._store.run_housekeeping(
            self._housekeeping_connection, self._settings.history_keep, self._drop_queues
        )
        for line in await tolerant(log, "housekeeping", housekeeping) or ():
            log.info(line)
        await tolerant(log, "housekeeping", self._defaults.check())

    async def _drop_queues(self, names: Sequence[str]) -> list[str]:
        """Deletes unused queues from the broker. Returns the queues that no longer exist, and all invalid names."""
        if not self._publisher.up:
            return []
        queues = {name: work_queue(name) for name in names if NAME.fullmatch(name)}
        gone = await self._publisher.remove(list(queues.values()))
        return [name for name in names if name not in queues or queues[name] in gone]

    async def _consumer_up(self) -> None:
        """Declares the topology when the consumer connects, so that the command exchange exists before it consumes.

        A user who sees a consumer on the command queue can therefore publish at once. If the two consumed queues exist,
        this declares only the command exchange and its bindings. The publisher declares everything as well, and logs
        differences.
        """
        there = None not in [await self._consumer.passive(queue) for queue in (COMMAND_QUEUE, DEAD)]
        await self._consumer.declare(entrance() if there else None)

    async def _broker_up(self) -> None:
        for drift in await self._publisher.declare():
            log.warning("broker: %s", drift)
        if self._dispatcher is not None:
            self._dispatcher.forget_declared()

    def _figures(self, lease: Lease) -> Mapping[str, Any]:
        """Returns the metrics for the node's row. The heartbeat thread calls this as well."""
        dispatcher = self._dispatcher
        self.stats.report(
            broker_checks.problems(self._consumer, self._publisher),
            lease=not lease.valid,
            numbers_back=dispatcher is not None and dispatcher.numbers_back,
        )
        self.stats.set("queues", self._depths.figures())
        self.stats.set("connections", self._connections.most + 1)  # plus the connection for notifications
        self.stats.set("parked", self._depths.parked)
        self.stats.set("unconfirmed", dispatcher.unconfirmed if dispatcher else 0)
        return self.stats.to_json()
