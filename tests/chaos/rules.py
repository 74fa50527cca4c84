"""Do what an operator or a provider does to a broker: delete things of Rota, and set limits and policies for a while."""

from __future__ import annotations

import random
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from servers.management import Management

if TYPE_CHECKING:
    from world import World

LIMITS = (
    "vhost-limits/%2F/max-queues",
    "vhost-limits/%2F/max-connections",
    "user-limits/guest/max-connections",
    "user-limits/guest/max-channels",
)
EXCLUSIVE = ("rota.store", "rota.control")
POLICIES: tuple[dict[str, Any], ...] = (
    {"expires": 1000},
    {"max-length": 1},
    {"max-length": 1, "overflow": "drop-head"},
    {"max-length-bytes": 100},
    {"message-ttl": 100},
    {"delivery-limit": 1},
    {"dead-letter-exchange": "failures", "dead-letter-routing-key": "failed"},
)


class Rules:
    """Each method returns what it has done. `pick` (0 to 1) decides all its choices."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._api = Management(world.nodes[0].url, world.nodes[0].management_url)
        world.reaches(world.broker_up.is_set, 30)

    def delete(self, pick: float) -> str:
        """Delete some queues, exchanges or bindings of Rota. Half of the time, only those that every job needs qualify."""
        dice = random.Random(pick)
        kind, central = dice.choice(("queues", "exchanges", "bindings")), dice.random() < 0.5
        try:
            found = {path: name for path, name in self._paths(kind) if not (central and _is_far(name))}
            chosen = dice.sample(sorted(found), min(len(found), dice.choice((1, 1, 3, 10))))
            for path in chosen:
                self._api.delete(path)
        except OSError as error:
            return f"could not delete {kind}: {error}"
        return f"deleted {kind} {', '.join(found[path] for path in chosen)}"

    def _paths(self, kind: str) -> list[tuple[str, str]]:
        listed = self._api.request("GET", f"/api/{kind}/%2F?disable_stats=true")
        if kind != "bindings":
            own = [each["name"] for each in listed if each["name"].startswith("rota.") and not each.get("exclusive")]
            return [(f"/api/{kind}/%2F/{name}", name) for name in own]
        # The API cannot change the bindings of a queue that belongs to one connection.
        own = [each for each in listed if each["source"].startswith("rota.") and each["source"] not in EXCLUSIVE]
        return [(_binding(each), f"{each['source']} > {each['destination']}") for each in own]

    def impose(self, pick: float, seconds: float) -> str:
        """Set a limit or a policy, and remove it after some seconds. A limit meets new connections, and a queue that is gone."""
        dice = random.Random(pick)
        limit = dice.choice(LIMITS) if dice.random() < 0.5 else None
        definition = dice.choice(POLICIES)
        path = f"/api/{limit or 'policies/%2F/chaos'}"
        body = (
            {"value": dice.choice((1, 4))}
            if limit
            else {"pattern": ".*", "apply-to": "queues", "definition": definition}
        )
        with suppress(OSError):
            self._api.request("PUT", path, body)
            if limit:
                self._api.delete(f"/api/queues/%2F/{dice.choice(('rota.q.demo', 'rota.delay.v1.00'))}")
                self._world.broker_proxy.cut(0, dice.random(), 0.5)
            self._world.stopping.wait(seconds)
        self._world.reaches(lambda: self._removed(path), 150)
        return f"set {limit or definition} for {seconds:.1f} s"

    def _removed(self, path: str) -> bool:
        try:
            self._api.delete(path)
        except OSError:
            return False
        return True


def _binding(listed: dict[str, str]) -> str:
    parts = (listed["source"], listed["destination_type"][0], listed["destination"], listed["properties_key"])
    return "/api/bindings/%2F/e/" + "/".join(quote(part, safe="") for part in parts)


def _is_far(name: str) -> bool:
    """Whether something belongs only to delays of more than seven seconds, which no job of a chaos run has."""
    return any(f".v1.{k:02d}" in name for k in range(3, 17))
