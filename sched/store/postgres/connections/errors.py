"""Converts the errors of psycopg to Rota's, each with a remedy."""

import re

import psycopg
from psycopg import errors
from rota.sched.base.errors import NotMigrated, Refused, RotaError, StoreFault, Unreachable, UsageError
from rota.sched.store.common.connection_limit import refusal_in, refused
from rota.sched.store.postgres.connections.driver_connections import DeadlineError, NoAnswerError

_NOT_WRITTEN = (errors.ReadOnlySqlTransaction, errors.DiskFull)
_LATE = (TimeoutError, DeadlineError, errors.ConnectionTimeout, errors.QueryCanceled)
_TEMPORARY = {"08", "25", "40", "53", "55", "57", "58"}
"""Classes of temporary SQLSTATEs: lost connections, standbys, lack of resources, shutdowns and timeouts."""
_KEY_TABLE = re.compile(r'"(order_line|key)"')
"""Finds the table in the context of a statement that was cancelled while it waited for a row."""
_NO_PRIMARY = re.compile(r"session is read-only|server is in hot standby mode|Hot standby mode is disabled")


def translate(error: Exception, *, sent: bool = False) -> RotaError:  # noqa: PLR0911 - one for each kind
    """Converts a driver's error to one of Rota's, with a remedy. `sent`: the request was sent and may have been carried out."""
    ours = isinstance(error, errors.UndefinedFunction) and " rota." in _first_line(error)
    if ours or isinstance(error, (errors.UndefinedTable, errors.InvalidSchemaName, errors.UndefinedColumn)):
        return NotMigrated(
            f"the store has no schema for this version of Rota ({_first_line(error)}): run `rota migrate`"
        )
    if isinstance(error, (errors.InvalidPassword, errors.InvalidAuthorizationSpecification, errors.InvalidCatalogName)):
        return Unreachable(f"the store rejected the connection: {_first_line(error)}; check ROTA_STORE")
    if isinstance(error, errors.InsufficientPrivilege):
        return Unreachable(f"the store's user may not do this: {_first_line(error)}")
    if isinstance(error, psycopg.DataError):
        return UsageError(f"the store rejected a value: {_first_line(error)}")
    if isinstance(error, errors.ObjectNotInPrerequisiteState) and "wake_for_signal" in (error.diag.context or ""):
        return Refused(_first_line(error))
    if not is_temporary(error):
        return StoreFault(f"the store rejected a statement: {type(error).__name__}: {_first_line(error)}; see its log")
    unreachable = refused(reason) if (reason := refusal_in(error)) else Unreachable(_outage(error))
    unreachable.late = isinstance(error, _LATE)
    unreachable.unknown = sent and not (unreachable.at_limit or isinstance(error, _NOT_WRITTEN))
    return unreachable


def is_temporary(error: Exception) -> bool:
    """Whether an error comes from the state of the connection, the transaction or the server, and not from the statement."""
    state = getattr(error, "sqlstate", None)
    return not isinstance(error, psycopg.DataError) and (state is None or state[:2] in _TEMPORARY)


def _outage(error: Exception) -> str:  # noqa: PLR0911 - one for each cause
    line = _first_line(error)
    if isinstance(error, errors.ReadOnlySqlTransaction):
        hint = "does ROTA_STORE point to a standby, or is default_transaction_read_only set for its user or database?"
        return f"the store is read-only: {line}; {hint}"
    if _NO_PRIMARY.search(str(error)):
        return f"the store is a standby or read-only: {line}; wait for the failover to end, or add the primary to ROTA_STORE"
    if isinstance(error, errors.QueryCanceled) and (table := _KEY_TABLE.search(error.diag.context or "")):
        key = "an order key" if table[1] == "order_line" else "a job key"
        return (
            f"another open transaction has submitted a job with {key} of this request: end that transaction, unless its commit "
            "waits for a standby, and try again"
        )
    if isinstance(error, errors.DiskFull):
        return f"the store cannot write: {line}; free some disk space"
    if isinstance(error, (TimeoutError, DeadlineError)):
        return "the store does not answer: its host may be overloaded, or a commit may wait for a standby"
    if isinstance(error, NoAnswerError):
        return f"{line}: Rota opens a new one"
    return f"the store cannot be reached: {line}; is Postgres running, and is ROTA_STORE right?"


def _first_line(error: Exception) -> str:
    return (str(error).strip() or type(error).__name__).splitlines()[0]


def day_is_missing(error: BaseException | None) -> bool:
    """Whether history has no table for a row's day. Does not use the error's text, which depends on the server's language."""
    if not isinstance(error, errors.CheckViolation):
        return False
    return error.diag.table_name == "history" and error.diag.constraint_name is None
