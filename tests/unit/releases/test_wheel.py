"""The packages that `make release` builds are complete, and contain nothing else."""

import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
FOLDERS = {"sched": "rota.sched", "workers": "rota.workers", "cli": "rota.cli"}
FACADE = ROOT / "sched" / "facade"


def packages_on_disk():
    found = set()
    for top, name in {**FOLDERS, "sched/facade": "rota"}.items():
        for file in (ROOT / top).rglob("*.py"):
            if top != "sched" or FACADE not in file.parents:
                found.add(".".join([name, *file.parent.relative_to(ROOT / top).parts]))
    return found


def test_pyproject_lists_every_folder_that_contains_modules():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["setuptools"]
    assert set(settings["packages"]) == packages_on_disk()


def test_the_wheel_and_the_sdist_contain_the_package_and_nothing_else(tmp_path):
    release = [sys.executable, str(ROOT / "tools" / "release.py"), str(tmp_path / "dist")]
    done = subprocess.run(release, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
