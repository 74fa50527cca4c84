"""Steps of a submit that must not be part of the caller's transaction, which may stay open for long and see an old snapshot."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING, Any, TypeVar

from rota.sched.base.errors import RotaError

if TYPE_CHECKING:
    from rota.sched.store.transaction import Transaction

T = TypeVar("T")

SECONDS = 2.0
"""The longest wait. It blocks an event loop, so only rare steps may run apart: those for a new queue, a named schedule or a day of history."""


def apart(store: Any, txn: Transaction[T]) -> T | None:
    """Runs a transaction on a new link. Returns None if that fails: the caller's connection may be the only one that works."""
    try:
        with closing(store.link("submit", SECONDS)) as link:
            answer: T = link.run(txn)
    except RotaError:
        return None
    return answer
