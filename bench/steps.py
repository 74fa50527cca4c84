"""Measure steps, signals and sleeping runs.

steps       runs of ten steps with one `ctx.write` each, in turns with runs of ten empty steps in DBOS. Both have two processes of 16
            threads. DBOS is installed into .rota/dbos, and its workflows are called directly.
signals     on a quiet scheduler and worker: the time from the call of `signal` until the handler goes on, in turns with the time
            from the call of `submit` until a handler starts
turns       the time from the call of `signal` until an async handler has answered the last of --turns messages, after a replay
            of all earlier ones
sleepers    empty jobs a second, the time of `status`, and the time that idle nodes spend in SQL, without and with --sleepers runs that
            wait for a signal. They are copies of one real run.
check       the time of `rota check` with --checked runs that wait for a signal, and with a tenth of them

make bench BENCH=steps
make bench BENCH="steps --only sleepers --sleepers 100000"
"""

import statistics
import sys
import time
from collections.abc import Callable
from functools import partial
lazy import argparse

import everyday
import everyday_app
from common import ROOT, Bench, Report, Size, chosen, new_urls, open_bench, output, parse, rounds, spread
from everyday import EMPTY_TABLES, THREADS, WORKERS, fleet
from rota import Client
from servers import Missing, venv

NAME = "rota_bench_steps"
DBOS = ROOT / ".rota" / "dbos"
PAUSE = 0.05
"""Seconds before each timed call, in which the nodes become idle."""
IDLE = 10
"""Seconds for which the idle nodes are watched."""
BUSY = "select active_time from pg_stat_database where datname = current_database()"
COLUMNS = """
select string_agg(column_name, ', ') from information_schema.columns
where table_schema = 'rota' and table_name = %s and column_name not in ('job_id', 'part')
"""
COPY_SLEEPER = """
with ids as materialized (select encode(int8send(0) || int8send(n), 'hex')::uuid as id, n from generate_series(1::bigint, %s) n),
runs as (insert into rota.run (job_id, part, {run}) select id, n & 63, {run} from ids, rota.run)
insert into rota.step (job_id, {step}) select id, {step} from ids, rota.step
"""


def steps(options: argparse.Namespace, report: Report) -> None:
    """Compare steps with those of DBOS."""
    try:
        venv.ensure_tools(DBOS, ROOT / "bench" / "requirements-dbos.txt")
    except Missing as error:
        raise SystemExit(f"bench: cannot measure DBOS: {error}") from None
    script, sizes = ROOT / "bench" / "peers" / "dbos_steps.py", (everyday_app.STEPS, WORKERS, THREADS)
    ours, theirs = [], []
    for _ in rounds(options, report):
        with open_bench(name=NAME) as bench:
            bench.db.execute(EMPTY_TABLES)
            ours.append(everyday.stepped(bench, options.runs)["per_s"])
        with new_urls(name=NAME) as (store, _):
            theirs.append(float(output([DBOS / "bin" / "python", script, store, options.runs // 4, *sizes])))
    ratios = (one / other for one, other in zip(ours, theirs, strict=True))
    report.add("steps/s", rota=spread(ours), dbos=spread(theirs), ratio=spread(ratios, 2))


def signals(options: argparse.Namespace, report: Report) -> None:
    """Compare the time until a signal resumes a run with the time until a submit starts one."""
    submits, resumes = [], []
    with open_bench(name=NAME) as bench, fleet(bench, "waits"), Client.open(bench.store) as client:
        for _ in range(options.signals):
            job = fall_asleep(bench, client)
            time.sleep(PAUSE)
            begun = time.time()
            client.signal(job, "go")
            resumes.append(1000 * (client.wait(job, timeout=60) - begun))
            time.sleep(PAUSE)
            begun = time.time()
            submits.append(1000 * (client.wait(client.submit(everyday_app.now.call()), timeout=60) - begun))
    ratio = round(statistics.median(resumes) / statistics.median(submits), 2)
    report.add("ms until the handler runs", submit=spread(submits, 1), signal=spread(resumes, 1), ratio=ratio)


def turns(options: argparse.Namespace, report: Report) -> None:
    """Measure the last turn of a long conversation."""
    times = []
    with open_bench(name=NAME) as bench, fleet(bench, "talks"), Client.open(bench.store) as client:
        for _ in rounds(options, report):
            job = client.submit(everyday_app.talks.call(options.turns)).id
            for _ in range(options.turns - 1):
                client.signal(job, "message", "hello")
            stored = "select count(*) from rota.step join rota.run using (job_id) where state = 'sleeping'"
            bench.wait("the last wait", lambda: bench.value(stored) == 2 * options.turns - 1, 0.1)  # noqa: B023
            begun = time.time()
            client.signal(job, "message", "bye")
            times.append(1000 * (client.wait(job, timeout=60) - begun))
    report.add("ms for the last turn", turns=options.turns, ms=spread(times, 1))


def fall_asleep(bench: Bench, client: Client) -> str:
    """Submit a job that waits for a signal, and return its id once it sleeps."""
    job = client.submit(everyday_app.waits.call()).id
    bench.wait("the run to sleep", lambda: client.get(job).state == "sleeping", 0.01)
    return job


def add_sleepers(bench: Bench, client: Client, count: int) -> None:
    """Store copies of a run that waits for a signal."""
    with fleet(bench, "waits"):
        fall_asleep(bench, client)
    columns = {table: bench.value(COLUMNS, table) for table in ("run", "step")}
    bench.db.execute(COPY_SLEEPER.format(**columns).encode(), [count - 1])
    bench.db.execute("vacuum analyze rota.run, rota.step")
    bench.db.execute("checkpoint")


def check(options: argparse.Namespace, report: Report) -> None:
    """Measure the whole command `rota check`."""
    for count in (options.checked // 10, options.checked):
        with open_bench(name=NAME) as bench, Client.open(bench.store) as client:
            add_sleepers(bench, client, count)
            rota = ["env", f"PYTHONPATH={ROOT / 'bench'}", sys.executable, "-P", "-m", "rota.cli"]
            run = partial(output, [*rota, "check", "everyday_app:app", "--store", bench.store])
            report.add("rota check", runs=count, seconds=spread((timed(run) for _ in rounds(options, report)), 2))


def sleepers(options: argparse.Namespace, report: Report) -> None:
    """Measure other work without and with sleeping runs."""
    with open_bench(name=NAME) as bench, Client.open(bench.store) as client:
        for count in (0, options.sleepers):
            if count:
                add_sleepers(bench, client, count)
            with fleet(bench, "noop"):
                before = bench.value(BUSY)
                time.sleep(IDLE)
                busy = (bench.value(BUSY) - before) / IDLE
                status = spread((1000 * timed(client.status) for _ in range(5)), 1)
                rates = spread(empty_jobs(bench, client, options.jobs) for _ in rounds(options, report))
            report.add("sleepers", asleep=count, jobs_per_s=rates, status_ms=status, idle_sql_ms_per_s=round(busy, 1))


def timed(call: Callable[[], object]) -> float:
    """Return the seconds that a call takes."""
    begun = time.monotonic()
    call()
    return time.monotonic() - begun


def empty_jobs(bench: Bench, client: Client, jobs: int) -> float:
    """Return the rate of empty jobs, from the first claim to the last end."""
    bench.db.execute("truncate rota.history")
    with bench.db.transaction():
        client.submit_many((everyday_app.noop.call(n=n) for n in range(jobs)), connection=bench.db)
    bench.wait("the empty jobs", lambda: bench.value("select count(*) from rota.history") == jobs, 0.3)
    return jobs / float(bench.db.execute(everyday.ENDS).fetchall()[0][3])


def main() -> None:
    """Parse the options and measure."""
    measures = {"steps": steps, "signals": signals, "turns": turns, "sleepers": sleepers, "check": check}
    everything = ",".join(measures)
    options = parse(
        __doc__,
        runs=Size(2_000, 2_000, 100, "number of runs with steps; DBOS gets a quarter"),
        signals=Size(100, 30, 3, "number of signals"),
        turns=Size(600, 600, 5, "number of messages in a conversation"),
        sleepers=Size(1_000_000, 100_000, 1_000, "number of sleeping runs"),
        checked=Size(10_000, 10_000, 20, "number of runs that `rota check` resumes"),
        jobs=Size(20_000, 20_000, 400, "number of empty jobs beside them"),
        rounds=Size(3, 1, 1, "number of rounds"),
        minutes=Size(10.0, 10.0, 10.0, "time limit: no round starts that would end later"),
        only=Size(everything, everything, everything, "what to measure"),
    )
    report = Report("steps", options)
    for name in chosen("--only", options.only, list(measures)):
        measures[name](options, report)
    report.show()


if __name__ == "__main__":
    main()
