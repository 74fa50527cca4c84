"""Measure how the redrive of many dead runs affects live jobs in the same queue and worker.

One scheduler and one worker redrive 100,000 dead runs at 2,000/s while live jobs are submitted at a steady rate. The figures are
the rate of the redriven runs, the number of them that were executed twice or never, and the lateness of live jobs before and
during the redrive.

For comparison, the benchmark first lets stored jobs become due at the same rate. This shows the effect of the additional runs
alone.

    make bench BENCH=redrive
    make bench BENCH="redrive --runs 20000 --rate 500"
"""

import json
import tempfile
import time
from collections import Counter
from pathlib import Path
lazy import argparse

from common import PATIENCE, ROTA, Report, Size, live_work, open_bench, output, parse
lazy from common import Bench

DEAD = """
insert into rota.dead (job_id, scheduled_for, died_at, reason, part, queue, handler, args, attempt, losses, errors, due_at,
  claimed_at)
select id, now(), now() - make_interval(secs => n * 0.01), '3 attempts failed', get_byte(uuid_send(id), 15) & 63, 'bench',
  'mark', jsonb_build_object('key', n), 3, 0, '[{"attempt": 3, "type": "TimeoutError", "message": "no answer"}]', now(), now()
from (select gen_random_uuid() as id, n from generate_series(1, %s) n) x
"""
STORED = """
insert into rota.job (id, part, queue, next_run_at, scheduled_for, handler, args, created_at)
select id, get_byte(uuid_send(id), 15) & 63, 'bench', due, due, 'mark', jsonb_build_object('key', -n), now()
from (select gen_random_uuid() as id, n, %s::timestamptz + make_interval(secs => n / %s::float8) as due
  from generate_series(1, %s) n) x
"""
LATENESS = """
select count(*), coalesce(percentile_cont(array[0.5, 0.99]) within group (order by extract(epoch from begun_at - due_at)), '{0,0}')
from rota.history where handler = 'live' and due_at between %s and %s
"""
BEGUN = """
select count(*), extract(epoch from max(begun_at) - min(begun_at))::float8, min(begun_at), max(begun_at)
from rota.history where handler = 'mark' and (args ->> 'key')::int > 0
"""


def measure(bench: Bench, marks: Path, options: argparse.Namespace, report: Report) -> None:
    """Measure live jobs alone, with stored jobs, and with the redrive."""
    db, runs = bench.db, options.runs
    worker = ("worker", "--concurrency", str(options.concurrency))
    with bench.node("scheduler"), bench.node(*worker), live_work(bench.store, options.live):
        db.execute(DEAD, [runs])
        db.execute("analyze rota.dead")
        bench.wait("the end of the first run", lambda: bench.value("select exists(select from rota.history)"))
        time.sleep(5)  # let the jobs finish that were submitted before the nodes had joined
        (before,) = db.execute("select clock_timestamp()").fetchone() or ()
        time.sleep(options.before)
        alone = lateness(bench, before, bench.value("select clock_timestamp()"))
        with_stored = stored(bench, options)
        (begun,) = db.execute("select clock_timestamp()").fetchone() or ()
        began = time.monotonic()
        command = [ROTA, "redrive", "--queue", "bench", "--rate", f"{options.rate}/s", "--json"]
        printed = output(command, env=bench.env)
        seconds = time.monotonic() - began
        end = time.monotonic() + PATIENCE
        while bench.value(BEGUN) < runs and time.monotonic() < end:  # a lost run would never begin
            time.sleep(1)
    count, span, _, last = db.execute(BEGUN).fetchone() or (0, 0.0, None, None)
    executions = Counter(key for key in marks.read_text().split() if not key.startswith("-"))
    report.add(
        "redrive",
        runs=runs,
        redriven=json.loads(printed.splitlines()[-1])["redriven"],
        command_s=round(seconds, 1),
        asked_per_s=options.rate,
        kept_per_s=round(count / span) if span else 0,
        live_per_s=options.live,
        live_alone=alone,
        live_beside_stored=with_stored,
        live_during=lateness(bench, begun, last),
        doubled=sum(n > 1 for n in executions.values()),
        lost=runs - len(executions),
    )


def stored(bench: Bench, options: argparse.Namespace) -> dict[str, float]:
    """Return the lateness of live jobs while stored jobs become due at the rate of the redrive."""
    jobs = int(options.before * options.rate)
    (start, end) = bench.db.execute(
        "select now() + interval '10 s', now() + make_interval(secs => 10 + %s)", [options.before]
    ).fetchone() or (None, None)
    bench.db.execute(STORED, [start, options.rate, jobs])
    time.sleep(10 + options.before)
    bench.wait("the stored jobs", lambda: not bench.value("select exists(select from rota.job where handler = 'mark')"))
    bench.wait("their ends", lambda: not bench.value("select exists(select from rota.run where handler = 'mark')"))
    return lateness(bench, start, end)


def lateness(bench: Bench, since: object, until: object) -> dict[str, float]:
    """Return the lateness of the live runs that were due between two times, from due to started, in ms."""
    count, (p50, p99) = bench.db.execute(LATENESS, [since, until]).fetchone() or (0, (0.0, 0.0))
    return {"runs": count, "p50_ms": round(p50 * 1000, 1), "p99_ms": round(p99 * 1000, 1)}


def main() -> None:
    """Parse the options and measure."""
    options = parse(
        __doc__,
        runs=Size(100_000, 20_000, 1_000, "dead runs"),
        rate=Size(2_000, 1_000, 500, "rate of the redrive in runs per second"),
        live=Size(100, 100, 100, "live jobs per second"),
        before=Size(10.0, 10.0, 2.0, "seconds of live jobs alone"),
        concurrency=Size(16, 16, 16, "concurrency of the worker"),
    )
    report = Report("redrive", options)
    with tempfile.TemporaryDirectory() as folder, open_bench() as bench:
        marks = Path(folder) / "marks"
        marks.touch()
        bench.env |= {"BENCH_MARKS": str(marks)}
        measure(bench, marks, options, report)
    report.show()


if __name__ == "__main__":
    main()
