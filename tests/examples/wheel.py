"""Runs an example app as its users do: in a copy of its folder, with Rota installed from its wheel.

    def test_it(example):
        project = example("shop", ROTA_STORE=url)
        project.run("rota", "migrate")
        worker = project.start("rota", "worker", "shop:app")
        project.until(lambda: ...)

The wheel is built once for each test process, without the network. Its environment finds all other packages in that of the tests.
Give the tests `pytestmark = pytest.mark.xdist_group("examples")`, so that one process runs them all.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import venv
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import release

from tests import forks
from tests.waiting import until

EXAMPLES = release.ROOT / "docs" / "examples"
_FOREIGN = ("ROTA_", "PYTEST_", "DJANGO_", "PYTHONPATH", "MYPYPATH")
"""The prefixes of variables that must not reach an example."""


class Project:
    """A copy of an example in `folder`. `env` has the variables of its commands, which are programs of the folder `programs`."""

    def __init__(self, programs: Path, folder: Path, env: dict[str, str]) -> None:
        self.programs, self.folder = programs, folder
        own = {name: value for name, value in os.environ.items() if not name.startswith(_FOREIGN)}
        self.env = own | {"PATH": f"{programs}{os.pathsep}{own['PATH']}", "PYTHONUNBUFFERED": "1"} | env
        self.env["PYTEST_ADDOPTS"] = "-p no:hypothesispytest"  # it would import all of Hypothesis for its summary
        self._log = folder.with_suffix(".log")
        self._log.touch()
        self._started: list[forks.Process] = []

    def run(self, program: str, *arguments: str, check: bool = True, **env: str) -> subprocess.CompletedProcess[str]:
        """Runs `rota` or `python` to its end. With `check`, it has to succeed."""
        done = forks.run([self.programs / program, *arguments], self.env | env, cwd=self.folder)
        assert not (check and done.returncode), done.stdout + done.stderr
        return done

    def start(self, program: str, *arguments: str, pass_fds: tuple[int, ...] = (), **env: str) -> forks.Process:
        """Starts `rota` or `python` in a process group of its own, which ends with the test. Its output goes to `log`."""
        command, env = [self.programs / program, *arguments], self.env | env
        with self._log.open("ab") as log:
            if pass_fds:
                files = {"stdout": log, "stderr": log, "pass_fds": pass_fds}
                process = subprocess.Popen(command, cwd=self.folder, env=env, process_group=0, **files)
            else:
                process = forks.start(command, env, log, log, cwd=self.folder, session=True)
        self._started.append(process)
        return process

    def log(self) -> str:
        """The output of all started processes."""
        return self._log.read_text(encoding="utf-8", errors="replace")

    def until(self, done, event: str = "a condition"):
        """Waits as `tests.waiting.until` does, and reports the log."""
        return until(done, event, report=self.log)

    def kill(self, process: forks.Process) -> None:
        """Kills a started process with its children."""
        self._started.remove(process)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def close(self) -> None:
        while self._started:
            self.kill(self._started[-1])


@pytest.fixture(scope="session")
def installed_wheel(tmp_path_factory) -> Path:
    """The folder with `python` and `rota` of an environment in which the wheel is installed."""
    folder = tmp_path_factory.mktemp("wheel")
    wheel, _ = release.build(folder / "dist")
    venv.create(folder / "env", symlinks=True)
    python = folder / "env" / "bin" / "python"
    release.run(sys.executable, "-m", "uv", "pip", "install", "-q", "--offline", "--no-deps", "-p", python, wheel)
    # Python does not read the .pth files of a folder that is added this way, so the editable install of Rota stays out.
    (packages,) = (folder / "env" / "lib").glob("python*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"), encoding="utf-8")
    assert Path(release.run(python, "-I", "-c", "import rota; print(rota.__file__)").strip()).is_relative_to(packages)
    forks.add(python.parent, *forks.DJANGO_MODULES.split())
    return python.parent


@pytest.fixture
def example(installed_wheel, tmp_path):
    """A function that copies a folder of docs/examples, and returns its `Project`. Keywords are environment variables."""
    with ExitStack() as stack:

        def copy(name: str, **env: str) -> Project:
            litter = shutil.ignore_patterns(".*", "__pycache__", "*.db*", "*.sqlite3*")
            folder = shutil.copytree(EXAMPLES / name, tmp_path / name, ignore=litter)
            project = Project(installed_wheel, folder, env)
            stack.callback(project.close)
            return project

        yield copy
