"""The steps of two backfills next to a scheduler and workers (`next_batch` in sched/store/common/backfill.py).

Tick 0 was missed. The scheduler has yet to fire or skip tick 1. Both backfills also run unknown ticks, and users repeat them.
Only `run` has a unique key. Ends and redrives do not take the schedule's lock.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from explore import Move, put

if TYPE_CHECKING:
    from collections.abc import Iterator

TICKS = (0, 1)


class Filler(NamedTuple):
    """A backfill: its next statement, and the ticks that it takes for gaps."""

    next: str = "lock"
    gaps: tuple[int, ...] = ()


class State(NamedTuple):
    """cursor: the schedule's next tick. run, dead, succeeded: whether each tick has such a row. firing: the scheduler has the lock."""

    crashes: int
    failures: int
    cursor: int = 1
    run: tuple[bool, ...] = (False, False)
    dead: tuple[bool, ...] = (False, False)
    succeeded: tuple[bool, ...] = (False, False)
    firing: bool = False
    fillers: tuple[Filler, ...] = (Filler(), Filler())

    @property
    def ended(self) -> bool:
        return all(self.succeeded)


@dataclass(frozen=True)
class Backfill:
    """The rules. The defaults are the behaviour of the code.

    failures: how often runs may die or be cancelled.
    lock: a backfill has the schedule's lock from its check to its insert.
    reads: the tables that each statement of the check reads.
    passed_only: a backfill leaves out the ticks that the schedule has not passed.
    """

    crashes: int = 1
    failures: int = 2
    lock: bool = True
    reads: tuple[str, ...] = ("run dead succeeded",)
    passed_only: bool = True

    def initial(self) -> State:
        return State(self.crashes, self.failures)

    def moves(self, s: State) -> Iterator[Move]:
        yield from self._scheduler(s)
        for tick in TICKS:
            yield from self._run(s, tick)
        for n in range(len(s.fillers)):
            yield from self._filler(s, n)

    def _locked(self, s: State) -> bool:
        return self.lock and (s.firing or any(each.next != "lock" for each in s.fillers))

    def _scheduler(self, s: State) -> Iterator[Move]:
        if s.firing:
            passed = s._replace(firing=False, cursor=s.cursor + 1)
            yield Move("scheduler fires the tick", passed._replace(run=put(s.run, s.cursor, True)))
            yield Move("scheduler skips the tick", passed)
            if s.crashes:
                yield Move("scheduler crashes", s._replace(firing=False, crashes=s.crashes - 1), fault=True)
        elif s.cursor in TICKS and not self._locked(s):
            yield Move("scheduler locks the schedule", s._replace(firing=True))

    @staticmethod
    def _run(s: State, tick: int) -> Iterator[Move]:
        if s.dead[tick]:
            revived = s._replace(dead=put(s.dead, tick, False))
            yield Move(f"user redrives tick {tick}", revived._replace(run=put(s.run, tick, True)))
            yield Move(f"user discards tick {tick}", revived, fault=True)
        if not s.run[tick]:
            return
        gone, bad = s._replace(run=put(s.run, tick, False)), "B1 a tick has two effects" if s.succeeded[tick] else None
        yield Move(f"tick {tick} succeeds", gone._replace(succeeded=put(s.succeeded, tick, True)), bad)
        if s.failures:
            gone = gone._replace(failures=s.failures - 1)
            yield Move(f"tick {tick} is cancelled", gone, fault=True)
            yield Move(f"tick {tick} dies", gone._replace(dead=put(s.dead, tick, True)), fault=True)

    def _filler(self, s: State, n: int) -> Iterator[Move]:
        p, order = s.fillers[n], (*self.reads, "insert")

        def move(label: str, new: Filler, **changes: object) -> Move:
            return Move(f"backfill {n} {label}", s._replace(fillers=put(s.fillers, n, new), **changes))

        if p.next == "lock":
            if not self._locked(s):
                # Like a fault, a backfill without a gap may come at any time, but users do not repeat it for ever.
                needless = all(s.run[tick] or s.dead[tick] or s.succeeded[tick] for tick in TICKS[: s.cursor])
                ticks = TICKS[: s.cursor] if self.passed_only else TICKS
                yield move("locks the schedule", Filler(order[0], ticks))._replace(fault=needless)
            return
        if s.crashes:
            yield move("crashes", Filler(), crashes=s.crashes - 1)._replace(fault=True)
        if p.next != "insert":
            gaps = tuple(tick for tick in p.gaps if not any(getattr(s, table)[tick] for table in p.next.split()))
            yield move(f"reads {p.next}", Filler(order[order.index(p.next) + 1], gaps))
        elif any(s.run[tick] for tick in p.gaps):
            yield move("violates the key", Filler())
        else:
            yield move(f"inserts {[*p.gaps]}", Filler(), run=tuple(s.run[tick] or tick in p.gaps for tick in TICKS))
