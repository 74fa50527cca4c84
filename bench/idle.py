"""Measure the load of an idle stack: statements, wake-ups and CPU time, with many jobs stored for later.

The stack has two schedulers and two workers with default settings, and no job is due. A separate Postgres counts the
statements. `begin`, `set` and `commit` are counted as `frames`, because they travel together with other statements.

    make bench BENCH=idle
    make bench BENCH="idle --broker store"
"""

import time
from contextlib import ExitStack
lazy import argparse

from common import BROKER, Bench, Report, Size, open_bench, own_postgres, parse, server_pids
from statements import FRAME, Counted, Statements
from stock import store
from usage import memory_mb, usage

KINDS = ("scheduler", "scheduler", "worker", "worker")
SETTLE_SECONDS = 20.0


def measure(bench: Bench, options: argparse.Namespace, report: Report, pids: dict[str, int]) -> None:
    """Store the jobs, start the nodes, and measure them while nothing is due."""
    statements = Statements(bench.db)
    report.log(f"storing {options.stored:,} jobs")
    store(bench.db, options.stored, due=False, progress=report.log)
    with ExitStack() as nodes:
        ours = {f"{kind} {n}": nodes.enter_context(bench.node(kind)) for n, kind in enumerate(KINDS, 1)}
        bench.wait(
            "all nodes", lambda: bench.value("select count(*) from rota.member where state = 'live'") == len(KINDS)
        )
        time.sleep(SETTLE_SECONDS)
        before = {name: usage(pid) for name, pid in {**ours, **pids}.items()}
        begun = time.monotonic()
        statements.reset()
        time.sleep(options.seconds)
        seconds = time.monotonic() - begun
        counted = statements.read()
        after = {name: usage(pid) for name, pid in {**ours, **pids}.items()}
        memory = {name: memory_mb(pid) for name, pid in ours.items()}
    for name, used in after.items():
        report.add(
            "processes",
            process=name,
            cpu_s_per_minute=round((used.cpu - before[name].cpu) / seconds * 60, 2),
            percent_of_a_core=round((used.cpu - before[name].cpu) / seconds * 100, 2),
            wakeups_per_s=round((used.wakeups - before[name].wakeups) / seconds, 1),
            **memory.get(name, {}),
        )
    own = sum(after[name].cpu - before[name].cpu for name in after if name != "rabbitmq")
    frames = counted.pop(FRAME, Counted())
    report.add(
        "whole stack",
        stored=options.stored,
        seconds=round(seconds, 1),
        queries_per_s=round(sum(c.calls for c in counted.values()) / seconds, 2),
        frames_per_s=round(frames.calls / seconds, 2),
        percent_of_a_core=round(own / seconds * 100, 2),
        without="rabbitmq",
    )
    for name, c in sorted(counted.items(), key=lambda item: -item[1].calls):
        report.add(
            "statements",
            statement=name,
            per_s=round(c.calls / seconds, 3),
            ms_each=round(c.ms / c.calls, 3),
            buffers_each=round(c.buffers / c.calls, 1),
        )


def main() -> None:
    """Measure on a separate Postgres."""
    options = parse(
        __doc__,
        stored=Size(1_000_000, 1_000_000, 20_000, "jobs stored for later"),
        seconds=Size(120.0, 60.0, 20.0, "length of the measurement in seconds"),
        broker=BROKER,
    )
    with own_postgres() as server, open_bench(server.url, broker=options.broker) as bench:
        report = Report("idle", options, server.url)
        measure(bench, options, report, server_pids(server))
    report.show()


if __name__ == "__main__":
    main()
