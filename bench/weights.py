"""Measure how a busy worker divides its starts between two queues with the weights 8 and 1.

Both queues have a backlog before the worker starts. The handlers note their starts in a file, and the benchmark counts the first
of them, while both backlogs last. `of_weights` is the measured ratio of the starts, divided by that of the weights.

    make bench BENCH=weights
"""

import tempfile
from pathlib import Path

from common import Bench, Report, Size, open_bench, parse
from handlers import note_start
from rota import Client, Submission

WEIGHTS = {"urgent": 8, "bulk": 1}
BUNDLES = {"plain": 1, "bundled": 50}
PUBLISHED = "select count(*) from rota.run where dispatch is not null"


def measure(bench: Bench, starts: int, seconds: float, bundle: int) -> dict[str, int]:
    """Return how many of the first starts each queue has had."""
    jobs = {"bulk": starts, "urgent": 2 * starts}
    with tempfile.TemporaryDirectory() as folder, Client.open(bench.store) as client:
        marks = Path(folder, "marks")
        marks.touch()
        bench.env |= {"BENCH_MARKS": str(marks), "ROTA_BUNDLE": str(bundle)}
        for queue, number in jobs.items():
            bench.lift_cap(number, queue)
            client.submit_many([Submission(note_start.call(queue, seconds), queue=queue) for _ in range(number)])
        with bench.node("scheduler"):
            bench.wait("the backlogs", lambda: bench.value(PUBLISHED) == sum(jobs.values()))
        with bench.node("worker", *(f"--queue={queue}:{weight}" for queue, weight in WEIGHTS.items())):
            bench.wait("the starts", lambda: marks.read_text().count("\n") >= starts)
        first = marks.read_text().split()[:starts]
    return {queue: first.count(queue) for queue in WEIGHTS}


def main() -> None:
    """Parse the options and measure."""
    options = parse(
        __doc__,
        short_runs=Size(6_000, 6_000, 900, "number of counted starts of handlers that do nothing"),
        long_runs=Size(900, 900, 180, "number of counted starts of handlers that sleep"),
        seconds=Size(0.05, 0.05, 0.05, "time that these handlers sleep"),
    )
    report = Report("weights", options)
    for seconds, starts in ((0.0, options.short_runs), (options.seconds, options.long_runs)):
        for messages, bundle in BUNDLES.items():
            with open_bench() as bench:
                counts = measure(bench, starts, seconds, bundle)
            ratio = counts["urgent"] / max(1, counts["bulk"]) / (WEIGHTS["urgent"] / WEIGHTS["bulk"])
            report.add("starts", messages=messages, run_seconds=seconds, **counts, of_weights=round(ratio, 3))
    report.show()


if __name__ == "__main__":
    main()
