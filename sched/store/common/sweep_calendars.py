"""Moves the stored next ticks (*cursors*) of schedules after their calendar has changed, or the package `holidays`."""

from datetime import datetime
from typing import NamedTuple


class Cursor(NamedTuple):
    """A schedule with its next tick, the time at which that is due, and its mark. `schedule` is JSON text."""

    id: str
    name: str | None
    version: int
    schedule: str
    tick: datetime
    due: datetime
    mark: str | None
