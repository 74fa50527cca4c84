"""Distinguishes outages of the store from errors of the handler that was writing to it."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus
from rota.sched.store.common.forbid_commit import causes
from rota.sched.store.postgres.connections.errors import translate
from sqlalchemy.ext.asyncio import AsyncConnection
lazy import sqlalchemy as sa

_OF_THE_SERVER = ("53100", "58030", "25006", "08P01")
"""The SQLSTATEs of an outage that leaves the connection open: a full disk, an I/O error, a standby, a pooler without a server."""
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
    """Whether an error is an outage.

    The error's class is not enough, because a function or a foreign table can raise any SQLSTATE.
    """
    if not error.sqlstate:
        return str(error) != _CLOSED
    severity = error.diag.severity_nonlocalized or error.diag.severity
    return error.sqlstate in _OF_THE_SERVER or severity in {"FATAL", "PANIC"}
