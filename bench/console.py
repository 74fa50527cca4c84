"""Measure how fast the console answers, and how much of the store each page reads, with millions of jobs and ended runs.

It fills one store with a tenth of the rows, and one with all of them. A page `holds` if it takes under 300 ms in the large store,
or at most twice its time in the small one.

Each request goes to a new console in this process, so no cache answers it. The times leave out the opening of
connections, the HTTP server and the browser. `buffers` are the pages of 8 kB that Postgres read for one request,
most of them from memory. With many schedules, the first page of the forecast only shows its progress, so the time until the
forecast is complete has a table of its own.

    make bench BENCH=console
    make bench BENCH="console --ended 100000 --pages forecast"
"""

import asyncio
import json
import random
import statistics
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlencode
lazy import argparse

from common import PATIENCE, Bench, Report, Size, open_bench, own_postgres, parse
from handlers import noop
from rota import Client, Submission, cron, every
from rota.cli.web.access import Access
from rota.cli.web.connections import CONNECTIONS
from rota.cli.web.server import console
from rota.sched.model.dead import cause_of
from rota.sched.node.settings import Settings
from rota.sched.node.trends import Trends
from rota.sched.store.transaction import ping
from statements import Counted, Statements
from stock import end as store_ended
from stock import store

DAYS = 5
REASON = "its only attempt failed with ValueError: user 7 is unknown"
DEAD = """
insert into rota.dead (job_id, scheduled_for, died_at, reason, part, queue, handler, args, attempt, losses, due_at, claimed_at, errors)
select gen_random_uuid(), at, at, 'its only attempt failed with ValueError: user ' || n || ' is unknown', 0, 'q' || n %% 4, 'noop',
  '{"a": 1}', 1, 0, at, at, jsonb_build_array(jsonb_build_object('type', 'ValueError', 'traceback', repeat('line of code ', 200)))
from (select n, now() - make_interval(secs => n) as at from generate_series(1, %(runs)s::int) n) x
"""


MEMBER = """
insert into rota.member (kind, state, host, pid, version, started_at, beat_at, ended_at, stats, trends)
values ('worker', 'left', 'bench', 1, '0', to_timestamp(%(start)s), to_timestamp(%(end)s), to_timestamp(%(end)s), '{}', %(trends)s::jsonb)
"""
KEYS = """
insert into rota.key (scope, key, job_id, request, until)
select '', 'invoice-' || id, id, '', to_timestamp(('x' || left(replace(id::text, '-', ''), 12))::bit(48)::bigint / 1000.0) + interval '7 days'
from (select id from rota.job union all (select job_id from rota.history order by ended_at desc limit 100000)) x order by id
on conflict do nothing
"""
TICKS = """
insert into rota.history (ended_at, job_id, scheduled_for, outcome, queue, handler, args, attempt, losses, due_at, claimed_at, begun_at)
select at, id, at, 'succeeded', queue, handler, args, 1, 0, at, at, at
from rota.job, lateral (select scheduled_for - n * interval '1 min' as at from generate_series(1, %(ticks)s::int) n) x
where name = 'minutely' and at >= %(day)s::date::timestamp at time zone 'utc' and at < %(day)s::date::timestamp at time zone 'utc' + interval '1 day'
"""
_MOVED = """
with moved as (delete from rota.job where id in (select member from rota.need where place % 100 between {} and {}) returning *)
insert into rota.{} (job_id, scheduled_for, queue, handler, args, attempt, losses, due_at, claimed_at, {})
select id, scheduled_for, queue, handler, args, 1, 0, now(), now(), {} from moved order by random()
"""
PROGRESS = (
    _MOVED.format(0, 48, "history", "ended_at, outcome", "now(), 'succeeded'"),
    _MOVED.format(49, 49, "dead", "part, died_at, reason", "part, now(), 'no'"),
    _MOVED.format(50, 59, "run", "part, state, dispatch", "part, 'waiting', 1"),
    "update rota.need set outcome = 'succeeded' where place % 100 <= 48",
)
TENANTS = """
update rota.job set tenant = case when get_byte(uuid_send(id), 14) < 128 then 'large' else 't' || get_byte(uuid_send(id), 14) end,
  args = jsonb_build_object('a', 1, 'b', 'ORD-' || (random() * 1e6)::int)
where handler = 'noop' and schedule is null and queue ~ '^q[0-9]'
"""
"""Gives half of the jobs to one tenant, and the others to 128 small ones."""
LIMIT_MS, GROWTH = 300, 2
DEPLOYS = 4
HANDLERS = 40


def add_workers(bench: Bench, workers: int) -> None:
    """Store the rows of a day's workers, which each deploy has replaced. Each has run all handlers all the time."""
    chance, now, life = random.Random(0), time.time(), 86_400 // DEPLOYS
    clock = [now]
    for deploy in range(DEPLOYS):
        start, trends = now - (deploy + 1) * life, Trends(lambda: clock[0])
        for second in range(0, life, 60):
            clock[0] = start + second
            numbers = chance.choices(range(HANDLERS), k=200)
            trends.ran([f"handler_{n}" for n in numbers], [chance.lognormvariate(n / 8 - 4, 0.5) for n in numbers])
            trends.failed(f"handler_{numbers[0]}", dead=False)
            trends.started([f"q{n}" for n in range(4)], [chance.expovariate(10) for _ in range(4)])
        packed = json.dumps({"app": "bench", **trends.packed(final=True)})
        for _ in range(workers):
            bench.db.execute(MEMBER, {"start": start, "end": start + life, "trends": packed})


def add_batch(bench: Bench, members: int) -> None:
    """Store a batch half way through. Its members have moved on in random order, and a scheduler has noted the successes."""
    with Client.open(bench.store, timeout="10m") as client:
        client.submit(noop.call(0, "last"), needs=[noop.call(n, "hello") for n in range(members)], key="batch")
    for statement in PROGRESS:
        bench.db.execute(statement)


def addresses(job: str) -> dict[str, str]:
    """Return the pages to measure."""
    yesterday, tomorrow = (f"{datetime.now(UTC) + timedelta(days=n):%Y-%m-%dT%H:%M:%SZ}" for n in (-1, 1))
    ended = {"list": "ended"}
    return {
        "now": "/",
        "schedules": "/schedules",
        "schedules of a tenant": "/schedules?tenant=t200",
        "search in schedules": "/schedules?search=S777",
        "search everywhere": "/find?q=123456",
        "live runs": "/runs",
        "ended runs": f"/runs?{urlencode(ended)}",
        "ended runs of yesterday": f"/runs?{urlencode({**ended, 'until': yesterday})}",
        "ended runs after a quiet day": f"/runs?{urlencode({**ended, 'until': tomorrow})}",
        "search for an argument": f"/runs?{urlencode({**ended, 'arg': 'a=7'})}",
        "search for an error": f"/runs?{urlencode({**ended, 'error': 'timeout'})}",
        "upcoming jobs": "/runs?list=upcoming",
        "upcoming jobs of a queue": "/runs?list=upcoming&queue=q1",
        "upcoming jobs of a large tenant": "/runs?list=upcoming&tenant=large",
        "upcoming jobs of a small tenant": "/runs?list=upcoming&tenant=t200",
        "search in upcoming jobs": "/runs?list=upcoming&search=123456",
        "dead runs": "/runs?list=dead",
        "causes of death": "/dead",
        "runs of a cause": f"/runs?{urlencode({'list': 'dead', 'cause': cause_of(REASON)})}",
        "queues": "/queues",
        "handlers": "/handlers",
        "forecast": "/load",
        "one job": f"/job?{urlencode({'id': job})}",
        "a schedule's gaps": "/job?id=minutely",
        "a batch": "/job?id=batch",
        "a batch's dead members": "/members?id=batch&state=dead",
    }


@asynccontextmanager
async def new_console(bench: Bench) -> AsyncIterator[Callable[[str], Awaitable[bytes]]]:
    """Yield a function that returns a page of a console whose caches are empty at first."""
    app = console(Settings(store=bench.store), Access("127.0.0.1"))

    async def get(address: str) -> bytes:
        path, _, query = address.partition("?")
        sent: list[Any] = []

        async def send(message: Any) -> None:
            sent.append(message)

        request = {"method": "GET", "path": path, "query_string": query.encode(), "headers": [(b"host", b"localhost")]}
        await app({"type": "http", **request}, asyncio.Queue().get, send)
        assert sent[0]["status"] == 200, (address, sent[0]["status"])
        return b"".join(message.get("body", b"") for message in sent)

    async with app.router.lifespan_context(app):
        for _ in range(CONNECTIONS):
            await app.state.desk.client.run(ping())
        yield get


def fill(bench: Bench, options: argparse.Namespace, share: int, report: Report) -> None:
    """Store all rows, or one in `share`."""
    add_batch(bench, max(1, options.members // share))
    store(bench.db, options.jobs // share, due=False, progress=report.log)
    bench.db.execute(TENANTS)
    days = [datetime.now(UTC).date() - timedelta(days=ago) for ago in range(DAYS)]
    for day in days:
        store_ended(bench.db, options.ended // share // DAYS, day, progress=report.log)
    bench.db.execute(DEAD, {"runs": options.dead // share})
    add_workers(bench, options.workers)
    with Client.open(bench.store, timeout="10m") as client:
        client.submit_many(
            Submission(
                noop.call(n, "hello"), cron(f"0 {n % 3} * * *", tz="Europe/Paris"), name=f"s{n}", tenant=f"t{n % 256}"
            )
            for n in range(max(2, options.schedules // share))
        )
        client.submit(noop.call(1, "hello"), every("1m"), name="minutely")
    for day in days:
        bench.db.execute(TICKS, {"ticks": DAYS * 1440, "day": day})
    bench.db.execute(KEYS)
    bench.db.execute("vacuum full rota.job")  # removes the gaps that the update of the tenants has left
    bench.db.execute("vacuum analyze")


def main(options: argparse.Namespace) -> None:
    """Fill each store, and open each page."""
    pages = {name: address for name, address in addresses("s1").items() if options.pages in name}
    with own_postgres(max_wal_size="8GB", checkpoint_timeout="1h") as server:
        report, tenth = Report("console", options, server.url), {}
        for share in (10, 1):
            with open_bench(server.url) as bench:
                fill(bench, options, share, report)
                statements = Statements(bench.db)
                for name, address in pages.items():
                    found = asyncio.run(measure(bench, statements, address, options.requests))
                    if share > 1:
                        tenth[name] = found["p50_ms"]
                        continue
                    holds = found["p50_ms"] < LIMIT_MS or found["p50_ms"] <= GROWTH * tenth[name]
                    report.add("pages", page=name, **found, tenth_ms=tenth[name], holds=holds)
                if "forecast" in pages:
                    report.add("forecast", schedules=options.schedules // share, s=asyncio.run(whole_forecast(bench)))
    report.show()


async def measure(bench: Bench, statements: Statements, address: str, requests: int) -> dict[str, float]:
    """Open a page several times."""
    took, size = [], 0
    for n in range(requests + 1):
        if n == 1:
            statements.reset()  # the first request imports modules and compiles templates
        async with new_console(bench) as get:
            begun = time.perf_counter()
            size = len(await get(address))
            took.append((time.perf_counter() - begun) * 1000)
    read = sum(statements.read().values(), Counted())
    return {
        "p50_ms": round(statistics.median(took[1:]), 1),
        "worst_ms": round(max(took[1:]), 1),
        "buffers": round(read.buffers / requests),
        "kB": round(size / 1000),
    }


async def whole_forecast(bench: Bench) -> float:
    """Return the seconds until the forecast has its chart."""
    async with new_console(bench) as get:
        begun = time.perf_counter()
        while b"<figure" not in await get("/load"):
            assert time.perf_counter() - begun < PATIENCE
            await asyncio.sleep(0.2)
        return round(time.perf_counter() - begun, 1)


if __name__ == "__main__":
    main(
        parse(
            __doc__,
            jobs=Size(1_000_000, 100_000, 2_000, "jobs stored for later"),
            ended=Size(1_000_000, 100_000, 10_000, "ended runs"),
            dead=Size(100_000, 10_000, 500, "dead runs"),
            schedules=Size(100_000, 10_000, 100, "schedules"),
            members=Size(100_000, 10_000, 500, "members of a batch"),
            workers=Size(16, 16, 2, "workers at a time"),
            requests=Size(5, 3, 1, "requests for each page"),
            pages=Size("", "", "", "measure only the pages with this text in their name"),
        )
    )
