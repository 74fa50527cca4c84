"""Shared code of the benchmarks: new databases and vhosts, nodes, sizes, and reports.

A benchmark uses the servers that `make bench` starts, with fsync on, and cleans up at the end. It prints a table for each kind of
figure, and then one JSON object per line. The first object describes the machine, the versions and the parameters.
"""

import argparse
import json
import os
import platform
import signal
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path
from typing import Any

import psycopg
from handlers import app, live, noop
from psycopg import sql
from rich.console import Console
from rich.table import Table
from rota import Client
from servers import Missing, NotReady, Services
from servers.cluster import Cluster
from servers.databases import create_database, drop_database
from servers.management import Management
from servers.postgres import Postgres
from servers.rabbitmq4 import RabbitMQ4
lazy from rota.sched.model.job import Call

ROOT = Path(__file__).resolve().parent.parent
NAME = "rota_bench"
QUEUE = app.name
ROTA = str(Path(sys.executable).parent / "rota")
PATIENCE = 300.0
"""A benchmark gives up if it has to wait longer than this many seconds."""
BROKERS = ("own", "4", "cluster")
"""Values of --rabbitmq: the broker of `make bench`, one RabbitMQ 4 node, or a cluster of three."""
SERVER_SETTINGS = (
    "fsync",
    "synchronous_commit",
    "full_page_writes",
    "shared_buffers",
    "max_wal_size",
    "checkpoint_timeout",
)
# This must be one statement. Between two statements, a claim could move a job from `job`, which the second one reads, to `run`,
# which the first one has already read.
WORK_LEFT = """
select exists(select from rota.run) or exists(select from generate_series(0, 63) n cross join rota.queue q cross join lateral (
  select from rota.job j where j.part = n::smallint and j.queue = q.name and j.schedule is null and not j.paused
    and j.next_run_at <= now() order by j.next_run_at limit 1) d)
"""
COMMIT_DELAY = "BENCH_COMMIT_DELAY"
"""The variable that holds --commit-ms, in microseconds. Child processes inherit it."""
LIBRARIES = ("psycopg", "pika", "sqlalchemy")


# Sizes.


@dataclass(frozen=True)
class Size:
    """An option with three defaults: for a full run, for --short and for --quick."""

    full: Any
    short: Any
    quick: Any
    help: str


BROKER = Size("rabbitmq", "rabbitmq", "rabbitmq", "the broker of the nodes: rabbitmq or store")


def parse(doc: str | None, **sizes: Size) -> argparse.Namespace:
    """Parse the options of a benchmark: `--short`, `--quick` and its sizes. Also let SIGTERM end it with a clean-up."""
    parser = argparse.ArgumentParser(description=doc, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--short", action="store_true", help="use the short sizes, as `make bench` does")
    parser.add_argument(
        "--quick", action="store_true", help="use tiny sizes, to check that it works; the figures mean nothing"
    )
    add_commit_option(parser)
    for name, size in sizes.items():
        if isinstance(size.full, bool):
            parser.add_argument(f"--{name}", action="store_true", help=size.help)
            continue
        text = f"{size.help} (default {size.full}, short {size.short}, quick {size.quick})"
        kind = _numbers if isinstance(size.full, tuple) else type(size.full)
        parser.add_argument(f"--{name.replace('_', '-')}", type=kind, help=text)
    options = parser.parse_args()
    os.environ[COMMIT_DELAY] = str(round(options.commit_ms * 1000))
    exit_on_sigterm()
    for name, size in sizes.items():
        if getattr(options, name) is None:
            setattr(options, name, size.quick if options.quick else size.short if options.short else size.full)
    return options


def add_commit_option(parser: argparse.ArgumentParser) -> None:
    """Add --commit-ms."""
    text = "let each commit in Postgres wait this much longer, as on a network disk: 0 (the default) to 100"
    parser.add_argument("--commit-ms", type=_commit_ms, default=0.0, metavar="MS", help=text)


def _commit_ms(text: str) -> float:
    with suppress(ValueError):
        if 0 <= float(text) <= 100:
            return float(text)
    raise argparse.ArgumentTypeError(f"{text!r} is not a delay that Postgres allows: use 0 to 100 milliseconds")


def _numbers(text: str) -> tuple[int, ...]:
    return tuple(int(each) for each in text.replace("_", "").split(","))


def chosen(name: str, text: str, known: Sequence[str]) -> list[str]:
    """Parse a comma-separated list, and return its words in the order of `known`."""
    words = [word.strip() for word in text.split(",") if word.strip()]
    if wrong := [word for word in words if word not in known]:
        raise SystemExit(f"bench: {name} {', '.join(wrong)} is unknown: choose from {', '.join(known)}")
    return [word for word in known if word in words]


def rounds(options: argparse.Namespace, report: Report) -> Iterator[int]:
    """Yield the numbers of the rounds. Stops before a round that would probably end after `options.minutes`."""
    begun, longest = time.monotonic(), 0.0
    for n in range(options.rounds):
        at = time.monotonic()
        if at - begun + longest > options.minutes * 60:
            report.log(
                f"stopping after {n} of {options.rounds} rounds: the next would exceed {options.minutes:.0f} minutes"
            )
            break
        yield n
        longest = max(longest, time.monotonic() - at)
        report.rows[0]["rounds"] = n + 1


# Servers and nodes.


class Bench:
    """A benchmark's database and vhost, and its nodes."""

    def __init__(self, store: str, broker: str, management: Management) -> None:
        self.store = store
        self.broker = broker
        self.management = management
        self.env = {
            **os.environ,
            "ROTA_STORE": store,
            "ROTA_BROKER": broker,
            "ROTA_APP": "handlers:app",
            "ROTA_LOG_LEVEL": "error",
            "PYTHONPATH": str(ROOT / "bench"),
        }
        output([ROTA, "migrate"], env=self.env)
        self.db = psycopg.connect(store, autocommit=True)
        self._nodes: list[subprocess.Popen[bytes]] = []

    @contextmanager
    def node(self, *command: str, program: str = ROTA, quiet: bool = False) -> Iterator[int]:
        """Run a node while the context is active. Yields its pid. If the node exits early, the next `wait` fails.

        `program` is the `rota` to run, and `quiet` discards the node's log.
        """
        process = subprocess.Popen([program, *command], env=self.env, stderr=subprocess.DEVNULL if quiet else None)
        self._nodes.append(process)
        try:
            yield process.pid
        finally:
            self._nodes.remove(process)
            end(process)

    def lift_cap(self, runs: int, queue: str = QUEUE) -> None:
        """Set the limit of the queue on published runs that have not started (20,000 by default)."""
        self.db.execute(
            "insert into rota.queue (name, cap) values (%s, %s) on conflict (name) do update set cap = excluded.cap",
            [queue, runs],
        )

    def submit(self, jobs: int, call: Callable[[], Call] | None = None) -> None:
        """Submit jobs that are due now, a thousand at a time. By default, they do nothing."""
        call = call or (lambda: noop.call(a=1, b="hello"))
        with Client.open(self.store) as client:
            for n in range(0, jobs, 1000):
                client.submit_many([call() for _ in range(min(1000, jobs - n))])

    def value(self, sql: str, *params: Any) -> Any:
        """Query one value."""
        row = self.db.execute(sql, params or None).fetchone()
        return row[0] if row else None

    def wait(self, what: str, reached: Callable[[], object], pause: float = 0.1) -> None:
        """Check a condition every `pause` seconds until it is met. `what` describes it in errors."""
        limit = time.monotonic() + PATIENCE
        while not reached():
            for node in self._nodes:
                if node.poll() is not None:
                    raise SystemExit(f"bench: {node.args!r} exited with {node.returncode} while waiting for {what}")
            if time.monotonic() > limit:
                raise SystemExit(f"bench: gave up after {PATIENCE:.0f} s of waiting for {what}; {self.row_counts()}")
            time.sleep(pause)

    def row_counts(self) -> str:
        """Return the number of jobs and of live, dead and ended runs as text."""
        counts = {
            table: self.value(f"select count(*) from rota.{table}") for table in ("job", "run", "dead", "history")
        }
        return ", ".join(f"{table} {count:,}" for table, count in counts.items())

    def wait_idle(self) -> None:
        """Wait until no run is alive and no job is due. Reads only indexes."""
        self.wait("the end of all runs", lambda: not self.value(WORK_LEFT))


def exit_on_sigterm() -> None:
    """Turn SIGTERM into an exception, so that the benchmark cleans up."""
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))


def end(process: subprocess.Popen[Any]) -> None:
    """Terminate a process, and kill it if it is still alive after a minute."""
    process.terminate()
    try:
        process.wait(60)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def kill_group(process: subprocess.Popen[Any]) -> None:
    """Kill the remaining processes of a group. The process must have been started in a new session."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


def output(command: Sequence[object], env: Mapping[str, str] | None = None, cwd: Path | None = None) -> str:
    """Run a command, kill its remaining children, and return its output. Ends the benchmark on an error or a timeout."""
    words = list(map(str, command))
    with subprocess.Popen(
        words, stdout=subprocess.PIPE, text=True, start_new_session=True, env=env, cwd=cwd
    ) as process:
        try:
            printed, _ = process.communicate(timeout=PATIENCE)
        except subprocess.TimeoutExpired:
            raise SystemExit(f"bench: {' '.join(words)} took longer than {PATIENCE:.0f} s") from None
        finally:
            kill_group(process)
    if process.returncode:
        raise SystemExit(f"bench: {' '.join(words)} exited with {process.returncode}, see above")
    return printed


@contextmanager
def broker(which: str) -> Iterator[None]:
    """Use another broker (a name from BROKERS) while the context is active."""
    if which not in BROKERS:
        raise SystemExit(f"bench: --rabbitmq {which} is unknown: use one of {', '.join(BROKERS)}")
    if which == "own":
        yield
        return
    root = Services(ROOT).rabbitmq4.root
    server = Cluster(root, "bench") if which == "cluster" else RabbitMQ4(root, "bench")
    before = {name: os.environ.get(name, "") for name in ("ROTA_TEST_BROKER", "ROTA_TEST_BROKER_MANAGEMENT")}
    try:
        try:
            server.start()
        except (Missing, NotReady) as error:
            raise SystemExit(f"bench: --rabbitmq {which}: {error}") from None
        os.environ |= {"ROTA_TEST_BROKER": server.url, "ROTA_TEST_BROKER_MANAGEMENT": server.management_url}
        yield
    finally:
        os.environ |= before
        server.destroy()


@contextmanager
def open_bench(server: str | None = None, name: str = NAME, broker: str = "rabbitmq") -> Iterator[Bench]:
    """Create a database and a vhost for a benchmark and remove them at the end. `server` is another Postgres to use."""
    if broker not in {"rabbitmq", "store"}:
        raise SystemExit(f"bench: --broker {broker} is unknown: use rabbitmq or store")
    with new_urls(server, name) as (store, vhost):
        bench = Bench(store, vhost if broker == "rabbitmq" else broker, _management())
        try:
            yield bench
        finally:
            bench.db.close()


@contextmanager
def new_urls(server: str | None = None, name: str = NAME) -> Iterator[tuple[str, str]]:
    """Create an empty database and an empty vhost, yield their URLs, and remove both at the end."""
    server, management = server or os.environ["ROTA_TEST_STORE"], _management()
    drop_database(server, name)
    management.delete_vhost(name)
    try:
        with psycopg.connect(
            url := create_database(server, name)
        ) as db:  # the server's role is named like Rota's schema
            db.execute(sql.SQL("alter database {} set search_path = public").format(sql.Identifier(name)))
            _delay_commits(db, name)
        yield url, management.create_vhost(name)
    finally:
        drop_database(server, name)
        management.delete_vhost(name)


def _delay_commits(db: psycopg.Connection, name: str) -> None:
    """Apply --commit-ms to a database. Postgres sleeps before each flush of its log, so concurrent commits share one wait."""
    if not (delay := int(os.environ.get(COMMIT_DELAY, "0"))):
        return
    if db.execute("show fsync").fetchone() != ("on",):
        raise SystemExit(
            "bench: --commit-ms has no effect on a Postgres with fsync off: use the server of `make bench`"
        )
    # With the default of commit_siblings, Postgres waits only while five other transactions are open.
    for setting in (sql.SQL("commit_delay = {}").format(delay), sql.SQL("commit_siblings = 0")):
        db.execute(sql.SQL("alter database {} set {}").format(sql.Identifier(name), setting))


def _management() -> Management:
    return Management(os.environ["ROTA_TEST_BROKER"], os.environ.get("ROTA_TEST_BROKER_MANAGEMENT", ""))


@contextmanager
def own_postgres(name: str = "bench-postgres", /, **settings: str) -> Iterator[Postgres]:
    """Start a separate Postgres with pg_stat_statements, and remove it at the end."""
    defaults = {
        "shared_preload_libraries": "pg_stat_statements",
        "pg_stat_statements.track_planning": "off",
        "pg_stat_statements.max": "2000",
        "compute_query_id": "on",
    }
    server = Postgres(ROOT / ".rota" / name, settings={**defaults, **settings})
    server.destroy()
    server.start()
    try:
        yield server
    finally:
        server.destroy()


def server_pids(store: Postgres | None = None) -> dict[str, int]:
    """Return the pids of Postgres and RabbitMQ by name. Servers in containers or on other hosts are left out."""
    services = Services(ROOT)
    shared = {"postgres": (services.postgres, "STORE"), "rabbitmq": (services.rabbitmq, "BROKER")}
    found = {
        name: server.pid
        for name, (server, variable) in shared.items()
        if server.running and server.url == os.environ.get(f"ROTA_TEST_{variable}")
    }
    if store is not None:
        found["postgres"] = store.pid
    return {name: pid for name, pid in found.items() if pid is not None}


@contextmanager
def live_work(store: str, per_second: int) -> Iterator[None]:
    """Submit jobs at a steady rate while the context is active, each due at once. Raises the exception of a failed submit."""
    over = threading.Event()

    def submit() -> None:
        with Client.open(store) as client:
            due = time.monotonic()
            while not over.is_set():
                client.submit(live.call())
                due = max(due + 1 / per_second, time.monotonic() - 1)
                over.wait(max(0.0, due - time.monotonic()))

    with ThreadPoolExecutor(1) as thread:
        submitting = thread.submit(submit)
        try:
            yield
        finally:
            over.set()
    submitting.result()


# Figures.


def spread(values: Iterable[float], digits: int = 0) -> dict[str, float]:
    """Return the median, the lowest and the highest value."""
    values = sorted(values)
    numbers = {"median": statistics.median(values), "low": values[0], "high": values[-1]}
    return {name: _rounded(value, digits) for name, value in numbers.items()}


def _rounded(value: float, digits: int) -> float:
    return round(value, digits) if digits else round(value)


class Report:
    """The figures of a benchmark. Each is also logged to stderr at once, so an interrupted run still shows its results."""

    def __init__(self, bench: str, options: argparse.Namespace, server: str | None = None) -> None:
        self.bench = bench
        self._console = Console(stderr=True, highlight=False)
        self.rows: list[dict[str, Any]] = [
            {"bench": bench, "what": "setting", **_setting(server), "options": vars(options)}
        ]

    def log(self, text: str) -> None:
        """Log progress to stderr."""
        self._console.print(f"{self.bench}: {text}", style="dim", markup=False, soft_wrap=True)

    def add(self, what: str, **figures: Any) -> None:
        """Add one JSON object. All objects with the same `what` form a table."""
        self.rows.append({"bench": self.bench, "what": what, **figures})
        self.log(json.dumps({"what": what, **figures}))

    def show(self) -> None:
        """Print the tables, then the JSON lines."""
        show(self.rows)


def show(rows: Sequence[Mapping[str, Any]]) -> None:
    """Print a table for each kind of figure, then all figures as JSON, one object per line."""
    console = Console(width=None if sys.stdout.isatty() else 160, highlight=False)
    for bench, what in dict.fromkeys((row["bench"], row["what"]) for row in rows if row["what"] != "setting"):
        console.print(_table([row for row in rows if (row["bench"], row["what"]) == (bench, what)], f"{bench}: {what}"))
    for row in rows:
        print(json.dumps(row), flush=True)


def _table(rows: Sequence[Mapping[str, Any]], title: str) -> Table:
    columns = [c for c in dict.fromkeys(name for row in rows for name in row) if c not in {"bench", "what"}]
    table = Table(title=title, title_justify="left")
    for name in columns:
        table.add_column(name, justify="right", overflow="fold")
    for row in rows:
        table.add_row(*(_cell(row.get(name)) for name in columns))
    return table


def _cell(value: Any) -> str:
    if value is None:
        return ""
    if isinstance(value, dict) and set(value) == {"median", "low", "high"}:
        extremes = f" ({_cell(value['low'])} to {_cell(value['high'])})" if value["low"] < value["high"] else ""
        return _cell(value["median"]) + extremes
    if isinstance(value, dict):
        return "\n".join(f"{name} {_cell(each)}" for name, each in value.items())
    if isinstance(value, list | tuple):
        return " ".join(map(_cell, value))
    if isinstance(value, int | float) and not isinstance(value, bool):
        return f"{value:,}"
    return str(value)


def _setting(server: str | None) -> dict[str, Any]:
    overview = _management().request("GET", "/api/overview")
    with psycopg.connect(server or os.environ["ROTA_TEST_STORE"]) as db:
        found = db.execute(
            "select name, current_setting(name) from unnest(%s::text[]) name", [["server_version", *SERVER_SETTINGS]]
        )
        postgres: dict[str, str] = dict(found.fetchall())
    return {
        "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "commit": _commit(),
        "machine": _machine(),
        "python": platform.python_version(),
        "rota": version("rota"),
        "postgres": postgres,
        "rabbitmq": {
            "server_version": overview["rabbitmq_version"],
            "erlang": overview["erlang_version"],
            "nodes": len(_management().request("GET", "/api/nodes")),
        },
        "libraries": {name: version(name) for name in LIBRARIES},
    }


def _machine() -> dict[str, Any]:
    models = [
        line.partition(":")[2].strip() for line in _read("/proc/cpuinfo").splitlines() if line.startswith("model name")
    ]
    memory = [int(line.split()[1]) for line in _read("/proc/meminfo").splitlines() if line.startswith("MemTotal")]
    return {
        "cpu": models[0] if models else platform.processor(),
        "cores": os.cpu_count(),
        "memory_gb": round(memory[0] / 2**20, 1) if memory else None,
        "kernel": platform.release(),
        "load_before": round(os.getloadavg()[0], 2),
    }


def _read(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8")
    except OSError:
        return ""


def _commit() -> str:
    """Return the current commit, with a plus if there are uncommitted changes."""
    git = ("git", "-C", str(ROOT))
    try:
        commit, changes = [
            subprocess.run([*git, *words], check=True, capture_output=True, text=True).stdout.strip()
            for words in (("rev-parse", "--short", "HEAD"), ("status", "--porcelain", "-uno"))
        ]
    except OSError, subprocess.CalledProcessError:
        return "unknown"
    return commit + "+" * bool(changes)
