"""Run two schedulers and two workers in the background, with servers of this checkout. For `make up` and `make down`.

    stack.py up      start servers and nodes that are not running, print their URLs as `export ROTA_...` lines
    stack.py down    drain and stop the nodes, then stop the servers
    stack.py clean   stop everything and delete `.rota` with all data

The nodes run the demo app (compose/demo/app.py) and write their logs to `.rota/log`. If something cannot be installed or
started, the exit status is 3 and stderr has one line with the reason.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from servers import NotReady, Services, process, signals
from servers.errors import ServerError
from servers.management import Management
lazy from servers.services import Urls

ROOT = Path(__file__).resolve().parent.parent
DEMO = Path("compose", "demo")
NAME = "rota_stack"  # the database and the vhost
NODES = {"scheduler-1": "scheduler", "scheduler-2": "scheduler", "worker-1": "worker", "worker-2": "worker"}
READY_SECONDS = 60.0
DRAIN_SECONDS = 30.0


class Stack:
    """The servers and nodes of the checkout at `root`."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.services = Services(root)
        self.file = root / ".rota" / "stack.json"

    def up(self) -> dict[str, str]:
        """Start the servers and nodes that are not running and return their settings. Raises `Missing`, `NotReady`."""
        try:
            settings = self._settings(self.services.up())
            self._start({**os.environ, **settings, "PYTHONPATH": str(self.root / DEMO)})
        except BaseException:
            with signals.ignored():
                self.down()
            raise
        return settings

    def _start(self, env: Mapping[str, str]) -> None:
        self._rota(env, "migrate")
        subprocess.run([sys.executable, str(self.root / DEMO / "app.py")], env=env, check=True)
        # The vhost may belong to a database that was dropped since. The doctor fails because no node is running yet.
        with suppress(NotReady):
            self._rota(env, "doctor", "--take-broker")
        nodes = self._alive()
        for name, command in NODES.items():
            if name not in nodes:
                nodes[name] = self._spawn(name, command, env)
                self.file.write_text(json.dumps(nodes), encoding="utf-8")
        if not process.wait_until(lambda: self._ready(env), READY_SECONDS, every=0.5):
            raise NotReady(f"the nodes did not start within {READY_SECONDS:.0f} s: see {self._log('*')}")

    def down(self) -> None:
        """Drain and stop the nodes, then stop the servers unless another process uses them."""
        self.stop()
        if not self.services.down():
            print("the servers are in use: they stop when the last process that uses them ends", file=sys.stderr)

    def clean(self) -> None:
        """Stop the nodes and servers and delete their data."""
        self.stop()
        self.services.clean()

    def stop(self) -> None:
        """Let the nodes drain for up to half a minute, then kill them."""
        nodes = self._alive()
        for pid, _ in nodes.values():
            os.kill(pid, signal.SIGTERM)
        for pid, mark in nodes.values():
            process.wait_until(lambda: not process.alive(pid, mark), DRAIN_SECONDS)  # noqa: B023 - called at once
            process.end(pid, mark, ((signal.SIGKILL, 5.0),))
        self.file.unlink(missing_ok=True)

    def _settings(self, urls: Urls) -> dict[str, str]:
        import psycopg  # noqa: PLC0415 - `clean` also works without it
        from servers.databases import create_database  # noqa: PLC0415 - as above

        store = create_database(urls.store, NAME)
        with psycopg.connect(store) as connection:  # the server's role is named like Rota's schema
            connection.execute(f"alter database {NAME} set search_path = public")
        return {
            "ROTA_STORE": store,
            "ROTA_BROKER": Management(urls.broker, urls.management).create_vhost(NAME),
            "ROTA_APP": "app:app",
        }

    def _alive(self) -> dict[str, tuple[int, str]]:
        try:
            known = json.loads(self.file.read_text(encoding="utf-8"))
        except OSError, ValueError:
            return {}
        return {name: (pid, mark) for name, (pid, mark) in known.items() if process.alive(pid, mark)}

    def _spawn(self, name: str, command: str, env: Mapping[str, str]) -> tuple[int, str]:
        pid = process.spawn([self._program(), command], env, self._log(name))
        return pid, process.started_at(pid) or ""

    def _ready(self, env: Mapping[str, str]) -> bool:
        try:
            nodes = json.loads(self._rota(env, "status", "--json"))["members"]
        except NotReady, ValueError, KeyError:
            return False
        return len([node for node in nodes if node["state"] == "live"]) >= len(NODES)

    def _rota(self, env: Mapping[str, str], *arguments: str) -> str:
        command: Sequence[str] = [self._program(), *arguments]
        done = subprocess.run(
            command, env=dict(env), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        if done.returncode:
            reason = (done.stderr.strip().splitlines() or [f"exit {done.returncode}"])[-1]
            raise NotReady(f"`rota {' '.join(arguments)}` failed: {reason}")
        return done.stdout

    def _program(self) -> str:
        return str(self.root / ".venv" / "bin" / "rota")

    def _log(self, name: str) -> Path:
        return self.root / ".rota" / "log" / f"{name}.log"


def main(verb: str) -> int:
    stack = Stack(ROOT)
    try:
        with signals.raised():
            if verb == "up":
                for key, value in stack.up().items():
                    print(f"export {key}={value}")
                print(f"export PYTHONPATH={ROOT / DEMO}")
            else:
                {"down": stack.down, "clean": stack.clean}[verb]()
    except ServerError as error:
        print(error, file=sys.stderr)
        return 3
    except signals.Interrupted as interrupted:
        return interrupted.status
    return 0


if __name__ == "__main__":
    if sys.argv[1:] not in (["up"], ["down"], ["clean"]):
        sys.exit(__doc__)
    sys.exit(main(sys.argv[1]))
