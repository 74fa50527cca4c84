"""Periodic maintenance of the store that can wait for a minute."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rota.sched.model.run import STEP_SECONDS
from rota.sched.store.postgres.upkeep.clock_changes import OLD_RULES, apply_zone_rules, follow_clock
from rota.sched.store.postgres.upkeep.drop_old_history import drop_history
from rota.sched.store.postgres.upkeep.events import drop_excess
from rota.sched.store.postgres.upkeep.overdue import check_expected
from rota.sched.store.postgres.upkeep.unused_queues import drop_queues
from rota.sched.store.transaction import Query, Steps, transaction
from rota.sched.timing.zones import zone_source

if TYPE_CHECKING:
    from rota.sched.store.protocol import AsyncLink, DropQueues

RECENT_SECONDS = 30
"""Skip dropping old data if another scheduler did it within this time."""

# An operator or a restored backup may have removed these rows.
ROWS = "insert into rota.duty (name) values ('recovery'), ('retention'), ('turns') on conflict do nothing"
ROUND = f"""
select exists (select from rota.job j where {OLD_RULES}),
  exists (select from rota.job where policy ? 'expect') or exists (select from rota.expected),
  extract(epoch from clock_timestamp() - max(ran_at))::float8
from rota.duty where name = 'retention' or name = 'recovery' and ran_at > clock_timestamp()
"""


class Housekeeping:
    """Maintenance that each scheduler runs once a minute."""

    async def keep_house(self: Any, link: AsyncLink, keep: float, drop: DropQueues) -> list[str]:
        """Corrects stored times, finds overdue schedules, and drops old history and unused queues. Returns lines for the log.

        Every scheduler corrects times, because only a host with the newest zone rules can apply them. If a scheduler dies
        halfway, the next round of any scheduler does the rest.
        """
        old_rules, expecting, since = await link.run(_last_round())
        lines = await apply_zone_rules(link) if old_rules else []
        if since < -STEP_SECONDS:
            lines += await follow_clock(link, -since)
        if not 0 <= since < RECENT_SECONDS:
            lines += await link.run(check_expected()) if expecting else []  # before old successes are dropped
            lines += await drop_queues(link, drop)
            lines += await drop_history(self, link, keep)
            lines += await link.run(drop_excess())
        return lines


@transaction()
def _last_round() -> Steps[tuple[bool, bool, float]]:
    """Whether older zone rules computed some ticks, whether any schedule has an `expect`, and the seconds since the last round.

    The seconds are below 0 if the clock was set back.
    """
    yield Query(ROWS)
    ((old_rules, expecting, since),) = yield Query(ROUND, {"release": zone_source().iana})
    return old_rules, expecting, since
