"""Makes calls of Celery fail at once that would otherwise fail late, hang or go astray. A transport sees none of them in time."""

from __future__ import annotations

from functools import wraps
from typing import TYPE_CHECKING, Any

from celery.result import AsyncResult, ResultSet
from kombu import Connection, Producer
from rota.contrib.celery import sending
from rota.contrib.celery.routes import TRANSPORT
from rota.contrib.celery.transport import Transport
from rota.sched.base.errors import UsageError
from rota.sched.base.sizes import HIGHEST_LIMIT, refuse_far_too_large

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_unchecked = Producer.publish
SANDBOXED: list[Any] = []
"""The Celery apps of the open sandboxes."""


@wraps(_unchecked)
def _publish_checked(self: Any, body: Any, *args: Any, **options: Any) -> Any:
    """Refuses a task that is far too large, or that would leave a test for a real broker.

    The transport sees a message only after kombu has serialized it. Only plain JSON is checked, because a pickle or
    compression can make a large task fit.
    """
    compressed = options.get("compression") or self.compression
    plain = (options.get("serializer") or self.serializer) == "json" and not compressed
    headers, sender = options.get("headers") or {}, sending.SENDER.get()
    new = "task" in headers and not (sender and sender.task_id == headers.get("id"))  # a retry may need no new job
    if not isinstance(getattr(self.connection, "transport", None), Transport):
        fields = body if "task" not in headers and isinstance(body, dict) else headers  # protocol 1 uses the body
        if SANDBOXED and fields.keys() >= {"task", "id"} and self.connection.as_uri() in _sandboxed_brokers():
            raise UsageError(
                f"task {fields['task']} would go to Celery's broker, and not to the open sandbox: "
                f'set broker_transport to "{TRANSPORT}" before the app sends its first task'
            )
    elif plain and new:
        refuse_far_too_large(body, HIGHEST_LIMIT, objects=False)
    return _unchecked(self, body, *args, **options)


def _sandboxed_brokers() -> set[str]:
    """The URIs to which the sandboxed apps send. An app's pool keeps the settings that it had at the first task."""
    former = {Connection(url) for app in SANDBOXED if not str(url := app.conf.broker_write_url).startswith("rota:")}
    used = (each for app in SANDBOXED for each in (app.connection_for_write(), app.pool.connection))
    return {each.as_uri() for each in (*former, *used)}


def _unless_held_back(wait: Callable[..., Any]) -> Callable[..., Any]:
    """Refuses to wait for a result whose task, or a task before it, cannot start until the caller commits."""

    @wraps(wait)
    def checked(result: Any, *args: Any, **options: Any) -> Any:
        if not getattr(result, "ignored", False):
            sending.refuse_if_held_back(_ids(result), "wait for")
        return wait(result, *args, **options)

    return checked


def _ids(result: Any) -> Iterator[str]:
    while result is not None:
        for member in getattr(result, "results", ()):
            yield from _ids(member)
        yield str(getattr(result, "id", None))
        result = getattr(result, "parent", None)


def install() -> None:
    Producer.publish = _publish_checked
    AsyncResult.get = AsyncResult.wait = _unless_held_back(AsyncResult.get)
    ResultSet.iter_native = _unless_held_back(ResultSet.iter_native)
