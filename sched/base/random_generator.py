"""Rota's own random number generator, for jitter and other random choices.

The functions of the module `random` share one generator with the user's code. If Rota used them, its threads would take
numbers out of a sequence that a handler has seeded, and the handler's seed would give all workers the same jitter.
"""

import os
import random

Chance = random.Random
CHANCE = Chance()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=CHANCE.seed)
