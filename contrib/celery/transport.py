"""Rota's transport for kombu, the messaging library of Celery. It connects, and polls for commands and replies.

kombu calls the transport in the sender's thread, so in Django the job joins the sender's transaction. The transport has
no connection of its own. In a worker, `intake.py` feeds the consumers of the task queues.
"""

import logging
import math
import sys
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any

from kombu.transport import virtual
from rota.contrib.celery import mailboxes, store_calls
from rota.contrib.celery.channel import FAILED, Channel
from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.client import default
from rota.sched.store.transaction import ping
lazy from rota.sched.base.version import __version__

log = logging.getLogger("rota.celery")

LOOK_SECONDS, PAUSE_SECONDS = 0.2, 5.0
"""The interval at which mailboxes are polled, and the pause of a worker's polling after an error of the store."""


class Transport(virtual.Transport):  # type: ignore[misc]
    """Makes Rota the broker of a Celery app: `broker_transport = "rota.contrib.celery:Transport"`. It ignores `broker_url`."""

    Channel = Channel
    driver_type = driver_name = "rota"
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset({"direct", "topic", "fanout"})
    )
    connection_errors = (*virtual.Transport.connection_errors, Unreachable)
    recoverable_connection_errors = connection_errors
    """Without this, kombu repeats a publish only once, and ignores the `max_retries` of a `retry_policy`."""
    intake: Any = None
    """The object that feeds Rota's runs to Celery's worker (`intake.py`), if this is the worker's main connection."""

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        # After an outage, kombu would switch to the next URL in `broker_url`, and to the transport of its scheme.
        client.alt, client.cycle = [], None
        self.boxes = mailboxes.Mailboxes()
        self._looked = self._away_until = 0.0
        self._warned = False
        _use_django_store()

    def establish_connection(self) -> Any:
        """Pings the store if the last request has failed.

        kombu observes the intervals of a `retry_policy` only while it cannot connect, so connecting has to fail during
        an outage.
        """
        if self.client in FAILED:
            store_calls.patiently(lambda _: ping())
            FAILED.discard(self.client)
        return super().establish_connection()

    def tolerantly(self, what: str, request: Callable[[], object]) -> None:
        """Runs a request for short-lived messages, whose errors must neither stop nor delay tasks.

        After an error, it skips requests for PAUSE_SECONDS. It logs one warning for each outage.
        """
        if time.monotonic() >= self._away_until:
            try:
                request()
                self._warned = False
            except RotaError as error:
                if not self._warned:
                    log.warning("Rota %s: %s", what, error)
                self._warned, self._away_until = True, time.monotonic() + PAUSE_SECONDS

    def _take_messages(self, most: int) -> list[tuple[str, Any]]:
        """Takes messages from a worker's mailboxes.

        It suppresses errors of the store, which would end remote control.
        """
        messages: list[tuple[str, Any]] = []
        self.tolerantly("cannot read control commands", lambda: messages.extend(self.boxes.take(self._callbacks, most)))
        return messages

    def look(self, *, after: float | None = None) -> bool:
        """Delivers the messages in a worker's mailboxes, and returns whether there were any.

        Does nothing if the last poll was very recent or, if `after` is given, later than that monotonic time.
        """
        if self._looked > (time.monotonic() - LOOK_SECONDS / 2 if after is None else after):
            return False
        self._looked = time.monotonic()
        for queue, message in (messages := self._take_messages(500)):
            if queue in self._callbacks:
                self._deliver(message, queue)
        return bool(messages)

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:  # noqa: ARG002 - as in kombu
        """Waits for one message. A worker without an event loop waits here, too."""
        if self.intake is not None:
            self.intake.wait(LOOK_SECONDS)
            return
        end, pause = time.monotonic() + (math.inf if timeout is None else timeout), 0.01
        obeys = any(queue.endswith(".pidbox") and ".reply." not in queue for queue in self._callbacks)
        while not (messages := self._take_messages(1) if obeys else self.boxes.take(self._callbacks, 1)):
            if (left := end - time.monotonic()) <= 0:
                raise TimeoutError("timed out")
            time.sleep(min(left, pause := min(LOOK_SECONDS, 1.3 * pause)))
        self._deliver(messages[0][1], messages[0][0])

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        """Does nothing, because the intake registers itself with the event loop."""

    @property
    def default_connection_params(self) -> dict[str, Any]:
        """With a default host, kombu would warn each project that has no `broker_url`."""
        return {}

    def driver_version(self) -> str:
        return __version__


def _use_django_store() -> None:
    """Selects the Django project's store if Django's apps are not set up, as in commands such as `celery status`."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    installed = settings is not None and settings.configured and "rota.contrib.django" in settings.INSTALLED_APPS
    if installed and not import_module("django.apps").apps.ready:
        config = import_module("rota.contrib.django.config")
        default.use_store(config.store_url(config.store_alias()))
