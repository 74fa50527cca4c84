"""Searches and counts the rows of a list in steps. Each step does bounded work, whatever the size of the store."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from rota.sched.client import lists
from rota.sched.client.plans import Plan
from rota.sched.store.views import Row, RowKind
lazy from rota.sched.store.protocol import Store


class Found(NamedTuple):
    """One step of a search.

    after: the place where the next step begins. It is safe in a URL. None if the list has ended.
    stopped: whether the step has used up its budget before it had `limit` rows.
    reached: if it has stopped, the time up to which it has searched. None if the list is not ordered by a time.
    searched: if it has stopped, about how many rows it has read.
    """

    rows: list[Row]
    after: str | None = None
    stopped: bool = False
    reached: str | None = None
    searched: int = 0


class Count(NamedTuple):
    """The number of rows in a list. Unless it is `exact`, the list may have more."""

    n: int
    exact: bool


def _listing(kind: RowKind, which: Mapping[str, Any], state: str | None, limit: int) -> lists.Listing[Any]:
    if kind in {"job", "schedule"}:
        return lists.of_jobs(kind, which, state, limit, recent=False)
    return lists.of_runs(which, "dead" if kind == "dead" else state, limit, recent=False, history=kind == "history")


def search(  # noqa: PLR0913 - the fields of the request
    store: Store,
    kind: RowKind,
    which: Mapping[str, Any],
    *,
    state: str | None = None,
    limit: int = 50,
    after: str | None = None,
) -> Plan[Found]:
    """Returns the next rows that match a user's keywords. Raises UsageError for an invalid argument."""
    listing = _listing(kind, which, state, limit)
    listing._which = replace(listing._which, page=limit, limit=None, after=after and after.replace("_", " "))  # noqa: SLF001
    rows = yield from listing.next_page(store)
    following = listing._which.after  # noqa: SLF001
    return Found([*rows], following and following.replace(" ", "_"))


def count(store: Store, kind: RowKind, which: Mapping[str, Any], *, state: str | None = None) -> Plan[Count]:
    """Counts the rows that match a user's keywords. Raises UsageError for an invalid argument."""
    found = yield from search(store, kind, which, state=state, limit=1000)
    return Count(len(found.rows), found.after is None)
