"""The shortest run of `make chaos`, without lost jobs or duplicate effects."""

import json
import subprocess
import sys
from pathlib import Path

import families
import flows
import ordering
import pytest
import start_signals
from batches import FAILURES
from plan import SHORTEST, USUAL
from servers import process as processes
from silence import RESUME

from tests.schedule import repeat

RUN = Path(__file__).parent / "run.py"
ROOT = RUN.parents[2]
SEED = 1
SIGNALS = 48
SILENT_SEED = 187
"""Silences all connections of a worker to Postgres, then one of a scheduler to the broker. Only the second closes the server's side."""
BOUND = 600  # seconds; an idle machine with two cores needs about 50


@pytest.fixture
def chaos():
    """Start chaos runs. End them with SIGTERM, not SIGKILL, so that they stop their servers and nodes."""
    started = []

    def start(*options):
        process = subprocess.Popen(
            [sys.executable, RUN, "--signals", str(SIGNALS), *options],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        started.append(process)
        return process

    yield start
    for process in started:
        process.terminate()
        process.communicate()


@pytest.mark.tier("long")
@pytest.mark.alone
@pytest.mark.parametrize(("seconds", "alone"), [(SHORTEST, False), repeat(30, False), repeat(30, True)])
def test_chaos_loses_nothing_and_duplicates_nothing(chaos, seconds, alone):
    process = chaos("--seconds", str(seconds), "--seed", str(SEED), *["--postgres-alone"] * alone)
    output, _ = process.communicate(timeout=BOUND)
    assert process.returncode == 0, output
    figures = json.loads(output.splitlines()[-1])
    assert (figures["lost"], figures["duplicate_effects"], figures["bad_exits"]) == (0, 0, 0)
    assert figures["seed"] == SEED
    assert 0 < figures["most_limited"] <= 3
    assert 0 < figures["most_changing"] <= 3
    assert figures["versions"] > 1
    assert figures["effects"] >= figures["submitted"] > 100
    assert figures["parts"] > 100
    assert figures["ticks"] > 10
    assert [name for name in (*FAILURES, *flows.FAILURES, *ordering.FAILURES) if figures[name]] == []
    assert figures["waits_signalled"] + figures["waits_timed_out"] == figures["flows"] > 0
    assert figures["ordered"] > 0
    assert [name for name in (*families.FAILURES, *start_signals.FAILURES) if figures[name]] == []
    assert figures["relatives"] > 0
    assert figures["signals"] == SIGNALS
    assert figures["last_steps"] > 0
    assert figures["backfills"] > 0
    assert figures["guard_copies"] > 0
    # Clock faults need libfaketime, and a full disk needs root.
    impossible = ("clock", "disk", *["broker"] * alone)
    assert set(figures["faults"]) >= {kind for kind in USUAL if not kind.startswith(impossible)}
    assert [kind for kind, counts in figures["faults"].items() if not counts["in_flight"]] == []


@pytest.mark.tier("long")
@pytest.mark.alone
@pytest.mark.parametrize("stack", ["", repeat("--postgres-alone"), repeat("--pooler")])
def test_work_resumes_without_a_restart_after_connections_fall_silent(chaos, stack):
    process = chaos("--seconds", str(SHORTEST), "--seed", str(SILENT_SEED), "--faults", "silence", *stack.split())
    output, _ = process.communicate(timeout=BOUND)
    assert process.returncode == 0, output
    figures = json.loads(output.splitlines()[-1])
    assert [name for name in ("lost", "duplicate_effects", "restarts", "silences_overdue") if figures[name]] == []
    assert figures["faults"]["silence"]["in_flight"] > 0
    assert figures["silent_used"] > 0
    assert 0 < figures["silent_close_max_s"] <= RESUME


def test_chaos_stops_cleanly_on_sigterm(chaos):
    process = chaos("--seconds", "60")
    for line in process.stdout:
        if "submitted" in line:
            break
    started = processes.tree(process.pid)
    nodes = (ROOT / ".rota" / "chaos").glob("*/log/*.pid")
    (folder,) = {pid.parents[1] for pid in nodes if int(pid.stem) in started}
    assert len(started) > 6  # the servers and the nodes
    process.terminate()
    output, _ = process.communicate(timeout=BOUND)
    assert process.returncode == 128 + 15, output
    assert not folder.exists()
    assert [pid for pid in started if processes.started_at(pid)] == []


def test_an_unknown_fault_is_an_error(chaos):
    process = chaos("--faults", "cut,earthquake")
    output, _ = process.communicate(timeout=BOUND)
    assert process.returncode == 2
    assert "earthquake" in output
