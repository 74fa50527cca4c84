"""Compare Rota with Celery, Dramatiq, Taskiq, Procrastinate, PgQueuer and Awa, with the same jobs and equal guarantees.

The floor, Rota and the peers run in turns on the same servers. The peers are installed into .rota/peers in the versions of
bench/requirements-peers.txt. bench/peers/ has one module for each system, with its settings. With Celery, its tasks also run on Rota.
With PgQueuer or Awa, Rota also runs on Postgres alone. The handlers of Taskiq, Procrastinate, PgQueuer and Awa are async. Rota's are
async with `--handlers async`.

    enqueue              the system's fastest producer fills the queue, and no worker runs
    single               one producer submits one job at a time and waits until it is stored, and no worker runs
    drain                workers start on the full queue: from the first handler to the last completion
    naps                 only Celery's tasks: like drain, with tasks that wait for 10 ms, and the memory of the workers
    end_to_end           producer and workers run together: from the first enqueue to the last completion
    insert               like end_to_end, and each job inserts a row into Postgres
    senders              only Celery's tasks: like end_to_end, but with the same producer on Celery and on Rota: one that sends
                         them one by one, one with 16 threads, and one that sends groups
    end_to_end_stored    only Rota and the floor: scheduler and workers start together on stored jobs, from the first claim
                         (for the floor, from the start of its processes) to the last completion
    herd                 all jobs are stored in advance for the same second: the lateness of each start, and the rate from
                         that second to the last start

A job is complete when the system's store says so. For Awa and systems without a store, it is when the handler was called.

    make bench BENCH=peers
    make bench BENCH="peers --peers celery,dramatiq --only drain --rounds 1 --jobs 5000 --herd 2000"
    make bench BENCH="peers --peers pgqueuer --only enqueue,single,insert"
    make bench BENCH="peers --peers pgqueuer,awa --only end_to_end --handlers async"

Compare only ratios within one run. The last table shows where Rota is ahead, and whether each peer reached its known speed.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from array import array
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
lazy import argparse

import common
import psycopg
from servers import Missing, venv

ROOT = Path(__file__).resolve().parent.parent
NAME = "rota_bench_peers"
HERE = ROOT / "bench"
OURS = Path(sys.executable).parent
REQUIREMENTS = HERE / "requirements-peers.txt"
PEERS_PYTHON = ROOT / ".rota" / "peers" / "bin" / "python"
WARM_UP = 500
WITHIN = 0.8
"""If a peer's ratio to the floor is below this share of its recorded ratio, the measurement does not show its real speed."""


@dataclass(frozen=True)
class System:
    """One of the compared systems.

    It gets `share` times --jobs, so that each measurement takes some seconds. `known` is the recorded ratio of its drain rate to
    the floor's. With `ours`, Rota stores and runs the jobs.
    """

    name: str
    share: float
    known: float | None = None
    ours: bool = False
    broker: str = ""
    """ROTA_BROKER, if it is not RabbitMQ."""

    @property
    def module(self) -> str:
        """The system's module in bench/peers/."""
        return f"{self.name.removesuffix('_alone')}_app"


FLOOR_DRAINED = 24_350
"""The recorded median of the floor's `drained`, from the same machine as the recorded rates of the peers."""
ROTA = System("rota", 3.0, ours=True)
ROTA_ALONE = System("rota_alone", 3.0, ours=True, broker="store")
CELERY_ON_ROTA = System("celery_on_rota", 0.75, ours=True)
PEERS = [
    System("celery", 0.75, 1_800 / FLOOR_DRAINED),
    System("dramatiq", 1.5, 11_900 / FLOOR_DRAINED),
    System("taskiq", 1.0, 2_600 / FLOOR_DRAINED),
    System("procrastinate", 0.25, 435 / FLOOR_DRAINED),
    System("pgqueuer", 5.0, 9_300 / FLOOR_DRAINED),
    System("awa", 1.0),
]
HANDLERS = common.Size("sync", "sync", "sync", "the kind of Rota's handlers: sync or async")
MEASURES = ("enqueue", "single", "drain", "naps", "end_to_end", "insert", "senders", "herd")
SENDERS = ("single", "in_threads", "in_groups")
COLUMNS = {
    "enqueue": "enqueue per_s",
    "single": "single per_s",
    "drain": "drain per_s",
    "naps": "naps per_s",
    "memory_mb": "naps memory_mb",
    "end_to_end": "end_to_end per_s",
    "insert": "insert per_s",
    **{f"sent_{verb}": f"sent_{verb} per_s" for verb in SENDERS},
    "stored": "end_to_end_stored per_s",
    "herd": "herd per_s",
    "p50": "herd p50_ms",
    "p99": "herd p99_ms",
    "max": "herd max_ms",
}
RATIOS = {
    "drain_of_floor": ("drain per_s", "drain per_s"),
    "end_to_end_of_floor": ("end_to_end per_s", "end_to_end_stored per_s"),
    "stored_of_floor": ("end_to_end_stored per_s", "end_to_end_stored per_s"),
}
CONTESTS = (
    ("enqueue", "enqueue per_s", 1),
    ("single", "single per_s", 1),
    ("drain", "drain per_s", 1),
    ("naps", "naps per_s", 1),
    ("end_to_end", "end_to_end per_s", 1),
    ("insert", "insert per_s", 1),
    *((f"sent_{verb}", f"sent_{verb} per_s", 1) for verb in SENDERS),
    ("herd_rate", "herd per_s", 1),
    ("herd_p50", "herd p50_ms", -1),
    ("herd_p99", "herd p99_ms", -1),
    ("herd_max", "herd max_ms", -1),
)
"""The figures to compare: name, figure, and 1 if higher is better or -1 if lower is."""


class Setup:
    """One system with an empty database and vhost, for one measurement."""

    def __init__(self, system: System, store: str, broker: str, folder: Path) -> None:
        self.store = store
        self.folder = folder
        self._python = OURS / "python" if system.ours else PEERS_PYTHON
        self._system = system
        self._tally = folder / "tally"
        self._tally.mkdir()
        self._log = folder / "log"
        self._settled: str | None = None
        self._running: list[list[subprocess.Popen[bytes]]] = []
        self._env = {
            **os.environ,
            "BENCH_STORE": store,
            "BENCH_BROKER": broker,
            "BENCH_TALLY": str(self._tally),
            "PYTHONPATH": str(HERE / "peers"),
            "ROTA_STORE": store,
            "ROTA_BROKER": system.broker or broker,
            "ROTA_APP": f"{system.module}:app",
            "ROTA_LOG_LEVEL": "error",
        }

    def call(self, *words: object) -> Any:
        """Run bench/peers/peer.py with these arguments and return its JSON result."""
        command = [self._python, HERE / "peers" / "peer.py", self._system.module, *words]
        return json.loads(common.output(command, env=self._env, cwd=HERE / "peers").splitlines()[-1])

    @contextmanager
    def working(self, skip: int = 0) -> Iterator[None]:
        """Run the system's workers while the context is active, without the first `skip` programs, which already run."""
        result = self.call("workers")
        self._env |= result["environment"] or {}
        self._settled = result["settled"]
        with self.running(result["workers"][skip:]):
            yield

    @contextmanager
    def running(self, commands: Sequence[Sequence[str]]) -> Iterator[list[int]]:
        """Run programs of the system while the context is active, and terminate them at the end. Yields their pids."""
        begun: list[subprocess.Popen[bytes]] = []
        self._running.append(begun)
        try:
            with self._log.open("ab") as log:
                for program, *options in commands:
                    command = [str(self._python.parent / program), *options]
                    process = subprocess.Popen(
                        command, env=self._env, cwd=HERE / "peers", stdout=log, stderr=log, start_new_session=True
                    )
                    begun.append(process)
            yield [process.pid for process in begun]
        finally:
            for process in begun:
                process.terminate()
            for process in begun:
                common.end(process)
                common.kill_group(process)  # a leftover worker would take jobs of the next measurement
            self._running.remove(begun)

    def wait(self, jobs: int) -> float:
        """Wait until `jobs` jobs are complete, and return the time of the last completion."""
        end = time.monotonic() + common.PATIENCE
        if not self.until(lambda: self.count() >= jobs, common.PATIENCE):
            raise self.failure(f"handled only {self.count()} of {jobs} jobs within {common.PATIENCE:.0f} s")
        if not self._settled:
            return self.times()[jobs - 1]
        with psycopg.connect(self.store, autocommit=True) as db:
            while (row := db.execute(self._settled).fetchone()) is None or row[0] < jobs:
                if time.monotonic() > end:
                    raise SystemExit(
                        f"bench: {self._system.name} completed only {row and row[0]} of {jobs} jobs: {self._settled}"
                    )
                time.sleep(0.1)
        return float(row[1])

    def until(self, reached: Callable[[], object], seconds: float) -> bool:
        """Wait for a condition, and return whether it was met in time. Ends the benchmark if a program of the system exits."""
        end = time.monotonic() + seconds
        while not reached():
            if ended := [process.args for begun in self._running for process in begun if process.poll() is not None]:
                raise self.failure(f"handled {self.count()} jobs before {ended} exited")
            if time.monotonic() > end:
                return False
            time.sleep(0.1)
        return True

    def failure(self, what: str) -> SystemExit:
        """Return an error with the end of the system's log."""
        return SystemExit(f"bench: {self._system.name} {what}: {self._log.read_text(errors='replace')[-2000:]}")

    def memory_mb(self) -> float:
        """Return the memory of the workers with all their child processes. A shared page counts in equal parts."""
        pids, kilobytes = [process.pid for process in self._running[-1]], 0
        for pid in pids:
            with suppress(OSError):
                lists = [each.read_text() for each in Path(f"/proc/{pid}/task").glob("*/children")]
                pids += map(int, " ".join(lists).split())
                kilobytes += int(Path(f"/proc/{pid}/smaps_rollup").read_text().partition("Pss:")[2].split()[0])
        return kilobytes * 1024 / 1e6

    def analyze(self) -> None:
        """Run `analyze`, as autovacuum would a minute later."""
        with psycopg.connect(self.store, autocommit=True) as db:
            db.execute("analyze")

    def count(self) -> int:
        """Return the number of jobs that have started."""
        return sum(file.stat().st_size for file in self._tally.iterdir()) // array("d").itemsize

    def times(self) -> list[float]:
        """Return the start time of each job, in order."""
        times = array("d")
        for file in self._tally.iterdir():
            times.frombytes(file.read_bytes())
        return sorted(times)


@contextmanager
def new_setup(system: System) -> Iterator[Setup]:
    """Create an empty database and vhost with the system's schema or queues, and remove them at the end."""
    with tempfile.TemporaryDirectory() as folder, common.new_urls(name=NAME) as (store, broker):
        setup = Setup(system, store, broker, Path(folder))
        setup.call("prepare")
        yield setup


@dataclass
class Run:
    """The options, and all figures so far. Each measurement is one method."""

    options: argparse.Namespace
    report: common.Report
    figures: dict[tuple[str, str], list[float]] = field(default_factory=dict)

    def record(self, system: str, measure: str, jobs: int, **figures: float) -> None:
        """Log one measurement, and keep its figures for the tables."""
        self.report.log(
            f"{system}, {measure} of {jobs:,}: { ({key: round(value, 1) for key, value in figures.items()}) }"
        )
        for key, value in figures.items():
            self.figures.setdefault((system, f"{measure} {key}"), []).append(value)

    def median(self, system: str, figure: str) -> float | None:
        """Return the median over all rounds, or `None` if there are no figures."""
        found = self.figures.get((system, figure))
        return statistics.median(found) if found else None

    def jobs(self, system: System) -> int:
        """Return the number of jobs for `enqueue`, `drain`, `end_to_end` and `insert`."""
        return jobs_of(system, self.options.jobs)

    def floor(self) -> None:
        """Measure the floor in an empty database, because it drops its tables."""
        jobs = self.jobs(ROTA)
        with common.new_urls(name=NAME) as (store, broker):
            command = [sys.executable, HERE / "floor" / "floor.py", "--pg", store, "--amqp", broker, "--jobs", jobs]
            result = json.loads(common.output(command))
        self.record("floor", "drain", jobs, per_s=result["drained"])
        self.record("floor", "end_to_end_stored", jobs, per_s=result["end_to_end"])

    def enqueue(self, system: System) -> None:
        """Fill the queue."""
        self._produce(system, "enqueue", self.jobs(system))

    def single(self, system: System) -> None:
        """Submit one job after the other."""
        self._produce(system, "single", self.options.singles)

    def _produce(self, system: System, verb: str, jobs: int) -> None:
        with new_setup(system) as setup:
            result = setup.call(verb, jobs)
        self.record(system.name, verb, jobs, per_s=jobs / (result["ended"] - result["begun"]))

    def drain(self, system: System) -> None:
        """Fill the queue, then start the workers."""
        self._drain(system, "drain", "noop", self.jobs(system))

    def naps(self, system: System) -> None:
        """The same with tasks of Celery that wait."""
        if system.name.startswith("celery"):
            self._drain(system, "naps", "nap", self.jobs(system) // 2)

    def _drain(self, system: System, measure: str, handler: str, jobs: int) -> None:
        with new_setup(system) as setup, ExitStack() as stack:
            setup.call("enqueue", jobs, handler)
            if system.ours:  # the scheduler fills the queue
                stack.enter_context(setup.running([["rota", "scheduler"]]))
                wait_until_published(setup, jobs)
            setup.analyze()
            with setup.working(skip=int(system.ours)):
                last, memory = setup.wait(jobs), setup.memory_mb()
            times = setup.times()
        rate = (jobs - 1) / (last - times[0])
        self.record(system.name, measure, jobs, per_s=rate, again=len(times) - jobs, memory_mb=memory)

    def end_to_end(self, system: System) -> None:
        """Run the producer together with warm workers."""
        self._flow(system, "end_to_end", "enqueue", self.jobs(system))

    def senders(self, system: System) -> None:
        """The same with each producer of Celery's tasks."""
        for verb in SENDERS if system.name.startswith("celery") else ():
            self._flow(system, f"sent_{verb}", verb, self.options.singles if verb == "single" else self.jobs(system))

    def _flow(self, system: System, measure: str, verb: str, jobs: int) -> None:
        with new_setup(system) as setup, warm(setup):
            result = setup.call(verb, jobs)
            last = setup.wait(WARM_UP + jobs)
        self.record(system.name, measure, jobs, per_s=jobs / (last - result["begun"]))

    def insert(self, system: System) -> None:
        """Run the producer together with warm workers, whose handler inserts a row. Only a peer may insert a row twice."""
        jobs = self.jobs(system)
        with new_setup(system) as setup, psycopg.connect(setup.store, autocommit=True) as db:
            db.execute("create table effect (a int, b text)")
            with warm(setup, "insert"):
                result = setup.call("enqueue", jobs, "insert")
                last = setup.wait(WARM_UP + jobs)
            again = db.execute("select count(*) from effect").fetchall()[0][0] - WARM_UP - jobs
        if again < 0 or (again and system in {ROTA, ROTA_ALONE}):
            raise SystemExit(f"bench: {system.name} inserted {jobs + again} rows for {jobs} jobs")
        self.record(system.name, "insert", jobs, per_s=jobs / (last - result["begun"]), again=again)

    def end_to_end_stored(self) -> None:
        """Measure Rota like the floor, with stored jobs."""
        jobs = self.jobs(ROTA)
        with new_setup(ROTA) as setup:
            setup.call("enqueue", jobs)
            setup.analyze()
            with setup.working():
                last = setup.wait(jobs)
            with psycopg.connect(setup.store) as db:
                row = db.execute("select extract(epoch from min(claimed_at))::float8 from rota.history").fetchone()
        assert row is not None
        self.record("rota", "end_to_end_stored", jobs, per_s=jobs / (last - row[0]))

    def herd(self, system: System) -> None:
        """Store all jobs for the same second while the workers run."""
        jobs = self.options.herd
        with new_setup(system) as setup, warm(setup):
            result = setup.call("schedule", WARM_UP, int(time.time()) + 15)  # Celery refuses less than a second
            setup.wait(2 * WARM_UP)
            lead = 1.5 * (result["ended"] - result["begun"]) * jobs / WARM_UP + 5
            planned = int(time.time() + lead) + 1
            result = setup.call("schedule", jobs, planned)
            setup.wait(2 * WARM_UP + jobs)
            late = [moment - planned for moment in setup.times()[2 * WARM_UP :]][:jobs]
        self.record(
            system.name,
            "herd",
            jobs,
            per_s=jobs / late[-1],
            min_ms=late[0] * 1000,
            p50_ms=late[len(late) // 2] * 1000,
            p99_ms=late[len(late) * 99 // 100] * 1000,
            max_ms=late[-1] * 1000,
            stored_ahead_s=planned - result["ended"],
        )


def wait_until_published(setup: Setup, jobs: int) -> None:
    """Raise Rota's limit on published runs, and wait until the scheduler has published all jobs."""
    with psycopg.connect(setup.store, autocommit=True) as db:
        db.execute("update rota.queue set cap = greatest(cap, %s)", [2 * jobs])
        end = time.monotonic() + common.PATIENCE
        while db.execute("select 1 from rota.job limit 1").fetchone():
            if time.monotonic() > end:
                raise SystemExit(f"bench: Rota did not publish {jobs} jobs within {common.PATIENCE:.0f} s")
            time.sleep(0.1)
    time.sleep(1)  # for the last confirms


@contextmanager
def warm(setup: Setup, handler: str = "noop") -> Iterator[None]:
    """Run the workers while the context is active, and let them handle some jobs first, so that all their processes are up.

    These jobs are stored before `analyze`, so that Postgres does not plan for empty tables.
    """
    setup.call("enqueue", WARM_UP, handler)
    setup.analyze()
    with setup.working():
        setup.wait(WARM_UP)
        time.sleep(1)
        yield


def versions(python: Path) -> dict[str, str]:
    """Return the installed versions of the packages in requirements-peers.txt."""
    code = "import importlib.metadata as m, json; print(json.dumps({d.name: d.version for d in m.distributions()}))"
    found = json.loads(subprocess.run([python, "-c", code], stdout=subprocess.PIPE, text=True, check=True).stdout)
    wanted = (line.partition("==")[0].partition("[")[0] for line in REQUIREMENTS.read_text().splitlines())
    return {name: found[name] for name in wanted if name in found}


def prepare(options: argparse.Namespace) -> None:
    """Install the peers, and pass --handlers on to Rota's processes."""
    if options.handlers not in {"sync", "async"}:
        raise SystemExit(f"bench: --handlers {options.handlers} is unknown: use sync or async")
    os.environ["BENCH_HANDLERS"] = options.handlers
    try:
        venv.ensure_tools(PEERS_PYTHON.parent.parent, REQUIREMENTS)
    except Missing as error:
        raise SystemExit(f"bench: cannot measure the peers: {error}") from None


def table(run: Run, systems: Sequence[System]) -> None:
    """Add a row for each system to the report. Ratios are ratios of medians."""
    for name in ("floor", *(system.name for system in systems)):
        row: dict[str, Any] = {}
        for column, figure in COLUMNS.items():
            if found := run.figures.get((name, figure)):
                row[column] = common.spread(found)
        for column, (figure, floor) in RATIOS.items():
            mine, below = run.median(name, figure), run.median("floor", floor)
            if name != "floor" and mine and below:
                row[column] = round(mine / below, 3)
        run.report.add("jobs/s, herd in ms", system=name, **row)


def verdict(run: Run, peers: Sequence[System]) -> None:
    """Compare Rota with each peer, and check whether the peer reached its known speed."""
    for peer in peers:
        row = contests(run, ROTA.name, peer.name)
        floor, drained = run.median("floor", "drain per_s"), run.median(peer.name, "drain per_s")
        if floor and drained and peer.known:
            row["drain_of_floor"] = round(drained / floor, 3)
            row["on_record"] = round(peer.known, 3)
            row["measured_at_its_best"] = drained / floor >= WITHIN * peer.known
        run.report.add("Rota compared with each peer", peer=peer.name, **row)
    if row := contests(run, CELERY_ON_ROTA.name, "celery"):
        run.report.add("Celery's tasks on Rota, compared with Celery", **row)
    for name in ("pgqueuer", "awa"):
        if row := contests(run, ROTA_ALONE.name, name):
            run.report.add("Rota with Postgres alone, compared with each peer", peer=name, **row)


def contests(run: Run, system: str, peer: str) -> dict[str, Any]:
    """Say for each figure that both have whether `system` is ahead of `peer`, and by how much."""
    row = {}
    for name, figure, better in CONTESTS:
        ours, theirs = run.median(system, figure), run.median(peer, figure)
        if ours is not None and theirs is not None:
            row[name] = f"{'ahead' if (ours - theirs) * better > 0 else 'BEHIND'}, {ours / theirs:.3g} times"
    return row


def jobs_of(system: System, jobs: int) -> int:
    """Return the system's share of --jobs, so that all systems take about the same time."""
    return max(100, round(jobs * system.share))


def measure(run: Run, systems: Sequence[System]) -> None:
    """Run one round."""
    for what in run.options.only:
        if what in {"drain", "end_to_end"}:
            run.floor()
        if what == "end_to_end":
            run.end_to_end_stored()
        for system in systems:
            getattr(run, what)(system)


def main() -> None:
    """Parse the options and measure."""
    names = ",".join(peer.name for peer in PEERS)
    options = common.parse(
        __doc__,
        jobs=common.Size(10_000, 4_000, 400, "number of jobs, of which each system runs its share"),
        herd=common.Size(20_000, 5_000, 400, "number of jobs for the same second, equal for all systems"),
        singles=common.Size(2_000, 1_000, 100, "number of jobs for `single`, equal for all systems"),
        rounds=common.Size(3, 1, 1, "number of rounds"),
        minutes=common.Size(25.0, 25.0, 25.0, "time limit: no round starts that would end later"),
        peers=common.Size(names, names, names, "peers to measure"),
        pool=common.Size("threads", "threads", "threads", "the pool of Celery's tasks: threads or processes"),
        handlers=HANDLERS,
        only=common.Size(*(",".join(MEASURES),) * 3, "measurements to run"),
    )
    options.peers = common.chosen("--peers", options.peers, names.split(","))
    options.only = common.chosen("--only", options.only, MEASURES)
    os.environ["BENCH_POOL"] = common.chosen("--pool", options.pool, ("threads", "processes"))[0]
    peers = [peer for peer in PEERS if peer.name in options.peers]
    rivals = {"celery": CELERY_ON_ROTA, "pgqueuer": ROTA_ALONE, "awa": ROTA_ALONE}
    systems = [ROTA, *dict.fromkeys(rivals[name] for name in options.peers if name in rivals), *peers]
    prepare(options)
    report = common.Report("peers", options)
    report.rows[0] |= {
        "jobs": {system.name: jobs_of(system, options.jobs) for system in systems},
        "peers": versions(PEERS_PYTHON),
    }
    run = Run(options, report)
    for _ in common.rounds(options, report):
        measure(run, systems)
    table(run, systems)
    verdict(run, peers)
    report.show()


if __name__ == "__main__":
    main()
