"""Reports how far `Store.migrate` has come, because the migration of a large store takes a while."""

from collections.abc import Callable, Iterator, Sequence
from contextvars import ContextVar

outlet: ContextVar[Callable[[str], None] | None] = ContextVar("outlet", default=None)
"""A function that gets a line before each migration. `rota migrate` sets it."""


def reported(numbers: Sequence[str]) -> Iterator[str]:
    """Yields the numbers of the migrations that a store lacks, and reports each before the caller runs it."""
    for place, number in enumerate(numbers, 1):
        if report := outlet.get():
            report(f"running migration {number} ({place} of {len(numbers)})")
        yield number
