"""Keeps Python's garbage collector from examining the same runs again and again.

Python collects after 700 new objects, and a batch has thousands that live until its end. Under a backlog of short runs, that costs a
worker a tenth of its time. So the threshold follows the rate of runs, and garbage still lasts only about a tenth of a second.
"""

from __future__ import annotations

import gc

OBJECTS = 15
"""About the number of objects that Rota keeps for a run."""
FEW = 100
"""With fewer runs in a tenth of a second, the app's own threshold counts."""


class Threshold:
    """The threshold of the youngest generation."""

    def __init__(self) -> None:
        self._own: int | None = None
        """The app's threshold, while it is raised. 0 switches the collector off."""

    def follow(self, runs: int) -> None:
        """Sets the threshold for the number of runs that have ended in the last tenth of a second."""
        if runs >= FEW:
            self._own = gc.get_threshold()[0] if self._own is None else self._own
            gc.set_threshold(self._own and self._own + OBJECTS * runs)
        elif self._own is not None:
            gc.set_threshold(self._own)
            self._own = None
