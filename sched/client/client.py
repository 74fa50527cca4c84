"""`Client` and `AsyncClient`, which differ only in how they carry out requests (`plans.py`).

`read_methods.py`, `write_methods.py` and `limit_methods.py` define each request once, as a plan.
"""

import asyncio
import inspect
import time
from collections.abc import Callable
from functools import partial, wraps
from typing import Any, Self

from rota.sched.client import plans
from rota.sched.client.alarm import Nap
from rota.sched.client.base import Awaited, Blocking
from rota.sched.client.calendar_methods import CalendarMethods
from rota.sched.client.limit_methods import LimitMethods
from rota.sched.client.read_methods import ReadMethods
from rota.sched.client.write_methods import WriteMethods
from rota.sched.handlers.context import AS_CALLER
from rota.sched.model.job import JobRef
from rota.sched.model.request import Submission
from rota.sched.store.protocol import PATIENCE, Store
from rota.sched.store.shared_connections import SharedAsyncConnection, SharedConnection, ThreadedConnection
from rota.sched.store.transaction import Joined, Transaction, run_awaited, run_now
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.client.lists import AsyncRows, Listing, Rows
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.client.streams import AsyncStream, Stream
lazy from rota.sched.model.retry_and_policy import Duration

__all__ = ["AsyncClient", "Client", "JobRef", "Submission"]


def _with_coroutines[T](cls: type[T]) -> type[T]:
    """Redefines each request of a class as `async def`, so that mocks and frameworks know to await it."""

    def coroutine(request: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(request)
        async def run(client: Any, /, *args: Any, **kwargs: Any) -> Any:
            return await request(client, *args, **kwargs)

        return run

    for name, request in inspect.getmembers(Requests):
        if not name.startswith("_") and inspect.isgeneratorfunction(inspect.unwrap(request)):
            setattr(cls, name, coroutine(request))
    return cls


class Requests(ReadMethods, WriteMethods, LimitMethods, CalendarMethods):
    """The requests of both clients.

    Every request raises Unreachable if the store does not answer, and NotMigrated if its schema does not fit this version of
    Rota.
    """


class Client(Requests, Blocking):
    """A client for submitting and managing jobs. `Client.open` creates one.

    Threads can share a client. They use one connection, one at a time, and open more, up to 32, while requests are slow
    or wait for locks. On Postgres, at most three connections wait for locks, and further requests try again from time
    to time. Simultaneous submits of small one-off jobs can share a commit, but not with `order_key`, `needs`, "keep" or
    "replace". After a fork, the child process opens its own connection. If a proxy or a restart has closed the
    connection, the next request opens a new one.
    """

    def __init__(self, store: Store, name: str | None = None, timeout: Duration = PATIENCE) -> None:
        super().__init__(store, name, timeout)
        self._connection = SharedConnection(store, "client", self._timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection. The next request opens a new one."""
        if self._parent is None:
            self._connection.close()
            self._close_listeners()

    def run[T](self, txn: Transaction[T]) -> T:
        """Runs one of the store's transactions on this client's connection."""
        self._check_whole_store("run")
        return self._do(plans.single(txn))

    def stream(
        self,
        target: str | JobRef | RunKey,
        after: int | None = None,
        *,
        timeout: Duration | None = None,
        follow: bool = True,
    ) -> Stream:
        """Yields a `StreamItem` for each value that a run emits, in order, and a last one for the run's end.

            for item in client.stream(job, follow=False):
                print(item.offset, item.kind, item.value)

        With `AsyncClient`, use `async for`. All readers of a process share one connection, and continue after an outage of the
        store. A dead run ends its stream. If you redrive the run, read on from your last offset.

        Args:
            target: the job, as for `wait`.
            after: begin after this offset. Default: at the beginning.
            timeout: the longest time to wait for an item. You can go on with the same iterator afterwards. Default: no limit.
            follow: False stops after the items that are stored now.

        Raises:
            NotFound: the job does not exist. The iterator raises this, and the other errors.
            TimedOut: no item has come in time.
            UsageError: the job is a schedule, and you have not named a run.
        """
        self._note_stream()
        return Stream(self.store, target, after, timeout, follow=follow)

    def _rows[T](self, listing: Listing[T]) -> Rows[T]:
        return Rows(listing, self.store, self._do, brief=self.brief)

    def _do[T](self, plan: Plan[T]) -> T:
        result: T = AS_CALLER.get()(run_now, plans.relay(plan, self._carry_out))
        return result

    def _carry_out(self, action: Transaction[Any] | tuple[object, Transaction[Any]] | float | Nap) -> Any:
        if isinstance(action, float):
            return time.sleep(action)
        if isinstance(action, Nap):
            return action.alarm.sleep(action.seconds)
        if isinstance(action, tuple):
            return action[0].run(action[1]) if isinstance(action[0], Joined) else self.store.run_on(*action)
        if run := plans.worker_run():
            return run_now(run._with_connection(partial(self._connection.run, action), awaited=False))  # noqa: SLF001 - users must not see it
        return self._connection.run(action)


@_with_coroutines
class AsyncClient(Requests, Awaited):
    """The asyncio version of `Client`. It has the same methods. Await its requests. Read lists with `async for`.

        async with AsyncClient.open("postgresql://app:secret@127.0.0.1/app") as client:
            await client.submit(send_invoice.call(invoice_id=7))

    Tasks can share a client, but it belongs to one event loop. After a fork, the child process opens its own connection.
    """

    def __init__(self, store: Store, name: str | None = None, timeout: Duration = PATIENCE) -> None:
        super().__init__(store, name, timeout)
        self._connection: SharedAsyncConnection | ThreadedConnection = SharedAsyncConnection(
            store, "client", self._timeout
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connection. The next request opens a new one."""
        if self._parent is None:
            await self._connection.close()
            self._close_listeners()

    async def run[T](self, txn: Transaction[T]) -> T:
        self._check_whole_store("run")
        return await self._do(plans.single(txn))

    def stream(
        self,
        target: str | JobRef | RunKey,
        after: int | None = None,
        *,
        timeout: Duration | None = None,
        follow: bool = True,
    ) -> AsyncStream:
        """As `Client.stream`, for `async for`."""
        self._note_stream()
        return AsyncStream(self.store, target, after, timeout, follow=follow)

    def _rows[T](self, listing: Listing[T]) -> AsyncRows[T]:
        return AsyncRows(listing, self.store, self._do, brief=self.brief)

    async def _do[T](self, plan: Plan[T]) -> T:
        return await run_awaited(plans.relay(plan, self._carry_out))

    async def _carry_out(self, action: Transaction[Any] | tuple[object, Transaction[Any]] | float | Nap) -> Any:
        if isinstance(action, float):
            return await asyncio.sleep(action)
        if isinstance(action, Nap):
            return await action.alarm.asleep(action.seconds)
        if isinstance(action, tuple):
            return await (action[0].arun(action[1]) if isinstance(action[0], Joined) else self.store.arun_on(*action))
        if run := plans.worker_run():
            return await run_awaited(run._with_connection(partial(self._connection.run, action), awaited=True))  # noqa: SLF001 - users must not see it
        return await self._connection.run(action)
