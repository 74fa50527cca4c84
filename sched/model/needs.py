"""Jobs that wait for other jobs. Pure.

A job that waits is an ordinary job that has `Policy.needs`, and no due time yet (`waits.py`). The store has one `Edge`
from this `waiter` to each member of its batch. An edge stays open until a scheduler has recorded the member's outcome
on it. There is no counter: the waiter becomes due when it has no open edge.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import islice
from typing import Any, NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import Refused, UsageError
from rota.sched.base.storable import loads
from rota.sched.base.stored_words import NEEDS_JOB, through_chain, with_outcome
from rota.sched.model.attempts import NEVER_CAME, NO_RESULT, result_of
from rota.sched.model.states import STATES
lazy from rota.sched.model.job import ResultType

MOST_MEMBERS = 100_000
"""The most members in one submit, at all depths together."""
DEEPEST = 50
"""The most levels of `needs` within one submit."""
ADDED = 2**31 - 1
"""The `place` of every member that was added with `ctx.add_members`. It is constant, so choosing it needs no lock."""
UNKNOWN = "unknown"
"""The outcome of a member that the store no longer has, because its history was deleted."""
OPEN = tuple(dict.fromkeys(("scheduled", "paused", "sleeping", *STATES)))
"""The states of a member that has neither ended nor died."""
MEMBER_STATES = (*OPEN, "succeeded", "dead", "cancelled", "expired", "discarded", UNKNOWN)


class Edge(NamedTuple):
    """Ties a waiter to a member.

    place: the position of the member in `needs`.
    regardless: the waiter runs even if the member does not succeed.
    own: the member was submitted together with the waiter, and has no job key. So it exists only for the
        waiter's batch, and a cancel of that batch treats it as a part of it.
    leaf: the member is known to have no members of its own, so a count of nested members need not look for any. Only a
        submit sets this.
    """

    waiter: str
    place: int
    member: str
    regardless: bool
    own: bool = False
    leaf: bool = False


class Branch(NamedTuple):
    """An edge to a member that has members itself.

    outcome: the member's outcome, as recorded on the edge. None if the edge is open.
    regardless: the member runs even if its own members do not succeed.
    """

    waiter: str
    member: str
    outcome: str | None
    regardless: bool


class OpenEdge(NamedTuple):
    """An open edge, with the current state of its member.

    state: one of OPEN, or `dead`. None if the member has ended.
    seconds: the earliest time, in seconds from now, at which the member can end. A scheduler checks the waiter again
        then. None if the member cannot end until a scheduler has published a message for it.
    """

    waiter: str
    place: int
    member: str
    regardless: bool
    state: str | None
    seconds: float | None

    @property
    def ended(self) -> bool:
        return self.state is None or (self.regardless and self.state == "dead")


class Failure(NamedTuple):
    """A member that has ended without success, although its waiter requires a success."""

    waiter: str
    member: str
    outcome: str
    reason: str | None

    @property
    def why(self) -> str:
        """The reason that history records for the waiter."""
        if self.outcome == UNKNOWN:
            return f"{NEEDS_JOB}{self.member}, whose outcome is unknown: its history was deleted"
        if chain := through_chain(self.member, self.reason or ""):
            return chain
        reason = with_outcome(self.outcome, self.reason)
        return f"{NEEDS_JOB}{self.member}, which {'has' if self.outcome == 'expired' else 'was'} {reason}"


@dataclass(frozen=True, slots=True)
class BatchMember:
    """A job that another job needs, as `ctx.members` and `Client.members` list it.

    job_id: the member's id.
    state: `succeeded`, `dead`, `cancelled`, `expired` or `discarded`. `unknown` if its history was deleted before a scheduler had read
        it. Until it ends: `scheduled`, `paused`, `held`, `waiting`, `running`, `retrying` or `sleeping`.
    reason: why it has not succeeded, or why its result is missing.
    """

    job_id: str
    state: str
    reason: str | None = None
    _result: str | None = field(default=None, repr=False)
    _returns: ResultType | None = field(default=None, repr=False, compare=False)

    @classmethod
    def stored(cls, job_id: str, state: str, reason: str | None, result: str | None) -> BatchMember:
        """Creates a member from the columns in the store. `result` is JSON text."""
        return cls(job_id, state, reason or (NEVER_CAME if result == NO_RESULT else None), result)

    @property
    def succeeded(self) -> bool:
        """Whether its state is `succeeded`."""
        return self.state == "succeeded"

    @property
    def result(self) -> Any:
        """The member's result. `ctx.members` converts it as `ctx.call` does, if the member's handler is in the same app.

        Raises RunFailed if the member did not succeed, and Refused if it has not ended.
        """
        if self.state in OPEN:
            raise Refused(f"job {self.job_id} has no result yet, because it is {self.state}: use `Client.wait`")
        result = result_of(self.job_id, self.state, self.reason, self._result and loads(self._result))
        return self._returns.load_typed(result) if self._returns else result


def paused_for(job_id: str) -> str:
    """The name in which the pause of a job pauses its own members and children. The job's resume ends only these pauses."""
    return f"job {job_id}"


_USED_UP = deque[object](maxlen=100)
"""The latest iterators in `needs`. Python cannot distinguish one that is used up from an empty one."""


def listed(needs: Any) -> list[Any]:
    """Returns the items of `needs`.

    Raises UsageError if it is too long, is not iterable, or is a string or mapping. An endless iterator is safe.
    """
    if not isinstance(needs, Iterable) or isinstance(needs, str | bytes | Mapping):
        raise UsageError(f"needs is {quoted(needs)}: give a list of handler.call(...) or of stored jobs")
    items = list(islice(needs, MOST_MEMBERS + 1))
    if items and hasattr(needs, "__next__"):
        _USED_UP.append(needs)
    elif not items and any(each is needs for each in _USED_UP.copy()):
        raise UsageError("needs is an iterator that another job has used up, so this one would not wait: give a list")
    check_size(len(items))
    return items


def check_size(members: int, depth: int = 0) -> None:
    """Raises UsageError if one submit has too many members, or nests them too deeply."""
    if members > MOST_MEMBERS:
        remedy = "submit several batches, and one job that needs their last steps"
        raise UsageError(f"needs has more than {MOST_MEMBERS} members, which is the limit: {remedy}")
    if depth >= DEEPEST:
        remedy = "submit the steps one by one, and give the reference of each in the needs of the next"
        raise UsageError(f"needs is nested more than {DEEPEST} times, which is the limit: {remedy}")


def refuse_cycles(edges: Iterable[Edge]) -> None:
    """Raises Refused if jobs would wait for each other."""
    edges = list(edges)
    waiters, graph = {edge.waiter for edge in edges}, TopologicalSorter[str]()
    for edge in edges:
        if edge.member in waiters:
            graph.add(edge.waiter, edge.member)
    try:
        graph.prepare()
    except CycleError as error:
        cycle = error.args[1][::-1]
        named = " needs ".join([*cycle[:3], "...", *cycle[-2:]] if len(cycle) > 6 else cycle)
        raise Refused(
            f"needs would form a cycle, in which no job could start: job {named}. Leave one out, or give it another job key"
        ) from None
