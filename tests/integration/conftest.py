"""Schedulers and workers as real processes, with their own database and vhost. They run the demo app."""

from __future__ import annotations

import json
import os
import signal
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psycopg
import pytest
from rota import Client

from tests import forks, roles
from tests.conftest import BOUND
from tests.forks import ROTA
from tests.store.conftest import cluster  # noqa: F401 - a fixture
from tests.waiting import read_log, until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

DEMO = Path(__file__).resolve().parents[2] / "compose" / "demo"
BACKDATE = """
update rota.member set beat_at = beat_at - interval '1 day'
where pid = any(%s) and state = 'live' and beat_at > clock_timestamp() - interval '12 hours'
"""

OWNER = "select nspowner::regrole::text from pg_namespace where nspname = 'rota'"


def alive(pid: int) -> bool:
    """Whether a process is running. A zombie is not."""
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[0] != "Z"
    return False


class Fleet:
    """The schedulers and workers of one test.

    Leases are long, so that nodes survive a machine that pauses for some seconds. Tests still do not wait for a lease to end:
    `until` backdates the last heartbeat of nodes without a process, and the next sweep finds them dead.
    """

    program: tuple[str, ...] = (ROTA,)
    launcher: Any = forks
    """The `Forks` that start `program`."""

    def __init__(self, store: str, broker: str, logs: Path) -> None:
        self.store = store
        self.logs = logs
        self.env = {
            **os.environ,
            "ROTA_STORE": store,
            "ROTA_BROKER": broker,
            "ROTA_APP": "app:app",
            "ROTA_LEASE": "60",
            "ROTA_BEAT": "1",
            "PYTHONPATH": str(DEMO),
        }
        self.nodes: list[forks.Process] = []
        self._log_paths: dict[int, Path] = {}
        # The administrator is named like Rota's schema, and would create the tables of handlers there.
        self.db = psycopg.connect(store, autocommit=True, options="-c search_path=public")
        self._documented = self.value(OWNER) == roles.role("owner")
        """Whether the store belongs to the documented owner, so that nodes can have their documented roles."""

    def env_of(self, kind: str) -> dict[str, str]:
        """The settings of a node, with the documented role of its kind if the store belongs to the documented owner."""
        if self.env["ROTA_STORE"] != self.store or not self._documented:
            return self.env
        return {**self.env, "ROTA_STORE": roles.as_role("owner" if kind == "scheduler" else "worker", self.store)}

    def start(self, kind: str, *options: str) -> forks.Process:
        path, env = self.logs / f"{kind}-{len(self.nodes)}.log", self.env_of(kind)
        with path.open("wb") as log:
            node = self.launcher.start([*self.program, kind, *options], env, log, log)
        self.nodes.append(node)
        self._log_paths[node.pid] = path
        return node

    def log_of(self, node: forks.Process) -> str:
        """The log of a node."""
        return read_log(self._log_paths[node.pid])

    def freeze(self, node: forks.Process) -> None:
        """Freezes a node until it has been declared dead."""
        node.send_signal(signal.SIGSTOP)
        self.until_dead(node)

    def until_dead(self, node: forks.Process) -> None:
        """Waits until a node that sends no heartbeats has been declared dead."""
        mine = "select count(*) from rota.member where pid = %s and state = 'live'"
        self.until(
            "the node to be declared dead", lambda: not (self._backdate([node.pid]) or self.value(mine, node.pid))
        )

    def _backdate(self, pids: list[int]) -> None:
        """Backdates the last heartbeat of nodes."""
        self.db.execute(BACKDATE, [pids])

    def _backdate_lost_nodes(self) -> None:
        with suppress(psycopg.Error):  # the store may be unreachable
            nodes = self.db.execute("select pid from rota.member where state = 'live'").fetchall()
            if gone := [pid for (pid,) in nodes if not alive(pid)]:
                self._backdate(gone)

    def rota(self, *args: str, code: int = 0) -> str:
        done = self.launcher.run([*self.program, *args], self.env)
        assert done.returncode == code, f"{args}: {done.returncode}, {done.stdout} {done.stderr}"
        return done.stdout if code == 0 else done.stderr

    def status(self) -> dict[str, Any]:
        """The output of `rota status --json`, without starting a process."""
        with Client.open(self.store) as client:
            return client.run(client.store.status()).to_json()

    def doctor(self, *options: str) -> tuple[int, dict[str, Any]]:
        """The exit code of `rota doctor`, and its checks by name."""
        done = forks.run([ROTA, "doctor", "--json", *options], self.env)
        checks = [json.loads(line) for line in done.stdout.splitlines()]
        return done.returncode, {check["name"]: check for check in checks}

    def value(self, sql: str, *params: Any) -> Any:
        row = self.db.execute(sql, params or None).fetchone()
        return row[0] if row else None

    def until(self, event: str, done: Callable[[], Any], bound: float = BOUND) -> Any:
        """Calls `until`, and meanwhile lets nodes without a process be found dead."""
        return until(lambda: done() or self._backdate_lost_nodes(), event, report=self.tail, bound=bound)

    def until_working(self) -> None:
        self.until("a handler to be announced", lambda: self.value("select count(*) from rota.handler"))
        self.until(
            "a scheduler",
            lambda: self.value("select count(*) from rota.member where kind = 'scheduler' and state = 'live'"),
        )

    def until_connected(self) -> None:
        """Waits until both broker connections of each running node are up and have declared their queues."""
        for node in [node for node in self.nodes if node.poll() is None]:
            self.until(
                "the broker connections",
                lambda node=node: self.log_of(node).count('message="broker connection') >= 2,
            )

    def run_housekeeping(self) -> forks.Process:
        """Starts a scheduler that runs housekeeping at once, because the last round seems to be long ago."""
        self.until(
            "the first round of housekeeping", lambda: self.value("select told from rota.duty where name = 'retention'")
        )
        self.db.execute("update rota.duty set ran_at = to_timestamp(0) where name = 'retention'")
        return self.start("scheduler")

    def effects(self, key: str) -> int:
        return int(self.value("select count(*) from demo_effect where key = %s", key))

    def running_on(self, node: forks.Process) -> int:
        return int(
            self.value(
                "select count(*) from rota.run r join rota.member m on m.id = r.owner where m.pid = %s", node.pid
            )
        )

    def tail(self) -> str:
        return "\n".join(p.name + ": " + p.read_text(errors="replace")[-1500:] for p in sorted(self.logs.glob("*.log")))

    def close(self) -> None:
        for node in self.nodes:
            if node.poll() is None:
                node.send_signal(signal.SIGCONT)
                node.kill()
            node.wait()
        self.db.close()


@contextmanager
def fleet_on(store: str, broker: str, logs: Path) -> Iterator[Fleet]:
    from app import prepare  # noqa: PLC0415 - only some tests need the demo app

    prepare(store)
    with closing(Fleet(store, broker, logs)) as fleet:
        yield fleet


@contextmanager
def ready_fleet(store: str, broker: str, logs: Path) -> Iterator[Fleet]:
    """A fleet of one scheduler and one worker, both ready."""
    with fleet_on(store, broker, logs) as found:
        found.start("scheduler")
        found.start("worker")
        found.until_working()
        yield found


@pytest.fixture
def fleet(store_url: str, broker_url: str, tmp_path: Path) -> Iterator[Fleet]:
    """A fleet of one scheduler and one worker, both ready."""
    with ready_fleet(store_url, broker_url, tmp_path) as found:
        yield found
