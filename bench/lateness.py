"""Measure how late jobs start at a steady rate, from the planned time to the start, by the store's clock.

The arrivals are planned in advance as a Poisson process, and no arrival waits for another one (open loop). A job's lateness
counts from its planned time even if the submitter was late, so stalls are fully visible. Three variants alternate:

- stored: the jobs are submitted in advance for their planned times
- live: each job is submitted at its planned time and due at once, with its own statement
- bare: the shortest possible path (bench/bare.py), as a reference

There is no warm-up: the first seconds count, too.

    make bench BENCH=lateness
    make bench BENCH="lateness --rates 100 --seconds 60"
"""

import multiprocessing
import random
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from itertools import product
from typing import NamedTuple, Protocol
lazy import argparse
lazy from multiprocessing.context import SpawnProcess
lazy from multiprocessing.queues import Queue
lazy from multiprocessing.sharedctypes import Synchronized
lazy from multiprocessing.synchronize import Semaphore

from bare import Begins, Inserts
from common import NAME, PATIENCE, Bench, Report, Size, new_urls, open_bench, parse, rounds, spread
from handlers import at, noop
from rota import Client
from rota import at as when

SHARES = {"p50_ms": 0.5, "p99_ms": 0.99, "p999_ms": 0.999, "max_ms": 1.0}
LATENESS = (
    "select extract(epoch from begun_at)::float8 - (args ->> 'planned')::float8 from rota.history where handler = 'at'"
)
CLOCK = "select extract(epoch from clock_timestamp())::float8"
AHEAD_SECONDS = 3.0
"""Time from the end of the preparations to the first planned time."""
START_SECONDS = 60.0
"""Time limit for the submitters to start and connect."""


def poisson(rate: float, seconds: float, rng: random.Random) -> list[float]:
    """Draw the planned times of a Poisson process, in seconds from its start."""
    times, now = [], rng.expovariate(rate)
    while now < seconds:
        times.append(now)
        now += rng.expovariate(rate)
    return times


class Shared(NamedTuple):
    """The state that the submitting processes share."""

    taken: Synchronized[int]
    """Number of arrivals that a process has taken."""
    ready: Semaphore
    """Each process releases it when it has connected."""
    start: Queue[float]
    """Sends the planned time of the first arrival to each process."""
    offset: float
    """Seconds by which the store's clock is ahead of this host's clock."""


class Arrivals:
    """Submits arrivals at their planned times from several processes. A free process takes the next arrival.

    Each process creates its client with `submitter(*where)`. All are connected before the first planned time.
    """

    def __init__(self, bench: Bench, submitters: int, submitter: Callable[..., Submitter], *where: str) -> None:
        self._context = multiprocessing.get_context("spawn")
        self._shared = Shared(
            self._context.Value("q", 0), self._context.Semaphore(0), self._context.Queue(), offset_of(bench)
        )
        self._submitters, self._submitter, self._where = submitters, submitter, where
        self._begun = time.monotonic()

    def submit(self, times: list[float]) -> None:
        """Submit all arrivals. `times` are seconds after the start, which comes shortly after all processes have connected."""
        taken, ready, start, offset = self._shared
        arguments = (times, self._shared, self._submitter, self._where)
        processes = [
            self._context.Process(target=submit_all, args=arguments, daemon=True) for _ in range(self._submitters)
        ]
        try:
            for process in processes:
                process.start()
            connected = 0
            while connected < len(processes):
                connected += ready.acquire(timeout=0.1)
                self._check(processes, START_SECONDS, f"{connected} of {len(processes)} submitters have connected")
            first = time.time() + offset + AHEAD_SECONDS
            for _ in processes:
                start.put(first)
            seconds = AHEAD_SECONDS + times[-1] + PATIENCE
            while any(process.is_alive() for process in processes):
                time.sleep(0.1)
                self._check(processes, START_SECONDS + seconds, f"{taken.value:,} of {len(times):,} arrivals")
        finally:
            for process in processes:
                process.kill()

    def _check(self, processes: list[SpawnProcess], seconds: float, progress: str) -> None:
        """End the benchmark if a submitter has failed or all together take too long."""
        if failed := [process.exitcode for process in processes if process.exitcode]:
            raise SystemExit(f"bench: a submitter exited with {failed[0]}; {progress}")
        if time.monotonic() > self._begun + seconds:
            raise SystemExit(f"bench: the submitters took longer than {seconds:.0f} s; {progress}")


def submit_all(times: list[float], shared: Shared, submitter: Callable[..., Submitter], where: tuple[str, ...]) -> None:
    """Submit arrivals in one process until none is left."""
    taken, ready, start, offset = shared
    with closing(submitter(*where)) as submitting:
        ready.release()
        first = start.get(timeout=START_SECONDS)
        while True:
            with taken.get_lock():
                number = taken.value
                taken.value += 1
            if number >= len(times):
                return
            planned = first + times[number]
            time.sleep(max(0.0, planned - offset - time.time()))
            submitting.submit(number, planned)


class Submitter(Protocol):
    """The client of a submitting process."""

    def submit(self, number: int, planned: float) -> object:
        """Submit one arrival."""

    def close(self) -> None:
        """Close all connections."""


class Live:
    """Submits jobs with Rota's client, which is already connected."""

    def __init__(self, store: str) -> None:
        self._client = Client.open(store)
        self._client.submit(noop.call(a=1, b="connects"))

    def submit(self, _: int, planned: float) -> None:
        """Submit one job that is due at once."""
        self._client.submit(at.call(planned=planned))

    def close(self) -> None:
        """Close the connection."""
        self._client.close()


def offset_of(bench: Bench) -> float:
    """Return by how many seconds the store's clock is ahead. Of ten queries, the fastest one counts."""
    found = []
    for _ in range(10):
        before = time.time()
        store = bench.value(CLOCK)
        found.append((time.time() - before, store - (time.time() + before) / 2))
    return float(min(found)[1])


@contextmanager
def nodes(bench: Bench, *, wanted: int = 2) -> Iterator[None]:
    """Run a scheduler and a worker, and warm them up with some jobs."""
    with bench.node("scheduler"), bench.node("worker"):
        bench.wait("nodes", lambda: bench.value("select count(*) from rota.member where state = 'live'") == wanted)
        bench.submit(100)
        bench.wait_idle()
        yield


def stored(bench: Bench, options: argparse.Namespace, times: list[float]) -> list[float]:
    """Measure jobs that were submitted in advance."""
    with nodes(bench), Client.open(bench.store) as client:
        start = bench.value(CLOCK) + AHEAD_SECONDS + len(times) / 3000
        items = [(at.call(planned=start + t), when(datetime.fromtimestamp(start + t, UTC))) for t in times]
        for n in range(0, len(items), 1000):
            client.submit_many(items[n : n + 1000])
        if bench.value(CLOCK) > start:
            raise SystemExit(f"bench: the first jobs were due before all {len(times)} were stored: use fewer --seconds")
        time.sleep(max(0.0, start + options.seconds - bench.value(CLOCK)))
        bench.wait_idle()
    return [late for (late,) in bench.db.execute(LATENESS)]


def live(bench: Bench, options: argparse.Namespace, times: list[float]) -> list[float]:
    """Measure jobs that are submitted when they are due."""
    with nodes(bench):
        Arrivals(bench, options.submitters, Live, bench.store).submit(times)
        bench.wait_idle()
    return [late for (late,) in bench.db.execute(LATENESS)]


def bare(bench: Bench, options: argparse.Namespace, times: list[float]) -> list[float]:
    """Measure the same arrivals with the bare round trip."""
    with new_urls(name=f"{NAME}_bare") as (store, broker), closing(Begins(store, broker)) as begins:
        Arrivals(bench, options.submitters, Inserts, store, broker).submit(times)
        begins.wait(len(times), PATIENCE)
        return begins.lateness()


def shares(late: list[float]) -> dict[str, float]:
    """Return percentiles by nearest rank, in ms."""
    late = sorted(late)
    return {name: late[min(len(late) - 1, int(share * len(late)))] * 1000 for name, share in SHARES.items()}


def main() -> None:
    """Measure the three variants alternately at each rate, with the same arrivals within a round."""
    options = parse(
        __doc__,
        rates=Size((100, 1_000), (100, 1_000), (50, 200), "arrivals per second"),
        seconds=Size(25.0, 10.0, 3.0, "length of each measurement in seconds"),
        rounds=Size(3, 2, 1, "number of rounds"),
        minutes=Size(12.0, 12.0, 12.0, "time limit: no round starts that would end later"),
        submitters=Size(4, 4, 4, "submitting processes for live and bare"),
        seed=Size(1, 1, 1, "seed for the arrivals"),
    )
    report, rng = Report("lateness", options), random.Random(options.seed)
    found: dict[tuple[int, str], list[dict[str, float]]] = {}
    times: list[float] = []
    for _ in rounds(options, report):
        for rate, way in product(options.rates, (bare, stored, live)):
            times = poisson(rate, options.seconds, rng) if way is bare else times
            with open_bench() as bench:
                late = way(bench, options, times)
            if len(late) != len(times):
                raise SystemExit(f"bench: only {len(late)} of {len(times)} arrivals started")
            found.setdefault((rate, way.__name__), []).append(shares(late))
            report.log(f"{rate}/s {way.__name__}: {found[rate, way.__name__][-1]}")
    for (rate, way_name), measured in found.items():
        reference = found[rate, "bare"]
        report.add(
            "lateness, ms",
            per_s=rate,
            way=way_name,
            **{name: spread((each[name] for each in measured), 2) for name in SHARES},
            p99_of_bare=spread((a["p99_ms"] / b["p99_ms"] for a, b in zip(measured, reference, strict=True)), 2),
        )
    report.show()


if __name__ == "__main__":
    main()
