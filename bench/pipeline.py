"""Measure the throughput of stored jobs, alternating with the floor (bench/floor) on the same servers.

- fired: a scheduler alone claims and publishes the jobs
- drained: workers alone run jobs that are already published
- end_to_end: a scheduler and workers run together, from the first claim to the last finish

The floor runs twice: with one run in each message, and `bundled` with 50.

For Rota, all times come from its tables, and therefore from the store's clock. The floor reports `fired` and `drained` itself.
Its `end_to_end` is read from its history in the same way as Rota's, so neither includes the start of processes.

    make bench BENCH=pipeline
    make bench BENCH="pipeline --jobs 20000 --rounds 5 --workers 1"
    make bench BENCH="pipeline --rabbitmq 4"           on RabbitMQ 4
    make bench BENCH="pipeline --rabbitmq cluster"     on a cluster of three nodes, with each message on all of them
"""

import json
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
lazy import argparse

import pika
import psycopg
from common import NAME, QUEUE, ROOT, Bench, Report, Size, broker, new_urls, open_bench, output, parse, rounds, spread
from handlers import anoop, noop
from rota.sched.broker.topology import work_queue

FLOOR = ROOT / "bench" / "floor"
FLOOR_SPAN = "select count(*) / extract(epoch from max(finished_at) - min(claimed_at))::float8 from history"
FIRST_CLAIM = "select extract(epoch from min(claimed_at))::float8 from rota.run"
UNCLAIMED = "select id from rota.job order by id desc limit 1"
NOW = "select extract(epoch from clock_timestamp())::float8"
RATE = "select count(*) / extract(epoch from max(ended_at) - min({since}))::float8 from rota.history"
CALLS = {"sync": noop.call, "async": anoop.call}
PHASES = ("fired", "drained", "end_to_end")


def floor(options: argparse.Namespace, program: str) -> dict[str, float]:
    """Return a floor's jobs per second. It gets a separate database, because it drops its tables."""
    with new_urls(name=f"{NAME}_floor") as (store, broker):
        command = [sys.executable, str(FLOOR / program), "--pg", store, "--amqp", broker, "--jobs", str(options.jobs)]
        command += ["--batch", str(options.batch)]
        figures: dict[str, float] = json.loads(output(command))
        with psycopg.connect(store) as db:
            (rate,) = db.execute(FLOOR_SPAN).fetchone() or (0.0,)
    return {**figures, "end_to_end": rate, "end_to_end_own": figures["end_to_end"]}


class Product:
    """Measures Rota."""

    def __init__(self, bench: Bench, options: argparse.Namespace, kind: str, workers: int) -> None:
        self.bench = bench
        self.jobs = options.jobs
        self._call = CALLS[kind]
        self._workers = workers
        self._worker = ("worker", "--concurrency", str(options.concurrency))
        bench.env |= {"ROTA_BATCH": str(options.batch)}
        bench.lift_cap(4 * options.jobs)

    def measure(self) -> dict[str, float]:
        """Return the jobs per second in each phase."""
        self._store()
        with self.bench.node("scheduler"):
            fired = self._fired()
        drained = self._drained()
        self.bench.db.execute("truncate rota.history")
        self._store()
        with ExitStack() as nodes:
            for command in (self._worker,) * self._workers + (("scheduler",),):
                nodes.enter_context(self.bench.node(*command))
            self._ended()
        return {"fired": fired, "drained": drained, "end_to_end": self._rate("claimed_at")}

    def _store(self) -> None:
        self.bench.submit(self.jobs, lambda: self._call(a=1, b="hello"))
        self.bench.db.execute("vacuum analyze rota.job")

    def _fired(self) -> float:
        """Measure from the first claim until the broker has all jobs."""
        self.bench.wait("the last claim", lambda: not self.bench.value(UNCLAIMED), 0.02)
        with self._counting() as counted:
            messages, still = -1, 0
            while still < 25:  # the number of bundles is unknown, so wait until no more arrive
                if (count := counted()) != messages:
                    messages, still, last = count, 0, self.bench.value(NOW)
                still += 1
                time.sleep(0.02)
        return float(self.jobs / (last - self.bench.value(FIRST_CLAIM)))

    @contextmanager
    def _counting(self) -> Iterator[Callable[[], int]]:
        """Yield a function that counts the messages."""
        if self.bench.broker == "store":
            yield lambda: self.bench.value("select count(*) from rota.broker_message")
            return
        with pika.BlockingConnection(pika.URLParameters(self.bench.broker)) as connection:
            channel = connection.channel()
            yield lambda: channel.queue_declare(work_queue(QUEUE), passive=True).method.message_count or 0

    def _drained(self) -> float:
        """Measure from the first begin to the last finish."""
        with ExitStack() as nodes:
            for _ in range(self._workers):
                nodes.enter_context(self.bench.node(*self._worker))
            self._ended()
        return self._rate("begun_at")

    def _rate(self, since: str) -> float:
        return float(self.bench.value(RATE.format(since=since)))

    def _ended(self) -> None:
        self.bench.wait_idle()
        time.sleep(0.5)  # for the last acknowledgements


def main() -> None:
    """Parse the options and measure."""
    options = parse(
        __doc__,
        jobs=Size(60_000, 30_000, 3_000, "number of jobs"),
        rounds=Size(5, 2, 1, "number of rounds"),
        minutes=Size(20.0, 20.0, 20.0, "time limit: no round starts that would end later"),
        workers=Size((1, 2), (1, 2), (1, 2), "numbers of worker processes"),
        batch=Size(500, 500, 500, "batch size of Rota and the floor"),
        concurrency=Size(16, 16, 16, "concurrency of a worker"),
        rabbitmq=Size("own", "own", "own", "broker: own, 4 or cluster"),
    )
    with broker(options.rabbitmq):
        measure(options)


def measure(options: argparse.Namespace) -> None:
    """Measure the floor and Rota alternately. Each measurement of Rota follows one of the floor."""
    report = Report("pipeline", options)
    figures: dict[tuple[str, int], list[tuple[dict[str, float], dict[str, float]]]] = {}
    for _ in rounds(options, report):
        for kind, workers in product(CALLS, options.workers):
            reference = floor(options, "floor.py")
            reference |= {f"bundled_{name}": rate for name, rate in floor(options, "bundle.py").items()}
            report.log(f"floor {reference}")
            with open_bench() as bench:
                figures.setdefault((kind, workers), []).append(
                    (reference, Product(bench, options, kind, workers).measure())
                )
            report.log(f"{kind}, {workers} workers: {figures[kind, workers][-1][1]}")
    for phase in (*PHASES, "end_to_end_own", *(f"bundled_{phase}" for phase in PHASES)):
        report.add("floor, jobs/s", phase=phase, per_s=spread(f[phase] for pairs in figures.values() for f, _ in pairs))
    for (kind, workers), pairs in figures.items():
        for phase in PHASES:
            report.add(
                "Rota, jobs/s",
                handlers=kind,
                workers=workers,
                phase=phase,
                per_s=spread(p[phase] for _, p in pairs),
                of_floor=spread((p[phase] / f[phase] for f, p in pairs), 3),
                of_bundled=spread((p[phase] / f[f"bundled_{phase}"] for f, p in pairs), 3),
            )
    report.show()


if __name__ == "__main__":
    main()
