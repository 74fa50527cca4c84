"""Adds what runs have spent (`ctx.spend`) to the rates of their limits. Every store uses this, and provides the statements."""

from collections import defaultdict
from collections.abc import Mapping

from rota.sched.model.limits.rates_at_start import after_spending, rated
from rota.sched.store.transaction import Queries, transaction
lazy from rota.sched.store.protocol import Store


@transaction()
def spend(store: Store, amounts: Mapping[tuple[str, str], float]) -> Queries[None]:
    """Makes later starts wait until the rates have covered these amounts, which are given by limit and key.

    Skips a limit that the store does not have, or whose rates count starts.
    """
    known = yield from store.named_limits({name for name, _ in amounts})
    limits = {name: limit for name, limit in known.items() if limit.unit}
    sums, rates = defaultdict[str, float](float), dict[str, float]()
    for gate, amount in amounts.items():
        for scope, (_, _, rates[scope]) in rated(limits, [gate]).items():
            sums[scope] += amount
    if sums:
        yield from store.lock_starts(sorted(sums))
        latest, now = (yield from store.latest_starts(sums)), (yield from store.clock()).timestamp()
        yield from store.write_starts([after_spending(each, latest, sums[each], rates[each], now) for each in sums])
