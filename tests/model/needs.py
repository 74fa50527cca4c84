"""The steps of `needs`: one waiter, two members, and two schedulers (`settle` in sched/store/common/needs/waiters.py).

Member 0 adds member 2 when it succeeds. Each statement has a snapshot of its own, and sees the notes of its own transaction.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import combinations
from typing import TYPE_CHECKING, Literal, NamedTuple

from explore import Move, put

if TYPE_CHECKING:
    from collections.abc import Iterator

ADDER, ADDED = 0, 2


class Scheduler(NamedTuple):
    """next: its next statement.

    found: the edges whose members its look has found ended.
    saw: all edges that were open in its look.
    notes: its changes of edges that are not committed yet.
    may: the members have allowed the start at some moment of its transaction. Only the properties read this.
    """

    next: str = "look"
    found: tuple[int, ...] = ()
    saw: tuple[int, ...] = ()
    notes: tuple[str | None, ...] = (None, None, None)
    may: bool = False


class State(NamedTuple):
    """members: each is `live`, `dead`, `succeeded` or `cancelled`. edges: each is `open` or an outcome. None does not exist yet.

    owes: a member has ended, and has yet to add its member.
    """

    crashes: int
    failures: int
    waiter: str = "waits"
    members: tuple[str | None, ...] = ("live", "live", None)
    edges: tuple[str | None, ...] = ("open", "open", None)
    schedulers: tuple[Scheduler, ...] = (Scheduler(), Scheduler())
    owes: bool = False

    @property
    def ended(self) -> bool:
        return self.waiter != "waits"


@dataclass(frozen=True)
class Needs:
    """The rules. The defaults are the behaviour of the code.

    failures: how often members may die or be cancelled.
    lock: a scheduler locks the waiter before it notes anything.
    recheck: the statement that locks the waiter checks that it still waits.
    asks: the snapshot in which a scheduler asks for open edges.
    one_commit: notes and release are one transaction.
    adds: when a member stores the member that it adds.
    reopen: with `regardless`, a scheduler opens the edges of redriven members again.
    """

    regardless: bool = False
    crashes: int = 1
    failures: int = 1
    lock: bool = True
    recheck: bool = True
    asks: Literal["anew", "in the look"] = "anew"
    one_commit: bool = True
    adds: Literal["with its end", "afterwards"] = "with its end"
    reopen: bool = True

    def initial(self) -> State:
        return State(self.crashes, self.failures)

    def moves(self, s: State) -> Iterator[Move]:
        moves = [*self._members(s), *(move for n in range(len(s.schedulers)) for move in self._scheduler(s, n))]
        for move in moves:
            after = move.state
            may = not after.owes and all(self._allows(member) for member in after.members)
            schedulers = (p._replace(may=True) if may and _inside(p) else p for p in after.schedulers)
            yield move._replace(state=after._replace(schedulers=tuple(schedulers)))

    def _allows(self, member: str | None) -> bool:
        return member in {None, "succeeded"} or (self.regardless and member != "live")

    def _looks_ended(self, member: str | None) -> bool:
        return member == "cancelled" or self._allows(member)

    def _members(self, s: State) -> Iterator[Move]:
        if s.owes:
            yield Move("member adds a member", _added(s))
        for n, member in enumerate(s.members):
            if member == "dead":
                yield Move(f"user redrives member {n}", s._replace(members=put(s.members, n, "live")))
            if member != "live":
                continue
            done = s._replace(members=put(s.members, n, "succeeded"))
            if n == ADDER:
                done = _added(done) if self.adds == "with its end" else done._replace(owes=True)
            yield Move(f"member {n} succeeds", done)
            for outcome in ("dead", "cancelled") if s.failures else ():
                failed = s._replace(members=put(s.members, n, outcome), failures=s.failures - 1)
                yield Move(f"member {n} is {outcome}", failed, fault=True)

    def _scheduler(self, s: State, n: int) -> Iterator[Move]:
        p = s.schedulers[n]

        def move(label: str, new: Scheduler | None = None, bad: str | None = None, **changes: object) -> Move:
            after = s._replace(schedulers=put(s.schedulers, n, new or Scheduler()), **changes)
            return Move(f"S{n} {label}", after, bad)

        edges = tuple(note or edge for note, edge in zip(p.notes, s.edges, strict=True))
        still = tuple(k for k, edge in enumerate(edges) if edge == "open")
        if s.crashes and p.next != "look":
            yield move("crashes", crashes=s.crashes - 1)._replace(fault=True)
        match p.next:
            case "look":  # it reads a page, which may have any part of the edges
                ended = [k for k in still if self._looks_ended(s.members[k])]
                for found in (some for size in (1, 2, 3) for some in combinations(ended, size)):
                    saw = still if self.asks == "in the look" else ()
                    yield move(f"looks and finds {[*found]}", Scheduler("lock", found, saw))
            case "lock":
                taken = self.lock and any(map(_inside, s.schedulers))
                skips = taken or (self.recheck and s.ended)
                yield move("skips the waiter") if skips else move("locks the waiter", p._replace(next="note"))
            case "note":
                noted = [k for k in p.found if k in still and self._looks_ended(s.members[k])]
                notes = tuple(s.members[k] if k in noted else None for k in range(len(edges)))
                new = p._replace(next="cancel" if "cancelled" in notes and not self.regardless else "ask", notes=notes)
                stored = tuple(note or edge for note, edge in zip(notes, s.edges, strict=True))
                yield move(f"notes {noted}", new, edges=s.edges if self.one_commit else stored)
            case "ask" | "ask again":
                left = still if self.asks == "anew" else [k for k in p.saw if not p.notes[k]]
                free = "reopen" if p.next == "ask" and self.regardless and self.reopen else "release"
                yield move(f"asks for open edges: {[*left]}", p._replace(next="commit" if left else free))
            case "reopen":
                back = [edge == "dead" and member != "dead" for edge, member in zip(edges, s.members, strict=True)]
                notes = tuple("open" if again else note for again, note in zip(back, p.notes, strict=True))
                yield move("reopens edges", p._replace(next="commit" if any(back) else "ask again", notes=notes))
            case "commit":
                yield move("commits", edges=edges)
            case "cancel":
                yield move("cancels the waiter", edges=edges, waiter="cancelled")
            case "release":
                bad = "N2 the waiter starts twice" if s.ended else None if p.may else "N1 the waiter starts early"
                yield move("releases the waiter", bad=bad, edges=edges, waiter="due")


def _inside(scheduler: Scheduler) -> bool:
    """Whether a scheduler is in the transaction of `settle`."""
    return scheduler.next not in {"look", "lock"}


def _added(s: State) -> State:
    return s._replace(members=put(s.members, ADDED, "live"), edges=put(s.edges, ADDED, "open"), owes=False)
