"""Rota leaves the generator of the module `random` to its users."""

import random
import re
import subprocess
import sys
from pathlib import Path

from rota.sched.node.lifecycle import Backoff

ROOT = Path(__file__).parents[3]


def test_a_users_seed_does_not_decide_the_jitter_and_keeps_its_sequence():
    pauses, before = set(), random.getstate()
    for _ in range(3):
        random.setstate(before)
        pauses.add(Backoff(1, 1).pause())
        assert random.getstate() == before
    assert len(pauses) == 3


def test_no_other_module_imports_random():
    files = [file for folder in ("api", "contrib", "sched", "workers", "cli") for file in (ROOT / folder).rglob("*.py")]
    found = [file.name for file in files if re.search(r"^\s*(import|from) random\b", file.read_text(), re.MULTILINE)]
    assert found == ["chance.py"]


def test_a_fork_draws_other_numbers_than_its_parent():
    code = "import os; from rota.sched.base.chance import CHANCE; os.fork(); os.write(1, b'%r ' % CHANCE.random())"
    printed = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout
    assert len(set(printed.split())) == 2
