"""Starts jobs for the signals that ended jobs have left unread (`sched/store/common/start_signals.py`).

Workers do not report such signals, so the end of a run costs them no more. Instead, each scheduler scans the jobs that have
unread start signals, and does so often while one of them can end at any moment.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from rota.sched.base.errors import Unreachable
from rota.sched.store.common.start_signals import follow_key
from rota.sched.store.common.submit import submit_one
from rota.sched.store.transaction import transaction
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

log = logging.getLogger(__name__)

PAGE = 1000
"""The most signals that one page of the scan has."""
BUSY_SECONDS, PAGE_SECONDS, SCAN_SECONDS = 0.03, 0.2, 1.0
"""The pause after a page with a job that has a worker or a message, after any other page, and after a whole scan."""


class Scanned(NamedTuple):
    """The job after which the scan continues, whether signals were passed on, and whether the page had a busy job."""

    after: str | None = None
    passed: bool = False
    busy: bool = False


async def scan_page(store: Store, connection: AsyncStoreConnection, after: str | None) -> Scanned:
    """Passes on the signals in one page."""
    rows = await connection.run(
        transaction(use_indexes=True, single=True, again=True, reads=True)(store.signalled_jobs)(after, PAGE)
    )
    passed, busy = False, any(state == "busy" for _, state, _ in rows)
    for job_id in (job_id for job_id, state, _ in rows if state == "ended"):
        try:
            passed |= await connection.run(
                transaction(use_indexes=True)(follow_key)(store, job_id, partial(submit_one, store))
            )
        except Unreachable:
            raise
        except Exception as error:  # noqa: BLE001 - one manually edited row must not hold up the others
            log.warning("cannot pass on the signals of job %s: %s", job_id, error)
    return Scanned(rows[-1][0] if sum(signals for *_, signals in rows) >= PAGE else None, passed, busy or passed)


async def scan(store: Store, connection: AsyncStoreConnection, pause: Callable[[float], Awaitable[None]]) -> None:
    """Scans until it is cancelled. `pause` sleeps between two scans."""
    after = None
    while True:
        began, busy = time.monotonic(), False
        try:
            after, _, busy = await scan_page(store, connection, after)
        except Exception as error:  # noqa: BLE001 - it must not stop claims
            log.warning("signals: %s", error)
            after = None
        if busy or after:
            await asyncio.sleep(
                max(BUSY_SECONDS if busy else PAGE_SECONDS, min(2 * (time.monotonic() - began), SCAN_SECONDS))
            )
        else:
            await pause(SCAN_SECONDS)
