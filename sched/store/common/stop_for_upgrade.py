"""Refuses a migration that needs a stop while schedulers or workers still run."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rota.sched.base.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Sequence


def refuse_if_live(members: Sequence[Any]) -> None:
    """Raises Refused unless `members` is empty. Each is a row with a kind, host, pid and version."""
    if members:
        names = ", ".join(f"{each.kind} {each.host}:{each.pid} ({each.version})" for each in members)
        raise Refused(
            f"this upgrade needs a stop, but these members are live: {names}. Nothing has changed. Stop them, and run `rota migrate` "
            "again. Jobs wait in the store meanwhile. A member that was killed counts until its lease ends, by default after 15 s"
        )
