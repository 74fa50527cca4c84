"""TCP relays between nodes and servers. They can hold up all data, cut or silence connections, or lose the answers to commits."""

from __future__ import annotations

import contextlib
import math
import re
import select
import socket
import struct
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Self
from urllib.parse import urlsplit, urlunsplit

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_CHUNK = 1 << 16
_ENCRYPTION = {80877103, 80877104}
"""The codes of Postgres' encryption requests, which come before the startup message."""


class Relay:
    """Relays connections to the server of a URL, in both directions. Its attribute `url` points to the relay itself."""

    def __init__(self, url: str) -> None:
        self._server = urlsplit(url)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._passing = threading.Event()
        self._passing.set()
        self._over = False
        self._sockets: list[socket.socket] = []
        self._threads = [threading.Thread(target=self._accept, daemon=True)]
        credentials = self._server.netloc.rpartition("@")[0]
        port = self._listener.getsockname()[1]
        self.url = urlunsplit(self._server._replace(netloc=f"{credentials}@127.0.0.1:{port}"))

    def __enter__(self) -> Self:
        self._threads[0].start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over = True
        self._passing.set()
        self.cut()
        for thread in self._threads:
            thread.join(10)
        for each in (self._listener, *self._sockets):
            each.close()

    def lead_to(self, url: str) -> None:
        """Sends new connections to the server of another URL."""
        self._server = urlsplit(url)

    def hold(self) -> None:
        """Holds up all data without notifying either side, like a half-open connection."""
        self._passing.clear()

    def release(self) -> None:
        """Passes on the data that was held up, and all later data."""
        self._passing.set()

    def cut(self) -> None:
        """Closes all connections. New ones are accepted."""
        for each in self._sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        while not self._over:
            if not select.select([self._listener], [], [], 0.1)[0]:
                continue
            client, _ = self._listener.accept()
            try:
                self._begin(self._connection(client))
            except OSError:
                client.close()  # the server is down

    def _connection(self, client: socket.socket) -> Connection:
        return Connection(client, (self._server.hostname or "127.0.0.1", self._server.port or 0))

    def _begin(self, connection: Connection) -> None:
        self._sockets += [connection.client, connection.server]
        for source, step in (
            (connection.client, connection.pass_on),
            (connection.server, connection.pass_back),
        ):
            thread = threading.Thread(target=self._pump, args=(connection, source, step), daemon=True)
            self._threads.append(thread)
            thread.start()

    def _pump(self, connection: Connection, source: socket.socket, step: Callable[[bytes], None]) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(_CHUNK):
                self._passing.wait()
                step(data)
        connection.end()


class Connection:
    """One connection through a relay."""

    def __init__(self, client: socket.socket, server: tuple[str, int]) -> None:
        self.client = client
        self.server = socket.create_connection(server, timeout=60)
        self.server.settimeout(None)

    def pass_on(self, data: bytes) -> None:
        """From the client to the server."""
        self.server.sendall(data)

    def pass_back(self, data: bytes) -> None:
        """From the server to the client."""
        self.client.sendall(data)

    def end(self) -> None:
        """Ends both sides."""
        for each in (self.client, self.server):
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)


class Silencer(Relay):
    """Can lose single connections without telling their clients, as a proxy or a NAT does. New connections work."""

    def __init__(self, url: str) -> None:
        super().__init__(url)
        self._connections: list[Silenceable] = []

    def open(self, name: str = "") -> list[Silenceable]:
        """The connections that work, and whose name has this text."""
        return [each for each in self._connections if name in each.name and not (each.closed or each.silent)]

    def silence(self, name: str = "", *, server_too: bool = False) -> list[Silenceable]:
        """Silences the connections of `open`, and returns them. There has to be one."""
        found = self.open(name)
        assert found, f"no connection has the name {name!r}"
        for each in found:
            each.silence(server_too=server_too)
        return found

    def _connection(self, client: socket.socket) -> Connection:
        self._connections.append(Silenceable(client, (self._server.hostname or "127.0.0.1", self._server.port or 0)))
        return self._connections[-1]

    def _pump(self, connection: Connection, source: socket.socket, step: Callable[[bytes], None]) -> None:
        super()._pump(connection, source, step)
        if source is connection.client:
            connection.closed = True


class Tunnel(Silencer):
    """Takes all that a client sends at once, and passes on `rate` bytes a second. A login waits for the event `logins`."""

    rate = math.inf

    def __init__(self, url: str) -> None:
        super().__init__(url)
        self.logins = threading.Event()
        self.logins.set()

    def __exit__(self, *error: object) -> None:
        self.logins.set()
        super().__exit__(*error)

    def _begin(self, connection: Connection) -> None:
        self.logins.wait()
        super()._begin(connection)

    def _pump(self, connection: Connection, source: socket.socket, step: Callable[[bytes], None]) -> None:
        def slowly(data: bytes) -> None:
            time.sleep(len(data) / self.rate)
            step(data)

        if source is not connection.client:
            return super()._pump(connection, source, step)
        with ThreadPoolExecutor(1) as line:
            return super()._pump(connection, source, lambda data: line.submit(slowly, data))


class Silenceable(Connection):
    """`closed` says whether the client has closed its side."""

    silent = closed = False
    _greeting = b""

    @property
    def name(self) -> str:
        """The client's name in Postgres or RabbitMQ, such as `rota heartbeat`."""
        found = re.search(rb"rota [a-z ]+", self._greeting)
        return found[0].decode() if found else ""

    def silence(self, *, server_too: bool = False) -> None:
        """With `server_too`, the server's side stays open as well, and never learns of a close."""
        self.silent = True
        if not server_too:
            with contextlib.suppress(OSError):
                self.server.shutdown(socket.SHUT_RDWR)

    def pass_on(self, data: bytes) -> None:
        if len(self._greeting) < 1000:
            self._greeting += data
        if not self.silent:
            super().pass_on(data)

    def pass_back(self, data: bytes) -> None:
        if not self.silent:
            super().pass_back(data)

    def end(self) -> None:
        if not self.silent:
            super().end()


class LostCommits(Relay):
    """Loses the answers to commits, together with the connection. The server has committed by then.

    A statement outside a transaction block is a commit of its own. `marks` maps a name to text in the statements of a
    transaction; the first match names the transaction. `left` counts the answers that are still to be lost, by name.
    """

    def __init__(self, url: str, marks: Mapping[str, str], each: int) -> None:
        super().__init__(url)
        self.marks = marks
        self.left = Counter(dict.fromkeys(marks, each))
        self._counting = threading.Lock()

    def loses(self, statements: list[str]) -> bool:
        """Whether to lose the answer to this transaction's commit."""
        name = next((name for name, mark in self.marks.items() if any(mark in each for each in statements)), None)
        with self._counting:
            if name is None or not self.left[name]:
                return False
            self.left[name] -= 1
            return True

    def _connection(self, client: socket.socket) -> Connection:
        return _Postgres(client, (self._server.hostname or "127.0.0.1", self._server.port or 0), self)


class _Postgres(Connection):
    """Parses the client's messages in Postgres' protocol."""

    def __init__(self, client: socket.socket, server: tuple[str, int], relay: LostCommits) -> None:
        super().__init__(client, server)
        self._relay = relay
        self._buffer = b""
        self._greeted = False
        self._prepared: dict[bytes, str] = {}
        self._statements: list[str] = []
        self._in_block = False
        self._losing = False

    def pass_on(self, data: bytes) -> None:
        self._buffer += data
        while self._read():
            pass
        super().pass_on(data)

    def pass_back(self, data: bytes) -> None:
        if self._losing:
            self.end()
        else:
            super().pass_back(data)

    def _read(self) -> bool:
        """Takes one message off the buffer, if it is complete."""
        kind = 1 if self._greeted else 0
        if len(self._buffer) < kind + 4:
            return False
        (size,) = struct.unpack_from("!i", self._buffer, kind)
        if len(self._buffer) < kind + size:
            return False
        message, self._buffer = self._buffer[: kind + size], self._buffer[kind + size :]
        if self._greeted:
            self._inspect(message[:1], message[5:])
        else:
            self._greeted = struct.unpack_from("!i", message, 4)[0] not in _ENCRYPTION
        return True

    def _inspect(self, kind: bytes, body: bytes) -> None:
        if kind == b"P":
            name, text = body.split(b"\0", 2)[:2]
            self._prepared[name] = text.decode()
        elif kind == b"B":
            statement = self._prepared[body.split(b"\0", 2)[1]]
            if self._in_block:
                self._statements.append(statement)
            else:
                self._losing = self._relay.loses([statement])
        elif kind == b"Q":
            text = body.rstrip(b"\0").decode().lower()
            if text.partition(";")[0] == "commit":
                self._losing = self._relay.loses(self._statements)
            if text.startswith(("begin", "commit", "rollback")):
                self._statements.clear()
                self._in_block = text.startswith("begin")
