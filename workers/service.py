"""The worker process.

It joins the store as a node, and its heartbeats renew its lease. Then it runs handlers, drains and leaves. If it is
declared dead, it joins again under a new id. If its parent has replaced it, it takes no more runs, and leaves after the
last one has ended.

It has one asyncio loop, a heartbeat thread, and threads for handlers. Heartbeats have their own connection to the
store. The statements that begin runs and those that store outcomes share another, unless they are busy
(`node_connections.py`). Handlers use additional ones. `pipeline.py` describes how a run passes through the worker.
"""

import asyncio
import gc
import logging
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from functools import partial
from typing import Any
lazy from http.server import ThreadingHTTPServer

from rota.sched.apps.several_apps import picker, queues_of, rows_of
from rota.sched.base.errors import RotaError, StoreFault, Superseded, Unreachable, UsageError
from rota.sched.base.weights import parse_queues
from rota.sched.broker import name_of, open_broker
from rota.sched.broker.choice import STORE
from rota.sched.broker.topology import CONTROL
from rota.sched.client import default
from rota.sched.handlers.hooks import enter
from rota.sched.model.declared_schedules import DECLARES
from rota.sched.model.limits import EnforceLimits
from rota.sched.model.states import DRAINING
from rota.sched.node import broker_checks, health_server
from rota.sched.node.direct_url import require_direct
from rota.sched.node.heartbeat import Lease, join
from rota.sched.node.lifecycle import (
    LAST_ACTS,
    enable_own_loggers,
    end_after,
    end_at_once,
    every,
    rejoining,
    set_within,
    stop_on_signals,
    tolerant,
    until,
    until_first,
)
from rota.sched.node.same_broker import SameServer
from rota.sched.node.stats import Stats
from rota.sched.store import open_store
from rota.sched.store.node_connections import NodeConnections
from rota.sched.store.values import OtherBroker
from rota.workers.commits.connection_pools import Pools
from rota.workers.concurrency import event_loop, run_threads
from rota.workers.concurrency.forks import separate_forks
from rota.workers.concurrency.left_work import watch_pools
from rota.workers.deferred_ends import leave_without_threads
from rota.workers.execution import log_capture
from rota.workers.execution.blocked_loop import WorkerHeartbeat
from rota.workers.execution.context import RunContext
from rota.workers.execution.executor import PATIENCE, Executor
from rota.workers.execution.isolated import Isolated
from rota.workers.keep_schedules import ScheduleKeeper
from rota.workers.pipeline import Pipeline
from rota.workers.prefetch import Prefetch
from rota.workers.processes.locks import Locks
from rota.workers.processes.process_metrics import ProcessMetrics, of_app
from rota.workers.processes.recycling import recycle_reason, resident_memory
from rota.workers.processes.worker_processes import ParentPipe, State
from rota.workers.served_queues import queue_weights, served_queues
from rota.workers.undo_losses import undo_losses
lazy from rota.sched.apps.app import App
lazy from rota.sched.model.attempts import Begun
lazy from rota.sched.node.settings import Settings
lazy from rota.sched.store.protocol import AsyncStoreConnection

log = logging.getLogger(__name__)


def run_worker(
    settings: Settings,
    app: App,
    prepare: Callable[[], None] | None = None,
    parent: ParentPipe | None = None,
    main: Callable[[Settings, App, Worker, asyncio.Event], Awaitable[object]] | None = None,
) -> int:
    """Runs a worker until SIGTERM or SIGINT, then drains it. Returns the exit code.

    prepare: is called first in each process of an isolated handler. It has to be picklable.
    parent: the connection to the parent process, which serves this worker's metrics, and replaces the worker once it has
        reached `--max-runs` or `--max-memory`.
    main: runs the worker together with a scheduler, for `rota run`.

    At the start, raises Unreachable or NotMigrated if the store is not usable, and ForeignVhost if the broker's vhost belongs to
    another store. Later, the worker waits until both are usable again. Raises OtherBroker if live nodes use another broker.
    """
    for each in app.apps:
        default.use_store(settings.store, each)
    worker = Worker(settings, app, prepare, parent)
    gc.freeze()  # keeps full collections from examining all imported modules. Objects of runs are collected as usual
    with event_loop.runner() as runner:
        try:
            run = worker.run if main is None else partial(main, settings, app, worker)
            code = event_loop.run_in(runner, _until_signal(worker, run, settings.drain_timeout))
        except Exception as error:
            if parent is not None and not worker.started and not isinstance(error, RotaError):
                log.exception("the worker's start has failed")  # as in a hook. The parent must not retry it for ever
                raise RotaError(f"the worker's start has failed with {type(error).__name__}: {error}") from error
            if not worker.abandoned:
                raise
            log.exception("the worker exits after an error")
            code = 1
        if worker.abandoned:
            # Some handlers do not end. Threads cannot be stopped, and the runner would wait for coroutines. The store
            # rejects their later writes.
            end_at_once(code)
    return code


async def _until_signal(worker: Worker, run: Callable[[asyncio.Event], Awaitable[object]], drain_timeout: float) -> int:
    stop = stop_on_signals(drain=drain_timeout, code=lambda: worker.code)

    async def limit_own_stop() -> None:
        await stop.wait()  # the worker also stops by itself
        end_after(drain_timeout, lambda: worker.code)

    limiting = asyncio.create_task(limit_own_stop())
    try:
        await run(stop)
    finally:
        limiting.cancel()
    return worker.code


def refuse_green_threads() -> None:
    """Raises UsageError if gevent or eventlet has replaced the threads. The heartbeat and the time limits need real ones."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if (gevent and gevent.is_module_patched("threading")) or (eventlet and eventlet.is_monkey_patched("thread")):
        raise UsageError(
            f"the app has applied the monkey patches of {'gevent' if gevent else 'eventlet'}, but a worker needs real threads: "
            "patch only in the module that your web server starts, which the worker's modules must not import"
        )


class Worker:
    def __init__(
        self, settings: Settings, app: App, prepare: Callable[[], None] | None = None, parent: ParentPipe | None = None
    ) -> None:
        self._settings = settings
        self._app = app.load()
        refuse_green_threads()
        self._parent = parent
        self._queues = served_queues(app, parse_queues(settings.queues))
        self._weights = queue_weights(app, settings)
        self._store = open_store(settings.store, settings.store_direct)
        self._connections = connections = NodeConnections(self._store, "worker")
        self._begin_connection = connections.connection("worker begin")
        self._end_connection = connections.connection("worker finish")
        self._pools = Pools(self._store, settings.concurrency)
        self._stats = Stats()
        self.schedules = ScheduleKeeper(self._store, self._end_connection, self._app.apps, self._stats)
        self._port: ThreadingHTTPServer | None = None
        self.metrics = self._open_metrics() if settings.metrics else None
        self._isolated = Isolated(settings, prepare, self.metrics)
        broker = open_broker(
            settings.broker,
            settings.namespace,
            store=settings.store,
            lease=settings.lease,
            connections=connections,
            in_order=settings.concurrency == 1,
        )
        self._broker = name_of(broker)
        self._publisher = broker.publisher("rota worker publish")
        self._consumer = broker.consumer("rota worker consume", self._broker_up)
        self._server = SameServer(
            self._consumer, self._broker, self._stats, lambda: self._end_connection.run(self._store.figures())
        )
        self._cancel_requested = asyncio.Event()
        self._cut_off: dict[int, list[Begun]] = {}
        """The unfinished runs of each earlier node id whose lease expired while the store was unreachable."""
        self._limited = any("limit" in row.options for each in app.apps for row in rows_of(each))
        self._retiring = asyncio.Event()
        self._finished = False
        self._prefetch: Prefetch | None = None
        """The consumer of the queues, while this worker takes runs."""
        self._earlier_runs = 0
        """The runs that this process has executed before the current `_prefetch`."""
        self.started = False
        """Whether the worker has joined, has announced its handlers, and has tried to store its schedules."""
        self.code = 0
        """The exit code."""
        self.abandoned = False
        """Whether handlers are still running that cannot be stopped."""

    def _open_metrics(self) -> ProcessMetrics:
        metrics = ProcessMetrics(health_server.Collector(self._stats, "worker", self._app.handlers).collect, of_app)
        if self._parent is not None and self._parent.metrics is not None:
            metrics.report_to(self._parent.metrics)
        else:
            self._port = health_server.open_port(
                self._settings.metrics, metrics, lambda: metrics.health() | health_server.health(self._stats)
            )
        return metrics

    async def run(self, stop: asyncio.Event) -> int:
        """Runs the worker, under a new id after each loss of its lease, until `stop` is set. Returns the exit code."""
        separate_forks()
        asyncio.get_running_loop().set_default_executor(run_threads.Threads())
        if self._parent is not None:
            loop = asyncio.get_running_loop()
            self._parent.report(self._state, lambda: loop.call_soon_threadsafe(self._retiring.set))
        async with AsyncExitStack() as stack:
            if self.metrics is not None:
                stack.callback(self.metrics.report)
            await enter(stack, self._app.worker_hooks)
            log_capture.keep(self._settings.attempt_log)
            enable_own_loggers()
            watch_pools()
            try:
                async with self._connections.tended():
                    await self._run(stop)
            finally:
                await self._isolated.close()
        return self.code

    def _state(self) -> State:
        """Returns the state for the parent. Another thread calls this."""
        runs, prefetch, settings = self._earlier_runs, self._prefetch, self._settings
        if prefetch is not None:
            runs += prefetch.pipeline.executor.runs
            if settings.metrics:  # or a successor would not be ready until its first heartbeat
                self._figures(prefetch.lease, prefetch.pipeline)
        return State(
            started=self.started,
            serving=prefetch is not None and prefetch.consuming and self._consumer.up,
            recycle_reason=recycle_reason(settings, runs, resident_memory() if settings.max_memory else 0),
            finished=self._finished,
            health=health_server.health(self._stats) if settings.metrics else {},
        )

    async def _run(self, stop: asyncio.Event) -> None:
        identity = await self._begin_connection.run(self._store.identity())  # fails at once if the store is not usable
        await require_direct(self._store)
        await self.announce(self._end_connection)
        await self._publisher.start(store=identity)
        await self._consumer.subscribe(CONTROL, lambda _: self._cancel_requested.set())
        await self._consumer.start(store=identity)
        await rejoining(lambda: self._try_registration(stop), stop, self._settings.lease)
        for each in (self._consumer, self._publisher):
            await each.close()
        if not self.abandoned:
            await self._pools.close()

    async def announce(self, connection: AsyncStoreConnection, node: int | None = None) -> None:
        """Announces this worker's handlers, limits and queues to the store. Raises Refused if they clash with another app's."""
        store, apps = self._store, self._app.apps
        announce = partial(store.declare, node)
        undeclared = set(self._queues) - queues_of(self._app)
        for app in apps:
            own = queues_of(app) | (undeclared if app is apps[0] else set())
            await connection.run(announce(rows_of(app), [queue for queue in self._queues if queue in own]))

    async def _declare(self, node: int) -> None:
        """Announces the handlers as this node, together with their limits, the weights of the queues, and the schedules.

        Then applies those limits to the runs that schedulers had claimed before the store knew the limits.
        """
        # Schedulers need the weights before the first run frees a slot of a limit.
        weights = {"weights": self._weights} if self._weights else {}
        await self._end_connection.run(self._store.beat(node, {**weights, DECLARES: self.schedules.declares}, None))
        await self.announce(self._end_connection, node)
        if self._limited:
            await self._end_connection.run(self._store.limits(EnforceLimits()))

    async def _announce_again(self, node: int) -> None:
        """Repeats the announcement, because the store forgets handlers that no worker has announced for a while."""
        await tolerant(log, "cannot announce the handlers", self.announce(self._end_connection, node))

    async def _broker_up(self) -> None:
        for drift in await self._declare_queues(shared=True):
            log.warning("broker: %s", drift)

    async def _declare_queues(self, shared: bool) -> list[str]:  # noqa: FBT001 - as `keep_declared` calls it
        """Declares the queues that this worker serves. Returns how existing queues differ from their declarations.

        shared: also declare the exchanges and queues that all nodes use. They are many, so a worker declares them
            only when it connects or a publish has failed. Otherwise the schedulers maintain them.
        """
        drifts = await self._consumer.declare() if shared else []
        return drifts + [drift for queue in self._queues if (drift := await self._consumer.declare_work_queue(queue))]

    async def _try_registration(self, stop: asyncio.Event) -> None:
        try:
            await self._registration(stop)
        except OtherBroker:
            raise
        except Superseded as error:
            self._stats.superseded("begin")
            log.warning("%s; joining under a new id", error)
        except RotaError as error:
            log.warning("this worker gives up its id: %s", error)

    async def _registration(self, stop: asyncio.Event) -> None:
        """Joins under a new id, and works until the process stops or a scheduler declares the node dead."""
        store, settings = self._store, self._settings
        await until_first(stop.wait(), self._server.admit(settings.beat, settings.lease))
        node, lease = await join(store, self._begin_connection, "worker", settings.lease, self._broker)
        await self._declare(node)
        await self._undo_losses()
        self._stats.rejoin()
        queues = [f"{queue}:{weight}" for queue, weight in self._weights.items()] or self._queues
        log.info("worker %s joined, queues %s", node, ", ".join(queues))
        context = partial(RunContext, pools=self._pools, lease=lease)
        pipeline = Pipeline(
            store,
            self._begin_connection,
            self._end_connection,
            consumer=self._consumer,
            publisher=self._publisher,
            handlers=self._app.handlers,
            execute=partial(Executor, settings.concurrency, context, self._isolated),
            node=node,
            lease=lease,
            settings=settings,
            stats=self._stats,
            pools=self._pools,
            weights=self._weights,
            pick=picker(self._app),
            locks=Locks() if self._parent is None else self._parent.locks,
        )
        heart = WorkerHeartbeat(
            store,
            node,
            lease,
            self._stats,
            beat=settings.beat,
            figures=lambda: (self._report(lease, pipeline), None),
            running=pipeline.running,
        )
        heart.start()
        outlived = False
        beginning, ending = (asyncio.create_task(half) for half in (pipeline.begin_runs(), pipeline.end_runs()))
        try:
            await until_first(
                stop.wait(),
                heart.lost.wait(),
                asyncio.wait([beginning, ending], return_when=asyncio.FIRST_COMPLETED),
                self._serve(pipeline, stop),
                self._watch_runs(pipeline, stop),
                every(min(600.0, settings.unknown_after / 3), lambda: self._announce_again(node)),
                self._server.watch(settings.beat),
                broker_checks.keep_declared(self._consumer, settings, self._declare_queues, pipeline.messages.failed),
            )
            if stop.is_set():
                self._stats.set(DRAINING, [name for name, each in pipeline.handlers.items() if not each.repeatable])
                heart.hurry()  # SIGKILL may follow within seconds
                await self._drain(pipeline, stop)
                report, ends = self._report(lease, pipeline, final=True), pipeline.last_ends()
                if outlived := bool(ends) or any(map(pipeline.executor.works, pipeline.running.values())):
                    log.warning("worker %s leaves when its process has ended, because handlers are still running", node)
                    LAST_ACTS.append(partial(leave_without_threads, settings.store, node, report, ends))
                else:
                    await asyncio.to_thread(heart.stop)  # a heartbeat after leaving would look like a death
                    await self._end_connection.run(store.leave(node, report))
                    log.info("worker %s left", node)
            elif any(half.done() and isinstance(half.exception(), StoreFault) for half in (beginning, ending)):
                # Report the failure now. Every registration may end like this before its first heartbeat, and then
                # nothing else would show the cause.
                last = store.beat(node, self._report(lease, pipeline), None)
                await tolerant(log, "cannot report the failure", self._end_connection.run(last))
        finally:
            await self._consumer.cancel()
            beginning.cancel()
            await asyncio.wait([beginning])
            pipeline.drop()
            # The remaining ends are still sent to the store, which rejects those of runs that have another worker.
            await until(lambda: pipeline.written and not pipeline.executor.ending, 2.0)
            self.abandoned = self.abandoned or outlived or pipeline.executor.busy or bool(run_threads.stuck(0))
            ending.cancel()
            await asyncio.wait([ending])
            if not outlived:
                await asyncio.to_thread(heart.stop)
            if heart.cut_off and pipeline.lost:
                self._cut_off[node] = [run for run in pipeline.lost if pipeline.handlers[run.handler].repeatable]
                await self._undo_losses()
        for half in (beginning, ending):
            if not half.cancelled():
                half.result()  # raises the error that ended it

    async def _serve(self, pipeline: Pipeline, stop: asyncio.Event) -> None:
        """Stores the schedules, and then takes runs. The heartbeats have to run by now, because storing may take long."""
        check = partial(self.schedules.check, pipeline.node)
        await check()
        self.started = True
        await until_first(self._take_runs(pipeline, stop), every(self._settings.beat, check))

    async def _take_runs(self, pipeline: Pipeline, stop: asyncio.Event) -> None:
        """Consumes the queues until this worker retires. Then waits for its runs, however long they take, and sets `stop`."""
        if not self._retiring.is_set():
            handlers = pipeline.handlers.values()
            self._prefetch = Prefetch(self._consumer, pipeline, pipeline.lease, self._queues, self._settings, handlers)
            try:
                await until_first(self._prefetch.run(), self._retiring.wait())
            finally:
                self._prefetch = None
                self._earlier_runs += pipeline.executor.runs
        pipeline.slots.open = False
        await self._consumer.cancel()
        log.info("worker %s retires: %s running", pipeline.node, len(pipeline.running))
        while not pipeline.idle:
            pipeline.messages.return_waiting()
            if pipeline.slots.full(0.5):  # long runs have all threads
                pipeline.return_unstarted()
            await asyncio.sleep(0.1)
        self._finished = True
        stop.set()

    async def _undo_losses(self) -> None:
        """Tells the store which runs lost their worker only because the store was unreachable, and not through a crash.

        A run dies after three such losses, so these must not count. If the store is still down, the next join retries.
        """
        for node, runs in list(self._cut_off.items()):
            try:
                await undo_losses(self._store, self._end_connection, node, runs)
            except Unreachable:
                return
            except RotaError as error:
                log.warning("cannot record that worker %s was only disconnected, and did not crash: %s", node, error)
            else:
                log.warning(
                    "worker %s could not reach the store, so its %s runs are not blamed for a crash", node, len(runs)
                )
            del self._cut_off[node]

    async def _watch_runs(self, pipeline: Pipeline, stop: asyncio.Event) -> None:
        """Looks after the runs that have begun. They need that during a drain, too, which may take hours."""
        await until_first(
            self._compare_often(pipeline),
            self._watch_handlers(pipeline, stop),
            every(min(10.0, self._settings.longest_unacked / 4), lambda: self._guard(pipeline)),
        )

    async def _compare_often(self, pipeline: Pipeline) -> None:
        """Compares the runs with the store at each heartbeat, and at once when a user cancels a run."""
        while True:
            await pipeline.compare()
            if await set_within(self._cancel_requested, self._settings.beat):
                await asyncio.sleep(0.05)  # collects further requests
                self._cancel_requested.clear()

    async def _watch_handlers(self, pipeline: Pipeline, stop: asyncio.Event) -> None:
        while True:
            await self._give_up_overdue(pipeline, stop)
            await self._pools.close_idle()
            await asyncio.sleep(PATIENCE if pipeline.idle else 1.0)  # no new run can be overdue sooner

    async def _give_up_overdue(self, pipeline: Pipeline, stop: asyncio.Event) -> None:
        """Gives up on handlers that do not end.

        If there are more of them than slots, the process exits for its supervisor to replace it.
        """
        pipeline.executor.give_up_overdue()
        stuck = max(
            len({each.execution.shared_call or each for each in pipeline.executor.stuck.copy()}),
            run_threads.stuck(PATIENCE),
        )
        if stuck > self._settings.concurrency and not stop.is_set():
            log.critical("%s handlers do not end despite their timeout or cancel: draining and exiting", stuck)
            self.code = 1
            stop.set()

    async def _guard(self, pipeline: Pipeline) -> None:
        """Gives up old messages before their ack timeout, and checks that the broker still knows this consumer."""
        pipeline.messages.replace_old(
            pipeline.running.values(), self._settings.longest_unacked, in_order=pipeline.in_order
        )
        try:
            await self._consumer.check()
        except Unreachable as error:
            log.info("cannot check the consumers: %s", error)

    async def _drain(self, pipeline: Pipeline, stop: asyncio.Event) -> None:
        """Stops beginning runs and waits for the current ones.

        Hands back runs that do not end in time, which costs them no attempt.
        """
        log.info("draining: %s running, %s waiting", len(pipeline.running), pipeline.waiting)
        rest = min(3.0, self._settings.drain_timeout / 2)  # reserved for handing back runs
        pipeline.slots.open = False
        pipeline.pools.stopping = lambda: True
        pipeline.executor.isolated.stop()
        await self._consumer.cancel()
        pipeline.messages.return_waiting()
        pipeline.return_unstarted()
        idle = until(lambda: pipeline.idle, self._settings.drain_timeout - rest)
        await until_first(idle, self._watch_runs(pipeline, stop))
        for attempt in list(pipeline.running.values()):
            if attempt not in pipeline.deferred.ends:  # such a run has its outcome
                log.warning("handing back run %s, which did not end in time", attempt.run.key)
            pipeline.release([attempt])
            pipeline.executor.abandon(attempt)
        await until(lambda: pipeline.idle, 0.7 * rest)
        await self._publisher.flush(0.5)

    def _report(self, lease: Lease, pipeline: Pipeline, *, final: bool = False) -> Mapping[str, Any]:
        """Returns the metrics for the node's row, together with the trends of each handler and queue."""
        trends = self._stats.trends.packed(final=final)
        others = {name: app.name for app in self._app.apps[1:] for name in app.handlers}
        apps = {"app": self._app.name, **({"apps": others} if others else {})}
        return {**self._figures(lease, pipeline), "trends": {**apps, **trends}}

    def _figures(self, lease: Lease, pipeline: Pipeline) -> Mapping[str, Any]:
        """Returns the metrics for the node's row. The heartbeat thread calls this as well."""
        coroutines = pipeline.executor.stuck_coroutines
        unknown = {"unknown_handler": f"it lacks {', '.join(sorted(names))}"} if (names := pipeline.unknown) else {}
        self._stats.report(
            {**broker_checks.problems(self._consumer, self._publisher), **pipeline.unreadable, **unknown},
            lease=not lease.valid,
            stuck_threads=len(pipeline.executor.stuck) > coroutines
            or run_threads.stuck(PATIENCE)
            or pipeline.deferred.longer_than(PATIENCE),
            stuck_coroutines=coroutines,
        )
        self._stats.set("running", len(pipeline.running))
        self._stats.set("run_s", self._stats.run_seconds.copy())
        listens = self._settings.broker == STORE
        self._stats.set("connections", self._connections.most + listens + self._pools.most)
        self._stats.set("held", self._consumer.unacked)
        self._stats.set("serves", self._queues if self._prefetch is not None and self._consumer.up else [])
        if self._weights:
            self._stats.set("weights", self._weights)
        return self._stats.to_json()
