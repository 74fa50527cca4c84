"""Time the features for schedules and tenants through each interface, at a usual size and at ten times that.

Each store has one tenant with `size` schedules, whose expressions, zones and names are drawn at random. Figures are seconds.
`growth` is the time at the larger size divided by that at the smaller one. It should be near 1 for a request about one job or
one page, and at most 10 for a request about all of them. Times of the command line include its start.

    make bench BENCH=growth
    make bench BENCH="growth --only calendar"      only the features with this word
"""

import asyncio
import csv
import json
import random
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from urllib.request import ProxyHandler, build_opener

from common import ROTA, Bench, Report, Size, end, open_bench, output, parse
from handlers import noop
from rota import App, BrokerClient, Client, Schedule, Submission, after, cron, rrule

ZONES = ("Europe/Berlin", "America/Chicago", "Asia/Kolkata", "Australia/Sydney")
HOURS = "* 9-19 * * *"
type Request = tuple[str, str, Callable[[], object]]
"""A feature, an interface, and the function to time."""


class Store:
    """A store with a running scheduler and console, and the requests to time in it."""

    def __init__(self, bench: Bench, size: int, stack: ExitStack) -> None:
        self.bench, self.size, self.chance = bench, size, random.Random(size)
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(bench.node("scheduler"))
        with bench.node("worker"):
            bench.wait("the handlers", lambda: bench.value("select count(*) from rota.handler"))
        self.rota("access", "allow", str(urlsplit(bench.broker).username), "submit,change")
        self.client = stack.enter_context(Client.open(bench.store, timeout="5m"))
        self.client.set_calendar("office", base="DE-BE")
        web = [ROTA, "web", "--json", "--listen", "127.0.0.1:0"]
        server = stack.enter_context(subprocess.Popen(web, env=bench.env, stdout=subprocess.PIPE))
        stack.callback(end, server)
        assert server.stdout is not None
        self.url = json.loads(server.stdout.readline())["url"].rstrip("/")
        self.page("/")

    def rota(self, *words: str) -> str:
        """Run a command."""
        return output([ROTA, *words], env=self.bench.env)

    def page(self, path: str) -> object:
        """Load a page of the console."""
        with build_opener(ProxyHandler({})).open(self.url + path) as answer:
            return answer.read()

    def monthly(self) -> Schedule:
        """Draw a schedule with a calendar."""
        text = f"{self.chance.randrange(60)} {self.chance.randrange(24)} {self.chance.randint(1, 28)} * *"
        return cron(text, tz=self.chance.choice(ZONES), calendar="office", roll="previous")

    def rule(self) -> Schedule:
        """Draw a recurrence rule that began in the past ten years."""
        start = datetime(2026, 1, 1, tzinfo=UTC) - timedelta(minutes=self.chance.randrange(5_000_000))
        return rrule("FREQ=MONTHLY;BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1", start=start, tz=self.chance.choice(ZONES))

    def schedules(self, tenant: str, draw: Callable[[], Schedule]) -> Iterator[Submission]:
        """Yield the named schedules of a tenant."""
        for n in range(self.size):
            yield Submission(noop.call(n, f"ORD-{n}"), draw(), name=f"plan-{n}", tenant=tenant, on_conflict="replace")

    def from_file(self, tenant: str) -> None:
        """Submit schedules with `rota submit --file`."""
        with (path := self.folder / "jobs.csv").open("w", newline="") as file:
            rows = csv.writer(file)
            rows.writerow(["a", "b", "cron", "tz", "calendar", "roll", "tenant", "name"])
            for n, when in enumerate(self.monthly() for _ in range(self.size)):
                rows.writerow([n, "x", when.cron, when.tz, "office", "previous", tenant, f"plan-{n}"])
        self.rota("submit", "noop", "--file", str(path))

    def over_amqp(self, draw: Callable[[], Any], **options: Any) -> None:
        """Submit jobs over AMQP, a hundred at a time."""

        async def submit() -> None:
            async with BrokerClient.open(self.bench.broker) as client:
                for _ in range(self.size // 100):
                    await asyncio.gather(*(client.submit(noop.call(n, "x"), draw(), **options) for n in range(100)))

        asyncio.run(submit())

    def submits(self) -> Iterator[Request]:
        """Yield the requests that store jobs."""
        client, urgent = self.client, {"priority": 5, "deadline": "1h", "tenant": "urgent"}
        jobs = [Submission(noop.call(n, "x"), after("1d"), key=f"k{n}", **urgent) for n in range(self.size)]  # type: ignore[arg-type]
        plans, app = list(self.schedules("acme", self.monthly)), App("declared")
        for n in range(self.size):
            app.schedule(f"declared-{n}", noop.call(n, "x"), self.monthly())
        yield "submit schedules", "python", lambda: client.submit_many(plans)
        yield "submit schedules", "cli", lambda: self.from_file("file")
        yield "submit schedules", "amqp", lambda: self.over_amqp(self.monthly, tenant="amqp")
        yield "submit the same schedules", "python", lambda: client.submit_many(plans)
        yield "submit changed schedules", "python", lambda: client.submit_many(self.schedules("acme", self.monthly))
        yield "submit rules", "python", lambda: client.submit_many(self.schedules("rules", self.rule))
        yield "submit urgent jobs", "python", lambda: client.submit_many(jobs)
        yield "submit urgent jobs", "amqp", lambda: self.over_amqp(lambda: after("1d"), **urgent)
        yield "apply", "python", lambda: client.apply(app)
        yield "apply again", "python", lambda: client.apply(app)

    def reads(self) -> Iterator[Request]:
        """Yield the requests that read."""
        acme = self.client.for_tenant("acme")
        yield "next ticks", "python", lambda: acme.next_ticks("plan-7", 12)
        yield "timeline", "python", acme.timeline
        yield "timeline", "cli", lambda: self.rota("runs", "--tenant", "acme", "--all")
        yield "timeline", "console", lambda: self.page("/runs?tenant=acme")
        yield "search", "python", lambda: list(acme.jobs(search="ord-77", limit=50))
        yield "search", "cli", lambda: self.rota("jobs", "--tenant", "acme", "--search", "ord-77")
        yield "search", "console", lambda: self.page("/find?q=ord-77")
        yield "list schedules", "console", lambda: self.page("/schedules?tenant=acme")
        yield "forecast a month", "cli", lambda: self.rota("load", "--days", "31", "--tenant", "acme")
        yield "list calendars", "console", lambda: self.page("/calendars")

    def changes(self) -> Iterator[Request]:
        """Yield the requests that change or remove jobs. The console runs the same commands."""
        client, acme, day = self.client, self.client.for_tenant("acme"), datetime.now(UTC).date() + timedelta(days=9)
        yield "edit", "python", lambda: acme.update("plan-7", self.monthly())
        yield "edit", "cli", lambda: self.rota("update", "plan-8", "--tenant", "acme", "--cron", "5 4 3 * *")
        yield "change a calendar", "python", lambda: client.set_calendar("office", base="DE-BE", closed=[day])
        yield "change a calendar", "cli", lambda: self.rota("calendars", "set", "office", "--base", "DE-BY")
        yield "opening hours", "python", lambda: client.set_limit("tenant:acme", open=cron(HOURS))
        yield "opening hours", "cli", lambda: self.rota("limits", "set", "tenant:file", "--open", HOURS)
        yield "cancel all", "python", lambda: client.for_tenant("rules").cancel(everything=True, schedules=True)
        yield "cancel all", "cli", lambda: self.rota("cancel", "--tenant", "amqp", "--all", "--schedules")
        yield "erase", "python", lambda: client.erase(tenant="acme")
        yield "erase", "cli", lambda: self.rota("erase", "--tenant", "file", "--yes")


def measure(size: int, only: str, report: Report) -> dict[tuple[str, str], float]:
    """Time the requests in a new store."""
    seconds = {}
    with open_bench() as bench, ExitStack() as stack:
        store = Store(bench, size, stack)
        for requests in (store.submits, store.reads, store.changes):
            for feature, interface, request in requests():
                if only in feature or feature == "submit schedules":  # the others need its schedules
                    began = time.perf_counter()
                    request()
                    seconds[feature, interface] = took = round(time.perf_counter() - began, 3)
                    report.log(f"{size}: {feature}, {interface}: {took} s")
            bench.db.execute("analyze rota.job")
    return seconds


def main() -> None:
    """Parse the options and measure."""
    options = parse(
        __doc__,
        size=Size(1_000, 300, 100, "the usual number of schedules, a multiple of 100"),
        only=Size("", "", "", "time only the features whose name has this text"),
    )
    report = Report("growth", options)
    small, large = (measure(size, options.only, report) for size in (options.size, 10 * options.size))
    for (feature, interface), usual in small.items():
        tenfold = large[feature, interface]
        figures = {"usual_s": usual, "tenfold_s": tenfold, "growth": round(tenfold / max(usual, 0.001), 1)}
        report.add("growth", feature=feature, interface=interface, **figures)
    report.show()


if __name__ == "__main__":
    main()
