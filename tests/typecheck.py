"""Runs mypy on users' code. All such runs share a cache, because reading Rota and its libraries takes most of their time."""

import fcntl
import os
import subprocess
import sys
from pathlib import Path

import package_view

FOLDER = package_view.ROOT / ".rota" / f"mypy-{Path(sys.prefix).name}"


def mypy(*arguments, cwd):
    """Runs `mypy --strict`, and reports only on the given code. Arguments other than files and `-c` would invalidate the cache."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    options = ["--strict", "--follow-imports=silent", "--follow-untyped-imports", "--no-error-summary"]
    options += [f"--cache-dir={FOLDER / 'cache'}"]
    with (FOLDER / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        package_view.main(FOLDER / "view")  # type checkers do not follow the editable install
        return subprocess.run(
            [sys.executable, "-P", "-m", "mypy", *options, *arguments],
            cwd=cwd,
            env={**os.environ, "MYPYPATH": str(FOLDER / "view"), "PYTHONPATH": ""},
            capture_output=True,
            text=True,
            check=False,
        )
