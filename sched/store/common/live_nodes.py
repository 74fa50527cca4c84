"""Refuses a migration while nodes are live."""

from collections.abc import Sequence
from typing import Any

from rota.sched.base.errors import Refused


def refuse_if_live(nodes: Sequence[Any]) -> None:
    """Raises Refused if there are any nodes. Each has a kind, host, pid and version."""
    if nodes:
        names = ", ".join(f"{kind} {host}:{pid} ({version})" for kind, host, pid, version, *_ in nodes)
        raise Refused(
            f"this upgrade needs downtime, but these processes are live: {names}. Nothing has changed. Stop "
            "them, and run `rota migrate` again. Jobs wait in the store meanwhile. A process that was killed counts as "
            "live until its lease ends, by default after 15 s"
        )
