"""Implements `Client.backfill`, which runs the missed ticks of a schedule, as a plan (`plans.py`).

The backfill first reads the whole range, so that a refusal comes before any change. It then checks each batch of ticks
again, and adds their runs in the same transaction. If the backfill is interrupted, repeating the request does the rest.
"""

from collections.abc import Callable
from dataclasses import replace

from rota.sched.base.arguments import check_callback, check_flags
from rota.sched.base.durations import count_text
from rota.sched.base.errors import Refused, UsageError
from rota.sched.base.ids import check_target
from rota.sched.client.redrive import how_to_redrive
from rota.sched.model.backfill import MOST_TICKS, UNKNOWN, Backfill, Backfilled
from rota.sched.store.common.backfill import next_batch
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.store.protocol import Store

type Progress = Callable[[Backfilled, int], object]
"""Called after each batch with its result and the number of ticks in the range. An exception stops the backfill."""

_PAUSE, _FOR_A_CLAIM = 0.05, 1.1
"""The seconds between two batches, during which the schedule is not locked.

The longer pause applies if the schedule's next tick was due. A scheduler that found the schedule locked tries again
after a second, and the pause lets it claim that tick.
"""


def backfilling(store: Store, how: Backfill, per_second: float | None, progress: Progress | None) -> Plan[Backfilled]:
    """Backfills a range. Raises as `Client.backfill`."""
    check_target(how.job)
    check_flags(dry_run=how.dry, unknown=how.unknown, still_wanted=how.still_wanted)
    check_callback(progress, "progress")
    rate = how_to_redrive(how.by, None, per_second).per_second
    how = how._replace(spacing=1 / rate if rate else 0.0)
    found = yield from _walk(store, how._replace(dry=True))
    if how.dry:
        if progress is not None:
            progress(found, found.ticks)
        return found
    if not how.unknown:
        _check_known(found)
    return (yield from _walk(store, how._replace(job=found.job_id), progress, found.ticks))


def _walk(store: Store, how: Backfill, progress: Progress | None = None, total: int = 0) -> Plan[Backfilled]:
    result = Backfilled(how.job)
    rest: Backfill | None = how
    while rest is not None:
        batch, rest = yield replace(next_batch(store, rest), reads=how.dry)
        result.add(batch)
        if progress is not None:
            progress(batch, total)
        if rest is not None and how.dry and result.ticks >= MOST_TICKS:
            raise UsageError(
                f"the range has more than {MOST_TICKS} ticks: end it before {rest.start}, and backfill the rest afterwards"
            )
        if rest is not None and not how.dry:
            yield _FOR_A_CLAIM if rest.tick_due else _PAUSE
    return result


def _check_known(found: Backfilled) -> None:
    """Raises Refused if the range has ticks of which the store has no record, because they may have run."""
    if unknown := [gap for gap in found.gaps if gap.reason == UNKNOWN]:
        first, last = unknown[0], unknown[-1]
        raise Refused(
            f"{count_text(len(unknown), 'tick is', 'ticks are')} unknown, from {first.scheduled_for} to {last.scheduled_for} "
            f"({last.detail}). Nothing was backfilled: begin the range after them, or run them too with --unknown (unknown=True)"
        )
