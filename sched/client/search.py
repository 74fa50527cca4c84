"""Searches and counts the rows of a list in scans. Each scan does bounded work, whatever the size of the store."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from rota.sched.base.arguments import check_text
from rota.sched.client import lists
from rota.sched.client.plans import Plan
from rota.sched.model.filters import LONGEST
from rota.sched.store.views import Page, Row, RowKind
lazy from rota.sched.store.protocol import Store


class Found(NamedTuple):
    """The result of one scan of a search.

    after: the cursor at which the next scan begins. It is safe in a URL. None if the list has ended.
    stopped: whether the scan has used up its budget before it had `limit` rows.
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


def _scan(store: Store, listing: lists.Listing[Any], after: str | None, *, count: bool = False) -> Plan[Page]:
    if after is not None:
        check_text(after, "after", LONGEST)
    which = yield from lists.by_task_name(store, listing.which, unannounced=True)
    return (yield from lists.read_page(store, listing.kind, replace(which, after=after, count=count)))


def _found(page: Page) -> Found:
    return Found(page.rows, page.after, page.searched > 0, page.since, page.searched)


def _listing(kind: RowKind, which: Mapping[str, Any], state: str | None, limit: int | None) -> lists.Listing[Any]:
    if kind in {"job", "schedule"}:
        return lists.of_jobs(kind, which, state, limit, recent=True)
    return lists.of_runs(which, "dead" if kind == "dead" else state, limit, recent=True, history=kind == "history")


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
    return _found((yield from _scan(store, _listing(kind, which, state, limit), after)))


def count(store: Store, kind: RowKind, which: Mapping[str, Any], *, state: str | None = None) -> Plan[Count]:
    """Counts the rows that match a user's keywords, in one scan. Raises UsageError for an invalid argument."""
    page = yield from _scan(store, _listing(kind, which, state, None), None, count=True)
    return Count(len(page.rows) if page.matches is None else page.matches, page.after is None)


def causes(store: Store, which: Mapping[str, Any], *, after: str | None = None) -> Plan[Found]:
    """Groups the dead runs of one scan by their causes. If the result has an `after`, older dead runs are left."""
    return _found((yield from _scan(store, lists.of_causes(which, None), after)))
