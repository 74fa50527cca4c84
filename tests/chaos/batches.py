"""Submit batches and chains, repeat backfills, and account for both. The handlers are in batch_app.py."""

from __future__ import annotations

import random
import threading
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from batch_app import LATE
from rota import Call, Client, Submission, Unreachable, cron

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

FAILURES = ("last_steps_early", "last_steps_twice", "last_steps_never", "members_twice", "ticks_twice", "ticks_never")
"""The figures that have to be 0."""
SCHEDULES: dict[str, tuple[float, dict[str, Any]]] = {
    "overlapping": (1.4, {"overlap": "skip"}),
    "pausing": (0.0, {"overlap": "allow", "misfire": "skip", "grace": 1}),
}
"""Schedules that tick each second and miss many ticks: the seconds that a slow run takes, and the policies."""


class Batches:
    """The batches and backfills of one run. `rows(sql)` runs a query in the store. Ticks are in epoch seconds."""

    def __init__(self, store: str, rows: Callable[[str], list[Any]], seed: int, seconds: float) -> None:
        self._store, self._rows, self._seed, self._seconds = store, rows, seed, round(seconds)
        self.last_steps: list[str] = []
        """The keys of the last steps that were submitted."""
        self.errors: list[str] = []
        self._backfilled: list[int] = []
        """The number of runs that each answered backfill has added."""
        self._last_ticks: dict[str, int] = {}
        """The last tick that each schedule owes. It is fixed when the load ends."""
        self._ending = threading.Event()
        self._threads: list[threading.Thread] = []

    def start(self) -> None:
        """Submit the schedules, and start the load. Two threads backfill the same ranges."""
        with Client.open(self._store) as client:
            for name, (hold, policies) in SCHEDULES.items():
                call = Call("missed_tick", {"key": name, "hold": hold}, "demo")
                answered(partial(client.submit, call, cron("* * * * * *", **policies), name=name))
        for n, act in enumerate((self._submit, self._pause, self._backfill, self._backfill)):
            self._threads.append(threading.Thread(target=self._repeat, args=[act, n], daemon=True))
            self._threads[-1].start()

    def _repeat(self, act: Callable[[Client, random.Random], None], number: int) -> None:
        dice = random.Random(f"{self._seed} batches {number}")
        try:
            with Client.open(self._store) as client:
                while not self._ending.wait(dice.uniform(0.5, 3)):
                    act(client, dice)
        except Exception as error:  # noqa: BLE001 - fails the run
            self.errors.append(f"{act.__name__}: {error!r}")

    def _submit(self, client: Client, dice: random.Random) -> None:
        """Submit a batch. Up to three more last steps follow it as a chain, by nesting or by reference."""
        key = f"batch-{len(self.last_steps)}"
        needs, results = _members(key, dice)
        for left in reversed(range(dice.choice((1, 1, 2, 4)))):
            key = f"batch-{len(self.last_steps)}"
            self.last_steps.append(key)
            step = Submission(Call("last_step", {"key": key, "results": results}, "demo"), key=key, needs=needs)
            nested = left and dice.random() < 0.5
            needs, results = [step] if nested else answered(partial(client.submit_many, [step])), {key: key}

    def _pause(self, client: Client, dice: random.Random) -> None:
        answered(partial(client.pause, "pausing"))
        self._ending.wait(dice.uniform(2, 5))
        answered(partial(client.resume, "pausing"))

    def _backfill(self, client: Client, _: object = None) -> None:
        """Backfill each schedule from its first effect on. A clock that jumps does not make the range longer than the run.

        A tick that an outage has delayed can become the first effect after the load has ended. The range still reaches the last owed tick.
        """
        for name in SCHEDULES:
            if ticks := self._ticks(name):
                last = self._last_ticks.get(name, min(ticks) + self._seconds)
                start, end = (datetime.fromtimestamp(tick, UTC) for tick in (min(ticks), last))
                with suppress(Unreachable):
                    self._backfilled.append(len(client.backfill(name, start, end).runs))

    def stop(self, patience: float) -> None:
        """End the load."""
        self._ending.set()
        for thread in self._threads:
            thread.join(patience)
            if thread.is_alive():
                self.errors.append(f"a request for batches or backfills was not answered within {patience:.0f} s")

    def settled(self) -> bool:
        """Backfill once more, and return whether all last steps and all ticks have had their effects."""
        with Client.open(self._store) as client:
            for name in SCHEDULES.keys() - self._last_ticks.keys():
                if ticks := self._ticks(name):
                    self._last_ticks[name] = min(max(ticks), min(ticks) + self._seconds)
                    # Live ticks go first. On a busy machine, slow ones would leave no time for the others.
                    answered(partial(client.update, name, args={"key": name, "hold": 0.0}))
            self._backfill(client)
        found = self.findings()
        return not (found["last_steps_never"] or found["ticks_never"])

    def cancel_schedules(self) -> None:
        """End the schedules."""
        with Client.open(self._store) as client:
            for name in SCHEDULES:
                answered(partial(client.cancel, name))

    def _ticks(self, name: str) -> Counter[int]:
        return Counter(tick for key, tick in self._rows("select key, tick from demo_tick") if key == name)

    def findings(self) -> dict[str, list[str]]:
        """Return the cases of each of FAILURES."""
        rows = self._rows("select key, early from demo_step")
        effects, ticks = Counter(key for key, _ in rows), {name: self._ticks(name) for name in SCHEDULES}
        twice = {key for key, n in effects.items() if n > 1}
        owed = {
            name: range(min(own), self._last_ticks.get(name, max(own)) + 1) if own else [0]
            for name, own in ticks.items()
        }
        return {
            "last_steps_early": [f"{key}: {early}" for key, early in rows if early],
            "last_steps_twice": sorted(twice.intersection(self.last_steps)),
            "last_steps_never": [key for key in self.last_steps if key not in effects],
            "members_twice": sorted(twice.difference(self.last_steps)),
            "ticks_twice": [f"{name}@{tick}" for name, own in ticks.items() for tick, n in own.items() if n > 1],
            "ticks_never": [f"{name}@{tick}" for name, own in ticks.items() for tick in owed[name] if tick not in own],
        }

    def problems(self) -> list[str]:
        """Return a line for each reason why the run fails."""
        return [*self.errors, *(f"{name}: {cases[:20]}" for name, cases in self.findings().items() if cases)]

    def figures(self) -> dict[str, int]:
        """Return the amount of work, and the number of each of FAILURES."""
        return {
            "last_steps": len(self.last_steps),
            "backfills": len(self._backfilled),
            "backfilled_ticks": sum(self._backfilled),
            **{name: len(cases) for name, cases in self.findings().items()},
        }


def _members(batch: str, dice: random.Random) -> tuple[list[Any], dict[str, str]]:
    """Draw the members of a batch. Also returns the results that its last step has to find, with those of added members."""
    calls, results = [], dict[str, str]()
    for n in range(dice.choice((1, 3, 8))):
        key, hold, kind = f"{batch}/{n}", dice.choice((0.0, 0.2, 1.0)), dice.random()
        if kind < 0.1:
            handler, args = "dying_member", dict[str, Any]()
        elif kind < 0.4:
            handler, args = "committing_member", {"hold": hold}
        else:
            added = [f"{key}+{more}" for more in range(dice.choice((0, 0, 1, 2)))]
            results |= {each: each for each in added}
            handler, args = "batch_member", {"hold": hold, "adds": added}
        results[key] = LATE if handler == "committing_member" else key
        calls.append(Call(handler, {"key": key, **args}, "demo"))
    return calls, results


def answered[T](request: Callable[[], T]) -> T:
    """Repeat a request until it is answered. Keys and names prevent a second job."""
    while True:
        with suppress(Unreachable):
            return request()
