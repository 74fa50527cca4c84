"""Finds the calls that keep a task from the place at which the run had left it. A deploy has added them.

The rest of such a task has run before, but not yet in this resume. A signal or a deadline that ends now would find the task
too early: a saga would cancel it, and undo only a part of its bookings. So added steps run before open waits end
(`step_order.py`). If a wait ends earlier all the same, `step_shifts.py` stops the run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from rota.workers.steps.tasks.task_ties import polls

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from rota.sched.model.steps import Step
    from rota.workers.steps.tasks.task_tree import Branch, Tree


class Call(Protocol):
    """The fields of a `Call` (`step_order.py`) that this module needs."""

    name: str
    task: Any
    signals: Sequence[str] | None
    children: bool
    after_turn: int
    holds_up: bool

    @property
    def cancelled(self) -> int: ...

    @property
    def outcome(self) -> Step | None: ...


class Holdup(NamedTuple):
    """`last` is the stored call that its task had come to. `polls`: the task asks others for their state on the way there."""

    last: Step
    polls: bool


class Holdups:
    """The holdups of one attempt. `reached` has the names of its calls."""

    def __init__(self, reached: Collection[str]) -> None:
        self._reached = reached
        self._last: dict[int, Step] = {}
        """The latest stored call of each task and of the tasks that it has created."""
        self._calls: dict[Call, Holdup] = {}
        """Those in progress, those that were cancelled, and those that are `_outrun`."""
        self._outrun: set[Call] = set()
        """Those during which a wait has ended, although their tasks poll."""

    def replay(self, rows: Iterable[Step]) -> None:
        """Sorts by turns, because a call that a deploy has added has a high number, but an early turn."""
        ordered = sorted((row for row in rows if row.tasks), key=lambda row: (-(row.after_turn or 0), row.number))
        latest: dict[str | None, Step] = {}
        for row in ordered:
            latest.setdefault(row.tasks, row)
        self._last = {path: row for row in reversed(latest.values()) for path in row.paths}

    def note_call(self, call: Call, branch: Branch, tree: Tree) -> None:
        last = self._last.get(branch.path)
        if not last or last.name in self._reached or (call.outcome and not _was_overtaken(call.outcome, last)):
            return
        if last.paths[0] == branch.path or last.paths[0] not in tree.kinds:
            self._calls[call] = Holdup(last, (last.after_turn or 0) > call.after_turn and polls(branch))
            call.holds_up = True

    def note_end_of_wait(self, wait: Call) -> None:
        self._outrun.update(call for call, each in self._owing() if each.polls and call.task is not wait.task)

    def note_return(self, call: Call) -> None:
        if not (call.cancelled or call in self._outrun):
            self._calls.pop(call, None)

    def _owing(self) -> Iterator[tuple[Call, Holdup]]:
        return ((call, each) for call, each in self._calls.items() if each.last.name not in self._reached)

    def steps_before(self, outcome: Step) -> list[Call]:
        """The steps in progress whose tasks had got past them before an outcome."""
        owing = (call for call, each in self._owing() if each.last.began_before(outcome))
        return [call for call in owing if call.signals is None and not (call.cancelled or call in self._outrun)]

    def cut_off(self) -> Iterator[tuple[str, bool]]:
        """The holdups whose tasks the handler has cut short, each with whether a rename cannot explain that as well."""
        yield from ((call.name, True) for call in self._outrun)
        for call, each in self._owing():
            if call.cancelled:
                passed = bool(each.last.ended_at) or (each.last.after_turn or 0) > call.after_turn
                yield call.name, passed or call.signals is None or call.children


def _was_overtaken(outcome: Step, last: Step) -> bool:
    """Whether an earlier resume has added a call, and has stored its outcome behind those that its task still needs."""
    return outcome.number > last.number and outcome.seen_at > (last.after_turn or 0) and not outcome.is_cancelled
