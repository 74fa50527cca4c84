"""DBOS's schedules. One of two processes fires them, and both take the workflows from a queue."""

import os
import signal
import sys
import threading
lazy from datetime import datetime

import schedules
from dbos import DBOS
from tally import ARGS, handled

WORKERS = [["python", "herd_dbos.py", role] for role in ("load", "help")]
QUEUE = "bench"
_known = threading.Event()


@DBOS.workflow()
def noop(at: datetime, context: object) -> None:
    """Do nothing."""
    handled()


@DBOS.workflow()
def probe(at: datetime, context: object) -> None:
    """Show that the scheduler has read the schedules, which were stored in one transaction with this one."""
    if not _known.is_set():
        _known.set()
        DBOS.delete_schedule("probe")
        schedules.loaded()


def launch() -> None:
    """Start DBOS."""
    DBOS(
        config={
            "name": "bench",
            "application_version": "1",
            "executor_id": str(os.getpid()),
            "system_database_url": os.environ["BENCH_STORE"],
            "run_admin_server": False,
            "log_level": "ERROR",
            "max_executor_threads": 16,
        }
    )
    DBOS.launch()


def prepare() -> None:
    """Create the schema and the queue. DBOS's own queue for schedules is polled only once a second."""
    launch()
    DBOS.register_queue(QUEUE, worker_concurrency=500, polling_interval_sec=0.05)
    DBOS.destroy()


if __name__ == "__main__":
    launch()
    if sys.argv[1] == "load":
        schedules.loading()
        daily = {"workflow_fn": noop, "schedule": schedules.DAILY, "context": ARGS, "queue_name": QUEUE}
        DBOS.apply_schedules(
            [
                *({"schedule_name": name, **daily} for name in schedules.names()),
                {"schedule_name": "probe", "workflow_fn": probe, "schedule": "* * * * * *", "context": None},
            ]
        )
    signal.pause()
