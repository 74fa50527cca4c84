"""Changes limits, and stores the limits that workers announce. Every store uses this, and provides the statements.

- A run's *key* in a limit is the value, such as a customer's id, by which the limit counts runs separately.
- A *gate* is one of a run's limits, together with its key. If the runs of a job must not overlap, that job is a further
  gate, which lets one run pass at a time.
- A run's *gates* are a JSON text of its queue and each gate, in the column `limits`.
- Held runs with equal gates form a *group*.
- A *slot* is a limit's room for one run. A published or running run takes one in each of its limits.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from rota.sched.base.errors import NotFound
from rota.sched.model.limits import EnforceLimits, announced, changed
from rota.sched.store.common.limits.admission import COUNTED, Admitting, add_waits, limits_in_use, next_turns
from rota.sched.store.common.limits.renew_gates import next_portion, store_limits

if TYPE_CHECKING:
    from collections.abc import Iterable

    from rota.sched.model.limits import LimitChange
    from rota.sched.model.names import HandlerRow
    from rota.sched.store.transaction import Steps
    from rota.sched.store.views import Row

__all__ = ["COUNTED", "Limiting", "add_waits", "announce_limits", "change_limits", "limits_in_use", "next_turns"]
"""Third-party stores import all of these names from here."""


class Limiting(Admitting, Protocol):
    """The statements that a store provides for limits."""


def change_limits(store: Limiting, change: LimitChange | None) -> Steps[list[Row]]:
    """Carries out a change. Without one, returns all limits, with the numbers of their active and waiting runs."""
    if change is None:
        return (yield from limits_in_use(store))
    if isinstance(change, EnforceLimits):
        yield from store.lock_turns()
        yield from store.withdraw(None)
        yield from next_portion(store)
    else:
        now = yield from store.lock_turns()
        known = yield from store.named_limits([change.name])
        try:
            old, new = known.get(change.name), changed(known, change, now)
        except NotFound:  # the error suggests other names
            old, new = None, changed((yield from store.known_limits()), change, now)
        if new != old:
            yield from store_limits(store, {change.name: old} if old else {}, {change.name: new})
    return []


def announce_limits(store: Limiting, handlers: Iterable[HandlerRow]) -> Steps[None]:
    """Stores the limits that a worker's code declares for these handlers.

    This is for a store that does not track which worker declares which limit. Other stores use `declarations.py`.
    """
    options = {handler.name: handler.options for handler in handlers}
    if announced((yield from store.known_limits()), options):
        yield from store.lock_turns()
        yield from store.write_limits(announced((yield from store.known_limits()), options))
