"""Keeps Python's garbage collector from examining the same runs again and again.

Python collects after 700 new objects, and a batch of runs has thousands that live until the batch ends. Under a backlog
of short runs, collecting costs a worker a tenth of its time. So the worker raises the threshold with the rate of runs.
Garbage is still collected after about a tenth of a second.
"""

import gc

OBJECTS = 15
"""About the number of objects that Rota keeps for a run."""
FEW = 100
"""With fewer runs than this in a tenth of a second, the app's own threshold applies."""


class Threshold:
    """The threshold of the youngest generation."""

    def __init__(self) -> None:
        self._own: int | None = None
        """The app's own threshold, saved while Rota has raised it. 0 means that the app has switched the collector off."""

    def follow(self, runs: int) -> None:
        """Adjusts the collector's threshold. `runs` is the number of short runs that have ended in the last tenth of a second."""
        if runs >= FEW:
            self._own = gc.get_threshold()[0] if self._own is None else self._own
            gc.set_threshold(self._own and self._own + OBJECTS * runs)
        elif self._own is not None:
            gc.set_threshold(self._own)
            self._own = None
