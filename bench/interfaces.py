"""Time single requests through Python, SQL, AMQP and the command line, in a small store and in a large one.

The store has that many jobs for tomorrow, and as many ended runs. Each figure is the median of several calls, in milliseconds.
*Bare* is one insert with psycopg, and for the command line a Python that only imports psycopg and Typer. bench/console.py
times the console.

    make bench BENCH=interfaces
"""

import asyncio
import statistics
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from common import ROTA, Report, Size, open_bench, output, parse
from handlers import noop
from rota import BrokerClient, Client, JobRef, after
lazy from common import Bench

CALL, ARGS, LATER = noop.call(a=1, b="hello"), '{"a": 1, "b": "hello"}', after("1d")
type Requests = dict[str, Callable[[JobRef], object]]
"""The functions of each feature. Each gets a new job that is not due."""


def in_python(client: Client) -> Requests:
    """Return the requests of a `Client`."""
    return {
        "submit": lambda _: client.submit(CALL, LATER),
        "submit with a job key": lambda job: client.submit(CALL, LATER, key=job.id[::-1]),
        "submit and wait": lambda _: client.wait(client.submit(CALL)),
        "signal": lambda job: client.signal(job, "yes"),
        "cancel": client.cancel,
        "update": lambda job: client.update(job, arg={"a": 2}),
        "pause": client.pause,
        "show": client.get,
        "explain": client.explain,
        "list jobs": lambda _: list(client.jobs(limit=50)),
        "list history": lambda _: list(client.runs(history=True, limit=50)),
        "status": lambda _: client.status(),
    }


def in_sql(bench: Bench) -> Requests:
    """Return the requests of the SQL functions."""
    submit = "select rota.submit('noop', %s, after => '1 day', key => %s)"
    return {
        "bare": lambda job: bench.db.execute("insert into bare values (%s, %s)", [job.id, ARGS]),
        "submit": lambda _: bench.value(submit, ARGS, None),
        "submit with a job key": lambda job: bench.value(submit, ARGS, job.id[::-1]),
        "signal": lambda job: bench.value("select rota.signal(%s, 'yes', 'true')", job.id),
    }


def over_amqp(client: BrokerClient, run: Callable[[Any], Any]) -> Requests:
    """Return the requests of a `BrokerClient`. `run` awaits one."""
    return {
        "submit": lambda _: run(client.submit(CALL, LATER)),
        "submit with a job key": lambda job: run(client.submit(CALL, LATER, key=job.id[::-1])),
        "submit and wait": lambda _: run(client.wait(run(client.submit(CALL)))),
        "signal": lambda job: run(client.signal(job, "yes")),
        "cancel": lambda job: run(client.cancel(job)),
    }


def on_command_line(bench: Bench) -> Requests:
    """Return the requests of the program `rota`."""

    def rota(words: list[str], job: JobRef) -> str:
        return output([ROTA, *(job.id if word == "JOB" else word for word in words)], env=bench.env)

    commands = {
        "submit": ["submit", "noop", "--args", ARGS, "--in", "1d"],
        "submit and wait": ["submit", "noop", "--args", ARGS, "--wait", "1m"],
        "signal": ["signal", "JOB", "yes", "true"],
        **{name: [name, "JOB"] for name in ("cancel", "pause", "show", "explain")},
        "list jobs": ["jobs"],
        "list history": ["runs", "--history"],
        "status": ["status"],
    }
    bare: Requests = {"bare": lambda _: output([sys.executable, "-c", "import psycopg, typer"])}
    return bare | {feature: partial(rota, words) for feature, words in commands.items()}


def median_ms(request: Callable[[JobRef], object], client: Client, calls: int) -> float:
    """Time a request."""
    seconds = []
    for job in client.submit_many([(CALL, LATER)] * calls):
        began = time.perf_counter()
        request(job)
        seconds.append(time.perf_counter() - began)
    return round(1000 * statistics.median(seconds), 2)


def measure(stored: int, calls: int, report: Report) -> None:
    """Time all requests in a new store."""
    with open_bench() as bench, bench.node("scheduler"), bench.node("worker"), asyncio.Runner() as runner:
        bench.db.execute("create table bare (id uuid primary key, args jsonb)")
        output([ROTA, "access", "allow", urlsplit(bench.broker).username, "submit,change"], env=bench.env)
        bench.submit(stored)
        bench.wait_idle()
        amqp = runner.run((opened := BrokerClient.open(bench.broker)).__aenter__())
        with Client.open(bench.store) as client:
            client.submit_many([(CALL, LATER)] * stored)
            ways = {"python": in_python(client), "sql": in_sql(bench), "amqp": over_amqp(amqp, runner.run)}
            ways["cli"] = on_command_line(bench)
            for feature in ("bare", *ways["python"]):
                figures = {
                    way: median_ms(requests[feature], client, 3 if way == "cli" else calls)
                    for way, requests in ways.items()
                    if feature in requests
                }
                report.add(f"{stored} jobs", feature=feature, **figures)
        runner.run(opened.__aexit__(None, None, None))


def main() -> None:
    """Parse the options and measure."""
    options = parse(
        __doc__,
        stored=Size(100_000, 100_000, 200, "jobs in the large store"),
        calls=Size(100, 30, 3, "calls of each request, except on the command line"),
    )
    report = Report("interfaces", options)
    for stored in (100, options.stored):
        measure(stored, options.calls, report)
    report.show()


if __name__ == "__main__":
    main()
