"""The nodes of a chaos run. The crew restarts nodes that exit, as a supervisor does.

Only two exits are expected: a node that finds no store when it starts exits with 3, and a worker whose handler kills it
ends by SIGKILL. Any other unrequested exit is a failure of the run. While a fault affects a node, the crew reserves it, so
that no second fault does.
"""

from __future__ import annotations

import signal
import threading
import time
from contextlib import contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from nodes import Nodes
from plan import ACK_TIMEOUT, LEASE, QUEUES
from servers import process

from tests import forks

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from nodes import Node
    from world import Database

START = (*["scheduler"] * 2, *["worker"] * 3)
SETTINGS = {
    "ROTA_LEASE": str(LEASE),
    "ROTA_BEAT": "1",
    "ROTA_ACK_TIMEOUT": str(ACK_TIMEOUT),
    "ROTA_CONCURRENCY": "12",
    "ROTA_QUEUES": " ".join(QUEUES),
}
NOT_REACHABLE = 3
"""Exit status of a node that finds no store when it starts."""
DRAIN = 90.0
"""Seconds for a drain. Nodes themselves give up after 30."""
UP = 150.0
"""Seconds until all nodes must be live, with server outages in the meantime."""
PID = ".pid"
"""Suffix of the files that identify the nodes' processes. They are named by pid and stored next to the logs."""
LIVE = "select pid from rota.member where state = 'live'"


class Crew(Nodes):
    """Supervised nodes. `bad_exits` lists the unexpected exits: kind, pid and exit code."""

    def __init__(self, store: str, broker: str, log: Path, database: Database) -> None:
        super().__init__(store, broker, log, **SETTINGS)
        self.env |= {"ROTA_APP": "versions:app", "PYTHONPATH": f"{self.env['PYTHONPATH']}:{Path(__file__).parent}"}
        self.bad_exits: list[tuple[str, int, int]] = []
        self.restarts = 0
        """The number of nodes that have exited by themselves."""
        self._database = database
        self._reserved: set[int] = set()
        self._free = threading.Condition()
        self._lineup: list[tuple[str, dict[str, str]]] = []
        """The kind and the own environment of each node."""
        self._restarting = threading.Lock()
        self._ending = threading.Event()
        self._watch = threading.Thread(target=self._supervise, daemon=True)

    def start_all(self, clocks: dict[str, dict[str, str]]) -> bool:
        """Start all nodes and return whether they are live in time.

        `clocks` maps a kind to the environment of its first node, which gives that node a clock of its own.
        """
        first = dict(clocks)
        self._lineup = [(kind, first.pop(kind, {})) for kind in START]
        for kind, env in self._lineup:
            self.start(kind, env)
        self._watch.start()
        return self.up()

    def start(self, kind: str, env: Mapping[str, str] | None = None) -> Node:
        """Start a node and write its pid file, with which a later run can clean up."""
        node = super().start(kind, env)
        (self.log / f"{node.pid}{PID}").write_text(process.started_at(node.pid) or "", encoding="ascii")
        return node

    def rota(self, *args: str, check: bool = True) -> str:
        """Run a `rota` command as a fork, and return its output."""
        done = forks.run([forks.ROTA, *args], self.env)
        if check and done.returncode:
            raise SystemExit(f"`rota {' '.join(args)}` exited with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def _spawn(self, command: list[str], env: dict[str, str], log: IO[bytes]) -> Any:
        return forks.start(command, env, log, log, session=True)

    def up(self) -> bool:
        """Wait until every process is a live node. A signal before that would end the process without a drain."""
        end = time.monotonic() + UP
        while not self._are_live():
            if time.monotonic() > end:
                return False
            time.sleep(0.1)
        return True

    @contextmanager
    def reserve(self, kind: str, pick: float, *, clocked: bool = False) -> Iterator[Node]:
        """Reserve a node of a kind, so that no other fault affects it. Waits until one is available.

        With `clocked`, only nodes with a clock of their own qualify.
        """
        with self._free:
            found: list[Node] = []
            while not found:
                if self._ending.is_set():
                    raise SystemExit("the crew is ending")
                found = [m for m in self.of(kind) if m.pid not in self._reserved and (m.env or not clocked)]
                if not found:
                    self._free.wait(0.1)
            node = found[int(pick * len(found))]
            self._reserved.add(node.pid)
        try:
            yield node
        finally:
            with self._free:
                self._reserved.discard(node.pid)
                self._free.notify_all()

    def deploy(self, env: Mapping[str, str]) -> int:
        """Drain and replace all nodes, and return their number. Waits until none is reserved.

        The new nodes get `env`. One new worker starts first, so that two versions run side by side.
        """
        with self._free:
            while self._reserved:
                self._free.wait(0.1)
            self.env |= env
            self.start("worker")
            with self._all_up():
                self._check_exits(list(self.alive), self.drain(DRAIN))
                for kind, own in self._lineup:
                    self.start(kind, own)
        return len(self._lineup)

    @contextmanager
    def _all_up(self) -> Iterator[None]:
        """Wait until every process is a live node, and keep the supervisor from starting another one."""
        while True:
            late = not self.up()
            with self._restarting:
                if late or self._are_live():
                    yield
                    return

    def _are_live(self) -> bool:
        return {node.pid for node in self.alive} <= {pid for (pid,) in self._database.rows(LIVE)}

    def finish(self) -> None:
        """Drain all nodes for good and check their exit codes."""
        self._ending.set()
        self._watch.join()
        self.up()
        self._check_exits(list(self.alive), self.stop(DRAIN))

    def end(self) -> None:
        """Kill the remaining nodes."""
        self._ending.set()
        if self._watch.is_alive():
            self._watch.join()
        self.stop(0.0)

    def _check_exits(self, nodes: list[Node], codes: dict[int, int]) -> None:
        """Record unexpected exits from a drain. A node exits with 0, unless a running handler kills its worker."""
        killed = {"worker": -signal.SIGKILL}
        found = [(m.kind, m.pid, codes.get(m.pid, 0)) for m in nodes]
        self.bad_exits += [each for each in found if each[2] not in {0, killed.get(each[0])}]

    @staticmethod
    def _may_end_with(node: Node) -> tuple[int, ...]:
        """Return the exit codes that are expected from a node outside a drain."""
        return (NOT_REACHABLE, -signal.SIGKILL) if node.kind == "worker" else (NOT_REACHABLE,)

    def _supervise(self) -> None:
        while not self._ending.wait(0.3):
            with self._restarting:
                self._restart_ended()

    def _restart_ended(self) -> None:
        with self.lock:
            ended = [node for node in self.alive if node.process.poll() is not None]
            self.alive = [node for node in self.alive if node not in ended]
        for node in ended:
            if node.process.returncode not in self._may_end_with(node):
                self.bad_exits.append((node.kind, node.pid, node.process.returncode))
            self.restarts += 1
            self.start(node.kind, node.env)


def kill_leftovers(log: Path) -> None:
    """Kill the nodes of a run that was itself killed. `log` is the folder with their pid files."""
    for file in log.glob(f"*{PID}"):
        process.end(int(file.stem), file.read_text(encoding="ascii"), ((signal.SIGKILL, 5.0),))
