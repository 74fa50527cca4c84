"""Draws handlers from a seed, and says what each has to leave behind by the rules in docs/guides/writes.md and steps.md.

A handler is a list of steps, which `player.py` carries out. Each step that stores something has a number of its own.
The kinds `step`, `sleep`, `timeout` and `wait` are those that Rota stores. The signal of each `wait` comes before the job starts.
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
    "snooze": 1,
    "cancel": 0.7,
    "exit": 0.05,
    "block": 5,
}
INSIDE = OUTSIDE | {"sql": 5, "read": 5, "aside": 2, "block": 0.2}

STORED = {"step": 8, "sleep": 2, "timeout": 1, "wait": 1}
MISPLACED = {"step": 0.1, "sleep": 0.1}
BETWEEN = STORED | {kind: weight / 12 for kind, weight in OUTSIDE.items()} | {"raise": 2, "snooze": 0.3}
IN_STEP = OUTSIDE | MISPLACED | {"block": 4, "aside": 0.2, "exit": 0.2}


def draw(dice, *, stored=False):
    """With `stored`, the handler begins with stored steps and waits, and seldom does something else between them."""
    numbers, portions = count(1), count(1)

    def step(kinds, *, in_step=False):
        (kind,) = dice.choices([*kinds], kinds.values())
        if kind in {"raise", "snooze", "cancel", "exit"}:
            return [kind, dice.choice([1, 1, 2, 3, 4] if stored else [1, 1, 2])]  # in this try
        if kind == "aside":
            return [kind, step({"write": 1, "follow": 1, "submit": 0 if in_step else 2})]
        if kind == "step":
            inside = [step(IN_STEP, in_step=True) for _ in range(dice.randint(0, 3))]
            return [kind, next(numbers), inside, dice.random() < 0.3]
        if kind == "block":
            portion = next(portions) if dice.random() < (0.03 if in_step else 0.4) else None
            inside = INSIDE | MISPLACED | {"aside": 0.2} if stored else INSIDE
            steps = [step(inside, in_step=in_step) for _ in range(dice.randint(0, 4))]
            return [kind, portion, steps, dice.random() < 0.4]
        return [kind, 0 if kind == "again" else next(numbers)]

    if stored:
        return [step(kinds) for kinds in [BETWEEN] * dice.randint(1, 6) + [OUTSIDE] * dice.randint(0, 2)]
    return [step(OUTSIDE) for _ in range(dice.randint(1, 6))]


class FailedError(Exception):
    pass


class FinalError(FailedError):
    """A refusal that makes the run dead, unless the handler catches it."""


class SnoozedError(Exception):
    pass


class CancelError(Exception):
    pass


class ExitedError(Exception):
    pass


class MisusedError(Exception):
    """A mistake that fails the attempt, and that no handler of the player catches."""


class DeadError(Exception):
    pass


ERRORS = {"raise": FailedError, "snooze": SnoozedError, "cancel": CancelError}


class Model:
    """The `outcome`, `rows` and `jobs` of a handler. With `killed`, the first try loses its worker before its end is stored.

    With `exits`, the handler has a process of its own, which the step `exit` kills.
    """

    def __init__(self, steps, *, killed=False, exits=False):
        self.exits = exits
        self.rows, self.jobs, self.checkpoint, self.completed, failures = Counter(), Counter(), 0, False, 0
        self.stored, self.in_step, self.receipts = set(), False, set()
        for self.number in count(1):
            self.acted = self.renewed = self.strayed = self.ended = self.dropped = False
            self.writes, self.follows, self.submits, self.early, self.caught = [], [], None, None, set()
            lost = self.lost = killed and self.number == 1
            try:
                self.attempt(steps)
                failed, failures = False, 0 if self.renewed else failures
            except CancelError:
                if not lost:
                    self.outcome = "cancelled"
                    return
                failed, failures = False, 0 if self.renewed else failures
            except DeadError, FinalError:
                failed, failures = not lost, 0 if lost else ATTEMPTS
            except (FailedError, MisusedError, SnoozedError, ExitedError) as error:
                failed, failures = not lost, 0 if self.renewed else failures
                failures += failed and not isinstance(error, SnoozedError)
            if self.completed or failures == ATTEMPTS:
                self.outcome = "dead" if failed else "succeeded"
                return

    def attempt(self, steps):
        try:
            self.run(steps)
        except SnoozedError as snooze:
            if self.dropped or self.has_writes():
                raise DeadError from None
            self.receipts = self.receipts if snooze.args or self.strayed else set()
            raise
        except CancelError:
            if self.dropped or (self.has_writes() and not self.ended):
                raise DeadError from None
            if not self.lost:
                self.commit()
            raise
        if not self.lost:
            self.commit()
            self.completed = True

    def has_writes(self):
        return bool(self.writes or self.follows or self.submits)

    def run(self, steps):  # noqa: C901 - one branch for each kind
        for kind, *more in steps:
            if kind == "block":
                self.block(*more)
            elif kind in STORED:
                self.step(*more) if kind == "step" else self.wait(kind, *more)
            elif kind in ERRORS:
                if more == [self.number]:
                    raise ERRORS[kind]
            elif kind == "exit":
                if self.exits and more == [self.number]:
                    raise ExitedError
            elif kind == "submit":
                self.submit(*more)
            elif kind == "aside":  # a block refuses the calls of another thread or task, and a step fails for them
                self.strayed |= self.in_step
                self.acted |= more[0][0] == "submit"
            elif kind != "read":
                (self.writes if kind in {"write", "sql", "bad"} else self.follows).append((kind, *more))

    def submit(self, n):
        if self.submits is None:
            self.refuse_if(self.writes)
            receipt = n, 0 if self.early is None or self.in_step else self.checkpoint
            self.jobs[n] += receipt not in self.receipts
            self.receipts.add(receipt)
        else:
            self.submits.append(n)
        self.acted |= not self.in_step

    def begin_step(self):
        if self.in_step or self.submits is not None or self.writes or self.follows or self.acted or self.strayed:
            raise DeadError

    def step(self, n, steps, catches):
        try:
            self.begin_step()
            if n not in self.stored:
                self.stored |= self.caught  # the handler goes on, so these errors become the outcomes of their steps
                self.call(steps)
                self.stored.add(n)
                self.renewed = True
        except FailedError:
            if not catches:
                raise
            self.caught.add(n)

    def call(self, steps):
        """Runs the function of a step."""
        self.in_step = True
        try:
            try:
                self.run(steps)
            except (FailedError, SnoozedError, CancelError, MisusedError) as error:
                self.dropped |= isinstance(error, SnoozedError | CancelError) and self.has_writes()
                if not self.strayed:
                    raise
            if self.strayed:
                raise DeadError
            self.commit(alive=True)
        finally:
            self.writes, self.follows, self.submits, self.in_step, self.ended = [], [], None, False, False

    def wait(self, kind, n):
        self.begin_step()
        self.stored |= self.caught
        if kind != "wait" and n not in self.stored:
            if not self.lost:  # otherwise the next try begins at once, and has to sleep again
                self.stored.add(n)
            self.renewed = True
            raise SnoozedError("sleep")

    def block(self, portion, steps, catches):
        if portion and self.early is None and not self.in_step:
            self.early = len(self.follows)
        if portion and portion <= self.checkpoint:
            return
        if portion and self.in_step:
            raise MisusedError
        before = [*self.writes], [*self.follows], self.submits, self.ended
        try:
            self.refuse_if(self.submits is not None and not self.ended)
            if portion and (self.ended or self.writes or len(self.follows) > self.early):
                raise FinalError
            self.refuse_if("bad" in dict(self.writes))
            self.submits, self.follows, self.ended = [*(self.submits or ())], [] if portion else self.follows, False
            self.run(steps)
            self.refuse_if("bad" in dict(self.writes))
            if portion:
                self.commit(alive=True)
                self.checkpoint, self.follows, self.acted = portion, before[1], True
            self.ended = not portion and self.has_writes()
            self.submits = self.submits if self.ended else None
        except SnoozedError, CancelError:
            calls = [kind for kind, _ in self.writes[len(before[0]) :] if kind != "sql"]
            self.dropped |= bool(calls or self.follows[0 if portion else len(before[1]) :])
            self.writes, self.follows, self.submits, self.ended = before
            raise
        except FailedError:
            self.writes, self.follows, self.submits, self.ended = before
            if not catches:
                raise

    def commit(self, *, alive=False):
        """A job that is still `alive` keeps its key from `again`."""
        self.refuse_if("bad" in dict(self.writes))
        self.rows.update(n for _, n in self.writes)
        self.jobs.update(self.submits or ())
        for kind, n in set(self.follows):
            self.jobs.update([n, -n, -n] if kind == "shared" else [] if kind == "again" and alive else [n])
        self.writes, self.follows, self.submits = [], [], None

    @staticmethod
    def refuse_if(condition):
        if condition:
            raise FailedError
