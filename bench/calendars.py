"""Measure what calendars and old recurrence rules cost a scheduler, and what a new holiday costs other jobs.

- fired: `--schedules` daily schedules of one kind are due at the same instant, and a new scheduler claims them. The rate counts from
  the first claim to the last. Each schedule has its own start, at least ten years ago, so no two share their definition
- holiday: a calendar with `--moved` schedules gets a new holiday, while a client submits other jobs. The benchmark fails unless
  exactly the ticks of that day move, each to the next day

    make bench BENCH=calendars
"""

import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from itertools import batched
lazy import argparse
lazy from collections.abc import Iterable

from common import BROKER, Bench, Report, Size, live_work, open_bench, parse, rounds, spread
from everyday import LIVE, check
from handlers import noop
from rota import Client, Submission, cron, rrule
lazy from rota.sched.timing.schedule import Schedule

ZONE = "Asia/Tokyo"
"""It has no clock changes, so a start that lies whole days back has the same local time."""
EAST = timedelta(hours=9)
KINDS: dict[str, Callable[[str, datetime], Schedule]] = {
    "plain": lambda daily, start: cron(daily, tz=ZONE, start=start),
    "calendar": lambda daily, start: cron(daily, tz=ZONE, start=start, calendar="works", roll="previous"),
    "rrule": lambda _, start: rrule("FREQ=DAILY", tz=ZONE, start=start),
}
FIRED = "select count(*) / greatest(extract(epoch from max(claimed_at) - min(claimed_at))::float8, 0.001) from rota.run"
LATE = """
select count(*), 1000 * percentile_cont(0.99) within group (order by late), 1000 * max(late) from (
  select extract(epoch from begun_at - scheduled_for)::float8 as late from rota.history where scheduled_for between %s and %s) x
"""
WRONG = """
select count(*) from rota.job j join before b using (id)
where j.scheduled_for <> b.scheduled_for + case when (b.scheduled_for at time zone 'UTC')::date = %s then interval '24 hours'
  else interval '0' end
"""


def submit(bench: Bench, client: Client, schedules: Iterable[Schedule]) -> None:
    """Store schedules, a thousand at a time."""
    call = noop.call(a=1, b="hello")
    for some in batched(enumerate(schedules), 1000, strict=False):
        client.submit_many(Submission(call, schedule, name=f"schedule-{n}") for n, schedule in some)
    bench.db.execute("vacuum analyze rota.job")


def fired(options: argparse.Namespace, kind: str) -> float:
    """Return the schedules per second that a scheduler claims."""
    count = options.schedules
    with open_bench(broker=options.broker) as bench, Client.open(bench.store) as client:
        bench.lift_cap(4 * count)
        due = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=5 + count // 1000)
        local = due + EAST
        client.set_calendar("works", base="JP", open=[local.date()])
        daily = f"{local.second} {local.minute} {local.hour} * * *"
        submit(bench, client, (KINDS[kind](daily, due - timedelta(days=3653 + n % 20_000)) for n in range(count)))
        stored = bench.value("select count(*) from rota.job where scheduled_for = %s", due)
        check("schedules stored before their tick", stored, expected=count)
        with bench.node("scheduler"):
            time.sleep(max(0, (due - datetime.now(UTC)).total_seconds()))
            bench.wait("the last claim", lambda: bench.value("select count(*) from rota.run") == count, 0.25)
        return float(bench.value(FIRED))


def holiday(options: argparse.Namespace, report: Report) -> None:
    """Close a day on which half of the schedules have their next tick."""
    with open_bench(broker=options.broker) as bench, Client.open(bench.store) as client:
        first = datetime.now(UTC) + timedelta(days=3)
        days = first, first + timedelta(days=2)
        client.set_calendar("works", weekend=[])
        expressions = (f"{n // 2 % 60} {n // 120 % 24} {days[n % 2].day} * *" for n in range(options.moved))
        submit(bench, client, (cron(each, calendar="works", roll="next") for each in expressions))
        bench.db.execute("create temporary table before as select id, scheduled_for from rota.job")
        with bench.node("scheduler"), bench.node("worker"):
            bench.wait("all nodes", lambda: bench.value(LIVE) == 1 + 1)
            with live_work(bench.store, 20):
                time.sleep(2)
                quiet = datetime.now(UTC)
                time.sleep(3)
                begun = datetime.now(UTC)
                moved = client.set_calendar("works", weekend=[], closed=[first.date()])
                bench.wait("the right ticks", lambda: not bench.value(WRONG, first.date()), 1)
                ended = datetime.now(UTC)
            bench.wait_idle()
        report.add("holiday", schedules=options.moved, moved=moved, seconds=round((ended - begun).total_seconds(), 1))
        for phase, span in {"before": (quiet, begun), "during the change": (begun, ended)}.items():
            jobs, p99, most = bench.db.execute(LATE, span).fetchall()[0]
            report.add("ms until other jobs start", phase=phase, jobs=jobs, p99=round(p99 or 0), most=round(most or 0))


def main() -> None:
    """Run both measurements."""
    options = parse(
        __doc__,
        schedules=Size(20_000, 20_000, 1_500, "number of schedules that fire together"),
        moved=Size(100_000, 20_000, 1_000, "number of schedules whose calendar changes"),
        rounds=Size(3, 1, 1, "number of rounds"),
        minutes=Size(15.0, 15.0, 15.0, "time limit: no round starts that would end later"),
        broker=BROKER,
    )
    report = Report("calendars", options)
    measured = [{kind: fired(options, kind) for kind in KINDS} for _ in rounds(options, report)]
    for kind in KINDS:
        ratios = (each[kind] / each["plain"] for each in measured)
        report.add("fired", kind=kind, per_s=spread(each[kind] for each in measured), of_plain=spread(ratios, 2))
    holiday(options, report)
    report.show()


if __name__ == "__main__":
    main()
