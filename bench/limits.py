"""Measure limits: how exact they are, how fast a free slot is used, and whether a tenant at its limit delays others.

- slots: two schedulers and two workers run jobs under a limit. `most` is the highest number of runs that were active at a time.
- gap: under a limit of one run, the time from the end of a handler to the start of the next one.
- rate: the starts of handlers under a rate of 100/s, with a backlog. `most` is the highest number within any second. The workers are
  there, start ten seconds after the jobs, or are busy, restarted and killed.
- tenants: how late the jobs of one tenant start, while another one at its limit has no, a small and a large backlog.
- each: the CPU time for each job under a rate for each tenant, with 1,000 and with 30,000 tenants: while all get their start (`bulk`),
  and then for single jobs of new tenants (`single`). It counts Postgres, the scheduler and the worker. The target for `ratio` is 1.3 at most.
- beside: the rate of jobs without a limit, and its `ratio` to their rate alone. The target is 0.9. Beside them are 10,000 keys that take
  turns under a rate (`keys`), 10,000 limits of tenants (`limits`), or as many limits that each hold a run (`holding limits`).

    make bench BENCH=limits
    make bench BENCH="limits --jobs 2000 --held 20000"
"""

import os
import signal
import statistics
import time
from bisect import bisect_left
from contextlib import ExitStack
from functools import partial
from tempfile import NamedTemporaryFile
from typing import Any
lazy import argparse

from common import QUEUE, Bench, Report, Size, open_bench, parse, server_pids, spread
from handlers import live, stamp, times
from rated_app import rated
from rota import Client, Submission
from rota.sched.model.limits import SetLimit, UnsetLimit
from usage import usage

MOST = """
select max(active) from (
  select sum(change) over (order by at, change) as active from rota.history, lateral (values
    ((result->>0)::float8, 1), ((result->>1)::float8, -1)) x(at, change)
  where handler = 'times' and outcome = 'succeeded') x
"""
GAPS = """
select (result->>0)::float8 - lag((result->>1)::float8) over (order by (result->>0)::float8)
from rota.history where handler = 'times' and outcome = 'succeeded'
"""
LATENESS = "select extract(epoch from begun_at - due_at)::float8 * 1000 from rota.history where handler = 'live'"
PLAIN_RATE = """
select count(*) / extract(epoch from max(ended_at) - min(begun_at))::float8 from rota.history where handler = 'noop'
"""
COPY_LIMIT = """
insert into rota.limits (name, handlers, key, code, own, gauge_state)
select 'tenant:t' || n, handlers, key, code, own, gauge_state from rota.limits, generate_series(1, %s) n
"""
CASES = ("nothing", "keys", "limits", "holding limits")
OTHER = "limited"
"""The queue of the runs beside the plain jobs."""


def limit(bench: Bench, name: str = f"queue:{QUEUE}", **rules: Any) -> None:
    """Replace the limits of a queue or tenant."""
    with Client.open(bench.store) as client:
        client.run(client.store.limits(SetLimit(name, **rules)))


def nodes(bench: Bench, stack: ExitStack, schedulers: int = 1, workers: int = 1) -> None:
    for _ in range(schedulers):
        stack.enter_context(bench.node("scheduler"))
    for _ in range(workers):
        stack.enter_context(bench.node("worker"))


def forget(bench: Bench) -> None:
    bench.db.execute("delete from rota.history")


def slots(bench: Bench, report: Report, jobs: int) -> None:
    for running, count, seconds in ((5, jobs, 0.0), (1, min(jobs, 1000), 0.001)):
        with ExitStack() as stack:
            limit(bench, running=running)
            bench.submit(count, partial(times.call, seconds=seconds))
            began = time.monotonic()
            nodes(bench, stack, 2, 2)
            bench.wait_idle()
            took = time.monotonic() - began
        gaps = sorted(gap * 1000 for (gap,) in bench.db.execute(GAPS) if gap is not None)
        figures = (
            {}
            if running > 1
            else {"gap_p50_ms": round(statistics.median(gaps), 1), "gap_p99_ms": round(gaps[int(len(gaps) * 0.99)], 1)}
        )
        report.add(
            "slots", running=running, jobs=count, most=int(bench.value(MOST)), per_s=round(count / took), **figures
        )
        forget(bench)


def disturb(bench: Bench) -> None:
    """Run two workers, and keep them busy, restart one and kill one, each twice."""
    with bench.node("worker"):
        for stop in (signal.SIGTERM, signal.SIGKILL) * 2:
            with bench.node("worker") as pid:
                time.sleep(3)
                bench.submit(3000)
                bench.submit(40, partial(times.call, seconds=1.5))
                time.sleep(4)
                os.kill(pid, stop)


def rate(bench: Bench, report: Report) -> None:
    with Client.open(bench.store) as client:
        client.run(client.store.limits(UnsetLimit(f"queue:{QUEUE}")))
    limit(bench, "tenant:rated", rate=100.0)
    for workers, jobs in (("there", 1500), ("away at first", 1500), ("disturbed", 3000)):
        with ExitStack() as stack, NamedTemporaryFile() as marks, Client.open(bench.store) as client:
            bench.env["BENCH_MARKS"] = marks.name
            client.submit_many([Submission(stamp.call(), tenant="rated")] * jobs)
            nodes(bench, stack, 2, 0)
            if workers == "away at first":
                time.sleep(10)
            elif workers == "disturbed":
                disturb(bench)
            nodes(bench, stack, 0, 2)
            bench.wait_idle()
            starts = sorted(map(float, marks))
        most = max(bisect_left(starts, at + 1) - n for n, at in enumerate(starts))
        report.add("rate", workers=workers, per_s=round(len(starts) / (starts[-1] - starts[0]), 1), most=most)
        forget(bench)


def tenants(bench: Bench, report: Report, held: int) -> None:
    limit(bench, "tenant:busy", running=2)
    for backlog in (0, min(5_000, held // 10), held):  # the small backlog lasts as long as the measurement
        with ExitStack() as stack:
            nodes(bench, stack, 1, 1)
            bench.submit(1)
            bench.wait("a run", lambda: bench.value("select count(*) from rota.history"))
            with Client.open(bench.store) as client:
                if backlog:
                    began = time.monotonic()
                    for n in range(0, backlog, 1000):
                        client.submit_many(
                            [Submission(times.call(seconds=0.01), tenant="busy")] * min(1000, backlog - n)
                        )
                    bench.wait("the backlog", lambda: bench.value("select not exists (select from rota.job)"))
                    report.log(f"submitted and held the backlog in {time.monotonic() - began:.0f} s")
                due = time.monotonic()
                for _ in range(1000):
                    client.submit(live.call(), tenant="quiet")
                    due += 0.02
                    time.sleep(max(0.0, due - time.monotonic()))
        late = sorted(ms for (ms,) in bench.db.execute(LATENESS))
        report.add(
            "tenants", held=backlog, p50_ms=round(late[len(late) // 2], 1), p99_ms=round(late[int(len(late) * 0.99)], 1)
        )
        forget(bench)


def costs_with(tenants: int, singles: int) -> dict[str, float]:
    """The milliseconds of CPU time for each job, in a new store."""
    with open_bench() as bench, ExitStack() as stack, Client.open(bench.store) as client:
        bench.env["ROTA_APP"] = "rated_app:app"
        pids = [stack.enter_context(bench.node(kind)) for kind in ("scheduler", "worker")]
        pids += [pid for name, pid in server_pids().items() if name == "postgres"]
        bench.wait("the limit", lambda: bench.value("select exists (select from rota.limits)"))
        client.wait(client.submit(rated.call(), tenant="first"))
        cpu = [sum(usage(pid).cpu for pid in pids)]
        client.submit_many(Submission(rated.call(), tenant=f"t{n}") for n in range(tenants))
        bench.wait("all tenants", lambda: bench.value("select count(*) from rota.history") > tenants, pause=0.5)
        cpu.append(sum(usage(pid).cpu for pid in pids))
        bench.db.execute("vacuum analyze")  # or autovacuum would count for the single jobs
        cpu.append(sum(usage(pid).cpu for pid in pids))
        for n in range(singles):
            client.wait(client.submit(rated.call(), tenant=f"new{n}"))
        cpu.append(sum(usage(pid).cpu for pid in pids))
    return {"bulk": 1000 * (cpu[1] - cpu[0]) / tenants, "single": 1000 * (cpu[3] - cpu[2]) / singles}


def each(report: Report, options: argparse.Namespace) -> None:
    """Measure few and many tenants alternately."""
    sizes = options.tenants // 30, options.tenants
    rounds = [[costs_with(tenants, options.singles) for tenants in sizes] for _ in range(options.rounds)]
    for way in ("bulk", "single"):
        few, many = (spread((both[n][way] for both in rounds), 2) for n in (0, 1))
        ratio = spread((second[way] / first[way] for first, second in rounds), 2)
        report.add("each", way=way, tenants=f"{sizes[0]} and {sizes[1]}", few_ms=few, many_ms=many, ratio=ratio)


def plain_rate(bench: Bench, jobs: int, others: int = 0) -> float:
    """The jobs without a limit that end per second, once `others` limited runs have ended and the rest is held."""
    with bench.node("worker", "--queue", OTHER):
        with bench.node("scheduler"):
            ready = "select count(*) >= %s and not exists (select from rota.job) from rota.history"
            bench.wait("the held runs", lambda: bench.value(ready, others), pause=0.5)
        bench.submit(jobs)
        with ExitStack() as stack:
            nodes(bench, stack)
            left = "select exists (select from rota.job) or exists (select from rota.run where handler = 'noop')"
            bench.wait("the plain jobs", lambda: not bench.value(left), pause=0.5)
    return float(bench.value(PLAIN_RATE))


def fill(bench: Bench, case: str, many: int) -> None:
    """Store the limits and the limited jobs of a case."""
    for queue in (QUEUE, OTHER):
        bench.lift_cap(1_000_000, queue)
    with Client.open(bench.store) as client:
        if case == "keys":
            limit(bench, f"queue:{OTHER}", rate="10/s")
        if case.endswith("limits"):
            limit(bench, "tenant:t0", rate="1/d")
            bench.db.execute(COPY_LIMIT, [many - 1])
        if case in {"keys", "holding limits"}:
            client.submit_many(Submission(live.call(), queue=OTHER, tenant=f"t{n % many}") for n in range(2 * many))


def beside(report: Report, options: argparse.Namespace) -> None:
    """Measure the cases alternately, each in a new store."""
    rates: dict[str, list[float]] = {case: [] for case in CASES}
    for turn in range(options.rounds):
        for case in CASES[turn % 4 :] + CASES[: turn % 4]:
            with open_bench() as bench:
                fill(bench, case, options.many)
                rates[case].append(plain_rate(bench, options.plain, options.many if case == "holding limits" else 0))
            report.log(f"beside {case}: {rates[case][-1]:.0f}")
    for case, found in rates.items():
        ratios = (rate / alone for rate, alone in zip(found, rates["nothing"], strict=True))
        report.add("beside", case=case, many=options.many, per_s=spread(found), ratio=spread(ratios, 2))


def main(options: argparse.Namespace) -> None:
    report = Report("limits", options)
    if not (options.beside or options.each):
        with open_bench() as bench:
            bench.lift_cap(1_000_000)
            slots(bench, report, options.jobs)
            rate(bench, report)
            tenants(bench, report, options.held)
    if not options.beside:
        each(report, options)
    if not options.each:
        beside(report, options)
    report.show()


if __name__ == "__main__":
    main(
        parse(
            __doc__,
            jobs=Size(20_000, 5_000, 500, "jobs under a limit"),
            held=Size(200_000, 50_000, 1_000, "jobs of the tenant at its limit"),
            plain=Size(100_000, 30_000, 1_000, "jobs without a limit, beside the keys and limits of others"),
            many=Size(10_000, 10_000, 150, "keys, and limits"),
            tenants=Size(30_000, 30_000, 300, "tenants that each have a rate"),
            singles=Size(300, 300, 10, "single jobs of new tenants"),
            rounds=Size(5, 3, 1, "rounds of `each` and `beside`"),
            each=Size(False, False, False, "measure only `each`"),
            beside=Size(False, False, False, "measure only `beside`"),
        )
    )
