"""Run jobs with `rota dev` for half a minute, while its process is killed and frozen. `make demo` runs this script.

It needs no servers: the jobs are in an SQLite file, and the messages are in the process. At the end, each acknowledged job must have
had exactly one effect. The last line of output is one JSON object. The exit status is 1 if a job was lost or had its effect twice.

    embedded.py --seconds 120 --seed 7    choose the length and the order of the faults
"""

import argparse
import json
import os
import random
import secrets
import signal
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

from embedded_app import TABLE, effect, written_effect
from progress import Progress
from rota import Client, after, every
from rota.sched.base.errors import Unreachable
from servers import signals

HERE = Path(__file__).resolve().parent
ROTA = str(Path(sys.executable).parent / "rota")
BATCH = 20
"""Jobs in each submit. There are two a second."""
PATIENCE = 180.0
"""Seconds to wait for the remaining jobs after the last fault."""
NODE = {"ROTA_LEASE": "4", "ROTA_BEAT": "1"}
"""A short lease, so that a frozen process loses its runs within the demo."""
TWICE = "select count(*) from (select 1 from demo_effect group by job, tick having count(*) > 1) x"
DONE = "select count(distinct key) from demo_effect where key not like 'every-%'"
ENDED = "select count(*) from rota_run where state = 'succeeded' and args not like '%every-%'"


class Embedded:
    """One run. `faults` are functions that each cause one fault."""

    app = HERE / "embedded_app.py"
    one_at_a_time = True
    """Whether jobs have to run again before the next fault. On a busy machine, faults would otherwise pile up and look like a hang."""

    def __init__(self, folder: Path, seed: int, progress: Progress) -> None:
        self.folder = folder
        self.seed = seed
        self.errors: list[str] = []
        """Further reasons why the run fails."""
        self.random = random.Random(seed)
        self.progress = progress
        self.store = f"sqlite:///{folder}/.rota/dev.db"
        self.faults: dict[str, Callable[[], None]] = {"kill": self.kill, "freeze": self.freeze}
        self.counted: Counter[str] = Counter()
        self.submitted = self.redriven = 0
        self.process = self._start()

    def _start(self) -> subprocess.Popen[bytes]:
        env = {**os.environ, **NODE}
        for name in ("ROTA_STORE", "ROTA_BROKER", "ROTA_APP"):
            env.pop(name, None)
        with (self.folder / "dev.log").open("ab") as log:
            command = [ROTA, "dev", str(self.app)]
            return subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log)

    def kill(self) -> None:
        """Kill the process and start another."""
        self.process.kill()
        self.process.wait()
        self.process = self._start()

    def freeze(self) -> None:
        """Stop the process for longer or shorter than its lease."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            self._watch(self.random.uniform(1, 8))
        finally:
            self.process.send_signal(signal.SIGCONT)

    def _watch(self, seconds: float) -> None:
        """Let time pass, and keep the status up to date."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            self.progress.show(self._status)
            time.sleep(min(left, 0.5))

    def _resumes_by(self, end: float) -> bool:
        """Wait until two more batches of jobs have had their effect. Return False if `end` comes first."""
        wanted = self.value(DONE) + 2 * BATCH
        while self.value(DONE) < wanted and time.monotonic() < end:
            self._watch(0.2)
        return time.monotonic() < end

    def _wait_for_start(self) -> None:
        """Wait until the current process is a node. From then on, it stops cleanly on SIGTERM."""
        while not self.value(f"select count(*) from rota_member where pid = {self.process.pid}"):
            if self.process.poll() is not None:
                raise SystemExit(f"`rota dev` has ended: {(self.folder / 'dev.log').read_text()[-2000:]}")
            time.sleep(0.05)

    def run(self, seconds: float) -> dict[str, Any]:
        """Submit jobs and cause faults, wait for the jobs to end, and return the figures."""
        self._wait_for_start()
        self.progress.restart()
        with closing(sqlite3.connect(f"{self.folder}/.rota/dev.db", timeout=60)) as connection:
            connection.execute(TABLE)
        end, load = time.monotonic() + seconds, threading.Thread(target=self._submit, args=[seconds], daemon=True)
        load.start()
        while time.monotonic() < end:
            if self.one_at_a_time and self.counted and not self._resumes_by(end):
                break
            self._watch(self.random.uniform(1, 5))
            name = self.random.choice([*self.faults]) if self.counted else "kill"  # each demo shows a kill
            self.faults[name]()
            self.counted[name] += 1
            self.progress.log(f"{name}: {self.value(DONE)} of {self.submitted} jobs have had their effect")
        load.join()
        end = time.monotonic() + PATIENCE
        while time.monotonic() < end and min(self.value(DONE), self.value(ENDED)) < self.submitted:
            self.progress.show(self._status)
            self.assist()
            time.sleep(0.5)
        self._wait_for_start()  # the last fault may have been a kill, after the last job
        return self._figures()

    def assist(self) -> None:
        """Run again what is dead, because it has lost three workers."""
        if self.value("select count(*) from rota_run where state = 'dead'"):
            with Client.open(self.store) as client, suppress(Unreachable):
                self.redriven += len(client.redrive(everything=True))

    def _submit(self, seconds: float) -> None:
        """Submit jobs that succeed, that fail at first, that take a while, and that run later, and one schedule."""
        end = time.monotonic() + seconds
        with Client.open(self.store) as client:
            self._retry_in_doubt(lambda: client.submit(effect.call(key="every-2"), every(2), name="every-2"))
            while time.monotonic() < end:
                for n in range(self.submitted, self.submitted + BATCH):
                    handler = written_effect if n % 4 < 2 else effect
                    call = handler.call(key=f"job-{n}", fails=int(n % 10 == 0), hold=0.5 if n % 7 == 0 else 0.0)
                    self._retry_in_doubt(partial(client.submit, call, after(n % 3), key=f"job-{n}"))
                self.submitted += BATCH
                time.sleep(0.5)
            self._retry_in_doubt(lambda: client.cancel("every-2"))

    @staticmethod
    def _retry_in_doubt(request: Callable[[], object]) -> None:
        """Repeat a request until it is answered. The keys prevent a second job."""
        while True:
            with suppress(Unreachable):
                request()
                return

    def value(self, sql: str) -> int:
        """Query one number. 0 if the table does not exist yet."""
        with (
            suppress(sqlite3.OperationalError),
            closing(sqlite3.connect(f"{self.folder}/.rota/dev.db", timeout=60)) as db,
        ):
            return int(db.execute(sql).fetchone()[0])
        return 0

    def _status(self) -> Mapping[str, str]:
        return {"submitted": str(self.submitted), "effects": str(self.value(DONE))}

    def _figures(self) -> dict[str, Any]:
        done = self.value(DONE)
        return {
            "stack": "embedded",
            "submitted": self.submitted,
            "effects": done,
            "lost": self.submitted - min(done, self.value(ENDED)),
            "duplicate_effects": self.value(TWICE),
            "redriven": self.redriven,
            "faults": dict(self.counted),
        }

    def explain(self) -> None:
        """Print what the store has about jobs without an effect."""
        with closing(sqlite3.connect(f"{self.folder}/.rota/dev.db")) as db:
            db.row_factory = sqlite3.Row
            done = {key for (key,) in db.execute("select key from demo_effect")}
            for table in ("rota_job", "rota_run"):
                for row in db.execute(f"select * from {table}"):
                    if json.loads(row["args"])["key"] not in done:
                        self.progress.log(f"{table}: {dict(row)}")

    def close(self) -> int:
        """Stop the process and return its exit code."""
        self.process.terminate()
        return self.process.wait(30)


def main(kind: type[Embedded] = Embedded, seconds: float = 30.0) -> int:
    """Run once and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "--seconds", type=float, default=seconds, help=f"duration of the faults (default {seconds:.0f})"
    )
    parser.add_argument("--seed", type=int, default=secrets.randbelow(1_000_000), help="seed for the faults")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="rota-embedded-") as folder, Progress("rota, embedded") as progress:
        progress.log(f"starting `rota dev` with an SQLite file, seed {options.seed}")
        embedded = kind(Path(folder), options.seed, progress)
        try:
            with signals.raised():
                figures = embedded.run(options.seconds)
            if figures["lost"]:
                embedded.explain()
        except signals.Interrupted as interrupted:
            embedded.process.kill()
            return interrupted.status
        finally:
            code = embedded.close()
        if code or figures["lost"] or embedded.errors:
            progress.console.print((Path(folder) / "dev.log").read_text()[-5000:], markup=False)
    progress.summary(figures, embedded.errors)
    print(json.dumps({**figures, "seed": options.seed, "exit": code}))
    return int(bool(figures["lost"] or figures["duplicate_effects"] or embedded.errors or code))


if __name__ == "__main__":
    sys.exit(main())
