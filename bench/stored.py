"""Measure the cost of a claim with millions of jobs stored: buffers and time per claimed job.

The benchmark claims batches as a scheduler does, but publishes nothing. There are two series: a growing number of jobs stored for
later, with 10,000 due, and a growing number of due jobs. Before each measurement, it empties `run` and vacuums `job`, so that
only the number of jobs differs.

`of_first` is the ratio of the buffers to those of the smallest size. `without_depth` is the same ratio without the effect of a
deeper primary key index: each claimed job is looked up there once, which costs a buffer for each additional level.

With the most jobs stored, and again with none, a scheduler and a worker then run 100 new jobs a second to show their lateness.

    make bench BENCH=stored
    make bench BENCH="stored --large"      also with a hundred million jobs: about 30 GB
    make bench BENCH="stored --short --large"    the same, and sooner

Beyond a million, jobs are appended in order by all cores. The fill stops early if the disk has less than 12 GB left.
"""

import shutil
import time
from contextlib import closing
from typing import Any
lazy import argparse
lazy from pathlib import Path

from common import Bench, Report, Size, live_work, open_bench, own_postgres, parse
from rota.sched.scheduler.claims import Pacer
from rota.sched.store.postgres.store import PostgresStore
from rota.sched.store.values import NewNode
from statements import Counted, Statements
from stock import store, store_far_ahead

RANDOM = 1_000_000
"""Up to this size, the jobs are due at random times, which is slower to store."""
RESERVE = 12 * 10**9
"""Bytes of the disk that stay free, for 8 GB of write-ahead log and the rest of the benchmark."""
DEPTH = "select level from bt_metap(%s)"
INDEXES = ("job_due", "job_pkey")
SIZE = "select pg_total_relation_size('rota.job') / 1e6"
LATENESS = """
select count(*), percentile_cont(array[0.5, 0.99, 1]) within group (order by extract(epoch from begun_at - due_at) * 1000)
from rota.history where handler = 'live'
"""


class Claims:
    """A scheduler that only claims."""

    def __init__(self, bench: Bench, batch: int) -> None:
        self._store = PostgresStore(bench.store)
        self._connection = self._store.connection("bench")
        self._batch = batch
        self.join()

    def leave(self) -> None:
        """Leave all partitions to a real scheduler."""
        self._connection.run(self._store.leave(self._node))

    def join(self) -> None:
        """Become a scheduler."""
        self._node = self._connection.run(self._store.join(NewNode("scheduler", "bench", 0, "bench")))
        self.restart()

    def restart(self) -> None:
        """Forget the low watermarks, as a new scheduler does not know them."""
        self._pacer = Pacer(self._store)

    def claim(self, jobs: int) -> int:
        """Claim batches until at least `jobs` jobs are claimed or none is due. Returns their number."""
        claimed = 0
        while claimed < jobs:
            found = self._connection.run(self._pacer.claim(self._node, (), self._batch))
            if found.wait:
                break
            claimed += len(found.dispatches)
        return claimed

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()


def measure(bench: Bench, statements: Statements, claims: Claims, jobs: int) -> dict[str, Any]:
    """Claim `jobs` of the stored jobs and return the cost."""
    bench.db.execute("truncate rota.run")
    bench.db.execute("vacuum analyze rota.job")
    claims.restart()
    statements.reset()
    begun = time.perf_counter()
    claimed = claims.claim(jobs)
    seconds = time.perf_counter() - begun
    c = statements.read().get("claim", Counted())
    return {
        "claimed": claimed,
        "claims": c.calls,
        "buffers_per_job": round(c.buffers / claimed, 2),
        "us_per_job": round(c.ms / claimed * 1000, 1),
        "client_us_per_job": round(seconds / claimed * 1e6, 1),
        **{f"{index}_levels": bench.value(DEPTH, f"rota.{index}") + 1 for index in INDEXES},
        "table_mb": round(float(bench.value(SIZE)), 1),
    }


def lateness(bench: Bench, seconds: float) -> dict[str, float]:
    """Return the time from the submit of a job to its start, at 100 jobs a second."""
    bench.db.execute("truncate rota.run, rota.history")
    bench.db.execute("checkpoint")
    with bench.node("scheduler"), bench.node("worker"):
        bench.submit(1)
        bench.wait("the first job", lambda: bench.value("select count(*) from rota.history"))
        with live_work(bench.store, 100):
            time.sleep(seconds)
        time.sleep(2)
    runs, (p50, p99, most) = bench.db.execute(LATENESS).fetchall()[0]
    return {"runs": runs, "p50_ms": round(p50, 1), "p99_ms": round(p99, 1), "max_ms": round(most, 1)}


def main() -> None:
    """Measure both series on a separate Postgres."""
    options = parse(
        __doc__,
        stored=Size(
            (1_000, 100_000, 1_000_000, 10_000_000),
            (1_000, 100_000, 1_000_000),
            (1_000, 20_000),
            "jobs stored for later",
        ),
        backlog=Size((1_000, 10_000, 100_000, 1_000_000), (1_000, 100_000, 1_000_000), (1_000, 20_000), "due jobs"),
        claim=Size(10_000, 10_000, 2_000, "jobs to claim in each measurement"),
        batch=Size(500, 500, 500, "jobs per claim"),
        seconds=Size(20.0, 5.0, 1.0, "duration of each measurement of lateness"),
        large=Size(False, False, False, "also measure with a hundred million jobs stored"),
    )
    if options.large:
        options.stored = (*options.stored, 100_000_000)
    with own_postgres(max_wal_size="8GB", checkpoint_timeout="1h") as server, open_bench(server.url) as bench:
        report = Report("stored", options, server.url)
        bench.db.execute("create extension if not exists pageinspect")
        with closing(Claims(bench, options.batch)) as claims:
            series(report, options, bench, claims, server.data)
    report.show()


def series(report: Report, options: argparse.Namespace, bench: Bench, claims: Claims, data: Path) -> None:
    """Measure with more and more jobs stored for later, then with more and more due jobs. `data` is Postgres's folder."""
    statements = Statements(bench.db)
    first: dict[str, Any] = {}
    before = 0
    for wanted in sorted(options.stored):
        begun, more = time.monotonic(), wanted - before
        if wanted > RANDOM:
            more = store_far_ahead(bench.store, more, lambda: shutil.disk_usage(data).free > RESERVE, report.log)
        else:
            store(bench.db, more, due=False, progress=report.log)
        before, fill = before + more, round(time.monotonic() - begun, 1)
        store(bench.db, options.claim, due=True)
        found = measure(bench, statements, claims, options.claim)
        first = first or found
        report.add("jobs stored for later", stored=before, **found, **ratios(found, first), fill_s=fill)
        if before < wanted:
            break
    claims.leave()
    for stored in (before, 0):
        report.add("lateness", stored=stored, **lateness(bench, options.seconds))
        bench.db.execute("truncate rota.job")
    claims.join()
    first = {}
    for backlog in sorted(options.backlog):
        bench.db.execute("truncate rota.job")
        store(bench.db, backlog, due=True, progress=report.log)
        found = measure(bench, statements, claims, min(backlog, options.claim))
        first = first or found
        report.add("jobs due", due=backlog, **found, **ratios(found, first))


def ratios(found: dict[str, Any], first: dict[str, Any]) -> dict[str, float]:
    """Return the ratios of the buffers per job to those of the first measurement."""
    deeper = found["job_pkey_levels"] - first["job_pkey_levels"]
    start = first["buffers_per_job"]
    return {
        "of_first": round(found["buffers_per_job"] / start, 3),
        "without_depth": round((found["buffers_per_job"] - deeper) / start, 3),
    }


if __name__ == "__main__":
    main()
