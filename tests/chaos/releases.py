"""Release new versions of the app (versions.py) while the old ones still run."""

from __future__ import annotations

from typing import TYPE_CHECKING

from load import retry_until_answered
from rota import Call, Client, Submission

if TYPE_CHECKING:
    from accounts import Acknowledged
    from world import World

JOBS = 12
"""The jobs that each new version submits before it has a worker."""


class Releases:
    """Does what a deploy does besides restarting nodes: its web servers submit jobs. Its workers store the schedules."""

    def __init__(self, world: World, acks: Acknowledged) -> None:
        self._world = world
        self._acks = acks
        self.version = 0

    def release(self) -> dict[str, str]:
        """Let the next version submit jobs. Return the environment of its workers."""
        self.version += 1
        keys = [f"version-{self.version}-{n}" for n in range(JOBS)]
        calls = [Call("changing_effect", {"key": key, "made_by": self.version, "note": "new"}, "demo") for key in keys]
        with Client.open(self._world.store_url) as client:

            def submit() -> None:
                refs = client.submit_many(Submission(call, key=key) for call, key in zip(calls, keys, strict=True))
                self._acks.record(self._acks.effects, [ref.id for ref in refs], keys)

            retry_until_answered(self._world, submit)
        return {"CHAOS_VERSION": str(self.version)}

    def end(self) -> None:
        """Deploy the current version without its schedules, so that its workers remove them."""
        self._world.crew.deploy({"CHAOS_UNSCHEDULED": "1"})
