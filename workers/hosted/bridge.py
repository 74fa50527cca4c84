"""The Rota worker that passes attempts to a host, and waits for their outcomes.

The host decides when its `Bridge` stops, so the bridge ignores signals. If the host dies, the runs that have not
started return to their queues, and do not count as lost. The others count as lost, like those of any dead worker.

Some handlers must not be repeated. If the worker of such a run dies, the run fails for good, but only if its code had
started. So the bridge records those starts in the store.
"""

import asyncio
import gc
import itertools
import logging
import signal
import socket
import time
from collections import OrderedDict
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import uvloop
from rota.sched.apps.app import App
from rota.sched.apps.load_app import load_app
from rota.sched.apps.several_apps import queues_of, together
from rota.sched.base.errors import NotFound, RotaError
from rota.sched.base.ids import RunKey, short
from rota.sched.base.weights import parse_queues
from rota.sched.client import default
from rota.sched.client.client import Client
from rota.sched.handlers.handler import Handler
from rota.sched.node.health_server import close_port
from rota.sched.node.lifecycle import STOP_SIGNALS, end_after, end_at_once, hide_environment, tolerant
from rota.sched.store.transaction import transaction
from rota.workers.concurrency import event_loop
from rota.workers.concurrency.forks import close_in_forks
from rota.workers.execution.isolated import Isolated
from rota.workers.hosted.messages import Described, Order, Spec, decode, encode
from rota.workers.hosted.reports import REPORTS, is_of_host
from rota.workers.keep_schedules import ScheduleKeeper
from rota.workers.service import Worker
lazy from rota.sched.model.attempts import End
lazy from rota.sched.model.states import State
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.pipeline import Pipeline

log = logging.getLogger(__name__)

NOTE_SECONDS = 0.05
"""The bridge collects starts for this long before it records them. A run that has ended by then needs no record."""
LINGER_SECONDS = 0.02
UNSTARTED_SECONDS = 60.0
"""A retired bridge takes no more runs, and hands back the unstarted ones that the host does not ask to keep.

It waits this long for the host to start the kept ones. Then it takes them back, as the host may have dropped them.
"""
LOOK_SECONDS = (5.0, 60.0)
"""The time until the first check that tasks can reach the host, and the interval of later checks."""
IDLE = "idle_worker"
_ON_PURPOSE = {
    "paused",
    "held",
    "not_due",
    "retrying",
    "running",
    "order",
    "order_blocked",
    "replaces",
    "overlap",
    "too_late",
}
"""The codes of `explain` for a wait that is no problem of the worker."""
_UNSTARTED: tuple[State, ...] = ("waiting", "held")
_SEARCHED = 200
"""The most runs of each state among which an idle worker looks for one that it could start."""
RECENT = 200
_CHUNK = 1 << 18


def live(descriptor: int) -> int:
    """The main function of the process. Returns its exit code."""
    # A service manager may signal all processes. Not SIG_IGN, which child programs would inherit.
    for number in STOP_SIGNALS:
        signal.signal(number, lambda *_: None)
    hide_environment()
    line, received = socket.socket(fileno=descriptor), bytearray()
    line.set_inheritable(False)
    close_in_forks(line)
    while not (first := decode(received)):
        if not (more := line.recv(_CHUNK)):
            return 0
        received += more
    ((spec,), *early) = first
    # Only a bridge that runs none of the app's code is free to choose its loop.
    with event_loop.runner() if spec.loads else asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        try:
            bridge = Bridge(spec, _app_of(spec))
        except RotaError as error:
            line.sendall(encode("failed", error))
            return 1
        gc.freeze()
        event_loop.run_in(runner, bridge.serve(line, bytearray().join([*(encode(*each) for each in early), received])))
        if bridge.abandoned:
            end_at_once(bridge.code)
    return bridge.code


class _Remote(Handler[..., Any]):
    """A stand-in for a handler that runs in the host. It has the handler's name and options, but not its code."""

    def __init__(self, described: Described, app: App) -> None:
        row, limit, repeatable = described
        super().__init__(lambda: None, app.name, name=row.name, queue=row.queue)
        self.app, self.schema, self._options = app, row.schema, row.options  # type: ignore[assignment]
        self.hosted, self.limit, self.repeatable = True, limit, repeatable

    @property
    def options(self) -> dict[str, Any]:
        return dict(self._options)


def _app_of(spec: Spec) -> App:
    if spec.prepare is not None:
        spec.prepare()
    loaded = load_app(spec.settings.app).apps if spec.loads else [App(spec.app)]
    apps = [each for each in loaded if each.name == spec.app or not each.launch]
    apps.sort(key=lambda each: each.name != spec.app)
    apps[0].handlers |= {each.row.name: _Remote(each, apps[0]) for each in spec.handlers}
    apps[0].queues = {*parse_queues(spec.settings.queues)} - {q for each in apps[1:] for q in queues_of(each)}
    for each in apps:
        default.use_store(spec.settings.store, each)
    return together(apps)


@dataclass(eq=False, slots=True)
class _Passed:
    """An attempt that the bridge has passed to the host."""

    attempt: Attempt
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    end: End | None = None
    noted: bool = False


def _concerns_no_other(attempt: Attempt) -> bool:
    """Whether no worker may repeat an attempt, and no run may have to wait for it. Killing it would prevent nothing."""
    limit = attempt.handler.limit
    return not (attempt.handler.repeatable or attempt.run.order_key or (limit and (limit.running or limit.each)))


class _Elsewhere(Isolated):
    """Runs the attempts of hosted handlers in the host, and isolated ones as any worker does."""

    bridge: Bridge

    async def run(self, attempt: Attempt) -> End:
        return await (self.bridge.pass_on(attempt) if attempt.handler.hosted else super().run(attempt))


class _Forward(logging.Handler):
    def __init__(self, bridge: Bridge) -> None:
        super().__init__()
        self._bridge, self._loop = bridge, asyncio.get_running_loop()

    def emit(self, record: logging.LogRecord) -> None:
        with suppress(RuntimeError):  # the loop has closed
            self._loop.call_soon_threadsafe(self._bridge.send, "log", record.name, record.levelno, self.format(record))


def _waiting(client: Client, queue: str) -> list[str]:
    """Picks a sent task that waits in a queue, and runs of a few schedules, each of which may be paused or expire."""
    schedules = {job["id"] for job in client.schedules(queue=queue)}
    for state in _UNSTARTED:
        runs = [run for run in client.runs(queue=queue, state=state, limit=_SEARCHED) if run["handler"] not in REPORTS]
        sent = [run for run in runs if run["job_id"] not in schedules]  # the latest comes first
        ticks = {run["job_id"]: run for run in reversed(runs) if run["job_id"] in schedules}
        if runs:
            return [f"{run['job_id']}@{run['scheduled_for']}" for run in [*sent[-1:], *ticks.values()][:5]]
    jobs = client.jobs(queue=queue, limit=10 + len(schedules))
    return [job["id"] for job in jobs if job["handler"] not in REPORTS and not job["schedule"]][:1]


class Bridge(Worker):
    def __init__(self, spec: Spec, app: App) -> None:
        super().__init__(spec.settings, app, spec.prepare)
        self._spec, self._stop = spec, asyncio.Event()
        # Under `celery worker`, which has no `prepare`, the host may not have imported the app's schedules.
        apps = app.apps if spec.prepare else ()
        self.schedules = ScheduleKeeper(self._store, self._end_connection, apps, self._stats, is_of_host)
        self._isolated = _Elsewhere(spec.settings, spec.prepare, self.metrics)
        self._isolated.bridge = self
        self._pipeline: Pipeline | None = None
        self._passed: dict[int, _Passed] = {}
        self._orphans: dict[RunKey, int] = {}
        """The attempts that went on when this worker lost its lease. If their runs come back, these get their outcomes."""
        self._recent: OrderedDict[tuple[RunKey, int], End] = OrderedDict()
        """The latest outcomes of attempts that must not be repeated. The store rejects them if the lease has expired."""
        self._active_at = time.monotonic()
        self._numbers = itertools.count()
        self._unsent: list[bytes] = []
        self._unnoted: set[_Passed] = set()
        self._to_note = asyncio.Event()

    async def serve(self, line: socket.socket, received: bytearray) -> None:
        """Runs the worker until it has retired, or the host has ended."""
        reader, self._writer = await asyncio.open_connection(sock=line, limit=_CHUNK)
        spec = self._spec
        if spec.prepare is None:
            logging.root.addHandler(_Forward(self))
            logging.getLogger("rota").setLevel(spec.settings.log_level.upper())
        parts = (self._listen(reader, received), self._note_starts(), self._watch_queues(), self._watch_recycling())
        tasks = [asyncio.create_task(each) for each in parts]
        try:
            if spec.main is None:
                await self.run(self._stop)
            elif (value := await spec.main(spec.settings, self._app, self, self._stop)) is not None:
                self.send("leave", value)
        except RotaError as error:
            self.send("failed", error)
            self.code = 1
        for task in tasks:
            task.cancel()
        await asyncio.sleep(0)  # for the last lines of the log
        self._flush()

    def send(self, *message: object) -> None:
        if not self._unsent:
            asyncio.get_running_loop().call_soon(self._flush)
        self._unsent.append(encode(*message))

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, []
        if not self._writer.is_closing():
            self._writer.write(b"".join(unsent))

    async def _take_runs(self, pipeline: Pipeline, stop: asyncio.Event) -> None:
        self._pipeline = pipeline
        pipeline.slots.ahead = self._spec.ahead and all(h.hosted or h.repeatable for h in pipeline.handlers.values())
        if self._orphans:
            await tolerant(log, "cannot read the limits", self._kill_limited_orphans())
        await super()._take_runs(pipeline, stop)

    async def _kill_limited_orphans(self) -> None:
        """Kills the orphans that count against a `running` rule. Only the store knows the rules that operators have set."""
        limits = await self._end_connection.run(transaction(reads=True)(self._store.known_limits)())
        for number, limit in itertools.product(self._orphans.values(), limits.values()):
            run = (attempt := self._passed[number].attempt).run
            covered = limit.covers(attempt.delivered.queue, run.handler, run.tenant)
            if covered and limit.counts_running(limit.key_of(run.tenant, run.args, run.handler)):
                self.send("kill", number)

    # Attempts.

    async def pass_on(self, attempt: Attempt) -> End:  # noqa: C901, PLR0912 - each way in which it can end
        """Lets the host run an attempt, and returns its end."""
        run, attempt.execution.started = attempt.run, None
        if (number := self._orphans.pop(run.key, None)) is not None and run.losses:  # a redrive has none
            passed = self._passed[number]
            passed.attempt, attempt.execution.started = attempt, passed.attempt.execution.started
        else:
            asked = self._store.has_started(run.key, run.attempt) if run.returned or run.losses else None
            started = asked is not None and await self._end_connection.run(asked)
            if started and run.losses and (end := self._recent.pop((run.key, run.attempt), None)):
                return end._replace(fence=run.fence)
            if self._retiring.is_set():
                return attempt.end("release")
            passed = self._passed[number := next(self._numbers)] = _Passed(attempt)
            self.send("run", number, Order(attempt.delivered.queue, run, started, attempt.unknown_after))
        try:
            try:
                await passed.ended.wait()
            except asyncio.CancelledError:
                if not attempt.cancelled or attempt.lost:
                    raise
                self.send("cancel", number)
                await passed.ended.wait()
        except asyncio.CancelledError:
            if attempt.ownership == "dropped" and attempt.execution.started and _concerns_no_other(attempt):
                self._orphans[run.key] = number
            else:
                self.send("kill", number)
            raise
        finally:
            if run.key not in self._orphans:
                del self._passed[number]
                self._unnoted.discard(passed)
        if passed.end and passed.end.kind not in {"snooze", "release"} and not attempt.handler.repeatable:
            self._recent[run.key, run.attempt] = passed.end
            if len(self._recent) > RECENT + self._settings.concurrency:
                self._recent.popitem(last=False)
        if passed.noted:
            await self._note([passed])
        return passed.end._replace(fence=run.fence) if passed.end else attempt.end("release")

    async def _listen(self, reader: asyncio.StreamReader, received: bytearray) -> None:
        with suppress(OSError):
            while True:
                for kind, *values in (messages := decode(received)):
                    getattr(self, f"_on_{kind}")(*values)
                if len(self._passed) - self._settings.concurrency > len(messages) > 0:
                    await self._linger()
                if not (more := await reader.read(_CHUNK)):
                    break
                received += more
        end_after(self._settings.drain_timeout)
        self._on_retire(())
        lost = [each for each in self._passed.values() if not each.ended.is_set()]
        while lost and not await self._note(lost):  # noqa: ASYNC110 - it tries again
            await asyncio.sleep(1)
        for run in (each.attempt.run for each in lost if self._pipeline):
            log.warning("run %s is lost, because the worker that ran it has died", run.key)
            self._pipeline.running.pop((run.key, run.fence), None)  # type: ignore[union-attr]  # a sweep recovers it
        self._stop.set()

    async def _linger(self) -> None:
        """Stops reading from the host for a moment, while the host has enough to do.

        The outcomes that collect meanwhile are then stored with one statement. They wait in the socket, so they survive
        even if the host dies.
        """
        transport: Any = self._writer.transport
        transport.pause_reading()
        await asyncio.sleep(LINGER_SECONDS)
        transport.resume_reading()

    def _on_started(self, number: int) -> None:
        if passed := self._passed.get(number):
            passed.attempt.execution.started = time.monotonic()
            self._note_work(passed)
            if not passed.attempt.handler.repeatable:
                self._unnoted.add(passed)
                self._to_note.set()

    def _on_ended(self, number: int, end: End, noted: bool) -> None:  # noqa: FBT001 - a message
        if passed := self._passed.get(number):
            passed.end, passed.noted = end, noted
            self._note_work(passed)
            passed.ended.set()

    def _note_work(self, passed: _Passed) -> None:
        if passed.attempt.execution.started and passed.attempt.run.handler not in REPORTS:
            self._active_at = time.monotonic()
            self._stats.stalls.ended(IDLE)

    def _on_retire(self, kept: Collection[int]) -> None:
        self._retiring.set()
        for number in self._passed.keys() - kept:
            if not self._passed[number].attempt.execution.started:
                self._passed[number].ended.set()
        asyncio.get_running_loop().call_later(UNSTARTED_SECONDS, self._take_back)

    def _take_back(self) -> None:
        for number, passed in self._passed.items():
            if not passed.attempt.execution.started:
                self.send("kill", number)
                passed.ended.set()

    def _on_replaced(self) -> None:
        """Leaves the port for metrics and health checks to the next bridge, which is just starting."""
        if self._port is not None:
            close_port(self._port)
            self._port = None

    def _on_drain(self) -> None:
        self._stop.set()

    async def _note_starts(self) -> None:
        while await self._to_note.wait():
            await asyncio.sleep(NOTE_SECONDS)
            self._to_note.clear()
            if batch := list(self._unnoted):
                if await self._note(batch):
                    self._unnoted.difference_update(batch)
                else:
                    await asyncio.sleep(1)
                    self._to_note.set()

    async def _note(self, batch: list[_Passed]) -> bool:
        starts = [(each.attempt.run.key, each.attempt.run.attempt) for each in batch]
        try:
            await self._end_connection.run(self._store.note_starts(starts))
        except RotaError as error:
            log.warning("cannot record that %s runs have started: %s", len(batch), error)
            return False
        return True

    # Conditions that the bridge reports to the host.

    async def _watch_queues(self) -> None:
        """Says why this worker takes no tasks. Users who come from a plain broker do not expect to need a scheduler."""
        await asyncio.sleep(LOOK_SECONDS[0])
        while True:
            listing = transaction(reads=True)(self._store.live_nodes)()
            nodes = await tolerant(log, "cannot list the schedulers", self._end_connection.run(listing))
            works = any(each.attempt.execution.started and not each.end for each in self._passed.values())
            if nodes is not None and all(kind != "scheduler" for kind, *_ in nodes):
                log.error("no Rota scheduler is running, so no task reaches this worker: start `rota scheduler`")
            elif not (works or self._retiring.is_set()) and time.monotonic() - self._active_at >= LOOK_SECONDS[1]:
                await tolerant(log, "cannot look at the queues", self._say_why_idle())
            idle = time.monotonic() - self._active_at
            await asyncio.sleep(LOOK_SECONDS[1] - (0 if works or idle >= LOOK_SECONDS[1] else idle))

    async def _say_why_idle(self) -> None:
        causes = []
        for queue in self._queues:
            if await self._end_connection.run(self._store.queue_length(queue)):
                with suppress(NotFound):  # another worker has run it meanwhile
                    causes.append(await asyncio.to_thread(self._explain_first, queue))
        if why := next(filter(None, causes), None):
            self._stats.stalls.failed(IDLE, IDLE, why, LOOK_SECONDS[1] + LOOK_SECONDS[0] * len(causes))
        else:
            self._stats.stalls.ended(IDLE)

    def _explain_first(self, queue: str) -> str | None:
        """Logs why the tasks of a queue wait. Returns that, unless they wait on purpose."""
        with Client(self._store, "worker") as client:
            client.brief = True  # a task's arguments can have 16 MiB
            targets = _waiting(client, queue)
            time.sleep(LOOK_SECONDS[0])
            if time.monotonic() - self._active_at < LOOK_SECONDS[1]:
                return None
            live = [each for each in targets if not ((view := client.get(each)).history or view.dead)]
            reasons = [(short(each), client.explain(each)[0]) for each in live]
        if not reasons:
            return None
        job, reason = min(reasons, key=lambda each: each[1].code in _ON_PURPOSE)
        why = f"it has started no task for a minute, although queue {queue} has some. Of job {job}: {reason.text}"
        log.warning("this worker is idle: %s", why)
        return None if reason.code in _ON_PURPOSE else why

    async def _watch_recycling(self) -> None:
        """Asks the host to replace this bridge once it has reached the worker's limit of runs or memory."""
        if self._spec.loads and self._settings.replaces_processes:
            while not (self._pipeline and self._pipeline.executor.runs and self._state().recycle_reason):  # noqa: ASYNC110 - it has no event
                await asyncio.sleep(1)
            self.send("recycle")
