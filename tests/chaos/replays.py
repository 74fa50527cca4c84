"""Run random programs of asyncio and anyio while their workers are killed, and check that none takes another path.

    .venv/bin/python tests/chaos/replays.py --minutes 20 --seed 7    (both optional)

It starts its own Postgres, which is also the broker. tests/store/steps/random_programs.py has the programs and the check.
The exit status is 1 if a program has a fault. In that case, it prints the program with its events, and keeps the logs.
"""

from __future__ import annotations

import argparse
import json
import random
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

HERE = Path(__file__).resolve().parent
PROGRAMS = HERE.parent / "store" / "steps"
sys.path[:0] = [str(HERE.parents[1] / "compose" / "demo"), str(PROGRAMS)]

import psycopg  # noqa: E402
import random_programs as programs  # noqa: E402 - found by the line above, as is `nodes`
from nodes import Nodes  # noqa: E402
from replay_app import play  # noqa: E402
from rota import Client, Refused  # noqa: E402
from servers import Postgres, signals  # noqa: E402
from servers.instance import remove  # noqa: E402

if TYPE_CHECKING:
    from collections.abc import Iterator

TOGETHER = 60
"""The runs that have not ended. Most of them sleep, or wait until the lease of a killed worker has run out."""
KILL_SECONDS = 1.0, 4.0
"""The shortest and the longest time between two kills."""
OVERDUE = 180.0
"""A run hangs if it has not ended after this many seconds."""


class Replays:
    """Keeps programs running, sends their signals, and checks each run that has ended."""

    def __init__(self, client: Client, connection: psycopg.Connection[Any], nodes: Nodes, seed: int) -> None:
        self._client, self._connection, self._nodes = client, connection, nodes
        self._dice, self._first = random.Random(seed), seed * 1_000_000
        self._open: dict[int, tuple[Any, float, list[tuple[str, str]]]] = {}
        """For each program, its job, the time of its submit, and its unsent signals."""
        self.figures = Counter(programs=0, faults=0)

    def run(self, seconds: float) -> Iterator[str]:
        """Yield a report for each program with a fault."""
        end = time.monotonic() + seconds
        kill_at = time.monotonic() + KILL_SECONDS[1]
        while (now := time.monotonic()) < end or self._open:
            while now < end and len(self._open) < TOGETHER:
                self._submit(self._first + self.figures["programs"])
            if kill_at < now < end:
                self._nodes.replace(self._dice.choice(self._nodes.of("worker")))
                self.figures["kills"] += 1
                kill_at = now + self._dice.uniform(*KILL_SECONDS)
            yield from filter(None, map(self._attend, [*self._open]))
            time.sleep(0.1)

    def _path(self, seed: int) -> Path:
        return self._nodes.log / f"{seed}.events"

    def _submit(self, seed: int) -> None:
        self._path(seed).touch()
        job = self._client.submit(play.call(seed=seed, path=str(self._path(seed))))
        self._open[seed] = job, time.monotonic(), programs.signals_of(seed)
        self.figures["programs"] += 1

    def _attend(self, seed: int) -> str | None:
        job, began, unsent = self._open[seed]
        if unsent and self._dice.random() < 0.2:
            with suppress(Refused):  # the run has ended
                self._client.signal(job, *unsent.pop())
        view = self._client.get(job)
        if view.state not in {"succeeded", "dead"} and time.monotonic() < began + OVERDUE:
            return None
        del self._open[seed]
        by_fence = defaultdict(list)
        for fence, event in map(json.loads, self._path(seed).read_bytes().splitlines()):
            by_fence[fence].append(event)
        attempts = [by_fence[fence] for fence in sorted(by_fence)] or [[]]
        effects = self._connection.execute("select step, token from effect where seed = %s", [seed]).fetchall()
        found = programs.faults(seed, attempts, effects, view)
        killed = sum(not events or events[-1][0] not in {"slept", "returned", "failed"} for events in attempts)
        self.figures.update(
            {view.state: 1, "attempts": len(attempts), "attempts_killed": killed, "faults": bool(found)}
        )
        return programs.report(seed, found, attempts) if found else None


def main() -> int:
    """Run the programs and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=2.0, help="duration of the kills (default 2)")
    parser.add_argument("--seed", type=int, default=random.randrange(1, 1_000_000), help="default: random")
    options, folder = parser.parse_args(), Path(tempfile.mkdtemp(prefix="rota-replays-"))
    folder.chmod(0o755)  # Postgres may run as another user
    print(f"seed {options.seed}, logs in {folder}", flush=True)
    with signals.raised(), ExitStack() as stack:
        postgres = Postgres(folder / "postgres")
        stack.callback(postgres.destroy)
        postgres.start()
        nodes = Nodes(postgres.url, "store", folder / "log", ROTA_CONCURRENCY="12", ROTA_PREFETCH="12")
        nodes.env |= {"ROTA_APP": "replay_app:app", "PYTHONPATH": f"{HERE}:{PROGRAMS}"}
        stack.callback(nodes.stop, 0.0)
        nodes.rota("migrate")
        connection = stack.enter_context(psycopg.connect(postgres.url, autocommit=True))
        connection.execute(f"{programs.TABLE}; create index on effect (seed)")
        nodes.start("scheduler")
        for loop in ("asyncio", "uvloop"):
            nodes.start("worker", {"REPLAY_LOOP": loop})
        replays = Replays(stack.enter_context(Client.open(postgres.url)), connection, nodes, options.seed)
        for report in replays.run(options.minutes * 60):
            print(report, end="\n\n", flush=True)
    print(json.dumps(replays.figures))
    if not replays.figures["faults"]:
        remove(folder)
    return int(bool(replays.figures["faults"]))


if __name__ == "__main__":
    sys.exit(main())
