"""Measure how fast the history grows, and how its retention affects running jobs.

- appended: rows per second into one day's table, by one connection, in the same batches as workers write them
- retention: a scheduler drops an old day with millions of rows while jobs run at a steady rate. The figures are the time until
  the day is gone, and the lateness of jobs before, during and after it.

    make bench BENCH=history
"""

import time
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
lazy import argparse

import psycopg
from common import Bench, Report, Size, live_work, open_bench, parse
from stock import append, day_table, end

OLD_DAYS = 400
"""Age of the day to drop, longer than any retention."""
SIZE_MB = "select pg_total_relation_size(%s) / 1e6"
GONE = "select to_regclass(%s) is null"
FIRST_END = "select exists(select from rota.history where handler = 'live')"
KEPT = """
update rota.duty set ran_at = clock_timestamp() + %s::interval, told = '{"keep_s": 1209600, "unset": true}'
where name = 'retention'
"""
"""Records a retention and its period. A new scheduler runs it at once, unless another scheduler has just done so."""
NOW = "select clock_timestamp()"
LATENESS = """
select count(*), percentile_cont(array[0.5, 0.99, 1]) within group (order by extract(epoch from begun_at - due_at)::float8)
from rota.history where handler = 'live' and due_at between %s and %s
"""


def lateness(bench: Bench, since: object, until: object) -> dict[str, float]:
    """Return the lateness of the live runs that were due between two times, from due to started, in ms."""
    count, found = bench.db.execute(LATENESS, [since, until]).fetchone() or (0, None)
    p50, p99, most = found or (0.0, 0.0, 0.0)
    return {
        "runs": count,
        "p50_ms": round(p50 * 1000, 1),
        "p99_ms": round(p99 * 1000, 1),
        "max_ms": round(most * 1000, 1),
    }


def appended(bench: Bench, options: argparse.Namespace, report: Report) -> None:
    """Append batches of ended runs, one after another."""
    begun = time.perf_counter()
    with psycopg.connect(bench.store, autocommit=True) as db:
        for _ in range(0, options.appended, options.batch):
            append(db, options.batch)
    seconds = time.perf_counter() - begun
    report.add("appended", rows=options.appended, batch=options.batch, rows_per_s=round(options.appended / seconds))
    bench.db.execute("truncate rota.history")


def retention(bench: Bench, options: argparse.Namespace, report: Report) -> None:
    """Drop a day while jobs run."""
    day = (datetime.now(UTC) - timedelta(days=OLD_DAYS)).date()
    table = day_table(day)
    report.log(f"storing {options.rows:,} rows of {day}")
    begun = time.perf_counter()
    end(bench.db, options.rows, day, report.log)
    loaded = time.perf_counter() - begun
    bench.db.execute("vacuum analyze rota.history")
    size = float(bench.value(SIZE_MB, table))
    bench.db.execute(KEPT, ["0 s"])
    with ExitStack() as nodes:
        for kind in ("scheduler", "worker"):
            nodes.enter_context(bench.node(kind))
        with live_work(bench.store, options.live):
            bench.wait("the end of the first run", lambda: bench.value(FIRST_END))
            time.sleep(5)  # let the jobs finish that were submitted before the nodes had joined
            before = bench.value(NOW)
            time.sleep(options.before)
            if bench.value(GONE, table):
                raise SystemExit(f"bench: {table} was dropped too early: use less than --before {options.before}")
            bench.db.execute(KEPT, ["-1 min"])
            begun = bench.value(NOW)
            nodes.enter_context(bench.node("scheduler"))
            bench.wait(f"the removal of {table}", lambda: bench.value(GONE, table), 0.01)
            gone = bench.value(NOW)
            time.sleep(options.before)
            after = bench.value(NOW)
        bench.wait_idle()
    report.add(
        "retention",
        rows=options.rows,
        table_mb=round(size),
        loaded_rows_per_s=round(options.rows / loaded),
        live_per_s=options.live,
        seconds_from_start_of_scheduler=round((gone - begun).total_seconds(), 2),
        before=lateness(bench, before, begun),
        during=lateness(bench, begun, gone),
        behind=lateness(bench, gone, after),
    )


def main() -> None:
    """Run both measurements."""
    options = parse(
        __doc__,
        rows=Size(5_000_000, 1_000_000, 50_000, "ended runs in the day to drop"),
        appended=Size(500_000, 200_000, 20_000, "rows to append"),
        batch=Size(1000, 1000, 1000, "rows per statement"),
        live=Size(200, 200, 50, "live jobs per second"),
        before=Size(15.0, 8.0, 3.0, "seconds of live jobs before and after the retention"),
    )
    with open_bench() as bench:
        report = Report("history", options)
        appended(bench, options, report)
        retention(bench, options, report)
    report.show()


if __name__ == "__main__":
    main()
