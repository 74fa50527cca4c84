"""The states of jobs, runs and nodes, and the transitions between them.

A tick moves through these tables: `job` (the future), `run` (the present, in one of STATES), `dead`, and
`history` (the past, with one of OUTCOMES). Tests compare the store's check constraint with STATES, and the diagram
in docs/explanation/protocol.md with TRANSITIONS.

Each group of states, such as `is_idle`, is a function that matches on every state. So after you add a state, mypy
reports each group that does not handle it. SQL takes its lists of states from these functions (`states_that`).
"""

from collections.abc import Callable
from typing import Literal, Never, assert_never, get_args

State = Literal["waiting", "running", "retrying", "held", "sleeping"]
Outcome = Literal["succeeded", "dead", "cancelled", "skipped", "expired", "discarded"]
NodeKind = Literal["scheduler", "worker"]
NodeState = Literal["live", "left", "dead"]

STATES: tuple[State, ...] = get_args(State)
OUTCOMES: tuple[Outcome, ...] = get_args(Outcome)

LOSSES_LIMIT = 3
"""A run that has lost this many workers is declared dead, because it probably crashes them."""
SUSPECT_LOSSES = LOSSES_LIMIT - 1
"""A run that has lost this many workers is a suspect. Workers keep it apart from other runs."""
DRAINING = "draining"
"""The figure with which a worker reports that it has begun to drain. If it is then killed, its runs count no loss.

The value lists the exceptions: the handlers that must not start twice. The loss is what keeps their runs from doing so.
"""


TRANSITIONS: dict[str, tuple[tuple[str, ...], str]] = {
    "claim": (("job",), "waiting"),
    "hold": (("job", "waiting", "retrying", "sleeping"), "held"),
    "skip": (("job",), "history:skipped"),
    "admit": (("held",), "waiting"),
    "begin": (("waiting", "retrying"), "running"),
    "dispatch": (("waiting", "retrying", "sleeping"), "waiting"),
    "succeed": (("running",), "history:succeeded"),
    "fail": (("running",), "retrying"),
    "snooze": (("running",), "retrying"),
    "sleep": (("running",), "sleeping"),
    "release": (("running",), "waiting"),
    "lose": (("running",), "waiting"),
    "exhaust": (("running",), "dead"),
    "poison": (("running",), "dead"),
    "cancel": (("job", "waiting", "running", "retrying", "held", "sleeping"), "history:cancelled"),
    "expire": (("waiting", "retrying", "held"), "history:expired"),
    "disclaim": (("waiting", "retrying"), "dead"),
    "unclaim": (("held", "waiting"), "job"),
    "redrive": (("dead",), "waiting"),
    "discard": (("dead",), "history:discarded"),
}
"""The legal transitions of a tick: for each event, the possible origins and the destination.

Each is one transaction of the store.
"""


def of_later_release(_: Never) -> None:
    """Makes mypy report an unhandled state, as `assert_never` does, but does not raise.

    Use it where a worker may read a state that a later release has added, and has to continue.
    """


def is_idle(state: State | None) -> bool:
    """Whether a run in this state waits for a worker, or for its retry. None stands for a run that has ended."""
    match state:
        case "waiting" | "retrying":
            return True
        case "running" | "held" | "sleeping" | None:
            pass
        case _:
            of_later_release(state)
    return False


def is_queued(state: State) -> bool:
    """Whether a run in this state counts for the length of its queue: it is due, and has not started."""
    match state:
        case "waiting" | "held":
            return True
        case "running" | "retrying" | "sleeping":
            pass
        case _:
            of_later_release(state)
    return False


def is_pending(state: State | None) -> bool:
    """Whether a run in this state is alive, but no worker executes it. A cancel ends it at once."""
    match state:
        case "waiting" | "retrying" | "held" | "sleeping":
            return True
        case "running" | None:
            return False
        case _:
            assert_never(state)


def is_admitted(state: State) -> bool:
    """Whether a run in this state has passed its limits. It has to pass them again if they change."""
    match state:
        case "waiting" | "running" | "retrying" | "sleeping":
            return True
        case "held":
            return False
        case _:
            assert_never(state)


def takes_slot(state: State) -> bool:
    """Whether a run in this state counts against its limits. Callers must also exclude runs that are unpublished."""
    match state:
        case "waiting" | "running":
            return True
        case "retrying" | "held" | "sleeping":
            return False
        case _:
            assert_never(state)


def is_under_way(state: State) -> bool:
    """Whether a run in this state is in an attempt or between two.

    It then blocks other runs of a job that forbids overlap.
    """
    match state:
        case "running" | "retrying" | "sleeping":
            return True
        case "waiting" | "held":
            return False
        case _:
            assert_never(state)


def follows_claim(state: State) -> bool:
    """Whether a tick can have this state right after its claim."""
    return any("job" in origins and state == destination for origins, destination in TRANSITIONS.values())


def states_that(belongs: Callable[[State], bool]) -> tuple[State, ...]:
    """The states of a group.

    >>> states_that(is_idle)
    ('waiting', 'retrying')
    """
    return tuple(filter(belongs, STATES))


def lose(losses: int, *, cancel_requested: bool, drained: bool = False) -> Literal["lose", "cancel", "poison"]:
    """Returns the event for a running run whose worker is gone. `losses` is the number of workers that it lost before.

    drained: the worker had begun to drain, so it has not crashed, and its end does not count (`DRAINING`).

    >>> lose(0, cancel_requested=False)
    'lose'
    >>> lose(2, cancel_requested=False)
    'poison'
    >>> lose(2, cancel_requested=False, drained=True)
    'lose'
    >>> lose(2, cancel_requested=True)
    'cancel'
    """
    if cancel_requested:
        return "cancel"
    return "poison" if losses + 1 >= LOSSES_LIMIT and not drained else "lose"
