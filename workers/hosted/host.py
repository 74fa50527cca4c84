"""The host's side of `rota.workers.hosted`: its handle on a bridge, and the execution of attempts in its processes."""

import logging
import os
import socket
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

from rota.sched.apps.several_apps import rows_of
from rota.sched.base.errors import RotaError
from rota.sched.base.random_generator import CHANCE
from rota.sched.broker.work import WorkItem
from rota.sched.client import default
from rota.sched.model.inheritance import INHERITANCE
from rota.sched.store.shared_connections import PerProcess
from rota.sched.store.transaction import Transaction, run_now
from rota.workers.attempts.attempt import Attempt, DeliveredRun
from rota.workers.attempts.judge_attempt import judge
from rota.workers.commits.connection_pools import MOST_TRANSACTIONS, Pools
from rota.workers.commits.wait_for_leftovers import outlast
from rota.workers.concurrency.forks import close_in_forks
from rota.workers.concurrency.left_work import watch_pools
from rota.workers.execution.context import RunContext
from rota.workers.hosted.messages import Described, Order, Spec, decode, encode
lazy from rota.sched.apps.app import App
lazy from rota.sched.handlers.handler import Handler
lazy from rota.sched.model.attempts import End
lazy from rota.sched.model.limits import Limit
lazy from rota.sched.node.settings import Settings

log = logging.getLogger(__name__)

TEND_SECONDS = 5.0
"""The interval at which a process of the host stores the progress of its runs, and closes idle connections."""
SHARED_FILES: list[int] = []
"""The descriptors that each bridge inherits, for `Start.main`."""


class Start(NamedTuple):
    """The argument that `rota worker` and `rota dev` pass to `App.launch`.

    apps: all apps that the worker serves.
    chosen: the names of the settings that the user has given.
    prepare: sets up the logging of a process.
    main: a coroutine function that the bridge runs instead of the worker alone, as `rota dev` needs.
    keeps_logging: the host must not reconfigure logging.
    """

    settings: Settings
    apps: Sequence[App]
    chosen: Collection[str]
    prepare: Callable[[], None]
    keeps_logging: bool
    main: Callable[..., Any] | None = None


def describe(app: App) -> list[Described]:
    """The hosted handlers of an app."""
    pairs = zip(rows_of(app), app.handlers.values(), strict=True)
    return [Described(row, _portable(each.limit), each.repeatable) for row, each in pairs if each.hosted]


def _portable(limit: Limit | None) -> Limit | None:
    """Returns a limit without its breaker's exception classes, which a bridge cannot import and does not need."""
    return replace(limit, breaker=replace(limit.breaker, on=(Exception,))) if limit and limit.breaker else limit


class BridgeProcess:
    """Starts a bridge's process, and exchanges messages with it. Any thread may send."""

    def __init__(self, spec: Spec) -> None:
        self.socket, theirs = socket.socketpair()
        self.socket.settimeout(None)
        close_in_forks(self.socket)
        with theirs:
            self.process = subprocess.Popen(  # noqa: S603 - Rota's own module
                [sys.executable, "-P", "-m", "rota.workers.hosted", str(theirs.fileno())],
                env={**os.environ, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
                stdin=subprocess.DEVNULL,
                pass_fds=[theirs.fileno(), *SHARED_FILES],
                start_new_session=True,
            )
        self.retired = False
        self.died: float | None = None
        """The monotonic time at which the host noticed that the bridge had ended."""
        self._received, self._sending = bytearray(), threading.RLock()
        self._ends: deque[End] = deque(maxlen=1000)
        """The latest outcomes sent to the bridge, which it may not have stored yet."""
        self.send(spec)

    def send(self, *message: object) -> None:
        with self._sending, suppress(OSError):  # `receive` notices if the bridge has ended
            self.socket.sendall(encode(*message))

    def end(self, number: int, end: End, *, noted: bool = False) -> None:
        with self._sending:
            self._ends.append(end)
            self.send("ended", number, end, noted)
            if self.died is not None:
                self.store_ends()

    def receive(self) -> list[tuple[Any, ...]] | None:
        """Reads from the socket, which has to be readable. None if the bridge has ended."""
        with suppress(OSError):
            if more := self.socket.recv(1 << 18):
                self._received += more
                return decode(self._received)
        self.died = time.monotonic()
        return None

    def store_ends(self) -> None:
        """Stores the latest outcomes on behalf of a bridge that has died.

        The store rejects outcomes that it already has.
        """
        with self._sending:
            ends = [end._replace(redispatch=end.kind in {"retry", "snooze"}) for end in self._ends]
            self._ends.clear()
        client = default.clients_of(None).blocking
        try:
            client.run(client.store.settle(list({end.key: end for end in ends}.values())))
        except RotaError as error:
            log.warning("cannot store the outcomes of the latest runs, so they may count as lost: %s", error)


def attempt_of(order: Order, handler: Handler[..., Any]) -> Attempt:
    run = order.run
    delivered = DeliveredRun(None, WorkItem(*run.key, 0), run.key, order.queue, 0.0)
    return Attempt(delivered, run, handler, time.monotonic(), unknown_after=order.unknown_after)


def end_of(attempt: Attempt, value: Any, error: BaseException | None) -> End:
    return attempt.logged(judge(attempt, value, error, CHANCE.random(), time.monotonic() - attempt.began))


def execute(attempt: Attempt) -> End:
    """Calls the handler in this thread, with the context variables that the host has set."""
    here, before = _here.get(), INHERITANCE.set(None)
    try:
        value, error = _Context(attempt, here.pools).invoke(), None  # the bridge watches the lease
    except Exception as raised:  # noqa: BLE001 - as any handler's
        value, error = None, raised
    finally:
        INHERITANCE.reset(before)
        # Also after a return: a leftover thread may submit only while the attempt owns its run.
        attempt.execution.phase = "raised"
        here.reporting.discard(attempt)
    run_now(outlast(attempt, here.pools, failed=error is not None))
    if here.pools.most:
        here.tend()
    return end_of(attempt, value, error)


class _Context(RunContext):
    def progress(self, fraction: float, note: str = "") -> None:
        super().progress(fraction, note)
        _here.get().reporting.add(self._attempt)
        _here.get().tend()

    def _fenced(self, txn: Transaction[Any]) -> Transaction[Any]:
        """A task that no other worker may repeat sends its tasks even if its worker has lost the lease meanwhile."""
        return super()._fenced(txn) if self._whole.handler.repeatable or self._whole.over else txn

    def _request(self, txn: Transaction[Any], *, awaited: bool) -> Any:
        _here.get().tend()
        return super()._request(txn, awaited=awaited)


class _Here:
    """The state that the attempts in one process of the host share.

    Its thread, which stores progress and closes idle connections, starts only once an attempt has used the store.
    """

    def __init__(self) -> None:
        watch_pools()
        self.reporting: set[Attempt] = set()
        self._once: Callable[..., bool] = threading.Lock().acquire
        self._pools: list[Pools] = []

    @property
    def pools(self) -> Pools:
        if not self._pools:
            self._pools.append(Pools(default.clients_of(None).blocking.store, MOST_TRANSACTIONS))
        return self._pools[0]

    def tend(self) -> None:
        if self._once(blocking=False):
            threading.Thread(target=self._tend, name="rota", daemon=True).start()

    def _tend(self) -> None:
        while True:
            time.sleep(TEND_SECONDS)
            news, self.reporting = self.reporting, set()
            with suppress(RotaError):
                if ends := [each.end("progress", result=each.progress) for each in news.copy()]:
                    self.pools.run(self.pools.store.settle(ends))
                self.pools.close_idle_now()


_here = PerProcess(_Here)
