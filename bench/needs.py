"""Measure jobs that wait for jobs: a large batch, the steps of a chain, plain jobs next to many waiting batches, and children.

One scheduler and one worker run no-op handlers. Each case has its counterpart with plain jobs in the same round, on a new store.
A rate counts from the first claim to the last end. The idle load is that of both nodes and Postgres.

    make bench BENCH="needs --short"
"""

import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise, product
lazy import argparse

from common import Bench, Report, Size, chosen, open_bench, own_postgres, parse, server_pids, spread
from handlers import anoop, calls_all, calls_one, live, times
from rota import Client, Submission, after
from usage import usage
lazy from rota import Call, JobRef

CASES = ("batch", "chain", "beside", "children")
RATE = "select count(*) / extract(epoch from max(ended_at) - min(claimed_at))::float8 from rota.history where handler = 'anoop'"
LAST_STEP = """
select extract(epoch from max(begun_at) filter (where handler = 'live') - max(ended_at) filter (where handler = 'anoop'))::float8
from rota.history
"""
QUIET_SECONDS = 20.0
CHILDREN = 1000


@contextmanager
def members(bench: Bench) -> Iterator[list[int]]:
    """Run a worker, and then a scheduler. Yields their pids."""
    with bench.node("worker") as worker:
        bench.wait("the worker", lambda: bench.value("select count(*) from rota.handler"))
        with bench.node("scheduler") as scheduler:
            yield [worker, scheduler]


def call() -> Call:
    """A job that does nothing."""
    return anoop.call(a=1, b="hello")


def drain(bench: Bench) -> float:
    """Run the stored jobs, and return their rate."""
    bench.db.execute("vacuum analyze")
    bench.db.execute("checkpoint")
    with members(bench):
        bench.wait_idle()
    return float(bench.value(RATE))


def batch(options: argparse.Namespace) -> dict[str, float]:
    """Run the same jobs alone, and as the members of one batch."""
    with open_bench() as bench:
        bench.submit(options.jobs, call)
        plain = drain(bench)
    with open_bench() as bench, Client.open(bench.store) as client:
        began = time.monotonic()
        last = client.submit(live.call(), needs=[call() for _ in range(options.jobs)])
        took = time.monotonic() - began
        bench.db.execute("vacuum analyze")
        bench.db.execute("checkpoint")
        with members(bench):
            bench.wait_idle()
            client.wait(last, 300)
        rate, delay = bench.value(RATE), bench.value(LAST_STEP)
    return {"plain_per_s": plain, "of_plain": rate / plain, "last_step_ms": 1000 * delay, "submit_s": took}


def chain(options: argparse.Namespace) -> dict[str, float]:
    """Compare the time from the end of one handler to the start of the next with the time from a submit to the start.

    The jobs follow each other through `needs`, and then through one order key.
    """
    figures = {}
    with open_bench() as bench, Client.open(bench.store) as client, members(bench):
        lags = []
        for _ in range(options.steps):
            began = time.time()
            lags.append(client.wait(client.submit(times.call(0.0)))[0] - began)
        figures["live_ms"] = 1000 * statistics.median(lags)
        lengths = (("empty", 0.0, options.steps), ("1s", 1.0, options.steps // 10))
        for (length, seconds, steps), key in product(lengths, (None, "one")):
            name = f"{length}_ordered" if key else length
            refs = [client.submit(times.call(0.0), after("1h"), order_key=key)]
            for n in range(steps):  # lengths that differ, so that the ends do not keep step with the scheduler's looks
                step_call = times.call(seconds * (0.8 + 0.4 * n / steps))
                refs.append(client.submit(step_call, order_key=key, needs=None if key else [refs[-1]]))
            client.update(refs[0].id, after(0))
            client.wait(refs[-1], 300)
            spans = [client.wait(ref) for ref in refs]
            step = 1000 * statistics.median(second[0] - first[1] for first, second in pairwise(spans))
            figures |= {f"{name}_step_ms": step, f"{name}_step_by_live": step / figures["live_ms"]}
    return figures


def beside(options: argparse.Namespace) -> dict[str, float]:
    """Run plain jobs next to waiting batches of one member, and next to as many jobs that are stored for later.

    The difference is smaller than the machine's drift, so both stores stay up, and alternate in short rounds.
    """
    benches, pids = dict[str, Bench](), dict[str, list[int]]()
    with ExitStack() as stack:
        for name in ("stored", "waiting"):
            server = stack.enter_context(own_postgres(f"bench-{name}"))
            bench = benches[name] = stack.enter_context(open_bench(server.url, f"rota_bench_{name}"))
            later = (live.call(), after("30d"))
            batches = [Submission(live.call(), needs=[later]) for _ in range(options.jobs)]
            with Client.open(bench.store) as client:
                client.submit_many(batches if name == "waiting" else [later] * 2 * options.jobs)
            bench.db.execute("vacuum analyze")
            pids[name] = [*stack.enter_context(members(bench)), server_pids(server)["postgres"]]
        time.sleep(QUIET_SECONDS)
        before = {name: sum(usage(pid).cpu for pid in each) for name, each in pids.items()}
        time.sleep(options.seconds)
        used = {name: sum(usage(pid).cpu for pid in each) - before[name] for name, each in pids.items()}
        rates: dict[str, list[float]] = {name: [] for name in benches}
        for name in ("stored", "waiting", "waiting", "stored") * 3:
            rates[name].append(one_turn(benches[name], options.jobs // 3))
    figures = {f"idle_percent_{name}": 100 * used[name] / options.seconds for name in benches}
    figures |= {f"{name}_per_s": statistics.harmonic_mean(rates[name]) for name in benches}
    return figures | {"of_stored": figures["waiting_per_s"] / figures["stored_per_s"]}


def one_turn(bench: Bench, jobs: int) -> float:
    """Give running members a backlog of plain jobs, and return its rate."""
    with Client.open(bench.store) as client:
        client.pause_queue(call().queue or "")
        bench.db.execute("truncate rota.history")
        bench.submit(jobs, call)
        bench.db.execute("checkpoint")
        client.resume_queue(call().queue or "")
    bench.wait_idle()
    return float(bench.value(RATE))


def children(options: argparse.Namespace) -> dict[str, float]:
    """Compare `call_all` with a batch, each from its submit to its result. Compare one `ctx.call` with a submit and its `wait`."""
    with open_bench() as bench, Client.open(bench.store) as client, members(bench):

        def seconds(submit: Callable[[], JobRef]) -> float:
            began = time.monotonic()
            client.wait(submit(), 300)
            return time.monotonic() - began

        shapes = {
            "batch": lambda: client.submit(live.call(), needs=[call() for _ in range(CHILDREN)]),
            "call_all": lambda: client.submit(calls_all.call(CHILDREN)),
        }
        rounds = [[seconds(submit) for submit in shapes.values()] for _ in range(4)][1:]
        of_batch, of_call = map(statistics.median, zip(*rounds, strict=True))
        pairs = [
            (seconds(lambda: client.submit(call())), client.wait(client.submit(calls_one.call())))
            for _ in range(options.steps)
        ]
    waited, called = map(statistics.median, zip(*pairs, strict=True))
    rates = {"children_per_s": CHILDREN / of_call, "of_batch": of_batch / of_call}
    return rates | {"call_ms": 1000 * called, "call_by_wait": called / waited}


def main() -> None:
    """Measure the cases in rounds."""
    every = ",".join(CASES)
    options = parse(
        __doc__,
        jobs=Size(100_000, 100_000, 2000, "members of the batch, waiting batches, and plain jobs"),
        steps=Size(200, 100, 20, "steps of the chain"),
        seconds=Size(60.0, 15.0, 2.0, "length of the measurement of the idle load"),
        rounds=Size(5, 3, 1, "rounds"),
        cases=Size(every, every, every, "cases to run"),
    )
    report = Report("needs", options)
    for name in chosen("--cases", options.cases, CASES):
        results = []
        for _ in range(options.rounds):
            results.append({"batch": batch, "chain": chain, "beside": beside, "children": children}[name](options))
            report.log(f"{name}: {results[-1]}")
        report.add(name, **{figure: spread((each[figure] for each in results), 2) for figure in results[0]})
    report.show()


if __name__ == "__main__":
    main()
