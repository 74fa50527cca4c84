"""The choices of one seed, and the list of the steps that it chooses from."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from tests.crossings.apps import CUSTOMERS, VERSIONS, WITH_SHOP, WITH_TRIP

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.crossings.world import World

T = TypeVar("T")
Step = Callable[["World", "Dice"], None]

DEPTH = 400_000
"""The first seed that knows graphs of several levels, and redrives of jobs that have lost their key."""
SHOP = 500_000
"""The first seed that knows the app `shop`, `on_dead`, busy workers and the consumers of queues."""
TRIP = 600_000
"""The first seed that knows steps, sleeps and signals. Two of three seeds then submit jobs of the app `trip`."""
ORDER = 700_000
"""The first seed that knows order keys. Every even seed then gives them to some of its jobs."""
ORDER_KEYS = ("k", "K", "Łódź 7")
STEPS: dict[Step, tuple[float, bool, int]] = {}
"""Each step with its weight, whether every seed uses it, and the first seed that knows it."""


class Impossible(Exception):  # noqa: N818 - no error
    """The world has nothing for this step. The machine draws another one."""


def step(weight: float, *, always: bool = False, since: int = 0) -> Callable[[Step], Step]:
    """Adds a step to the machine. Seeds below `since` do the same as without it."""

    def add(function: Step) -> Step:
        STEPS[function] = weight, always, since
        return function

    return add


class Dice(random.Random):
    """Each seed uses only some handlers, customers and steps. These then meet much more often than all of them would."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.apps = ["pay", "crm"]
        every = [(app, name) for app in self.apps for name in VERSIONS[app][-1].handlers]
        self.handlers = self.sample(every, self.choice((1, 2, 2, 4)))
        if seed >= SHOP:
            self.apps.append("shop")
            self.handlers[self.randint(0, 2) :] = self.choice(WITH_SHOP)
        if seed >= TRIP and seed % 3:
            self.apps.append("trip")
            self.handlers[self.choice((0, 0, 1)) :] = self.choice(WITH_TRIP)
        self.customers = self.sample(CUSTOMERS, self.choice((2, 2, 4)))
        self._order_keys = ORDER_KEYS[: self.randint(1, 3)] if seed >= ORDER and seed % 2 == 0 else ()
        self._ordered = self.choice((0.3, 0.6, 0.9)) if self._order_keys else 0.0
        by_name = sorted(STEPS.items(), key=lambda item: item[0].__name__)
        self._weights = {
            each: weight * (always or self.choice((0, 1, 3)))
            for each, (weight, always, since) in by_name
            if seed >= since
        }

    def step(self) -> Step:
        return self.choices([*self._weights], [*self._weights.values()])[0]

    def order(self) -> dict[str, Any]:
        """The options of a new job that concern its order. A seed without order keys draws nothing."""
        if not (self._order_keys and self.chance(self._ordered)):
            return {}
        return {"order_key": self.choice(self._order_keys), "release_on_dead": self.chance(0.35)}

    def one(self, things: Iterable[T]) -> T:
        """Draws one of `things`. Ends the step if there is none."""
        things = list(things)
        if not things:
            raise Impossible
        return self.choice(things)

    def chance(self, part: float) -> bool:
        return self.random() < part
