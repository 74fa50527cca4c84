"""Start schedulers and workers as child processes, and kill, freeze or replace them. For the demo, chaos and fuzz runs."""

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

ROTA = str(Path(sys.executable).parent / "rota")
PRIVATE = {"ROTA_LEASE": "4", "ROTA_BEAT": "1", "ROTA_PREFETCH": "32"}
"""A short lease, so that the runs of killed nodes are recovered within the demo. A small prefetch, because the broker keeps
sending messages to a frozen worker until it notices."""

OVERDUE = 1000
"""In place of an exit code: the node did not end in time and was killed."""


@dataclass(eq=False, frozen=True)
class Node:
    """One process. `env` are its own environment variables, in addition to those of all nodes."""

    kind: str
    process: subprocess.Popen[bytes]
    env: Mapping[str, str] = field(default_factory=dict)

    @property
    def pid(self) -> int:
        """The process id, as in the table `rota.member`."""
        return self.process.pid

    def freeze(self) -> None:
        """Stop the process (SIGSTOP) until `thaw`."""
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """Continue a frozen process."""
        self.process.send_signal(signal.SIGCONT)

    def terminate(self) -> None:
        """Send SIGTERM, and thaw a frozen process so that it can react."""
        with suppress(ProcessLookupError):
            self.thaw()
            self.process.terminate()

    def wait(self, deadline: float) -> int:
        """Return the exit code. If the process is still alive at the deadline (monotonic), kill it and return OVERDUE."""
        try:
            return self.process.wait(max(0.1, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            return OVERDUE


class Nodes:
    """The nodes that this process started. Each writes its log to a file of its own in the folder `log`."""

    def __init__(self, store: str, broker: str, log: Path, **settings: str) -> None:
        self.env = {
            **os.environ,
            **PRIVATE,
            **settings,
            "ROTA_STORE": store,
            "ROTA_BROKER": broker,
            "ROTA_APP": "app:app",
            "PYTHONPATH": str(Path(__file__).resolve().parent),
        }
        self.alive: list[Node] = []
        self.lock = threading.Lock()
        self.log = log
        self.log.mkdir(parents=True, exist_ok=True)
        self._count = 0
        self._closed = False

    def of(self, kind: str) -> list[Node]:
        """Return the live nodes of a kind, oldest first."""
        return [node for node in self.alive if node.kind == kind]

    def rota(self, *args: str, check: bool = True) -> str:
        """Run a `rota` command and return its output."""
        done = subprocess.run([ROTA, *args], env=self.env, capture_output=True, text=True, check=False)
        if check and done.returncode:
            raise SystemExit(f"`rota {' '.join(args)}` exited with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def start(self, kind: str, env: Mapping[str, str] | None = None) -> Node:
        """Start a node. Not allowed after `stop`."""
        with self.lock:
            if self._closed:
                raise SystemExit("cannot start a node: all nodes were stopped")
            self._count += 1
            own = dict(env or {})
            with (self.log / f"{kind}-{self._count}.log").open("wb") as log:
                process = self._spawn([ROTA, kind], {**self.env, **own}, log)
            node = Node(kind, process, own)
            self.alive.append(node)
            return node

    def _spawn(self, command: list[str], env: dict[str, str], log: IO[bytes]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(command, env=env, stdout=log, stderr=log, start_new_session=True)

    def replace(self, node: Node) -> None:
        """Kill a node (SIGKILL) and start another with the same kind and environment, unless it has already ended."""
        with self.lock:
            if node not in self.alive:
                return
            self.alive.remove(node)
        node.process.kill()
        node.process.wait()
        self.start(node.kind, node.env)

    def stop(self, seconds: float = 40.0) -> dict[int, int]:
        """Drain all nodes for good. Otherwise like `drain`."""
        with self.lock:
            self._closed = True
        return self.drain(seconds)

    def drain(self, seconds: float) -> dict[int, int]:
        """Send SIGTERM to all nodes, kill those still alive after `seconds`, and return exit codes by process id."""
        with self.lock:
            nodes, self.alive = self.alive, []
        end = time.monotonic() + seconds
        for node in nodes:
            node.terminate()
        return {node.pid: node.wait(end) for node in nodes}
