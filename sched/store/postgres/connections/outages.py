"""Distinguishes outages of the store from errors of the handler that was writing to it."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import psycopg
from psycopg import errors
from psycopg.pq import TransactionStatus
from rota.sched.store.common.forbid_commit import causes
from rota.sched.store.postgres.connections.link import translate
from sqlalchemy.ext.asyncio import AsyncConnection

if TYPE_CHECKING:
    from collections.abc import Iterator

    import sqlalchemy as sa

_CLASSES = ("08", "53", "57", "58", "25006")
"""Prefixes of the SQLSTATEs of an outage: no connection, no disk space or memory, a shutdown, an I/O error, a standby."""
_OF_THE_STATEMENT = (errors.QueryCanceled, errors.ConfigurationLimitExceeded)
"""Errors in these classes that are no outage, because a smaller or faster statement would succeed."""
_CLOSED = "the connection is closed"
"""The driver's error text for a connection that the handler itself closed."""


@contextmanager
def outages(
    connection: sa.Connection | AsyncConnection | None = None, error: BaseException | None = None
) -> Iterator[None]:
    """Raises Unreachable if an error in the block was caused by an outage of the store.

    Also checks `error`, which was raised before the block while a transaction was open on `connection`. It counts only if that
    transaction has failed, because an error from another database leaves the transaction intact.
    """
    failed = error if error is not None and connection is not None and _has_failed(connection) else None
    try:
        yield
    except Exception as raised:
        _raise_outage(raised)
        raise
    _raise_outage(failed)


def _has_failed(connection: sa.Connection | AsyncConnection) -> bool:
    if connection.closed or connection.invalidated:
        return True
    sync: Any = connection.sync_connection if isinstance(connection, AsyncConnection) else connection
    status = sync.connection.driver_connection.info.transaction_status
    return status in {TransactionStatus.INERROR, TransactionStatus.UNKNOWN}


def _raise_outage(error: BaseException | None) -> None:
    """Also checks the causes of the error, because a handler may have wrapped the original one."""
    for cause in causes(error):
        if isinstance(cause, psycopg.OperationalError | psycopg.InternalError) and _is_outage(cause):
            raise translate(cause) from error


def _is_outage(error: psycopg.Error) -> bool:
    if isinstance(error, _OF_THE_STATEMENT):
        return False
    return error.sqlstate.startswith(_CLASSES) if error.sqlstate else str(error) != _CLOSED
