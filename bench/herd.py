"""Compare Rota with other schedulers: each customer has a daily cron schedule, and all are due in the same second.

The figures are the seconds from the due time until the first, the median and the last run have started. A system gets 90
seconds. All handlers only note the time. The modules bench/peers/herd_*.py have the settings of each system.

Loading does not count. A trial with some of the schedules shows how far ahead the due time must be, and a round whose
loading still ends too late is repeated with twice the time.

    make bench BENCH=herd
    make bench BENCH="herd --systems rota,pgqueuer --schedules 5000" > first.txt
    make bench BENCH="herd --read first.txt,second.txt"       one table from the output of earlier runs
"""

import json
import math
import os
import statistics
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import common
from common import Size
from peers import HANDLERS, PEERS_PYTHON, Setup, System, new_setup, prepare, versions

REST = 3.0
"""The fewest seconds between the end of the loading and the due time."""
LONGEST_LOAD = 1800.0
MANY = 50_000
"""From this number of schedules on, there is only one round."""

type Row = dict[str, Any]


@dataclass(frozen=True)
class Scheduler(System):
    """One of the compared schedulers."""

    share: float = 1.0
    parts: int = 1
    """How many of its processes report that they are loaded."""
    step: int = 1
    """The resolution of its cron expressions, in seconds."""
    warm_up: float = 0.0
    """For how many seconds after its start it works differently."""

    @property
    def module(self) -> str:
        """The system's module in bench/peers/."""
        return f"herd_{self.name.removesuffix('_alone')}"


SYSTEMS = {
    each.name: each
    for each in (
        Scheduler("rota", ours=True),
        Scheduler("rota_alone", ours=True, broker="store"),
        Scheduler("pgqueuer", parts=2),
        Scheduler("apscheduler", parts=2),
        Scheduler("apscheduler_in_memory", parts=2),
        Scheduler("dbos", warm_up=60),  # in its first minute, it reads all schedules every second
        Scheduler("awa"),
        Scheduler("celery", parts=4, step=60),
    )
}


@contextmanager
def loading(system: Scheduler, schedules: int, lead: float) -> Iterator[tuple[Setup, int]]:
    """Run a system that loads schedules which are due in `lead` seconds. Yields it with the due time."""
    due = math.ceil((time.time() + lead) / system.step) * system.step
    os.environ |= {"BENCH_SCHEDULES": str(schedules), "BENCH_DUE": str(due)}
    with new_setup(system) as setup, setup.working():
        yield setup, due


def noted(setup: Setup, what: str) -> list[float]:
    """Return the times at which the system's processes have called `loading` or `loaded` of bench/peers/schedules.py."""
    file = setup.folder / what
    return [float(line) for line in file.read_text().split()] if file.exists() else []


def estimate_lead(system: Scheduler, schedules: int) -> float:
    """Load a tenth of the schedules, or a thousand, and return the seconds that are enough for all."""
    begun, some = time.time(), min(schedules, max(1000, schedules // 10))
    with loading(system, some, 12 * 3600) as (setup, _):
        if not setup.until(lambda: len(noted(setup, "loaded")) >= system.parts, LONGEST_LOAD / 10):
            raise setup.failure(f"did not load {some:,} schedules within {LONGEST_LOAD / 10:.0f} s")
        started, loaded = min(noted(setup, "loading")), max(noted(setup, "loaded"))
    return (
        max(1.25 * (started - begun + (loaded - started) * schedules / some), started - begun + system.warm_up) + REST
    )


def attempt(system: Scheduler, schedules: int, lead: float, seconds: float) -> Row | None:
    """Measure one round. Returns `None` if the system has not loaded its schedules in time."""
    with loading(system, schedules, lead) as (setup, due):
        if not setup.until(lambda: len(noted(setup, "loaded")) >= system.parts, due - REST - time.time()):
            return None
        setup.analyze()
        if time.time() > due - 1:
            return None
        # The handlers' times reach the files a moment later.
        setup.until(lambda: setup.count() >= schedules, due + seconds + 1 - time.time())
        late = [moment - due for moment in setup.times() if moment <= due + seconds]
        if late and (late[0] < 0 or len(late) > schedules):
            raise setup.failure(f"started {len(late):,} runs of {schedules:,} schedules, the first at {late[0]:+.3f} s")
        load = max(noted(setup, "loaded")) - min(noted(setup, "loading"))
    places = {"first_s": 0, "p50_s": schedules // 2, "last_s": schedules - 1}
    figures = {name: round(late[place], 3) if place < len(late) else None for name, place in places.items()}
    return {"started": len(late), **figures, "limit_s": seconds, "load_s": round(load, 1)}


def measure(report: common.Report, systems: Sequence[Scheduler], schedules: int, rounds: int, seconds: float) -> None:
    """Run the systems alternately, and add a row for each round of each."""
    leads: dict[Scheduler, float] = {}
    for _ in range(rounds):
        for system in systems:
            leads[system] = leads.get(system) or estimate_lead(system, schedules)
            report.log(f"{system.name} gets {leads[system]:.0f} s to load {schedules:,} schedules")
            while (row := attempt(system, schedules, leads[system], seconds)) is None:
                if leads[system] > LONGEST_LOAD:
                    raise SystemExit(
                        f"bench: {system.name} did not load {schedules:,} schedules in {leads[system]:.0f} s"
                    )
                leads[system] *= 2
                report.log(f"{system.name} was not ready, and now gets {leads[system]:.0f} s")
            report.add("rounds", schedules=schedules, system=system.name, **row)


def summary(rows: Sequence[Row]) -> Iterator[Row]:
    """Yield the medians for each size and system, with the ratio of its time to Rota's.

    A round in which some runs did not start counts with its time limit, so the time and the ratio are then lower bounds.
    """
    groups: dict[tuple[int, str], list[Row]] = {}
    for row in sorted((row for row in rows if row["what"] == "rounds"), key=lambda row: row["schedules"]):
        groups.setdefault((row["schedules"], row["system"]), []).append(row)
    lasts = {key: [row["last_s"] or row["limit_s"] for row in group] for key, group in groups.items()}
    complete = {key for key, group in groups.items() if all(row["last_s"] for row in group)}
    for key, group in groups.items():
        schedules, system = key
        row = {"schedules": schedules, "system": system, "rounds": len(group)}
        row["started"] = common.spread(each["started"] for each in group)
        bound = "" if key in complete else "_at_least"
        row[f"last_s{bound}"] = common.spread(lasts[key], 2)
        if (rota := (schedules, "rota")) in complete:
            row[f"times_rota{bound}"] = round(statistics.median(lasts[key]) / statistics.median(lasts[rota]), 2)
        yield row


def read(names: Sequence[str]) -> list[Row]:
    """Return the rows in the output of earlier runs, whose conditions must be the same."""
    rows: list[Row] = []
    for name in names:
        try:
            lines = Path(name).read_text(encoding="utf-8").splitlines()
        except OSError as error:
            raise SystemExit(f"bench: --read {name}: {error.strerror}") from None
        if not (found := [json.loads(line) for line in lines if line.startswith('{"bench": "herd"')]):
            raise SystemExit(f"bench: --read {name}: it has no figures: save the standard output of a run")
        rows += found
    for option in ("commit_ms", "handlers"):
        if len(values := {row["options"][option] for row in rows if row["what"] == "setting"}) > 1:
            raise SystemExit(f"bench: these runs differ in {option} ({sorted(values)}): read them one by one")
    return [row for row in rows if row["what"] != "medians"]


def main() -> None:
    """Parse the options, and measure or read."""
    names = ",".join(SYSTEMS)
    options = common.parse(
        __doc__,
        schedules=Size((5_000, MANY), (5_000,), (200,), "numbers of schedules"),
        rounds=Size(3, 1, 1, f"number of rounds with fewer than {MANY:,} schedules; more schedules get one round"),
        seconds=Size(90.0, 90.0, 20.0, "time that a system gets after the due time"),
        systems=Size(names, names, names, "systems to measure"),
        handlers=HANDLERS,
        read=Size("", "", "", "measure nothing, and combine these files with the output of earlier runs"),
    )
    if options.read:
        rows = read(options.read.split(","))
    else:
        systems = [SYSTEMS[name] for name in common.chosen("--systems", options.systems, list(SYSTEMS))]
        if min(options.schedules) < 10:
            raise SystemExit(f"bench: --schedules {min(options.schedules)} is too few: use at least 10")
        prepare(options)
        report = common.Report("herd", options)
        rows = report.rows
        rows[0]["peers"] = versions(PEERS_PYTHON)
    try:
        for schedules in () if options.read else options.schedules:
            measure(report, systems, schedules, options.rounds if schedules < MANY else 1, options.seconds)
    finally:  # a system that fails must not cost the figures of the others
        common.show([*rows, *({"bench": "herd", "what": "medians", **row} for row in summary(rows))])


if __name__ == "__main__":
    main()
