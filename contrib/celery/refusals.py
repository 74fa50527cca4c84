"""Makes calls of Celery fail at once that would otherwise fail late, hang or go astray. A transport sees none of them in time."""

from collections.abc import Callable, Iterator
from typing import Any

from rota.contrib.celery import sending
from rota.contrib.celery.routes import TRANSPORT
from rota.contrib.celery.transport import Transport
from rota.sched.base.errors import UsageError
from rota.sched.base.replacements import replace


def refuse_other_broker(celery: Any) -> None:
    """Keeps the tasks of a test from going to a real broker. An app's pool keeps the settings that it had at the first task."""
    for connection in (celery.connection_for_write, lambda: celery.pool.connection):
        if not issubclass(connection().get_transport_cls(), Transport):
            raise UsageError(
                "the tasks of this app would go to Celery's broker, and not to the sandbox: "
                f'set broker_transport to "{TRANSPORT}" before the app sends its first task'
            )


def _unless_deferred(wait: Callable[..., Any], result: Any, *args: Any, **options: Any) -> Any:
    """Refuses to wait for a result whose task, or a task before it, cannot start until the caller commits."""
    if not getattr(result, "ignored", False):
        sending.refuse_if_deferred(_ids(result), "wait for")
    return wait(result, *args, **options)


def _ids(result: Any) -> Iterator[str]:
    while result is not None:
        for inner in getattr(result, "results", ()):
            yield from _ids(inner)
        yield str(getattr(result, "id", None))
        result = getattr(result, "parent", None)


def install() -> None:
    replace("celery.result:AsyncResult.get", _unless_deferred)
    replace("celery.result:ResultSet.iter_native", _unless_deferred)
