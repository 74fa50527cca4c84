"""The facts about one call of a step or wait that the parts of the replay share."""

from __future__ import annotations

import json
import math
import threading
import time
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any

from rota.workers.steps.tasks.branches import BRANCHES

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Sequence

    from rota.sched.model.policy import Retry
    from rota.sched.model.steps import Step
    from rota.workers.steps.tasks.task_ties import Ties
    from rota.workers.steps.tasks.task_tree import Branch

_MOST_TASKS = 20
"""A row names at most this many tasks, each the creator of the one before."""


@dataclass(eq=False)
class CallState:
    """A call of a step or wait, from its begin until it returns to the handler.

    signals: None for a step that calls a function.
    children: it is a `ctx.call`, which is otherwise like a sleep.
    stored: its result or wait in the store.
    row: the stored row of this call, which has its checkpoint and its error (`sched/model/steps.py`).
    occurrence: how often the handler has called a step of this name in this attempt.
    place: in a resume, the turn after which it comes among the stored calls.
    attempts: how often its function has failed.
    failed_at: when it has first failed, on the monotonic clock.
    absorbs: the number of cancels that did not end the call, and that its replay therefore ignores, too.
    left_its_task: an earlier attempt has raised an error here that did not become the outcome.
    inserted: it is new, but stored steps are still to be replayed. Its outcome then shares the turn of the one before.
    added, overtaken: only a deploy can explain it, and the replay has gone on while it was in line (`step_shifts.py`).
    holds_up: its task had got past its place before (`holdups.py`).
    ties: for a new call in a replay, how other tasks may have led to it.
    has_asked: it is a wait, and has taken a turn at least once.
    settling: it has taken a turn, and has not returned.
    writes: it has begun to commit writes or jobs with its result.
    turn_at: when it has last joined the end of the line of turns, on the monotonic clock.
    free: the unused turns before its own (`step_turns.py`).
    ahead: a wait that has begun together with this one, and has to take its turn first.
    first: set once the calls with earlier turns have returned.
    branch: None unless the call is one of an async handler's tasks.
    """

    name: str
    task: asyncio.Task[Any] | None
    signals: Sequence[str] | None = None
    retry: Retry | None = None
    children: bool = False
    stored: Step | None = None
    row: Step | None = None
    occurrence: int = 0
    number: int = 0
    after_turn: int = 0
    place: int = 0
    attempts: int = 0
    failed_at: float = math.inf
    turn: int = 0
    has_asked: bool = False
    settling: bool = False
    writes: bool = False
    free: range = range(0)
    absorbs: int = 0
    left_its_task: bool = False
    inserted: bool = False
    added: bool = False
    overtaken: bool = False
    holds_up: bool = False
    ties: Ties | None = None
    ahead: CallState | None = None
    first: asyncio.Event | None = None
    awaited: bool = False
    branch: Branch | None = None

    def __post_init__(self) -> None:
        self._cancels = self.task.cancelling() if self.task else 0
        self.began = self.turn_at = time.monotonic()
        self.thread, self.in_async_handler = threading.get_ident(), bool((tasks := BRANCHES.get()) and tasks.main)

    @property
    def cancelled(self) -> int:
        """The number of cancels that the task has received during the call."""
        return max(0, self.task.cancelling() - self._cancels) if self.task else 0

    def read(self, stored: Step | None, row: Step | None) -> None:
        notes = json.loads(row.result) if row and row.result else {}
        self.stored, self.row, self.absorbs = stored, row, notes.get("absorbs", 0)
        failed = bool(row and not self.retry and (row.attempts or 0) > bool(row.ended_at))
        self.left_its_task = failed or "left" in notes

    @property
    def notes(self) -> dict[str, Any]:
        """The facts that its row keeps for `read`. A cancel or a redrive resets the row's attempts."""
        return {"left": True} if self.left_its_task else {}

    @property
    def tasks(self) -> str | None:
        return str([each.path for each in islice(self.branch.lineage(), _MOST_TASKS)]) if self.branch else None

    @property
    def outcome(self) -> Step | None:
        """The stored row that the call replays."""
        row = self.row if self.row and self.row.ended_at else self.stored
        return row if row and row.ended_at else None

    @property
    def is_new_step(self) -> bool:
        return self.signals is None and self.outcome is None

    @property
    def is_open_wait(self) -> bool:
        return self.signals is not None and not self.outcome and bool(self.stored or self.row)

    @property
    def is_cancelled_wait(self) -> bool:
        return self.signals is not None and bool(self.cancelled)
