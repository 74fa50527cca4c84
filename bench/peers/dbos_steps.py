"""Print how many empty steps DBOS stores in a second. The workflows are called directly, so no queue slows them down.

Arguments: the URL of an empty database, and the numbers of workflows, steps of each, processes, and threads of each.
"""

import multiprocessing
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.synchronize import Barrier, Lock

from dbos import DBOS

URL = sys.argv[1]
RUNS, STEPS, PROCESSES, THREADS = map(int, sys.argv[2:])


@DBOS.step()
def nothing(n: int) -> int:
    """Return the argument."""
    return n


@DBOS.workflow()
def flow(n: int) -> int:
    """Take the steps one after the other."""
    return sum(nothing(n) for _ in range(STEPS))


def work(first: int, migrating: Lock, together: Barrier) -> None:
    """Run a share of the workflows, between two meetings of all processes."""
    with migrating:
        DBOS(config={"name": "bench", "system_database_url": URL, "run_admin_server": False, "log_level": "ERROR"})
        DBOS.launch()
    with ThreadPoolExecutor(THREADS) as threads:
        list(threads.map(flow, range(THREADS)))
        together.wait()
        numbers = range(first, RUNS, PROCESSES)
        right = sum(threads.map(flow, numbers)) == STEPS * sum(numbers)
    together.wait()
    os._exit(0 if right else 1)


if __name__ == "__main__":
    lock, barrier = multiprocessing.Lock(), multiprocessing.Barrier(PROCESSES + 1, timeout=240)
    workers = [multiprocessing.Process(target=work, args=(n, lock, barrier)) for n in range(PROCESSES)]
    for worker in workers:
        worker.start()
    barrier.wait()
    begun = time.monotonic()
    barrier.wait()
    print(RUNS * STEPS / (time.monotonic() - begun))
    for worker in workers:
        worker.join()
    sys.exit(any(worker.exitcode for worker in workers))
