"""Measure whether the throughput of two stores adds up (docs/guides/sizing.md).

Each store has its own Postgres, scheduler and worker. One core stands for their host. The stores share RabbitMQ and its vhost, and
run the same app. Each job goes to the store that has the partition of its customer.

    make bench BENCH=shards
"""

import os
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from common import NAME, Report, Size, open_bench, own_postgres, parse, spread

CORES = sorted(os.sched_getaffinity(0))
SPAN = "select count(*), min(claimed_at), max(ended_at) from rota.history where outcome = 'succeeded'"


@contextmanager
def on_core(number: int) -> Iterator[None]:
    """Keep the processes that start in this context on one core."""
    os.sched_setaffinity(0, {CORES[number % len(CORES)]})
    try:
        yield
    finally:
        os.sched_setaffinity(0, CORES)


def measure(servers: Sequence[str], jobs: int) -> float:
    """Return the jobs per second of all stores together, from the first claim to the last end."""
    shares = Counter(zlib.crc32(b"customer-%d" % n) % 64 * len(servers) // 64 for n in range(jobs))
    with ExitStack() as stack:
        stores = [stack.enter_context(open_bench(server, f"{NAME}_{n}")) for n, server in enumerate(servers)]
        for n, store in enumerate(stores):
            store.env |= {"ROTA_BROKER": stores[0].broker, "ROTA_NAMESPACE": f"store{n}"}
            with on_core(n):
                stack.enter_context(store.node("worker"))
            store.submit(shares[n])
        for n, store in enumerate(stores):
            with on_core(n):
                stack.enter_context(store.node("scheduler"))
        for store in stores:
            store.wait_idle()
        counts, firsts, lasts = zip(*(store.db.execute(SPAN).fetchall()[0] for store in stores), strict=True)
    if sum(counts) != jobs:
        raise SystemExit(f"bench: {sum(counts)} runs have succeeded instead of {jobs}")
    return float(jobs / (max(lasts) - min(firsts)).total_seconds())


def main() -> None:
    """Measure one store and two stores alternately."""
    options = parse(
        __doc__, jobs=Size(60_000, 20_000, 2_000, "jobs for each store"), rounds=Size(3, 1, 1, "number of rounds")
    )
    report = Report("shards", options)
    with ExitStack() as stack:
        servers = []
        for n in range(2):
            with on_core(n):
                servers.append(stack.enter_context(own_postgres(f"bench-store{n}")).url)
        pairs = [
            (measure(servers[:1], options.jobs), measure(servers, 2 * options.jobs)) for _ in range(options.rounds)
        ]
    one, two = zip(*pairs, strict=True)
    report.add("jobs/s", one_store=spread(one), two_stores=spread(two), ratio=spread((b / a for a, b in pairs), 2))
    report.show()


if __name__ == "__main__":
    main()
