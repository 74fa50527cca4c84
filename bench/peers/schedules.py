"""The schedules of bench/herd.py, and how a system tells it that they are loaded.

Each module herd_*.py has `prepare` and `WORKERS`, as peer.py describes them. Its programs call `loading` when they have started
up, and `loaded` when nothing is left to do but wait for the due time.
"""

import os
import time
from datetime import UTC, datetime
from pathlib import Path

COUNT = int(os.environ["BENCH_SCHEDULES"])
DUE = datetime.fromtimestamp(int(os.environ["BENCH_DUE"]), UTC)
DAILY = f"{DUE.second} {DUE.minute} {DUE.hour} * * *"
"""The cron expression of all schedules, with the seconds first."""
SHARES = ("0", "1")
"""A system that cannot share schedules between processes runs two, each with half of the schedules."""


def names(share: str | None = None) -> list[str]:
    """Return the names of all schedules, or of one share."""
    every = [f"customer-{n}" for n in range(COUNT)]
    return every if share is None else every[SHARES.index(share) :: len(SHARES)]


def loading() -> None:
    """Note that this process begins with the work that grows with the number of schedules."""
    _note("loading")


def loaded() -> None:
    """Note that this process is ready for the due time."""
    _note("loaded")


def _note(what: str) -> None:
    with (Path(os.environ["BENCH_TALLY"]).parent / what).open("a") as file:
        file.write(f"{time.time()}\n")
