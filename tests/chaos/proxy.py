"""A TCP proxy that can cut its connections after a number of bytes, also in the middle of a message, or silence them.

The proxy runs an event loop in a thread of its own. Other threads may call `cut`, `silence`, `reset` and `held`.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import threading
import time
from collections import deque
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator
    from types import TracebackType
    from typing import Self

CHUNK = 65536
BIND_SECONDS = 60.0
RESET = struct.pack("ii", 1, 0)
"""SO_LINGER with a timeout of zero: closing sends RST, as a crashed peer or a firewall does."""


class Connection:
    """One connection through the proxy. `left` is the number of bytes before it is cut, or `None` for no limit."""

    def __init__(self, client: asyncio.StreamWriter, server: asyncio.StreamWriter) -> None:
        self.client = client
        self.server = server
        self.left: int | None = None
        self.port: int = (client.get_extra_info("peername") or ("", 0))[1]
        """The client's port."""
        self.silent: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        """Done once the connection is silent."""
        self.used_at: float | None = None
        """When the client began to wait on the silent connection (monotonic). `None` until the client uses it."""
        self.closed_at: float | None = None
        """When the client's side of the silent connection ended (monotonic)."""
        self._unanswered = False

    async def pump(self, source: asyncio.StreamReader, target: asyncio.StreamWriter, flowing: asyncio.Event) -> None:
        """Forward one direction until it ends or the connection is cut."""
        while data := await source.read(CHUNK):
            await flowing.wait()
            if self.silent.done():
                if target is self.server:
                    self._use()
                return
            self._unanswered = target is self.server
            if self.left is not None:
                data = data[: self.left]
                self.left -= len(data)
            target.write(data)
            await target.drain()
            if self.left == 0:
                self.cut()

    def silence(self, *, close_server: bool) -> None:
        """Stop forwarding for good. A client that has sent the last bytes is already waiting for their answer."""
        self.silent.set_result(None)
        if self._unanswered:
            self._use()
        if close_server:
            self.server.close()

    async def swallow(self, from_client: asyncio.StreamReader, from_server: asyncio.StreamReader) -> None:
        """Discard the bytes and the ends of both directions."""

        async def client() -> None:
            with suppress(OSError):
                while await from_client.read(CHUNK):
                    self._use()
            self.closed_at = time.monotonic()

        async def server() -> None:
            with suppress(OSError):
                while await from_server.read(CHUNK):
                    pass

        await asyncio.gather(client(), server())

    def _use(self) -> None:
        self.used_at = self.used_at or time.monotonic()

    def cut(self) -> None:
        """Reset the connection, unless it is silent."""
        if not self.silent.done():
            self.reset()

    def reset(self) -> None:
        """Reset both sides of the connection."""
        for writer in (self.client, self.server):
            with suppress(OSError):
                writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
            writer.close()


class Proxy:
    """A context manager that listens on a port of 127.0.0.1 and forwards connections to `targets`, other ports there.

    The proxy uses the targets round-robin. If one does not accept a connection, the next one gets it.
    """

    def __init__(self, *targets: int) -> None:
        self.port = 0
        self._targets = deque(targets)
        self._connections: list[Connection] = []
        self._silent: list[Connection] = []
        self._loop = asyncio.new_event_loop()
        self._flowing = asyncio.Event()
        self._flowing.set()
        self._ready = threading.Event()
        self._thread = threading.Thread(target=self._loop.run_until_complete, args=(self._serve(),), daemon=True)

    def __enter__(self) -> Self:
        self._stop = asyncio.Event()
        self._thread.start()
        if not self._ready.wait(BIND_SECONDS):
            raise OSError(f"the proxy is not listening after {BIND_SECONDS:.0f} s")
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()
        self._loop.close()

    def cut(self, after: int, pick: float | None, seconds: float) -> int:
        """Cut one connection or all, and return how many.

        `pick` selects one: 0 is the oldest connection, and values close to 1 the newest. `None` cuts all. Each connection is cut
        after `after` more bytes, or after `seconds` if it transfers fewer bytes by then.
        """
        done: threading.Event = threading.Event()
        counts: list[int] = []

        async def order() -> None:
            connections = list(self._connections)
            if pick is not None and connections:
                connections = [connections[int(pick * len(connections))]]
            for connection in connections:
                connection.left = after
            counts.append(len(connections))
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while any(connection in self._connections for connection in connections):  # noqa: ASYNC110 - bytes decide
                        await asyncio.sleep(0.02)
            for connection in connections:
                connection.cut()
            done.set()

        asyncio.run_coroutine_threadsafe(order(), self._loop)
        done.wait(seconds + BIND_SECONDS)
        return counts[0] if counts else 0

    def silence(self, ports: Collection[int], pick: float | None, *, close_server: bool) -> list[Connection]:
        """Silence one or all of the connections from these ports, and return them. `pick` selects as in `cut`.

        The client's side stays open, and gets no further byte. The server's side is closed with `close_server`. Otherwise it
        stays open, too, even after the client has closed, as behind a NAT that has forgotten the connection.
        """

        async def order() -> list[Connection]:
            connections = [
                connection
                for connection in self._connections
                if connection.port in ports and not (connection.silent.done() or connection.client.is_closing())
            ]
            if pick is not None and connections:
                connections = [connections[int(pick * len(connections))]]
            for connection in connections:
                connection.silence(close_server=close_server)
            self._silent += connections
            return connections

        return asyncio.run_coroutine_threadsafe(order(), self._loop).result(BIND_SECONDS)

    def reset(self, connections: list[Connection]) -> None:
        """End the silence of connections by resetting both sides."""
        for connection in connections:
            self._loop.call_soon_threadsafe(connection.reset)

    @contextmanager
    def held(self) -> Iterator[None]:
        """Hold back all bytes and all ends of connections, as a network that drops packets does. They arrive afterwards."""
        self._loop.call_soon_threadsafe(self._flowing.clear)
        try:
            yield
        finally:
            self._loop.call_soon_threadsafe(self._flowing.set)

    async def _serve(self) -> None:
        server = await asyncio.start_server(self._carry, "127.0.0.1", 0)
        self.port = server.sockets[0].getsockname()[1]
        self._ready.set()
        await self._stop.wait()
        server.close()
        for connection in (*self._connections, *self._silent):
            connection.reset()
        await asyncio.sleep(0.1)  # let the pumps end

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await self._flowing.wait()
        streams = await self._connect()
        if streams is None:
            writer.close()
            return
        there, back = streams
        connection = Connection(writer, back)
        self._connections.append(connection)
        try:
            pumps = [
                asyncio.ensure_future(connection.pump(*way, self._flowing)) for way in ((reader, back), (there, writer))
            ]
            await asyncio.wait([*pumps, connection.silent], return_when=asyncio.FIRST_COMPLETED)
            await self._flowing.wait()
            for pump in pumps:
                pump.cancel()
            await asyncio.gather(*pumps, return_exceptions=True)
        finally:
            self._connections.remove(connection)
            if not connection.silent.done():
                for each in (writer, back):
                    each.close()
        if connection.silent.done():
            await connection.swallow(reader, there)

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter] | None:
        for _ in range(len(self._targets)):
            self._targets.rotate()
            with suppress(OSError):
                return await asyncio.open_connection("127.0.0.1", self._targets[0])
        return None
