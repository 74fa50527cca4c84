"""The frame of `make test`: its first check, its choice of tests, its report, and its end."""

import inspect
import os
import re
import signal
import subprocess
import sys
from argparse import ArgumentTypeError
from pathlib import Path
from types import SimpleNamespace

import pytest
import record_lines
from rota.sched.base import ids
from servers import Missing, install, process

from tests import schedule
from tests.waiting import BOUND, until

ROOT = Path(__file__).resolve().parents[3]


def test_all_missing_programs_are_named_at_once_with_one_command(monkeypatch):
    monkeypatch.setenv("ROTA_NO_INSTALL", "1")
    monkeypatch.setattr(install.Product, "find", lambda self: None if self.name in {"MariaDB", "jq"} else Path())
    with pytest.raises(Missing, match=r"\(MariaDB, jq\).*`apt-get install mariadb-server jq`.*TESTS=tests"):
        install.all_products()


def steps_of(*words):
    """The commands that `make` would run."""
    env = {name: value for name, value in os.environ.items() if name not in {"MAKEFLAGS", "TESTS"}}
    return subprocess.check_output(["make", "--dry-run", *words], cwd=ROOT, env=env, text=True)


def test_ci_runs_both_tiers_and_make_test_runs_named_tests_of_either():
    targets = re.findall(r"^make (test\S*)$", (ROOT / ".ci/run").read_text(), re.MULTILINE)
    assert re.findall(r"--tiers=(\S+)", steps_of(*targets)) == ["core", "rest"]
    assert "--tiers" not in steps_of("test", "TESTS=tests/field")


def marked(file, name, tier=None):
    """A stand-in for a test of a file in `tests`, with the mark of a tier."""
    chain = [SimpleNamespace(own_markers=[pytest.mark.tier(tier).mark] if tier else [])]
    return SimpleNamespace(path=ROOT / "tests" / file, nodeid=name, name=name, listchain=lambda: chain)


WITH_CORE, WITHOUT_CORE = "store/conformance/test_postgres.py", "chaos/test_chaos.py"


@pytest.mark.parametrize(
    ("test", "tier"),
    [
        (marked("unit/test_new.py", "test_it"), "core"),
        (marked("unit/test_new.py", "test_it", "rest"), "rest"),
        (marked(WITH_CORE, "test_it"), "rest"),
        (marked(WITH_CORE, "test_it[postgres]", "core"), "core"),
        (marked(WITH_CORE, "test_it[mariadb]", "core"), "rest"),
        (marked(WITH_CORE, "test_it[mariadb]", "repeat"), "repeat"),
        (marked(WITHOUT_CORE, "test_it", "core"), "rest"),  # `make test` would not import its file
    ],
)
def test_the_mark_or_the_folder_of_a_test_gives_its_tier(test, tier):
    assert schedule.tier_of(test) == tier


def test_a_misspelled_tier_is_refused_because_no_command_would_run_its_tests():
    with pytest.raises(pytest.UsageError, match=r"test_it .*'cor'.*core, rest, long, repeat"):
        schedule.tier_of(marked(WITH_CORE, "test_it", "cor"))
    with pytest.raises(ArgumentTypeError, match="no tier 'slow'"):
        schedule.tiers("core,slow")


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


@pytest.mark.tier("rest")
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


UNLUCKY = """
import os, signal, subprocess, sys
from servers import foreground

def interrupt(frame, event, called):  # at the moment at which Popen has taken its lock
    if event == "c_return" and called.__name__ == "acquire" and frame.f_code.co_filename == subprocess.__file__:
        sys.setprofile(None)
        signal.raise_signal(signal.SIGTERM)

sys.setprofile(interrupt)
sys.exit(foreground.run(["sleep", "600"], os.environ))
"""


def test_a_signal_at_the_worst_moment_still_ends_the_command():
    assert (
        subprocess.run([sys.executable, "-c", UNLUCKY], timeout=BOUND, check=False).returncode == 128 + signal.SIGTERM
    )


TESTS = """
import os, pathlib, pytest
from tests.schedule import repeat

@pytest.fixture(scope="module")
def shared():
    pathlib.Path("made-" + os.environ["PYTEST_XDIST_WORKER"]).touch()

pytestmark = pytest.mark.tier("repeat")

@pytest.mark.tier("core")
@pytest.mark.parametrize("number", [*range(9), repeat(9)])
def test_it(shared, number): ...
"""


def run_in_two_processes(tmp_path, **files):
    (tmp_path / "part").mkdir()
    for name, text in files.items():
        (tmp_path / f"part/test_{name}.py").write_text(text)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n tier\n alone\n")
    (tmp_path / "tests").symlink_to(ROOT / "tests")
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    options = ["-p", "xdist", "-p", "tests.conftest", "-n2", "--dist=loadgroup", "--time-report", "part"]
    return subprocess.check_output([sys.executable, "-m", "pytest", *options], cwd=tmp_path, env=env, text=True)


@pytest.mark.tier("rest")
def test_a_file_runs_in_one_process_without_its_repeats_and_the_run_reports_its_time(tmp_path):
    output = run_in_two_processes(tmp_path, file=TESTS)
    assert "9 passed" in output
    assert len([*tmp_path.glob("made-*")]) == 1
    assert re.search(r"count  folder\n +[\d.]+ +100% +9  part\n", output)
    assert re.search(r"count  fixture\n(.+\n)*.*% +1  shared\n", output)


CROWDED = """
import os, pathlib, time, pytest

@pytest.mark.parametrize("number", [*range(5), pytest.param(5, marks=pytest.mark.alone), *range(6, 20)])
def test_it(number):
    (mine := pathlib.Path(f"running-{os.getpid()}")).touch()
    time.sleep(0.3 if number == 5 else 0.02)
    running = [*pathlib.Path().glob("running-*")]
    mine.unlink()
    assert number != 5 or running == [mine]
"""


@pytest.mark.tier("rest")
def test_no_other_test_runs_beside_one_that_needs_all_cores(tmp_path):
    assert "40 passed" in run_in_two_processes(tmp_path, first=CROWDED, second=CROWDED)


KILLED = """
import os, signal, sys, record_lines
from rota.sched.base import ids
record_lines.start(sys.argv[1])
if not os.fork():
    ids.new_job_id()
    os.kill(os.getpid(), signal.SIGKILL)
os.wait()
"""


def test_coverage_counts_the_lines_of_a_fork_that_is_killed(tmp_path):
    subprocess.run([sys.executable, "-c", KILLED, tmp_path], check=True)
    record = Path(record_lines.record_of(ids.__file__, str(tmp_path))).read_bytes()
    lines, first = inspect.getsourcelines(ids.new_job_id)
    assert (record[first + len(lines) - 1], record[1]) == (1, 0)
