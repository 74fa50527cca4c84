"""The store of a sandbox, in which users test their jobs without servers.

Code under test can submit, or make another request, on a connection to any database, or on a mock:

- A request on a connection to the sandbox's own file joins that connection's transaction.
- A request on another connection or session of SQLAlchemy gets its answer from a dry run, and takes effect at the
  commit.
- A request on any other object takes effect at once, because such an object reports no commit.
"""

import sqlite3
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

import sqlalchemy as sa
from rota.sched.base.errors import UsageError
from rota.sched.base.random_generator import Chance
from rota.sched.store.sql.store import SqlStore
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, AsyncSession, async_scoped_session
from sqlalchemy.orm import Session, SessionTransaction, scoped_session
lazy from rota.sched.store.transaction import Queries, Transaction

_BLOCKING = (sa.Connection, Session, scoped_session, sa.Engine, sqlite3.Connection)
_AWAITED = (AsyncConnection, AsyncSession, async_scoped_session, AsyncEngine)


class SandboxStore(SqlStore):
    """An SQLite store in `file`, which need not survive a power failure."""

    durable = paces = False
    throwaway = True
    committed: Callable[[], None] | None = None
    """A callback for the commit of a connection that a request has used.

    A sandbox with `eager=True` sets it, in order to run due jobs as soon as their submit has committed.
    """

    def __init__(self, file: Path) -> None:
        super().__init__(f"sqlite:///{file}")
        self._file = file.resolve()
        self.bookmarks.chance = Chance(0)
        self._pending: WeakKeyDictionary[Session | sa.Connection, _Pending] = WeakKeyDictionary()
        self._watched: WeakSet[Session | sa.Connection] = WeakSet()

    def run_on[T](self, connection: object, txn: Transaction[T]) -> T:
        """Runs or defers a request.

        Raises UsageError for an engine and for an async connection of SQLAlchemy, as every store does.
        """
        connection = connection() if _is(connection, scoped_session) else connection  # type: ignore[operator]
        if _is(connection, sa.Engine, *_AWAITED) or _is_none(connection) or self._is_own(connection):
            self._watch(connection)
            return super().run_on(connection, txn)
        if not _is(connection, Session, sa.Connection):
            return self._at_once(txn)
        assert isinstance(connection, Session | sa.Connection)
        if connection not in self._pending:
            self._pending[connection] = _Pending(self, connection)
        self._watch(connection)
        if not connection.in_transaction():
            connection.begin()
        return self._pending[connection].add(txn)

    async def arun_on[T](self, connection: object, txn: Transaction[T]) -> T:
        given: Any = connection() if _is(connection, async_scoped_session) else connection  # type: ignore[operator]
        if _is(given, AsyncEngine, *_BLOCKING) or _is_none(given):
            return await super().arun_on(given, txn)
        if _is(given, AsyncSession, AsyncConnection):
            answer: T = await given.run_sync(self.run_on, txn)
            return answer
        return self._at_once(txn)

    def _at_once[T](self, txn: Transaction[T]) -> T:
        answer = self.run_together([txn])
        self._after_commit()
        return answer

    def _watch(self, connection: Any) -> None:
        """Arranges for `committed` to be called after each commit.

        SQLAlchemy has no event after the commit of a `Connection`, so this patches the connection.
        """
        if self.committed and _is(connection, sqlite3.Connection):
            raise UsageError(
                "an eager sandbox cannot see the commit of a bare connection: use SQLAlchemy's Connection or Session"
            )
        if not (self.committed and _is(connection, Session, sa.Connection)) or connection in self._watched:
            return
        self._watched.add(connection)
        if _is(connection, Session):
            sa.event.listen(connection, "after_transaction_end", self._session_ended)
        else:
            connection._commit_impl = partial(self._commit, connection._commit_impl)  # noqa: SLF001

    def _session_ended(self, _: Session, transaction: SessionTransaction) -> None:
        if transaction.parent is None:
            self._after_commit()

    def _commit(self, commit: Callable[[], None]) -> None:
        commit()
        self._after_commit()

    def _after_commit(self) -> None:
        if self.committed:
            self.committed()

    def _is_own(self, connection: Any) -> bool:
        """Whether a connection is to this store's file."""
        if _is(connection, Session):
            connection = connection.connection()
        if _is(connection, sqlite3.Connection):
            file = sqlite3.Cursor(connection).execute("pragma database_list").fetchall()[0][2]
        elif _is(connection, sa.Connection) and connection.dialect.name == "sqlite":
            file = connection.exec_driver_sql("pragma database_list").all()[0][2]
        else:
            return False
        return Path(file.decode() if isinstance(file, bytes) else file).resolve() == self._file

    def run_together[T](self, txns: Sequence[Transaction[T]]) -> T:
        """Runs transactions as one, with the options of the last. Returns the result of the last."""

        def queries() -> Queries[T]:
            for txn in txns[:-1]:
                yield from txn.queries()
            return (yield from txns[-1].queries())

        with closing(self.connection("test")) as connection:
            return connection.run(replace(txns[-1].with_queries(queries), reads=False))

    def close(self) -> None:
        """Closes the store, and drops the requests of transactions that are still open."""
        self.committed = None
        for pending in self._pending.values():
            pending.rollback()
        super().close()


def _is(value: object, *kinds: type) -> bool:
    """Unlike `isinstance`, this is false for a mock with a `spec`."""
    return issubclass(type(value), kinds)


def _is_none(value: object) -> bool:
    """Whether a value is certainly no connection, nor a stand-in for one."""
    return type(value).__module__ == "builtins" or type(value).__name__.endswith("Pool")


class _Pending:
    """The requests that wait for the commit of a connection or session. A rollback drops them, also that of a savepoint."""

    def __init__(self, store: SandboxStore, owner: Session | sa.Connection) -> None:
        self._store = store
        self._txns: list[Transaction[Any]] = []
        self._savepoints: list[int] = []
        """For each open savepoint, the number of requests before it. A savepoint from before the first request is missing."""
        self._committed = False
        listeners: dict[str, Any] = (
            {
                "after_transaction_create": self._session_began,
                "after_commit": self._session_committed,
                "after_transaction_end": self._session_ended,
            }
            if isinstance(owner, Session)
            else {
                "commit": self.commit,
                "rollback": self.rollback,
                "savepoint": self._save,
                "release_savepoint": self._release,
                "rollback_savepoint": self._undo,
            }
        )
        for event, listener in listeners.items():
            sa.event.listen(owner, event, listener)

    def add[T](self, txn: Transaction[T]) -> T:
        """Keeps a request for the commit. Returns its answer, from a dry run that follows the earlier requests."""
        answer: T = self._store.run_together([*self._txns, replace(txn, dry=True)])
        if not (txn.dry or txn.reads):
            self._txns.append(txn)
        return answer

    def commit(self, *_: object) -> None:
        txns = self._txns
        self.rollback()
        if txns:
            self._store.run_together(txns)

    def rollback(self, *_: object) -> None:
        self._txns, self._savepoints = [], []

    def _save(self, *_: object) -> None:
        self._savepoints.append(len(self._txns))

    def _release(self, *_: object) -> None:
        del self._savepoints[-1:]

    def _undo(self, *_: object) -> None:
        del self._txns[self._savepoints.pop() if self._savepoints else 0 :]

    # Many test suites wrap each test in an outer transaction of the connection, and roll that back at the end. So a
    # session's commit counts as final, even inside such a transaction.

    def _session_began(self, _: Session, transaction: SessionTransaction) -> None:
        if transaction.nested:
            self._save()

    def _session_committed(self, _: Session) -> None:
        self._committed = True

    def _session_ended(self, _: Session, transaction: SessionTransaction) -> None:
        committed, self._committed = self._committed, False
        if transaction.nested:
            (self._release if committed else self._undo)()
        elif transaction.parent is None:
            (self.commit if committed else self.rollback)()
