"""The parent of worker processes stops, at whichever line a signal interrupts it."""

import subprocess
import sys

import pytest

from tests.conftest import BOUND

PARENT = """
import signal, sys
from rota.sched.node.settings import Settings
from rota.workers.processes.worker_processes import run_children

def child(*_):
    signal.pause()

def signal_at_each_line(frame, event, _):
    global waiting
    waiting = waiting or event == "return" and frame.f_code.co_name == "tend"
    if waiting:
        signal.raise_signal(getattr(signal, sys.argv[1]))
    return signal_at_each_line

if __name__ == "__main__":
    waiting = False
    sys.settrace(signal_at_each_line)
    code = run_children(Settings(processes=2), child)
    sys.settrace(None)
    sys.exit(code)
"""


@pytest.mark.parametrize("name", ["SIGTERM", "SIGINT"])
def test_a_signal_at_each_line_does_not_block_the_parent(tmp_path, name):
    (tmp_path / "parent.py").write_text(PARENT)
    assert subprocess.run([sys.executable, tmp_path / "parent.py", name], timeout=BOUND, check=False).returncode == 0
