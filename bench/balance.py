"""Measure how evenly two workers share a backlog of long runs.

The nodes are new, so the scheduler does not know that the runs are long, and publishes them in bundles. `of_ideal` compares the
time from the first claim to the last end with the time that all slots need if none is ever idle.

    make bench BENCH=balance
"""

import math

from common import Report, Size, open_bench, parse
from handlers import times

WORKERS = "select count(*) from rota.member where kind = 'worker' and state = 'live'"
SPAN = "select extract(epoch from max(ended_at) - min(claimed_at))::float8 from rota.history"
SHARES = "select array_agg(n) from (select count(*) as n from rota.history group by owner) x"


def main() -> None:
    """Parse the options and measure."""
    options = parse(
        __doc__,
        jobs=Size(1_000, 320, 100, "number of jobs"),
        seconds=Size(1.0, 1.0, 0.2, "length of each run"),
        concurrency=Size(16, 16, 16, "concurrency of a worker"),
    )
    report, worker = Report("balance", options), ("worker", "--concurrency", str(options.concurrency))
    with open_bench() as bench, bench.node(*worker), bench.node(*worker):
        bench.wait("both workers", lambda: bench.value(WORKERS) == 2)
        bench.submit(options.jobs, lambda: times.call(seconds=options.seconds))
        with bench.node("scheduler"):
            bench.wait_idle()
        took, ideal = bench.value(SPAN), math.ceil(options.jobs / (2 * options.concurrency)) * options.seconds
        report.add("long runs", runs=bench.value(SHARES), seconds=round(took, 2), of_ideal=round(took / ideal, 3))
    report.show()


if __name__ == "__main__":
    main()
