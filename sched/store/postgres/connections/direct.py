"""Opens the connections that listen for notifications, past a pooler if ROTA_STORE_DIRECT says how.

A notification stays within one database of one server, and so does an advisory lock. So a new direct connection takes a
random lock, and the store's own connection has to find it taken. Comparing names or the store's id would not do: a pooler
can rename a database, and a standby or a restored copy has the same id.
"""

import secrets
from contextlib import closing
from typing import Any

from rota.sched.base.check import Check
from rota.sched.base.errors import RotaError, Unreachable, UsageError
from rota.sched.store.transaction import Queries, Query, SyncOrAsync, Transaction, run_now

REMEDY = "set ROTA_STORE_DIRECT to the database of ROTA_STORE on its primary server, without the pooler, or unset it"


class ListenConnection:
    """Chooses between two connections, which are both sync or both async.

    own: a connection to the store's URL.
    direct: a connection to the direct URL, if one is set.
    """

    def __init__(self, own: Any, direct: Any = None) -> None:
        self._own, self._direct = own, direct

    def driver_connection(self) -> SyncOrAsync[Any]:
        """Opens a connection that receives notifications. Returns None behind a pooler, if there is no direct URL."""
        driver = yield self._own.driver_connection()
        if not self._own.pooled:
            return driver
        return (yield from self.direct_connection()) if self._direct else None

    def direct_connection(self) -> SyncOrAsync[Any]:
        """Raises UsageError if the direct URL leads to another database, and Unreachable if it is of no use now."""
        key = secrets.randbits(63)
        try:
            driver = yield self._direct.driver_connection()
            if self._direct.pooled:
                raise Unreachable("it leads to a pooler in transaction mode")
            yield self._direct.run(_lock("pg_try_advisory_lock", key))
            elsewhere = yield self._own.run(_lock("pg_try_advisory_xact_lock", key))
            if not (yield self._direct.run(_lock("pg_advisory_unlock", key))):
                raise Unreachable("its connection was lost")
        except RotaError as error:
            reason = str(error.__cause__ or "").partition("\n")[0] or error  # Rota's own text blames ROTA_STORE
            raise Unreachable(f"ROTA_STORE_DIRECT cannot be used: {reason}") from error
        if elsewhere:
            raise UsageError("ROTA_STORE_DIRECT leads to another database or server than the store's URL")
        yield self._own.close()
        return driver

    def close(self) -> SyncOrAsync[None]:
        yield self._own.close()
        if self._direct:
            yield self._direct.close()


def _lock(function: str, key: int) -> Transaction[bool]:
    def queries() -> Queries[bool]:
        ((done,),) = yield Query(f"select {function}(%(key)s::bigint)", {"key": key})
        return bool(done)

    return Transaction("check_direct", queries, use_indexes=False)


def check_direct(own: Any, direct: Any, masked_url: str) -> Check:
    """Tries the direct URL on sync connections. An outage is only a warning, because Rota polls meanwhile."""
    with closing(own), closing(direct):
        try:
            run_now(ListenConnection(own, direct).direct_connection())
        except RotaError as error:
            state: Any = "failed" if isinstance(error, UsageError) else "warning"
            return Check("notifications", state, f"{error} ({masked_url})", REMEDY)
    return Check("notifications", "ok", f"they arrive through {masked_url}")
