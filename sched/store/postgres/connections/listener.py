"""The one connection on which a process receives its notifications.

The listener pings the server, because a connection that only listens would never notice that it is dead
(`rota.sched.watchdog`).
"""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from rota.sched import watchdog
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.transaction import run_awaited
lazy from rota.sched.store.postgres.connections.direct import ListenConnection
lazy from rota.sched.store.postgres.connections.driver_connections import AsyncConnection

log = logging.getLogger(__name__)

AGAIN_SECONDS = 1.0
"""The pause before a new connection."""
_FORGET = "unlisten *; select pg_advisory_unlock_all()"


@dataclass(frozen=True, eq=False)
class Subscription:
    """The channels that one component of the process listens to, with its callbacks.

    hear: called with the payload of each notification.
    hearing: called with True when listening starts, and with False when it stops. Notifications are missed while it is
        stopped.
    then: a statement to run after LISTEN, which may take a session-level advisory lock.
    """

    channels: Sequence[str]
    hear: Callable[[str], None]
    hearing: Callable[[bool], None]
    then: str = ""

    @property
    def statements(self) -> str:
        return "; ".join([*(f'listen "{channel}"' for channel in self.channels), self.then])


class Listener:
    """Serves the subscriptions of one event loop. It keeps a connection only while there is a subscription."""

    def __init__(self, new_connection: Callable[[], ListenConnection]) -> None:
        self._new_connection = new_connection
        self._subscriptions: list[Subscription] = []
        self._task: asyncio.Task[None] | None = None
        self._wake = asyncio.Event()

    async def listen(self, subscription: Subscription) -> None:
        """Runs until it is cancelled. Returns behind a pooler without a direct URL, where LISTEN succeeds but nothing arrives."""
        self._subscriptions.append(subscription)
        if self._task is None or self._task.done():
            self._wake = asyncio.Event()
            self._task = asyncio.create_task(self._run(), name="listener")
        task = self._task
        self._wake.set()
        try:
            await asyncio.wait([task])
        finally:
            self._subscriptions.remove(subscription)
            self._wake.set()
            subscription.hearing(False)
            if not self._subscriptions:
                self._task = None
                task.cancel()
                await asyncio.wait([task])

    async def _run(self) -> None:
        connection, warned = self._new_connection(), False
        while True:
            try:
                if (driver := await run_awaited(connection.driver_connection())) is None:
                    return
                warned = False
                await self._serve(driver)
            except Exception as error:  # noqa: BLE001 - anyone with access to the database can send any text
                if not warned:
                    log.warning("cannot listen for the store's notifications, so polling for now: %s", error)
                warned = True
            finally:
                await run_awaited(connection.close())
            for each in self._subscriptions:
                each.hearing(False)
            await asyncio.sleep(AGAIN_SECONDS)

    async def _serve(self, driver: AsyncConnection) -> None:
        """Listens for the current subscriptions. Returns when another host has become the primary."""
        served, alarm = list[Subscription](), asyncio.Event()
        with watchdog.on_silence(alarm), watchdog.on_silence(self._wake):
            while not driver.left:
                before, served = served, list(self._subscriptions)
                changes = "" if served == before else "; ".join([_FORGET, *(each.statements for each in served)])
                alarm.clear()
                await driver.command(changes, time.monotonic() + PATIENCE)
                for each in self._subscriptions if changes else ():
                    each.hearing(each in served)
                await self._receive(driver, lambda: alarm.is_set() or served != self._subscriptions)  # noqa: B023 - called at once

    async def _receive(self, driver: AsyncConnection, interrupted: Callable[[], bool]) -> None:
        """Passes on notifications until the next ping is due. The driver's own iterator would wake up ten times a second."""
        loop, wake, socket = asyncio.get_running_loop(), self._wake, driver.fileno()
        ping_at = loop.time() + (AGAIN_SECONDS if driver.is_left else watchdog.PING_SECONDS)
        errors: list[Exception] = []

        def read() -> None:
            try:
                driver.pgconn.consume_input()
                self._pass_on(driver)
            except Exception as error:  # noqa: BLE001 - the task raises it
                loop.remove_reader(socket)
                errors.append(error)
                wake.set()

        loop.add_reader(socket, read)
        try:
            read()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(ping_at):
                    while not (errors or interrupted()):
                        wake.clear()
                        await wake.wait()
        finally:
            if not errors:
                loop.remove_reader(socket)
        if errors:
            raise errors[0]

    def _pass_on(self, driver: AsyncConnection) -> None:
        while note := driver.pgconn.notifies():
            for each in self._subscriptions:
                if note.relname.decode() in each.channels:
                    each.hear(note.extra.decode(driver.info.encoding))
