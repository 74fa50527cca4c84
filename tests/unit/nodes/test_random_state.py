"""Rota leaves the generator of the module `random` to its users."""

import random
import subprocess
import sys

from rota.sched.node.lifecycle import Backoff


def test_a_users_seed_does_not_decide_the_jitter_and_keeps_its_sequence():
    pauses, before = set(), random.getstate()
    for _ in range(3):
        random.setstate(before)
        pauses.add(Backoff(1, 1).pause())
        assert random.getstate() == before
    assert len(pauses) == 3


def test_a_fork_draws_other_numbers_than_its_parent():
    code = "import os; from rota.sched.base.random_generator import CHANCE; os.fork(); os.write(1, b'%r ' % CHANCE.random())"
    printed = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout
    assert len(set(printed.split())) == 2
