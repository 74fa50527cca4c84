"""Submit jobs that have steps, send their signals, and account for both. The handlers are in flow_app.py."""

from __future__ import annotations

import json
import random
import threading
import time
from collections import defaultdict
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from batches import answered
from flow_app import HANDLERS, SIGNAL, STEPS
from rota import Call, Client, Refused

if TYPE_CHECKING:
    from collections.abc import Callable

FAILURES = ("steps_lost", "steps_twice", "results_wrong", "asleep_for_good")
"""The figures that have to be 0."""
ASLEEP = "select args ->> 'key' from rota.run where state = 'sleeping'"
LOOK = 0.03
"""Seconds between two queries for the runs that are about to wait."""


@dataclass
class Flow:
    """A job with steps.

    patience: the timeout of its wait.
    after: its signal is sent this many seconds after the last step before the wait. None sends it right after the submit.
    unsent: it still gets a signal.
    """

    job: str
    patience: float | None = None
    after: float | None = None
    unsent: bool = True
    signalled: bool = False
    rested_at: float | None = None


class Flows:
    """The jobs with steps of one run, by key. `rows(sql)` runs a query in the store."""

    def __init__(self, store: str, rows: Callable[[str], list[Any]], seed: int) -> None:
        self._store, self._rows, self._dice = store, rows, random.Random(f"{seed} flows")
        self.flows: dict[str, Flow] = {}
        self._ending = threading.Event()
        self._submitted = threading.Event()

    def submit(self) -> None:
        """Submit jobs until `end`."""
        dice = self._dice
        with Client.open(self._store) as client:
            while not self._ending.wait(dice.uniform(0.1, 1.2)):
                key, patience = f"flow-{len(self.flows)}", dice.choice((None, None, 0.1, 1.0))
                times = {"hold": dice.choice((0.0, 0.1, 0.5)), "nap": dice.uniform(0, 1.5), "patience": patience}
                call = Call(dice.choices(HANDLERS, (3, 3, 1))[0], {"key": key, **times}, "demo")
                after = dice.choice((None, 0.0, 0.0, patience or dice.uniform(0, 3)))
                job = answered(partial(client.submit, call, key=key)).id
                self.flows[key] = Flow(job, patience, after, unsent=patience is None or dice.random() < 0.7)
        self._submitted.set()

    def end(self) -> None:
        """Submit no more jobs."""
        self._ending.set()

    def signal(self, stopping: threading.Event) -> None:
        """Send each signal at its moment: early, while the run suspends, as its wait times out, or later."""
        with Client.open(self._store) as client:
            while not stopping.wait(LOOK):
                rested = {key for (key,) in self._rows("select key from demo_flow where step = 'rested'")}
                for key, flow in [each for each in list(self.flows.items()) if each[1].unsent]:
                    if key in rested:
                        flow.rested_at = flow.rested_at or time.monotonic()
                    if flow.after is None or (flow.rested_at and flow.rested_at + flow.after <= time.monotonic()):
                        self._send(client, key, flow)

    @staticmethod
    def _send(client: Client, key: str, flow: Flow) -> None:
        flow.unsent = False
        try:
            answered(partial(client.signal, flow.job, SIGNAL, key, key=key))
            flow.signalled = True
        except Refused:
            if flow.patience is None:  # only a timeout lets the job end without its signal
                raise

    def settled(self) -> bool:
        """Whether the load has ended, and each job has taken its last step."""
        return self._submitted.is_set() and {(key, "last") for key in self.flows} <= self._notes().keys()

    def _notes(self) -> dict[tuple[str, str], list[str]]:
        notes = defaultdict(list)
        for key, step, note in self._rows("select key, step, note from demo_flow"):
            notes[key, step].append(note)
        return dict(notes)

    def findings(self) -> dict[str, list[str]]:
        """Return the cases of each of FAILURES."""
        notes, asleep, wrong = self._notes(), {key for (key,) in self._rows(ASLEEP)}, []
        for key, flow in self.flows.items():
            for note in notes.get((key, "last"), ()):
                *tokens, value = json.loads(note)
                written = all(token in notes.get((key, step), ()) for step, token in zip(STEPS, tokens, strict=False))
                if not (written and value in [key] * flow.signalled + [None] * (flow.patience is not None)):
                    wrong.append(f"{key}: {note}")
        awake = [key for key in self.flows if key not in asleep]
        return {
            "steps_lost": [f"{key}/{step}" for key in awake for step in STEPS if (key, step) not in notes],
            "steps_twice": [f"{key}/{step}" for (key, step), rows in notes.items() if len(rows) > 1],
            "results_wrong": wrong,
            "asleep_for_good": [key for key in self.flows if key in asleep],
        }

    def problems(self) -> list[str]:
        """Return a line for each reason why the run fails."""
        return [f"{name}: {cases[:20]}" for name, cases in self.findings().items() if cases]

    def failed_jobs(self) -> list[str]:
        """Return the ids of the jobs with a finding."""
        keys = {case.replace(":", "/").split("/")[0] for cases in self.findings().values() for case in cases}
        return [flow.job for key, flow in self.flows.items() if key in keys]

    def figures(self) -> dict[str, int]:
        """Return the amount of work, and the number of each of FAILURES."""
        values = [json.loads(rows[0])[-1] for (_, step), rows in self._notes().items() if step == "last"]
        return {
            "flows": len(self.flows),
            "waits_signalled": len(values) - values.count(None),
            "waits_timed_out": values.count(None),
            **{name: len(cases) for name, cases in self.findings().items()},
        }
