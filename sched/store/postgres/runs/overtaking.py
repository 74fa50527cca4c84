"""Finds the published runs that may begin ahead of their message (`Store.earlier_runs`)."""

from collections.abc import Collection

from rota.sched.model.attempts import Dispatch
from rota.sched.model.states import SUSPECT_LOSSES
from rota.sched.store.postgres.fragments.arrays import quoted
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.fragments.conditions import IDLE, is_urgent, urgency
from rota.sched.store.transaction import Queries, Query, transaction

_MAY_OVERTAKE = "(limit_group is not null or order_key is not null)"
REACHED = f"""case when ({is_urgent("run")}) is not true
  then least(coalesce(dispatched_at, claimed_at), case when {_MAY_OVERTAKE} then scheduled_for end) end"""
"""SQL for `Run.reached`, or null."""

_COLUMNS = f"""dispatch, job_id::text, {tick("scheduled_for")}, queue, left(handler, 100), left(tenant, 100)"""
_MAY_BEGIN = f"""ready_at is null and dispatch > 0 and queue = %(queue)s
  and {IDLE} and (retry_at is null or retry_at <= now()) and handler = any(%(handlers)s::text[]) and losses < {SUSPECT_LOSSES}"""

# The indexes run_urgent and run_earlier serve this. Their condition `dispatch > 0` keeps the planner from using them for
# other statements.
EARLIER = f"""
(select {_COLUMNS} from rota.run r where {is_urgent("r")} and {urgency("r")} > %(above)s and {_MAY_BEGIN}
 order by {urgency("r")} desc, r.scheduled_for limit %(most)s)
union all
(select {_COLUMNS} from rota.run r where {_MAY_OVERTAKE} and r.scheduled_for <= %(tick)s::timestamptz and {_MAY_BEGIN}
 order by r.scheduled_for limit %(most)s)
"""


@transaction(use_indexes=True, generic=True, single=True, again=True)
def earlier_runs(
    queue: str, until: str | None, handlers: Collection[str], most: int, *, above: int = 0
) -> Queries[list[Dispatch]]:
    params = {"queue": queue, "tick": until, "handlers": quoted(handlers), "most": most, "above": above}
    return [*dict.fromkeys(Dispatch(*row) for row in (yield Query(EARLIER, params)))][:most]
