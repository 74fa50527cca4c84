"""Submit parents with three levels of children, and account for the write of each job. The handlers are in family_app.py."""

from __future__ import annotations

import random
import threading
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Any

from batches import answered
from family_app import children, relative
from rota import Client

if TYPE_CHECKING:
    from collections.abc import Callable

FAILURES = ("children_lost", "children_twice", "children_misheard", "parents_asleep")
"""The figures that have to be 0."""
ALIVE = (
    "select args ->> 'path', job_id::text, state = 'sleeping' from rota.run where handler in ('family', 'async_family')"
)


def _tree(path: str) -> list[str]:
    return [path, *(each for child in children(path) for each in _tree(child))]


class Families:
    """The parents of one run. `rows(sql)` runs a query in the store."""

    def __init__(self, store: str, rows: Callable[[str], list[Any]], seed: int) -> None:
        self._store, self._rows, self._dice = store, rows, random.Random(f"{seed} families")
        self.paths: list[str] = []
        """The jobs that have to write, at all levels."""
        self._ending, self._submitted = threading.Event(), threading.Event()

    def submit(self) -> None:
        """Submit parents until `end`."""
        with Client.open(self._store) as client:
            while not self._ending.is_set():
                root = f"family-{len(self.paths)}"
                answered(partial(client.submit, relative(root, self._dice.randrange(10)), key=root))
                self.paths += _tree(root)
                self._ending.wait(self._dice.uniform(1, 4))
        self._submitted.set()

    def end(self) -> None:
        """Submit no more parents."""
        self._ending.set()

    def settled(self) -> bool:
        """Whether the load has ended, and each job has written."""
        return self._submitted.is_set() and not self.findings()["children_lost"]

    def findings(self) -> dict[str, list[str]]:
        """Return the paths with each of FAILURES. A parent has misheard if it got other tokens than its children wrote."""
        rows = self._rows("select path, token, below from demo_family")
        tokens = {path: token for path, token, _ in rows}
        return {
            "children_lost": [path for path in self.paths if path not in tokens],
            "children_twice": [path for path, times in Counter(row[0] for row in rows).items() if times > 1],
            "children_misheard": [path for path, _, got in rows if got.split() != [*map(tokens.get, children(path))]],
            "parents_asleep": [path for path, _, asleep in self._rows(ALIVE) if asleep],
        }

    def problems(self) -> list[str]:
        """Return a line for each reason why the run fails."""
        return [f"{name}: {cases[:20]}" for name, cases in self.findings().items() if cases]

    def failed_jobs(self) -> list[str]:
        """Return the ids of the jobs with a finding."""
        paths = {path for cases in self.findings().values() for path in cases}
        jobs = self._rows("select path, job::text from demo_family") + self._rows(ALIVE)
        return [job for path, job, *_ in jobs if path in paths]

    def figures(self) -> dict[str, int]:
        """Return the amount of work, and the number of each of FAILURES."""
        return {"relatives": len(self.paths), **{name: len(cases) for name, cases in self.findings().items()}}
