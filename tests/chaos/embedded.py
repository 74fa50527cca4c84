"""The embedded demo with more time, wrong clocks, batches and backfills: `make chaos STACK=embedded`.

This process and `rota dev` share one clock, as on one host. libfaketime changes it.
"""

from __future__ import annotations

import os
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "compose" / "demo"))

import clocks  # noqa: E402 - found by the line above, as are the others
from batch_app import TABLES  # noqa: E402
from batches import Batches  # noqa: E402
from embedded import PATIENCE, Embedded, main  # noqa: E402
from servers.errors import ServerError  # noqa: E402
from servers.process import wait_until  # noqa: E402

STEPS = ("+0", "+90", "+3600", "-90", "-3600")
"""Offsets for the clock in seconds."""
OWED = """
select (select count(*) from rota_run where ended_at is null)
  + (select count(*) from rota_job where (julianday(next_run_at) - julianday(created_at)) * 86400 < 0.5)
"""
"""Counts live runs and jobs without a delay. They must end even if the clock was set back."""


class Clocked(Embedded):
    """Also sets the clock, and runs batches and backfills."""

    app = Path(__file__).resolve().with_name("dev_app.py")
    one_at_a_time = False

    def __init__(self, *args: object) -> None:
        super().__init__(*args)  # type: ignore[arg-type]
        self.faults["clock"] = lambda: clocks.step(Path(os.environ[clocks.FILE]), self.random.choice(STEPS))

    def run(self, seconds: float) -> dict[str, Any]:
        self._wait_for_start()
        for table in TABLES:
            self._rows(table)
        batches = Batches(self.store, self._rows, self.seed, seconds)
        batches.start()
        figures = super().run(seconds)
        batches.stop(PATIENCE)

        def settled() -> bool:
            self.assist()
            return batches.settled()

        wait_until(settled, PATIENCE, 0.5)
        batches.cancel_schedules()
        self.errors += batches.problems()
        return figures | {"redriven": self.redriven} | batches.figures()

    def _rows(self, sql: str) -> list[Any]:
        with closing(sqlite3.connect(f"{self.folder}/.rota/dev.db", timeout=60)) as db:
            return db.execute(sql).fetchall()

    def assist(self) -> None:
        """Let the time of delayed jobs come, once all others have ended. They keep their time if the clock is set back."""
        super().assist()
        if not self.value(OWED):
            clocks.step(Path(os.environ[clocks.FILE]), max(STEPS, key=int))


if __name__ == "__main__":
    if clocks.FILE not in os.environ:
        try:
            file = Path(f"/tmp/rota-clock-{os.getpid()}")
            own = clocks.environment(clocks.library(), file)
        except ServerError as error:
            sys.exit(str(error))
        os.execve(sys.executable, [sys.executable, *sys.argv], {**os.environ, **own})
    status = main(Clocked, 120.0)
    Path(os.environ[clocks.FILE]).unlink(missing_ok=True)
    sys.exit(status)
