"""Hooks and log lines in real workers: in threads, in tasks and in processes."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from rota import Client
from rota.sched.model.job import Call

from tests.conftest import BOUND
from tests.integration.conftest import fleet_on

pytestmark = pytest.mark.tier("core")

HANDLERS = ["in_thread", "in_task", "in_process", "in_process_task"]


def test_hooks_run_wherever_a_handler_runs_and_its_log_lines_name_the_run(store_url, broker_url, tmp_path):
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env |= {"ROTA_APP": "hooks_app:app", "PYTHONPATH": str(Path(__file__).parent)}
        fleet.start("scheduler")
        worker = fleet.start("worker")
        fleet.until_working()
        with Client.open(fleet.store) as client:
            jobs = client.submit_many([Call(name, {}, "hooked") for name in HANDLERS])
        fleet.until("all runs", lambda: fleet.value("select count(*) from rota.history") == len(HANDLERS))
        results = dict(fleet.db.execute("select handler, result from rota.history").fetchall())
        assert results == {name: [True] * (3 if "task" in name else 2) for name in HANDLERS}
        worker.terminate()
        assert worker.wait(BOUND) == 0
        log = fleet.log_of(worker)
    lines = re.findall(r'logger=hooked message="at work" run=([\w-]+)@\S+ handler=(\w+)', log)
    assert sorted(lines) == sorted((job.id, name) for job, name in zip(jobs, HANDLERS, strict=True))
    closed = re.findall(r'message="pool of (\d+) closed"', log)
    assert str(worker.pid) in closed
    assert len(set(closed)) >= 2, "the worker and each process of an isolated handler leave their hooks"
