"""Measure how fast an urgent job passes a backlog, and what deadlines and closed hours cost the other jobs.

- urgent: `--backlog` jobs of one queue are due, and a worker executes them. Jobs with a priority join that queue one after the other.
  The time counts from the submit to the call of the handler
- others: the rate of `--jobs` plain jobs in an empty store, and beside `--deadlines` jobs with a later deadline and `--tenants`
  tenants whose limits are closed, each with a waiting run

To compare the plain rate with that of another commit, run `make bench BENCH=pipeline` on both.

    make bench BENCH=on_time
"""

import time
from datetime import UTC, datetime
lazy import argparse

from common import BROKER, Bench, Report, Size, open_bench, parse, spread
from everyday import LIVE, check
from handlers import noop, started
from rota import Client, Submission, after, cron

# Copying a row is many times as fast as submitting it. Each copy is due a little later than the one before.
COPY = """
insert into rota.job (id, part, queue, handler, args, policy, scheduled_for, next_run_at, created_at)
select x.id, get_byte(uuid_send(x.id), 15) & 63, queue, handler, args, policy, scheduled_for + x.later, next_run_at + x.later, created_at
from rota.job j cross join (
  select (left(%(id)s, 24) || lpad(to_hex(n), 12, '0'))::uuid as id, n * interval '1 us' as later from generate_series(1, %(copies)s) n) x
where j.id = %(id)s::uuid
"""
COPY_LIMIT = """
insert into rota.limits
select (jsonb_populate_record(l, jsonb_build_object('name', 'tenant:t' || n))).*
from rota.limits l, generate_series(1, %s) n where l.name = 'tenant:t0'
"""
ENDED = "select count(*) from rota.history"
RATE = """
select count(*) / extract(epoch from max(ended_at) - min(begun_at))::float8 from rota.history where scheduled_for >= %s
"""


def store_jobs(bench: Bench, client: Client, number: int, first: Submission) -> None:
    """Store a job and its copies."""
    (job,) = client.submit_many([first])
    bench.db.execute(COPY, {"id": job.id, "copies": number - 1})
    bench.db.execute("analyze rota.job")


def urgent(options: argparse.Namespace, report: Report, broker: str) -> None:
    """Submit urgent jobs while a worker executes a backlog."""
    with open_bench(broker=broker) as bench, Client.open(bench.store) as client:
        store_jobs(bench, client, options.backlog, Submission(noop.call(a=1, b="hello")))
        waits = []
        with bench.node("scheduler"), bench.node("worker"):
            bench.wait("the first runs", lambda: bench.value("select exists (select from rota.history)"))
            for n in range(options.urgent):
                time.sleep(0.2 + n % 5 / 10)  # so that the submits meet the nodes' pauses at different points
                submitted = time.time()
                waits.append(1000 * (client.wait(client.submit(started.call(), priority=5), timeout="2m") - submitted))
            left = options.backlog + len(waits) - bench.value(ENDED)
        report.add("urgent", broker=broker, backlog=options.backlog, left_at_the_end=left, ms=spread(waits))


def rate(bench: Bench, client: Client, jobs: int) -> float:
    """Return the rate at which a new scheduler and a new worker execute plain jobs."""
    since, before = datetime.now(UTC), bench.value(ENDED)
    store_jobs(bench, client, jobs, Submission(noop.call(a=1, b="hello")))
    with bench.node("worker"):
        bench.wait("the worker", lambda: bench.value(LIVE) == 1)
        with bench.node("scheduler"):
            bench.wait("the last run", lambda: bench.value(ENDED) == before + jobs, 0.5)
    return float(bench.value(RATE, since))


def close_tenants(bench: Bench, client: Client, tenants: int) -> None:
    """Give tenants a limit that is closed during this hour and the next, and a run that waits for it."""
    hour = datetime.now(UTC).hour
    client.set_limit("tenant:t0", closed=cron(f"* {hour},{(hour + 1) % 24} * * *", tz="UTC"))
    bench.db.execute(COPY_LIMIT, [tenants - 1])
    client.submit_many(Submission(noop.call(a=1, b="hello"), tenant=f"t{n}") for n in range(tenants))
    held = "select count(*) from rota.run where state = 'held'"
    with bench.node("scheduler"):
        bench.wait("the claims", lambda: bench.value("select count(*) from rota.run") == tenants, 0.25)
    check("runs of closed tenants that wait", bench.value(held), expected=tenants)


def others(options: argparse.Namespace, report: Report) -> None:
    """Execute plain jobs in an empty store, and again after each burden was added to it."""
    with open_bench(broker=options.broker) as bench, Client.open(bench.store) as client:
        rates = {"nothing": rate(bench, client, options.jobs)}
        later = Submission(noop.call(a=1, b="hello"), after("1d"), deadline="1h")
        store_jobs(bench, client, options.deadlines, later)
        bench.db.execute("checkpoint")
        rates["deadlines"] = rate(bench, client, options.jobs)
        close_tenants(bench, client, options.tenants)
        rates["deadlines and closed tenants"] = rate(bench, client, options.jobs)
    for beside, per_s in rates.items():
        report.add("others", beside=beside, per_s=round(per_s), of_plain=round(per_s / rates["nothing"], 2))


def main() -> None:
    """Run both measurements."""
    options = parse(
        __doc__,
        backlog=Size(200_000, 200_000, 3_000, "number of due jobs that the urgent ones pass"),
        urgent=Size(8, 8, 1, "number of urgent jobs"),
        jobs=Size(50_000, 50_000, 500, "number of plain jobs whose rate is measured"),
        deadlines=Size(1_000_000, 200_000, 500, "number of jobs with a later deadline"),
        tenants=Size(10_000, 10_000, 120, "number of tenants with closed hours"),
        broker=BROKER,
    )
    report = Report("on_time", options)
    for broker in ("rabbitmq", "store"):
        urgent(options, report, broker)
    others(options, report)
    report.show()


if __name__ == "__main__":
    main()
