"""A short fuzz run, and some doors with every hostile value."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from client_door import ClientDoor
from command_door import CommandDoor
from door import Fault
from settings_door import SettingsDoor

RUN = Path(__file__).parent / "run.py"
BOUND = 500  # seconds; an idle machine with two cores needs about 25


def faults(door, kinds=None):
    """Send hostile values of `kinds` (default: all) to every target and return the faults."""
    found = []
    for target in door.targets:
        for kind in kinds or door.kinds:
            try:
                door.send(target, kind)
            except Fault as fault:
                found.append(f"{target} with {kind}: {fault}")
    return found


@pytest.mark.tier("long")
@pytest.mark.filterwarnings("ignore:exclude is empty")
def test_the_client_rejects_malformed_arguments_with_a_clear_error(module_store_url):
    with closing(ClientDoor(module_store_url, [])) as door:
        assert faults(door) == []


def test_malformed_settings_cause_a_clear_error_without_the_password():
    assert faults(SettingsDoor([])) == []


@pytest.mark.tier("long")
def test_a_malformed_command_line_never_causes_an_unexpected_error(
    module_store_url, module_broker_url, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    assert (
        faults(CommandDoor(module_store_url, module_broker_url, []), ["deep JSON", "invalid bytes", "very large"]) == []
    )


@pytest.mark.tier("long")
def test_valid_jobs_run_and_nodes_stay_healthy_during_hostile_input():
    options = ("-n", "600", "--seed", "1", "--quiet", "2", "--no-lateness")
    done = subprocess.run([sys.executable, RUN, *options], capture_output=True, text=True, timeout=BOUND, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    figures = json.loads(done.stdout.splitlines()[-1])
    assert figures["effects"] == figures["submitted"] > 50
    assert figures["kinds"] >= 40
