"""APScheduler with its default job store. It writes nothing down, so a crash loses the runs that are due."""

import sys

import schedules
from apscheduler.jobstores.memory import MemoryJobStore
from herd_apscheduler import prepare, work

__all__ = ["WORKERS", "prepare"]

WORKERS = [["python", "herd_apscheduler_in_memory.py", share] for share in schedules.SHARES]

if __name__ == "__main__":
    work(MemoryJobStore(), sys.argv[1])
