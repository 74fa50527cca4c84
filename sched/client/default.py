"""Decides where `call.submit()` sends a job, since it has no client, and keeps the default clients.

The job goes to the first of these that exists: the run whose handler is calling, an open test sandbox, the store that
the call's app names, a framework such as Django (`use_framework`), and the store of this process. A run submits the job
through its `ctx`, so that the job joins the handler's transaction.
"""

import atexit
import logging
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple, cast

from rota.sched.base.errors import RotaError, UsageError
from rota.sched.base.masks import mask
from rota.sched.base.urls import check_url
from rota.sched.client.client import AsyncClient, Client
from rota.sched.client.plans import CallingRun
from rota.sched.handlers.context import AS_CALLER, REPORTING, Context, current_run
from rota.sched.store import open_store
from rota.sched.store.lazy_imports import load_all
from rota.sched.store.shared_connections import ThreadedConnection
lazy from rota.sched.model.job import Call, JobRef, Origin
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Joined
lazy from rota.sched.timing.schedule import When

log = logging.getLogger(__name__)


class Clients(NamedTuple):
    """Two clients that share their connections. Every thread, forked process and event loop can use them."""

    blocking: Client
    awaited: AsyncClient

    @classmethod
    def of(cls, client: Client) -> Clients:
        awaited = AsyncClient(client.store, client.name)
        awaited._connection = ThreadedConnection(client._connection)  # noqa: SLF001 - the two are one client
        return cls(client, awaited)


class Framework(NamedTuple):
    """A framework that stores jobs in its own transactions.

    submit, asubmit: take a call, a time and the options.
    joined: returns the framework's transaction that a run has open, if any.
    clients: returns the default clients of an app, which join an open transaction. It takes the app's own store, or None.
    depth: returns 0 outside the framework's transactions, and a higher number for each level of nesting.
    on_commit: calls a function of a run once the framework's open transaction has committed, or at once without one.
    """

    submit: Callable[..., JobRef]
    asubmit: Callable[..., Awaitable[JobRef]]
    joined: Callable[[Context], Joined | None]
    clients: Callable[[str | None], Clients]
    depth: Callable[[], int]
    on_commit: Callable[[Context, Callable[[], None]], None]


@dataclass
class _Process:
    """The destinations that this process has for jobs, and its default clients by URL."""

    store: str | None = None
    framework: Framework | None = None
    sandboxes: list[tuple[Origin, Clients]] = field(default_factory=list)
    opened: dict[str, Clients] = field(default_factory=dict)


_process = _Process()


def use_store(url: str, app: Origin | None = None) -> None:
    """Makes `url` the store of this process, in place of ROTA_STORE.

    A worker calls this with its own store, which may come from `--store`. It logs a warning if `app` names another
    store.
    """
    load_all()  # each worker process calls this function at its start
    _process.store = url
    if app is not None and (own := _own_store(app)) and mask(own) != mask(url):
        log.warning(
            "app %s submits its jobs to %s, but this worker takes jobs from %s: if these are different databases, change one of the URLs",
            app.name,
            mask(own),
            mask(url),
        )


def use_framework(framework: Framework) -> None:
    _process.framework = framework


def open_transaction(run: Context) -> Joined | None:
    """The framework's transaction that a handler's submits join, as those of a view do."""
    return _process.framework and _process.framework.joined(run)


def on_commit(run: Context, function: Callable[[], None]) -> None:
    _process.framework.on_commit(run, function) if _process.framework else function()


def is_store_of(run: CallingRun, store: Store, workers: Store) -> bool:
    """Whether a client's store is that of a run's worker, even if their URLs have different users."""
    if store is workers or store.masked_url == workers.masked_url:
        return True
    with suppress(UsageError):
        return any(store is clients_of(app).blocking.store for app in (None, run.app))
    return False


def sandbox_of(app: Origin | None) -> Client | None:
    """The client of the sandbox that takes the jobs of an app. None if no sandbox is open."""
    return clients_of(app).blocking if _process.sandboxes else None


@contextmanager
def standing_in(app: Origin, clients: Clients) -> Iterator[None]:
    """Sends the jobs of all apps and threads to a sandbox. If several are open, each gets the jobs of its own app."""
    _process.sandboxes.append((app, clients))
    try:
        yield
    finally:
        _process.sandboxes.remove((app, clients))


def store_of(app: Origin | None) -> str:
    """The URL of the store that takes an app's jobs, apart from sandboxes and frameworks. Empty if none is set."""
    return _own_store(app) or _process.store or os.environ.get("ROTA_STORE", "").strip()


def clients_of(app: Origin | None) -> Clients:
    """The default clients of an app. They connect with their first request. Raises UsageError if no store is set."""
    if sandboxes := _process.sandboxes[::-1]:
        return next((clients for own, clients in sandboxes if own is app), sandboxes[0][1])
    if _process.framework:
        return _process.framework.clients(_own_store(app))
    if not (url := store_of(app)):
        raise UsageError(
            "no store is set for this submit: set ROTA_STORE, or App(..., store=URL). For `rota dev` in this folder, the URL is "
            "sqlite:///.rota/dev.db. In a test, use the fixture rota_sandbox"
        )
    # Two threads may both make clients. Only one pair is kept, and the other has not connected.
    return _process.opened.get(url) or _process.opened.setdefault(url, Clients.of(Client(open_store(url))))


def submit(call: Call, when: When, connection: object | None, options: Any) -> JobRef:
    if way := AS_CALLER.get()(_way, call, connection):
        return cast("JobRef", AS_CALLER.get()(partial(way.submit, call, when, **options)))
    return clients_of(call.app).blocking.submit(call, when, connection=connection, **options)


async def asubmit(call: Call, when: When, connection: object | None, options: Any) -> JobRef:
    if way := _way(call, connection):
        return await way.asubmit(call, when, **options)
    return await clients_of(call.app).awaited.submit(call, when, connection=connection, **options)


def run_or_client(call: Call) -> Context | Client:
    """Returns the object whose `submit` has to store a call: the calling handler's `ctx`, or else a default client.

    A framework's default client uses the framework's connection only while a transaction is open there.
    """
    way = _way(call, None)
    return clients_of(call.app).blocking if way is None or isinstance(way, Framework) else way


def depth() -> int:
    """Returns 0 outside the framework's transactions, and a higher number for each level of nesting."""
    return _process.framework.depth() if _process.framework else 0


def _way(call: Call, connection: object | None) -> Context | Framework | None:
    """Returns the run or the framework that has to store the job. None if the default client has to."""
    if connection is not None:
        return None
    own, run = None if _process.sandboxes else _own_store(call.app), None if REPORTING.get() else current_run()
    if run is not None and own in {None, _process.store, _own_store(run.app if isinstance(run, CallingRun) else None)}:
        return run
    return None if own or _process.sandboxes else _process.framework


def _own_store(app: Origin | None) -> str | None:
    if app is None or app.store is None:
        return None
    return check_url(app.store() if callable(app.store) else app.store, app.name)


@atexit.register
def close() -> None:
    """Closes the connections of the default clients."""
    while _process.opened:
        with suppress(RotaError):
            _process.opened.popitem()[1].blocking.close()
