"""Guards the connection of `ctx.transaction()`: whatever the handler does with it, nothing commits without the run's completion.

SQLAlchemy's events catch a commit or rollback through the connection's methods, on every store. `Store.forbid_commit`
catches one through the driver's methods or in SQL text. All code here is synchronous. For an asyncio connection, it
runs in `run_sync`.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import sqlalchemy as sa
from rota.sched.store.common.forbid_commit import drop_if_changed, forbidden
from rota.workers.commits.orm_sessions import Sessions
lazy from rota.sched.store.protocol import Store
lazy from rota.workers.commits.savepoints import Savepoints

_GUARDS: dict[sa.Connection, Guard] = {}


class Guard:
    """An open transaction of a handler."""

    def __init__(self, connection: sa.Connection, store: Store, savepoints: Savepoints) -> None:
        self._connection, self.savepoints = connection, savepoints
        self._commits_forbidden = ExitStack()
        self._ended: str | None = None
        """The call with which the handler tried to end the transaction. The guard rolled the transaction back at that point."""
        try:
            connection.begin()
            self._commits_forbidden.enter_context(store.forbid_commit(connection))
        except BaseException:
            connection.invalidate()
            connection.close()
            raise
        self._sessions = Sessions(connection, savepoints.mark)
        _GUARDS[connection] = self

    def flush(self) -> None:
        """Writes the open changes of the handler's sessions. Raises Refused if the block cannot commit any more."""
        self.refuse_if_ended()
        self._sessions.commit()
        self.refuse_if_ended()

    def before_submit(self) -> None:
        self.refuse_if_ended()
        self._sessions.before_submit()

    @contextmanager
    def savepoint(self) -> Iterator[None]:
        """Surrounds a later block, so that its error undoes only that block."""
        execute = self._connection.exec_driver_sql
        self._sessions.resume()
        execute("savepoint rota_block")
        try:
            yield
        except BaseException:
            self._sessions.discard()
            execute("rollback to savepoint rota_block")
            execute("release savepoint rota_block")
            raise
        execute("release savepoint rota_block")

    def end(self, error: BaseException | None) -> None:
        """Commits, or rolls back after an error. Gives the connection back to its pool."""
        connection = self._connection
        del _GUARDS[connection]
        self._sessions.close()
        try:
            if error is None:
                self._commits_forbidden.close()
                connection.commit()
            else:
                self._commits_forbidden.__exit__(type(error), error, error.__traceback__)
                connection.rollback()
                if isinstance(error, sa.exc.InvalidRequestError):  # the handler found the connection closed
                    self.refuse_if_ended()
        except BaseException:
            with suppress(sa.exc.ResourceClosedError):
                connection.invalidate()  # its state is unknown
            raise
        finally:
            drop_if_changed(connection)
            connection.close()

    def break_off(self, what: str) -> None:
        """Rolls back by closing the driver's connection, so that the handler cannot go on through the driver either."""
        self._ended = self._ended or what
        self._connection.invalidate()
        self._connection._Connection__can_reconnect = False  # type: ignore[attr-defined]  # noqa: SLF001 - only close() sets it

    def refuse_if_ended(self) -> None:
        if self._ended is not None:
            raise forbidden(self._ended)


def watch(engine: sa.Engine) -> None:
    """Makes a `Guard` notice when a handler commits or rolls back on a connection of this engine."""
    sa.event.listen(engine, "commit", _commit)
    sa.event.listen(engine, "rollback", _rollback)
    sa.event.listen(engine, "before_cursor_execute", _execute)


def _execute(connection: sa.Connection, _cursor: object, statement: str, *_: object) -> None:
    if guard := _GUARDS.get(connection):
        guard.savepoints.note(statement)


def _commit(connection: sa.Connection) -> None:
    if guard := _GUARDS.get(connection):
        guard.break_off("connection.commit()")
        guard.refuse_if_ended()


def _rollback(connection: sa.Connection) -> None:
    """Raises nothing, because the handler may be about to raise an error of its own."""
    if guard := _GUARDS.get(connection):
        guard.break_off("going on after connection.rollback() or connection.close()")
