"""The order of the faults in `make demo`."""

import runpy
import time
from pathlib import Path
from unittest.mock import Mock

DEMO = Path(__file__).resolve().parents[3] / "compose/demo/embedded.py"


def test_no_further_fault_comes_while_no_job_runs(tmp_path, monkeypatch):
    demo = runpy.run_path(str(DEMO))["Embedded"]  # the chaos run has a module of the same name
    (tmp_path / ".rota").mkdir()
    for name in ("_start", "_wait_for_start", "_submit", "kill", "freeze"):
        monkeypatch.setattr(demo, name, Mock())
    monkeypatch.setattr(demo, "_watch", lambda *_: time.sleep(0.001))
    assert demo(tmp_path, 1, Mock()).run(0.5)["faults"] == {"kill": 1}
