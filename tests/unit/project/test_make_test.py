"""The frame of `make test`: its first check, its choice of tests, its report, and its end."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from servers import Missing, install, process

from tests.waiting import BOUND, until

ROOT = Path(__file__).resolve().parents[3]


def test_all_missing_programs_are_named_at_once_with_one_command(monkeypatch):
    monkeypatch.setenv("ROTA_NO_INSTALL", "1")
    monkeypatch.setattr(install.Product, "find", lambda self: None if self.name in {"MariaDB", "jq"} else Path())
    with pytest.raises(Missing, match=r"\(MariaDB, jq\).*`apt-get install mariadb-server jq`.*TESTS=tests"):
        install.all_products()


@pytest.mark.parametrize(("options", "first"), [((), "programs"), (("TESTS=tests/unit",), "setup")])
def test_only_a_whole_run_checks_its_programs_before_it_installs_anything(options, first):
    env = {name: value for name, value in os.environ.items() if name not in {"MAKEFLAGS", "TESTS"}}
    steps = subprocess.check_output(["make", "--dry-run", "test", *options], cwd=ROOT, env=env, text=True)
    assert re.findall(r"services\.py (\w+)", steps)[0] == first


RUNNER = """
import os, pathlib, sys
from servers import foreground
spared = lambda: [int(pathlib.Path("shared").read_text())]
sys.exit(foreground.run([sys.executable, "-c", sys.argv[1]], os.environ, spared))
"""
COMMAND = """
import os, pathlib, signal, subprocess, time
signal.signal(signal.SIGINT, signal.SIG_DFL)
for name in ("shared", "frozen", "server"):
    started = subprocess.Popen(["sleep", "600"], start_new_session=True)
    if name == "frozen":
        started.send_signal(signal.SIGSTOP)
    pathlib.Path("new").write_text(str(started.pid))
    os.rename("new", name)
time.sleep(600)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lets a process adopt orphans")
def test_an_interrupted_command_leaves_only_the_shared_servers(tmp_path):
    with subprocess.Popen([sys.executable, "-c", RUNNER, COMMAND], cwd=tmp_path) as runner:
        until((tmp_path / "server").exists)
        pids = {name: int((tmp_path / name).read_text()) for name in ("shared", "frozen", "server")}
        runner.send_signal(signal.SIGINT)
        assert runner.wait(BOUND) == 128 + signal.SIGINT
    left = [name for name, pid in pids.items() if process.started_at(pid)]
    for name in left:
        os.kill(pids[name], signal.SIGKILL)
    assert left == ["shared"]


TESTS = """
import os, pathlib, pytest
from tests.schedule import repeat

@pytest.fixture(scope="module")
def shared():
    pathlib.Path("made-" + os.environ["PYTEST_XDIST_WORKER"]).touch()

@pytest.mark.parametrize("number", [*range(9), repeat(9)])
def test_it(shared, number): ...
"""


def test_a_file_runs_in_one_process_without_its_repeats_and_the_run_reports_its_time(tmp_path):
    (tmp_path / "part").mkdir()
    (tmp_path / "part/test_file.py").write_text(TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = repeat\n")
    (tmp_path / "tests").symlink_to(ROOT / "tests")
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    options = ["-p", "xdist", "-p", "tests.conftest", "-n2", "--dist=loadgroup", "--time-report", "part"]
    output = subprocess.check_output([sys.executable, "-m", "pytest", *options], cwd=tmp_path, env=env, text=True)
    assert "9 passed" in output
    assert len([*tmp_path.glob("made-*")]) == 1
    assert re.search(r"count  folder\n +[\d.]+ +100% +9  part\n", output)
    assert re.search(r"count  fixture\n(.+\n)*.*% +1  shared\n", output)
