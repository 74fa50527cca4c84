"""Keeps a scheduler or worker from starting with a wrong ROTA_STORE_DIRECT."""

import asyncio

from rota.sched.base.errors import UsageError
lazy from rota.sched.store.protocol import Store


async def require_direct(store: Store) -> None:
    """Raises UsageError if the URL is wrong. If it is only out of reach, the store's listener warns and keeps trying."""
    if (check := await asyncio.to_thread(store.check_direct)) and check.state == "failed":
        raise UsageError(f"{check.text}: {check.remedy}")
