"""Decides which requests a tenant's client may make (`Client.for_tenant`). It refuses each request that is not listed here.

A request for jobs is safe if it reaches them only through `find_job` and the methods of `sched/store/common/tenant_store.py`, or if it takes
the tenant as a keyword. tests/store/submits/test_tenant_client.py needs a case for each public method.
"""

from collections.abc import Iterable
from typing import Any

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
lazy from rota.sched.model.job import NewJob

THROUGH_THE_STORE = frozenset({
    "approvals", "approve", "backfill", "cancel", "causes", "dead", "deny", "discard", "ended_schedules", "explain", "get",
    "jobs", "last_runs", "members", "next_ticks", "pause", "redrive", "resume", "retry", "schedules", "signal", "submit_many",
    "trigger", "update", "wait",
})  # fmt: skip
OF_CALENDARS = frozenset({"calendar", "calendars", "delete_calendar", "set_calendar"})
"""The requests that add the tenant to a calendar's name."""
WITH_KEYWORD = frozenset({"erase", "runs", "submit", "timeline"})
"""The requests that get the client's tenant as their keyword `tenant`."""


def keywords(tenant: str, method: str, given: dict[str, Any]) -> dict[str, Any]:
    """Returns the keywords for a request of a tenant's client. Raises UsageError if that client may not make it."""
    if method not in THROUGH_THE_STORE and method not in OF_CALENDARS and method not in WITH_KEYWORD:
        raise whole_store(tenant, method)
    if given.get("tenant") is not None:
        check_own(tenant, given["tenant"])
    return given | {"tenant": tenant} if method in WITH_KEYWORD else given


def whole_store(tenant: str, method: str) -> UsageError:
    return UsageError(
        f"{method} concerns the whole store, but this client sees only tenant {tenant!r}: call {method} on the client "
        "whose for_tenant has returned this one"
    )


def check_own(tenant: str, named: object) -> None:
    if named != tenant:
        raise UsageError(
            f"tenant is {quoted(named)}, but this client sees only tenant {tenant!r}: leave the tenant out, or use the client "
            "whose for_tenant has returned this one"
        )


def check_jobs(tenant: str, jobs: Iterable[NewJob]) -> None:
    """Raises UsageError if a new job, or a new member at any depth, names another tenant."""
    for job in jobs:
        for each in job.family:
            check_own(tenant, each.tenant)
