"""Measure the cost of a job: CPU time by component, WAL by statement, and the memory of nodes.

Each round submits jobs to a paused queue and then resumes the queue, with one idle scheduler and one idle worker. A separate
Postgres counts the WAL of each statement. After a checkpoint, Postgres writes whole pages to the WAL. To keep their number
small, the benchmark has a warm-up round and avoids checkpoints. The report includes the number of full pages.

    make bench BENCH=cost
"""

import time
from collections.abc import Callable
from typing import Any
lazy import argparse

from common import QUEUE, Bench, Report, Size, open_bench, own_postgres, parse, server_pids, spread
from statements import Counted, Statements, total
from usage import memory_mb, usage

LSN = "select pg_current_wal_insert_lsn() - '0/0'::pg_lsn"
PAUSED = "update rota.queue set paused = %s where name = %s"
HOT = ("claim", "begin", "finish")
SUBMIT = ("submit",)


class Round:
    """One measurement: submit the jobs, then run them."""

    def __init__(self, bench: Bench, statements: Statements, pids: dict[str, int]) -> None:
        self.bench = bench
        self.statements = statements
        self.pids = pids

    def measure(self, jobs: int) -> dict[str, Any]:
        """Return the costs per job, separately for the submit and for everything after it."""
        self.bench.db.execute(PAUSED, [True, QUEUE])
        time.sleep(6)  # the scheduler reads its queues every 5 s
        submit = self._phase(jobs, lambda: self.bench.submit(jobs))
        begun = time.monotonic()
        through = self._phase(jobs, lambda: self._through(jobs))
        return {"submit": submit, "through": through, "seconds": time.monotonic() - begun}

    def _through(self, jobs: int) -> None:
        """Resume the queue and wait for all runs. Uses the server's counters, because polling `run` would read its dead rows."""
        self.bench.db.execute(PAUSED, [False, QUEUE])
        self.bench.wait("the last finish", lambda: self.statements.read().get("finish", Counted()).rows >= jobs)

    def _phase(self, jobs: int, work: Callable[[], object]) -> dict[str, Any]:
        self.statements.reset()
        before = self._cpu()
        lsn = self.bench.value(LSN)
        work()
        written = int(self.bench.value(LSN) - lsn)
        return {
            "cpu_us": {name: (cpu - before[name]) / jobs * 1e6 for name, cpu in self._cpu().items()},
            "wal": written / jobs,
            "statements": self.statements.read(),
        }

    def _cpu(self) -> dict[str, float]:
        """Return the CPU seconds of each component. `client` is this process, which submits jobs and polls."""
        return {**{name: usage(pid).cpu for name, pid in self.pids.items()}, "client": time.process_time()}


def measure(bench: Bench, options: argparse.Namespace, report: Report, pids: dict[str, int]) -> None:
    """Run all rounds with the same two nodes."""
    statements = Statements(bench.db)
    bench.lift_cap(20_000)
    with bench.node("scheduler") as scheduler, bench.node("worker") as worker:
        bench.wait("both nodes", lambda: bench.value("select count(*) from rota.member where state = 'live'") == 2)
        time.sleep(3)
        memory = {"scheduler, idle": memory_mb(scheduler), "worker, idle": memory_mb(worker)}
        each = Round(bench, statements, {**pids, "scheduler": scheduler, "worker": worker})
        each.measure(options.jobs)
        rounds = [each.measure(options.jobs) for _ in range(options.rounds)]
        memory |= {"scheduler, after load": memory_mb(scheduler), "worker, after load": memory_mb(worker)}
    add_medians(report, rounds, options.jobs)
    for node, used in memory.items():
        report.add("memory", node=node, **used)


def add_medians(report: Report, rounds: list[dict[str, Any]], jobs: int) -> None:
    """Add the medians over all rounds to the report, per job."""
    for phase in ("submit", "through"):
        for component in rounds[0][phase]["cpu_us"]:
            report.add(
                "CPU, us per job",
                phase=phase,
                component=component,
                us=spread((r[phase]["cpu_us"][component] for r in rounds), 1),
            )
        report.add(
            "WAL, bytes per job",
            phase=phase,
            of="all, from the WAL position",
            bytes=spread(r[phase]["wal"] for r in rounds),
        )
    for phase, of in (("submit", SUBMIT), ("through", HOT), *(("through", (name,)) for name in HOT)):
        counted = [total(r[phase]["statements"], of) for r in rounds]
        report.add(
            "WAL, bytes per job",
            phase=phase,
            of=" + ".join(of),
            bytes=spread(c.wal_bytes / jobs for c in counted),
            full_pages=spread((c.wal_full_pages / jobs for c in counted), 4),
            records=spread((c.wal_records / jobs for c in counted), 1),
            batch=spread((jobs / max(1, c.calls) for c in counted), 1),
        )
    found = rounds[-1]["through"]["statements"]
    for name, c in sorted(found.items(), key=lambda item: -item[1].ms)[:12]:
        report.add(
            "statements of the last round",
            statement=name,
            calls=c.calls,
            ms=round(c.ms, 1),
            us_a_job=round(c.ms / jobs * 1e3, 2),
            buffers_a_job=round(c.buffers / jobs, 2),
            wal_bytes_a_job=round(c.wal_bytes / jobs, 1),
        )


def main() -> None:
    """Measure on a separate Postgres."""
    options = parse(
        __doc__,
        jobs=Size(60_000, 30_000, 3_000, "jobs per round"),
        rounds=Size(5, 2, 1, "rounds after the warm-up"),
    )
    with own_postgres(checkpoint_timeout="1h", max_wal_size="16GB") as server, open_bench(server.url) as bench:
        report = Report("cost", options, server.url)
        measure(bench, options, report, server_pids(server))
    report.show()


if __name__ == "__main__":
    main()
