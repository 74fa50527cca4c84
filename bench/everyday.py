"""Measure everyday work: handlers with an effect, single submits and isolated runs, each alternating with its baseline.

    shape                    what it does                                             baseline
    noop                     a handler that does nothing
    write                    one insert with `ctx.write`                              noop
    cron                     schedules that fire in the same second                   noop
    cron_mixed               the same with 1,000 expressions, zones, jitter and skip  noop
    cron_stored              `cron` beside --stored schedules that are not due        cron
    cron_herd                ten times as many as `cron`                              cron
    limit_wide               a limit that is never reached                            noop
    limit_tenants            1,000 keys with 5 slots each, and 1,000 in all           noop
    limit_tight              5 slots                                                  noop
    ordered                  jobs on 1,000 order keys                                 limit_tenants
    ordered_tight            jobs on 5 order keys                                     limit_tight
    ordered_beside           `ordered` beside --stored jobs behind one dead job       ordered
    write_failing            `write`, and one insert in a hundred fails               write
    bare_transaction         an insert and a fenced move to a history, without Rota
    transaction              one insert in `ctx.transaction()`                        bare_transaction
    atransaction             the same in an async handler                             bare_transaction
    transaction_shared       an update of one of 50 rows in `ctx.transaction()`
    write_shared             the same with `ctx.write`                                transaction_shared
    steps                    ten steps with one `ctx.write` each, counted in steps    write
    lines_off                a handler that logs ten lines, with ROTA_ATTEMPT_LOG=off
    lines                    the same while attempts keep their logs                  lines_off
    isolated_lines_off, isolated_lines: the same pair for an isolated handler
    bare_submit              one insert at a time, without Rota
    submit                   one `client.submit` at a time                            bare_submit
    bare_submit_in_transaction, submit_in_transaction: the same pair, each call in a transaction of the caller
    isolated_before          `isolated` with the workers of --before
    isolated                 the first isolated runs of two new workers               isolated_before

Each round has a new database, and each measurement begins with empty tables. Handlers run on one scheduler and two new workers with
default settings. Their jobs become due with one commit, and the store's clock runs from the first claim to the last end. For
schedules, it runs from their second. The benchmark fails if an effect is missing or double. A ratio is the median of the ratios of the rounds.

    make bench BENCH=everyday
    make bench BENCH="everyday --shapes write,submit"      only these shapes and their baselines
    make bench BENCH="everyday --shapes isolated --before ../other-checkout/.venv/bin/rota"
"""

import json
import multiprocessing as mp
import random
import statistics
import time
import timeit
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest import mock
lazy import argparse
lazy from multiprocessing.synchronize import Barrier

import everyday_app
import psycopg
from common import PATIENCE, ROTA, Bench, Report, Size, chosen, open_bench, parse, rounds, spread
from rota import Client, Submission, cron
from rota.sched.model.order import GAP
from usage import peak_mb

NAME = "rota_bench_everyday"
WORKERS = 2
THREADS = 16
"""The threads of each process in `bare_transaction`, as many as a worker has by default."""
SHARED_ROWS = 50
WARM_UP = 100
"""The number of jobs or calls before the clock starts. They open connections and prepare statements."""
EMPTY_TABLES = f"""
truncate rota.job, rota.run, rota.history, rota.dead, rota.limits, rota.pause, rota.handler, rota.order_line, rota.order_place;
drop table if exists effect, shared, bare_job, bare_run, bare_history;
create table effect (n int check (n >= 0));
create table shared (id int primary key, total int not null default 0);
insert into shared select generate_series(0, {SHARED_ROWS - 1});
create table bare_job (id uuid primary key, due timestamptz, handler text, args jsonb);
create index on bare_job (due);
create table bare_run (id int primary key, fence int, args jsonb);
create table bare_history (like bare_run including all, ended_at timestamptz default clock_timestamp());
"""
BARE_SUBMIT = "insert into bare_job values (%s, now(), 'noop', %s)"
BARE_COMPLETE = """
with ended as (delete from bare_run where id = %s and fence = 1 returning *) insert into bare_history select * from ended
"""
BARE_RATE = "select (count(*) - 1) / extract(epoch from max(ended_at) - min(ended_at))::float8 from bare_history"
ENDS = """
select count(*) filter (where succeeded), count(*) filter (where not succeeded), sum(attempt - 1)::int,
       extract(epoch from max(ended_at) - min(claimed_at))::float8
from (select outcome = 'succeeded' as succeeded, attempt, claimed_at, ended_at from rota.history
      union all select false, attempt, claimed_at, died_at from rota.dead) ends
"""
ZONES = ("Europe/Paris", "America/New_York", "Asia/Tokyo", "UTC")
COPY_SCHEDULE = """
insert into rota.job (id, part, queue, handler, args, schedule, scheduled_for, next_run_at, created_at)
select x.id, get_byte(uuid_send(x.id), 15) & 63, queue, handler, args, schedule, scheduled_for, next_run_at, created_at
from rota.job, (select gen_random_uuid() as id from generate_series(2, %s)) x
"""
COPY_BEHIND = f"""
with x as materialized (select encode(int8send(0) || int8send(n), 'hex')::uuid as id, n from generate_series(2::bigint, %s) n),
places as (insert into rota.order_place select id, 'blocked', (n + 1) * {GAP}, false from x)
insert into rota.job (id, part, queue, handler, args, scheduled_for, waits_for, created_at, order_key)
select x.id, n & 63, queue, handler, args, scheduled_for, waits_for, created_at, order_key from rota.job, x
"""
ANY_IN_LINE = "select exists (select from rota.order_place where order_key < 'blocked')"
SPAN = "select count(*), extract(epoch from max(ended_at) - min(claimed_at))::float8 from rota.history"
OVERTAKEN = """
select count(*) filter (where early) from (
  select begun_at < lag(ended_at) over (partition by order_key order by (args ->> 'n')::int) as early from rota.history) x
"""
FIRED = "select count(*), max(ended_at) from rota.history where outcome = 'succeeded' and scheduled_for = %s"
LIVE = "select count(*) from rota.member where state = 'live'"

Figures = dict[str, float]


def check(what: str, found: object, expected: object) -> None:
    """End the benchmark if a result is wrong, because its speed would mean nothing."""
    if found != expected:
        raise SystemExit(f"bench: wrong {what}: expected {str(expected)[:300]}, found {str(found)[:300]}")


def check_inserts(bench: Bench, numbers: Sequence[int]) -> None:
    """Check that each number that the table accepts was inserted exactly once."""
    found = Counter(n for (n,) in bench.db.execute("select n from effect"))
    expected = Counter(n for n in numbers if n >= 0)
    check("effects (missing, surplus)", (list(expected - found), list(found - expected)), ([], []))


def check_updates(bench: Bench, numbers: Sequence[int]) -> None:
    """Check that each shared row has counted each of its jobs exactly once."""
    found: dict[int, int] = dict(bench.db.execute("select id, total from shared where total > 0").fetchall())
    check("totals", found, dict(Counter(numbers)))


def some_negative(jobs: int) -> list[int]:
    """Return distinct numbers. One in a hundred is negative."""
    return [-n if n % 100 == 50 else n for n in range(jobs)]


def shared_rows(jobs: int) -> list[int]:
    """Return the ids of shared rows in random order, so that groups of runs meet the rows in different orders."""
    return random.Random(jobs).choices(range(SHARED_ROWS), k=jobs)


def handled(  # noqa: PLR0913 - the ways in which shapes differ
    bench: Bench,
    jobs: int,
    *,
    handler: str,
    draw: Callable[[int], Sequence[int]] = range,
    verify: Callable[[Bench, Sequence[int]], None] | None = check_inserts,
    worker: str = ROTA,
) -> Figures:
    """Measure jobs of a handler. `draw` returns their arguments, and `verify` checks their effects."""
    warm_up, numbers = draw(WARM_UP), draw(jobs)
    failing = sum(n < 0 for n in numbers)
    with fleet(bench, handler, worker, quiet=failing > 0 or "lines" in handler) as (_, *pids):
        run_jobs(bench, "noop" if handler == "isolated" else handler, warm_up)
        bench.db.execute("delete from rota.history; delete from rota.dead")
        run_jobs(bench, handler, numbers)
        peak = max(map(peak_mb, pids))
    succeeded, failed, repeated, seconds = bench.db.execute(ENDS).fetchall()[0]
    check(f"ends of {handler} (succeeded, failed)", (succeeded, failed), (jobs - failing, failing))
    if verify:
        verify(bench, [*warm_up, *numbers])
    return {"per_s": jobs / seconds, "extra_attempts": repeated, "worker_peak_mb": peak}


def stepped(bench: Bench, jobs: int) -> Figures:
    """Measure steps, and not jobs."""

    def verify(bench: Bench, numbers: Sequence[int]) -> None:
        check_inserts(bench, [*numbers] * everyday_app.STEPS)

    figures = handled(bench, jobs, handler="steps", verify=verify)
    return figures | {"per_s": figures["per_s"] * everyday_app.STEPS}


def ordered(bench: Bench, jobs: int, *, keys: int, stored: int = 0) -> Figures:
    """Measure jobs with order keys, and then the time of a status."""
    call = everyday_app.noop.call
    with fleet(bench, "noop"), Client.open(bench.store) as client:
        run_jobs(bench, "noop", range(WARM_UP))
        bench.db.execute("delete from rota.history")
        if stored:
            block_a_key(bench, client, stored)
        with bench.db.transaction():
            client.submit_many(
                (Submission(call(n=n), order_key=str(n % keys)) for n in range(jobs)), connection=bench.db
            )
        bench.wait("the jobs", lambda: not bench.value(ANY_IN_LINE), 0.1)
        seconds = timeit.repeat(client.status, number=1, repeat=9)
    check("number of jobs that have overtaken another", bench.value(OVERTAKEN), 0)
    count, span = bench.db.execute(SPAN).fetchall()[0]
    check("number of ends", count, jobs)
    return {"per_s": jobs / span, "status_ms": 1000 * statistics.median(seconds)}


def block_a_key(bench: Bench, client: Client, stored: int) -> None:
    """Store jobs behind a dead one."""
    first = client.submit(everyday_app.write_failing.call(n=-1), order_key="blocked")
    client.submit(everyday_app.noop.call(n=0), order_key="blocked")
    bench.wait("the dead job", lambda: client.get(first).state == "dead")
    bench.db.execute(COPY_BEHIND, [stored])
    bench.db.execute("vacuum analyze rota.job, rota.order_place")
    bench.db.execute("checkpoint")
    check("number of jobs behind it", client.status().blocked_keys["longest"][0]["behind"], stored)


def logging_lines(bench: Bench, jobs: int, *, handler: str, size: str) -> Figures:
    """Measure a handler that logs, with this size of each attempt's log. The workers format the lines, and write them to nowhere."""
    with mock.patch.dict(bench.env, ROTA_ATTEMPT_LOG=size, ROTA_CONCURRENCY="2" if "isolated" in handler else "16"):
        return handled(bench, jobs, handler=handler, verify=None)


@contextmanager
def fleet(bench: Bench, handler: str, worker: str = ROTA, *, quiet: bool = False) -> Iterator[list[int]]:
    """Run a scheduler and the workers, and yield their pids. Only the shapes with a limit have limits in their store."""
    bench.env["ROTA_APP"] = f"everyday_app:{'limited' if handler in everyday_app.limited.handlers else 'app'}"
    with ExitStack() as nodes:
        pids = [nodes.enter_context(bench.node("scheduler"))]
        pids += [nodes.enter_context(bench.node("worker", program=worker, quiet=quiet)) for _ in range(WORKERS)]
        bench.wait("all nodes", lambda: bench.value(LIVE) == 1 + WORKERS)
        yield pids


def fired(bench: Bench, jobs: int, *, mixed: bool = False, stored: int = 0) -> Figures:
    """Measure schedules that are due in the same second."""
    call = everyday_app.noop.call
    with fleet(bench, "noop") as (scheduler, *_), Client.open(bench.store) as client:
        run_jobs(bench, "noop", range(WARM_UP))
        if stored:
            client.submit(call(n=0), cron("0 0 29 2 *"))
            bench.db.execute(COPY_SCHEDULE, [stored])
            bench.db.execute("checkpoint")
        due = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=4 + jobs // 3000)
        whens = [cron(f"{due.second} {due.minute} * * * *")]
        if mixed:
            minutes = (",".join(str((due.minute + m) % 60) for m in (0, 2 + n % 32, 34 + n // 40)) for n in range(1000))
            whens = [
                cron(f"{due.second} {each} * * * *", tz=ZONES[n % len(ZONES)], jitter=0.2, overlap="skip")
                for n, each in enumerate(minutes)
            ]
        client.submit_many(Submission(call(n=n), whens[n % len(whens)]) for n in range(jobs))
        check("time, which has to be before the schedules are due", datetime.now(UTC) < due, expected=True)
        time.sleep((due - datetime.now(UTC)).total_seconds() + 0.5)
        bench.wait(
            "the fires",
            lambda: not bench.value("select exists (select from rota.run)") and bench.value(FIRED, due) == jobs,
            0.5,
        )
        peak = peak_mb(scheduler)
    ((_, last),) = bench.db.execute(FIRED, [due])
    return {"per_s": jobs / (last - due).total_seconds(), "scheduler_peak_mb": peak}


def run_jobs(bench: Bench, handler: str, numbers: Sequence[int]) -> None:
    """Submit a job for each number, all with one commit, and wait for their ends."""
    call = {**everyday_app.app.handlers, **everyday_app.limited.handlers}[handler].call
    with Client.open(bench.store) as client, bench.db.transaction():
        client.submit_many((call(n=n) for n in numbers), connection=bench.db)
    bench.wait_idle()


def bare_transaction(bench: Bench, jobs: int) -> Figures:
    """Measure only the transactions of the jobs, with as many processes and threads as the workers have."""
    bench.db.execute("insert into bare_run select generate_series(0, %s - 1), 1, '{}'", [jobs])
    context = mp.get_context("fork")
    connected = context.Barrier(WORKERS * THREADS, timeout=PATIENCE)
    processes = [
        context.Process(target=_bare_worker, args=(bench.store, range(n, jobs, WORKERS), connected), daemon=True)
        for n in range(WORKERS)
    ]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    check_inserts(bench, range(jobs))
    return {"per_s": bench.value(BARE_RATE)}


def _bare_worker(store: str, numbers: range, connected: Barrier) -> None:
    todo = iter(numbers)

    def complete(_: int) -> None:
        with psycopg.connect(store, autocommit=True) as db:
            connected.wait()
            for n in todo:
                with db.transaction():
                    db.execute("insert into effect values (%s)", [n])
                    db.execute(BARE_COMPLETE, [n])

    with ThreadPoolExecutor(THREADS) as threads:
        list(threads.map(complete, range(THREADS)))


def submitted(bench: Bench, jobs: int, *, bare: bool = False, inside: bool = False) -> Figures:
    """Measure one submit or bare insert after the other. `inside` puts each into a transaction of the caller."""
    db = bench.db
    with Client.open(bench.store) as client:
        for count in (WARM_UP, jobs):
            begun = time.monotonic()
            for n in range(count):
                with db.transaction() if inside else nullcontext():
                    if bare:
                        db.execute(BARE_SUBMIT, [uuid.uuid4(), json.dumps({"n": n})])
                    else:
                        client.submit(everyday_app.noop.call(n=n), connection=db if inside else None)
            seconds = time.monotonic() - begun
    check("number of jobs", bench.value(f"select count(*) from {'bare_job' if bare else 'rota.job'}"), WARM_UP + jobs)
    return {"per_s": jobs / seconds}


@dataclass(frozen=True)
class Shape:
    """One kind of work, with its number of jobs and the name of its baseline."""

    measure: Callable[[Bench, int], Figures]
    jobs: int
    baseline: str | None = None


def all_shapes(options: argparse.Namespace) -> dict[str, Shape]:
    """Return the shapes in the order of a round, in which each comes after its baseline."""
    many, few = options.jobs, options.singles
    shared = partial(handled, draw=shared_rows, verify=check_updates)
    keyed = partial(handled, draw=lambda jobs: [n % 1000 for n in range(jobs)], verify=None)
    isolated = partial(handled, handler="isolated", verify=None)
    before = {"isolated_before": Shape(partial(isolated, worker=options.before), options.isolated)}
    return {
        "noop": Shape(partial(handled, handler="noop", verify=None), many),
        "cron": Shape(fired, many, "noop"),
        "cron_mixed": Shape(partial(fired, mixed=True), many, "noop"),
        "limit_wide": Shape(partial(keyed, handler="limit_wide"), many, "noop"),
        "limit_tenants": Shape(partial(keyed, handler="limit_tenants"), many, "noop"),
        "limit_tight": Shape(partial(keyed, handler="limit_tight"), few, "noop"),
        "ordered": Shape(partial(ordered, keys=1000), many, "limit_tenants"),
        "ordered_tight": Shape(partial(ordered, keys=5), few, "limit_tight"),
        "write": Shape(partial(handled, handler="write"), many, "noop"),
        "write_failing": Shape(partial(handled, handler="write_failing", draw=some_negative), many // 2, "write"),
        "bare_transaction": Shape(bare_transaction, few),
        "transaction": Shape(partial(handled, handler="transaction"), few, "bare_transaction"),
        "atransaction": Shape(partial(handled, handler="atransaction"), few, "bare_transaction"),
        "transaction_shared": Shape(partial(shared, handler="transaction_shared"), few),
        "write_shared": Shape(partial(shared, handler="write_shared"), few, "transaction_shared"),
        "bare_submit": Shape(partial(submitted, bare=True), few),
        "submit": Shape(submitted, few, "bare_submit"),
        "bare_submit_in_transaction": Shape(partial(submitted, bare=True, inside=True), few),
        "submit_in_transaction": Shape(partial(submitted, inside=True), few, "bare_submit_in_transaction"),
        "steps": Shape(stepped, few, "write"),
        **{
            f"{name}{end}": Shape(partial(logging_lines, handler=name, size=size), jobs, None if end else f"{name}_off")
            for name, jobs in (("lines", many // 2), ("isolated_lines", 2 * few))
            for end, size in (("_off", "off"), ("", "16kB"))
        },
        "cron_stored": Shape(partial(fired, stored=options.stored), many, "cron"),
        "ordered_beside": Shape(partial(ordered, keys=1000, stored=options.stored), many, "ordered"),
        "cron_herd": Shape(fired, 10 * many, "cron"),
        **(before if options.before else {}),
        "isolated": Shape(isolated, options.isolated, "isolated_before" if options.before else None),
    }


def summary(name: str, baseline: str | None, results: Sequence[dict[str, Figures]]) -> dict[str, object]:
    """Return the row of a shape. `results` has the figures of each round, by shape."""
    own = [each[name] for each in results]
    row: dict[str, object] = {"shape": name, "per_s": spread(figures["per_s"] for figures in own)}
    if baseline is not None and baseline in results[0]:
        row |= {"of": baseline, "ratio": spread((each[name]["per_s"] / each[baseline]["per_s"] for each in results), 3)}
    if "worker_peak_mb" in own[0]:
        row["extra_attempts"] = sum(figures["extra_attempts"] for figures in own)
        row["worker_peak_mb"] = round(max(figures["worker_peak_mb"] for figures in own), 1)
    if "status_ms" in own[0]:
        row["status_ms"] = spread((figures["status_ms"] for figures in own), 1)
    if "scheduler_peak_mb" in own[0]:
        row["scheduler_peak_mb"] = round(max(figures["scheduler_peak_mb"] for figures in own), 1)
    return row


def main() -> None:
    """Parse the options and measure."""
    options = parse(
        __doc__,
        jobs=Size(20_000, 20_000, 400, "number of jobs for noop, cron, wide limits and write; write_failing gets half"),
        singles=Size(2_000, 2_000, 100, "number of jobs for the other shapes"),
        stored=Size(1_000_000, 100_000, 1_000, "number of schedules that are not due, and of jobs behind a dead one"),
        isolated=Size(200, 200, 20, "number of isolated runs"),
        rounds=Size(5, 1, 1, "number of rounds"),
        minutes=Size(20.0, 20.0, 20.0, "time limit: no round starts that would end later"),
        shapes=Size("all", "all", "all", "shapes to measure, each with its baseline"),
        before=Size("", "", "", "the program `rota` of another version, as the baseline of isolated"),
    )
    shapes = all_shapes(options)
    wanted = list(shapes) if options.shapes == "all" else chosen("--shapes", options.shapes, list(shapes))
    baselines = [shapes[name].baseline for name in wanted]
    shapes = {name: shape for name, shape in shapes.items() if name in wanted or name in baselines}
    report = Report("everyday", options)
    results: list[dict[str, Figures]] = []
    for _ in rounds(options, report):
        results.append({})
        with open_bench(name=NAME) as bench:
            for name, shape in shapes.items():
                bench.db.execute(EMPTY_TABLES)
                results[-1][name] = figures = shape.measure(bench, shape.jobs)
                report.log(f"{name} of {shape.jobs:,}: { ({key: round(value, 1) for key, value in figures.items()}) }")
    for name, shape in shapes.items():
        report.add("jobs/s", **summary(name, shape.baseline, results))
    report.show()


if __name__ == "__main__":
    main()
