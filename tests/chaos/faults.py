"""Cause the faults of a chaos run, one method for each kind.

Each fault first submits its bait: jobs that it can hit. Then it waits for a limited time until its target has runs in flight.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import clocks
import pika
from interrupts import failing_commits, signal_sessions
from pika.exceptions import AMQPError
from plan import LEASE, QUEUES, Batch, Job, Silence
from rota.sched.broker import open_broker
from rota.sched.broker.messages import Delivery, Outgoing, Publish
from rota.sched.broker.topology import JOBS
from rota.sched.broker.work import decode
from rules import Rules
from servers.small_disk import SmallDiskPostgres
from silence import Silences

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import datetime

    from pika.adapters.blocking_connection import BlockingChannel
    from plan import Fault
    from world import World

AIM = 5.0
"""Seconds to wait for runs in flight."""
TAKE = 2.0
"""Seconds to wait for messages to intercept."""
PAST = 2.0
"""A frozen node stays frozen for its lease plus one to two times this many seconds."""
DOWN = 1.5
"""Longest time between the crash of a server and its restart, in seconds."""
FULL = 8.0
"""Longest time that the disk of Postgres is full, in seconds."""
INTERRUPTED = 4.0
"""Longest time for which statements and commits are interrupted, in seconds."""
INTERRUPT_EVERY = 0.05
"""Seconds between two looks for statements to cancel."""
LONGEST_CUT = 3000
"""Highest number of bytes that a connection still transfers before it is cut."""
CUT_SECONDS = 1.5
"""Cut a connection after this many seconds if it transfers fewer bytes."""
HELD = 6.0
"""Longest delay of a message in seconds. Some delays exceed the lease."""
RULED = 8.0
"""Longest time for which a limit or a policy is set, in seconds."""
CLOCKS = ("+3600", "-3600", "+5", "-5", "+86400", "-600")
"""Offsets for wrong clocks in seconds."""

COLUMNS = "select r.job_id::text, r.scheduled_for, clock_timestamp() from rota.run r "
RUNNING = COLUMNS + "where r.state = 'running'"
RUNNING_ON = COLUMNS + "join rota.member m on m.id = r.owner where r.state = 'running' and m.pid = %s"
WAITING_OF = (
    COLUMNS + "join rota.member m on m.id = r.scheduler where r.state = 'waiting' and m.state = 'live' and m.pid = %s"
)
OF_JOBS = COLUMNS + "where r.state in ('waiting', 'running', 'retrying', 'sleeping') and r.job_id = any(%s::uuid[])"


@dataclass
class Hit:
    """The result of a fault: the runs in flight when it struck, and the time by the store's clock.

    `at` is `None` if no run was in flight.
    """

    kind: str
    what: str = ""
    runs: list[tuple[str, datetime]] = field(default_factory=list)
    at: datetime | None = None


class Faults:
    """Causes faults and records their results in `hits`. `bait` is a function that submits a batch of jobs."""

    def __init__(self, world: World, bait: Callable[[Batch], None], release: Callable[[], dict[str, str]]) -> None:
        self.world = world
        self.hits: list[Hit] = []
        self.silences = Silences(world, bait)
        self._bait = bait
        self._release = release

    def run(self, fault: Fault) -> None:
        """Submit the bait, cause the fault, and end it again."""
        hit = Hit(fault.kind)
        self._bait(fault.bait)
        act: Callable[[Fault, Hit], None] = getattr(self, f"_{fault.kind}")
        act(fault, hit)
        self.hits.append(hit)
        self.world.progress.log(f"{hit.what}, {len(hit.runs)} runs in flight")

    def _aim(self, hit: Hit, sql: str, *params: Any, enough: int = 1) -> None:
        """Wait until the query finds enough runs in flight, and record them."""

        def found() -> bool:
            rows = self.world.database.rows(sql, *params)
            hit.runs = [(job, tick) for job, tick, _ in rows]
            hit.at = rows[0][2] if rows else None
            return len(rows) >= enough

        self.world.reaches(found, AIM)

    # Nodes.

    def _kill_worker(self, fault: Fault, hit: Hit) -> None:
        with self.world.crew.reserve("worker", fault.pick) as worker:
            self._aim(hit, RUNNING_ON, worker.pid)
            self.world.crew.replace(worker)
        hit.what = f"killed worker {worker.pid}"

    def _kill_scheduler(self, fault: Fault, hit: Hit) -> None:
        with self.world.crew.reserve("scheduler", fault.pick) as scheduler:
            self._aim(hit, WAITING_OF, scheduler.pid)
            self.world.crew.replace(scheduler)
        hit.what = f"killed scheduler {scheduler.pid}"

    def _freeze_worker(self, fault: Fault, hit: Hit) -> None:
        self._freeze(fault, hit, "worker", RUNNING_ON)

    def _freeze_scheduler(self, fault: Fault, hit: Hit) -> None:
        self._freeze(fault, hit, "scheduler", WAITING_OF)

    def _freeze(self, fault: Fault, hit: Hit, kind: str, where: str) -> None:
        """Freeze a node past its lease, so that others take over before it wakes up."""
        seconds = LEASE + PAST * (1 + fault.amount)
        with self.world.crew.reserve(kind, fault.pick) as node:
            self._aim(hit, where, node.pid, enough=3)
            node.freeze()
            try:
                self.world.stopping.wait(seconds)
            finally:
                node.thaw()
        hit.what = f"froze {kind} {node.pid} for {seconds:.1f} s"

    def _deploy(self, fault: Fault, hit: Hit) -> None:
        env = self._release()
        self._aim(hit, RUNNING, enough=3)
        begun = time.monotonic()
        count = self.world.crew.deploy(env)
        hit.what = f"deployed a new version to all {count} nodes in {time.monotonic() - begun:.1f} s"

    def _clock_worker(self, fault: Fault, hit: Hit) -> None:
        self._clock(fault, hit, "worker", RUNNING_ON)

    def _clock_scheduler(self, fault: Fault, hit: Hit) -> None:
        self._clock(fault, hit, "scheduler", WAITING_OF)

    def _clock(self, fault: Fault, hit: Hit, kind: str, where: str) -> None:
        """Set a node's clock to a wrong time, and back again."""
        step = CLOCKS[int(fault.amount * len(CLOCKS))]
        with self.world.crew.reserve(kind, fault.pick, clocked=True) as node:
            self._aim(hit, where, node.pid)
            clock = Path(node.env[clocks.FILE])
            clocks.step(clock, step)
            self.world.stopping.wait(LEASE * fault.amount + 1)
            clocks.step(clock, "+0")
        hit.what = f"changed the clock of {kind} {node.pid} by {step} s and back"

    # Servers.

    def _postgres(self, fault: Fault, hit: Hit) -> None:
        self._aim(hit, RUNNING)
        self.world.postgres.crash()
        self.world.stopping.wait(fault.amount * DOWN)
        self.world.postgres.start()
        hit.what = "crashed and restarted Postgres"

    def _disk_full(self, fault: Fault, hit: Hit) -> None:
        assert isinstance(self.world.postgres, SmallDiskPostgres)
        self._aim(hit, RUNNING)
        self.world.postgres.fill()
        self.world.stopping.wait(FULL * max(0.2, fault.amount))
        ended = "" if self.world.postgres.running else ", and Postgres shut down"
        self.world.postgres.free()
        hit.what = f"filled the disk of Postgres for {FULL * max(0.2, fault.amount):.1f} s{ended}"

    def _interrupt(self, fault: Fault, hit: Hit) -> None:
        """Single jobs arrive meanwhile, so that the senders repeat their statements until the driver has prepared them."""
        seconds, count = INTERRUPTED * (0.5 + 0.5 * fault.amount), 0
        with failing_commits(self.world):
            self._aim(hit, RUNNING)
            for n in range(round(seconds / INTERRUPT_EVERY)):
                key = f"{fault.bait.jobs[0].key}-single-{n}"
                self._bait(Batch(0.0, "api", (Job(key, "effect", QUEUES[0], {"key": key}),)))
                self.world.stopping.wait(INTERRUPT_EVERY)
                count += signal_sessions(self.world)
        hit.what = f"let commits fail for {seconds:.1f} s, and cancelled or ended {count} sessions at other moments"

    def _failover(self, _: Fault, hit: Hit) -> None:
        assert self.world.failovers is not None
        done = self.world.failovers.run(
            lambda: self._aim(hit, RUNNING, enough=3),
            lambda key: self._bait(Batch(0.0, "api", (Job(key, "effect", QUEUES[0], {"key": key}),))),
            lambda: {node.pid for node in self.world.crew.alive},
        )
        hit.what = (
            f"failover by {done.way}: promoted after {done.promoted:.1f} s, recovered after {done.recovered:.1f} s"
        )

    def _broker(self, fault: Fault, hit: Hit) -> None:
        self._aim(hit, RUNNING)
        self.world.broker_up.clear()
        self.world.rabbitmq.crash()
        self.world.stopping.wait(fault.amount * DOWN)
        self.world.rabbitmq.start()
        self.world.broker_up.set()
        hit.what = "killed and restarted the broker"

    def _cluster(self, fault: Fault, hit: Hit) -> None:
        node = self.world.nodes[1 + int(fault.pick * (len(self.world.nodes) - 1))]
        self._aim(hit, RUNNING)
        node.crash()
        self.world.stopping.wait(fault.amount * DOWN)
        node.start()
        hit.what = f"killed and restarted node {node.nodename} of the broker's cluster"

    # A broker with rules.

    def _delete(self, fault: Fault, hit: Hit) -> None:
        self._aim(hit, RUNNING)
        hit.what = Rules(self.world).delete(fault.pick)

    def _rule(self, fault: Fault, hit: Hit) -> None:
        self._aim(hit, RUNNING)
        hit.what = Rules(self.world).impose(fault.pick, RULED * (0.3 + 0.7 * fault.amount))

    # Connections and messages.

    def _cut(self, fault: Fault, hit: Hit) -> None:
        store = fault.pick < 0.5 or self.world.alone
        proxy = self.world.store_proxy if store else self.world.broker_proxy
        every = fault.amount < 0.3
        after = int(fault.amount * LONGEST_CUT)
        self._aim(hit, RUNNING)
        count = proxy.cut(after, None if every else fault.pick * 2 % 1, CUT_SECONDS)
        hit.what = f"cut {count} connections to {'Postgres' if store else 'the broker'} after {after} more bytes"

    def _silence(self, fault: Fault, hit: Hit) -> None:
        """The node stays reserved until work has resumed, because a kill or a deploy would end the silence for it."""
        way = Silence.of(fault)
        with self.world.crew.reserve(way.node, fault.pick) as node:
            self._aim(hit, RUNNING_ON if way.node == "worker" else WAITING_OF, node.pid)
            silenced = self.silences.run(node, way)
        if not silenced.connections:
            hit.runs, hit.at = [], None
        hit.what = f"{silenced.what}: {'overdue' if silenced.missing else 'resumed'} after {silenced.resumed:.1f} s"

    def _duplicate(self, fault: Fault, hit: Hit) -> None:
        def twice(channel: BlockingChannel, queue: str, messages: list[tuple[int, bytes]]) -> None:
            for tag, body in messages:
                for _ in range(2):
                    _publish(channel, queue, body)
                channel.basic_ack(tag)

        if self.world.alone:
            self._intercept_in_store(fault, hit, copies=2)
        else:
            self._intercept(fault, hit, twice)
        hit.what = f"duplicated messages: {hit.what}"

    def _delay(self, fault: Fault, hit: Hit) -> None:
        def later(channel: BlockingChannel, queue: str, messages: list[tuple[int, bytes]]) -> None:
            channel.connection.sleep(HELD * fault.amount)
            for tag, body in messages:
                _publish(channel, queue, body)
                channel.basic_ack(tag)

        if self.world.alone:
            self._intercept_in_store(fault, hit, seconds=HELD * fault.amount)
        else:
            self._intercept(fault, hit, later)
        hit.what = f"delayed messages by {HELD * fault.amount:.1f} s: {hit.what}"

    def _intercept_in_store(self, fault: Fault, hit: Hit, copies: int = 1, seconds: float = 0.0) -> None:
        """Consume some messages of a work queue in the store, and publish `copies` of each after `seconds`."""
        queue, count = f"rota.q.{QUEUES[int(fault.pick * len(QUEUES))]}", 1 + int(fault.amount * 20)
        broker = open_broker("store", store=self.world.database.url, lease=2 * HELD)
        taken: list[Delivery] = []

        async def tamper() -> None:
            consumer, publisher = broker.consumer("chaos"), broker.publisher("chaos")
            await asyncio.gather(consumer.start(), publisher.start())
            await consumer.consume(queue, count, taken.append)
            await asyncio.sleep(TAKE)
            await consumer.cancel()
            await asyncio.to_thread(
                self._aim, hit, OF_JOBS, [work.job_id for each in taken for work in decode(each.body)]
            )
            await asyncio.sleep(seconds)
            for each in taken:
                outcomes = {await publisher.send(Outgoing(JOBS, queue, each.body, "copy")) for _ in range(copies)}
                (consumer.ack if outcomes == {Publish.CONFIRMED} else consumer.nack)(each)
            await asyncio.gather(consumer.close(), publisher.close())

        asyncio.run(tamper())
        hit.what = f"{len(taken)}"

    def _intercept(
        self, fault: Fault, hit: Hit, tamper: Callable[[BlockingChannel, str, list[tuple[int, bytes]]], None]
    ) -> None:
        """Consume some messages of a work queue and pass them to `tamper`."""
        queue = f"rota.q.{QUEUES[int(fault.pick * len(QUEUES))]}"
        self.world.reaches(self.world.broker_up.is_set, 30)
        hit.what = "none"
        try:
            connection = pika.BlockingConnection(pika.URLParameters(self.world.rabbitmq.url))
            try:
                channel = connection.channel()
                channel.confirm_delivery()
                messages = _take(channel, queue, 1 + int(fault.amount * 20))
                self._aim(hit, OF_JOBS, [work.job_id for _, body in messages for work in decode(body)])
                tamper(channel, queue, messages)
                hit.what = f"{len(messages)}"
            finally:
                if connection.is_open:
                    connection.close()
        except (AMQPError, OSError) as error:
            hit.what = f"lost the connection to the broker ({type(error).__name__})"


def _take(channel: BlockingChannel, queue: str, count: int) -> list[tuple[int, bytes]]:
    """Return up to `count` messages that arrive within `TAKE` seconds."""
    found: list[tuple[int, bytes]] = []
    channel.basic_qos(prefetch_count=count)
    end = time.monotonic() + TAKE
    for method, _, body in channel.consume(queue, inactivity_timeout=0.5):
        if method and method.delivery_tag and body is not None:
            found.append((method.delivery_tag, body))
        if len(found) == count or time.monotonic() > end:
            break
    channel.cancel()
    return found


def _publish(channel: BlockingChannel, queue: str, body: bytes) -> None:
    """Publish a new message without the original headers, which RabbitMQ 3.10 mistakes for a dead-letter cycle."""
    channel.basic_publish("rota.jobs", queue, body, pika.BasicProperties(delivery_mode=2), mandatory=True)
