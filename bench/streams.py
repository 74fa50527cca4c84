"""Measure the streams of runs.

rate        --runs runs emit at once, in turns with as many workflows of DBOS. Both have two processes. Rota's time lasts from the submit
            until all runs have ended, and so have stored their values. DBOS is installed into .rota/dbos, and its workflows are called directly.
delay       the time from `ctx.emit` until a reader in another process has the value. Each run has one reader, and emits 50 values a
            second. A lone run then emits two a second.

make bench BENCH=streams
"""

import asyncio
import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
lazy import argparse

import streams_app
from common import ROOT, Bench, Report, Size, chosen, new_urls, open_bench, output, parse, rounds, spread
from everyday import LIVE, WORKERS, check
from rota import AsyncClient, Client
from servers import Missing, venv
from steps import DBOS
lazy from rota import JobRef

NAME = "rota_bench_streams"


@contextmanager
def fleet(runs: int) -> Iterator[Bench]:
    """Run a scheduler, and workers with a slot for each run."""
    with open_bench(name=NAME) as bench, ExitStack() as nodes:
        bench.env |= {"ROTA_APP": "streams_app:app", "ROTA_CONCURRENCY": str(runs // WORKERS)}
        for kind in ("scheduler", *["worker"] * WORKERS):
            nodes.enter_context(bench.node(kind))
        bench.wait("all nodes", lambda: bench.value(LIVE) == 1 + WORKERS)
        yield bench


def flood(bench: Bench, runs: int, values: int) -> tuple[float, float]:
    """Return how many values a second the runs store, and how many one reader then reads."""
    with Client.open(bench.store) as client:
        begun = time.monotonic()
        jobs = client.submit_many([streams_app.floods.call(values)] * runs)
        bench.wait(
            "the runs", lambda: not bench.value("select count(*) + (select count(*) from rota.job) from rota.run"), 0.02
        )
        stored = time.monotonic()
        check(
            "values", sum(item.kind == "value" for job in jobs for item in client.stream(job)), expected=runs * values
        )
        return runs * values / (stored - begun), runs * values / (time.monotonic() - stored)


def rate(options: argparse.Namespace, report: Report) -> None:
    """Compare streams with those of DBOS."""
    try:
        venv.ensure_tools(DBOS, ROOT / "bench" / "requirements-dbos.txt")
    except Missing as error:
        raise SystemExit(f"bench: cannot measure DBOS: {error}") from None
    script, sizes = ROOT / "bench" / "peers" / "dbos_streams.py", (options.runs, options.values // 10, WORKERS)
    ours, theirs = [], []
    for _ in rounds(options, report):
        with fleet(options.runs) as bench:
            flood(bench, options.runs, 1)
            ours.append(flood(bench, options.runs, options.values))
        with new_urls(name=NAME) as (store, _):
            theirs.append(float(output([DBOS / "bin" / "python", script, store, *sizes])))
    written, read = zip(*ours, strict=True)
    ratios = (one / other for one, other in zip(written, theirs, strict=True))
    report.add("values/s", rota=spread(written), dbos=spread(theirs), ratio=spread(ratios, 1), read=spread(read))


async def delays(store: str, runs: int, values: int, pause: float) -> list[float]:
    """Return the delay of each value in milliseconds."""

    async def read(job: JobRef) -> list[float]:
        return [1000 * (time.time() - item.value) async for item in client.stream(job) if item.kind == "value"]

    async with AsyncClient.open(store) as client:
        jobs = await client.submit_many([streams_app.trickles.call(values, pause)] * runs)
        return [each for own in await asyncio.gather(*map(read, jobs)) for each in own]


def delay(options: argparse.Namespace, report: Report) -> None:
    """Measure how late values reach their readers."""
    with fleet(options.runs) as bench:
        for runs, pause in ((options.runs, 0.02), (1, 0.5)):
            values = max(2, round(options.seconds / pause))
            found = [asyncio.run(delays(bench.store, runs, values, pause)) for _ in rounds(options, report)]
            p50, p99 = ([statistics.quantiles(each, n=100, method="inclusive")[n] for each in found] for n in (49, 98))
            report.add("ms to the reader", runs=runs, per_s=round(runs / pause), p50=spread(p50, 1), p99=spread(p99, 1))


def main() -> None:
    """Parse the options and measure."""
    measures = {"rate": rate, "delay": delay}
    everything = ",".join(measures)
    options = parse(
        __doc__,
        runs=Size(100, 100, 4, "number of runs that emit at once"),
        values=Size(1_000, 1_000, 20, "number of values of each; DBOS gets a tenth"),
        seconds=Size(5.0, 5.0, 0.2, "how long the runs emit for `delay`"),
        rounds=Size(3, 1, 1, "number of rounds"),
        minutes=Size(10.0, 10.0, 10.0, "time limit: no round starts that would end later"),
        only=Size(everything, everything, everything, "what to measure"),
    )
    report = Report("streams", options)
    for name in chosen("--only", options.only, list(measures)):
        measures[name](options, report)
    report.show()


if __name__ == "__main__":
    main()
