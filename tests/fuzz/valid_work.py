"""Submit valid jobs during a fuzz run, by the Python client and by AMQP. Each has one effect."""

from __future__ import annotations

import json
import threading
from typing import TYPE_CHECKING

import app as demo
from rota import Client, after

if TYPE_CHECKING:
    from deployment import Deployment
    from wire import Wire

PER_SECOND = 20
AHEAD = 1.0
"""Delay of each job in seconds. It leaves time for the submission, so the lateness is only that of the execution."""
LATENESS = """
select count(distinct key), coalesce(percentile_cont(0.99) within group (order by extract(epoch from time - tick)), 0)::float8
from demo_effect where key like %s
"""


class Load:
    """Submits jobs in a thread until `stop`. Their keys start with the current `phase`."""

    def __init__(self, deployment: Deployment, wire: Wire, marker: str) -> None:
        self.submitted = {"start": 0, "quiet": 0, "hostile": 0}
        self.phase = "start"
        self.faults: list[str] = []
        self._deployment = deployment
        self._wire = wire
        self._marker = marker
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop submitting jobs."""
        self._ending.set()
        self._thread.join(60)

    def done(self) -> bool:
        """Whether every job has its effect."""
        return all(self.measured(phase)[0] == count for phase, count in self.submitted.items())

    def measured(self, phase: str) -> tuple[int, float]:
        """Return the number of effects in a phase, and the 99th percentile of their lateness in seconds."""
        row = self._deployment.database.execute(LATENESS, [f"{phase}-%"]).fetchone()
        assert row is not None
        return row[0], row[1]

    def _run(self) -> None:
        try:
            with Client.open(self._deployment.store) as client:
                client.submit(demo.echo.call(self._marker), after("30d"), tenant="somebody", key="private")
                while not self._ending.wait(2 / PER_SECOND):
                    phase = self.phase
                    number = self.submitted[phase]
                    self.submitted[phase] += 2
                    client.submit(demo.effect.call(f"{phase}-{number}"), after(AHEAD), key=f"{phase}-{number}")
                    self._command(f"{phase}-{number + 1}")
        except Exception as error:  # noqa: BLE001 - reported at the end
            self.faults.append(f"a valid job was refused: {error!r}")

    def _command(self, key: str) -> None:
        body = {"handler": "effect", "args": {"key": key}, "when": {"after": AHEAD}}
        self._wire.publish(
            "rota.submit",
            "job.submit",
            json.dumps(body).encode(),
            type="job.submit",
            message_id=key,
            correlation_id=key,
        )
