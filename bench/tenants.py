"""Measure what a tenant's lists read beside the rows of other tenants, and what a tenant costs its jobs.

- buffers: the blocks of Rota's tables and indexes that one call reads, from the cache or the disk. The tenant has 100 rows in
  each table. The others share `--others` rows in `history`, as many in `job`, and a tenth as many in `run` and in `dead`
- rate: jobs per second with and without a tenant, in turns. A client submits them, and then a scheduler and a worker run them.
  Last, the client submits as many jobs with job keys

    make bench BENCH=tenants
    make bench BENCH="tenants --others 10000,1000000 --jobs 30000 --rounds 5"

To compare the rate of jobs without a tenant with that of another commit, run `pipeline` on both.
"""

import time
from collections.abc import Callable
from contextlib import ExitStack
from itertools import batched
lazy import argparse

from common import BROKER, Bench, Report, Size, open_bench, parse, rounds, spread
from handlers import noop
from rota import Client, Submission

TENANT, OWN, PAGE, TENANTS = "acme", 100, 20, 5000
_ROWS = f"""
from (select gen_random_uuid() as id, coalesce(%(tenant)s, 'tenant-' || n %% {TENANTS}) as tenant, now() - n * interval '1 ms' as at
  from generate_series(1, %(rows)s) n) x
"""
_RUN = "job_id, scheduled_for, tenant, queue, handler, args, due_at, claimed_at, attempt, losses"
_VALUES = "id, at, tenant, 'q', 'noop', '{}', at, at, 1, 0"
FILLS = {
    "job": f"""(id, part, tenant, queue, handler, args, scheduled_for, next_run_at, created_at)
      select id, 0, tenant, 'q', 'noop', '{{}}', at + interval '1 day', at + interval '1 day', at {_ROWS}""",
    "history": f"({_RUN}, outcome, ended_at) select {_VALUES}, 'succeeded', now() {_ROWS}",
    "run": f"({_RUN}, part, state) select {_VALUES}, 0, 'waiting' {_ROWS}",
    "dead": f"({_RUN}, part, reason, died_at) select {_VALUES}, 0, 'failed', now() {_ROWS}",
}
LISTS: dict[str, Callable[[Client], object]] = {
    "timeline": lambda client: client.timeline(tenant=TENANT, limit=PAGE),
    "jobs": lambda client: [*client.jobs(tenant=TENANT, limit=PAGE)],
    "live": lambda client: [*client.runs(tenant=TENANT, limit=PAGE)],
    "dead": lambda client: [*client.dead(tenant=TENANT, limit=PAGE)],
    "history": lambda client: [*client.runs(tenant=TENANT, history=True, limit=PAGE)],
}
BLOCKS = """
select sum(heap_blks_read + heap_blks_hit + coalesce(idx_blks_read + idx_blks_hit, 0))::bigint
from pg_statio_user_tables where schemaname = 'rota'
"""
ALONE = (
    "select count(*) = 1 from pg_stat_activity where datname = current_database() and backend_type = 'client backend'"
)
RATE = "select count(*) / extract(epoch from max(ended_at) - min(claimed_at))::float8 from rota.history"


def fill(bench: Bench, tenant: str | None, rows: int) -> None:
    """Store rows of one tenant, or with None of many."""
    for table, insert in FILLS.items():
        share = rows if tenant or table in {"job", "history"} else rows // 10
        bench.db.execute(f"insert into rota.{table} {insert}", {"tenant": tenant, "rows": share})


def blocks(bench: Bench, read: Callable[[Client], object], calls: int) -> int:
    """Return the database's count of blocks after a new client has made some calls. A session reports its counts when it ends."""
    with Client.open(bench.store) as client:
        for _ in range(calls):
            read(client)
    bench.wait("the end of the client's session", lambda: bench.value(ALONE))
    return int(bench.value(BLOCKS))


def buffers(others: int, report: Report) -> None:
    """Count the blocks of each list's second call, because the first one of a session also reads what it then caches."""
    with open_bench(broker="store") as bench:
        report.log(f"storing {others:,} rows of other tenants")
        fill(bench, None, others)
        fill(bench, TENANT, OWN)
        bench.db.execute("vacuum analyze")
        bench.db.execute("select pg_stat_force_next_flush()")
        found = {}
        for name, read in LISTS.items():
            start, once, twice = (blocks(bench, read, calls) for calls in range(3))
            found[name] = (twice - once) - (once - start)
        report.add("buffers", others=others, **found)


def submit(client: Client, jobs: int, *, tenants: bool, keys: bool) -> float:
    """Return the jobs per second of `submit_many`."""
    call, begun = noop.call(a=1, b="hello"), time.perf_counter()
    for some in batched(range(jobs), 1000, strict=False):
        client.submit_many(
            Submission(call, tenant=f"tenant-{n % TENANTS}" if tenants else None, key=f"job-{n}" if keys else None)
            for n in some
        )
    return jobs / (time.perf_counter() - begun)


def rates(options: argparse.Namespace, *, tenants: bool) -> dict[str, float]:
    """Return the jobs per second of the submit, and from the first claim to the last end."""
    with open_bench(broker=options.broker) as bench, Client.open(bench.store) as client:
        bench.lift_cap(4 * options.jobs)
        submitted = submit(client, options.jobs, tenants=tenants, keys=False)
        bench.db.execute("vacuum analyze rota.job")
        with ExitStack() as nodes:
            for kind in ("worker", "scheduler"):
                nodes.enter_context(bench.node(kind))
            bench.wait_idle()
        with_keys = submit(client, options.jobs, tenants=tenants, keys=True)
        return {"submitted": submitted, "end_to_end": bench.value(RATE), "submitted_with_keys": with_keys}


def main() -> None:
    """Run both measurements."""
    options = parse(
        __doc__,
        others=Size((10_000, 1_000_000), (10_000, 200_000), (5_000, 20_000), "numbers of rows of other tenants"),
        jobs=Size(30_000, 20_000, 1_000, "jobs in each round"),
        rounds=Size(5, 2, 1, "number of rounds"),
        minutes=Size(20.0, 20.0, 20.0, "time limit: no round starts that would end later"),
        broker=BROKER,
    )
    report = Report("tenants", options)
    for others in options.others:
        buffers(others, report)
    pairs = [(rates(options, tenants=False), rates(options, tenants=True)) for _ in rounds(options, report)]
    for phase in pairs[0][0]:
        report.add(
            "rate",
            phase=phase,
            without_per_s=spread(without[phase] for without, _ in pairs),
            with_per_s=spread(with_[phase] for _, with_ in pairs),
            ratio=spread((with_[phase] / without[phase] for without, with_ in pairs), 3),
        )
    report.show()


if __name__ == "__main__":
    main()
