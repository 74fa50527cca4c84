"""Compare the stores: jobs per second through all transactions of a job, from its submit to its end.

One process does what a client, a scheduler and a worker ask of the store, in batches, and then job by job. There is no broker and no
handler. The figures compare the stores. They do not say how fast a whole stack is, whose processes work at the same time.

    make bench BENCH=stores
    make bench BENCH="stores --jobs 5000 --rounds 5"
"""

import statistics
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any
lazy import argparse

from common import Report, Size, new_urls, parse
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.model.attempts import End
from rota.sched.model.job import NewJob
from rota.sched.scheduler.claims import scheduling_of
from rota.sched.store import open_store
from rota.sched.store.values import NewNode
from rota.sched.timing.schedule import Once
from servers import MariaDB
lazy from rota.sched.store.transaction import Transaction

BATCH = 500


class Transactions:
    """The transactions of a client, a scheduler and a worker on one store."""

    def __init__(self, url: str) -> None:
        self.store = open_store(url)
        self.store.migrate()
        self._scheduling = scheduling_of(self.store)
        self._connection = self.store.connection("bench")
        self._scheduler, self._worker = (
            self._run(self.store.join(NewNode(kind, "bench", 1, "0"))) for kind in ("scheduler", "worker")
        )

    def close(self) -> None:
        self._connection.close()
        self.store.close()

    def _run(self, txn: Transaction[Any]) -> Any:
        return self._connection.run(txn)

    def finish(self, jobs: int, batch: int) -> float:
        """Takes jobs through the store in batches, and returns the jobs per second."""
        began = time.perf_counter()
        for _ in range(jobs // batch):
            self._run(
                self.store.submit([NewJob(new_job_id(), "mail", "send", "{}", Once(), "r") for _ in range(batch)])
            )
            left = batch
            while left:
                left -= self._work(self._run(self._scheduling.claim(self._scheduler, (), batch)).dispatches)
        return jobs / (time.perf_counter() - began)

    def _work(self, dispatches: Sequence[Any]) -> int:
        if dispatches:
            refs = [(RunKey(each.job_id, each.scheduled_for), each.dispatch) for each in dispatches]
            begun = self._run(self.store.begin(self._worker, refs)).begun
            assert not self._run(self.store.settle([End(run.key, run.fence, "succeeded") for run in begun]))
        return len(dispatches)


def measure(name: str, url: str, options: argparse.Namespace, report: Report) -> None:
    """Measure one store."""
    with closing(Transactions(url)) as work:
        work.finish(BATCH, BATCH)
        batched = [work.finish(options.jobs, BATCH) for _ in range(options.rounds)]
        single = [work.finish(options.jobs // 50, 1) for _ in range(options.rounds)]
    report.add(
        "store",
        store=name,
        batched_per_s=round(statistics.median(batched)),
        single_per_s=round(statistics.median(single)),
    )


def main() -> None:
    options = parse(__doc__, jobs=Size(5000, 2000, 500, "jobs in each round"), rounds=Size(3, 2, 1, "rounds"))
    report = Report("stores", options)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rota-bench-")))
        server = MariaDB(folder / "mariadb")
        stack.callback(server.destroy)
        server.start()
        postgres, _ = stack.enter_context(new_urls())
        urls = {"PostgreSQL": postgres, "MariaDB": server.url, "SQLite": f"sqlite:///{folder}/jobs.db"}
        for name, url in urls.items():
            measure(name, url, options, report)
    report.show()


if __name__ == "__main__":
    main()
