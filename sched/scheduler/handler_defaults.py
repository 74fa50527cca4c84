"""Updates stored schedules when the options of their handlers change (`sched/store/common/handler_defaults.py`)."""

import logging
from dataclasses import dataclass

from rota.sched.base.durations import count_text
from rota.sched.store.common.handler_defaults import follow_handler, outdated
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

log = logging.getLogger(__name__)


@dataclass(eq=False)
class HandlerDefaults:
    """While no handler has such options, only the first check searches the schedules."""

    store: Store
    connection: AsyncStoreConnection
    _had_any: bool = True

    async def check(self) -> None:
        has_any, jobs = await self.connection.run(outdated(self.store, had_any=self._had_any))
        changed = 0
        for job_id in jobs:
            changed += await self.connection.run(follow_handler(self.store, job_id))
        self._had_any = has_any or bool(jobs)
        if changed:
            log.info(
                "%s the priority and deadline of the handler now", count_text(changed, "schedule has", "schedules have")
            )
