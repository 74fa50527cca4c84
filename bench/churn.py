"""Measure the cost of statements while millions of jobs run under one old snapshot.

A forgotten session or a long dump holds a snapshot, and vacuum then cannot remove the rows that have left a table. The benchmark
simulates this with a second connection. It keeps a few thousand due jobs ahead of the nodes, and runs `rota status` every two
seconds.

The cost is the number of buffers: per job for claim, ready, begin and finish, and per call for statements that run by the clock,
such as sweeps. A sweep reads the recent runs, so it costs more at a higher rate. The first sample starts when the low watermarks
have reached their normal distance from the current time. The last table compares the last quarter of the samples with the first,
per job for all statements.

    make bench BENCH=churn
    make bench BENCH="churn --jobs 200000"
    make bench BENCH="churn --broker store"      also reports the size of the table of messages, until a while after the snapshot
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from typing import Any
lazy import argparse

import psycopg
from common import BROKER, PATIENCE, Bench, Report, Size, open_bench, own_postgres, parse
from rota.sched.store import open_store
from statements import BROKERS, SWEEP, Counted, Statements, of_status, since, total
from stock import feed, queue_names

PER_JOB = ("claim", "ready", "begin", "finish")
FED = 2000
"""Jobs to store at a time."""
AHEAD = 10_000
"""Approximate limit on jobs that are stored but have not ended."""
LOOK_SECONDS = 0.2
"""Time between two checks of the progress."""
STATUS_SECONDS = 2.0
"""Time between two calls of `rota status`."""


class Churn:
    """Feeds the nodes with jobs, and follows their progress by the server's counters."""

    def __init__(self, bench: Bench) -> None:
        self.bench = bench
        self.statements = Statements(bench.db)
        self.fed = 0
        self._store = open_store(bench.store)
        self._connection = self._store.connection("bench")
        self._looked = 0.0
        self._ended = 0

    def feed_until(self, jobs: int, until: float) -> dict[str, Counted]:
        """Store jobs until `jobs` have ended in total or the time (monotonic) has come. Returns the counters."""
        end = time.monotonic() + PATIENCE
        while True:
            if time.monotonic() - self._looked > STATUS_SECONDS:
                self._looked = time.monotonic()
                self._connection.run(self._store.status())
            found = self.statements.read()
            ended = finished(found)
            if ended >= jobs or time.monotonic() > until:
                return found
            if ended > self._ended:
                self._ended, end = ended, time.monotonic() + PATIENCE
            if time.monotonic() > end:
                raise SystemExit(f"bench: no job ended within {PATIENCE:.0f} s, {ended} of {jobs} before")
            if self.fed - ended < AHEAD:
                feed(self.bench.db, FED)
                self.fed += FED
            else:
                time.sleep(LOOK_SECONDS)

    def settle(self, seconds: float) -> dict[str, Counted]:
        """Store jobs for some seconds and return the counters."""
        end = time.monotonic() + seconds
        found = self.feed_until(FED, end)
        while time.monotonic() < end:
            found = self.feed_until(finished(found) + FED, end)
        return found

    def close(self) -> None:
        """Close the connection for `rota status`."""
        self._connection.close()


def finished(found: Mapping[str, Counted]) -> int:
    """Return the number of jobs that have ended."""
    return found.get("finish", Counted()).rows


@contextmanager
def old_snapshot(store: str) -> Iterator[None]:
    """Hold a snapshot while the context is active, like a session that forgot to commit."""
    with psycopg.connect(store) as db:
        db.execute("set transaction isolation level repeatable read")
        db.execute("select count(*) from rota.queue")
        yield


def parts(found: Mapping[str, Counted]) -> dict[str, Counted]:
    """Group the counters for the report. Some groups combine several statements."""
    return {
        **{name: found.get(name, Counted()) for name in PER_JOB},
        "sweep": total(found, SWEEP)._replace(calls=found.get("turn", Counted()).calls),
        "status": of_status(found),
        "poll": found.get("poll", Counted()),
        "owned": found.get("owned", Counted()),
        "broker": total(found, BROKERS),
        "all": total(
            found, [name for name in found if not name.startswith(("insert into rota.job", "select pg_total"))]
        ),
    }


def sample(found: Mapping[str, Counted], seconds: float) -> dict[str, Any]:
    """Return the rate and the buffers of a sample. The value is `None` for statements that were not called."""
    jobs, grouped = finished(found), parts(found)
    return {
        "jobs_per_s": round(jobs / seconds),
        **{name: round(grouped[name].buffers / jobs, 2) for name in PER_JOB},
        **{name: round(c.buffers / c.calls) if c.calls else None for name, c in grouped.items() if name not in PER_JOB},
    }


def per_job(samples: Sequence[Mapping[str, Counted]]) -> dict[str, float]:
    """Return the buffers per job over several samples."""
    jobs = sum(map(finished, samples))
    grouped = [parts(found) for found in samples]
    return {name: sum(each[name].buffers for each in grouped) / jobs for name in grouped[0]}


def afterwards(churn: Churn, options: argparse.Namespace, report: Report) -> None:
    """Report the size of the table of messages while jobs go on without the old snapshot."""
    for n in range(5):
        ended = finished(churn.settle(options.afterwards / 4 if n else 0))
        megabytes = churn.bench.value("select pg_total_relation_size('rota.broker_message')") / 1e6
        report.add(
            "messages after the snapshot", seconds=n * options.afterwards / 4, jobs=ended, mb=round(megabytes, 1)
        )


def measure(bench: Bench, options: argparse.Namespace, report: Report) -> None:
    """Take samples over equal numbers of jobs."""
    bench.db.execute("insert into rota.queue (name) select unnest(%s::text[])", [queue_names()])
    bench.env |= {"ROTA_RECONCILE_AFTER": str(options.reconcile_after), "ROTA_BUNDLE": str(options.bundle)}
    queues = [word for queue in queue_names() for word in ("--queue", queue)]
    until = time.monotonic() + options.minutes * 60
    samples: list[dict[str, Any]] = []
    each: list[dict[str, Counted]] = []
    with bench.node("scheduler"), bench.node("worker", *queues), closing(Churn(bench)) as churn:
        churn.feed_until(FED, until)
        with old_snapshot(bench.store):
            counted = churn.settle(options.settle)
            start = finished(counted)
            for n in range(1, options.samples + 1):
                begun = time.monotonic()
                found = churn.feed_until(start + n * options.jobs // options.samples, until)
                if time.monotonic() > until:
                    report.log(f"stopping after {n - 1} of {options.samples} samples and {options.minutes:.0f} minutes")
                    break
                each.append(since(counted, found))
                samples.append(sample(each[-1], time.monotonic() - begun))
                counted = found
                report.add("buffers under an old snapshot", jobs=n * options.jobs // options.samples, **samples[-1])
        if options.broker == "store":
            afterwards(churn, options, report)
    if not samples:
        raise SystemExit(
            f"bench: {options.minutes} minutes were too short for a sample of {options.jobs // options.samples:,} jobs"
        )
    quarter = max(1, len(each) // 4)
    first, last = per_job(each[:quarter]), per_job(each[-quarter:])
    for name, buffers in first.items():
        if buffers:
            of_first = round(last[name] / buffers, 2)
            report.add(
                "buffers per job, last quarter against first",
                statement=name,
                first=round(buffers, 2),
                last=round(last[name], 2),
                of_first=of_first,
            )
    called = [(name, c) for name, c in each[-1].items() if c.calls]
    for name, c in sorted(called, key=lambda item: -item[1].buffers)[:20]:
        earliest = each[0].get(name, Counted())
        report.add(
            "buffers per call",
            statement=name,
            calls=c.calls,
            first=round(earliest.buffers / earliest.calls) if earliest.calls else None,
            last=round(c.buffers / c.calls),
            last_ms=round(c.ms / c.calls, 2),
        )


def main() -> None:
    """Measure on a separate Postgres."""
    options = parse(
        __doc__,
        jobs=Size(2_000_000, 300_000, 10_000, "jobs to run"),
        samples=Size(20, 6, 2, "number of samples"),
        minutes=Size(18.0, 6.0, 3.0, "time limit: the benchmark ends with the samples that it has by then"),
        settle=Size(330.0, 45.0, 5.0, "seconds before the first sample. Sweeps cost more and more for five minutes"),
        afterwards=Size(240.0, 120.0, 4.0, "with --broker store, seconds of jobs after the end of the snapshot"),
        reconcile_after=Size(
            60, 60, 20, "ROTA_RECONCILE_AFTER in seconds: the reconciler runs four times in this period"
        ),
        broker=BROKER,
        bundle=Size(0, 0, 0, "ROTA_BUNDLE: with 1, each run has a message of its own"),
    )
    with own_postgres(max_wal_size="8GB") as server, open_bench(server.url, broker=options.broker) as bench:
        report = Report("churn", options, server.url)
        measure(bench, options, report)
    report.show()


if __name__ == "__main__":
    main()
