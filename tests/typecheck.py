"""Runs mypy on users' code. All such runs share a cache, because reading Rota and its libraries takes most of their time.

The cache starts as a copy of that of `make lint`. It only fits with the same settings, so these runs use pyproject.toml, too.
"""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

import package_view

FOLDER = package_view.ROOT / ".rota" / f"mypy-{Path(sys.prefix).name}"
OF_LINT = package_view.ROOT / ".mypy_cache"


def mypy(*arguments, cwd, python=None):
    """Runs `mypy --strict` on files, or on `-c CODE`. It finds Rota in the checkout, or where `python` has it installed."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    cache, env = FOLDER / "cache", {**os.environ, "MYPYPATH": "", "PYTHONPATH": "" if python else str(FOLDER / "view")}
    options = ["--strict", "--no-error-summary", f"--config-file={package_view.ROOT / 'pyproject.toml'}"]
    with (FOLDER / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if OF_LINT.exists() and not cache.exists():
            shutil.copytree(OF_LINT, cache)
        package_view.main(FOLDER / "view")  # type checkers do not follow the editable install
        if arguments[0] == "-c":  # mypy refuses this option beside the setting `packages`
            (FOLDER / "snippet.py").write_text(arguments[1], encoding="utf-8")
            arguments = [FOLDER / "snippet.py"]
        command = [python or sys.executable, "-P", "-m", "mypy", *options, f"--cache-dir={cache}", *arguments]
        return subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)
