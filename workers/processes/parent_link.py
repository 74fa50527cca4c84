"""A worker process's side of the pipes to its parent. `worker_processes.py` is the other side."""

from __future__ import annotations

import threading
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from multiprocessing.connection import Connection

REPORT_SECONDS = 0.2
"""The time between two reports of a worker process."""


@dataclass(frozen=True)
class State:
    """The state that a worker process reports."""

    serving: bool = False
    """Whether it consumes all its queues."""
    worn: str | None = None
    """Why a new process should replace it."""
    finished: bool = False
    """Whether it has retired, and its last run has ended."""
    health: Mapping[str, str] = field(default_factory=lambda: {"/ready": "not ready: the worker is starting"})
    """Its problems, by the path that reports them."""


@dataclass(frozen=True)
class ParentLink:
    """The pipes to the parent.

    control: carries states to the parent, and the order to retire from it.
    metrics: the pipe for `ProcessMetrics.report_to`. None if the worker serves no metrics.
    """

    control: Connection
    metrics: Connection | None

    def report(self, state: Callable[[], State], retire: Callable[[], object]) -> None:
        """Starts a thread that reports the state, also while the event loop is blocked. It calls `retire` on the parent's order."""

        def run() -> None:
            with suppress(EOFError, OSError, RuntimeError):  # the parent has ended, or the event loop has closed
                while True:
                    self.control.send(state())
                    if self.control.poll(REPORT_SECONDS):
                        self.control.recv_bytes()
                        retire()

        threading.Thread(target=run, name="state", daemon=True).start()
