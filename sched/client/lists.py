"""Turns the arguments of `jobs`, `runs` and `dead` into what a store lists."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from rota.sched.base.arguments import check_count, check_flags, quoted
from rota.sched.base.errors import UsageError
from rota.sched.model.selection import JOB_FILTERS, checked
from rota.sched.model.states import OUTCOMES, STATES
from rota.sched.store.views import JOB_STATES, Filter

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from rota.sched.store.views import JobRow, Page, RowKind, RunRow

T = TypeVar("T")

PAGE = 1000
"""The most rows that a list without a limit reads at once."""


class Listing(NamedTuple, Generic[T]):
    """The request for a page of a list. `T` is the type of its rows."""

    kind: RowKind
    which: Filter

    def rows(self, page: Page) -> list[T]:
        """The rows of a page. Each run gets a `state`, also if it has ended."""
        rows: list[Any] = page.rows
        if self.kind in {"dead", "history"}:
            return [row | {"state": row.get("outcome", "dead")} for row in rows]
        return rows

    def following(self, page: Page) -> Listing[T] | None:
        """The request for the next page. None after the last one."""
        return None if page.after is None else Listing(self.kind, replace(self.which, after=page.after))


def of_jobs(which: Mapping[str, Any], state: str | None, limit: int | None) -> Listing[JobRow]:
    """Lists jobs that have not ended. Raises UsageError for an invalid argument."""
    check_state(state, JOB_STATES)
    return Listing("job", _filter(checked(which, JOB_FILTERS), state, limit))


def of_runs(which: Mapping[str, Any], state: str | None, limit: int | None, *, history: bool) -> Listing[RunRow]:
    """Lists live, dead or ended runs. Raises UsageError for an invalid argument."""
    check_flags(history=history)
    check_state(state, STATES + OUTCOMES)
    given = checked(which)
    if state == "dead" or (state is None and not history and "cause" in given):
        return Listing("dead", _filter(given, None, limit))
    if "cause" in given:
        raise UsageError("only dead runs have a cause: give the state dead, or search other runs by error")
    if history and state in STATES:
        raise UsageError(f"history has no run that is {state}: leave out history, or give an outcome as the state")
    return Listing("history" if history or state in OUTCOMES else "run", _filter(given, state, limit))


def check_state(state: object, allowed: Sequence[str]) -> None:
    """Checks that a state is None or one of `allowed`."""
    if state is not None and state not in allowed:
        raise UsageError(f"state is {quoted(state)}: use one of {', '.join(allowed)}")


def _filter(given: Mapping[str, Any], state: str | None, limit: int | None) -> Filter:
    if limit is not None:
        check_count(limit, "limit")
    return Filter(**given, state=state, limit=limit, page=PAGE if limit is None else None)
