"""The shortest path from a job's arrival to its start that any scheduler with Postgres and RabbitMQ must take.

The steps are: insert a row, publish to a quorum queue with a confirm, receive the delivery, and mark the row as started with an
update. `bench/lateness.py` uses this path as a reference, with the same number of submitting processes. One process starts the
jobs. While an update runs, deliveries collect, and the next update starts all of them.
"""

import threading
import time
from collections.abc import Callable
from typing import Any

import pika
import psycopg

QUEUE = "bare.jobs"
TABLE = "create table bare (id bigint primary key, planned float8 not null, begun timestamptz) with (fillfactor = 60)"
INSERT = "insert into bare (id, planned) values (%s, %s)"
BEGIN = "update bare set begun = clock_timestamp() where id = any(%s::bigint[]) and begun is null"
LATENESS = "select extract(epoch from begun)::float8 - planned from bare where begun is not null"
_PERSISTENT = pika.BasicProperties(delivery_mode=2)
_PREFETCH = 2000
_PATIENCE = 30.0
"""Seconds to wait for a connection, for the last confirms, and for a thread to end."""


class ThreadedConnection:
    """A pika connection whose event loop runs in a separate thread. It calls `opened` once it has a channel."""

    def __init__(self, url: str, opened: Callable[[ThreadedConnection], None]) -> None:
        self.channel: Any = None
        self.ready = threading.Event()
        self._opened = opened
        self._connection: pika.SelectConnection = pika.SelectConnection(
            pika.URLParameters(url),
            on_open_callback=self._on_open,
            on_close_callback=lambda *_: self._connection.ioloop.stop(),
        )
        self._thread = threading.Thread(target=self._connection.ioloop.start, daemon=True)
        self._thread.start()
        if not self.ready.wait(_PATIENCE):
            raise SystemExit(f"bench: the bare round trip could not open a channel within {_PATIENCE:.0f} s")

    def call(self, function: Callable[[], object]) -> None:
        """Call a function in the thread of the event loop."""
        self._connection.ioloop.add_callback_threadsafe(function)

    def close(self) -> None:
        """Close the connection and end the thread."""
        self.call(self._connection.close)
        self._thread.join(_PATIENCE)

    def _on_open(self, connection: Any) -> None:
        connection.channel(on_open_callback=self._on_channel)

    def _on_channel(self, channel: Any) -> None:
        self.channel = channel
        self._opened(self)


class Inserts:
    """The submitter's half: insert, commit and publish."""

    def __init__(self, store: str, broker: str) -> None:
        self._db = psycopg.connect(store, autocommit=True)
        self._published = 0
        self._unconfirmed: set[int] = set()
        self._moved = threading.Condition()
        self._out = ThreadedConnection(broker, self._confirm)

    def submit(self, number: int, planned: float) -> None:
        """Insert and publish one arrival."""
        self._db.execute(INSERT, [number, planned])
        self._published += 1
        with self._moved:
            self._unconfirmed.add(self._published)
        body = str(number).encode()
        self._out.call(lambda: self._out.channel.basic_publish("", QUEUE, body, _PERSISTENT))

    def close(self) -> None:
        """Wait for all confirms and close both connections."""
        with self._moved:
            if not self._moved.wait_for(lambda: not self._unconfirmed, _PATIENCE):
                raise SystemExit(
                    f"bench: the broker did not confirm {len(self._unconfirmed)} of {self._published} messages "
                    f"of the bare round trip within {_PATIENCE:.0f} s"
                )
        self._out.close()
        self._db.close()

    def _confirm(self, connection: ThreadedConnection) -> None:
        def on_confirm(frame: Any) -> None:
            tag = frame.method.delivery_tag
            with self._moved:
                if frame.method.multiple:
                    self._unconfirmed = {each for each in self._unconfirmed if each > tag}
                else:
                    self._unconfirmed.discard(tag)
                self._moved.notify()

        connection.channel.confirm_delivery(on_confirm, callback=lambda _: connection.ready.set())


class Begins:
    """The worker's half: receive and update. Needs an empty database and an empty vhost."""

    def __init__(self, store: str, broker: str) -> None:
        self._store = store
        self._arrived: list[int] = []
        self._moved = threading.Condition()
        self._over = False
        self.begun = 0
        with psycopg.connect(store, autocommit=True) as db:
            db.execute(TABLE)
        connection = pika.BlockingConnection(pika.URLParameters(broker))
        connection.channel().queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
        connection.close()
        self._in = ThreadedConnection(broker, self._consume)
        self._beginner = threading.Thread(target=self._begin, daemon=True)
        self._beginner.start()

    def lateness(self) -> list[float]:
        """Return the lateness of all started arrivals in seconds."""
        with psycopg.connect(self._store) as db:
            return [late for (late,) in db.execute(LATENESS)]

    def wait(self, count: int, seconds: float) -> None:
        """Wait until `count` arrivals have started."""
        end = time.monotonic() + seconds
        while self.begun < count:
            if time.monotonic() > end or not self._beginner.is_alive():
                raise SystemExit(
                    f"bench: only {self.begun} of {count} arrivals started in the bare round trip, {len(self._arrived)} "
                    f"more were delivered; its thread {'is alive' if self._beginner.is_alive() else 'failed, see above'}"
                )
            time.sleep(0.1)

    def close(self) -> None:
        """End both threads."""
        with self._moved:
            self._over = True
            self._moved.notify()
        self._beginner.join(_PATIENCE)
        self._in.close()

    def _consume(self, connection: ThreadedConnection) -> None:
        def on_message(channel: Any, method: Any, _: Any, body: bytes) -> None:
            channel.basic_ack(method.delivery_tag)
            with self._moved:
                self._arrived.append(int(body))
                self._moved.notify()

        connection.channel.basic_qos(
            prefetch_count=_PREFETCH, callback=lambda _: connection.channel.basic_consume(QUEUE, on_message)
        )
        connection.ready.set()

    def _begin(self) -> None:
        with psycopg.connect(self._store, autocommit=True) as db:
            while True:
                with self._moved:
                    self._moved.wait_for(lambda: self._arrived or self._over)
                    batch, self._arrived = self._arrived, []
                if not batch:
                    return
                self.begun += db.execute(BEGIN, [batch]).rowcount
