"""Nodes in a container: as its process 1, and with suspects that could exceed its memory limit."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from rota import Client
from rota.sched.model.job import Call

from tests.conftest import BOUND
from tests.forks import ROTA
from tests.integration.conftest import fleet_on
from tests.waiting import until

UNSHARE = ["unshare", "--pid", "--fork", "--kill-child"]
LOADING = """
import os, pathlib, signal, subprocess
orphan = int(subprocess.check_output("true & echo $!", shell=True))
while True:
    try:
        os.kill(orphan, 0)  # a zombie accepts this
    except ProcessLookupError:
        break
    os.sched_yield()
assert subprocess.run("exit 7", shell=True).returncode == 7
pathlib.Path("loading").touch()
signal.pause()
"""
GATED = """
import os, pathlib, time
from rota import App
app = App("gated")

@app.handler
def gated(name: str) -> None:
    pathlib.Path(os.environ["GATES"], f"{name}.began").touch()
    while not pathlib.Path(os.environ["GATES"], f"{name}.open").exists():
        time.sleep(0.05)
"""


@contextmanager
def process_one(words, folder, **env):
    """Yields `unshare`, which ends as its process 1 does."""
    if sys.platform != "linux" or subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        pytest.skip("no right to create a namespace of processes")
    env = {**os.environ, "ROTA_STORE": "sqlite:///none.db", "ROTA_BROKER": "local:", "PYTHONPATH": str(folder), **env}
    with subprocess.Popen([*UNSHARE, *words], cwd=folder, env=env) as outer:
        try:
            yield outer
        finally:
            outer.kill()


@pytest.mark.tier("long")
@pytest.mark.parametrize("program", ["rota", "django"])
def test_process_one_reaps_orphans_and_obeys_a_signal_during_the_import(tmp_path, program):
    (tmp_path / "large.py").write_text(LOADING)
    (tmp_path / "config.py").write_text('INSTALLED_APPS = ["rota.contrib.django", "large"]')
    words = [ROTA, "worker", "large:app"] if program == "rota" else [sys.executable, "-m", "django", "rota", "worker"]
    with process_one(words, tmp_path, DJANGO_SETTINGS_MODULE="config") as outer:
        until(lambda: (tmp_path / "loading").exists() or outer.poll() is not None)
        (first,) = [stat.parent.name for stat in Path("/proc").glob("[0-9]*/stat") if parent_in(stat) == outer.pid]
        os.kill(int(first), signal.SIGTERM)
        assert outer.wait(BOUND) == 128 + signal.SIGTERM


def parent_in(stat):
    try:
        return int(stat.read_bytes().rpartition(b")")[2].split()[1])
    except OSError:
        return None


@pytest.fixture
def fleet(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        yield fleet


@pytest.mark.tier("long")
def test_the_processes_of_a_worker_run_one_suspect_at_a_time(fleet, tmp_path):
    (tmp_path / "gated.py").write_text(GATED)
    fleet.env |= {"ROTA_APP": "gated:app", "PYTHONPATH": str(tmp_path), "GATES": str(tmp_path)}
    fleet.start("scheduler")
    with Client.open(fleet.store) as client:
        jobs = {name: client.submit(Call("gated", {"name": name}, "gated")).id for name in "abc"}
        fleet.until("the messages", lambda: fleet.value("select count(*) from rota.run where ready_at is null") == 3)
        fleet.db.execute("update rota.run set losses = 2")
        fleet.start("worker", "--processes", "2", "--prefetch", "1")
        while jobs:
            (name,) = fleet.until("a suspect", lambda: [each for each in jobs if (tmp_path / f"{each}.began").exists()])
            del jobs[name]
            for job in jobs.values():
                assert "suspect" in [reason.code for reason in client.explain(job)]
            (tmp_path / f"{name}.open").touch()
    fleet.until("the ends", lambda: fleet.value("select count(*) from rota.history where outcome = 'succeeded'") == 3)
    beside = "select count(*) from rota.history a, rota.history b where a.fence < b.fence and b.begun_at < a.ended_at"
    assert fleet.value(beside) == 0
