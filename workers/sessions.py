"""ORM sessions on the connection of `ctx.transaction()`.

Each transaction of such a session is a savepoint. So `session.rollback()` undoes what was written since that transaction began, and
`session.commit()` keeps it for the end of the block. What a session has not committed when it closes or the block ends is kept, too,
flushed or not. Only an exception that closes the session discards it.
"""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from rota.sched.base.errors import Refused
from sqlalchemy.ext.asyncio import async_session
from sqlalchemy.orm import Session
from sqlalchemy.util import concurrency

if TYPE_CHECKING:
    from collections.abc import Callable

    from sqlalchemy.orm import SessionTransaction

_CLOSING = ("close", "reset")
_OPEN: dict[object, Sessions] = {}
"""The sessions of each open transaction, by its connection."""


class Sessions:
    """The sessions that a handler has bound to one connection."""

    def __init__(self, connection: sa.Connection) -> None:
        self._connection = connection
        self._handled: dict[Session, BaseException | None] = {}
        """All sessions, each with the exception that was being handled when its transaction began."""
        self._closing: dict[Session, BaseException | None] = {}
        """The exception that was being handled when the handler closed a session."""
        self._own_savepoints: set[Session] = set()
        """The sessions whose user has asked for savepoints, and so expects that closing rolls back."""
        self._joined: list[Session] = []
        """The sessions in the order of their savepoints."""
        self._wrapped: list[object] = []
        _OPEN[connection] = self

    def commit(self) -> None:
        """Writes what the sessions have not committed."""
        for session in reversed([*self._handled]):
            _keep(session)

    def close(self) -> None:
        """Leaves the sessions alone from now on."""
        _OPEN.pop(self._connection, None)
        for each in self._wrapped:
            for name in _CLOSING:
                vars(each).pop(name, None)

    def begin(self, session: Session) -> None:
        """A session begins a transaction. It has not used the connection for it yet."""
        if session not in self._handled:
            self._adopt(session)
        self._handled[session] = _being_handled()

    def join(self, session: Session) -> None:
        """A session has set its savepoint."""
        self._joined = [*(each for each in self._joined if each is not session and each.in_transaction()), session]

    def commit_later_ones(self, session: Session) -> None:
        """A session is about to release its savepoint, which releases all later ones, too."""
        if session in self._joined:
            at = self._joined.index(session)
            later, self._joined = self._joined[at + 1 :], self._joined[:at]
            for each in reversed(later):
                _keep(each)

    def _adopt(self, session: Session) -> None:
        if session.join_transaction_mode == "create_savepoint":
            self._own_savepoints.add(session)
        elif session.join_transaction_mode == "conditional_savepoint":
            session.join_transaction_mode = "create_savepoint"
        # SQLAlchemy has no event before a session closes. An AsyncSession closes in another task, which does not see the exception.
        front = async_session(session) or session
        for each, wrapper in ((session, self._close), (front, self._note_exception)):
            self._wrapped.append(each)
            for name in _CLOSING:
                setattr(each, name, partial(wrapper, session, getattr(each, name)))

    def _note_exception(self, session: Session, close: Callable[[], Any]) -> Any:
        self._closing[session] = sys.exception()
        return close()

    def _close(self, session: Session, close: Callable[[], None]) -> None:
        error = self._closing.pop(session, None)
        try:
            if error is not None and error is not self._handled[session]:
                return
            if session not in self._own_savepoints:
                _keep(session)
            elif lost := [*session.new, *session.deleted, *filter(session.is_modified, session.dirty)]:
                raise Refused(
                    f"a session in ctx.transaction() closes with changes of a {type(lost[0]).__name__} that it has not written: "
                    "call session.commit() to keep them, or session.rollback() to discard them"
                )
        finally:
            close()


def _keep(session: Session) -> None:
    """Commits a session on behalf of the handler, whose objects stay readable."""
    if session.in_transaction() and session.is_active:
        expire, session.expire_on_commit = session.expire_on_commit, False
        try:
            session.commit()
        finally:
            session.expire_on_commit = expire


def _being_handled() -> BaseException | None:
    """The exception that the handler is handling. An AsyncSession works in a greenlet, which has to ask its task."""

    async def ask() -> BaseException | None:
        return sys.exception()

    return concurrency.await_only(ask()) if concurrency.in_greenlet() else sys.exception()


def _of(session: Session) -> Sessions | None:
    if not _OPEN:
        return None
    binds = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})  # public since SQLAlchemy 2.1
    return next(filter(None, map(_OPEN.get, (session.bind, *binds.values()))), None)


@sa.event.listens_for(Session, "after_transaction_create")
def _begin(session: Session, transaction: SessionTransaction) -> None:
    if transaction.parent is None and (sessions := _of(session)):
        sessions.begin(session)


@sa.event.listens_for(Session, "after_begin")
def _join(session: Session, transaction: SessionTransaction, connection: sa.Connection) -> None:
    if transaction.parent is None and (sessions := _OPEN.get(connection)):
        sessions.join(session)


@sa.event.listens_for(Session, "before_commit")
def _commit(session: Session) -> None:
    if (sessions := _of(session)) and not session.in_nested_transaction():
        sessions.commit_later_ones(session)
