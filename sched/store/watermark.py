"""A scheduler's confirmed watermark: the broker has confirmed all its messages up to this dispatch number.

Dispatch numbers come from a sequence in the store. When a scheduler dies, other schedulers publish only its runs above
the watermark again. The sequence's current value cannot serve as the watermark, because numbers commit out of order,
and other nodes draw from the same sequence.
"""

import threading
from collections.abc import Iterable


class Watermark:
    """Tracks dispatch numbers. They are added in ascending order, claim by claim, and confirmed in any order. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open: dict[int, None] = {}
        self._highest = 0

    def add(self, numbers: Iterable[int]) -> None:
        """Adds claimed dispatches, in ascending order, before any of them is published."""
        with self._lock:
            for number in numbers:
                self._open[number] = None
                self._highest = number

    def confirm(self, *numbers: int) -> None:
        """Records that the broker has confirmed dispatches."""
        with self._lock:
            for number in numbers:
                self._open.pop(number, None)

    @property
    def value(self) -> int:
        """The highest number up to which everything is confirmed."""
        with self._lock:
            return next(iter(self._open)) - 1 if self._open else self._highest
