"""APScheduler, with its jobs in Postgres. Schedulers must not share a job store, so each of two has a table with half of the jobs."""

import os
import signal
import sys
from datetime import UTC

import schedules
from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from tally import ARGS, handled
lazy from apscheduler.jobstores.base import BaseJobStore

WORKERS = [["python", "herd_apscheduler.py", share] for share in schedules.SHARES]


def noop(a: int, b: str) -> None:
    """Do nothing."""
    handled()


def prepare() -> None:
    """Do nothing: a job store creates its table."""


def work(store: BaseJobStore, share: str) -> None:
    """Add a share of the jobs, and run until SIGTERM."""
    # By default, APScheduler drops a run that is more than a second late.
    scheduler = BackgroundScheduler(
        jobstores={"default": store}, job_defaults={"misfire_grace_time": None}, timezone=UTC
    )
    scheduler.start(paused=True)
    schedules.loading()
    due = schedules.DUE
    for name in schedules.names(share):
        scheduler.add_job(noop, "cron", kwargs=ARGS, id=name, hour=due.hour, minute=due.minute, second=due.second)
    scheduler.resume()
    schedules.loaded()
    signal.pause()


if __name__ == "__main__":
    url = os.environ["BENCH_STORE"].replace("://", "+psycopg://", 1)
    work(SQLAlchemyJobStore(url, tablename=f"jobs_{sys.argv[1]}"), sys.argv[1])
