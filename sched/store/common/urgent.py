"""Finds the urgent jobs that a scheduler may claim now. Every store uses this, and provides the statements."""

from collections import defaultdict

from rota.sched.base.ids import NAME
lazy from rota.sched.model.urgent import Kind, Rooms, UrgentLane
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def due_lanes(store: Store) -> Queries[defaultdict[Kind, Rooms]]:
    """The urgent lanes in which something is due, with their room, which may be 0. Leaves out paused queues."""
    due = [(kind, lane) for kind, lane in (yield from store.urgent_lanes()) if NAME.fullmatch(lane.queue)]
    rooms = (yield from store.urgent_rooms({lane for _, lane in due})) if due else {}
    found: dict[Kind, dict[UrgentLane, int]] = {}
    for kind, lane in due:
        if lane in rooms:
            found.setdefault(kind, {})[lane] = rooms[lane]
    return defaultdict(dict, found)
