"""Rota's own random numbers, for jitter and lots.

The functions of the module `random` share one generator with the user's code. Rota's threads would take numbers out of a sequence that
a handler has seeded, and that seed would give all workers the same jitter.
"""

import os
import random

CHANCE = random.Random()  # noqa: S311 - no secret
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=CHANCE.seed)
