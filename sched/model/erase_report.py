"""What an erase reports, and how it removes a tenant from the limits. Pure."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Literal

from rota.sched.model.limits.circuit import KEY_ROW
from rota.sched.model.limits.gates import StoredLimit, stored_key
from rota.sched.model.retry_and_policy import given

EraseProgress = Callable[[Literal["cancelling", "waiting", "deleting"], int], object]

ERASED = "Rota has erased the data of its tenant"
"""The reason that other jobs get instead of the result or the error of an erased job that they need."""
OUT_OF_REACH = (
    "exports and backups, and the database's own logs and free pages",
    "messages, events and notices that are already in RabbitMQ, and the results and events of other frameworks",
    "logs, traces and metrics",
    "your own tables, and your code, which may submit or declare jobs again",
    "what jobs without this tenant have received, the names of declared schedules, and limit keys other than the tenant",
)


@dataclass(frozen=True, slots=True)
class Erased:
    """The result of `Client.erase`. It counts what the tenant had when the erase began.

    jobs: schedules, and jobs that no scheduler had claimed yet.
    live: live runs.
    running: those of the live runs that were running.
    dead: dead runs.
    ended: runs in the history.
    other: job keys, names, events, calendars, limits and rights.
    out_of_reach: the places that may still have data of the tenant, as text for people.
    """

    jobs: int
    live: int
    running: int
    dead: int
    ended: int
    other: int
    out_of_reach: tuple[str, ...] = OUT_OF_REACH

    @property
    def nothing(self) -> bool:
        """Whether the store had nothing of the tenant."""
        return not (self.jobs or self.live or self.dead or self.ended or self.other)


def without_rules(limits: Mapping[str, StoredLimit], tenant: str) -> dict[str, StoredLimit]:
    """Returns the limits that have rules or a pause for a tenant, without these. An empty `StoredLimit` deletes its row."""
    key, changed = stored_key(tenant), {}
    for name, limit in limits.items():
        if name == f"tenant:{tenant}":
            changed[name] = StoredLimit(name)
        elif name.startswith(KEY_ROW):
            whole = limits.get(limit.own["limit"])
            if limit.own["key"] == key and (whole is None or whole.key == "tenant"):
                changed[name] = StoredLimit(name)
        elif limit.key == "tenant" and key in limit.own.get("keys", {}):
            keys = {other: rules for other, rules in limit.own["keys"].items() if other != key}
            changed[name] = replace(limit, own=given({**limit.own, "keys": keys or None}))
    return changed


def without_rotation(limit: StoredLimit, tenant: str, now: datetime) -> StoredLimit:
    """Drops a limit's notes of the keys that it has served last, which may be the tenant or one of its arguments.

    The round-robin of the keys then starts again (`LineName`). Other keys keep the starts that their rates have planned
    (`Gauge`).
    """
    state: dict[str, Any] = {n: each for n, each in limit.state.items() if not n.startswith(("turn", "place"))}
    planned, own = state.pop("next", {}).items(), f"={stored_key(tenant)}"
    if starts := {scope: at for scope, at in planned if not scope or (at > now.timestamp() and scope != own)}:
        state["next"] = starts
    return replace(limit, state=state)
