"""The rules for jobs whose priority is above 0 (docs/decisions/0043-workers-ask-for-earlier-runs.md). Pure.

The cap of a queue does not apply to these urgent jobs. Instead, each priority has a small cap of its own in each queue,
so that a flood of urgent jobs neither fills the broker nor stands in front of other jobs there.
"""

import json
from collections.abc import Mapping
from typing import Literal, NamedTuple

from rota.sched.model.retry_and_policy import MOST_URGENT, stored_field

PRIORITIES = range(MOST_URGENT, 0, -1)
"""The priorities of urgent jobs, the highest first."""
MOST_WAITING, CAP_SHARE = 1000, 20
"""The cap of an urgent lane is a twentieth of its queue's, so that all lanes together take less than half of that."""

type Kind = Literal["jobs", "ready", "ticks"]
"""What a scheduler claims: due one-off jobs, runs that need a new message, or the ticks of due schedules."""


class UrgentLane(NamedTuple):
    queue: str
    priority: int


type Rooms = Mapping[UrgentLane, int]
"""The number of runs that may be published in each lane."""


def priority_of(policy: object) -> int:
    """The priority in a stored policy, which may be JSON text. 0 if it has none, or someone has edited it into an invalid one."""
    if isinstance(policy, str):
        try:
            policy = json.loads(policy) if '"priority"' in policy else None
        except ValueError:
            return 0
    priority = stored_field(policy, "priority")
    return priority if type(priority) is int and priority in PRIORITIES else 0


def room(cap: int, waiting: int) -> int:
    """The number of runs that may be published in an urgent lane, in which `waiting` runs wait for a worker.

    >>> room(20_000, 900), room(10, 0)
    (100, 1)
    """
    return max(0, max(1, min(MOST_WAITING, cap // CAP_SHARE)) - waiting)


def shares(rooms: Rooms, most: int) -> Rooms:
    """Divides a claim of `most` runs evenly among the lanes that have room. The highest priority comes first.

    >>> [*shares({UrgentLane("mail", 5): 1000, UrgentLane("mail", 9): 3, UrgentLane("sms", 1): 0}, 250).values()]
    [3, 125]
    """
    lanes = sorted(filter(rooms.get, rooms), key=lambda lane: (-lane.priority, -rooms[lane]))[:most]
    return {lane: min(rooms[lane], most // len(lanes)) for lane in lanes}
