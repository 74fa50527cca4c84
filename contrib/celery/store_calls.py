"""Runs the transport's own requests on the store, outside the caller's transaction."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.client import default
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Transaction

QUICK_SECONDS = 3.0


@contextmanager
def without_waiting_for_rights() -> Iterator[None]:
    """Converts a missing Postgres privilege to UsageError.

    Rota raises Unreachable for it, which kombu would retry for ever.
    """
    try:
        yield
    except Unreachable as error:
        if getattr(error.__cause__, "sqlstate", None) != "42501":
            raise
        raise UsageError(f"{error}: Celery's commands, events and rpc:// need the grants of the workers") from error


def patiently(request: Callable[[Store], Transaction[Any]]) -> Any:
    """Runs a request on the store, outside the caller's transaction."""
    client = default.clients_of(None).blocking
    with without_waiting_for_rights():
        return client.run(request(client.store))


def quickly(request: Callable[[Store], Transaction[Any]]) -> Any:
    """Like `patiently`, but with a short time limit, so that it does not block the loop of Celery's worker for long."""
    return patiently(lambda store: replace(request(store), deadline=time.monotonic() + QUICK_SECONDS))
