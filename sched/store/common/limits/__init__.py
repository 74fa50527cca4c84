"""Changes limits, and stores the limits that workers announce. Every store uses this, and provides the statements.

The column `limit_group` has a run's queue and its gates as JSON text. Variables named `gates` hold this text. If the
runs of a job must not overlap, that job is a further gate, which lets one run pass at a time.
"""

from rota.sched.base.errors import NotFound
from rota.sched.model.limits import EnforceLimits, PauseLimit, SetLimit, UnsetLimit, changed
from rota.sched.model.limits.gates import HOURS
from rota.sched.store.common.limits.admission import add_waits, limits_in_use
from rota.sched.store.common.limits.hours import check_hours
from rota.sched.store.common.limits.renew_gates import next_portion, store_limits
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries
lazy from rota.sched.store.views import Row

__all__ = ["add_waits", "change_limits", "limits_in_use"]


def change_limits(
    store: Store, change: SetLimit | UnsetLimit | PauseLimit | EnforceLimits | None
) -> Queries[list[Row]]:
    """Carries out a change. Without one, returns all limits, with the numbers of their active and waiting runs."""
    if change is None:
        return (yield from limits_in_use(store))
    if isinstance(change, EnforceLimits):
        yield from store.lock_limits()
        yield from store.withdraw(None)
        yield from next_portion(store)
    else:
        now = yield from store.lock_limits()
        known = yield from store.named_limits([change.name])
        try:
            old, new = known.get(change.name), changed(known, change, now)
        except NotFound:  # the error suggests other names
            old, new = None, changed((yield from store.known_limits()), change, now)
        if isinstance(change, SetLimit) and (change.open or change.closed or {*change.unset} & {*HOURS}):
            yield from check_hours(store, new, now)
        if new != old:
            yield from store_limits(store, {change.name: old} if old else {}, {change.name: new})
    return []
