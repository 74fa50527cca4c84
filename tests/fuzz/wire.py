"""Publish messages to the broker and collect the answers, in a thread of its own."""

from __future__ import annotations

import json
import threading
from queue import Empty, SimpleQueue
from typing import Any
from urllib.parse import urlsplit

import pika
from pika.exceptions import AMQPError

Message = tuple[str, str, bytes, dict[str, Any]]
"""Exchange, routing key, body, and properties."""


class Wire:
    """A connection to the broker. `answers` maps correlation ids to answers."""

    def __init__(self, url: str) -> None:
        self.answers: dict[str, dict[str, Any]] = {}
        self.faults: list[str] = []
        self._url = url
        self._user = urlsplit(url).username
        self._out: SimpleQueue[Message] = SimpleQueue()
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def publish(self, exchange: str, key: str, body: bytes, **properties: Any) -> None:
        """Queue a message for publishing. Thread-safe."""
        self._out.put((exchange, key, body, properties))

    def close(self) -> None:
        """Publish the remaining messages and close the connection."""
        self._ending.set()
        self._thread.join(30)

    def _run(self) -> None:
        try:
            connection = pika.BlockingConnection(pika.URLParameters(self._url))
            channel = connection.channel()
            answers = channel.queue_declare("", exclusive=True).method.queue
            channel.basic_consume(answers, self._answered, auto_ack=True)
            while not (self._ending.is_set() and self._out.empty()):
                self._send(channel, answers)
                connection.process_data_events(time_limit=0.02)
            connection.close()
        except (AMQPError, OSError) as error:
            self.faults.append(f"the broker closed the connection: {error!r}")

    def _send(self, channel: Any, answers: str) -> None:
        for _ in range(100):
            try:
                exchange, key, body, given = self._out.get_nowait()
            except Empty:
                return
            properties = {"reply_to": answers, "user_id": self._user, "delivery_mode": 2, **given}
            channel.basic_publish(exchange, key, body, pika.BasicProperties(**properties))

    def _answered(self, _channel: Any, _method: Any, properties: Any, body: bytes) -> None:
        self.answers[properties.correlation_id] = json.loads(body)
