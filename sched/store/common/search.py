"""The cursors and results of a search that tests a bounded number of rows at a time (`Filter.recent`).

A cursor names an order, and has the sort key of the last row that the search has covered. So it never expires.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from uuid import UUID

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.store.views import Page, Row

_FORMS = {"t": r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z", "i": r"[0-9a-f-]{36}", "n": r"-?\d{1,18}"}
_CHECKS: dict[str, Callable[[str], object]] = {"t": datetime.fromisoformat, "i": UUID, "n": int}


def cursor(order: str, key: Sequence[object]) -> str:
    return "_".join(map(str, (order, *key)))


def read_cursor(after: str, orders: Mapping[str, str]) -> tuple[str, list[str]]:
    """Returns the order and the sort key of a cursor. Raises UsageError if no step of this list can have returned it.

    orders: for each possible order, a letter for each part of its key: t for a time, i for an id, n for a number.
    """
    order, *key = after.split("_")
    with suppress(KeyError, ValueError):
        parts = [*zip(orders[order], key, strict=True)]
        if all(re.fullmatch(_FORMS[form], part, re.ASCII) and str(_CHECKS[form](part)) for form, part in parts):
            return order, key
    raise UsageError(
        f"after is {quoted(after)}, which is no place in this list: give the `after` of the previous page, or leave it out for the first"
    )


def result(found: Sequence[tuple[str, Row]], limit: int | None, stop: Page) -> Page:
    """The page of a step.

    found: the matching rows, each with its cursor. If there are more than `limit`, the next step begins with the rest.
    stop: where the budget has run out. It has no `after` if the list has ended.
    """
    rows = [row for _, row in found[:limit]]
    if len(found) > len(rows):
        return Page(rows, found[len(rows) - 1][0])
    return Page(rows, stop.after) if len(rows) == limit else stop._replace(rows=rows)
