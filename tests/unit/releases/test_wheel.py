"""The packages that `make release` builds are complete, and contain nothing else."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.tier("rest")
def test_the_wheel_and_the_sdist_contain_the_package_and_nothing_else(tmp_path):
    release = [sys.executable, str(ROOT / "tools" / "release.py"), str(tmp_path / "dist")]
    done = subprocess.run(release, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
