"""Measure single jobs on a quiet scheduler and worker, alternating with PgQueuer.

All times count from the call of `submit`.

    shape        until                                             baseline
    pgqueuer     the start of PgQueuer's handler
    start        the start of the handler                          pgqueuer
    wait         `client.wait` has returned the result             start
    pooled       the start of the handler, all behind PgBouncer    start
    direct       the same, with ROTA_STORE_DIRECT                  start
    direct_wait  `client.wait` has returned there                  wait

A job follows the one before after 30 to 70 ms, and in `pooled` after ten times as long. `idle_cpu` is the share of a core that the
scheduler and the worker use without jobs.

    make bench BENCH=latency
"""

import os
import random
import statistics
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from common import ROOT, Report, Size, chosen, end, new_urls, open_bench, output, parse, rounds, spread
from handlers import started
from rota import Client
from rota.sched.store import open_store
from servers import PgBouncer, venv
from usage import usage

PEERS = ROOT / ".rota" / "peers"
WARM_UP = 30
IDLE_SECONDS = 5.0
BASELINES = {"start": "pgqueuer", "wait": "start", "pooled": "start", "direct": "start", "direct_wait": "wait"}

Figures = dict[str, float]


def pauses(jobs: int) -> list[float]:
    return [random.uniform(0.03, 0.07) for _ in range(WARM_UP + jobs)]


def percentiles(seconds: list[float]) -> Figures:
    cuts = statistics.quantiles(seconds[WARM_UP:], n=100, method="inclusive")
    return {"p50_ms": cuts[49] * 1000, "p99_ms": cuts[98] * 1000}


def pgqueuer(jobs: int) -> Figures:
    python, folder = PEERS / "bin" / "python", ROOT / "bench" / "peers"
    with new_urls() as (store, _):
        env = {**os.environ, "BENCH_STORE": store, "BENCH_TALLY": str(PEERS)}
        output([python, "-c", "import pgqueuer_app as app; app.prepare()"], env, folder)
        with subprocess.Popen([python, "pgqueuer_app.py"], env=env, cwd=folder, stdout=subprocess.PIPE) as worker:
            try:
                output(
                    [python, "-c", f"import pgqueuer_app as app; app.pings({[3.0, *pauses(jobs)[1:]]})"], env, folder
                )
                assert worker.stdout is not None
                return percentiles([float(worker.stdout.readline()) for _ in range(WARM_UP + jobs)])
            finally:
                end(worker)


def rota(
    jobs: int, *, waits: bool = False, pooled: bool = False, direct: bool = False, broker: str = "rabbitmq"
) -> Figures:
    polls = pooled and not direct
    with open_bench(broker=broker) as bench, ExitStack() as stack:
        if pooled:
            pooler = PgBouncer(ROOT / ".rota" / "bench-pgbouncer", bench.store)
            stack.callback(pooler.destroy)
            pooler.start()
            bench.env["ROTA_STORE"] = pooler.url
        bench.env["ROTA_STORE_DIRECT"] = bench.store if direct else ""
        pids = [stack.enter_context(bench.node(kind)) for kind in ("scheduler", "worker")]
        client = stack.enter_context(Client(open_store(bench.env["ROTA_STORE"], bench.env["ROTA_STORE_DIRECT"])))
        client.wait(client.submit(started.call()))
        sent, waited = {}, []
        for n, pause in enumerate(pauses(jobs // 10 if polls else jobs)):
            time.sleep(pause * 10 if polls and n >= WARM_UP else pause)
            now = time.time()
            job = client.submit(started.call())
            sent[job] = now
            if waits:
                client.wait(job.id)
                waited.append(time.time() - now)
        figures = percentiles(waited or [client.wait(job) - at for job, at in sent.items()])
        before = sum(usage(pid).cpu for pid in pids)
        time.sleep(IDLE_SECONDS)
        return figures | {"idle_cpu": (sum(usage(pid).cpu for pid in pids) - before) / IDLE_SECONDS}


def main() -> None:
    options = parse(
        __doc__,
        jobs=Size(300, 200, 20, "number of jobs; in `pooled`, a tenth"),
        rounds=Size(5, 1, 1, "number of rounds"),
        minutes=Size(15.0, 15.0, 15.0, "time limit: no round starts that would end later"),
        shapes=Size("all", "all", "all", "shapes to measure"),
    )
    venv.ensure_tools(PEERS, ROOT / "bench" / "requirements-peers.txt")
    shapes: dict[str, Callable[[int], Figures]] = {
        "pgqueuer": pgqueuer,
        "start": rota,
        "wait": partial(rota, waits=True),
        "pooled": partial(rota, pooled=True),
        "direct": partial(rota, pooled=True, direct=True),
        "direct_wait": partial(rota, pooled=True, direct=True, waits=True),
    }
    if options.shapes != "all":
        shapes = {name: shapes[name] for name in chosen("--shapes", options.shapes, list(shapes))}
    report = Report("latency", options)
    results = [{name: measure(options.jobs) for name, measure in shapes.items()} for _ in rounds(options, report)]
    for name in shapes:
        row = {figure: spread((each[name][figure] for each in results), 3) for figure in results[0][name]}
        if (baseline := BASELINES.get(name, "")) in shapes:
            row["ratio"] = spread((each[name]["p50_ms"] / each[baseline]["p50_ms"] for each in results), 2)
        report.add("latency", shape=name, **row)
    report.show()


if __name__ == "__main__":
    main()
