"""Draws handlers from a seed, and says what each has to leave behind by the rule in docs/guides/writes.md.

A handler is a list of steps, which `player.py` carries out. Each step that stores something has a number of its own.
"""

from __future__ import annotations

from collections import Counter
from itertools import count

ATTEMPTS = 3
OUTSIDE = {
    "write": 6,
    "follow": 3,
    "submit": 2,
    "member": 1,
    "shared": 1,
    "again": 1,
    "bad": 0.4,
    "raise": 1.5,
    "snooze": 0.5,
    "exit": 0.05,
    "block": 5,
}
INSIDE = OUTSIDE | {"sql": 5, "aside": 2, "block": 0.2}


def draw(dice):
    numbers, portions = count(1), count(1)

    def step(kinds):
        (kind,) = dice.choices([*kinds], kinds.values())
        if kind in {"raise", "snooze", "exit"}:
            return [kind, dice.choice([1, 1, 2])]  # in this try
        if kind == "aside":
            return [kind, step({"write": 1, "follow": 1, "submit": 2})]
        if kind == "block":
            portion = next(portions) if dice.random() < 0.65 else None
            return [kind, portion, [step(INSIDE) for _ in range(dice.randint(0, 4))], dice.random() < 0.4]
        return [kind, 0 if kind == "again" else next(numbers)]

    return [step(OUTSIDE) for _ in range(dice.randint(1, 6))]


class FailedError(Exception):
    pass


class SnoozedError(Exception):
    pass


class ExitedError(Exception):
    pass


class Model:
    """The `outcome`, `rows` and `jobs` of a handler. With `killed`, the first try loses its worker before its end is stored.

    With `exits`, the handler has a process of its own, which the step `exit` kills.
    """

    def __init__(self, steps, *, killed=False, exits=False):
        self.exits = exits
        self.rows, self.jobs, self.checkpoint, self.completed, failures = Counter(), Counter(), 0, False, 0
        for self.number in count(1):
            self.writes, self.follows, self.submits = [], [], None
            lost = killed and self.number == 1
            try:
                self.run(steps)
                if not (self.completed or lost):
                    self.commit(None)
                failed = False
            except (FailedError, SnoozedError, ExitedError) as error:
                failed = not lost
                failures += failed and not isinstance(error, SnoozedError)
            if self.completed or failures == ATTEMPTS:
                self.outcome = "dead" if failed else "succeeded"
                return

    def run(self, steps):
        for kind, *more in steps:
            if kind == "block":
                self.block(*more)
            elif kind in {"raise", "snooze"}:
                if more == [self.number]:
                    raise FailedError if kind == "raise" else SnoozedError
            elif kind == "exit":
                if self.exits and more == [self.number]:
                    raise ExitedError
            elif kind == "submit":
                self.submit(*more)
            elif kind != "aside":  # the calls of another thread or task are refused
                self.refuse_if(self.completed)
                (self.writes if kind in {"write", "sql", "bad"} else self.follows).append((kind, *more))

    def submit(self, n):
        if self.submits is None:
            self.refuse_if(self.writes)
            self.jobs[n] += 1
        else:
            self.submits.append(n)

    def block(self, portion, steps, catches):
        if portion and portion <= self.checkpoint:
            return
        before = [*self.writes], [*self.follows], self.submits
        try:
            self.refuse_if(self.completed or self.submits is not None or "bad" in dict(self.writes))
            self.submits = []
            self.run(steps)
            self.commit(portion)
        except FailedError:
            self.writes, self.follows, self.submits = before
            self.refuse_if(not catches)

    def commit(self, portion):
        self.refuse_if("bad" in dict(self.writes))
        self.rows.update(n for _, n in self.writes)
        self.jobs.update(self.submits or ())
        self.writes, self.submits, self.checkpoint, self.completed = [], None, portion or self.checkpoint, not portion
        for kind, n in set(self.follows) if self.completed else ():
            self.jobs.update([n, -n, -n] if kind == "shared" else [n])

    @staticmethod
    def refuse_if(condition):
        if condition:
            raise FailedError
