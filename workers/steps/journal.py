"""What the earlier attempts of a run have stored, and which of these calls this attempt has yet to meet (rule 5)."""

import json
from collections import OrderedDict
from collections.abc import Sequence
from functools import cached_property
from itertools import takewhile
from typing import NamedTuple

from rota.sched.base.shell import word
from rota.sched.model.steps import BY_NAME, CHECKPOINTED, Step, call_name, in_outcome_order
from rota.workers.commits.transaction import ATTEMPT_LOCK
from rota.workers.steps import old_versions

UNMET, CANCELLED, GOT = "has called", "has cancelled", "has got the outcome of"


class Missed(NamedTuple):
    """A stored call that a resume does not repeat. `did` says what the handler has done with it before."""

    name: str
    did: str = UNMET

    def cause(self, instead: str | None) -> str:
        now = f"comes to {instead} without it" if instead and self.did == UNMET else "does not"
        return f"the handler {self.did} step {self.name!r} before, but this resume {now}"

    @property
    def remedy(self) -> str:
        force = f"--from-step={word(self.name)}" if self.did == CANCELLED else "--still-wanted"
        return (
            "If a deploy has changed the steps, take it back or guard the change with ctx.patched, and redrive the run. "
            "Otherwise code outside the steps has decided in another way: move that code into a step. "
            f"To go on anyway, check what the run has done or undone, and redrive it with {force}"
        )


class Journal:
    """The stored rows of a run, as one attempt replays them.

    with_calls: the names that have rows besides their results.
    ahead: the outcomes and timers that the handler has not got again, in their order.
    seen: the highest outcome number that it has got.
    reached: how often it has called each name.
    owed: the rows whose calls it has to meet before anything new begins.
    checkpointed, by_name, met: as in the rows CHECKPOINTED and BY_NAME.
    patches, deadlines: the stored answers of `ctx.patched`, and the ends of timers by their keys.
    """

    def __init__(self, rows: Sequence[Step] = (), *, has_checkpoint: bool = False) -> None:
        self.rows = {row.step_name: row for row in rows}
        self.with_calls = {row.call_of for row in rows}
        self.seen, self.reached = 0, dict[str, int]()
        self.patches: dict[str, bool] = {}
        self.deadlines: dict[str, str] = {}
        self.ahead: OrderedDict[str, Step] = OrderedDict()
        self.owed: OrderedDict[str, Step] = OrderedDict()
        self.checkpointed = self.by_name = 0
        self.met: set[str] = set()
        self._excused: set[str] = set()
        self._lost: Missed | None = None
        if rows:
            self._read_notes(has_checkpoint=has_checkpoint)
            self._read_calls()

    def _read_notes(self, *, has_checkpoint: bool) -> None:
        notes = {name: row for name, row in self.rows.items() if row.is_timer and not row.ended_at}
        for name, row in notes.items():
            note = json.loads(str(row.result))
            self.patches |= note.get("patches", {})
            self.deadlines |= {note["deadline"]: str(row.until)} if "deadline" in note else {}
            self._excused.update(old_versions.left_out(note))
            if name == CHECKPOINTED:
                self.checkpointed = note["up_to"]
            elif name == BY_NAME:
                self.by_name, self.met = note["up_to"], {*note["met"]}
        if has_checkpoint and CHECKPOINTED not in notes:  # 0.7.0 has not stored its place
            self.checkpointed = max(row.number for row in self.rows.values())

    def _read_calls(self) -> None:
        # The cancel of these calls came during their commit, so the handler has not got their results.
        cut_off = {(row.call_of, row.number) for row in self.rows.values() if row.is_cancelled}
        rows = [row for row in self.rows.values() if not (cut_off and (row.step_name, row.number) in cut_off)]
        for row in in_outcome_order(rows):
            if row.is_timer:
                self.ahead.update((key, row._replace(step_name=key)) for key in old_versions.keys_of(row))
            else:
                self.ahead[row.step_name] = row
        for row in sorted((row for row in rows if row.is_call), key=lambda row: row.number):
            if not self.is_loose(row) or (row.number > self.checkpointed and row.name in self.met):
                self.owed[row.step_name] = row

    def is_loose(self, row: Step) -> bool:
        """Whether a resume may come to a call at another place than before, if at all."""
        return row.number <= max(self.checkpointed, self.by_name) or row.step_name in self._excused

    # The way of this attempt.

    def meet(self, name: str) -> tuple[int, Step | None, Step | None]:
        """Notes a call. Returns its occurrence, its result or wait, and the row of this occurrence."""
        occurrence = self.reached[name] = self.reached.get(name, 0) + 1
        row = self.rows.get(call_name(name, occurrence)) if name in self.with_calls else None
        if row:
            self.owed.pop(row.step_name, None)
        if not (row and row.ended_at):  # or else the result is that of a later occurrence
            self.owed.pop(name, None)
        return occurrence, self.rows.get(name), row

    def pass_to(self, outcome_number: int) -> None:
        """Forgets the order of the outcomes up to this one, because the handler has gone past their calls."""
        for row in [*takewhile(lambda row: row.seen_at <= outcome_number, self.ahead.values())]:
            del self.ahead[row.step_name]

    def clear(self) -> None:
        self.rows, self.ahead, self.owed = {}, OrderedDict(), OrderedDict()

    def lose(self, row: Step) -> bool:
        """Notes that the handler has cancelled a call before it got the stored outcome. Returns whether that has counted."""
        counted = row.seen_at <= self._acted
        if self.ahead.pop(row.step_name, None) and counted and not self.is_loose(row):
            self._lost = self._lost or Missed(row.name, GOT)
        return counted

    @property
    def missed(self) -> Missed | None:
        """The first stored call that keeps anything new from beginning."""
        with ATTEMPT_LOCK:
            first = next(iter(self.owed.values()), None)
        return self._lost or (first and Missed(first.name))

    def skipped(self, before: Step) -> Missed | None:
        """The first outcome that the handler should get before another, but has not asked for."""
        rows = takewhile(lambda row: row.step_name != before.step_name, self.ahead.values())
        return next((Missed(row.name) for row in rows if not (row.is_timer or self.is_loose(row))), None)

    @property
    def has_gone_on(self) -> bool:
        """Whether an earlier attempt may have made a call after the handler's place."""
        later = (row for row in self.rows.values() if row.is_call and _began_after(row) >= self.seen)
        return bool(self.owed) or any(row.name not in self.reached for row in later)

    @cached_property
    def _acted(self) -> int:
        """The highest outcome number after which the run has gone on. It stores errors and timers only then."""
        stored = (row.seen_at for row in self.rows.values() if row.ended_at and row.step_name[0] == " ")
        return max((*(_began_after(row) for row in self.rows.values() if not row.is_timer), *stored), default=0)


def _began_after(row: Step) -> int:
    """Version 0.5 stored no outcome numbers, so each row's `number` stands in."""
    return row.number - 1 if row.after_outcome is None else row.after_outcome
