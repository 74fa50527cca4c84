"""ORM sessions on the connection of `ctx.transaction()`.

Each transaction of such a session is a savepoint. So `session.rollback()` undoes the writes since that savepoint, and
`session.commit()` keeps them until the block commits. The end of the block, or of `with session`, also keeps the writes
that the session has not committed. If the handler's intent is unclear, or a write that it meant to keep would be lost,
Rota refuses to commit the whole block.
"""

import inspect
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

import sqlalchemy as sa
from rota.sched.base.errors import Refused
from sqlalchemy.ext.asyncio import AsyncSession, async_session
from sqlalchemy.orm import Session, SessionTransaction

_CLOSING = ("close", "reset")
_EXITS = (Session.__exit__.__code__, AsyncSession.__aexit__.__code__)
_WRITE = re.compile(r"\s*(insert|update|delete|merge|replace)\b", re.IGNORECASE)
_DECIDE = "call session.commit() to keep them, or session.rollback() to discard them"
_OPEN: dict[object, Sessions] = {}
"""The sessions of each open transaction, by its connection."""
_AROUND: ContextVar[object] = ContextVar("connection", default=None)
"""The connection of the current `ctx.transaction()` block.

Rota uses it to find the block of a session that is not bound to a connection yet, or has its own `get_bind`.
"""


@dataclass(slots=True)
class _SessionTransaction:
    """The current transaction of a session.

    joined: the session has set its savepoint on the block's connection.
    holds_commit: another session has committed writes inside that savepoint.
    """

    joined: bool = False
    wrote: bool = False
    committing: bool = False
    holds_commit: bool = False


class Sessions:
    """The sessions that a handler uses inside one block. `mark` is that of `Savepoints`."""

    def __init__(self, connection: sa.Connection, mark: Callable[[], Callable[[], None]]) -> None:
        self._connection, self._mark = connection, mark
        self._undo: WeakKeyDictionary[SessionTransaction, Callable[[], None]] = WeakKeyDictionary()
        """A session sets its savepoint only with its next statement. Its rollback also undoes the calls of `ctx` before that."""
        self._transactions: dict[Session, _SessionTransaction] = {}
        """The sessions that are in a transaction. Those that have joined are in the order of their savepoints."""
        self._rolls_back: dict[Session, bool] = {}
        """All sessions, each with whether the user has chosen `create_savepoint`, and so expects `close()` to roll back."""
        self._wrapped: list[object] = []
        self._closing: tuple[bool, bool] = (False, False)
        """Whether a session closes at the end of `with`, and whether it closes during an error."""
        self._doubt: str | None = None
        _OPEN[connection] = self
        _AROUND.set(connection)

    def commit(self) -> None:
        """Writes what the sessions have not committed. Raises Refused if a write may have been lost."""
        for session in reversed([*self._transactions]):
            self._keep(session)
        if self._doubt is not None:
            raise Refused(f"nothing in ctx.transaction() was committed, because {self._doubt}")

    def resume(self) -> None:
        """Comes before a later block on the connection, which may be in another thread or task."""
        _AROUND.set(self._connection)

    def discard(self) -> None:
        """Rolls back what the sessions have not committed. The caller then undoes their commits in the later block."""
        for session in filter(self._is_mine, reversed([*self._transactions])):
            session.rollback()
        self._doubt = None

    def close(self) -> None:
        """Stops tracking the sessions, and restores their `close` and `reset` methods."""
        _OPEN.pop(self._connection, None)
        for each in self._wrapped:
            for name in _CLOSING:
                vars(each).pop(name, None)

    def before_submit(self) -> None:
        """Puts a submit inside the savepoint of the latest session that has begun, even if it has not sent a statement yet."""
        for session, current in reversed([*self._transactions.items()]):
            if session.is_active and session.bind is self._connection:
                session.connection()
                break
            if current.joined:
                break
        self._wrote()

    # The events of sessions.

    def mark(self, transaction: SessionTransaction) -> None:
        self._undo[transaction] = self._mark()

    def roll_back(self, session: Session, transaction: SessionTransaction) -> None:
        if self._connection in _binds(session) and (undo := self._undo.pop(transaction, None)):
            undo()

    def begin(self, session: Session) -> None:
        if session not in self._rolls_back:
            self._rolls_back[session] = session.join_transaction_mode == "create_savepoint"
            self._wrap(session)
        if session.join_transaction_mode == "conditional_savepoint" and self._connection in _binds(session):
            session.join_transaction_mode = "create_savepoint"
        self._transactions[session] = _SessionTransaction()

    def join(self, session: Session) -> None:
        self._transactions[session] = self._transactions.pop(session, _SessionTransaction())
        self._transactions[session].joined = True
        if not sa.event.contains(self._connection, "after_cursor_execute", self._note_write):
            sa.event.listen(self._connection, "after_cursor_execute", self._note_write)

    def _note_write(self, _connection: object, _cursor: object, statement: str, *_: object) -> None:
        """Attributes a write to the latest savepoint, whichever session or connection call has sent it."""
        if _WRITE.match(statement):
            self._wrote()

    def _wrote(self) -> None:
        for session in self._joined()[-1:]:
            self._transactions[session].wrote = True

    def before_commit(self, session: Session) -> None:
        """A session is about to release its savepoint, which releases all later ones, too."""
        if (current := self._transactions.get(session)) is not None:
            current.committing, joined = True, self._joined()
            for each in reversed(joined[joined.index(session) + 1 :] if current.joined else []):
                self._keep(each)

    def after_commit(self, session: Session) -> None:
        current = self._transactions.pop(session, None)
        if current is not None and current.joined and (current.wrote or current.holds_commit):
            for each in self._joined():
                self._transactions[each].holds_commit = True

    def end(self, session: Session) -> None:
        """Notes the end of a session's transaction. It was rolled back, unless `after_commit` has removed it."""
        if (current := self._transactions.pop(session, None)) is not None and current.holds_commit:
            self._doubt = (
                "the rollback of a session has undone what another one had committed meanwhile: "
                "use one session, or commit the first before the second writes"
            )

    # Closing.

    def _wrap(self, session: Session) -> None:
        """Wraps the methods that close a session, because SQLAlchemy has no event before a close.

        An AsyncSession closes in another task, which cannot see why. So `_note_cause` records the cause in the caller's
        task.
        """
        for each, wrapper in (
            (session, partial(self._close, session)),
            (async_session(session) or session, self._note_cause),
        ):
            self._wrapped.append(each)
            for name in _CLOSING:
                setattr(each, name, partial(wrapper, getattr(each, name)))

    def _note_cause(self, close: Callable[[], Any]) -> Any:
        caller: Any = inspect.currentframe().f_back  # type: ignore[union-attr]  # only `__exit__` knows whether its own block has raised
        by_with = caller.f_code in _EXITS
        error = caller.f_locals["value"] if by_with else sys.exception()
        self._closing = by_with, error is not None and not isinstance(error, GeneratorExit)
        return close()

    def _close(self, session: Session, close: Callable[[], None]) -> None:
        (by_with, failed), self._closing = self._closing, (False, False)
        try:
            if (by_with and failed) or not self._is_mine(session):
                return
            if (not by_with or self._rolls_back[session]) and (changed := _unflushed(session)):
                self._doubt = f"a session was closed with changes of a {type(changed[0]).__name__} that it had not written: {_DECIDE}"
            elif failed and self._transactions[session].wrote and session.is_active:
                self._doubt = f"a session was closed during an error, with writes that it had not committed: {_DECIDE}"
            elif not (self._rolls_back[session] or (failed and not session.is_active)):
                self._keep(session)
        finally:
            close()

    def _keep(self, session: Session) -> None:
        """Commits a session on behalf of the handler. It does not expire the session's objects, so they stay readable."""
        if not self._is_mine(session):
            return
        if not session.is_active:
            if self._transactions[session].wrote and not self._transactions[session].committing:
                self._doubt = "a failed flush has undone the earlier writes of a session: call session.rollback(), and write them again"
            return
        expire, session.expire_on_commit = session.expire_on_commit, False
        try:
            session.commit()
        finally:
            session.expire_on_commit = expire

    def _joined(self) -> list[Session]:
        return [session for session, current in self._transactions.items() if current.joined]

    def _is_mine(self, session: Session) -> bool:
        """Whether a session has work on the connection."""
        if session not in self._transactions or self._transactions[session].joined:
            return session in self._transactions
        for kind in {type(each) for each in _unflushed(session)}:
            with suppress(sa.exc.UnboundExecutionError):
                if session.get_bind(sa.inspect(kind)) is self._connection:
                    return True
        return False


def _unflushed(session: Session) -> list[object]:
    return [*session.new, *session.deleted, *filter(session.is_modified, session.dirty)]


def _binds(session: Session) -> list[object]:
    binds = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})  # public since SQLAlchemy 2.1
    return [session.bind, *binds.values()]


def _of(session: Session) -> Sessions | None:
    return next(filter(None, map(_OPEN.get, (*_binds(session), _AROUND.get()))), None) if _OPEN else None


@sa.event.listens_for(Session, "after_transaction_create")
def _begin(session: Session, transaction: SessionTransaction) -> None:
    if (transaction.parent is None or transaction.nested) and (sessions := _of(session)):
        sessions.mark(transaction)
        if transaction.parent is None:
            sessions.begin(session)


@sa.event.listens_for(Session, "after_soft_rollback")
def _roll_back(session: Session, transaction: SessionTransaction) -> None:
    if sessions := _of(session):
        sessions.roll_back(session, transaction)


@sa.event.listens_for(Session, "after_begin")
def _join(session: Session, transaction: SessionTransaction, connection: sa.Connection) -> None:
    if transaction.parent is None and (sessions := _OPEN.get(connection)):
        sessions.join(session)


@sa.event.listens_for(Session, "before_commit")
def _before_commit(session: Session) -> None:
    if (sessions := _of(session)) and not session.in_nested_transaction():
        sessions.before_commit(session)


@sa.event.listens_for(Session, "after_commit")
def _after_commit(session: Session) -> None:
    if (sessions := _of(session)) and not session.in_nested_transaction():
        sessions.after_commit(session)


@sa.event.listens_for(Session, "after_transaction_end")
def _end(session: Session, transaction: SessionTransaction) -> None:
    if transaction.parent is None and (sessions := _of(session)):
        sessions.end(session)
