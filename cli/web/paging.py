"""Reads one page of a list, and counts its rows, so that a screen can say what it leaves out."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from rota.cli.web.filters import keywords, limit_of
from rota.cli.web.formats import described
from rota.sched.base.errors import UsageError
from rota.sched.client.search import Count
lazy from rota.cli.web.connections import Desk, Query
lazy from rota.sched.store.views import RowKind

SCANS = 25
"""The most scans of a search for a page after the first. The first page takes one scan, so that it appears at once."""


class Rows(NamedTuple):
    """Describes the rows of a list: their kind, the filled filter fields, and their state."""

    kind: RowKind
    filters: Mapping[str, str]
    state: str | None = None


class Paged(NamedTuple):
    """A page of a list.

    total: the number of rows on all pages.
    after: the cursor of the next page. None on the last page.
    stopped: whether the search stopped before the page was full. More rows may or may not match.
    reached, searched: if it stopped, the time up to which it has searched, and about how many rows it read for this page.
    costly: whether the page took several scans. Such a page does not refresh itself.
    """

    rows: Sequence[Any]
    total: Count
    after: str | None = None
    stopped: bool = False
    reached: str | None = None
    searched: int = 0
    costly: bool = False


async def read_page(desk: Desk, of: Rows, limit: int, after: str | None = None, most_scans: int = 1) -> Paged:
    """Reads a page without counting the list. Its `total` is exact only if the page holds the whole list."""
    client, which, first = desk.client, keywords(of.filters), after is None
    rows: list[Any] = []
    scans = searched = 0
    while True:
        found = await client.search_page(of.kind, which, state=of.state, limit=limit - len(rows), after=after)
        rows += found.rows
        after, scans, searched = found.after, scans + 1, searched + found.searched
        if not found.stopped or scans == most_scans:
            break
    total = Count(len(rows), exact=first and after is None)
    return Paged(await described(client, rows), total, after, found.stopped, found.reached, searched, scans > 1)


async def page_of(desk: Desk, of: Rows, query: Query) -> Paged:
    """Reads the page that an address asks for with `limit` and `after`, and counts the list."""
    after = query.get("after") or None
    page = await read_page(desk, of, limit_of(query), after, SCANS if after else 1)
    if page.total.exact or (page.stopped and not after):  # a count would only repeat this search
        return page
    counted = await count_of(desk, of, query)
    return page._replace(total=counted) if counted.n >= page.total.n else page


async def count_of(desk: Desk, of: Rows, query: Query) -> Count:
    """Counts the rows of a list. Users share the count for a short time, but the page after an action counts again."""
    which = keywords(of.filters)
    key = repr((of, query.get("done")))
    return await desk.shared(f"count of {of.kind}", lambda: desk.client.count(of.kind, which, state=of.state), key)


def slice_of(rows: Sequence[Any], query: Query) -> Paged:
    """Returns a page of a list that the console has in memory. Its cursor is the number of rows on the earlier pages."""
    after = query.get("after") or "0"
    if not after.isdecimal() or len(after) > 9:
        raise UsageError(f"after {after!r}: give the number of rows to skip, or leave it out for the first page")
    end = int(after) + limit_of(query)
    return Paged(rows[int(after) : end], Count(len(rows), exact=True), str(end) if end < len(rows) else None)
