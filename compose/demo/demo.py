"""Run Rota end to end for half a minute, with failures on purpose. `make demo STACK=servers` runs this script.

With `STACK=postgres`, the broker is the store, and no job comes by AMQP.

The demo submits jobs by the Python API, the command line and AMQP, and adds schedules in several time zones. Some
handlers fail. The demo kills a worker and a scheduler (SIGKILL) while they have runs in flight. It also freezes a worker
past its lease and wakes it up again. Finally, it checks that each acknowledged job had exactly one effect.

The last line of output is one JSON object. The exit status is 1 if a job was lost or had its effect twice.
"""

import json
import os
import secrets
import sys
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import psycopg
from accounts import Accounts, Acknowledged
from app import prepare
from demo_load import by_amqp, by_api, by_cli, schedules, slow, slow_plain
from nodes import Nodes
from progress import Progress
from servers import signals
from servers.databases import create_database, drop_database
from servers.management import Management

LOGS = Path(__file__).resolve().parents[2] / ".rota" / "demo"
PATIENCE = 90.0
"""Seconds to wait for the remaining jobs after the last submission."""
ZOMBIES = 8
"""Runs that a worker has in flight when it is frozen."""
ZOMBIE_TRIES = 3
"""Freeze another worker if no run started elsewhere in the meantime, since the fence was not tested then."""
HOLD = 7.0
"""Seconds that these runs hold their transactions open. Recovery is faster, so first and second attempts overlap."""


class Demo:
    """One demo on a store and a broker. `run` returns the figures."""

    def __init__(self, store: str, broker: str, progress: Progress) -> None:
        self.store = store
        self.broker = broker
        self.nodes = Nodes(store, broker, LOGS)
        self.acks = Acknowledged()
        self.accounts = Accounts(self.acks, self.rows)
        self.progress = progress
        self.log = progress.log
        self.stale = 0
        self.db = psycopg.connect(store, autocommit=True)
        self.lock = threading.Lock()

    def run(self) -> dict[str, Any]:
        """Submit jobs, cause failures, wait for all jobs to end, and return the figures."""
        amqp = self.broker != "store"
        servers = "Postgres and RabbitMQ" if amqp else "Postgres alone"
        self.log(f"starting two schedulers and two workers on {servers} (lease 4 s, heartbeat 1 s)")
        self.nodes.rota("migrate")
        prepare(self.store)
        for kind in ("scheduler", "worker", "scheduler", "worker"):
            self.nodes.start(kind)
        self.until(lambda: self.value("select count(*) from rota.handler") > 0, 30, "a worker to start")
        self.until(
            lambda: self.value("select count(*) from rota.member where kind = 'scheduler' and state = 'live'") > 0,
            30,
            "a scheduler to start",
        )
        self.progress.restart()
        schedules(self.store, self.acks)
        threads = [
            self.thread(by_api, self.store, self.acks),
            self.thread(by_cli, self.nodes, self.acks),
            *([self.thread(by_amqp, self.broker, self.acks)] if amqp else []),
            self.thread(self.faults),
        ]
        while any(t.is_alive() for t in threads):
            self.show()
            time.sleep(0.5)
        self.redrive()
        self.stop_schedules()
        self.until(self.settled, PATIENCE, "all jobs to end", fatal=False)
        return self.figures()

    def thread(self, target: Callable[..., None], *args: Any) -> threading.Thread:
        def guarded() -> None:
            try:
                target(*args)
            except BaseException as error:  # noqa: BLE001 - counted as lost and printed in the summary
                self.acks.errors.append(f"{target.__name__}: {error!r}")

        made = threading.Thread(target=guarded, daemon=True)
        made.start()
        return made

    # Failures on purpose.

    def faults(self) -> None:
        """Kill a worker and a scheduler, then freeze a worker, each while it has runs in flight."""
        time.sleep(4)
        slow_plain(self.store, self.acks, 8, 2.0)
        slow(self.store, self.acks, "kill", 8, 2.0)
        pid = self.nodes.of("worker")[0].pid
        written = (
            "select count(*) from demo_plain p join rota.run r on r.job_id = p.job "
            "join rota.member m on m.id = r.owner where m.pid = %s"
        )
        self.until(lambda: self.value(written, pid) > 0, 10, f"worker {pid} to write plain effects", fatal=False)
        self.until(lambda: self.running(pid) > 0, 20, f"runs on worker {pid}")
        count = self.running(pid)
        self.nodes.replace(self.nodes.of("worker")[0])
        self.log(f"killed worker {pid} with {count} runs in flight, started another")
        time.sleep(3)
        self.until(
            lambda: self.value("select count(*) from rota.run where state = 'waiting'") > 0,
            10,
            "waiting runs",
            fatal=False,
        )
        dead = self.nodes.of("scheduler")[0]
        self.nodes.replace(dead)
        self.log(f"killed scheduler {dead.pid}, started another")
        for attempt in range(ZOMBIE_TRIES):
            self.zombie(f"zombie-{attempt}")
            if self.stale:
                break

    def zombie(self, name: str) -> None:
        """Freeze a worker during its transactions, wait until its runs have started elsewhere, and thaw it."""
        ids = slow(self.store, self.acks, name, ZOMBIES, HOLD)
        inside = "select count(distinct job) from demo_seen where job = any(%s::uuid[])"
        self.until(lambda: self.value(inside, ids) == ZOMBIES, 4, "all slow runs to start", fatal=False)
        owned_by: dict[int, list[Any]] = {}

        def found() -> bool:
            owned = (
                "select r.job_id from rota.run r join rota.member m on m.id = r.owner "
                "where r.job_id = any(%s::uuid[]) and m.pid = %s"
            )
            for worker in self.nodes.of("worker"):
                owned_by[worker.pid] = [job for (job,) in self.rows(owned, ids, worker.pid)]
            return any(owned_by.values())

        self.until(found, 20, "slow runs on a worker")
        worker = max(self.nodes.of("worker"), key=lambda w: len(owned_by[w.pid]))
        jobs = owned_by[worker.pid]
        worker.freeze()
        self.log(f"froze worker {worker.pid} during {len(jobs)} transactions")
        again = "select count(*) from (select from demo_seen where job = any(%s) group by job having count(*) > 1) x"
        try:
            self.until(lambda: self.value(again, jobs) == len(jobs), 15, "its runs to start elsewhere", fatal=False)
            self.stale = self.value(again, jobs)
            self.log(f"{self.stale} of its runs started elsewhere: waking up worker {worker.pid}")
        finally:
            worker.thaw()

    def running(self, pid: int) -> int:
        return self.value("select count(*) from rota.run r join rota.member m on m.id = r.owner where m.pid = %s", pid)

    # Recovery.

    def redrive(self) -> None:
        """Wait for the broken jobs to die and redrive them with a fixed argument."""
        if self.acks.broken:
            self.until(
                lambda: self.value("select count(*) from rota.dead") >= len(self.acks.broken),
                30,
                "the broken jobs to die",
                fatal=False,
            )
        for line in self.nodes.rota("dead", "--json", "--limit", "1000").splitlines():
            run = json.loads(line)
            self.accounts.died += 1
            args = json.dumps({**run["args"], "fixed": True})
            self.nodes.rota("redrive", f"{run['job_id']}@{run['scheduled_for']}", "--args", args)
            self.accounts.redriven += 1
            self.show()
        self.log(f"redrove {self.accounts.redriven} dead runs with a fixed argument")

    def stop_schedules(self) -> None:
        """Cancel the schedules, so that the demo can wait for the last run."""
        self.nodes.rota("cancel", *self.acks.schedules.values(), check=False)

    # Results.

    def settled(self) -> bool:
        self.show()
        return self.accounts.settled()

    def figures(self) -> dict[str, Any]:
        return {**self.accounts.figures(), "stale_attempts": self.stale}

    def close(self, seconds: float) -> dict[int, int]:
        """Stop the nodes within `seconds` and return their exit codes by process id."""
        codes = self.nodes.stop(seconds)
        self.db.close()
        return codes

    # Queries and progress.

    def rows(self, sql: str, *params: Any) -> list[tuple[Any, ...]]:
        """Run a query in the store. Thread-safe."""
        with self.lock:
            return self.db.execute(sql, params or None).fetchall()

    def value(self, sql: str, *params: Any) -> int:
        """Query one number."""
        return int(self.rows(sql, *params)[0][0])

    def until(self, done: Callable[[], bool], seconds: float, what: str, *, fatal: bool = True) -> bool:
        """Wait up to `seconds` for a condition and return whether it was met. With `fatal`, a timeout ends the demo."""
        end = time.monotonic() + seconds
        while not done():
            if time.monotonic() > end:
                self.log(f"gave up after {seconds:.0f} s of waiting for {what}")
                if fatal:
                    raise SystemExit(f"demo: gave up after {seconds:.0f} s of waiting for {what}: see .rota/demo/*.log")
                return False
            time.sleep(0.05)
        return True

    def show(self) -> None:
        """Show the current status."""
        self.progress.show(self._status)

    def _status(self) -> Mapping[str, str]:
        runs = self.rows("select state, count(*) from rota.run group by 1 order by 1")
        return {
            "submitted": str(self.acks.total),
            "effects": str(self.accounts.effects()),
            "upcoming": str(self.value("select count(*) from rota.job")),
            "runs": ", ".join(f"{state} {n}" for state, n in runs),
        }


def main() -> int:
    """Run the demo on a new database and vhost. Stop all nodes and remove both at the end, also after a signal."""
    server, broker = os.environ["ROTA_TEST_STORE"], os.environ["ROTA_TEST_BROKER"]
    management = None if broker == "store" else Management(broker, os.environ.get("ROTA_TEST_BROKER_MANAGEMENT", ""))
    name = f"rota_demo_{os.getpid()}_{secrets.token_hex(3)}"
    demo, done = None, False
    progress = Progress("rota demo")
    try:
        with signals.raised(), progress:
            demo = Demo(
                create_database(server, name), management.create_vhost(name) if management else broker, progress
            )
            figures = demo.run()
            done = True
    except signals.Interrupted as interrupted:
        return interrupted.status
    finally:
        with signals.ignored():
            codes = demo.close(40.0 if done else 3.0) if demo else {}
            drop_database(server, name)
            if management:
                management.delete_vhost(name)
    progress.summary(figures, demo.acks.errors)
    if any(codes.values()):
        progress.console.print(f"some nodes failed to drain: {codes} (exit code by process id)")
    print(json.dumps(figures))
    return 1 if figures["lost"] or figures["duplicate_effects"] or any(codes.values()) else 0


if __name__ == "__main__":
    sys.exit(main())
