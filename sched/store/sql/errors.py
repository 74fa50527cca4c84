"""Classifies the errors of SQLAlchemy's drivers, and converts them to Rota's."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from rota.sched.base.errors import NotMigrated, RotaError, StoreFault, Unreachable, UsageError
from rota.sched.store.common.connection_limit import refusal_in, refused
from sqlalchemy import exc

LOCK_TIMEOUT = 1205
_COLLISIONS = {LOCK_TIMEOUT, 1213, 1020}
"""MySQL's errors for a lock timeout, a deadlock, and a row that has changed."""
_MISSING = {1146, 1054}
"""MySQL's errors for a missing table and a missing column."""
_READ_ONLY = {1792, 1836, 1874}
"""MySQL's errors for a transaction, a server and an InnoDB that are read-only."""
_NO_CONNECTION = {2003, 2013}
"""The drivers' errors for a server that cannot be reached, and for a connection that was lost."""
_FORBIDDEN = 1290
"""MySQL's error for a statement that an option of the server forbids, such as `--read-only`."""


@contextmanager
def translated() -> Iterator[None]:
    """Raises Rota's errors instead of SQLAlchemy's."""
    try:
        with right_server():
            yield
    except exc.DBAPIError as error:
        raise translate(error) from error


@contextmanager
def right_server() -> Iterator[None]:
    """Explains SQLAlchemy's refusal of a MySQL server for a `mariadb://` URL."""
    try:
        yield
    except exc.InvalidRequestError as error:
        if "not a MariaDB variant" not in str(error):
            raise
        raise UsageError("the store's URL begins with mariadb://, but the server is MySQL: write mysql://") from error


def translate(error: exc.DBAPIError) -> RotaError:
    """Converts a driver's error to one of Rota's, with a remedy."""
    text = str(error.orig).strip().partition("\n")[0]
    code = code_of(error)
    if code in _MISSING or text.startswith(("no such table", "no such column")):
        return NotMigrated(f"the store has no schema for this version of Rota ({text}): run `rota migrate`")
    if error.statement is None and (reason := refusal_in(error.orig or error)):
        return refused(reason)
    if is_read_only(error):
        return Unreachable(
            f"the store is read-only: {text}; wait for the failover to end, or point ROTA_STORE at the primary"
        )
    if "CERTIFICATE_VERIFY_FAILED" in text:
        return Unreachable(
            f"the store's certificate is not trusted: {text}; give its CA with ssl-ca=FILE in "
            "the URL. ssl-mode=VERIFY_CA skips the check of the host name, and ssl-mode=REQUIRED without ssl-ca skips all checks"
        )
    if isinstance(error, exc.OperationalError | exc.InterfaceError) or error.connection_invalidated:
        outage = Unreachable(f"the store cannot be used: {text}; is the server running, and is ROTA_STORE right?")
        outage.unknown = error.connection_invalidated
        return outage
    return StoreFault(f"the store rejected a statement: {type(error).__name__}: {text}")


def is_outage(error: exc.DBAPIError) -> bool:
    """Whether an error of a handler's transaction was caused by an outage. A locked SQLite file counts as an outage."""
    unconnected = error.statement is None and (code_of(error) in _NO_CONNECTION or refusal_in(error.orig or error))
    return error.connection_invalidated or is_locked(error) or bool(unconnected)


def is_contention(error: BaseException) -> bool:
    """Whether a statement of a handler has failed because another transaction was in the way."""
    return isinstance(error, exc.DBAPIError) and (is_locked(error) or code_of(error) in _COLLISIONS)


def collided(error: exc.DBAPIError) -> bool:
    """Whether another transaction was in the way. An integrity error means that it has just stored the same row."""
    return isinstance(error, exc.IntegrityError) or is_contention(error)


def is_read_only(error: BaseException | None) -> bool:
    if not isinstance(error, exc.DBAPIError):
        return False
    return code_of(error) in _READ_ONLY or (
        code_of(error) == _FORBIDDEN and bool(re.search("read.only", str(error.orig)))
    )


def is_locked(error: exc.DBAPIError) -> bool:
    return "database is locked" in str(error.orig)


def code_of(error: exc.DBAPIError) -> int | None:
    """The number of an error of MariaDB or MySQL."""
    args = getattr(error.orig, "args", ())
    return args[0] if args and isinstance(args[0], int) else None
