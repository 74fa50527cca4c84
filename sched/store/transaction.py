"""Transactions as values: a store's method describes its statements, and any kind of connection can run them.

A store writes each transaction as a generator that yields a `Query` and receives its rows. The generator does not know
its connection. The same code therefore runs on Rota's own connections, asyncio or synchronous, and inside the caller's
own transaction (`submit(connection=...)`, `ctx.transaction()`).

Rota's connection begins the transaction, runs the generator and commits. After a deadlock or a serialization failure it
starts the generator again, so every transaction must be safe to repeat.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, fields
from functools import partial, wraps
from operator import attrgetter
from typing import Any, TypeVar

from rota.sched.base.errors import RotaError

T = TypeVar("T")


Rows = list[Any]
"""The rows of a statement, which are tuples."""
Queries = Generator["Query", Rows, T]
SyncOrAsync = Generator[Any, Any, T]
"""Code that runs on synchronous and on asyncio connections. It yields the result of each driver call and receives its value.

`run_now` runs it on a synchronous connection. `run_awaited` runs it on an asyncio connection, where calls return coroutines.
"""


@dataclass(frozen=True, slots=True)
class Query:
    """One statement with its bound parameters: text, or a statement of SQLAlchemy Core."""

    sql: Any
    params: Mapping[str, Any] | Sequence[Any] | None = None


@dataclass(frozen=True, slots=True)
class Transaction[T]:
    """A transaction that a connection can run.

    use_indexes: turn some planner options off, so that Postgres uses indexes regardless of its statistics.
    single: run without a transaction block, so each statement commits on its own.
    again: running it twice has the same effect as once, so the connection may repeat it after it has reconnected.
    dry: roll back at the end. This returns the result without changing anything.
    deadline: the monotonic time at which the connection gives up, if that is before the end of its own time limit.
    reads: it writes nothing, or seldom. So in SQLite it begins without the write lock.
    generic: one plan suits all values of its parameters, so the database plans each statement only once.
    last: it ends a handler's transaction, which rolls back after any error. So on the caller's connection it needs no
    savepoint.
    lock_seconds: the longest wait for a lock. A store applies it in its connections, or in `without_lock_waits`.
    """

    name: str
    queries: Callable[[], Queries[T]]
    use_indexes: bool
    single: bool = False
    again: bool = False
    dry: bool = False
    deadline: float = math.inf
    reads: bool = False
    generic: bool = False
    last: bool = False
    lock_seconds: float = math.inf

    def with_queries[U](self, queries: Callable[[], Queries[U]]) -> Transaction[U]:
        """Returns a transaction with the same name and options, which runs other queries."""
        return Transaction(self.name, queries, *_options(self))


_options = attrgetter(*(field.name for field in fields(Transaction)[2:]))


def transaction[**P, T](
    *, use_indexes: bool = False, single: bool = False, again: bool = False, reads: bool = False, generic: bool = False
) -> Callable[[Callable[P, Queries[T]]], Callable[P, Transaction[T]]]:
    """Turns a generator function into one that returns a Transaction."""

    def decorate(function: Callable[P, Queries[T]]) -> Callable[P, Transaction[T]]:
        @wraps(function)
        def describe(*args: P.args, **kwargs: P.kwargs) -> Transaction[T]:
            queries = partial(function, *args, **kwargs)
            return Transaction(function.__name__, queries, use_indexes, single, again, reads=reads, generic=generic)

        return describe

    return decorate


class Joined(ABC):
    """An open transaction of a handler, which a client accepts in place of a connection."""

    @abstractmethod
    def run[T](self, txn: Transaction[T]) -> T:
        """Runs a request as a part of this transaction."""

    async def arun[T](self, txn: Transaction[T]) -> T:
        return self.run(txn)


def first_value(sql: Any, params: Mapping[str, Any] | Sequence[Any] | None = None) -> Queries[Any]:
    """The first column of a statement's first row. None if it returns no row."""
    rows = yield Query(sql, params)
    return rows[0][0] if rows else None


@transaction(reads=True)
def ping() -> Queries[None]:
    """An empty transaction, which shows that a connection works."""
    yield from ()


def run_now[T](code: SyncOrAsync[T]) -> T:
    """Runs `code` on a synchronous connection."""
    answer = None
    try:
        while True:
            answer = code.send(answer)
    except StopIteration as done:
        value: T = done.value
        return value


async def run_awaited[T](code: SyncOrAsync[T]) -> T:
    """Runs `code` on an asyncio connection."""
    resume = partial(code.send, None)
    while True:
        try:
            call = resume()
        except StopIteration as done:
            value: T = done.value
            return value
        try:
            resume = partial(code.send, await call)
        except BaseException as error:  # noqa: BLE001 - `code` handles it
            resume = partial(code.throw, error)


# `apart` runs the queries of a submit that must not be part of the caller's transaction. That transaction may stay open
# for long, and may see an old snapshot.

SECONDS = 2.0
"""The time limit of `apart`, in seconds.

The call blocks an event loop, so only rare queries may use it: for a new queue, a named schedule or a day of history.
"""


def apart[T](store: Any, txn: Transaction[T]) -> T | None:
    """Runs and commits a transaction on a new connection.

    Returns None if that fails: the caller's connection may be the only one that works.
    """
    try:
        with closing(store.connection("submit", SECONDS)) as connection:
            answer: T = connection.run(txn)
    except RotaError:
        return None
    return answer
