"""Finds limits by their names, so that nobody pays for the limits of others."""

from __future__ import annotations

from abc import abstractmethod
from typing import TYPE_CHECKING, Protocol, runtime_checkable

if TYPE_CHECKING:
    from collections.abc import Collection

    from rota.sched.model.gates import StoredLimit
    from rota.sched.store.transaction import Steps


class AllLimits(Protocol):
    """The statement that every store has."""

    def known_limits(self) -> Steps[dict[str, StoredLimit]]:
        """All limits by name."""


@runtime_checkable
class NamedLimits(Protocol):
    """The statement that a store can add."""

    @abstractmethod
    def named_limits(self, names: Collection[str]) -> Steps[dict[str, StoredLimit]]:
        """The limits with these names, as far as they exist."""


def find_limits(store: AllLimits, names: Collection[str]) -> Steps[dict[str, StoredLimit]]:
    """The limits with these names, as far as they exist."""
    if not names:
        return {}
    if isinstance(store, NamedLimits):
        return (yield from store.named_limits(names))
    wanted = set(names)
    return {name: limit for name, limit in (yield from store.known_limits()).items() if name in wanted}
