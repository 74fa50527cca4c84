"""Send hostile inputs to every interface of Rota while valid jobs run: `make fuzz N=10000 SEED=7` (both optional).

A quiet phase first measures the valid jobs alone. Then the run draws hostile inputs from a seed and sends them through these
doors: the Python client, the command line, settings, AMQP commands, Rota's own queues, and rows in the store.

The run fails if

- a valid job is late or has no effect
- a node exits, stops its heartbeat, or uses much more memory
- an input causes an unexpected error or a misleading one
- a log, an answer or an output shows a secret

The last line of output is one JSON object.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import secrets
import shutil
import sys
import tempfile
import time
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "compose" / "demo"))

from amqp_doors import AmqpDoor, WorkDoor  # noqa: E402 - found by the line above, as are the others
from client_door import ClientDoor  # noqa: E402
from command_door import CommandDoor  # noqa: E402
from deployment import Deployment, open_deployment  # noqa: E402
from door import Door, Fault  # noqa: E402
from rows_door import RowsDoor  # noqa: E402
from servers import signals  # noqa: E402
from servers.errors import ServerError  # noqa: E402
from servers.process import wait_until  # noqa: E402
from settings_door import SettingsDoor  # noqa: E402
from valid_work import Load  # noqa: E402
from wire import Wire  # noqa: E402

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

QUIET = 30.0
"""Length of the quiet phase in seconds."""
SETTLE = 180.0
"""Seconds to wait at the end for answers and effects."""
GROWTH = 50.0
"""Megabytes by which a node's memory may grow."""
LATER = 2.0
"""The lateness may grow by this factor from the quiet to the hostile phase."""
SLOW = 60.0
"""An input that takes more seconds than this is a fault. The limit is high because `rota parked` reads all parked messages."""


def draw(doors: Sequence[Door], seed: int, count: int) -> Iterator[tuple[Door, str, str]]:
    """Draw the inputs from a seed. Yields door, target and kind."""
    chosen = random.Random(seed)
    for _ in range(count):
        door = chosen.choice(doors)
        yield door, chosen.choice(door.targets), chosen.choice(door.kinds)


class Run:
    """One fuzz run."""

    def __init__(self, deployment: Deployment, options: argparse.Namespace) -> None:
        self.deployment = deployment
        self.options = options
        self.marker = f"marker-{secrets.token_hex(12)}"
        self.secrets = [*deployment.passwords, self.marker]
        self.faults: Counter[str] = Counter()
        self.inputs: dict[str, Counter[str]] = {}
        self.refused = 0

    def go(self) -> dict[str, Any]:
        """Run the quiet and the hostile phase and return the figures."""
        with closing(Wire(self.deployment.broker)) as valid, closing(Wire(self.deployment.broker)) as hostile:
            commands = AmqpDoor(hostile, self.secrets)
            with (
                closing(ClientDoor(self.deployment.store, self.secrets)) as client,
                closing(RowsDoor(self.deployment.store)) as rows,
            ):
                doors: list[Door] = [
                    client,
                    CommandDoor(self.deployment.store, self.deployment.broker, self.deployment.passwords),
                    SettingsDoor(self.deployment.passwords),
                    commands,
                    WorkDoor(hostile, "rota.q.demo"),
                    WorkDoor(hostile, "rota.dead"),
                    rows,
                ]
                load = Load(self.deployment, valid, self.marker)
                time.sleep(self.options.quiet / 2)  # the first jobs are late because the nodes are still connecting
                load.phase = "quiet"
                time.sleep(self.options.quiet)
                before = self.deployment.resident()
                load.phase = "hostile"
                self._attack(doors)
                load.stop()
            settled = wait_until(lambda: load.done() and commands.answered, SETTLE)
            if not settled:
                self.faults[f"some jobs or commands were not finished after {SETTLE:.0f} s"] += 1
            for target, kind, fault in commands.check():
                self._fault(commands.name, target, kind, fault)
            self.faults.update([*load.faults, *valid.faults, *hostile.faults])
        return self._figures(load, before)

    def _attack(self, doors: Sequence[Door]) -> None:
        os.nice(10)  # this process stands for hosts of other teams, which do not share their CPU with the nodes
        end = time.monotonic()
        for door, target, kind in draw(doors, self.options.seed, self.options.n):
            self.inputs.setdefault(door.name, Counter())[kind] += 1
            began = time.monotonic()
            try:
                self.refused += door.send(target, kind)
            except Fault as fault:
                cause = f" ({fault.__cause__!r:.200})" if fault.__cause__ else ""
                self._fault(door.name, target, kind, f"{fault}{cause}")
            if time.monotonic() - began > SLOW:
                self._fault(door.name, target, kind, f"took {time.monotonic() - began:.0f} s")
            if time.monotonic() > end:
                end = time.monotonic() + 1
                self.deployment.purge_parked()
                for pid in self.deployment.silent():
                    self.faults[f"node {pid} has stopped its heartbeat"] += 1
            time.sleep(self.options.pause)

    def _fault(self, door: str, target: str, kind: str, fault: str) -> None:
        self.faults[f"{door}: {target} with {kind}: {fault}"] += 1

    def _figures(self, load: Load, before: dict[int, float]) -> dict[str, Any]:
        after = self.deployment.resident()
        growth = {pid: round(after[pid] - size, 1) for pid, size in before.items() if pid in after}
        for pid in before:
            if pid not in after:
                self.faults[f"node {pid} exited"] += 1
            elif growth[pid] > GROWTH:
                self.faults[f"node {pid} grew by {growth[pid]} MB"] += 1
        for log, line in self.deployment.log_lines():
            if any(secret in line for secret in self.secrets):
                self.faults[f"{log} shows a secret"] += 1
        effects = sum(load.measured(phase)[0] for phase in load.submitted)
        quiet, hostile = load.measured("quiet")[1], load.measured("hostile")[1]
        if self.options.lateness and hostile > LATER * quiet:
            self.faults[f"valid work was late: {hostile:.3f} s instead of {quiet:.3f} s"] += 1
        return {
            "seed": self.options.seed,
            "inputs": {door: dict(sorted(kinds.items())) for door, kinds in sorted(self.inputs.items())},
            "kinds": len({kind for kinds in self.inputs.values() for kind in kinds}),
            "refused": self.refused,
            "submitted": sum(load.submitted.values()),
            "effects": effects,
            "lateness_p99_ms": {"quiet": round(quiet * 1000, 1), "hostile": round(hostile * 1000, 1)},
            "growth_mb": max(growth.values(), default=None),
            "faults": sum(self.faults.values()),
        }


def main() -> int:
    """Run the fuzzer and return the exit status. Stop the nodes and remove the database at the end, also after a signal."""
    options = _options()
    logs = Path(tempfile.mkdtemp(prefix="rota-fuzz-"))
    os.chdir(logs)  # commands may write files
    try:
        with signals.raised(), open_deployment(logs) as deployment:
            run = Run(deployment, options)
            figures = run.go()
    except ServerError as error:
        print(error, file=sys.stderr)
        return 3
    except signals.Interrupted as interrupted:
        return interrupted.status
    for fault, count in run.faults.most_common():
        print(f"{count} x {fault}".encode("ascii", "backslashreplace").decode()[:600])
    if run.faults:
        print(f"logs: {logs}")
    else:
        with suppress(OSError):
            shutil.rmtree(logs)
    print(json.dumps(figures))
    return int(bool(run.faults))


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("-n", type=int, default=10_000, help="number of hostile inputs (default 10000)")
    parser.add_argument("--seed", type=int, help="seed for the inputs (default: random)")
    parser.add_argument("--quiet", type=float, default=QUIET, help="length of the quiet phase in seconds (default 30)")
    parser.add_argument("--pause", type=float, default=0.005, help="seconds between two inputs (default 0.005)")
    parser.add_argument(
        "--no-lateness", dest="lateness", action="store_false", help="ignore the lateness of valid jobs"
    )
    options = parser.parse_args()
    if options.seed is None:
        options.seed = secrets.randbelow(1_000_000)
    return options


if __name__ == "__main__":
    sys.exit(main())
