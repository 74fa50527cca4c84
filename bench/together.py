"""Measure a handler that takes many jobs in one call, beside one that takes a single job.

Both call a service that takes 20 ms for up to 64 items. One worker runs them in turns, with the same --slots. A rate counts from the
first claim to the last end. The benchmark fails if a job has another job's result. It also measures the time from the submit of a
lone job to its result, which includes the handler's `wait` of 200 ms.

make bench BENCH=together
"""

import time

import together_app
from common import Bench, Report, Size, open_bench, parse, rounds, spread
from everyday import ENDS, LIVE, check
from rota import Call, Client


def rate(bench: Bench, client: Client, handler: str, jobs: int) -> float:
    """Return how many jobs of a handler end in a second."""
    bench.db.execute("truncate rota.history")
    with bench.db.transaction():
        client.submit_many((Call(handler, {"n": n}, "together") for n in range(jobs)), connection=bench.db)
    bench.wait("the jobs", lambda: bench.value("select count(*) from rota.history") == jobs, 0.2)
    check("results", bench.value("select count(*) from rota.history where result = args -> 'n'"), expected=jobs)
    return jobs / float(bench.db.execute(ENDS).fetchall()[0][3])


def lone(client: Client, handler: str) -> float:
    """Return the milliseconds from the submit of one job to its result."""
    begun = time.monotonic()
    client.wait(client.submit(Call(handler, {"n": 1}, "together")), timeout=60)
    return 1000 * (time.monotonic() - begun)


def main() -> None:
    """Parse the options and measure."""
    options = parse(
        __doc__,
        jobs=Size(30_000, 30_000, 200, "number of jobs that share calls; single calls get a tenth"),
        slots=Size(16, 16, 16, "the worker's concurrency"),
        rounds=Size(3, 1, 1, "number of rounds"),
        minutes=Size(10.0, 10.0, 10.0, "time limit: no round starts that would end later"),
    )
    report, singles, shared = Report("together", options), [], []
    with open_bench(name="rota_bench_together") as bench, Client.open(bench.store) as client:
        bench.env |= {"ROTA_APP": "together_app:app", "ROTA_CONCURRENCY": str(options.slots)}
        with bench.node("scheduler"), bench.node("worker"):
            bench.wait("all nodes", lambda: bench.value(LIVE) == 1 + 1)
            alone = {name: spread((lone(client, name) for _ in range(5)), 1) for name in together_app.app.handlers}
            for _ in rounds(options, report):
                singles.append(rate(bench, client, "single", options.jobs // 10))
                shared.append(rate(bench, client, "many", options.jobs))
    ratios = (one / other for one, other in zip(shared, singles, strict=True))
    report.add("jobs/s", single=spread(singles), together=spread(shared), ratio=spread(ratios, 1))
    report.add("ms for a lone job", single=alone["single"], together=alone["many"])
    report.show()


if __name__ == "__main__":
    main()
