"""Lets each start use more or less of its limit's rate, by a cost such as a number of tokens. Pure.

A run starts first and pays afterwards: the next run may start once the rate has covered the cost. So the time that a run
has to wait does not depend on its own cost, and small runs cannot starve a large one. A service that refills a quota
continuously accepts this pace, as long as no single cost exceeds the quota.

The cost is an estimate. A run can report its real use with `ctx.spend`, and then also pays what exceeds its cost.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, NotRequired, TypedDict

from rota.sched.base import storable
from rota.sched.base.arguments import MOST, quoted
from rota.sched.base.errors import UsageError
from rota.sched.model.limits import Limit
from rota.sched.model.limits.groups import gates_in
lazy from rota.sched.model.limits.gates import StoredLimit


class Cost(TypedDict):
    """What a handler declares about its cost. The SQL function `rota.submit` reads this, too.

    most: the largest cost, which is the number in the limit's rate: 200000 for "200000/m".
    default: the default of the argument.
    """

    limit: str
    argument: str
    most: float
    default: NotRequired[float]


def _fits(cost: Cost, value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and 0 <= value <= cost["most"]


def check_cost(cost: Cost, args: Mapping[str, Any], handler: str) -> None:
    """Raises UsageError if a job's arguments have a cost that is no number, or can never fit the rate."""
    value = args.get(cost["argument"], 0)
    if not _fits(cost, value):
        remedy = (
            ", split the work, or raise the rate in the code" if _fits(cost | {"most": float("inf")}, value) else ""
        )
        raise UsageError(
            f"argument {handler}.{cost['argument']} is {quoted(value)}, which can never fit the rate of limit "
            f"{cost['limit']}: give a number from 0 to {cost['most']:.15g}{remedy}"
        )


def check_quota(limit: object, what: str) -> None:
    """Raises UsageError unless runs can spend from this limit."""
    if not isinstance(limit, Limit):
        raise UsageError(f"the limit of {what} is {quoted(limit)}: give Limit(NAME, rate=..., cost=...)")
    if limit.cost is None:
        raise UsageError(
            f"limit {limit.name} has no cost, so it counts starts, and {what} cannot add to it: set its cost= to the "
            "handler's argument that has an estimate, such as 'tokens'"
        )


def check_spend(limit: Limit, amount: object, in_use: Iterable[Limit | None]) -> None:
    """Raises UsageError if a spend is invalid, or could make no run wait. `in_use` has the limits of the app's handlers."""
    check_quota(limit, "ctx.spend")
    if isinstance(amount, bool) or not isinstance(amount, int | float) or not 0 <= amount <= MOST:
        raise UsageError(f"the amount of ctx.spend is {quoted(amount)}: give a number from 0 to {MOST}")
    if not any(each and each.name == limit.name and each.cost for each in in_use):
        raise UsageError(
            f"the run spends from limit {limit.name}, which no handler of its app has, so no start would wait: "
            "add the limit to the handler, with @app.handler(limit=...)"
        )


def costly(limits: Mapping[str, StoredLimit], gates: str) -> StoredLimit | None:
    """The limit with a cost among the gates of a run."""
    return next((limits[name] for name, _ in gates_in(gates) if name in limits and limits[name].unit), None)


def cost_of(limit: StoredLimit, handler: str, args: str | None) -> float:
    return cost_in(limit.code.get("costs", {}).get(handler) or limit.code["cost"], args)


def cost_in(cost: Cost, args: str | None) -> float:
    """The cost of a run with these arguments (JSON text).

    A cost that does not fit counts as 1. Its run dies at the start, and must not block the others.
    """
    with suppress(ValueError, RecursionError, AttributeError):  # a row may hold anything
        if _fits(cost, value := storable.loads(args or "{}").get(cost["argument"], cost.get("default"))):
            return float(value)
    return 1.0
