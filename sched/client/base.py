"""The base of `Client` and `AsyncClient`: their settings, and decorators that turn a `Plan` into a method."""

import socket
from collections.abc import Callable, Coroutine
from copy import copy
from functools import partial, wraps
from typing import Any, Concatenate, Protocol, Self, cast, overload

from rota.sched.base.arguments import check_text, quoted
from rota.sched.base.durations import seconds
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
from rota.sched.client.shared_commits import SharedCommits
from rota.sched.model import request as requests
from rota.sched.store import open_store
from rota.sched.store.protocol import PATIENCE, Store
from rota.sched.store.shared_connections import PerProcess
lazy from rota.sched.client import tenants
lazy from rota.sched.client.lists import AsyncRows, Listing, Rows
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.client.stream_poller import poller_of
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.store.common.tenant_store import of_tenant
lazy from rota.sched.store.features import Watcher


class Blocking:
    """Marks the client whose methods return their results."""


class Awaited:
    """Marks the client whose methods have to be awaited."""


class _Request[**P, T](Protocol):
    """The type of a request method. `Client` returns the result, and `AsyncClient` returns a coroutine."""

    @overload
    def __get__(self, client: Blocking, owner: type[Blocking]) -> Callable[P, T]: ...
    @overload
    def __get__(self, client: Awaited, owner: type[Awaited]) -> Callable[P, Coroutine[Any, Any, T]]: ...


def _admitted[T](method: Callable[..., T], client: Base, args: tuple[Any, ...], kwargs: dict[str, Any]) -> T:
    """Calls the function of a request or list. All of them pass here, so a tenant's client refuses a new one by default."""
    if (tenant := client.store.tenant) is not None:
        kwargs = tenants.keywords(tenant, method.__name__, kwargs)
    return method(client, *args, **kwargs)


def request[**P, T](plan: Callable[Concatenate[Any, P], Plan[T]]) -> _Request[P, T]:
    """Turns a plan into a method that runs it."""

    @wraps(plan)
    def run(client: Any, *args: P.args, **kwargs: P.kwargs) -> Any:
        return client._do(_admitted(plan, client, args, kwargs))  # noqa: SLF001 - this is part of both classes

    return cast("_Request[P, T]", run)


class _List[**P, T](Protocol):
    """The type of a method that lists rows. `Client` returns an iterator, and `AsyncClient` returns an async iterator."""

    @overload
    def __get__(self, client: Blocking, owner: type[Blocking]) -> Callable[P, Rows[T]]: ...
    @overload
    def __get__(self, client: Awaited, owner: type[Awaited]) -> Callable[P, AsyncRows[T]]: ...


def listing[**P, T](first: Callable[Concatenate[Any, P], Listing[T]]) -> _List[P, T]:
    """Turns a function that returns a `Listing` into a method that validates at once, and reads the pages lazily."""

    @wraps(first)
    def run(client: Any, *args: P.args, **kwargs: P.kwargs) -> Any:
        return client._rows(_admitted(first, client, args, kwargs))  # noqa: SLF001 - this is part of both classes

    return cast("_List[P, T]", run)


class Base:
    """The store and the settings of a client."""

    brief = False
    """Whether lists omit large arguments. Set it to save memory if you collect many rows, as the console does."""

    _has_streamed = False
    _parent: Base | None = None
    """For a tenant's client, the client that owns the connections."""

    def __init__(self, store: Store, name: str | None = None, timeout: Duration = PATIENCE) -> None:
        if isinstance(cast("object", store), str):
            raise UsageError(f"the store is a text: to connect to a URL, use {type(self).__name__}.open(url)")
        if name is not None:
            check_text(name, "name", requests.SCOPE_LIMIT)
        self.store = store
        self.name = name or f"client@{socket.gethostname()}"
        self._timeout = seconds(timeout, "timeout")
        self._ends: PerProcess[Watcher] = PerProcess(store.end_watcher)
        # Tasks share commits only within their event loop, because user code may block another loop at any time.
        commits = PerProcess(partial(SharedCommits, store, self._timeout), per_thread=isinstance(self, Awaited))
        self._commits: PerProcess[SharedCommits] | None = commits
        if not self._timeout:
            raise UsageError(f"timeout is {quoted(timeout)}: give more than 0 seconds, or leave it out")

    @classmethod
    def open(cls, store_url: str, name: str | None = None, *, timeout: Duration = PATIENCE) -> Self:
        """Creates a client for a store. It connects with its first request.

            with Client.open("postgresql://app:secret@127.0.0.1/app") as client:
                client.submit(send_invoice.call(invoice_id=7))

        Args:
            store_url: the URL of the store, as in ROTA_STORE.
            name: the name of this client in the records of changes and redrives. Default: `client@HOST`.
            timeout: the time after which a request without an answer raises Unreachable. An attempt to connect to Postgres gets
                at least two seconds.

        Raises:
            UsageError: the URL is invalid.
        """
        return cls(open_store(store_url), name, timeout)

    def for_tenant(self, tenant: str) -> Self:
        """Returns a client that sees only one tenant, so that a web app can pass on an id from a request.

            acme = client.for_tenant("acme")
            acme.submit(send_invoice.call(invoice_id=7))

        Its submits get the tenant. Each of its methods treats the jobs of other tenants, and jobs without a tenant, as unknown.
        It raises UsageError if a request names another tenant, and for the methods that concern the whole store, such as
        `status`, `apply` and `pause_queue`.

        It shares this client's connections, so you can create one for each request. Its `close` does nothing. With
        `AsyncClient`, do not await this method.

        Raises:
            UsageError: `tenant` is not a name. That includes None.
        """
        check_name(tenant, "tenant")
        if self.store.tenant is not None:
            tenants.check_own(self.store.tenant, tenant)
            return self
        own = copy(self)
        own.store, own._parent = of_tenant(self.store, tenant), self  # noqa: SLF001 - the same class
        return own

    def _check_whole_store(self, method: str) -> None:
        if self.store.tenant is not None:
            raise tenants.whole_store(self.store.tenant, method)

    def _note_stream(self) -> None:
        (self._parent or self)._has_streamed = True  # noqa: SLF001 - the same class

    def _close_listeners(self) -> None:
        self._ends.get().close()
        if self._has_streamed:
            poller_of(self.store).close()

    def _by(self, by: str | None) -> str:
        """The name to record as the author of a change: `by`, or else this client's name."""
        return self.name if by is None or by == "" else by
